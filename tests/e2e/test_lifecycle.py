"""Lifecycle rules with days of one second, storage classes, usage and quotas."""

import concurrent.futures
import contextlib
import datetime
import json

import botocore.exceptions
import pytest

from buckets import Bucket, refused
from harness import Access, Server, boto3_client, noise, wait_for
from raw import Raw

MIB = 1 << 20
SOON = {"Expiration": {"Days": 1}}
TAG = {"Key": "keep", "Value": "no"}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    running = Server(tmp_path_factory.mktemp("lifecycle"), 3, ("--lifecycle-day-seconds", "1", "--redundancy", "copies:1"))
    running.start()
    yield running
    running.stop()


@pytest.fixture
def bucket(server):
    return Bucket(server.client())


def run(server, *argv) -> dict:
    done = server.command(*argv, "--output", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def usage(server, bucket) -> tuple:
    (found,) = [entry for entry in run(server, "usage")["buckets"] if entry["bucket"] == bucket.name]
    return found["bytes"], found["objects"], found["old_versions"], found["delete_markers"]


def move(days: int, name: str) -> dict:
    return {"Days": days, "StorageClass": name}


def test_rules_expire_what_their_filters_select_and_nothing_else(bucket):
    stay = ["both/large", "both/tagged", "disabled", "future", "later", "small/10"]
    for key in [*stay, "both/large-tagged", "days/a", "past", "small/1"]:
        bucket.put(key, b"x" * (10 if "large" in key or "10" in key else 1), Tagging="keep=no" if "tagged" in key else "")
    for key in ("uploads/a", "other"):
        bucket.create_multipart_upload(Key=key)
    bucket.set_rules(
        {"Prefix": "days/", **SOON},
        {"Prefix": "disabled", "Status": "Disabled", **SOON},
        {"Prefix": "later", "Expiration": {"Days": 100_000}},
        {"Prefix": "past", "Expiration": {"Date": "2020-01-01"}},
        {"Prefix": "future", "Expiration": {"Date": "2200-01-01"}},
        {"Filter": {"And": {"Prefix": "both/", "Tags": [TAG], "ObjectSizeGreaterThan": 1}}, **SOON},
        {"Filter": {"And": {"Prefix": "small/", "ObjectSizeLessThan": 10}}, **SOON},
        {"Filter": {"Prefix": "uploads/"}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}},
    )
    wait_for("the abort", lambda: [one["Key"] for one in bucket.list_multipart_uploads()["Uploads"]] == ["other"], pause=0.2)
    wait_for("the expiry", lambda: bucket.names() == stay, pause=0.2)


def test_old_versions_expire_except_the_newest_and_lone_markers_go(bucket):
    bucket.set_versioning("Enabled")
    kept = [("kept", bucket.put("kept")) for _ in range(6)]
    hidden = [("hidden", bucket.put("hidden")), ("hidden", bucket.delete_object(Key="hidden")["VersionId"])]
    bucket.put("gone")
    bucket.set_rules(
        {"Filter": {"Prefix": "kept"}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1, "NewerNoncurrentVersions": 2}},
        {"Filter": {"Prefix": "gone"}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}, **SOON},
        {"Expiration": {"ExpiredObjectDeleteMarker": True}},
    )
    wait_for("the expiry", lambda: bucket.versions() == hidden[::-1] + kept[:2:-1], pause=0.3)


