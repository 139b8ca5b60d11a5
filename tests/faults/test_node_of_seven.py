"""A node of seven dies (ec:4+2): under load no client sees an error and the foreground goes on; idle, its
data is rebuilt as fast as the disk allows. It prints figures beside the disk's own limit. `BIXI_TEST_NODE_MIB` says how much is
stored: a smoke by default, in which nothing may fail and all must be whole again; from 1000 on the figures are asserted too
(`make figures`).

Seven nodes share the processors of one machine here, which are busy before a quick disk is. So that the disk is what the idle repair
has to wait for, as on machines of their own, a control group holds all nodes to `DISK_RATE` while it runs, and while the limit is
measured.
"""

import json
import os
import subprocess
import threading
import time

import pytest

from control_group import DiskLimit
from harness import Cluster, noise, program

MIB = 1 << 20
STORED = int(os.environ.get("BIXI_TEST_NODE_MIB", "160"))
IS_LONG = STORED >= 1000
SECONDS = 20 if IS_LONG else 5
SIZE = MIB
DISK_RATE = 600 * MIB

pytestmark = [pytest.mark.alone, pytest.mark.long]


class Load:
    """Workers that put and get 1 MiB objects; how much each second saw, and how long each step took."""

    def __init__(self, cluster, workers=4):
        self.over, self.errors, self.steps = threading.Event(), [], []
        self.body = noise("body", SIZE)
        clients = [cluster.client() for _ in range(workers)]
        self.threads = [
            threading.Thread(target=self.work, args=(client, number), daemon=True)
            for number, client in enumerate(clients)
        ]
        for thread in self.threads:
            thread.start()

    def work(self, client, worker):
        number = 0
        while not self.over.is_set():
            key, began = f"load/{worker}/{number % 50}", time.monotonic()
            try:
                if number % 3:
                    client.get_object(Bucket="seven", Key=f"data/{(number * 7 + worker) % STORED}")["Body"].read()
                else:
                    client.put_object(Bucket="seven", Key=key, Body=self.body)
                self.steps.append((began, time.monotonic()))
            except Exception as error:  # noqa: BLE001, whatever it is, it is told
                self.errors.append(f"{key}: {error}")
            number += 1

    def rate(self, begin: float, end: float) -> float:
        """MiB a second of what ended in between."""
        return sum(SIZE for _, ended in self.steps if begin <= ended < end) / (end - begin) / MIB

    def stall(self, begin: float, end: float) -> float:
        """The longest time in which no step ended."""
        ends = sorted([begin, *(ended for _, ended in self.steps if begin <= ended < end), end])
        return max(later - earlier for earlier, later in zip(ends, ends[1:]))

    def end(self):
        self.over.set()
        for thread in self.threads:
            thread.join()
        return self


def limit(directory, wrapper: tuple) -> float:
    """MiB/s at which this disk alone could rebuild shards of ec:4+2, with 1 MiB blocks, eight at a time: for each one
    that is written four are read, and itself once more. All nodes share the one disk."""
    argv = [*wrapper, program(), "bench", "disk", str(directory), "-o", "json"]
    done = subprocess.run(argv, capture_output=True, timeout=300)
    figures = {figure["name"].split(",")[0]: figure["mib_per_sec"] for figure in json.loads(done.stdout)["figures"]}
    return 1 / (1 / figures["1M write"] + 5 / figures["1M read"])


def disks_of(cluster, node: str) -> list:
    return [row for row in cluster.status()["disks"] if row["node"] == node]


def lose(cluster, node: str) -> int:
    """Declares the disks of a dead node lost; returns the bytes they held."""
    rows = disks_of(cluster, node)
    for row in rows:
        done = cluster.command("disk", "remove", row["disk"], "--lost", "--yes")
        assert done.returncode == 0, done
    return sum(row["shard_bytes"] for row in rows)


def processor_times() -> list:
    """Of all processors since the machine was started: user, nice, system, idle, waiting for a disk, and more."""
    with open("/proc/stat") as stat:
        return [int(word) for word in stat.readline().split()[1:9]]


def rebuilt(cluster, node: str) -> tuple:
    """Declares the disks of a dead node lost and waits until all is whole: bytes, and seconds it took."""
    held, began = lose(cluster, node), time.monotonic()
    # A small amount may be rebuilt before it is first counted.
    while time.monotonic() - began < 2 and not cluster.status()["chunks"]["degraded"]:
        time.sleep(0.05)
    cluster.wait_whole()
    return held, time.monotonic() - began


@pytest.fixture
def held_disk(tmp_path):
    """What holds processes to a part of the disk's rate; `None` where nothing can, or no figure is asked for."""
    group = DiskLimit(tmp_path, DISK_RATE)
    if not IS_LONG or group.lacking():
        yield None
        return
    with group:
        yield group


def test_a_node_of_seven_dies(tmp_path, held_disk):
    cluster = Cluster(tmp_path / "seven", meta=3, chunk=7, redundancy="ec:4+2").start()
    try:
        client = cluster.client()
        client.create_bucket(Bucket="seven")
        for number in range(STORED):
            client.put_object(Bucket="seven", Key=f"data/{number}", Body=noise(f"data/{number}", SIZE))

        load = Load(cluster)
        time.sleep(SECONDS)
        died = time.monotonic()
        cluster.kill("chunk-3")
        time.sleep(1)
        held, took = rebuilt(cluster, "chunk-3")
        time.sleep(max(0.0, SECONDS - took))
        now = time.monotonic()
        load.end()
        before, after = load.rate(died - SECONDS, died), load.rate(died, now)
        stall = load.stall(died, now)
        print(
            f"under load: {before:.0f} MiB/s before, {after:.0f} after ({after / before:.0%}), longest pause "
            f"{stall * 1000:.0f} ms, {len(load.errors)} errors of {len(load.steps)}; beside it "
            f"{held / MIB:.0f} MiB rebuilt in {took:.1f} s, {held / MIB / took:.0f} MiB/s"
        )
        assert load.errors == []
        if IS_LONG:
            assert stall < 2 and after >= 0.7 * before

        cluster.kill("chunk-5")
        if held_disk:
            for pid in (pid for name, pid in cluster.processes.items() if name not in ("chunk-3", "chunk-5")):
                held_disk.take(pid)
        times = processor_times()
        held, took = rebuilt(cluster, "chunk-5")
        times = [now - then for then, now in zip(times, processor_times())]
        best = limit(tmp_path, held_disk.wrapper() if held_disk else ()) if IS_LONG else 0
        print(
            f"idle: {held / MIB:.0f} MiB rebuilt in {took:.1f} s, {held / MIB / took:.0f} MiB/s (read {4 * held / MIB / took:.0f}, "
            f"read back {held / MIB / took:.0f}), processors idle for {(times[3] + times[4]) / sum(times):.0%}"
            + (f"; the disk alone{', so held,' if held_disk else ''} could do {best:.0f}" if best else "")
        )
        assert held / MIB / took >= best / 2
        for number in range(0, STORED, 7):
            read = client.get_object(Bucket="seven", Key=f"data/{number}")["Body"].read()
            assert read == noise(f"data/{number}", SIZE), f"data/{number} differs"
    finally:
        cluster.stop()
