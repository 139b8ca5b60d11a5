"""Real programs, bad input and crashes on a mount."""

import ctypes
import errno
import os
import pathlib
import sqlite3
import subprocess
import sys

import pytest

from harness import Cluster, noise, wait_for
from mounts import Tree, errno_of, in_both_modes, shell

SOURCES = pathlib.Path(__file__).parents[2] / "lib/tree"
INSERTER = """
import sqlite3, sys
database = sqlite3.connect(sys.argv[1], isolation_level=None)
database.executescript(f"pragma journal_mode={sys.argv[2]}; pragma synchronous=full; create table t(x)")
while True:
    print(database.execute("insert into t values (randomblob(3000))").lastrowid, flush=True)
"""


@in_both_modes
def test_git_tar_and_rsync_work_on_a_mount(tree):
    mount = tree.mount()
    script = f"""
        mkdir first; tar -C '{SOURCES}' -c . | tar -C first --no-same-owner -x
        git -C first init -q; git -C first add .; git -C first -c user.name=test -c user.email= commit -qm all
        git clone -q first second; git -C second gc -q; git -C second fsck --strict
        rsync -aHX --exclude .git second/ third; tar -C third -c . | tar -C second -d; diff -r third '{SOURCES}'
        rm -r first second third; ls -A --ignore 'by-*'
    """
    assert shell(mount.path, script) == ""
    mount.unmount()


@pytest.mark.long
@in_both_modes
def test_cargo_builds_on_a_mount(tree):
    assert shell(tree.mount().path, "cargo new -q hello; cd hello; cargo run -q --target-dir target") == "Hello, world!\n"


@pytest.mark.parametrize("journal", ["delete", "wal"])
@in_both_modes
def test_sqlite_keeps_committed_rows_when_killed(tree, journal):
    path = tree.mount().path / "db"
    with subprocess.Popen([sys.executable, "-c", INSERTER, path, journal], stdout=subprocess.PIPE) as inserter:
        committed = [int(inserter.stdout.readline()) for _ in range(40)][-1]
        inserter.kill()
    database = sqlite3.connect(tree.mount().path / "db")
    assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
    assert database.execute("select count(*) from t").fetchone()[0] >= committed
    database.close()


@pytest.mark.long
@in_both_modes
def test_postgresql_is_whole_after_its_mount_is_killed(tree):
    found = sorted(pathlib.Path("/usr/lib/postgresql").glob("*/bin/pg_amcheck"))
    if not found:
        pytest.skip("needs Debian's postgresql")
    (sockets := tree.folder / "sockets").mkdir()
    sockets.chmod(0o777)
    user = {"user": "nobody", "env": {"PATH": f"{found[-1].parent}:/bin", "PGHOST": str(sockets), "PGDATABASE": "postgres"}}

    def start(mount):
        server = subprocess.Popen(["postgres", "-D", "pg", "-h", "", "-k", sockets], cwd=mount.path, start_new_session=True, **user)
        wait_for("it is ready", lambda: subprocess.call(["pg_isready", "-q"], cwd="/", **user) == 0, pause=0.5)
        return server

    def transactions():
        return int(shell("/", "psql -Atc 'select count(*) from pgbench_history'", **user))

    mount = tree.mount()
    shell(mount.path, "initdb pg", **user)
    server = start(mount)
    try:
        shell("/", "pgbench -i", **user)
        with subprocess.Popen(["pgbench", "-c", "2", "-T", "60"], cwd="/", **user):
            wait_for("transactions commit", lambda: transactions() > 200, pause=0.5)
            committed = transactions()
            mount.kill()
            server.kill()
            server.wait()
        server = start(tree.mount())
        shell("/", "pg_amcheck --install-missing --heapallindexed", **user)
        assert transactions() >= committed
    finally:
        server.terminate()
        server.wait()


