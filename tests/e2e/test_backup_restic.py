"""Bixi shares a repository with real restic: each command that writes keeps Bixi's backups, and both follow the locks."""

import json
import os
import socket

import pytest

import harness
from backups import Clock
from buckets import Bucket
from identities import new_account, statement
from remotes import PASSPHRASE, REMOTE, Source, Store, running_source, versions
from sites import contents

pytestmark = pytest.mark.long
MIB = 1 << 20
BODY = harness.noise("body", MIB)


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


@pytest.fixture
def clock(tmp_path, monkeypatch):
    """It must come before the servers among the parameters of a test."""
    return Clock(tmp_path, monkeypatch)


@pytest.fixture
def current_restic(tmp_path, monkeypatch):
    """`restic` is a current release. Debian's lacks `repair` and `rewrite`."""
    (folder := tmp_path / "bin").mkdir()
    (folder / "restic").symlink_to(harness.client_path("restic-new"))
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")


@pytest.fixture(params=["debian", "current"])
def any_restic(request):
    if request.param == "current":
        request.getfixturevalue("current_restic")


def described(source: Source) -> list:
    """The backups without their ids, which restic changes."""
    return [backup | {"id": None} for backup in source.backups()]


def locks(store: Store) -> list:
    return [json.loads(store.restic("cat", "lock", key.rsplit("/", 1)[1], "--no-lock")) for key in store.sizes("locks/")]


def slow_job(source: Source, *argv) -> int:
    """Starts a job that stays under way until `finished`."""
    source.bixi("remote", "set", REMOTE, "--bandwidth", "64K")
    job = source.bixi("backup", *argv, "--no-wait")["job"]
    harness.wait_for("it is under way", lambda: source.job(job)["total_bytes"], pause=0.2)
    return job


def finished(source: Source, job: int) -> dict:
    source.bixi("remote", "set", REMOTE, "--bandwidth", "0")
    return source.ended(job)


def assert_succeeded(job: dict) -> None:
    assert job["error"] is None and not job["problem_count"], job


def lose_pack(store: Store, packs: dict) -> None:
    """Deletes the largest of these packs, and lets restic repair the repository."""
    store.s3.delete_object(Bucket=store.bucket, Key=max(packs, key=packs.get))
    store.restic("repair", "index")
    store.restic("repair", "snapshots", "--forget")


def test_tags_change_nothing_of_what_a_backup_means(any_restic, home, store):
    bucket, gone, volumes = home.new_bucket(key=BODY), home.new_bucket(), [home.new_volume(), home.new_volume()]
    home.bixi("volume", "group", "create", "both", *volumes)
    home.plan(store, "--keep", "2")
    home.back_up()
    home.s3.delete_bucket(Bucket=gone)
    home.back_up()
    before = described(home)
    for flags in (("--add", "checked"), ("--set", "deleted"), ("--remove", "deleted")):
        store.restic("tag", *flags)
        assert described(home) == before
    home.bixi("backup", "check")
    assert home.back_up()["done_bytes"] == 0, "the next backup builds on the tagged one"
    assert contents(home.s3, home.restored(bucket)) == {"key": BODY}
    assert len(home.backups(bucket)) == 2
    store.restic("check", "--read-data")


def test_a_repository_that_restic_has_copied_restores_a_cluster(any_restic, home, store, far, tmp_path):
    account, bucket, volume = new_account(home.server), Bucket(home.s3, "Enabled"), home.new_volume("--encrypt")
    gone, tree = home.new_bucket(), home.new_bucket("tree", **{"a/file": BODY})
    for body in (b"inline", BODY):
        bucket.put("key", body, ServerSideEncryption="AES256", Tagging="a=b")
    home.write(volume, BODY)
    home.plan(store)
    home.back_up()
    home.s3.delete_bucket(Bucket=gone)
    bucket.delete_object(Key="key")
    home.back_up()

    second = Store(far.server.access, tmp_path)
    second.restic("init")
    second.restic("copy", "--from-repo", f"s3:{store.url}", "--from-password-file", store.file(PASSPHRASE))
    with running_source(tmp_path / "new") as new:
        new.add(second)
        assert described(new) == described(home)
        new.restore()
        assert {row["Name"] for row in new.s3.list_buckets()["Buckets"]} == {bucket.name, tree}
        assert versions(new.s3, bucket.name) == versions(home.s3, bucket.name)
        assert (new.read(volume, MIB), contents(new.s3, tree)) == (BODY, contents(home.s3, tree))
        account.at(new.server).s3.list_buckets()
        new.bixi("backup", "set", REMOTE, "--every", "off", *second.with_passphrase)
        assert new.back_up()["sent_bytes"] < MIB
        new.bixi("backup", "check")


