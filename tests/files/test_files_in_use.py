"""What a program uses stays usable and quick while another mount changes the names around it."""

import ctypes
import os
import select
import shutil
import struct
import subprocess
import time

import pytest

from harness import wait_for
from mounts import in_both_modes, race, shell

pytestmark = [in_both_modes, pytest.mark.long]
IN_DELETE_SELF = 0x400


# Its namespace holds copies of all mounts, which would delay the unmounts of other tests.
@pytest.mark.alone
def test_overlay_works_while_another_mount_adds_images_beside_its_lower_layer(tree):
    one, other = tree.mount().path, tree.mount().path
    script = f"""
        for n in 1 2 3; do
            mkdir -p {one}/$n/image/bin upper$n work$n root$n; echo text >{one}/$n/image/bin/file
            mount -t overlay -o lowerdir={one}/$n/image,upperdir=upper$n,workdir=work$n overlay root$n
            ls {one}/$n/image; mkdir {other}/$n/next; ls root$n; cat root$n/bin/file; umount root$n
        done
    """
    done = subprocess.run(["unshare", "--mount", "sh", "-ec", script], cwd=tree.folder, capture_output=True, text=True, check=False)
    assert done.stdout.split() == ["bin", "bin", "text"] * 3, done


def test_deleted_file_stays_while_the_kernel_uses_it_and_goes_if_it_is_only_cached(tree):
    one, other = tree.mount().path, tree.mount().path
    shell(one, "mkdir -p top/{cwd,cached}; cd top; cp /bin/echo program; ln -s target symlink; touch cached/{1..50}; ln cached/1 link")
    shell(other, "ls -lR; mv top/cached/2 top/moved; cat top/cached/3")
    held = [os.open(other / "top" / name, os.O_PATH | os.O_NOFOLLOW) for name in ("program", "symlink")]
    script = "read line; stat -c %h .; ls; touch new 2>&1 | grep -o 'No such'"
    with subprocess.Popen(["sh", "-ec", script], cwd=other / "top/cwd", stdin=subprocess.PIPE, stdout=subprocess.PIPE) as inside:
        shutil.rmtree(one / "top")
        # The directory above them is in use too.
        wait_for("only what is in use is left", lambda: tree.fsck()["orphans"] <= 4, pause=0.5)
        assert os.fstat(held[0]).st_nlink == 0 and os.readlink("", dir_fd=held[1]) == "target"
        assert subprocess.check_output(["echo", "runs"], executable=f"/proc/{os.getpid()}/fd/{held[0]}") == b"runs\n"
        assert inside.communicate(b"\n")[0] == b"0\nNo such\n"
    for descriptor in held:
        os.close(descriptor)
    wait_for("all are purged", lambda: tree.fsck()["orphans"] == 0, pause=0.5)


def test_directory_that_takes_the_name_of_a_deleted_one_keeps_it(tree):
    one, other = tree.mount().path, tree.mount().path
    (other / "name").mkdir()
    old = os.open(other / "name", os.O_PATH)
    shell(one, "rmdir name; mkdir name; touch later; rm later")
    new = os.open(other / "name", os.O_PATH)
    wait_for("a later orphan is purged", lambda: tree.fsck()["orphans"] == 1, pause=0.5)
    assert os.readlink(f"/proc/self/fd/{new}") == str(other / "name")
    for descriptor in old, new:
        os.close(descriptor)


def test_inotify_reports_that_another_mount_has_deleted_or_replaced_a_watched_file(tree):
    one, other, libc = tree.mount().path, tree.mount().path, ctypes.CDLL(None)
    for script in "rm file", "touch new; mv new file":
        (one / "file").touch()
        with open(libc.inotify_init(), "rb", buffering=0) as events:
            assert libc.inotify_add_watch(events.fileno(), bytes(other / "file"), IN_DELETE_SELF) > 0
            shell(one, script)
            assert select.select([events], [], [], 10)[0]
            assert struct.unpack_from("iI", events.read(4096))[1] == IN_DELETE_SELF


@pytest.mark.alone
@pytest.mark.parametrize("move", [os.rename, lambda old, new: (os.link(old, new), os.unlink(old))], ids=["rename", "link"])
def test_no_maildir_delivery_waits_for_a_lease_beside_a_reader(tree, move):
    """Each round has new directories, in which both kernels still keep names. A lifetime lasts 0.6 s or more."""
    places, durations = [tree.mount().path, tree.mount().path], []

    def deliver(box, names):
        for name in map(str, names):
            (box / "tmp" / name).write_text(name)
            began = time.monotonic()
            move(box / "tmp" / name, box / "new" / name)
            durations.append(time.monotonic() - began)

    def read(box):
        seen = []

        def has_all() -> bool:
            for name in os.listdir(box / "new"):
                assert (box / "new" / name).read_text() == name
                os.rename(box / "new" / name, box / "cur" / name)
                assert not (places[0] / box.name / "new" / name).exists()
                seen.append(name)
            return len(seen) == 30

        wait_for("all mail is read", has_all, pause=0.001)

    for number in range(12):
        shell(places[0], f"mkdir -p {number}/{{tmp,new,cur}}")
        boxes, early = [place / str(number) for place in places], number % 2 * 5
        deliver(boxes[0], range(early))
        race(boxes, lambda role, box, early=early: read(box) if role else deliver(box, range(early, 30)))
    print(f"the slowest deliveries: {sorted(durations)[-5:]}")
    assert sum(duration > 0.5 for duration in durations) == 0
