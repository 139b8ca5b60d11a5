"""Measures S3 in turns: Bixi, other builds of it, the stores on PATH and the machine's limit. Prints tables of medians.

Each store runs as three nodes with erasure coding and as one process, and `bixi bench s3` is the client of all. Machines vary
within a minute, so all stores are up together and take turns at each row, and only figures of one run can be compared.
"""

import argparse
import collections
import contextlib
import dataclasses
import functools
import json
import re
import shlex
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

import device
import stores
from device import KIB, MIB
from stores import Shape, Store
from tables import number, publish

BIXI, MINIO, LIMIT = "Bixi", "MinIO", "limit"
THREE, ONE = "three nodes", "one process"
SAFEGUARDS = ("--versioning", "--encrypt")


@dataclasses.dataclass(frozen=True)
class Workload:
    title: str
    op: str
    size: int
    concurrency: int
    flags: tuple[str, ...] = ()
    # Runs this many times as long as the others.
    length: int = 1
    # For reads that no cache serves: how many objects are read once each.
    cold_objects: int = 0

    def is_striped(self, setup: str) -> bool:
        """Whether its store has six directories with 4+2. Otherwise Bixi keeps three copies."""
        return setup == THREE or self.op == "multipart"


GET_ONE = Workload("GET 4K, 1 at once", "get", 4 * KIB, 1)
GET = Workload("GET 4K, 16 at once", "get", 4 * KIB, 16)
GET_ENCRYPTED = Workload("GET 4K, 16 at once, versioning and SSE-S3", "get", 4 * KIB, 16, SAFEGUARDS)
GET_COLD = Workload("GET 4K, 16 at once, not cached", "get", 4 * KIB, 16, cold_objects=4000)
GET_COLD_LARGE = Workload("GET 1M, 8 at once, not cached", "get", MIB, 8, cold_objects=500)
PUT_ONE = Workload("PUT 4K, 1 at once", "put", 4 * KIB, 1)
PUT = Workload("PUT 4K, 16 at once", "put", 4 * KIB, 16)
PUT_ENCRYPTED = Workload("PUT 4K, 16 at once, versioning and SSE-S3", "put", 4 * KIB, 16, SAFEGUARDS)
# Long enough for the metadata's flushes and compactions to show in what the device writes.
PUT_LONG = Workload("PUT 4K, 16 at once, five times as long", "put", 4 * KIB, 16, length=5)
PUT_LARGE = Workload("PUT 1M, 8 at once", "put", MIB, 8)
MULTIPART = Workload("multipart 32M in parts of 8M, 8 at once, 4+2", "multipart", 32 * MIB, 8)
# Each series has stores of its own, so that large writes do not add up on the disk. Rows of one group take turns,
# since they are compared. Reads come first, so that they do not meet the background work that writes cause.
SERIES = [
    [
        [GET_ONE],
        [GET, GET_ENCRYPTED],
        [Workload("GET 1M, 8 at once", "get", MIB, 8)],
        [Workload("LIST 1,000 keys, 4 at once", "list", 0, 4)],
        [GET_COLD],
        [GET_COLD_LARGE],
        [PUT_ONE],
        [PUT, PUT_ENCRYPTED],
        [PUT_LONG],
    ],
    [[Workload("PUT 64K, 16 at once", "put", 64 * KIB, 16)]],
    [[PUT_LARGE]],
    [[Workload("PUT 64M, 1 at once", "put", 64 * MIB, 1)]],
    [[MULTIPART]],
    [[Workload("GET 64M, 2 at once", "get", 64 * MIB, 2)]],
]
WORKLOADS = [workload for series in SERIES for group in series for workload in group]


@dataclasses.dataclass(frozen=True)
class Figure:
    """Of one run. The costs are for each request."""

    rate: float
    server_us: float = 0
    written_bytes: float = 0


class Results:
    """The figures of all rounds, by table, row and column."""

    def __init__(self) -> None:
        self.runs: dict[tuple[str, Workload, str], list[Figure]] = collections.defaultdict(list)

    def median(self, setup: str, workload: Workload, column: str) -> Figure:
        """Raises KeyError for what was not measured."""
        runs = dict(self.runs)[setup, workload, column]
        return Figure(*map(statistics.median, zip(*map(dataclasses.astuple, runs), strict=True)))

    def rate(self, setup: str, workload: Workload, column: str = BIXI) -> float:
        return self.median(setup, workload, column).rate


