"""A mount that is killed gives errors, and leaves no process in the kernel. BIXI_TEST_KILLS is the number of random kills."""

import contextlib
import errno
import os
import pathlib
import random
import signal
import subprocess
import sys

import pytest

import procfs
from harness import Cluster, noise, program, wait_for
from mounts import Tree, errno_of

pytestmark = pytest.mark.long
BODY = noise("body", 4 << 20)
# The first argument is a file. Each program ends at its first error.
READER = """
import mmap, os, sys
file = os.open(sys.argv[1], os.O_RDONLY)
mapping = mmap.mmap(file, 1 << 20, prot=mmap.PROT_READ)
while True:
    os.pread(file, 4 << 20, 0), mapping[:], os.lseek(file, 0, os.SEEK_HOLE), os.listdir(os.path.dirname(sys.argv[1]))
"""
WRITER = """
import itertools, os, sys
file = os.open(sys.argv[1], os.O_WRONLY)
for number in itertools.count():
    os.pwrite(file, bytes(9), number * 70_001 % (4 << 20))
    os.fsync(file)
    os.mkdir(name := f"{sys.argv[1]}-{os.getpid()}")
    os.rmdir(name)
"""


def guard_of(process) -> int:
    def find() -> list:
        return [int(child) for children in procfs.thread_files(process.pid, "children").values() for child in children.split()]

    [guard] = wait_for("the mount has its guard", find, pause=0.01)
    return guard


def threads_in_kernel(pid: int) -> set:
    return {thread for thread, stat in procfs.thread_files(pid, "stat").items() if stat.rsplit(")", 1)[1].split()[0] == "D"}


@contextlib.contextmanager
def chunkservers_stopped(cluster):
    names = [name for name in cluster.processes if name.startswith("chunk")]
    assert names
    for name in names:
        cluster.signal(name, signal.SIGSTOP)
    try:
        yield
    finally:
        for name in names:
            cluster.signal(name, signal.SIGCONT)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster") / "dev", meta=1, chunk=1, redundancy="copies:1").start()
    yield cluster
    cluster.stop()


@pytest.mark.parametrize("is_confined", [False, True], ids=["root", "user namespace"])
def test_a_mount_that_is_killed_while_it_drops_the_pages_of_a_waiting_read_ends(cluster, is_confined):
    """In a user namespace the guard can have no file `abort`."""
    with Tree(cluster) as tree, contextlib.ExitStack() as stack:
        other = tree.mount().path / "file"
        other.write_bytes(BODY)
        (place := tree.folder / "killed").mkdir()
        confining = ["unshare", "--user", "--map-root-user", "--mount"] if is_confined else ["unshare", "--mount"]
        argv = [*confining, program(), "mount", tree.name, place]
        mount = subprocess.Popen(argv, env=tree.environment(), stdout=subprocess.PIPE, start_new_session=True)
        stack.callback(mount.kill)
        assert mount.stdout.readline().startswith(b"mounted")
        guard = guard_of(mount)
        os.kill(guard, signal.SIGUSR1)
        entering = ["nsenter", f"--target={mount.pid}", "--mount", *["--user", "--preserve-credentials"] * is_confined]
        with chunkservers_stopped(cluster):
            reader = subprocess.Popen([*entering, sys.executable, "-c", READER, place / "file"], stderr=subprocess.PIPE)
            stack.callback(reader.kill)
            # Before that, the reader may wait in the kernel for its own program's pages.
            wait_for("the reader has begun", lambda: str(place / "file") in pathlib.Path(f"/proc/{reader.pid}/maps").read_text())
            wait_for("the read waits", lambda: "folio" in pathlib.Path(f"/proc/{reader.pid}/wchan").read_text() or threads_in_kernel(reader.pid))
            os.truncate(other, len(BODY) - 1)
            wait_for("a thread of the mount waits for that read", lambda: threads_in_kernel(mount.pid))
            os.killpg(mount.pid, signal.SIGKILL)
            assert mount.wait(60) == -signal.SIGKILL
            assert reader.wait(60) != 0
        wait_for("the guard has ended", lambda: procfs.is_gone(guard))


@pytest.mark.timeout(7200)
def test_mounts_that_are_killed_at_random_leave_no_process_in_the_kernel(tree):
    draw, other = random.Random(1), tree.mount().path / "file"
    other.write_bytes(BODY)
    with subprocess.Popen([sys.executable, "-c", WRITER, other]) as writer:
        try:
            for _ in range(int(os.environ.get("BIXI_TEST_KILLS", "12"))):
                mount = tree.mount(*draw.choice([(), ("strict",), ("cache=0",)]))
                guard = guard_of(mount.process)
                readers = [subprocess.Popen([sys.executable, "-S", "-c", READER, mount.path / "file"], stderr=subprocess.DEVNULL) for _ in range(2)]
                with pytest.raises(subprocess.TimeoutExpired):
                    mount.process.wait(draw.uniform(0.05, 0.5))
                mount.process.kill()
                assert all(process.wait(60) for process in (mount.process, *readers))
                wait_for("the guard has ended", lambda guard=guard: procfs.is_gone(guard), pause=0.01)
                assert errno_of(os.listdir, mount.path) in (errno.ENOTCONN, errno.ECONNABORTED)
                tree.mounts.pop().kill()
                mount.path.rmdir()
            assert writer.poll() is None
        finally:
            writer.kill()


def test_the_guard_ends_with_its_mount(tree):
    mount = tree.mount()
    (mount.path / "file").touch()
    guard = guard_of(mount.process)
    mount.unmount()
    assert procfs.is_gone(guard)
