"""NFS version 4 by a client of our own: sessions, failovers, locks, exports and bad input."""

import concurrent.futures
import errno
import fcntl
import time

import pytest

from harness import free_port, wait_for
from identities import new_account
from machines import MIB, joined
from mounts import errno_of, tree_of_old_store
from nfs import Client, NfsServer, status, u64, xdr
from nfs4 import ANONYMOUS, EXCLUSIVE_WAITING, MODE, OWNER, SHARED, SIZE, WHOLE_FILE, NfsMachine, Session, attributes, bitmap
from sites import start_site
from tenants import Caller

pytestmark = pytest.mark.long
LEASE = 90


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("nfs4")
    with joined([NfsMachine(folder, name, "--nfs-no-root-squash") for name in "abc"]) as machines:
        yield machines


@pytest.fixture
def server(nodes):
    return nodes[0]


def export(run, source: str, *flags: str) -> dict:
    return run("export", "create", "--tree", source, "--from", "127.0.0.1", "--any-port", "--squash", "none", *flags)


def opened(server, path: str, **more):
    session = Session(server, **more)
    return session.open(session.mount(path), "file")


def test_files_are_the_same_by_both_versions_and_s3(server, tree):
    session = Session(server)
    root = session.mount(tree.name)
    file = session.open(root, "file")
    file.write(b"a" * MIB)
    file("DEALLOCATE", file.stateid, u64(4096), u64(8192))
    content = b"a" * 4096 + bytes(8192) + b"a" * (MIB - 12288)
    assert file.read() == Client(server).read(file.handle) == server.client().get_object(Bucket=tree.name, Key="file")["Body"].read() == content
    assert [file("SEEK", file.stateid, u64(start), hole)[1] for start, hole in ((0, 1), (4096, 0), (12288, 1))] == [4096, 12288, MIB]
    file("SETATTR", ANONYMOUS, attributes({SIZE: u64(3), MODE: 0o640, OWNER: "1234"}))
    assert file("GETATTR", bitmap(SIZE, MODE, OWNER))[1] == xdr(u64(3), 0o640, "1234")
    names = [f"directory {number:02}" for number in range(40)]
    for name in names:
        session.on(root, "CREATE", 2, name, attributes({}))
    session.on(root, "REMOVE", names.pop())
    assert session.names(root) == [*names, "file"]
    assert tree.name in session.names(session(("PUTROOTFH",), ("GETFH",))[0])


def test_a_repeated_call_runs_once(server, tree):
    session = Session(server)
    root = session.mount(tree.name)
    call = session.sequence(), ("PUTFH", root), ("CREATE", 2, "once", attributes({}))
    first = session.bare(*call)
    session.connect(server)
    assert session.bare(*call) == first
    assert status(session.bare, *call[:2], ("REMOVE", "once")) == "SEQ_FALSE_RETRY"
    assert status(session, *call[1:]) == "EXIST"
    assert status(session.bare, *call) == "SEQ_MISORDERED"


def test_a_client_keeps_its_locks_at_another_node_and_its_old_session_changes_nothing(nodes, tree):
    file, rival = opened(nodes[1], tree.name), opened(nodes[2], tree.name)
    session, root, locked = file.session, file.session.mount(tree.name), file.lock()
    assert session.server_name == rival.session.server_name and session.minor_id != rival.session.minor_id
    changes = [
        (file.handle, "WRITE", locked.stateid, u64(0), 2, b"old"),
        (file.handle, "SETATTR", ANONYMOUS, attributes({SIZE: u64(0)})),
        (file.handle, "DEALLOCATE", ANONYMOUS, u64(0), u64(2)),
        (file.handle, "LOCKU", 2, 0, locked.stateid, WHOLE_FILE),
        (file.handle, "SETXATTR", 0, "name", b"old"),
        (root, "REMOVE", "file"),
        (root, "CREATE", 2, "old", attributes({})),
    ]
    for handle, *change in changes:
        session.move_to(nodes[1])
        late = session.sequence(), ("PUTFH", handle), change
        session.connect(nodes[2])
        assert status(locked.read) == "BADSESSION"
        session.begin()
        locked.write(b"new")
        session.connect(nodes[1])
        assert status(session.bare, *late) == "BADSESSION"
    assert (rival.read(), status(rival.lock), rival.session.names(root), rival("LISTXATTRS", u64(0), 999)[1]) == (b"new", "DENIED", ["file"], [])


