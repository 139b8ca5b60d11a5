"""One bad item stops no other backup, a removed cause ends the trouble, and a restore brings back no deleted key unasked."""

import base64
import json
import os
import re
import threading
import time

import pytest

import harness
from buckets import Bucket, refused
from nbd import Nbd
from remotes import REMOTE, Source, Store, running_source
from sites import contents
from store_front import Front, error

pytestmark = pytest.mark.long
MIB = 1 << 20
COLD = "STANDARD_IA"
BODY, BAD = harness.noise("body", MIB), harness.noise("bad", MIB)


@pytest.fixture
def far(tmp_path):
    with running_source(tmp_path / "far") as server:
        yield server


@pytest.fixture
def store(far, tmp_path):
    return Store(far.server.access, tmp_path)


@pytest.fixture
def home(tmp_path):
    with running_source(tmp_path / "home") as source:
        yield source


def flip(source: Source, needle: bytes) -> None:
    """Flips a bit of the stored byte that follows `needle`, while the server is down."""
    assert source.server.stop() == 0
    paths = [path for path in source.server.dirs[0].rglob("data*") if path.is_file()]
    ((path, at),) = [(path, at + len(needle)) for path in paths if (at := path.read_bytes().find(needle)) >= 0]
    with open(path, "r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, at)[0] ^ 1]), at)
    source.server.start()


def restored_with_gaps(source: Source, name: str, gap: str) -> dict:
    copy = f"rest-{os.urandom(4).hex()}"
    assert gap in source.with_problems("backup", "restore", REMOTE, name, "--as", copy)
    return contents(source.s3, copy)


def under(key: str) -> dict:
    return {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": key}


def kms_keys(source: Source) -> dict:
    return {key["name"]: key for key in source.bixi("kms", "list")["keys"] if key["name"] != "default"}


def key_versions(source: Source, bucket: str) -> dict:
    """The id of the KMS key's version that wraps each object's data key. Only the rows in a backup show it."""
    tree = json.loads(source.store.restic("cat", "snapshot", source.backups(bucket)[-1]["id"]))["tree"]
    for name in ("buckets", bucket):
        tree = next(node for node in json.loads(source.store.restic("cat", "blob", tree))["nodes"] if node["name"] == name)["subtree"]
    nodes = json.loads(source.store.restic("cat", "blob", tree))["nodes"]
    # In `ObjectEncryption`, the suite is followed by the wrapped key, which begins with that id.
    return {node["name"]: re.search(rb"payroll.*?\x10\x01\x1a.(.{8})", base64.b64decode(node["bixi"]), re.DOTALL)[1] for node in nodes}


@pytest.mark.parametrize("ending", ["deleted", "overwritten"])
@pytest.mark.parametrize("kind", ["flat", "tree"])
def test_an_unreadable_object_is_named_and_left_out_until_it_is_gone(home, store, kind, ending):
    sound = {"before": BODY, "in/zebra": harness.noise("zebra", MIB)}
    bucket, other = home.new_bucket(kind, **dict(sorted((sound | {"in/rotten": BAD}).items()))), home.new_bucket(key=b"body")
    flip(home, BAD[500_000:500_032])
    home.plan(store, "--only", bucket, "--only", other)
    for number in range(2):
        home.s3.put_object(Bucket=bucket, Key=f"more{number}", Body=sound.setdefault(f"more{number}", os.urandom(70_000)))
        notes = home.with_problems("backup", "run")
        assert "in/rotten" in notes and "left out" in notes and "zebra" not in notes
        assert home.state()["last_complete_ms"] is None and "rotten" in home.state()["failure"]
        assert home.backups(bucket)[-1]["left_out_count"] == 1 and len(home.backups(other)) == number + 1
        assert restored_with_gaps(home, bucket, "rotten").items() >= sound.items()

    if ending == "deleted":
        home.s3.delete_object(Bucket=bucket, Key="in/rotten")
    else:
        home.s3.put_object(Bucket=bucket, Key="in/rotten", Body=BODY)
    home.back_up()
    assert home.state()["last_complete_ms"] and home.backups(bucket)[-1]["left_out_count"] == 0
    assert contents(home.s3, home.restored(bucket)) == contents(home.s3, bucket)


def test_a_tree_that_is_restored_without_an_unreadable_file_is_consistent(home, store):
    tree = home.new_bucket("tree", **{"in/kept": BODY, "in/rotten": BAD})
    flip(home, BAD[500_000:500_032])
    home.plan(store)
    home.with_problems("backup", "run")
    home.with_problems("backup", "restore", REMOTE, tree, "--as", "rest")
    checks = {one["bucket"]: one["check"] for one in json.loads(home.command("fsck", "--output", "json").stdout)["trees"]}
    assert checks["rest"]["done"] and checks["rest"]["problems"] == []


def test_a_lost_cold_object_is_left_out_and_backed_up_once_it_is_back(home, store, far, tmp_path):
    cold, bucket = Store(far.server.access, tmp_path), Bucket(home.s3)
    home.bixi("remote", "add", "cold", cold.url, *cold.with_secret)
    home.bixi("class", "set", COLD, "--remote", "cold")
    bucket.put("lost", BAD * 2, StorageClass=COLD)
    bucket.put("cold", BODY, StorageClass=COLD)
    bucket.put("warm", b"warm")
    harness.wait_for("both are cold", lambda: home.bixi("class", "list")["tiers"][0]["stored_bytes"] >= 3 * MIB, pause=0.2)
    harness.wait_for("the local bytes are given back", lambda: home.server.status()["live_bytes"] < MIB, pause=0.2)
    piece = max(sizes := cold.sizes("blobs/"), key=sizes.get)
    saved = cold.s3.get_object(Bucket=cold.bucket, Key=piece)["Body"].read()
    cold.s3.delete_object(Bucket=cold.bucket, Key=piece)

    home.plan(store, "--only", bucket.name)
    assert "lost cannot be read" in home.with_problems("backup", "run", REMOTE)
    assert restored_with_gaps(home, bucket.name, "lost") == {"cold": BODY, "warm": b"warm"}
    cold.s3.put_object(Bucket=cold.bucket, Key=piece, Body=saved)
    assert home.bixi("backup", "run", REMOTE)["done_bytes"] == 2 * MIB, "only what was left out is read"
    assert contents(home.s3, home.restored(bucket.name)) == {"lost": BAD * 2, "cold": BODY, "warm": b"warm"}


def test_a_backup_with_a_gap_does_not_push_out_the_last_whole_one(home, store):
    bucket = home.new_bucket(key=b"the last readable version")
    home.plan(store, "--keep", "1", "--only", bucket)
    home.back_up()
    (whole,) = home.backups(bucket)
    home.s3.put_object(Bucket=bucket, Key="key", Body=BAD)
    flip(home, BAD[500_000:500_032])
    for _ in range(2):
        home.with_problems("backup", "run")
    home.bixi("backup", "prune")
    assert [backup["left_out_count"] for backup in home.backups(bucket)] == [0, 1] and home.backups(bucket)[0] == whole
    assert restored_with_gaps(home, bucket, "key") == {}


def test_an_unreadable_block_of_a_volume_stops_no_other_dataset_and_its_deletion_ends_the_trouble(home, store):
    volume, other = home.new_volume(), home.new_volume()
    home.write(volume, BODY + BAD)
    home.write(other, harness.noise("other", MIB))
    flip(home, BAD[500_000:500_032])
    home.plan(store)
    assert volume in home.with_problems("backup", "run")
    assert home.read(home.restored(other), MIB) == home.read(other, MIB)
    assert home.backups(volume) == [] and home.state()["last_complete_ms"] is None
    home.bixi("volume", "delete", volume, "--yes")
    home.back_up()
    assert home.state()["last_complete_ms"]


def test_an_upload_too_large_for_the_remote_stops_no_other_dataset_and_its_deletion_ends_the_trouble(home, store, far):
    far.bixi("quota", "set", "--bucket", store.bucket, "--bytes", "24M")
    first, bucket, last = (home.new_bucket(key=harness.noise(name, MIB)) for name in "abc")
    home.plan(store, "--only", "flat-*")
    home.back_up()
    home.s3.put_object(Bucket=bucket, Key="huge", Body=harness.noise("huge", 48 * MIB))
    for _ in range(2):
        for name in (first, last):
            home.s3.put_object(Bucket=name, Key="key", Body=os.urandom(MIB))
        assert f"{bucket}: is not backed up" in home.with_problems("backup", "run")
        newest = {name: store.restic("dump", "latest", "--path", f"/buckets/{name}", f"/buckets/{name}/key") for name in (first, last)}
        assert newest == {name: contents(home.s3, name)["key"] for name in (first, last)}

    home.s3.delete_object(Bucket=bucket, Key="huge")
    home.s3.put_object(Bucket=bucket, Key="fits", Body=harness.noise("fits", 10 * MIB))
    home.back_up()
    assert home.state()["failure"] is None
    home.bixi("backup", "check")
    assert contents(home.s3, home.restored(bucket)) == contents(home.s3, bucket)


def test_a_pack_that_arrives_after_another_was_refused_is_pruned_too(home, far, tmp_path):
    bucket = home.new_bucket(huge=harness.noise("huge", 30 * MIB))
    has_arrived, is_stored = threading.Event(), threading.Event()

    def quirk(request):
        if len(request.body) < MIB:
            return None
        # Of the two packs, only the first is full.
        if len(request.body) >= 16 * MIB:
            has_arrived.wait(30)
            return error(403, "QuotaExceeded")
        has_arrived.set()
        time.sleep(5)
        answer = front.forward(request)
        is_stored.set()
        return answer

    with Front(far.server.access) as front:
        home.plan(store := Store(front.access, tmp_path))
        front.quirk = quirk
        assert f"{bucket}: is not backed up" in home.with_problems("backup", "run")
        assert is_stored.wait(60) and sum(store.sizes("data/").values()) < MIB


@pytest.mark.parametrize("is_cancelled", [False, True], ids=["resumed", "cancelled"])
def test_the_backup_after_a_kill_has_the_volume_that_was_asked_for_a_snapshot(home, store, is_cancelled):
    volume = home.new_volume()
    home.plan(store, "--only", volume)
    client = Nbd(home.nbd_address).go(volume)
    client.write(0, BODY)
    # The volume stays attached to the killed process for a while, so the request for its snapshot stays open.
    home.server.kill()
    client.close()
    home.server.start()
    job = home.bixi("backup", "run", "--no-wait")["job"]
    harness.wait_for("it asks for the snapshot", lambda: home.job(job)["total_datasets"], pause=0.05)
    if is_cancelled:
        home.bixi("backup", "cancel")
    home.server.kill()
    home.server.start()
    ended = home.back_up() if is_cancelled else home.ended(job)
    assert ended["error"] is None and not ended["problem_count"], ended
    assert home.read(home.restored(volume), MIB) == BODY


def test_a_deleted_kms_key_comes_back_only_on_request(home, store):
    for name in ("shredded", "kept"):
        home.bixi("kms", "create", name)
    bucket, other = Bucket(home.s3), Bucket(home.s3)
    arn = kms_keys(home)["shredded"]["arn"]
    for number, key in enumerate(["shredded", "alias/shredded", arn]):
        bucket.put(f"secret{number}", BODY, **under(key))
    bucket.put("kept", BODY, **under("kept"))
    bucket.put("plain", b"plain")
    other.put("secret", BODY, **under("shredded"))
    unrelated = home.new_bucket(key=b"body")
    home.plan(store)
    home.back_up()
    home.bixi("kms", "delete", "shredded", "--yes")

    home.restored(unrelated)
    assert restored_with_gaps(home, bucket.name, "--with-deleted-keys") == {"kept": BODY, "plain": b"plain"}
    home.command("backup", "restore", REMOTE, "accounts")
    assert list(kms_keys(home)) == ["kept"]
    refused("KMS.NotFoundException", other.read, "secret")

    assert len(contents(home.s3, home.restored(bucket.name, "--with-deleted-keys"))) == 5
    assert other.read("secret") == BODY


def test_a_key_that_a_restored_cluster_has_deleted_stays_deleted_too(home, store, tmp_path):
    home.bixi("kms", "create", "shredded")
    (bucket := Bucket(home.s3)).put("secret", BODY, **under("shredded"))
    home.plan(store)
    home.back_up()
    with running_source(tmp_path / "new") as new:
        new.add(store, "--take-over")
        new.restore()
        assert contents(new.s3, bucket.name) == {"secret": BODY}
        new.bixi("kms", "delete", "shredded", "--yes")
        new.command("backup", "restore", REMOTE, bucket.name, "--as", "copy", *store.with_passphrase)
        assert kms_keys(new) == {}


def test_a_restore_leaves_a_disabled_key_disabled(home, store):
    home.bixi("kms", "create", "payroll")
    (bucket := Bucket(home.s3)).put("secret", BODY, **under("payroll"))
    home.plan(store)
    home.back_up()
    home.bixi("kms", "disable", "payroll")
    refused("KMS.DisabledException", home.s3.get_object, Bucket=home.restored(bucket.name), Key="secret")


def test_old_versions_join_a_new_key_of_the_same_name_only_on_request_and_never_become_the_current_one(home, store):
    home.bixi("kms", "create", "payroll")
    (bucket := Bucket(home.s3)).put("old", BAD, **under("payroll"))
    home.plan(store)
    home.back_up()
    home.bixi("kms", "delete", "payroll", "--yes")
    home.bixi("kms", "create", "payroll")
    bucket.put("new", BODY, **under("payroll"))
    assert restored_with_gaps(home, bucket.name, "payroll") == {} and kms_keys(home)["payroll"]["versions"] == 1

    assert contents(home.s3, home.restored(bucket.name, "--with-deleted-keys")) == {"old": BAD}
    bucket.put("newest", BODY, **under("payroll"))
    assert contents(home.s3, bucket.name) == {"old": BAD, "new": BODY, "newest": BODY}
    assert kms_keys(home)["payroll"]["versions"] == 2
    home.back_up()
    used = key_versions(home, bucket.name)
    assert used["newest"] == used["new"] != used["old"]
