"""A tenant has one quota over objects, trees and volumes."""

import concurrent.futures
import itertools

import pytest

import harness
import nfs
from buckets import refused
from identities import Principal, new_account, unique
from tenants import Caller

MIB = 1 << 20
REFUSED = 4


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with nfs.NfsServer(tmp_path_factory.mktemp("server"), dirs=1) as server:
        yield server


@pytest.fixture(scope="module")
def root(server):
    return Caller(server, Principal(server.access, "root"))


@pytest.fixture
def anna(server):
    return Caller(server, new_account(server))


def limit(root: Caller, tenant: Caller, size: str) -> None:
    root.bixi("quota", "set", "--account", tenant.name, "--bytes", size)


def check_counts(root: Caller) -> None:
    assert root.command("fsck").returncode == 0


def test_racing_writers_of_objects_files_and_volumes_fill_a_quota_exactly(server, root, anna):
    flat, tree, numbers = unique("flat"), anna.new_tree(), itertools.count()
    anna.principal.s3.create_bucket(Bucket=flat)
    export = anna.bixi("export", "create", "--tree", tree, "--from", "127.0.0.1", "--any-port", "--squash", "none")
    limit(root, anna, "24M")

    def add(bucket: str | None):
        if bucket:
            return anna.principal.raw.send("PUT", f"/{bucket}/{next(numbers)}", body=bytes(MIB))
        return anna.send("POST /v1/volumes", {"name": f"v{next(numbers)}", "size": MIB})

    def fill(bucket: str | None) -> int:
        for count in itertools.count():
            if (answer := add(bucket)).status != 200:
                assert b"QuotaExceeded" in answer.body, answer
                return count

    def fill_by_nfs() -> int:
        client = nfs.Client(server, uid=0)
        top = client.mount(f"/{export['name']}")
        for count in itertools.count():
            if (status := nfs.status(lambda: client.write(client.create(top, f"n{next(numbers)}"), 0, bytes(MIB)))) != "OK":
                assert status == "DQUOT"
                return count

    # One of each first, so that the sum has all three parts whoever wins.
    assert [add(bucket).status for bucket in (flat, tree, None)] == [200] * 3
    with concurrent.futures.ThreadPoolExecutor(7) as pool:
        by_nfs = pool.submit(fill_by_nfs)
        assert sum(pool.map(fill, [flat, tree, None] * 2)) + by_nfs.result() == 21
    usage = anna.usage()
    assert usage["bytes"] + usage["tree_bytes"] + usage["volume_bytes"] == usage["quota_used_bytes"] == 24 * MIB
    anna.write("v2", harness.noise("full", MIB))
    check_counts(root)


def test_a_quota_counts_what_was_there_and_what_is_in_the_trash(server, root, anna):
    tree = anna.new_tree()
    anna.principal.s3.put_object(Bucket=tree, Key="file", Body=bytes(MIB))
    anna.bixi("volume", "create", "db", "--size", "2M")
    limit(root, anna, "3M")
    assert "0 bytes left" in anna.refused(REFUSED, "volume", "resize", "db", "--size", "3M")
    anna.bixi("volume", "delete", "db", "--yes")
    root.bixi("bucket", "delete", tree, "--with-objects", "--yes")
    anna.refused(REFUSED, "volume", "create", "other", "--size", "1M")
    assert server.metrics()["bixi_account_quota_used_bytes"] >= anna.usage()["quota_used_bytes"] == 3 * MIB
    root.bixi("bucket", "purge", tree, "--yes")
    harness.wait_for("the tree is purged", lambda: anna.usage()["tree_bytes"] == 0, pause=0.2)
    anna.bixi("volume", "create", "other", "--size", "1M")
    anna.bixi("volume", "purge", "db", "--yes")
    assert anna.usage()["quota_used_bytes"] == MIB
    check_counts(root)


def test_a_volume_is_written_at_any_quota_and_what_its_snapshots_hold_counts(root, anna):
    limit(root, anna, "5M")
    anna.bixi("volume", "create", "db", "--size", "4M")
    anna.write("db", harness.noise("old", 4 * MIB))
    anna.bixi("volume", "snapshot", "db@one")
    anna.write("db", harness.noise("new", 4 * MIB))
    anna.bixi("volume", "snapshot", "db@two")
    harness.wait_for("the snapshot is measured", lambda: anna.usage()["snapshot_bytes"] == 4 * MIB, pause=0.5)
    assert "over its quota" in anna.refused(REFUSED, "volume", "snapshot", "db@three")
    anna.write("db", bytes(512))
    anna.bixi("volume", "delete", "db@one", "--yes")
    anna.bixi("volume", "snapshot", "db@three")
    check_counts(root)


def test_a_deleted_volume_counts_while_a_clone_reads_it(root, anna):
    limit(root, anna, "4M")
    anna.bixi("volume", "create", "first", "--size", "2M")
    anna.write("first", harness.noise("first", 2 * MIB))
    for line in ("snapshot first@one", "clone first@one second", "detach first --force", "delete first --yes --keep-days 0"):
        anna.bixi("volume", *line.split())
    assert anna.usage()["snapshot_bytes"] == 2 * MIB
    anna.refused(REFUSED, "volume", "create", "third", "--size", "1M")
    check_counts(root)
    anna.bixi("volume", "flatten", "second")
    harness.wait_for("the base is given back", lambda: anna.usage()["quota_used_bytes"] == 2 * MIB, pause=0.2)
    check_counts(root)


def test_a_removed_file_counts_while_a_snapshot_holds_it(root, anna):
    tree, s3 = anna.new_tree(), anna.principal.s3
    limit(root, anna, "3M")
    s3.put_object(Bucket=tree, Key="file", Body=harness.noise("file", 2 * MIB))
    anna.bixi("fs", "snapshots", tree, "--take", "one")
    s3.delete_object(Bucket=tree, Key="file")
    assert anna.usage()["snapshot_bytes"] == 2 * MIB
    refused("QuotaExceeded", s3.put_object, Bucket=tree, Key="next", Body=bytes(2 * MIB))
    limit(root, anna, "1M")
    anna.refused(REFUSED, "fs", "snapshots", tree, "--take", "two")
    anna.bixi("fs", "snapshots", tree, "--delete", "one")
    harness.wait_for("the bytes are given back", lambda: anna.usage()["quota_used_bytes"] == 0, pause=0.2)
    check_counts(root)


def test_the_parts_of_an_upload_into_a_tree_count(root, anna):
    at, s3 = {"Bucket": anna.new_tree(), "Key": "large"}, anna.principal.s3
    limit(root, anna, "6M")
    at["UploadId"] = s3.create_multipart_upload(**at)["UploadId"]
    etag = s3.upload_part(**at, PartNumber=1, Body=bytes(5 * MIB))["ETag"]
    refused("QuotaExceeded", s3.upload_part, **at, PartNumber=2, Body=bytes(5 * MIB))
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert anna.usage()["quota_used_bytes"] == 5 * MIB
    check_counts(root)


def test_the_quota_of_the_root_account_counts_flat_buckets_only(root):
    limit(root, root, "1M")
    root.bixi("volume", "create", "large", "--size", "1G")
    root.principal.s3.put_object(Bucket=root.new_tree(), Key="file", Body=bytes(2 * MIB))
    usage = root.usage()
    assert (usage["bytes"], usage["quota_used_bytes"], usage["volume_bytes"]) == (0, 0, 1 << 30)
