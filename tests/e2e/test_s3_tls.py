"""S3 inside TLS with the certificates that people have, and what a load balancer asks."""

import http.client
import signal
import socket
import ssl
import subprocess

import pytest

from harness import Server, free_port, is_ready, program, wait_for


def openssl(folder, *argv) -> None:
    subprocess.run(["openssl", *map(str, argv)], cwd=folder, check=True, capture_output=True)


def own_authority(folder, name: str) -> None:
    """What the shortest command makes: a certificate that is its own authority."""
    openssl(folder, "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", f"{name}.key", "-out", f"{name}.pem",
            "-days", 9, "-subj", f"/CN={name}")


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certificates")
    for name in ("first", "second"):
        own_authority(folder, name)
    openssl(folder, "req", "-newkey", "rsa:2048", "-nodes", "-keyout", "old.key", "-out", "old.csr", "-subj", "/CN=localhost")
    openssl(folder, "x509", "-req", "-in", "old.csr", "-signkey", "old.key", "-out", "old.pem", "-days", 9)
    return folder


def shown(address: str) -> str:
    """The certificate that a server shows, PEM."""
    host, port = address.split(":")
    return ssl.get_server_certificate((host, int(port)))


@pytest.fixture(scope="module")
def server(tmp_path_factory, folder):
    where = tmp_path_factory.mktemp("server")
    for kind in ("pem", "key"):
        (where / f"now.{kind}").write_bytes((folder / f"first.{kind}").read_bytes())
    flags = ("--tls-cert", str(where / "now.pem"), "--tls-key", str(where / "now.key"))
    server = Server(where, dirs=1, extra=flags)
    server.start()
    yield server
    assert server.stop() == 0


def test_the_programs_own_commands_reach_it(server, folder, tmp_path):
    assert server.command("bucket", "create", "plain").returncode == 0
    (tmp_path / "file").write_bytes(b"inside")
    assert server.command("object", "cp", tmp_path / "file", "s3://plain/k").returncode == 0
    assert server.command("object", "cat", "s3://plain/k", "--ca-file", folder / "first.pem").stdout == b"inside"
    refused = server.command("object", "cat", "s3://plain/k", "--ca-file", folder / "second.pem", text=True)
    assert refused.returncode == 6 and "certificate" in refused.stderr, refused


def test_a_renewed_certificate_is_taken_up_and_a_broken_one_is_not(server, folder):
    assert shown(server.s3) == (folder / "first.pem").read_text()
    for text in (b"", b"-----BEGIN CERTIFICATE-----\nrubbish"):
        (server.folder / "now.pem").write_bytes(text)
        server.signal(signal.SIGHUP)
        wait_for("it says so", lambda: "stays" in server.log.read_text(errors="replace"))
        assert shown(server.s3) == (folder / "first.pem").read_text()
    for kind in ("key", "pem"):
        (server.folder / f"now.{kind}").write_bytes((folder / f"second.{kind}").read_bytes())
    server.signal(signal.SIGHUP)
    wait_for("the new one is shown", lambda: shown(server.s3) == (folder / "second.pem").read_text(), patience=20)
    assert server.process.poll() is None and server.command("bucket", "list").returncode == 0


def test_a_certificate_without_names_is_refused_with_the_reason(tmp_path, folder):
    argv = [program(), "server", tmp_path / "disk", "--s3-addr", f"127.0.0.1:{free_port()}", "--admin-addr", f"127.0.0.1:{free_port()}"]
    argv += ["--tls-cert", folder / "old.pem", "--tls-key", folder / "old.key"]
    done = subprocess.run(list(map(str, argv)), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1 and "subjectAltName" in done.stderr, done
    argv[-1] = folder / "first.key"
    argv[-3] = folder / "second.pem"
    done = subprocess.run(list(map(str, argv)), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1 and "key" in done.stderr.lower(), done


def status_of(address: str, path: str, method: str = "GET", **headers) -> int:
    connection = http.client.HTTPConnection(address, timeout=30)
    connection.request(method, path, headers=headers)
    return connection.getresponse().status


def test_a_load_balancer_is_answered_on_the_port_of_s3(tmp_path):
    server = Server(tmp_path, dirs=1)
    server.start()
    try:
        for path in ("/health/live", "/health/ready", "/minio/health/live", "/minio/health/ready", "/minio/health/cluster"):
            assert status_of(server.s3, path) == status_of(server.s3, path, "HEAD") == 200, path
        assert status_of(server.s3, "/health") == status_of(server.s3, "/health/live?x=1") == 404
        assert status_of(server.s3, "/health/live", "PUT") == 404
        client = server.client()
        client.create_bucket(Bucket="health")
        client.put_object(Bucket="health", Key="live", Body=b"a bucket may have that name")
        assert client.get_object(Bucket="health", Key="live")["Body"].read() == b"a bucket may have that name"
    finally:
        server.stop()


def test_every_address_of_a_name_is_listened_on(tmp_path):
    """`localhost` is ::1 and 127.0.0.1 on most machines."""
    found = {entry[4][0] for entry in socket.getaddrinfo("localhost", 80, proto=socket.IPPROTO_TCP)} | {"127.0.0.1"}
    server = Server(tmp_path, dirs=1)
    port = server.s3.split(":")[1]
    server.s3 = f"localhost:{port}"
    server.start()
    try:
        assert is_ready(server.admin)
        for address in found:
            socket.create_connection((address, int(port)), timeout=10).close()
    finally:
        server.stop()
