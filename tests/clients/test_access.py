"""Bucket policies and their conditions, ACLs, ownership, the public access block, and Signature Version 2."""

import http.client
import urllib.parse

import pytest
import requests

from buckets import Bucket, refused
from identities import Principal, new_account, policy, serve, statement

WEB = requests.Session()
WEB.trust_env = False


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("access"))


@pytest.fixture(scope="module")
def owner(server):
    return new_account(server)


@pytest.fixture(scope="module")
def other(server):
    return new_account(server)


def public(action, effect="Allow", keys="*", **condition) -> dict:
    return statement(
        action, ["arn:aws:s3:::*"] if keys == "*" else f"arn:aws:s3:::*/{keys}", effect, Principal="*", Condition=condition
    )


def shared(owner, *statements, **create) -> Bucket:
    bucket = Bucket(owner.s3, **create)
    bucket.put_bucket_policy(Policy=policy(*statements))
    return bucket


def anonymous(bucket: Bucket, path: str, **headers) -> int:
    return WEB.get(f"{bucket.s3.meta.endpoint_url}/{bucket.name}/{path}", headers=headers).status_code


def test_a_bad_policy_is_refused_and_the_old_one_stays(owner):
    good = public("s3:GetObject")
    bucket = shared(owner, good)
    for text in [
        "",
        '{"Statement":' + "[" * 1000 + "]" * 1000 + "}",
        policy(*[good] * 300),
        policy({**good, "Principal": {"AWS": "somebody"}}),
        policy({**good, "Principal": {"AWS": owner.arn.replace("root", "user/nobody")}}),
        policy({**good, "Resource": "arn:aws:s3:::elsewhere/*"}),
        policy(public("s3:GetObject", StringEquals={"s3:colour": "red"})),
    ]:
        refused("MalformedPolicy", bucket.put_bucket_policy, Policy=text)
    assert bucket.get_bucket_policy()["Policy"] == policy(good)
    bucket.delete_bucket_policy()
    refused("NoSuchBucketPolicy", bucket.get_bucket_policy)


def test_only_those_who_may_list_learn_that_a_key_is_missing(owner):
    bucket = shared(owner, public("s3:GetObject"), public("s3:ListBucket", StringLike={"s3:prefix": "open/*"}))
    assert [anonymous(bucket, path) for path in ("open/x", "shut/x", "?prefix=open/", "?prefix=o", "")] == [
        404,
        403,
        200,
        403,
        403,
    ]


def test_headers_do_not_set_the_address_or_the_transport(owner):
    bucket = shared(
        owner,
        public("s3:GetObject", keys="near", IpAddress={"aws:SourceIp": "127.0.0.0/8"}),
        public("s3:GetObject", keys="far", IpAddress={"aws:SourceIp": "192.0.2.1"}),
        public("s3:GetObject", keys="tls", Bool={"aws:SecureTransport": True}),
    )
    for key, status in {"near": 200, "far": 403, "tls": 403}.items():
        bucket.put(key)
        assert anonymous(bucket, key, **{"X-Forwarded-For": "192.0.2.1", "X-Forwarded-Proto": "https"}) == status


def test_conditions_see_stored_and_requested_tags(owner, other):
    bucket = shared(
        owner,
        public("s3:GetObject", StringEquals={"s3:ExistingObjectTag/class": "open"}),
        public("s3:GetObject", "Deny", StringEquals={"s3:ExistingObjectTag/class": "sealed"}),
        public("s3:PutObjectTagging", StringEquals={"s3:RequestObjectTag/class": "sealed"}),
    )
    bucket.put("key", Tagging="class=open")
    target, own = {"Bucket": bucket.name, "Key": "key"}, Bucket(other.s3)
    assert "TagCount" not in other.s3.get_object(**target)
    refused("AccessDenied", own.copy_object, Key="copy", CopySource=target)
    own.copy_object(Key="copy", CopySource=target, TaggingDirective="REPLACE")
    refused("AccessDenied", other.s3.put_object_tagging, **target, Tagging={"TagSet": [{"Key": "class", "Value": "x"}]})
    other.s3.put_object_tagging(**target, Tagging={"TagSet": [{"Key": "class", "Value": "sealed"}]})
    refused("AccessDenied", other.s3.get_object, **target)
    refused("AccessDenied", bucket.read, "key")


def test_a_condition_on_headers_binds_an_upload_when_it_is_created(owner):
    bucket = shared(owner, public("s3:PutObject", "Deny", StringNotEquals={"s3:x-amz-acl": "private"}))
    refused("AccessDenied", bucket.upload, "key", b"part")
    bucket.upload("key", b"part", ACL="private")