@in_both_modes
def test_bad_names_and_offsets_get_their_errno(tree):
    place = tree.mount().path
    assert errno_of(os.mkdir, place / ("n" * 256)) == errno.ENAMETOOLONG
    assert errno_of(os.mkdir, place / ".snap") == errno.EEXIST
    os.symlink("loop", place / "loop")
    assert errno_of(open, place / "loop") == errno.ELOOP
    with open(bytes(place) + b"/\xff\n", "w+b") as file:
        assert errno_of(os.pwrite, file.fileno(), b"x", 2**63 - 9) == errno_of(file.truncate, 2**63 - 1) == errno.EFBIG
        os.pwrite(file.fileno(), b"x", 2**49)
        assert os.pread(file.fileno(), 9, 2**49 - 1) == b"\0x" and os.pread(file.fileno(), 1, 2**63 - 9) == b""
        assert os.lseek(file.fileno(), 0, os.SEEK_DATA) == 2**49 and os.lseek(file.fileno(), 0, os.SEEK_HOLE) == 0
        os.utime(file.fileno(), ns=(-1_500_000_001, 2**62))
        assert (os.stat(file.name).st_atime_ns, os.stat(file.name).st_mtime_ns) == (-1_500_000_001, 2**62)
    assert sorted(os.listdir(bytes(place))) == [b"loop", b"\xff\n"]
    assert "Contents" not in tree.server.client().list_objects_v2(Bucket=tree.name)


def exchange(one, other):
    at_cwd, rename_exchange = -100, 2
    if ctypes.CDLL(None, use_errno=True).renameat2(at_cwd, bytes(one), at_cwd, bytes(other), rename_exchange):
        raise OSError(ctypes.get_errno(), "renameat2")


@pytest.mark.parametrize(
    ("move", "old", "new"),
    [(os.rename, "draft", "final"), (os.rename, "links", "final"), (exchange, "other", "draft"), (exchange, "other", "links/file")],
)
def test_no_name_is_published_above_dropped_writes(tree, move, old, new):
    place = tree.mount().path
    for name in "draft/sub", "links", "unrelated":
        (place / name).mkdir(parents=True)
    with open(place / "draft/sub/file", "wb", buffering=0) as file:
        os.link(file.name, place / "links/file")
        # The mount has not heard of the quota, so it buffers the write.
        tree.run("fs", "quota", tree.name, "--bytes", "1")
        file.write(b"dropped")
        os.rename(place / "unrelated", place / "other")
        assert errno_of(move, place / old, place / new) == errno_of(os.fsync, file.fileno()) == errno.EDQUOT
    assert sorted(os.listdir(place)) == ["draft", "links", "other"] and os.listdir(place / "other") == []
    move(place / old, place / new)


def survives(tree, faults):
    """Writes on while `faults` are done, then kills the mount: what was synced is there, and fsck agrees with the usage."""
    tree.run("fs", "quota", tree.name, "--bytes", "1T")
    mount = tree.mount()
    (source := tree.folder / "source").write_bytes(data := noise("survives", 300_000))
    loop = f"exec 3>orphan; rm orphan; for ((n = 0; ; n++)); do dd if={source} of=new bs=64k conv=fsync status=none; mv new $n; echo $n; done"
    if "writeback" in tree.options:
        loop = loop.replace("echo", "sync .; echo")
    synced = tree.folder / "synced"
    with open(synced, "w") as out, subprocess.Popen(["bash", "-ec", loop], cwd=mount.path, stdout=out) as writer:
        try:
            for fault in [*faults, mount.kill]:
                wanted = len(synced.read_text().split()) + 5
                wait_for("work goes on", lambda wanted=wanted: len(synced.read_text().split()) >= wanted or writer.poll())
                assert writer.poll() is None
                fault()
        finally:
            writer.kill()
    place = tree.mount().path
    names = set(os.listdir(place)) - {"new"}
    assert names >= set(synced.read_text().split()) and all((place / name).read_bytes() == data for name in names)
    assert os.statvfs(place).f_files - os.statvfs(place).f_ffree == len(os.listdir(place))
    assert tree.run("fs", "usage", tree.name)["bytes"] == sum(path.stat().st_size for path in place.iterdir())
    # A killed chunkserver fails the command until the leader has noticed.
    wait_for("fsck reports", lambda: tree.server.command("fsck").stdout, pause=0.5)
    wait_for("only live sessions hold orphans", lambda: tree.fsck()["check"]["unheld_orphans"] == 0)


@in_both_modes
def test_synced_files_survive_kills_of_server_and_mount(tree):
    survives(tree, [lambda: (tree.server.kill(), tree.server.start())])


@pytest.mark.long
def test_synced_files_survive_kills_of_leader_and_chunkserver(tmp_path):
    cluster = Cluster(tmp_path / "cluster", chunk=7)
    try:
        with Tree(cluster.start()) as tree:
            chunkserver = next(name for name in cluster.processes if name.startswith("chunk"))
            survives(tree, [lambda: cluster.kill(cluster.leader()), lambda: cluster.kill(chunkserver)])
            wait_for("the orphan goes with the killed mount's session", lambda: tree.fsck()["orphans"] == 0, pause=1)
    finally:
        cluster.stop()
