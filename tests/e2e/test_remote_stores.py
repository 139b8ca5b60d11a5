"""Remotes in S3 stores as they are: real MinIO and Garage, keys with few rights, and MinIO behind the answers of other stores."""

import datetime
import email.utils
import itertools
import time

import pytest

import harness
import old_stores
from buckets import Bucket
from identities import statement
from remote_uses import (
    BODY,
    COLD,
    MARKER,
    MIB,
    all_versions,
    cold_bucket,
    histories,
    holds,
    minio_key,
    replicate,
    rule,
    set_versioning,
    settle,
    status,
    url_at,
)
from remotes import REMOTE, Store, running_source
from sites import contents
from store_front import Front, error

pytestmark = pytest.mark.long

ABLE = {"has_backups": False, "versioning": True, "lists_versions": True, "deletes_versions": True, "keeps_tags": True}
ODD_KEYS = ["/a", "//a", "a//b", "./a", "a/./b", "a/b/.", ".", "a/b//"]


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    with old_stores.minio(tmp_path_factory.mktemp("minio")) as access:
        yield access


@pytest.fixture
def plain(minio, tmp_path):
    return Store(minio, tmp_path)


@pytest.fixture
def store(minio, tmp_path):
    return set_versioning(Store(minio, tmp_path))


@pytest.fixture
def home(tmp_path):
    with running_source(tmp_path / "home") as source:
        yield source


@pytest.fixture
def front(minio):
    with Front(minio) as server:
        yield server


def add_behind(home, front: Front, store: Store) -> dict:
    home.store = store
    return home.bixi("remote", "add", REMOTE, url_at(front.access, store), *store.with_secret)


def replicating(home) -> Bucket:
    replicate(bucket := Bucket(home.s3, "Enabled"))
    return bucket


def wait_for_problem(home, word: str) -> None:
    harness.wait_for("the problem", lambda: word in (home.bixi("remote", "status")["buckets"][0]["problem"] or ""), pause=0.3)


def test_adding_a_remote_says_what_the_store_can_do_and_leaves_no_probe_behind(home, store, plain):
    assert home.bixi("remote", "add", REMOTE, store.url, *store.with_secret)["probe"] == ABLE
    done = home.command("remote", "add", "plain", plain.url, *plain.with_secret)
    assert done.returncode == 0 and "nothing is replicated" in done.stdout, done
    for one in (store, plain):
        assert not [row["Key"] for row in all_versions(one) if "abilities" in row["Key"]]


def test_a_dry_run_and_a_read_only_remote_write_nothing_and_claim_nothing(home, store):
    home.command("remote", "add", REMOTE, store.url, *store.with_secret, "--dry-run")
    probe = home.bixi("remote", "add", REMOTE, store.url, *store.with_secret, "--read-only")["probe"]
    assert (probe, all_versions(store)) == (dict.fromkeys(ABLE) | {"has_backups": False}, [])


@pytest.mark.parametrize(
    ("denied", "lacks", "sentence"),
    [
        ("s3:GetBucketVersioning", {}, "buckets can replicate"),
        ("s3:DeleteObjectVersion", {"deletes_versions": False}, "Deleted cold data stays"),
        ("s3:ListBucketVersions", {"lists_versions": False}, "--as-of"),
        ("s3:PutObjectTagging", {"keeps_tags": False}, "tags"),
    ],
)
def test_the_probe_names_the_right_that_the_key_lacks(home, tmp_path, denied, lacks, sentence):
    """The store is a Bixi, since MinIO lets other rights stand in for these."""
    with running_source(tmp_path / "far") as far:
        store = set_versioning(Store(far.server.access, tmp_path))
        user = far.principal.new_user(statement("s3:*"), statement(denied, effect="Deny")).access
        key = ("--access-key", user.access_key, "--secret-key-file", store.file(user.secret_key))
        assert home.bixi("remote", "add", REMOTE, store.url, *key)["probe"] == ABLE | lacks
        assert sentence in home.command("remote", "add", "second", f"{store.url}-2", *key).stdout


def test_garage_has_no_versions_so_it_takes_cold_data_and_no_replicas(home, tmp_path):
    with old_stores.garage(tmp_path) as access:
        cold, replicas = Store(access, tmp_path), Store(access, tmp_path)
        probe = home.bixi("remote", "add", REMOTE, cold.url, *cold.with_secret)["probe"]
        assert (probe["versioning"], probe["deletes_versions"]) == (False, False)
        bucket = cold_bucket(home, "key")
        assert bucket.read("key") == BODY
        home.assert_sound()
        bucket.delete_object(Key="key")
        harness.wait_for("it is deleted there", lambda: not cold.sizes("blobs/"), pause=0.3)

        home.bixi("remote", "add", "replicas", replicas.url, *replicas.with_secret)
        replicate(bucket := Bucket(home.s3, "Enabled"), rule(remote="replicas"))
        bucket.put("key")
        wait_for_problem(home, "versioning")
        assert (status(bucket, "key"), replicas.sizes("key")) == ("PENDING", {})