def test_each_key_of_a_delete_is_judged(owner, other):
    bucket = shared(owner, public("s3:DeleteObject", keys="a"))
    bucket.put("a")
    bucket.put("b")
    answer = other.s3.delete_objects(Bucket=bucket.name, Delete={"Objects": [{"Key": "a"}, {"Key": "b"}]})
    assert [(error["Key"], error["Code"]) for error in answer["Errors"]] == [("b", "AccessDenied")]
    assert bucket.names() == ["b"]


def test_the_clusters_root_obeys_a_deny_and_can_remove_it(server, owner):
    bucket, root = shared(owner, public("s3:*", "Deny")), server.client()
    refused("AccessDenied", root.list_objects_v2, Bucket=bucket.name)
    root.delete_bucket_policy(Bucket=bucket.name)
    root.list_objects_v2(Bucket=bucket.name, ExpectedBucketOwner=owner.arn.split(":")[4])
    refused("AccessDenied", root.list_objects_v2, Bucket=bucket.name, ExpectedBucketOwner="111111111111")


@pytest.mark.parametrize(("remaining", "status", "names"), [("s3:GetObject", 403, []), ("s3:*", 200, ["key"])])
def test_an_upload_is_judged_again_when_it_is_committed(server, owner, remaining, status, names):
    bucket = shared(owner, public("s3:PutObject"))
    connection = http.client.HTTPConnection(server.s3)
    connection.request("PUT", f"/{bucket.name}/key", headers={"Content-Length": "100000", "Expect": "100-continue"})
    assert connection.sock.recv(100).startswith(b"HTTP/1.1 100")
    bucket.put_bucket_policy(Policy=policy(public(remaining)))
    connection.send(bytes(100_000))
    assert (connection.getresponse().status, bucket.names()) == (status, names)
    connection.close()


def test_ownership_decides_who_owns_what_others_write(owner, other):
    bucket = shared(owner, public("s3:PutObject"), ObjectOwnership="BucketOwnerPreferred")
    other.s3.put_object(Bucket=bucket.name, Key="given", ACL="bucket-owner-full-control")
    other.s3.put_object(Bucket=bucket.name, Key="kept")
    assert [row["Owner"]["ID"] for row in bucket.list_objects()["Contents"]] == [owner.name, other.name]
    refused("AccessDenied", bucket.read, "kept")
    other.s3.put_object_acl(Bucket=bucket.name, Key="kept", ACL="public-read")
    assert anonymous(bucket, "kept") == 200

    enforced = {"OwnershipControls": {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}}
    bucket.put_bucket_acl(ACL="public-read")
    refused("InvalidBucketAclWithObjectOwnership", bucket.put_bucket_ownership_controls, **enforced)
    bucket.put_bucket_acl(ACL="private")
    bucket.put_bucket_ownership_controls(**enforced)
    assert (anonymous(bucket, "kept"), bucket.get_object_acl(Key="kept")["Owner"]["ID"]) == (403, owner.name)
    refused("AccessControlListNotSupported", bucket.put, "key", ACL="public-read")
    bucket.delete_bucket_ownership_controls()
    refused("OwnershipControlsNotFoundError", bucket.get_bucket_ownership_controls)


def test_an_acl_reads_back_and_a_bad_one_is_refused(owner, other):
    refused("InvalidBucketAclWithObjectOwnership", Bucket, owner.s3, ACL="public-read")
    bucket = Bucket(owner.s3, ObjectOwnership="ObjectWriter", ACL="authenticated-read")
    grantee = {"Type": "CanonicalUser", "ID": other.name, "DisplayName": other.name}
    grants = [*bucket.get_bucket_acl()["Grants"], {"Grantee": grantee, "Permission": "WRITE"}]
    bucket.put_bucket_acl(AccessControlPolicy={"Owner": {"ID": owner.name}, "Grants": grants})
    refused("InvalidArgument", bucket.put_bucket_acl, GrantRead="id=nobody")
    refused("UnresolvableGrantByEmailAddress", bucket.put_bucket_acl, GrantRead="emailAddress=a@b.example")
    refused("InvalidRequest", bucket.put_bucket_acl, ACL="private", GrantRead=f"id={other.name}")
    refused("MalformedACLError", bucket.put_bucket_acl, AccessControlPolicy={"Grants": grants * 34})
    assert (bucket.get_bucket_acl()["Grants"], len(grants), anonymous(bucket, "")) == (grants, 3, 403)


