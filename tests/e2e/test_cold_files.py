"""Files of trees that a lifecycle rule moves to a remote, as mounts, NFS and S3 see them."""

import concurrent.futures
import errno
import hashlib
import io
import json
import os
import subprocess
import threading
import time

import pytest

import nfs
from buckets import refused
from cold import COLD, MIB, SHORT_DAYS, cool, holds, running_cloud, tier
from guest.host import FileHost, needs_host
from harness import LEVEL_12, LEVEL_23, free_port, noise, stays, target_dir, wait_for
from mounts import Tree, errno_of, shell, tree_of_old_store
from posix_suites import FSX
from remotes import REMOTE, Source, Store, files, fill_directory, running_source
from sites import contents, start_site
from store_front import error

BODY = noise("body", 3 * MIB)


@pytest.fixture
def cloud(tmp_path):
    with running_cloud(tmp_path) as cloud:
        yield cloud


@pytest.fixture
def home(tmp_path, cloud):
    port = free_port()
    ports = ("--nfs-addr", f"127.0.0.1:{port}", "--site-addr", f"127.0.0.1:{free_port()}")
    with running_source(tmp_path / "home", *SHORT_DAYS, *ports, "--cache-dir", tmp_path / "cache", "--cache-size", "64M") as source:
        source.server.nfs_port = port
        tier(source, cloud.store, COLD)
        yield source


@pytest.fixture
def tree(home):
    with Tree(home.server) as tree:
        yield tree


def cold_file(home, tree) -> None:
    home.s3.put_object(Bucket=tree.name, Key="file", Body=BODY)
    cool(home.s3, tree.name)
    holds(home, 3)


def test_a_cold_file_is_read_by_s3_a_mount_and_nfs_and_is_fetched_once(home, tree, cloud):
    cold_file(home, tree)
    assert contents(home.s3, tree.name) == {"file": BODY}
    assert cloud.reads()
    assert (tree.mount().path / "file").read_bytes() == BODY
    client = nfs.Client(home.server)
    assert client.read(client.lookup(client.mount(f"/{tree.name}"), "file"), MIB - 5, 100_000) == BODY[MIB - 5 :][:100_000]
    assert cloud.reads() == 0


@pytest.mark.long
def test_only_small_files_stay_here_and_all_come_back(home, tree, cloud):
    top = tree.mount().path
    fill_directory(top)
    (top / "small").write_bytes(BODY[:100_000])
    before = files(top)
    cool(home.s3, tree.name)
    holds(home, 9)
    wait_for("only the small file is local", lambda: 100_000 <= home.server.status()["live_bytes"] < 110_000)
    assert files(top) == files(tree.mount().path) == before
    assert noise("large", 64) not in cloud.store.all_bytes()
    home.assert_sound()

    home.bixi("class", "set", COLD, "--local")
    wait_for("it can be removed", lambda: home.command("remote", "remove", REMOTE).returncode == 0, pause=0.5)
    assert (cloud.store.sizes(), files(top), files(tree.mount().path)) == ({}, before, before)
    home.assert_sound()


@pytest.mark.long
def test_a_rule_goes_by_prefix_tag_and_the_time_of_the_last_write(home, tree):
    top = tree.mount().path
    for key, tags in {"old/moves": "a=b", "old/fresh": "a=b", "old/untagged": "", "other/file": "a=b"}.items():
        home.s3.put_object(Bucket=tree.name, Key=key, Body=BODY, Tagging=tags)
        if key != "old/fresh":
            os.utime(top / key, (time.time() - 2000,) * 2)
    cool(home.s3, tree.name, days=1000, And={"Prefix": "old/", "Tags": [{"Key": "a", "Value": "b"}]})
    holds(home, 3)
    stays("nothing else moves", lambda: home.bixi("class", "list")["tiers"][0]["stored_bytes"] == len(BODY), 3)
    (top / "old/moves").unlink()
    holds(home, 0)


