"""Snapshots, diffs and clones of buckets, through `bixi bucket` and S3. `test_features_meet.py` has them beside other features."""

import json
import os
import subprocess

import pytest

import harness
from buckets import refused
from identities import Principal, new_account, serve, statement, unique
from mounts import Tree, tree_of_old_store
from tenants import Caller

MIB = 1 << 20
FAILED, USAGE, NOT_FOUND, CONFLICT, DENIED, WOULD_CHANGE = 1, 2, 3, 4, 5, 8
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("server"))


@pytest.fixture
def root(server):
    return Caller(server, Principal(server.access, "root"))


def new_bucket(owner: Caller, kind: str = "flat", **objects: bytes) -> str:
    owner.bixi("bucket", "create", name := unique("source"), "--kind", kind)
    for key, body in objects.items():
        owner.principal.s3.put_object(Bucket=name, Key=key, Body=body)
    return name


def contents(owner: Caller, bucket: str) -> dict:
    s3 = owner.principal.s3
    keys = [
        row["Key"] for page in s3.get_paginator("list_objects_v2").paginate(Bucket=bucket) for row in page.get("Contents", [])
    ]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def changes(owner: Caller, *argv) -> list:
    return sorted((row["change"], row["name"]) for row in owner.bixi("bucket", "diff", *argv)["changes"])


def clone(owner: Caller, source: str, *flags: str) -> str:
    name = unique("clone")
    assert owner.bixi("bucket", "clone", source, name, *flags)["state"] == "created"
    return name


def assert_sound(server) -> None:
    done = server.command("fsck", text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("kind", ["flat", "tree"])
def test_a_clone_of_a_snapshot_brings_back_what_was_deleted_and_outlives_its_source(server, root, kind):
    before = {"same": b"same", "gone": harness.noise("gone", 3 * MIB), "written": b"old", "empty": b""}
    bucket, s3 = new_bucket(root, kind, **before), root.principal.s3
    root.bixi("bucket", "snapshot", f"{bucket}@monday")
    s3.delete_object(Bucket=bucket, Key="gone")
    s3.put_object(Bucket=bucket, Key="written", Body=b"newer")
    s3.put_object(Bucket=bucket, Key="new", Body=b"new")
    expected = [("added", "new"), ("modified", "written"), ("removed", "gone")]
    assert changes(root, f"{bucket}@monday") == expected
    root.bixi("bucket", "snapshot", f"s3://{bucket}@tuesday")
    s3.delete_object(Bucket=bucket, Key="same")
    assert changes(root, f"{bucket}@monday", "@tuesday") == changes(root, f"{bucket}@monday", f"{bucket}@tuesday") == expected
    listed = root.bixi("bucket", "snapshots", bucket)["snapshots"]
    assert [(row["name"], row["objects"], row["bytes"]) for row in listed] == [("monday", 4, 3 * MIB + 7), ("tuesday", 4, 12)]

    old, present = clone(root, f"{bucket}@monday"), clone(root, bucket)
    assert contents(root, present) == contents(root, bucket)
    s3.put_object(Bucket=old, Key="new", Body=b"only here")
    assert contents(root, bucket)["new"] == b"new"
    root.bixi("bucket", "delete", bucket, "--with-objects", "--yes", "--keep-days", "0")
    harness.wait_for("the purge", lambda: bucket not in json.dumps(root.bixi("bucket", "trash")))
    assert contents(root, old) == before | {"new": b"only here"}
    assert_sound(server)


@pytest.mark.long
def test_a_diff_of_many_keys_names_each_once_and_shows_them_as_text(root):
    bucket, s3 = new_bucket(root), root.principal.s3
    root.bixi("bucket", "snapshot", f"{bucket}@start")
    keys = [f"key/{number}" for number in range(1100)] + ["line\nbreak\x1b[2J", ".snap/start/照片", "x" * 1024]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=b"")
    assert changes(root, f"{bucket}@start") == sorted(("added", key) for key in keys)
    text = root.command("bucket", "diff", f"{bucket}@start").stdout
    assert len(text.splitlines()) == len(keys) and "\x1b" not in text
    assert s3.list_objects_v2(Bucket=clone(root, bucket), StartAfter="key/998")["KeyCount"] == 3


def test_versions_keep_their_ids_and_their_keys_in_a_clone_of_a_clone(tmp_path):
    for server in serve(tmp_path):
        root = Caller(server, Principal(server.access, "root"))
        bucket, s3 = new_bucket(root), root.principal.s3
        root.bixi("kms", "create", "own")
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        ways = [{"ServerSideEncryption": "AES256"}, {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "own"}, CUSTOMER_KEY]
        ids = [s3.put_object(Bucket=bucket, Key="key", Body=b"%d" % at, **way)["VersionId"] for at, way in enumerate(ways)]
        root.bixi("bucket", "snapshot", f"{bucket}@before")
        s3.delete_object(Bucket=bucket, Key="key", VersionId=ids[0])
        marker = s3.delete_object(Bucket=bucket, Key="key")["VersionId"]
        s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        rows = root.bixi("bucket", "diff", f"{bucket}@before", "--versions")["changes"]
        assert {(row["change"], row["kind"], row["version_id"] or row["name"]) for row in rows} == {
            ("removed", "object", ids[0]),
            ("added", "delete_marker", marker),
            ("added", "setting", "tagging"),
        }

        twin = clone(root, clone(root, f"{bucket}@before"))
        for at, version in enumerate(ids):
            key = CUSTOMER_KEY if at == 2 else {}
            assert s3.get_object(Bucket=twin, Key="key", VersionId=version, **key)["Body"].read() == b"%d" % at
        s3.copy_object(Bucket=bucket, Key="back", CopySource={"Bucket": twin, "Key": "key", "VersionId": ids[0]})
        assert s3.get_object(Bucket=bucket, Key="back")["Body"].read() == b"0"


