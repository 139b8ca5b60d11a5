"""Disks and machines that are away for long, and come back; the rebuild delay and maintenance."""

import contextlib
import os
import shutil
import time

import pytest

from harness import noise, stays, wait_for
from machines import (
    CONFLICT,
    DELAY_S,
    DRY_RUN,
    FAILED,
    MIB,
    NOT_FOUND,
    PAST_DELAY_S,
    USAGE,
    FileSystem,
    Machine,
    Objects,
    cluster_of,
    joined,
    needs_loop_devices,
)

DAY_S = 86_400


@pytest.fixture(scope="module")
def alone(tmp_path_factory):
    with cluster_of(tmp_path_factory.mktemp("server"), "a", dirs=2, redundancy=None) as (machine,):
        yield machine


def delay(machine: Machine) -> int:
    return machine.status()["rebuild_delay_seconds"]


def shorten_delay(machine: Machine) -> None:
    machine.run("cluster", "set-rebuild-delay", f"{DELAY_S}s")


def maintenance_ends(machine: Machine, node: str) -> set:
    """As the status and the list of machines have it, for the node and each of its disks."""
    listed = machine.machines()[node]
    return {one.get("maintenance_until_ms") for one in [listed, *listed["disks"], *machine.disks(node)]}


def ends_at(machine: Machine, node: str, until_ms: int) -> bool:
    """Each answer converts it from the cluster's clock anew."""
    return all(end and abs(end - until_ms) < 5000 for end in maintenance_ends(machine, node))


def busiest(machines: list) -> Machine:
    """The one with most shards, of all but the first."""
    return max(machines[1:], key=lambda one: sum(row["shards"] for row in machines[0].disks(one.name)))


def test_the_rebuild_delay_is_a_setting_that_outlasts_a_restart(alone):
    assert delay(alone) == 600
    for text, seconds in [("10s", 10), ("30m", 1800), ("2h", 7200), ("30d", 30 * DAY_S)]:
        alone.run("cluster", "set-rebuild-delay", text)
        wait_for(f"it is {text}", lambda seconds=seconds: delay(alone) == seconds)
    assert alone.api("cluster/rebuild-delay", {"seconds": 77}) == {"seconds": 77}
    alone.restart()
    assert delay(alone) == 77


def test_a_rebuild_delay_out_of_range_is_refused(alone):
    before = delay(alone)
    for text in ("9s", "0s", "31d", "soon", "10x", "", "1.5.2m", "99999999999999999999d", "213503982334602d"):
        done = alone.command("cluster", "set-rebuild-delay", text, text=True)
        assert done.returncode in (FAILED, USAGE) and done.stderr and "panicked" not in done.stderr, done
    for seconds in (0, 9, 30 * DAY_S + 1, 2**64 - 1, -1, "600", None):
        alone.api("cluster/rebuild-delay", {"seconds": seconds}, status=400)
    alone.api("cluster/rebuild-delay", {}, status=400)
    assert delay(alone) == before


def test_maintenance_has_an_end_that_can_be_moved_and_outlasts_a_restart(alone):
    alone.run("node", "maintenance", "a", "--for", "2h", "--dry-run", code=DRY_RUN)
    assert maintenance_ends(alone, "a") == {None}
    for text, seconds in [("7d", 7 * DAY_S), ("2h", 7200)]:
        begun = alone.ask("node", "maintenance", "a", "--for", text)
        assert (begun["node"], sorted(begun["disks"])) == ("a", sorted(row["disk"] for row in alone.disks()))
        assert abs(begun["until_ms"] / 1000 - time.time() - seconds) < 60
        wait_for("the end is shown", lambda begun=begun: ends_at(alone, "a", begun["until_ms"]))
    alone.run("node", "maintenance", "a", "--end", "--dry-run", code=DRY_RUN)
    alone.restart()
    # The cluster's clock stands still while there is no leader.
    wait_for("the end is still shown", lambda: all(end and end > begun["until_ms"] - 5000 for end in maintenance_ends(alone, "a")))
    assert alone.ask("node", "maintenance", "a", "--end")["until_ms"] is None
    wait_for("it has ended", lambda: maintenance_ends(alone, "a") == {None})
    assert alone.api("nodes/maintenance", {"node": "a", "seconds": 0})["until_ms"] is None