@pytest.mark.long
def test_a_write_needs_no_remote_and_the_remote_copy_goes_with_the_last_reference(home, tree, cloud):
    cold_file(home, tree)
    home.bixi("bucket", "snapshot", f"{tree.name}@before")
    home.bixi("bucket", "clone", f"{tree.name}@before", "clone")
    path = tree.mount().path / "file"
    cloud.reads()
    with open(path, "r+b", buffering=0) as file:
        os.pwrite(file.fileno(), bytes(MIB), MIB // 2)
        file.truncate(2 * MIB)
    assert cloud.reads() == 0
    assert contents(home.s3, tree.name) == {"file": BODY[: MIB // 2] + bytes(MIB) + BODY[3 * MIB // 2 : 2 * MIB]}
    path.unlink()
    assert (path.parent / ".snap/before/file").read_bytes() == BODY
    home.bixi("bucket", "delete", f"{tree.name}@before")
    holds(home, 3)
    assert contents(home.s3, "clone") == {"file": BODY}
    home.assert_sound()
    home.s3.delete_object(Bucket="clone", Key="file")
    wait_for("it is deleted there", lambda: not cloud.store.sizes("blobs/"), pause=0.3)


@pytest.mark.long
def test_a_log_of_many_appends_becomes_one_object_also_under_snapshots(home, tree, cloud):
    top, log = tree.mount().path, BODY[: 45 * 4096]
    with open(top / "log", "ab", buffering=0) as file:
        for number in range(45):
            file.write(log[number * 4096 :][:4096])
            os.fsync(file.fileno())
            if number % 20 == 0:
                home.bixi("bucket", "snapshot", f"{tree.name}@after-{number}")
    cool(home.s3, tree.name)
    # The first 8 KiB of a file lie in the metadata.
    wait_for("it has moved", lambda: home.bixi("class", "list")["tiers"][0]["stored_bytes"] == len(log) - 8192, pause=0.3)
    assert len(cloud.store.sizes("blobs/")) == 1
    wait_for("nothing is left here", lambda: home.server.status()["live_bytes"] == 0)
    other = tree.mount().path
    assert ((other / "log").read_bytes(), (other / ".snap/after-20/log").read_bytes()) == (log, log[: 21 * 4096])
    assert contents(home.s3, tree.name) == {"log": log}
    home.assert_sound()
    (top / "log").unlink()
    for number in 0, 20, 40:
        home.bixi("bucket", "delete", f"{tree.name}@after-{number}")
    wait_for("it is deleted there", lambda: not cloud.store.sizes("blobs/"), pause=0.3)


@pytest.mark.long
def test_a_download_goes_on_while_the_small_pieces_of_its_file_move(home, tree):
    for number in range(64):
        home.s3.put_object(Bucket=tree.name, Key="log", Body=BODY[: MIB // 2], WriteOffsetBytes=number * MIB // 2)
    download = home.s3.get_object(Bucket=tree.name, Key="log")["Body"]
    start = download.read(10)
    cool(home.s3, tree.name)
    holds(home, 32)
    wait_for("its chunks are gone", lambda: home.bixi("reclaim") and home.server.status()["chunks"]["healthy"] == 0, pause=1)
    assert start + download.read() == BODY[: MIB // 2] * 64


@pytest.mark.long
def test_restores_and_copies_fetch_nothing(home, tree, cloud):
    home.s3.create_bucket(Bucket="flat")
    home.s3.upload_fileobj(io.BytesIO(BODY * 3), "flat", "parts", {"StorageClass": COLD})
    home.s3.put_object(Bucket=tree.name, Key="file", Body=BODY)
    cool(home.s3, tree.name)
    holds(home, 12)
    path = tree.mount().path / "file"
    with open(path, "r+b", buffering=0) as file:
        os.pwrite(file.fileno(), b"warm" * 1024, MIB)
        file.truncate(4 * MIB)
    content = BODY[:MIB] + b"warm" * 1024 + BODY[MIB + 4096 :] + bytes(MIB)
    home.bixi("bucket", "snapshot", f"{tree.name}@before")
    cloud.reads()

    made = home.s3.copy_object(Bucket=tree.name, Key="copy", CopySource=f"{tree.name}/file")["CopyObjectResult"]
    assert made["ETag"] == home.s3.head_object(Bucket=tree.name, Key="copy")["ETag"] != home.s3.head_object(Bucket=tree.name, Key="file")["ETag"]
    home.s3.copy_object(Bucket=tree.name, Key="copy", CopySource=f"{tree.name}/copy", Metadata={"a": "b"}, MetadataDirective="REPLACE")
    home.s3.copy_object(Bucket=tree.name, Key="old", CopySource=f"{tree.name}/.snap/before/file")
    home.s3.copy_object(Bucket="flat", Key="copy", CopySource="flat/parts", StorageClass=COLD)
    path.write_bytes(b"lost")
    home.bixi("fs", "restore", f"{tree.name}/file", "--from", "before")
    assert cloud.reads() == 0
    assert contents(home.s3, tree.name) == dict.fromkeys(["file", "copy", "old"], content) and path.read_bytes() == content
    home.s3.delete_object(Bucket="flat", Key="parts")
    assert home.s3.get_object(Bucket="flat", Key="copy", ChecksumMode="ENABLED")["Body"].read() == BODY * 3
    home.assert_sound()


@pytest.mark.long
def test_a_tree_takes_only_classes_that_a_mount_can_read(home, tree):
    for name in "GLACIER", "DEEP_ARCHIVE", "GLACIER_IR":
        home.bixi("class", "set", name, "--remote", REMOTE)
    for name in "GLACIER", "DEEP_ARCHIVE", "ONEZONE_IA":
        refused("InvalidRequest", cool, home.s3, tree.name, name)
    refused("NoSuchLifecycleConfiguration", home.s3.get_bucket_lifecycle_configuration, Bucket=tree.name)
    cool(home.s3, tree.name, "GLACIER_IR")


@pytest.mark.long
def test_a_rule_waits_until_the_upgrade_is_finalized(tmp_path, cloud):
    with tree_of_old_store(tmp_path, 23) as tree:
        site = Source(tree.server, "old", "")
        tier(site, cloud.store, "GLACIER_IR")
        with pytest.raises(site.s3.exceptions.ClientError, match="finalize"):
            cool(site.s3, tree.name, "GLACIER_IR")


@pytest.mark.long
def test_without_the_remote_hits_are_served_and_misses_fail_until_it_is_back(home, tree, cloud):
    cold_file(home, tree)
    contents(home.s3, tree.name)
    home.s3.put_object(Bucket=tree.name, Key="unread", Body=BODY)
    holds(home, 6)
    top = tree.mount().path
    cloud.front.quirk = lambda request: error(503, "ServiceUnavailable")
    assert (top / "file").read_bytes() == BODY
    assert home.principal.raw.send("GET", f"/{tree.name}/unread").status == 503
    began = time.monotonic()
    assert errno_of((top / "unread").read_bytes) == errno.EIO
    print(f"seconds until EIO: {time.monotonic() - began:.0f}")
    client = nfs.Client(home.server)
    assert nfs.status(client.read, client.lookup(client.mount(f"/{tree.name}"), "unread")) == "IO"
    cloud.front.quirk = lambda request: None
    assert (top / "unread").read_bytes() == BODY


@pytest.fixture(params=["fuse", pytest.param("3", marks=needs_host), pytest.param("4.2", marks=needs_host)])
def in_tree(request, home, tree, tmp_path):
    """Runs a script in a mount, or in a guest that has mounted the tree with that version of NFS."""
    if request.param == "fuse":
        top = tree.mount().path
        yield lambda script: shell(top, script)
        return
    port = home.server.nfs_port
    with FileHost(tmp_path / "host") as guest:
        guest.mount(port, tree.name, "/mnt", f"vers=3,mountport={port},tcp,nolock" if request.param == "3" else "vers=4.2")
        yield lambda script: guest.run(f"cd /mnt; {script}")


@pytest.mark.long
@pytest.mark.timeout(600)
def test_many_readers_wait_for_a_hung_remote_and_hold_up_no_other(home, tree, cloud, in_tree):
    count, body = 80, BODY[:30_000]
    for key in "local", "cold/hit", *(f"cold/{number + 1}" for number in range(count)):
        home.s3.put_object(Bucket=tree.name, Key=key, Body=body)
    cool(home.s3, tree.name, And={"Prefix": "cold/", "ObjectSizeGreaterThan": 1})
    wait_for("all have moved", lambda: home.bixi("class", "list")["tiers"][0]["stored_bytes"] == (count + 1) * len(body), pause=0.3)
    home.s3.get_object(Bucket=tree.name, Key="cold/hit")["Body"].read()
    digest, is_back, asked = hashlib.md5(body).hexdigest(), threading.Event(), set()

    def hang(request):
        if "/blobs/" in request.path:
            asked.add(request.path)
            is_back.wait(300)

    cloud.front.quirk = hang
    with concurrent.futures.ThreadPoolExecutor() as pool:
        readers = pool.submit(in_tree, f"for n in $(seq {count}); do md5sum cold/$n & done; wait")
        try:
            wait_for("all wait for the remote", lambda: len(asked) == count)
            assert in_tree("md5sum local cold/hit").count(digest) == 2
        finally:
            is_back.set()
    assert readers.result().count(digest) == count


@pytest.mark.long
def test_a_file_whose_remote_copy_is_damaged_gives_no_wrong_byte(home, tree, cloud):
    cold_file(home, tree)
    for key in cloud.store.sizes("blobs/"):
        cloud.store.flip_a_byte(key)
    assert errno_of((tree.mount().path / "file").read_bytes) == errno.EIO


@pytest.mark.long
@pytest.mark.parametrize("kind", ["tree", "flat"])
def test_fsck_names_what_is_lost_with_a_remote_until_no_snapshot_has_it(home, kind):
    cool(home.s3, name := home.new_bucket(kind, file=BODY))
    holds(home, 3)
    home.bixi("bucket", "snapshot", f"{name}@kept")
    home.bixi("remote", "remove", REMOTE, "--lose-cold-data")
    assert f"{name}/file" in home.command("fsck").stdout
    home.s3.delete_object(Bucket=name, Key="file")
    wait_for("the snapshot is named", lambda: f"{name} (in its snapshots)" in home.command("fsck").stdout, pause=0.5)
    home.bixi("bucket", "delete", f"{name}@kept")
    wait_for("it is sound", lambda: home.command("fsck").returncode == 0, pause=0.5)


@pytest.mark.long
def test_a_backup_and_a_second_site_get_cold_files_and_do_not_fill_the_cache(home, tree, cloud, tmp_path):
    cold_file(home, tree)
    vault = Store(cloud.far.server.access, tmp_path)
    home.bixi("remote", "add", "vault", vault.url, *vault.with_secret)
    home.bixi("backup", "set", "vault", "--every", "off", *vault.with_passphrase)
    home.back_up()
    cloud.far.add(vault, "--read-only")
    assert contents(cloud.far.s3, cloud.far.restored(tree.name)) == {"file": BODY}
    standby = start_site(tmp_path, "standby")
    try:
        standby.follow(home)
        standby.catch_up(tree.name)
        cloud.reads()
        assert (contents(standby.s3, tree.name), cloud.reads()) == ({"file": BODY}, 0)
        standby.assert_sound()
    finally:
        standby.server.kill()
    assert home.server.metrics()["bixi_cold_cache_used_bytes"] == 0


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("options", [(), ("writeback",)])
def test_fsx_passes_while_its_file_goes_cold(home, tree, cloud, tmp_path, options):
    cool(home.s3, tree.name)
    (config := tmp_path / "fsx.toml").write_text(FSX["large"][1] + "close_open = 3\ninvalidate = 3\nfsync = 3\n")
    path = tree.mount(*options).path / "file"
    argv = [target_dir() / "suites/bin/fsx", "-f", config, "-N", "400", "-S", "7", "-P", tmp_path, path]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]
    assert home.server.metrics()["bixi_cold_cache_misses_total"], "it has read cold bytes"
    assert contents(home.s3, tree.name) == {"file": path.read_bytes()}
    home.assert_sound()


@pytest.mark.long
@pytest.mark.parametrize("released", [LEVEL_23, LEVEL_12], indirect=True)
def test_files_wait_for_an_older_mount_and_one_that_comes_later_gets_an_error(home, tree, cloud, released):
    home.bixi("cluster", "set-compression", "off")
    older = tree.mount(binary=released)
    (older.path / "file").write_bytes(BODY)
    cool(home.s3, tree.name)
    assert "older" in json.dumps(home.finding("tiering_stuck"))
    assert not cloud.store.sizes("blobs/")
    older.unmount()
    holds(home, 3)
    assert errno_of((tree.mount(binary=released).path / "file").read_bytes) == errno.EIO
