"""How a node starts and stops: emptied, before the metadata, behind NAT, in another rack, behind a load balancer."""

import contextlib
import pathlib
import shutil
import signal
import socket
import socketserver
import threading
import time

import pytest

from harness import free_port, is_ready, stays, wait_for
from machines import USAGE, Machine, Objects, cluster_of, get, joined
from signs import frozen


def empty(machine: Machine) -> None:
    machine.kill()
    for directory in machine.dirs:
        shutil.rmtree(directory)
        directory.mkdir()


def holds_a_store(machine: Machine) -> bool:
    return any((directory / name).exists() for directory in machine.dirs for name in ("identity", "credentials", "root-key"))


def pair(address: str) -> tuple:
    host, port = address.split(":")
    return host, int(port)


@contextlib.contextmanager
def forwarding(outside: str, inside: str):
    """What NAT does: connections to one port go to another."""

    def copy(source: socket.socket, target: socket.socket) -> None:
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError):
            while piece := source.recv(1 << 16):
                target.sendall(piece)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    class Forwarder(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError), socket.create_connection(pair(inside)) as behind:
                threading.Thread(target=copy, args=(behind, self.request), daemon=True).start()
                copy(self.request, behind)

    with socketserver.ThreadingTCPServer(pair(outside), Forwarder) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


@pytest.mark.long
def test_an_emptied_node_founds_no_second_cluster_and_joins_again_as_it_is_told(tmp_path):
    with cluster_of(tmp_path, "abc") as (a, b, c):
        objects = Objects(a).put("first")
        a.wait_whole(losses=2)
        empty(c)
        said = c.refused_start("--internal-addr", c.internal, "--contact", a.internal)
        assert "cluster remove" in said and "--lost --yes" in said and "bixi cluster join" in said
        assert "bixi cluster join" in c.refused_start(), "its state directory remembers the others"
        assert not holds_a_store(c)

        wait_for("it is removed", lambda: a.command("cluster", "remove", "c", "--lost", "--yes").returncode == 0, pause=0.5)
        c.join(b)
        c.start()
        assert c.status()["cluster_id"] == a.status()["cluster_id"]
        objects.put("second").check(c)


def test_an_emptied_node_under_systemd_founds_no_cluster_even_if_all_others_are_stopped(tmp_path):
    a, b = Machine(tmp_path, "a"), Machine(tmp_path, "b")
    state = tmp_path / "service"
    b.environment["STATE_DIRECTORY"] = str(state)
    with joined([a, b], redundancy=None):
        wait_for("it remembers a", lambda: any(a.internal in file.read_text() for file in state.rglob("*.json")))
        a.kill()
        empty(b)
        assert "bixi cluster init" in b.refused_start() and not holds_a_store(b)


def test_a_contact_never_lets_empty_directories_found_a_cluster(tmp_path):
    with Machine(tmp_path) as new:
        nobody = f"127.0.0.1:{free_port()}"
        assert "bixi cluster join" in new.refused_start("--internal-addr", new.internal, "--contact", nobody)
        assert not holds_a_store(new)


@pytest.mark.long
def test_an_emptied_node_founds_a_cluster_only_if_all_that_it_knew_are_gone_or_by_init(tmp_path):
    with cluster_of(tmp_path, "abc") as (a, b, c):
        old = a.status()["cluster_id"]
        for machine in (b, c):
            state = machine.folder / "state"
            wait_for("it remembers a", lambda state=state: any(a.internal in file.read_text() for file in state.rglob("*.json")))
        empty(b)
        empty(c)
        with frozen(a):
            c.refused_start()
        assert not holds_a_store(c)

        b.internal = f"127.0.0.1:{free_port()}"
        b.init()
        b.start()
        assert b.status()["cluster_id"] != old
        a.kill()
        c.start()
        assert c.status()["cluster_id"] != old


@pytest.mark.long
@pytest.mark.parametrize("early", [0, 3], ids=["with a replica", "without a replica"])
def test_a_node_that_boots_before_the_metadata_waits_and_says_for_what(tmp_path, early):
    with cluster_of(tmp_path, "abcd") as machines:
        objects, node, (_, b, c, _) = Objects(machines[0]).put("first"), machines[early], machines
        wait_for("it knows the replicas", lambda: c.internal in (node.dirs[0] / "node.json").read_text())
        for machine in machines:
            machine.kill()
        node.log.unlink()
        node.launch()
        node.logged("waiting for the metadata")
        assert b.internal in node.log.read_text() and c.internal in node.log.read_text()
        wait_for("it is alive", lambda: get(node.admin, "/health/live")[0] == 200)
        for path in ("/health/ready", "/v1/status", "/"):
            status, text = get(node.admin, path)
            assert status == 503 and "waiting for the metadata" in text, path
        assert [get(node.s3, path)[0] for path in ("/health/live", "/minio/health/live", "/health/ready")] == [200, 200, 503]
        status, text = get(node.s3, "/bucket/first")
        assert status == 503 and "<Code>ServiceUnavailable</Code>" in text and b.internal not in text
        with socket.create_connection(node.nbd.split(":"), timeout=5) as guest:
            assert guest.recv(1) == b""
        done = node.command("status", "--timeout", "5", text=True)
        assert done.returncode != 0 and "waiting for the metadata" in done.stderr, done
        stays("it waits", lambda: node.process.poll() is None and not is_ready(node.admin), 30)
        assert node.stop() == 0, "it can be stopped while it waits"

        for machine in (node, b, c):
            machine.launch()
        wait_for("it is ready", lambda: node.readiness() == (200, 200))
        objects.check(node)


