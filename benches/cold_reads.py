"""Measures reads from the cache of cold data against reads from the local disks, in turns, on one node and on three."""

import contextlib
import pathlib
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator

from cold import COLD, MIB, holds, tier
from harness import noise
from machines import Machine, joined
from remotes import Source, Store, running_source

ROUNDS = 5
# The number of objects, and the size of each. Together they exceed the 256 MiB of local data that a node keeps in memory.
LOADS = {"64 MiB": (5, 64 * MIB), "256 KiB": (512, MIB // 4)}


def seconds_to_read(urls: list[str]) -> float:
    began = time.monotonic()
    settings = "".join(f'url = "{url}"\noutput = /dev/null\n' for url in urls)
    argv = ["curl", "--silent", "--no-progress-meter", "--fail", "--fail-early", "--noproxy", "*", "--parallel", "--parallel-max", "4", "--config", "-"]
    subprocess.run(argv, input=settings, text=True, check=True)
    return time.monotonic() - began


@contextlib.contextmanager
def nodes_with_caches(names: str) -> Iterator[Source]:
    with tempfile.TemporaryDirectory() as name, running_source((folder := pathlib.Path(name)) / "far") as far:
        machines = [Machine(folder, node, extra=("--cache-dir", f"{folder}/cache-{node}", "--cache-size", "1G")) for node in names]
        with joined(machines, f"copies:{len(names)}"):
            site = Source(machines[0], "home", "")
            tier(site, Store(far.server.access, folder), COLD)
            yield site


def upload(site: Source, storage_class: str, count: int, size: int) -> list[str]:
    bucket = site.new_bucket()
    body = noise("body", size)
    places = [{"Bucket": bucket, "Key": str(number)} for number in range(count)]
    for place in places:
        site.s3.put_object(**place, Body=body, StorageClass=storage_class)
    return [site.s3.generate_presigned_url("get_object", place) for place in places]


def main() -> None:
    print("| nodes | objects | speed of cached reads against local ones |\n| --- | --- | --- |")
    for names in "a", "abc":
        with nodes_with_caches(names) as site:
            local, cold = ({title: upload(site, kind, *load) for title, load in LOADS.items()} for kind in ("STANDARD", COLD))
            holds(site, sum(count * size for count, size in LOADS.values()) // MIB)
            # The first round fills the caches.
            _, *rounds = [{title: seconds_to_read(local[title]) / seconds_to_read(cold[title]) for title in LOADS} for _ in range(ROUNDS + 1)]
            for title in LOADS:
                print(f"| {len(names)} | {title} | {statistics.median(ratios[title] for ratios in rounds):.2f} |", flush=True)


if __name__ == "__main__":
    main()
