"""A store that starts slowly, a disk that stalls, and a machine that dies behind a slow link are called what they are."""

import pytest

from hardware import Hardware, by_role, lacking
from harness import wait_for
from machines import FAILED, UNAVAILABLE, Objects
from watching import DISASTERS, Watch

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.skipif(bool(lacking()), reason=lacking())]
SLOW_MBIT, SLOW_START_MS = 10, 400


@pytest.fixture
def hardware(tmp_path):
    with Hardware(tmp_path) as hardware:
        yield hardware


def only_copy_on(victim, asked) -> int:
    """Leaves the only copy of some data on the victim's device that has no replica, and returns that device."""
    (device,) = set(victim.devices) - {victim.replica_device}
    own = victim.disk(victim.directory(device))["disk"]
    for disk in asked.disks():
        if disk["disk"] != own:
            asked.run("disk", "set", str(disk["disk"]), "--metadata-only")
    Objects(asked).put("first")
    wait_for("it holds data", lambda: asked.disk(victim.directory(device))["shard_bytes"] and asked.status()["chunks"]["healthy"])
    return device


def test_data_on_a_starting_store_is_not_lost(hardware):
    with hardware.cluster("copies:1") as nodes:
        _, asked, victim = by_role(nodes)
        device = only_copy_on(victim, asked)
        path = victim.directory(device)
        victim.kill()
        hardware.devices.remount(device)
        hardware.devices.delay(device, SLOW_START_MS)
        victim.launch()
        wait_for("its store is starting", lambda: asked.disk(path)["starting"])
        assert asked.run("status").startswith("not checked")
        assert asked.run("fsck", code=UNAVAILABLE).startswith("not checked")
        assert "not_checked" in asked.run("doctor", "--output", "json", code=FAILED)
        with Watch(asked) as watch:
            hardware.heal()
            watch.until("whole")
        watch.assert_never("DATA LOST", "safe.unreadable", "chunks lost", "degraded")


def test_data_on_a_hanging_disk_is_unreadable_only_once_the_disk_is_overdue(hardware):
    with hardware.cluster("copies:1") as nodes:
        _, asked, victim = by_role(nodes)
        device = only_copy_on(victim, asked)
        with Watch(asked) as watch:
            hardware.devices.freeze(device)
            watch.until("data_unreadable")
        assert "safe.stalled" in watch.said[: watch.said.index("safe.unreadable")], list(dict.fromkeys(watch.said))


def test_a_killed_machine_whose_link_was_slow_is_down_and_nothing_else(hardware):
    with hardware.cluster() as nodes:
        leader, entry, victim = by_role(nodes)
        Objects(leader).put("first")
        hardware.net.limit_link(entry.name, victim.name, SLOW_MBIT)
        leader.api.finding("link_slow")
        with Watch(leader) as watch:
            victim.kill()
            watch.until(f"machine_down {victim.name}")
        watch.assert_never(*DISASTERS, "link_cut", "machine_slow", "disk_dead")
        assert {code for code, machine in leader.findings() if machine} == {"machine_down"}