@pytest.mark.parametrize("options", [(), ("writeback",)])
@pytest.mark.parametrize("lock", [fcntl.lockf, fcntl.flock])
def test_locks_conflict_with_those_of_a_mount_and_waiters_follow_at_once(server, tree, options, lock):
    file = opened(server, tree.name)
    with open(tree.mount(*options).path / "file", "r+b", buffering=0) as local, concurrent.futures.ThreadPoolExecutor() as pool:
        # A mount that locks a file often reserves its locks.
        for how in [fcntl.LOCK_UN, fcntl.LOCK_EX] * 20:
            lock(local, how)
        assert status(file, "LOCKT", SHARED, WHOLE_FILE, u64(0), "process") == status(file.lock) == "DENIED"
        waiter = pool.submit(file.lock, EXCLUSIVE_WAITING)
        local.write(b"by the mount")
        lock(local, fcntl.LOCK_UN)
        locked = waiter.result()
        assert locked.read() == b"by the mount"
        assert errno_of(lock, local, fcntl.LOCK_SH | fcntl.LOCK_NB) == errno.EAGAIN
        assert "127.0.0.1" in server.run("fs", "locks", tree.name)
        waiter = pool.submit(lock, local, fcntl.LOCK_EX)
        locked.unlock()
        waiter.result()


def test_a_close_ends_the_locks_that_were_not_released(server, tree):
    file, rival = opened(server, tree.name), opened(server, tree.name)
    assert status(file, "FREE_STATEID", file.lock().stateid) == "LOCKS_HELD"
    file("CLOSE", 0, file.stateid)
    assert status(rival.lock) == "OK"


def test_locks_end_with_a_restart_of_their_machine_and_not_with_its_namesake(server, tree):
    first = opened(server, tree.name, owner="localhost")
    first.lock()
    namesake = opened(server, tree.name, owner="localhost", verifier=2, source="127.0.0.2")
    assert status(namesake.lock) == "DENIED"
    assert status(namesake.session.bare, ("DESTROY_SESSION", first.session.session)) == "BADSESSION"
    assert status(namesake.session.bare, ("DESTROY_CLIENTID", u64(first.session.id))) == "STALE_CLIENTID"
    Session(server, owner="localhost", verifier=2)
    assert (status(namesake.lock), status(first.write, b"late")) == ("OK", "BADSESSION")


@pytest.mark.timeout(600)
def test_a_silent_client_loses_its_lock_after_the_lease_and_one_that_only_renews_does_not(nodes, tree):
    silent, idle, rival = (opened(node, tree.name) for node in nodes)
    kept, other = (u64(0), u64(1)), (u64(1), u64(1))
    idle.lock(extent=kept)
    began = time.monotonic()
    lost = silent.lock(extent=other)
    wait_for("the lock ends", lambda: idle.session() and status(rival.lock, extent=other) == "OK", 3 * LEASE, pause=2)
    assert time.monotonic() - began >= LEASE and status(rival.lock, extent=kept) == "DENIED"
    assert (status(lost.write, b"late"), status(lost.read), status(silent.read)) == ("EXPIRED", "EXPIRED", "OK")
    assert silent.session(("TEST_STATEID", 2, silent.stateid, lost.stateid)) == [[0, 10011]]


def test_an_export_confines_its_clients_and_its_deletion_ends_their_locks(nodes):
    anna = Caller(nodes[0], new_account(nodes[0]))
    bucket, session = anna.new_tree(), Session(nodes[1])
    top = session.mount(export(anna.bixi, bucket)["name"])
    session.on(top, "CREATE", 2, "part", attributes({}))
    made, read_only = export(anna.bixi, f"{bucket}/part"), export(anna.bixi, f"{bucket}/part", "--read-only")
    root, pseudo_root = session.mount(made["name"]), session(("PUTROOTFH",), ("GETFH",))[0]
    locked = session.open(root, "file").lock()
    assert session(("PUTFH", root), ("LOOKUPP",), ("GETFH",)) == [pseudo_root]
    assert not {bucket, made["name"]} & set(session.names(pseudo_root))
    assert status(session, ("PUTFH", root), ("SAVEFH",), ("PUTFH", top), ("RENAME", "file", "out")) == "XDEV"
    stranger = Session(nodes[1], source="127.0.0.2")
    assert {status(session.mount, bucket), status(session.mount, made["name"][:-1] + "x"), status(stranger.mount, made["name"])} == {"NOENT"}
    assert status(stranger.names, root) == "STALE"

    reader = Session(nodes[2])
    file = reader.open(directory := reader.mount(read_only["name"]), "file", access=1)
    changes = [status(file.write, b"x"), status(file, "SETXATTR", 0, "a", b""), status(file, "DEALLOCATE", ANONYMOUS, u64(0), u64(1))]
    assert {*changes, status(reader.open, directory, "file"), status(reader.open, directory, "new", access=1)} == {"ROFS"}
    assert (status(file.lock), status(file.lock, SHARED)) == ("OPENMODE", "DENIED")
    anna.bixi("export", "delete", made["id"])
    assert (status(file.lock, SHARED), status(locked.write, b"late"), status(session.mount, made["name"])) == ("OK", "STALE", "NOENT")

    nodes[0].run("account", "suspend", anna.name)
    assert (status(file.read), status(reader)) == ("DELAY", "OK")
    nodes[0].run("account", "resume", anna.name)
    assert status(file.read) == "OK"


