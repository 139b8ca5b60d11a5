"""Backups under kills, outages and damage, and what real restic and real MinIO make of them."""

import os
import random
import signal
import time
from xml.etree import ElementTree

import pytest

import harness
from backups import Backup, lose_replicas, recovered
from minio_rights import Minio
from mounts import Tree
from raw import Raw
from remotes import REMOTE, Store, files, fill_directory, running_source
from sites import contents

MIB = 1 << 20


@pytest.fixture
def far(tmp_path):
    with running_source(tmp_path / "far") as server:
        yield server


@pytest.fixture
def store(far, tmp_path):
    return Store(far.server.access, tmp_path)


@pytest.fixture(params=["bixi", "minio"])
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
    with running_source(tmp_path / "home") as source:
        yield source


def start(source, *argv) -> int:
    return source.bixi("backup", *argv, "--no-wait")["job"]


def restart(source) -> None:
    source.server.kill()
    source.server.start()


@pytest.mark.long
@pytest.mark.parametrize("is_lost", [False, True], ids=["changed", "lost"])
def test_damage_is_named_the_rest_is_restored_and_the_next_backup_mends_it(home, store, is_lost):
    bucket = home.new_bucket(first=harness.noise("first", MIB))
    home.plan(store)
    home.back_up()
    sizes = store.sizes("data/")
    home.s3.put_object(Bucket=bucket, Key="second", Body=harness.noise("second", MIB))
    home.back_up()
    pack = max(sizes, key=sizes.get)
    if is_lost:
        store.s3.delete_object(Bucket=store.bucket, Key=pack)
    else:
        store.flip_a_byte(pack)

    notes = home.with_problems("backup", "check", *(["--quick"] * is_lost))
    assert bucket in notes and "first" in notes and "second" not in notes
    harness.wait_for("the finding", lambda: "backup_damaged" in home.findings())
    assert "first" in home.with_problems("backup", "restore", REMOTE, bucket, "--as", "rest")
    assert contents(home.s3, "rest") == {"second": harness.noise("second", MIB)}
    home.assert_sound()

    home.command("backup", "run")
    assert contents(home.s3, home.restored(bucket)) == contents(home.s3, bucket)
    home.bixi("backup", "prune")
    home.bixi("backup", "check")
    harness.wait_for("the finding is gone", lambda: "backup_damaged" not in home.findings())


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_a_tree_is_restored_without_a_lost_directory_and_stays_consistent(home, store):
    with Tree(home.server) as tree:
        root = tree.mount().path
        for name in ("lost/below", "kept"):
            (root / name).mkdir(parents=True)
        for name in ("lost/first", "lost/below/file", "kept/first", "kept/plain"):
            (root / name).write_bytes(harness.noise(name, 70_000))
        os.link(root / "lost/first", root / "kept/second")
        os.link(root / "kept/first", root / "lost/second")
        home.plan(store, "--keep", "1", "--only", tree.name)
        home.back_up()
        sizes = store.sizes("data/")
        (root / "kept/new").write_bytes(b"new")
        home.back_up()
        # It has the directories of the first backup.
        store.s3.delete_object(Bucket=store.bucket, Key=min(sizes, key=sizes.get))
        notes = home.with_problems("backup", "restore", REMOTE, tree.name, "--as", "rest")
        assert "lost/" in notes and "kept/second" in notes
        tree.name = "rest"
        copy = tree.mount().path
        assert sorted(files(copy)) == ["kept", "kept/first", "kept/new", "kept/plain"]
        (copy / "kept/first").unlink()
        harness.wait_for("it is consistent", lambda: home.command("fsck").returncode == 0, pause=0.5)


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_a_change_of_a_file_with_many_names_reaches_them_all(home, store):
    with Tree(home.server) as tree:
        (file := tree.mount().path / "file").write_bytes(b"old")
        os.setxattr(file, "user.large", bytes(30_000))
        for number in range(100):
            os.link(file, file.with_name(str(number)))
        home.plan(store)
        home.back_up()
        file.write_bytes(b"newer")
        home.back_up()
        tree.name = home.restored(tree.name)
        assert files(tree.mount().path) == files(file.parent)


