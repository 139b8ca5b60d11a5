"""A disk with a metadata replica dies, hangs or fills while no client writes: the node finds out by itself."""

import os
import shutil

import pytest

from devices import Devices, lacking
from harness import stays, wait_for
from machines import Machine, Objects, errors, holds_replica

pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(lacking()), reason=lacking())]
# A disk is tried every ten seconds, and has failed after three failures.
PAST_THREE_TRIES_S = 45


@pytest.fixture
def stack(tmp_path):
    """Four disks, of which the second can fail."""
    with Devices(tmp_path, count=1, mib=1024) as devices:
        dirs = [tmp_path / "disk0", devices.mounts[0] / "data", tmp_path / "disk2", tmp_path / "disk3"]
        with Machine(tmp_path, dirs=dirs, extra=("--redundancy", "copies:3")) as server:
            try:
                server.start()
                assert holds_replica(dirs[1]) and not holds_replica(dirs[3])
                yield devices, server, Objects(server).put("first")
            finally:
                devices.heal(0)


def test_a_dead_disk_is_given_up_its_replica_is_replaced_and_doctor_has_one_error(stack):
    devices, server, objects = stack
    dead = server.dirs[1]
    number = server.disk(dead)["disk"]
    for operation in ("read", "write", "flush"):
        devices.fail(0, operation)
    wait_for("it is given up", lambda: server.disk(dead)["state"] == "lost", pause=0.5)
    # A replica counts as answering for two seconds after its last message, so the old group can pass for the new one.
    wait_for("its replica has left the group", lambda: server.has_retired_replica(dead), pause=0.5)
    wait_for("its replica is replaced", lambda: holds_replica(server.dirs[3]) and server.replicas() == (3, 3), pause=0.5)
    server.api.finding("disk_dead", disk=number)
    (error,) = errors(server.doctor())
    assert str(devices.mounts[0]) in error["cause"]["text"], error
    server.wait_whole(losses=2)
    server.run("disk", "remove", number)
    server.api.resolved("disk_dead")

    # The new replica counts: another one may go.
    server.kill()
    server.dirs = [server.dirs[0], server.dirs[3]]
    server.start()
    objects.check()


def test_a_failed_disk_that_works_again_is_taken_back_at_the_next_start(stack):
    devices, server, objects = stack
    number = server.disk(server.dirs[1])["disk"]
    devices.fail(0, "write")
    wait_for("it is given up", lambda: server.disk(server.dirs[1])["state"] == "lost", pause=0.5)
    objects.put("first", version=2)
    server.stop()
    devices.heal(0)
    devices.remount(0)
    server.start()
    server.wait_disks(None, "in")
    assert server.disk(server.dirs[1])["disk"] == number
    wait_for("three replicas answer", lambda: server.replicas() == (3, 3), pause=0.5)
    server.wait_whole(losses=2)
    objects.check()
    server.run("fsck")


def test_a_disk_that_hangs_is_not_declared_failed(stack):
    devices, server, objects = stack
    devices.freeze(0)
    wait_for("it is silent", lambda: server.disk(server.dirs[1])["state"] == "silent", pause=0.5)
    stays("it has not failed", lambda: server.disk(server.dirs[1])["state"] == "silent", PAST_THREE_TRIES_S, pause=2)
    devices.thaw(0)
    server.wait_disks(None, "in")
    objects.put("second").check()


def test_a_disk_that_is_full_is_not_declared_failed(stack):
    devices, server, objects = stack
    with open(devices.mounts[0] / "filler", "wb") as filler, pytest.raises(OSError, match="No space"):
        os.posix_fallocate(filler.fileno(), 0, 2 * shutil.disk_usage(devices.mounts[0]).total)
    stays("it is in", lambda: server.disk(server.dirs[1])["state"] == "in", PAST_THREE_TRIES_S, pause=2)
    objects.check()
