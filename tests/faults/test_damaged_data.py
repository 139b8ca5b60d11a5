"""Damage to the only copy of some bytes costs these bytes and nothing else (docs/operate/damage.md). This is a sample on real disks
of what `simulator::sectors` tries for every structure."""

import contextlib
import json
import pathlib

import botocore.exceptions
import pytest

from devices import Devices, lacking
from harness import Server, free_port, noise, variants, wait_for
from nbd import Nbd, NbdError

needs_devices = pytest.mark.skipif(bool(lacking()), reason=lacking() or "never")

BLOCK = 4096
BODIES = {f"key{number}": noise(f"object {number}", 100_000) for number in range(40)}
HIT = "key7"


@contextlib.contextmanager
def running(folder: pathlib.Path, dirs=1, *extra):
    address = f"127.0.0.1:{free_port()}"
    server = Server(folder / "server", dirs, ("--nbd-addr", address, *extra))
    server.volume = lambda: contextlib.closing(Nbd(address).go("disk"))
    try:
        server.start()
        yield server
    finally:
        server.kill()


def run(server: Server, *words) -> str:
    done = server.command(*words)
    assert done.returncode == 0, done
    return done.stdout.decode()


def put_all(server: Server, bodies: dict = BODIES) -> None:
    client = server.client()
    client.create_bucket(Bucket="bucket")
    for key, body in bodies.items():
        client.put_object(Bucket="bucket", Key=key, Body=body)


def unreadable_keys(server: Server, bodies: dict = BODIES) -> list:
    client = server.client()
    failed = []
    for key, body in bodies.items():
        try:
            assert client.get_object(Bucket="bucket", Key=key)["Body"].read() == body
        except (botocore.exceptions.ClientError, botocore.exceptions.BotoCoreError):
            failed.append(key)
    return failed


def block_of(number: int, version: int = 0) -> bytes:
    return noise(f"block {number} {version}", BLOCK)


def write_blocks(server: Server, numbers, version: int = 0) -> None:
    with server.volume() as disk:
        for number in numbers:
            disk.write(number * BLOCK, block_of(number, version))
            disk.flush()


def unreadable_blocks(server: Server, expected: dict) -> list:
    failed = []
    with server.volume() as disk:
        for number, content in expected.items():
            try:
                assert disk.read(number * BLOCK, BLOCK) == content, f"block {number} has wrong bytes"
            except NbdError:
                failed.append(number)
    return failed


def place_of(directory: pathlib.Path, content: bytes) -> tuple:
    data = directory / "data"
    return data, data.read_bytes().index(content[2000:2032])


def overwrite(path: pathlib.Path, offset: int, change) -> None:
    """Replaces the block that holds `offset` by `change(block)`."""
    with open(path, "r+b") as file:
        file.seek(offset - offset % BLOCK)
        block = file.read(BLOCK)
        file.seek(offset - offset % BLOCK)
        file.write(change(block))


def flip(path: pathlib.Path, offset: int) -> None:
    at = offset % BLOCK
    overwrite(path, offset, lambda block: block[:at] + bytes([block[at] ^ 1]) + block[at + 1 :])


def damaged(server: Server) -> list:
    """What `bixi damage` lists, once it has examined everything."""

    def report():
        done = server.command("damage", "--output", "json")
        found = json.loads(done.stdout)
        assert done.returncode == (1 if found["damaged"] else 6 if found["unexamined"] else 0), done
        return None if found["unexamined"] else found

    return wait_for("all is examined", report, 120, 0.5)["damaged"]


def wait_for_finding(server: Server) -> None:
    wait_for("the finding", lambda: "bixi damage" in run(server, "status"), 120, 0.5)
    text = run(server, "status")
    assert text.startswith("DATA LOST OR DAMAGED") and "Bring back" not in text and "100%" not in text, text
    assert server.status()["chunks"]["lost"] == 0
    assert server.command("fsck").returncode == 1


def wait_for_end(server: Server) -> None:
    wait_for("the finding ends", lambda: run(server, "status").startswith(("whole", "safe")), 120, 0.5)
    assert damaged(server) == []
    wait_for("fsck is content", lambda: server.command("fsck").returncode == 0, 60, 0.5)


