"""What an operation costs a server with three replicas, in counts. `make counts` prints them, and fails above a budget.

The budgets are those of an optimised program. docs/decisions/commits.md explains them; lower one when its count falls.
"""

import fcntl
import json
import os
import shutil
import sqlite3
import statistics
import subprocess
import time

import pytest

from counters import (
    BODY_BYTES,
    CountedServer,
    Objects,
    ProfiledServer,
    assert_within,
    commits,
    device_bytes,
    growth,
    rocksdb_events,
    serving,
    wakeups,
)
from harness import Server, wait_for
from machines import FileSystem
from mounts import Tree

BUDGETS = {
    "commits: lock and unlock": 0.2,
    "commits: SQLite select": 0.2,
    "commits: SQLite insert": 7.5,
    "commits: a file of tar": 4.1,
    "KiB copied: PUT, 16 at once": 200,
    "KiB copied: create": 200,
    "thousand instructions: PUT, 16 at once": 390,
    "thousand instructions: PUT, 1 at once": 500,
    "thousand instructions: create": 390,
    "rows into each RocksDB: PUT, 16 at once": 2.2,
    "rows into each RocksDB: PUT, 1 at once": 2.5,
    "device bytes for a byte": 7.5,
    "one RocksDB's bytes for a byte": 1.3,
    "blocking reads on the reactor: uncached DELETE": 0.3,
    "wake-ups: PUT on a new server": 5,
    "wake-ups: PUT later": 5,
    "wake-ups: create": 10,
}
AT_ONCE = 16
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a loop device")


def long_and_alone(test):
    """Timers cause a part of each count, so counts rise on a machine that is overloaded."""
    return pytest.mark.long(pytest.mark.alone(pytest.mark.timeout(1200)(test)))


def assert_within_budgets(counts: dict) -> None:
    assert_within(BUDGETS, counts)


def create_files(folder, numbers: range) -> None:
    for number in numbers:
        (folder / str(number)).touch(exist_ok=False)


def put_quickly(server, count: int, at_once: int = AT_ONCE, flags: tuple = ()) -> int:
    """Makes at least `count` PUTs with the program's own client, and returns how many."""
    done = 0
    while done < count:
        report = json.loads(server.command("bench", "s3", "--op=put", f"--concurrency={at_once}", "--keep", "--output=json", *flags).stdout)
        assert report["errors"] == 0
        done += report["requests"]
    return done


@pytest.mark.alone
def test_a_put_of_4_kib_stays_within_its_limit_of_copies(tmp_path):
    """The PUTs fit into one memtable. Flushes and compactions come later, in the background, and are no part of a commit."""
    with serving(CountedServer(tmp_path)) as server:
        objects = Objects(server)
        groups = [growth(lambda: server.calls().copied_bytes, lambda: objects.put(5 * AT_ONCE, AT_ONCE)) for _ in range(10)]
    # The server's timers copy too, and more of them fire on a slow machine. The median leaves out the groups that they hit.
    each = statistics.median(groups) / (5 * AT_ONCE) / 1024
    # Each of three logs and three states needs the body, so a lower count would mean that copies are missed.
    assert each > 6 * 4
    assert_within_budgets({"KiB copied: PUT, 16 at once": each})


def test_creating_a_file_stays_within_its_limit_of_copies(tmp_path):
    with serving(CountedServer(tmp_path)) as server, Tree(server) as tree:
        folder = tree.mount().path
        each = growth(lambda: server.calls().copied_bytes, lambda: create_files(folder, range(800))) / 800 / 1024
    assert each > 1
    assert_within_budgets({"KiB copied: create": each})


@long_and_alone
def test_commits_of_a_default_mount(tmp_path):
    count = 300
    (tmp_path / "files").mkdir()
    for number in range(count):
        (tmp_path / f"files/{number}").write_bytes(os.urandom(BODY_BYTES))
    subprocess.run(["tar", "cf", "files.tar", "files"], cwd=tmp_path, check=True)
    with serving(Server(tmp_path)) as server, Tree(server) as tree, open((folder := tree.mount().path) / "locked", "w") as locked:
        database = sqlite3.connect(folder / "rows.db", isolation_level=None)
        database.execute("create table numbers (number)")
        works = {
            "lock and unlock": lambda: [fcntl.flock(locked, how) for how in [fcntl.LOCK_EX, fcntl.LOCK_UN] * count],
            "SQLite select": lambda: [database.execute("select * from numbers").fetchall() for _ in range(count)],
            "SQLite insert": lambda: [database.execute("insert into numbers values (1)") for _ in range(count)],
            "a file of tar": lambda: subprocess.run(["tar", "xf", tmp_path / "files.tar"], cwd=folder, check=True),
        }
        assert_within_budgets({f"commits: {name}": growth(lambda: commits(server), work) / count for name, work in works.items()})


