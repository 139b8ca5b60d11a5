"""All directories that a cluster was founded in are replaced, one after the other, and taken away: what is left starts alone
and reads everything.
"""

import json
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import Server, noise, program, wait_for
from nbd import Nbd
from test_nbd import MIB, Nbdserver
from test_nodes import Node, told


def put(server, count: int = 20) -> dict:
    client = server.client()
    client.create_bucket(Bucket="bucket")
    bodies = {f"k{number}": noise(f"k{number}", 10 ** (number % 6)) for number in range(count)}
    for key, body in bodies.items():
        client.put_object(Bucket="bucket", Key=key, Body=body)
    return bodies


def check(server, bodies: dict):
    client = server.client()
    for key, body in bodies.items():
        assert client.get_object(Bucket="bucket", Key=key)["Body"].read() == body, key


def disk_in(server, path) -> int:
    return next(row["disk"] for row in server.status()["disks"] if row["path"] == str(path))


def replace(server, old, new):
    """Returns when the old directory is released."""
    number = disk_in(server, old)
    told(server, "disk", "replace", number, new)
    told(server, "disk", "drain", number, "--wait")
    told(server, "disk", "remove", number)
    server.dirs[server.dirs.index(old)] = new
    wait_for("the directory is given up", lambda: str(old) not in [row["path"] for row in server.status()["disks"]])


def test_the_only_replica_of_the_metadata_is_not_given_up(tmp_path):
    server = Server(tmp_path, dirs=1)
    server.start()
    try:
        bodies = {key: body for key, body in put(server).items() if len(body) < 8000}
        only, new = server.dirs[0], tmp_path / "new"
        number = disk_in(server, only)
        no = server.command("safe-to-remove", "disk", number, text=True)
        assert no.returncode == 1 and "majority" in no.stdout, no
        for more in ((), ("--lost", "--yes")):
            refused = server.command("disk", "remove", number, *more, text=True)
            assert refused.returncode == 4 and f"disk replace {number}" in refused.stderr, refused
        check(server, bodies)
        replace(server, only, new)
        check(server, bodies)
        assert server.stop() == 0
        shutil.rmtree(only)
        server.start()
        check(server, bodies)
        server.client().put_object(Bucket="bucket", Key="more", Body=b"more")
        # And on: the next one too.
        replace(server, new, tmp_path / "newer")
        assert server.stop() == 0
        shutil.rmtree(new)
        server.start()
        check(server, {**bodies, "more": b"more"})
    finally:
        server.kill()


@pytest.mark.long
def test_a_server_that_grows_has_three_replicas_of_the_metadata(tmp_path):
    server = Server(tmp_path, dirs=1)
    server.start()
    try:
        bodies = put(server)
        refused = server.command("disk", "remove", disk_in(server, server.dirs[0]), "--lost", "--yes", text=True)
        assert refused.returncode == 4, refused
        for number in range(3):
            directory = tmp_path / f"more{number}"
            told(server, "disk", "add", directory)
            server.dirs.append(directory)
        # A crash at any step of it is mended by the next start.
        for pause in (0.3, 0.8, 1.5):
            time.sleep(pause)
            server.kill()
            server.start()
        wait_for("three replicas answer", lambda: server.status()["meta"]["answering"] == 3)
        told(server, "cluster", "set-redundancy", "copies:3")
        wait_for("all has three copies", lambda: server.status()["chunks"]["survives_losses"] == 2)
        first = disk_in(server, server.dirs[0])
        assert server.stop() == 0
        # The first directory disappears.
        shutil.rmtree(server.dirs.pop(0))
        server.start()
        check(server, bodies)
        told(server, "disk", "remove", first, "--lost", "--yes")
        wait_for("three replicas answer again", lambda: server.status()["meta"]["answering"] == 3)
    finally:
        server.kill()


def test_a_directory_that_is_damaged_does_not_stop_the_others(tmp_path):
    """One bit of what a directory says of itself, of the list of those that were added, of the root key."""
    server = Server(tmp_path, dirs=3)
    server.start()
    try:
        bodies = put(server)
        added = tmp_path / "added"
        told(server, "disk", "add", added)
        assert server.stop() == 0

        def flip(path):
            """The last character that is a hex digit before and after."""
            whole, digits = path.read_bytes(), b"0123456789abcdef"
            at = max(place for place, byte in enumerate(whole) if byte in digits and byte ^ 1 in digits)
            path.write_bytes(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :])
            return whole

        list_path, key_path = server.dirs[0] / "directories", added / "root-key"
        list_was, key_was = flip(list_path), flip(key_path)
        server.start()
        check(server, bodies)
        assert list_path.read_bytes() == list_was and len(server.status()["disks"]) == 4
        assert key_path.read_bytes() == key_was
        told(server, "disk", "add", tmp_path / "next")
        assert (tmp_path / "next" / "root-key").read_bytes() == key_was
        assert server.stop() == 0
        for name in ("identity", "members"):
            path = server.dirs[2] / name
            was = path.read_bytes()
            path.write_bytes(was[:40] + bytes([was[40] ^ 1]) + was[41:])
            server.start()
            check(server, bodies)
            assert path.read_bytes() == was and "this directory is not served" not in server.log.read_text()
            assert server.stop() == 0
    finally:
        server.kill()


