"""The metadata comes back from a surviving replica or from its backup (docs/operate/backup.md)."""

import contextlib
import json
import os
import re
import shutil
import subprocess

import botocore.exceptions
import pytest

from backups import Backup, lose_replicas, recover, recovered
from harness import Server, free_port, is_ready, noise, wait_for
from mounts import Tree, delegated, sync
from nbd import Nbd, NbdError
from signs import Admin, assert_same_words, running
from test_nodes import Node, joined, told, voters

MIB = 1 << 20
SIZES = (0, 3_000, 300_000, 2 * MIB)


def put(server, prefix: str) -> None:
    client = server.client(attempts=8)
    client.create_bucket(Bucket="bucket")
    for size in SIZES:
        client.put_object(Bucket="bucket", Key=f"{prefix}/{size}", Body=noise(prefix, size))


def check(server, *prefixes: str) -> None:
    """The bucket holds the objects of these prefixes, and no others."""
    client = server.client(attempts=8)
    keys = {entry["Key"] for entry in client.list_objects_v2(Bucket="bucket")["Contents"]}
    assert keys == {f"{prefix}/{size}" for prefix in prefixes for size in SIZES}
    for key in keys:
        prefix, size = key.split("/")
        assert client.get_object(Bucket="bucket", Key=key)["Body"].read() == noise(prefix, int(size)), key


def refusal(server, *flags) -> str:
    done = recover(server, "--yes", *flags)
    assert done.returncode != 0, done.stdout
    return done.stderr


def is_recovered(node) -> bool:
    done = node.command("status", "--output", "json")
    return is_ready(node.admin) and done.returncode == 0 and json.loads(done.stdout)["meta"]["recoveries"] == 1


def set_aside(node) -> list:
    return [path for directory in node.dirs for path in directory.glob("before-recovery-*")]


@pytest.fixture
def server(tmp_path):
    nbd = f"127.0.0.1:{free_port()}"
    with running(Server(tmp_path / "server", extra=("--nbd-addr", nbd))) as started:
        started.nbd = nbd
        yield started


@pytest.fixture
def nodes(tmp_path):
    """Three nodes, each with a replica and a copy of the objects `old`."""
    nodes = [Node(tmp_path, name) for name in "abc"]
    try:
        joined(nodes)
        wait_for("each has a replica", lambda: voters(nodes[0]) == 3)
        told(nodes[0], "cluster", "set-redundancy", "copies:3", "--yes")
        wait_for("each knows the others", lambda: all(len(known_nodes(node)) == 3 for node in nodes))
        # Its first chunks must have the new redundancy.
        nodes[0].stop()
        nodes[0].start()
        put(nodes[0], "old")
        # A writer avoids a node that has stalled, and the copies are spread later.
        wait_for("each has a copy", lambda: is_spread(nodes[0]), pause=0.3)
        yield nodes
    finally:
        for node in nodes:
            node.kill()


def is_spread(node) -> bool:
    chunks = node.status()["chunks"]
    return bool(chunks) and chunks["healthy"] > 0 and chunks["crowded"] == chunks["degraded"] == chunks["lost"] == 0


def known_nodes(node) -> dict:
    path = node.dirs[0] / "nodes.json"
    return json.loads(path.read_text())["nodes"] if path.exists() else {}


