"""A metaserver replica whose log, state or directory is not what it was: rotten, rolled back, or wiped. The others
serve on, and it does no harm. Rows 8, 9, 10, 19, 20 and 28 of the fault table in docs/internals/semantics.md.

BIXI_TEST_SEED: other moments."""

import contextlib
import os
import random
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import Cluster, Server, free_port, noise, variants, wait_for
from ledger import Ledger, Load
from nbd import Nbd

STEPS = 100


@pytest.fixture
def server(tmp_path):
    server = Server(tmp_path / "server", 3, ("--redundancy", "copies:3"))
    server.start()
    yield server
    server.kill()


def fill(server: Server, ledger: Ledger, name: str, steps: int = STEPS) -> None:
    with Load(server.client(read_timeout=60), ledger, name=name) as load:
        load.run_for_steps(steps)
    assert load.errors == [], load.errors[:3]


def check(server: Server, ledger: Ledger) -> None:
    assert ledger.promises().check(server.client(read_timeout=60)) > 0


def flip(path, at: int) -> None:
    with open(path, "r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ 0x10]))
        file.flush()
        os.fsync(file.fileno())


@pytest.mark.long
@pytest.mark.parametrize("victim", variants([0], [1, 2]))
def test_rot_in_the_middle_of_the_raft_log_costs_nothing(server, victim):
    ledger = Ledger()
    fill(server, ledger, "before")
    server.kill()
    # The first record of each write. A new log leaves its first segment early, so they may lie in several.
    logs = {log: log.read_bytes() for log in sorted(server.dirs[victim].glob("log-*"))}
    records = [(log, at) for log, data in logs.items() for at in range(0, len(data), 4096) if data[at : at + 4] == b"BXL1"]
    assert len(records) > 50
    log, damaged = records[len(records) // 2]
    flip(log, damaged + 80)
    kept = log.read_bytes()[damaged : damaged + 200]
    server.start()
    check(server, ledger)
    with contextlib.suppress(FileNotFoundError):  # It is removed once the replica votes again.
        assert log.read_bytes()[damaged : damaged + 200] == kept, "it was cut"
    fill(server, ledger, "after")
    server.kill()
    server.start()
    check(server, ledger)
    print("count of rot injections: 1")


@pytest.mark.long
@pytest.mark.parametrize("victim", variants([2], [0, 1]))
def test_rot_in_the_state_of_a_replica_costs_nothing(server, victim):
    ledger = Ledger()
    fill(server, ledger, "before")
    # An orderly stop flushes the state to its files.
    assert server.stop() == 0
    tables = [path for path in server.dirs[victim].glob("state-*/*.sst") if path.stat().st_size > 200]
    assert tables
    for table in tables:
        for at in range(50, table.stat().st_size, 997):
            flip(table, at)
    server.start()
    check(server, ledger)
    fill(server, ledger, "after")
    server.kill()
    server.start()
    check(server, ledger)
    print("count of rot injections: 1")


@pytest.mark.long
@pytest.mark.parametrize("victim", variants([0], [1, 2]))
def test_a_directory_that_comes_back_as_it_was_before_resurrects_nothing(server, victim, tmp_path):
    ledger = Ledger()
    fill(server, ledger, "old")
    assert server.stop() == 0
    copy = tmp_path / "copy"
    shutil.copytree(server.dirs[victim], copy)
    server.start()
    fill(server, ledger, "new", 2 * STEPS)
    server.kill()
    restore(copy, server.dirs[victim])
    server.start()
    check(server, ledger)
    fill(server, ledger, "after")
    server.kill()
    server.start()
    check(server, ledger)


def change_objects(server: Server) -> None:
    client = server.client()
    client.delete_object(Bucket="first", Key="deleted")
    client.put_object(Bucket="first", Key="added", Body=b"added")


def check_changed_objects(server: Server) -> None:
    listed = server.client(read_timeout=60).list_objects_v2(Bucket="first")["Contents"]
    assert [entry["Key"] for entry in listed] == ["added"]


def put_first_object(server: Server) -> None:
    client = server.client()
    client.create_bucket(Bucket="first")
    client.put_object(Bucket="first", Key="deleted", Body=b"deleted")


def restore(copy, directory) -> None:
    shutil.rmtree(directory)
    shutil.copytree(copy, directory)


@pytest.mark.parametrize("newest", variants([2], [0, 1]))
def test_a_majority_of_older_directories_does_not_outvote_the_newest(server, newest, tmp_path):
    """The same as one replica that is rolled back while another had not yet received the last entries."""
    put_first_object(server)
    assert server.stop() == 0
    older = [directory for directory in server.dirs if directory != server.dirs[newest]]
    for directory in older:
        shutil.copytree(directory, tmp_path / directory.name)
    server.start()
    change_objects(server)
    server.kill()
    for directory in older:
        restore(tmp_path / directory.name, directory)
    server.start()
    check_changed_objects(server)


@pytest.mark.long
def test_a_directory_from_when_it_was_the_only_one_does_not_lead_alone(tmp_path):
    server = Server(tmp_path / "server", 1)
    try:
        server.start()
        put_first_object(server)
        assert server.stop() == 0
        shutil.copytree(server.dirs[0], tmp_path / "copy")
        server.dirs += [server.folder / "disk1", server.folder / "disk2"]
        server.start()
        wait_for("three replicas vote", lambda: server.status()["meta"]["voters"] == 3)
        change_objects(server)
        server.kill()
        restore(tmp_path / "copy", server.dirs[0])
        for _ in range(2):
            server.start()
            check_changed_objects(server)
            server.kill()
    finally:
        server.kill()


@pytest.mark.long
@pytest.mark.parametrize("victim", variants([1], [0, 2]))
def test_a_snapshot_of_a_directory_in_use_takes_back_no_write_to_a_volume(victim, tmp_path):
    """The copy holds the beginning of chunks that are still open at the end, and no shard remembers their length."""
    nbd = f"127.0.0.1:{free_port()}"
    server = Server(tmp_path / "server", 3, ("--redundancy", "copies:3", "--nbd-addr", nbd))
    try:
        server.start()
        assert server.command("volume", "create", "disk", "--size", "16M").returncode == 0
        disk, ledger = Nbd(nbd).go("disk"), Ledger()
        disk.write(0, noise("old", 8192))
        fill(server, ledger, "old", STEPS // 4)
        server.signal(signal.SIGSTOP)
        shutil.copytree(server.dirs[victim], tmp_path / "copy")
        server.signal(signal.SIGCONT)
        fill(server, ledger, "new", STEPS // 4)
        disk.write(4096, noise("new", 8192))
        server.kill()
        restore(tmp_path / "copy", server.dirs[victim])
        server.start()
        check(server, ledger)
        assert Nbd(nbd).go("disk").read(0, 12288) == noise("old", 8192)[:4096] + noise("new", 8192)
    finally:
        server.kill()


@pytest.mark.long
def test_only_the_raft_log_rolled_back_is_outvoted(server, tmp_path):
    """Term and vote of one replica are those of long ago; its peers' are not."""
    ledger = Ledger()
    fill(server, ledger, "old")
    server.kill()
    copy = tmp_path / "copy"
    copy.mkdir()
    for path in server.dirs[1].glob("log-*"):
        shutil.copy2(path, copy)
    server.start()
    fill(server, ledger, "new")
    server.kill()
    for path in server.dirs[1].glob("log-*"):
        path.unlink()
    for path in copy.iterdir():
        shutil.copy2(path, server.dirs[1])
    server.start()
    check(server, ledger)
    fill(server, ledger, "after")
    check(server, ledger)


@pytest.mark.parametrize("victim", variants([0], [1, 2]))
@pytest.mark.long
def test_a_wiped_directory_joins_again_and_is_filled(server, victim):
    ledger = Ledger()
    fill(server, ledger, "before")
    server.kill()
    shutil.rmtree(server.dirs[victim])
    server.start()
    check(server, ledger)
    fill(server, ledger, "after")

    def is_whole():
        status = server.status()
        chunks, meta = status["chunks"], status["meta"]
        return chunks["degraded"] == chunks["lost"] == 0 and meta["voters"] == meta["answering"] == 3

    wait_for("redundancy is whole again", is_whole, pause=0.5)
    # Filled: now another one may go.
    server.kill()
    shutil.rmtree(server.dirs[(victim + 1) % 3])
    server.start()
    check(server, ledger)


# Objects that are stored in the metadata as a whole: a snapshot of them takes a while.
SMALL, COUNT = 8_000, 2_000


@pytest.mark.long
def test_kills_while_a_replica_is_filled_leave_one_that_counts(tmp_path):
    rng = random.Random(int(os.environ.get("BIXI_TEST_SEED", "28")))
    environment = {"BIXI_LOG": "warn,metaserver=info"}
    cluster = Cluster(tmp_path / "cluster", chunk=3, redundancy="copies:3", environment=environment)
    try:
        client = cluster.start().client()
        client.create_bucket(Bucket="small")
        with ThreadPoolExecutor(16) as pool:
            put = lambda number: client.put_object(Bucket="small", Key=str(number), Body=noise(str(number), SMALL))
            list(pool.map(put, range(COUNT)))
        victim = next(name for name in ("meta-1", "meta-2", "meta-3") if name != cluster.leader())
        cluster.kill(victim)
        for path in cluster.data(victim).iterdir():
            if path.name.startswith(("log-", "ballot", "state-", "ahead")):
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        log = cluster.directory / f"{victim}.again.log"

        def votes() -> bool:
            return "joined replica votes" in log.read_text()

        kills = 0
        # A little later each time, so that every step on the way is met.
        while True:
            cluster.restart(victim)
            time.sleep(0.3 * kills + rng.uniform(0.05, 0.35))
            if votes():
                break
            assert kills < 30, "it is never filled"
            cluster.kill(victim)
            kills += 1
        installed = log.read_text().count("snapshot installed")
        print(f"killed {kills} times before it voted, and {installed} snapshots were installed")
        assert kills > 0
        # Without it there would be no majority now.
        cluster.kill(next(name for name in ("meta-1", "meta-2", "meta-3") if name not in (victim, cluster.leader())))
        client.put_object(Bucket="small", Key="later", Body=b"later")
        for number in range(0, COUNT, 9):
            assert client.get_object(Bucket="small", Key=str(number))["Body"].read() == noise(str(number), SMALL)
    finally:
        cluster.stop()
