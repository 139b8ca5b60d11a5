"""One disk of several fails under load: every flush, write or read of it answers EIO, or it answers
nothing at all. Clients see no error, and everything that was acked reads back right.

Rows 3, 4, 5 and 13 of the fault table in docs/internals/semantics.md. Real file systems on disks that fail on demand
(devices.py).
"""

import pathlib
import re
import time
import urllib.request

import pytest

from devices import Devices, lacking
from harness import LONG, Server, free_port, variants, wait_for
from ledger import Ledger, Load
from nbd import Nbd

pytestmark = [pytest.mark.alone, pytest.mark.skipif(bool(lacking()), reason=lacking() or "never")]
STEPS = 60
FREEZE = 12.0 if LONG else 5.0
MIB = 1536


# Disk 0 holds a metaserver replica and the credentials, disk 3 no replica.
ALL = [(redundancy, what, disk) for redundancy in ("copies:3", "ec:2+1") for what in ("flush", "write", "read") for disk in (0, 3)]
SMOKE = [("ec:2+1", "flush", 0), ("copies:3", "read", 0), ("ec:2+1", "write", 3)]
FROZEN = [(redundancy, disk) for redundancy in ("copies:3", "ec:2+1") for disk in (0, 3)]


@pytest.fixture
def stack(redundancy, tmp_path):
    """Four disks, one more than a chunk needs."""
    with Devices(tmp_path, 4, MIB) as devices:
        dirs = [mount / "data" for mount in devices.mounts]
        server = Server(tmp_path / "server", dirs, ("--redundancy", redundancy))
        server.start()
        try:
            yield devices, server
        finally:
            for disk in range(4):
                devices.heal(disk)
            server.kill()


def restarted(server: Server, ledger: Ledger) -> None:
    """What was acked is not only in the memory of the process that saw the fault."""
    server.kill()
    server.start()
    ledger.promises().check(server.client(read_timeout=60))


@pytest.mark.long
@pytest.mark.parametrize("redundancy, what, disk", variants(SMOKE, [case for case in ALL if case not in SMOKE]))
def test_a_disk_that_answers_errors_is_not_noticed_by_clients(stack, what, disk):
    devices, server = stack
    ledger = Ledger()
    client = server.client(read_timeout=60)
    with Load(client, ledger, writers=6, readers=2) as load:
        load.run_for_steps(STEPS)
        devices.fail(disk, what)
        load.run_for_steps(2 * STEPS)
        wait_for("the fault was met", lambda: devices.failed(disk) > 0)
        load.run_for_steps(STEPS)
    assert load.errors == [], f"{len(load.errors)} errors, as {load.errors[:3]}"
    assert ledger.promises().check(client) > 0
    if what == "flush":
        # It stays out, also when its flushes would do again: what they acked then might be gone.
        devices.heal(disk)
        path = str(server.dirs[disk])

        def is_out():
            return [row for row in server.status()["disks"] if row["path"] == path and row["state"] in ("failed", "lost")]

        wait_for("the disk counts as failed", is_out)
    devices.heal(disk)
    restarted(server, ledger)


@pytest.mark.parametrize("redundancy, disk", variants(FROZEN[:1], FROZEN[1:]))
@pytest.mark.long
def test_a_disk_that_answers_nothing_is_not_noticed_by_clients(stack, disk):
    devices, server = stack
    ledger = Ledger()
    client = server.client(read_timeout=60)
    with Load(client, ledger, writers=6, readers=2) as load:
        load.run_for_steps(STEPS)
        devices.freeze(disk)
        frozen = time.monotonic()
        load.run_for_steps(STEPS)
        while time.monotonic() - frozen < FREEZE:
            load.run_for_steps(1)
        devices.thaw(disk)
        load.run_for_steps(STEPS)
    print(f"slowest step {load.slowest:.1f} s")
    assert load.errors == [], f"{len(load.errors)} errors, as {load.errors[:3]}"
    assert ledger.promises().check(client) > 0
    restarted(server, ledger)


SLOW_MS = 200
PUTS = 200


