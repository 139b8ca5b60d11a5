"""One machine becomes three, then four (or six), then one again, in place and under load: nothing acked is lost, no
client sees an error, and metadata moves along with the data.
"""

import json
import os
import pathlib
import random
import shutil
import subprocess
import threading
import time

import pytest

from harness import Server, command, free_port, is_ready, program, wait_for

KIB = 1 << 10
# As many as there come to be; six takes twice as long.
NODES = int(os.environ.get("BIXI_TEST_NODES", "4"))
FAKETIME = sorted(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))


def body(key: str) -> bytes:
    rng = random.Random(key)
    size = rng.choice([0, 3_000, 40 * KIB, 300 * KIB, 2_000 * KIB])
    return rng.randbytes(size)


def run(*argv, **more) -> str:
    done = subprocess.run([program(), *argv], capture_output=True, text=True, timeout=120, **more)
    assert done.returncode == 0, (argv, done.stdout, done.stderr)
    return done.stdout


class Node(Server):
    """A `bixi server` that is a node: its internal address is in its directory."""

    def __init__(self, folder: pathlib.Path, name: str, dirs: int = 1):
        super().__init__(folder / name, dirs=dirs)
        self.name, self.internal = name, f"127.0.0.1:{free_port()}"

    def init(self):
        run("cluster", "init", *map(str, self.dirs), "--internal-addr", self.internal, "--name", self.name)

    def join(self, first: "Node"):
        token = told(first, "cluster", "token").strip()
        described = ["--internal-addr", self.internal, "--name", self.name]
        run("cluster", "join", "-", *map(str, self.dirs), *described, input=token)


def told(server, *argv) -> str:
    done = server.command(*argv, text=True)
    assert done.returncode == 0, (argv, done.stdout, done.stderr)
    return done.stdout


class Load:
    """Puts objects through one node for as long as it is told to, and remembers what was acked."""

    def __init__(self, server):
        self.server, self.acked, self.errors, self.over = server, [], [], threading.Event()
        self.thread = threading.Thread(target=self.put, daemon=True)
        self.thread.start()

    def put(self):
        client, number = self.server.client(), 0
        while not self.over.is_set():
            key = f"load/{number}"
            try:
                client.put_object(Bucket="bucket", Key=key, Body=body(key))
                self.acked.append(key)
            except Exception as error:  # noqa: BLE001, whatever it is, it is told
                self.errors.append(f"{key}: {error}")
            number += 1
            time.sleep(0.02)

    def end(self):
        self.over.set()
        self.thread.join()
        assert self.errors == []
        return self.acked


def check(server, keys):
    client = server.client()
    for key in keys:
        read = client.get_object(Bucket="bucket", Key=key)["Body"].read()
        assert read == body(key), f"{key} differs"


def voters(server) -> int:
    return server.status()["meta"]["voters"]


def whole(server) -> bool:
    """Nothing is to be repaired, moved or transcoded."""
    plan = json.loads(told(server, "plan", "--output", "json"))
    chunks = server.status()["chunks"]
    return plan["moves_total"] == 0 and chunks["degraded"] == chunks["lost"] == chunks["crowded"] == 0


