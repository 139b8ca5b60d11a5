"""The rows of `make compare-sick` in which nothing is sick, but links or processors are too small for the load.

tests/faults/busy_cases.py has the cases. This file measures one of them in one store.
"""

import contextlib
import pathlib
import statistics
import sys

from sick_stores import Bixi, Minio
from tables import number

from busy_cases import CASES, LIGHT, Watch, add_guest_and_mount
from busy_hardware import BusyHardware
from busy_load import LARGE, SMALL, BusyLoad, content
from harness import wait_for
from mounts import Tree
from steady_load import MIB

# As in MinIO, so that both stores need the same bytes on each link.
REDUNDANCY = "ec:4+2"
RATES = {"PUT MiB/s": ("PUT", LARGE), "GET MiB/s": ("GET", LARGE)}
WAITS = {"GET 4K": ("GET", SMALL), "volume 32K": ("volume write", LIGHT["size"]), "file 32K": ("file write", LIGHT["size"])}
BUSY_HEAD = ["limit", "store", *RATES, "useful", "sent ÷ needed", *WAITS, "failed", "verdicts", "elections", "co-located"]


def median_and_longest_ms(times_s: list[float]) -> str:
    return f"{number(statistics.median(times_s) * 1000)} / {number(times_s[-1] * 1000)}" if times_s else ""


def takes_writes(load: BusyLoad) -> bool:
    """A new MinIO calls itself healthy a moment before each of its servers can write."""
    return all(s3.exchange("PUT", f"/{s3.bucket}/first", content("first", MIB))[0].status == 200 for s3 in load.s3.values())


def measure_busy(title: str, name: str, folder: pathlib.Path, seconds: float) -> list[str]:
    case = CASES[name]
    with contextlib.ExitStack() as stack:
        hardware = stack.enter_context(BusyHardware(folder, case.round_trip_ms))
        store = Bixi(hardware, stack, REDUNDANCY) if title == "Bixi" else Minio(hardware, stack)
        net, gateway, accesses = hardware.net, store.entry, store.accesses()
        load, watch = BusyLoad(net, accesses, REDUNDANCY), None
        wait_for("every server takes writes", lambda: takes_writes(load), pause=0.5)
        case.add_s3(load, gateway)
        if isinstance(store, Bixi):
            add_guest_and_mount(load, store.nodes[gateway], stack.enter_context(Tree(store.nodes[gateway])))
            watch = Watch(net, [store.nodes[one] for one in (store.leader, gateway, store.follower)])
        case.limit(hardware, gateway, {one: store.process(one).pid for one in accesses})
        with watch or contextlib.nullcontext():
            before = net.sent_bytes(gateway)
            load.run(seconds)
            sent = net.sent_bytes(gateway) - before
    if errors := load.errors():
        print(f"the first failure: {errors[0]}", file=sys.stderr)
    return [
        name,
        title,
        *(number(len(load.times_s(kind, size)) * size / MIB / (load.ended - load.began)) for kind, size in RATES.values()),
        number(load.useful_share(case.limited(gateway))) if case.limits_links else "",
        number(load.sent_for_a_needed_byte(gateway, sent)) if load.times_s("PUT", LARGE) else "",
        *(median_and_longest_ms(load.times_s(kind, size)) for kind, size in WAITS.values()),
        str(len(errors)),
        *(map(str, (len(watch.verdicts), watch.elections(), watch.co_located_max)) if watch else [""] * 3),
    ]
