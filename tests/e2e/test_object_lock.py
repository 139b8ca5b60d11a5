"""Object lock: nothing removes a locked version, not even the root user."""

import datetime
import pathlib

import pytest

from buckets import Bucket, refused
from harness import Server, wait_for
from raw import Raw

FAKETIME = sorted(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
BYPASS = {"BypassGovernanceRetention": True}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    running = Server(tmp_path_factory.mktemp("lock"), 1, ("--lifecycle-day-seconds", "1"))
    running.start()
    yield running
    running.stop()


@pytest.fixture
def bucket(server):
    return Bucket(server.client(), ObjectLockEnabledForBucket=True)


def later(**delta) -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(**delta)


def locked(bucket, mode: str, until) -> dict:
    return {"Key": "k", "VersionId": bucket.put("k", ObjectLockMode=mode, ObjectLockRetainUntilDate=until)}


def default(**retention) -> dict:
    return {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": retention}}}


def test_object_lock_needs_versioning_and_keeps_it(server):
    bucket = Bucket(server.client())
    refused("ObjectLockConfigurationNotFoundError", bucket.get_object_lock_configuration)
    refused("InvalidRequest", bucket.put, "k", ObjectLockLegalHoldStatus="ON")
    refused("BucketAlreadyOwnedByYou", bucket.create_bucket, ObjectLockEnabledForBucket=True)
    refused("InvalidBucketState", bucket.put_object_lock_configuration, **default(Mode="GOVERNANCE", Days=1))
    bucket.set_versioning("Enabled")
    bucket.put_object_lock_configuration(**default(Mode="GOVERNANCE", Days=1))
    refused("InvalidBucketState", bucket.set_versioning, "Suspended")


def test_compliance_retention_can_only_grow(server, bucket):
    until = later(days=2)
    version = locked(bucket, "COMPLIANCE", until)
    refused("AccessDenied", bucket.delete_object, **version, **BYPASS)
    assert bucket.delete_objects(Delete={"Objects": [version]}, **BYPASS)["Errors"][0]["Code"] == "AccessDenied"
    retention = bucket.get_object_retention(**version)["Retention"]
    assert retention == {"Mode": "COMPLIANCE", "RetainUntilDate": until}
    for weaker in ({}, retention | {"Mode": "GOVERNANCE"}, retention | {"RetainUntilDate": later(days=1)}):
        refused("AccessDenied", bucket.put_object_retention, **version, Retention=weaker, **BYPASS)
    bucket.put_object_retention(**version, Retention=retention | {"RetainUntilDate": later(days=3)})
    assert bucket.delete_object(Key="k")["DeleteMarker"]
    done = server.command("bucket", "delete", bucket.name, "--with-objects", "--yes")
    assert done.returncode == 4 and b"object lock" in done.stderr, done
    assert bucket.head_object(**version)["ObjectLockRetainUntilDate"] > until


def test_governance_yields_to_a_bypass_and_a_legal_hold_does_not(bucket):
    version = locked(bucket, "GOVERNANCE", later(days=1))
    refused("AccessDenied", bucket.delete_object, **version)
    refused("NoSuchObjectLockConfiguration", bucket.get_object_legal_hold, **version)
    bucket.put_object_legal_hold(**version, LegalHold={"Status": "ON"})
    assert bucket.get_object_legal_hold(**version)["LegalHold"] == {"Status": "ON"}
    refused("AccessDenied", bucket.delete_object, **version, **BYPASS)
    bucket.put_object_legal_hold(**version, LegalHold={"Status": "OFF"})
    bucket.delete_object(**version, **BYPASS)
    bucket.delete_bucket()


def test_an_event_hold_protects_until_a_period_after_its_release(bucket):
    held = {"ObjectLockMode": "COMPLIANCE", "ObjectLockEventHold": "ON", "ObjectLockEventHoldDurationDays": 3}
    version = {"Key": "k", "VersionId": bucket.put("k", **held)}
    assert held.items() <= bucket.head_object(**version).items()
    refused("AccessDenied", bucket.delete_object, **version)
    bucket.put_object_retention(**version, Retention={"Mode": "COMPLIANCE", "EventHold": "OFF"})
    assert later(days=2) < bucket.get_object_retention(**version)["Retention"]["RetainUntilDate"] < later(days=4)
    refused("AccessDenied", bucket.delete_object, **version)


def test_the_default_retention_covers_puts_copies_and_uploads(bucket):
    bucket.put_object_lock_configuration(**default(Mode="COMPLIANCE", Years=1))
    assert default(Mode="COMPLIANCE", Years=1).items() <= bucket.get_object_lock_configuration().items()
    bucket.put("put")
    bucket.copy_object(Key="copy", CopySource=f"{bucket.name}/put")
    bucket.upload("upload", b"part")
    for key in ("put", "copy", "upload"):
        head = bucket.head_object(Key=key)
        assert later(days=364) < head["ObjectLockRetainUntilDate"] < later(days=367)
        refused("AccessDenied", bucket.delete_object, Key=key, VersionId=head["VersionId"])
    bucket.upload("own", b"part", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=later(days=1))
    assert bucket.head_object(Key="own")["ObjectLockMode"] == "GOVERNANCE"


def test_bad_locks_are_refused(bucket):
    configure = bucket.put_object_lock_configuration
    for bad in ({"Mode": "governance", "Days": 1}, {"Mode": "GOVERNANCE"}, {"Mode": "GOVERNANCE", "Days": 1, "Years": 1}):
        refused("MalformedXML", configure, **default(**bad))
    for bad in ({"Days": 0}, {"Years": -1}, {"Years": 101}):
        refused("InvalidRetentionPeriod", configure, **default(Mode="GOVERNANCE", **bad))
    refused("InvalidArgument", locked, bucket, "COMPLIANCE", later(days=-1))
    refused("InvalidArgument", bucket.put, "k", ObjectLockMode="COMPLIANCE")
    refused("InvalidArgument", bucket.put, "k", ObjectLockLegalHoldStatus="YES")
    assert bucket.versions() == []


def test_lifecycle_removes_a_version_only_when_its_lock_is_over(bucket):
    kept = locked(bucket, "GOVERNANCE", later(days=1))["VersionId"]
    until = later(seconds=6)
    brief = locked(bucket, "COMPLIANCE", until)["VersionId"]
    latest = bucket.put("k")
    bucket.set_rules({"NoncurrentVersionExpiration": {"NoncurrentDays": 1}})
    wait_for("the expiry", lambda: ("k", brief) not in bucket.versions(), pause=0.2)
    assert datetime.datetime.now(datetime.UTC) >= until
    assert bucket.versions() == [("k", latest), ("k", kept)]


@pytest.mark.skipif(not FAKETIME, reason="needs libfaketime (Debian: faketime)")
def test_a_clock_that_jumps_by_years_ends_neither_lock_nor_trash_nor_object(tmp_path):
    server = Server(tmp_path, 1, ("--lifecycle-day-seconds", "1"))
    server.start()
    try:
        bucket, trashed = Bucket(server.client(), ObjectLockEnabledForBucket=True), Bucket(server.client())
        version = locked(bucket, "COMPLIANCE", later(days=1))["VersionId"]
        bucket.set_rules({"Expiration": {"Days": 1000}}, {"Prefix": "witness", "Expiration": {"Days": 1}})
        trashed.put("k")
        assert server.command("bucket", "delete", trashed.name, "--with-objects", "--yes").returncode == 0
        server.stop()
        plain = dict(server.environment)
        server.environment |= {"LD_PRELOAD": str(FAKETIME[0]), "FAKETIME": "+2000d", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        server.start()

        def send(method, key, **more):
            return Raw(server.access).send(method, f"/{bucket.name}/{key}", now=later(days=2000), **more)

        assert send("PUT", "witness").status == 200
        wait_for("a lifecycle scan", lambda: send("GET", "witness").status == 404, pause=0.2)
        assert send("DELETE", "k", query=[("versionId", version)]).code == "AccessDenied"
        server.stop()
        server.environment = plain
        server.start()
        assert server.command("bucket", "restore", trashed.name).returncode == 0
        assert bucket.read("k") == trashed.read("k") == b"x"
    finally:
        server.stop()
