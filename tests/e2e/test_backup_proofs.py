"""What Bixi says of its backups is true, and no step that it suggests to a new cluster destroys one."""

import concurrent.futures
import datetime
import time

import pytest

import harness
from backups import Backup, Clock, lose_replicas, recovered
from identities import new_account
from remotes import REMOTE, Source, Store, running_source
from sites import contents, two_sites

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


def now_ms() -> int:
    return int(time.time() * 1000)


def ids(source: Source) -> set:
    return {backup["id"] for backup in source.backups()}


def take_over(new: Source, store: Store, *flags: str) -> None:
    new.add(store, "--take-over")
    new.bixi("backup", "set", REMOTE, "--every", "off", *store.with_passphrase, *flags)


def copy_of_metadata(source: Source, store: Store) -> Backup:
    flags = ("--copy-to", store.url, *store.with_secret, *store.with_passphrase)
    return Backup(source.server, store.folder / f"backup-{store.bucket}", *flags)


def fetch(source: Source, store: Store):
    """Returns the directory, or `None` if the command has failed."""
    directory = store.folder / f"fetched-{time.monotonic_ns()}"
    done = source.command("meta", "fetch-backup", store.url, directory, *store.with_secret, *store.with_passphrase)
    return directory if done.returncode == 0 else None


def fetched_with(source: Source, store: Store, text: str):
    """Waits until the copy of the metadata has this text in its log, and returns a directory with that copy."""

    def attempt():
        directory = fetch(source, store)
        return directory and any(text.encode() in path.read_bytes() for path in directory.glob("entries-*")) and directory

    return harness.wait_for("the copy has caught up", attempt, patience=60, pause=1)


@pytest.mark.parametrize("patterns", [["fotos*"], ["photos*", "fotos*"]], ids=["alone", "beside a right one"])
def test_no_backup_is_complete_while_a_pattern_selects_nothing(home, store, patterns):
    home.s3.create_bucket(Bucket="photos")
    home.add(store)
    only = [word for pattern in patterns for word in ("--only", pattern)]
    done = home.command("backup", "set", REMOTE, "--every", "off", *store.with_passphrase, *only)
    assert done.returncode == 0 and "fotos* selects no dataset" in done.stdout and "photos* selects" not in done.stdout
    assert "fotos*" in home.with_problems("backup", "run")
    assert home.state()["last_complete_ms"] is None and "fotos*" in home.state()["failure"]
    assert len(home.backups("photos")) == len(patterns) - 1

    assert home.bixi("backup", "set", REMOTE, "--only", "photos*")["unmatched"] == []
    home.back_up()
    assert home.state()["last_complete_ms"] and home.state()["failure"] is None


def test_the_last_backup_is_the_latest_after_a_clock_that_was_ahead(clock, home, store, tmp_path):
    bucket, volume = home.new_bucket(), home.new_volume()
    home.plan(store, "--keep", "2")
    for text, ahead_s in ((b"first", 600), (b"second", 600), (b"third", 0), (b"fourth", -300)):
        clock.set_ahead(ahead_s)
        home.s3.put_object(Bucket=bucket, Key="key", Body=text + BODY)
        home.write(volume, text.ljust(4096))
        home.back_up()
        assert contents(home.s3, home.restored(bucket))["key"][:6] == (text + BODY)[:6]
    assert len(home.backups(bucket)) == 2
    clock.set_ahead(0)
    home.bixi("backup", "prune")
    with running_source(tmp_path / "new") as new:
        new.add(store, "--read-only")
        new.restore(bucket, volume)
        assert (contents(new.s3, bucket), new.read(volume, 4096)) == ({"key": b"fourth" + BODY}, b"fourth".ljust(4096))


def test_a_backup_at_a_standby_bears_the_time_of_its_data(store, tmp_path):
    with two_sites(tmp_path / "sites") as (east, west):
        bucket, volume = east.new_bucket(key=BODY), east.new_volume()
        west.follow(east)
        west.bixi("remote", "add", REMOTE, store.url, *store.with_secret)
        west.bixi("backup", "set", REMOTE, "--every", "off", *store.with_passphrase)
        written_ms = now_ms()
        west.catch_up("accounts", bucket, volume)
        east.server.kill()
        cut_off_ms = now_ms()
        for restarts in (False, True):
            harness.wait_for("the copies are old", lambda: now_ms() > cut_off_ms + 8000)
            if restarts:
                west.server.kill()
                west.server.start()
            west.bixi("backup", "run")
            times = [(backup["name"], backup["time_ms"]) for backup in west.bixi("backup", "list", REMOTE)["backups"]]
            times.append(("status", west.bixi("backup", "status", REMOTE)["remotes"][0]["last_complete_ms"]))
            assert {name for name, _ in times} == {"accounts", bucket, volume, "status"}
            assert not [(name, at_ms - cut_off_ms) for name, at_ms in times if not written_ms - 60_000 < at_ms < cut_off_ms + 1000]


