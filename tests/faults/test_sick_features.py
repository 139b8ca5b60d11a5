"""The features keep their promises on three machines while a disk is slow or hangs, and so does a pool that is nearly full."""

import contextlib
import os
import shutil

import pytest

import devices
from features import Feature, RemoteBackup, Story, tell
from harness import free_port, wait_for
from machines import MIB, Machine, Objects, holds_replica, joined
from sites import start_site

pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(devices.lacking()), reason=devices.lacking())]
SICKNESSES = {"disk_slow": lambda disks, device: disks.delay(device, 30), "disk_hanging": lambda disks, device: disks.freeze(device)}
CASES = {
    "objects": ("policy", "versions", "lock", "encryption", "tenants", "lifecycle", "quota", "replication", "cold"),
    "tree": ("snapshots", "policy", "clone", "trash", "quota"),
    "mirror": ("policy", "versions", "encryption", "drill"),
    "migration": ("policy", "versions", "lock", "migration"),
}


class SickDisk(Feature):
    """A disk of the third machine turns sick after the first writes. Its replica of the metadata is on its other disk."""

    def __init__(self, disks, nodes, code: str):
        self.disks, self.entry, self.code = disks, nodes[0], code
        self.directory = next(path for path in nodes[2].dirs if not holds_replica(path))

    def between_writes(self, story=None):
        number = self.entry.disk(self.directory)["disk"]
        SICKNESSES[self.code](self.disks, self.disks.mounts.index(self.directory.parent))
        self.entry.api.finding(self.code, disk=number)

    def check(self, story=None):
        assert (self.code, "c") in self.entry.findings()


@pytest.fixture
def disks(tmp_path):
    with devices.Devices(tmp_path, 6, 1536, records=False) as disks:
        yield disks


@pytest.fixture
def nodes(tmp_path, disks):
    def node(index: int, name: str) -> Machine:
        flags = ("--lifecycle-day-seconds", "1", "--site-addr", f"127.0.0.1:{free_port()}")
        return Machine(tmp_path, name, [mount / "data" for mount in disks.mounts[2 * index : 2 * index + 2]], flags)

    with joined([node(*named) for named in enumerate("abc")], "ec:4+2") as nodes:
        try:
            yield nodes
        finally:
            # A process cannot end while its disk hangs.
            heal(disks)


@pytest.fixture
def story(tmp_path, nodes):
    with contextlib.ExitStack() as stack:

        def start(name: str):
            site = start_site(tmp_path, name, "--lifecycle-day-seconds", "1")
            stack.callback(site.server.kill)
            return site

        yield Story(nodes[0], start("elsewhere").server, start)


def heal(disks) -> None:
    for device in range(disks.count):
        disks.heal(device)


@pytest.mark.parametrize("code", SICKNESSES)
@pytest.mark.parametrize("case", CASES)
def test_features_keep_their_promises_beside_a_sick_disk(disks, nodes, story, case, code):
    tell(story, CASES[case], SickDisk(disks, nodes, code))


@pytest.mark.parametrize("code", SICKNESSES)
def test_a_backup_that_is_made_beside_a_sick_disk_restores(disks, nodes, story, code):
    tell(story, ("policy", "versions", "lock", "encryption"), SickDisk(disks, nodes, code), RemoteBackup())


@pytest.mark.parametrize("code", SICKNESSES)
def test_a_pool_at_85_percent_takes_writes_beside_a_sick_disk_and_spreads_them_afterwards(disks, nodes, code):
    nodes[1].keep_key()
    objects = Objects(nodes[0]).put("before")
    for mount in disks.mounts:
        usage = shutil.disk_usage(mount)
        with open(mount / "ballast", "wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, usage.free - usage.total * 15 // 100)
    wait_for("the pool is that full", lambda: all(row["available_bytes"] < 300 * MIB for row in nodes[0].disks()), pause=0.3)
    sickness = SickDisk(disks, nodes, code)
    sickness.between_writes()
    for batch in range(20):
        objects.put(f"beside/{batch}")
    objects.check(nodes[1])
    sickness.check()
    heal(disks)
    nodes[0].api.resolved(code)
    nodes[0].wait_whole()
    wait_for("a may stop", lambda: nodes[1].command("safe-to-remove", "node", "a").returncode == 0, pause=0.5)
    nodes[0].kill()
    objects.check(nodes[1])
