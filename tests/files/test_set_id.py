"""A change of content clears set-user-id and set-group-id as ext4 does: on a mount, by NFS and by S3."""

import itertools
import os
import pathlib
import stat
import subprocess

import pytest

from mounts import Tree
from nfs import UNCHECKED, Client, NfsServer

pytestmark = pytest.mark.disk

OWNER, GROUP = 1000, 2000
MODES = [0o4777, 0o2777, 0o2767, 0o6666]
# The flags of setpriv(1) for each writer.
WRITERS = {
    "root": "",
    "root without CAP_FSETID": "--bounding-set -fsetid",
    "owner": f"--reuid {OWNER} --regid 7 --clear-groups",
    "member": f"--reuid 7 --regid 7 --groups {GROUP}",
    "other": "--reuid 7 --regid 7 --clear-groups",
    "other with CAP_FSETID": "--reuid 7 --regid 7 --clear-groups --inh-caps +fsetid --ambient-caps +fsetid",
    "root of a user namespace": "--reuid 7 --regid 7 --clear-groups unshare --map-root-user",
}
# Makes each change to the files that are named after it. Python is started once for each writer.
CHANGE = """
import ctypes, mmap, os, sys

def store(fd):
    with mmap.mmap(fd, 1) as mapping:
        mapping[0] = 1

def punch(fd):
    assert ctypes.CDLL(None).fallocate(fd, 3, ctypes.c_long(0), ctypes.c_long(2)) == 0

for path in sys.argv[1:]:
    flags, change = {
        "write": (0, lambda fd: os.write(fd, b"x")),
        "append": (os.O_APPEND, lambda fd: os.write(fd, b"x")),
        "direct": (os.O_DIRECT, lambda fd: os.write(fd, mmap.mmap(-1, 4096))),
        "ftruncate": (0, lambda fd: os.ftruncate(fd, 1)),
        "truncate": (0, lambda fd: os.truncate(path, 9)),
        "O_TRUNC": (os.O_TRUNC, lambda fd: None),
        "fallocate": (0, lambda fd: os.posix_fallocate(fd, 0, 9)),
        "punch": (os.O_APPEND, punch),
        "copy_file_range": (0, lambda fd: os.copy_file_range(fd, fd, 2, 0, 8)),
        "mmap": (0, store),
        "open": (0, lambda fd: None),
    }[os.path.basename(path).split()[0]]
    fd = os.open(path, os.O_RDWR | flags)
    change(fd)
    os.close(fd)
"""
CHANGES = ["write", "append", "direct", "ftruncate", "truncate", "O_TRUNC", "fallocate", "punch", "copy_file_range", "mmap", "open"]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with NfsServer(tmp_path_factory.mktemp("server"), "--nfs-no-root-squash") as server:
        yield server


@pytest.fixture
def ext4(tree):
    if os.geteuid() != 0:
        pytest.skip("needs root for a loop device")
    image, place = tree.folder / "image", tree.folder / "ext4"
    place.mkdir()
    subprocess.run(["mkfs.ext4", "-q", image, "16M"], check=True, stdout=subprocess.DEVNULL)
    subprocess.run(["mount", "-o", "loop", image, place], check=True)
    yield place
    subprocess.run(["umount", place], check=True)


def make(path: pathlib.Path, mode: int) -> pathlib.Path:
    path.write_bytes(b"data")
    os.chown(path, OWNER, GROUP)
    path.chmod(mode)
    return path


def mode_of(path: pathlib.Path) -> str:
    return oct(stat.S_IMODE(path.stat().st_mode))


def modes_after(folder: pathlib.Path, writer: str, changes: list) -> dict:
    files = [make(folder / f"{change} {mode:o} {writer}", mode) for change, mode in itertools.product(changes, MODES)]
    subprocess.run(["setpriv", *WRITERS[writer].split(), "/usr/bin/python3", "-c", CHANGE, *files], check=True, cwd="/")
    return {file.name: mode_of(file) for file in files}


def test_changes_of_content_clear_set_id_bits_as_ext4_does(tree, ext4):
    mount = tree.mount().path
    for writer in WRITERS:
        assert modes_after(mount, writer, CHANGES) == modes_after(ext4, writer, CHANGES)


def test_changes_by_nfs_clear_set_id_bits_as_ext4_does(server, tree, ext4):
    mount, found, wanted = tree.mount().path, {}, {}
    clients = {"root": Client(server, 0), "owner": Client(server, OWNER), "member": Client(server, 7, (GROUP,)), "other": Client(server, 7)}
    for writer, nfs in clients.items():
        root = nfs.mount(f"/{tree.name}")
        for mode in MODES:
            written, cut, created = (make(mount / f"{change} {mode:o} {writer}", mode).name for change in ("write", "truncate", "O_TRUNC"))
            nfs.write(nfs.lookup(root, written), 0, b"x")
            nfs.set(nfs.lookup(root, cut), size=9)
            nfs.create(root, created, UNCHECKED, size=0)
            found |= {name: mode_of(mount / name) for name in (written, cut, created)}
        wanted |= modes_after(ext4, writer, ["write", "truncate", "O_TRUNC"])
    assert found == wanted


@pytest.mark.parametrize("change", ["os.write(3, b'x')", "os.ftruncate(3, 1)", "os.posix_fallocate(3, 0, 9)"])
def test_bits_that_another_mount_set_after_the_open_are_cleared(tree, change):
    here, there = tree.mount().path, tree.mount().path
    make(here / "file", 0o777)
    script = f"import os; os.open('{here}/file', os.O_WRONLY); print(flush=True); input(); {change}; os.close(3)"
    argv = ["setpriv", *WRITERS["other"].split(), "/usr/bin/python3", "-c", script]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd="/") as writer:
        writer.stdout.readline()
        (there / "file").chmod(0o6777)
        writer.communicate(b"\n")
    assert (writer.returncode, mode_of(there / "file")) == (0, "0o777")


@pytest.mark.long
def test_appends_clear_set_id_bits_before_the_cluster_is_finalized(tmp_path, ext4):
    subprocess.run(["tar", "-C", tmp_path, "-xzf", pathlib.Path(__file__).parents[1] / "corpus/v12.tar.gz"], check=True)
    with NfsServer(tmp_path, dirs=[tmp_path / f"d{number}" for number in (1, 2, 3)]) as server, Tree(server) as tree:
        assert modes_after(tree.mount().path, "other", ["append"]) == modes_after(ext4, "other", ["append"])


def test_a_file_that_s3_replaces_loses_its_set_id_bits(server, tree):
    mount, s3 = tree.mount().path, server.client()
    files = [make(mount / name, 0o6755) for name in ("put", "copy", "parts")]
    s3.put_object(Bucket=tree.name, Key="put", Body=b"x")
    s3.copy_object(Bucket=tree.name, Key="copy", CopySource=f"{tree.name}/parts")
    upload = {"Bucket": tree.name, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert [mode_of(file) for file in files] == ["0o755"] * 3