def test_a_version_id_alone_is_no_proof_of_versioning(home, tmp_path):
    """Garage gives each write one."""
    with old_stores.garage(tmp_path) as access, Front(access) as front:
        store = Store(access, tmp_path)
        store.s3.put_object(Bucket=store.bucket, Key=f"{store.prefix}/key", Body=b"the only copy")
        front.quirk = lambda request: error(403, "AccessDenied") if "versioning" in request.query else None
        assert not add_behind(home, front, store)["probe"]["versioning"]
        replicating(home).delete_object(Key="key")
        wait_for_problem(home, "versioning")
        assert store.sizes("key")


def test_a_key_that_may_not_read_the_versioning_state_sends_nothing_until_there_are_versions(home, plain):
    plain.s3.put_object(Bucket=plain.bucket, Key=f"{plain.prefix}/key", Body=b"the only copy")
    assert not home.bixi("remote", "add", REMOTE, plain.url, *minio_key(plain, "s3:GetBucketVersioning"))["probe"]["versioning"]
    bucket = replicating(home)
    version = bucket.put("key")
    bucket.delete_object(Key="key")
    wait_for_problem(home, "versioning")
    assert (histories(plain), status(bucket, "key", VersionId=version)) == ({"key": [b"the only copy"]}, "PENDING")
    set_versioning(plain)
    settle(home)
    assert histories(plain) == {"key": [b"the only copy", b"x", MARKER]}


@pytest.mark.parametrize("denied", [(), ("s3:GetBucketVersioning",)], ids=["readable", "hidden"])
def test_a_delete_marker_waits_while_the_versioning_of_the_remote_is_suspended(home, plain, denied):
    plain.s3.put_object(Bucket=plain.bucket, Key=f"{plain.prefix}/key", Body=b"null version")
    home.bixi("remote", "add", REMOTE, set_versioning(plain).url, *minio_key(plain, *denied))
    bucket = replicating(home)
    bucket.put("key")
    settle(home)
    set_versioning(plain, "Suspended")
    harness.stays("the replica is there", lambda: histories(plain) == {"key": [b"null version", b"x"]}, 1)
    bucket.delete_object(Key="key")
    wait_for_problem(home, "versioning")
    assert histories(plain) == {"key": [b"null version", b"x"]}
    set_versioning(plain)
    harness.wait_for("the marker is sent", lambda: histories(plain) == {"key": [b"null version", b"x", MARKER]}, 30, pause=0.3)


@pytest.mark.parametrize("prefix", ["", "below/"])
def test_a_key_that_minio_would_alter_fails_and_leaves_other_replicas_alone(home, store, prefix):
    home.bixi("remote", "add", REMOTE, f"{store.access.endpoint}/{store.bucket}/{prefix}", *store.with_secret)
    bucket, usual = replicating(home), {"a": b"a", "a/b": b"a/b", "a.b/.c": b"dots", "b": b"b"}
    for key, body in usual.items():
        bucket.put(key, body)
    settle(home)
    for key in ODD_KEYS:
        bucket.put(key, b"odd")
    bucket.delete_object(Key="/b")
    settle(home)
    assert {key: status(bucket, key) for key in ODD_KEYS} == dict.fromkeys(ODD_KEYS, "FAILED")
    assert {row["key"] for row in home.bixi("remote", "failed", REMOTE, bucket.name)["versions"]} == {*ODD_KEYS, "/b"}
    for key, body in usual.items():
        assert (store.s3.get_object(Bucket=store.bucket, Key=prefix + key)["Body"].read(), status(bucket, key)) == (
            body,
            "COMPLETED",
        )


@pytest.mark.parametrize("key", ["\\a", "a ", " a", "a/", "A", "a\\", "a%2F", "a+", "a?x", "a#x", "a__XLDIR__", "a/ /b", "a/..b"])
def test_a_version_is_completed_only_if_minio_has_it_under_its_own_key(home, store, key):
    home.bixi("remote", "add", REMOTE, f"{store.access.endpoint}/{store.bucket}", *store.with_secret)
    bucket, body = replicating(home), b"" if key.endswith("/") else b"odd"
    bucket.put("a", b"usual")
    settle(home)
    bucket.put(key, body)
    settle(home)
    assert store.s3.get_object(Bucket=store.bucket, Key="a")["Body"].read() == b"usual"
    if status(bucket, key) != "FAILED":
        assert store.s3.get_object(Bucket=store.bucket, Key=key)["Body"].read() == body


