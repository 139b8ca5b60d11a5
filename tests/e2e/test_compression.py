"""Aged chunks of objects, files and volumes are compressed, and everything that reads them still finds their bytes."""

import os
import pathlib
import random
import subprocess

import pytest

from harness import LEVEL_23, previous_program, stays, wait_for
from mounts import Tree
from pools import MIB, compress_all, fill, payload, pool, settled_bytes, space, used_bytes, wait_for_space
from remotes import Store, running_source
from sites import contents, two_sites

TEXT = payload("text", 12 * MIB + 1234, compressible=True)
BLOCKS = payload("blocks", 16 * MIB, compressible=True)
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a loop device")


@pytest.fixture
def site(tmp_path):
    with running_source(tmp_path / "home") as source:
        yield source


def write_all(site) -> tuple:
    """A bucket, a tree and a volume, all compressed."""
    names = site.new_bucket(text=TEXT), site.new_bucket("tree", text=TEXT), site.new_volume()
    site.write(names[2], BLOCKS)
    compress_all(site, (2 * len(TEXT) + len(BLOCKS)) * 0.6)
    return names


def assert_all(site, bucket: str, tree: str, volume: str) -> None:
    assert contents(site.s3, bucket) == contents(site.s3, tree) == {"text": TEXT}
    assert site.read(volume, len(BLOCKS)) == BLOCKS


def restart(site) -> None:
    """Empties the caches."""
    site.server.kill()
    site.server.start()


def test_any_range_of_objects_files_and_volumes_is_read_from_frames(site):
    bucket, tree, volume = write_all(site)
    assert_all(site, bucket, tree, volume)
    restart(site)
    draw = random.Random(1)
    with site.attached(volume) as client:
        for _ in range(40):
            start, len_bytes = draw.randrange(len(TEXT)), draw.choice([1, 4096, 65537, 1_500_000])
            wanted = f"bytes={start}-{start + len_bytes - 1}"
            for name in (bucket, tree):
                assert site.s3.get_object(Bucket=name, Key="text", Range=wanted)["Body"].read() == TEXT[start : start + len_bytes]
            assert client.read(start, len_bytes) == BLOCKS[start : start + len_bytes]
    site.assert_sound()


@pytest.mark.long
def test_chunk_is_compressed_by_itself_once_it_has_aged_unless_that_is_off(site):
    assert site.server.status()["compression"] == {"on": True, "after_seconds": 3600, "older_programs": []}
    site.bixi("cluster", "set-compression", "off", "--after", "1s")
    bucket = site.new_bucket(text=TEXT)
    site.bixi("reclaim")
    stays("nothing is compressed", lambda: space(site)["saved_bytes"] == 0, 3)
    site.bixi("cluster", "set-compression", "on")
    wait_for_space(site, "it is compressed", lambda parts: parts["saved_bytes"] > len(TEXT) / 2 and parts["waiting_bytes"] == 0)
    site.bixi("cluster", "set-compression", "off")
    restart(site)
    assert contents(site.s3, bucket) == {"text": TEXT}


@pytest.mark.long
def test_random_encrypted_and_excepted_data_stay_as_they_are(site):
    bucket = site.new_bucket(random=payload("random", 16 * MIB))
    site.s3.put_object(Bucket=bucket, Key="secret", Body=TEXT, ServerSideEncryption="AES256")
    for flag in ("--no-compression", "--encrypt"):
        site.write(site.new_volume(flag), BLOCKS)
    site.bixi("reclaim")
    parts = wait_for_space(site, "all is tried", lambda parts: parts["live_bytes"] > 60 * MIB and parts["waiting_bytes"] == 0)
    assert parts["saved_bytes"] == 0


