"""An NFS gateway that stalls and wakes up does not put old changes over what its client has done elsewhere."""

import contextlib
import signal
import subprocess
import time

import pytest

from harness import free_port, program, wait_for
from mounts import Tree
from nfs import FILE_SYNC, UNSTABLE, Client, NfsServer, Op, sattr, u64

# A stall is a second or more.
STALL_SECONDS = 1.5


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    """Two nodes. The first holds the metadata and goes on serving while the second is stopped."""
    first, second = (NfsServer(tmp_path_factory.mktemp(name), dirs=1) for name in ("first", "second"))

    def enrol(node, *how):
        subprocess.run([program(), "cluster", *how, *node.dirs, "--internal-addr", f"127.0.0.1:{free_port()}", "--name", node.folder.name], check=True)

    enrol(first, "init")
    with first:
        enrol(second, "join", first.command("cluster", "token", text=True).stdout.strip())
        with second:
            wait_for("both disks are in use", lambda: [disk["state"] for disk in first.status()["disks"]] == ["in"] * 2)
            yield first, second


@pytest.fixture
def tree(nodes):
    with Tree(nodes[0]) as tree:
        yield tree


@pytest.fixture
def root(nodes, tree):
    return Client(nodes[0]).mount(f"/{tree.name}")


@contextlib.contextmanager
def stopped(node):
    node.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.signal(signal.SIGCONT)


def read_when_awake(node, file) -> bytes:
    """Reads through a node, which first commits all that it still holds for the file."""

    def connect():
        client = Client(node)
        return client.exchange(client.record(Op.NULL)) and client

    return wait_for("it serves again", connect).read(file)


def test_a_stalled_gateway_commits_no_acknowledged_write_over_a_newer_one(nodes, root):
    steady, stalling = map(Client, nodes)
    file = steady.create(root, "f")
    stalling.write(file, 0, b"old!", UNSTABLE)
    with stopped(nodes[1]):
        time.sleep(STALL_SECONDS)
        steady.write(file, 0, b"new!", UNSTABLE)
        steady.commit(file)
    assert read_when_awake(nodes[1], file) == steady.read(file) == b"new!"


def test_a_stalled_gateway_closes_its_connections_unread(nodes, root):
    steady, early = map(Client, nodes)
    file = early.create(root, "f")
    with stopped(nodes[1]):
        time.sleep(STALL_SECONDS)
        # The kernel completes this connection although the process does not accept it.
        late = Client(nodes[1])
        for client in (early, late):
            client.send(client.record(Op.WRITE, file, u64(0), 4, FILE_SYNC, b"old!"))
            client.send(client.record(Op.SETATTR, file, sattr(size=1), 0))
            client.send(client.record(Op.REMOVE, root, "f"))
        steady.write(file, 0, b"new!")
    assert early.receive() == late.receive() == b""
    assert read_when_awake(nodes[1], file) == b"new!"


def test_a_stalled_gateway_does_not_go_on_with_calls_that_it_had_begun(nodes, root):
    stalling = Client(nodes[1])
    file = stalling.create(root, "f")
    with stopped(nodes[0]):
        # Without a leader the write waits in the gateway. The reply to the call behind it shows that it has been read.
        stalling.send(stalling.record(Op.WRITE, file, u64(0), 4, FILE_SYNC, b"old!"))
        stalling.rpc(Op.NULL)
        nodes[1].signal(signal.SIGSTOP)
    with stopped(nodes[1]):
        time.sleep(STALL_SECONDS)
        read_when_awake(nodes[0], file)
        (steady := Client(nodes[0])).write(file, 0, b"new!")
    assert stalling.receive() == b""
    assert read_when_awake(nodes[1], file) == steady.read(file) == b"new!"


def test_writes_are_committed_before_their_reply_and_concurrent_ones_together(nodes, tree, root):
    server, count = nodes[0], 32
    nfs = Client(server)
    file = nfs.create(root, "f")
    assert nfs.call(Op.WRITE, file, u64(0), 1, UNSTABLE, b"x")[3] == FILE_SYNC
    for offset in range(count):
        nfs.send(nfs.record(Op.WRITE, file, u64(offset), 1, UNSTABLE, b"y"))
    assert all(nfs.receive().startswith(bytes(20)) for _ in range(count))
    assert Client(nodes[1]).read(file) == b"y" * count
    # The ETag of a file ends with the number of commands that have changed its content.
    assert int(server.client().head_object(Bucket=tree.name, Key="f")["ETag"].strip('"').split("-")[1]) <= count // 2
