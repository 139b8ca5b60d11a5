"""An operator deletes a volume, and restores or purges it."""

import json

import pytest

from harness import noise, wait_for
from nbd import EXTENDED, Nbd, NbdError
from test_nbd import MIB, Nbdserver
from test_snapshots import SIZE, Written, snapshot, status, volume, whole


@pytest.fixture
def server(tmp_path):
    server = Nbdserver(tmp_path, dirs=1)
    server.start()
    yield server
    assert server.stop() == 0


def trash(server) -> list:
    return json.loads(volume(server, "trash", "--output", "json").stdout)["volumes"]


def given_up(server, *names):
    for name in names:
        wait_for(f"{name} is given up", lambda name=name: not status(server, name)["attached_by"])


def test_a_deleted_volume_comes_back_as_it_was(server):
    server.make("disk", SIZE, "--encrypt")
    written = Written(server, "disk")
    first = written.some(60)
    snapshot(server, "disk@s")
    volume(server, "clone", "disk@s", "copy")
    second = written.some(60)
    assert "attached" in volume(server, "delete", "disk", "--yes", code=4).stderr
    written.client.disconnect()
    given_up(server, "disk")

    asked = volume(server, "delete", "disk", code=2)
    assert "--yes" in asked.stderr and "7.0 days" in asked.stderr, asked
    assert "7.0 days" in volume(server, "delete", "disk", "--dry-run", code=8).stdout
    assert "for good" in volume(server, "delete", "disk", "--keep-days", 0, "--dry-run", code=8).stdout
    assert volume(server, "delete", "disk@s", "--keep-days", 3, "--yes", code=2).stderr
    assert volume(server, "delete", "disk", "--keep-days=-1", "--yes", code=1).stderr
    assert trash(server) == [] and "disk" in server.volumes()
    told = json.loads(volume(server, "delete", "disk", "--yes", "--output", "json").stdout)
    (entry,) = trash(server)
    assert (entry["id"], entry["name"], entry["state"], entry["snapshots"]) == (told["id"], "disk", "kept", 1)
    assert abs(entry["kept_until_ms"] - entry["deleted_ms"] - 7 * 86_400_000) < 1000
    assert entry["stored"] > 0 and entry["size"] == SIZE
    assert "disk" in volume(server, "trash", "list").stdout

    # It is unreachable, and its name is free.
    assert set(server.volumes()) == {"copy"}
    for name in ("disk", "disk@s"):
        with pytest.raises(NbdError):
            Nbd(server.nbd).go(name)
    for words in (["status", "disk"], ["snapshot", "disk@t"], ["clone", "disk@s", "more"], ["delete", "disk", "--yes"]):
        volume(server, *words, code=3)
    server.make("disk", MIB)
    assert "--as" in volume(server, "restore", "disk", code=4).stderr
    volume(server, "restore", "disk", "--as", "a/b", code=1)
    volume(server, "restore", "none", code=3)
    assert "back" in volume(server, "restore", "disk", "--as", "back", "--dry-run", code=8).stdout
    server.kill()
    server.start()
    assert whole(server, "copy") == first, "a clone reads what it was made of"
    volume(server, "restore", "disk", "--as", "back")
    assert trash(server) == [] and set(server.volumes()) == {"disk", "copy", "back"}
    assert whole(server, "back") == second and whole(server, "back@s") == first
    again = Written(server, "back", seed=5)
    again.copy = bytearray(second)
    assert again.some(20) == whole(server, "back")

    # Two of one name are told apart by their ids.
    again.client.disconnect()
    given_up(server, "back")
    volume(server, "rename", "back", "twin")
    volume(server, "delete", "twin", "--yes")
    volume(server, "rename", "disk", "twin")
    volume(server, "delete", "twin", "--yes")
    ids = {row["id"] for row in trash(server)}
    for words in (["restore", "twin"], ["purge", "twin", "--yes"]):
        unclear = volume(server, *words, code=4).stderr
        assert len(ids) == 2 and all(one in unclear for one in ids), unclear
    volume(server, "restore", told["id"])
    assert whole(server, "twin@s") == first


@pytest.mark.long
def test_the_space_comes_back_when_it_is_purged_or_its_time_is_over(server):
    def stored() -> int:
        return sum(row["shard_bytes"] for row in server.status()["disks"])

    def make():
        server.make("disk", "256M")
        client = Nbd(server.nbd)
        client.upgrade(EXTENDED)
        client.go("disk")
        for at in range(0, 192, 8):
            client.write(at * MIB, noise(f"{at}", 8 * MIB))
        client.disconnect()
        given_up(server, "disk")

    make()
    volume(server, "delete", "disk", "--yes")
    # Those that come and go meanwhile show that deleted space is looked for.
    server.make("other", MIB)
    volume(server, "delete", "other", "--keep-days", 0, "--yes")
    assert [row["name"] for row in trash(server)] == ["disk"]
    assert stored() >= 192 * MIB, "it is kept"
    assert "MiB" in volume(server, "purge", "disk", "--dry-run", code=8).stdout
    volume(server, "purge", "disk", code=2)
    volume(server, "purge", "disk", "--yes")
    volume(server, "purge", "disk", "--yes", code=3)
    volume(server, "restore", "disk", code=3)
    wait_for("its space is free", lambda: stored() == 0, pause=0.3)
    make()
    volume(server, "delete", "disk", "--yes", "--keep-days", 0.0001)
    wait_for("its time is over", lambda: trash(server) == [], pause=0.3)
    wait_for("its space is free", lambda: stored() == 0, pause=0.3)
    assert server.command("fsck").returncode == 0
