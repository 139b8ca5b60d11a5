"""What an open of NFS version 4 holds: a file that others delete, and what it denies them."""

import time

import pytest

from counters import commits
from harness import stays, wait_for
from identities import new_account
from machines import MIB, joined
from mounts import tree_of_old_store
from nfs import NfsServer, status, u64, xdr
from nfs4 import ANONYMOUS, SIZE, NfsMachine, Session, attributes, bitmap
from tenants import Caller

pytestmark = pytest.mark.long
READ, WRITE, BOTH = 1, 2, 3
# Longer than a gateway takes to store an open, and than it keeps a file that was read.
STORED, PURGED = 2, 12


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("opens")
    with joined([NfsMachine(folder, name, "--nfs-no-root-squash") for name in "abc"]) as machines:
        yield machines


@pytest.fixture
def server(nodes):
    return nodes[0]


def opened(server, path: str, name: str = "file", **more):
    session = Session(server)
    return session.open(session.mount(path), name, **more)


def remove(server, path: str, name: str = "file") -> None:
    session = Session(server)
    session.on(session.mount(path), "REMOVE", name)


def orphans(tree) -> int:
    return tree.fsck()["orphans"]


def test_a_file_lives_until_its_last_close_however_it_loses_its_name(nodes, tree):
    s3, local, other = nodes[0].client(), tree.mount().path, Session(nodes[2])
    root = other.mount(tree.name)
    ways = {
        "removed": lambda name: other.on(root, "REMOVE", name),
        "replaced": lambda name: other(("PUTFH", root), ("SAVEFH",), ("RENAME", "new", name)),
        "unlinked": lambda name: (local / name).unlink(),
        "deleted": lambda name: s3.delete_object(Bucket=tree.name, Key=name),
        "overwritten": lambda name: s3.put_object(Bucket=tree.name, Key=name, Body=b"new"),
    }
    other.open(root, "new").close()
    files = {}
    for name, way in ways.items():
        s3.put_object(Bucket=tree.name, Key=name, Body=name.encode() * 50_000)
        files[name] = [opened(node, tree.name, name) for node in nodes[:2]]
        way(name)
    for first, _ in files.values():
        first.close()
    time.sleep(PURGED)
    assert tree.fsck()["open_orphans"] == len(ways)
    for name, (_, file) in files.items():
        file.write(b"!")
        assert file.read() == b"!" + (name.encode() * 50_000)[1:]
        file.close()
    wait_for("their space is back", lambda: orphans(tree) == 0)
    assert {status(file, "READ", ANONYMOUS, u64(0), 1) for _, file in files.values()} == {"STALE"}


@pytest.mark.timeout(400)
def test_an_idle_open_outlives_its_gateway_and_ends_with_its_lease(nodes, tree):
    moved, silent = (opened(nodes[1], tree.name, name) for name in ("moved", "silent"))
    moved.write(b"kept")
    time.sleep(STORED)
    nodes[1].kill()
    try:
        moved.session.move_to(nodes[2])
        for name in "moved", "silent":
            remove(nodes[2], tree.name, name)
    finally:
        nodes[1].start()
    wait_for("the silent client's file is gone", lambda: moved.session() and orphans(tree) == 1, 300, pause=2)
    assert moved.read() == b"kept"
    silent.session.move_to(nodes[2])
    assert status(silent.read) == "STALE"
    moved.close()
    wait_for("its space is back", lambda: orphans(tree) == 0)


def test_a_deleted_file_counts_against_the_quota_until_it_is_closed(server, tree):
    tree.run("fs", "quota", tree.name, "--bytes", "3M")
    kept, other = opened(server, tree.name), opened(server, tree.name, "other")
    kept.write(bytes(MIB))
    remove(server, tree.name)
    kept.write(bytes(MIB), MIB)
    assert {status(kept.write, bytes(MIB), 3 * MIB), status(other.write, bytes(MIB), MIB)} == {"DQUOT"}
    kept.close()
    wait_for("there is room again", lambda: status(other.write, bytes(MIB), MIB) == "OK")