def test_maintenance_without_a_node_or_a_sound_end_is_refused(alone):
    for more in ([], ["--dry-run"]):
        assert "nobody" in alone.run("node", "maintenance", "nobody", "--for", "1h", *more, code=NOT_FOUND)
    for flags in ([], ["--for", "1h", "--end"], ["--for", "soon"], ["--for", ""]):
        alone.run("node", "maintenance", "a", *flags, code=USAGE)
    for more in ([], ["--dry-run"]):
        assert alone.command("node", "maintenance", "a", "--for", "8d", *more).returncode in (FAILED, USAGE)
    for seconds in (7 * DAY_S + 1, 2**64 - 1, -1, "1"):
        alone.api("nodes/maintenance", {"node": "a", "seconds": seconds}, status=400)
    alone.api("nodes/maintenance", {"node": "nobody", "seconds": 60}, status=404)
    assert maintenance_ends(alone, "a") == {None}


@pytest.mark.long
def test_a_machine_that_was_given_up_is_taken_back_and_serves_nothing_stale(tmp_path):
    with cluster_of(tmp_path, "abcd") as machines:
        a = machines[0]
        objects = Objects(a).put("kept").put("changed").put("deleted")
        a.run("volume", "create", "disk", "--size", "8M")
        a.write_volume("disk", noise("old", MIB))
        a.wait_whole(losses=2)
        away = busiest(machines)
        number = a.disk(away.dirs[0])["disk"]
        shorten_delay(a)
        away.kill()
        objects.put("changed", version=2).delete("deleted")
        a.write_volume("disk", noise("new", MIB // 2))
        a.wait_disks(away.name, "lost")
        a.wait_whole(losses=2)

        away.start()
        objects.check(away)
        a.wait_disks(away.name, "in")
        assert [row["disk"] for row in a.disks(away.name)] == [number]
        wait_for("it is not missed", lambda: ("machine_down", away.name) not in a.findings(), pause=0.3)
        a.wait_detached()
        assert away.read_volume("disk", MIB) == noise("new", MIB // 2) + noise("old", MIB)[MIB // 2 :]
        # It is needed for three copies as soon as another one goes.
        a.run("node", "drain", next(one.name for one in machines[1:] if one is not away), "--wait")
        objects.put("later").check(away)
        a.wait_whole(losses=2)
        assert a.disk(away.dirs[0])["shards"] > 0
        a.run("fsck")


@pytest.mark.long
def test_shards_that_were_replaced_are_deleted_from_a_disk_that_returns(tmp_path):
    def differences(machine: Machine) -> list:
        return machine.api("fsck", {"disk": number, "after": 0})["differences"]

    with cluster_of(tmp_path, "abcd") as machines:
        a = machines[0]
        objects = Objects(a).put("first")
        a.wait_whole(losses=2)
        away = busiest(machines)
        number = a.disk(away.dirs[0])["disk"]
        shorten_delay(a)
        for _ in range(2):
            away.kill()
            a.wait_disks(away.name, "lost")
            a.wait_whole(losses=2)
            away.start()
            a.wait_disks(away.name, "in")
            wait_for("it holds only what chunks refer to", lambda: differences(a) == [], pause=1)
            objects.check(away)


@pytest.mark.long
@needs_loop_devices
def test_shards_that_were_not_replaced_count_again_and_are_not_removed_unasked(tmp_path):
    """The other disks are too full for a second shard of a chunk, so that there is no place to rebuild. In the end only
    the one that was given up has the objects."""

    def start_with(machine: Machine, dirs: list) -> None:
        assert machine.stop() == 0
        machine.dirs = dirs
        machine.start()
        wait_for("three replicas answer", lambda: a.replicas() == (3, 3), pause=0.3)

    with contextlib.ExitStack() as stack:
        mounts = [stack.enter_context(FileSystem(tmp_path / f"mount-{name}", 8192)) for name in "abc"]
        dirs = [[tmp_path / name / "disk0", mount.path / "data"] for name, mount in zip("abc", mounts, strict=True)]
        machines = stack.enter_context(joined([Machine(tmp_path, *both) for both in zip("abc", dirs, strict=True)]))
        a, b, c = machines
        a.run("disk", "set", *[a.disk(one.dirs[0])["disk"] for one in machines], "--metadata-only")
        objects = Objects(a).put("first")
        # This seals the chunks. An open one would leave the silent disk by its seal.
        a.run("reclaim")
        wait_for("the first disks are empty", lambda: not any(a.disk(one.dirs[0])["shards"] for one in machines), pause=0.5)
        a.wait_whole(losses=2)
        both = c.dirs
        for mount in mounts[:2]:
            total, _, free = shutil.disk_usage(mount.path)
            with open(mount.path / "filler", "wb") as filler:
                os.posix_fallocate(filler.fileno(), 0, free - total // 12)
        shorten_delay(a)
        start_with(c, both[:1])
        wait_for("it is given up", lambda: a.disk(both[1])["state"] == "lost", pause=0.3)
        assert a.status()["chunks"]["degraded"] > 0

        a.run("cluster", "set-rebuild-delay", "1h")
        for machine in (a, b):
            start_with(machine, machine.dirs[:1])
        wait_for("data cannot be read", lambda: a.status()["chunks"]["lost"] > 0, pause=0.3)
        assert "--lost" in a.run("disk", "remove", a.disk(both[1])["disk"], code=CONFLICT)

        start_with(c, both)
        wait_for("it is taken back", lambda: a.disk(both[1])["state"] == "in", pause=0.3)
        wait_for("all can be read", lambda: a.status()["chunks"]["lost"] == 0, pause=0.3)
        objects.check(b)


@pytest.mark.long
def test_a_disk_that_alone_has_some_data_is_not_given_up(tmp_path):
    with cluster_of(tmp_path, "abcd", redundancy=None) as machines:
        a, *_, d = machines
        others = [a.disk(one.dirs[0])["disk"] for one in machines[:3]]
        a.run("disk", "set", *others, "--metadata-only")
        objects = Objects(d).put("only")
        wait_for("d has it all", lambda: [row["node"] for row in a.disks() if row["shards"]] == ["d"], pause=0.5)
        shorten_delay(a)
        d.kill()
        a.run("disk", "set", *others, "--metadata-only=false")
        a.wait_disks("d", "silent")
        stays("it is waited for", lambda: a.states("d") == {"silent"}, PAST_DELAY_S)
        d.start()
        objects.check(a)


@pytest.mark.long
def test_a_disk_that_was_removed_does_not_return(tmp_path):
    with cluster_of(tmp_path, "abcd") as (a, _, _, d):
        objects = Objects(a).put("first")
        a.wait_whole(losses=2)
        number = a.disk(d.dirs[0])["disk"]
        shorten_delay(a)
        d.kill()
        a.wait_disks("d", "lost")
        a.wait_whole(losses=2)
        a.run("disk", "remove", number)
        d.launch()
        d.logged("removed")
        stays("it is not in the pool", lambda: number not in [row["disk"] for row in a.disks()], 8)
        objects.check()


@pytest.mark.long
@pytest.mark.parametrize("redundancy, dirs", [("copies:4", 1), ("ec:6+2", 2)])
def test_a_machine_is_not_given_up_while_too_few_are_left_but_its_replica_is_replaced(tmp_path, redundancy, dirs):
    with cluster_of(tmp_path, "abcd", dirs, redundancy) as (a, _, c, _), Machine(tmp_path, "e", dirs) as e:
        objects = Objects(a).put("first")
        # Small objects are kept as copies at first; this one is striped over all disks.
        objects.bodies["large"] = noise("large", 24 * MIB)
        a.client().put_object(Bucket=objects.bucket, Key="large", Body=objects.bodies["large"])
        wait_for("the data is spread", lambda: all(row["shards"] for row in a.disks("c")), pause=0.3)
        a.wait_whole()
        shorten_delay(a)
        c.kill()
        wait_for("d holds the metadata", lambda: a.machines()["d"]["holds_metadata"] and a.replicas() == (3, 3), pause=0.5)
        stays("its disks are waited for", lambda: a.states("c") == {"silent"}, DELAY_S)
        finding = a.api.finding("machine_down", machine="c")
        assert "nothing is rebuilt" in f"{finding['cause']['text']} {finding['remedy']['text']}".lower(), finding
        objects.check()

        e.join(a)
        e.start()
        a.wait_disks("c", "lost")
        a.wait_whole()
        objects.check(e)


@pytest.mark.long
def test_one_of_three_machines_returns_after_any_time_with_all_that_it_had(tmp_path):
    with cluster_of(tmp_path, "abc", dirs=2) as (a, b, c):
        objects = Objects(a).put("first")
        a.wait_whole(losses=2)
        shorten_delay(a)
        c.kill()
        wait_for("a leader misses it", lambda: a.states("c") == {"silent"}, pause=0.3)
        stays("its disks are waited for", lambda: a.states("c") == {"silent"}, PAST_DELAY_S)
        c.start()
        a.wait_disks(None, "in")
        a.wait_whole(losses=2)
        wait_for("each may stop", lambda: all(one["may_stop"] for one in a.machines().values()), pause=0.5)
        b.kill()
        objects.check(c)


@pytest.mark.long
def test_maintenance_holds_rebuilding_back_until_it_is_ended(tmp_path):
    def is_waited_for() -> bool:
        return a.states(away.name) == {"silent"} and ("machine_down", away.name) not in a.findings()

    with cluster_of(tmp_path, "abcd") as machines:
        a = machines[0]
        objects = Objects(a).put("first")
        a.wait_whole(losses=2)
        away = busiest(machines)
        shorten_delay(a)
        until_ms = a.ask("node", "maintenance", away.name, "--for", "2h")["until_ms"]
        assert away.stop() == 0
        a.wait_disks(away.name, "silent")
        stays("it is neither given up nor reported", is_waited_for, PAST_DELAY_S)
        safe = a.api("overview")["safe"]
        assert "maintenance" in " ".join(one["text"] for one in [safe["sentence"], *safe["details"]]), safe
        assert "maintenance" in a.run("status") and not a.machines()[away.name]["answering"]
        objects.put("meanwhile").check()

        away.start()
        a.wait_disks(away.name, "in")
        assert ends_at(a, away.name, until_ms), "a second reboot is covered too"
        assert maintenance_ends(a, "a") == {None}
        away.kill()
        a.run("node", "maintenance", away.name, "--end")
        a.api.finding("machine_down", machine=away.name)
        a.wait_disks(away.name, "lost")
        a.wait_whole(losses=2)
        objects.check()


@pytest.mark.long
def test_a_machine_that_outstays_its_maintenance_is_given_up(tmp_path):
    with cluster_of(tmp_path, "abcd") as (a, _, _, d):
        objects = Objects(a).put("first")
        a.wait_whole(losses=2)
        shorten_delay(a)
        until_ms = a.ask("node", "maintenance", "d", "--for", f"{PAST_DELAY_S + 5}s")["until_ms"]
        d.kill()
        a.wait_disks("d", "lost")
        assert time.time() >= until_ms / 1000
        a.api.finding("machine_down", machine="d")
        assert maintenance_ends(a, "d") == {None}
        objects.check()
