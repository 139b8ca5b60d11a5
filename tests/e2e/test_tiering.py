"""Storage classes whose objects lie in another Bixi or in real MinIO."""

import json

import pytest

import harness
from backups import Backup
from buckets import Bucket, refused
from cold import COLD, MIB, holds, tier
from minio_rights import Minio
from remotes import REMOTE, Store, running_source
from sites import contents, two_sites

CONFLICT = 4
BODY = harness.noise("body", MIB)


@pytest.fixture
def far(tmp_path):
    with running_source(tmp_path / "far") as server:
        yield server


@pytest.fixture
def store(far, tmp_path):
    return Store(far.server.access, tmp_path)


@pytest.fixture(params=["bixi", pytest.param("minio", marks=pytest.mark.long)])
def any_store(request, tmp_path):
    if request.param == "bixi":
        yield request.getfixturevalue("store")
        return
    minio = Minio(tmp_path)
    try:
        minio.prepare()
        yield Store(minio.access, tmp_path)
    finally:
        minio.process.kill()
        minio.process.wait()


@pytest.fixture
def home(tmp_path):
    with running_source(tmp_path / "home", "--lifecycle-day-seconds", "2") as source:
        yield source


def test_objects_move_by_rule_or_by_class_read_through_and_come_back(home, any_store):
    store, bucket, large = any_store, Bucket(home.s3, "Enabled"), harness.noise("large", 20 * MIB)
    bucket.put("before", BODY, StorageClass=COLD, ServerSideEncryption="AES256")
    tier(home, store, COLD)
    bucket.put("large", large, StorageClass=COLD)
    bucket.upload("rule/parts", large[: 5 * MIB], BODY)
    bucket.put("warm", BODY)
    bucket.set_rules({"Filter": {"Prefix": "rule/"}, "Transitions": [{"Days": 0, "StorageClass": COLD}]})
    bucket.copy_object(Key="copy", CopySource=f"{bucket.name}/large", StorageClass=COLD)
    holds(home, 27)
    metrics = home.server.metrics
    harness.wait_for("the metrics", lambda: (metrics().get("bixi_tier_stored_bytes", 0) // MIB, metrics().get("bixi_tier_waiting_bytes")) == (27, 0))
    harness.wait_for("the local bytes are given back", lambda: home.server.status()["live_bytes"] // MIB == 1)

    expected = {"before": BODY, "large": large, "copy": large, "rule/parts": large[: 5 * MIB] + BODY, "warm": BODY}
    assert contents(home.s3, bucket.name) == expected
    assert bucket.read("large", Range=f"bytes={16 * MIB - 3}-{16 * MIB + 3}") == large[16 * MIB - 3 : 16 * MIB + 4]
    assert large[:64] not in store.all_bytes()
    home.assert_sound()

    assert "--local" in home.refused(CONFLICT, "remote", "remove", REMOTE)
    home.bixi("class", "set", COLD, "--local")
    harness.wait_for("it can be removed", lambda: home.command("remote", "remove", REMOTE).returncode == 0, pause=0.5)
    assert (store.sizes(), contents(home.s3, bucket.name)) == ({}, expected)
    home.assert_sound()


def test_the_remote_copy_goes_with_the_last_reference(home, store):
    bucket = Bucket(home.s3)
    tier(home, store, COLD)
    bucket.put("key", BODY, StorageClass=COLD)
    home.bixi("bucket", "snapshot", f"{bucket.name}@one")
    holds(home, 1)
    bucket.delete_object(Key="key")
    home.bixi("bucket", "clone", f"{bucket.name}@one", "clone")
    home.bixi("bucket", "delete", f"{bucket.name}@one")
    harness.stays("the clone reads", lambda: contents(home.s3, "clone") == {"key": BODY}, 3)
    home.s3.delete_object(Bucket="clone", Key="key")
    harness.wait_for("it is deleted there", lambda: not store.sizes("blobs/"), pause=0.3)


def test_a_tiered_version_keeps_its_lock_its_key_and_its_quota_through_the_trash(home, store):
    bucket, key = Bucket(home.s3, ObjectLockEnabledForBucket=True), {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    tier(home, store, COLD)
    home.bixi("quota", "set", "--bucket", bucket.name, "--bytes", "1536K")
    old = bucket.put("key", BODY, StorageClass=COLD, ObjectLockLegalHoldStatus="ON", **key)
    bucket.put("key", b"new")
    holds(home, 1)
    refused("QuotaExceeded", bucket.put, "more", BODY)
    refused("AccessDenied", bucket.delete_object, Key="key", VersionId=old)
    bucket.put_object_legal_hold(Key="key", VersionId=old, LegalHold={"Status": "OFF"})

    home.bixi("bucket", "delete", bucket.name, "--with-objects", "--yes")
    harness.stays("the trash keeps it", lambda: store.sizes("blobs/"), 3)
    home.bixi("bucket", "restore", bucket.name)
    refused("InvalidRequest", bucket.read, "key", VersionId=old)
    assert bucket.read("key", VersionId=old, **key) == BODY
    home.bixi("bucket", "delete", bucket.name, "--with-objects", "--yes")
    home.bixi("bucket", "purge", bucket.name, "--yes")
    harness.wait_for("it is deleted there", lambda: not store.sizes("blobs/"), pause=0.3)


def test_an_archived_object_is_read_only_while_it_is_restored(home, store):
    bucket = Bucket(home.s3)
    tier(home, store, "GLACIER")
    bucket.put("key", BODY, StorageClass="GLACIER")
    bucket.put("warm", BODY)

    def restore(days: int, key: str = "key") -> int:
        return bucket.restore_object(Key=key, RestoreRequest={"Days": days})["ResponseMetadata"]["HTTPStatusCode"]

    holds(home, 1)
    refused("InvalidObjectState", bucket.read, "key")
    refused("InvalidObjectState", bucket.copy_object, Key="copy", CopySource=f"{bucket.name}/key")
    refused("InvalidObjectState", restore, 1, "warm")
    refused("InvalidArgument", restore, 0)
    assert "Restore" not in bucket.head_object(Key="key")

    home.bixi("remote", "set", REMOTE, "--bandwidth", "16K")
    assert restore(100) == 202
    assert bucket.head_object(Key="key")["Restore"] == 'ongoing-request="true"'
    refused("RestoreAlreadyInProgress", restore, 100)
    home.bixi("remote", "set", REMOTE, "--bandwidth", "0")
    harness.wait_for("it is restored", lambda: "expiry-date" in bucket.head_object(Key="key")["Restore"], pause=0.2)
    assert (bucket.read("key"), restore(1)) == (BODY, 200)
    harness.wait_for("the copy expires", lambda: home.server.status()["live_bytes"] // MIB == 1, pause=0.2)
    refused("InvalidObjectState", bucket.read, "key")
    home.assert_sound()


def test_a_remote_that_is_down_or_damaged_gives_503_and_no_wrong_byte(home, store, far):
    bucket = Bucket(home.s3)
    tier(home, store, COLD)
    bucket.put("key", BODY, StorageClass=COLD)
    holds(home, 1)
    far.server.kill()
    refused("ServiceUnavailable", bucket.read, "key")
    assert bucket.head_object(Key="key")["ContentLength"] == MIB and bucket.names() == ["key"]
    bucket.put("waits", BODY, StorageClass=COLD)
    assert bucket.read("waits") == BODY
    home.server.kill()
    far.server.start()
    (damaged,) = store.sizes("blobs/")
    home.server.start()
    holds(home, 2)

    store.flip_a_byte(damaged)
    refused("ServiceUnavailable", bucket.read, "key")
    home.bixi("class", "set", COLD, "--local")
    harness.wait_for("the finding", lambda: "damaged" in home.findings().get("tiering_stuck", ""), pause=0.5)
    assert bucket.read("waits") == BODY


@pytest.mark.long
def test_a_remote_delete_waits_for_the_backup_of_the_metadata(home, store, tmp_path):
    bucket = Bucket(home.s3)
    tier(home, store, COLD)
    bucket.put("key", BODY, StorageClass=COLD)
    holds(home, 1)
    with Backup(home.server, tmp_path / "backup"):
        pass
    bucket.delete_object(Key="key")
    harness.stays("it stays there", lambda: store.sizes("blobs/"), 5)
    home.bixi("meta", "forget-backup", home.server.status()["meta"]["backups"][0]["id"])
    harness.wait_for("it is deleted there", lambda: not store.sizes("blobs/"), pause=0.3)


def test_backups_and_a_standby_get_the_bytes(store, far, tmp_path):
    with two_sites(tmp_path / "sites") as (east, west):
        bucket, of_west = Bucket(east.s3), Store(far.server.access, tmp_path)
        tier(east, store, "GLACIER")
        bucket.put("key", BODY, StorageClass="GLACIER")
        holds(east, 1)
        west.follow(east)
        west.catch_up("accounts", bucket.name)
        west.bixi("site", "verify")
        assert contents(west.s3, bucket.name) == {"key": BODY}
        tier(west, of_west, "GLACIER")
        holds(west, 1)

        east.bixi("backup", "set", REMOTE, "--every", "off", *store.with_passphrase)
        east.bixi("backup", "run")
        east.bixi("class", "set", "GLACIER", "--local")
        east.bixi("backup", "restore", REMOTE, bucket.name, "--as", "restored")
        assert contents(east.s3, "restored") == {"key": BODY}


@pytest.mark.long
def test_a_restore_does_not_wait_for_a_class_that_comes_back(home, store):
    bucket = Bucket(home.s3)
    tier(home, store, COLD, "GLACIER")
    for number in range(200):
        bucket.put(str(number), BODY[: MIB // 8], StorageClass=COLD)
    bucket.put("wanted", BODY[: MIB // 8], StorageClass="GLACIER")
    holds(home, 25)
    home.bixi("remote", "set", REMOTE, "--bandwidth", "512K")
    home.bixi("class", "set", COLD, "--local")
    harness.wait_for("the bar has begun", lambda: "[#" in home.command("class", "list").stdout, pause=0.2)
    bucket.restore_object(Key="wanted", RestoreRequest={"Days": 100})
    harness.wait_for("it is restored", lambda: "expiry-date" in bucket.head_object(Key="wanted")["Restore"], pause=0.2)
    (row,) = home.bixi("class", "list")["tiers"]
    assert row["to_fetch_bytes"] > 0 and (row["to_fetch_bytes"] + row["fetched_bytes"]) // MIB == 25


@pytest.mark.long
def test_a_delete_that_the_remote_refuses_is_found_and_holds_no_other_up(home, store):
    bucket = Bucket(home.s3)
    tier(home, store, COLD)
    for key in ("first", "second"):
        bucket.put(key, BODY, StorageClass=COLD)
    holds(home, 2)
    kept = min(store.sizes("blobs/"))
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": f"arn:aws:s3:::{store.bucket}/{kept}"}
    store.s3.put_bucket_policy(Bucket=store.bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    for key in ("first", "second"):
        bucket.delete_object(Key=key)
    harness.wait_for("the other is deleted", lambda: list(store.sizes("blobs/")) == [kept], pause=0.3)
    harness.wait_for("the finding", lambda: "AccessDenied" in home.findings().get("tiering_stuck", ""), pause=0.3)
    store.s3.delete_bucket_policy(Bucket=store.bucket)
    harness.wait_for("it is deleted too", lambda: not store.sizes("blobs/") and "tiering_stuck" not in home.findings(), pause=0.3)


def test_an_object_that_still_waits_for_its_remote_gets_the_redundancy_of_its_next_class(store, far, tmp_path):
    with running_source(tmp_path / "home", "--lifecycle-day-seconds", "2", dirs=3) as home:
        bucket = Bucket(home.s3)
        tier(home, store, COLD)
        home.bixi("class", "set", "GLACIER_IR", "--redundancy", "copies:1")
        far.server.kill()
        bucket.put("key", BODY * 4, StorageClass=COLD)
        bucket.set_rules({"Filter": {}, "Transitions": [{"Days": 0, "StorageClass": "GLACIER_IR"}]})
        harness.wait_for("it has moved", lambda: bucket.head_object(Key="key")["StorageClass"] == "GLACIER_IR", pause=0.2)
        assert bucket.read("key") == BODY * 4
        harness.wait_for("it has one copy", lambda: home.server.status()["chunks"]["survives_losses"] == 0, pause=0.2)
