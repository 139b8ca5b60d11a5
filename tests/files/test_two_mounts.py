"""Two mounts of one tree agree."""

import contextlib
import errno
import fcntl
import os
import random
import signal
import subprocess
import time

import pytest

from harness import noise, wait_for
from mounts import in_both_modes, race

pytestmark = in_both_modes


@pytest.fixture
def both(tree):
    return tree.mount().path, tree.mount().path


def test_what_is_closed_on_one_mount_is_read_on_the_other(both):
    one, other = both
    for number, size in enumerate([0, 5, 5, 8192, 8193, 300_000, 20_000_001, 3]):
        data = noise(str(number), size)
        (one / "file").write_bytes(data)
        os.utime(one / "file", (1, 1))
        assert (other / "file").read_bytes() == data


def test_concurrent_appends_stay_whole_and_in_order(both):
    def append(number, place):
        for first in range(0, 200, 5):
            with open(place / "log", "ab", buffering=0) as log:
                log.writelines(f"{number} {count} {'x' * 700}\n".encode() for count in range(first, first + 5))

    race(both * 2, append)
    lines = (both[0] / "log").read_text().splitlines()
    assert sorted(lines, key=lambda line: line[0]) == [f"{n} {c} {'x' * 700}" for n in range(4) for c in range(200)]


@pytest.mark.parametrize("make", [os.mkdir, lambda path: open(path, "x").close()], ids=["mkdir", "create"])
def test_of_racing_creates_exactly_one_wins(both, make):
    def claim(_, place):
        won = []
        for name in range(50):
            with contextlib.suppress(FileExistsError):
                make(place / str(name))
                won.append(name)
        return won

    assert sorted(name for won in race(both * 2, claim) for name in won) == list(range(50))


def test_replacing_by_rename_shows_the_old_or_the_new_content(both):
    def replace(number, place):
        for _ in range(40):
            with open(place / f"new{number}", "wb", buffering=0) as new:
                new.write(bytes([number]) * 10_000)
                os.rename(new.name, place / "file")
            data = (place / "file").read_bytes()
            assert len(data) == 10_000 and len(set(data)) == 1

    race(both * 2, replace)


def test_racing_moves_of_directories_lose_none(both):
    for name in "abcd":
        (both[0] / name).mkdir()

    def shuffle(number, place):
        draw = random.Random(number)
        for _ in range(100):
            inner, outer = draw.sample("abcd", 2)
            for source, target in (inner, f"{outer}/{inner}"), (f"{outer}/{inner}", inner):
                try:
                    os.rename(place / source, place / target)
                except OSError as error:
                    assert error.errno in (errno.ENOENT, errno.EINVAL, errno.ESTALE)

    race(both, shuffle)
    assert sorted(path.name for path in both[1].rglob("*")) == list("abcd")


def test_link_counts_are_exact(both):
    (both[0] / "file").write_text("x")
    race(both, lambda number, place: [os.link(place / "file", place / f"{number}-{n}") for n in range(30)])
    assert (both[1] / "file").stat().st_nlink == 61
    race(both, lambda number, place: [os.unlink(place / f"{1 - number}-{n}") for n in range(30)])
    assert (both[0] / "file").stat().st_nlink == 1


def test_open_file_outlives_its_name_and_a_closed_one_does_not(tree, both):
    one, other = both
    data = noise("open", 100_000)
    for name in "open", "closed":
        (one / name).write_bytes(data)
    assert (other / "closed").read_bytes() == data
    with open(other / "open", "r+b") as file:
        for name in "open", "closed":
            (one / name).unlink()
        wait_for("the closed file is purged", lambda: tree.fsck()["orphans"] == 1, pause=0.3)
        assert os.fstat(file.fileno()).st_nlink == 0 and file.read() == data


def test_readdir_under_change_shows_each_stable_entry_once(both):
    one, other = both
    stable = [f"{number:0200}" for number in range(400)]
    for name in stable:
        os.mknod(one / name)
    seen = []
    for count, entry in enumerate(os.scandir(other)):
        seen.append(entry.name)
        if count % 4 == 0:
            os.rename(one / entry.name, one / f"moved{count}")
    assert sorted(name for name in seen if name.isdigit()) == stable


@pytest.mark.parametrize("lock", [fcntl.flock, fcntl.lockf])
def test_counter_under_a_lock_loses_no_update(both, lock):
    (both[0] / "counter").write_text("0")

    def count(_, place):
        with open(place / "counter", "r+b") as file:
            for _ in range(50):
                lock(file, fcntl.LOCK_EX)
                os.pwrite(file.fileno(), b"%d" % (int(os.pread(file.fileno(), 9, 0)) + 1), 0)
                lock(file, fcntl.LOCK_UN)

    race(both, count)
    assert (both[1] / "counter").read_text() == "100"


def test_locks_cover_their_range_end_with_close_and_can_be_given_up_on(both):
    with open(both[0] / "file", "w") as first, open(both[1] / "file", "w") as second:
        fcntl.flock(first, fcntl.LOCK_EX)
        assert subprocess.call(["flock", "--timeout", "0.3", second.name, "true"], timeout=60) == 1
        fcntl.lockf(first, fcntl.LOCK_EX, 10, 0)
        fcntl.lockf(second, fcntl.LOCK_EX | fcntl.LOCK_NB, 10, 10)
        with pytest.raises(BlockingIOError):
            fcntl.lockf(second, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, 9)
        first.close()
        fcntl.lockf(second, fcntl.LOCK_EX | fcntl.LOCK_NB)
        fcntl.flock(second, fcntl.LOCK_EX)


@pytest.mark.long
def test_lock_of_a_silent_mount_is_handed_over_and_its_writes_are_fenced(tree):
    silent, other = tree.mount(), tree.mount()
    held = os.open(silent.path / "file", os.O_CREAT | os.O_RDWR)
    fcntl.lockf(held, fcntl.LOCK_EX)
    os.write(held, b"old")
    silent.process.send_signal(signal.SIGSTOP)
    began = time.monotonic()
    with open(other.path / "file", "r+b") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        assert time.monotonic() - began > 20, "a short stall does not cost a lock"
        file.write(b"new")
    silent.process.send_signal(signal.SIGCONT)
    with pytest.raises(OSError) as refused:
        os.pwrite(held, b"old", 0)
        os.fsync(held)
    assert refused.value.errno == errno.EIO
    with contextlib.suppress(OSError):
        os.close(held)
    assert (silent.path / "file").read_bytes() == b"new"
    (silent.path / "after").write_bytes(noise("after", 50_000))
    assert (other.path / "after").read_bytes() == noise("after", 50_000)
