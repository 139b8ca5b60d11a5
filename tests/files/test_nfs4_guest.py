"""Linux's own client of NFS version 4, in a guest, while its gateway is killed or stopped and the address moves to another node."""

import concurrent.futures
import contextlib
import fcntl
import itertools
import os
import re
import signal
import sqlite3
import threading
import time
import types

import pytest

from guest.host import FileHost, needs_host
from harness import free_port, target_dir, wait_for
from identities import new_account
from machines import joined
from mounts import shell
from nfs4 import MovingAddress, NfsMachine
from posix_suites import FSX, PJDFSTEST
from tenants import Caller

pytestmark = [pytest.mark.long, pytest.mark.alone, needs_host, pytest.mark.timeout(1200)]

# The cases of pjdfstest that NFS itself fails. docs/use/nfs.md gives the reasons.
FAILED_BY_NFS = {"link::link_count_max", "unlink::open_file_not_freed"}
COUNTER = """
import fcntl, os
file = os.open("/mnt/counter", os.O_RDWR)
while not os.path.exists("/tmp/stop"):
    fcntl.lockf(file, fcntl.LOCK_EX)
    os.pwrite(file, b"%9d" % (int(os.pread(file, 9, 0)) + 1), 0)
    fcntl.lockf(file, fcntl.LOCK_UN)
    print(flush=True)
"""


@pytest.fixture(scope="module")
def address():
    with MovingAddress() as address:
        yield address


@pytest.fixture(scope="module")
def nodes(tmp_path_factory, address):
    folder, flags = tmp_path_factory.mktemp("nodes"), ("--nfs-no-root-squash", "--nfs-public-addr", f"127.0.0.1:{address.nfs_port}")
    with joined([NfsMachine(folder, name, *flags) for name in "abc"]) as machines:
        address.move_to(machines[1])
        yield machines


@pytest.fixture
def server(nodes):
    return nodes[0]


@pytest.fixture(scope="module")
def guest(tmp_path_factory):
    suites = [str(target_dir() / "suites/bin" / name) for name in ("pjdfstest", "fsx")]
    with FileHost(tmp_path_factory.mktemp("guest") / "host", programs=suites) as guest:
        users = {"root": 0, "daemon": 1, "bin": 2, "nobody": 65534, "nogroup": 65534}
        guest.write("/etc/passwd", "\n".join(f"{name}:x:{number}:{number}::/root:/bin/sh" for name, number in users.items()))
        guest.write("/etc/group", "\n".join(f"{name}:x:{number}:" for name, number in users.items()))
        yield guest
        guest.check(guest.lines())


@pytest.fixture
def mounted(guest, address, tree):
    guest.mount(address.nfs_port, tree.name, "/mnt")
    yield
    guest.run("umount -l /mnt")


@pytest.fixture
def fail_over(nodes, address):
    """Fails the node that has the address, by turns in both ways. It is back when the block ends. The first node serves the tests."""
    signals = itertools.cycle([signal.SIGKILL, signal.SIGSTOP])

    @contextlib.contextmanager
    def failed():
        node, how = address.node, next(signals)
        node.kill() if how == signal.SIGKILL else node.signal(how)
        address.move_to(nodes[2] if node is nodes[1] else nodes[1])
        try:
            yield
        finally:
            node.start() if how == signal.SIGKILL else node.signal(signal.SIGCONT)
        wait_for("three replicas answer", lambda: nodes[0].replicas() == (3, 3))

    return failed


def repeat_through_failovers(guest, fail_over, script: str, count: int = 2) -> int:
    """Runs a script again and again, with the round in $n. Returns the number of rounds."""
    guest.run("rm -f /tmp/stop")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        work = pool.submit(guest.run, f"n=0; while [ ! -e /tmp/stop ]; do n=$((n + 1)); {script}; done; echo; echo $n")
        try:
            for _ in range(count):
                time.sleep(2)
                with fail_over():
                    time.sleep(5)
        finally:
            guest.run("touch /tmp/stop")
    return int(work.result().split()[-1])


