"""`bixi job list` shows every kind of long job while it runs, and the workers of a remote are listed apart."""

import concurrent.futures

import pytest

import harness
import old_stores
from buckets import Bucket
from relay import STALL, relayed
from remotes import REMOTE, Store, running_source
from sites import two_sites

MIB = 1 << 20
SLOW = ("--bandwidth", "64K")
BODY = harness.noise("body", 4 * MIB)
ENABLED = {"Status": "Enabled"}


@pytest.fixture(scope="module")
def far(tmp_path_factory):
    with running_source(tmp_path_factory.mktemp("far")) as server:
        yield server


@pytest.fixture
def home(tmp_path):
    with running_source(tmp_path / "home") as source:
        yield source


def jobs(site) -> list:
    return site.bixi("job", "list")["jobs"]


def listed(site, job_type: str, is_ready=lambda progress: progress["total_bytes"]) -> dict:
    def find():
        return next((job for job in jobs(site) if job["type"] == job_type and is_ready(job["progress"])), None)

    return harness.wait_for(f"a job of the type {job_type}", find, pause=0.2)


def all_end(site) -> None:
    harness.wait_for("all jobs have ended", lambda: not jobs(site), pause=0.2)
    assert "No job" in site.command("job", "list").stdout


def workers(site) -> set:
    return {task["name"] for task in site.bixi("task", "list")["tasks"]} & {"remotes", "backups", "replication", "tiering"}


def test_a_backup_and_cold_data_are_listed_until_they_end(home, far, tmp_path):
    assert (jobs(home), workers(home)) == ([], {"remotes"})
    home.plan(Store(far.server.access, tmp_path))
    home.bixi("remote", "set", REMOTE, *SLOW)
    home.bixi("class", "set", "STANDARD_IA", "--remote", REMOTE)
    Bucket(home.s3).put("key", BODY, StorageClass="STANDARD_IA")
    home.bixi("backup", "run", "--no-wait")
    home.bixi("backup", "check", "--no-wait")

    backup = listed(home, "backup", lambda progress: progress["total_bytes"] and progress["bytes_per_second"] is not None)
    assert (backup["name"], backup["waiting"], backup["progress"]["total_bytes"] // MIB) == (REMOTE, False, 4)
    assert listed(home, "check", lambda _: True)["waiting"]
    move = listed(home, "cold_move", lambda progress: progress["bytes_per_second"] is not None)
    assert move["progress"] == {"done_bytes": 0, "total_bytes": len(BODY), "bytes_per_second": 0, "problem": None}
    assert [line.split()[0] for line in home.command("job", "list").stdout.strip().splitlines()] == ["JOB", "backup", "check", "cold_move"]
    assert workers(home) == {"remotes", "backups", "tiering"}

    home.bixi("remote", "set", REMOTE, "--bandwidth", "0")
    all_end(home)


@pytest.mark.long
def test_a_restore_and_cold_data_that_comes_back_are_listed(home, far, tmp_path):
    home.plan(Store(far.server.access, tmp_path))
    home.bixi("class", "set", "STANDARD_IA", "--remote", REMOTE)
    (bucket := Bucket(home.s3)).put("key", BODY, StorageClass="STANDARD_IA")
    home.back_up()
    harness.wait_for("it has moved", lambda: home.bixi("class", "list")["tiers"][0]["stored_bytes"])
    home.bixi("remote", "set", REMOTE, *SLOW)
    home.bixi("class", "set", "STANDARD_IA", "--local")
    home.restore(bucket.name, "--as", "again", "--no-wait")
    assert [listed(home, kind)["progress"]["total_bytes"] // MIB for kind in ("restore", "cold_fetch")] == [4, 4]
    home.bixi("remote", "set", REMOTE, "--bandwidth", "0")
    all_end(home)


@pytest.mark.long
def test_replication_is_listed_with_what_holds_it_up(home, far, tmp_path):
    store = Store(far.server.access, tmp_path)
    store.s3.put_bucket_versioning(Bucket=store.bucket, VersioningConfiguration=ENABLED)
    home.add(store, *SLOW)
    bucket = Bucket(home.s3, "Enabled")
    rule = {**ENABLED, "Prefix": "", "Destination": {"Bucket": f"arn:aws:s3:::{REMOTE}"}}
    bucket.put_bucket_replication(ReplicationConfiguration={"Role": "", "Rules": [rule]})
    bucket.put("key", BODY)
    job = listed(home, "replication", lambda _: True)
    assert (job["name"], job["other"], job["progress"]["problem"]) == (bucket.name, REMOTE, None)
    harness.wait_for("its worker", lambda: workers(home) == {"remotes", "backups", "replication"})

    store.s3.put_object(Bucket=store.bucket, Key=f"{store.prefix}/.bixi/owner", Body=b"cluster 1 remote 1")
    assert "taken the remote" in listed(home, "replication", lambda progress: progress["problem"])["progress"]["problem"]
    assert "problem: cluster" in home.command("job", "list").stdout


@pytest.mark.long
def test_a_first_copy_is_listed_at_both_sites(tmp_path):
    with two_sites(tmp_path) as (east, west):
        name = east.new_bucket(key=BODY)
        west.follow(east, *SLOW)
        for site, other in ((west, "east"), (east, "west")):
            job = listed(site, "first_copy", lambda progress: (progress["total_bytes"] or 0) >= len(BODY))
            assert (job["name"], job["other"]) == (name, other)
        west.bixi("site", "set", "--bandwidth", "0")
        all_end(west)


@pytest.mark.long
def test_a_migration_is_listed_by_the_server_that_runs_it(home, far):
    (bucket := Bucket(far.s3)).put("key", STALL + BODY)
    with concurrent.futures.ThreadPoolExecutor() as pool, relayed(far.server.access) as relay:
        relay.stalls = True
        migration = pool.submit(old_stores.migrate, home.server, relay.access, bucket)
        job = listed(home, "migration")
        assert (job["name"], job["other"], job["progress"]["total_bytes"]) == (bucket.name, relay.access.endpoint, len(STALL + BODY))
        relay.released.set()
        migration.result()
    all_end(home)


@pytest.mark.long
def test_a_clone_is_listed_while_it_is_filled(home):
    bucket = Bucket(home.s3)
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: bucket.put(str(number), b"x"), range(3000)))
    # The leader fills one clone in an instant, so it gets many at once.
    for number in range(20):
        home.send("POST /v1/buckets/clone", {"bucket": bucket.name, "name": f"clone-{number}"})
    seen = [job for job in jobs(home) if job["type"] == "clone"]
    assert seen and all(job["name"].startswith("clone-") and job["progress"]["total_bytes"] == 3000 for job in seen)
    all_end(home)
