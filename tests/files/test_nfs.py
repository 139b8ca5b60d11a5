"""NFS with a client of our own: every procedure, permissions, a FUSE mount beside it, restarts and bad input."""

import os
import random
import resource
from concurrent.futures import ThreadPoolExecutor

import pytest

from mounts import Tree
from nfs import EXCLUSIVE, LAST_FRAGMENT, MOUNT, UNCHECKED, UNSTABLE, Client, NfsServer, Op, sattr, status, u64, xdr
from nfs4 import Session

MIB = 1 << 20
SUCCESS, GARBAGE_ARGS, BAD_CREDENTIALS = xdr(0, 0, 0, 0), xdr(0, 0, 0, 4), xdr(1, 1, 1)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with NfsServer(tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.fixture
def nfs(server):
    return Client(server)


@pytest.fixture
def root(nfs, tree):
    return nfs.mount(f"/{tree.name}")


def test_trees_and_their_directories_are_exported(server, tree, nfs, root):
    tree.run("bucket", "create", "flat")
    directory, _ = nfs.mkdir(root, "d"), nfs.create(root, "f")
    assert nfs.mount(f"/{tree.name}/d/") == directory
    assert nfs.mount(f"/{tree.name}/../..") == nfs.lookup(root, "..") == nfs.lookup(directory, "..") == root
    assert {status(nfs.mount, path) for path in ["", "/", "/flat", "/absent", f"/{tree.name}/absent"]} == {"NOENT"}
    assert status(nfs.mount, f"/{tree.name}/f") == "NOTDIR"
    exports = [path.decode() for path, _ in nfs.rpc(5, program=MOUNT).take("*oi")]
    assert f"/{tree.name}" in exports and "/flat" not in exports
    assert [nfs.rpc(number, program=MOUNT).read() for number in (0, 2, 3, 4)] == [b"", xdr(0), b"", b""]
    assert nfs.call(Op.FSINFO, root)[1] == MIB and nfs.call(Op.PATHCONF, root)[2] == 255
    _, total, free, *_ = nfs.call(Op.FSSTAT, root)
    assert total >= free > 0
    assert server.log.read_text().count(f"mountport={server.nfs_port}") == 2


def test_the_same_port_serves_version_4_with_locks_between_clients(server, tree, nfs):
    one, other = (session.open(session.mount(tree.name), "file") for session in (Session(server), Session(server)))
    locked = one.lock()
    one.session.move_to(server)
    locked.write(b"shared")
    assert status(other.lock) == "DENIED"
    locked.unlock()
    assert other.lock().read() == nfs.read(other.handle) == b"shared"


def test_unstable_writes_show_in_attributes_and_reads(nfs, root):
    file, data = nfs.create(root, "f"), random.randbytes(MIB)
    verifiers = {nfs.write(file, offset, data, UNSTABLE) for offset in (2 * MIB, 0)}
    assert nfs.stat(file).size == 3 * MIB
    assert [nfs.read(file, index * MIB) for index in range(4)] == [data, bytes(MIB), data, b""]
    assert [nfs.call(Op.READ, file, u64(3 * MIB - 2), length)[2] for length in (1, 2, 3)] == [0, 1, 1]
    assert verifiers == {nfs.commit(file)}
    assert u64(nfs.set(file, size=3, mtime=(5, 6)).mtime) == (5, 6) and nfs.read(file) == data[:3]
    guard = (1, u64(nfs.stat(file).ctime))
    assert [status(nfs.call, Op.SETATTR, file, sattr(0o600), guard) for _ in range(2)] == ["OK", "NOT_SYNC"]


def test_three_ways_to_create(nfs, root):
    file = nfs.create(root, "f", UNCHECKED, size=7)
    assert nfs.stat(file).size == 7 and status(nfs.create, root, "f") == "EXIST"
    assert nfs.create(root, "f", UNCHECKED, mode=0, size=0) == file
    assert (nfs.stat(file).size, nfs.stat(file).mode) == (0, 0o644)
    outcomes = [status(nfs.call, Op.CREATE, root, "e", EXCLUSIVE, u64(verifier)) for verifier in (1, 1, 2)]
    assert outcomes == ["OK", "OK", "EXIST"]


def test_links_renames_and_removals(nfs, root):
    file, directory = nfs.create(root, "f"), nfs.mkdir(root, "d")
    nfs.write(file, 0, b"x")
    assert nfs.call(Op.LINK, file, directory, "g")[0].links == 2
    assert status(nfs.call, Op.RMDIR, root, "d") == "NOTEMPTY"
    nfs.call(Op.RENAME, directory, "g", root, "h")
    nfs.call(Op.RMDIR, root, "d")
    nfs.call(Op.REMOVE, root, "f")
    assert nfs.lookup(root, "h") == file and nfs.read(file) == b"x"
    nfs.call(Op.REMOVE, root, "h")
    assert {status(use, file) for use in (nfs.stat, nfs.read, nfs.commit, nfs.set)} == {"STALE"}
    assert status(nfs.write, file, 0, b"y") == status(nfs.stat, directory) == "STALE"


def test_symlinks_and_special_files_are_never_followed(tree, nfs, root):
    loop = nfs.call(Op.SYMLINK, root, "loop", sattr(), "loop")[0]
    assert nfs.call(Op.READLINK, loop)[1] == b"loop"
    assert status(nfs.lookup, loop, "x") == status(nfs.mount, f"/{tree.name}/loop") == "NOTDIR"
    fifo = nfs.call(Op.MKNOD, root, "fifo", 7, sattr())[0]
    assert [status(nfs.read, file) for file in (loop, fifo, root)] == ["INVAL", "INVAL", "ISDIR"]
    assert status(nfs.call, Op.READLINK, fifo) == "INVAL"
    assert status(nfs.call, Op.MKNOD, root, "device", 4, sattr(), 1, 3) == "PERM"
    assert status(nfs.call, Op.MKNOD, root, "file", 1) == "BADTYPE"


@pytest.mark.parametrize("procedure", [Op.READDIR, Op.READDIRPLUS])
def test_listing_under_change_shows_each_entry_once(nfs, root, procedure):
    names, seen = [b"old%d" % number for number in range(30)], []
    for name in names:
        nfs.create(root, name)
    for _, name, *_ in nfs.entries(root, procedure):
        if name.startswith(b"old"):
            seen.append(name)
            nfs.call(Op.RENAME, root, name, root, b"new" + name)
    assert sorted(seen) == sorted(names)
    assert status(list, nfs.entries(root, procedure, page_len=100)) == "TOOSMALL"


def test_permissions_are_checked_and_root_is_squashed(server, nfs, root):
    squashed, member = Client(server, uid=0), Client(server, uid=1001, groups=(1000,))
    assert nfs.stat(squashed.create(root, "anonymous", uid=0))[3:5] == (65534, 65534)
    file = nfs.create(root, "f", mode=0o440)
    nfs.write(file, 0, b"the owner may always")
    assert member.read(file) and status(member.write, file, 0, b"x") == status(squashed.read, file) == "ACCES"
    assert [client.call(Op.ACCESS, file, 63)[1] for client in (nfs, member, squashed)] == [1, 1, 0]
    assert status(squashed.set, file, mode=0o777) == "PERM"
    nfs.set(file, mode=0o6770)
    member.write(file, 0, b"x")
    assert nfs.stat(file).mode == 0o770
    private = nfs.mkdir(root, "private", 0o744)
    nfs.create(private, "f")
    assert status(member.lookup, private, "f") == status(member.create, private, "g") == "ACCES"
    assert [entry[4] for entry in member.entries(private, Op.READDIRPLUS)] == [None] * 3


def test_flags_name_the_clients_and_trust_root(tmp_path, root):
    flags = ["--nfs-allow", "127.0.0.2/31", "--nfs-no-root-squash"]
    with NfsServer(tmp_path, *flags, dirs=1) as server, Tree(server) as tree:
        assert Client(server).receive() == b""
        nfs = Client(server, uid=0, source="127.0.0.3")
        device = nfs.call(Op.MKNOD, nfs.mount(f"/{tree.name}"), "device", 4, sattr(uid=7), 300, 70000)[1]
        assert (device.uid, device.gid, device.major, device.minor) == (7, 0, 300, 70000)
        assert status(nfs.stat, root) == "BADHANDLE", "it is of another cluster"


def test_retransmission_gets_the_first_reply(server, nfs, root):
    record = nfs.record(Op.MKDIR, root, "d", sattr())
    nfs.send(record)
    assert nfs.exchange(record) == nfs.receive() == Client(server).exchange(record)
    assert status(nfs.mkdir, root, "d") == "EXIST"


def test_nfs_and_fuse_see_each_other_at_once(tree, nfs, root):
    path, file = tree.mount().path, nfs.create(root, "f")
    for _ in range(3):
        first, second = random.randbytes(300_000), random.randbytes(300_000)
        nfs.write(file, 0, first, UNSTABLE)
        nfs.commit(file)
        assert (path / "f").read_bytes() == first == nfs.read(file)
        (path / "f").write_bytes(second)
        assert nfs.read(file) == second
    with open(path / "f", "rb") as held:
        nfs.call(Op.REMOVE, root, "f")
        assert os.fstat(held.fileno()).st_nlink == 0 and held.read() == second
    with ThreadPoolExecutor(1) as pool:
        for name in map(str, range(20)):
            by_fuse = pool.submit((path / name).touch, exist_ok=False)
            outcomes = status(nfs.create, root, name), type(by_fuse.exception())
            assert outcomes in [("OK", FileExistsError), ("EXIST", type(None))]


def test_handles_cookies_and_committed_bytes_survive_restarts(tmp_path):
    with NfsServer(tmp_path) as server, Tree(server) as tree:
        nfs, data = Client(server), random.randbytes(200_000)
        root = nfs.mount(f"/{tree.name}")
        file, *_ = [nfs.create(root, name) for name in "abcd"]
        entries, verifier = list(nfs.entries(root)), nfs.write(file, 0, data, UNSTABLE)
        assert nfs.commit(file) == verifier
        server.kill()
        server.start()
        nfs = Client(server)
        assert nfs.read(file) == data and nfs.commit(file) != verifier
        assert list(nfs.entries(root, cookie=entries[3][2])) == entries[4:]
        nfs.write(file, len(data), b"buffered", UNSTABLE)
        assert server.stop() == 0
        server.start()
        assert Client(server).read(file) == data + b"buffered"


def test_quota_fails_the_write_and_keeps_the_earlier_ones(tree, nfs, root):
    tree.run("fs", "quota", tree.name, "--bytes", "1M")
    file, data = nfs.create(root, "f"), random.randbytes(600_000)
    nfs.write(file, 0, data, UNSTABLE)
    assert status(nfs.write, file, len(data), data, UNSTABLE) == "DQUOT"
    nfs.write(file, len(data), b"fits")
    assert nfs.read(file) == data + b"fits"


def test_forged_and_foreign_handles_are_refused(server, nfs, root):
    flipped = [root[:index] + bytes([root[index] ^ 1]) + root[index + 1 :] for index in range(len(root))]
    assert {status(nfs.stat, handle) for handle in [*flipped, b"", root[:20], root[:-1], root + b"\0"]} == {"BADHANDLE"}
    with Tree(server) as other:
        file, foreign = nfs.create(root, "f"), nfs.mount(f"/{other.name}")
        assert status(nfs.call, Op.LINK, file, foreign, "f") == "XDEV"
        assert status(nfs.call, Op.RENAME, root, "f", foreign, "f") == "XDEV"
        server.client().delete_bucket(Bucket=other.name)
        assert status(nfs.stat, foreign) == "STALE"


def test_bad_names_and_offsets_get_their_status(nfs, root):
    names = {b"x" * 255: "OK", b"\xff\xfe": "OK", b"x" * 256: "NAMETOOLONG", b"..": "EXIST", b".snap": "EXIST"}
    names |= dict.fromkeys([b"", b"a\0b", b"a/b"], "INVAL")
    assert {name: status(nfs.create, root, name, UNCHECKED) for name in names} == names
    assert status(nfs.create, nfs.lookup(root, ".snap"), "f") == "ROFS"
    file = nfs.lookup(root, b"\xff\xfe")
    for offset in (2**63 - 1, 2**63, 2**64 - 1):
        assert status(nfs.write, file, offset, b"xy") == status(nfs.set, file, size=offset) == "FBIG"
        assert nfs.read(file, offset, 2**32 - 1) == b"" and not list(nfs.entries(root, cookie=offset))
    assert status(nfs.set, file, mtime=(0, 10**9)) == "INVAL"


def test_cut_and_nested_calls_change_nothing(nfs, root):
    file = nfs.create(root, "f")
    write, remove = nfs.record(Op.WRITE, file, u64(0), 4, 2, b"data"), nfs.record(Op.REMOVE, root, "f")
    replies = {nfs.exchange(record[:length]) for record in (write, remove) for length in range(8, len(record))}
    assert replies == {GARBAGE_ARGS, BAD_CREDENTIALS}
    assert nfs.exchange(nfs.record(Op.NULL) + xdr(LAST_FRAGMENT | len(remove)) + remove) == SUCCESS
    assert nfs.exchange(nfs.record(Op.LOOKUP, root, 2**32 - 1)) == GARBAGE_ARGS
    assert nfs.exchange(nfs.record(Op.WRITE, file, u64(0), 5, 2, b"data")) == GARBAGE_ARGS
    assert nfs.exchange(nfs.record(0, program=100021)) == xdr(0, 0, 0, 1)
    assert nfs.exchange(nfs.record(0, version=5)) == xdr(0, 0, 0, 2, 3, 4)
    assert nfs.exchange(nfs.record(22)) == xdr(0, 0, 0, 3)
    assert nfs.read(file) == b""
    nfs.socket.sendall(xdr(7) + write[:7])
    assert nfs.exchange(write[7:]).startswith(SUCCESS) and nfs.read(file) == b"data"


def test_records_calls_and_connections_are_bounded(server, nfs, root):
    for bad in (xdr(2**32 - 1), xdr(0) * 1024, xdr(LAST_FRAGMENT | 8, 1, 1)):
        client = Client(server)
        client.socket.sendall(bad)
        assert client.receive() == b""
    for _ in range(300):
        nfs.send(nfs.record(Op.GETATTR, root))
    assert all(nfs.receive().startswith(SUCCESS) for _ in range(300))
    idle = []
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    for _ in range(1030):
        idle.append(Client(server))
        idle[-1].rpc(Op.NULL)
    assert idle[0].receive() == b"" and idle[-1].stat(root)
