"""Measures the raw bytes that a stored byte takes in Bixi and in the MinIO on PATH, and what compression costs in speed. Needs root.

Each figure is the growth of `df` on six new file systems, with four data and two parity shards.
"""

import argparse
import concurrent.futures
import contextlib
import math
import os
import pathlib
import random
import subprocess
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from typing import Any

import compression_speed
from compression_speed import BUCKET, DISK_MIB, DISKS, REDUNDANCY
from tables import number, publish

import harness
from machines import FileSystem
from old_stores import mc, running
from pools import MIB, payload, pool, settled_bytes

CORPUS = [pathlib.Path("/usr/include"), *pathlib.Path("/usr/lib").glob("python3.*"), pathlib.Path("/usr/bin")]
SMALL_BYTES, SMALL_COUNT = 64 << 10, 12_000
ARCHIVE_BYTES = 256 * MIB


class Store:
    """An S3 store on file systems of its own."""

    def __init__(self, s3: Any, directories: list[pathlib.Path], finish_jobs: Callable[[], object]) -> None:
        self.s3, self.directories, self.finish_jobs = s3, directories, finish_jobs
        s3.create_bucket(Bucket=BUCKET)
        self.empty_bytes = self.used_bytes()

    def used_bytes(self) -> int:
        """Without Bixi's Raft logs, whose few files are reused and do not grow with the data."""
        settled: int = settled_bytes(self.directories)
        logs = [path for directory in self.directories for pattern in ("log-*", "ahead*") for path in directory.glob(pattern)]
        return settled - sum(path.stat().st_blocks * 512 for path in logs)

    def cost(self, stored_bytes: int) -> float:
        """Raw bytes for each stored one, when all jobs have run."""
        self.finish_jobs()
        return (self.used_bytes() - self.empty_bytes) / stored_bytes

    def put_all(self, keys: list[str], body_of: Callable[[str], bytes]) -> int:
        def put(key: str) -> int:
            self.s3.put_object(Bucket=BUCKET, Key=key.lstrip("/"), Body=(body := body_of(key)))
            return len(body)

        with concurrent.futures.ThreadPoolExecutor(4) as threads:
            return sum(threads.map(put, keys))


@contextlib.contextmanager
def bixi_site(folder: pathlib.Path, compresses: bool) -> Iterator[Any]:
    with pool(folder, [DISK_MIB] * DISKS, REDUNDANCY) as site:
        site.bixi("cluster", "set-compression", "on" if compresses else "off")
        yield site


def store_of(site: Any) -> Store:
    return Store(site.s3, site.server.dirs, lambda: site.bixi("reclaim"))


@contextlib.contextmanager
def bixi(folder: pathlib.Path, compresses: bool) -> Iterator[Store]:
    with bixi_site(folder, compresses) as site:
        yield store_of(site)


@contextlib.contextmanager
def minio(folder: pathlib.Path, compresses: bool) -> Iterator[Store]:
    access = harness.Access(f"127.0.0.1:{harness.free_port()}", "admin", "benchmark")
    settings = {"ROOT_USER": access.access_key, "ROOT_PASSWORD": access.secret_key, "UPDATE": "off", "BROWSER": "off"}
    settings |= {"STORAGE_CLASS_STANDARD": "EC:2", "COMPRESSION_ENABLE": "on" if compresses else "off"}
    settings |= {"COMPRESSION_EXTENSIONS": "", "COMPRESSION_MIME_TYPES": "*"}
    environment = os.environ | {"HOME": str(folder)} | {f"MINIO_{name}": value for name, value in settings.items()}
    with contextlib.ExitStack() as stack:
        directories = [stack.enter_context(FileSystem(folder / f"disk{index}", DISK_MIB)).path for index in range(DISKS)]
        stack.enter_context(running(["minio", "server", "--quiet", "--address", access.host, *directories], env=environment))
        harness.wait_for("MinIO serves", lambda: mc(access, folder, "admin user list old", check=False) == 0, pause=0.5)
        s3 = harness.boto3_client(access, attempts=10)
        # It empties its trash every five minutes.
        trashes = [directory / ".minio.sys/tmp/.trash" for directory in directories]
        yield Store(s3, directories, lambda: harness.wait_for("its trash is empty", lambda: is_all_empty(trashes), 600, pause=5))


def is_all_empty(directories: list[pathlib.Path]) -> bool:
    return sum(len(list(directory.glob("*"))) for directory in directories) <= 10 * len(directories)


