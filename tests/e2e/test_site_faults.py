"""A pair of sites beside damage, full disks, lost nodes and an upgrade."""

import os
import time

import pytest

import harness
from buckets import Bucket
from machines import FileSystem, Machine, joined
from mounts import tree_of_old_store
from sites import Site, contents, start_site, two_sites

MIB = 1 << 20
FAILED, CONFLICT = 1, 4
BODY = harness.noise("body", MIB)


def test_verify_finds_what_has_rotted_at_the_standby_and_repair_fetches_it_anew(tmp_path):
    with two_sites(tmp_path) as (east, west):
        bodies = [harness.noise(kind, MIB) for kind in ("flat", "tree", "volume")]
        names = east.new_bucket(key=bodies[0], other=BODY), east.new_bucket("tree", key=bodies[1]), east.new_volume()
        east.write(names[2], bodies[2])
        west.follow(east)
        west.catch_up("accounts", *names)
        # A new owner begins another chunk. A volume whose last chunk is lost cannot be attached, and so not be repaired.
        west.server.kill()
        west.server.start()
        east.write(names[2], BODY, 8 * MIB)
        west.catch_up(*names)
        west.bixi("site", "verify")
        west.flip_bits(*(body[500_000:500_032] for body in bodies))
        done = west.command("site", "verify")
        assert (done.returncode, done.stdout.count("differs")) == (FAILED, 3), done
        harness.wait_for("a finding at both", lambda: all("site_differs" in site.findings() for site in (east, west)))
        west.bixi("site", "verify", "--repair")
        assert [contents(west.s3, name)["key"] for name in names[:2]] + [west.read_copy(names[2], MIB)] == bodies


