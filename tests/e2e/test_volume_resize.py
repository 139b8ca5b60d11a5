"""Volumes that become smaller, and larger again: what is stored stays, what was cut off is gone."""

import errno

import pytest

from harness import noise, wait_for
from nbd import EXTENDED, Nbd, NbdError
from test_nbd import MIB, Nbdserver
from test_snapshots import SIZE, snapshot, status, volume, whole

HALF = SIZE // 2


@pytest.fixture
def server(tmp_path):
    server = Nbdserver(tmp_path, dirs=1)
    server.start()
    yield server
    assert server.stop() == 0


def go(server, name) -> Nbd:
    client = Nbd(server.nbd)
    client.upgrade(EXTENDED)
    return client.go(name)


def resize(server, name, size, *more, code=0):
    return volume(server, "resize", name, "--size", size, *more, code=code)


@pytest.mark.long
@pytest.mark.parametrize("more", [(), ("--encrypt",)], ids=["plain", "encrypted"])
def test_only_what_holds_nothing_is_cut_off_unless_forced(server, more):
    server.make("v", SIZE, *more)
    client = go(server, "v")
    kept, lost = noise("kept", 3 * MIB), noise("lost", MIB)
    client.write(HALF - len(kept), kept)
    client.write(SIZE - len(lost), lost)
    snapshot(server, "v@s")
    client.disconnect()
    refused = resize(server, "v", HALF, code=4).stderr
    assert f"{MIB} bytes are stored" in refused and "--force" in refused, refused
    assert status(server, "v")["size"] == SIZE and whole(server, "v")[-MIB:] == lost
    client = go(server, "v")
    client.trim(SIZE - MIB, MIB)
    resize(server, "v", HALF)
    assert go(server, "v").size == HALF
    resize(server, "v", HALF - MIB, code=4)
    resize(server, "v", HALF - MIB, "--force")
    assert whole(server, "v@s")[HALF - len(kept):] == kept + bytes(HALF - MIB) + lost, "a snapshot is as it was"
    # What was acknowledged outlives the server, and so does what is gone.
    server.kill()
    server.start()
    assert status(server, "v")["size"] == HALF - MIB
    resize(server, "v", SIZE)
    assert whole(server, "v") == (bytes(HALF - len(kept)) + kept[:-MIB]).ljust(SIZE, b"\0")
    wait_for("given up", lambda: not status(server, "v")["attached_by"])
    volume(server, "rollback", "v@s", "--yes")
    assert whole(server, "v")[-MIB:] == lost


def test_clients_that_are_there_go_on_and_are_refused_behind_the_new_end(server):
    server.make("v", SIZE)
    client = go(server, "v")
    client.write(0, b"first")
    client.write(SIZE - 4096, noise("last", 4096))
    resize(server, "v", HALF, "--force")
    for act, number in [
        (lambda: client.write(HALF - 1, b"xy"), errno.ENOSPC),
        (lambda: client.read(SIZE - 4096, 4096), errno.EINVAL),
        (lambda: client.trim(HALF, 4096), errno.EINVAL),
    ]:
        with pytest.raises(NbdError) as refused:
            act()
        assert refused.value.number == number
    client.write(HALF - 2, b"xy")
    assert (client.read(0, 5), client.read(HALF - 2, 2)) == (b"first", b"xy")
    resize(server, "v", SIZE)
    wait_for("the owner sees the new size", lambda: go(server, "v").size == SIZE)
    assert whole(server, "v")[HALF - 2:] == b"xy" + bytes(HALF)


def test_a_clone_that_is_cut_does_not_show_what_it_was_made_of(server):
    server.make("v", SIZE)
    go(server, "v").write(HALF, noise("base", HALF // 4))
    snapshot(server, "v@s")
    volume(server, "clone", "v@s", "c")
    assert f"{HALF // 4} bytes" in resize(server, "c", HALF, code=4).stderr
    resize(server, "c", HALF, "--force")
    server.kill()
    server.start()
    resize(server, "c", SIZE)
    assert whole(server, "c") == bytes(SIZE)
    assert whole(server, "v")[HALF:HALF + HALF // 4] == noise("base", HALF // 4)


def test_a_session_that_is_open_uses_the_new_size_at_once(server):
    server.make("v", HALF)
    client = go(server, "v")
    with pytest.raises(NbdError):
        client.write(SIZE - MIB, b"beyond")
    resize(server, "v", SIZE)
    client.write(SIZE - MIB, b"within")
    assert client.read(SIZE - MIB, 6) == b"within"
    # What it was told when it began is what it is told now, if it asks.
    assert Nbd(server.nbd).go("v").size == SIZE
    client.disconnect()
