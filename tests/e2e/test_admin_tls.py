"""The admin port inside TLS."""

import http.client
import signal
import socket
import ssl

import pytest

from harness import wait_for
from machines import UNAVAILABLE, USAGE, Machine, cluster_of, get, issue_certificate


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certificates")
    for name in ("own", "other"):
        issue_certificate(folder / name, "127.0.0.1")
    return folder


def flags(folder, mode: str = "--admin-tls") -> tuple:
    return mode, "--tls-cert", str(folder / "own.pem"), "--tls-key", str(folder / "own.key")


def inside_tls(server: Machine, authority) -> list:
    return ["--admin-addr", f"https://{server.admin}", "--ca-file", authority]


def status_inside_tls(server: Machine, authority, path: str) -> int:
    connection = http.client.HTTPSConnection(server.admin, timeout=60, context=ssl.create_default_context(cafile=authority))
    try:
        connection.request("GET", path)
        return connection.getresponse().status
    finally:
        connection.close()


@pytest.fixture(scope="module")
def server(tmp_path_factory, folder):
    with Machine(tmp_path_factory.mktemp("server"), extra=flags(folder)) as server:
        server.start()
        yield server


def test_the_admin_port_takes_tls_and_plain_http(server, folder):
    secure = inside_tls(server, folder / "own.pem")
    assert server.ask("status", *secure)["cluster_id"] == server.status()["cluster_id"]
    server.run("bucket", "create", "bucket", *secure)
    server.run("volume", "create", "disk", "--size", "1M", *secure)
    for path, status in [("/", 200), ("/health/ready", 200), ("/metrics", 200), ("/v1/status", 403)]:
        assert status_inside_tls(server, folder / "own.pem", path) == get(server.admin, path)[0] == status, path


def test_a_command_refuses_an_admin_port_that_it_cannot_trust(server, folder):
    assert "certificate" in server.run("status", *inside_tls(server, folder / "other.pem"), code=UNAVAILABLE)
    assert "certificate" in server.run("status", "--admin-addr", f"https://{server.admin}", code=UNAVAILABLE)
    done = server.command("status", *inside_tls(server, folder / "absent.pem"), text=True)
    assert done.returncode != 0 and "absent.pem" in done.stderr, done


def test_half_a_handshake_holds_up_no_other_client_of_the_admin_port(server, folder):
    host, port = server.admin.split(":")
    connections = [socket.create_connection((host, int(port))) for _ in range(3)]
    for connection, sent in zip(connections, (b"", b"\x16\x03", b"\x16\x03\x01\x00\x04junk"), strict=True):
        connection.sendall(sent)
    assert status_inside_tls(server, folder / "own.pem", "/health/ready") == get(server.admin, "/health/ready")[0] == 200
    for connection in connections:
        connection.close()


def test_required_tls_leaves_only_health_plain_and_takes_a_renewed_certificate(tmp_path):
    issue_certificate(tmp_path / "own", "127.0.0.1")
    with Machine(tmp_path, extra=flags(tmp_path, "--admin-tls=required")) as server:
        server.start()
        assert get(server.admin, "/health/live")[0] == get(server.admin, "/health/ready")[0] == 200
        for path in ("/", "/metrics", "/v1/status"):
            assert get(server.admin, path)[0] == 403, path
        done = server.command("key", "create", "--user", "plain", text=True)
        assert done.returncode != 0 and "https" in done.stderr, done
        secure = inside_tls(server, tmp_path / "own.pem")
        assert [key["user"] for key in server.ask("key", "list", *secure)["keys"]] == ["root"]
        assert status_inside_tls(server, tmp_path / "own.pem", "/metrics") == 200
        server.logged(f"https://{server.admin}")

        issue_certificate(tmp_path / "own", "127.0.0.1")
        server.signal(signal.SIGHUP)
        wait_for("the new one is shown", lambda: server.command("status", *secure).returncode == 0, patience=30)


@pytest.mark.long
def test_nodes_that_require_tls_still_carry_out_commands_for_each_other(tmp_path, folder):
    with cluster_of(tmp_path, "abc") as machines:
        a, b, _ = machines
        for machine in machines:
            machine.extra = list(flags(folder, "--admin-tls=required"))
            machine.restart()
        secure = inside_tls(a, folder / "own.pem")
        assert a.ask("disk", "add", tmp_path / "more", "--node", "b", *secure)["node"] == "b"
        assert a.ask("kms", "rotate-root-key", *secure)["nodes"] == 3
        a.run("volume", "create", "disk", "--size", "1M", *secure)
        b.write_volume("disk", b"attached on b")
        a.run("volume", "snapshot", "disk@s", *secure)
        assert a.read_volume("disk@s", 13) == b"attached on b"


def test_admin_tls_without_a_certificate_or_in_an_unknown_mode_is_refused(tmp_path, folder):
    server = Machine(tmp_path)
    assert "--tls-cert" in server.refused_start("--admin-tls", code=USAGE)
    assert "required" in server.refused_start(*flags(folder, "--admin-tls=perhaps"), code=USAGE)
    assert not server.dirs[0].exists()
