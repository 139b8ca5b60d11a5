"""Mounts and their kernels cache names, attributes and pages, and never show what another client has changed since."""

import itertools
import mmap
import os
import pathlib
import re
import time

import pytest

from cases import long_except_first
from harness import LEVEL_12, SINCE_LEVEL_12, noise, previous_program, wait_for
from mounts import finishes, race, stopped, tree_of_old_store

# A kernel keeps nothing of a directory that was recalled lately, so each case has a directory that nobody has cached yet.
CHANGES = {
    "create": lambda top: (top / "missing").write_text("new"),
    "mkdir": lambda top: (top / "missing").mkdir(),
    "unlink": lambda top: (top / "file").unlink(),
    "rmdir": lambda top: (top / "empty").rmdir(),
    "rename": lambda top: (top / "file").rename(top / "missing"),
    "replace": lambda top: (top / "sub/inner").rename(top / "file"),
    "move a directory": lambda top: (top / "sub").rename(top / "empty/sub"),
    "link": lambda top: os.link(top / "file", top / "sub/second"),
    "chmod": lambda top: (top / "file").chmod(0o600),
    "chmod a directory": lambda top: (top / "sub").chmod(0o700),
    "chown by another name": lambda top: os.chown(top / "sub/linked", 5, 6),
    "overwrite": lambda top: overwrite(top / "file", b"OLD"),
    "truncate": lambda top: os.truncate(top / "file", 1),
    "set an attribute": lambda top: os.setxattr(top / "file", "user.new", b"1"),
    "change an attribute": lambda top: os.setxattr(top / "sub", "user.old", b"2"),
    "replace a symbolic link": lambda top: ((top / "new").symlink_to("sub"), (top / "new").rename(top / "symlink")),
}
PATHS = ["", "file", "missing", "empty", "empty/sub", "sub", "sub/inner", "sub/second", "sub/linked", "linked", "symlink"]


def overwrite(path: pathlib.Path, data: bytes) -> None:
    """Leaves the size and the modification time as they were."""
    before = path.stat()
    with open(path, "r+b") as file:
        file.write(data)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def populate(top: pathlib.Path) -> None:
    (top / "sub").mkdir(parents=True)
    (top / "empty").mkdir()
    for name in "file", "sub/inner", "linked":
        (top / name).write_text(f"old {name}")
    os.link(top / "linked", top / "sub/linked")
    os.setxattr(top / "sub", "user.old", b"1")
    (top / "symlink").symlink_to("file")


def look(path: pathlib.Path):
    """All that a program can see of a path."""
    if not os.path.lexists(path):
        return None
    info = path.lstat()
    figures = (info.st_ino, info.st_mode, info.st_uid, info.st_nlink, info.st_size, info.st_mtime_ns, info.st_ctime_ns)
    if path.is_symlink():
        return figures, os.readlink(path)
    xattrs = {name: os.getxattr(path, name) for name in os.listxattr(path)}
    return figures, xattrs, sorted(os.listdir(path)) if path.is_dir() else path.read_bytes()


def survey(top: pathlib.Path) -> dict:
    return {path: look(top / path) for path in PATHS}


def is_cached(tree, file: pathlib.Path) -> bool:
    file.stat()
    with stopped(tree.server.process):
        return finishes("stat", "--format=%s", file)


def assert_sees_every_change(reader: pathlib.Path, writer: pathlib.Path, uncached: pathlib.Path) -> None:
    for name in CHANGES:
        populate(uncached / name)
    for name, change in CHANGES.items():
        before = survey(reader / name)
        assert survey(reader / name) == before
        change(writer / name)
        assert before != survey(reader / name) == survey(uncached / name), name


each_kind_of_cache = pytest.mark.parametrize("options", [(), ("strict",), ("cache=8k",)], ids=["default", "strict", "tiny"])


@pytest.mark.parametrize("writer", long_except_first(["caching", "itself", "cache=0"]))
@each_kind_of_cache
def test_next_call_sees_every_kind_of_change(tree, writer, options):
    places = {"itself": tree.mount(*options).path, "caching": tree.mount().path, "cache=0": tree.mount("cache=0").path}
    assert_sees_every_change(places["itself"], places[writer], places["cache=0"])


@pytest.mark.parametrize("reader", long_except_first(["writeback", "itself", "cache=0"]))
def test_next_call_sees_every_kind_of_change_under_a_delegation(tree, reader):
    writer, uncached = tree.mount("writeback").path, tree.mount("cache=0").path
    place = {"itself": writer, "writeback": tree.mount("writeback").path, "cache=0": uncached}[reader]
    for name, change in CHANGES.items():
        populate(writer / name)
        change(writer / name)
        assert survey(place / name) == survey(uncached / name) == survey(writer / name), name


