"""A cluster with full disks under light load, while an operator looks at it and gives up a dead disk."""

import dataclasses
import os
import pathlib
import shutil
import time

import hard_disk
from cluster import FABRICATED, LIGHT, REQUEST_SECONDS, Cluster, Node, RequestFailed, Setup, new_cluster
from probes import Latency, Probe, latency, probing

OBJECT_BYTES = 16 << 10
# As `fabricate` makes them.
CHUNKS_PER_OBJECT = 32
# The shares of the time that pass before the dead disk is given up, and from then until it is removed.
BEFORE_LOSS, BEFORE_REMOVAL = 0.2, 0.4


@dataclasses.dataclass
class Figures:
    chunks: int
    objects: int
    shards_lost: int
    fabrication_seconds: float
    start_seconds: float
    elections: int
    requests: int
    failed_requests: int
    s3: Latency
    status: Latency
    plan: Latency
    safe_to_remove: Latency
    mib_per_disk: float
    """Of the node that holds no metadata."""
    mib_per_disk_with_replica: float
    """Of the largest node that does."""
    degraded_chunks: int
    lost_chunks: int
    """Both by `status`, at the end."""
    on_hard_disk: hard_disk.Figures | None


def ask_safe_to_remove(asked: Node, leaving: Node) -> object:
    """Asks again while the leader counts, as the command does. The whole wait is the time of the request."""
    deadline = time.monotonic() + REQUEST_SECONDS
    while True:
        try:
            return asked.post("safe-to-remove", {"nodes": [leaving.name]})
        except RequestFailed as error:
            if "still being counted" not in str(error) or time.monotonic() > deadline:
                raise


def measure(setup: Setup, chunks: int, objects: int, seconds: float, flags: list[str], faultdev: pathlib.Path | None) -> Figures:
    """`flags` go to the tool. With no chunks this measures the empty cluster that the full one is compared with."""
    with new_cluster(setup) as cluster:
        fabrication = cluster.fabricate("--chunks", chunks, "--objects", objects, *flags)
        # On the node without metadata, so that the loss changes no voter.
        dead = next(node for node in cluster.nodes if not node.replica_dirs()).dirs.pop()
        shutil.rmtree(dead)
        start_seconds = cluster.start()
        first, term, disk = cluster.first, cluster.term(), disk_at(cluster, dead)
        # The first count of chunks is not waited for: requests must be served during it too.
        s3 = [Probe(LightClient(node).request, 0.1) for node in cluster.nodes]
        s3.append(Probe(lambda number: delete_chunks(first, chunks, number), 2))
        status = Probe(lambda _: first.get("status"), 1)
        plan = Probe(lambda _: first.get("plan"), 10)
        safe_to_remove = Probe(lambda _: ask_safe_to_remove(first, cluster.nodes[1]), 10)
        removal = Probe(lambda _: first.command("disk", "remove", disk, "--lost", "--yes"), 1)
        end = time.monotonic() + seconds
        with probing(*s3, status, plan, safe_to_remove):
            time.sleep(seconds * BEFORE_LOSS)
            first.command("cluster", "set-rebuild-delay", "10s")
            time.sleep(seconds * BEFORE_REMOVAL)
            removal.until_success(end)
            time.sleep(max(0, end - time.monotonic()))
        probes = [*s3, status, plan, safe_to_remove, removal]
        counts = cluster.wait_for("status counts the chunks", lambda: first.get("status")["chunks"])
        return Figures(
            chunks=chunks,
            objects=objects,
            shards_lost=fabrication.shards_by_disk.get(disk, 0),
            fabrication_seconds=fabrication.seconds,
            start_seconds=start_seconds,
            elections=cluster.elections_since(term),
            requests=sum(len(probe.seconds) for probe in probes),
            failed_requests=sum(probe.failed for probe in probes),
            s3=latency(*s3),
            status=latency(status),
            plan=latency(plan),
            safe_to_remove=latency(safe_to_remove),
            mib_per_disk=max(mib_per_disk(node) for node in cluster.nodes if not node.replica_dirs()),
            mib_per_disk_with_replica=max(mib_per_disk(node) for node in cluster.nodes if node.replica_dirs()),
            degraded_chunks=counts["degraded"],
            lost_chunks=counts["lost"],
            # Last, because it stops the cluster.
            on_hard_disk=hard_disk.measure(cluster, faultdev) if faultdev else None,
        )


class LightClient:
    """Writes an object through one node, reads it back, and begins again."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.stored: dict[str, bytes] = {}

    def request(self, number: int) -> None:
        if not self.stored:
            path, body = f"/{LIGHT}/{self.node.name}/{number}", os.urandom(OBJECT_BYTES)
            self.node.request(self.node.s3, "PUT", path, body)
            self.stored[path] = body
            return
        path, body = self.stored.popitem()
        if self.node.request(self.node.s3, "GET", path) != body:
            raise RequestFailed(f"GET {path}: other bytes than were written")


def delete_chunks(node: Node, chunks: int, number: int) -> None:
    """Deletes one large object, so that every store has deletions to record. Repairs begin at the other end."""
    last = max(0, chunks // CHUNKS_PER_OBJECT - 1 - number)
    node.request(node.s3, "DELETE", f"/{FABRICATED}/chunks/{last:012}")


def disk_at(cluster: Cluster, path: pathlib.Path) -> int:
    disks = cluster.wait_for("status answers", lambda: cluster.first.get("status")["disks"])
    return int(next(disk["disk"] for disk in disks if disk["path"] == str(path)))


def mib_per_disk(node: Node) -> float:
    return node.peak_mib() / len(node.dirs)