@pytest.mark.parametrize("step", variants(["delete"], ["restore"]))
def test_a_damaged_object_is_named_and_the_finding_ends_with_it(tmp_path, step):
    with running(tmp_path) as server:
        put_all(server)
        assert damaged(server) == []
        assert server.stop() == 0
        flip(*place_of(server.dirs[0], BODIES[HIT]))
        server.start()
        assert unreadable_keys(server) == [HIT]
        wait_for_finding(server)
        (entry,) = damaged(server)
        (lost,) = entry["ranges"]
        assert (entry["kind"], entry["name"], entry["backups"]) == ("object", f"bucket/{HIT}", [])
        assert lost["offset"] <= 2000 < lost["offset"] + lost["length"] <= 2000 + BLOCK
        assert f"bucket/{HIT}" in server.command("damage").stdout.decode()
        client = server.client()
        rest = client.get_object(Bucket="bucket", Key=HIT, Range=f"bytes={lost['offset'] + lost['length']}-")
        assert rest["Body"].read() == BODIES[HIT][lost["offset"] + lost["length"] :]
        if step == "delete":
            client.delete_object(Bucket="bucket", Key=HIT)
        else:
            client.put_object(Bucket="bucket", Key=HIT, Body=BODIES[HIT])
        wait_for_end(server)
        assert unreadable_keys(server) == ([HIT] if step == "delete" else [])


@pytest.mark.long
def test_a_damaged_version_is_listed_with_the_id_that_deletes_it(tmp_path):
    with running(tmp_path) as server:
        client = server.client()
        client.create_bucket(Bucket="bucket")
        client.put_bucket_versioning(Bucket="bucket", VersioningConfiguration={"Status": "Enabled"})
        first = client.put_object(Bucket="bucket", Key=HIT, Body=BODIES[HIT])["VersionId"]
        client.put_object(Bucket="bucket", Key="other", Body=BODIES["key1"])
        assert server.stop() == 0
        flip(*place_of(server.dirs[0], BODIES[HIT]))
        server.start()
        assert unreadable_keys(server, {HIT: BODIES[HIT]}) == [HIT]
        wait_for_finding(server)
        server.client().put_object(Bucket="bucket", Key=HIT, Body=BODIES[HIT])
        assert [(entry["kind"], entry["version_id"]) for entry in damaged(server)] == [("old_version", first)]
        server.client().delete_object(Bucket="bucket", Key=HIT, VersionId=first)
        wait_for_end(server)


@pytest.mark.long
@pytest.mark.parametrize("is_deleted", [True, False])
def test_a_disk_with_lost_bytes_is_drained(tmp_path, is_deleted):
    with running(tmp_path) as server:
        put_all(server)
        assert server.stop() == 0
        flip(*place_of(server.dirs[0], BODIES[HIT]))
        server.start()
        if is_deleted:
            server.client().delete_object(Bucket="bucket", Key=HIT)
        (old,) = [disk["disk"] for disk in server.status()["disks"]]
        run(server, "disk", "add", str(tmp_path / "new"))
        run(server, "disk", "drain", str(old))
        wait_for("the drain ends", lambda: [one["shards"] for one in server.status()["disks"] if one["disk"] == old] == [0], 180, 1)
        assert unreadable_keys(server) == [HIT]
        if not is_deleted:
            assert [entry["name"] for entry in damaged(server)] == [f"bucket/{HIT}"]
            server.client().delete_object(Bucket="bucket", Key=HIT)
        wait_for_end(server)


@pytest.mark.long
def test_reclaim_frees_a_chunk_whose_damage_is_dead(tmp_path):
    with running(tmp_path) as server:
        put_all(server)
        assert server.stop() == 0
        flip(*place_of(server.dirs[0], BODIES[HIT]))
        server.start()
        assert unreadable_keys(server) == [HIT]
        wait_for_finding(server)
        kept = {key: body for number, (key, body) in enumerate(BODIES.items()) if number % 2 == 0}
        for key in BODIES.keys() - kept.keys():
            server.client().delete_object(Bucket="bucket", Key=key)
        run(server, "reclaim")
        assert server.status()["disks"][0]["shard_bytes"] < sum(map(len, kept.values())) * 1.1
        assert unreadable_keys(server, kept) == []
        wait_for_end(server)