def test_a_mount_needs_no_options_and_has_holes_and_extended_attributes(guest, address, tree):
    guest.spawn("relay", f"nc -ll -p 2049 -e nc 10.0.2.2 {address.nfs_port}")
    assert "vers=4.2" in guest.run(f"mount -t nfs 127.0.0.1:/{tree.name} /mnt; grep /mnt /proc/mounts")
    guest.run("cd /mnt; yes | head -c 65536 >file; /usr/bin/fallocate -p -o 4096 -l 8192 file; setfattr -n user.colour -v red file")
    local = tree.mount().path / "file"
    assert os.getxattr(local, "user.colour") == b"red" and local.read_bytes().count(0) == 8192
    assert guest.run("/usr/bin/fallocate -l 100000 /mnt/long; wc -c </mnt/long; rm /mnt/long") == "100000"
    assert 'user.colour="red"' in guest.run("getfattr -d /mnt/file")
    assert guest.run("python3 -c 'import os; print(os.lseek(0, 0, os.SEEK_HOLE), os.lseek(0, 4096, os.SEEK_DATA))' </mnt/file") == "4096 12288"
    tree.run("fs", "snapshots", tree.name, "--take", "one")
    assert guest.run("rm /mnt/file; wc -c </mnt/.snap/one/file; umount /mnt; kill $(cat /tmp/relay.pid)") == "65536"
    guest.mount(address.nfs_port, tree.name, "/mnt", "vers=4.1")
    assert guest.run("cd /mnt; touch $(seq 300); ls -l | wc -l; cd; umount /mnt") == "301"


def test_a_program_runs_on_through_failovers_while_another_client_replaces_it(server, guest, mounted, tree, fail_over):
    guest.run("cp /usr/bin/sqlite3 /mnt/program; mkfifo /tmp/input")
    guest.spawn("program", "sh -c 'exec /mnt/program <>/tmp/input'")
    guest.run("echo 'select 1;' >/tmp/input; until grep -q 1 /tmp/program.log; do sleep 0.2; done; sleep 2")
    server.client().put_object(Bucket=tree.name, Key="program", Body=b"a newer version")
    for _ in range(2):
        with fail_over():
            guest.run("echo 3 >/proc/sys/vm/drop_caches; ls /mnt; sleep 6")
    assert tree.fsck()["open_orphans"] == 1
    guest.run("echo 3 >/proc/sys/vm/drop_caches; printf '.help\\n.quit\\n' >/tmp/input; while kill -0 $(cat /tmp/program.pid); do sleep 0.2; done")
    assert ".timeout" in guest.run("cat /tmp/program.log")
    wait_for("its space is back", lambda: tree.fsck()["orphans"] == 0, 120)


def test_a_machine_mounts_two_nodes_by_their_own_addresses(nodes, guest, tree):
    for place, node in ("/mnt", nodes[1]), ("/second", nodes[2]):
        guest.mount(node.nfs_port, tree.name, place, "max_connect=2")
    guest.run("for n in $(seq 20); do dd if=/dev/zero of=/second/file$n bs=64k count=4 conv=fsync; done")
    assert guest.run("awk '/CREATE_SESSION/ { print $2 }' /proc/self/mountstats | sort -n | tail -1") in {"1", "2"}
    # Linux takes mounts of different minor versions for different clients, which keeps each with its node.
    guest.mount(nodes[2].nfs_port, tree.name, "/third", "vers=4.1")
    nodes[1].signal(signal.SIGSTOP)
    try:
        assert guest.run("echo written >/third/file; cat /third/file") == "written"
    finally:
        nodes[1].signal(signal.SIGCONT)
    guest.run("umount /mnt /second /third")


def test_pjdfstest_gives_what_it_gives_on_the_local_file_system(guest, mounted, fail_over):
    guest.write("/tmp/pjdfstest.toml", PJDFSTEST)

    def passed(place: str) -> set:
        output = guest.attempt(f"mkdir -p {place}; pjdfstest -c /tmp/pjdfstest.toml -p {place}")[1]
        print(*(line for line in output.splitlines() if not line.endswith("ok")), sep="\n")
        return set(re.findall(r"^(\S+)\s+ok$", output, re.MULTILINE))

    guest.run("mkdir /local; mount -t tmpfs none /local")
    expected = passed("/local")
    with fail_over():
        assert len(expected) > 300 and expected - passed("/mnt") <= FAILED_BY_NFS