def test_the_public_access_block_overrides_acls_and_policies(owner):
    bucket = shared(owner, public("s3:ListBucket"), ObjectOwnership="ObjectWriter")
    bucket.put("key", ACL="public-read")
    assert bucket.get_bucket_policy_status()["PolicyStatus"]["IsPublic"]
    for switches, statuses in [
        (["IgnorePublicAcls"], [200, 403]),
        (["RestrictPublicBuckets"], [403, 403]),
        (["BlockPublicAcls", "BlockPublicPolicy"], [200, 200]),
    ]:
        bucket.put_public_access_block(PublicAccessBlockConfiguration=dict.fromkeys(switches, True))
        assert [name for name, on in bucket.get_public_access_block()["PublicAccessBlockConfiguration"].items() if on] == switches
        assert [anonymous(bucket, path) for path in ("", "key")] == statuses
    refused("AccessDenied", bucket.put, "key", ACL="public-read")
    refused("AccessDenied", bucket.put_bucket_policy, Policy=policy(public("s3:GetObject")))
    bucket.delete_public_access_block()
    refused("NoSuchPublicAccessBlockConfiguration", bucket.get_public_access_block)


def test_an_anonymous_form_needs_a_policy(server, owner):
    bucket = shared(owner, public("s3:PutObject", keys="inbox/*"))
    for key, status in {"inbox/a": 204, "b": 403}.items():
        assert WEB.post(f"{server.endpoint}/{bucket.name}", {"key": key}, files={"file": b"x"}).status_code == status


@pytest.mark.parametrize("is_session", [False, True])
def test_default_links_and_forms_of_boto3_work_and_cannot_be_widened(owner, is_session):
    signer = (owner.holder(owner.sts.get_session_token()["Credentials"]) if is_session else owner).client("s3")
    bucket, key = Bucket(owner.s3), "a b/ü+~.txt"

    def link(operation, seconds=300, **more):
        return signer.generate_presigned_url(operation, {"Bucket": bucket.name, **more}, seconds)

    put = link("put_object", Key=key, ContentType="text/x", Metadata={"a": "b"})
    assert "AWSAccessKeyId=" in put
    assert WEB.put(put, b"body", headers={"Content-Type": "text/x"}).status_code == 200
    got = WEB.get(link("get_object", Key=key, ResponseContentDisposition='inline; filename="a&b"'))
    assert (got.content, got.headers["x-amz-meta-a"]) == (b"body", "b")
    assert WEB.get(link("list_objects", Prefix="a")).status_code == 200
    get = link("get_object", Key=key)
    for changed in (get + "&acl", get + "&retention", get + "&x-amz-acl=private", get.replace("Expires=", "Expires=1")):
        assert WEB.get(changed).status_code == 403, changed
    assert WEB.delete(get).status_code == WEB.get(link("get_object", -10, Key=key)).status_code == 403
    form = signer.generate_presigned_post(bucket.name, "posted")
    for change, status in [({}, 204), ({"key": "another"}, 403), ({"signature": "AAAA"}, 403)]:
        assert WEB.post(form["url"], form["fields"] | change, files={"file": b"x"}).status_code == status


def test_version_2_links_for_hosts_and_multipart_uploads(server, owner):
    bucket, signer = Bucket(owner.s3), owner.client("s3")
    target = {"Bucket": bucket.name, "Key": "key", "UploadId": bucket.create_multipart_upload(Key="key")["UploadId"]}
    query = urllib.parse.urlsplit(signer.generate_presigned_url("upload_part", {**target, "PartNumber": 1})).query
    assert WEB.put(f"{server.endpoint}/key?{query}", b"x", headers={"Host": f"{bucket.name}.localhost"}).status_code == 200


@pytest.fixture
def configured(tmp_path):
    yield from serve(tmp_path, 'signature_v2 = false\nobject_ownership = "ObjectWriter"')


def test_settings_enable_acls_and_switch_version_2_off(configured):
    bucket = Bucket(Principal(configured.access).client("s3"))
    bucket.put("key", ACL="public-read")
    assert anonymous(bucket, "key") == 200
    assert WEB.get(bucket.s3.generate_presigned_url("get_object", {"Bucket": bucket.name, "Key": "key"})).status_code == 400
    form = bucket.s3.generate_presigned_post(bucket.name, "posted")
    assert WEB.post(form["url"], form["fields"], files={"file": b"x"}).status_code == 400