@pytest.mark.long
@pytest.mark.parametrize("step", variants(["accept"], ["write"]))
def test_a_damaged_block_of_a_volume_costs_only_itself(tmp_path, step):
    with running(tmp_path) as server:
        run(server, "volume", "create", "disk", "--size", "16m")
        write_blocks(server, range(100))
        assert server.stop() == 0
        flip(*place_of(server.dirs[0], block_of(50)))
        server.start()
        expected = {number: block_of(number) for number in range(100)}
        assert unreadable_blocks(server, expected) == [50]
        wait_for_finding(server)
        (entry,) = damaged(server)
        (lost,) = entry["ranges"]
        assert (entry["kind"], entry["name"], lost["offset"] // BLOCK) == ("volume", "disk", 50)
        if step == "accept":
            assert server.command("volume", "accept-loss", "disk").returncode == 2
            run(server, "volume", "accept-loss", "disk", "--yes")
            start = lost["offset"] % BLOCK
            expected[50] = block_of(50)[:start] + bytes(lost["length"]) + block_of(50)[start + lost["length"] :]
        else:
            write_blocks(server, [50])
        assert unreadable_blocks(server, expected) == []
        wait_for_end(server)


@pytest.mark.long
def test_zeros_in_the_first_block_of_a_new_slot_never_bring_older_bytes_back(tmp_path):
    slot = 4 << 20
    with running(tmp_path) as server:
        run(server, "volume", "create", "disk", "--size", "16m")

        def slot_of(number: int) -> int:
            return place_of(server.dirs[0], block_of(number))[1] // slot

        count = 0
        # This connection keeps the volume attached, so that all writes go to one shard.
        with server.volume():
            # That shard need not begin in the file's first slot, whose first block is the store's mark and no record.
            while not count or slot_of(count - 1) in (0, slot_of(0)):
                write_blocks(server, range(count, count := count + 100))
            write_blocks(server, range(88), 1)
        server.kill()
        data, last = place_of(server.dirs[0], block_of(87, 1))
        assert slot_of(count - 1) == last // slot not in (0, slot_of(0)), "the last writes are in a later slot"
        overwrite(data, last - last % slot, lambda block: bytes(BLOCK))
        server.start()
        expected = {number: block_of(number, int(number < 88)) for number in range(count)}
        (failed,) = unreadable_blocks(server, expected)
        wait_for_finding(server)
        assert [one["offset"] // BLOCK for entry in damaged(server) for one in entry["ranges"]] == [failed]
        write_blocks(server, [failed], int(failed < 88))
        assert unreadable_blocks(server, expected) == []
        wait_for_end(server)


@pytest.mark.long
@needs_devices
@pytest.mark.parametrize("place", ["behind the last append", "in an object"])
def test_a_bad_sector_does_not_stop_a_start(tmp_path, place):
    with Devices(tmp_path, 1, 512, records=False) as devices, running(tmp_path, [devices.mounts[0] / "data"]) as server:
        put_all(server)
        server.kill()
        last = BODIES["key39"]
        data, offset = place_of(server.dirs[0], BODIES[HIT])
        behind = data.read_bytes().index(last[-32:]) + 31 + BLOCK
        # The file system has not allocated that block yet.
        overwrite(data, behind, lambda block: block.ljust(BLOCK, b"\0"))
        devices.bad_sector(0, data, behind if place == "behind the last append" else offset)
        devices.remount(0)
        server.start()
        assert unreadable_keys(server) == ([] if place == "behind the last append" else [HIT])
        if place == "in an object":
            wait_for_finding(server)
            server.client().delete_object(Bucket="bucket", Key=HIT)
        wait_for_end(server)


@pytest.mark.long
@needs_devices
def test_a_damaged_copy_on_a_full_pool_is_repaired_from_the_reserve(tmp_path):
    with (
        Devices(tmp_path, 3, 400, records=False) as devices,
        running(tmp_path, [mount / "data" for mount in devices.mounts], "--redundancy", "copies:3", "--scrub-days", "0.0002") as server,
    ):
        put_all(server)
        assert server.stop() == 0
        server.start()
        with pytest.raises(botocore.exceptions.ClientError):
            for number in range(500):
                server.client().put_object(Bucket="bucket", Key=f"filler{number}", Body=noise(f"filler {number}", 1 << 20))
        assert server.stop() == 0
        flip(*place_of(server.dirs[1], BODIES[HIT]))
        server.start()
        wait_for("the scrub finds it", lambda: server.metrics()["bixi_rot_found_total"] > 0, 180, 0.5)
        wait_for("the copy is repaired", lambda: BODIES[HIT][2000:2032] in (server.dirs[1] / "data").read_bytes(), 180, 2)
        wait_for("no shard is bad", lambda: server.status()["repair"]["bad_shards"] == 0, 60, 0.5)
        assert unreadable_keys(server) == []
