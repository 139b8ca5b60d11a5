"""Responses match AWS's wherever clients depend on them."""

import pytest

from harness import noise
from raw import Raw

PART = 5 << 20


@pytest.mark.parametrize("style", ["path", "virtual"])
def test_the_address_of_a_completed_upload_names_the_bucket_once(access, s3, bucket, style):
    upload = s3.create_multipart_upload(Bucket=bucket, Key="a b/c")["UploadId"]
    etag = s3.upload_part(Bucket=bucket, Key="a b/c", UploadId=upload, PartNumber=1, Body=b"x")["ETag"]
    document = f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    host, path = (access.host, f"/{bucket}/a b/c") if style == "path" else (f"{bucket}.localhost", "/a b/c")
    raw = Raw(access)
    done = raw.send("POST", path, query=[("uploadId", upload)], headers={"host": host}, body=document.encode())
    address = f"{host}/{bucket}" if style == "path" else host
    assert f"<Location>http://{address}/a%20b/c</Location>".encode() in done.body, done


@pytest.mark.parametrize("key", ["a\x01b", "\x1f", "tab\tnew\nline\r", "\ufffe"])
def test_keys_with_control_characters_are_deleted_and_uploaded(s3, bucket, key):
    s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    assert [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket)["Contents"]] == [key]
    s3.delete_object(Bucket=bucket, Key=key)
    upload = s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]
    etag = s3.upload_part(Bucket=bucket, Key=key, UploadId=upload, PartNumber=1, Body=b"x")["ETag"]
    assert s3.list_parts(Bucket=bucket, Key=key, UploadId=upload)["Parts"][0]["Size"] == 1
    s3.complete_multipart_upload(
        Bucket=bucket, Key=key, UploadId=upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]}
    )
    assert "Errors" not in s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key}]})
    assert "Contents" not in s3.list_objects_v2(Bucket=bucket)


def test_requested_ownership_is_reported(s3):
    s3.create_bucket(Bucket="enforced", ObjectOwnership="BucketOwnerEnforced")
    rules = s3.get_bucket_ownership_controls(Bucket="enforced")["OwnershipControls"]["Rules"]
    assert rules == [{"ObjectOwnership": "BucketOwnerEnforced"}]
    s3.put_bucket_ownership_controls(Bucket="enforced", OwnershipControls={"Rules": rules})
    changed = {"Rules": [{"ObjectOwnership": "ObjectWriter"}]}
    s3.put_bucket_ownership_controls(Bucket="enforced", OwnershipControls=changed)
    assert s3.get_bucket_ownership_controls(Bucket="enforced")["OwnershipControls"] == changed
    s3.delete_bucket(Bucket="enforced")


def test_parts_have_the_same_numbers_everywhere(s3, bucket):
    upload = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    bodies = {3: noise("3", PART), 7: noise("7", PART), 9: b"last"}
    parts = [
        {"PartNumber": number, "ETag": s3.upload_part(Bucket=bucket, Key="k", UploadId=upload, PartNumber=number, Body=body)["ETag"]}
        for number, body in bodies.items()
    ]
    s3.complete_multipart_upload(Bucket=bucket, Key="k", UploadId=upload, MultipartUpload={"Parts": parts})
    told = s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["ObjectParts"], MaxParts=2)["ObjectParts"]
    assert [part["PartNumber"] for part in told["Parts"]] == [1, 2] and told["NextPartNumberMarker"] == 2 and told["IsTruncated"]
    rest = s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["ObjectParts"], PartNumberMarker=2)["ObjectParts"]
    for part, body in zip([*told["Parts"], *rest["Parts"]], bodies.values(), strict=True):
        read = s3.get_object(Bucket=bucket, Key="k", PartNumber=part["PartNumber"])
        assert read["Body"].read() == body and part["Size"] == len(body)


def test_an_unchanged_object_tells_caches_how_long(access, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", CacheControl="max-age=5", Expires="Thu, 01 Jan 2032 00:00:00 GMT")
    etag = s3.head_object(Bucket=bucket, Key="k")["ETag"]
    answer = Raw(access).send("GET", f"/{bucket}/k", headers={"if-none-match": etag})
    assert (answer.status, answer.body) == (304, b"")
    assert (answer.headers["cache-control"], answer.headers["expires"]) == ("max-age=5", "Thu, 01 Jan 2032 00:00:00 GMT")


def test_what_is_not_built_is_named(access, bucket):
    raw = Raw(access)
    assert b"&quot;torrent&quot; is not implemented" in raw.send("GET", f"/{bucket}/k", query=[("torrent", "")]).body
    answer = raw.send("PUT", f"/{bucket}/k", headers={"x-amz-mfa": "serial 123456"}, body=b"x")
    assert (answer.status, b"x-amz-mfa</Message>" in answer.body) == (501, True), answer.body