def test_odd_keys_reach_a_store_that_keeps_them_apart(home, tmp_path):
    with running_source(tmp_path / "far") as far:
        home.add(store := set_versioning(Store(far.server.access, tmp_path)))
        bucket, keys = replicating(home), ["a", "a/b", *ODD_KEYS]
        for key in keys:
            bucket.put(key, key.encode())
        settle(home)
        assert histories(store) == {key: [key.encode()] for key in keys}
        assert {status(bucket, key) for key in keys} == {"COMPLETED"}


@pytest.mark.parametrize("state", ["Enabled", "Suspended"])
def test_deleted_cold_data_leaves_no_version_in_a_bucket_with_versions(home, store, state):
    home.add(store)
    bucket, large = cold_bucket(home, "stays"), harness.noise("large", 17 * MIB)
    staying = all_versions(store, "blobs/")
    bucket.put("large", large, StorageClass=COLD)
    bucket.put("replaced", BODY, StorageClass=COLD)
    holds(home, 19)
    set_versioning(store, state)
    bucket.delete_object(Key="large")
    bucket.put("replaced", b"small")
    harness.wait_for("it is freed", lambda: all_versions(store, "blobs/") == staying, 60, pause=0.3)
    assert bucket.read("stays") == BODY
    home.bixi("class", "set", COLD, "--local")
    harness.wait_for("it can be removed", lambda: home.command("remote", "remove", REMOTE).returncode == 0, pause=0.5)
    assert (all_versions(store, "blobs/"), bucket.read("stays")) == ([], BODY)


def test_cold_data_is_freed_in_a_bucket_whose_versioning_the_key_may_not_read(home, store):
    home.bixi("remote", "add", REMOTE, store.url, *minio_key(store, "s3:GetBucketVersioning"))
    cold_bucket(home, "key").delete_object(Key="key")
    harness.wait_for("it is freed", lambda: not all_versions(store, "blobs/"), 60, pause=0.3)


def test_cold_data_whose_versions_are_locked_is_hidden_and_holds_nothing_up(home, minio, tmp_path):
    store = Store(minio, tmp_path, create={"ObjectLockEnabledForBucket": True})
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    store.s3.put_object_lock_configuration(Bucket=store.bucket, ObjectLockConfiguration=lock)
    assert home.bixi("remote", "add", REMOTE, store.url, *store.with_secret)["probe"] == ABLE | {"deletes_versions": False}
    cold_bucket(home, "key").delete_object(Key="key")
    harness.wait_for("it is hidden", lambda: not store.sizes("blobs/"), 60, pause=0.3)
    home.bixi("class", "set", COLD, "--local")
    harness.wait_for("it can be removed", lambda: home.command("remote", "remove", REMOTE).returncode == 0, 60, pause=0.5)


def test_an_earlier_state_is_restored_from_the_versions_that_google_lists(home, front, store):
    front.act_as_google()
    add_behind(home, front, store)
    bucket = home.new_bucket(key=BODY)
    home.bixi("backup", "set", REMOTE, *store.with_passphrase, "--every", "off")
    home.back_up()
    before = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(seconds=1)
    harness.wait_for("that second is over", lambda: time.time() > before.timestamp() + 1)
    for key in store.sizes("data/") | store.sizes("snapshots/"):
        store.s3.delete_object(Bucket=store.bucket, Key=key)
    assert contents(home.s3, home.restored(bucket, "--as-of", before.strftime("%FT%TZ"))) == {"key": BODY}


def test_google_takes_a_delete_marker_for_a_key_that_it_lacks(home, front, store):
    front.act_as_google()
    assert add_behind(home, front, store)["probe"] == ABLE
    bucket = replicating(home)
    bucket.delete_object(Key="absent")
    bucket.put("twice")
    for _ in range(2):
        bucket.delete_object(Key="twice")
    settle(home)
    assert home.bixi("remote", "failed", REMOTE, bucket.name)["versions"] == []
    assert histories(store) == {"twice": [b"x", MARKER]}


