"""Tags of objects and buckets, and cross-origin requests."""

import pytest
import requests

from buckets import Bucket, refused


def tag_set(*pairs) -> list:
    return [{"Key": key, "Value": value} for key, value in pairs]


def test_each_version_has_its_own_tags(s3):
    bucket = Bucket(s3, "Enabled")
    old = bucket.put("k", Tagging="b=%E7%8C%AB+1&a")
    new = bucket.upload("k", b"part", Tagging="c=d")["VersionId"]
    assert bucket.get_object_tagging(Key="k", VersionId=old)["TagSet"] == tag_set(("a", ""), ("b", "猫 1"))
    longest = tag_set(*((str(number) * 128, "v" * 256) for number in range(10)))
    assert bucket.put_object_tagging(Key="k", VersionId=old, Tagging={"TagSet": longest})["VersionId"] == old
    assert bucket.get_object(Key="k")["TagCount"] == 1
    assert bucket.delete_object_tagging(Key="k")["VersionId"] == new
    assert [bucket.get_object_tagging(Key="k", VersionId=one)["TagSet"] for one in (old, new)] == [longest, []]
    refused("NoSuchKey", bucket.put_object_tagging, Key="none", Tagging={"TagSet": []})


@pytest.mark.parametrize("directive, expected", [("COPY", "source"), ("REPLACE", "request")])
def test_the_directive_says_whose_tags_a_copy_gets(s3, directive, expected):
    bucket = Bucket(s3)
    bucket.put("k", Tagging="of=source")
    bucket.copy_object(Key="c", CopySource=f"{bucket.name}/k", Tagging="of=request", TaggingDirective=directive)
    assert bucket.get_object_tagging(Key="c")["TagSet"] == tag_set(("of", expected))


def test_a_form_brings_tags_as_a_document(s3):
    bucket = Bucket(s3)
    field = {"tagging": "<Tagging><TagSet><Tag><Key>a=b</Key><Value>c d</Value></Tag></TagSet></Tagging>"}
    form = bucket.generate_presigned_post(Key="k", Fields=field, Conditions=[field])
    with requests.Session() as session:
        session.trust_env = False
        assert session.post(form["url"], form["fields"], files={"file": b"x"}).status_code == 204
    assert bucket.get_object_tagging(Key="k")["TagSet"] == tag_set(("a=b", "c d"))


def test_bad_tags_change_nothing(s3):
    bucket = Bucket(s3)
    bucket.put("k", Tagging="a=b")
    eleven = [(str(number), "") for number in range(11)]
    for pairs in (eleven, [("k" * 129, "")], [("k", "v" * 257)], [("k", "1"), ("k", "2")], [("aws:k", "")], [("<", "")]):
        refused("InvalidTag", bucket.put_object_tagging, Key="k", Tagging={"TagSet": tag_set(*pairs)})
    refused("InvalidArgument", bucket.put, "k", Tagging="a=1&a=2")
    assert bucket.get_object_tagging(Key="k")["TagSet"] == tag_set(("a", "b"))


def test_a_bucket_has_tags_from_its_creation_and_its_successor_has_none(s3):
    bucket = Bucket(s3, CreateBucketConfiguration={"Tags": tag_set(("team", "a"))})
    assert bucket.get_bucket_tagging()["TagSet"] == tag_set(("team", "a"))
    bucket.delete_bucket_tagging()
    refused("NoSuchTagSet", bucket.get_bucket_tagging)
    many = tag_set(*((f"{number:02}", " ") for number in range(51)))
    refused("InvalidTag", bucket.put_bucket_tagging, Tagging={"TagSet": many})
    bucket.put_bucket_tagging(Tagging={"TagSet": many[1:]})
    assert bucket.get_bucket_tagging()["TagSet"] == many[1:]
    bucket.delete_bucket()
    bucket.create_bucket()
    refused("NoSuchTagSet", bucket.get_bucket_tagging)


APP = "https://app.example.com"
RULES = [
    {
        "ID": "uploads",
        "AllowedOrigins": ["https://*.example.com"],
        "AllowedMethods": ["PUT", "POST"],
        "AllowedHeaders": ["X-Amz-*"],
        "ExposeHeaders": ["ETag"],
        "MaxAgeSeconds": 60,
    },
    {"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]},
]


def test_a_preflight_gets_the_first_rule_that_allows_it(s3, raw):
    bucket = Bucket(s3)

    def preflight(origin, method, names=""):
        headers = {"origin": origin, "access-control-request-method": method, "access-control-request-headers": names}
        return raw.send("OPTIONS", f"/{bucket.name}/k", headers=headers, sign=False)

    bucket.put_bucket_cors(CORSConfiguration={"CORSRules": RULES})
    assert bucket.get_bucket_cors()["CORSRules"] == RULES
    headers = preflight(APP, "PUT", "X-AMZ-Date,x-amz-acl").headers
    names = ["allow-origin", "allow-methods", "allow-headers", "expose-headers", "max-age"]
    assert [headers[f"access-control-{name}"] for name in names] == [APP, "PUT, POST", "x-amz-date, x-amz-acl", "ETag", "60"]
    assert preflight("null", "GET").headers["access-control-allow-origin"] == "*"
    for request in [(APP, "DELETE"), (f"{APP}.test", "PUT"), (APP, "PUT", "range")]:
        assert preflight(*request).code == "AccessForbidden"
    assert preflight(APP, "PATCH").status == 400
    bucket.delete_bucket_cors()
    refused("NoSuchCORSConfiguration", bucket.get_bucket_cors)
    assert preflight(APP, "GET").status == 403


def test_responses_and_errors_have_cors_headers_which_grant_nothing(s3, raw):
    bucket = Bucket(s3)
    bucket.put_bucket_cors(CORSConfiguration={"CORSRules": RULES})
    for sign, status in [(True, 200), (False, 403)]:
        answer = raw.send("PUT", f"/{bucket.name}/k", headers={"origin": APP}, body=b"x", sign=sign)
        assert (answer.status, answer.headers["access-control-allow-origin"]) == (status, APP)
    assert "access-control-allow-origin" not in raw.send("DELETE", f"/{bucket.name}/k", headers={"origin": APP}).headers


def test_bad_cors_rules_are_refused(s3):
    bucket = Bucket(s3)
    for change in ({"AllowedMethods": ["PATCH"]}, {"AllowedOrigins": ["*.*"]}, {"ExposeHeaders": ["*"]}):
        refused("InvalidRequest", bucket.put_bucket_cors, CORSConfiguration={"CORSRules": [RULES[1] | change]})
    for count in (0, 101):
        refused("MalformedXML", bucket.put_bucket_cors, CORSConfiguration={"CORSRules": RULES[1:] * count})
