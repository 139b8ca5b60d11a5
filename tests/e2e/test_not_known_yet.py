"""What is not known yet is neither reported as lost nor as safe. Sick disks and links are in tests/faults."""

import time

import pytest

from harness import wait_for
from machines import DELAY_S, FAILED, Machine, Objects, cluster_of
from signs import frozen
from watching import DAMAGE, DISASTERS, Watch


def filled(machines: list, losses: int = 2) -> list:
    """Stores some objects, and returns the machines with the leader first."""
    first = machines[0]
    Objects(first).put("first")
    first.wait_whole(losses)

    def troubles() -> set:
        return {finding["code"] for one in machines for finding in one.api.troubles()}

    wait_for("nothing is in trouble", lambda: troubles() <= {"one_copy"}, pause=0.2)
    leader = first.status()["meta"]["leader"]
    return sorted(machines, key=lambda one: one.name != leader)


@pytest.mark.long
def test_the_death_of_the_leader_is_reported_as_that_and_nothing_else(tmp_path):
    with cluster_of(tmp_path, "abc") as machines:
        leader, asked, other = filled(machines)
        with Watch(asked) as watch:
            leader.kill()
            watch.until(f"machine_down {leader.name}")
        watch.assert_never(*DISASTERS, "disk_dead", f"machine_down {asked.name}", f"machine_down {other.name}")
        assert asked.run("status").startswith("degraded")
        assert "firewall" not in str(asked.doctor())


@pytest.mark.long
def test_a_leader_that_is_paused_and_wakes_blames_no_other_machine(tmp_path):
    with cluster_of(tmp_path, "abcd") as machines:
        leader, asked, *others = filled(machines)
        with Watch(asked) as watch:
            with frozen(leader):
                watch.until(f"machine_down {leader.name}")
            with Watch(leader) as woken:
                woken.until("whole")
        for one in (watch, woken):
            one.assert_never(*DISASTERS, *(f"machine_down {other.name}" for other in (asked, *others)))


@pytest.mark.long
def test_a_leader_that_hands_over_loses_no_data(tmp_path):
    with cluster_of(tmp_path, "abc") as machines:
        leader, asked, other = filled(machines)
        with Watch(asked) as watch:
            assert leader.stop() == 0
            watch.until("degraded")
            leader.start()
            watch.until("whole")
        watch.assert_never(*DISASTERS, f"machine_down {asked.name}", f"machine_down {other.name}")


@pytest.mark.long
def test_after_all_nodes_have_restarted_nothing_is_lost_and_fsck_is_content(tmp_path):
    with cluster_of(tmp_path, "abc", redundancy="ec:2+1") as machines:
        a, b, c = filled(machines, losses=1)
        for one in machines:
            one.kill()
        b.launch()
        a.start()
        with Watch(a) as watch:
            assert a.run("safe-to-remove", "node", b.name, code=FAILED)
            c.start()
            watch.until("whole")
        watch.assert_never(*DISASTERS, f"machine_down {b.name}")
        assert a.run("fsck").startswith("sound")


@pytest.mark.long
@pytest.mark.parametrize("pause_s", [2.5, 4, 7, 12, 25])
def test_a_single_server_that_was_paused_or_restarted_reports_no_damage(tmp_path, pause_s):
    with Machine(tmp_path, dirs=3) as server:
        server.start()
        filled([server])
        with Watch(server) as watch:
            for _ in range(2):
                with frozen(server):
                    time.sleep(pause_s)
                assert server.run("fsck").startswith("sound")
                watch.more_rounds()
        watch.assert_never(*DAMAGE)
        server.kill()
        server.start()
        with Watch(server) as watch:
            watch.until("whole")
        watch.assert_never(*DAMAGE)


@pytest.mark.long
def test_a_rebuild_and_a_drain_of_the_leader_make_nothing_unreadable(tmp_path):
    with cluster_of(tmp_path, "abcde") as machines:
        leader, asked, *_, last = filled(machines)
        asked.run("cluster", "set-rebuild-delay", f"{DELAY_S}s")
        with Watch(asked) as watch:
            last.kill()
            asked.wait_disks(last.name, "lost")
            asked.wait_whole(losses=2)
            asked.run("node", "drain", leader.name, "--wait")
            wait_for("another leads", lambda: asked.status()["meta"]["leader"] != leader.name, pause=0.2)
            asked.wait_whole(losses=2)
        watch.assert_never(*DISASTERS, *(f"machine_down {one.name}" for one in machines if one is not last))


@pytest.mark.long
def test_data_that_dies_with_the_leader_is_reported_and_never_called_safe(tmp_path):
    with cluster_of(tmp_path, "abcd", redundancy="copies:1") as machines:
        leader, asked, *_ = filled(machines, losses=0)
        for disk in asked.disks():
            if disk["node"] != leader.name:
                asked.run("disk", "set", str(disk["disk"]), "--metadata-only")
        objects = Objects(asked, "more")
        wait_for("the leader holds data", lambda: objects.put("more") and asked.disks(leader.name)[0]["shard_bytes"])
        leader.kill()
        with Watch(asked) as watch:
            watch.until("data_unreadable")
        watch.assert_never("safe", "whole", "empty", "degraded", "safe.keep", "safe.any_machine")
        assert asked.run("status").startswith("DATA LOST")
        assert asked.run("fsck", code=FAILED).startswith("NOT SOUND")
        assert "data_unreadable" in [one["code"] for one in asked.doctor()]
