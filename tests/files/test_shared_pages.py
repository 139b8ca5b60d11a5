"""Programs that use the kernel's pages directly, on two mounts: mappings, `sendfile`, `splice` and SQLite's WAL."""

import contextlib
import fcntl
import mmap
import os
import random
import sqlite3
import subprocess
import time

import pytest

from harness import noise, wait_for
from mounts import in_both_modes, race

pytestmark = in_both_modes
MIB = 1 << 20


@pytest.fixture
def both(tree):
    return tree.mount().path, tree.mount().path


@contextlib.contextmanager
def mapped(path, mode="r+b"):
    with open(path, mode) as file, mmap.mmap(file.fileno(), 0) as mapping:
        yield mapping


def sent(file, offset=0, length=60_000, call="sendfile") -> bytes:
    """What the kernel sends of a file until it reports the end, without being asked for its attributes. One call may send a part."""
    source, sink = os.pipe()
    with open(source, "rb") as received:
        end = offset + length
        while offset < end:
            if call == "sendfile":
                count = os.sendfile(sink, file.fileno(), offset, end - offset)
            else:
                count = os.splice(file.fileno(), sink, end - offset, offset)
            if count == 0:
                break
            offset += count
        os.close(sink)
        return received.read()


SHARES = [
    pytest.param(4096, [slice(0, 2048), slice(2048, None)], id="halves"),
    pytest.param(3 * MIB + 5, [slice(0, MIB + 77), slice(MIB + 77, None)], id="large", marks=pytest.mark.long),
    pytest.param(5000, [slice(0, None, 2), slice(1, None, 2)], id="alternating", marks=pytest.mark.long),
]


@pytest.mark.parametrize(("size", "shares"), SHARES)
def test_two_mounts_fill_their_shares_of_a_mapped_file(both, size, shares):
    for name, old, mode in ("zeros", bytes(size), "r+b"), ("noise", noise("old", size), "a+b"):
        new = noise("new", size)
        (both[0] / name).write_bytes(old)
        assert [(place / name).read_bytes() for place in both] == [old, old]
        with mapped(both[0] / name) as one, mapped(both[1] / name, mode) as other:
            for mapping, share in zip((one, other), shares, strict=True):
                mapping[share] = new[share]
            # `fsync` lets go of Python's lock, which `flush` does not, so both mounts write back at once.
            race(both, lambda _, place, name=name: subprocess.run(["sync", place / name], check=True))
        assert [(place / name).read_bytes() == new for place in both] == [True, True]


@pytest.mark.long
def test_finely_mixed_stores_beyond_the_allowance_keep_what_another_mount_has_committed(both):
    new = noise("new", 128 << 10)
    (both[0] / "file").write_bytes(bytes(len(new)))
    with mapped(both[0] / "file") as one, mapped(both[1] / "file") as other:
        one[0::2], other[1::2] = new[0::2], new[1::2]
        one.flush()
        other.flush()
    assert (both[0] / "file").read_bytes() == new


@pytest.mark.long
def test_store_that_brings_back_an_earlier_byte_is_written(both):
    path = both[0] / "file"
    path.write_bytes(b"a" * 8192)
    with open(path, "r+b", buffering=0) as file, mmap.mmap(file.fileno(), 0) as mapping:
        for change in [
            lambda: os.pwrite(file.fileno(), b"b", 9),
            lambda: (mapping.__setitem__(9, 1), mapping.flush()),
            lambda: subprocess.run(["fallocate", "--punch-hole", "--offset=9", "--length=1", path], check=True),
            lambda: (file.truncate(9), file.truncate(8192)),
            lambda: (both[1] / "file").write_bytes(b"b" * 8192),
        ]:
            assert mapping[9:10] == b"a"
            change()
            mapping[9:10] = b"a"
            mapping.flush()
            assert (both[1] / "file").read_bytes()[9:10] == b"a"