def bench(store: Store, workload: Workload, *flags: str) -> tuple[Figure, Any]:
    """The figure of one run of the client, and its report."""
    store.choose_entry()
    load = [f"--op={workload.op}", f"--size={workload.size}", f"--concurrency={workload.concurrency}"]
    command = [store.client, "bench", "s3", *load, *flags, *store.flags, "--keep", "--output=json"]
    samples = []
    with subprocess.Popen(command, stdout=subprocess.PIPE) as client:
        while client.poll() is None:
            time.sleep(0.02)
            samples.append((time.monotonic(), store.processor_seconds(), device.counters(store.folder).written_bytes))
        report = json.loads(client.communicate()[0] or "null")
    if report is None or report["errors"]:
        sys.exit(f"{shlex.join(command)} failed: {report}")
    # The client prepares first and measures last.
    # The report's rates have one decimal.
    rate = report["mib_per_sec"] * MIB / workload.size if workload.size > MIB else report["requests_per_sec"]
    # The client had ended by the last sample.
    last = samples[-2]
    first = max(sample for sample in samples if sample[0] <= last[0] - 0.9 * report["requests"] / rate)
    requests = (last[0] - first[0]) * rate
    return Figure(rate, (last[1] - first[1]) / requests * 1e6, (last[2] - first[2]) / requests), report


class Turns:
    """The runs of one store at one row. Reads share a bucket, which the first run fills."""

    def __init__(self, store: Store, workload: Workload, seconds: int) -> None:
        self.store, self.workload = store, workload
        self.flags = [*workload.flags, f"--secs={seconds * workload.length}"]
        if workload.op in ("get", "list"):
            objects = ["--cold", f"--objects={workload.cold_objects}"] if workload.cold_objects else []
            _, filled = bench(store, workload, *workload.flags, *objects, "--secs=1")
            self.flags = [*objects, f"--reuse={filled['bucket']}", f"--secs={60 if objects else seconds}"]

    def take(self, all_stores: list[Store]) -> tuple[Figure, Any]:
        if self.workload.cold_objects:
            self.store.restart_without_caches()
        stores.wait_until_quiet(all_stores)
        return bench(self.store, self.workload, *self.flags)