def test_rules_are_read_back_and_announced(bucket):
    rule = {"ID": "r", "Status": "Enabled", "Filter": {"Tag": TAG}, "Expiration": {"Days": 900}}
    bucket.set_rules(rule, {"AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 900}})
    stored = bucket.get_bucket_lifecycle_configuration()
    assert (stored["Rules"][0], stored["TransitionDefaultMinimumObjectSize"]) == (rule, "all_storage_classes_128K")
    assert bucket.create_multipart_upload(Key="k")["AbortRuleId"] == stored["Rules"][1]["ID"]
    announced, head = bucket.put_object(Key="k", Tagging="keep=no")["Expiration"], bucket.head_object(Key="k")
    date = head["LastModified"] + datetime.timedelta(days=901)
    assert announced == head["Expiration"] == f'expiry-date="{date:%a, %d %b %Y} 00:00:00 GMT", rule-id="r"'
    assert "Expiration" not in bucket.put_object(Key="untagged")
    bucket.delete_bucket_lifecycle()
    refused("NoSuchLifecycleConfiguration", bucket.get_bucket_lifecycle_configuration)


def test_contradictory_rules_are_refused(server, bucket):
    for code, *rules in [
        ("InvalidArgument", {"ID": "a", **SOON}, {"ID": "a", **SOON}),
        ("InvalidArgument", {"ID": "a" * 256, **SOON}),
        ("InvalidArgument", {"Expiration": {"Days": 0}}),
        ("InvalidArgument", {"Expiration": {"Date": "2030-01-01T12:00:00Z"}}),
        ("InvalidArgument", {"Transitions": [move(1, "GLACIER")], **SOON}),
        ("InvalidArgument", {"Transitions": [move(1, "GLACIER"), move(2, "STANDARD_IA")]}),
        ("InvalidRequest", {"Transitions": [move(1, "GLACIER"), move(2, "GLACIER")]}),
        ("InvalidRequest", {"Transitions": [move(1, "GLACIER")], "Expiration": {"Date": "2030-01-01"}}),
        ("InvalidRequest", {"Filter": {"Tag": TAG}, "Expiration": {"ExpiredObjectDeleteMarker": True}}),
        ("InvalidRequest", {"Filter": {"And": {"ObjectSizeGreaterThan": 5, "ObjectSizeLessThan": 5}}, **SOON}),
        ("InvalidRequest", {}),
        ("MalformedXML", {"Status": "enabled", **SOON}),
        ("MalformedXML", {"Filter": {"Prefix": "a", "Tag": TAG}, **SOON}),
        ("MalformedXML", {"Expiration": {"Days": 1, "Date": "2030-01-01"}}),
        ("MalformedXML", {"Transitions": [move(1, "TAPE")]}),
        ("MalformedXML", *[SOON] * 1001),
    ]:
        refused(code, bucket.set_rules, *rules)
    for misspelt in ("<Prefx>logs/</Prefx>", "logs/", "<And>logs/</And>"):
        rule = f"<Status>Enabled</Status><Filter>{misspelt}</Filter><Expiration><Days>1</Days></Expiration>"
        body = f"<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>".encode()
        assert Raw(server.access).send("PUT", f"/{bucket.name}", [("lifecycle", "")], body=body).code == "MalformedXML"
    refused("NoSuchLifecycleConfiguration", bucket.get_bucket_lifecycle_configuration)


def disks_holding(server, body: bytes) -> int:
    def holds(path):
        # Checkpoints come and go under temporary names.
        with contextlib.suppress(FileNotFoundError, IsADirectoryError), path.open("rb") as file:
            return body[:64] in file.read(256 * MIB)

    return sum(any(map(holds, directory.rglob("*"))) for directory in server.dirs)


def test_a_class_has_its_redundancy_by_put_and_by_transition(server, bucket):
    refused("InvalidStorageClass", bucket.put, "k", StorageClass="GLACIER")
    assert server.command("class", "set", "TAPE", "--redundancy", "copies:2").returncode != 0
    assert server.command("class", "set", "STANDARD_IA", "--redundancy", "copies:9").returncode == 4
    run(server, "class", "set", "STANDARD_IA", "--redundancy", "copies:3")
    assert {"name": "STANDARD_IA", "redundancy": "copies:3", "is_set": True} in run(server, "class", "list")["classes"]
    put, moved, first = noise("put", 200_000), noise("moved", 200_000), noise("first", 5 * MIB)
    bucket.put("put", put, StorageClass="STANDARD_IA")
    bucket.put("move/shared", moved)
    bucket.copy_object(Key="copy", CopySource=f"{bucket.name}/move/shared")
    bucket.upload("move/parts", first, b"tail", ServerSideEncryption="AES256")
    bucket.put("move/small")
    assert (disks_holding(server, put), disks_holding(server, moved)) == (3, 1)
    bucket.set_rules({"Prefix": "move/", "Transitions": [move(0, "STANDARD_IA")]})

    def in_class():
        return [one["Key"] for one in bucket.list_objects_v2()["Contents"] if one["StorageClass"] == "STANDARD_IA"]

    wait_for("the transition", lambda: in_class() == ["move/parts", "move/shared", "put"], pause=0.2)
    assert disks_holding(server, moved) == 3
    assert [bucket.read(key) for key in ("move/shared", "copy", "move/parts")] == [moved, moved, first + b"tail"]


def test_usage_counts_versions_copies_and_parts(server, bucket):
    bucket.set_versioning("Enabled")
    bucket.put("k", b"x" * 100)
    bucket.copy_object(Key="copy", CopySource=f"{bucket.name}/k")
    bucket.delete_object(Key="k")
    upload = {"Key": "u", "UploadId": bucket.create_multipart_upload(Key="u")["UploadId"]}
    for size in (50, 7):
        bucket.upload_part(**upload, PartNumber=1, Body=b"x" * size)
    assert usage(server, bucket) == (207, 1, 1, 1)
    assert run(server, "fsck")["objects"] == {"done": True, "problem_count": 0, "problems": []}
    bucket.abort_multipart_upload(**upload)
    line = f'bixi_bucket_used_bytes{{bucket="{bucket.name}",account="root"}} 200\n'.encode()
    wait_for("the metric", lambda: line in Raw(Access(server.admin, "", "")).send("GET", "/metrics", sign=False).body)


def test_racing_writers_fill_a_quota_exactly(server, bucket):
    run(server, "quota", "set", "--bucket", bucket.name, "--bytes", "10k")

    def put(number):
        try:
            return bucket.put(str(number), b"x" * 1024)
        except botocore.exceptions.ClientError as error:
            return error.response["Error"]["Code"]

    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        assert list(pool.map(put, range(100))).count("QuotaExceeded") == 90
    run(server, "quota", "set", "--bucket", bucket.name, "--bytes", "1")
    bucket.put(bucket.names()[0], b"")
    assert usage(server, bucket) == (9 * 1024, 10, 0, 0)
    run(server, "quota", "clear", "--bucket", bucket.name)
    bucket.put("more")


def test_an_account_quota_spans_its_buckets(server):
    key = run(server, "key", "create", "--user", "tenant")
    s3 = boto3_client(Access(server.s3, key["access_key"], key["secret_key"]))
    one, other = Bucket(s3), Bucket(s3)
    one.put("a")
    run(server, "quota", "set", "--account", "tenant", "--objects", "2")
    other.put("b")
    refused("QuotaExceeded", other.copy_object, Key="c", CopySource=f"{other.name}/b")
    one.delete_object(Key="a")
    other.put("c")
    assert server.command("quota", "set", "--account", "nobody", "--objects", "2").returncode == 3
    own = json.loads(Raw(Access(server.admin, key["access_key"], key["secret_key"])).send("GET", "/v1/usage").body)
    assert {entry["account"] for entry in own["buckets"] + own["accounts"]} == {"tenant"}


def test_a_tree_has_tags_but_no_versions(server, bucket):
    bucket.name += "-tree"
    assert server.command("bucket", "create", bucket.name, "--kind", "tree").returncode == 0
    bucket.put("d/k")
    bucket.put_object_tagging(Key="d/k", Tagging={"TagSet": [TAG]})
    assert bucket.get_object_tagging(Key="d/k")["TagSet"] == [TAG] and usage(server, bucket) == (1, 1, 0, 0)
    refused("InvalidBucketState", bucket.set_versioning, "Enabled")
    refused("InvalidBucketState", bucket.set_rules, SOON)
