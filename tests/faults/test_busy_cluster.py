"""A cluster of three healthy machines gets more load than its links or processors carry. Its clients wait, and that is all.

No request fails, no part is called sick, the leader stays, and all that was acknowledged survives the loss of a machine. With
`-s` each test prints what it has counted. BIXI_TEST_BUSY_SECONDS: for how long clients begin requests (default 12, which is
over twice what a verdict takes).
"""

import concurrent.futures
import contextlib
import os
import shutil
import time

import pytest

import devices
import networks
from busy_cases import CASES, LIGHT, UPLOADS, Case, Watch, add_guest_and_mount
from busy_hardware import BATCH_KIB, HOST, NODES, BusyHardware, lacking
from busy_load import LARGE, S3, BusyLoad, content
from hardware import by_role
from harness import wait_for
from machines import Machine, holds_replica
from mounts import Tree
from steady_load import KIB, MIB

pytestmark = [pytest.mark.alone, pytest.mark.timeout(900), pytest.mark.skipif(bool(networks.lacking()), reason=networks.lacking())]

SECONDS = float(os.environ.get("BIXI_TEST_BUSY_SECONDS", "12"))
STRIPES, COPIES = "ec:4+2", "copies:3"
USEFUL_SHARE_MIN = 0.8
# Background work may take 30 % beside clients. Repair takes more only for chunks with no shard to spare, and these tests have none.
BESIDE_BACKGROUND_SHARE_MIN = USEFUL_SHARE_MIN * 0.7
SENT_FOR_A_NEEDED_BYTE_MAX = 1.3
RECEIVED_FOR_A_NEEDED_BYTE_MAX = 2
SLOW_MBIT = 10


def long(test):
    return pytest.mark.long(pytest.mark.skipif(bool(lacking()), reason=lacking())(test))


class BusyCluster:
    def __init__(self, hardware: BusyHardware, nodes: list, tree: Tree, case: Case, redundancy: str):
        self.hardware, self.nodes, self.tree, self.case = hardware, nodes, tree, case
        self.leader, self.gateway, self.follower = nodes
        self.load = BusyLoad(hardware.net, {node.name: node.access for node in nodes}, redundancy)

    def limit(self) -> None:
        self.case.limit(self.hardware, self.gateway.name, {node.name: node.process.pid for node in self.nodes})

    def status(self) -> dict:
        with self.hardware.net.inside(self.leader.name):
            return self.leader.api("status")

    def lose_gateway(self) -> None:
        self.gateway.kill()
        for mount in self.tree.mounts:
            mount.kill()
        self.hardware.heal()

    def assert_stays_healthy(self, seconds: float = SECONDS, until=None, share_min: float = USEFUL_SHARE_MIN, counts_bytes: bool = False):
        """Runs the load and then kills the gateway's machine. A failure lists every promise that was broken.

        `counts_bytes` is for loads in which the gateway sends little but its clients' shards.
        """
        net, gateway, load = self.hardware.net, self.gateway.name, self.load
        sent_before = net.sent_bytes(gateway)
        with Watch(net, self.nodes) as watch:
            load.run(seconds, until)
            sent = net.sent_bytes(gateway) - sent_before
        # At once, so that no chunk is spread in the background first.
        self.lose_gateway()
        broken = {
            "failed requests": load.errors() + watch.errors,
            "verdicts": watch.blames(excused=gateway if self.case.hits_only_gateway else None),
            "elections": watch.elections(),
            "co-located chunks": watch.co_located_max,
            "lost with a machine": load.unreadable(self.leader, self.tree),
        }
        print(f"\n{len(load.each_request())} requests in {load.ended - load.began:.0f} s; all verdicts: {watch.blames()}")
        if self.case.limits_links:
            share = load.useful_share(self.case.limited(gateway))
            print(f"useful share of the fullest link: {share:.2f}")
            broken["too few useful bytes"] = share < share_min and f"{share:.2f} of the rate"
        if self.case.limits_processors:
            assert self.hardware.processors[gateway].throttled_periods() > seconds, "the gateway had time to spare"
        if counts_bytes:
            each = load.sent_for_a_needed_byte(gateway, sent)
            print(f"bytes that the gateway sent for a needed one: {each:.2f}")
            broken["bytes sent again"] = each > SENT_FOR_A_NEEDED_BYTE_MAX and f"{each:.2f} for a needed one"
        if lines := [f"{promise}: {summary(what)}" for promise, what in broken.items() if what]:
            pytest.fail("\n".join(lines))

    def assert_shares_links_with(self, work: str, has_ended) -> None:
        """The load lasts until the background work has ended."""
        # A node has just started. Stripes are spread well only when all its disks take shards.
        wait_for("six disks are in", lambda: [row["state"] for row in self.status()["disks"]].count("in") == 6, pause=0.1)
        assert not has_ended(), f"{work} has ended before the load began"

        def until() -> None:
            began = time.monotonic()
            wait_for(f"{work} has ended", has_ended, pause=0.5)
            print(f"\n{work} took {time.monotonic() - began:.0f} s")

        self.assert_stays_healthy(until=until, share_min=BESIDE_BACKGROUND_SHARE_MIN)


