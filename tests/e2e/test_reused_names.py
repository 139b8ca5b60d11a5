"""Names of volumes and snapshots can be reused. A client that knew the old one must not mistake the new one for it."""

import struct

import pytest

from nbd import ERR_TOO_BIG, ESHUTDOWN, EXTENDED, LIST_CONTEXT, STATUS, Nbd, NbdError
from test_nbd import MIB, Nbdserver
from test_snapshots import snapshot, volume


@pytest.fixture
def server(tmp_path):
    server = Nbdserver(tmp_path, dirs=1)
    server.start()
    yield server
    assert server.stop() == 0


def holds(server, name: str, length: int = 16) -> bytes:
    client = Nbd(server.nbd).go(name)
    try:
        return client.read(0, length)
    finally:
        client.disconnect()


@pytest.mark.long
@pytest.mark.parametrize("gone_by", ["rename", "delete"])
@pytest.mark.parametrize("is_attached", [True, False])
def test_a_client_that_was_cut_off_reaches_no_other_volume_of_the_name(server, gone_by, is_attached):
    server.make("disk", MIB)
    late = Nbd(server.nbd).go("disk")
    late.write(0, b"old guest")
    volume(server, "detach", "disk", "--force")
    if gone_by == "rename":
        volume(server, "rename", "disk", "before")
    else:
        volume(server, "delete", "disk", "--yes")
    server.make("disk", MIB)
    new = Nbd(server.nbd).go("disk")
    new.write(0, b"new guest")
    if not is_attached:
        new.disconnect()
    for ask in (lambda: late.write(0, b"old guest again"), lambda: late.read(0, 9)):
        with pytest.raises(NbdError) as refused:
            ask()
        assert refused.value.number == ESHUTDOWN
    assert holds(server, "disk", 9) == b"new guest"
    if gone_by == "rename":
        assert holds(server, "before", 9) == b"old guest"


def test_a_snapshot_of_a_reused_name_is_the_new_volumes(server, tmp_path):
    for turn, byte in enumerate([b"\xaa", b"\xbb"]):
        server.make("disk", MIB)
        client = Nbd(server.nbd).go("disk")
        client.write(0, byte * 65536)
        client.disconnect()
        snapshot(server, "disk@s")
        file = tmp_path / f"{turn}.raw"
        volume(server, "export", "disk@s", "-o", file)
        assert file.read_bytes() == (byte * 65536).ljust(MIB, b"\0")
        assert holds(server, "disk@s") == byte * 16
        volume(server, "detach", "disk", "--force")
        volume(server, "rename", "disk", f"before-{turn}")
    assert holds(server, "before-0@s") == b"\xaa" * 16


def changed(client) -> list:
    """Ranges that have changed, of the only context: start and end."""
    found, at = [], 0
    for length, state in struct.iter_unpack(">QQ", client.ask(STATUS, 0, 4 * MIB)[0][1][8:]):
        if state:
            found.append((at, at + length))
        at += length
    return found


def since(server, snapshot: str, *more: str) -> Nbd:
    client = Nbd(server.nbd)
    client.upgrade(EXTENDED)
    assert len(client.contexts("disk", f"bixi:changed-since/{snapshot}", *more)) == 1 + len(more)
    return client.go("disk")


def test_changes_since_a_snapshot_are_those_since_the_one_that_was_meant(server):
    server.make("disk", 4 * MIB)
    client = Nbd(server.nbd).go("disk")
    client.write(MIB, b"x" * 4096)
    snapshot(server, "disk@a")
    first = since(server, "a")
    assert changed(first) == []
    client.write(2 * MIB, b"y" * 4096)
    assert changed(first) == [(2 * MIB, 2 * MIB + 4096)]
    volume(server, "delete", "disk@a", "--yes")
    snapshot(server, "disk@a")
    assert changed(since(server, "a")) == [], "nothing was written since the new one"
    client.write(3 * MIB, b"z" * 4096)
    # A client that selected the old one may see too many changes, never too few.
    places = changed(first)
    assert all(any(start <= at < end for start, end in places) for at in (2 * MIB, 3 * MIB)), places
    # Gone before the first question: everything may have changed, and the session lives.
    snapshot(server, "disk@t")
    later = since(server, "t")
    volume(server, "delete", "disk@t", "--yes")
    assert changed(later) in ([(0, 4 * MIB)], [])
    assert later.read(MIB, 1) == b"x"


def test_a_listing_of_contexts_names_the_kind_if_there_are_many(server):
    server.make("disk", MIB)
    for number in range(70):
        snapshot(server, f"disk@s{number}")
    client = Nbd(server.nbd)
    client.upgrade(EXTENDED)
    told = [name for _, name in client.contexts("disk", option=LIST_CONTEXT)]
    assert told[0] == "base:allocation" and "bixi:changed-since/s69" in told and "bixi:changed-since/" in told
    assert [name for _, name in client.contexts("disk", "bixi:changed-since/s1", option=LIST_CONTEXT)] == ["bixi:changed-since/s1"]
    assert client.contexts("disk", "bixi:changed-since/s1") == [(1, "bixi:changed-since/s1")]
    # The namespace prefix lists them all, which is more than a client may select.
    kinds = [f"bixi:changed-since/s{number}" for number in range(70)]
    assert [name for _, name in client.contexts("disk", "bixi:changed-since/", option=LIST_CONTEXT)] == kinds
    with pytest.raises(NbdError) as refused:
        client.contexts("disk", *kinds)
    assert refused.value.number == ERR_TOO_BIG


def test_images_are_applied_to_a_volume_of_their_size_alone(server, tmp_path):
    server.make("disk", 4 * MIB)
    client = Nbd(server.nbd).go("disk")
    client.write(3 * MIB, b"x" * 4096)
    client.disconnect()
    small = tmp_path / "small"
    small.write_bytes(b"y" * MIB)
    refused = volume(server, "import", small, "disk", "--onto", code=4)
    assert "is it that one" in refused.stderr and "--force" not in refused.stderr, refused
    volume(server, "resize", "disk", "--size", MIB, "--force")
    volume(server, "import", small, "disk", "--onto")
    volume(server, "resize", "disk", "--size", 4 * MIB)
    client = Nbd(server.nbd).go("disk")
    assert client.read(0, 4 * MIB) == b"y" * MIB + bytes(3 * MIB)
    client.disconnect()
