"""Upkeep neither harms nor stops unnoticed: a delete takes no room, and the replicas' states are compared in every shape of cluster."""

import json
import re
import time

import pytest

from harness import stays, wait_for
from machines import Machine, joined
from pools import MIB, compress_all, payload, space, wait_for_space
from remotes import running_source
from signs import FakeClock, assert_same_words

pytestmark = pytest.mark.long
COUNT = 250


def log_lines(place: int) -> bytes:
    """One MiB that shrinks to a thirtieth."""
    return payload(place, 4096, compressible=True) * 256


def raw_bytes(parts: dict) -> int:
    return sum(parts[f"{name}_bytes"] for name in ("live", "redundancy", "dead", "open")) + parts["waiting_bytes"]


@pytest.mark.parametrize("kind", ["flat", "tree", "volume"])
def test_a_delete_of_compressed_data_takes_no_room_and_its_dead_bytes_are_freed(tmp_path, kind):
    kept = [place for place in range(COUNT) if place % 5 < 2]
    deleted = sorted(set(range(COUNT)) - set(kept))
    with running_source(tmp_path / "home") as site:
        if kind == "volume":
            site.bixi("volume", "create", "logs", "--size", COUNT * MIB)
            with site.attached("logs") as client:
                for place in range(COUNT):
                    client.write(place * MIB, log_lines(place))
        else:
            bucket = site.new_bucket(kind, **{str(place): log_lines(place) for place in range(COUNT)})
        compress_all(site, COUNT * MIB * 0.9)
        before = raw_bytes(wait_for_space(site, "all is compressed", lambda parts: parts["waiting_bytes"] == 0))
        if kind == "volume":
            with site.attached("logs") as client:
                for place in deleted:
                    client.trim(place * MIB, MIB)
                # The owner compacts once the volume has been idle for 12 s. Its open chunk is counted when it is sealed.
                time.sleep(20)
            time.sleep(3)
            wait_for_space(site, "the owner has freed dead bytes", lambda parts: raw_bytes(parts) < before * 0.8)
            stays("the pool is no fuller than before", lambda: raw_bytes(space(site)) < before * 0.8, 5)
            with site.attached("logs") as client:
                assert all(client.read(place * MIB, MIB) == log_lines(place) for place in kept)
            return
        for place in deleted:
            site.s3.delete_object(Bucket=bucket, Key=str(place))
        # Compaction would begin within this time. On a file system that is 60 % full it does, and its copies are compressed at once.
        time.sleep(12)
        wait_for_space(site, "the pool is no fuller than before", lambda parts: raw_bytes(parts) <= before)
        site.bixi("reclaim")
        assert raw_bytes(space(site)) < before * 0.6
        assert all(site.s3.get_object(Bucket=bucket, Key=str(place))["Body"].read() == log_lines(place) for place in kept)


def compared_indexes(site) -> list:
    """For each replica, the last entry of the log at which a majority has confirmed its state."""
    return [int(index) for index in re.findall(r"compared at log index (\d+)", json.dumps(site.bixi("task", "list")))]


def wait_for_comparison(site, replica_count: int) -> None:
    last = max(compared_indexes(site))

    def has_ended() -> bool:
        site.new_bucket()
        return sum(index > last for index in compared_indexes(site)) == replica_count

    wait_for("the states are compared", has_ended, 30, pause=0.5)


@pytest.mark.parametrize("replica_count", [1, 3])
def test_states_are_compared_in_one_process_and_after_a_jump_of_the_wall_clock(tmp_path, replica_count):
    clock = FakeClock(tmp_path / "clock")
    flags = ("--state-hash-seconds", "10")
    with running_source(tmp_path / "home", *flags, dirs=replica_count, environment=clock.environment) as site:
        wait_for_comparison(site, replica_count)
        clock.set_ahead(60 * 86_400)
        # An idle leader writes a command in this time.
        time.sleep(12)
        clock.set_ahead(0)
        time.sleep(2)
        wait_for_comparison(site, replica_count)


def test_states_are_compared_although_the_server_restarts_more_often_than_that(tmp_path):
    with running_source(tmp_path / "home", "--state-hash-seconds", "10") as site:

        def ends_in_one_run() -> bool:
            site.server.kill()
            site.server.start()
            time.sleep(6)
            return max(compared_indexes(site)) > 0

        wait_for("the state is compared", ends_in_one_run, 90)


def test_a_check_that_does_not_end_is_a_finding_until_it_does(tmp_path):
    """The followers hash their states at other entries than the leader, so no majority confirms its state."""
    machines = [Machine(tmp_path, name, extra=("--state-hash-seconds", "10" if name == "a" else "3600")) for name in "abc"]
    with joined(machines) as (first, *others):

        def state_check() -> dict:
            return next(check for check in first.status()["checks"] if check["name"] == "state-hash-check")

        wait_for("the check is overdue", lambda: state_check()["overdue"], 240, pause=2)
        finding = first.api.finding("check_overdue")
        assert "state-hash-check" in finding["cause"]["text"]
        assert_same_words(first, finding)
        assert [check["name"] for check in first.status()["checks"] if check["overdue"]] == ["state-hash-check"]
        for machine in others:
            machine.extra = first.extra
            machine.restart()
        first.api.resolved("check_overdue")
        assert state_check()["ended_seconds_ago"] < 60


def test_a_start_with_a_wrong_wall_clock_pushes_out_no_scheduled_snapshot(tmp_path):
    clock = FakeClock(tmp_path / "clock")
    with running_source(tmp_path / "home", environment=clock.environment) as site:
        bucket = site.new_bucket()
        site.bixi("bucket", "snapshots", bucket, "--every", "30d", "--keep", "1")

        def names() -> list:
            return [row["name"] for row in site.bixi("bucket", "snapshots", bucket)["snapshots"]]

        before = wait_for("a snapshot is taken", names)
        for ahead_s in (60 * 86_400, 0):
            time.sleep(5)
            site.server.kill()
            clock.set_ahead(ahead_s)
            site.server.start()
        stays("it is kept", lambda: names() == before, 3)
