"""The hard-disk profile of faultdev. Times are bounded from below only, which load on the machine cannot break."""

import concurrent.futures
import contextlib
import os
import time

import pytest

from devices import Devices, lacking

pytestmark = pytest.mark.skipif(bool(lacking()), reason=lacking())
BLOCK, MIB = 4096, 1 << 20


@pytest.fixture
def devices(tmp_path):
    with Devices(tmp_path, count=2, mib=64) as devices:
        # The kernel's own reads and writes would move the arm.
        devices.detach()
        devices.make_hard_disk(0)
        yield devices


@contextlib.contextmanager
def reading(devices, disk):
    """A function that reads from the disk. Its file has no page cache."""
    with open(devices.fuse / f"disk{disk}", "rb", buffering=0) as file:

        def read(offset, len_bytes=BLOCK):
            assert len(os.pread(file.fileno(), len_bytes, offset)) == len_bytes

        yield read


def test_random_reads_seek_each_and_wait_in_one_queue(devices):
    with reading(devices, 0) as read, concurrent.futures.ThreadPoolExecutor(8) as threads:
        began = time.monotonic()
        list(threads.map(read, range(0, 60 * MIB, MIB)))
        assert time.monotonic() - began >= 60 / 151
    assert devices.seeks(0) == 60


def test_sequential_reads_seek_once_and_take_their_transfer_time(devices):
    step = 64 << 10
    with reading(devices, 0) as read:
        began = time.monotonic()
        for offset in range(0, 40 * MIB, step):
            read(offset, step)
        assert time.monotonic() - began >= 40 * MIB / 200e6
    assert devices.seeks(0) == 1


def test_the_profile_is_of_one_disk_and_outlasts_its_faults(devices):
    devices.heal(0)
    for disk in (0, 1):
        with reading(devices, disk) as read:
            read(MIB)
    assert (devices.seeks(0), devices.seeks(1)) == (1, 0)