def test_fsx_reads_what_it_wrote_through_failovers(guest, mounted, tree, fail_over):
    for name in "mmap", "holes":
        guest.write(f"/tmp/{name}.toml", FSX[name][1])
    repeat_through_failovers(guest, fail_over, "for name in mmap holes; do fsx -f /tmp/$name.toml -N 300 -S $n -P /tmp /mnt/$name; done", 4)
    assert guest.run("cd /mnt; md5sum holes mmap") == shell(tree.mount().path, "md5sum holes mmap").strip()


def test_git_works_between_failovers_and_a_mount_reads_its_repository(guest, mounted, tree, fail_over):
    """A call that is repeated at another node may find its own work done, so the address moves between git's commands."""
    git = "git -C /mnt -c user.name=tester -c user.email=tester@example.com"
    guest.run(f"{git} init -q")
    for name in "ab":
        with fail_over():
            guest.run(f"for n in $(seq 30); do echo {name}$n >/mnt/{name}$n; done; {git} add .; {git} commit -qm {name}; {git} gc -q")
    assert shell(tree.mount("writeback").path, "git fsck --full && git status --short && git log --format=%s").split() == ["b", "a"]


def test_git_keeps_every_commit_through_failovers_and_at_most_one_round_fails_at_each(guest, mounted, tree, fail_over):
    git = "git -C /mnt -c user.name=tester -c user.email=tester@example.com"
    guest.run(f"{git} init -q; touch /tmp/committed")
    # A repeated exclusive create or rename that fails can leave a lock file, which git asks its user to remove.
    commit = f"echo $n >/mnt/file$n && {git} add . && {git} commit -qm $n"
    script = f"if {commit}; then echo $n >>/tmp/committed; else find /mnt/.git -name '*.lock' -delete; fi"
    rounds = repeat_through_failovers(guest, fail_over, script, 4)
    committed = guest.run("cat /tmp/committed").split()
    print(f"{len(committed)} of {rounds} rounds were committed")
    assert committed and len(committed) >= rounds - 4
    assert set(committed) <= set(shell(tree.mount().path, "git fsck --full --no-dangling && git log --format=%s").split())


def test_sqlite_loses_no_row_beside_a_mount_and_through_failovers(guest, mounted, tree, fail_over):
    """The guest keeps its journal, since a deletion that is repeated at another node may find it gone."""
    insert = """sqlite3 /mnt/db '.timeout 200000' 'pragma journal_mode=truncate' "insert into rows values ('nfs')" >/dev/null"""
    path, is_over = tree.mount().path / "db", threading.Event()
    guest.run("sqlite3 /mnt/db 'create table rows (writer)'")

    def insert_locally() -> int:
        with contextlib.closing(sqlite3.connect(path, timeout=200, isolation_level=None)) as database:
            return sum(database.execute("insert into rows values ('mount')").rowcount for _ in iter(lambda: is_over.wait(0.3), True))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        local = pool.submit(insert_locally)
        try:
            rounds = repeat_through_failovers(guest, fail_over, insert)
        finally:
            is_over.set()
    found = guest.run("sqlite3 /mnt/db 'pragma integrity_check' 'select count(*) from rows group by writer order by writer'")
    assert found.split() == ["ok", str(local.result()), str(rounds)]


