"""Gives tests their directories in memory, where a flush costs nothing and a server prewrites nothing.

A test stays on the disk if the disk is its subject (the mark `disk`), and if it is marked `long`, since some of those store
gigabytes. All stay there if memory is short, or with `--on-disk`, which also keeps the directories of failed tests.
"""

import os
import pathlib
import shutil
import tempfile

import pytest

from procfs import is_gone

MEMORY = pathlib.Path("/dev/shm")
PREFIX = f"bixi-tests-{os.getuid()}-"
# What the tests of all workers hold at most, with room to spare.
NEEDED_BYTES = 10 << 30


def has_room() -> bool:
    if not os.access(MEMORY, os.W_OK):
        return False
    status = os.statvfs(MEMORY)
    fields = dict(line.split(":") for line in pathlib.Path("/proc/meminfo").read_text().splitlines())
    limits = [status.f_bavail * status.f_frsize, int(fields["MemAvailable"].split()[0]) << 10]
    # Some tests run scripts that they have written.
    return min(limits) >= NEEDED_BYTES and not status.f_flag & os.ST_NOEXEC


def remove_what_killed_runs_have_left() -> None:
    for path in MEMORY.glob(f"{PREFIX}*"):
        pid = path.name.removeprefix(PREFIX).split("-")[0]
        if is_gone(int(pid)):
            shutil.rmtree(path, ignore_errors=True)


class InMemory:
    """Points pytest's directories to memory or to the disk before each test. A shared fixture lies where its first test does."""

    def __init__(self):
        self.memory = pathlib.Path(tempfile.mkdtemp(prefix=f"{PREFIX}{os.getpid()}-", dir=MEMORY))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item):
        factory = item.config._tmp_path_factory
        on_disk = factory.getbasetemp()
        if not any(item.get_closest_marker(mark) for mark in ("disk", "long")):
            factory._basetemp = self.memory
        try:
            return (yield)
        finally:
            factory._basetemp = on_disk

    def pytest_unconfigure(self):
        shutil.rmtree(self.memory, ignore_errors=True)


def pytest_addoption(parser):
    parser.addoption("--on-disk", action="store_true", help="put the directories of all tests on the disk, not in memory")


def pytest_configure(config):
    remove_what_killed_runs_have_left()
    if not config.getoption("--on-disk") and not config.getoption("--collect-only") and has_room():
        config.pluginmanager.register(InMemory())
