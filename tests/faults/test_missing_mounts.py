"""Disks with file systems of their own: a boot without a mount, a removed disk that is unmounted, too little room."""

import contextlib
import os
import shutil

import pytest

from harness import stays, wait_for
from machines import (
    CONFLICT,
    DELAY_S,
    PAST_DELAY_S,
    FileSystem,
    Machine,
    Objects,
    cluster_of,
    errors,
    holds_replica,
    joined,
    needs_loop_devices,
)

pytestmark = needs_loop_devices


@pytest.fixture
def disks(tmp_path):
    """Makes file systems."""
    with contextlib.ExitStack() as stack:
        yield lambda count: [stack.enter_context(FileSystem(tmp_path / f"mount{number}")) for number in range(count)]


@pytest.mark.parametrize(
    "absent, below", [(0, ""), pytest.param(2, "data", marks=pytest.mark.long)], ids=["the first mount point", "below the last"]
)
def test_a_disk_that_is_not_mounted_is_absent_and_returns_with_its_mount(tmp_path, disks, absent, below):
    mounts = disks(3)
    disk = mounts[absent]
    with Machine(tmp_path, dirs=[one.path / below for one in mounts]) as server:
        server.start()
        server.keep_key()
        objects, path = Objects(server).put("before"), server.dirs[absent]
        numbers = {row["path"]: row["disk"] for row in server.disks()}
        assert all((directory / "mounts.json").exists() for directory in server.dirs)
        assert server.stop() == 0
        disk.unmount()

        server.start()
        server.logged("is not mounted")
        objects.check()
        wait_for("it is silent", lambda: server.disk(path)["state"] == "silent")
        assert "not mounted" in server.run("disk", "add", path, code=CONFLICT)
        (error,) = errors(server.doctor())
        assert str(disk.path) in error["cause"]["text"] and "mount" in error["remedy"]["text"].lower(), error
        assert server.stop() == 0
        assert list(disk.path.iterdir()) == [], "nothing is written to the file system above"

        disk.mount()
        server.start()
        server.wait_disks(None, "in")
        assert {row["path"]: row["disk"] for row in server.disks()} == numbers
        objects.put("after").check()
        server.wait_whole()


def test_a_server_whose_only_disk_is_not_mounted_does_not_start(tmp_path, disks):
    (disk,) = disks(1)
    with Machine(tmp_path, dirs=[disk.path / "data"]) as server:
        server.start()
        objects = Objects(server).put("first")
        assert server.stop() == 0
        disk.unmount()
        for _ in range(2):
            said = server.refused_start()
            assert "is not mounted" in said and str(disk.path) in said
        assert list(disk.path.iterdir()) == []
        (error,) = [one for one in errors(server.doctor()) if one["code"] != "server_down"]
        assert str(disk.path) in error["cause"]["text"], error

        server.dirs = [disk.path / "on-purpose"]
        server.start()
        assert server.client().list_buckets()["Buckets"] == [] and server.stop() == 0
        disk.mount()
        server.dirs = [disk.path / "data"]
        server.start()
        objects.check()


@pytest.mark.parametrize("variable, below", [("STATE_DIRECTORY", ""), ("XDG_STATE_HOME", "bixi"), ("HOME", ".local/state/bixi")])
def test_the_mounts_are_recorded_in_the_first_state_directory_that_is_named(tmp_path, variable, below):
    order = ["STATE_DIRECTORY", "XDG_STATE_HOME", "HOME"]
    with FileSystem(tmp_path / "mount") as disk, Machine(tmp_path, dirs=[disk.path]) as server:
        del server.environment["XDG_STATE_HOME"]
        server.environment |= {name: str(tmp_path / "homes" / name) for name in order[order.index(variable) :]}
        server.start()
        (record,) = (tmp_path / "homes").rglob("mounts.json")
        assert record.parents[1] == tmp_path / "homes" / variable / below and record.parent.name.startswith("node-")
        secrets = (server.credentials()["secret_key"], (disk.path / "root-key").read_text().strip())
        assert not any(secret in file.read_text() for file in record.parent.iterdir() for secret in secrets)


def test_a_state_directory_that_is_damaged_or_cannot_be_made_stops_no_server(tmp_path, disks):
    mounts = disks(2)
    with Machine(tmp_path, dirs=[one.path for one in mounts]) as server:
        server.start()
        assert server.stop() == 0
        (record,) = (server.folder / "state").rglob("mounts.json")
        record.write_text('{"damaged')
        server.start()
        assert server.stop() == 0
        shutil.rmtree(server.folder / "state")
        (server.folder / "state").write_text("a file is in the way")
        # The other directory has the record too.
        mounts[1].unmount()
        server.start()
        server.logged("is not mounted")
        assert list(mounts[1].path.iterdir()) == []


