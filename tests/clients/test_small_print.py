"""What clients of S3 rely on without saying so."""

import base64

import pytest
from botocore.exceptions import ClientError


def test_times_of_a_listing_are_those_of_a_head(s3, raw, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    listed = s3.list_objects_v2(Bucket=bucket)["Contents"][0]["LastModified"]
    assert listed == s3.head_object(Bucket=bucket, Key="k")["LastModified"] and listed.microsecond == 0


def test_a_download_is_not_resumed_with_another_object(s3, raw, bucket):
    known = s3.put_object(Bucket=bucket, Key="k", Body=b"A" * 10)["ETag"]
    resume = lambda: raw.send("GET", f"/{bucket}/k", headers={"range": "bytes=5-", "if-range": known})
    assert (resume().status, resume().body) == (206, b"A" * 5)
    s3.put_object(Bucket=bucket, Key="k", Body=b"B" * 10)
    assert (resume().status, resume().body) == (200, b"B" * 10)


def test_metadata_that_is_not_ascii_comes_back_as_a_word(raw, bucket):
    word = f"=?UTF-8?B?{base64.b64encode('Zoë'.encode()).decode()}?="
    raw.send("PUT", f"/{bucket}/k", headers={"x-amz-meta-name": word}, body=b"x")
    assert raw.send("HEAD", f"/{bucket}/k").headers["x-amz-meta-name"] == word


def test_a_refusal_says_where_the_bucket_is(raw, bucket):
    refused = raw.send("HEAD", f"/{bucket}", sign=False)
    assert refused.status == 403 and refused.headers["x-amz-bucket-region"] == "us-east-1"


def test_a_copy_onto_itself_may_name_a_storage_class(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x")
    source = {"Bucket": bucket, "Key": "k"}
    s3.copy_object(Bucket=bucket, Key="k", CopySource=source, StorageClass="STANDARD")
    with pytest.raises(ClientError):
        s3.copy_object(Bucket=bucket, Key="k", CopySource=source)


def test_storage_classes_that_are_read_at_once_are_noted(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"x", StorageClass="STANDARD_IA")
    assert s3.head_object(Bucket=bucket, Key="k")["StorageClass"] == "STANDARD_IA"
    assert s3.list_objects_v2(Bucket=bucket)["Contents"][0]["StorageClass"] == "STANDARD_IA"
    upload = s3.create_multipart_upload(Bucket=bucket, Key="parts", StorageClass="REDUCED_REDUNDANCY")["UploadId"]
    assert s3.list_multipart_uploads(Bucket=bucket)["Uploads"][0]["StorageClass"] == "REDUCED_REDUNDANCY"
    assert s3.list_parts(Bucket=bucket, Key="parts", UploadId=upload)["StorageClass"] == "REDUCED_REDUNDANCY"
    # A copy has the class that is asked for, not its source's.
    s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": "k"})
    assert "StorageClass" not in s3.head_object(Bucket=bucket, Key="copy")
    s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": "k"}, StorageClass="ONEZONE_IA")
    assert s3.head_object(Bucket=bucket, Key="copy")["StorageClass"] == "ONEZONE_IA"


@pytest.mark.parametrize("more, code", [({"ACL": "public-read"}, "AccessControlListNotSupported"), ({"StorageClass": "GLACIER"}, "InvalidStorageClass")])
def test_what_is_not_to_be_had_is_not_tried_again(s3, bucket, more, code):
    with pytest.raises(ClientError) as refused:
        s3.put_object(Bucket=bucket, Key="k", Body=b"x", **more)
    answer = refused.value.response
    assert (answer["Error"]["Code"], answer["ResponseMetadata"]["HTTPStatusCode"]) == (code, 400)
