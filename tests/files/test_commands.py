"""`bixi mount`, `bixi fs` and `bixi bench file`."""

import contextlib
import os
import pathlib
import re
import stat
import subprocess
import zlib

import pytest

from harness import Cluster, Server, free_port, program, wait_for
from mounts import Tree, is_mounted

MIB = 1 << 20
HELPER = pathlib.Path(__file__).parents[2] / "deploy/mount.bixi"


def test_umount_and_sigterm_end_a_mount_and_keep_its_files(tree):
    first, data = tree.mount(), os.urandom(MIB)
    (first.path / "dir").mkdir()
    (first.path / "dir/file").write_bytes(data)
    first.unmount()
    second = tree.mount("ro", "_netdev", "x-systemd.automount", directory="dir")
    assert (second.path / "file").read_bytes() == data
    with pytest.raises(OSError, match="Read-only"):
        (second.path / "new").touch()
    second.process.terminate()
    assert second.process.wait(20) == 0 and not is_mounted(second.path)


def test_sigterm_ends_a_busy_mount_and_commits_its_writes(tree):
    mount = tree.mount()
    descriptor = os.open(mount.path / "file", os.O_CREAT | os.O_WRONLY)
    try:
        os.write(descriptor, b"buffered")
        mount.process.terminate()
        assert mount.process.wait(20) == 0 and not is_mounted(mount.path)
    finally:
        with contextlib.suppress(OSError):
            os.close(descriptor)
    assert (tree.mount().path / "file").read_bytes() == b"buffered"


def test_mistakes_are_named(server, tree):
    tree.run("bucket", "create", "flat")
    for argv, code, text in [
        (["mount", "flat", tree.folder], 4, "--kind tree"),
        (["mount", "missing", tree.folder, "--daemon"], 3, "no bucket missing"),
        (["mount", tree.name, tree.folder / "missing"], 3, "no such directory"),
        (["mount", f"{tree.name}/missing", tree.folder], 3, "no such file"),
        (["mount", tree.name, tree.folder, "-o", "ro,fast"], 2, "`fast`"),
        (["mount", tree.name, tree.folder, "-o", "remount,ro"], 3, "no tree is mounted"),
        (["bucket", "create", "flat", "--kind", "tree"], 4, "flat bucket"),
        (["fs", "rm", f"{tree.name}/"], 2, "inside the bucket"),
        (["fs", "rm", f"{tree.name}/a/.."], 2, "inside the bucket"),
        (["fs", "restore", f"{tree.name}/a", "--from", ".."], 3, "no snapshot"),
        (["fs", "snapshots", tree.name, "--every", "1"], 2, "such as"),
    ]:
        done = server.command(*argv)
        assert done.returncode == code and text in done.stderr.decode(), (argv, done.stderr)


@pytest.mark.skipif(os.geteuid() != 0 or not os.path.exists("/dev/fuse"), reason="mounting needs root and /dev/fuse")
def test_the_mount_line_of_the_first_screen_works_as_printed(server, tmp_path):
    screen = wait_for("the banner", lambda: re.search(r"Bixi is ready.*Stop with", server.log.read_text(), re.DOTALL))[0]
    exports = re.findall(r"^  export BIXI_.*", screen, re.MULTILINE)
    line = re.search(r"to mount a file system:\s+(.*)", screen)[1]
    environment, place = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}, tmp_path / "mnt"
    try:
        subprocess.run(["sh", "-ec", "\n".join([*exports, line])], cwd=tmp_path, env=environment, check=True, timeout=60)
        assert is_mounted(place)
        (place / "file").write_bytes(b"mounted")
    finally:
        if is_mounted(place):
            subprocess.run(["umount", place], check=True)
    assert server.client().get_object(Bucket="files", Key="file")["Body"].read() == b"mounted"


def test_fstab_helper_returns_when_it_is_mounted(server, tree):
    (tree.mount().path / "file").touch()
    place = tree.folder / "place"
    place.mkdir()
    argv = [HELPER, tree.name, place, "-n", "-o", f"rw,nofail,admin={server.admin},credentials={server.credentials_path}"]
    subprocess.run(argv, env={"PATH": os.path.dirname(program())}, capture_output=True, check=True, timeout=30)
    try:
        assert os.listdir(place) == ["file"]
    finally:
        subprocess.run(["umount", place], check=True)
    wait_for("the daemon has unregistered", lambda: tree.fsck()["mounts"] == 1)