def test_a_disk_that_answers_is_not_given_up_with_what_only_it_has(tmp_path):
    server = Server(tmp_path, dirs=2)
    server.start()
    try:
        bodies = put(server)
        holder = next(row["disk"] for row in server.status()["disks"] if row["shards"])
        for dry in ((), ("--dry-run",)):
            refused = server.command("disk", "remove", holder, "--lost", "--yes", *dry, text=True)
            assert refused.returncode == 4, refused
        check(server, bodies)
    finally:
        server.kill()


@pytest.mark.long
def test_a_directory_that_was_not_mounted_once_leaves_no_replica_behind(tmp_path):
    """Another replica took the place of the one there. When it is back and the other gone, three are left, of which any can go."""
    server = Server(tmp_path)
    server.start()
    try:
        bodies = put(server)
        third, away = server.dirs[2], tmp_path / "away"
        number = disk_in(server, third)
        voters = lambda: (server.status()["meta"]["voters"], server.status()["meta"]["answering"])
        assert voters() == (3, 3) and server.stop() == 0
        third.rename(away)
        server.start()
        wait_for("another replica votes", lambda: voters() == (3, 3))
        wait_for("the disk is not missed any more", lambda: server.status()["chunks"]["degraded"] == 0)
        assert server.stop() == 0
        shutil.rmtree(third)
        away.rename(third)
        server.start()
        time.sleep(3)
        wait_for("three of them are left", lambda: voters() == (3, 3))
        wait_for("it is taken back", lambda: (number, "in") in [(row["disk"], row["state"]) for row in server.status()["disks"]])
        check(server, bodies)
        # Emptied, it joins as a new disk.
        assert server.stop() == 0
        shutil.rmtree(third)
        server.start()
        wait_for("three vote again", lambda: voters() == (3, 3))
        check(server, bodies)
    finally:
        server.kill()


@pytest.mark.long
def test_a_drain_that_is_taken_back_leaves_one_replica_that_can_move_again(tmp_path):
    server = Server(tmp_path, dirs=2)
    server.start()
    try:
        bodies = put(server)
        voters = lambda: server.status()["meta"]["voters"]
        # What a replica leaves is cleared away, so that one can begin there again.
        holders = lambda: [directory for directory in server.dirs if (directory / "ballot").exists()]
        is_alone = lambda: voters() == 1 and len(holders()) == 1
        for is_waited_for in (False, True, False, True):
            (holder,) = holders()
            told(server, "disk", "drain", disk_in(server, holder))
            wait_for("another replica begins", lambda holder=holder: len(holders()) == 2 or holders() != [holder])
            if is_waited_for:
                wait_for("the replica has moved", lambda holder=holder: is_alone() and holders() != [holder])
            told(server, "disk", "undrain", disk_in(server, holder))
            wait_for("there is one again", is_alone)
        check(server, bodies)
        assert server.stop() == 0
        server.start()
        check(server, bodies)
        assert voters() == 1
    finally:
        server.kill()


@pytest.mark.long
def test_directories_that_are_removed_at_once_take_no_majority_along(tmp_path):
    server = Server(tmp_path, dirs=3)
    server.start()
    try:
        bodies = put(server)
        old, new = list(server.dirs), [tmp_path / f"new{number}" for number in range(3)]
        for directory in new:
            told(server, "disk", "add", directory)
        numbers = [disk_in(server, directory) for directory in old]
        told(server, "disk", "drain", *map(str, numbers), "--wait")
        for number in numbers:
            told(server, "disk", "remove", str(number))
        server.dirs = new
        check(server, bodies)
        wait_for("three replicas answer", lambda: server.status()["meta"]["answering"] == 3)
        # What was there may still be closing its files.
        assert server.stop() == 0
        for directory in old:
            shutil.rmtree(directory)
        # One alone knows the others.
        server.dirs = new[2:]
        server.start()
        check(server, bodies)
        assert len(server.status()["disks"]) == 3
    finally:
        server.kill()


@pytest.mark.long
def test_a_server_shrinks_to_one_directory(tmp_path):
    server = Server(tmp_path, dirs=3)
    server.start()
    try:
        bodies = put(server)
        told(server, "cluster", "set-redundancy", "copies:1", "--yes")
        for old in server.dirs[:2]:
            number = disk_in(server, old)
            told(server, "disk", "drain", str(number), "--wait")
            told(server, "disk", "remove", str(number))
            # The process is started with it still, and gives up what of the metadata is there.
            assert server.stop() == 0
            server.start()
            wait_for("it is given up", lambda old=old: server.has_retired_replica(old))
            check(server, bodies)
        wait_for("one replica of the metadata is left", lambda: server.status()["meta"]["voters"] == 1)
        assert server.stop() == 0
        for old in server.dirs[:2]:
            shutil.rmtree(old)
        server.dirs = server.dirs[2:]
        server.start()
        check(server, bodies)
    finally:
        server.kill()