@pytest.mark.long
def test_an_idle_pair_reads_no_more_rows_for_holding_more_objects(tmp_path):
    def rows_read_in(seconds: float) -> float:
        before = [site.server.metrics()["bixi_meta_rows_read_total"] for site in (east, west)]
        time.sleep(seconds)
        return sum(site.server.metrics()["bixi_meta_rows_read_total"] for site in (east, west)) - sum(before)

    with two_sites(tmp_path) as (east, west):
        count = 5000
        east.bixi("bench", "s3", "--op", "list", "--objects", count, "--size", "1", "--secs", "1", "--keep")
        west.follow(east, "--max-lag", "1m")
        west.catch_up(*east.datasets())
        harness.wait_for("less than the table in many intervals", lambda: rows_read_in(2) < count, pause=0)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_memory_does_not_follow_the_size_of_a_diff(tmp_path):
    def peaks_with_diff_of(mib: int) -> list:
        """One object, one file and one volume get so many MiB each while the standby is away."""
        west.server.stop()
        for name in (bucket, tree):
            upload = {"Bucket": name, "Key": str(mib)}
            upload["UploadId"] = east.s3.create_multipart_upload(**upload)["UploadId"]
            etags = [east.s3.upload_part(**upload, PartNumber=1 + index, Body=part)["ETag"] for index in range(mib // 32)]
            parts = [{"PartNumber": 1 + index, "ETag": etag} for index, etag in enumerate(etags)]
            east.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        with east.attached(volume) as client:
            for start in range(0, mib * MIB, len(part)):
                client.write(start, part)
        east.server.stop()
        for site in (east, west):
            site.server.start()
        west.catch_up(bucket, tree, volume)
        assert [west.s3.head_object(Bucket=name, Key=str(mib))["ContentLength"] for name in (bucket, tree)] == [mib * MIB] * 2
        return [site.server.peak_resident_mib() for site in (east, west)]

    with two_sites(tmp_path) as (east, west):
        bucket, tree, volume, part = east.new_bucket(), east.new_bucket("tree"), "large", BODY * 32
        east.bixi("volume", "create", volume, "--size", "2G")
        west.follow(east)
        west.catch_up(bucket, tree, volume)
        small, large = peaks_with_diff_of(256), peaks_with_diff_of(1280)
        print(f"peak MiB of primary and standby: {small}, and with 3 GiB more {large}")
        assert all(more - less < 256 for less, more in zip(small, large, strict=True)), (small, large)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_thousands_of_buckets_are_copied_drilled_and_switched_over(tmp_path):
    with two_sites(tmp_path) as (east, west):
        count = 2500
        for number in range(count):
            assert east.principal.raw.send("PUT", f"/bucket{number}").status == 200
        west.follow(east)
        harness.wait_for("all are copied", lambda: sum(row["lag_ms"] is not None for row in west.datasets().values()) > count, patience=900, pause=2)
        east.s3.put_object(Bucket="bucket7", Key="key", Body=BODY)
        west.bixi("site", "drill", "start")
        west.bixi("site", "drill", "stop")
        west.bixi("site", "switchover")
        assert contents(west.s3, "bucket7") == {"key": BODY}
        assert {row["role"] for row in west.datasets().values()} == {"primary"}


@pytest.mark.long
def test_the_primarys_deletion_of_a_key_leaves_the_standbys_own_locked_bucket_readable(tmp_path):
    with two_sites(tmp_path) as (east, west):
        west.follow(east, "--history", "1s")
        east.bixi("kms", "create", "shared")
        west.catch_up("accounts")
        own = Bucket(west.s3, ObjectLockEnabledForBucket=True)
        own.put("key", BODY, ServerSideEncryption="aws:kms", SSEKMSKeyId="shared")
        east.bixi("kms", "delete", "shared", "--yes")
        west.catch_up("accounts")
        harness.stays("it is readable", lambda: own.read("key") == BODY, 4)


@pytest.mark.long
def test_sites_wait_for_the_finalized_upgrade(tmp_path):
    with tree_of_old_store(tmp_path, 12) as tree:
        for argv in [("site", "token"), ("site", "status"), ("volume", "group", "create", "group", "disk")]:
            done = tree.server.command(*argv, text=True)
            assert (done.returncode, "bixi cluster finalize" in done.stderr) == (CONFLICT, True), done


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="loop devices need root")
def test_a_full_standby_says_so_keeps_what_it_has_and_does_not_hold_the_primary_up(tmp_path):
    with FileSystem(tmp_path / "small", 400) as small, two_sites(tmp_path, dirs=[small.path / "disk"]) as (east, west):
        bucket = east.new_bucket(old=BODY)
        west.follow(east, "--max-lag", "3s")
        west.catch_up(bucket)
        for number in range(8):
            east.s3.put_object(Bucket=bucket, Key=str(number), Body=harness.noise(str(number), 50 * MIB))
        harness.wait_for("the cause is named", lambda: "nearly full" in (west.datasets()[bucket]["problem"] or ""), pause=0.5)
        harness.wait_for("a finding at the primary", lambda: bucket in east.findings().get("site_behind", ""))
        assert west.s3.get_object(Bucket=bucket, Key="old")["Body"].read() == BODY


@pytest.mark.long
@pytest.mark.parametrize("role", ["primary", "standby"])
def test_a_site_of_three_nodes_goes_on_without_one(tmp_path, role):
    nodes = [Machine(tmp_path, name, extra=("--site-addr", f"127.0.0.1:{harness.free_port()}")) for name in "abc"]
    single = start_site(tmp_path, "single")
    try:
        with joined(nodes, "copies:2"):
            cluster = Site(nodes[2], "cluster", nodes[2].nbd)
            primary, standby = (cluster, single) if role == "primary" else (single, cluster)
            buckets, volume = [primary.new_bucket(old=BODY) for _ in range(6)], primary.new_volume()
            standby.follow(primary)
            standby.catch_up(*buckets, volume)
            nodes[0].kill()
            for bucket in buckets:
                harness.boto3_client(primary.server.access, 8).put_object(Bucket=bucket, Key="new", Body=b"new")
            primary.write(volume, BODY)
            standby.catch_up(*buckets, volume)
            standby.bixi("site", "switchover")
            assert [contents(standby.s3, bucket) for bucket in buckets] == [{"old": BODY, "new": b"new"}] * 6
            assert standby.read(volume, MIB) == BODY
    finally:
        single.server.kill()
