"""A mount decides locks that change often by itself, and no other mount can tell."""

import contextlib
import errno
import fcntl
import os
import signal
import subprocess
import sys

import pytest

from counters import commits, growth
from harness import wait_for
from mounts import errno_of, race, shell, stopped, tree_of_old_store

# It holds byte 0 all the time, and takes and releases byte 1 without end.
BUSY = """
import fcntl, sys, time
file = open(sys.argv[1], "w+")
fcntl.lockf(file, fcntl.LOCK_EX, 1, 0)
while True:
    fcntl.lockf(file, fcntl.LOCK_EX, 1, 1)
    fcntl.lockf(file, fcntl.LOCK_UN, 1, 1)
    time.sleep(0.002)
"""


def is_reserved(tree) -> bool:
    return any(lock["kind"] == "reserved" for lock in tree.run("fs", "locks", tree.name)["locks"])


@contextlib.contextmanager
def reserved(tree, mount):
    """Yields the process whose locks on `file` are reserved."""
    with subprocess.Popen([sys.executable, "-c", BUSY, mount.path / "file"]) as process:
        try:
            wait_for("the locks are reserved", lambda: is_reserved(tree))
            yield process
        finally:
            process.kill()


def take(file, byte: int) -> None:
    fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, byte)


def probe(file, byte: int) -> None:
    file.seek(byte)
    os.lockf(file.fileno(), os.F_TEST, 1)


@pytest.mark.parametrize(("call", "refusal"), [(take, errno.EAGAIN), pytest.param(probe, errno.EACCES, marks=pytest.mark.long)])
def test_another_mount_is_refused_only_the_reserved_locks_that_are_held(tree, call, refusal):
    first, second = tree.mount(), tree.mount()
    with reserved(tree, first) as busy, open(second.path / "file", "r+b", buffering=0) as file:
        call(file, 2)
        assert errno_of(call, file, 0) == refusal
        assert not is_reserved(tree) and busy.poll() is None


@pytest.mark.long
def test_a_stalled_mount_keeps_its_reserved_locks_until_it_returns(tree):
    first, second = tree.mount(), tree.mount()
    with reserved(tree, first), open(second.path / "file", "r+") as file:
        with stopped(first.process):
            assert errno_of(take, file, 0) == errno.EAGAIN
            assert errno_of(probe, file, 0) == errno.EACCES
        fcntl.lockf(file, fcntl.LOCK_EX, 1, 2)
        assert errno_of(take, file, 0) == errno.EAGAIN


@pytest.mark.long
def test_idle_locks_become_ordinary_ones_and_outlive_a_restart_of_the_server(tree):
    first, second = tree.mount(), tree.mount()
    with reserved(tree, first) as busy, open(second.path / "file", "r+") as file:
        busy.send_signal(signal.SIGSTOP)
        wait_for("the reservation has ended", lambda: not is_reserved(tree))
        busy.send_signal(signal.SIGCONT)
        wait_for("the locks are reserved again", lambda: is_reserved(tree))
        tree.server.kill()
        tree.server.start()
        assert errno_of(take, file, 0) == errno.EAGAIN
        fcntl.lockf(file, fcntl.LOCK_EX, 1, 2)
        assert busy.poll() is None


@pytest.mark.long
def test_mounts_that_come_and_go_lose_no_increment_under_a_lock(tree):
    places = [tree.mount().path, tree.mount().path, tree.mount("writeback").path]

    def increment(_, place) -> None:
        for number in range(20):
            with open(os.open(place / f"counter{number}", os.O_RDWR | os.O_CREAT), "r+b") as file:
                for _ in range(30):
                    fcntl.flock(file, fcntl.LOCK_EX)
                    os.pwrite(file.fileno(), b"%8d" % (int(os.pread(file.fileno(), 8, 0) or 0) + 1), 0)
                    fcntl.flock(file, fcntl.LOCK_UN)

    race(places, increment)
    assert [int(path.read_text()) for path in places[0].iterdir()] == [90] * 20


@pytest.mark.long
def test_locks_and_attributes_go_by_themselves_until_the_cluster_is_finalized(tmp_path):
    with tree_of_old_store(tmp_path, 23) as tree, open(tree.mount().path / "file", "wb", buffering=0) as file:
        assert growth(lambda: commits(tree.server), lambda: [fcntl.flock(file, how) for how in [fcntl.LOCK_EX, fcntl.LOCK_UN] * 20]) >= 40
        file.write(b"bytes")
        os.utime(file.fileno(), (5, 7))
        assert shell(tree.mount().path, "stat -c '%s %Y' file") == "5 7\n"