def test_buckets_named_as_directories_of_the_system_mount_from_its_root(server, tree):
    """systemd runs mount(8) in /, which then turns `home` into /home."""
    tree.mount()
    tree.run("bucket", "create", "home", "--kind", "tree")
    server.client().put_object(Bucket="home", Key="file", Body=b"")
    (place := tree.folder / "place").mkdir()
    argv = [HELPER, "/home", place, "-o", f"admin={server.admin},credentials={server.credentials_path}"]
    (tree.folder / "bixi").symlink_to(program())
    subprocess.run(argv, cwd="/", env={"PATH": f"{tree.folder}:/usr/bin:/bin"}, capture_output=True, check=True, timeout=30)
    try:
        assert os.listdir(place) == ["file"]
        # `mount --all` recognises what is mounted by this name.
        assert f"home {place} " in pathlib.Path("/proc/self/mounts").read_text()
    finally:
        subprocess.run(["umount", place], check=True)


# Its namespace holds copies of all mounts, which would delay the unmounts of other tests.
@pytest.mark.alone
@pytest.mark.parametrize("how", ['-t bixi -o "$OPTIONS" "$BUCKET" place', "--all"], ids=["type", "fstab"])
@pytest.mark.parametrize("namesake", ["true", 'mkdir "$BUCKET"', 'ln -s bin "$BUCKET"'], ids=["plain", "directory", "symlink"])
def test_the_mount_command_finds_the_helper(server, tree, how, namesake):
    """mount(8) hands the helper the real path of a file in its working directory that has the bucket's name."""
    (tree.mount().path / "file").touch()
    options = f"_netdev,admin={server.admin},credentials={server.credentials_path}"
    (tree.folder / "fstab").write_text(f"{tree.name} {tree.folder}/place bixi {options} 0 0\n")
    # Helper and program are installed in a mount namespace, where nothing else sees them.
    script = f"""
        mkdir place bin; cp '{HELPER}' bin; ln -s '{program()}' bin/bixi; {namesake}
        mount --bind bin /sbin; mount --bind bin /usr/local/bin; mount --bind fstab /etc/fstab
        mount {how}; ls place; umount place
    """
    argv, environment = ["unshare", "--mount", "sh", "-ec", script], {**os.environ, "OPTIONS": options, "BUCKET": tree.name}
    done = subprocess.run(argv, cwd=tree.folder, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0 and done.stdout.split()[-1] == "file", done


@pytest.mark.parametrize("is_node", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_mount_and_its_locks_outlive_a_restart_of_the_server(tmp_path, is_node):
    server, data = Server(tmp_path, extra=("--internal-addr", f"127.0.0.1:{free_port()}") if is_node else ()), os.urandom(MIB)
    server.start()
    try:
        with Tree(server) as tree:
            # Another process holds the file: starting the server would close an inherited descriptor, which waits for the server.
            path = tree.mount("timeout=20").path / "file"
            with subprocess.Popen(["flock", path, "dd", f"of={path}", "bs=64k", "conv=fsync"], stdin=subprocess.PIPE) as writer:
                writer.stdin.write(data)
                server.kill()
                server.start()
                writer.stdin.write(data)
            assert writer.returncode == 0
            assert (tree.mount().path / "file").read_bytes() == data * 2
    finally:
        server.kill()


def test_a_dev_cluster_can_be_mounted(tmp_path):
    cluster, data = Cluster(tmp_path / "dev", meta=1, chunk=1, redundancy="copies:1").start(), os.urandom(MIB)
    try:
        with Tree(cluster) as tree:
            (tree.mount().path / "file").write_bytes(data)
            assert (tree.mount().path / "file").read_bytes() == data
    finally:
        cluster.stop()


def test_usage_quota_and_rm(server, tree):
    folder, path = tree.mount().path / "dir", f"{tree.name}/dir"
    (folder / "sub").mkdir(parents=True)
    (folder / "sub/file").write_bytes(bytes(1000))
    tree.run("fs", "quota", path, "--bytes", "1M")
    tree.run("fs", "quota", path, "--inodes", "2")
    usage = tree.run("fs", "usage", path)
    assert [usage[key] for key in ("bytes", "files", "directories", "quota_bytes", "quota_inodes")] == [1000, 1, 1, MIB, 2]
    with pytest.raises(OSError, match="quota"):
        (folder / "third").touch()
    assert server.command("fs", "rm", path, "--dry-run").returncode == 8
    with open(folder / "sub/file"):
        tree.run("fs", "rm", path)
        assert not folder.exists() and tree.run("fs", "usage", tree.name)["bytes"] == 0
        wait_for("fsck shows the open file", lambda: tree.fsck()["open_orphans"] == 1)
    wait_for("it is purged", lambda: tree.fsck()["orphans"] == 0)


def test_snapshots_are_taken_by_hand_and_by_schedule(tree):
    def snapshots(*flags):
        return tree.run("fs", "snapshots", tree.name, *flags)

    assert [one["name"] for one in snapshots("--take", "one")["snapshots"]] == ["one"]
    assert snapshots("--delete", "one")["snapshots"] == []
    snapshots("--every", "7d", "--keep", "50")
    assert snapshots("--every", "1h")["schedule"] == {"every_ms": 3_600_000, "keep": 50}
    wait_for("one is taken", lambda: any(one["automatic"] for one in snapshots()["snapshots"]))
    assert snapshots("--every", "off")["schedule"] is None


def test_restore_brings_back_content_and_attributes(server, tree):
    folder, path = tree.mount().path / "dir", f"{tree.name}/dir"
    (folder / "sub").mkdir(parents=True)
    for number in range(35):
        (folder / str(number)).write_text("x" * number)
    with open(folder / "sparse", "wb") as file:
        file.write(b"start")
        file.seek(MIB)
        file.write(os.urandom(MIB + 5))
        file.truncate(3 * MIB)
    os.link(folder / "sparse", folder / "sub/link")
    os.symlink("nowhere", folder / "symlink")
    os.mkfifo(folder / "fifo")
    for one in (folder / "sparse", folder / "sub"):
        os.chown(one, 12, 34)
        os.chmod(one, 0o6751)
        os.setxattr(one, "user.colour", b"red")
    tree.run("fs", "quota", path, "--inodes", "5")
    before = describe(folder)
    tree.run("fs", "snapshots", tree.name, "--take", "one")
    (folder / "sparse").write_text("changed")

    tree.run("fs", "quota", tree.name, "--inodes", "50")
    failed = server.command("fs", "restore", path, "--from", "one")
    assert failed.returncode == 1 and b"quota" in failed.stderr
    assert os.listdir(folder.parent) == ["dir"] and (folder / "sparse").read_text() == "changed"
    tree.run("fs", "quota", tree.name, "--inodes", "0")
    tree.run("fs", "restore", path, "--from", "one")
    assert os.listdir(folder.parent) == ["dir"] and describe(folder) == before
    assert tree.run("fs", "usage", path)["quota_inodes"] == 5

    tree.run("fs", "quota", path, "--inodes", "0")
    (folder / "3").unlink()
    tree.run("fs", "restore", f"{path}/3", "--from", "one")
    assert (folder / "3").read_text() == "xxx"


def test_bench_measures_three_file_systems_and_cleans_up(tree, tmp_path):
    place = tree.mount().path
    results = tree.run("bench", "file", place, "--local", tmp_path, "--files", "4", "--threads", "1,2", "--size", "1M")["results"]
    assert len(results) == 12 and all(row[system] > 0 for row in results for system in ("bixi", "local", "fuse"))
    assert os.listdir(place) == os.listdir(tmp_path) == []


@pytest.mark.long
def test_bench_times_everyday_programs_and_cleans_up(tree, tmp_path):
    place = tree.mount().path
    results = tree.run("bench", "file", place, "--programs", "--local", tmp_path, "--files", "4", "--size", "1M")["results"]
    needed = [row for row in results if row["operation"] != "import numpy"]
    assert len(needed) == 8 and all(row[system] > 0 for row in needed for system in ("bixi", "local"))
    assert os.listdir(place) == os.listdir(tmp_path) == []


def describe(path: pathlib.Path) -> tuple:
    """Everything that a restore keeps."""
    info = path.lstat()
    if stat.S_ISDIR(info.st_mode):
        content = {child.name: describe(child) for child in path.iterdir()}
    elif stat.S_ISREG(info.st_mode):
        content = zlib.crc32(path.read_bytes()), info.st_blocks
    else:
        content = path.is_symlink() and path.readlink()
    xattrs = {name: os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)}
    return info.st_mode, info.st_uid, info.st_gid, info.st_nlink, info.st_atime_ns, info.st_mtime_ns, xattrs, content


@pytest.mark.long
def test_chmod_succeeds_although_a_new_quota_refuses_the_buffered_write_before_it(tree):
    with open(tree.mount().path / "file", "wb", buffering=0) as file:
        tree.run("fs", "quota", tree.name, "--bytes", "1K")
        file.write(bytes(8192))
        os.fchmod(file.fileno(), 0o640)
        with pytest.raises(OSError, match="quota"):
            os.fsync(file.fileno())
    found = (tree.mount().path / "file").stat()
    assert (found.st_mode & 0o777, found.st_size) == (0o640, 0)
