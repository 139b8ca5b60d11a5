"""S3 replication to another Bixi and to real MinIO."""

import datetime
import os

import pytest
from botocore.exceptions import ClientError

import harness
from buckets import Bucket, refused
from identities import new_account
from minio_rights import Minio
from remotes import REMOTE, Store, running_source
from sites import two_sites

MIB = 1 << 20
CONFLICT = 4
ENABLED = {"Status": "Enabled"}
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
MARKER = None


def rule(prefix: str = "", remote: str = REMOTE, **more) -> dict:
    destination = {"Bucket": f"arn:aws:s3:::{remote}"}
    return {**ENABLED, "Filter": {"Prefix": prefix}, "DeleteMarkerReplication": ENABLED, "Destination": destination, **more}


def replicate(bucket: Bucket, *rules: dict) -> None:
    rules = [{"Priority": number, **one} for number, one in enumerate(rules or [rule()], 1)]
    bucket.put_bucket_replication(ReplicationConfiguration={"Role": "arn:aws:iam::000000000000:role/unused", "Rules": rules})


def why_refused(bucket: Bucket, *rules: dict) -> str:
    with pytest.raises(ClientError, match="InvalidRequest") as refusal:
        replicate(bucket, *rules)
    return str(refusal.value)


def status(bucket: Bucket, key: str, **more):
    return bucket.head_object(Key=key, **more).get("ReplicationStatus")


def settle(source) -> None:
    def is_idle():
        return all(row["state"] == "idle" for row in source.bixi("remote", "status")["buckets"])

    harness.wait_for("all is sent", is_idle, pause=0.2)


def histories(store: Store) -> dict:
    """The bodies of each key's versions at the remote, the oldest first."""
    found, prefix = {}, f"{store.prefix}/"
    pages = store.s3.get_paginator("list_object_versions").paginate(Bucket=store.bucket, Prefix=prefix, MaxKeys=1)
    for row in (row for page in pages for row in page.get("Versions", []) + page.get("DeleteMarkers", [])):
        named = {"Bucket": store.bucket, "Key": row["Key"], "VersionId": row["VersionId"]}
        body = store.s3.get_object(**named)["Body"].read() if "Size" in row else MARKER
        found.setdefault(row["Key"].removeprefix(prefix), []).insert(0, body)
    return {key: bodies for key, bodies in found.items() if not key.startswith(".bixi/")}


def versioned(access, folder, **create) -> Store:
    store = Store(access, folder, create=create)
    store.s3.put_bucket_versioning(Bucket=store.bucket, VersioningConfiguration=ENABLED)
    return store


@pytest.fixture(scope="module")
def far(tmp_path_factory):
    with running_source(tmp_path_factory.mktemp("far")) as server:
        yield server


@pytest.fixture
def store(far, tmp_path):
    return versioned(far.server.access, tmp_path)


@pytest.fixture
def home(tmp_path):
    with running_source(tmp_path / "home") as source:
        yield source


@pytest.fixture(params=["bixi", pytest.param("minio", marks=pytest.mark.long)])
def any_access(request, tmp_path):
    if request.param == "bixi":
        yield request.getfixturevalue("far").server.access
        return
    minio = Minio(tmp_path)
    try:
        minio.prepare()
        yield minio.access
    finally:
        minio.process.kill()
        minio.process.wait()


