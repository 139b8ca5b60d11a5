"""Mounting and unmounting do what they were asked, or fail; `df` goes by quotas."""

import errno
import os
import pathlib
import subprocess
import sys

import pytest

from harness import program
from mounts import delegated, errno_of, is_mounted, race, shell, stopped
from nfs import Client, NfsServer, Op, sattr, status

MIB = 1 << 20
HELPER = pathlib.Path(__file__).parents[2] / "deploy/umount.fuse.bixi"
# Helper and program are installed in a mount namespace, where nothing else sees them.
INSTALL = f"mkdir bin; cp '{HELPER}' bin; ln -s $BIXI bin/bixi; mount --bind bin /sbin; mount --bind bin /usr/local/bin"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with NfsServer(tmp_path_factory.mktemp("server")) as server:
        yield server


def start_in_namespace(tree, script: str) -> subprocess.Popen:
    return subprocess.Popen(["unshare", "--mount", "sh", "-ec", script], cwd=tree.folder, env={**os.environ, "BIXI": program()})


WAITING = {
    "sync": "sync -f m0/top",
    "sync of a file": "sync -f m0/top/file",
    "umount": "umount $PWD/m0",
    "umount after the lease": "sleep 1.2; umount $PWD/m0",
    "helper": f"{INSTALL}; umount m0",
    "remount": "$BIXI mount tree m0 -o remount,ro",
}


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.parametrize("how", WAITING)
def test_sync_and_umount_return_when_the_queue_is_stored(tree, how):
    mount = tree.mount("writeback")
    top = delegated(tree, mount)
    with stopped(tree.server.process):
        (top / "file").write_bytes(b"x" * 100_000)
        waiting = start_in_namespace(tree, WAITING[how])
        with pytest.raises(subprocess.TimeoutExpired):
            waiting.wait(2.5)
    assert waiting.wait(60) == 0
    mount.kill()
    assert tree.server.client().get_object(Bucket=tree.name, Key="top/file")["Body"].read() == b"x" * 100_000


@pytest.mark.long
@pytest.mark.alone
def test_helper_fails_if_the_mount_dies_first_and_unmounts_an_idle_or_dead_mount(tree):
    mount, _ = tree.mount("writeback"), tree.mount("writeback")
    top = delegated(tree, mount)
    with stopped(tree.server.process):
        (top / "file").touch()
        waiting = start_in_namespace(tree, f"{INSTALL}; umount m0")
        with pytest.raises(subprocess.TimeoutExpired):
            waiting.wait(2.5)
        mount.process.kill()
        assert waiting.wait(20) == 32
        script = f"rm -r bin; {INSTALL}; umount $PWD/m0; umount $PWD/m1; ! grep $PWD/m /proc/self/mounts"
        assert start_in_namespace(tree, script).wait(20) == 0


def test_second_mount_on_the_same_place_is_refused(tree):
    tree.mount()
    (place := tree.folder / "place").mkdir()
    try:
        results = race([place] * 3, lambda *_: tree.server.command("mount", tree.name, place, "--daemon", text=True))
        assert sorted((done.returncode, "already mounted" in done.stderr) for done in results) == [(0, False), (4, True), (4, True)]
    finally:
        while is_mounted(place):
            subprocess.run(["umount", place], check=True)


@pytest.mark.long
def test_options_that_would_have_no_effect_are_refused(tree):
    place = tree.mount("writeback", "cache=1M").path
    for option in "nofail=no", "defaults=0", "admin=", "log=", "user_id=7", "X-mount.subdir=a", 'context="a,ro':
        done = tree.server.command("mount", "missing", tree.folder, "-o", option, text=True)
        assert done.returncode == 2 and option in done.stderr, done
    for option in "nowriteback", "strict", "noallow_other", "cache=2M", "timeout=0", "dirsync":
        assert tree.server.command("mount", tree.name, place, "-o", f"remount,{option}").returncode == 2, option
    assert tree.server.command("mount", tree.name, place, "-o", "remount,noexec,writeback,cache=1024k").returncode == 0
    tree.mount(f"log={tree.folder}/log")
    assert (tree.folder / "log").exists()


