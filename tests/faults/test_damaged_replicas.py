"""One damaged sector in the files of a metadata replica, with real RocksDB: the replica is refilled, or its node names a step
that works (docs/runbooks/replica-damaged.md)."""

import contextlib
import pathlib

import pytest

from backups import Backup, recover, recovered
from devices import Devices, lacking
from harness import Server, noise, wait_for
from machines import Machine, cluster_of, joined
from signs import Admin, assert_same_words

pytestmark = pytest.mark.long
needs_devices = pytest.mark.skipif(bool(lacking()), reason=lacking() or "never")

# Bodies of this size lie in RocksDB's blob files.
BODIES = {f"key{number}": noise(str(number), 3000) for number in range(20)}
LOG = {"BIXI_LOG": "warn,metaserver=info"}


def fill(server: Server) -> None:
    client = server.client()
    client.create_bucket(Bucket="bucket")
    for key, body in BODIES.items():
        client.put_object(Bucket="bucket", Key=key, Body=body)


def check(server: Server, keys=BODIES) -> None:
    client = server.client(attempts=8)
    for key in keys:
        assert client.get_object(Bucket="bucket", Key=key)["Body"].read() == BODIES[key]


def place_of(directory: pathlib.Path, pattern: str, key: str = "key7") -> tuple:
    """The file and the offset of an object's body."""
    # The stamp of a log's sector may lie in one of the two.
    parts = (BODIES[key][1000:1016], BODIES[key][1100:1116])
    places = ((path, path.read_bytes().find(part)) for path in sorted(directory.glob(pattern)) for part in parts)
    return next((path, offset) for path, offset in places if offset >= 0)


def flip(path: pathlib.Path, offset: int) -> None:
    content = bytearray(path.read_bytes())
    content[offset] ^= 1
    path.write_bytes(content)


def refills(server: Server) -> int:
    return server.log.read_text().count("joined replica votes")


@contextlib.contextmanager
def on_devices(folder: pathlib.Path, count: int):
    with Devices(folder, count, 512, records=False) as devices:
        server = Server(folder / "server", [mount / "data" for mount in devices.mounts], environment=LOG)
        try:
            server.start()
            fill(server)
            yield devices, server
        finally:
            server.kill()


@pytest.mark.parametrize("damage", ["flipped bit", pytest.param("bad sector", marks=needs_devices)])
def test_a_damaged_blob_file_of_one_of_three_machines_is_healed(tmp_path, damage):
    with contextlib.ExitStack() as stack:
        devices = damage == "bad sector" and stack.enter_context(Devices(tmp_path, 1, 512, records=False))
        first, hit = Machine(tmp_path, "a"), Machine(tmp_path, "c", [devices.mounts[0] / "data"] if devices else 1)
        stack.enter_context(joined([first, Machine(tmp_path, "b"), hit]))
        fill(first)
        assert hit.stop() == 0
        blob, offset = place_of(hit.dirs[0], "state-*/*.blob")
        if devices:
            devices.bad_sector(0, blob, offset)
            devices.remount(0)
        else:
            flip(blob, offset)
        hit.environment.update(LOG)
        hit.start()
        first.client(attempts=8).delete_object(Bucket="bucket", Key="key7")
        wait_for("it is refilled", lambda: refills(hit) == 1 and not blob.exists(), pause=0.2)
        assert "cannot be applied" not in hit.log.read_text()
        first.kill()
        check(hit, BODIES.keys() - {"key7"})


def test_status_names_the_damaged_replica_that_has_cost_the_quorum_and_its_step_works(tmp_path):
    with cluster_of(tmp_path, "abc") as (first, away, hit):
        fill(first)
        check(hit)
        # Without a quorum, a node knows the replicas from its last look at the cluster.
        assert [len(machine.machines()) for machine in (first, hit)] == [3, 3]
        assert hit.stop() == 0
        away.kill()
        flip(*place_of(hit.dirs[0], "log-*"))
        hit.launch()

        def says(machine: Machine, *parts: str) -> bool:
            done = machine.command("status", text=True)
            print(text := " ".join((done.stdout + done.stderr).split()))
            return all(part in text for part in parts)

        wait_for("a names it", lambda: says(first, f"{hit.dirs[0]} on c is damaged", "Start the machines with the other"), pause=1)
        wait_for("c names it, as it starts", lambda: says(hit, f"{hit.dirs[0]} is damaged", "start more than half"), 30, pause=1)
        away.start()
        check(first)
        first.api.resolved("replica_damaged")
        wait_for("three replicas answer", lambda: first.replicas() == (3, 3), pause=0.3)


