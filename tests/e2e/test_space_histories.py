"""The promises about space hold after histories of versions, uploads, files, volumes and snapshots, and on several machines."""

import concurrent.futures
import contextlib
import errno
import os
import random

import pytest

from harness import wait_for
from machines import FAILED, USAGE, FileSystem, Machine, joined
from mounts import Tree
from nbd import ENOSPC, NbdError
from pools import MIB, PARTS, compress_all, fill, free_bytes, payload, pool, put_if_room, space, used_bytes, wait_for_space
from sites import Site, contents

pytestmark = [pytest.mark.long, pytest.mark.timeout(600), pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a loop device")]


def figures(site) -> str:
    return ", ".join(f"{name} {count // MIB}" for name, count in space(site).items()) + f", room {free_bytes(site) // MIB} MiB"


def room(site, at_least_bytes: float = 1) -> int:
    wait_for_space(site, f"there is room for {at_least_bytes // MIB} MiB", lambda _: free_bytes(site) >= at_least_bytes)
    return free_bytes(site)


def wait_for_parts(site, **wanted_mib: float) -> None:
    def matches(parts: dict) -> bool:
        assert sum(parts[f"{name}_bytes"] for name in PARTS) == parts["total_bytes"], parts
        are_near = all(abs(parts[f"{name}_bytes"] / MIB - mib) <= 3 + mib / 10 for name, mib in wanted_mib.items())
        return are_near and abs(parts["used_bytes"] - used_bytes(site.server.dirs)) < 8 * MIB

    wait_for_space(site, f"df agrees, and the parts are {wanted_mib}", matches)


def assert_room_can_be_filled(site, bucket: str, at_least_bytes: float = 1) -> None:
    promised = room(site, at_least_bytes)
    for number in range(promised // MIB):
        assert put_if_room(site, bucket, f"new{number}", payload(number, MIB)), f"{number} of {promised // MIB} MiB fit: {figures(site)}"


def fill_volume(client) -> int:
    """Writes until it is refused. Returns the MiB that were taken."""
    for number in range(client.size // MIB):
        try:
            client.write(number * MIB, payload(number, MIB))
        except NbdError as error:
            assert error.number == ENOSPC, error
            return number
    raise AssertionError("the volume is smaller than the pool")


def fill_directory(root, len_bytes: int) -> list:
    """Writes files until one is refused. Returns the others."""
    paths = []
    while True:
        path = root / str(len(paths))
        try:
            with open(path, "wb") as file:
                file.write(payload(path.name, len_bytes))
                file.flush()
                os.fsync(file.fileno())
        except OSError as error:
            assert error.errno == errno.ENOSPC, error
            path.unlink(missing_ok=True)
            return paths
        paths.append(path)


def test_full_pool_recovers_from_old_versions_and_aborted_uploads(tmp_path):
    with pool(tmp_path, [600]) as site:
        bucket = site.new_bucket()
        site.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        upload = {"Bucket": bucket, "Key": "upload"}
        upload["UploadId"] = site.s3.create_multipart_upload(**upload)["UploadId"]
        versions = []
        for number in range(1, 25):
            site.s3.upload_part(**upload, PartNumber=number, Body=payload(number, 5 * MIB))
            versions.append(site.s3.put_object(Bucket=bucket, Key="key", Body=payload(number, 5 * MIB))["VersionId"])
        fill(site, bucket, "rest")
        site.s3.delete_object(Bucket=bucket, Key="key")
        site.s3.abort_multipart_upload(**upload)
        for version in versions[1::2]:
            site.s3.delete_object(Bucket=bucket, Key="key", VersionId=version)
        assert_room_can_be_filled(site, bucket, 90 * MIB)
        for number, version in list(enumerate(versions, 1))[::2]:
            assert site.s3.get_object(Bucket=bucket, Key="key", VersionId=version)["Body"].read() == payload(number, 5 * MIB)


def test_pool_that_a_mount_has_filled_recovers_when_files_are_truncated(tmp_path):
    with pool(tmp_path, [500, 500, 500], "ec:2+1") as site, Tree(site.server) as tree:
        bucket, promised = site.new_bucket(), room(site)
        paths = fill_directory(tree.mount().path, 4 * MIB)
        assert (len(paths) + 1) * 4 * MIB >= promised, figures(site)
        for path in paths:
            os.truncate(path, MIB + 1)
        wait_for_parts(site, live=len(paths))
        assert_room_can_be_filled(site, bucket, len(paths) * 2 * MIB)
        assert contents(site.s3, tree.name) == {path.name: payload(path.name, 4 * MIB)[: MIB + 1] for path in paths}


@pytest.mark.parametrize(("disks_mib", "redundancy"), [([700], ""), ([400] * 4, "ec:2+1")], ids=str)
def test_pool_that_a_volume_has_filled_recovers_by_scattered_trims(tmp_path, disks_mib, redundancy):
    with pool(tmp_path, disks_mib, redundancy) as site:
        bucket, promised = site.new_bucket(), room(site)
        site.bixi("volume", "create", "large", "--size", "2G")
        with site.attached("large") as client:
            written_mib = fill_volume(client)
            assert written_mib >= promised // MIB, figures(site)
            for number in range(written_mib):
                client.trim(number * MIB, MIB * 3 // 4)
            assert_room_can_be_filled(site, bucket, written_mib * MIB / 3)
            for number in range(written_mib):
                assert client.read(number * MIB, MIB) == bytes(MIB * 3 // 4) + payload(number, MIB)[MIB * 3 // 4 :], number


def test_full_pool_recovers_when_the_snapshot_of_a_detached_volume_is_deleted(tmp_path):
    with pool(tmp_path, [700]) as site:
        bucket = site.new_bucket()
        site.bixi("volume", "create", "disk", "--size", "240M")
        with site.attached("disk") as client:
            for number in range(240):
                client.write(number * MIB, payload(number, MIB))
            site.bixi("volume", "snapshot", "disk@before")
            for number in range(240):
                client.trim(number * MIB, MIB * 3 // 4)
        keys = fill(site, bucket, "rest")
        wait_for_parts(site, live=60 + len(keys), dead=0)
        # What the volume has compacted out of the snapshot's chunks is held there by the snapshot alone.
        assert 180 * MIB <= space(site)["snapshot_bytes"] <= 245 * MIB, figures(site)
        site.bixi("volume", "delete", "disk@before", "--yes")
        site.bixi("reclaim")
        assert_room_can_be_filled(site, bucket, 60 * MIB)
        site.assert_sound()


@pytest.mark.parametrize("kind", ["flat", "tree"])
def test_shared_bytes_are_counted_once_on_their_way_through_snapshot_and_trash(tmp_path, kind):
    with pool(tmp_path, [500, 500], "copies:2") as site:
        bucket = site.new_bucket(kind, **{str(number): payload(number, MIB) for number in range(80)})
        site.bixi("bucket", "snapshot", f"{bucket}@all")
        for number in range(0, 80, 2):
            site.s3.delete_object(Bucket=bucket, Key=str(number))
        site.bixi("reclaim")
        wait_for_parts(site, live=40, redundancy=40, snapshot=80, trash=0, dead=0)
        site.bixi("bucket", "clone", f"{bucket}@all", "clone")
        site.bixi("bucket", "delete", f"{bucket}@all")
        wait_for_parts(site, live=80, redundancy=80, snapshot=0, trash=0, dead=0)
        site.bixi("bucket", "delete", "clone", "--with-objects", "--yes")
        wait_for_parts(site, live=40, redundancy=40, snapshot=0, trash=80, dead=0)
        site.bixi("bucket", "purge", "clone", "--yes")
        wait_for_parts(site, live=40, trash=0)
        site.bixi("reclaim")
        wait_for_parts(site, live=40, redundancy=40, snapshot=0, trash=0, dead=0, open=0)


def test_room_of_unequal_machines_is_filled_through_all_of_them_at_once(tmp_path):
    with contextlib.ExitStack() as stack:
        machines = []
        for name, disks_mib in {"a": [400, 600], "b": [400], "c": [500]}.items():
            disks = [stack.enter_context(FileSystem(tmp_path / f"{name}{mib}", mib)) for mib in disks_mib]
            machines.append(Machine(tmp_path, name, [disk.path / "data" for disk in disks]))
        stack.enter_context(joined(machines, "copies:2"))
        for machine in machines:
            machine.key_file = machines[0].credentials_path
        sites = [Site(machine, machine.name, machine.nbd) for machine in machines]
        bucket = sites[0].new_bucket()
        promised = room(sites[0])
        with concurrent.futures.ThreadPoolExecutor(len(sites)) as threads:
            keys = list(threads.map(lambda site: fill(site, bucket, site.site_name), sites))
        assert sum(map(len, keys)) >= promised // MIB, figures(sites[0])
        for key in keys[1][::2] + keys[2][::2]:
            sites[0].s3.delete_object(Bucket=bucket, Key=key)
        sites[1].bixi("reclaim")
        assert_room_can_be_filled(sites[2], bucket)


@pytest.mark.parametrize("setting", ["on", "off"])
def test_full_pool_recovers_when_random_data_between_compressed_data_is_deleted(tmp_path, setting):
    def body_of(number: int) -> bytes:
        return payload(number, MIB) if number % 4 == 0 else bytes([number % 255 + 1]) * MIB

    with pool(tmp_path, [500]) as site:
        bucket = site.new_bucket()
        for number in range(720):
            site.s3.put_object(Bucket=bucket, Key=str(number), Body=body_of(number))
            if number % 120 == 119:
                site.bixi("reclaim")
        site.bixi("cluster", "set-compression", setting)
        fill(site, bucket, "rest")
        # Without compression, what is kept must fit as it was written.
        kept = [number for number in range(720) if (number % 4 if setting == "on" else number % 16 == 1)]
        for number in sorted(set(range(720)) - set(kept)):
            site.s3.delete_object(Bucket=bucket, Key=str(number))
        if setting == "on":
            # Three quarters of the written bytes are live, so the chunks are compacted by themselves only while the disk is 90 % full.
            site.bixi("reclaim")
        assert_room_can_be_filled(site, bucket, 60 * MIB)
        for number in kept:
            assert site.s3.get_object(Bucket=bucket, Key=str(number))["Body"].read() == body_of(number), number


def test_patched_file_and_volume_keep_their_bytes_while_two_reclaims_compress_them(tmp_path):
    with pool(tmp_path, [500] * 3, "ec:2+1") as site, Tree(site.server) as tree, concurrent.futures.ThreadPoolExecutor(2) as threads:
        model, draw = bytearray(payload("first", 16 * MIB, compressible=True)), random.Random(1)
        volume, path, other = site.new_volume(), tree.mount().path / "file", tree.mount().path / "file"
        path.write_bytes(model)
        site.write(volume, bytes(model))
        compress_all(site, 16 * MIB)
        for _ in range(4):
            with site.attached(volume) as client, open(path, "r+b") as file:
                for _ in range(40):
                    patch = payload(draw.random(), draw.choice([1, 4097, 65535, 700_001]), compressible=draw.random() < 0.8)
                    start = draw.randrange(len(model) - len(patch))
                    model[start : start + len(patch)] = patch
                    os.pwrite(file.fileno(), patch, start)
                    client.write(start, patch)
            reclaims = [threads.submit(site.bixi, "reclaim") for _ in range(2)]

            def reads_until_done(reclaims=reclaims) -> bool:
                is_done = all(reclaim.done() for reclaim in reclaims)
                assert other.read_bytes() == contents(site.s3, tree.name)["file"] == site.read(volume, len(model)) == model
                return is_done

            wait_for("both reclaims have ended", reads_until_done, pause=0.2)
            for reclaim in reclaims:
                reclaim.result()
        site.assert_sound()


def test_reclaim_says_what_is_true_while_another_program_has_taken_the_last_byte(tmp_path):
    with pool(tmp_path, [600]) as site:
        bucket = site.new_bucket(**{str(number): payload(number, MIB) for number in range(240)})
        site.bixi("reclaim")
        (foreign := site.server.dirs[0].parent / "foreign").mkdir()
        paths = fill_directory(foreign, MIB)
        for number in range(0, 240, 4):
            site.s3.delete_object(Bucket=bucket, Key=str(number))
        wait_for_parts(site, live=180, other=len(paths))
        done = site.command("reclaim")
        assert done.returncode in (0, 7), done
        if done.returncode == 0:
            wait_for_parts(site, dead=0)
        else:
            assert space(site)["dead_bytes"] > MIB, done
        for path in paths:
            path.unlink()
        wait_for_parts(site, other=0)
        site.bixi("reclaim")
        wait_for_parts(site, live=180, dead=0)
        assert_room_can_be_filled(site, bucket, 150 * MIB)


def test_bad_input_and_dry_runs_change_nothing(tmp_path):
    with pool(tmp_path, [400]) as site:
        before = site.server.status()["compression"]
        ages = ["", "-1s", "soon", "1 fortnight", "NaNs", "１h", "99999999999999999999d", "18446744073709551615d"]
        settings = [(), ("zstd",), ("on", "off"), ("off", "--after"), *(("off", f"--after={age}") for age in ages)]
        for argv in [("reclaim", "bucket"), ("reclaim", "--dry-run=maybe"), *(("cluster", "set-compression", *one) for one in settings)]:
            message = site.refused(USAGE, *argv)
            assert message.strip() and "panicked" not in message
        assert "would be set" in site.command("cluster", "set-compression", "off", "--dry-run").stdout
        assert site.server.status()["compression"] == before
        assert site.bixi("reclaim")["freed_bytes"] == 0
        for age in ("366d", f"{2**32 + 1}s", f"{2**64 // 1000 + 1}s", f"{2**64 - 1}s"):
            done = site.command("cluster", "set-compression", "off", "--after", age)
            assert done.returncode in (FAILED, USAGE) and ("at most 365 days" in done.stderr or "not a period" in done.stderr), done
            assert site.server.status()["compression"] == before