@pytest.mark.long
@pytest.mark.parametrize(
    "options", [(), ("strict",), ("cache=8k",), ("writeback",)], ids=["default", "strict", "tiny", "writeback"]
)
@pytest.mark.parametrize("release", SINCE_LEVEL_12)
def test_next_call_sees_every_change_by_a_released_mount(tmp_path, options, release):
    """One released mount is from before the cluster was finalized, and one from after."""
    with tree_of_old_store(tmp_path, level=12) as tree:
        released = tree.mount(binary=previous_program(LEVEL_12)).path
        tree.run("cluster", "finalize")
        reader = tree.mount(*options).path
        (released / "file").touch()
        wait_for("the mount caches", lambda: is_cached(tree, reader / "file"))
        assert_sees_every_change(reader, tree.mount(binary=previous_program(release)).path, uncached=released)
        for name, change in CHANGES.items():
            populate(reader / "own" / name)
            change(reader / "own" / name)
            assert survey(released / "own" / name) == survey(reader / "own" / name), name
        tree.fsck()


def test_next_call_sees_changes_by_s3_and_by_the_operator(tree):
    top, s3 = tree.mount().path, tree.server.client()
    for name in "put", "delete", "rm":
        (top / name / "sub").mkdir(parents=True)
        (top / name / "sub/file").write_text("old")
        assert (top / name / "sub/file").read_text() == "old" and not (top / name / "new").exists()
    s3.put_object(Bucket=tree.name, Key="put/sub/file", Body=b"new")
    assert (top / "put/sub/file").read_text() == "new"
    s3.put_object(Bucket=tree.name, Key="put/new/deep/file", Body=b"deep")
    assert (top / "put/new/deep/file").read_text() == "deep"
    s3.delete_object(Bucket=tree.name, Key="put/new/deep/file")
    assert not (top / "put/new/deep").exists() and os.listdir(top / "put") == ["sub"]
    upload = {"Bucket": tree.name, "Key": "put/sub/file"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"parts")["ETag"]}
    assert (top / "put/sub/file").read_text() == "new"
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert (top / "put/sub/file").read_text() == "parts"
    assert (top / "delete/sub/file").exists()
    s3.delete_objects(Bucket=tree.name, Delete={"Objects": [{"Key": "delete/sub/file"}]})
    assert not (top / "delete/sub/file").exists()
    assert (top / "rm/sub/file").exists()
    tree.run("fs", "rm", f"{tree.name}/rm/sub")
    assert not (top / "rm/sub/file").exists()


def test_open_file_and_its_mapping_follow_a_change_that_keeps_size_and_time(tree):
    one, other = tree.mount().path, tree.mount().path
    (one / "file").write_bytes(noise("0", 100_000))
    with open(other / "file", "rb", buffering=0) as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapping:
        for number in range(4):
            assert os.pread(file.fileno(), 100_000, 0) == mapping[:] == noise(str(number), 100_000)
            overwrite(one / "file", noise(str(number + 1), 100_000))


@pytest.mark.parametrize("writer", [None, "before", "after"])
@pytest.mark.parametrize(
    "call", [lambda fd: os.fchmod(fd, 0o600), os.utime, lambda fd: os.ftruncate(fd, 100_000)], ids=["chmod", "utime", "truncate"]
)
def test_open_file_follows_a_change_that_its_own_next_change_of_attributes_hides(tree, call, writer):
    """The reader may also write a byte itself, before or after the other mount."""
    one, other = tree.mount().path, tree.mount().path
    (one / "file").write_bytes(b"1" * 100_000)
    with open(other / "file", "r+b", buffering=0) as file:
        assert file.read() == b"1" * 100_000
        if writer == "before":
            os.pwrite(file.fileno(), b"2", 0)
            os.fsync(file.fileno())
        with open(one / "file", "r+b") as changed:
            changed.write(b"2" * 100_000)
        if writer == "after":
            os.pwrite(file.fileno(), b"2", 0)
        call(file.fileno())
        assert os.pread(file.fileno(), 100_000, 0) == b"2" * 100_000


def test_short_copy_from_an_open_file_has_what_another_mount_wrote(tree):
    one, other = tree.mount().path, tree.mount().path
    (one / "file").write_bytes(b"old")
    with open(other / "file", "rb", buffering=0) as file, open(other / "copy", "wb") as copy:
        assert file.read() == b"old"
        (one / "file").write_bytes(b"new")
        assert os.copy_file_range(file.fileno(), copy.fileno(), 3, 0, 0) == 3
    assert (one / "copy").read_bytes() == b"new"


def test_open_file_grows_after_a_change_that_the_kernel_could_not_tell(tree):
    one, other = tree.mount().path, tree.mount().path
    (one / "file").write_bytes(b"old")
    with open(other / "file", "rb", buffering=0) as file:
        assert file.read() == b"old"
        overwrite(one / "file", b"new")
        os.fchmod(file.fileno(), 0o600)
        (one / "file").write_bytes(b"new and longer")
        assert os.pread(file.fileno(), 100, 0) == b"new and longer"


