"""An object that is uploaded without a checksum gets CRC64NVME."""

import base64

import pytest

from harness import boto3_client, noise
from peer import crc64


@pytest.fixture(scope="module")
def old_client(access):
    """A client that sends no checksums."""
    return boto3_client(access, request_checksum_calculation="when_required")


def checksums(answer: dict) -> dict:
    return {name: value for name, value in answer.items() if name.startswith("Checksum")}


@pytest.mark.parametrize("size", [0, 9, 150_000])
def test_put_without_a_checksum_gets_crc64nvme(old_client, bucket, size):
    body = noise("default", size)
    expected = {"ChecksumCRC64NVME": base64.b64encode(crc64(body).to_bytes(8, "big")).decode(), "ChecksumType": "FULL_OBJECT"}
    assert checksums(old_client.put_object(Bucket=bucket, Key="k", Body=body)) == expected
    assert checksums(old_client.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")) == expected
    assert checksums(old_client.head_object(Bucket=bucket, Key="k")) == {}


def test_upload_without_an_algorithm_gets_the_crc64nvme_of_the_whole(s3, old_client, bucket):
    size, body = 5 << 20, noise("parts", (10 << 20) + 11)
    expected = checksums(old_client.put_object(Bucket=bucket, Key="whole", Body=body))
    upload = {"Bucket": bucket, "Key": "k", "UploadId": s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]}
    old_client.upload_part(**upload, PartNumber=1, Body=body[:size])
    s3.upload_part_copy(**upload, PartNumber=2, CopySource=f"{bucket}/whole", CopySourceRange=f"bytes={size}-{2 * size - 1}")
    s3.upload_part(**upload, PartNumber=3, Body=body[2 * size :], ChecksumAlgorithm="CRC32")
    parts = s3.list_parts(**upload)["Parts"]
    assert [list(checksums(part)) for part in parts] == [[], [], ["ChecksumCRC32"]]
    named = [{"PartNumber": part["PartNumber"], "ETag": part["ETag"]} for part in parts]
    assert expected and checksums(s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": named})) == expected
    assert checksums(s3.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")) == expected