@pytest.mark.parametrize("answer", [error(404, "NoSuchKey"), old_stores.Response(404)], ids=["with a code", "bare"])
def test_a_delete_of_cold_data_that_is_already_gone_ends(home, front, plain, answer):
    add_behind(home, front, plain)
    bucket = cold_bucket(home, "key")
    (piece,) = plain.sizes("blobs/")
    plain.s3.delete_object(Bucket=plain.bucket, Key=piece)
    front.quirk = lambda request: answer if request.method == "DELETE" and request.path.endswith(piece) else None
    bucket.delete_object(Key="key")
    home.bixi("class", "set", COLD, "--local")
    harness.wait_for("it can be removed", lambda: home.command("remote", "remove", REMOTE).returncode == 0, 60, pause=0.5)


def test_backblaze_gets_replicas_without_their_tags(home, front, store):
    front.act_as_backblaze()
    assert add_behind(home, front, store)["probe"] == ABLE | {"keeps_tags": False}
    bucket, part = replicating(home), harness.noise("part", 5 * MIB)
    bucket.upload("parts", part, b"end", Tagging="a=b")
    settle(home)
    bucket.put("small", Tagging="a=b")
    settle(home)
    bucket.put_object_tagging(Key="small", Tagging={"TagSet": [{"Key": "new", "Value": "tag"}]})
    settle(home)
    assert histories(store) == {"parts": [part + b"end"], "small": [b"x"]}
    assert [status(bucket, key) for key in ("parts", "small")] == ["COMPLETED", "COMPLETED"]


def test_a_refusal_of_one_objects_tags_costs_no_other_object_its_tags(home, front, store):
    add_behind(home, front, store)
    refusal = error(400, "InvalidArgument", "The header 'x-amz-tagging' shall be encoded as UTF-8 without tag name duplicates.")
    front.quirk = lambda request: refusal if "odd" in request.headers.get("x-amz-tagging", "") else None
    bucket = replicating(home)
    for key in ("odd", "usual"):
        bucket.put(key, Tagging=f"kind={key}")
        settle(home)
    tags = store.s3.get_object_tagging(Bucket=store.bucket, Key=f"{store.prefix}/usual")["TagSet"]
    assert (tags, status(bucket, "odd")) == ([{"Key": "kind", "Value": "usual"}], "FAILED")


@pytest.mark.parametrize(("http_status", "as_date"), [(503, False), (429, True)])
def test_a_store_is_left_alone_for_as_long_as_it_asks(home, front, store, http_status, as_date):
    add_behind(home, front, store)

    def attempts() -> list:
        return [request.arrived for request in front.requests if request.method == "PUT" and request.path.endswith("/key")]

    def quirk(request):
        wait = email.utils.formatdate(time.time() + 4, usegmt=True) if as_date else "3"
        return (
            error(http_status, "SlowDown", retry_after=wait) if request.path.endswith("/key") and len(attempts()) == 1 else None
        )

    front.quirk = quirk
    replicating(home).put("key")
    settle(home)
    first, second = attempts()
    assert second - first > 2.9 and histories(store) == {"key": [b"x"]}


@pytest.mark.parametrize(("http_status", "code"), [(400, "RequestTimeout"), (409, "OperationAborted"), (400, "IncompleteBody")])
def test_an_error_that_passes_fails_no_version(home, front, store, http_status, code):
    add_behind(home, front, store)
    attempts = itertools.count()
    front.quirk = lambda request: error(http_status, code) if request.path.endswith("/key") and next(attempts) < 3 else None
    (bucket := replicating(home)).put("key")
    settle(home)
    assert (status(bucket, "key"), histories(store)) == ("COMPLETED", {"key": [b"x"]})


def test_a_version_that_has_failed_on_an_overloaded_store_is_sent_again_within_seconds(home, front, store):
    add_behind(home, front, store)
    front.quirk = lambda request: error(503, "SlowDown") if request.method == "PUT" and request.path.endswith("/key") else None
    (bucket := replicating(home)).put("key")
    harness.wait_for("it has failed", lambda: status(bucket, "key") == "FAILED", pause=0.5)
    front.quirk = lambda request: None
    harness.wait_for("it is sent", lambda: status(bucket, "key") == "COMPLETED", 60, pause=0.5)
    assert histories(store) == {"key": [b"x"]}


def test_an_error_in_an_answer_with_status_200_does_not_complete_an_upload(home, front, store):
    add_behind(home, front, store)
    attempts, part = itertools.count(), harness.noise("part", 5 * MIB)

    def quirk(request):
        is_completion = request.method == "POST" and "uploadId" in request.query
        return error(200, "InternalError") if is_completion and next(attempts) == 0 else None

    front.quirk = quirk
    (bucket := replicating(home)).upload("key", part, b"end")
    harness.wait_for("it is sent", lambda: status(bucket, "key") == "COMPLETED", 60, pause=0.5)
    assert histories(store) == {"key": [part + b"end"]}