def test_a_counter_under_locks_of_nfs_and_both_kinds_of_mounts_loses_nothing(server, guest, mounted, tree, fail_over):
    s3, is_over = server.client(), threading.Event()
    s3.put_object(Bucket=tree.name, Key="counter", Body=b"0")

    def count_locally(place) -> int:
        count = 0
        with open(place / "counter", "r+b", buffering=0) as file:
            while not is_over.wait(0.02):
                fcntl.lockf(file, fcntl.LOCK_EX)
                os.pwrite(file.fileno(), b"%9d" % (int(os.pread(file.fileno(), 9, 0)) + 1), 0)
                fcntl.lockf(file, fcntl.LOCK_UN)
                count += 1
        return count

    def counted() -> int:
        return int(guest.run("wc -l </tmp/counts"))

    def goes_on(steps: int) -> None:
        before = counted()
        wait_for("the guest counts", lambda: counted() >= before + steps)

    guest.write("/tmp/counter.py", COUNTER)
    guest.run("rm -f /tmp/stop; touch /tmp/counts")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        counters = [pool.submit(count_locally, tree.mount(*options).path) for options in ((), ("writeback",))]
        in_guest = pool.submit(guest.run, "python3 /tmp/counter.py >/tmp/counts")
        try:
            for _ in range(4):
                goes_on(30)
                with fail_over():
                    moved = time.monotonic()
                    goes_on(2)
                    print(f"the guest went on {time.monotonic() - moved:.1f} s after the address had moved")
        finally:
            is_over.set()
            guest.run("touch /tmp/stop")
    counts = [one.result() for one in counters]
    assert in_guest.result() == "" and min(counts) > 0
    assert int(s3.get_object(Bucket=tree.name, Key="counter")["Body"].read()) == sum(counts) + counted()


def test_a_program_whose_lock_has_expired_gets_an_error_and_its_machine_goes_on(nodes, address, guest, mounted, tree):
    script = "exec 3<>/mnt/file; flock 3; touch /tmp/locked; until [ -e /tmp/back ]; do sleep 1; done; echo late | dd conv=fsync >&3"
    with concurrent.futures.ThreadPoolExecutor() as pool:
        holder = pool.submit(guest.attempt, script)
        guest.run("until [ -e /tmp/locked ]; do sleep 0.2; done")
        address.move_to(types.SimpleNamespace(nfs_port=free_port()))
        shell(tree.mount().path, "flock file -c 'echo kept >file'")
        address.move_to(nodes[1])
        guest.run("touch /tmp/back")
    assert "Input/output error" in holder.result()[1] and guest.run("flock /mnt/file cat /mnt/file") == "kept"


def test_bixi_mount_with_a_tenants_key_makes_and_removes_its_export(server, guest):
    anna = Caller(server, new_account(server))
    bucket = anna.new_tree()
    guest.sign_in(server.admin, anna.credentials_path)

    def mount(arguments: str) -> None:
        guest.spawn("mount", f"bixi mount {arguments} /mnt")
        guest.run("until grep -q ^mounted /tmp/mount.log; do kill -0 $(cat /tmp/mount.pid); sleep 0.2; done; rm /tmp/mount.log")

    def exports() -> list:
        return anna.bixi("export", "list")["exports"]

    guest.run(f"bixi mount {bucket} /mnt --daemon; mkdir /mnt/ann; echo kept >/mnt/ann/note; grep ' /mnt nfs4 ' /proc/mounts")
    assert "already mounted" in guest.run(f"bixi mount {bucket} /mnt", 4) and len(exports()) == 1
    assert guest.run("exec 3>/mnt/late; umount -l /mnt; sleep 1; dd if=/etc/passwd conv=fsync status=none >&3") == ""
    wait_for("the export is gone", lambda: not exports())

    mount(f"{bucket}/ann --read-only")
    assert guest.run("kill -9 $(cat /tmp/mount.pid); cat /mnt/note") == "kept"
    assert "Read-only" in guest.run("touch /mnt/new", 1)
    (left,) = exports()
    guest.run("umount /mnt")
    mount(bucket)
    assert [one["id"] == left["id"] for one in exports()] == [False]
    guest.run("exec 3>/mnt/open; echo unflushed >&3; kill $(cat /tmp/mount.pid); while grep -q ' /mnt ' /proc/mounts; do sleep 0.2; done")
    wait_for("the export is gone", lambda: not exports())
    assert anna.principal.client("s3").get_object(Bucket=bucket, Key="open")["Body"].read() == b"unflushed\n"

    for wrong, code in (f"{bucket}/none", 3), (f"{bucket} -o writeback", 2), (Caller(server, new_account(server)).new_tree(), 3):
        guest.run(f"bixi mount {wrong} /mnt", code)
    assert exports() == []
