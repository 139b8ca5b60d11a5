"""Lost bytes under the other features: compression, encryption, parts, trees, snapshots, clones, the trash, backups
and a change of the redundancy (docs/operate/damage.md)."""

import contextlib
import json

import botocore.exceptions
import pytest

from harness import noise, stays, wait_for
from nbd import Nbd, NbdError
from remotes import Store
from sites import two_sites
from test_damaged_data import (
    BLOCK,
    BODIES,
    HIT,
    block_of,
    damaged,
    flip,
    overwrite,
    place_of,
    put_all,
    running,
    unreadable_keys,
    write_blocks,
)

pytestmark = pytest.mark.long

MIB = 1 << 20
SOON = 40
BLOCKS = {number: block_of(number) for number in range(100)}


def tell(server, *words):
    """Runs a command, and keeps what it said for the report of a failure."""
    done = server.command(*words)
    print("$ bixi", *words, f"-> {done.returncode}\n{(done.stdout + done.stderr).decode()}")
    return done


def run(server, *words) -> str:
    done = tell(server, *words)
    assert done.returncode == 0, done
    return done.stdout.decode()


def soon(server, what: str, is_so, patience=SOON) -> None:
    try:
        wait_for(what, is_so, patience, 0.5)
    except AssertionError:
        for words in (["status"], ["damage"], ["plan"], ["fsck"], ["disk", "list"]):
            tell(server, *words)
        raise


def found(server) -> list:
    """Waits for the finding, and returns what is listed."""
    soon(server, "the finding", lambda: b"bixi damage" in server.command("status").stdout)
    return listed(server)


def listed(server) -> list:
    entries = damaged(server)
    print("listed:", json.dumps(entries))
    return entries


def names(entries: list) -> list:
    return sorted(entry["name"] for entry in entries)


def ends(server) -> None:
    soon(server, "the finding ends", lambda: server.command("status").stdout.startswith((b"whole", b"safe")))
    assert damaged(server) == []
    soon(server, "fsck is content", lambda: server.command("fsck").returncode == 0)


def restart(server) -> None:
    assert server.stop() == 0
    server.start()


def spoil(server, content: bytes) -> tuple:
    assert server.stop() == 0
    flip(*(place := place_of(server.dirs[0], content)))
    server.start()
    return place


def drain(server, new) -> None:
    (old,) = [disk["disk"] for disk in server.status()["disks"]]
    run(server, "disk", "add", new)
    run(server, "disk", "drain", old)

    def is_empty():
        return [one["shards"] for one in server.status()["disks"] if one["disk"] == old] == [0]

    soon(server, "the drain ends", is_empty, 60)


def read(server, bucket: str, key: str, **more):
    """None for an error."""
    try:
        return server.client().get_object(Bucket=bucket, Key=key, **more)["Body"].read()
    except (botocore.exceptions.ClientError, botocore.exceptions.BotoCoreError) as error:
        print(bucket, key, error)
        return None


def volume(server, name: str):
    return contextlib.closing(Nbd(server.extra[1]).go(name))


def bad_blocks(server, name: str, expected: dict = BLOCKS) -> list:
    failed = []
    with volume(server, name) as disk:
        for number, content in expected.items():
            try:
                assert disk.read(number * BLOCK, BLOCK) == content, f"block {number} of {name} has wrong bytes"
            except NbdError:
                failed.append(number)
    return failed


