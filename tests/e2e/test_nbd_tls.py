"""NBD inside TLS: with --nbd-tls a server speaks nothing else, and admits only authorised clients."""

import struct
import subprocess

import pytest

from harness import Server, free_port
from nbd import ABORT, ACK, GO, LIST, OPTION, REPLY, Nbd, NbdError
from test_nbd import SIZE, tool

ERR_INVALID, ERR_TLS_REQD, STARTTLS = 0x80000003, 0x80000005, 5


def openssl(*argv, folder) -> None:
    subprocess.run(["openssl", *map(str, argv)], cwd=folder, check=True, capture_output=True)


def authority(folder, name: str) -> None:
    """A directory as GnuTLS's clients like it: ca-cert.pem, and a key and certificate for either side."""
    (folder / name).mkdir()
    where = folder / name
    extensions = where / "extensions"
    extensions.write_text("subjectAltName=DNS:localhost,IP:127.0.0.1\n")
    subject = ["-subj", f"/CN={name}"]
    openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "ca-key.pem", "-out", "ca-cert.pem", "-days", 9, *subject, folder=where)
    for side in ["server", "client"]:
        openssl("req", "-newkey", "rsa:2048", "-nodes", "-keyout", f"{side}-key.pem", "-out", "request.pem", "-subj", f"/CN={side}", folder=where)
        openssl(
            "x509", "-req", "-in", "request.pem", "-CA", "ca-cert.pem", "-CAkey", "ca-key.pem", "-CAcreateserial",
            "-out", f"{side}-cert.pem", "-days", 9, "-extfile", "extensions", folder=where,
        )


@pytest.fixture(scope="module")
def certs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certs")
    authority(folder, "ours")
    authority(folder, "theirs")
    # A client that trusts the server but has no certificate.
    (folder / "bare").mkdir()
    (folder / "bare" / "ca-cert.pem").write_bytes((folder / "ours" / "ca-cert.pem").read_bytes())
    return folder


def serve(tmp_path, certs, *more) -> Server:
    nbd = f"127.0.0.1:{free_port()}"
    ours = certs / "ours"
    extra = ("--nbd-addr", nbd, "--tls-cert", ours / "server-cert.pem", "--tls-key", ours / "server-key.pem", "--nbd-tls", *more)
    # With four reactors no volume is on the first, so each connection moves there with its TLS session.
    extra += ("--threads", "4")
    server = Server(tmp_path, extra=tuple(map(str, extra)))
    server.nbd = nbd
    server.start()
    done = server.command("volume", "create", "disk", "--size", str(SIZE))
    assert done.returncode == 0, done
    return server


def secure(server, folder) -> str:
    return f"nbds://{server.nbd}/disk?tls-certificates={folder}"


def info(server, folder) -> subprocess.CompletedProcess:
    return subprocess.run(["nbdinfo", secure(server, folder)], capture_output=True, text=True, timeout=60)


def test_everything_is_inside_tls(tmp_path, certs):
    server = serve(tmp_path / "server", certs)
    try:
        told = info(server, certs / "bare")
        assert told.returncode == 0 and f"export-size: {SIZE}" in told.stdout, told
        image = tmp_path / "image"
        image.write_bytes(bytes(range(256)) * (SIZE // 256))
        tool("nbdcopy", image, secure(server, certs / "bare"))
        tool("nbdcopy", "--connections=4", secure(server, certs / "bare"), tmp_path / "back")
        assert (tmp_path / "back").read_bytes() == image.read_bytes()
        # A client that does not trust us hangs up.
        assert info(server, certs / "theirs").returncode != 0
        # Without TLS every option is answered with "TLS required", and the session continues.
        client = Nbd(server.nbd)
        for option, data in [(LIST, b""), (GO, b"\0\0\0\4disk\0\0"), (99, b"x" * 5000)]:
            assert client.option(option, data)[-1][0] == ERR_TLS_REQD
        assert client.option(STARTTLS, b"x")[-1][0] == ERR_INVALID
        # The payload of an ABORT is ignored.
        assert client.option(ABORT, b"bye")[-1][0] == ACK
        # A client that cannot receive that error is disconnected.
        old = Nbd(server.nbd, flags=0)
        assert old.socket.recv(1) == b""
        with pytest.raises(NbdError):
            Nbd(server.nbd).go("disk")
        plain = subprocess.run(["nbdinfo", f"nbd://{server.nbd}/disk"], capture_output=True, text=True, timeout=60)
        assert plain.returncode != 0 and str(SIZE) not in plain.stdout, plain
    finally:
        assert server.stop() == 0


def test_what_is_said_in_the_clear_behind_starttls_is_never_obeyed(tmp_path, certs):
    server = serve(tmp_path / "server", certs)
    try:
        # A man in the middle injects options after the client's STARTTLS, to have them taken for the client's own.
        client = Nbd(server.nbd)
        injected = struct.pack(">QII", OPTION, GO, 10) + b"\0\0\0\4disk\0\0"
        client.socket.sendall(struct.pack(">QII", OPTION, STARTTLS, 0) + injected)
        assert struct.unpack(">QIII", client.take(20))[2:] == (ACK, 0)
        said = b""
        try:
            while piece := client.socket.recv(4096):
                said += piece
        except ConnectionError:
            pass
        # At most an alert: no reply to an option, and no size.
        assert REPLY.to_bytes(8, "big") not in said and SIZE.to_bytes(8, "big") not in said, said
        assert info(server, certs / "bare").returncode == 0
    finally:
        assert server.stop() == 0


def test_only_clients_with_certificates_are_admitted(tmp_path, certs):
    server = serve(tmp_path / "server", certs, "--nbd-client-ca", certs / "ours" / "ca-cert.pem")
    try:
        assert info(server, certs / "ours").returncode == 0
        assert info(server, certs / "bare").returncode != 0
        # A stranger's certificate, though it trusts us.
        stranger = tmp_path / "stranger"
        stranger.mkdir()
        for name, source in [("ca-cert.pem", "ours"), ("client-cert.pem", "theirs"), ("client-key.pem", "theirs")]:
            (stranger / name).write_bytes((certs / source / name).read_bytes())
        assert info(server, stranger).returncode != 0
        assert info(server, certs / "ours").returncode == 0
    finally:
        assert server.stop() == 0
