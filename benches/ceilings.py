"""Measures the ceilings of one group of the metadata, and checks the simulator's prices against them. It needs root.

Three nodes run on this machine with four reactors each, and each has clients of its own. The thread of each replica is held to a
small share of a core, so that the metadata is the bottleneck and not the machine. docs/internals/scale.md explains the figures.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import pathlib
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator

import stores
from stores import Store
from tables import markdown, number
from thread_limit import main_thread_held

NODES, REACTORS = 3, 4
WARM_SECONDS = 3
# Of a core, for each client that sends GETs. They would otherwise fill the machine, and then no ratio counts.
READER_SHARE = 0.08
LOADS = {"get": "GET 4 KiB", "put": "PUT 4 KiB", "create": "create in a tree"}
# Makes empty files in a directory of its own from several threads, until it is killed.
CREATOR = """
import itertools, os, sys, threading
def create(directory):
    os.mkdir(directory)
    for number in itertools.count():
        os.mknod(f"{directory}/{number}")
for thread in range(int(sys.argv[2])):
    threading.Thread(target=create, args=[f"{sys.argv[1]}-{thread}"]).start()
"""


@dataclasses.dataclass
class Reading:
    at: float
    requests: float
    # Of each node's main thread.
    thread_seconds: list[float]
    idle_seconds: float


@dataclasses.dataclass
class Figures:
    rate: float
    leader_us: float
    follower_us: float
    idle_percent: float


def metric(store: Store, name: str) -> float:
    """The sum over all nodes and labels."""
    total = 0.0
    for server in store.servers:
        command = ["curl", "--silent", "--fail", "--noproxy", "*", f"http://{server.admin}/metrics"]
        lines = subprocess.check_output(command, text=True).splitlines()
        total += sum(float(line.split()[-1]) for line in lines if line.partition("{")[0].split()[:1] == [name])
    return total


def read(store: Store, load: str) -> Reading:
    requests = metric(store, "bixi_raft_proposal_duration_seconds_count" if load == "create" else "bixi_s3_requests_total")
    stats = [pathlib.Path(f"/proc/{process.pid}/task/{process.pid}/schedstat").read_text() for process in store.processes]
    idle_ticks = pathlib.Path("/proc/stat").read_text().split()[4:6]
    idle_seconds = sum(map(int, idle_ticks)) / os.sysconf("SC_CLK_TCK")
    return Reading(time.monotonic(), requests, [int(stat.split()[0]) / 1e9 for stat in stats], idle_seconds)


@contextlib.contextmanager
def clients(store: Store, load: str, concurrency: int) -> Iterator[list[int]]:
    """Loads every node. GETs go to one bucket, and creates to one tree. Yields the process ids."""
    pids = []
    with contextlib.ExitStack() as stack:

        def start(command: list[str]) -> None:
            client = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            stack.callback(client.kill)
            pids.append(client.pid)

        bench = [store.client, "bench", "s3", f"--op={load}", f"--concurrency={concurrency}", "--keep"]
        if load == "get":
            filled = json.loads(subprocess.check_output([*bench, *store.flags, "--secs=1", "--output=json"]))
            bench.append(f"--reuse={filled['bucket']}")
        if load == "create":
            subprocess.run([store.client, "bucket", "create", "files", "--kind=tree", *store.flags], check=True, capture_output=True)
        for store.entry in range(NODES):
            if load == "create":
                place = store.folder / f"mount{store.entry}"
                place.mkdir()
                stack.callback(subprocess.call, ["umount", "--lazy", "--quiet", str(place)])
                start([store.client, "mount", "files", str(place), *store.admin_flags])
                store.wait_for("the tree is mounted", place.is_mount)
                start([sys.executable, "-c", CREATOR, str(place / place.name), str(concurrency)])
            else:
                start([*bench, *store.flags, "--secs=600"])
        yield pids


def measure(program: str, load: str, percent: int, args: argparse.Namespace) -> Figures:
    line = f"{shlex.quote(program)} --threads={REACTORS}"
    with stores.bixi(line, stores.Shape(NODES, 2), args.program, args.parent) as store, contextlib.ExitStack() as stack:
        leader = int(store.ask("status")["meta"]["leader"].removeprefix("n"))
        pids = stack.enter_context(clients(store, load, args.concurrency))
        time.sleep(WARM_SECONDS)
        for pid in pids if load == "get" and percent < 100 else []:
            stack.enter_context(main_thread_held(pid, READER_SHARE))
        for process in store.processes if percent < 100 else []:
            stack.enter_context(main_thread_held(process.pid, percent / 100))
        time.sleep(1)
        before = read(store, load)
        time.sleep(args.seconds)
        after = read(store, load)
    requests, seconds = after.requests - before.requests, after.at - before.at
    each_us = [(late - early) / requests * 1e6 for early, late in zip(before.thread_seconds, after.thread_seconds, strict=True)]
    idle_percent = (after.idle_seconds - before.idle_seconds) / seconds / (os.cpu_count() or 1) * 100
    return Figures(requests / seconds, each_us[leader], (sum(each_us) - each_us[leader]) / (NODES - 1), idle_percent)


def simulate(load: str, percent: int, args: argparse.Namespace) -> str:
    shape = [f"--machines={NODES}", f"--cores={REACTORS}", "--disks=2", f"--clients={max(1, args.concurrency // (REACTORS - 1))}"]
    command = [args.simulator, f"--capacity={load}", *shape, f"--replica-percent={percent}", "--counted-ms=500"]
    # The real GETs are bounded by their clients, so the simulator says what the leader would serve alone.
    is_alone = load == "get"
    rate = float(subprocess.check_output([*command, *["--leader-reads"] * is_alone]).split()[0])
    return number(rate) + " by the leader alone" * is_alone


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True, help="the build of bixi to measure")
    parser.add_argument("--simulator", required=True, help="bixi-sim of the same build")
    parser.add_argument("--beside", metavar="PROGRAM", help="another build, which is measured too")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=list(LOADS))
    parser.add_argument("--percent", type=int, nargs="+", default=[4, 10, 100], dest="percents", help="of a core, for each replica's thread")
    parser.add_argument("--concurrency", type=int, default=96, help="requests in flight at each node")
    parser.add_argument("--seconds", type=float, default=6)
    parser.add_argument("--in", dest="parent", metavar="DIR", help="where the nodes keep their data")
    args = parser.parse_args()
    stores.isolate()
    head = ["request", "build", "% of a core", "a second", "simulated", "µs of the leader's thread", "of a follower's", "% idle"]
    rows = []
    for load in args.loads:
        for percent in args.percents:
            for build, program in [("this", args.program), *([("other", args.beside)] if args.beside else [])]:
                found = measure(program, load, percent, args)
                simulated = simulate(load, percent, args) if build == "this" and percent < 100 else ""
                threads = map(number, (found.leader_us, found.follower_us, found.idle_percent))
                rows.append([LOADS[load], build, str(percent), number(found.rate), simulated, *threads])
    print(markdown(head, rows, without=[] if args.beside else ["build"]))


if __name__ == "__main__":
    main()