def test_backups_outlast_the_upkeep_of_a_current_restic(current_restic, home, store):
    bucket, volume = home.new_bucket(), home.new_volume()
    tree = home.new_bucket("tree", **{"a/file": BODY, "empty": b""})
    home.plan(store, "--only", bucket, "--only", volume, "--only", tree)
    commands = [
        ("repair", "index", "--read-all-packs"),
        ("repair", "snapshots", "--forget"),
        ("rewrite", "--forget", "--new-host", "elsewhere"),
        ("rewrite", "--forget", "--new-time", "2020-01-01 00:00:00"),
        ("forget", "--keep-last", "1", "--group-by", "paths", "--keep-within", "1h", "--prune"),
        ("prune", "--max-unused", "0", "--repack-small", "--repack-uncompressed"),
        ("key", "add", "--new-password-file", store.file("another passphrase")),
        ("key", "passwd", "--new-password-file", store.file(PASSPHRASE)),
        ("migrate",),
        ("recover",),
        ("unlock",),
    ]
    for argv in commands:
        home.s3.put_object(Bucket=bucket, Key="key", Body=(body := harness.noise(str(argv), 25 * 4096)))
        home.write(volume, body)
        assert home.back_up()["sent_bytes"] < 2 * MIB
        store.restic(*argv)
        home.bixi("backup", "check")
        assert contents(home.s3, home.restored(bucket)) == {"key": body}, argv
        assert home.read(home.restored(volume), len(body)) == body, argv
        assert contents(home.s3, home.restored(tree)) == contents(home.s3, tree), argv
    home.bixi("backup", "prune")
    store.restic("check", "--read-data")


def test_after_restics_repair_the_loss_is_named_and_the_rest_is_restored(current_restic, home, store):
    names = home.new_bucket(lost=BODY), home.new_bucket("tree", **{"a/lost": BODY})
    home.plan(store, "--only", names[0], "--only", names[1])
    home.back_up()
    packs, kept = store.sizes("data/"), harness.noise("kept", 100_000)
    for name in names:
        home.s3.put_object(Bucket=name, Key="a/kept", Body=kept, Metadata={"colour": "red"})
    home.back_up()
    lose_pack(store, packs)
    store.restic("check")

    notes = home.with_problems("backup", "check")
    assert all(name in notes for name in names) and "/lost" in notes and "kept" not in notes
    for number, name in enumerate(names):
        assert "lost is lost" in home.with_problems("backup", "restore", REMOTE, name, "--as", rest := f"rest{number}")
        assert contents(home.s3, rest) == {"a/kept": kept}
        assert home.s3.head_object(Bucket=rest, Key="a/kept")["Metadata"] == {"colour": "red"}
    harness.wait_for("it is consistent", lambda: home.command("fsck").returncode == 0, 60, 0.5)
    home.command("backup", "run")
    for name in names:
        assert contents(home.s3, home.restored(name)) == contents(home.s3, name)


def test_a_volume_that_restic_has_repaired_never_comes_back_with_shifted_bytes(current_restic, home, store):
    volume, later = home.new_volume(), harness.noise("later", MIB)
    home.write(volume, harness.noise("lost", 2 * MIB))
    home.plan(store, "--only", volume)
    home.back_up()
    packs = store.sizes("data/")
    home.write(volume, later, 4 * MIB)
    home.back_up()
    lose_pack(store, packs)

    assert volume in home.with_problems("backup", "check")
    assert "rest" in home.with_problems("backup", "restore", REMOTE, volume, "--as", "rest")
    assert home.read("rest", 8 * MIB) == bytes(8 * MIB), "nothing tells where the remaining blocks belong"
    home.command("backup", "run")
    assert home.read(home.restored(volume), 5 * MIB) == home.read(volume, 5 * MIB)


