"""A mount with write-back loses no more than a local disk, although its link is cut or the server stands still."""

import concurrent.futures
import contextlib
import errno
import fcntl
import os
import pathlib
import sqlite3
import subprocess
import sys
import time

import pytest

from buckets import refused
from harness import Server, noise, program, wait_for
from mounts import Tree, delegated, errno_of, shell, stopped, sync
from networks import Namespaces, lacking

# The calls of a test must fit into what is left of the lease when the outage begins.
pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.skipif(bool(lacking()), reason=lacking())]
RESULTS = {str(number): f"result {number}".encode() for number in range(10)}
WRITE_RESULTS = "os.mkdir('own'); [write(f'own/{number}', f'result {number}') for number in range(10)]"
INTERPRETER = """
import fcntl, os, pathlib, sys
def write(path, text):
    pathlib.Path(path).write_text(text)
for line in sys.stdin:
    try:
        exec(line)
        print(0, flush=True)
    except OSError as error:
        print(error.errno, flush=True)
"""


class Scene:
    """A server, and a mount in another namespace with a program that works in its delegated directory `top`.

    The program is a process of its own, since every command that a test starts would close copies of the test's descriptors.
    """

    def __init__(self, networks: Namespaces, tree: Tree):
        self.networks, self.tree, self.s3 = networks, tree, tree.server.client(attempts=1)
        launcher = tree.folder / "far"
        launcher.write_text(f'#!/bin/sh\nexec nsenter --net=/run/netns/{networks.space("far")} {program()} "$@"\n')
        launcher.chmod(0o755)
        self.other = tree.mount("cache=0").path
        self.mount = tree.mount("writeback", f"saveto={tree.folder}", binary=str(launcher))
        self.top = delegated(tree, self.mount)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.program = subprocess.Popen([sys.executable, "-c", INTERPRETER], cwd=self.top, text=True, bufsize=1, **pipes)

    def begin(self, line: str) -> None:
        self.program.stdin.write(line + "\n")

    def result(self) -> int:
        return int(self.program.stdout.readline())

    def do(self, *lines: str) -> None:
        for line in lines:
            self.begin(line)
            assert self.result() == 0, line

    def prepare(self, *lines: str) -> None:
        """Commits what these lines do, and leaves the directory delegated and cached."""
        self.do(*lines)
        delegated(self.tree, self.mount)
        self.do("[os.stat(name) for name in os.listdir()]; os.utime('.')")
        sync(self.top)

    @contextlib.contextmanager
    def cut(self):
        self.networks.cut_off("far")
        try:
            yield
        finally:
            self.networks.heal()

    def listed(self) -> dict:
        return next(row for row in self.tree.run("fs", "mounts", self.tree.name)["mounts"] if row["writeback"])

    def wait_until_silent(self) -> None:
        wait_for("the mount's session has ended", lambda: len(self.sessions()) == 1, pause=1)

    def sessions(self) -> list:
        return [row for row in self.tree.run("fs", "mounts", self.tree.name)["mounts"] if row["state"] == "live"]

    def saved(self) -> list:
        return wait_for("the changes are saved", lambda: self.tree.run("fs", "mounts", self.tree.name)["saved_changes"], pause=0.2)

    def has_finding(self) -> bool:
        return b"could not commit some changes" in self.tree.server.command("status").stdout


def files(top: pathlib.Path) -> dict:
    return {str(path.relative_to(top)): path.read_bytes() for path in top.rglob("*") if path.is_file()}


@pytest.fixture
def scene(tmp_path):
    networks = Namespaces(["server", "far"])
    with contextlib.ExitStack() as stack:
        stack.callback(networks.remove_networks)
        networks.build_networks()
        host = networks.address["server"]
        server = Server(tmp_path, extra=("--internal-addr", f"{host}:7000"), wrapper=("nsenter", f"--net=/run/netns/{networks.space('server')}"))
        server.s3, server.admin = f"{host}:9000", f"{host}:9001"
        server.start()
        stack.callback(server.kill)
        tree = stack.enter_context(Tree(server))
        scene = Scene(networks, tree)
        stack.callback(scene.program.kill)
        yield scene
        tree.fsck()


@pytest.mark.parametrize("seconds", [3, 35])
def test_a_pause_of_the_server_costs_nothing(scene, seconds):
    scene.prepare("held = open('held', 'w'); fcntl.flock(held, fcntl.LOCK_EX)")
    with concurrent.futures.ThreadPoolExecutor() as pool, stopped(scene.tree.server.process):
        # These bytes must be stored before their commit, so the PUT comes first when the server goes on.
        scene.begin(f"write('large', 'x' * 4_000_000); {WRITE_RESULTS}")
        put = pool.submit(scene.s3.put_object, Bucket=scene.tree.name, Key="top/put", Body=b"put")
        time.sleep(seconds)
    put.result()
    assert scene.result() == 0
    scene.do("held.write('still mine'); held.flush(); os.fsync(held)")
    assert files(scene.other / "top/own") == RESULTS
    assert (scene.other / "top/large").read_bytes() == b"x" * 4_000_000


