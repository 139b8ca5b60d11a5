"""What volumes take on the disk: what was trimmed or overwritten comes back, also without clients and with snapshots.

Sizes are those of the data directory, so what is asserted is what an operator sees."""

import json
import random

import pytest

from harness import noise, wait_for
from nbd import EXTENDED, Nbd
from test_nbd import MIB, Nbdserver, tool

SIZE = 512 * MIB


class Disk:
    """A server of one directory, and a volume on it."""

    def __init__(self, folder):
        self.server = Nbdserver(folder, dirs=1)
        self.server.start()
        self.server.make("v", SIZE)
        self.random = random.Random(5)

    def volume(self, *words) -> dict:
        done = self.server.command("volume", *words, "--output", "json", text=True)
        assert done.returncode == 0, (words, done)
        return json.loads(done.stdout)

    def client(self) -> Nbd:
        client = Nbd(self.server.nbd)
        client.upgrade(EXTENDED)
        client.go("v")
        return client

    def taken(self) -> int:
        """MiB."""
        return int(tool("du", "-sm", "--exclude=meta", "--exclude=.*.tmp", "--exclude=reserve", self.server.folder).split()[0])


@pytest.fixture
def disk(tmp_path):
    disk = Disk(tmp_path / "server")
    yield disk
    disk.server.kill()


@pytest.mark.long
def test_trimmed_space_comes_back_when_the_client_has_gone(disk):
    empty, client = disk.taken(), disk.client()
    for at in range(0, SIZE, 4 * MIB):
        client.write(at, random.randbytes(4 * MIB))
    for at in range(0, SIZE, 2 * MIB):
        client.trim(at, MIB)
    kept = client.read(MIB, MIB)
    client.disconnect()
    full = disk.taken() - empty
    assert full > 500
    wait_for("it is given up", lambda: disk.volume("status", "v")["attached_by"] is None)
    half = SIZE // MIB // 2

    def is_back() -> bool:
        # A maintenance owner does not count as a client and blocks nothing.
        assert disk.volume("list")["volumes"][0]["attached_by"] is None
        assert disk.volume("detach", "v")["state"] == "detached"
        return disk.taken() - empty < half * 1.125 + 160

    # An eighth may be dead, 80 MiB are kept written for quick appends, and the last slot of a chunk is not full.
    wait_for("half of it comes back", is_back)
    client = disk.client()
    assert client.read(MIB, MIB) == kept and client.read(0, MIB) == bytes(MIB)
    client.disconnect()
    assert disk.server.stop() == 0


@pytest.mark.long
def test_space_is_bounded_when_there_is_always_a_snapshot_of_last_night(disk, tmp_path):
    empty, client = disk.taken(), disk.client()
    for at in range(0, SIZE, 4 * MIB):
        client.write(at, random.randbytes(4 * MIB))
    most, step = 0, 64 << 10
    for night in range(24):
        for _ in range(64 * MIB // step):
            client.write(disk.random.randrange(SIZE // step) * step, random.randbytes(step))
        disk.volume("snapshot", f"v@{night}")
        if night > 1:
            disk.volume("delete", f"v@{night - 2}", "--yes")
        most = max(most, disk.taken() - empty)
    print(f"{SIZE // MIB} MiB of a volume, an eighth written anew each night, two snapshots: {most} MiB at most")
    # What is alive was copied out of old chunks meanwhile, which go with the snapshots that need them. If they did not,
    # the volume would take four times its size, and more each night.
    wait_for("old chunks are emptied", lambda: disk.volume("status", "v")["journal"] < 1.6 * SIZE)
    disk.volume("snapshot", "v@24")
    for night in (22, 23):
        disk.volume("delete", f"v@{night}", "--yes")
    wait_for("what nobody needs comes back", lambda: disk.taken() - empty < 2 * SIZE / MIB)

    # Bytes that were moved meanwhile count as what they are: the same.
    places = disk.random.sample(range(SIZE // step), 200)
    for place in places:
        client.write(place * step, noise(str(place), step))
    disk.volume("snapshot", "v@last")
    file = tmp_path / "change.qcow2"
    moved = disk.volume("export", "v@last", "-o", file, "--since", "24", "--format", "qcow2")["data"]
    assert moved <= 1.1 * len(places) * step
    client.disconnect()
    assert disk.server.stop() == 0