def summary(what) -> str:
    return f"{len(what)}, such as {what[:3]}" if isinstance(what, list) else str(what)


@contextlib.contextmanager
def busy_cluster(folder, case: Case, redundancy: str, kind: type = BusyHardware):
    with kind(folder, case.round_trip_ms) as hardware, hardware.cluster(redundancy) as nodes:
        nodes = by_role(nodes)
        with Tree(nodes[1]) as tree:
            yield BusyCluster(hardware, nodes, tree, case, redundancy)


@long
def test_ten_uploads_wait_for_a_full_link_and_survive_their_gateway(tmp_path):
    """It counts bytes and bounds no rate, because a single round of uploads is too short for that."""
    with busy_cluster(tmp_path, CASES["gateway-link"], STRIPES) as cluster:
        cluster.load.add_uploads(cluster.gateway.name, UPLOADS)
        cluster.limit()
        cluster.assert_stays_healthy(seconds=0, share_min=0, counts_bytes=True)


@long
@pytest.mark.parametrize(
    ("case", "redundancy"),
    [
        ("full-links", COPIES),
        ("full-links-shared", STRIPES),
        ("gateway-link", COPIES),
        ("gateway-link-shared", STRIPES),
        ("fifth-of-a-core", COPIES),
        ("fifth-of-a-core", STRIPES),
        ("gateway-core", STRIPES),
    ],
)
def test_load_only_slows_clients_down(tmp_path, case, redundancy):
    with busy_cluster(tmp_path, CASES[case], redundancy) as cluster:
        cluster.case.add_s3(cluster.load, cluster.gateway.name)
        add_guest_and_mount(cluster.load, cluster.gateway, cluster.tree)
        cluster.limit()
        # A shared link carries little outwards until the first bodies have come in, and little inwards while the last ones leave.
        cluster.assert_stays_healthy(SECONDS * (3 if cluster.case.shares_link else 1), counts_bytes=True)


@long
def test_a_volume_waits_for_its_link(tmp_path):
    """With copies only, since the later striping of a volume sends bytes that no client has asked for."""
    with busy_cluster(tmp_path, CASES["full-links"], COPIES) as cluster:
        load, gateway = cluster.load, cluster.gateway
        load.add_volume_writes(gateway, 8, 4 * MIB)
        load.add_file_writes(cluster.tree, gateway.name, **LIGHT)
        cluster.case.add_s3(load, gateway.name, uploads=1, size=MIB)
        cluster.limit()
        cluster.assert_stays_healthy()


@long
def test_a_mount_waits_for_the_link_of_its_host(tmp_path):
    with busy_cluster(tmp_path, CASES["full-links"], STRIPES) as cluster:
        load, gateway = cluster.load, cluster.gateway
        load.add_file_writes(cluster.tree, HOST, UPLOADS, LARGE)
        load.add_volume_writes(gateway, **LIGHT)
        load.add_uploads(gateway.name, 1, MIB)
        cluster.limit()
        cluster.assert_stays_healthy()


@long
def test_many_senders_wait_for_one_node(tmp_path):
    """The gateway receives its own clients' bodies, and shards from both other nodes and from a mount."""
    with busy_cluster(tmp_path, CASES["full-links"], STRIPES) as cluster:
        load, gateway = cluster.load, cluster.gateway
        load.add_uploads(gateway.name, 4, shares_link=True)
        for node in (cluster.leader, cluster.follower):
            load.add_uploads(node.name, 4)
        load.add_file_writes(cluster.tree, HOST, 4, LARGE)
        load.add_downloads(cluster.follower.name, 1, MIB, pause_s=LIGHT["pause_s"])
        load.add_volume_writes(cluster.follower, **LIGHT)
        cluster.limit()
        cluster.assert_stays_healthy()


@long
def test_all_nodes_wait_for_one_host_that_reads(tmp_path):
    with busy_cluster(tmp_path, CASES["full-links"], STRIPES) as cluster:
        load, gateway = cluster.load, cluster.gateway
        load.add_file_reads(cluster.tree, HOST, UPLOADS, SECONDS)
        load.add_volume_writes(gateway, **LIGHT)
        # Light, or the fullest link would be the gateway's, which also carries an unknown part of the reads.
        load.add_uploads(gateway.name, 1, MIB, pause_s=1)
        cluster.limit()
        cluster.assert_stays_healthy()


