"""What the audit log and the access logs call a request, and which keys they name."""

import contextlib
import json
import shlex

import botocore.exceptions
import pytest

from buckets import Bucket
from harness import wait_for
from identities import policy, serve, statement
from raw import Raw

SUBRESOURCES = {
    *("acl", "accelerate", "cors", "encryption", "lifecycle", "logging", "notification", "object-lock", "ownershipControls"),
    *("policy", "policyStatus", "publicAccessBlock", "replication", "requestPayment", "tagging", "versioning", "website"),
    *("retention", "legal-hold", "renameObject"),
}
# Older names of the same requests.
DEPRECATED = {"GetBucketLifecycle", "PutBucketLifecycle", "GetBucketNotification", "PutBucketNotification"}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder = tmp_path_factory.mktemp("server")
    yield from serve(folder, "access_log_period_s = 1", "--audit-dir", str(folder / "audit"))


def audited(server) -> dict:
    """The records by request id."""
    Bucket(server.client())  # Once a change is answered, the earlier records are written.
    lines = [line for path in (server.folder / "audit").glob("*.jsonl") for line in path.read_text().splitlines()]
    return {record.get("request_id"): record for record in map(json.loads, lines)}


def test_the_audit_log_calls_each_setting_by_its_name_in_the_api(server):
    s3, sent = server.client(), {}
    bucket, model = Bucket(s3), s3.meta.service_model
    bucket.put("key")
    for name in set(model.operation_names) - DEPRECATED:
        http = model.operation_model(name).http
        path, _, subresource = http["requestUri"].partition("?")
        if subresource in SUBRESOURCES:
            path = f"/{bucket.name}/key" if "Key" in path else f"/{bucket.name}"
            sent[Raw(server.access).send(http["method"], path, [(subresource, "")]).headers["x-amz-request-id"]] = f"s3:{name}"
    records = audited(server)
    assert len(sent) > 50 and {request: records[request]["action"] for request in sent} == sent


def test_access_logs_name_the_source_of_a_copy_and_each_key_of_a_batch(server):
    s3 = server.client()
    source, destination, logs = Bucket(s3, "Enabled"), Bucket(s3), Bucket(s3)
    source.put_bucket_logging(BucketLoggingStatus={"LoggingEnabled": {"TargetBucket": logs.name, "TargetPrefix": ""}})
    source.put("kept")
    source.put_bucket_policy(Policy=policy(statement("s3:*", f"arn:aws:s3:::{source.name}/kept", "Deny", Principal="*")))
    version = source.put("a b")
    destination.copy_object(Key="copy", CopySource={"Bucket": source.name, "Key": "a b", "VersionId": version})
    upload = destination.create_multipart_upload(Key="parts")["UploadId"]
    destination.upload_part_copy(Key="parts", UploadId=upload, PartNumber=1, CopySource=f"{source.name}/a b")
    with contextlib.suppress(botocore.exceptions.ClientError):
        destination.copy_object(Key="copy", CopySource=f"{source.name}/kept")
    batch = source.delete_objects(Delete={"Objects": [{"Key": "a b", "VersionId": version}, {"Key": "kept"}], "Quiet": True})

    def lines():
        found = [shlex.split(line) for name in logs.names() for line in logs.read(name).decode().splitlines()]
        return found if any(line[7] == "REST.POST.MULTI_OBJECT_DELETE" for line in found) else None

    found = wait_for("the logs are written", lines)
    assert {(line[1], len(line)) for line in found} == {(source.name, len(found[0]))}
    assert sorted((line[7], line[8], line[10], line[18]) for line in found if line[9] == "-") == [
        ("BATCH.DELETE.OBJECT", "a%20b", "204", version),
        ("BATCH.DELETE.OBJECT", "kept", "403", "-"),
        ("REST.COPY.OBJECT_GET", "a%20b", "200", version),
        ("REST.COPY.OBJECT_GET", "kept", "403", "-"),
        ("REST.COPY.PART_GET", "a%20b", "200", "-"),
    ]
    details = audited(server)[batch["ResponseMetadata"]["RequestId"]]["details"]
    assert details["deleted_versions"] == [f"{version} a b"]