def test_a_dataset_that_is_renamed_comes_back_under_its_new_name_alone(home, store):
    volume = home.new_volume()
    home.plan(store)
    home.back_up()
    home.bixi("volume", "rename", volume, "renamed")
    home.back_up()
    assert [[backup["deleted"] for backup in home.backups(name)] for name in (volume, "renamed")] == [[False, True], [False]]


def test_a_prune_deletes_nothing_while_a_needed_pack_is_missing(home, store):
    bucket = home.new_bucket(key=harness.noise("old", MIB))
    home.plan(store, "--keep", "1")
    home.back_up()
    old = store.sizes("data/")
    home.s3.put_object(Bucket=bucket, Key="key", Body=harness.noise("new", 2 * MIB))
    home.back_up()
    sizes = store.sizes("data/")
    store.s3.delete_object(Bucket=store.bucket, Key=max(sizes, key=sizes.get))
    assert home.command("backup", "prune").returncode != 0
    assert old.keys() <= store.sizes("data/").keys()


@pytest.mark.long
def test_a_backup_and_a_restore_go_on_after_kill_9(home, store):
    objects = {f"key{number}": harness.noise(str(number), MIB) for number in range(6)}
    bucket, volume = home.new_bucket(**objects), home.new_volume()
    home.write(volume, image := harness.noise("image", 6 * MIB))
    home.plan(store)
    for argv in (["run"], ["restore", REMOTE, bucket, "--as", "bucket"], ["restore", REMOTE, volume, "--as", "volume"]):
        home.bixi("remote", "set", REMOTE, "--bandwidth", "64K")
        job = start(home, *argv)
        harness.wait_for("it is under way", lambda job=job: home.job(job)["total_bytes"], pause=0.2)
        restart(home)
        home.bixi("remote", "set", REMOTE, "--bandwidth", "0")
        assert (ended := home.ended(job))["error"] is None and not ended["problem_count"], ended
    assert (contents(home.s3, "bucket"), home.read("volume", 6 * MIB)) == (objects, image)
    home.bixi("backup", "check")
    home.assert_sound()


@pytest.mark.long
def test_a_backup_that_is_killed_does_not_send_again_what_it_has_indexed(home, store):
    bucket = home.new_bucket(**{f"key{number:02}": harness.noise(str(number), 4 * MIB) for number in range(40)})
    home.plan(store, "--only", bucket)
    home.bixi("remote", "set", REMOTE, "--bandwidth", "3M")
    job = start(home, "run")
    harness.wait_for("an index file", lambda: store.sizes("index/"), pause=0.3)
    assert not home.job(job)["ended_ms"]
    restart(home)
    home.bixi("remote", "set", REMOTE, "--bandwidth", "0")
    assert (ended := home.ended(job))["error"] is None and ended["sent_bytes"] < 150 * MIB, ended
    assert contents(home.s3, home.restored(bucket)) == contents(home.s3, bucket)


def test_a_backup_reads_a_part_back_and_so_finds_damage(home, store):
    """A run reads one pack at random, and adds a sound one of directories. So each run gets a pack of data to be damaged too."""
    bucket, damaged = home.new_bucket(), set()
    home.plan(store, "--only", bucket)

    def is_found() -> bool:
        home.s3.put_object(Bucket=bucket, Key=(key := str(len(damaged))), Body=harness.noise(key, MIB))
        code = home.command("backup", "run").returncode
        for pack in {pack for pack, size in store.sizes("data/").items() if size >= MIB} - damaged:
            store.flip_a_byte(pack)
            damaged.add(pack)
        return code == 7

    harness.wait_for("a run has a problem", is_found)
    harness.wait_for("the finding", lambda: "backup_damaged" in home.findings())