@pytest.mark.parametrize("step", ["log", "backup"])
def test_a_sole_replica_with_a_damaged_blob_file_serves_the_rest_and_is_recovered(tmp_path, step):
    server = Server(tmp_path / "server", 1)
    try:
        server.start()
        fill(server)
        flags = []
        if step == "backup":
            # After a recovery the log no longer begins with the cluster.
            assert server.stop() == 0
            recovered(server)
            with Backup(server, tmp_path / "backup") as backup:
                backup.catch_up()
            flags = ["--from", backup.directory]
        assert server.stop() == 0
        flip(*place_of(server.dirs[0], "state-*/*.blob"))
        server.start()
        with pytest.raises(Exception, match=r"timeout|Unavailable|SlowDown|Internal"):
            server.client(read_timeout=2).get_object(Bucket="bucket", Key="key7")["Body"].read()
        wait_for("it names the step", lambda: "bixi meta recover" in server.log.read_text())
        finding = Admin(server).finding("replica_damaged")
        assert str(server.dirs[0]) in finding["cause"]["text"] and "bixi meta recover" in finding["remedy"]["text"]
        assert_same_words(server, finding)
        check(server, BODIES.keys() - {"key7"})
        server.kill()
        if flags:
            assert "--from" in recover(server, "--yes").stderr
        recovered(server, *flags)
        check(server)
        Admin(server).resolved("replica_damaged")
    finally:
        server.kill()


@needs_devices
def test_an_unreadable_sector_in_any_file_of_one_of_three_replicas_is_healed(tmp_path):
    with on_devices(tmp_path, 3) as (devices, server):
        for count, pattern in enumerate(["log-*", "ballot", "state-*/MANIFEST-*", "state-*/*.sst"], 1):
            assert server.stop() == 0
            directory = server.dirs[1]
            newest = max(directory.glob(pattern))
            path, offset = place_of(directory, pattern) if pattern == "log-*" else (newest, newest.stat().st_size - 1)
            devices.bad_sector(1, path, offset)
            devices.remount(1)
            server.start()
            check(server)
            wait_for(f"it is refilled after damage to {path}", lambda count=count: refills(server) == count, pause=0.2)
        assert server.status()["meta"]["voters"] == 3


@needs_devices
def test_unreadable_small_files_and_the_sector_behind_the_log_cost_a_sole_replica_nothing(tmp_path):
    with on_devices(tmp_path, 1) as (devices, server):
        server.kill()
        directory = server.dirs[0]
        names = ["identity", "members", "root-key", "credentials", "ballot", "state-current"]
        patterns = [*names, "history.json", "state-*/CURRENT", "state-*/IDENTITY", "state-*/OPTIONS-*"]
        sound = {name: (directory / name).read_bytes() for name in names if name != "ballot"}
        for path in [path for pattern in patterns for path in directory.glob(pattern)]:
            devices.bad_sector(0, path, 0)
        log = max(path for path in directory.glob("log-*") if b"BXL1" in path.read_bytes())
        end = (log.read_bytes().rindex(b"BXL1") // 4096 + 2) * 4096
        with open(log, "r+b") as file:
            file.seek(end)
            file.write(bytes(4096))
        devices.bad_sector(0, log, end)
        devices.remount(0)
        server.start()
        check(server)
        assert sound == {name: (directory / name).read_bytes() for name in sound}


@needs_devices
def test_a_recovery_keeps_the_log_up_to_an_unreadable_sector(tmp_path):
    with on_devices(tmp_path, 1) as (devices, server):
        server.kill()
        log, offset = place_of(server.dirs[0], "log-*")
        devices.bad_sector(0, log, offset)
        devices.remount(0)
        server.launch()
        assert server.process.wait(60) == 1
        assert f"{log} is damaged at byte {offset // 4096 * 4096}" in server.log_tail() and "meta recover" in server.log_tail()
        recovered(server, "--up-to-damage")
        check(server, [f"key{number}" for number in range(7)])
