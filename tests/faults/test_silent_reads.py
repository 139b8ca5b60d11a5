"""A disk answers nothing for seconds while much is read: what waits for it must take neither places nor threads from
the others, or the whole process stands still. Row 13 of the fault table in docs/internals/semantics.md.
"""

import pathlib
import random
import threading
import time

import pytest

from devices import Devices, lacking
from harness import LONG, Server, free_port
from nbd import Nbd

pytestmark = [pytest.mark.alone, pytest.mark.long, pytest.mark.skipif(bool(lacking()), reason=lacking() or "never")]
BLOCK, BLOCKS, DISKS = 4096, 64 << 10, 4
# More than the 2,048 places of the ring are asked of the silent disk meanwhile.
FREEZE = 60.0 if LONG else 25.0
READERS = 24


def content(number: int) -> bytes:
    return (number + 1).to_bytes(8, "little") * (BLOCK // 8)


class Reader(threading.Thread):
    def __init__(self, address: str, seed: int, over: threading.Event):
        super().__init__(daemon=True)
        self.client, self.rng, self.over = Nbd(address).go("disk"), random.Random(seed), over
        self.count, self.slowest, self.error = 0, 0.0, ""

    def run(self):
        try:
            while not self.over.is_set():
                at = self.rng.randrange(BLOCKS)
                began = time.monotonic()
                assert self.client.read(at * BLOCK, BLOCK) == content(at), f"wrong bytes served: block {at}"
                self.slowest = max(self.slowest, time.monotonic() - began)
                self.count += 1
        except Exception as error:  # noqa: BLE001, whatever it is, it is told
            self.error = repr(error)


def test_reads_go_on_however_many_wait_for_a_disk_that_answers_nothing(tmp_path):
    nbd = f"127.0.0.1:{free_port()}"
    with Devices(tmp_path, DISKS, 1024) as devices:
        dirs = [mount / "data" for mount in devices.mounts]
        server = Server(tmp_path / "server", dirs, ("--redundancy", "copies:3", "--nbd-addr", nbd))
        server.start()
        try:
            assert server.command("volume", "create", "disk", "--size", BLOCKS * BLOCK).returncode == 0
            client = Nbd(nbd).go("disk")
            for first in range(0, BLOCKS, 256):
                client.write(first * BLOCK, b"".join(map(content, range(first, first + 256))))
            client.disconnect()
            # Nothing is in memory any more.
            assert server.stop() == 0
            server.start()
            pathlib.Path("/proc/sys/vm/drop_caches").write_text("3")
            over = threading.Event()
            readers = [Reader(nbd, seed, over) for seed in range(READERS)]
            for reader in readers:
                reader.start()
            time.sleep(1)
            healthy = sum(reader.count for reader in readers)
            devices.freeze(DISKS - 1)
            time.sleep(FREEZE)
            frozen = sum(reader.count for reader in readers) - healthy
            over.set()
            for reader in readers:
                reader.join(timeout=30)
            stuck = sum(reader.is_alive() for reader in readers)
            devices.thaw(DISKS - 1)
            slowest = max(reader.slowest for reader in readers)
            print(f"{healthy} reads in the second before, {frozen / FREEZE:.0f} a second then, slowest {slowest:.1f} s")
            assert stuck == 0 and [reader.error for reader in readers if reader.error] == []
            assert frozen > healthy, "reads stand still"
        finally:
            for disk in range(DISKS):
                devices.heal(disk)
            server.kill()
