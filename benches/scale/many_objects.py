"""A cluster with many small objects: how fast it serves them, and how a replica catches up and is refilled."""

import contextlib
import dataclasses
import json
import pathlib
import time
from collections.abc import Iterator

from cluster import MIB, VOTERS, Cluster, Node, RequestFailed, Setup, new_cluster, run
from memory_limit import drop_from_cache, limited_to
from probes import Probe, probing

# Entries that a replica may lack under load and still count as caught up.
LAG_MAX = 1000


@dataclasses.dataclass
class Rates:
    objects: int
    fabrication_seconds: float
    state_mib: float
    start_seconds: float
    hash_seconds: float
    gets_per_second: float
    puts_per_second: float
    failed_requests: int
    leader_peak_mib: float


@dataclasses.dataclass
class Refill:
    seconds: float
    leader_growth_mib: float
    receiver_growth_mib: float
    receiver_over_idle_mib: float


@dataclasses.dataclass
class CatchUp:
    absent_seconds: float
    needed_snapshot: bool
    refill: Refill
    elections: int
    failed_requests: int


@dataclasses.dataclass
class Figures:
    memory_mib: int
    tenth: Rates
    full: Rates
    catch_up: CatchUp


def measure(setup: Setup, objects: int, object_bytes: int, memory_mib: int, rate_seconds: int, absent_seconds: float) -> Figures:
    with limited_cluster(setup, memory_mib) as cluster:
        tenth = fill_and_load(cluster, max(1, objects // 10), object_bytes, rate_seconds)
    with limited_cluster(setup, memory_mib) as cluster:
        full = fill_and_load(cluster, objects, object_bytes, rate_seconds)
        return Figures(memory_mib, tenth, full, catch_up(cluster, objects, absent_seconds))


@contextlib.contextmanager
def limited_cluster(setup: Setup, memory_mib: int) -> Iterator[Cluster]:
    """From its next start on, each node has that much memory; with 0, all there is."""
    with contextlib.ExitStack() as groups, new_cluster(setup) as cluster:
        for node in cluster.nodes if memory_mib else []:
            node.wrapper = groups.enter_context(limited_to(memory_mib * MIB, node.name))
        yield cluster


@dataclasses.dataclass
class Load:
    """Runs of `fabricate load` against one node."""

    setup: Setup
    node: Node
    objects: int
    failed: int = 0

    def rate(self, operation: str, seconds: int, concurrency: int) -> float:
        where = ["--s3-addr", self.node.s3, "--credentials", self.node.credentials]
        what = ["--op", operation, "--objects", self.objects, "--secs", seconds, "--concurrency", concurrency]
        report = json.loads(run(self.setup.tool, "load", *what, *where))
        self.failed += report["errors"]
        return float(report["requests_per_sec"])


def fill_and_load(cluster: Cluster, objects: int, object_bytes: int, seconds: int) -> Rates:
    made = cluster.fabricate("--objects", objects, "--object-bytes", object_bytes, "--hash")
    state_bytes = max(sum(path.stat().st_size for path in state_files(node)) for node in cluster.nodes)
    for path in (path for node in cluster.nodes for path in state_files(node)):
        drop_from_cache(path)
    start_seconds = cluster.start()
    leader = cluster.leader()
    load = Load(cluster.setup, leader, objects)
    gets, puts = load.rate("get", seconds, concurrency=16), load.rate("put", seconds, concurrency=16)
    return Rates(objects, made.seconds, state_bytes / MIB, start_seconds, made.hash_seconds, gets, puts, load.failed, leader.peak_mib())


def state_files(node: Node) -> list[pathlib.Path]:
    return [path for directory in node.replica_dirs() for path in directory.glob("state-*/*") if path.suffix in (".sst", ".blob")]


def catch_up(cluster: Cluster, objects: int, absent_seconds: float) -> CatchUp:
    """A follower is absent for a while, and is then wiped; PUTs go on all the time."""
    leader, term = cluster.leader(), cluster.term()
    follower = next(node for node in cluster.nodes if node.replica_dirs() and node is not leader)
    load = Load(cluster.setup, leader, objects)
    puts = Probe(lambda _: load.rate("put", 2, concurrency=4), 0)
    with probing(puts):
        # A snapshot is installed in a new directory.
        current = follower.replica_dirs()[0] / "state-current"
        before = current.read_text()
        stop_voter(cluster, leader, follower)
        time.sleep(absent_seconds)
        start_voter(cluster, leader, follower)
        needed_snapshot = current.read_text() != before
        refill = wipe_and_refill(cluster, leader, follower)
    return CatchUp(absent_seconds, needed_snapshot, refill, cluster.elections_since(term), load.failed + puts.failed)


def wipe_and_refill(cluster: Cluster, leader: Node, follower: Node) -> Refill:
    leader_before, follower_before = leader.resident_mib(), follower.resident_mib()
    leader.reset_peak()
    stop_voter(cluster, leader, follower)
    follower.wipe_replica()
    began = time.monotonic()
    start_voter(cluster, leader, follower)
    seconds, peak = time.monotonic() - began, follower.peak_mib()
    return Refill(seconds, leader.peak_mib() - leader_before, peak - follower_before, peak - follower.started_mib)


def stop_voter(cluster: Cluster, leader: Node, follower: Node) -> None:
    """Also waits until status has noticed, or `start_voter` could take an old answer for the follower's return."""
    follower.kill()
    cluster.wait_for("the follower is missed", lambda: leader.get("status")["meta"]["answering"] < VOTERS)


def start_voter(cluster: Cluster, leader: Node, follower: Node) -> None:
    def has_caught_up() -> bool:
        lags = leader.metric("bixi_raft_replica_lag_entries")
        if len(lags) != VOTERS:
            raise RequestFailed(f"the leader reports {len(lags)} voters")
        return max(lags) <= LAG_MAX and bool(leader.get("status")["meta"]["answering"] == VOTERS)

    follower.launch()
    cluster.wait_for("the follower votes and has caught up", has_caught_up)
