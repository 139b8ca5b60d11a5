"""What ordinary programs expect of a file system. Where a script can run on the local disk too, that says what is right."""

import ctypes
import errno
import os
import pathlib
import socket
import subprocess
import sys
import time

import pytest

from harness import noise, program, wait_for
from mounts import Tree, errno_of, in_both_modes, is_mounted, shell, stopped
from nfs import EXCLUSIVE, GUARDED, Client, NfsServer, Op, sattr, status, u64

pytestmark = pytest.mark.disk

MIB = 1 << 20
HELPER = pathlib.Path(__file__).parents[2] / "deploy/mount.bixi"
libc = ctypes.CDLL(None, use_errno=True)
AS = "as() { setpriv --reuid $1 --regid $1 --clear-groups bash -c \"$2\" 2>/dev/null && echo $1 may || echo $1 may not; }\n"
SCRIPTS = {
    "access ACL": """
        echo text >file; chmod 600 file; setfacl -m u:1002:r,g:1003:rw file; getfacl -n file; stat -c %a file
        for user in 1002 1003 1004; do as $user 'cat file'; as $user ': >>file'; done
        chmod g=r file; getfacl -n file; as 1003 ': >>file'
        rsync -aHAX file copy; cp -p file copy2; getfacl -n copy copy2; getfattr -m - file
        setfacl -b file; getfacl -n file; getfattr -m - file; as 1002 'cat file'
        chown 1002:1005 copy; chmod 2750 copy; as 1002 'setfacl -m u:7:r copy'; stat -c %a copy
    """,
    "default ACL": """
        umask 077; mkdir shared plain; chmod 755 shared; setfacl -d -m u:1002:rwx,o::- shared
        for top in shared plain; do mkdir -p $top/a/b; touch $top/a/file; mkfifo $top/fifo; ln -s a $top/link; done
        getfacl -n shared/{a,a/b,a/file,fifo} plain/{a,a/file}; as 1002 'touch shared/a/own'; getfacl -n shared/a/own
        setfacl -k shared; touch shared/later; getfacl -n shared shared/later
    """,
    "capabilities": """
        for change in 'true' 'echo >>file' 'echo 1<>file' 'truncate -s 1 file' 'chown 5 file' 'chmod 700 file' 'mv file x; mv x file'; do
            rm -f file; echo text >file; setcap cap_net_raw+ep file; eval "$change"; echo "$change: $(getcap file)"
        done
        rsync -aX file copy; getcap copy; setcap -r copy; getcap copy
    """,
    "chown and set-id bits": """
        for mode in 4755 2755 2745 6755; do touch file; chmod $mode file; chown 5 file; stat -c %a file; rm file; done
        mkdir directory; chmod 6755 directory; chown 5:6 directory; stat -c %a directory
    """,
    "overlay": """
        mkdir -p lower/directory upper work merged; echo old | tee lower/{a,b,c} lower/directory/d >/dev/null
        unshare --mount bash -ec '
            mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay merged; cd merged
            echo new >>a; rm b; mv c e; rm -r directory; mkdir directory; ls -R; cat a e; cd ..; umount merged'
        find upper -printf '%p %y\\n' | sort
    """,
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with NfsServer(tmp_path_factory.mktemp("server"), "--nfs-no-root-squash") as server:
        yield server


def checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


@in_both_modes
# The namespace of the overlay holds copies of all mounts, which would delay the unmounts of other tests.
@pytest.mark.parametrize("name", [pytest.param(name, marks=[pytest.mark.alone] * (name == "overlay")) for name in SCRIPTS])
def test_script_prints_what_it_prints_on_the_local_disk(tree, name):
    outputs = []
    for place in tree.folder / "local", tree.mount("suid", "dev").path / "top":
        place.mkdir()
        outputs.append(shell(place, AS + SCRIPTS[name]))
    assert outputs[1] == outputs[0]
    tree.fsck()


def test_other_mounts_and_nfs_follow_an_acl_at_once(tree):
    one, other, nfs = tree.mount().path, tree.mount().path, Client(tree.server, uid=1002)
    shell(one, "mkdir -m 700 top; echo text >top/file; chmod 600 top/file")
    root = nfs.mount(f"/{tree.name}")
    top = nfs.lookup(root, "top")
    for change, answer in ("-m u:1002:rx top top/file", "OK"), ("-m u:1002:- top/file", "ACCES"), ("-m u:1002:r top/file", "OK"):
        shell(one, f"setfacl {change}")
        assert shell(other, AS + "as 1002 'cat top/file'").endswith("may\n" if answer == "OK" else "may not\n")
        assert status(nfs.read, nfs.lookup(top, "file")) == answer
    assert status(nfs.create, top, "new") == status(nfs.write, nfs.lookup(top, "file"), 0, b"x") == "ACCES"


@pytest.mark.parametrize("change", ["-x u:1002", "-b"])
def test_acl_that_a_kernel_has_kept_does_not_count_under_a_new_name(tree, change):
    one, other = tree.mount().path, tree.mount().path
    shell(one, "mkdir old new; echo text >old/file; chmod 640 old/file; setfacl -m u:1002:r old/file")
    assert shell(other, AS + "as 1002 ': <old/file'") == "1002 may\n"
    # Past the lifetime of its attributes, a recall takes nothing from the kernel.
    time.sleep(1.5)
    shell(one, f"setfacl {change} old/file; mv old/file new")
    assert shell(other, AS + "as 1002 ': <new/file'") == "1002 may not\n"


def test_default_acl_limits_the_mode_of_an_exclusive_create_by_nfs(tree):
    top, nfs = tree.mount().path, Client(tree.server, uid=1002)
    shell(top, "setfacl -d -m u::rwx,g::rwx,g:1003:rwx,o::- .")
    file = nfs.call(Op.CREATE, nfs.mount(f"/{tree.name}"), "file", EXCLUSIVE, u64(1))[0]
    for mode_afterwards in "640", "644":
        nfs.set(file, mode=0o644)
        assert shell(top, "stat -c %a file").strip() == mode_afterwards


def test_snapshot_and_restore_keep_acls_and_capabilities(tree):
    top = tree.mount().path
    show = "getfacl -nR top | sort; getcap top/file"
    shell(top, "mkdir top; touch top/{file,plain}; setfacl -m u:5:r top/file; setcap cap_chown+p top/file")
    before = shell(top, show)
    tree.run("fs", "snapshots", tree.name, "--take", "then")
    shell(top, "setfacl -b top/file; setcap -r top/file; setfacl -d -m u:6:rwx .")
    assert shell(top / ".snap/then", show) == before != shell(top, show)
    tree.run("fs", "restore", f"{tree.name}/top", "--from", "then")
    assert shell(top, show) == before


def test_put_follows_the_group_and_default_acl_of_its_directory(tree):
    top, s3 = tree.mount().path, tree.server.client()
    shell(top, "mkdir -m 2770 team; chgrp 1002 team; mkdir acl plain; setfacl -d -m u:1003:rwx acl")
    shell(top, "touch plain/old; chmod 600 plain/old; setfacl -m u:1003:rw plain/old")
    shell(top, "mkdir -m 2750 masked; setfacl -m u:1003:rwx masked")
    for key in "team/sub/file", "masked/sub/file", "acl/sub/file", "plain/file", "plain/old":
        s3.put_object(Bucket=tree.name, Key=key, Body=b"text")
    assert shell(top, "stat -c '%a %g' team/sub team/sub/file plain/file") == "2770 1002\n660 1002\n644 0\n"
    assert shell(top, "stat -c %a masked masked/sub masked/sub/file") == "2770\n2750\n640\n", "a mask is no right of the group"
    writes = "as 1002 ': >>team/sub/file'; as 1003 ': >>acl/sub/file'; as 1003 ': >>plain/old'; as 1003 ': >>plain/file'"
    assert shell(top, AS + writes) == "1002 may\n1003 may\n1003 may\n1003 may not\n"


@in_both_modes
def test_unnamed_file_gets_a_name_or_goes_with_its_descriptor(tree):
    top, data = tree.mount().path, noise("unnamed", 100_000)
    named, dropped = (os.open(top, os.O_TMPFILE | os.O_RDWR, 0o640) for _ in range(2))
    for descriptor in named, dropped:
        os.write(descriptor, data)
    assert os.listdir(top) == [] and os.fstat(named).st_nlink == 0 and os.pread(dropped, MIB, 0) == data
    os.close(dropped)
    wait_for("the closed one is purged", lambda: tree.fsck()["orphans"] == 1)
    at_cwd, follow = -100, 0x400
    checked(libc.linkat(at_cwd, b"/proc/self/fd/%d" % named, at_cwd, bytes(top / "file"), follow))
    os.close(named)
    other = tree.mount().path / "file"
    assert other.read_bytes() == data and (other.stat().st_nlink, other.stat().st_mode) == (1, 0o100640)
    assert tree.fsck()["orphans"] == 0 and tree.run("fs", "usage", tree.name)["bytes"] == len(data)


def test_handle_opens_a_file_that_the_kernel_has_forgotten(tree):
    top, other = tree.mount().path, tree.mount().path
    shell(top, "mkdir -p a/b; echo text >a/b/file")
    handles = {name: ctypes.create_string_buffer((128).to_bytes(4, sys.byteorder), 136) for name in ("a/b/file", "a/b")}
    for name, handle in handles.items():
        checked(libc.name_to_handle_at(-100, bytes(top / name), handle, ctypes.byref(ctypes.c_int()), 0))
    (other / "a").rename(other / "moved")
    # A remount drops the names and inodes that nobody uses, of this file system alone.
    subprocess.run([program(), "mount", tree.name, top, "-o", "remount"], check=True)
    root = os.open(top, os.O_RDONLY)
    file, directory = (checked(libc.open_by_handle_at(root, handle, os.O_RDONLY)) for handle in handles.values())
    assert os.read(file, 9) == b"text\n" and os.readlink(f"/proc/self/fd/{directory}") == f"{top}/moved/b"
    for descriptor in file, directory:
        os.close(descriptor)
    (other / "moved/b/file").unlink()

    def is_stale() -> bool:
        opened = libc.open_by_handle_at(root, handles["a/b/file"], os.O_RDONLY)
        return ctypes.get_errno() == errno.ESTALE if opened < 0 else os.close(opened)

    wait_for("the handle is stale", is_stale, pause=2)
    os.close(root)


@pytest.mark.alone
def test_idmapped_mount_shifts_owners(tree):
    top = tree.mount().path
    (tree.folder / "shifted").mkdir()
    shell(top, "touch old; chown 5:5 old")
    with subprocess.Popen(["unshare", "--user", "sh", "-c", "echo; read _"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        holder.stdout.readline()
        for name in "uid_map", "gid_map":
            pathlib.Path(f"/proc/{holder.pid}/{name}").write_text("0 1000 100")
        namespace = os.open(f"/proc/{holder.pid}/ns/user", os.O_RDONLY)
    open_tree, move_mount, mount_setattr, clone, empty_path, idmap = 428, 429, 442, 1, 0x1000, 0x100000
    copy = checked(libc.syscall(open_tree, -100, bytes(top), clone))
    result = libc.syscall(mount_setattr, copy, b"", empty_path, (ctypes.c_uint64 * 4)(idmap, 0, 0, namespace), ctypes.c_long(32))
    try:
        if tuple(int(part) for part in os.uname().release.split(".")[:2]) < (6, 12):
            assert errno_of(checked, result) == errno.EINVAL
            return
        checked(result)
        checked(libc.syscall(move_mount, copy, b"", -100, bytes(tree.folder / "shifted"), 4))
        assert shell(tree.folder / "shifted", AS + "stat -c %u old; as 1007 'echo text >new'") == "1005\n1007 may\n"
        assert (top / "new").stat().st_uid == 7
    finally:
        os.close(copy)
        os.close(namespace)
        if is_mounted(tree.folder / "shifted"):
            subprocess.run(["umount", tree.folder / "shifted"], check=True)


def test_copy_stores_nothing_and_is_independent_of_its_source(tmp_path):
    with NfsServer(tmp_path) as server, Tree(server) as tree:
        top, data = tree.mount().path, noise("copied", 20 * MIB)
        (top / "source").write_bytes(data)
        wait_for("the source is counted", lambda: server.status()["live_bytes"] >= len(data))
        shell(top, "cp source first; cp source second")
        for name, offset in ("source", MIB), ("first", 2 * MIB):
            with open(top / name, "r+b") as file:
                os.pwrite(file.fileno(), b"changed", offset)
        other = tree.mount().path
        assert (other / "second").read_bytes() == data
        assert (other / "first").read_bytes() == data[: 2 * MIB] + b"changed" + data[2 * MIB + 7 :]
        tree.fsck()
        assert server.status()["live_bytes"] < len(data) + MIB
        shell(top, "rm source first")
        wait_for("they are purged", lambda: tree.fsck()["orphans"] == 0)
        assert (tree.mount().path / "second").read_bytes() == data
        (top / "second").unlink()
        wait_for("the bytes are free", lambda: server.status()["live_bytes"] == 0)


def test_df_counts_no_holes_except_against_a_quota(tree):
    def used(place) -> int:
        space = os.statvfs(place)
        return (space.f_blocks - space.f_bfree) * space.f_frsize

    top = tree.mount().path
    shell(top, "mkdir limited; truncate -s 10T sparse; dd if=/dev/zero of=sparse bs=1M count=2 conv=notrunc status=none")
    shell(top, "truncate -s 6M limited/sparse; mv sparse moved")
    assert used(top) == 2 * MIB
    tree.run("fs", "quota", f"{tree.name}/limited", "--bytes", "8M")
    assert used(tree.mount(directory="limited").path) == 6 * MIB
    shell(top, "fallocate --punch-hole --offset 0 --length 1M moved")
    assert used(top) == MIB
    tree.fsck()


def test_with_the_server_away_a_killed_process_ends_and_an_idle_mount_unmounts(tree):
    busy, idle = tree.mount(), tree.mount()
    (idle.path / "file").write_text("text")
    writer = "import sys; file = open(sys.argv[1], 'wb', 0); print(flush=True); input(); file.write(b'x'); print(flush=True); input()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with subprocess.Popen([sys.executable, "-c", writer, busy.path / "written"], **pipes) as dirty:
        dirty.stdout.readline()
        dirty.stdin.write(b"\n")
        dirty.stdout.readline()
        with stopped(tree.server.process):
            waiting = subprocess.Popen(["mkdir", busy.path / "new"])
            with pytest.raises(subprocess.TimeoutExpired):
                waiting.wait(2)
            for process in waiting, dirty:
                process.kill()
                assert process.wait(20) == -9
            subprocess.run(["umount", idle.path], check=True, timeout=20)
            assert idle.process.wait(20) == 0, idle.log.read_text()


@pytest.mark.alone
@pytest.mark.parametrize("kind", ["bixi", "fuse.bixi"])
def test_mount_command_takes_the_usual_options_and_remounts(tree, kind):
    tree.mount()
    label = 'context="system_u:object_r:tmp_t:s0:c1,c2"'
    options = f"strictatime,{label},admin={tree.server.admin},credentials={tree.server.credentials_path}"
    # The program is installed in a mount namespace, where nothing else sees it. FUSE's own helper serves the type `fuse.bixi`.
    script = f"""
        mkdir place bin; cp '{HELPER}' /sbin/mount.fuse3 bin; ln -s mount.fuse3 bin/mount.fuse; ln -s '{program()}' bin/bixi
        mount --bind bin /sbin; mount --bind bin /usr/local/bin
        mount -t {kind} -o "$OPTIONS" {tree.name} place; findmnt -no FSTYPE place
        mount -o remount,ro place; touch place/file 2>&1 | grep -o Read-only
        mount -o remount,rw place; touch place/file; ls place; umount place
    """
    argv = ["unshare", "--mount", "sh", "-ec", script]
    environment = {**os.environ, "OPTIONS": options}
    done = subprocess.run(argv, cwd=tree.folder, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0 and done.stdout.split() == ["fuse.bixi", "Read-only", "file"], done


def test_background_mount_logs_to_the_system_and_outlives_its_log(tree):
    tree.mount()
    # The socket is /dev/log in a mount namespace of the test's own.
    script = f"""
        mkdir place dev; mount -t tmpfs none dev; cp -a /dev/fuse /dev/null /dev/urandom dev; ln -s "$PWD/log" dev/log; mount --move dev /dev
        '{program()}' mount {tree.name} place --daemon
        ls place; read line; echo text >place/file; cat place/file; umount place
    """
    environment = {**tree.environment(), "BIXI_LOG": "debug"}
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as log:
        log.bind(str(tree.folder / "log"))
        log.settimeout(60)
        argv = ["unshare", "--mount", "sh", "-ec", script]
        with subprocess.Popen(argv, cwd=tree.folder, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell_process:
            assert b" DEBUG " in log.recv(1 << 16)
            log.close()
            assert shell_process.communicate(b"\n", timeout=60)[0] == b"text\n" and shell_process.returncode == 0


def test_nfs_replies_carry_the_attributes_before_and_after_a_change(tree):
    nfs = Client(tree.server)
    root = nfs.mount(f"/{tree.name}")
    directory, file = nfs.mkdir(root, "directory"), nfs.create(root, "file")
    calls = [
        (file, 0, Op.WRITE, file, u64(0), 4, 0, b"text"),
        (file, 0, Op.SETATTR, file, sattr(size=2), 0),
        (root, 2, Op.CREATE, root, "new", GUARDED, sattr(0o644)),
        (root, 2, Op.MKDIR, root, "sub", sattr(0o755)),
        (directory, 1, Op.LINK, file, directory, "link"),
        (root, 0, Op.RENAME, root, "new", directory, "moved"),
        (directory, 2, Op.RENAME, root, "sub", directory, "sub"),
        (directory, 0, Op.REMOVE, directory, "moved"),
    ]
    for changed, position, *call in calls:
        old = nfs.stat(changed)
        before, after = nfs.call(*call)[position : position + 2]
        assert before == old.size and old != after == nfs.stat(changed), call[0]