def test_locks_stay_out_of_snapshots_and_clones_and_come_back_from_the_trash(server, tree):
    locked = opened(server, tree.name).lock()
    locked.write(b"monday")
    tree.run("fs", "snapshots", tree.name, "--take", "one")
    tree.run("bucket", "clone", tree.name, f"{tree.name}-clone")
    locked.write(b"friday")
    session = Session(server)
    frozen = session.open(session.mount(f"{tree.name}/.snap/one"), "file", access=1)
    assert frozen.lock(SHARED).read() == opened(server, f"{tree.name}-clone").lock().read() == b"monday"
    assert status(frozen.write, b"x") == "ROFS"
    tree.run("bucket", "delete", tree.name, "--with-objects", "--yes")
    assert status(locked.write, b"sunday") == "STALE"
    tree.run("bucket", "restore", tree.name)
    assert (locked.read(), status(opened(server, tree.name).lock)) == (b"friday", "DENIED")


def test_a_standby_is_another_server_that_is_read_only_and_inherits_no_locks(tmp_path):
    ports = {"east": free_port(), "west": free_port()}
    east, west = sites = [start_site(tmp_path, name, "--nfs-addr", f"127.0.0.1:{port}") for name, port in ports.items()]
    try:
        east.server.nfs_port, west.server.nfs_port = ports.values()
        east.bixi("bucket", "create", "home", "--kind", "tree")
        locked = opened(east.server, "home").lock()
        locked.write(b"kept")
        west.follow(east)
        west.catch_up("home")
        copy = opened(west.server, "home")
        assert (copy.read(), status(copy.write, b"x")) == (b"kept", "ROFS") and copy.session.server_name != locked.session.server_name
        east.server.kill()
        west.bixi("site", "failover", "--yes")
        opened(west.server, "home").lock().write(b"west")
        assert copy.read() == b"west"
    finally:
        for site in sites:
            site.server.kill()


def test_no_operation_passes_the_mode_of_a_file(server, tree):
    owner, other = Session(server), Session(server, uid=1000)
    root = owner.mount(tree.name)
    secret = owner.open(root, "secret", mode=0o600)
    secret("SETXATTR", 0, "name", b"value")
    owner.open(root, "public")
    stateid = other.open(root, "public").stateid
    attempts = [
        ("OPEN", 0, 1, 0, u64(0), "user", 0, 4), ("READ", stateid, u64(0), 1), ("WRITE", stateid, u64(0), 0, b"x"),
        ("SEEK", stateid, u64(0), 0), ("DEALLOCATE", stateid, u64(0), u64(1)), ("SETATTR", stateid, attributes({SIZE: u64(0)})),
        ("GETXATTR", "name"), ("LISTXATTRS", u64(0), 99), ("SETXATTR", 0, "name", b""), ("REMOVEXATTR", "name"),
        ("LOCK", SHARED, 0, WHOLE_FILE, 1, 0, stateid, 0, u64(0), "process"), ("LOCKT", SHARED, WHOLE_FILE, u64(0), "process"),
    ]
    assert [one[0] for one in attempts if status(other.on, secret.handle, *one) != "ACCES"] == []


