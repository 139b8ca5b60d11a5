"""Waiters for a lock queue, and an operator sees who holds it and who waits."""

import fcntl
import itertools
import signal
import subprocess
import sys
import time

import pytest

from harness import wait_for
from mounts import delegated, in_both_modes, stopped

TAKER = """
import fcntl, signal, sys
# A shell lets its background jobs ignore this signal.
signal.signal(signal.SIGINT, signal.default_int_handler)
path, call, record, name, rounds = sys.argv[1:]
file = open(path, "r+")
for _ in range(int(rounds)):
    getattr(fcntl, call)(file, fcntl.LOCK_EX)
    with open(record, "a") as order:
        order.write(name)
    sys.stdin.readline()
    getattr(fcntl, call)(file, fcntl.LOCK_UN)
"""


class Queue:
    """Processes that lock one file. Each holds the lock until it gets a line of input, or that input ends."""

    def __init__(self, tree, call: str = "flock"):
        self.tree, self.call, self.record, self.takers = tree, call, tree.folder / "order", []

    def locks(self) -> list:
        return self.tree.run("fs", "locks", f"{self.tree.name}/file")["locks"]

    def join(self, mount, rounds: int = 1) -> subprocess.Popen:
        if not self.takers:
            (mount.path / "file").touch()
        argv = [sys.executable, "-c", TAKER, mount.path / "file", self.call, self.record, str(len(self.takers)), str(rounds)]
        self.takers.append(subprocess.Popen(argv, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0))
        wait_for("it has the lock or waits for it", lambda: len(self.locks()) == len(self.takers))
        return self.takers[-1]

    def order(self) -> str:
        for taker in self.takers:
            taker.stdin.close()
        for taker in self.takers:
            taker.wait(60)
        return self.record.read_text()


@in_both_modes
@pytest.mark.parametrize("call", ["flock", pytest.param("lockf", marks=pytest.mark.long)])
@pytest.mark.parametrize("mount_count", [pytest.param(1, marks=pytest.mark.long), 2])
def test_waiters_get_a_lock_in_their_order_and_its_holder_goes_to_the_end(tree, call, mount_count):
    mounts, queue = itertools.cycle([tree.mount() for _ in range(mount_count)]), Queue(tree, call)
    for rounds in 2, 1, 1, 1:
        queue.join(next(mounts), rounds)
    locks = queue.locks()
    assert [(lock["path"], lock["waiting"]) for lock in locks] == [("/file", False)] + [("/file", True)] * 3
    assert [lock["pid"] for lock in locks] == [taker.pid for taker in queue.takers]
    assert queue.order() == "01230"


@pytest.mark.long
def test_a_holder_that_asks_again_at_once_passes_no_waiter_of_another_mount(tree):
    queue = Queue(tree)
    queue.join(tree.mount(), rounds=20)
    queue.join(tree.mount())
    assert queue.order() == "01" + "0" * 19


@pytest.mark.long
def test_waiters_that_are_interrupted_killed_or_frozen_hold_up_no_other(tree):
    first, frozen, queue = tree.mount(), tree.mount(), Queue(tree)
    holder, interrupted, killed, _, last = [queue.join(mount) for mount in (first, first, first, frozen, first)]
    interrupted.send_signal(signal.SIGINT)
    killed.kill()
    wait_for("they have left the queue", lambda: len(queue.locks()) == 3)
    with stopped(frozen.process):
        holder.stdin.close()
        last.stdin.close()
        assert last.wait(20) == 0
    assert queue.order() == "043"


@pytest.mark.long
def test_an_eviction_gives_the_lock_to_the_next_waiter(tree):
    evicted, queue = tree.mount(), Queue(tree)
    queue.join(evicted)
    waiter = queue.join(tree.mount())
    number = str(queue.locks()[0]["mount"])
    assert tree.server.command("fs", "evict", tree.name, "999999").returncode == 3
    assert tree.server.command("fs", "evict", tree.name, number, "--dry-run").returncode == 8 and len(queue.locks()) == 2
    tree.run("fs", "evict", tree.name, number)
    waiter.stdin.close()
    assert waiter.wait(20) == 0 and queue.order() == "01"
    with pytest.raises(OSError, match="Input/output"):
        (evicted.path / "later").touch()
    assert "evicted" in tree.server.command("fs", "mounts", tree.name, text=True).stdout


@pytest.mark.long
def test_a_waiter_that_has_lost_its_place_gets_a_lock_that_was_reserved_meanwhile(tree):
    busy, slow = tree.mount("writeback"), tree.mount("cache=0")
    top = delegated(tree, busy)
    with open(top / "file", "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        waiter = subprocess.Popen(["flock", slow.path / "top/file", "true"])
        wait_for("it waits", lambda: len(tree.run("fs", "locks", tree.name)["locks"]) == 2)

        def lock_once():
            fcntl.flock(file, fcntl.LOCK_EX)
            (top / "work").write_bytes(b"work")
            fcntl.flock(file, fcntl.LOCK_UN)
            return waiter.poll() == 0

        with stopped(slow.process):
            time.sleep(1.5)
            lock_once()
            delegated(tree, busy)
            lock_once()
        wait_for("the waiter has had the lock", lock_once, pause=0.1)