def test_versions_arrive_in_order_with_their_headers_tags_locks_and_parts(home, any_access, tmp_path):
    store, bucket = versioned(any_access, tmp_path, ObjectLockEnabledForBucket=True), Bucket(home.s3, ObjectLockEnabledForBucket=True)
    home.add(store)
    bucket.put("before", b"the rule")
    replicate(bucket)
    until = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=1)
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until, "ObjectLockLegalHoldStatus": "ON"}
    texts = [str(number).encode() for number in range(12)]
    first, *_ = [bucket.put("a b/ü+%", text) for text in texts]
    bucket.delete_object(Key="a b/ü+%")
    bucket.put("a b/ü+%", b"")
    bucket.put("described", b"text", ContentType="text/plain", CacheControl="no-cache", Metadata={"a": "b"}, Tagging="k=v+w", **lock)
    bucket.upload("parts", harness.noise("part", 5 * MIB), b"end")
    settle(home)

    expected = {"a b/ü+%": [*texts, MARKER, b""], "described": [b"text"], "parts": [harness.noise("part", 5 * MIB) + b"end"]}
    assert histories(store) == expected
    for key in ("described", "parts"):
        own, replica = bucket.head_object(Key=key), store.s3.head_object(Bucket=store.bucket, Key=f"{store.prefix}/{key}")
        fields = ["ETag", "ContentType", "CacheControl", *lock]
        assert [replica.get(field) for field in fields] == [own.get(field) for field in fields]
        assert own["Metadata"].items() <= replica["Metadata"].items()
    assert [status(bucket, key) for key in ("before", "described")] == [None, "COMPLETED"]

    replica = {"Bucket": store.bucket, "Key": f"{store.prefix}/described"}
    assert store.s3.get_object_tagging(**replica)["TagSet"] == [{"Key": "k", "Value": "v w"}]
    bucket.put_object_tagging(Key="described", Tagging={"TagSet": [{"Key": "new", "Value": "tag"}]})
    bucket.delete_object(Key="a b/ü+%", VersionId=first)
    settle(home)
    assert store.s3.get_object_tagging(**replica)["TagSet"] == [{"Key": "new", "Value": "tag"}]
    assert histories(store) == expected
    home.assert_sound()


def test_filters_and_priorities_choose_and_existing_objects_go_once(home, store):
    bucket, no_markers = Bucket(home.s3), {"DeleteMarkerReplication": {"Status": "Disabled"}}
    bucket.put("docs/old", b"null")
    bucket.set_versioning("Enabled")
    bucket.put("docs/old", b"second")
    home.add(store)
    rules = [rule("docs/"), rule("docs/tax/", **no_markers), rule(Filter={"Tag": {"Key": "send", "Value": "yes"}}, **no_markers)]
    replicate(bucket, *rules, rule("off/", Status="Disabled"))
    assert len(bucket.get_bucket_replication()["ReplicationConfiguration"]["Rules"]) == 4
    for key in ("docs/a", "docs/tax/a", "off/a"):
        bucket.put(key, b"x")
        bucket.delete_object(Key=key)
    bucket.put("docs/old", b"third")
    untagged = bucket.put("tagged", b"later")
    bucket.put("tagged", b"at once", Tagging="send=yes")
    settle(home)
    expected = {"docs/a": [b"x", MARKER], "docs/tax/a": [b"x"], "docs/old": [b"third"], "tagged": [b"at once"]}
    assert histories(store) == expected

    bucket.put_object_tagging(Key="tagged", VersionId=untagged, Tagging={"TagSet": [{"Key": "send", "Value": "yes"}]})
    replicate(bucket, rule("docs/", ExistingObjectReplication=ENABLED), *rules[1:])
    settle(home)
    # The newest is sent again after an older one.
    assert histories(store) == expected | {
        "docs/old": [b"third", b"null", b"second", b"third"],
        "tagged": [b"at once", b"later", b"at once"],
    }
    assert status(bucket, "docs/old", VersionId="null") == "COMPLETED"


def test_what_a_rule_has_held_back_goes_when_that_rule_does(home, store):
    bucket, everything = Bucket(home.s3, "Enabled"), rule(ExistingObjectReplication=ENABLED)
    home.add(store)
    replicate(bucket, everything, rule("tax/", DeleteMarkerReplication={"Status": "Disabled"}))
    bucket.put("tax/a", Metadata={"a": "b" * 2047})
    bucket.delete_object(Key="tax/a")
    settle(home)
    assert histories(store) == {"tax/a": [b"x"]}
    replicate(bucket, everything)
    settle(home)
    assert histories(store) == {"tax/a": [b"x", MARKER]}


