"""A volume that was written at random comes to be read with as few disk requests as one written in order."""

import random

import pytest

from harness import noise, wait_for
from nbd import Nbd
from test_nbd import MIB, Nbdserver

BLOCK = 32 << 10
DISK_REQUESTS = "bixi_disk_request_duration_seconds_count"


@pytest.fixture
def server(tmp_path):
    server = Nbdserver(tmp_path, dirs=1)
    server.environment["BIXI_LOG"] = "info"
    server.start()
    yield server
    server.kill()


def write(server, name: str, content: bytes, *options, shuffled: bool = True) -> Nbd:
    """Creates a volume and fills it block by block."""
    server.make(name, len(content), *options)
    client = Nbd(server.nbd).go(name)
    places = list(range(0, len(content), BLOCK))
    if shuffled:
        random.Random(1).shuffle(places)
    for at in places:
        client.write(at, content[at:at + BLOCK])
    return client


def requests_per_mib(server, client: Nbd, content: bytes) -> float:
    """Reads and checks the whole volume. Background work can only add to the result."""
    before = server.metrics()[DISK_REQUESTS]
    for at in range(0, len(content), MIB):
        is_same = client.read(at, MIB) == content[at:at + MIB]
        assert is_same, f"wrong bytes in the MiB at {at}"
    return (server.metrics()[DISK_REQUESTS] - before) / (len(content) // MIB)


def wait_until_ordered(server, client: Nbd, content: bytes):
    wait_for("a MiB takes few requests", lambda: 0 < requests_per_mib(server, client, content) <= 4, pause=1)


def test_only_scattered_and_unshared_data_is_rewritten(server):
    content = noise("defrag", 4 * MIB)
    ordered = write(server, "ordered", content, shuffled=False)
    wait_until_ordered(server, ordered, content)
    ordered.write(BLOCK, content[BLOCK:2 * BLOCK])
    shared = write(server, "shared", content)
    assert server.command("volume", "snapshot", "shared@s").returncode == 0
    scattered = write(server, "scattered", content, "--encrypt")

    wait_until_ordered(server, scattered, content)
    assert requests_per_mib(server, shared, content) > 10
    assert len(content) <= server.metrics()["bixi_volume_moved_bytes_total"] < 1.1 * len(content)

    assert server.command("volume", "delete", "shared@s", "--yes").returncode == 0
    wait_until_ordered(server, shared, content)
    assert server.metrics()["bixi_volume_moved_bytes_total"] < 2.1 * len(content)

    server.kill()
    server.start()
    for name in ("scattered", "shared"):
        wait_until_ordered(server, Nbd(server.nbd).go(name), content)


@pytest.mark.long
def test_a_detached_volume_is_put_in_order(server):
    content = noise("detached", 40 * MIB)
    write(server, "v", content).disconnect()
    wait_for("a server has rewritten it", lambda: "scattered data was put in order" in server.log.read_text(), pause=0.5)
    wait_until_ordered(server, Nbd(server.nbd).go("v"), content)
    assert server.metrics()["bixi_volume_moved_bytes_total"] == 0, "the new owner had nothing to move"