@pytest.mark.parametrize("restarts", [False, True], ids=["same leader", "new leader"])
def test_a_delegation_outlasts_a_short_outage(scene, restarts):
    scene.prepare()
    with scene.cut():
        scene.do("os.mkdir('lock'); write('mine', 'mine')", WRITE_RESULTS)
        if restarts:
            scene.tree.server.kill()
            scene.tree.server.start()
        rivals = [subprocess.Popen(argv, cwd=scene.other) for argv in (["mkdir", "top/lock"], ["touch", "top/theirs"])]
        assert scene.s3.list_objects_v2(Bucket=scene.tree.name)["KeyCount"] == 1, "a reader sees what is committed"
        scene.s3.put_object(Bucket=scene.tree.name, Key="elsewhere/file", Body=b"")
        time.sleep(2)
        assert [rival.poll() for rival in rivals] == [None, None]
    assert [rival.wait() for rival in rivals] == [1, 0]
    sync(scene.top)
    assert files(scene.other / "top") == {"mine": b"mine", "theirs": b"", **{f"own/{name}": text for name, text in RESULTS.items()}}


def test_a_long_outage_without_a_conflict_loses_nothing(scene):
    scene.prepare(
        "write('old', 'old'); write('gone', 'gone'); log = open('log', 'ab', buffering=0)",
        "locked = open('locked', 'wb', buffering=0); fcntl.flock(locked, fcntl.LOCK_EX)",
    )
    with scene.cut():
        scene.do("locked.write(b'x'); os.fstat(locked.fileno()); os.rename('old', 'new'); os.remove('gone'); os.chmod('.', 0o775)", WRITE_RESULTS)
        scene.do("locked.write(b'y'); log.write(b'once')")
        refused("SlowDown", scene.s3.put_object, Bucket=scene.tree.name, Key="top/early", Body=b"")
        scene.begin("write('waited', 'waited')")
        (scene.other / "top/theirs").write_bytes(b"theirs")
        # The recall and the session each end after 30 seconds, in either order.
        scene.wait_until_silent()
        assert scene.listed()["state"] == "silent"
    assert scene.result() == 0
    sync(scene.top)
    expected = {"locked": b"xy", "log": b"once", "new": b"old", "theirs": b"theirs", "waited": b"waited"}
    expected |= {f"own/{name}": text for name, text in RESULTS.items()}
    assert files(scene.other / "top") == expected
    assert sorted(os.listdir(scene.top)) == sorted(os.listdir(scene.other / "top"))
    scene.begin("locked.write(b'z')")
    assert scene.result() == errno.EIO, "the lock stays lost"
    assert scene.listed()["state"] == "live" and os.listdir(scene.other) == ["top"]


def test_a_command_whose_answer_is_lost_with_its_session_is_applied_once(scene):
    scene.do("log = open('../log', 'ab', buffering=0); log.write(b'first '); os.fsync(log)")
    os.link(scene.other / "log", scene.other / "never delegated")
    scene.do("os.fstat(log.fileno()); log.write(b'second')")
    scene.networks.deafen("far")
    scene.wait_until_silent()
    scene.networks.heal()
    scene.do("os.fsync(log)")
    assert (scene.other / "log").read_bytes() == b"first second"


def take_lock(path: pathlib.Path) -> None:
    with open(path) as file:
        fcntl.flock(file, fcntl.LOCK_EX)


CONFLICTS = {
    "name": ("write('name', 'mine')", lambda top: (top / "name").write_text("theirs"), {"name": b"mine"}),
    "file": ("open('file', 'r+').write('mine')", lambda top: (top / "file").write_text("theirs"), {"file": b"mine"}),
    "lock": ("locked.write(b'mine'); os.fstat(locked.fileno())", lambda top: take_lock(top / "locked"), {"locked": b"mine"}),
}