@pytest.mark.long
def test_the_metadata_is_recovered_from_its_copy_in_a_remote(home, store, tmp_path):
    flags, bucket = (*store.with_secret, *store.with_passphrase), home.new_bucket(before=harness.noise("before", MIB))
    for key in ("first", "second"):
        with Backup(home.server, tmp_path / "backup", "--copy-to", store.url, *flags):
            home.s3.put_object(Bucket=bucket, Key=key, Body=b"a secret text")
            # The first update may have begun before the write.
            for _ in range(2):
                seen = store.sizes("metadata/").keys()
                harness.wait_for("an update", lambda seen=seen: any("/list-" in path for path in store.sizes("metadata/").keys() - seen))
                home.new_bucket()
    expected = contents(home.s3, bucket)
    assert b"a secret text" not in store.all_bytes()
    lose_replicas(home.server)

    fetch = ("meta", "fetch-backup", store.url, tmp_path / "fetched")
    assert home.server.command(*fetch, *store.with_secret, "--passphrase-file", store.file("another one")).returncode == 5
    home.server.command(*fetch, *flags, check=True)
    recovered(home.server, "--from", tmp_path / "fetched")
    assert contents(home.server.client(), bucket) == expected


@pytest.mark.long
def test_a_cancelled_restore_leaves_nothing(home, store):
    bucket = home.new_bucket(key=harness.noise("key", 8 * MIB))
    home.plan(store)
    home.back_up()
    home.bixi("remote", "set", REMOTE, "--bandwidth", "64K")
    job = start(home, "restore", REMOTE, bucket, "--as", "copy")
    harness.wait_for("it is under way", lambda: bucket in home.job(job)["activity"] or "copy" in home.job(job)["activity"], pause=0.2)
    assert [row["Name"] for row in home.s3.list_buckets()["Buckets"]] == [bucket]
    home.bixi("backup", "cancel")
    assert "cancel" in home.ended(job)["error"]
    home.bixi("remote", "set", REMOTE, "--bandwidth", "0")
    home.restore(bucket, "--as", "copy")
    assert contents(home.s3, "copy") == contents(home.s3, bucket)
    home.assert_sound()


@pytest.mark.long
def test_a_remote_that_is_down_is_found_and_backups_go_on_by_themselves(home, store, far):
    bucket = home.new_bucket(key=b"old")
    home.plan(store, "--every", "2s")
    harness.wait_for("a backup", lambda: home.state()["last_complete_ms"], pause=0.3)
    far.server.kill()
    home.s3.put_object(Bucket=bucket, Key="key", Body=b"new")
    harness.wait_for("both findings", lambda: {"remote_down", "backup_overdue"} <= home.findings().keys(), patience=300, pause=1)
    metrics = home.server.metrics()
    assert metrics["bixi_remote_up"] == 0 and metrics["bixi_backup_age_seconds"] > 2
    far.server.start()
    harness.wait_for("they are gone", lambda: not {"remote_down", "backup_overdue"} & home.findings().keys(), patience=300, pause=1)
    assert contents(home.s3, home.restored(bucket)) == {"key": b"new"}


@pytest.mark.long
def test_a_backup_waits_for_a_remote_that_stalls(home, store, far):
    bucket = home.new_bucket(key=harness.noise("key", 20 * MIB))
    home.plan(store)
    far.server.signal(signal.SIGSTOP)
    job = start(home, "run")
    harness.wait_for("it has begun", lambda: home.job(job)["activity"], pause=0.2)
    harness.stays("it waits", lambda: not home.job(job)["ended_ms"], 20)
    far.server.signal(signal.SIGCONT)
    assert home.ended(job)["error"] is None
    assert contents(home.s3, home.restored(bucket)) == contents(home.s3, bucket)


def listed_objects(server, bucket: str):
    """The key, ETag and time of each object. boto3 would take minutes to parse so many times."""
    after = ""
    while True:
        answer = Raw(server.access).send("GET", f"/{bucket}", [("list-type", "2"), ("start-after", after)])
        assert answer.status == 200, answer
        page = ElementTree.fromstring(answer.body)
        rows = [[row.find("{*}" + name).text for name in ("Key", "ETag", "LastModified")] for row in page.iterfind("{*}Contents")]
        if not rows:
            return
        yield from rows
        after = rows[-1][0]