@pytest.mark.long
@needs_root
def test_random_data_is_only_sampled_and_never_rewritten(tmp_path):
    def device_bytes() -> tuple:
        """Read and written, by the kernel's count."""
        devices = [os.stat(directory).st_dev for directory in site.server.dirs]
        counts = [pathlib.Path(f"/sys/dev/block/{os.major(one)}:{os.minor(one)}/stat").read_text().split() for one in devices]
        return tuple(512 * sum(int(fields[column]) for fields in counts) for column in (2, 6))

    with pool(tmp_path, [512] * 6, "ec:4+2") as site:
        site.bixi("cluster", "set-compression", "off")
        bucket, stored_bytes = site.new_bucket(), 512 * MIB
        for number in range(64):
            site.s3.put_object(Bucket=bucket, Key=str(number), Body=payload(number, stored_bytes // 64))
        site.bixi("reclaim")
        settled_bytes(site.server.dirs)
        before = device_bytes()
        site.bixi("cluster", "set-compression", "on")
        site.bixi("reclaim")
        wait_for_space(site, "all is tried", lambda parts: parts["waiting_bytes"] == 0)
        read, written = (now - then for now, then in zip(device_bytes(), before, strict=True))
        # The metadata's log and the probes of the disks write a little. One chunk would take 192 MiB.
        assert stored_bytes * 0.005 < read <= stored_bytes * 0.02 and written < 16 * MIB, (read, written)


@pytest.mark.long
def test_clones_and_snapshots_of_compressed_data_outlive_their_origins(site):
    bucket, tree, volume = write_all(site)
    site.bixi("fs", "snapshots", tree, "--take", "before")
    for kind, name in (("bucket", bucket), ("volume", volume)):
        site.bixi(kind, "snapshot", f"{name}@before")
        site.bixi(kind, "clone", f"{name}@before", f"{name}-clone")
    for name in (bucket, tree):
        site.s3.delete_object(Bucket=name, Key="text")
    site.write(volume, bytes(len(BLOCKS)))
    site.write(f"{volume}-clone", b"new", 5000)
    site.bixi("reclaim")
    restart(site)
    assert contents(site.s3, f"{bucket}-clone") == {"text": TEXT}
    assert site.s3.get_object(Bucket=tree, Key=".snap/before/text")["Body"].read() == TEXT
    assert site.read(f"{volume}@before", len(BLOCKS)) == BLOCKS
    assert site.read(f"{volume}-clone", len(BLOCKS)) == BLOCKS[:5000] + b"new" + BLOCKS[5003:]
    site.assert_sound()


@pytest.mark.long
def test_backup_of_compressed_data_is_restored(site, tmp_path):
    names = write_all(site)
    restart(site)
    with running_source(tmp_path / "far") as far:
        site.plan(Store(far.server.access, tmp_path))
        site.back_up()
        assert_all(site, *map(site.restored, names))


@pytest.mark.long
def test_compressed_object_moves_to_a_remote_and_is_compressed_again_after_its_return(site, tmp_path):
    bucket = site.new_bucket()
    site.s3.put_object(Bucket=bucket, Key="text", Body=TEXT, StorageClass="STANDARD_IA")
    compress_all(site, len(TEXT) * 0.6)
    restart(site)
    with running_source(tmp_path / "far") as far:
        store = Store(far.server.access, tmp_path)
        site.bixi("remote", "add", "cold", store.url, *store.with_secret)
        site.bixi("class", "set", "STANDARD_IA", "--remote", "cold")
        wait_for_space(site, "its frames are given back", lambda parts: parts["live_bytes"] == parts["saved_bytes"] == 0)
        restart(site)
        assert contents(site.s3, bucket) == {"text": TEXT}
        site.bixi("class", "set", "STANDARD_IA", "--local")
        wait_for("it is back", lambda: site.command("remote", "remove", "cold").returncode == 0, pause=0.5)
    compress_all(site, len(TEXT) * 0.6)
    restart(site)
    assert contents(site.s3, bucket) == {"text": TEXT}


@pytest.mark.long
def test_standby_gets_logical_bytes_and_compresses_by_its_own_setting(tmp_path):
    with two_sites(tmp_path) as (east, west):
        west.bixi("cluster", "set-compression", "off")
        bucket, tree, volume = write_all(east)
        restart(east)
        west.follow(east)
        west.catch_up(bucket, tree, volume)
        west.bixi("reclaim")
        assert space(west)["saved_bytes"] == 0
        west.bixi("cluster", "set-compression", "on", "--after", "1s")
        compress_all(west, (2 * len(TEXT) + len(BLOCKS)) * 0.6)
        west.bixi("site", "switchover", bucket, tree, volume)
        assert_all(west, bucket, tree, volume)


@pytest.mark.long
@needs_root
@pytest.mark.parametrize(("redundancy", "disks", "missing"), [("ec:4+2", 6, 2), ("copies:3", 4, 1)])
def test_compressed_data_is_read_degraded_then_repaired_and_transcoded(tmp_path, redundancy, disks, missing):
    with pool(tmp_path, [512] * (disks + missing), redundancy) as site:
        names = write_all(site)
        site.server.kill()
        gone = [str(site.server.dirs.pop()) for _ in range(missing)]
        site.server.start()
        assert_all(site, *names)
        for row in site.server.status()["disks"]:
            if row["path"] in gone:
                site.bixi("disk", "remove", row["disk"], "--lost", "--yes")
        wait_for("every chunk is whole", lambda: site.server.status()["chunks"]["degraded"] == 0, pause=0.5)
        site.bixi("cluster", "set-redundancy", "ec:2+1", "--yes")
        site.bixi("reclaim")
        restart(site)
        assert_all(site, *names)
        site.assert_sound()


@pytest.mark.long
@needs_root
def test_text_takes_less_of_the_disks_than_its_size(tmp_path):
    with pool(tmp_path, [768] * 6, "ec:4+2") as site:
        empty_bytes, bucket = settled_bytes(site.server.dirs), site.new_bucket()
        for number in range(100):
            site.s3.put_object(Bucket=bucket, Key=str(number), Body=payload(number, 8 * MIB, compressible=True))
        site.bixi("reclaim")
        wait_for_space(site, "df shows it", lambda _: used_bytes(site.server.dirs) - empty_bytes < 0.7 * 800 * MIB)


@pytest.mark.long
@needs_root
@pytest.mark.parametrize("kind", ["objects", "volume"])
def test_full_pool_gets_room_from_compressed_data_although_compaction_expands_it(tmp_path, kind):
    count = 600
    with pool(tmp_path, [768]) as site:
        bucket = site.new_bucket()
        site.bixi("volume", "create", "text", "--size", count * MIB)
        with site.attached("text") as client:
            for place in range(count):
                if kind == "volume":
                    client.write(place * MIB, payload(place, MIB, compressible=True))
                else:
                    site.s3.put_object(Bucket=bucket, Key=str(place), Body=payload(place, MIB, compressible=True))
        compress_all(site, count * MIB // 2)
        stored_bytes = space(site)["live_bytes"]
        fill(site, bucket, "noise")
        site.bixi("reclaim")
        free_before = space(site)["free_bytes"]
        kept = range(0, count, 3)
        with site.attached("text") as client:
            for place in sorted(set(range(count)) - set(kept)):
                if kind == "volume":
                    client.trim(place * MIB, MIB)
                else:
                    site.s3.delete_object(Bucket=bucket, Key=str(place))
        wait_for_space(site, "half of what was deleted is free", lambda parts: parts["free_bytes"] > free_before + stored_bytes / 3)
        with site.attached("text") as client:
            for place in kept:
                read = client.read(place * MIB, MIB) if kind == "volume" else site.s3.get_object(Bucket=bucket, Key=str(place))["Body"].read()
                assert read == payload(place, MIB, compressible=True), place


@pytest.mark.long
def test_released_mount_holds_compression_back_and_is_then_refused(site):
    released = previous_program(LEVEL_23)
    site.bixi("cluster", "set-compression", "off", "--after", "1s")
    with Tree(site.server) as tree:
        mount = tree.mount(binary=released)
        site.s3.put_object(Bucket=tree.name, Key="text", Body=TEXT)
        wait_for("status names it", lambda: site.server.status()["compression"]["older_programs"], pause=0.3)
        warnings = site.command("cluster", "set-compression", "on").stderr
        assert "will be refused" in warnings and "nothing is compressed until" in warnings, warnings
        site.bixi("reclaim")
        assert space(site)["saved_bytes"] == 0
        wait_for("status says why", lambda: "compress" in site.command("status").stdout, pause=0.5)
        assert (mount.path / "text").read_bytes() == TEXT
        mount.unmount()
        wait_for_space(site, "it is compressed", lambda parts: parts["saved_bytes"] > len(TEXT) / 2)
        argv = [released, "mount", tree.name, mount.path]
        refused = subprocess.run(argv, env=tree.environment(), capture_output=True, text=True, timeout=60, check=False)
        assert refused.returncode and "upgrade bixi on this machine" in refused.stderr, refused
        site.bixi("cluster", "set-compression", "off")
        with pytest.raises(OSError, match="Input/output error"):
            (tree.mount(binary=released).path / "text").read_bytes()
        assert (tree.mount().path / "text").read_bytes() == TEXT
