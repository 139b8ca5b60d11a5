"""Measures volumes in turns: Bixi, other builds of it, Ceph's RBD if it is installed, and the disk. Prints medians.

Each runs as three nodes with two disks each and 4+2, or with `--one-process` on three disks with three copies. fio is the client
of all, through NBD or librbd. Each round of writes gets a new store. Reads are of two volumes: one
was written in order, the other was then overwritten at random and has had a minute in which the server may defragment
it. Both are larger than the read cache.
"""

import argparse
import collections
import contextlib
import dataclasses
import functools
import itertools
import os
import shlex
import statistics
import subprocess
import sys
import time
from collections.abc import Callable

import ceph
import device
import stores
from device import KIB, MIB
from tables import number, publish

VOLUME_BYTES = 512 * MIB
SCATTER_SECONDS, IDLE_SECONDS = 10, 60


@dataclasses.dataclass(frozen=True)
class Workload:
    title: str
    volume: str
    pattern: str
    size: int
    depth: int


FILL = Workload("first fill, 1M in order, 8 at once", "fresh", "write", MIB, 8)
SCATTER = Workload("write 4K, 32 at once", "scattered", "randwrite", 4 * KIB, 32)
READS = [
    Workload("read 1M in order, 8 at once", "fresh", "read", MIB, 8),
    Workload("the same after random writes", "scattered", "read", MIB, 8),
    Workload("read 4K, 1 at once", "fresh", "randread", 4 * KIB, 1),
    Workload("read 4K, 32 at once", "fresh", "randread", 4 * KIB, 32),
]
WRITES = [
    Workload("write 4K, 1 at once", "fresh", "randwrite", 4 * KIB, 1),
    dataclasses.replace(SCATTER, volume="fresh"),
    Workload("write 1M in order, 8 at once", "fresh", "write", MIB, 8),
]


@dataclasses.dataclass
class Service:
    """A column of the table."""

    name: str
    store: stores.Store
    create: Callable[[str], object]
    # The options with which fio reaches a volume.
    engine: Callable[[str], list[str]]

    def fill(self, volume: str) -> float:
        """Creates a volume and writes it once. Requests a second."""
        self.create(volume)
        return self.run(dataclasses.replace(FILL, volume=volume))

    def measure(self, workload: Workload, seconds: int) -> float:
        return self.run(workload, f"--runtime={seconds}", "--time_based", "--randrepeat=0", "--norandommap")

    def run(self, workload: Workload, *options: str) -> float:
        load = [f"--rw={workload.pattern}", f"--bs={workload.size}", f"--iodepth={workload.depth}", f"--size={VOLUME_BYTES}"]
        return device.fio(*self.engine(workload.volume), *load, *options) / workload.size


def bixi(name: str, line: str, args: argparse.Namespace, stack: contextlib.ExitStack) -> Service:
    shape = stores.Shape(1, 3) if args.one_process else stores.Shape(3, 2)
    store = stack.enter_context(stores.bixi(line, shape, args.program, args.parent))
    store.choose_entry()
    nbd = store.servers[store.entry].nbd

    def create(volume: str) -> None:
        # Its own command line, since a newer one may ask for more than an older server knows.
        words = [store.servers[0].command[0], "volume", "create", volume, f"--size={VOLUME_BYTES}", *store.admin_flags]
        subprocess.run(words, check=True, capture_output=True)

    return Service(name, store, create, lambda volume: ["--ioengine=nbd", f"--uri=nbd://{nbd}/{volume}"])