def test_a_tenant_pays_for_a_deleted_file_which_ends_with_its_export(server):
    anna = Caller(server, new_account(server))
    made = anna.bixi("export", "create", "--tree", anna.new_tree(), "--from", "127.0.0.1", "--any-port", "--squash", "none")
    file = opened(server, made["name"])
    file.write(bytes(MIB))
    remove(server, made["name"])

    def used() -> tuple:
        account = anna.usage()
        return account["tree_bytes"], account["snapshot_bytes"]

    wait_for("it is charged", lambda: used() == (0, MIB))
    stays("it is charged", lambda: file.session() and used() == (0, MIB), PURGED, pause=1)
    anna.bixi("export", "delete", made["id"])
    wait_for("it is gone", lambda: used() == (0, 0))


def test_files_that_are_opened_read_and_closed_cost_no_commit(tmp_path):
    with NfsServer(tmp_path, dirs=1) as server:
        assert server.command("bucket", "create", "home", "--kind", "tree").returncode == 0
        server.client().put_object(Bucket="home", Key="file", Body=b"text")
        session = Session(server)
        root = session.mount("home")
        before = commits(server)
        for _ in range(500):
            file = session.open(root, "file", access=READ)
            assert file.read() == b"text"
            file.close()
        assert commits(server) - before < 50


@pytest.mark.parametrize("node", [1, 2], ids=["at one gateway", "at two"])
def test_share_denials_9_7(nodes, tree, node):
    def tried(access: int, denied: int = 0) -> str:
        return status(lambda: rival.open(root, "file", access=access, denied=denied).close())

    rival = Session(nodes[node])
    root = rival.mount(tree.name)
    reader = opened(nodes[1], tree.name, access=READ)
    assert [tried(READ, READ), tried(BOTH, WRITE)] == ["SHARE_DENIED", "OK"]
    reader.close()

    holder = opened(nodes[1], tree.name, access=BOTH, denied=WRITE)
    assert [tried(WRITE), tried(BOTH), tried(READ), tried(READ, WRITE)] == ["SHARE_DENIED", "SHARE_DENIED", "OK", "SHARE_DENIED"]
    changes = [("WRITE", ANONYMOUS, u64(0), 0, b"x"), ("SETATTR", ANONYMOUS, attributes({SIZE: u64(0)})), ("ALLOCATE", ANONYMOUS, u64(0), u64(1))]
    assert {status(rival.on, holder.handle, *change) for change in changes} == {"LOCKED"}
    holder.session.move_to(nodes[0])
    holder.write(b"its own")
    assert tried(WRITE) == "SHARE_DENIED"
    holder("OPEN_DOWNGRADE", holder.stateid, 0, BOTH, 0)
    assert tried(WRITE) == "OK"


def test_a_denial_ends_with_its_close_and_with_a_restart_of_its_machine(nodes, tree):
    for end in lambda file: file.close(), lambda file: Session(nodes[1], owner=file.session.owner, verifier=2):
        holder = opened(nodes[1], tree.name, denied=BOTH)
        assert status(opened, nodes[2], tree.name, access=READ) == "SHARE_DENIED"
        end(holder)
        opened(nodes[2], tree.name, access=READ).close()


def test_allocating_extends_a_file_within_its_quota(server, tree):
    tree.run("fs", "quota", tree.name, "--bytes", "1M")
    file = opened(server, tree.name)
    file.write(b"text")
    file("ALLOCATE", file.stateid, u64(2), u64(8190))
    assert (file("GETATTR", bitmap(SIZE))[1], file.read()) == (xdr(u64(8192)), b"text" + bytes(8188))
    assert status(file, "ALLOCATE", file.stateid, u64(0), u64(2 * MIB)) == "DQUOT"
    assert status(file, "ALLOCATE", file.stateid, u64(2**64 - 2), u64(4)) == "FBIG"


def test_opens_are_stored_only_once_an_upgrade_is_finalized(tmp_path):
    with tree_of_old_store(tmp_path, 37, NfsServer) as tree:
        tree.server.client().put_object(Bucket=tree.name, Key="file", Body=b"text")
        assert status(opened, tree.server, tree.name, access=READ, denied=WRITE) == "INVAL"
        early = opened(tree.server, tree.name, access=READ)
        tree.run("cluster", "finalize")
        assert early.read() == opened(tree.server, tree.name, access=READ, denied=WRITE).read() == b"text"
        early.close()
