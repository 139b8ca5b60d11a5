"""A repeated completion of an upload is recognised by the upload's id, never by its bytes."""

import concurrent.futures

import pytest
from botocore.exceptions import ClientError

from buckets import refused
from harness import Server
from identities import unique


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("server"), dirs=1)
    server.start()
    yield server
    server.kill()


@pytest.fixture(params=["flat", *(pytest.param(kind, marks=pytest.mark.long) for kind in ("versioned", "tree"))])
def at(server, request):
    name = unique("bucket")
    assert server.command("bucket", "create", name, "--kind", "tree" if request.param == "tree" else "flat").returncode == 0
    if request.param == "versioned":
        server.client().put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    return {"Bucket": name, "Key": "key"}


def begin(s3, at: dict) -> dict:
    """Uploads the same bytes each time, and returns the arguments that complete the upload."""
    upload = {**at, "UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"same")["ETag"]
    return {**upload, "MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": etag}]}}


def test_only_the_upload_that_made_an_object_is_completed_again(server, at):
    s3 = server.client()
    aborted, completed = begin(s3, at), begin(s3, at)
    s3.abort_multipart_upload(**at, UploadId=aborted["UploadId"])
    first = s3.complete_multipart_upload(**completed, IfNoneMatch="*")
    for condition in {}, {"IfNoneMatch": "*"}:
        again = s3.complete_multipart_upload(**completed, **condition)
        assert (again["ETag"], again.get("VersionId")) == (first["ETag"], first.get("VersionId"))
        for other in aborted["UploadId"], "made-up", "u" + "0" * 16:
            refused("NoSuchUpload", s3.complete_multipart_upload, **{**completed, "UploadId": other}, **condition)
    s3.copy_object(Bucket=at["Bucket"], Key="copy", CopySource=at)
    refused("NoSuchUpload", s3.complete_multipart_upload, **{**completed, "Key": "copy"})
    s3.complete_multipart_upload(**begin(s3, at))
    refused("NoSuchUpload", s3.complete_multipart_upload, **completed)


@pytest.mark.long
def test_of_racing_completions_exactly_those_of_one_upload_succeed(server, at):
    s3 = server.client()

    def complete(upload: dict):
        try:
            return s3.complete_multipart_upload(**upload, IfNoneMatch="*") and upload["UploadId"]
        except ClientError:
            return None

    for number in range(10):
        uploads = [begin(s3, {**at, "Key": str(number)}) for _ in range(2)]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            winners = [winner for winner in pool.map(complete, uploads * 4) if winner]
        assert winners == [winners[0]] * 4