@pytest.mark.long
def test_one_machine_becomes_three_then_more_and_one_again(tmp_path):
    nodes = [Node(tmp_path, name) for name in "abcdef"[:NODES]]
    first = nodes[0]
    started = []
    try:
        # An ordinary server, with data.
        first.start()
        started.append(first)
        client = first.client()
        client.create_bucket(Bucket="bucket")
        keys = [f"early/{number}" for number in range(30)]
        for key in keys:
            client.put_object(Bucket="bucket", Key=key, Body=body(key))
        assert first.stop() == 0
        first.init()
        first.start()
        check(first, keys)
        assert first.status()["redundancy"] == "copies:1"
        refused = first.command("cluster", "set-redundancy", "copies:3", text=True)
        assert refused.returncode == 4 and "too few" in refused.stderr, refused

        load = Load(first)
        for node in nodes[1:3]:
            node.join(first)
            node.start()
            started.append(node)
        # A name is given out once.
        twin = Node(tmp_path / "twin", "b")
        token = told(first, "cluster", "token").strip()
        where = ["--internal-addr", twin.internal, "--name", "b"]
        done = subprocess.run([program(), "cluster", "join", token, str(twin.dirs[0]), *where], capture_output=True, text=True)
        assert done.returncode == 4 and "already" in done.stderr, done

        told(first, "cluster", "set-redundancy", "copies:3")
        wait_for("metadata is on three nodes", lambda: voters(first) == 3)
        wait_for("new data has three copies", lambda: first.status()["redundancy"] == "copies:3")
        keys += load.end()
        wait_for("all data has three copies", lambda: whole(first) and first.status()["chunks"]["survives_losses"] == 2)

        # Any of them can fail without warning.
        first.kill()
        check(nodes[1], keys)
        more = [f"without/{number}" for number in range(10)]
        for key in more:
            nodes[1].client(attempts=8).put_object(Bucket="bucket", Key=key, Body=body(key))
        keys += more
        first.start()
        check(first, keys)

        load = Load(first)
        for node in nodes[3:]:
            node.join(first)
            node.start()
            started.append(node)
        told(first, "cluster", "set-redundancy", "ec:4+2")
        wait_for("new data has stripes", lambda: first.status()["redundancy"] == "ec:4+2")
        time.sleep(2)
        keys += load.end()
        check(nodes[-1], keys)

        # And back. Three nodes go, with what they hold.
        for node in nodes[:2:-1]:
            told(first, "node", "drain", node.name, "--wait")
            answer = told(first, "cluster", "remove", node.name)
            assert f"removed node {node.name}" in answer
            assert node.stop() == 0
        wait_for("metadata is on three nodes", lambda: voters(first) == 3)
        check(first, keys)
        careless = first.command("cluster", "set-redundancy", "copies:1", text=True)
        assert careless.returncode == 2 and "--yes" in careless.stderr, careless
        assert first.command("cluster", "set-redundancy", "copies:1", "--dry-run").returncode == 8
        told(first, "cluster", "set-redundancy", "copies:1", "--yes")
        wait_for("new data has one copy", lambda: first.status()["redundancy"] == "copies:1")
        for node in (nodes[2], nodes[1]):
            told(first, "node", "drain", node.name, "--wait")
            told(first, "cluster", "remove", node.name)
            assert node.stop() == 0
        # What status says may be a second old.
        wait_for("metadata is on one node", lambda: voters(first) == 1)
        last = first.command("cluster", "remove", "a", "--lost", "--yes", text=True)
        assert last.returncode == 4 and "only node" in last.stderr, last
        check(first, keys)
        assert first.stop() == 0
        first.start()
        check(first, keys)
        assert told(first, "fsck")
    finally:
        for node in started:
            node.kill()


@pytest.mark.long
def test_copies_on_two_nodes_are_spread_over_a_third(tmp_path):
    """Two nodes cannot have a copy each of three; what was written then survives the loss of any two of three later."""
    nodes = [Node(tmp_path, "a", dirs=2), Node(tmp_path, "b"), Node(tmp_path, "c")]
    first, second, third = nodes
    try:
        first.init()
        first.start()
        second.join(first)
        second.start()
        wait_for("there are three disks", lambda: len(first.status()["disks"]) == 3)
        told(first, "cluster", "set-redundancy", "copies:3")
        wait_for("new data has three copies", lambda: first.status()["redundancy"] == "copies:3")
        client = first.client()
        client.create_bucket(Bucket="bucket")
        keys = [f"early/{number}" for number in range(20)]
        for key in keys:
            client.put_object(Bucket="bucket", Key=key, Body=body(key))
        wait_for("all is well for two nodes", lambda: whole(first) and first.status()["chunks"]["survives_losses"] == 2)
        third.join(first)
        third.start()
        wait_for("the third has its disk", lambda: len(first.status()["disks"]) == 4)

        def shards(node: str) -> int:
            return sum(row["shards"] for row in first.status()["disks"] if row["node"] == node)

        wait_for("each node has one of each", lambda: whole(first) and shards("a") == shards("b") == shards("c") > 0)
        check(third, keys)
    finally:
        for node in nodes:
            node.kill()


