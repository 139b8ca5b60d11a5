"""Measures a pair of sites on this machine, over a link with a round trip of 50 ms, and prints ratios.

Both sites, the link and the load share the machine's cores. Each figure starts fresh servers.
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import os
import pathlib
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from device import KIB, MIB
from stores import Shape, bixi, free_port

ONE_WAY_SECONDS, INTERVAL_SECONDS = 0.025, 2
VOLUME_SIZE = "256m"
Row = tuple[str, float]


class Link:
    """Carries connections to a port with a delay, and counts their bytes."""

    def __init__(self, target_port: int, stack: contextlib.ExitStack) -> None:
        self.target_port, self.port, self.bytes = target_port, free_port(), 0
        loop = asyncio.new_event_loop()
        server = loop.run_until_complete(asyncio.start_server(self.connect, "127.0.0.1", self.port, limit=MIB))
        threading.Thread(target=loop.run_forever, daemon=True).start()
        stack.callback(loop.call_soon_threadsafe, server.close)

    async def connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.target_port, limit=MIB)
            with contextlib.closing(far_writer):
                await asyncio.gather(self.carry(reader, far_writer), self.carry(far_reader, writer))

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        pieces: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(256)

        async def deliver() -> None:
            while (late := await pieces.get())[1]:
                await asyncio.sleep(late[0] - time.monotonic())
                writer.write(late[1])
                await writer.drain()
            writer.close()

        async def take() -> None:
            while piece := await reader.read(MIB):
                self.bytes += len(piece)
                await pieces.put((time.monotonic() + ONE_WAY_SECONDS, piece))
            await pieces.put((0, b""))

        await asyncio.gather(take(), deliver())


class Site:
    """A running server behind a link."""

    def __init__(self, args: argparse.Namespace, stack: contextlib.ExitStack) -> None:
        self.args, self.link = args, Link(free_port(), stack)
        ports = f"--site-addr=127.0.0.1:{self.link.target_port} --site-public-addr=127.0.0.1:{self.link.port}"
        store = stack.enter_context(bixi(f"{args.program} {ports}", Shape(1, 1), args.program, args.parent))
        self.s3_port, self.credentials = int(store.servers[0].s3.rsplit(":", 1)[1]), store.credentials
        self.nbd = store.servers[0].nbd
        self.flags = [*store.admin_flags, "--timeout=600", "--output=json"]

    def run(self, *words: str) -> Any:
        done = subprocess.run([self.args.program, *words, *self.flags], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise SystemExit(f"bixi {' '.join(words)[:100]}: {done.stderr}")
        return json.loads(done.stdout or "null")

    def follow(self, primary: "Site", *flags: str) -> None:
        self.run("site", "pair", primary.run("site", "token")["token"], *flags)
        self.catch_up(primary)

    def catch_up(self, primary: "Site") -> None:
        called_ms, count = time.time() * 1000, len(primary.run("site", "status")["datasets"])
        while True:
            status = self.run("site", "status")
            if len(status["datasets"]) == count and status["lag_ms"] is not None and status["now_ms"] - status["lag_ms"] > called_ms:
                return
            time.sleep(0.1)

    def upload(self, bucket: str, count: int, size: int) -> None:
        with tempfile.TemporaryDirectory(dir=self.args.parent) as folder:
            for _ in range(count):
                pathlib.Path(folder, os.urandom(8).hex()).write_bytes(os.urandom(size))
            self.run("object", "cp", "-r", folder, f"s3://{bucket}/")

    def buckets(self) -> list[str]:
        return [row["name"] for row in self.run("bucket", "list")["buckets"]]

    def make_volume(self) -> None:
        self.run("volume", "create", "disk", f"--size={VOLUME_SIZE}")

    def write_volume(self, seconds: int) -> float:
        load = ["--op=write", "--depth=32", f"--secs={seconds}", f"--nbd={self.nbd}", f"--volume-size={VOLUME_SIZE}"]
        return float(self.run("bench", "volume", "--overwrite=disk", *load)["steps"][0]["requests_per_sec"])

    def put(self, seconds: int) -> float:
        return float(self.run("bench", "s3", "--op=put", f"--secs={seconds}", "--keep")["requests_per_sec"])


@contextlib.contextmanager
def sites(args: argparse.Namespace, count: int = 2) -> Iterator[list[Site]]:
    with contextlib.ExitStack() as stack:
        yield [Site(args, stack) for _ in range(count)]


@contextlib.contextmanager
def repeating(seconds: float, work: Callable[[], object]) -> Iterator[None]:
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(seconds):
            work()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def timed(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def rate(args: argparse.Namespace, kind: str, has_snapshots: bool) -> float:
    """The two newest snapshots stay, as at a primary. A standby would take these cores too, so there is none."""
    with sites(args, 1) as (site,):
        site.make_volume()
        numbers = itertools.count()

        def snapshot() -> None:
            name, number = "disk" if kind == "volume" else site.buckets()[0], next(numbers)
            site.run(kind, "snapshot", f"{name}@s{number}")
            if number >= 2:
                site.run(kind, "delete", f"{name}@s{number - 2}", *(["--yes"] if kind == "volume" else []))

        with repeating(INTERVAL_SECONDS, snapshot if has_snapshots else site.buckets):
            return site.write_volume(args.seconds) if kind == "volume" else site.put(args.seconds)


def snapshot_cost(args: argparse.Namespace) -> Iterator[Row]:
    for kind, title in (("bucket", "4 KiB PUTs"), ("volume", "4 KiB volume writes")):
        ratios = [rate(args, kind, True) / rate(args, kind, False) for _ in range(args.rounds)]
        yield f"{title} with a snapshot every 2 s, against none", statistics.median(ratios)


def lag(args: argparse.Namespace) -> Iterator[Row]:
    with sites(args) as (east, west):
        east.make_volume()
        east.run("volume", "qos", "disk", f"--iops={int(east.write_volume(3) / 4)}", "--burst=1")
        west.follow(east)

        def high_lag() -> float:
            lags_ms: list[int] = []
            with repeating(0.1, lambda: lags_ms.append(west.run("site", "status")["lag_ms"])):
                east.write_volume(3 * args.seconds)
            return statistics.quantiles(lags_ms, n=100, method="inclusive")[98] / 1000

        plain = high_lag()
        yield "lag in intervals at a quarter of a volume's highest write rate, 99th percentile", plain / INTERVAL_SECONDS
        west.run("site", "drill", "start")
        yield "the same during a drill, against none", high_lag() / plain


def diff_time(args: argparse.Namespace) -> Iterator[Row]:
    def seconds(rows: int) -> float:
        with sites(args, 1) as (site,):
            site.run("bench", "s3", "--op=list", f"--objects={rows}", "--size=1", "--concurrency=64", "--secs=1", "--keep")
            (bucket,) = site.buckets()
            site.run("bucket", "snapshot", f"{bucket}@one")
            site.upload(bucket, 100, 10)
            site.run("bucket", "snapshot", f"{bucket}@two")
            return statistics.median(timed(lambda: site.run("bucket", "diff", f"{bucket}@one", "@two")) for _ in range(9))

    yield f"time of a diff of 100 changes: {args.rows:,} rows against 10,000", seconds(args.rows) / seconds(10_000)


def link_bytes(args: argparse.Namespace) -> Iterator[Row]:
    count, size = 500, 64 * KIB
    with sites(args) as (east, west):
        east.run("bucket", "create", "data")
        east.upload("data", 2 * count, size)
        west.follow(east)

        def ratio(primary: Site, standby: Site, between: Callable[[], object]) -> float:
            before = east.link.bytes + west.link.bytes
            primary.upload("data", count, size)
            between()
            standby.catch_up(primary)
            return (east.link.bytes + west.link.bytes - before - count * KIB) / (count * size)

        yield "bytes on the link, less 1 KiB a row, against bytes changed", ratio(east, west, lambda: None)
        west.run("site", "failover", "--force", "--yes")
        yield "the same in a failback", ratio(west, east, lambda: east.run("site", "rejoin"))


def copy_seconds(east: Site, west: Site, *flags: str) -> float:
    token = east.run("site", "token")["token"]

    def copy() -> None:
        west.run("site", "pair", token, *flags)
        while all(row["name"] != "data" or row["lag_ms"] is None for row in west.run("site", "status")["datasets"]):
            # Each look starts a program, on the same cores.
            time.sleep(0.2)

    return timed(copy)


def rclone_seconds(east: Site, west: Site) -> float:
    """rclone runs at the standby, with its default settings and without TLS."""
    environment = {"PATH": os.environ["PATH"], "RCLONE_CONFIG": os.devnull}
    with contextlib.ExitStack() as stack:
        for name, site, port in (("EAST", east, Link(east.s3_port, stack).port), ("WEST", west, west.s3_port)):
            keys = dict(line.split("=", 1) for line in site.credentials.read_text().splitlines() if "_key=" in line)
            remote = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": f"http://127.0.0.1:{port}"}
            remote |= {"ACCESS_KEY_ID": keys["access_key"], "SECRET_ACCESS_KEY": keys["secret_key"]}
            environment |= {f"RCLONE_CONFIG_{name}_{key}": value for key, value in remote.items()}
        return timed(lambda: subprocess.run(["rclone", "sync", "-q", "east:data", "west:other"], env=environment, check=True))


def first_copy(args: argparse.Namespace) -> Iterator[Row]:
    for count, size, title in ((1000, 4 * KIB, "4 KiB"), (16, 64 * MIB, "64 MiB")):
        with sites(args) as (east, west):
            east.run("bucket", "create", "data")
            east.upload("data", count, size)
            ratio = rclone_seconds(east, west) / copy_seconds(east, west)
        yield f"speed of the first copy against `rclone sync`, objects of {title}", ratio


def bandwidth(args: argparse.Namespace) -> Iterator[Row]:
    with sites(args) as (east, west):
        east.run("bucket", "create", "data")
        east.upload("data", 64, 4 * MIB)
        yield "rate under `--bandwidth 10M`", 256 / copy_seconds(east, west, "--bandwidth=10M") / 10


def pauses(args: argparse.Namespace) -> Iterator[Row]:
    def seconds(count: int) -> tuple[float, float]:
        with sites(args) as (east, west):
            east.run("bench", "s3", "--op=list", f"--objects={count}", "--size=16k", "--secs=1", "--keep")
            west.follow(east)
            switchovers = []
            for primary, standby in [(east, west), (west, east)] * 2:
                standby.catch_up(primary)
                switchovers.append(timed(lambda: standby.run("site", "switchover")))  # noqa: B023
            west.catch_up(east)
            return statistics.median(switchovers), timed(lambda: west.run("site", "failover", "--force", "--yes"))

    for title, small, large in zip(("switchover", "failover"), seconds(300), seconds(30_000), strict=True):
        yield f"time of a {title} with 100 times the data", large / small


FIGURES = {figure.__name__: figure for figure in (snapshot_cost, lag, diff_time, link_bytes, first_copy, bandwidth, pauses)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True, help="the build of bixi to measure; also the client")
    parser.add_argument("--only", choices=FIGURES, action="append", help="measure this figure; may be repeated")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=10)
    parser.add_argument("--rows", type=int, default=1_000_000, help="of the large bucket whose diff is timed")
    parser.add_argument("--in", dest="parent", metavar="DIR", help="where the stores keep their data")
    args = parser.parse_args()
    print("| ratio | measured |\n| --- | --- |")
    for name in args.only or FIGURES:
        for title, ratio in FIGURES[name](args):
            print(f"| {title} | {ratio:.2f} |", flush=True)


if __name__ == "__main__":
    main()
