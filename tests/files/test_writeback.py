"""`-o writeback`: a mount that is alone in a directory completes calls at once, and other clients still see them."""

import concurrent.futures
import errno
import fcntl
import itertools
import os
import sqlite3
import subprocess
import sys

import pytest

from buckets import refused
from harness import noise, wait_for
from mounts import Tree, delegated, errno_of, finishes, is_delegated, race, shell, stopped, sync, tree_of_old_store
from nfs import Client, NfsServer

probes = itertools.count()
QUEUING = """
import os, signal, sys
os.chdir(sys.argv[1])
file = os.open("file", os.O_CREAT | os.O_WRONLY)
os.fsync(file)
os.kill(int(sys.argv[2]), signal.SIGSTOP)
os.write(file, b"mine")
os.fchmod(file, 0o600)
os.mkdir("neu\\n\\u00e4")
os.mknod("neu\\n\\u00e4/first")
os.rename("neu\\n\\u00e4/first", "second")
os.chmod("second", 0o640)
input("queued\\n")
os.fsync(file)
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with NfsServer(tmp_path_factory.mktemp("server"), "--nfs-no-root-squash") as server:
        yield server


def test_calls_return_without_the_server_and_fsync_waits_for_it(tree):
    top = delegated(tree, tree.mount("writeback"))
    script = "mkdir -p a/b; echo text >a/b/new; mv a/b/new a/file; chmod 600 a/file; ln -s file a/link; rmdir a/b"

    def completes() -> bool:
        (place := top / f"try{next(probes)}").mkdir()
        with stopped(tree.server.process):
            is_done = finishes("bash", "-ec", f"cd {place}; {script}")
            assert not is_done or not finishes("sync", place)
        return is_done and place.name

    name = wait_for("a script ends within the lease", completes)
    other = tree.mount("cache=0").path / "top" / name
    assert shell(other, "find . -printf '%p %m %s\\n' | sort | grep a/") == "./a/file 600 5\n./a/link 777 4\n"


def test_default_mount_gets_no_delegation(tree):
    top = tree.mount().path
    assert not any(is_delegated(tree, top) for _ in range(3))


def test_s3_nfs_and_the_operator_see_what_is_only_queued(tree):
    mount, s3, nfs = tree.mount("writeback"), tree.server.client(), Client(tree.server, uid=0)
    root, at = nfs.mount(f"/{tree.name}"), {"Bucket": tree.name}

    def snapshot(name):
        tree.run("fs", "snapshots", tree.name, "--take", name)
        return s3.get_object(**at, Key=f".snap/{name}/{name}/file")["Body"].read()

    def refuses_put(name):
        with pytest.raises(s3.exceptions.ClientError, match="PreconditionFailed"):
            s3.put_object(**at, Key=f"{name}/file", Body=b"", IfNoneMatch="*")
        return b"text"

    def deletes(name):
        s3.delete_object(**at, Key=f"{name}/file")
        return b"text" if not (mount.path / name / "file").exists() else None

    readers = {
        "get": lambda name: s3.get_object(**at, Key=f"{name}/file")["Body"].read(),
        "list": lambda name: b"text"[: s3.list_objects_v2(**at, Prefix=name)["Contents"][0]["Size"]],
        "nfs": lambda name: nfs.read(nfs.lookup(nfs.lookup(root, name), "file")),
        "put": refuses_put,
        "delete": deletes,
        "usage": lambda name: b"text"[: tree.run("fs", "usage", f"{tree.name}/{name}")["bytes"]],
        "snapshot": snapshot,
    }
    for name, read in readers.items():
        (delegated(tree, mount, name) / "file").write_bytes(b"text")
        assert read(name) == b"text", name
    tree.fsck()


def test_write_that_is_not_closed_is_seen_by_the_next_reader(tree):
    top, other = delegated(tree, tree.mount("writeback")), tree.mount().path
    with open(top / "file", "wb", buffering=0) as file:
        file.write(b"open")
        assert (other / "top/file").read_bytes() == b"open"


def test_killed_mount_leaves_a_prefix_with_all_that_was_synced(tree):
    mount = tree.mount("writeback")
    top = delegated(tree, mount)
    for number in range(600):
        (top / "new").write_bytes(noise(str(number), 100 + number * 50))
        (top / "new").rename(top / str(number))
        if number == 99:
            sync(top)
    mount.kill()
    place = tree.mount().path / "top"
    numbers = sorted(int(name) for name in os.listdir(place) if name != "new")
    assert len(numbers) >= 100 and numbers == list(range(len(numbers)))
    assert all((place / str(number)).read_bytes() == noise(str(number), 100 + number * 50) for number in numbers)
    tree.fsck()


def test_umount_commits_the_queue(tree):
    mount = tree.mount("writeback")
    shell(delegated(tree, mount), "for n in $(seq 200); do echo $n >$n; done")
    mount.unmount()
    assert len(os.listdir(tree.mount().path / "top")) == 200


def test_restart_of_the_server_loses_and_hides_nothing(tree):
    mount, other = tree.mount("writeback"), tree.mount("cache=0").path
    top = delegated(tree, mount)
    script = "echo ready; read; for n in $(seq 50); do echo $n >$n; echo $n; done"
    writer = subprocess.Popen(["bash", "-ec", script], cwd=top, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    writer.stdout.readline()
    tree.server.kill()
    # It queues what it can while the lease holds and the server starts, and then waits.
    writer.stdin.write(b"\n")
    writer.stdin.close()
    tree.server.start()
    for line in writer.stdout:
        assert (other / "top" / line.decode().strip()).read_bytes() == line
    assert writer.wait() == 0
    sync(top)


def test_bucket_takes_queued_changes_into_the_trash_and_back(tree):
    mount = tree.mount("writeback")
    top = delegated(tree, mount)
    for number in range(50):
        (top / str(number)).write_text(str(number))
    tree.run("bucket", "delete", tree.name, "--with-objects", "--yes")
    assert errno_of((top / "later").touch) == errno.ESTALE
    tree.run("bucket", "restore", tree.name)
    found = {path.name: path.read_text() for path in (tree.mount().path / "top").iterdir()}
    assert found == {str(number): str(number) for number in range(50)}
    tree.fsck()


def test_near_a_quota_the_call_itself_fails(tree):
    top = delegated(tree, tree.mount("writeback"))
    tree.run("fs", "quota", f"{tree.name}/top", "--inodes", "20", "--bytes", str(1 << 20))
    for number in range(20):
        (top / str(number)).touch()
    assert errno_of((top / "more").touch) == errno.EDQUOT
    with open(top / "0", "wb", buffering=0) as file:
        file.write(bytes(1 << 20))
        assert errno_of(file.write, b"x") == errno.EDQUOT
    assert tree.fsck()["check"]["over_quota"] == 0


def test_mounts_that_change_each_others_directories_both_finish(tree):
    places = [tree.mount("writeback").path for _ in range(2)]
    for number in range(2):
        (places[number] / str(number)).mkdir()

    def work(number, place):
        for count in range(300):
            (place / f"{number}/{count}").write_text(str(count))
            if count % 50 == 49:
                (place / f"{number}/{count}").rename(place / f"{1 - number}/from{count}")
        sync(place)

    race(places, work)
    assert [len(os.listdir(places[0] / str(number))) for number in range(2)] == [300, 300]


@pytest.mark.parametrize("lock", [fcntl.flock, fcntl.lockf])
def test_reserved_locks_exclude_another_mount_only_while_they_are_held(tree, lock):
    mount, other = tree.mount("writeback"), tree.mount().path
    for name, is_held in ("held", True), ("released", False):
        with open(delegated(tree, mount, name) / "file", "w") as first:
            lock(first, fcntl.LOCK_EX)
            if not is_held:
                lock(first, fcntl.LOCK_UN)
            with open(other / name / "file", "w") as second:
                if is_held:
                    assert errno_of(lock, second, fcntl.LOCK_EX | fcntl.LOCK_NB) == errno.EAGAIN
                    lock(first, fcntl.LOCK_UN)
                lock(second, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_stalled_mount_keeps_its_lock(tree):
    mount, other = tree.mount("writeback"), tree.mount().path
    with open(delegated(tree, mount) / "file", "w") as first:
        fcntl.flock(first, fcntl.LOCK_EX)
        with stopped(mount.process), open(other / "top/file") as second:
            assert errno_of(fcntl.flock, second, fcntl.LOCK_EX | fcntl.LOCK_NB) == errno.EAGAIN
        (other / "top/new").touch()
    assert (mount.path / "top/new").exists()


def test_sqlite_on_two_mounts_loses_no_row(tree):
    places = [tree.mount("writeback").path for _ in range(2)]

    def insert(number, place):
        database = sqlite3.connect(place / "db", isolation_level=None, timeout=120)
        database.execute("create table if not exists t(x)")
        for count in range(60):
            database.execute("insert into t values (?)", (number * 100 + count,))
        database.close()

    race(places, insert)
    database = sqlite3.connect(places[0] / "db")
    assert database.execute("select count(distinct x) from t").fetchone() == (120,)
    assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
    database.close()


# The calls must fit into what is left of the lease when the server stops.
@pytest.mark.alone
@pytest.mark.long
def test_no_client_overtakes_the_changes_that_a_mount_has_queued(tmp_path):
    """The server dies with changes queued, and comes back while the mount is stopped."""
    with NfsServer(tmp_path) as server, Tree(server) as tree:
        mount = tree.mount("writeback")
        top = delegated(tree, mount)
        # In a process of its own, since starting the server would close a copy of the descriptor on the stopped mount.
        argv = [sys.executable, "-c", QUEUING, top, str(server.process.pid)]
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as writer:
            writer.stdout.readline()
            server.kill()
            with concurrent.futures.ThreadPoolExecutor() as pool, stopped(mount.process):
                server.start()
                s3 = server.client()
                put = pool.submit(refused, "PreconditionFailed", s3.put_object, Bucket=tree.name, Key="top/second", IfNoneMatch="*")
                assert s3.get_object(Bucket=tree.name, Key="top/file")["Body"].read() == b"", "a reader sees what is committed"
                assert not concurrent.futures.wait([put], timeout=0.3).done
            put.result()
            writer.communicate(b"\n")
        assert writer.returncode == 0
        assert s3.get_object(Bucket=tree.name, Key="top/file")["Body"].read() == b"mine"
        assert sorted(os.listdir(top)) == ["file", "neu\nä", "second"]
        tree.fsck()


@pytest.mark.parametrize("other", ["sync", "dirsync", "cache=0"])
def test_contradicting_option_is_refused(tree, tmp_path, other):
    done = tree.server.command("mount", tree.name, tmp_path, "-o", f"writeback,{other}", text=True)
    assert done.returncode == 2 and "cannot be combined" in done.stderr


@pytest.mark.long
def test_mount_is_synchronous_below_level_17_and_writes_back_with_it(tmp_path):
    with tree_of_old_store(tmp_path, level=12) as tree:
        mount = tree.mount("writeback")
        assert not any(is_delegated(tree, mount.path) for _ in range(3))
        (mount.path / "file").write_bytes(data := noise("old", 200_000))
        assert shell(mount.path, "cp -p file copy; setfacl -m u:5:r copy 2>&1 || true").endswith("Operation not supported\n")
        assert (mount.path / "copy").read_bytes() == data
        assert errno_of(os.open, mount.path, os.O_TMPFILE | os.O_WRONLY) == errno.EOPNOTSUPP
        tree.run("cluster", "finalize")
        shell(delegated(tree, mount), "touch file; setfacl -m u:5:r file; sync .")
        tree.fsck()