def test_what_is_no_token_or_of_another_cluster_is_refused(tmp_path):
    where = ["--internal-addr", "127.0.0.1:9", "--name", "x"]
    for token in ("rubbish", "bixi-join-1.AAAA", ""):
        done = subprocess.run([program(), "cluster", "join", token, str(tmp_path / "d"), *where], capture_output=True, text=True)
        assert done.returncode == 2 and "token" in done.stderr, done
    one, other = Node(tmp_path, "one"), Node(tmp_path, "other")
    one.init()
    other.init()
    one.start()
    try:
        token = told(one, "cluster", "token").strip()
        done = subprocess.run([program(), "cluster", "join", token, str(other.dirs[0]), *where], capture_output=True, text=True)
        assert done.returncode == 4 and "another cluster" in done.stderr, done
        alone = Server(tmp_path / "alone", dirs=1)
        alone.start()
        try:
            done = command(["cluster", "token"], alone.admin, alone.dirs[0] / "credentials", text=True)
            assert done.returncode == 4 and "cluster init" in done.stderr, done
        finally:
            alone.kill()
    finally:
        one.kill()


@pytest.mark.long
def test_a_damaged_copy_of_what_a_node_knows_of_itself_is_replaced(tmp_path):
    """One bit of an address, of a certificate's end: it would still be JSON."""
    node = Node(tmp_path, "a", dirs=2)
    try:
        node.init()
        for name in ("node.json", "tls.json", "members"):
            path = node.dirs[0] / name
            whole = path.read_bytes()
            digit = next(at for at in reversed(range(len(whole))) if whole[at : at + 1].isdigit())
            path.write_bytes(whole[:digit] + bytes([whole[digit] ^ 1]) + whole[digit + 1 :])
            node.start()
            assert path.read_bytes() == whole, f"{name} is as it was"
            assert node.stop() == 0
        for path in [path for directory in node.dirs for path in directory.glob("*members")]:
            path.write_bytes(path.read_bytes().replace(b"1", b"0", 1))
        done = subprocess.run([program(), "server", *map(str, node.dirs)], capture_output=True, text=True, timeout=60)
        assert done.returncode != 0 and "members" in done.stderr and "damaged" in done.stderr, done
    finally:
        node.kill()


@pytest.mark.long
def test_a_node_is_not_removed_when_the_metadata_would_stand_still(tmp_path):
    first, second, third = nodes = [Node(tmp_path, name) for name in "abc"]
    started = []
    try:
        first.init()
        first.start()
        started.append(first)
        # The second holds no metadata while there are two; it lets others in all the same.
        for node, by in ((second, first), (third, second)):
            node.join(by)
            node.start()
            started.append(node)
        wait_for("each has a replica", lambda: voters(first) == 3)
        first.client().create_bucket(Bucket="bucket")
        second.kill()
        refused = first.command("cluster", "remove", "c", "--lost", "--yes", text=True)
        assert refused.returncode == 4 and second.internal in refused.stderr, refused
        first.client(attempts=8).put_object(Bucket="bucket", Key="k", Body=b"it goes on")
        second.start()
        removed = lambda: first.command("cluster", "remove", "c", "--lost", "--yes").returncode == 0
        wait_for("it answers again, and the other one may go", removed, pause=1)
        assert first.client(attempts=8).get_object(Bucket="bucket", Key="k")["Body"].read() == b"it goes on"
    finally:
        for node in nodes:
            if node in started:
                node.kill()


def holds_metadata(node) -> bool:
    return any((path / "ballot").exists() for path in node.dirs)


def joined(nodes) -> None:
    """The first one begins a cluster, the others join it."""
    for node in nodes:
        node.init() if node is nodes[0] else node.join(nodes[0])
        node.start()


@pytest.mark.long
def test_two_nodes_that_are_left_do_not_need_each_other_for_metadata(tmp_path):
    nodes = [Node(tmp_path, name) for name in "abc"]
    try:
        joined(nodes)
        first = nodes[0]
        wait_for("each has a replica", lambda: voters(first) == 3)
        first.client().create_bucket(Bucket="bucket")
        first.client().put_object(Bucket="bucket", Key="k", Body=b"it goes on")
        told(first, "node", "drain", "c", "--wait")
        told(first, "cluster", "remove", "c")
        assert nodes.pop().stop() == 0
        one = lambda: voters(first) == 1 and [holds_metadata(node) for node in nodes].count(True) == 1
        wait_for("one of the two has the metadata", one)
        home, other = sorted(nodes, key=holds_metadata, reverse=True)
        other.kill()
        home.client(attempts=8).put_object(Bucket="bucket", Key="alone", Body=b"still")
        other.start()
        # It goes, and the other one takes over all that it has.
        told(other, "node", "drain", home.name, "--wait")
        told(other, "cluster", "remove", home.name)
        assert home.stop() == 0
        read = lambda key: other.client(attempts=8).get_object(Bucket="bucket", Key=key)["Body"].read()
        assert (read("k"), read("alone")) == (b"it goes on", b"still")
        assert voters(other) == 1 and holds_metadata(other)
    finally:
        for node in nodes:
            node.kill()