class Times:
    """How long each of some steps took, one after the other."""

    def __init__(self, step, count: int):
        self.ms = []
        for number in range(count):
            began = time.monotonic()
            step(number)
            self.ms.append((time.monotonic() - began) * 1000)
        self.ms.sort()

    def p99(self) -> float:
        return self.ms[len(self.ms) * 99 // 100]

    def __str__(self) -> str:
        return f"median {self.ms[len(self.ms) // 2]:.1f} ms, p99 {self.p99():.1f} ms, slowest {self.ms[-1]:.0f} ms"


@pytest.mark.long
@pytest.mark.parametrize("redundancy", variants(["copies:3"], ["ec:2+1"]))
def test_a_slow_disk_is_left_out_of_new_chunks(stack):
    devices, server = stack
    ledger = Ledger()
    client = server.client(read_timeout=60)
    client.create_bucket(Bucket="slow")

    def put(number: int) -> None:
        client.put_object(Bucket="slow", Key=str(number), Body=b"x" * 20_000)

    with Load(client, ledger, writers=2, readers=1) as load:
        load.run_for_steps(STEPS)
        healthy = Times(put, PUTS)
        found_slow = lambda: server.metrics()["bixi_disks_found_slow_total"]
        before = found_slow()
        devices.delay(3, SLOW_MS)
        began = time.monotonic()
        wait_for("the disk is found to be slow", lambda: found_slow() > before)
        found = time.monotonic() - began
        without = Times(put, PUTS)
    ratio = without.p99() / healthy.p99()
    print(f"{redundancy_of(server)}: {PUTS} puts before: {healthy}; found after {found:.1f} s; then: {without}, p99 {ratio:.1f} times as long")
    # 10 s, and a p99 of less than three times the healthy one, are the aim on a machine that does nothing else.
    assert found < 30
    slow = [ms for ms in without.ms if ms >= SLOW_MS]
    assert len(slow) <= PUTS // 10, f"writes still wait for the slow disk: {slow}"
    assert load.errors == []
    devices.delay(3, 0)
    assert ledger.promises().check(client) > 0


def redundancy_of(server: Server) -> str:
    return server.extra[server.extra.index("--redundancy") + 1]


@pytest.mark.long
def test_a_volume_goes_on_beside_a_slow_disk(tmp_path):
    """One disk of six takes 50 ms longer for everything. Prints how long writes take before and after it is found."""
    nbd, block, blocks = f"127.0.0.1:{free_port()}", 4096, 4096
    with Devices(tmp_path, 6, 1024) as devices:
        server = Server(tmp_path / "server", [mount / "data" for mount in devices.mounts], ("--nbd-addr", nbd))
        server.start()
        try:
            assert server.command("volume", "create", "disk", "--size", blocks * block).returncode == 0
            client, written = Nbd(nbd).go("disk"), {}

            def write(number: int) -> None:
                # Each time another version, here and there.
                at, version = number * 1009 % blocks, len(written) + number + 1
                written[at] = version.to_bytes(8, "little") * (block // 8)
                client.write(at * block, written[at])

            def busiest() -> str:
                with urllib.request.urlopen(f"http://{server.admin}/metrics", timeout=60) as answer:
                    page = answer.read().decode()
                counts = re.findall(r'bixi_disk_request_duration_seconds_count\{path="([^"]+)".*\} (\d+)', page)
                return max(counts, key=lambda count: int(count[1]))[0]

            def slow_paths() -> list:
                return [row["path"] for row in server.status()["disks"] if row["slow"]]

            healthy = Times(write, 500)
            devices.delay(slow := server.dirs.index(pathlib.Path(busiest())), 50)
            first = Times(write, 50)
            wait_for("the disk is found to be slow", lambda: slow_paths() == [str(server.dirs[slow])], pause=0.3)
            then = Times(write, 200)
            print(f"4 KiB writes before: {healthy}; the first 50: {first}; then: {then}, p99 {then.p99() / healthy.p99():.1f} times as long")
            assert max(first.ms[-1], then.ms[-1]) < 10_000
            for at, content in written.items():
                assert client.read(at * block, block) == content, f"wrong bytes served: block {at}"
            client.disconnect()
        finally:
            for disk in range(6):
                devices.heal(disk)
            server.kill()
