"""A client dies in the middle of an upload: nothing of it is seen, and the space that it took comes back. Row 24 of
the fault table in docs/internals/semantics.md."""

import socket
import struct

import pytest

from cases import long_except_first
from harness import Server, noise, wait_for
from raw import UNSIGNED, Raw, quoted

MIB = 1 << 20
# More than two chunks of 128 MiB; the last one stays open, for others to fill.
SENT, PROMISED = 300 * MIB, 600 * MIB
CHUNK = 128 * MIB


@pytest.fixture
def server(tmp_path):
    server = Server(tmp_path, dirs=1)
    server.start()
    yield server
    server.stop()


def taken(server) -> int:
    """Bytes of the slots that hold something."""
    return (server.dirs[0] / "data").stat().st_size - int(server.metrics()["bixi_slots_free_bytes"])


def die_in_the_middle(server, path: str, query=()) -> None:
    """Sends a half of what it promised; then its socket is gone, as that of a killed process on a lost machine."""
    raw = Raw(server.access)
    headers = {"host": raw.access.host, "content-length": str(PROMISED)}
    headers = raw.signed("PUT", path, query, headers, b"", payload_hash=UNSIGNED)
    target = quoted(path) + ("?" + "&".join(f"{name}={value}" for name, value in query) if query else "")
    head = f"PUT {target} HTTP/1.1\r\n" + "".join(f"{name}: {value}\r\n" for name, value in headers.items()) + "\r\n"
    host, port = raw.access.host.split(":")
    piece = noise("half", MIB)
    with socket.create_connection((host, int(port)), timeout=120) as connection:
        connection.sendall(head.encode())
        for _ in range(SENT // MIB):
            connection.sendall(piece)
        # Reset the connection instead of closing it.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def comes_back(server, before: int) -> None:
    wait_for("its space comes back", lambda: taken(server) <= before + CHUNK + 16 * MIB, pause=0.2)


@pytest.mark.parametrize("what", long_except_first(["an object", "a part"]))
def test_the_space_of_a_half_sent_upload_comes_back(server, what):
    client = server.client()
    client.create_bucket(Bucket="half")
    client.put_object(Bucket="half", Key="other", Body=noise("other", 5 * MIB))
    before, query = taken(server), []
    if what == "a part":
        upload = client.create_multipart_upload(Bucket="half", Key="k")["UploadId"]
        query = [("partNumber", "1"), ("uploadId", upload)]
    die_in_the_middle(server, "/half/k", query)
    most = (server.dirs[0] / "data").stat().st_size
    assert most >= before + SENT * 3 // 4, f"only {(most - before) // MIB} MiB came to the disk"
    comes_back(server, before)
    assert [row["Key"] for row in client.list_objects_v2(Bucket="half")["Contents"]] == ["other"]
    if what == "a part":
        ask = {"Bucket": "half", "Key": "k", "UploadId": upload}
        assert "Parts" not in client.list_parts(**ask)
        # Parts that did arrive stay so that the upload can continue, and go when it is aborted.
        for number in range(1, 6):
            client.upload_part(**ask, PartNumber=number, Body=noise(str(number), 60 * MIB))
        assert taken(server) >= before + 300 * MIB
        client.abort_multipart_upload(**ask)
        comes_back(server, before)
    assert client.get_object(Bucket="half", Key="other")["Body"].read() == noise("other", 5 * MIB)
    assert server.command("fsck").returncode == 0