@contextlib.contextmanager
def small_file_system(folder, mib: int):
    if os.geteuid() != 0:
        pytest.skip("needs root for a loop device")
    folder.mkdir()
    with open(image := folder.with_suffix(".img"), "wb") as file:
        file.truncate(mib * MIB)
    subprocess.run(["mkfs.ext4", "-q", "-F", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, folder], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", folder], check=True)


@pytest.mark.long
def test_one_survivor_brings_the_cluster_back_and_the_old_majority_does_no_harm(nodes):
    a, b, c = nodes
    assert "the metadata has no backup" in a.command("status", text=True).stderr
    assert "in use" in refusal(c)
    # Read through c, whose replica then has everything.
    wait_for("the replicas agree", lambda: c.command("status").returncode == 0 and not Admin(c).troubles())
    c.stop()
    wait_for("the others have a leader", lambda: a.command("status").returncode == 0)
    assert "needs no recovery" in refusal(c)
    a.kill()
    b.kill()
    assert "add --absent a --absent b" in refusal(c)
    assert "--yes" in recover(c, "--absent", "a,b").stderr
    assert recover(c, "--absent", "a,b", "--dry-run").returncode == 8 and not (c.dirs[0] / "incarnation.json").exists()

    said = recovered(c, "--absent", "a,b")
    assert "is lost" in said and "revoke them again" in said and "absent: a, b" in said
    check(c, "old")
    assert "bixi meta recover --finish" in c.command("status", text=True).stderr

    # Together, so that they could elect a leader of their own.
    a.launch()
    b.launch()
    wait_for("they have joined", lambda: all(map(is_recovered, nodes)) and voters(c) == 3, pause=0.5)
    put(a, "new")
    check(b, "old", "new")
    assert set_aside(a) and set_aside(b)
    wait_for("all is whole", lambda: c.command("fsck").returncode == 0, pause=0.5)
    told(c, "meta", "recover", "--finish")
    wait_for("the old replicas are removed", lambda: not any(map(set_aside, nodes)), pause=0.5)


@pytest.mark.long
def test_of_two_recoveries_that_did_not_know_of_each_other_the_later_one_stands(nodes):
    a, b, c = nodes
    wait_for("the replicas agree", lambda: not Admin(c).troubles())
    for node in nodes:
        node.stop()
    assert recover(a, "--absent", "b,c", "--yes").returncode == 0
    recovered(b, "--absent", "a,c")
    a.launch()
    c.launch()
    wait_for("they have joined", lambda: all(map(is_recovered, nodes)) and voters(b) == 3, pause=0.5)
    assert len({node.status()["meta"]["incarnation"] for node in nodes}) == 1 and set_aside(a)
    put(a, "new")
    check(c, "old", "new")


def test_a_backup_brings_the_cluster_back_after_all_replicas_are_lost(nodes, tmp_path):
    a, b, c = nodes
    with Backup(a, tmp_path / "backup") as backup:
        assert "no backup" not in a.command("status", text=True).stderr
        put(b, "followed")
        backup.catch_up()
    put(b, "lost")
    for node in nodes:
        lose_replicas(node)
    b.launch()
    c.launch()
    assert "name a backup with --from" in refusal(a)
    assert b.process.poll() is None and c.process.poll() is None, "they wait for the metadata"
    assert "restart themselves: b, c" in recovered(a, "--from", backup.directory)
    wait_for("they have joined", lambda: all(map(is_recovered, nodes)) and voters(a) == 3, pause=0.5)
    put(c, "new")
    check(b, "old", "followed", "new")
    wait_for("all is whole", lambda: a.command("fsck").returncode == 0, pause=0.5)
    assert "back up into an empty one" in Backup(a, backup.directory).refusal()


def test_volumes_and_trees_come_back_and_a_mount_from_before_is_refused(server, tmp_path):
    told(server, "volume", "create", "disk", "--size", "64M")
    with Tree(server) as tree, Backup(server, tmp_path / "backup") as backup:
        guest, mount = Nbd(server.nbd).go("disk"), tree.mount()
        guest.write(MIB, noise("volume", MIB))
        guest.flush()
        with open(mount.path / "file", "wb") as file:
            file.write(noise("file", MIB))
            os.fsync(file.fileno())
        backup.catch_up()
        lose_replicas(server)
        recovered(server, "--from", backup.directory)

        with pytest.raises(NbdError, match="Stop its guest"):
            Nbd(server.nbd).go("disk")
        told(server, "volume", "detach", "disk")
        assert Nbd(server.nbd).go("disk").read(MIB, MIB) == noise("volume", MIB)
        assert (tree.mount().path / "file").read_bytes() == noise("file", MIB)
        with pytest.raises(OSError):
            (mount.path / "later").write_bytes(b"over a disk that went back")
        assert "was recovered" in backup.refusal()
        tree.fsck()


def test_mount_with_write_back_applies_nothing_to_a_recovered_tree(server, tmp_path):
    with Tree(server) as tree, Backup(server, tmp_path / "backup") as backup:
        top = delegated(tree, tree.mount("writeback"))
        (top / "file").write_bytes(noise("file", MIB))
        sync(top)
        backup.catch_up()
        lose_replicas(server)
        recovered(server, "--from", backup.directory)

        with pytest.raises(OSError):
            (top / "later").write_bytes(b"over a disk that went back")
            sync(top)
        found = {path.name: path.read_bytes() for path in (tree.mount().path / "top").iterdir()}
        assert found == {"file": noise("file", MIB)}
        tree.fsck()


def test_a_better_source_can_be_used_until_the_recovery_is_finished(server, tmp_path):
    put(server, "old")
    with Backup(server, tmp_path / "backup") as backup:
        backup.catch_up()
    shutil.copytree(backup.directory, tmp_path / "stale")
    with Backup(server, backup.directory) as backup:
        assert "taking a snapshot" not in backup.log.read_text(), "it goes on where it was"
        put(server, "later")
        backup.catch_up()
    lose_replicas(server)
    recovered(server, "--from", tmp_path / "stale")
    check(server, "old")
    put(server, "meanwhile")
    server.stop()
    assert "older than the last recovery" in recovered(server, "--from", backup.directory)
    check(server, "old", "later")
    checked = server.command("fsck", text=True)
    assert checked.returncode == 0 and "newer than the recovered metadata" in checked.stderr, checked


def test_damaged_and_foreign_backups_are_refused_and_change_nothing(server, tmp_path):
    def damaged(pattern: str, offset: int):
        copy = shutil.copytree(backup.directory, tmp_path / f"damaged-{pattern[:5]}")
        path = min(copy.glob(pattern))
        content = bytearray(path.read_bytes())
        content[offset] ^= 1
        path.write_bytes(content)
        return copy

    put(server, "old")
    with Backup(server, tmp_path / "backup") as backup:
        assert "in use" in Backup(server, backup.directory).refusal()
        backup.catch_up()
        put(server, "later")
        backup.catch_up()
    assert "is not empty" in Backup(server, server.folder).refusal()
    with running(Server(tmp_path / "other", dirs=1)) as other:
        assert "another cluster" in Backup(other, backup.directory).refusal()
    assert "another cluster" in refusal(other, "--from", backup.directory)

    lose_replicas(server)
    assert "no such directory" in refusal(server, "--from", tmp_path / "none")
    assert "neither a backup nor a replica" in refusal(server, "--from", other.folder)
    assert "another cluster" in refusal(server, "--from", other.dirs[0])
    assert "label is damaged" in refusal(server, "--from", damaged("label", 20))
    assert "is damaged" in refusal(server, "--from", damaged("snapshot-*", 4200), "--up-to-damage")
    assert "--up-to-damage" in refusal(server, "--from", entries := damaged("entries-*", 20))
    assert "ends there because" in recovered(server, "--from", entries, "--up-to-damage")
    check(server, "old")


@pytest.mark.long
def test_a_backup_whose_directory_is_full_stops_and_stays_whole(server, tmp_path):
    put(server, "old")
    client = server.client()
    client.create_bucket(Bucket="filler")
    with small_file_system(tmp_path / "small", 4) as small, Backup(server, small / "backup") as backup:
        for number in range(2_000):
            client.put_object(Bucket="filler", Key=str(number), Body=noise(str(number), 8_000))
            if backup.process.poll() is not None:
                break
        assert "free some room" in backup.refusal()
        lose_replicas(server)
        recovered(server, "--from", backup.directory)
    check(server, "old")


@pytest.mark.long
def test_deletions_wait_for_a_backup_until_it_is_forgotten(server, tmp_path):
    def disks_waiting() -> int:
        states = " ".join(task["state"] for task in Admin(server)("tasks")["tasks"])
        return max(map(int, re.findall(r"(\d+) disks wait for a backup", states)))

    with Backup(server, tmp_path / "backup") as backup:
        client = server.client()
        client.create_bucket(Bucket="bucket")
        client.put_object(Bucket="bucket", Key="large", Body=noise("large", 130 * MIB))
        backup.catch_up()
    client.delete_object(Bucket="bucket", Key="large")
    wait_for("they wait", lambda: disks_waiting() == 3, pause=0.5)
    assert server.command("meta", "forget-backup", "0" * 16).returncode != 0
    told(server, "meta", "forget-backup", backup.described()["id"])
    wait_for("they go on", lambda: disks_waiting() == 0, pause=0.5)
    assert backup.described() == {}


@pytest.mark.long
def test_fsck_lists_what_was_deleted_after_the_end_of_the_backup(server, tmp_path):
    def deleted_shards() -> int:
        states = " ".join(task["state"] for task in Admin(server)("tasks")["tasks"])
        return max(map(int, re.findall(r"(\d+) shards deleted", states)))

    with Backup(server, tmp_path / "backup") as backup:
        put(server, "old")
        server.client().create_bucket(Bucket="other")
        server.client().put_object(Bucket="other", Key="large", Body=noise("large", 260 * MIB))
        backup.catch_up()
    told(server, "meta", "forget-backup", backup.described()["id"])
    before = deleted_shards()
    server.client().delete_object(Bucket="other", Key="large")
    wait_for("its shards are deleted", lambda: deleted_shards() >= before + 3, pause=0.5)
    lose_replicas(server)
    recovered(server, "--from", backup.directory)
    checked = server.command("fsck", "--output", "json")
    assert checked.returncode != 0 and json.loads(checked.stdout)["differences"] >= 3
    check(server, "old")


@pytest.mark.long
def test_a_full_pool_frees_space_although_its_backup_is_dead(tmp_path):
    def takes(key: str) -> bool:
        try:
            return bool(client.put_object(Bucket="full", Key=key, Body=noise(key, 4 * MIB)))
        except botocore.exceptions.ClientError:
            return False

    with small_file_system(tmp_path / "small", 400) as small, running(Server(tmp_path / "server", [small / "data"])) as server:
        with Backup(server, tmp_path / "backup"):
            client = server.client()
            client.create_bucket(Bucket="full")
        count = next(number for number in range(200) if not takes(str(number)))
        for number in range(count):
            client.delete_object(Bucket="full", Key=str(number))
        assert_same_words(server, Admin(server).finding("backup_behind"))
        wait_for("space comes back", lambda: takes("again"), pause=1)
