"""What a byte costs three machines with `ec:4+2`, in counts. `make counts` prints them, and fails above a budget.

docs/decisions/commits.md explains them. The client runs on a follower's machine. Each count is of all three nodes, without what they do
when idle, and the lowest of three tries.
"""

import concurrent.futures
import contextlib
import pathlib
import time
from typing import NamedTuple

import pytest

import networks
from busy_load import S3, content
from counters import CallCounter, assert_within, device_bytes
from hardware import Hardware, by_role
from harness import wait_for
from machines import FileSystem
from nbd import Nbd
from steady_load import KIB, MIB

pytestmark = [
    pytest.mark.long,
    pytest.mark.alone,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(networks.lacking()), reason=networks.lacking()),
]

BUDGETS = {
    "network bytes for a byte: reads of packed objects": 0.2,
    "network bytes for a byte: reads of a volume in copies": 0.2,
    "network bytes for a byte: large writes to a volume": 1.5,
    "written bytes for a byte: large writes to a volume": 3.7,
    "read bytes for a byte: large writes to a volume": 0.3,
    "socket calls: PUT of 1 MiB": 50,
    "socket calls: GET of 1 MiB": 35,
    "bytes copied or zeroed for a byte: PUT of 1 MiB": 6.8,
    "bytes copied or zeroed for a byte: GET of 1 MiB": 4.4,
    "bytes copied or zeroed for a byte: PUT of 4 KiB": 110,
}
TRIES, IDLE_S = 3, 2
# On average, this part of an object comes from the other two machines.
REMOTE_SHARE = 2 / 3
SMALL_AT_ONCE, LARGE_AT_ONCE = 16, 4


class Cost(NamedTuple):
    network: float
    written: float
    read: float
    socket_calls: float
    copied: float


class LoopDisks:
    def __init__(self, folder: pathlib.Path, count: int, mib: int):
        self.disks = [FileSystem(folder / f"loop{index}", mib) for index in range(count)]
        self.mounts = [disk.path for disk in self.disks]

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            for disk in self.disks:
                stack.enter_context(disk)
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()


class CountedHardware(Hardware):
    def __init__(self, folder: pathlib.Path):
        super().__init__(folder, mib=4096)
        self.counter = CallCounter(folder)

    def new_devices(self, count: int, mib: int) -> LoopDisks:
        return LoopDisks(self.folder, count, mib)

    def wrapper(self, name: str) -> list:
        return [*super().wrapper(name), *self.counter.wrapper]

    def heal(self) -> None:
        """Nothing is ever sick."""

    def spent(self) -> Cost:
        calls = self.counter.calls()
        return Cost(
            network=sum(self.net.sent_bytes(name) for name in self.devices_of),
            written=sum(device_bytes(mount) for mount in self.devices.mounts),
            read=sum(device_bytes(mount, "read") for mount in self.devices.mounts),
            socket_calls=calls.socket_calls,
            copied=calls.copied_bytes + calls.filled_bytes,
        )


