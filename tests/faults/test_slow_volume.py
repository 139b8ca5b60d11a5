"""A disk answers nothing for some seconds and then goes on, while a volume is written, snapshots are taken and
opened: what was acknowledged is there for the next owner, and the owner keeps the volume. Rows 1 and 13 of the fault
table in docs/internals/semantics.md."""

import threading
import time

import pytest

from devices import Devices, lacking
from harness import Server, free_port, noise, wait_for
from nbd import Nbd

pytestmark = [pytest.mark.alone, pytest.mark.long, pytest.mark.skipif(bool(lacking()), reason=lacking() or "never")]
KIB, DISKS = 1 << 10, 4
# A chunk of the journal takes 63 MiB, with the heads of records.
CHUNK = 63 << 20
PIECE = 512 * KIB


class Answer(threading.Thread):
    """A write of its own connection, and how long it took."""

    def __init__(self, address: str, name: str, start: int, data: bytes):
        super().__init__(daemon=True)
        self.client, self.start_at, self.data, self.took = Nbd(address).go(name), start, data, 0.0

    def run(self):
        began = time.monotonic()
        self.client.write(self.start_at, self.data)
        self.took = time.monotonic() - began


def test_a_write_that_outlasts_its_chunk_is_there_for_the_next_owner(tmp_path):
    """A small write still fits into a chunk of the journal, the next one goes to another; a disk of both stands still. The first is
    given up there and written elsewhere, and a snapshot is taken before the second one is through.
    """
    nbd = f"127.0.0.1:{free_port()}"
    with Devices(tmp_path, DISKS, 1536) as devices:
        dirs = [mount / "data" for mount in devices.mounts]
        server = Server(tmp_path / "server", dirs, ("--redundancy", "copies:3", "--nbd-addr", nbd))
        server.start()
        met = 0
        try:
            # A disk that was slow is avoided for a while.
            for disk in range(DISKS):
                name = f"v{disk}"
                assert server.command("volume", "create", name, "--size", "1g").returncode == 0
                client = Nbd(nbd).go(name)
                for number in range(CHUNK // PIECE - 1):
                    client.write(number * PIECE, noise("filling", PIECE))
                small = Answer(nbd, name, 200 * PIECE, noise("small", 4 * KIB))
                large = Answer(nbd, name, 300 * PIECE, noise("large", PIECE))
                devices.freeze(disk)
                small.start()
                time.sleep(1.2)
                large.start()
                time.sleep(1.1)
                taken = threading.Thread(target=lambda: server.command("volume", "snapshot", f"{name}@s"), daemon=True)
                taken.start()
                time.sleep(0.5)
                devices.thaw(disk)
                for waiting in (small, large, taken):
                    waiting.join(timeout=30)
                    assert not waiting.is_alive()
                met += small.took > 1.9 and large.took > 1.0
                for one in (client, small.client, large.client):
                    one.disconnect()
                free = lambda: server.command("volume", "detach", name).returncode == 0
                wait_for("it is given up", free, pause=0.5)
                client = Nbd(nbd).go(name)
                assert client.read(200 * PIECE, 4 * KIB) == small.data
                assert client.read(300 * PIECE, PIECE) == large.data, "an acknowledged write is gone"
                client.disconnect()
            print(f"{met} of {disk + 1} rounds had both writes wait for the disk")
        finally:
            for disk in range(DISKS):
                devices.heal(disk)
            server.kill()


def test_opening_a_fresh_snapshot_does_not_fence_the_owner(tmp_path):
    nbd = f"127.0.0.1:{free_port()}"
    with Devices(tmp_path, 3, 1024) as devices:
        dirs = [mount / "data" for mount in devices.mounts]
        server = Server(tmp_path / "server", dirs, ("--redundancy", "copies:3", "--nbd-addr", nbd))
        server.start()
        try:
            assert server.command("volume", "create", "live", "--size", "64m").returncode == 0
            live = Nbd(nbd).go("live")
            live.write(0, noise("one", PIECE))
            assert server.command("volume", "snapshot", "live@s").returncode == 0
            # Its index cannot be stored meanwhile.
            devices.freeze(0)
            opened = []
            reader = threading.Thread(target=lambda: opened.append(Nbd(nbd, timeout=60).go("live@s")), daemon=True)
            reader.start()
            time.sleep(6)
            devices.thaw(0)
            reader.join(timeout=60)
            assert opened[0].read(0, PIECE) == noise("one", PIECE)
            live.write(0, noise("two", PIECE))
            assert live.read(0, PIECE) == noise("two", PIECE) and opened[0].read(0, PIECE) == noise("one", PIECE)
            assert "belongs to" not in server.log.read_text()
        finally:
            devices.heal(0)
            server.kill()
