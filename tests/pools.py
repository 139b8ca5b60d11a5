"""A server whose disks are file systems of their own, so that `df` says what it takes, and data to fill it with."""

import contextlib
import functools
import json
import os
import random
import time

import botocore.exceptions

from harness import noise, wait_for
from machines import FileSystem
from remotes import Source, running_source

MIB = 1 << 20
SETTLED_S = 22
PARTS = ("live", "redundancy", "dead", "open", "snapshot", "trash", "overhead", "metadata", "reserve", "other", "free")


@functools.cache
def stock(compressible: bool) -> bytes:
    if not compressible:
        return noise("stock", 24 * MIB)
    draw = random.Random(1)
    words = [draw.randbytes(draw.randint(2, 5)).hex() for _ in range(200)]
    # Repeats that lie further apart than a frame do not help the compressor.
    return " ".join(draw.choices(words, k=100_000)).encode() * 32


def payload(name, len_bytes: int, compressible: bool = False) -> bytes:
    """The same bytes for the same name. Compressible ones shrink to about a quarter."""
    start = random.Random(str(name)).randrange(len(stock(compressible)) - len_bytes)
    return stock(compressible)[start : start + len_bytes]


def space(site) -> dict:
    return wait_for("the space is counted", lambda: site.server.status().get("space"), pause=0.3)


def wait_for_space(site, what: str, is_so) -> dict:
    seen = {}

    def matches() -> bool:
        seen.update(space(site))
        return is_so(seen)

    try:
        wait_for(what, matches, pause=0.5)
    except AssertionError as error:
        raise AssertionError(f"{error}: { ({name: count // MIB for name, count in seen.items()}) } MiB") from None
    return seen


def compress_all(site, saved_bytes: int) -> None:
    """Reclaims, and waits until compression has saved at least so much."""
    site.bixi("reclaim")
    wait_for_space(site, "compression has saved its part", lambda parts: parts["saved_bytes"] >= saved_bytes)


def free_bytes(site) -> int:
    """What `bixi status` calls room."""
    return json.loads(site.send("GET /v1/overview").body)["room"]["free_bytes"]


def put_if_room(site, bucket: str, key: str, body: bytes) -> bool:
    try:
        site.s3.put_object(Bucket=bucket, Key=key, Body=body)
    except botocore.exceptions.ClientError as error:
        assert "No space is left" in error.response["Error"]["Message"], error
        return False
    return True


def fill(site, bucket: str, prefix: str, len_bytes: int = MIB, compressible: bool = False) -> list:
    """Writes objects until one is refused. Returns the keys of the others."""
    keys = []
    while put_if_room(site, bucket, key := f"{prefix}{len(keys)}", payload(key, len_bytes, compressible)):
        keys.append(key)
    return keys


def used_bytes(directories: list) -> int:
    """The sum of what `df` shows as used."""
    return sum((found.f_blocks - found.f_bfree) * found.f_frsize for found in map(os.statvfs, directories))


def settled_bytes(directories: list) -> int:
    """The same, once it has not changed for longer than a store takes to write slots ahead or to give them back."""
    os.sync()
    seen = [used_bytes(directories)]
    while len(seen) <= SETTLED_S or abs(seen[-1] - seen[-SETTLED_S]) > 2 * MIB:
        time.sleep(1)
        seen.append(used_bytes(directories))
    return seen[-1]


@contextlib.contextmanager
def pool(folder, disks_mib: list, redundancy: str = ""):
    with contextlib.ExitStack() as stack:
        disks = [stack.enter_context(FileSystem(folder / f"disk{number}", mib)) for number, mib in enumerate(disks_mib)]
        site: Source = stack.enter_context(running_source(folder / "server", dirs=[disk.path / "data" for disk in disks]))
        if redundancy:
            site.bixi("cluster", "set-redundancy", redundancy, "--yes")
        yield site