@long
def test_many_downloads_wait_for_a_link_that_loses_packets(tmp_path):
    """Its queue is far too short for so many senders, so connections stand still as if their peers were dead."""
    with busy_cluster(tmp_path, Case(), STRIPES) as cluster:
        load, gateway, net = cluster.load, cluster.gateway.name, cluster.hardware.net
        keys, size = [str(number) for number in range(60)], 3 * MIB
        for key in keys:
            load.put(cluster.leader.name, key, size)
        net.limit_batches(gateway, BATCH_KIB)
        net.limit_machine(gateway, 50, burst_kib=2 * BATCH_KIB, queue_ms=2)

        def is_right(key: str) -> bool:
            with net.inside(gateway):
                return load.s3[gateway].send("GET", key) == content(key, size)

        before = net.received_bytes(gateway)
        with Watch(net, cluster.nodes) as watch, concurrent.futures.ThreadPoolExecutor(len(keys)) as pool:
            assert all(pool.map(is_right, keys))
        each = (net.received_bytes(gateway) - before) / (len(keys) * size)
        print(f"\nbytes that the gateway received for one of its clients: {each:.2f}")
        assert watch.blames(excused=gateway) == []
        # Two thirds of the data shards lie on other machines.
        assert each < 2 / 3 * RECEIVED_FOR_A_NEEDED_BYTE_MAX


@long
def test_repair_leaves_clients_their_share_of_full_links_and_ends(tmp_path):
    """The gateway returns with an empty disk, so the repair needs the same link as its clients."""
    with busy_cluster(tmp_path, CASES["full-links-shared"], STRIPES) as cluster:
        load, gateway = cluster.load, cluster.gateway
        for number in range(12):
            load.put(cluster.leader.name, f"before-{number}", LARGE)
        # Small uploads, because only those count that are complete when the repair is.
        load.add_uploads(gateway.name, UPLOADS, MIB, shares_link=True)
        emptied = next(path for path in reversed(gateway.dirs) if not holds_replica(path))
        assert gateway.stop() == 0
        shutil.rmtree(emptied)
        cluster.limit()
        gateway.start()
        add_guest_and_mount(load, gateway, cluster.tree)
        wait_for("the loss is noticed", lambda: cluster.status()["chunks"]["degraded"])
        cluster.assert_shares_links_with("the repair", lambda: not cluster.status()["chunks"]["degraded"])


@long
def test_the_refill_of_a_replica_leaves_clients_their_share_of_full_links_and_ends(tmp_path):
    """The leader sends both the state and its clients' shards. Afterwards the quorum needs the replica that was refilled."""
    with busy_cluster(tmp_path, CASES["full-links"], STRIPES) as cluster:
        load, leader, refilled = cluster.load, cluster.leader, cluster.follower
        # Objects of this size lie in the metadata.
        leader.run("bench", "s3", "--op=get", f"--size={8 * KIB - 1}", "--objects=4096", "--secs=1", "--keep")
        load.add_uploads(leader.name, UPLOADS, MIB)
        add_guest_and_mount(load, cluster.gateway, cluster.tree)
        replica = next(filter(holds_replica, refilled.dirs))
        assert refilled.stop() == 0
        for path in replica.iterdir():
            if path.name.startswith(("log-", "ballot", "state-", "ahead")):
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        refilled.log.unlink()
        refilled.environment["BIXI_LOG"] = "warn,metaserver=info"
        cluster.limit()
        refilled.start()
        cluster.assert_shares_links_with("the refill", lambda: "joined replica votes" in refilled.log.read_text(errors="replace"))