def limit(setup: str, workload: Workload, report: Any, args: argparse.Namespace) -> Figure:
    """fio with as many durable copies or shards; for cached reads, a server on loopback that does nothing."""
    size, depth = min(workload.size, MIB), workload.concurrency
    if workload.cold_objects:
        return Figure(device.reads(args.parent, size, depth, args.seconds) / size)
    if workload.op in ("get", "list"):
        return Figure(report["limit"]["loopback_http_per_sec"])
    # One large body is several writes at once.
    depth = max(depth, min(workload.size // MIB, 4))
    if workload.is_striped(setup) and workload.size >= MIB:
        return Figure(device.durable_writes(args.parent, 6, size // 4, depth, args.seconds) / 1.5 / workload.size)
    return Figure(device.durable_writes(args.parent, 3, size, depth, args.seconds) / 3 / workload.size)


Start = Callable[[], contextlib.AbstractContextManager[Store]]


def columns(setup: str, is_striped: bool, args: argparse.Namespace) -> dict[str, Start]:
    """How each store of a table is started."""
    shape = Shape(3, 2) if setup == THREE else Shape(1, 6 if is_striped else 3)
    builds = [(BIXI, shlex.quote(args.program)), *args.beside]
    starts: dict[str, Start] = {
        name: functools.partial(stores.bixi, line, shape, args.program, args.parent) for name, line in builds
    }
    if shutil.which("minio"):
        # It keeps no copies, so it gets 2+2 instead.
        starts[MINIO] = functools.partial(stores.minio, shape if is_striped else Shape(1, 4), 2, args.program, args.parent)
    if shutil.which("weed") and not is_striped:
        starts["SeaweedFS, one copy, no flush"] = functools.partial(stores.seaweedfs, args.program, args.parent)
    return starts


def run_series(results: Results, setups: list[str], series: list[list[Workload]], args: argparse.Namespace) -> None:
    with contextlib.ExitStack() as stack:
        running = {
            (setup, name): stack.enter_context(start())
            for setup in setups
            for name, start in columns(setup, series[0][0].is_striped(setup), args).items()
        }
        for group in series:
            run_group(results, running, group, args)


def run_group(results: Results, running: dict[tuple[str, str], Store], group: list[Workload], args: argparse.Namespace) -> None:
    turns = {
        (setup, workload, name): Turns(store, workload, args.seconds)
        for (setup, name), store in running.items()
        for workload in group
        # SeaweedFS is started without a key service.
        if not (workload.flags and name.startswith("SeaweedFS"))
    }
    for turn in range(args.rounds):
        for setup, workload, name in list(turns)[:: -1 if turn % 2 else 1]:
            figure, report = turns[setup, workload, name].take(list(running.values()))
            results.runs[setup, workload, name].append(figure)
            print(f"{workload.title}; {setup}, {name}: {number(figure.rate)}", file=sys.stderr)
        stores.wait_until_quiet(list(running.values()))
        # The rows of a group differ only in the settings of their buckets.
        for setup in dict.fromkeys(setup for setup, _ in running):
            figure = limit(setup, group[0], report, args)
            for workload in group:
                results.runs[setup, workload, LIMIT].append(figure)


def publish_rates(results: Results, setup: str, args: argparse.Namespace) -> None:
    names = list(dict.fromkeys(name for one, _, name in results.runs if one == setup and name != LIMIT))

    def cell(workload: Workload, name: str) -> str:
        if (setup, workload, name) not in results.runs:
            return ""
        figure = results.median(setup, workload, name)
        return f"{number(figure.rate)} ({figure.server_us:,.0f})"

    measured = [workload for workload in WORKLOADS if (setup, workload, LIMIT) in results.runs]
    rows = [[one.title, *(cell(one, name) for name in names), number(results.rate(setup, one, LIMIT))] for one in measured]
    head = [f"{setup}: requests a second (servers' µs each)", *names, LIMIT]
    publish(f"make compare, {setup}", head, rows, args.write, [name for name, _ in args.beside])


def publish_write_amplification(results: Results, writes: bool) -> None:
    if (ONE, PUT_LONG, BIXI) not in results.runs:
        return
    ratio = results.median(ONE, PUT_LONG, BIXI).written_bytes / PUT_LONG.size
    head = [f"{ONE}: bytes that the device writes for each byte of an object", BIXI]
    publish("make compare, write amplification", head, [[PUT_LONG.title, number(ratio) if ratio else "not counted here"]], writes)


def print_worst_ratio(results: Results, build: str) -> None:
    """Shows at a glance whether any row is slower than with another build."""
    measured = [(setup, workload) for setup, workload, name in results.runs if name == build]
    worst = min(results.rate(setup, workload) / results.rate(setup, workload, build) for setup, workload in measured)
    print(f"the worst row against {build}: {number(worst)}")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True, help="the build of bixi to measure; also the client")
    parser.add_argument("--beside", nargs=2, action="append", default=[], metavar=("NAME", "'PROGRAM FLAGS'"))
    parser.add_argument("--processes", type=int, choices=(1, 3), help="by default both")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--only", default="", metavar="REGEX", help="rows to measure")
    parser.add_argument("--in", dest="parent", metavar="DIR", help="where the stores keep their data")
    parser.add_argument("--write", action="store_true", help="replace the tables in docs/reference/performance.md")
    return parser.parse_args()


def main() -> None:
    args, results = arguments(), Results()
    chosen = [workload for workload in WORKLOADS if re.search(args.only, workload.title)]
    if not chosen:
        sys.exit(f"no row matches {args.only}; there are:\n" + "\n".join(workload.title for workload in WORKLOADS))
    stores.isolate()
    setups = [setup for processes, setup in ((3, THREE), (1, ONE)) if args.processes in (None, processes)]
    for series in SERIES:
        groups = [[workload for workload in group if workload in chosen] for group in series]
        if any(groups):
            run_series(results, setups, list(filter(None, groups)), args)
    for setup in setups:
        publish_rates(results, setup, args)
    publish_write_amplification(results, args.write)
    for build, _ in args.beside:
        print_worst_ratio(results, build)


if __name__ == "__main__":
    main()