@pytest.mark.long
def test_open_file_follows_a_change_after_many_other_files_were_opened(tree):
    one, other = tree.mount().path, tree.mount("writeback").path
    (one / "file").write_bytes(b"old")
    with open(other / "file", "rb", buffering=0) as file:
        assert file.read() == b"old"
        for directory in range(66):
            (other / str(directory)).mkdir()
            for name in range(1000):
                os.close(os.open(other / f"{directory}/{name}", os.O_CREAT))
        overwrite(one / "file", b"new")
        assert os.pread(file.fileno(), 3, 0) == b"new"


def test_file_that_a_mount_has_moved_is_recalled_in_its_new_place(tree):
    one, other = tree.mount().path, tree.mount("cache=0").path
    for number, change in enumerate([os.unlink, lambda path: path.chmod(0o600)]):
        populate(other / str(number))
        survey(one / str(number))
        (one / f"{number}/file").rename(one / f"{number}/sub/moved")
        change(other / f"{number}/sub/moved")
        assert look(one / f"{number}/sub/moved") == look(other / f"{number}/sub/moved")


def test_reader_never_goes_behind_what_writers_have_finished(tree):
    places, finished = [tree.mount().path for _ in range(3)], [0, 0]
    for number in range(2):
        (places[number] / str(number)).write_text("0")

    def work(number, place):
        if number < 2:
            for count in range(1, 101):
                (place / f"new{number}").write_text(str(count))
                (place / f"new{number}").rename(place / str(number))
                finished[number] = count
        deadline = time.monotonic() + 120
        while finished != [100, 100] and time.monotonic() < deadline:
            for name, least in enumerate(list(finished)):
                assert int((place / str(name)).read_text()) >= least

    race(places, work)


def test_kernel_answers_for_a_stopped_mount_only_while_its_lease_holds(tree):
    mount, other = tree.mount(), tree.mount("cache=0").path
    (other / "file").write_text("old")
    path = mount.path / "file"

    def is_kept_by_the_kernel() -> bool:
        path.stat()
        with stopped(mount.process):
            return finishes("stat", "--format=%s", path)

    wait_for("the kernel keeps the name", is_kept_by_the_kernel)
    with stopped(mount.process):
        (other / "file").write_text("longer")
        assert not finishes("stat", "--format=%s", path)
    assert path.read_text() == "longer"


def test_mount_answers_for_a_stopped_server_only_while_its_lease_holds(tree):
    top = tree.mount("strict").path
    (top / "file").write_text("text")

    def is_kept_by_the_mount() -> bool:
        os.listdir(top)
        with stopped(tree.server.process):
            return finishes("ls", "-l", top)

    wait_for("the mount keeps the directory", is_kept_by_the_mount)
    with stopped(tree.server.process):
        wait_for("the lease has ended", lambda: not finishes("ls", "-l", top), patience=5)
    assert (top / "file").read_text() == "text"


def test_dead_mount_does_not_block_changes(tree):
    dead, other = tree.mount(), tree.mount("timeout=10").path
    populate(other / "top")
    survey(dead.path / "top")
    dead.kill()
    (other / "top/file").unlink()
    assert not (other / "top/file").exists()


def test_nothing_stale_is_shown_after_a_restart_of_the_server(tree):
    one, other = tree.mount().path, tree.mount().path
    populate(one / "top")
    before = survey(other / "top")
    tree.server.kill()
    tree.server.start()
    (one / "top/file").write_text("after the restart")
    assert before != survey(other / "top") == survey(one / "top")


@pytest.mark.parametrize("option", ["cache=much", "cache=", "cache=-1", "cache", "strict=1"])
def test_bad_option_is_refused(tree, tmp_path, option):
    done = tree.server.command("mount", tree.name, tmp_path, "-o", option, text=True)
    assert done.returncode == 2 and option in done.stderr


@pytest.mark.long
def test_memory_of_a_mount_is_bounded_by_its_option(tree):
    def resident_mib() -> int:
        return int(re.search(r"VmRSS:\s+(\d+)", pathlib.Path(f"/proc/{mount.process.pid}/status").read_text())[1]) >> 10

    def fill(number, place):
        for directory, name in itertools.product(range(number, 80, 8), range(400)):
            if name == 0:
                (place / str(directory)).mkdir()
            os.mknod(place / f"{directory}/{name:0200}")

    race([tree.mount().path] * 8, fill)
    mount = tree.mount("cache=2M", "strict")
    before = resident_mib()
    assert sum(len(names) for _, _, names in os.walk(mount.path)) == 32_000
    assert resident_mib() < before + 10, "all of them would take 20 MiB"


@pytest.mark.long
def test_mounts_work_below_level_16_and_begin_to_cache_with_it(tmp_path):
    with tree_of_old_store(tmp_path, level=12) as tree:
        top, other = tree.mount().path / "top", tree.mount().path / "top"
        populate(other)
        assert not is_cached(tree, top / "file") and survey(top) == survey(other)
        tree.run("cluster", "finalize")
        wait_for("the mount caches", lambda: is_cached(tree, top / "file"))
        (other / "file").unlink()
        assert not (top / "file").exists()
        tree.fsck()