@pytest.mark.long
def test_requests_that_cannot_be_honoured_are_refused_and_make_nothing(tree):
    top, nfs = tree.mount().path, Client(tree.server, uid=1001, groups=(77,))
    os.setxattr(top, "user.name", b"old")
    assert errno_of(os.setxattr, top, "user.name", b"new", os.XATTR_CREATE | os.XATTR_REPLACE) == errno.EINVAL
    root = nfs.mount(f"/{tree.name}")
    for attributes, refusal in [
        ({"uid": 5}, "PERM"),
        ({"gid": 5}, "PERM"),
        ({"uid": 2**32 - 1}, "INVAL"),
        ({"mode": 1 << 20}, "INVAL"),
        ({"mtime": (1, 10**9)}, "INVAL"),
        ({"size": 1 << 60}, "FBIG"),
    ]:
        assert status(nfs.create, root, "file", **attributes) == refusal, attributes
    assert status(nfs.call, Op.MKDIR, root, "directory", sattr(size=5)) == "INVAL"
    assert os.listdir(top) == []
    assert nfs.stat(nfs.create(root, "file", uid=1001, gid=77)).gid == 77


@pytest.mark.long
def test_df_shows_the_quota_that_leaves_the_least(tree):
    def figures(path) -> list:
        space = os.statvfs(path)
        return [space.f_blocks * space.f_frsize, space.f_bavail * space.f_frsize, space.f_files, space.f_ffree]

    top, nfs = tree.mount().path, Client(tree.server)
    shell(top, "mkdir -p free outer/{loose,tight}; truncate -s 1M outer/loose/file; truncate -s 2M outer/tight/file")
    tree.run("fs", "quota", f"{tree.name}/outer", "--bytes", "10M", "--inodes", "50")
    tree.run("fs", "quota", f"{tree.name}/outer/loose", "--bytes", "100M")
    tree.run("fs", "quota", f"{tree.name}/outer/tight", "--bytes", "3M")
    outer, tight = [10 * MIB, 7 * MIB, 50, 46], [3 * MIB, MIB, 50, 46]
    for path, expected in {"outer": outer, "outer/loose": outer, "outer/tight": tight, "outer/tight/file": tight}.items():
        directory, name = os.path.split(f"/{tree.name}/{path}")
        _, size, free, _, inodes, free_inodes, *_ = nfs.call(Op.FSSTAT, nfs.lookup(nfs.mount(directory), name))
        assert figures(top / path) == [size, free, inodes, free_inodes] == expected, path
    assert figures(top / "free")[2:] == figures(top)[2:]
    assert figures(tree.mount(directory="outer/loose").path) == [8 * MIB, 7 * MIB, 47, 46]
    with open(top / "outer/tight/file") as file:
        os.unlink(file.name)
        assert figures(file.fileno())[2:] == figures(top)[2:]


BUSY = """
import contextlib, itertools, os, sys
file = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
os.ftruncate(file, 1 << 30)
for number in itertools.count():
    with contextlib.suppress(OSError):
        os.pread(file, 1, number % 50 << 16) if sys.argv[2] == "read" else os.lseek(file, 0, os.SEEK_DATA)
    if number == 20:
        print(flush=True)
"""


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a bind mount")
def test_mount_ends_on_sigterm_while_it_drops_pages_that_are_being_read(tree):
    # Through this second place, a connection that hangs can still be aborted.
    (kept := tree.folder / "kept").mkdir()
    for _ in range(80):
        mount = tree.mount()
        subprocess.run(["mount", "--bind", mount.path, kept], check=True)
        busy = [sys.executable, "-S", "-c", BUSY, mount.path / "file"]
        programs = [subprocess.Popen([*busy, work], stdout=subprocess.PIPE) for work in ("read", "read", "seek", "seek")]
        try:
            assert all(one.stdout.readline() for one in programs)
            mount.process.terminate()
            assert mount.process.wait(30) == 0
        finally:
            subprocess.run(["umount", "--force", "--lazy", "--no-canonicalize", kept], check=True)
            for one in programs:
                one.kill()
                one.communicate()


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to act for another user")
def test_private_mount_refuses_a_process_that_acts_for_another_user(tree):
    place = tree.mount("noallow_other").path
    place.chmod(0o777)
    script = "import ctypes, os, sys; ctypes.CDLL(None).setfsuid(1234); os.mkdir(sys.argv[1])"
    assert b"PermissionError" in subprocess.run([sys.executable, "-c", script, place / "new"], capture_output=True, check=False).stderr
    assert os.listdir(place) == []
