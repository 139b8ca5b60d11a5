"""What a tenant gets beside one that does its worst, and under its limits. All figures are ratios within one run."""

import resource
import subprocess

import pytest

from control_group import MemoryLimit
from harness import wait_for
from loads import PROTOCOLS, SMALL, Gateway, Tenant, drive, drive_beside
from machines import MIB, joined
from nvme import KEEP_ALIVE

pytestmark = [pytest.mark.long, pytest.mark.alone]
SECONDS, WARM_UP = 4, 2
MEMORY = MemoryLimit(1024 * MIB)


@pytest.fixture
def server(tmp_path):
    if lacking := MEMORY.lacking():
        pytest.skip(lacking)
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    # One reactor leaves a core to the clients, so the server is what they compete for.
    with MEMORY, Gateway(tmp_path, "a", "--threads", "1") as server:
        server.wrapper = MEMORY.wrapper()
        server.start()
        yield server
        assert MEMORY.kills() == 0 and server.process.poll() is None


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with joined([Gateway(tmp_path_factory.mktemp("nodes"), name) for name in "abc"]) as nodes:
        yield nodes


def queued_in_kernel(line):
    """The bytes in the send buffer of each connection to the port that this line uses."""
    port = line.stream.getpeername()[1]
    rows = subprocess.check_output(["ss", "-Htn", "sport", f":{port}"], text=True).splitlines()
    return [int(row.split()[2]) for row in rows]


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_four_connections_get_two_fifths_of_all_requests_beside_256(server, protocol):
    few, many = Tenant(server).lines(protocol, 4), Tenant(server).lines(protocol, 256)
    own, other = drive_beside(few, many, SECONDS, WARM_UP)
    print(f"{protocol}: {own} beside {other} on {len(many)} connections")
    assert len(many) == 256 and own["failed"] == 0 and own["ok"] >= 0.4 * (own["ok"] + other["ok"])


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_tenant_keeps_two_fifths_of_its_rate_beside_one_that_does_its_worst(server, protocol):
    anna, worst = Tenant(server), Tenant(server)
    own = anna.lines(protocol, 4)
    alone = drive(own, SECONDS, 1)
    large = worst.lines(protocol, 64, MIB)
    beside_flood, _ = drive_beside(own, large, SECONDS, WARM_UP)

    more = worst.lines(protocol, 1100, MIB)
    for line in large + more[-200:]:
        line.stall(100)
    beside_stalls = drive(own, SECONDS, WARM_UP)
    print(f"{protocol}: {alone}, {beside_flood}, {beside_stalls}, {len(more)} more connections, {server.peak_resident_mib()} MiB")
    for beside in (beside_flood, beside_stalls):
        assert beside["failed"] == 0 and beside["ok"] >= 0.4 * alone["ok"]
    assert [one for one in PROTOCOLS if not anna.line(one, MIB).works()] == []
    assert server.peak_resident_mib() < 400
    assert max(queued_in_kernel(anna.line(protocol))) < MIB


@pytest.mark.parametrize(
    "flag, limit, length, connections",
    [("--requests", 300, SMALL, (4, 4, 4)), ("--requests", 300, SMALL, (16, 1, 0)), ("--bandwidth", 8 * MIB, 64 << 10, (8, 2, 1))],
)
def test_a_limit_holds_within_a_tenth_over_three_nodes_and_all_protocols(nodes, flag, limit, length, connections):
    anna = Tenant(nodes[0])
    lines = [anna.line(protocol, length) for protocol in ("nvme", "nbd")]
    for node, count in zip(nodes, connections):
        lines += [anna.line(protocol, length, node) for protocol in ("s3", "nfs") * count]
    nodes[0].run("quota", "set", "--account", anna.name, flag, limit)
    counts = drive(lines, SECONDS, WARM_UP)
    assert counts["ok"] / SECONDS * (length if flag == "--bandwidth" else 1) == pytest.approx(limit, rel=0.1)


def test_above_its_limit_s3_is_told_to_slow_down_and_hosts_only_wait(nodes):
    anna = Tenant(nodes[0])
    of_s3, of_hosts = anna.lines("s3", 60), [anna.line(protocol) for protocol in ("nvme", "nbd", "nfs") * 10]
    nodes[0].run("quota", "set", "--account", anna.name, "--requests", 10)
    wait_for("some are refused", lambda: drive(of_s3, 0)["failed"])
    assert drive(of_hosts, 0)["failed"] == 0
    of_hosts[0].stall(100)
    of_hosts[0].client.admin.socket.settimeout(5)
    assert of_hosts[0].client.admin.status(KEEP_ALIVE) == 0
