"""A large directory. `BIXI_TEST_ENTRIES=200000 pytest -s` prints the figures of docs/reference/performance.md."""

import concurrent.futures
import os
import pathlib
import re
import time

import pytest

ENTRIES = int(os.environ.get("BIXI_TEST_ENTRIES", "20000"))
# The kernel creates one name at a time in a directory of one mount.
MOUNTS = 8


def resident_mib(process) -> int:
    return int(re.search(r"VmRSS:\s+(\d+)", pathlib.Path(f"/proc/{process.pid}/status").read_text())[1]) >> 10


@pytest.mark.long
@pytest.mark.alone
def test_large_directory_is_listed_whole_in_bounded_memory(tree):
    mounts = [tree.mount() for _ in range(MOUNTS)]

    def create(mount, names) -> float:
        began = time.monotonic()
        for name in names:
            os.mknod(f"{mount.path}/{name}")
        return (time.monotonic() - began) / len(names) * 1000

    names, mount = range(ENTRIES), mounts[0]
    first_ms = create(mount, names[:1000])
    with concurrent.futures.ThreadPoolExecutor(MOUNTS) as pool:
        list(pool.map(create, mounts, [names[1000 + start : -1000 : MOUNTS] for start in range(MOUNTS)]))
    last_ms = create(mount, names[-1000:])
    before, began = resident_mib(mount.process), time.monotonic()
    entries = os.scandir(mount.path)
    seen = [int(next(entries).name)]
    print(f"create: first {first_ms:.2f} ms, last {last_ms:.2f} ms; first entry: {(time.monotonic() - began) * 1000:.1f} ms")
    seen += [int(entry.name) for entry in entries]
    print(f"all entries: {time.monotonic() - began:.2f} s; mount: {before} MiB, then {resident_mib(mount.process)}")
    assert sorted(seen) == list(names) and resident_mib(mount.process) < before + 8