@pytest.mark.long
def test_a_bucket_with_a_huge_directory_is_backed_up_by_its_changes(home, store):
    home.bixi("bench", "s3", "--op", "list", "--objects", "120000", "--secs", "1", "--keep")
    (bucket,) = (row["Name"] for row in home.s3.list_buckets()["Buckets"])
    home.plan(store)
    first = home.back_up()
    home.s3.put_object(Bucket=bucket, Key="one-more", Body=b"body")
    assert home.back_up()["sent_bytes"] < first["sent_bytes"] / 2
    store.restic("check")
    original, copy = (list(listed_objects(home.server, name)) for name in (bucket, home.restored(bucket)))
    assert len(original) > 120_000 and copy == original


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_restic_checks_and_restores_after_backups_and_prunes_that_were_killed(home, any_store, tmp_path):
    dice, store = random.Random(1), any_store
    bucket, volume = home.new_bucket(**{"a": b"file", "a/b": b"below"}), home.new_volume()
    with Tree(home.server) as tree:
        fill_directory(root := tree.mount().path)
        expected_files = files(root)
    home.plan(store, "--keep", "2")
    home.bixi("remote", "set", REMOTE, "--bandwidth", "8M")
    for _ in range(5):
        home.s3.put_object(Bucket=bucket, Key=f"photos/{dice.randrange(3)}", Body=dice.randbytes(5 * MIB))
        home.write(volume, dice.randbytes(3 * MIB), dice.randrange(1000) * 4096)
        for kind, longest_s in (("run", 1.5), ("prune", 0.6)):
            job = start(home, kind)
            time.sleep(dice.uniform(0, longest_s))
            home.server.kill()
            store.restic("check", "--read-data", "--no-lock")
            home.server.start()
            assert (ended := home.ended(job))["error"] is None and not ended["problem_count"], ended
    assert b"no errors were found" in store.restic("check", "--read-data")

    for path in (f"/trees/{tree.name}", f"/buckets/{bucket}", f"/volumes/{volume}"):
        store.restic("restore", "latest", "--path", path, "--target", tmp_path / "out")
    assert files(tmp_path / "out/trees" / tree.name) == expected_files
    image = b"".join(path.read_bytes() for path in sorted(tmp_path.glob(f"out/volumes/{volume}/*/data")))
    assert image == home.read(volume, 32 * MIB) + bytes(32 * MIB)
    for key, body in contents(home.s3, bucket).items():
        assert (tmp_path / "out/buckets" / bucket / {"a": "a%%file"}.get(key, key)).read_bytes() == body


@pytest.mark.long
def test_a_prune_waits_for_a_backup_of_restic(home, store):
    home.new_bucket(key=b"body")
    home.plan(store)
    home.back_up()
    with store.start_restic("backup", "--stdin") as restic:
        harness.wait_for("its lock", lambda: store.sizes("locks/"))
        job = start(home, "prune")
        harness.wait_for("the prune waits", lambda: "restic's lock" in home.job(job)["activity"], pause=0.2)
        restic.communicate(b"of restic")
    assert home.ended(job)["error"] is None
    store.restic("check", "--read-data")
    assert store.restic("dump", "latest", "--path", "/stdin", "stdin") == b"of restic"


@pytest.mark.long
def test_restic_shares_a_repository_with_bixi(home, any_store, tmp_path):
    """It makes the repository, backs up files of its own there, and prunes."""
    store, own = any_store, tmp_path / "own"
    own.write_bytes(harness.noise("own", MIB))
    store.restic("init")
    store.restic("backup", own)
    bucket = home.new_bucket()
    home.plan(store, "--keep", "1")
    for number in range(3):
        home.s3.put_object(Bucket=bucket, Key="key", Body=harness.noise(str(number), MIB))
        home.s3.put_object(Bucket=bucket, Key=f"kept{number}", Body=harness.noise(f"kept{number}", MIB))
        home.back_up()
        if number == 1:
            store.restic("prune", "--max-unused", "0")
    home.bixi("backup", "prune")
    home.bixi("backup", "check")
    store.restic("check", "--read-data")
    assert store.restic("dump", "latest", "--path", own, own) == own.read_bytes()
    assert contents(home.s3, home.restored(bucket)) == contents(home.s3, bucket)