def test_restic_refuses_to_rewrite_a_backup_without_some_files(current_restic, home, store):
    bucket = home.new_bucket(secret=BODY, kept=b"kept")
    home.plan(store)
    home.back_up()
    before = home.backups()
    with pytest.raises(AssertionError, match="without losing information"):
        store.restic("rewrite", "--forget", "--exclude", "secret")
    assert home.backups() == before and contents(home.s3, home.restored(bucket)) == contents(home.s3, bucket)


def test_a_check_names_a_dataset_whose_backups_restic_has_forgotten(home, store):
    bucket = home.new_bucket(key=BODY)
    home.plan(store)
    home.back_up()
    store.restic("forget", "--prune", home.backups(bucket)[0]["id"])
    assert f"{bucket}: has no backup" in home.with_problems("backup", "check", "--quick")
    home.back_up()
    home.bixi("backup", "check")
    assert contents(home.s3, home.restored(bucket)) == {"key": BODY}


@pytest.mark.parametrize("released", harness.SINCE_LEVEL_23, indirect=True)
def test_backups_of_a_release_are_read_also_after_restic_has_tagged_them(released, store, tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("BIXI_TEST_PROGRAM", released)
        with running_source(tmp_path / "old") as old:
            bucket, gone, volume = old.new_bucket(key=b"old"), old.new_bucket(), old.new_volume()
            old.write(volume, BODY)
            old.plan(store)
            old.back_up()
            old.s3.put_object(Bucket=bucket, Key="key", Body=BODY)
            old.s3.delete_bucket(Bucket=gone)
            old.back_up()
    for name in ("untouched", "tagged"):
        with running_source(tmp_path / name) as new:
            new.add(store, "--take-over")
            before = described(new)
            new.bixi("backup", "set", REMOTE, "--every", "off", "--keep", "1", *store.with_passphrase)
            new.back_up()
            assert [one for one in described(new) if one["name"] != "accounts"] == [one for one in before if one["name"] != "accounts"]
            new.bixi("backup", "check")
            new.restore()
            assert [row["Name"] for row in new.s3.list_buckets()["Buckets"]] == [bucket]
            assert (contents(new.s3, bucket), new.read(volume, MIB)) == ({"key": BODY}, BODY)
        store.restic("tag", "--add", name)


def test_a_restore_holds_a_lock_that_names_its_host_and_process(home, store):
    bucket = home.new_bucket(key=harness.noise("key", 8 * MIB))
    home.plan(store)
    home.back_up()
    job = slow_job(home, "restore", REMOTE, bucket, "--as", "copy")
    store.restic("unlock")
    (lock,) = locks(store)
    assert (lock["hostname"], lock["pid"], lock["exclusive"]) == (socket.gethostname(), home.server.process.pid, False)
    with pytest.raises(AssertionError, match="already locked"):
        store.restic("prune")

    home.server.kill()
    store.restic("unlock")
    assert not store.sizes("locks/"), "restic sees that the process has ended"
    home.server.start()
    assert_succeeded(finished(home, job))
    assert contents(home.s3, "copy") == contents(home.s3, bucket) and not store.sizes("locks/")


def test_a_prune_waits_for_the_restore_of_another_cluster(home, store, tmp_path):
    bucket = home.new_bucket(**{str(number): harness.noise(str(number), MIB // 4) for number in range(40)})
    home.plan(store, "--keep", "1")
    home.back_up()
    for number in range(0, 40, 2):
        home.s3.delete_object(Bucket=bucket, Key=str(number))
    home.back_up()
    with running_source(tmp_path / "other") as other:
        other.add(store, "--read-only")
        restore = slow_job(other, "restore", REMOTE, bucket, *store.with_passphrase)
        prune = home.bixi("backup", "prune", "--no-wait")["job"]
        harness.wait_for("the prune waits", lambda: "lock" in home.job(prune)["activity"], 30, 0.2)
        assert_succeeded(finished(other, restore))
        assert contents(other.s3, bucket) == contents(home.s3, bucket)
    assert home.ended(prune)["freed_bytes"] > 4 * MIB


@pytest.mark.parametrize("may_write", [True, False], ids=["with a lock", "with a key that only reads"])
def test_a_restore_waits_for_an_exclusive_lock(home, store, far, tmp_path, may_write):
    bucket = home.new_bucket(key=BODY)
    home.plan(store)
    home.back_up()
    key = store.access if may_write else far.principal.new_user(statement("s3:Get*"), statement("s3:List*")).access
    with running_source(tmp_path / "other") as other:
        secret = ("--access-key", key.access_key, "--secret-key-file", store.file(key.secret_key))
        other.bixi("remote", "add", REMOTE, store.url, *secret, "--read-only")
        # It holds an exclusive lock while it asks for the new password.
        with store.start_restic("key", "passwd") as restic:
            harness.wait_for("its lock", lambda: store.sizes("locks/"))
            job = other.bixi("backup", "restore", REMOTE, bucket, *store.with_passphrase, "--no-wait")["job"]
            harness.wait_for("the restore waits", lambda: "restic's lock" in other.job(job)["activity"], 30, 0.2)
            restic.communicate(f"{PASSPHRASE}\n".encode())
        assert_succeeded(other.ended(job))
        assert contents(other.s3, bucket) == {"key": BODY} and not store.sizes("locks/")


@pytest.mark.parametrize("argv, kind", [(("backup", "--stdin"), "prune"), (("key", "passwd"), "run")], ids=["shared", "exclusive"])
def test_a_stale_lock_is_removed_by_the_job_that_passes_it(clock, home, store, argv, kind):
    home.new_bucket(key=BODY)
    home.plan(store)
    home.back_up()
    with store.start_restic(*argv) as restic:
        harness.wait_for("its lock", lambda: store.sizes("locks/"))
        restic.kill()
    clock.set_ahead(28 * 60)
    job = home.bixi("backup", kind, "--no-wait")["job"]
    harness.wait_for("the job waits", lambda: "restic's lock" in home.job(job)["activity"], 30, 0.2)
    clock.set_ahead(31 * 60)
    assert_succeeded(home.ended(job))
    clock.set_ahead(0)
    assert not store.sizes("locks/")


def test_a_backup_whose_lock_was_removed_commits_nothing_that_restic_has_pruned(home, store):
    bucket = home.new_bucket(old=BODY)
    home.plan(store, "--only", bucket)
    home.back_up()
    home.s3.put_object(Bucket=bucket, Key="new", Body=harness.noise("new", 8 * MIB))
    first = home.backups(bucket)[0]["id"]
    job = slow_job(home, "run")
    store.restic("unlock", "--remove-all")
    store.restic("forget", "--prune", first)
    index = store.sizes("index/")
    assert "lock" in finished(home, job)["error"]
    assert home.backups(bucket) == [] and store.sizes("index/") == index
    home.back_up()
    store.restic("check", "--read-data")
    assert contents(home.s3, home.restored(bucket)) == contents(home.s3, bucket)


def test_no_backup_expires_while_restic_reads_under_a_shared_lock(home, store):
    large = harness.noise("large", 8 * MIB)
    bucket = home.new_bucket(key=large)
    home.plan(store, "--keep", "1", "--only", bucket)
    home.back_up()
    (first,) = home.backups(bucket)
    # It stops when the pipe is full, and keeps its lock.
    with store.start_restic("dump", first["id"], "/") as reader:
        harness.wait_for("it has its lock", lambda: store.sizes("locks/"), pause=0.2)
        home.s3.put_object(Bucket=bucket, Key="key", Body=BODY)
        assert "old backups stay" in json.dumps(home.back_up()["notes"])
        assert len(home.backups(bucket)) == 2
        assert large in reader.communicate(timeout=harness.PATIENCE)[0] and reader.returncode == 0
    home.back_up()
    assert len(home.backups(bucket)) == 1
