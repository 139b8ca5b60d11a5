"""Holes as `lseek` and `stat` show them, while the kernel or the mount still holds written bytes."""

import errno
import mmap
import os
import subprocess
import sys

import pytest

MIB = 1 << 20
PAGE = mmap.PAGESIZE


def data_ranges(fd: int) -> list:
    ranges, end = [], 0
    while True:
        try:
            start = os.lseek(fd, end, os.SEEK_DATA)
        except OSError as error:
            assert error.errno == errno.ENXIO
            return ranges
        end = os.lseek(fd, start, os.SEEK_HOLE)
        ranges.append((start, end))


@pytest.fixture
def sparse(tree):
    """A file that is one hole and has been read once, and a shared mapping of it."""
    path = tree.mount().path / "file"
    with open(path, "w+b", buffering=0) as file:
        file.truncate(MIB)
        assert path.read_bytes() == bytes(MIB)
        with mmap.mmap(file.fileno(), MIB) as mapping:
            yield path, file.fileno(), mapping


@pytest.mark.parametrize("copy", ['cp "$0" .', 'tar -C "${0%/*}" --sparse -c file | tar -x'], ids=["cp", "tar"])
def test_a_copy_has_what_was_stored_through_a_mapping(sparse, tmp_path, copy):
    path, _, mapping = sparse
    # Started first: a new process closes the descriptors that it inherits, and that writes the pages back.
    with subprocess.Popen(["sh", "-ec", f"read line; {copy}", path], cwd=tmp_path, stdin=subprocess.PIPE) as shell:
        mapping[300_000:300_005] = b"bytes"
        shell.communicate(b"\n")
    assert (tmp_path / "file").read_bytes().strip(b"\0") == b"bytes"


def test_lseek_finds_no_hole_where_read_sees_bytes(sparse):
    _, fd, mapping = sparse
    mapping[5 * PAGE] = 1
    assert os.fstat(fd).st_blocks > 0
    assert data_ranges(fd) == [(5 * PAGE, 6 * PAGE)]
    # Before the stored page, right behind it, at the end, and by a write that the mount has buffered.
    mapping[0] = mapping[6 * PAGE] = mapping[MIB - 1] = 1
    os.pwrite(fd, b"x" * PAGE, 9 * PAGE)
    assert os.lseek(fd, 5 * PAGE, os.SEEK_HOLE) == 7 * PAGE
    assert data_ranges(fd) == [(0, PAGE), (5 * PAGE, 7 * PAGE), (9 * PAGE, 10 * PAGE), (MIB - PAGE, MIB)]
    assert mapping[:].count(1) == 4


def test_lseek_keeps_up_with_a_process_that_stores_meanwhile(tree):
    path, count = tree.mount().path / "file", 40
    with open(path, "wb") as file:
        file.truncate(MIB)
    script = f"""
import mmap, os, sys
fd = os.open("{path}", os.O_RDWR)
mapping = mmap.mmap(fd, 0)
os.close(fd)
for page in range(0, 2 * {count}, 2):
    mapping[page * mmap.PAGESIZE] = 1
    print(page, flush=True)
sys.stdin.read()
"""
    with open(path, "rb") as file, subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        for _ in range(count):
            offset = int(writer.stdout.readline()) * PAGE
            assert os.lseek(file.fileno(), offset, os.SEEK_DATA) == offset
            assert os.lseek(file.fileno(), offset, os.SEEK_HOLE) > offset
    assert path.read_bytes().count(1) == count


def test_a_file_that_is_one_hole_takes_no_blocks(tree):
    path = tree.mount().path / "file"
    with open(path, "w+b", buffering=0) as file:
        file.truncate(MIB)
        assert (os.fstat(file.fileno()).st_blocks, data_ranges(file.fileno())) == (0, [])
        os.pwrite(file.fileno(), b"x", PAGE)
        assert (os.fstat(file.fileno()).st_blocks, data_ranges(file.fileno())) == (1, [(PAGE, PAGE + 1)])