class Meter:
    def __init__(self, hardware: CountedHardware, nodes: list):
        self.hardware, self.idle = hardware, Cost(0, 0, 0, 0, 0)
        _, self.node, self.other = by_role(nodes)
        S3(self.node.access).send("PUT", "")

        def idle_cost() -> Cost | None:
            cost = self.cost_of(lambda: time.sleep(IDLE_S), IDLE_S)
            return cost if cost.written < MIB else None

        self.idle = wait_for("the new stores have filled their spare slots with zeros", idle_cost, 120)

    def cost_of(self, work, units: int) -> Cost:
        before, began = self.hardware.spent(), time.monotonic()
        work()
        after, seconds = self.hardware.spent(), time.monotonic() - began
        return Cost(*((end - start - idle * seconds) / units for start, end, idle in zip(before, after, self.idle, strict=True)))

    def on_machine(self, node, clients: int, work) -> None:
        """Calls `work` at once with the number of each client."""

        def run(number: int) -> None:
            with self.hardware.net.inside(node.name):
                work(number)

        with concurrent.futures.ThreadPoolExecutor(clients) as pool:
            list(pool.map(run, range(clients)))

    def put_and_get(self, prefix: str, size: int, count: int, at_once: int) -> tuple[Cost, Cost]:
        """For each object. The other follower reads, so no cache has them."""

        def keys(client: int) -> list:
            return [f"{prefix}-{number}" for number in range(client, count, at_once)]

        def put(client: int) -> None:
            for key in keys(client):
                S3(self.node.access).send("PUT", key, content(key, size))

        def get(client: int) -> None:
            for key in keys(client):
                assert S3(self.other.access).send("GET", key) == content(key, size)

        return self.cost_of(lambda: self.on_machine(self.node, at_once, put), count), self.cost_of(
            lambda: self.on_machine(self.other, at_once, get), count
        )

    def each_mib(self, volume: str, mib: int, work) -> None:
        def run(client: int) -> None:
            device = Nbd(self.node.nbd).go(volume)
            for number in range(client, mib, LARGE_AT_ONCE):
                work(device, number * MIB)
            device.disconnect()

        self.on_machine(self.node, LARGE_AT_ONCE, run)

    def write_volume(self, volume: str, mib: int) -> None:
        self.each_mib(volume, mib, lambda device, offset: device.write(offset, content(str(offset), MIB)))

    def read_volume(self, volume: str, mib: int) -> None:
        def read(device: Nbd, offset: int) -> None:
            assert device.read(offset, MIB) == content(str(offset), MIB)

        self.each_mib(volume, mib, read)

    def wait_until_striped(self) -> None:
        self.node.wait_detached()
        quiet_since = time.monotonic()

        def is_quiet() -> bool:
            nonlocal quiet_since
            if self.node.ask("plan")["moves_total"]:
                quiet_since = time.monotonic()
            return time.monotonic() > quiet_since + 5

        wait_for("no chunk waits to become stripes", is_quiet, 300, pause=0.5)


@pytest.fixture
def meter(tmp_path):
    with CountedHardware(tmp_path) as hardware, hardware.cluster("ec:4+2") as nodes:
        yield Meter(hardware, nodes)


def lowest(costs) -> Cost:
    return Cost(*map(min, zip(*costs, strict=True)))


def test_objects(meter):
    def costs(size: int, count: int, at_once: int) -> list:
        tries = [meter.put_and_get(f"{size}-{number}", size, count, at_once) for number in range(TRIES)]
        return [lowest(one) for one in zip(*tries, strict=True)]

    tiny_put, _ = costs(4 * KIB, 480, SMALL_AT_ONCE)
    _, packed_get = costs(64 * KIB, 240, SMALL_AT_ONCE)
    put, get = costs(MIB, 100, LARGE_AT_ONCE)
    assert put.network > 0.9 * MIB and put.copied > MIB and get.socket_calls > 4, "the counters miss something"
    # A half or a quarter of a chunk's data lies on the reader's machine, by chance. All copies but one are of the bytes that do not.
    get_copied = MIB + (get.copied - MIB) * (REMOTE_SHARE * MIB / get.network)
    counts = {
        "network bytes for a byte: reads of packed objects": packed_get.network / (64 * KIB),
        "socket calls: PUT of 1 MiB": put.socket_calls,
        "socket calls: GET of 1 MiB": get.socket_calls,
        "bytes copied or zeroed for a byte: PUT of 1 MiB": put.copied / MIB,
        "bytes copied or zeroed for a byte: GET of 1 MiB": get_copied / MIB,
        "bytes copied or zeroed for a byte: PUT of 4 KiB": tiny_put.copied / (4 * KIB),
    }
    assert_within(BUDGETS, counts)


def test_reads_of_a_volume_in_copies(meter):
    mib = 128
    meter.node.run("volume", "create", "copies", "--size", mib * MIB, "--redundancy", "copies:3")
    meter.write_volume("copies", mib)
    cost = lowest(meter.cost_of(lambda: meter.read_volume("copies", mib), mib * MIB) for _ in range(TRIES))
    assert_within(BUDGETS, {"network bytes for a byte: reads of a volume in copies": cost.network})


def test_large_writes_to_a_volume_with_their_later_striping(meter):
    mib = 252

    def write(volume: str) -> Cost:
        meter.node.run("volume", "create", volume, "--size", mib * MIB)
        cost = meter.cost_of(lambda: (meter.write_volume(volume, mib), meter.wait_until_striped()), mib * MIB)
        meter.read_volume(volume, mib)
        return cost

    cost = lowest(write(f"large{number}") for number in range(TRIES))
    assert cost.written >= 1.5, "the counters miss something"
    counts = {"network": cost.network, "written": cost.written, "read": cost.read}
    assert_within(BUDGETS, {f"{name} bytes for a byte: large writes to a volume": count for name, count in counts.items()})