@pytest.mark.long
def test_an_added_disk_that_is_not_mounted_is_absent_and_a_new_file_system_there_can_be_added(tmp_path, disks):
    (disk,) = disks(1)
    with Machine(tmp_path, dirs=3) as server:
        server.start()
        number = server.ask("disk", "add", disk.path / "data")["disk"]
        objects = Objects(server).put("first")
        assert server.stop() == 0
        disk.unmount()
        server.start()
        server.logged("is not mounted")
        wait_for("it is silent", lambda: server.disk(disk.path / "data")["state"] == "silent")
        stays("it is not taken for exchanged", lambda: server.disk(disk.path / "data")["state"] == "silent", 12)
        assert server.stop() == 0 and list(disk.path.iterdir()) == []

        disk.format()
        server.start()
        server.logged("`bixi disk remove --lost`, then add the directory again")
        server.run("disk", "remove", number, "--lost", "--yes")
        assert server.ask("disk", "add", disk.path / "data")["disk"] > number
        objects.check()


def test_a_disk_that_has_joined_and_is_not_mounted_is_neither_a_new_cluster_nor_joined_again(tmp_path, disks):
    (disk,) = disks(1)
    with cluster_of(tmp_path, "a", redundancy=None) as (a,), Machine(tmp_path, "b", [disk.path / "data"]) as b:
        b.join(a)
        disk.unmount()
        assert "is not mounted" in b.refused_start()
        token = a.run("cluster", "token").strip()
        again = b.local("cluster", "join", token, *b.dirs, "--internal-addr", b.internal, "--name", "b")
        assert again.returncode == CONFLICT and "is not mounted" in again.stderr and list(disk.path.iterdir()) == []


@pytest.mark.parametrize("gone", [0, pytest.param(3, marks=pytest.mark.long)], ids=["the first, with a replica", "without a replica"])
def test_a_removed_disk_can_be_unmounted_while_the_server_runs(tmp_path, disks, gone):
    (disk,) = disks(1)
    dirs = [disk.path / "data" if number == gone else tmp_path / f"disk{number}" for number in range(4)]
    with Machine(tmp_path, dirs=dirs, extra=("--redundancy", "copies:3")) as server:
        server.start()
        server.keep_key()
        objects, number = Objects(server).put("first"), server.disk(dirs[gone])["disk"]
        assert holds_replica(dirs[gone]) == (gone == 0)
        server.run("disk", "drain", number, "--wait")
        server.run("disk", "remove", number)
        disk.unmount(patience=30)
        wait_for("three replicas answer", lambda: server.replicas() == (3, 3), pause=0.3)
        objects.put("second").check()
        # Its path is still on the command line.
        server.restart()
        objects.check()
        assert list(disk.path.iterdir()) == [] and len(server.disks()) == 3


@pytest.mark.long
def test_a_machine_is_not_given_up_while_its_data_would_fill_the_others(tmp_path):
    with contextlib.ExitStack() as stack:
        mounts = [stack.enter_context(FileSystem(tmp_path / f"mount{number}", 4096)) for number in range(4)]
        machines = [Machine(tmp_path, name, [mount.path / "data"]) for name, mount in zip("abcd", mounts, strict=True)]
        a, *others = stack.enter_context(joined(machines))
        objects = Objects(a).put("first")
        # This seals the chunks. An open one leaves a silent disk by its seal, and an empty disk is rightly given up.
        a.run("reclaim")
        a.wait_whole(losses=2)
        away = max(others, key=lambda one: a.disk(one.dirs[0])["shard_bytes"])
        fillers = [one.dirs[0].parent / "filler" for one in machines if one is not away]
        for filler in fillers:
            usage = shutil.disk_usage(filler.parent)
            with open(filler, "wb") as file:
                os.posix_fallocate(file.fileno(), 0, usage.free - usage.total * 7 // 100)
        wait_for("they are seen to be full", lambda: sum(row["available_bytes"] < row["total_bytes"] / 10 for row in a.disks()) == 3)
        a.run("cluster", "set-rebuild-delay", f"{DELAY_S}s")
        away.kill()
        a.wait_disks(away.name, "silent")
        stays("its disk is waited for", lambda: a.states(away.name) == {"silent"}, PAST_DELAY_S)
        assert a.disk(away.dirs[0])["shard_bytes"] > 0
        for filler in fillers:
            filler.unlink()
        a.wait_disks(away.name, "lost")
        a.wait_whole(losses=2)
        objects.check()
