"""Deleted space returns, what `status` calls free can be filled, and every raw byte is accounted for."""

import concurrent.futures
import os
import random

import pytest

from harness import wait_for
from identities import new_account
from pools import MIB, PARTS, fill, free_bytes, payload, pool, space, used_bytes, wait_for_space
from tenants import Caller

DENIED = 5

pytestmark = [pytest.mark.long, pytest.mark.timeout(900), pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a loop device")]


def assert_objects(site, bucket: str, keys: list, len_bytes: int = MIB) -> None:
    for key in keys:
        assert site.s3.get_object(Bucket=bucket, Key=key)["Body"].read() == payload(key, len_bytes), key


@pytest.mark.parametrize("deleted_of_three", [1, 2])
def test_full_pool_takes_new_data_for_half_of_what_is_deleted(tmp_path, deleted_of_three):
    with pool(tmp_path, [1024]) as site:
        bucket = site.new_bucket()
        keys = fill(site, bucket, "old")
        kept = [key for place, key in enumerate(keys) if place % 3 >= deleted_of_three]
        for key in sorted(set(keys) - set(kept)):
            site.s3.delete_object(Bucket=bucket, Key=key)
        wait_for("there is room again", lambda: free_bytes(site), pause=0.5)
        new = fill(site, bucket, "new")
        assert len(new) >= (len(keys) - len(kept)) / 2, (len(keys), len(new), space(site))
        assert_objects(site, bucket, kept + new)


@pytest.mark.parametrize(
    ("disks_mib", "redundancy", "len_bytes"),
    [
        ([1024], "", MIB),
        ([512, 512, 512], "copies:3", 64 << 10),
        ([400, 500, 600, 1200], "copies:2", MIB),
        ([400, 400, 400, 400, 500, 700, 1000], "ec:4+2", MIB),
        ([400] * 6, "ec:4+2", 100 << 10),
    ],
    ids=str,
)
def test_what_status_calls_free_can_be_filled(tmp_path, disks_mib, redundancy, len_bytes):
    with pool(tmp_path, disks_mib, redundancy) as site:
        bucket = site.new_bucket()
        for history in ("new", "after deletes"):
            site.bixi("reclaim")
            promised = max(wait_for("there is room", lambda: free_bytes(site), pause=0.5), free_bytes(site))
            keys = fill(site, bucket, history, len_bytes)
            print(f"{history}: {promised} bytes were promised, and {len(keys) * len_bytes} fitted")
            assert promised <= len(keys) * len_bytes, (history, space(site))
            assert promised >= len(keys) * len_bytes * 0.6, "the promise is far too low"
            for key in random.Random(1).sample(keys, len(keys) * 3 // 4):
                site.s3.delete_object(Bucket=bucket, Key=key)


def test_parts_add_up_to_df_and_each_holds_what_its_name_says(tmp_path):
    def is_about(found: int, mib: int) -> bool:
        return 0.9 * mib * MIB <= found <= 1.15 * mib * MIB

    with pool(tmp_path, [1024] * 3, "copies:3") as site:
        current, trashed = site.new_bucket(), site.new_bucket()
        for bucket, count in ((current, 120), (trashed, 20)):
            for number in range(count):
                site.s3.put_object(Bucket=bucket, Key=str(number), Body=payload(number, MIB))
        volume = site.new_volume()
        site.write(volume, payload("before", 16 * MIB))
        site.bixi("volume", "snapshot", f"{volume}@before")
        site.write(volume, payload("after", 16 * MIB))
        site.bixi("bucket", "delete", trashed, "--with-objects", "--yes")
        site.bixi("reclaim")
        for number in range(0, 120, 4):
            site.s3.delete_object(Bucket=current, Key=str(number))
        (site.server.dirs[0].parent / "foreign").write_bytes(payload("foreign", 20 * MIB))
        os.sync()
        wanted = {"live": 106, "redundancy": 212, "dead": 90, "snapshot": 48, "trash": 60, "other": 20, "reclaimable": 90}
        parts = wait_for_space(site, f"{wanted}", lambda parts: all(is_about(parts[f"{name}_bytes"], mib) for name, mib in wanted.items()))
        assert sum(parts[f"{name}_bytes"] for name in PARTS) == parts["total_bytes"]
        assert parts["total_bytes"] == sum(found.f_blocks * found.f_frsize for found in map(os.statvfs, site.server.dirs))
        wait_for_space(site, "the used bytes are those of df", lambda parts: abs(parts["used_bytes"] - used_bytes(site.server.dirs)) < 4 * MIB)
        assert site.server.metrics()["bixi_cluster_raw_bytes"] == parts["total_bytes"]
        table = site.command("usage").stdout
        assert all(name in table for name in PARTS) and "`bixi reclaim` frees" in table, table

        assert "would be freed" in site.command("reclaim", "--dry-run").stdout
        assert is_about(site.bixi("reclaim")["freed_bytes"], 90)
        wait_for_space(site, "the dead bytes are free", lambda after: after["free_bytes"] > parts["free_bytes"] + 80 * MIB)
        assert_objects(site, current, [str(number) for number in range(120) if number % 4])


def test_tenant_sees_no_stored_size_and_cannot_reclaim(tmp_path):
    with pool(tmp_path, [512]) as site:
        tenant = Caller(site.server, new_account(site.server))
        tenant.principal.s3.create_bucket(Bucket="theirs")
        tenant.principal.s3.put_object(Bucket="theirs", Key="text", Body=payload("text", 8 * MIB, compressible=True))
        site.bixi("reclaim")
        wait_for_space(site, "it is compressed", lambda parts: parts["saved_bytes"] > 4 * MIB)
        for route in ("GET /v1/status", "GET /v1/overview", "GET /v1/usage"):
            answer = tenant.send(route).body.decode()
            assert "saved" not in answer and "full.space." not in answer, answer
        assert [row["bytes"] for row in tenant.bixi("usage")["buckets"]] == [8 * MIB]
        for argv in (("reclaim",), ("cluster", "set-compression", "off")):
            assert "root" in tenant.refused(DENIED, *argv)


def test_small_objects_in_the_metadata_give_their_room_back(tmp_path):
    with pool(tmp_path, [2048]) as site:
        bucket, keys = site.new_bucket(), [str(number) for number in range(40_000)]
        with concurrent.futures.ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda key: site.s3.put_object(Bucket=bucket, Key=key, Body=payload(key, 8000)), keys))
        full = wait_for_space(site, "they are in the metadata", lambda parts: parts["metadata_bytes"] > 8000 * len(keys))
        for start in range(0, len(keys), 1000):
            site.s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys[start : start + 1000]]})
        site.bixi("reclaim")
        goal = full["metadata_bytes"] - 8000 * len(keys) * 0.8
        wait_for_space(site, "their room is back", lambda parts: parts["metadata_bytes"] < goal)