@long
def test_the_mirror_leaves_clients_their_share_of_full_links_and_ends(tmp_path):
    """Only the gateway has a port for the other site, so the mirror needs the same link as its clients."""
    with busy_cluster(tmp_path, CASES["full-links"], STRIPES) as cluster, Machine(tmp_path, "west") as west:
        load, gateway, net = cluster.load, cluster.gateway, cluster.hardware.net
        west.wrapper = cluster.hardware.wrapper(HOST)
        west.s3, west.admin = (f"{net.address[HOST]}:{port}" for port in (9000, 9001))
        for server, machine in ((gateway, gateway.name), (west, HOST)):
            server.extra += ["--site-addr", f"{net.address[machine]}:9003"]
        gateway.restart()
        west.start()
        backlog, keys = S3(gateway.access, "backlog"), [str(number) for number in range(6)]
        backlog.send("PUT", "")
        for key in keys:
            backlog.send("PUT", key, content(key, LARGE))
        load.add_uploads(gateway.name, UPLOADS, MIB)
        add_guest_and_mount(load, gateway, cluster.tree)
        cluster.limit()
        west.run("site", "pair", gateway.ask("site", "token", "--name", "east")["token"], "--name", "west")

        def has_first_copy() -> bool:
            with net.inside(HOST):
                return any(one["name"] == "backlog" and one["lag_ms"] is not None for one in west.ask("site", "status")["datasets"])

        cluster.assert_shares_links_with("the first copy", has_first_copy)
        assert [key for key in keys if S3(west.access, "backlog").send("GET", key) != content(key, LARGE)] == []


@long
def test_going_around_a_slow_machine_costs_no_more_than_around_a_dead_one(tmp_path):
    """The cost is what the uploads take of the disks, and the risk to them: they must survive their gateway."""
    with busy_cluster(tmp_path, Case(), STRIPES) as cluster:
        load, gateway, victim, net = cluster.load, cluster.gateway, cluster.follower, cluster.hardware.net

        def cost() -> int:
            def used() -> int:
                return sum(shutil.disk_usage(path).used for node in cluster.nodes for path in node.dirs)

            before = used()
            for _ in range(2 * UPLOADS):
                load.put(gateway.name, str(len(load.objects)), LARGE)
            return used() - before

        victim.kill()
        gateway.wait_disks(victim.name, "silent")
        while_dead = cost()
        victim.start()
        gateway.wait_disks(victim.name, "in")
        net.limit_machine(victim.name, SLOW_MBIT)
        gateway.api.finding("machine_slow", machine=victim.name)
        while_slow = cost()
        cluster.lose_gateway()
        print(f"\n{while_dead // MIB} MiB while it was dead, and {while_slow // MIB} MiB while it was slow")
        assert load.unreadable(cluster.leader) == []
        assert while_slow < 1.2 * while_dead


@long
def test_a_slow_machine_gets_shards_when_only_it_and_the_gateway_are_left(tmp_path):
    with busy_cluster(tmp_path, Case(), COPIES) as cluster:
        load, gateway, slow, dead = cluster.load, cluster.gateway, cluster.follower, cluster.leader
        cluster.hardware.net.limit_machine(slow.name, SLOW_MBIT)
        gateway.api.finding("machine_slow", machine=slow.name)
        dead.kill()
        wait_for("another node leads", lambda: gateway.leader() != dead.name, pause=0.3)
        gateway.wait_disks(dead.name, "silent")
        # Together they are more than the slow link carries before an append times out.
        load.add_uploads(gateway.name, 4, 2 * MIB)
        load.run()
        cluster.lose_gateway()
        dead.start()
        assert load.errors() + load.unreadable(slow) == []


class WithOneEmulatedDisk(BusyHardware):
    """The last disk of the last machine can be delayed. Its peers, in memory, are as quick as NVMe disks."""

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            super().__enter__()
            stack.push(self)
            self.emulated = self.stack.enter_context(devices.Devices(self.folder, 1, 1024, records=False))
            stack.pop_all()
        return self

    def directories(self, name: str) -> list:
        in_memory = super().directories(name)
        return [*in_memory[:-1], self.emulated.mounts[0] / "data"] if name == NODES[-1] else in_memory


@long
@pytest.mark.skipif(bool(devices.lacking()), reason=devices.lacking())
def test_a_disk_of_a_few_milliseconds_is_slow_among_much_quicker_ones(tmp_path):
    with busy_cluster(tmp_path, Case(), COPIES, WithOneEmulatedDisk) as cluster:
        gateway, victim = cluster.gateway, max(cluster.nodes, key=lambda node: node.name)
        gateway.run("disk", "set", *(str(row["disk"]) for row in gateway.disks()), "--device-class", "ssd")
        cluster.load.add_volume_writes(gateway, 1, 4 * KIB, pause_s=0.02)
        # Without a pause they would fill the processors of a small machine, and the wait for those excuses so short a time.
        cluster.load.add_uploads(gateway.name, 1, MIB, pause_s=0.2)
        # A flush of ext4 is about five operations of the device.
        cluster.hardware.emulated.delay(0, 2)
        cluster.load.run(until=lambda: gateway.api.finding("disk_slow", disk=victim.disk(victim.dirs[-1])["disk"]))
        assert gateway.metrics()["bixi_slow_part_seconds"] < 0.020, "the limit for hard disks would have found it too"
        assert cluster.load.errors() == []
