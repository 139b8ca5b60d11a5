"""A bucket by boto3, without naming it in every call."""

import functools
import uuid

import botocore.exceptions
import pytest


class Bucket:
    """`bucket.get_object(Key=...)` calls the client with this bucket's name."""

    def __init__(self, s3, versioning: str = "", **create):
        self.s3, self.name = s3, f"bucket-{uuid.uuid4().hex[:12]}"
        self.create_bucket(**create)
        if versioning:
            self.set_versioning(versioning)

    def __getattr__(self, operation: str):
        return functools.partial(getattr(self.s3, operation), Bucket=self.name)

    def set_versioning(self, status: str) -> None:
        self.put_bucket_versioning(VersioningConfiguration={"Status": status})

    def set_rules(self, *rules: dict) -> None:
        rules = [{"Status": "Enabled", **({} if "Prefix" in rule else {"Filter": {}}), **rule} for rule in rules]
        self.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": rules})

    def put(self, key: str, body: bytes = b"x", **more) -> str:
        """Returns the version id."""
        return self.put_object(Key=key, Body=body, **more).get("VersionId", "null")

    def upload(self, key: str, *bodies: bytes, **more) -> dict:
        """Stores an object in parts."""
        target = {"Key": key, "UploadId": self.create_multipart_upload(Key=key, **more)["UploadId"]}
        parts = [
            {"PartNumber": number, "ETag": self.upload_part(**target, PartNumber=number, Body=body)["ETag"]}
            for number, body in enumerate(bodies, 1)
        ]
        return self.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})

    def read(self, key: str, **more) -> bytes:
        return self.get_object(Key=key, **more)["Body"].read()

    def names(self) -> list:
        return [entry["Key"] for entry in self.list_objects_v2().get("Contents", [])]

    def versions(self, **more) -> list:
        """Key and id of all versions and markers in S3's order, which boto3 keeps only with one row a page."""
        pages = self.s3.get_paginator("list_object_versions").paginate(Bucket=self.name, MaxKeys=1, **more)
        kinds = ("Versions", "DeleteMarkers", "CommonPrefixes")
        rows = [row for page in pages for kind in kinds for row in page.get(kind, [])]
        return [row.get("Prefix") or (row["Key"], row["VersionId"]) for row in rows]


def refused(code: str, call, *arguments, **named) -> dict:
    """Asserts that a call fails with this code, and returns the headers of its response."""
    with pytest.raises(botocore.exceptions.ClientError) as caught:
        call(*arguments, **named)
    assert caught.value.response["Error"]["Code"] == code, caught.value.response
    return caught.value.response["ResponseMetadata"]["HTTPHeaders"]