@long_and_alone
def test_instructions(tmp_path):
    count = 480
    with serving(ProfiledServer(tmp_path)) as server, Tree(server) as tree:
        objects, folder = Objects(server), tree.mount().path
        objects.put(2 * AT_ONCE, AT_ONCE)
        create_files(folder, range(count, count + 10))

        def thousands_each(work) -> float:
            """Without what the server's timers take in the same time, which is long under callgrind."""
            before, began = server.instructions(), time.monotonic()
            work()
            seconds = time.monotonic() - began
            return (server.instructions() - before - growth(server.instructions, lambda: time.sleep(seconds))) / count / 1000

        # Files come first: otherwise the flush of the objects' memtable would be counted for them.
        works = {
            "create": lambda: create_files(folder, range(count)),
            "PUT, 16 at once": lambda: objects.put(count, AT_ONCE),
            "PUT, 1 at once": lambda: objects.put(count),
        }
        assert_within_budgets({f"thousand instructions: {name}": thousands_each(work) for name, work in works.items()})


@long_and_alone
@pytest.mark.parametrize("at_once", [AT_ONCE, 1])
def test_rows_that_reach_rocksdb(tmp_path, at_once):
    with serving(Server(tmp_path)) as server:
        count = put_quickly(server, 2000, at_once)
        server.stop()
    each = statistics.mean(sum(flush["total_num_input_entries"] for flush in rocksdb_events(one, "flush_started")) for one in server.dirs) / count
    assert each >= 2, "an object and its body are two rows"
    assert_within_budgets({f"rows into each RocksDB: PUT, {at_once} at once": each})


@needs_root
@long_and_alone
def test_bytes_written_for_a_gigabyte_of_small_objects(tmp_path):
    with FileSystem(tmp_path / "disk", 16 << 10) as disk, serving(Server(disk.path)) as server:
        # Each run of the client first measures the disk on which its credentials lie. Those writes are not the server's.
        credentials = shutil.copy(server.credentials_path, tmp_path)
        before = device_bytes(disk.path)
        stored = put_quickly(server, 10**9 // BODY_BYTES, flags=(f"--credentials={credentials}",)) * BODY_BYTES
        server.stop()
        tables = sum(event["file_size"] for event in rocksdb_events(server.dirs[0], "table_file_creation"))
        blobs = sum(event["total_blob_bytes"] for event in rocksdb_events(server.dirs[0], "blob_file_creation"))
        counts = {"device bytes for a byte": device_bytes(disk.path) - before, "one RocksDB's bytes for a byte": tables + blobs}
    assert tables + blobs > stored, "the bodies must not compress"
    assert_within_budgets({name: count / stored for name, count in counts.items()})


@long_and_alone
def test_blocking_reads_of_a_delete(tmp_path):
    with serving(CountedServer(tmp_path)) as server:
        objects = Objects(server)
        objects.put(8000, AT_ONCE)
        server.stop()
        server.start()
        objects.connections.clear()
        objects.send("DELETE", [1], 204)
        numbers, before = range(0, objects.count, 40), server.calls()
        for number in numbers:
            objects.send("DELETE", [number], 204)
        after = server.calls()
    assert after.all_reads - before.all_reads >= len(numbers), "the objects were not cached"
    assert_within_budgets({"blocking reads on the reactor: uncached DELETE": (after.reactor_reads - before.reactor_reads) / len(numbers)})


@long_and_alone
def test_wakeups(tmp_path):
    """The PUTs fill one segment of the log. A new server writes one file of zeros for each segment, at a pace of its own.

    With fewer PUTs, the part of that file which is counted for each would depend on the speed of the machine.
    """
    count = 2000
    with serving(Server(tmp_path)) as server, Tree(server) as tree:
        objects, counts = Objects(server), {}
        for name in "PUT on a new server", "PUT later":
            wait_for("the next segments are ready", lambda: all((one / "ahead").exists() for one in server.dirs))
            counts[name] = wakeups([server.process], lambda: objects.put(count))
            put_quickly(server, 16_000)
        mount = tree.mount()
        counts["create"] = wakeups([server.process, mount.process], lambda: create_files(mount.path, range(count)))
    assert_within_budgets({f"wake-ups: {name}": total / count for name, total in counts.items()})