def test_encrypted_objects_stay_encrypted_and_one_with_sse_c_fails_alone(home, store):
    bucket, body = Bucket(home.s3, "Enabled"), harness.noise("body", 200_000)
    home.add(store)
    replicate(bucket, rule(), rule("with-kms/", SourceSelectionCriteria={"SseKmsEncryptedObjects": ENABLED}))
    version = bucket.put("key", body, **CUSTOMER_KEY)
    bucket.put("key", body, ServerSideEncryption="AES256")
    for key in ("kms", "with-kms/key"):
        bucket.put(key, body, ServerSideEncryption="aws:kms")
    settle(home)
    assert histories(store) == {"key": [body], "with-kms/key": [body]}
    replica = store.s3.head_object(Bucket=store.bucket, Key=f"{store.prefix}/key")
    assert (replica["ServerSideEncryption"], replica["ReplicationStatus"]) == ("AES256", "REPLICA")
    assert [status(bucket, "key", VersionId=version, **CUSTOMER_KEY), status(bucket, "kms")] == ["FAILED", None]
    (failed,) = home.bixi("remote", "failed", REMOTE, bucket.name)["versions"]
    assert (failed["key"], failed["version_id"]) == ("key", version) and "SSE-C" in failed["why"]
    harness.wait_for("the finding", lambda: "replication_failed" in home.findings())
    harness.wait_for("the metric", lambda: home.server.metrics().get("bixi_replication_failed_versions") == 1)


def test_a_refused_version_is_sent_again_and_the_newest_stays_current(home, store, far):
    bucket = Bucket(home.s3, "Enabled")
    home.add(store)
    far.bixi("quota", "set", "--bucket", store.bucket, "--bytes", "100K")
    replicate(bucket)
    large = bucket.put("key", bytes(MIB))
    bucket.put("key", b"small")
    settle(home)
    assert [status(bucket, "key", VersionId=large), status(bucket, "key")] == ["FAILED", "COMPLETED"]
    far.bixi("quota", "set", "--bucket", store.bucket, "--bytes", "100M")
    replicate(bucket, rule("k"))
    harness.wait_for("the retry", lambda: status(bucket, "key", VersionId=large) != "FAILED")
    assert histories(store) == {"key": [b"small", bytes(MIB), b"small"]}
    assert home.bixi("remote", "status")["buckets"][0]["failed_count"] == 0


@pytest.mark.long
def test_rules_need_versioning_a_granted_remote_and_no_backups_there(home, store):
    tenant = new_account(home.server)
    bucket = Bucket(tenant.s3)
    home.add(store)
    refused("ReplicationConfigurationNotFoundError", bucket.get_bucket_replication)
    assert "Versioning" in why_refused(bucket)
    bucket.set_versioning("Enabled")
    for remote in (REMOTE, "unknown"):
        assert "granted" in why_refused(bucket, rule(remote=remote))
    home.bixi("remote", "set", REMOTE, "--account", tenant.name)
    refused("InvalidArgument", replicate, bucket, rule(Destination={"Bucket": "http://127.0.0.1/bucket"}))
    refused("InvalidRequest", replicate, bucket, rule(Priority=7), rule("a", Priority=7))
    refused("InvalidRequest", replicate, bucket, rule(Filter={"Tag": {"Key": "a", "Value": "b"}}))
    replicate(bucket)
    refused("InvalidBucketState", bucket.set_versioning, "Suspended")
    assert "another bucket or prefix" in home.refused(CONFLICT, "backup", "set", REMOTE, *store.with_passphrase)
    assert bucket.name in home.refused(CONFLICT, "remote", "remove", REMOTE)

    home.bixi("remote", "set", REMOTE, "--account", "root")
    bucket.put("key")
    harness.wait_for("the finding", lambda: "granted" in home.findings().get("replication_behind", ""), pause=0.5)
    assert (histories(store), status(bucket, "key")) == ({}, "PENDING")
    bucket.delete_bucket_replication()
    harness.wait_for("the plan", lambda: home.command("backup", "set", REMOTE, *store.with_passphrase).returncode == 0, pause=0.5)
    assert "backups" in why_refused(Bucket(home.s3, "Enabled"))
    home.assert_sound()


def test_nothing_is_sent_to_a_bucket_without_versions(home, far, tmp_path):
    store, bucket = Store(far.server.access, tmp_path), Bucket(home.s3, "Enabled")
    home.add(store)
    replicate(bucket)
    bucket.put("key")
    harness.wait_for("the problem", lambda: "versioning" in (home.bixi("remote", "status")["buckets"][0]["problem"] or ""), pause=0.3)
    assert histories(store) == {}
    store.s3.put_bucket_versioning(Bucket=store.bucket, VersioningConfiguration=ENABLED)
    settle(home)
    assert histories(store) == {"key": [b"x"]}