def rbd(args: argparse.Namespace, stack: contextlib.ExitStack) -> Service:
    running = stack.enter_context(ceph.ceph(args.parent, is_striped=not args.one_process))
    # librbd finds its settings only through the environment.
    os.environ["CEPH_CONF"] = str(running.conf)
    return Service(
        "Ceph RBD",
        running.store,
        lambda volume: running.create_image(volume, VOLUME_BYTES // MIB),
        lambda volume: ["--ioengine=rbd", f"--pool={ceph.POOL}", f"--rbdname={volume}"],
    )


def limit(workload: Workload, args: argparse.Namespace) -> float:
    """Requests a second that the disk allows. A write has three durable copies, or six shards if it fills a stripe."""
    if "read" in workload.pattern:
        return device.reads(args.parent, workload.size, workload.depth, args.seconds) / workload.size
    if workload.size >= MIB and not args.one_process:
        return device.durable_writes(args.parent, 6, workload.size // 4, workload.depth, args.seconds) / 1.5 / workload.size
    return device.durable_writes(args.parent, 3, workload.size, workload.depth, args.seconds) / 3 / workload.size


Start = Callable[[contextlib.ExitStack], Service]
# The runs, by row and column.
Figures = dict[str, dict[str, list[float]]]


def record(figures: Figures, row: str, column: str, figure: float) -> None:
    figures[row][column].append(figure)
    print(f"{row}; {column}: {number(figure)}", file=sys.stderr)


def measure_writes(figures: Figures, starts: list[Start], args: argparse.Namespace) -> None:
    """Each store runs alone: soon after random writes Bixi defragments, which would slow whoever is next."""
    for turn in range(args.rounds):
        for start in starts[:: -1 if turn % 2 else 1]:
            with contextlib.ExitStack() as stack:
                service = start(stack)
                stores.wait_until_quiet([service.store])
                flushes = device.counters(service.store.folder).flushes
                record(figures, FILL.title, service.name, service.fill("fresh"))
                flushes = device.counters(service.store.folder).flushes - flushes
                if flushes:
                    record(figures, "the same: the device's flushes a MiB", service.name, flushes / (VOLUME_BYTES / MIB))
                stores.wait_until_quiet([service.store])
                for workload in WRITES:
                    record(figures, workload.title, service.name, service.measure(workload, args.seconds))
        for workload in (FILL, *WRITES):
            record(figures, workload.title, "limit", limit(workload, args))


def measure_reads(figures: Figures, starts: list[Start], args: argparse.Namespace) -> None:
    """All stores are up together and take turns at each row."""
    with contextlib.ExitStack() as stack:
        services = [start(stack) for start in starts]
        for service in services:
            service.fill("fresh")
            service.fill("scattered")
            service.measure(SCATTER, SCATTER_SECONDS)
        time.sleep(IDLE_SECONDS)
        for turn, workload in itertools.product(range(args.rounds), READS):
            for service in services[:: -1 if turn % 2 else 1]:
                stores.wait_until_quiet([one.store for one in services])
                record(figures, workload.title, service.name, service.measure(workload, args.seconds))
            record(figures, workload.title, "limit", limit(workload, args))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True, help="the build of bixi to measure")
    parser.add_argument("--beside", nargs=2, action="append", default=[], metavar=("NAME", "'PROGRAM FLAGS'"))
    parser.add_argument("--one-process", action="store_true", help="with three copies, instead of three nodes with 4+2")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--in", dest="parent", metavar="DIR", help="where the stores keep their data")
    parser.add_argument("--write", action="store_true", help="replace the table in docs/reference/performance.md")
    return parser.parse_args()


def main() -> None:
    args = arguments()
    if args.one_process and args.write:
        sys.exit("the manual's table is of three nodes")
    builds = [("Bixi", shlex.quote(args.program)), *args.beside]
    starts: list[Start] = [functools.partial(bixi, name, line, args) for name, line in builds]
    starts += [functools.partial(rbd, args)] if ceph.is_installed() else []
    figures: Figures = collections.defaultdict(lambda: collections.defaultdict(list))
    measure_writes(figures, starts, args)
    measure_reads(figures, starts, args)
    names = list(figures[FILL.title])
    rows = [
        [title, *(number(statistics.median(row[name])) if row[name] else "" for name in names)] for title, row in figures.items()
    ]
    publish("make compare-volumes", ["requests a second", *names], rows, args.write, [name for name, _ in args.beside])


if __name__ == "__main__":
    main()