def test_a_directory_of_another_cluster_changes_nothing(tmp_path):
    server, other = Server(tmp_path / "one", dirs=1), Server(tmp_path / "other", dirs=1)
    for each in (other, server):
        each.start()
        each.client().create_bucket(Bucket="bucket")
        if each is other:
            assert each.stop() == 0
    try:
        files = lambda folder: {path.name: path.read_bytes() for path in folder.iterdir() if path.is_file() and path.name != "data"}
        before = files(other.dirs[0]), files(server.dirs[0])
        refused = server.command("disk", "add", other.dirs[0], text=True)
        assert refused.returncode == 4 and "another cluster" in refused.stderr, refused
        assert files(other.dirs[0]) == before[0]
        assert files(server.dirs[0])["root-key"] == before[1]["root-key"]
    finally:
        server.kill()


def test_a_cluster_moves_to_other_directories_with_its_keys(tmp_path):
    server = Nbdserver(tmp_path)
    server.start()
    try:
        bodies = put(server)
        server.make("secret", MIB, "--encrypt")
        client = Nbd(server.nbd).go("secret")
        client.write(0, noise("secret", 300_000))
        client.disconnect()
        for old in list(server.dirs):
            replace(server, old, tmp_path / f"new-{old.name}")
        assert server.stop() == 0
        for old in tmp_path.glob("disk*"):
            shutil.rmtree(old)
        server.start()
        check(server, bodies)
        client = Nbd(server.nbd).go("secret")
        assert client.read(0, 300_000) == noise("secret", 300_000)
        client.disconnect()
    finally:
        server.kill()


@pytest.mark.long
def test_a_cluster_lives_on_without_the_node_that_founded_it(tmp_path):
    nodes = [Node(tmp_path, name) for name in "abcd"]
    first, second, third, fourth = nodes
    started = []
    try:
        first.init()
        first.start()
        started.append(first)
        for node in (second, third, fourth):
            node.join(first)
            node.start()
            started.append(node)
        bodies = put(second)
        # A node's only directory is replaced: it is the same node afterwards.
        old, new = third.dirs[0], tmp_path / "new"
        told(first, "disk", "replace", disk_in(first, old), new)
        told(first, "disk", "drain", disk_in(first, old), "--wait")
        told(first, "disk", "remove", disk_in(first, old))
        third.dirs[0] = new
        wait_for("its replica has left or moved", lambda: first.status()["meta"]["answering"] == 3)
        assert third.stop() == 0
        shutil.rmtree(old)
        third.start()
        check(third, bodies)

        told(second, "node", "drain", "a", "--wait")
        told(second, "cluster", "remove", "a")
        assert first.stop() == 0
        shutil.rmtree(first.folder)
        fifth = Node(tmp_path, "e")
        fifth.join(second)
        fifth.start()
        started.append(fifth)
        check(fifth, bodies)
        # Certificates are renewed by the remaining nodes.
        rotated = subprocess.run([program(), "cluster", "rotate-certificates", "--data", str(second.dirs[0])], capture_output=True, text=True, check=False)
        assert rotated.returncode == 0 and "node b" in rotated.stdout, rotated
        wait_for("the certificate is taken over", lambda: "certificates exchanged" in second.log.read_text())
        check(second, bodies)
    finally:
        for node in started:
            node.kill()


@pytest.mark.long
def test_a_replica_that_was_started_just_now_counts(tmp_path):
    """It does not answer yet when a node is to leave that cannot be spared without it."""
    nodes = [Node(tmp_path, name) for name in "abc"]
    first, second, third = nodes
    try:
        first.init()
        first.start()
        for node in (second, third):
            node.join(first)
            node.start()
        wait_for("metadata is on three nodes", lambda: second.status()["meta"]["answering"] == 3)
        told(second, "node", "drain", "a", "--wait")
        assert third.stop() == 0
        with ThreadPoolExecutor() as pool:
            removal = pool.submit(told, second, "cluster", "remove", "a")
            time.sleep(0.3)
            third.start()
            removal.result()
    finally:
        for node in nodes:
            node.kill()


@pytest.mark.long
def test_a_replica_that_does_not_answer_is_reported(tmp_path):
    nodes = [Node(tmp_path, name) for name in "abc"]
    try:
        nodes[0].init()
        nodes[0].start()
        for node in nodes[1:]:
            node.join(nodes[0])
            node.start()
        first = nodes[0]
        meta = lambda: {name: first.status()["meta"][name] for name in ("voters", "answering", "survives_losses")}
        wait_for("metadata is on three nodes", lambda: meta() == {"voters": 3, "answering": 3, "survives_losses": 1})
        put(first, 3)
        nodes[2].kill()
        wait_for("it is missed", lambda: meta() == {"voters": 3, "answering": 2, "survives_losses": 0})
        lines = told(first, "status").splitlines()
        assert lines[0].startswith("degraded: "), lines[0]
        assert json.loads(told(first, "durability", "--output", "json"))["metadata"]["survives"] == 0
    finally:
        for node in nodes:
            node.kill()