def test_a_rehearsal_follows_backups_by_itself_and_status_shows_it(home, store):
    bucket = home.new_bucket(key=BODY)
    home.plan(store)
    assert home.state()["last_rehearsal_ms"] is None
    assert "no backup" in home.with_problems("backup", "rehearse")
    assert home.state()["last_rehearsal_ms"] is None

    began_ms = now_ms()
    home.bixi("backup", "set", REMOTE, "--every", "2s")
    first_ms = harness.wait_for("a rehearsal", lambda: home.state()["last_rehearsal_ms"], pause=0.3)
    assert began_ms <= first_ms <= now_ms() and home.state()["rehearsal_failure"] is None
    harness.wait_for("another one", lambda: home.state()["last_rehearsal_ms"] > first_ms, pause=0.3)
    assert "rehearsal of a restore last succeeded" in home.command("backup", "status").stdout
    harness.wait_for("status says it", lambda: f"from {REMOTE} was last rehearsed" in home.command("status").stdout, 30, 0.5)
    assert [row["Name"] for row in home.s3.list_buckets()["Buckets"]] == [bucket]


@pytest.mark.parametrize("lost", ["a byte", "the data", "index/", "keys/", "snapshots/", "config"])
def test_a_rehearsal_fails_if_the_remote_alone_would_not_restore(home, store, lost):
    bucket = home.new_bucket(key=BODY[: MIB // 4])
    home.plan(store, "--only", bucket)
    home.back_up()
    assert home.bixi("backup", "rehearse")["done_bytes"] >= MIB // 4
    succeeded_ms, packs = home.state()["last_rehearsal_ms"], store.sizes("data/")
    pack = max(packs, key=packs.get)
    if lost == "a byte":
        store.flip_a_byte(pack)
    else:
        for key in [pack] if lost == "the data" else store.sizes(lost):
            store.s3.delete_object(Bucket=store.bucket, Key=key)

    assert home.command("backup", "rehearse").returncode in (1, 7)
    assert home.state()["last_rehearsal_ms"] == succeeded_ms and home.state()["rehearsal_failure"]
    assert "The last rehearsal has failed" in home.command("backup", "status").stdout
    if lost in ("keys/", "config"):
        return
    home.command("backup", "run")
    assert contents(home.s3, home.restored(bucket)) == contents(home.s3, bucket)
    assert home.state()["last_rehearsal_ms"] > succeeded_ms and home.state()["rehearsal_failure"] is None


def test_a_rehearsal_of_encrypted_sparse_and_empty_data_finds_no_fault(home, store):
    bucket, volume = home.new_bucket(empty=b"", inline=b"text"), home.new_volume("--encrypt")
    home.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    home.s3.put_object(Bucket=bucket, Key="sealed", Body=BODY, ServerSideEncryption="AES256")
    home.s3.delete_object(Bucket=bucket, Key="inline")
    home.write(volume, BODY, 5 * MIB)
    home.new_bucket("tree", **{"empty": b"", "a/b/small": b"text", "a/large": BODY})
    home.new_volume()
    home.plan(store)
    home.back_up()
    before = store.sizes()
    for _ in range(8):
        home.bixi("backup", "rehearse")
    home.bixi("backup", "check")
    assert store.sizes() == before


def test_a_new_cluster_that_backs_up_emptiness_destroys_no_backup(home, store, tmp_path):
    account, volume = new_account(home.server), home.new_volume()
    bucket = home.new_bucket(key=b"old")
    home.write(volume, BODY)
    assert f"Next: bixi backup set {REMOTE}" in home.command("remote", "add", REMOTE, store.url, *store.with_secret).stdout
    home.bixi("backup", "set", REMOTE, "--every", "off", *store.with_passphrase)
    home.store = store
    home.back_up()
    between = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=1)
    harness.wait_for("the next second", lambda: datetime.datetime.now(datetime.UTC) > between)
    home.s3.put_object(Bucket=bucket, Key="key", Body=BODY)
    home.back_up()
    old = ids(home)
    home.server.kill()

    with running_source(tmp_path / "new") as new:
        said = new.command("remote", "add", REMOTE, store.url, *store.with_secret, "--take-over").stdout
        assert f"Next: bixi backup restore {REMOTE}" in said and "backup set" not in said
        new.store = store
        new.bixi("backup", "set", REMOTE, "--every", "off", "--keep", "1", *store.with_passphrase)
        for kind in ("run", "run", "prune", "check"):
            new.bixi("backup", kind)
        assert ids(new) == old

        new.restore()
        assert (contents(new.s3, bucket), new.read(volume, MIB)) == ({"key": BODY}, BODY)
        account.at(new.server).s3.list_buckets()
        assert contents(new.s3, new.restored(bucket, "--at", between.strftime("%FT%TZ"))) == {"key": b"old"}
        # The datasets are its own now, so their backups expire by its rules.
        new.back_up()
        assert [len(new.backups(name)) for name in ("accounts", bucket, volume)] == [1, 1, 1] and not ids(new) & old


@pytest.mark.parametrize("kind", ["flat", "tree", "volume"])
def test_a_new_dataset_does_not_outrank_another_clusters_of_its_name(home, store, tmp_path, kind):
    noun, flags = ("volume", ("--size", "4M")) if kind == "volume" else ("bucket", ("--kind", kind))

    def make(source: Source, body: bytes) -> None:
        source.bixi(noun, "create", "same", *flags)
        source.write("same", body) if kind == "volume" else source.s3.put_object(Bucket="same", Key="key", Body=body)

    def read(source: Source, name: str) -> bytes:
        return source.read(name, MIB) if kind == "volume" else contents(source.s3, name)["key"]

    make(home, BODY)
    home.plan(store)
    home.back_up()
    old = home.backups("same")
    with running_source(tmp_path / "new") as new:
        make(new, bytes(MIB))
        own = new.new_bucket(key=b"own")
        take_over(new, store, "--keep", "1")
        for _ in range(2):
            assert "same: is not backed up" in new.with_problems("backup", "run")
        assert new.state()["last_complete_ms"] is None and len(new.backups(own)) == 1
        new.bixi("backup", "prune")
        assert new.backups("same") == old and read(new, new.restored("same")) == BODY

        new.bixi(noun, "delete", "same", "--yes", *(["--with-objects"] * (kind != "volume")))
        new.back_up()
        assert new.backups("same") == old
        new.restore("same")
        new.back_up()
        assert len(new.backups("same")) == 1 and read(new, new.restored("same")) == BODY


def test_new_users_do_not_outrank_the_accounts_of_another_cluster(home, store, tmp_path):
    account = new_account(home.server)
    home.plan(store)
    home.back_up()
    with running_source(tmp_path / "new") as new:
        new_account(new.server)
        take_over(new, store, "--keep", "1")
        assert "accounts: is not backed up" in new.with_problems("backup", "run")
        new.bixi("backup", "prune")
    with running_source(tmp_path / "third") as third:
        third.add(store, "--read-only")
        third.restore()
        account.at(third.server).s3.list_buckets()


def test_a_restore_of_one_dataset_does_not_make_the_backups_of_the_others_expire(home, store, tmp_path):
    taken, left, copied = (home.new_bucket(key=BODY) for _ in range(3))
    home.plan(store)
    home.back_up()
    home.back_up()
    old = home.backups(left, copied)
    with running_source(tmp_path / "new") as new:
        take_over(new, store, "--keep", "1")
        new.restore(taken)
        new.restored(copied)
        for kind in ("run", "run", "prune", "check"):
            new.bixi("backup", kind)
        assert new.backups(left, copied) == old and len(new.backups(taken)) == 1


def test_backups_and_the_copy_of_the_metadata_that_start_together_share_one_key(home, far, tmp_path):
    bucket = home.new_bucket(key=BODY)
    for delay_s in (0, 0.05, 0.2):
        home.add(store := Store(far.server.access, tmp_path))
        with concurrent.futures.ThreadPoolExecutor() as pool:
            copy = copy_of_metadata(home, store)
            time.sleep(delay_s)
            planned = pool.submit(home.bixi, "backup", "set", REMOTE, "--every", "off", *store.with_passphrase)
            with copy:
                planned.result()
                home.back_up()
                fetched_with(home, store, home.new_bucket())
        assert len(store.sizes("keys/")) == 1
        assert store.restic("dump", "latest", "--path", f"/buckets/{bucket}", f"/buckets/{bucket}/key") == BODY
        home.bixi("backup", "stop", REMOTE)
        home.bixi("remote", "remove", REMOTE)


def test_the_copy_of_the_metadata_follows_a_repository_that_is_replaced(home, store):
    bucket = home.new_bucket(key=BODY)
    with copy_of_metadata(home, store):
        fetched_with(home, store, home.new_bucket())
        for key in [*store.sizes("config"), *store.sizes("keys/")]:
            store.s3.delete_object(Bucket=store.bucket, Key=key)
        home.plan(store)
        home.back_up()
        directory = fetched_with(home, store, later := home.new_bucket(key=b"later"))
    assert contents(home.s3, home.restored(bucket)) == {"key": BODY}
    lose_replicas(home.server)
    recovered(home.server, "--from", directory)
    assert contents(home.s3, bucket) == {"key": BODY} and home.s3.head_bucket(Bucket=later)


def test_the_copy_of_the_metadata_sends_little_while_the_cluster_is_idle(home, store):
    store.s3.put_bucket_versioning(Bucket=store.bucket, VersioningConfiguration={"Status": "Enabled"})

    def received() -> dict:
        pages = store.s3.get_paginator("list_object_versions").paginate(Bucket=store.bucket)
        return {row["VersionId"] + row["Key"]: row["Size"] for page in pages for row in page.get("Versions", [])}

    with copy_of_metadata(home, store):
        # Objects this small lie in the metadata's log.
        bucket = home.new_bucket(**{str(number): harness.noise(str(number), 1000) for number in range(400)})
        fetched_with(home, store, home.new_bucket())
        before = received()
        harness.stays("it sends little", lambda: sum(size for key, size in received().items() if key not in before) < 100_000, 25, 5)
        directory = fetch(home, store)
    expected = contents(home.s3, bucket)
    lose_replicas(home.server)
    recovered(home.server, "--from", directory)
    assert contents(home.s3, bucket) == expected
