"""A cluster with real bytes on modelled hard disks (tests/faultdev) loses one of them, beside light clients.

The rate is measured, and holds for these eight disks only. The lost disk's one neighbour takes a third of the new shards, and the run
is so short that its start and end count. `make clusters TEST=rebuild_on_32_disks` simulates the disks of the reference installation.
"""

import contextlib
import dataclasses
import os
import pathlib
import random
import time

import hard_disk
from cluster import LIGHT, MIB, NODES, Cluster, Node, RequestFailed, RunFailed, Setup, new_cluster, progress
from full_disks import OBJECT_BYTES, LightClient, disk_at
from probes import Probe, latency, probing

HARD_DISKS_PER_NODE = 2
LARGE_BYTES = 64 * MIB


@dataclasses.dataclass
class Clients:
    per_second: float
    median_ms: float
    p99_ms: float
    failed: int


@dataclasses.dataclass
class Figures:
    rebuilt_bytes: int
    seconds: float
    predicted_bytes_per_second: int
    """By `bixi durability`, before the loss."""
    before: Clients
    during: Clients

    @property
    def bytes_per_second(self) -> float:
        return self.rebuilt_bytes / self.seconds


class LargeObjects:
    """Objects that each begin at another offset of the same random bytes."""

    def __init__(self, mib: int) -> None:
        self.count = max(1, mib * MIB // LARGE_BYTES)
        self.content = os.urandom(LARGE_BYTES + self.count)

    def write(self, node: Node) -> None:
        for number in range(self.count):
            node.request(node.s3, "PUT", f"/{LIGHT}/large/{number}", self.content[number : number + LARGE_BYTES])

    def read(self, node: Node, number: int, start: int, length: int) -> None:
        path, headers = f"/{LIGHT}/large/{number}", {"Range": f"bytes={start}-{start + length - 1}"}
        if node.request(node.s3, "GET", path, headers=headers) != self.content[number + start : number + start + length]:
            raise RequestFailed(f"GET {path}: other bytes than were written")

    def reader(self, node: Node) -> Probe:
        def read_any(_: int) -> None:
            self.read(node, random.randrange(self.count), random.randrange(0, LARGE_BYTES, OBJECT_BYTES), OBJECT_BYTES)

        return Probe(read_any, 0.1)


def clients_of(probes: list[Probe], seconds: float) -> Clients:
    times = latency(*probes)
    count = sum(len(probe.seconds) for probe in probes)
    failed = sum(probe.failed for probe in probes)
    return Clients(count / seconds, times.median_ms, times.p99_ms, failed)


def measure(setup: Setup, mib: int, seconds: float, faultdev: pathlib.Path) -> Figures:
    """Stores `mib` of objects. The clients run for `seconds` before the disk is lost."""
    with new_cluster(setup) as cluster, contextlib.ExitStack() as undo:
        devices = [undo.enter_context(hard_disk.new_device(cluster, faultdev)) for _ in range(NODES * HARD_DISKS_PER_NODE)]
        undo.callback(cluster.stop)
        keep_shards_on(cluster, devices)
        progress(f"writing {mib} MiB")
        objects = LargeObjects(mib)
        objects.write(cluster.first)
        cluster.stop()
        for device in devices:
            device.become_hard_disk()
        for node in cluster.nodes:
            node.scrub_days = 14
        cluster.start()
        cluster.wait_for("the disks are measured", lambda: cluster.first.get("status")["rebuild_rate"])
        figures = lose_disk(cluster, devices[-1], objects, seconds)
        progress("reading it all")
        for number in range(objects.count):
            objects.read(cluster.first, number, 0, LARGE_BYTES)
        return figures


def keep_shards_on(cluster: Cluster, devices: list[hard_disk.Device]) -> None:
    """The nodes' first directories stand for the SSDs that the manual asks for, and hold the metadata alone."""
    ssds = [disk["disk"] for disk in cluster.first.get("status")["disks"]]
    for node, device in zip(cluster.nodes * HARD_DISKS_PER_NODE, devices, strict=True):
        node.dirs.append(device.mount / "data")
        cluster.first.command("disk", "add", node.dirs[-1], "--node", node.name)
    cluster.wait_until_whole()
    cluster.first.command("disk", "set", *ssds, "--metadata-only")


def lose_disk(cluster: Cluster, device: hard_disk.Device, objects: LargeObjects, seconds: float) -> Figures:
    first, disk = cluster.first, disk_at(cluster, device.mount / "data")

    def clients() -> list[Probe]:
        return [*map(objects.reader, cluster.nodes), Probe(LightClient(first).request, 0.2)]

    with probing(*(before := clients())):
        time.sleep(seconds)
    status = first.get("status")
    held_bytes = next(one["shard_bytes"] for one in status["disks"] if one["disk"] == disk)
    if not held_bytes:
        raise RunFailed("the disk holds no shard; store more")
    progress("losing a disk")
    with probing(*(during := clients())):
        began = time.monotonic()
        for operation in ("read", "write", "flush"):
            device.command(f"fail 0 {operation} all")
        first.command("disk", "remove", disk, "--lost", "--yes")
        cluster.wait_for("the rebuild begins", lambda: first.get("status")["repair"]["chunks_left"])
        cluster.wait_for("the disk is rebuilt", lambda: first.get("status")["chunks"]["degraded"] == 0)
        took = time.monotonic() - began
    predicted = status["rebuild_rate"]["bytes_per_second"]
    return Figures(held_bytes, took, predicted, clients_of(before, seconds), clients_of(during, took))