def test_bad_input_gets_its_status_and_the_connection_lives(server, tree):
    file = opened(server, name := export(tree.run, tree.name)["name"])
    session, root, end = file.session, file.session.mount(name), u64(2**64 - 2)
    cases = [
        ("OP_ILLEGAL", root, "ILLEGAL"), ("NOTSUPP", root, "COPY"), ("BADXDR", root, "LOOKUP", 2**31),
        ("BADHANDLE", root[:-1], "GETFH"), ("BADNAME", root, "LOOKUP", ".."), ("BADNAME", root, "REMOVE", "a/b"),
        ("INVAL", root, "LOOKUP", ""), ("NAMETOOLONG", root, "LOOKUP", "n" * 256), ("BADTYPE", root, "CREATE", 1, "a", attributes({})),
        ("BAD_COOKIE", root, "READDIR", u64(1), u64(0), 0, 999, bitmap()), ("TOOSMALL", root, "READDIR", u64(0), u64(0), 0, 20, bitmap()),
        ("INVAL", root, "OPEN", 0, 1, 4, u64(0), "no such denial", 0, 0, "file"), ("NO_GRACE", root, "OPEN", 0, 1, 0, u64(0), "", 0, 1, 0),
        ("ISDIR", root, "READ", ANONYMOUS, u64(0), 1), ("NOFILEHANDLE", root, "LINK", "name"),
        ("BAD_STATEID", file.handle, "READ", (1, 2, 3, 4), u64(0), 1), ("OK", file.handle, "READ", ANONYMOUS, end, 2**32 - 1),
        ("FBIG", file.handle, "WRITE", ANONYMOUS, end, 0, b"four"), ("FBIG", file.handle, "DEALLOCATE", ANONYMOUS, end, end),
        ("NXIO", file.handle, "SEEK", ANONYMOUS, end, 0), ("NXIO", file.handle, "SEEK", ANONYMOUS, end, 1),
        ("INVAL", file.handle, "LOCKT", SHARED, end, end, u64(0), ""), ("OK", file.handle, "LISTXATTRS", end, 99),
        ("BADOWNER", file.handle, "SETATTR", ANONYMOUS, attributes({OWNER: "ann@example.com"})),
        ("ATTRNOTSUPP", file.handle, "SETATTR", ANONYMOUS, attributes({12: 0})), ("NOXATTR", file.handle, "GETXATTR", "none"),
        ("XATTR2BIG", file.handle, "SETXATTR", 0, "a", bytes(65537)), ("OK", file.handle, "SETXATTR", 0, "a", bytes(65536)),
        ("NOSPC", file.handle, "SETXATTR", 0, "b", bytes(65536)),
    ]
    assert [(call[1], status(session.on, *call)) for _, *call in cases] == [(call[1], expected) for expected, *call in cases]
    file.write(bytes(MIB))
    assert status(session, ("PUTFH", file.handle), *[("READ", ANONYMOUS, u64(0), MIB)] * 14) == "REP_TOO_BIG"
    assert status(session, ("GETXATTR", "a"), minor_version=1) == "OP_ILLEGAL"
    assert status(session.bare, ("PUTROOTFH",), minor_version=0) == "MINOR_VERS_MISMATCH"
    assert status(session.bare, ("PUTROOTFH",)) == "OP_NOT_IN_SESSION"
    assert status(session.bare, ("SEQUENCE", session.session, 1, 32, 0, 0)) == "BADSLOT"
    assert session.rpc.exchange(session.rpc.record(1, b"", 1, 2**32 - 1, version=4)) == b""


@pytest.mark.timeout(900)
def test_an_account_has_a_bounded_number_of_clients_and_strangers_have_none(tmp_path):
    with NfsServer(tmp_path, "--exports-only", dirs=1) as server:
        anna, bob = (export(one.bixi, one.new_tree())["name"] for one in [Caller(server, new_account(server)) for _ in range(2)])
        stranger, first = Session(server), Session(server)
        first.mount(anna)
        assert [status(Session(server).mount, anna) for _ in range(4096)] == ["OK"] * 4095 + ["DQUOT"]
        assert status(Session(server).mount, bob) == "OK"
        first.bare(("DESTROY_SESSION", first.session))
        first.bare(("DESTROY_CLIENTID", u64(first.id)))
        assert status(Session(server).mount, anna) == "OK"
        assert stranger.rpc.receive() == b""
        server.kill()
        server.start()
        assert status(stranger.move_to, server) == "STALE_CLIENTID"


def test_a_cluster_offers_only_version_3_until_its_upgrade_is_finalized(tmp_path):
    with tree_of_old_store(tmp_path, 23, NfsServer) as tree:
        client = Client(tree.server)
        assert client.exchange(client.record(0, version=4)) == xdr(0, 0, 0, 2, 3, 3)
        tree.run("cluster", "finalize")
        assert Session(tree.server).mount(tree.name) == client.mount(f"/{tree.name}")
