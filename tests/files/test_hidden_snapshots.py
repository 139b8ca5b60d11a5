"""`bixi fs snapshots --snapdir off`: mounts, NFS and S3 no longer reach snapshots, and operators still do."""

import errno
import os
import pathlib
import subprocess

import pytest

from mounts import Tree
from nfs import UNCHECKED, Client, NfsServer, Op, status
from signs import Admin


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with NfsServer(tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.fixture
def s3(server, tree):
    """A client of a tree whose file `dir/pay` is only in the snapshot `mon`."""
    s3 = server.client()
    s3.put_object(Bucket=tree.name, Key="dir/", Body=b"")
    s3.put_object(Bucket=tree.name, Key="dir/pay", Body=b"secret")
    tree.run("fs", "snapshots", tree.name, "--take", "mon")
    s3.delete_object(Bucket=tree.name, Key="dir/pay")
    return s3


def switch(tree: Tree, state: str) -> None:
    assert tree.run("fs", "snapshots", tree.name, "--snapdir", state)["snapshots_hidden"] == (state == "off")


def test_s3_reaches_no_snapshot_while_snapdir_is_off(tree, s3):
    switch(tree, "off")
    upload = {"Bucket": tree.name, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    for key in (".snap/mon/dir/pay", "dir/.snap/mon/pay"):
        at = {"Bucket": tree.name, "Key": key}
        for call, arguments in [
            (s3.get_object, at),
            (s3.get_object_tagging, at),
            (s3.copy_object, {"Bucket": tree.name, "Key": "copy", "CopySource": at}),
            (s3.upload_part_copy, upload | {"PartNumber": 1, "CopySource": at}),
        ]:
            with pytest.raises(s3.exceptions.ClientError, match="NoSuchKey"):
                call(**arguments)
        for prefix in (key, key[: key.index("mon")]):
            assert s3.list_objects_v2(Bucket=tree.name, Prefix=prefix)["KeyCount"] == 0
    switch(tree, "on")
    assert s3.get_object(**at)["Body"].read() == b"secret"


def test_nfs_handles_into_snapshots_are_stale_while_snapdir_is_off(server, tree, s3):
    nfs = Client(server)
    root, snap, directory = (nfs.mount(f"/{tree.name}{path}") for path in ("", "/.snap", "/.snap/mon/dir"))
    file = nfs.lookup(directory, "pay")
    assert nfs.read(file) == b"secret"
    switch(tree, "off")
    assert status(nfs.lookup, root, ".snap") == status(nfs.mount, f"/{tree.name}/.snap/mon") == "NOENT"
    assert status(nfs.read, file) == status(nfs.stat, file) == status(nfs.lookup, snap, "mon") == "STALE"
    assert status(list, nfs.entries(snap)) == status(list, nfs.entries(directory, Op.READDIRPLUS)) == "STALE"
    assert status(nfs.create, root, ".snap", UNCHECKED) == status(nfs.mkdir, root, ".snap") == "PERM"
    switch(tree, "on")
    assert nfs.read(file) == b"secret"


def test_open_files_in_snapshots_are_stale_while_snapdir_is_off(tree, s3):
    mount = tree.mount().path
    with open(mount / ".snap/mon/dir/pay", "rb", buffering=0) as file:
        assert file.read() == b"secret"
        switch(tree, "off")
        with pytest.raises(OSError, match=os.strerror(errno.ESTALE)):
            os.pread(file.fileno(), 6, 0)
    assert not (mount / ".snap").exists() and not (mount / "dir/.snap").exists()
    with pytest.raises(PermissionError):
        (mount / ".snap").write_bytes(b"")


def test_operators_keep_their_snapshots_while_snapdir_is_off(server, tree, s3):
    assert server.command("fs", "snapshots", tree.name, "--snapdir", "off", "--dry-run").returncode == 8
    assert b".snap: on" in server.command("fs", "snapshots", tree.name).stdout
    switch(tree, "off")
    assert b".snap: off" in server.command("fs", "snapshots", tree.name).stdout
    assert tree.fsck()["snapshots_hidden"]
    for restore in (
        lambda: tree.run("fs", "restore", f"{tree.name}/dir", "--from", "mon"),
        lambda: Admin(server)("trees/restore", {"bucket": tree.name, "snapshot": "mon", "path": "dir"}),
    ):
        s3.delete_object(Bucket=tree.name, Key="dir/pay")
        restore()
        assert s3.get_object(Bucket=tree.name, Key="dir/pay")["Body"].read() == b"secret"
    tree.run("fs", "snapshots", tree.name, "--take", "tue")
    assert [one["name"] for one in tree.run("fs", "snapshots", tree.name, "--delete", "mon")["snapshots"]] == ["tue"]


@pytest.mark.long
def test_snapdir_cannot_be_switched_off_before_the_cluster_is_finalized(tmp_path):
    subprocess.run(["tar", "-C", tmp_path, "-xzf", pathlib.Path(__file__).parents[1] / "corpus/v12.tar.gz"], check=True)
    with NfsServer(tmp_path, dirs=[tmp_path / f"d{number}" for number in (1, 2, 3)]) as server:
        refused = server.command("fs", "snapshots", "tree", "--snapdir", "off", text=True)
        assert refused.returncode == 4 and "bixi cluster finalize" in refused.stderr, refused
        assert server.command("cluster", "finalize").returncode == 0
        assert server.command("fs", "snapshots", "tree", "--snapdir", "off").returncode == 0


def test_s3_serves_no_snapshot_under_a_path_that_its_directory_did_not_have(tree, s3):
    mount = tree.mount().path
    (mount / "dir").rename(mount / "public")
    assert (mount / "public/.snap/mon/pay").read_bytes() == b"secret"
    with pytest.raises(s3.exceptions.ClientError, match="NoSuchKey"):
        s3.get_object(Bucket=tree.name, Key="public/.snap/mon/pay")
    for prefix in ("public/.snap/", "public/.snap/mon/"):
        assert s3.list_objects_v2(Bucket=tree.name, Prefix=prefix)["KeyCount"] == 0
    (mount / "public").rename(mount / "dir")
    listed = s3.list_objects_v2(Bucket=tree.name, Prefix="dir/.snap/")["Contents"]
    assert [one["Key"] for one in listed] == ["dir/.snap/mon/", "dir/.snap/mon/pay"]