def test_two_buckets_that_replicate_to_each_other_send_nothing_back(home, far, tmp_path):
    here, there = versioned(home.server.access, tmp_path), versioned(far.server.access, tmp_path)
    for source, own, other in ((home, here, there), (far, there, here)):
        source.bixi("remote", "add", own.bucket, other.url.removesuffix(f"/{other.prefix}"), *other.with_secret)
        own.s3.put_bucket_replication(Bucket=own.bucket, ReplicationConfiguration={"Role": "", "Rules": [rule(remote=own.bucket)]})
    for own in (here, there):
        own.s3.put_object(Bucket=own.bucket, Key=f"{own.prefix}/{own.bucket}", Body=b"x")
        own.s3.delete_object(Bucket=own.bucket, Key=f"{own.prefix}/{own.bucket}")
    for source in (home, far, home):
        settle(source)
    assert histories(here) == histories(there) == {here.bucket: [b"x", MARKER], there.bucket: [b"x", MARKER]}


def test_it_goes_on_after_kill_9_and_after_the_trash(home, store):
    bucket, bodies = Bucket(home.s3, "Enabled"), [harness.noise(str(number), 100_000) for number in range(8)]
    home.add(store, "--bandwidth", "200K")
    replicate(bucket)
    for body in bodies:
        bucket.put("key", body)
    harness.wait_for("a part is sent", lambda: len(histories(store).get("key", [])) > 1, pause=0.2)
    home.server.kill()
    home.server.start()
    home.bixi("bucket", "delete", bucket.name, "--with-objects", "--yes")
    home.bixi("remote", "set", REMOTE, "--bandwidth", "0")
    home.bixi("bucket", "restore", bucket.name, "--as", "renamed")
    settle(home)
    assert list(dict.fromkeys(histories(store)["key"])) == bodies and histories(store)["key"][-1] == bodies[-1]

    home.bixi("bucket", "clone", "renamed", "clone")
    refused("ReplicationConfigurationNotFoundError", home.s3.get_bucket_replication, Bucket="clone")
    home.bixi("bucket", "delete", "renamed", "--with-objects", "--yes")
    home.bixi("remote", "remove", REMOTE)
    home.assert_sound()


def test_what_a_lifecycle_rule_does_is_not_replicated(store, tmp_path):
    with running_source(tmp_path / "home", "--lifecycle-day-seconds", "1") as home:
        bucket = Bucket(home.s3, "Enabled")
        home.add(store)
        replicate(bucket)
        bucket.put("key")
        bucket.set_rules({"Expiration": {"Days": 1}})
        harness.wait_for("the expiry", lambda: not bucket.names(), pause=0.3)
        settle(home)
        assert histories(store) == {"key": [b"x"]}


@pytest.mark.long
def test_a_large_object_goes_in_parts(home, store):
    bucket, body = Bucket(home.s3, "Enabled"), os.urandom(70 * MIB)
    home.add(store)
    replicate(bucket)
    bucket.put("key", body, ServerSideEncryption="AES256")
    settle(home)
    assert histories(store) == {"key": [body]}


@pytest.mark.long
def test_a_site_sends_what_the_other_has_written_once_it_is_the_primary_again(store, tmp_path):
    with two_sites(tmp_path / "sites") as (east, west):
        bucket = Bucket(east.s3, "Enabled")
        east.bixi("remote", "add", REMOTE, store.url, *store.with_secret)
        replicate(bucket)
        bucket.put("key", b"east")
        west.follow(east)
        west.catch_up("accounts", bucket.name)
        west.bixi("site", "switchover", bucket.name)
        refused("ReplicationConfigurationNotFoundError", west.s3.get_bucket_replication, Bucket=bucket.name)
        west.s3.put_object(Bucket=bucket.name, Key="key", Body=b"west")
        east.catch_up(bucket.name)
        east.bixi("site", "verify", bucket.name)
        assert east.bixi("remote", "status")["buckets"][0]["state"] == "standby"
        east.bixi("site", "switchover", bucket.name)
        settle(east)
        assert histories(store) == {"key": [b"east", b"west"]}
        east.assert_sound()