@pytest.mark.long
def test_a_node_listens_on_another_address_than_the_others_use(tmp_path):
    inside = f"127.0.0.1:{free_port()}"
    with cluster_of(tmp_path, "a", redundancy=None) as (a,), Machine(tmp_path, "b") as b, forwarding(b.internal, inside):
        b.join(a)
        b.extra = ["--internal-listen", inside]
        b.start()
        a.wait_disks("b", "in")
        a.set_redundancy("copies:2")
        objects = Objects(a).put("first")
        a.wait_whole(losses=1)
        assert wait_for("it is listed", lambda: a.machines().get("b"))["address"].startswith(b.internal)

        assert b.stop() == 0
        b.extra, b.environment["BIXI_INTERNAL_LISTEN"] = [], inside
        b.start()
        # All that a has must pass the forwarder.
        a.run("cluster", "set-redundancy", "copies:1", "--yes")
        a.run("node", "drain", "a", "--wait")
        objects.check()


def test_zone_and_rack_are_changed_at_a_restart_and_kept(tmp_path):
    def domains_after(*flags) -> set:
        a.extra = list(flags)
        a.restart()
        return {row["domain"] for row in a.disks()}

    with cluster_of(tmp_path, "a", dirs=2, redundancy=None) as (a,):
        objects, numbers = Objects(a).put("first"), [row["disk"] for row in a.disks()]
        before = {row["domain"] for row in a.disks()}
        placed = domains_after("--zone", "east", "--rack", "r7")
        assert all(domain.startswith("east/r7/") for domain in placed), placed
        assert domains_after() == placed
        assert domains_after("--rack", "r8") == {domain.replace("r7", "r8") for domain in placed}
        assert domains_after("--zone", "", "--rack", "") == before
        assert [row["disk"] for row in a.disks()] == numbers
        objects.check()
        assert a.stop() == 0
        a.extra = []
        for flag in ("--zone", "--rack"):
            a.refused_start(flag, "a/b", code=USAGE)
        a.start()
        assert {row["domain"] for row in a.disks()} == before


@pytest.mark.long
def test_data_spreads_over_zones_that_are_set_after_joining(tmp_path):
    with cluster_of(tmp_path, "abcd", redundancy="copies:2") as machines:
        a, b, c, d = machines
        # All data lies on the two that are to share a zone.
        west = [a.disk(one.dirs[0])["disk"] for one in (c, d)]
        a.run("disk", "set", *west, "--metadata-only")
        objects = Objects(a).put("first")
        wait_for("a and b have it", lambda: {row["node"] for row in a.disks() if row["shards"]} == {"a", "b"}, pause=0.5)
        a.run("disk", "set", *west, "--metadata-only=false")
        for machine, zone in zip(machines, ("east", "east", "west", "north"), strict=True):
            machine.extra = ["--zone", zone]
            machine.restart()
        is_safe = lambda: a.command("safe-to-remove", "node", "a", "node", "b").returncode == 0
        wait_for("the zone may go", is_safe, patience=200, pause=1)
        a.kill()
        b.kill()
        objects.check(c)


def test_a_stopping_server_is_not_ready_but_serves_for_its_stop_delay(tmp_path):
    with Machine(tmp_path) as server:
        server.environment["BIXI_STOP_DELAY"] = "4"
        server.start()
        objects = Objects(server)
        asked = time.monotonic()
        server.signal(signal.SIGTERM)
        wait_for("it is not ready", lambda: server.readiness() == (503, 503), patience=3)
        assert objects.takes_a_write() and get(server.admin, "/health/live")[0] == 200
        assert server.process.wait(60) == 0 and time.monotonic() - asked >= 4
        server.extra = ["--stop-delay", "0"]
        server.start()
        objects.check()


@pytest.mark.parametrize("flag", ["--stop-delay=61", "--stop-delay=-1", "--stop-delay=soon", "--internal-listen=9100"])
def test_a_bad_stop_delay_or_listen_address_is_refused_by_its_name(tmp_path, flag):
    server = Machine(tmp_path)
    assert flag.split("=")[0] in server.refused_start("--internal-addr", server.internal, flag, code=USAGE)


def test_the_unit_waits_for_its_mounts_and_for_a_slow_stop():
    (unit,) = (pathlib.Path(__file__).parents[2] / "deploy").rglob("bixi.service")
    assert {"RequiresMountsFor=/var/lib/bixi/data", "TimeoutStopSec=45"} <= set(unit.read_text().splitlines())