def corpus_files() -> list[str]:
    return [str(path) for root in CORPUS for path in sorted(root.rglob("*")) if path.is_file() and not path.is_symlink()]


def tar_of(directory: str) -> bytes:
    with tempfile.TemporaryFile() as file:
        with tarfile.open(fileobj=file, mode="w") as archive:
            archive.add(directory)
        file.seek(0)
        return file.read()


def as_tars(store: Store) -> dict[str, float]:
    return {"the corpus as tar files": store.cost(store.put_all([str(root) for root in CORPUS], tar_of))}


def as_objects(store: Store) -> dict[str, float]:
    return {"the corpus, an object for each file": store.cost(store.put_all(corpus_files(), lambda key: pathlib.Path(key).read_bytes()))}


def small_objects(store: Store) -> dict[str, float]:
    draw, keys = random.Random(1), [str(index) for index in range(SMALL_COUNT)]
    stored_bytes = store.put_all(keys, lambda key: payload(key, SMALL_BYTES))
    costs = {"random objects of 64 KiB": store.cost(stored_bytes)}
    store.put_all(draw.sample(keys, SMALL_COUNT // 2), lambda key: payload(("new", key), SMALL_BYTES))
    costs["these, after half are overwritten"] = store.cost(stored_bytes)
    deleted = [{"Key": key} for key in draw.sample(keys, SMALL_COUNT * 2 // 3)]
    for start in range(0, len(deleted), 1000):
        store.s3.delete_objects(Bucket=BUCKET, Delete={"Objects": deleted[start : start + 1000]})
    costs["these, after two thirds are deleted"] = store.cost(stored_bytes // 3)
    return costs


def import_ext4(site: Any, folder: pathlib.Path) -> int:
    """Makes the volume `ext4` of the corpus. Returns the bytes of its files."""
    image, files = folder / "ext4.img", corpus_files()
    with FileSystem(folder / "ext4", 3 * DISK_MIB) as filesystem:
        subprocess.run(["cp", "-a", *CORPUS, filesystem.path], check=True)
        filesystem.unmount()
        site.bixi("volume", "import", image, "ext4")
    return sum(map(os.path.getsize, files))


def on_a_volume(folder: pathlib.Path, compresses: bool) -> float:
    with bixi_site(folder, compresses) as site:
        return store_of(site).cost(import_ext4(site, folder))


def speed_costs(folder: pathlib.Path) -> list[list[str]]:
    archives = b"".join(tar_of(str(root))[:ARCHIVE_BYTES] for root in CORPUS)
    # Repeats that lie further apart than a frame do not help the compressor.
    (folder / "tar").write_bytes((archives * math.ceil(ARCHIVE_BYTES / len(archives)))[:ARCHIVE_BYTES])
    return [[name, number(ratio)] for name, ratio in compression_speed.measure(folder, folder / "tar").items()]


def space_costs(folder: pathlib.Path) -> list[list[str]]:
    def measure(case: tuple[int, tuple[Any, ...]]) -> dict[str, float]:
        index, (workload, start, compresses) = case
        (folder / str(index)).mkdir()
        with start(folder / str(index), compresses) as store:
            costs: dict[str, float] = workload(store)
            return costs

    rows: dict[str, list[str]] = {}
    cases = [(work, start, is_on) for work in (as_tars, as_objects, small_objects) for start in (bixi, minio) for is_on in (False, True)]
    with concurrent.futures.ThreadPoolExecutor(4) as threads:
        for costs in threads.map(measure, enumerate(cases)):
            for name, cost in costs.items():
                rows.setdefault(name, []).append(number(cost))
    volumes = [number(on_a_volume(folder / f"volume-{is_on}", is_on)) for is_on in (False, True)]
    return [*([name, *costs] for name, costs in rows.items()), ["the corpus in ext4 on a volume", *volumes, "", ""]]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dir", help="where the images of the file systems lie")
    parser.add_argument("--only", choices=["space", "speed"])
    parser.add_argument("--write", action="store_true", help="put the tables into the manual")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=arguments.dir) as name:
        if arguments.only != "speed":
            head = ["data", "Bixi", "Bixi, compressed", "MinIO", "MinIO, compressed"]
            publish("make compare-space, space", head, space_costs(pathlib.Path(name)), arguments.write)
        if arguments.only != "space":
            publish("make compare-space, speed", ["work", "speed, compressed ÷ plain"], speed_costs(pathlib.Path(name)), arguments.write)


if __name__ == "__main__":
    main()
