"""Measures volumes beside other builds of Bixi, in turns, and prints a table of medians.

One volume is written in order. The other is then overwritten at random, and read in order after a minute without
writes, in which the server may defragment it. Both are larger than the read cache.
"""

import argparse
import collections
import contextlib
import json
import shlex
import statistics
import subprocess
import time

from compare import bixi, free_port, running

VOLUME_SIZE = "512m"
SCATTER_SECONDS, IDLE_SECONDS = 10, 60
# Title, volume, operation, size and depth. Writes come last, because they scatter the fresh volume.
WORKLOADS = [
    ("read 1M in order, 8 at once", "fresh", "seq-read", "1m", 8),
    ("the same after random writes", "scattered", "seq-read", "1m", 8),
    ("read 4K, 1 at once", "fresh", "read", "4k", 1),
    ("read 4K, 32 at once", "fresh", "read", "4k", 32),
    ("write 4K, 1 at once", "fresh", "write", "4k", 1),
    ("write 4K, 32 at once", "fresh", "write", "4k", 32),
    ("write 1M in order, 8 at once", "fresh", "seq-write", "1m", 8),
]


class Server:
    """A running build with its two volumes."""

    def __init__(self, name: str, line: str, args: argparse.Namespace, stack: contextlib.ExitStack) -> None:
        self.name, self.client, self.nbd = name, args.program, f"127.0.0.1:{free_port()}"
        admin = f"--admin-addr=127.0.0.1:{free_port()}"
        store = bixi(name, f"{line} --nbd-addr={self.nbd}", args.directories, admin)
        _, flags = stack.enter_context(running(store, args.program, args.parent))
        self.flags = [admin, *(flag for flag in flags if flag.startswith("--credentials"))]
        for volume in ("fresh", "scattered"):
            self.create(volume)
        self.measure("scattered", "write", "4k", 32, SCATTER_SECONDS)

    def run(self, *words: str) -> bytes:
        return subprocess.check_output([self.client, *words, *self.flags])

    def create(self, volume: str) -> None:
        """`bench volume` fills the volume that it makes, so that one is kept and renamed."""
        fill = ["--op=seq-read", "--secs=1", "--keep", f"--volume-size={VOLUME_SIZE}", f"--nbd={self.nbd}"]
        self.run("bench", "volume", *fill)
        names = [row["name"] for row in json.loads(self.run("volume", "list", "--output=json"))["volumes"]]
        self.run("volume", "rename", next(name for name in names if name != "fresh"), volume)

    def measure(self, volume: str, op: str, size: str, depth: int, seconds: int) -> float:
        load = [f"--op={op}", f"--size={size}", f"--depth={depth}", f"--secs={seconds}", f"--nbd={self.nbd}"]
        report = self.run("bench", "volume", f"--overwrite={volume}", f"--volume-size={VOLUME_SIZE}", *load, "--output=json")
        return json.loads(report)["steps"][0]["requests_per_sec"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True, help="the build of bixi to measure; also the client")
    parser.add_argument("--beside", nargs=2, action="append", default=[], metavar=("NAME", "'PROGRAM FLAGS'"))
    parser.add_argument("--directories", type=int, default=3, help="3 give copies:3, 6 give ec:4+2")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--in", dest="parent", metavar="DIR", help="where the stores keep their data")
    args = parser.parse_args()
    rates = collections.defaultdict(list)
    with contextlib.ExitStack() as stack:
        servers = [Server(name, line, args, stack) for name, line in [("Bixi", shlex.quote(args.program)), *args.beside]]
        time.sleep(IDLE_SECONDS)
        for group in (WORKLOADS[:4], WORKLOADS[4:]):
            for _ in range(args.rounds):
                for title, *load in group:
                    for server in servers:
                        rates[title, server.name].append(server.measure(*load, args.seconds))
    print(f"| requests a second | {' | '.join(server.name for server in servers)} |\n|{'---|' * (len(servers) + 1)}")
    for title, *_ in WORKLOADS:
        print(f"| {title} | {' | '.join(f'{statistics.median(rates[title, one.name]):,.0f}' for one in servers)} |")


if __name__ == "__main__":
    main()