@pytest.mark.long
def test_metadata_of_two_nodes_with_several_disks_survives_any_disk(tmp_path):
    nodes = [Node(tmp_path, name, dirs=2) for name in "ab"]
    try:
        joined(nodes)
        replicas = lambda: sum((path / "ballot").exists() for node in nodes for path in node.dirs)
        wait_for("there are three on two nodes", lambda: voters(nodes[0]) == 3 and replicas() == 3)
    finally:
        for node in nodes:
            node.kill()


@pytest.mark.long
def test_all_nodes_get_new_addresses_at_once(tmp_path):
    nodes = [Node(tmp_path, name) for name in "abcd"]
    try:
        joined(nodes)
        wait_for("three have a replica", lambda: voters(nodes[0]) == 3)
        nodes[0].client().create_bucket(Bucket="bucket")
        nodes[0].client().put_object(Bucket="bucket", Key="k", Body=b"moved")
        for node in nodes:
            assert node.stop() == 0
            node.internal = f"127.0.0.1:{free_port()}"
        # Each is given the address of one other, whether that leads or not.
        for node, other in zip(nodes, nodes[1:] + nodes[:1]):
            node.extra = ["--internal-addr", node.internal, "--contact", other.internal]
            node.launch()
        for node in nodes:
            wait_for(f"{node.name} is ready", lambda: is_ready(node.admin))
            assert node.client(attempts=8).get_object(Bucket="bucket", Key="k")["Body"].read() == b"moved"
        # It is remembered.
        holding = lambda: [node.internal for node in nodes if holds_metadata(node)]
        # One that was silent for too long may have been replaced, and goes.
        wait_for("three hold the metadata", lambda: len(holding()) == 3)
        for node in nodes:
            knows = lambda: all(address in (node.dirs[0] / "node.json").read_text() for address in holding())
            wait_for(f"{node.name} knows where the others are", knows)
        for node in nodes:
            assert node.stop() == 0
            node.extra = []
            node.launch()
        for node in nodes:
            wait_for(f"{node.name} is ready again", lambda: is_ready(node.admin))
    finally:
        for node in nodes:
            node.kill()


@pytest.mark.long
@pytest.mark.parametrize(("others_count", "names_itself"), [(0, False), (0, True), (1, False)])
def test_a_node_with_most_replicas_gets_a_new_address_and_others_join_it_there(tmp_path, others_count, names_itself):
    """A packaged server begins on the loopback, and often has three disks before it gets an address that others reach."""
    nodes = [Node(tmp_path, name) for name in "ab"[: 1 + others_count]]
    first, late = nodes[0], Node(tmp_path, "late")
    try:
        joined(nodes)
        # The replicas that a node is founded with would find each other without any address.
        for added in (tmp_path / "second", tmp_path / "third"):
            told(first, "disk", "add", added, "--node", first.name)
        wait_for("there are three replicas", lambda: voters(first) == 3)
        first.client().create_bucket(Bucket="bucket")
        for node in reversed(nodes):
            assert node.stop() == 0
        address = f"127.0.0.1:{free_port()}"
        first.extra = ["--internal-addr", address, *(["--contact", address] if names_itself else [])]
        first.start()
        first.client(attempts=8).put_object(Bucket="bucket", Key="k", Body=b"moved")
        late.join(first)
        for node in (*nodes[1:], late):
            node.start()
            assert node.client(attempts=8).get_object(Bucket="bucket", Key="k")["Body"].read() == b"moved"
    finally:
        for node in (*nodes, late):
            node.kill()


