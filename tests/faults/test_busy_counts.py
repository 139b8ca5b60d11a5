"""What a full link costs three machines, in counts. `make counts` prints them, and fails above a budget.

docs/decisions/commits.md explains them. Each count of bytes is without the idle cluster's, and the lowest of three tries.
"""

import concurrent.futures
import time
from typing import NamedTuple

import pytest

import networks
from busy_cases import UPLOADS
from busy_hardware import BusyHardware
from busy_load import SMALL, BusyLoad, content
from counters import assert_within
from hardware import by_role
from steady_load import MIB

pytestmark = [
    pytest.mark.long,
    pytest.mark.alone,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(networks.lacking()), reason=networks.lacking()),
]

BUDGETS = {
    "full link: bytes sent for a needed byte": 1.3,
    "full link: failed uploads": 0,
    "full link: MiB sent while a small GET waits": 4,
}
TRIES, IDLE_S, GET_PAUSE_S = 3, 3, 0.1


class Try(NamedTuple):
    sent_for_a_needed_byte: float
    failures: list
    # During the GET that waited longest, in bytes.
    sent_beside_a_get: float


class Meter:
    """Counts what a machine sends beyond what it sent when it was idle."""

    def __init__(self, net, machine: str):
        self.net, self.machine, self.idle_bytes_per_s = net, machine, 0.0
        self.idle_bytes_per_s = self.sent_during(lambda: time.sleep(IDLE_S)) / IDLE_S

    def sent_during(self, work) -> float:
        before, began = self.net.sent_bytes(self.machine), time.monotonic()
        work()
        return self.net.sent_bytes(self.machine) - before - self.idle_bytes_per_s * (time.monotonic() - began)


def upload_beside_small_gets(load: BusyLoad, meter: Meter) -> Try:
    def get() -> None:
        with load.net.inside(meter.machine):
            assert load.s3[meter.machine].send("GET", "small") == content("small", SMALL)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        uploads, beside_gets = pool.submit(meter.sent_during, load.run), []
        while concurrent.futures.wait([uploads], GET_PAUSE_S).not_done:
            beside_gets.append(meter.sent_during(get))
    return Try(load.sent_for_a_needed_byte(meter.machine, uploads.result()), load.errors(), max(beside_gets))


def try_new_cluster(folder) -> Try:
    """A used one may have made the gateway its leader, whose GETs cross no link."""
    with BusyHardware(folder) as hardware, hardware.cluster("ec:4+2") as nodes:
        gateway = by_role(nodes)[1].name
        load = BusyLoad(hardware.net, {node.name: node.access for node in nodes}, "ec:4+2")
        load.put(gateway, "small", SMALL)
        load.add_uploads(gateway, UPLOADS)
        hardware.limit_links(gateway)
        return upload_beside_small_gets(load, Meter(hardware.net, gateway))


def test_ten_uploads_and_small_gets_on_a_full_link(tmp_path):
    tries = [try_new_cluster(tmp_path / str(number)) for number in range(TRIES)]
    print("", *(one.failures[0] for one in tries if one.failures), sep="\n")
    counts = {
        "bytes sent for a needed byte": min(one.sent_for_a_needed_byte for one in tries),
        "failed uploads": sum(len(one.failures) for one in tries),
        "MiB sent while a small GET waits": min(one.sent_beside_a_get for one in tries) / MIB,
    }
    assert_within(BUDGETS, {f"full link: {name}": count for name, count in counts.items()})