@pytest.mark.parametrize("call", ["sendfile", pytest.param("splice", marks=pytest.mark.long)])
def test_open_file_sends_what_another_mount_has_written(both, call):
    (both[0] / "file").write_bytes(b"old")
    with open(both[1] / "file", "rb") as file:
        assert sent(file, call=call) == b"old"
        for number, size in enumerate([3, 3, 50_000, 50_000, 10, 20, 9000, 4096, 8192]):
            (both[0] / "file").write_bytes(data := noise(str(number), size))
            assert sent(file, call=call) == data, number


@pytest.mark.long
def test_mapping_follows_another_mount_and_sendfile_follows_appends(both):
    (both[0] / "file").write_bytes(bytes(4096))
    with open(both[1] / "file", "rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapping:
        for number in range(50):
            with open(both[0] / "file", "r+b") as changed:
                changed.write(bytes([number]))
            assert mapping[0] == number
        with open(both[0] / "file", "ab") as changed:
            changed.write(b"more")
        assert wait_for("the file has grown", lambda: sent(file, 4096)) == b"more"


@pytest.mark.long
@pytest.mark.parametrize(("options", "size"), [(("nowriteback", "cache=0"), 3), ((), 70 * MIB)], ids=["no lease", "large"])
def test_file_that_keeps_its_pages_through_a_recall_is_checked_afterwards(tree, options, size):
    writer, reader = tree.mount().path, tree.mount(*options).path
    (writer / "file").touch()
    os.truncate(writer / "file", size)
    with open(reader / "file", "rb") as file:
        assert len(file.read()) == size
        with open(writer / "file", "r+b") as changed:
            changed.write(b"new")
        wait_for("the new bytes are sent", lambda: sent(file, length=3) == b"new")


@pytest.mark.long
def test_sqlite_in_wal_mode_works_on_one_mount_at_a_time(both):
    def insert(place) -> bool:
        return subprocess.run(["sqlite3", place / "db", "insert into rows values (1)"], check=False).returncode == 0

    with contextlib.closing(sqlite3.connect(both[0] / "db", isolation_level=None)) as first:
        first.executescript("pragma journal_mode=wal; create table rows (value); insert into rows values (1)")
        assert insert(both[0]) and not insert(both[1])
        first.execute("insert into rows values (1)")
    assert insert(both[1]) and insert(both[0])
    confirmed = 5 + sum(race(both * 2, lambda _, place: sum(insert(place) for _ in range(6))))
    with contextlib.closing(sqlite3.connect(both[1] / "db")) as last:
        assert last.execute("select count(*), (select * from pragma_integrity_check) from rows").fetchone() == (confirmed, "ok")


@pytest.mark.long
def test_lock_file_of_lmdb_is_refused_on_a_second_mount_and_other_files_are_not(both):
    for name, outcome in ("lock.mdb", pytest.raises(BlockingIOError)), ("other", contextlib.nullcontext()):
        with open(both[0] / name, "w+") as first, open(both[1] / name, "w+") as second:
            fcntl.lockf(first, fcntl.LOCK_SH, 1)
            with outcome:
                fcntl.lockf(second, fcntl.LOCK_SH, 1)
            first.close()
            fcntl.lockf(second, fcntl.LOCK_SH, 1)


@pytest.mark.long
@pytest.mark.parametrize("options", [(), ("nowriteback", "cache=0")], ids=["lease", "no lease"])
@pytest.mark.parametrize("mode", ["rb", "r+b"])
def test_dropping_pages_in_the_background_hides_no_change_from_a_read(tree, options, mode):
    """The reads come at all distances from the check that follows a change."""
    writer, reader, draw = tree.mount().path, tree.mount(*options).path, random.Random(1)
    (writer / "file").touch()
    with open(reader / "file", mode) as file:
        for number in range(150):
            (writer / "file").write_bytes(data := draw.randbytes(draw.randrange(1, 9000)))
            time.sleep(draw.random() / 100)
            if number % 2:
                assert os.lseek(file.fileno(), 0, os.SEEK_END) == len(data), number
            assert os.pread(file.fileno(), 9000, 0) == data, number