@pytest.mark.parametrize("kind", CONFLICTS)
def test_the_queue_is_committed_up_to_a_conflict_and_the_rest_is_saved(scene, kind):
    mine, theirs, saved_first = CONFLICTS[kind]
    tree, large = scene.tree, noise("large", 300_000)
    (tree.folder / "large").write_bytes(large)
    scene.prepare(
        f"large = pathlib.Path('{tree.folder}/large').read_bytes(); write('file', 'base'); write('kept', 'kept')",
        "locked = open('locked', 'wb', buffering=0); fcntl.flock(locked, fcntl.LOCK_EX)",
    )
    with scene.cut():
        scene.do("write('before', 'before')", mine, "os.remove('kept'); os.mkdir('neu\\n\\u00e4')")
        scene.do("pathlib.Path('draft').write_bytes(large); os.rename('draft', 'neu\\n\\u00e4/large'); os.symlink('/etc', 'link')")
        scene.do("unclosed = open('unclosed', 'wb', buffering=0); unclosed.write(b'unclosed')")
        theirs(scene.other / "top")
        after_theirs = files(scene.other / "top")
    assert errno_of(sync, scene.top) == errno.EIO
    assert files(scene.other / "top") == {**after_theirs, "before": b"before"}

    [note] = scene.saved()
    saved = scene.other / note["path"].lstrip("/")
    assert (saved.parent.name, saved.parent.stat().st_uid, saved.parent.stat().st_mode & 0o7777) == ("lost+found", 0, 0o700)
    assert os.readlink(saved / "files/top/link") == "/etc"
    assert files(saved / "files/top") == {**saved_first, "neu\n\u00e4/large": large, "unclosed": b"unclosed"}
    assert 'removing "/top/kept"\nmaking "/top/neu\\n\u00e4"\n' in (saved / "changes.txt").read_text()
    tree.run("fs", "snapshots", tree.name, "--take", "one")
    for above in "", ".snap/one/":
        assert "lost+found" not in str(scene.s3.list_objects_v2(Bucket=tree.name, Prefix=above)["Contents"])
        refused("NoSuchKey", scene.s3.get_object, Bucket=tree.name, Key=f"{above}{note['path'][1:]}/changes.txt")

    wait_for("it is a finding", scene.has_finding, pause=0.5)
    for line in "os.fsync(open('done', 'w'))", "os.write(os.open('done', os.O_WRONLY | os.O_SYNC), b'x')", "os.fsync(os.open('..', 0))":
        scene.begin(line)
        assert scene.result() == errno.EIO, line
    assert tree.run("fs", "acknowledge", tree.name)["acknowledged"] == [note]
    scene.do("os.fsync(open('done', 'w'))")
    wait_for("the finding ends", lambda: not scene.has_finding(), pause=0.5)


def test_an_evicted_mount_frees_others_at_once_and_commits_nothing(scene):
    tree = scene.tree
    scene.prepare("locked = open('locked', 'w'); fcntl.flock(locked, fcntl.LOCK_EX)")
    with scene.cut():
        scene.do(WRITE_RESULTS)
        listed = scene.listed()
        assert "/top" in listed["delegated_paths"]
        [snapshot] = tree.run("fs", "snapshots", tree.name, "--take", "one")["snapshots"]
        assert [name.split()[:2] for name in snapshot["missed_mounts"]] == [["mount", str(listed["id"])]]
        assert tree.run("fs", "evict", tree.name, str(listed["id"]))["mount"]["state"] == "evicted"
        shell(scene.other, "flock --nonblock top/locked touch top/theirs")
    [note] = scene.saved()
    assert note["local"] and files(pathlib.Path(note["path"]) / "files/top/own") == RESULTS
    assert note["path"].startswith(str(tree.folder)) and note["mount"] == snapshot["missed_mounts"][0]
    assert str(scene.mount.path) in note["mount"]
    tree.run("fs", "acknowledge", tree.name)
    assert errno_of((scene.top / "later").touch) == errno_of(sync, scene.top) == errno.EIO
    assert sorted(os.listdir(scene.other / "top")) == ["locked", "theirs"]


def test_an_idle_mount_holds_no_directory(scene):
    wait_for("the delegations are given back", lambda: scene.listed()["delegations"] == 0, pause=0.3)
    with scene.cut():
        scene.s3.put_object(Bucket=scene.tree.name, Key="top/file", Body=b"")
        assert scene.listed()["state"] == "live"


def test_a_late_write_outside_a_delegation_does_not_replace_newer_bytes(scene):
    scene.prepare("write('file', 'base'); held = open('file', 'r+b', buffering=0); held.write(b'BASE'); os.fsync(held)")
    wait_for("the delegations are given back", lambda: scene.listed()["delegations"] == 0, pause=0.3)
    scene.do("os.fstat(held.fileno())")
    with scene.cut():
        scene.do("os.pwrite(held.fileno(), b'mine', 0)")
        scene.wait_until_silent()
        (scene.other / "top/file").write_bytes(b"theirs")
        [snapshot] = scene.tree.run("fs", "snapshots", scene.tree.name, "--take", "one")["snapshots"]
        assert len(snapshot["missed_mounts"]) == 1
    [note] = scene.saved()
    assert (scene.other / "top/file").read_bytes() == b"theirs"
    assert files(scene.other / note["path"].lstrip("/") / "files") == {"top/file": b"mine"}


@pytest.mark.parametrize("journal", ["delete", "persist"])
def test_the_journal_of_a_database_is_fenced_with_its_locks(scene, journal):
    scene.prepare(
        f"import sqlite3; db = sqlite3.connect('db', isolation_level=None); db.execute('pragma journal_mode={journal}')",
        "db.execute('pragma synchronous=off'); db.execute('create table t (n)'); db.execute('begin immediate')",
    )
    with scene.cut(), contextlib.closing(sqlite3.connect(scene.other / "top/db", timeout=90, isolation_level=None)) as theirs:
        scene.begin("db.execute('insert into t values (0)'); db.execute('commit')")
        for number in 1, 2, 3:
            theirs.execute("insert into t values (?)", [number])
    scene.program.stdin.close()
    scene.program.wait()
    with contextlib.suppress(OSError):
        sync(scene.top)
    for top in scene.other / "top", scene.top:
        with contextlib.closing(sqlite3.connect(top / "db")) as again:
            assert again.execute("select n from t").fetchall() == [(1,), (2,), (3,)]
