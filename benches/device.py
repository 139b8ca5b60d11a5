"""The device below the stores: what it can do at best, by fio, and what it has been asked to do."""

import contextlib
import dataclasses
import json
import os
import pathlib
import subprocess
import tempfile

KIB, MIB = 1 << 10, 1 << 20
# From this size on a write goes to new blocks, as stored data must. Smaller ones overwrite, as a log can.
LARGE = 64 * KIB


def fio(*options: str) -> float:
    """Bytes a second of all jobs together."""
    output = subprocess.check_output(["fio", "--output-format=json", "--group_reporting", "--name=load", *options], text=True)
    # Some engines print a line before the report.
    (job,) = json.loads(output[output.index("{") :])["jobs"]
    return float(job["read"]["bw_bytes"] + job["write"]["bw_bytes"])


def direct(parent: str | None, size: int, depth: int, seconds: int, *options: str) -> float:
    with tempfile.TemporaryDirectory(dir=parent) as folder:
        load = [f"--bs={size}", f"--iodepth={depth}", f"--runtime={seconds}", *options]
        rate = fio(f"--directory={folder}", "--ioengine=io_uring", "--direct=1", *load)
    os.sync()
    return rate


def durable_writes(parent: str | None, files: int, size: int, depth: int, seconds: int) -> float:
    """Bytes a second, of all files, of writes that are each flushed. Each file has `depth` in flight."""
    place = ["--size=1g"] if size >= LARGE else ["--size=32m", "--overwrite=1", "--time_based"]
    return direct(parent, size, depth, seconds, "--rw=write", "--sync=dsync", f"--numjobs={files}", *place)


def reads(parent: str | None, size: int, depth: int, seconds: int) -> float:
    """Bytes a second of random reads past the page cache."""
    return direct(parent, size, depth, seconds, "--rw=randread", "--size=512m", "--time_based")


def drop_from_cache(folder: pathlib.Path) -> None:
    """Has the kernel forget the pages of all files below a folder. A running server may delete some of them meanwhile."""
    os.sync()
    for path in filter(pathlib.Path.is_file, folder.rglob("*")):
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@dataclasses.dataclass(frozen=True)
class Counters:
    """Since the device's start, by whatever process."""

    written_bytes: int
    flushes: int
    # Also with discards, which go on for a while after files are deleted.
    busy_seconds: float


def counters(folder: pathlib.Path) -> Counters:
    """Zeros for a file system without one device of its own. The kernel's Documentation/block/stat.rst has the fields."""
    number = folder.stat().st_dev
    device = pathlib.Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}")
    if not device.exists():
        return Counters(0, 0, 0)
    # Only a whole disk counts flushes.
    whole = device.resolve().parent if (device / "partition").exists() else device
    own, of_whole = ((one / "stat").read_text().split() for one in (device, whole))
    return Counters(int(own[6]) * 512, int(of_whole[15]), int(own[9]) / 1000)