def test_a_clone_has_the_present_policy_and_no_lifecycle(root):
    bucket, s3 = new_bucket(root, key=b"text"), root.principal.s3

    def allow_everybody(prefix):
        public = statement("s3:GetObject", f"arn:aws:s3:::{bucket}/{prefix}*", Principal="*")
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [public]}))

    allow_everybody("")
    rule = {"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    root.bixi("bucket", "snapshot", f"{bucket}@public")
    allow_everybody("press/")
    twin = clone(root, f"{bucket}@public")
    assert root.principal.raw.send("GET", f"/{twin}/key", sign=False).status == 403
    assert f"arn:aws:s3:::{twin}/press/*" in s3.get_bucket_policy(Bucket=twin)["Policy"]
    refused("NoSuchLifecycleConfiguration", s3.get_bucket_lifecycle_configuration, Bucket=twin)


def test_a_clone_without_locks_can_be_deleted(root):
    s3, bucket = root.principal.s3, unique("locked")
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    version = s3.put_object(Bucket=bucket, Key="key", Body=b"text", ObjectLockLegalHoldStatus="ON")["VersionId"]
    s3.delete_object(Bucket=clone(root, bucket, "--without-locks"), Key="key", VersionId=version)
    for locked in (bucket, clone(root, bucket)):
        refused("AccessDenied", s3.delete_object, Bucket=locked, Key="key", VersionId=version)


def test_a_tenants_snapshots_and_clones_count_against_its_quota(server, root):
    anna = Caller(server, new_account(server))
    bucket, s3 = new_bucket(anna, key=bytes(MIB)), anna.principal.s3
    root.bixi("quota", "set", "--account", anna.name, "--bytes", str(5 * MIB // 2))
    anna.bixi("bucket", "snapshot", f"{bucket}@one")
    s3.put_object(Bucket=bucket, Key="key", Body=b"1" * MIB)
    assert anna.bixi("bucket", "snapshots", bucket)["held_bytes"] == anna.usage()["snapshot_bytes"] == MIB
    assert "quota" in anna.refused(CONFLICT, "bucket", "clone", f"{bucket}@one", unique("clone"))
    anna.bixi("bucket", "delete", f"{bucket}@one")
    harness.wait_for("the sweep", lambda: anna.usage()["snapshot_bytes"] == 0)
    assert contents(anna, clone(anna, bucket)) == {"key": b"1" * MIB}
    assert_sound(server)


def test_each_kind_has_its_actions_and_a_clone_needs_both_names(server):
    anna = Caller(server, new_account(server))
    flat, tree = new_bucket(anna), new_bucket(anna, "tree")
    for action, allowed, other in (("bixi:TakeBucketSnapshot", flat, tree), ("bixi:TakeTreeSnapshot", tree, flat)):
        user = anna.new_user(statement(action))
        user.bixi("bucket", "snapshot", f"{allowed}@one")
        user.refused(DENIED, "bucket", "snapshot", f"{other}@two")
    user = anna.new_user(statement("bixi:CloneBucket", [f"arn:aws:s3:::{flat}", "arn:aws:s3:::clone*"]))
    user.refused(DENIED, "bucket", "clone", flat, unique("other"))
    user.refused(DENIED, "bucket", "clone", tree, unique("clone"))
    clone(user, f"{flat}@one")


def test_a_schedule_keeps_the_newest_snapshots_of_a_flat_bucket(root):
    bucket, seen = new_bucket(root), set()
    root.bixi("bucket", "snapshots", bucket, "--every", "1s", "--keep", "1")

    def has_replaced_one():
        names = [row["name"] for row in root.bixi("bucket", "snapshots", bucket)["snapshots"]]
        assert len(names) <= 1
        seen.update(names)
        return len(seen) > 1

    harness.wait_for("a second snapshot", has_replaced_one)
    assert root.bixi("bucket", "snapshots", bucket, "--every", "off")["every_ms"] == 0


@pytest.mark.parametrize("kind", ["flat", "tree"])
def test_bad_input_is_refused_with_its_reason_and_changes_nothing(root, kind):
    bucket, other = new_bucket(root, kind), new_bucket(root)
    for name in ("one", "two"):
        root.bixi("bucket", "snapshot", f"{bucket}@{name}")
    before = root.bixi("bucket", "snapshots", bucket)
    for exit_code, reason, line in [
        (USAGE, "BUCKET@NAME", f"snapshot {bucket}"),
        (CONFLICT, "already", f"snapshot {bucket}@one"),
        (CONFLICT, "already", f"snapshot {bucket}@one --dry-run"),
        (FAILED, "name has 1 to 255 bytes", f"snapshot {bucket}@a/b"),
        (FAILED, "name has 1 to 255 bytes", f"snapshot {bucket}@"),
        (NOT_FOUND, "no bucket", "snapshot missing@one"),
        (NOT_FOUND, "no snapshot", f"delete {bucket}@three"),
        (NOT_FOUND, "no snapshot", f"delete {other}@one"),
        (USAGE, "no trash", f"delete {bucket}@one --with-objects --yes"),
        (NOT_FOUND, f"{bucket}@three", f"diff {bucket}@one @three"),
        (NOT_FOUND, "no snapshot", f"diff {other}@one"),
        (FAILED, "older", f"diff {bucket}@two @one"),
        (USAGE, "one bucket", f"diff {bucket}@one {other}@one"),
        (CONFLICT, "taken", f"clone {bucket} {other}"),
        (CONFLICT, "taken", f"clone {bucket} {other} --dry-run"),
        (NOT_FOUND, "no snapshot", f"clone {bucket}@three new-bucket"),
        (FAILED, "name", f"clone {bucket} Not_A_Name"),
        (NOT_FOUND, "no clone", f"clone {bucket} {other} --cancel"),
        (USAGE, "period", f"snapshots {bucket} --every soon"),
        (CONFLICT, "snapshots" if kind == "flat" else "not empty", f"delete {bucket}"),
    ]:
        assert reason in root.refused(exit_code, "bucket", *line.split()), line
    for line in (
        f"snapshot {bucket}@three",
        f"delete {bucket}@one",
        f"clone {bucket}@one new-bucket",
        f"snapshots {bucket} --every 1h",
    ):
        root.refused(WOULD_CHANGE, "bucket", *line.split(), "--dry-run")
    for cursor in ("zz", "00", "ff" * 40):
        assert root.send("POST /v1/buckets/diff", {"bucket": bucket, "from": "one", "cursor": cursor}).status in (400, 409)
    assert root.bixi("bucket", "snapshots", bucket) == before
    refused("404", root.principal.s3.head_bucket, Bucket="new-bucket")


@pytest.mark.long
def test_a_clone_goes_on_after_kill_9(tmp_path):
    for server in serve(tmp_path):
        root = Caller(server, Principal(server.access, "root"))
        objects = {f"key{number}": b"%d" % number for number in range(300)}
        bucket = new_bucket(root, "tree", **objects)
        root.bixi("bucket", "clone", bucket, "twin", "--no-wait")
        root.principal.s3.delete_object(Bucket=bucket, Key="key299")
        server.kill()
        server.start()
        harness.wait_for("the clone", lambda root=root, bucket=bucket: not root.bixi("bucket", "snapshots", bucket)["clones"])
        assert contents(root, "twin") == objects
        assert_sound(server)


def test_a_diff_and_a_clone_have_what_a_mount_with_write_back_has_completed(server, root):
    with Tree(server) as tree, Tree(server) as twin:
        place = tree.mount("writeback").path
        (place / "docs").mkdir()
        (place / "docs/notes").write_text("notes")
        os.link(place / "docs/notes", place / "link")
        root.bixi("bucket", "snapshot", f"{tree.name}@one")
        (place / "docs").rename(place / "papers")
        (place / os.fsdecode(b"caf\xe9")).write_text("latin")
        assert changes(root, f"{tree.name}@one") == [("added", "caf\\xe9"), ("renamed", "papers/")]

        (place / "papers/late").write_text("late")
        twin.name = clone(root, tree.name)
        copy = twin.mount().path
        subprocess.run(["diff", "-r", place, copy], check=True)
        (copy / "link").write_text("changed")
        assert [(top / "papers/notes").read_text() for top in (place, copy)] == ["notes", "changed"]
    assert_sound(server)


@pytest.mark.long
def test_an_upgraded_cluster_compares_and_clones_its_old_snapshots_once_it_is_finalized(tmp_path):
    with tree_of_old_store(tmp_path, 12) as tree:
        root = Caller(tree.server, Principal(tree.server.access, "root"))
        root.principal.s3.put_object(Bucket=tree.name, Key="old", Body=b"old")
        root.bixi("fs", "snapshots", tree.name, "--take", "one")
        root.principal.s3.put_object(Bucket=tree.name, Key="new", Body=b"new")
        for line in (f"snapshot {tree.name}@two", f"diff {tree.name}@one", f"clone {tree.name} twin"):
            assert "bixi cluster finalize" in root.refused(CONFLICT, "bucket", *line.split())
        root.bixi("cluster", "finalize")
        assert changes(root, f"{tree.name}@one") == [("added", "new")]
        assert contents(root, clone(root, f"{tree.name}@one")) == {"old": b"old"}
        assert_sound(tree.server)