def blocks_in(entry: dict) -> list:
    spans = [(one["offset"], one["offset"] + one["length"] - 1) for one in entry["ranges"]]
    return sorted({number for first, last in spans for number in range(first // BLOCK, last // BLOCK + 1)})


def filled_volume(server, *flags) -> None:
    run(server, "volume", "create", "disk", "--size", "16m", *flags)
    write_blocks(server, BLOCKS)


def middle_of_what_is_written(server, write) -> tuple:
    """For ciphertext, which cannot be searched for."""
    data = server.dirs[0] / "data"
    before = data.read_bytes()
    write()
    after = data.read_bytes()
    starts = range(0, len(after), BLOCK)
    new = [at for at in starts if after[at : at + BLOCK].count(0) < 400 and not any(before[at : at + BLOCK])]
    return data, new[len(new) // 2] + 2000


def plan_backups(server, far, folder) -> Store:
    store = Store(far.access, folder)
    run(server, "remote", "add", "far", store.url, *store.with_secret)
    run(server, "backup", "set", "far", "--every", "off", *store.with_passphrase)
    return store


def test_a_compressed_chunk_loses_one_frame_and_is_drained(tmp_path):
    bodies = {f"key{n}": b"".join(noise(f"{n} {m}", BLOCK) + bytes(BLOCK) for m in range(12)) for n in range(60)}
    with running(tmp_path) as server:
        put_all(server, bodies)
        run(server, "reclaim")
        assert server.status()["disks"][0]["shard_bytes"] < sum(map(len, bodies.values())) * 0.7
        assert server.stop() == 0
        data, needle = server.dirs[0] / "data", bodies[HIT][2000:2032]
        while (at := data.read_bytes().find(needle)) >= 0:
            overwrite(data, at, lambda block: bytes(BLOCK))
        server.start()
        failed = unreadable_keys(server, bodies)
        assert HIT in failed and len(failed) <= 4
        assert names(found(server)) == sorted(f"bucket/{key}" for key in failed)
        for key in list(bodies)[30:]:
            server.client().delete_object(Bucket="bucket", Key=key)
            del bodies[key]
        run(server, "reclaim")
        drain(server, tmp_path / "new")
        run(server, "reclaim")
        assert unreadable_keys(server, bodies) == failed
        assert names(found(server)) == sorted(f"bucket/{key}" for key in failed)
        for key in failed:
            server.client().put_object(Bucket="bucket", Key=key, Body=bodies[key])
        ends(server)
        assert unreadable_keys(server, bodies) == []


def test_an_encrypted_multipart_object_and_its_copy(tmp_path):
    parts = [noise("first", 5 * MIB), noise("second", MIB)]
    with running(tmp_path) as server:
        put_all(server)
        client, where = server.client(), {"Bucket": "bucket", "Key": "big"}
        where["UploadId"] = client.create_multipart_upload(**where, ServerSideEncryption="AES256")["UploadId"]
        done = []

        def upload(number):
            tag = client.upload_part(**where, PartNumber=number, Body=parts[number - 1])["ETag"]
            done.append({"PartNumber": number, "ETag": tag})

        upload(1)
        place = middle_of_what_is_written(server, lambda: upload(2))
        client.complete_multipart_upload(**where, MultipartUpload={"Parts": done})
        assert server.stop() == 0
        flip(*place)
        server.start()
        assert read(server, "bucket", "big") is None
        assert read(server, "bucket", "big", PartNumber=1) == parts[0]
        assert read(server, "bucket", "big", Range="bytes=-1000") == parts[1][-1000:]
        assert names(found(server)) == ["bucket/big"]
        with contextlib.suppress(botocore.exceptions.ClientError):
            server.client().copy_object(Bucket="bucket", Key="copy", CopySource="bucket/big")
            assert read(server, "bucket", "copy") is None
            assert names(listed(server)) == ["bucket/big", "bucket/copy"]
        for key in ("big", "copy"):
            server.client().delete_object(Bucket="bucket", Key=key)
        ends(server)
        assert unreadable_keys(server) == []


def test_a_bucket_snapshot_a_clone_and_the_trash(tmp_path):
    with running(tmp_path) as server:
        put_all(server)
        run(server, "bucket", "snapshot", "bucket@monday")
        spoil(server, BODIES[HIT])
        assert unreadable_keys(server) == [HIT]
        found(server)
        run(server, "bucket", "clone", "bucket@monday", "clone")
        assert read(server, "clone", HIT) is None and read(server, "clone", "key8") == BODIES["key8"]
        assert f"clone/{HIT}" in names(listed(server))
        server.client().put_object(Bucket="bucket", Key=HIT, Body=BODIES[HIT])
        run(server, "bucket", "delete", "clone", "--with-objects", "--yes")
        restart(server)
        found(server)
        text = tell(server, "damage").stdout.decode()
        assert "bucket@monday" in text and f"clone/{HIT} (in the trash)" in text
        run(server, "bucket", "purge", "clone", "--yes")
        run(server, "bucket", "delete", "bucket@monday")
        ends(server)
        assert unreadable_keys(server) == []


def test_the_bucket_snapshot_that_holds_lost_bytes_is_named(tmp_path):
    with running(tmp_path) as server:
        server.client().create_bucket(Bucket="bucket")
        run(server, "bucket", "snapshot", "bucket@sound")
        for key, body in BODIES.items():
            server.client().put_object(Bucket="bucket", Key=key, Body=body)
        run(server, "bucket", "snapshot", "bucket@monday")
        spoil(server, BODIES[HIT])
        assert unreadable_keys(server) == [HIT]
        server.client().put_object(Bucket="bucket", Key=HIT, Body=BODIES[HIT])
        run(server, "bucket", "snapshot", "bucket@later")
        found(server)
        text = tell(server, "damage").stdout.decode()
        assert "monday" in text and "later" not in text


def test_a_file_of_a_tree_with_a_snapshot(tmp_path):
    with running(tmp_path) as server:
        run(server, "bucket", "create", "tree", "--kind", "tree")
        for key, body in BODIES.items():
            server.client().put_object(Bucket="tree", Key=f"a/{key}", Body=body)
        run(server, "fs", "snapshots", "tree", "--take", "monday")
        spoil(server, BODIES[HIT])
        assert read(server, "tree", f"a/{HIT}") is None
        assert f"tree/a/{HIT}" in names(found(server))
        drain(server, tmp_path / "new")
        assert [key for key, body in BODIES.items() if read(server, "tree", f"a/{key}") != body] == [HIT]
        assert read(server, "tree", f"a/{HIT}") is None
        assert f"tree/a/{HIT}" in names(found(server))
        server.client().put_object(Bucket="tree", Key=f"a/{HIT}", Body=BODIES[HIT])
        run(server, "fs", "snapshots", "tree", "--delete", "monday")
        ends(server)


def test_volume_snapshots_clones_and_a_rollback(tmp_path):
    with running(tmp_path) as server:
        filled_volume(server)
        run(server, "volume", "snapshot", "disk@monday")
        spoil(server, block_of(50))
        assert bad_blocks(server, "disk") == [50]
        assert names(found(server)) == ["disk", "disk@monday"]
        run(server, "volume", "clone", "disk@monday", "clone")
        assert bad_blocks(server, "clone") == bad_blocks(server, "disk@monday") == [50]
        assert names(listed(server)) == ["clone", "disk", "disk@monday"]
        write_blocks(server, [50])
        soon(server, "the volume is not listed", lambda: names(damaged(server)) == ["clone", "disk@monday"])
        run(server, "volume", "rollback", "disk@monday", "--yes")
        assert bad_blocks(server, "disk") == [50]
        assert names(listed(server)) == ["clone", "disk", "disk@monday"]
        run(server, "volume", "accept-loss", "clone", "--yes")
        assert bad_blocks(server, "disk") == bad_blocks(server, "disk@monday") == [50]
        run(server, "volume", "flatten", "clone")
        run(server, "volume", "delete", "disk", "--yes")
        assert "trash" in json.dumps(found(server))
        soon(server, "the purge", lambda: server.command("volume", "purge", "disk", "--yes").returncode == 0)
        ends(server)
        assert bad_blocks(server, "clone", {n: block for n, block in BLOCKS.items() if n != 50}) == []


def test_the_sound_blocks_of_a_snapshot_are_exported_through_a_clone(tmp_path):
    with running(tmp_path) as server:
        filled_volume(server)
        spoil(server, block_of(50))
        run(server, "volume", "snapshot", "disk@after")
        image = tmp_path / "image"
        done = tell(server, "volume", "export", "disk@after", "-o", image)
        assert done.returncode != 0 and not image.exists(), "zeros in an image must not pass in silence"
        found(server)
        run(server, "volume", "clone", "disk@after", "rest")
        run(server, "volume", "accept-loss", "rest", "--yes")
        run(server, "volume", "snapshot", "rest@now")
        run(server, "volume", "export", "rest@now", "-o", image)
        content = image.read_bytes()
        assert [n for n, block in BLOCKS.items() if content[n * BLOCK : (n + 1) * BLOCK] != block] == [50]


def test_a_backup_is_named_and_goes_on_around_an_object(tmp_path):
    with running(tmp_path) as server, running(tmp_path / "far") as far:
        put_all(server)
        store = plan_backups(server, far, tmp_path)
        run(server, "backup", "run")
        server.client().put_object(Bucket="bucket", Key="newer", Body=noise("newer", 100_000))
        server.client().put_object(Bucket="bucket", Key="newest", Body=noise("newest", 100_000))
        spoil(server, BODIES[HIT])
        spoil(server, noise("newer", 100_000))
        assert read(server, "bucket", HIT) is read(server, "bucket", "newer") is None
        has = {f"bucket/{HIT}": True, "bucket/newer": False}
        assert {entry["name"]: bool(entry["backups"]) for entry in found(server)} == has
        assert tell(server, "backup", "run").returncode == 7
        tell(server, "backup", "restore", "far", "bucket", "--as", "back", *store.with_passphrase)
        assert read(server, "back", HIT) == BODIES[HIT] and read(server, "back", "newest") == noise("newest", 100_000)
        assert read(server, "back", "newer") is None
        assert all(backup["incomplete"] for entry in listed(server) for backup in entry["backups"])


def test_the_finding_ends_for_a_volume_that_was_backed_up(tmp_path):
    with running(tmp_path) as server, running(tmp_path / "far") as far:
        filled_volume(server)
        store = plan_backups(server, far, tmp_path)
        run(server, "backup", "run")
        spoil(server, block_of(50))
        assert bad_blocks(server, "disk") == [50]
        assert all(entry["backups"] for entry in found(server))
        run(server, "backup", "restore", "far", "disk", "--as", "back", *store.with_passphrase)
        assert bad_blocks(server, "back") == []
        write_blocks(server, [50])
        ends(server)


def test_the_replica_that_has_a_damaged_object_is_named(tmp_path):
    with running(tmp_path) as server, running(tmp_path / "far") as far:
        store, client, enabled = Store(far.access, tmp_path), server.client(), {"Status": "Enabled"}
        run(server, "remote", "add", "far", store.url, *store.with_secret)
        client.create_bucket(Bucket="bucket")
        for s3, bucket in ((client, "bucket"), (store.s3, store.bucket)):
            s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=enabled)
        rule = {**enabled, "Priority": 1, "Filter": {"Prefix": HIT}, "DeleteMarkerReplication": enabled}
        rules = [{**rule, "Destination": {"Bucket": "arn:aws:s3:::far"}}]
        client.put_bucket_replication(Bucket="bucket", ReplicationConfiguration={"Role": "unused", "Rules": rules})
        for key in (HIT, "key1", "key2"):
            client.put_object(Bucket="bucket", Key=key, Body=BODIES[key])
        wait_for("it is sent", lambda: client.head_object(Bucket="bucket", Key=HIT)["ReplicationStatus"] == "COMPLETED")
        spoil(server, BODIES[HIT])
        spoil(server, BODIES["key1"])
        assert read(server, "bucket", HIT) is read(server, "bucket", "key1") is None
        assert {entry["name"]: entry["replicas"] for entry in found(server)} == {f"bucket/{HIT}": ["far"], "bucket/key1": []}
        assert read(far, store.bucket, f"{store.prefix}/{HIT}") == BODIES[HIT]


def test_the_second_site_is_named_for_what_it_has_and_not_for_a_volume_of_the_same_name(tmp_path):
    with two_sites(tmp_path) as (east, west):
        put_all(east.server)
        west.follow(east)
        west.catch_up("bucket")
        spoil(east.server, BODIES[HIT])
        east.catch_up("bucket")
        west.server.kill()
        east.s3.put_object(Bucket="bucket", Key="newer", Body=noise("newer", 100_000))
        east.bixi("volume", "create", "bucket", "--size", "16m")
        east.write("bucket", b"".join(BLOCKS.values()))
        for content in (noise("newer", 100_000), block_of(50)):
            flip(*place_of(east.server.dirs[0], content))
        assert read(east.server, "bucket", HIT) is read(east.server, "bucket", "newer") is None
        with pytest.raises(NbdError):
            east.read("bucket", 51 * BLOCK)
        expected = {f"bucket/{HIT}": "west", "bucket/newer": None, "bucket": None}
        soon(east.server, "all is listed", lambda: {one["name"]: one["second_site"] for one in listed(east.server)} == expected)
        west.server.start()
        assert read(west.server, "bucket", HIT) == BODIES[HIT]


def test_bytes_that_come_back_end_the_finding(tmp_path):
    with running(tmp_path) as server:
        put_all(server)
        filled_volume(server)
        places = [spoil(server, BODIES[HIT]), spoil(server, block_of(50))]
        assert unreadable_keys(server) == [HIT] and bad_blocks(server, "disk") == [50]
        assert names(found(server)) == [f"bucket/{HIT}", "disk"]
        run(server, "reclaim")
        server.kill()
        server.start()
        assert names(found(server)) == [f"bucket/{HIT}", "disk"]
        assert server.stop() == 0
        for place in places:
            flip(*place)
        server.start()
        listed(server)
        assert unreadable_keys(server) == [] and bad_blocks(server, "disk") == []
        ends(server)


@pytest.mark.parametrize("is_raised", [False, True])
def test_new_disks_do_not_give_up_the_lost_bytes_of_a_volume(tmp_path, is_raised):
    """The volume keeps its one copy, and nothing is drained: the bytes must be found again."""
    with running(tmp_path) as server:
        put_all(server)
        filled_volume(server)
        spoil(server, BODIES[HIT])
        place = spoil(server, block_of(50))
        assert unreadable_keys(server) == [HIT] and bad_blocks(server, "disk") == [50]
        found(server)
        for folder in ("second", "third"):
            run(server, "disk", "add", tmp_path / folder)
        if is_raised:
            run(server, "cluster", "set-redundancy", "copies:3")
        stays("the block is lost", lambda: "disk" in names(damaged(server)), 15, 3)
        run(server, "disk", "list")
        assert server.stop() == 0
        flip(*place)
        server.start()
        listed(server)
        assert bad_blocks(server, "disk") == []


def test_the_redundancy_is_raised_around_lost_bytes(tmp_path):
    with running(tmp_path) as server:
        put_all(server)
        filled_volume(server)
        spoil(server, BODIES[HIT])
        spoil(server, block_of(50))
        assert unreadable_keys(server) == [HIT] and bad_blocks(server, "disk") == [50]
        found(server)
        for folder in (folders := [tmp_path / "second", tmp_path / "third"]):
            run(server, "disk", "add", folder)
        run(server, "cluster", "set-redundancy", "copies:3")

        def is_copied():
            """A volume keeps the redundancy of its creation."""
            return all(BODIES["key8"][2000:2032] in (folder / "data").read_bytes() for folder in folders)

        soon(server, "the sound bytes have three copies", is_copied, 60)
        assert unreadable_keys(server) == [HIT] and bad_blocks(server, "disk") == [50]
        assert names(found(server)) == [f"bucket/{HIT}", "disk"]
        server.client().delete_object(Bucket="bucket", Key=HIT)
        write_blocks(server, [50])
        ends(server)


@pytest.mark.parametrize("flags", [(), ("--encrypt",)], ids=["plain", "encrypted"])
def test_a_lost_record_of_a_volume_is_never_old_in_a_snapshot_or_a_clone(tmp_path, flags):
    with running(tmp_path) as server:
        filled_volume(server, *flags)
        with volume(server, "disk") as disk:

            def write():
                for number in range(30):
                    disk.write(number * BLOCK, block_of(number, 1))
                    disk.flush()

            data, at = middle_of_what_is_written(server, write)
            server.kill()
        overwrite(data, at, lambda block: bytes(BLOCK))
        overwrite(data, at - BLOCK, lambda block: bytes(BLOCK))
        server.start()
        expected = {number: block_of(number, int(number < 30)) for number in BLOCKS}
        failed = bad_blocks(server, "disk", expected)
        (entry,) = found(server)
        assert failed and failed == [number for number in blocks_in(entry) if number in BLOCKS]
        run(server, "volume", "snapshot", "disk@after")
        run(server, "volume", "clone", "disk@after", "clone")
        drain(server, tmp_path / "new")
        for name in ("disk", "disk@after", "clone"):
            assert bad_blocks(server, name, expected) == failed
        assert names(found(server)) == ["clone", "disk", "disk@after"]
        run(server, "volume", "delete", "clone", "--yes")
        run(server, "volume", "purge", "clone", "--yes")
        run(server, "volume", "delete", "disk@after", "--yes")
        run(server, "volume", "accept-loss", "disk", "--yes")
        ends(server)


def test_compressed_stripes_heal_by_themselves(tmp_path):
    bodies = {f"key{n}": b"".join(noise(f"{n} {m}", BLOCK) + bytes(BLOCK) for m in range(12)) for n in range(60)}
    with running(tmp_path, 6, "--redundancy", "ec:4+2") as server:
        put_all(server, bodies)
        run(server, "reclaim")
        assert server.stop() == 0
        needle, files = bodies[HIT][2000:2032], [folder / "data" for folder in server.dirs]
        for data in files:
            while (at := data.read_bytes().find(needle)) >= 0:
                overwrite(data, at, lambda block: noise("another sector", BLOCK))
        server.start()
        assert unreadable_keys(server, bodies) == []
        soon(server, "it is healed", lambda: any(needle in data.read_bytes() for data in files))
        ends(server)
