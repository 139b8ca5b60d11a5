"""What compression costs in speed: reads of compressed data beside plain data, and writes while chunks are being compressed."""

import contextlib
import json
import pathlib
import statistics
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

from devices import Devices
from harness import wait_for
from pools import pool
from remotes import running_source

DISKS, DISK_MIB, REDUNDANCY = 6, 1024, "ec:4+2"
BUCKET = "bucket"
ROUNDS = 5


def get_rate(site: Any) -> float:
    url = site.s3.generate_presigned_url("get_object", Params={"Bucket": BUCKET, "Key": "tar"})
    return float(subprocess.check_output(["curl", "-sSf", "--noproxy", "*", "-o", "/dev/null", "-w", "%{speed_download}", url]))


def block_rate(site: Any) -> float:
    job = ["--name=read", "--ioengine=nbd", f"--uri=nbd://{site.nbd_address}/tar", "--rw=randread", "--bs=4k", "--number_ios=5000"]
    report = subprocess.check_output(["fio", *job, "--output-format=json"], text=True)
    return 1 / float(json.loads(report[report.index("{") :])["jobs"][0]["read"]["lat_ns"]["mean"])


def put_rate(site: Any) -> float:
    return float(site.bixi("bench", "s3", "--op=put", "--size=64k", "--concurrency=4", "--secs=3")["requests_per_sec"])


def store_archive(site: Any, archive: pathlib.Path) -> None:
    site.s3.create_bucket(Bucket=BUCKET)
    site.s3.put_object(Bucket=BUCKET, Key="tar", Body=archive.read_bytes())


def read_ratios(plain: Any, compressed: Any, reads: dict[str, Callable[[Any], float]]) -> dict[str, float]:
    """The servers are restarted before each round, so no read is cached."""
    ratios: dict[str, list[float]] = {name: [] for name in reads}
    for _ in range(ROUNDS):
        for site in (plain, compressed):
            site.server.stop()
            site.server.start()
        for name, rate in reads.items():
            ratios[name].append(rate(compressed) / rate(plain))
    return {name: statistics.median(found) for name, found in ratios.items()}


@contextlib.contextmanager
def on_fast_disks(folder: pathlib.Path, archive: pathlib.Path, compression: str) -> Iterator[Any]:
    with pool(folder / f"fast-{compression}", [DISK_MIB] * DISKS, REDUNDANCY) as site:
        site.bixi("cluster", "set-compression", compression)
        store_archive(site, archive)
        site.bixi("volume", "import", archive, "tar")
        site.bixi("reclaim")
        yield site


@contextlib.contextmanager
def on_hard_disks(folder: pathlib.Path, archive: pathlib.Path, compression: str) -> Iterator[Any]:
    folder /= f"hard-{compression}"
    with (
        Devices(folder, DISKS, DISK_MIB // 2, records=False) as devices,
        running_source(folder / "server", dirs=[mount / "data" for mount in devices.mounts]) as site,
    ):
        site.bixi("cluster", "set-redundancy", REDUNDANCY, "--yes")
        site.bixi("cluster", "set-compression", compression)
        store_archive(site, archive)
        site.bixi("reclaim")
        for disk in range(DISKS):
            devices.make_hard_disk(disk)
        yield site


def write_ratio(site: Any, archive: pathlib.Path) -> float:
    """One round. Compression is off before and after it."""

    def is_compressing() -> bool:
        return any(move["why"] == "compress" and move["under_way"] for move in site.bixi("plan")["moves"])

    for key in ("first", "second"):
        site.s3.put_object(Bucket=BUCKET, Key=key, Body=archive.read_bytes())
    site.bixi("reclaim")
    alone = put_rate(site)
    site.bixi("cluster", "set-compression", "on", "--after", "1s")
    wait_for("a chunk is being compressed", is_compressing, pause=0.1)
    beside_jobs = put_rate(site)
    if not is_compressing():
        raise RuntimeError("the jobs have ended before the writes, so the archive is too small for this machine")
    site.bixi("cluster", "set-compression", "off")
    return beside_jobs / alone


def measure(folder: pathlib.Path, archive: pathlib.Path) -> dict[str, float]:
    """Each figure is a speed with compression, divided by the one without."""
    with on_fast_disks(folder, archive, "off") as plain:
        with on_fast_disks(folder, archive, "on") as compressed:
            reads: dict[str, Callable[[Any], float]] = {"GET of 256 MiB": get_rate, "random reads of 4 KiB from a volume": block_rate}
            ratios = read_ratios(plain, compressed, reads)
        ratios["PUT of 64 KiB, 4 at once, while chunks are compressed"] = statistics.median(write_ratio(plain, archive) for _ in range(ROUNDS))
    with on_hard_disks(folder, archive, "off") as plain, on_hard_disks(folder, archive, "on") as compressed:
        return ratios | read_ratios(plain, compressed, {"GET of 256 MiB from modelled hard disks": get_rate})