@pytest.mark.long
@pytest.mark.parametrize("moved", ["founder", "joined"])
def test_a_node_that_was_killed_in_a_young_cluster_votes_again_at_a_new_address(tmp_path, moved):
    """Its state has never been flushed, so its start applies all changes of the membership again."""
    nodes = [Node(tmp_path, name) for name in "abc"]
    try:
        joined(nodes)
        wait_for("three have a replica", lambda: voters(nodes[0]) == 3)
        nodes[0].client().create_bucket(Bucket="bucket")
        node, stopped, staying = nodes if moved == "founder" else reversed(nodes)
        answering = lambda: staying.status()["meta"]["answering"]
        node.kill()
        wait_for("the others miss it", lambda: answering() == 2)
        node.extra = ["--internal-addr", f"127.0.0.1:{free_port()}"]
        node.launch()
        wait_for("all three replicas answer", lambda: answering() == 3)
        stopped.kill()
        staying.client(attempts=8).put_object(Bucket="bucket", Key="k", Body=b"two of three")
    finally:
        for node in nodes:
            node.kill()


@pytest.mark.long
def test_an_old_image_of_a_founder_does_not_take_its_place_in_the_group(tmp_path):
    nodes = [Node(tmp_path, name) for name in "abc"]
    founder, other, _ = nodes
    image = Node(tmp_path, "image")
    try:
        joined(nodes)
        wait_for("three have a replica", lambda: voters(founder) == 3)
        assert founder.stop() == 0
        shutil.copytree(founder.dirs[0], image.dirs[0], dirs_exist_ok=True)
        new_address = f"127.0.0.1:{free_port()}"
        founder.extra = ["--internal-addr", new_address]
        founder.launch()
        is_at_new_address = lambda: new_address in (other.dirs[0] / "node.json").read_text()
        wait_for("the group has the new address", is_at_new_address)
        image.launch()
        # A replica without a leader asks the others after four seconds, and then every second.
        for _ in range(40):
            assert is_at_new_address()
            time.sleep(0.25)
    finally:
        for node in [*nodes, image]:
            node.kill()


def test_a_copy_of_a_node_is_refused_while_the_original_runs(tmp_path):
    nodes = [Node(tmp_path, name) for name in "ab"]
    try:
        joined(nodes)
        copy = tmp_path / "copy"
        shutil.copytree(nodes[1].dirs[0], copy)
        where = ["--internal-addr", f"127.0.0.1:{free_port()}", "--s3-addr", f"127.0.0.1:{free_port()}"]
        argv = [program(), "server", str(copy), *where, "--admin-addr", f"127.0.0.1:{free_port()}"]
        for _ in range(2):
            done = subprocess.run(argv, capture_output=True, text=True, timeout=60)
            assert done.returncode == 4 and "is a copy" in done.stderr and nodes[1].internal in done.stderr, done
    finally:
        for node in nodes:
            node.kill()


@pytest.mark.skipif(not FAKETIME, reason="needs libfaketime (Debian: faketime)")
def test_a_certificate_that_was_made_while_the_clock_was_ahead_is_replaced(tmp_path):
    node = Node(tmp_path, "a", dirs=2)
    days = lambda: (json.loads((node.dirs[1] / "tls.json").read_text())["ends"] - time.time()) / 86400
    try:
        node.init()
        today = node.environment
        node.environment = {**today, "LD_PRELOAD": str(FAKETIME[0]), "FAKETIME": "+300d", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        node.start()
        assert node.stop() == 0 and days() > 600
        node.environment = today
        node.start()
        assert 360 < days() < 366
    finally:
        node.kill()


def test_of_two_machines_of_one_name_the_second_is_refused(tmp_path):
    first, one, other = (Node(tmp_path / folder, name) for folder, name in (("a", "a"), ("b", "g"), ("c", "g")))
    try:
        first.init()
        first.start()
        one.join(first)
        other.join(first)
        one.start()
        done = subprocess.run(other.argv(), capture_output=True, text=True, timeout=60)
        assert done.returncode == 4 and "--name" in done.stderr and one.internal in done.stderr, done
        assert {row["node"] for row in first.status()["disks"]} == {"a", "g"} and len(first.status()["disks"]) == 2
    finally:
        for node in (first, one, other):
            node.kill()
