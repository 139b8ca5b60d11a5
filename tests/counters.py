"""Counts what a server does, and loads it with a fixed number of requests. Unlike times, these hardly depend on the machine."""

import collections
import contextlib
import http.client
import json
import os
import pathlib
import re
import struct
import subprocess
from typing import NamedTuple

from harness import Server, noise
from mounts import stopped
from procfs import thread_files
from raw import Raw

BODY_BYTES = 4096


class Calls(NamedTuple):
    """See count_calls.c."""

    copied_bytes: int
    reactor_reads: int
    all_reads: int
    filled_bytes: int
    socket_calls: int


class CallCounter:
    """Counts the calls of all programs that are started by its `wrapper`."""

    FORMAT = struct.Struct(f"{len(Calls._fields)}Q")

    def __init__(self, folder: pathlib.Path):
        self.path = folder / "counters"
        self.wrapper = ("env", f"LD_PRELOAD={folder}/count.so", f"COUNTERS_FILE={self.path}")
        folder.mkdir(parents=True, exist_ok=True)
        source = pathlib.Path(__file__).with_name("count_calls.c")
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-fno-builtin", "-o", folder / "count.so", source], check=True)
        self.path.write_bytes(bytes(self.FORMAT.size))

    def calls(self) -> Calls:
        return Calls(*self.FORMAT.unpack(self.path.read_bytes()))


class CountedServer(Server):
    def __init__(self, folder: pathlib.Path):
        counter = CallCounter(folder)
        super().__init__(folder, wrapper=counter.wrapper)
        self.calls = counter.calls


class ProfiledServer(Server):
    """Runs under callgrind, many times as slowly."""

    def __init__(self, folder: pathlib.Path):
        flags = ("--tool=callgrind", "--fair-sched=yes", "--quiet", f"--callgrind-out-file={folder}/profile")
        super().__init__(folder, wrapper=("valgrind", *flags))

    def instructions(self) -> int:
        subprocess.run(["callgrind_control", "--dump", str(self.process.pid)], check=True, capture_output=True)
        return sum(int(re.search(rb"^totals: (\d+)", dump.read_bytes(), re.MULTILINE)[1]) for dump in self.folder.glob("profile.*"))


@contextlib.contextmanager
def serving(server: Server):
    server.start()
    try:
        yield server
    finally:
        server.kill()


class Objects:
    """Numbered objects with random keys and bodies, in a new bucket."""

    def __init__(self, server: Server):
        self.server, self.raw, self.count, self.connections = server, Raw(server.access), 0, []
        server.client().create_bucket(Bucket="bucket")

    def put(self, count: int, at_once: int = 1) -> None:
        for first in range(self.count, self.count + count, at_once):
            self.send("PUT", range(first, first + at_once), 200)
        self.count += count

    def send(self, method: str, numbers, status: int) -> None:
        """Several requests reach the server in the same moment, however slow this client is."""
        self.connections += [http.client.HTTPConnection(self.server.s3) for _ in numbers[len(self.connections) :]]
        connections = self.connections[: len(numbers)]
        with stopped(self.server.process) if len(numbers) > 1 else contextlib.nullcontext():
            for number, connection in zip(numbers, connections, strict=True):
                path, body = f"/bucket/{noise(str(number), 8).hex()}", os.urandom(BODY_BYTES if method == "PUT" else 0)
                # As in `bixi bench s3`. SHA-256 of the body would add 134,000 instructions under callgrind.
                headers = self.raw.signed(method, path, (), {"host": self.server.s3}, body, payload_hash="UNSIGNED-PAYLOAD")
                connection.request(method, path, body, headers)
        for connection in connections:
            answer = connection.getresponse()
            assert (answer.status, answer.read()) == (status, b"")


def growth(counter, work):
    before = counter()
    work()
    return counter() - before


def commits(server: Server) -> int:
    return server.status()["meta"]["applied"]


def wakeups(processes: list, work) -> int:
    """How often their threads go to sleep during `work`. Threads that end meanwhile are missed."""

    def by_thread() -> collections.Counter:
        counts = collections.Counter()
        for process in processes:
            for thread, status in thread_files(process.pid, "status").items():
                counts[thread] = int(re.search(r"^voluntary_ctxt_switches:\s*(\d+)", status, re.MULTILINE)[1])
        return counts

    return growth(by_thread, work).total()


def device_bytes(folder: pathlib.Path, direction: str = "written") -> int:
    """What was "written" to the block device of a folder, or "read" from it."""
    subprocess.run(["sync", "--file-system", folder], check=True)
    number = folder.stat().st_dev
    fields = pathlib.Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/stat").read_text().split()
    return int(fields[{"read": 2, "written": 6}[direction]]) * 512


def rocksdb_events(directory: pathlib.Path, kind: str) -> list:
    """From the log of a replica's RocksDB, which is complete once the server has stopped."""
    lines = [line for log in directory.glob("state-*/LOG*") for line in log.read_text().splitlines() if f'"event": "{kind}"' in line]
    return [json.loads(line.partition("EVENT_LOG_v1 ")[2]) for line in lines]


def assert_within(budgets: dict, counts: dict) -> None:
    print("", *(f"{name}: {count:.2f} (budget {budgets[name]})" for name, count in counts.items()), sep="\n")
    above = {name: count for name, count in counts.items() if count > budgets[name]}
    assert not above, above
