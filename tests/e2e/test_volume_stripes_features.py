"""Volumes whose large writes went straight into stripes, beside the other features: what was acknowledged reads back."""

import contextlib
import os
import random
import subprocess

import pytest

from harness import LEVEL_37, previous_program, program, wait_for
from machines import MIB, Machine, cluster_of
from mounts import Tree
from nbd import WRITE, Nbd
from remotes import Store

pytestmark = pytest.mark.long

KIB = 1 << 10
SIZE = 24 * MIB + 512
LENGTHS = (1, 511, 4 * KIB, 16 * KIB + 1, 127 * KIB, 128 * KIB, 256 * KIB - 1, 640 * KIB + 7, MIB, 3 * MIB + 13)


class Image:
    """What a volume must hold."""

    def __init__(self, content: bytes, seed: int = 0):
        self.bytes, self.random = bytearray(content), random.Random(seed)

    def churn(self, device: Nbd, rounds: int = 10, is_compressible: bool = False) -> bytes:
        """Each round sends writes of odd lengths at once, which do not overlap, and then zeroes a range."""
        for _ in range(rounds):
            offset, count = self.random.randrange(len(self.bytes)), 0
            while count < 16 and offset < len(self.bytes):
                len_bytes = min(self.random.choice(LENGTHS), len(self.bytes) - offset)
                period = 251 if is_compressible else len_bytes
                data = (self.random.randbytes(period) * (len_bytes // period + 1))[:len_bytes]
                device.send(WRITE, offset, len_bytes, data)
                self.bytes[offset : offset + len_bytes] = data
                offset, count = offset + len_bytes + self.random.choice((0, 0, 5)), count + 1
            for _ in range(count):
                list(device.chunks())
            offset, len_bytes = self.random.randrange(len(self.bytes) - MIB), self.random.choice(LENGTHS[:-1])
            device.zero(offset, len_bytes)
            self.bytes[offset : offset + len_bytes] = bytes(len_bytes)
        return bytes(self.bytes)


def check(server: Machine, name: str, content: bytes) -> None:
    read = server.read_volume(name, len(content))
    wrong = [at for at in range(0, len(content), 4 * KIB) if read[at : at + 4 * KIB] != content[at : at + 4 * KIB]]
    assert not wrong, f"{len(wrong)} blocks of {name} differ"


def crash(server: Machine) -> None:
    server.kill()
    server.start()


def create(server: Machine, policy: str = "ec:2+1", *flags) -> tuple[Image, Nbd]:
    server.run("volume", "create", "v", "--size", SIZE, "--redundancy", policy, *flags)
    return Image(bytes(SIZE)), Nbd(server.nbd).go("v")


def fsck(server: Machine) -> None:
    assert server.ask("fsck")["sound"]


def shard_bytes(server: Machine) -> int:
    return sum(disk["shard_bytes"] for disk in server.disks())


def released() -> str:
    if not os.path.exists(path := previous_program(LEVEL_37)):
        pytest.skip(f"`make previous` builds the program of {LEVEL_37}")
    return path


@contextlib.contextmanager
def host(server: Machine, path: str, name: str = "v"):
    """Yields a guest's connection to `bixi volume attach` of that program, or None if that has ended, and its log. It is then killed."""
    socket, log = server.folder / "host.sock", server.folder / "host.log"
    argv = [path, "volume", "attach", name, "--nbd-unix", socket, "--admin-addr", server.admin, "--credentials", server.credentials_path]
    with open(log, "wb") as out, subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=out, stderr=out) as process:
        try:
            wait_for("it serves or ends", lambda: "ready" in log.read_text() or process.poll() is not None)
            yield Nbd(f"unix:{socket}").go(name) if process.poll() is None else None, log
        finally:
            process.kill()


@pytest.fixture
def server(tmp_path):
    with Machine(tmp_path, dirs=4) as server:
        server.extra = ("--internal-addr", server.internal)
        server.start()
        yield server


@pytest.mark.parametrize(("data", "parity", "flags"), [(3, 1, ("--encrypt",)), (10, 3, ())])
def test_odd_writes_in_flight_survive_a_kill_that_takes_disks_with_it(tmp_path, data, parity, flags):
    """The replay itself has to do without the shards of the lost disks."""
    with Machine(tmp_path, dirs=data + parity) as server:
        server.start()
        image, device = create(server, f"ec:{data}+{parity}", *flags)
        written = image.churn(device, 20)
        server.kill()
        for directory in server.dirs[-parity:]:
            directory.rename(directory.with_suffix(".away"))
        server.start()
        check(server, "v", written)


def test_snapshots_clones_rollbacks_and_resizes_hold_with_kills_between_them(server):
    image, device = create(server)
    first = image.churn(device)
    server.run("volume", "snapshot", "v@first")
    image.churn(device)
    crash(server)
    server.run("volume", "detach", "v", "--force")
    server.run("volume", "rollback", "v@first", "--yes")
    server.run("volume", "clone", "v@first", "clone")
    server.run("volume", "resize", "clone", "--size", SIZE + 5 * MIB)
    written = Image(first, 1).churn(Nbd(server.nbd).go("v"), 4)
    cloned, device = Image(first + bytes(5 * MIB), 2), Nbd(server.nbd).go("clone")
    cloned.churn(device, 2)
    server.run("volume", "flatten", "clone")
    cloned.churn(device, 3)
    crash(server)
    check(server, "v", written)
    check(server, "v@first", first)
    device = Nbd(server.nbd).go("clone")
    wait_for("the clone is flat", lambda: not server.ask("volume", "status", "clone")["cloned_from"], pause=0.3)
    server.run("volume", "delete", "v@first", "--yes")
    server.run("reclaim")
    crash(server)
    check(server, "clone", cloned.bytes)
    check(server, "v", written)
    fsck(server)


def test_exports_and_a_backup_hold_the_stripes_of_a_killed_host(server, tmp_path):
    server.run("volume", "create", "v", "--size", SIZE, "--redundancy", "ec:2+1")
    image = Image(bytes(SIZE))
    with host(server, program()) as (device, _):
        image.churn(device)
        server.run("volume", "snapshot", "v@first")
        written = image.churn(device, 4)
    server.run("volume", "detach", "v", "--force")
    store = Store(server.access, tmp_path)
    server.run("remote", "add", "store", store.url, *store.with_secret)
    server.run("backup", "set", "store", "--every", "off", "--only", "v", *store.with_passphrase)
    server.run("backup", "run")
    server.run("backup", "restore", "store", "v", "--as", "restored", *store.with_passphrase)
    server.run("volume", "snapshot", "v@second")
    server.run("volume", "export", "v@first", "-o", tmp_path / "first", "--format", "qcow2")
    server.run("volume", "export", "v@second", "-o", tmp_path / "changes", "--format", "qcow2", "--since", "v@first")
    server.run("volume", "import", tmp_path / "first", "imported", "--redundancy", "ec:3+1", "--encrypt")
    server.run("volume", "import", tmp_path / "changes", "imported", "--onto")
    crash(server)
    check(server, "restored", written)
    check(server, "imported", written)
    fsck(server)


def test_stripes_that_need_a_replay_are_drained_compressed_and_outlast_a_change_of_redundancy(server):
    server.run("cluster", "set-compression", "on", "--after", "1s")
    image, device = create(server)
    image.churn(device, 25, is_compressible=True)
    server.run("disk", "drain", server.disk(server.dirs[3])["disk"], "--wait")
    image.churn(device, 5, is_compressible=True)
    server.set_redundancy("copies:2")
    server.run("reclaim")
    image.churn(device, 5, is_compressible=True)
    crash(server)
    server.run("reclaim")
    check(server, "v", image.bytes)
    server.run("volume", "detach", "v", "--force")
    server.run("reclaim")
    assert server.status()["space"]["saved_bytes"] > 0
    crash(server)
    check(server, "v", image.bytes)
    fsck(server)


def test_fio_verifies_its_overwrites_and_their_space_comes_back(server):
    server.run("volume", "create", "v", "--size", 64 * MIB, "--redundancy", "ec:3+1")
    argv = ["fio", "--name=v", "--ioengine=nbd", f"--uri=nbd://{server.nbd}/v", "--size=64M", "--rw=randwrite", "--iodepth=64"]
    argv += ["--bsrange=512-2M", "--verify=crc32c", "--verify_state_save=0", "--loops=8"]
    subprocess.run(argv, check=True, cwd=server.folder)
    written = server.read_volume("v", 32 * MIB)
    crash(server)
    check(server, "v", written)
    server.run("reclaim")
    wait_for("overwritten data is freed", lambda: server.ask("volume", "status", "v")["stored"] < 256 * MIB, pause=0.3)
    check(server, "v", written)
    device = Nbd(server.nbd).go("v")
    device.trim(0, 64 * MIB)
    device.disconnect()
    server.run("volume", "detach", "v", "--force")
    server.run("reclaim")
    wait_for("trimmed data is freed", lambda: server.ask("volume", "status", "v")["stored"] < 16 * MIB, pause=0.3)
    server.run("volume", "delete", "v", "--yes")
    server.run("volume", "purge", "v", "--yes")
    wait_for("the disks are empty", lambda: shard_bytes(server) < MIB, pause=0.3)
    fsck(server)


def test_another_node_takes_over_the_stripes_of_one_that_stays_dead(tmp_path):
    with cluster_of(tmp_path, "abcd") as (a, b, c, _):
        image, device = create(c)
        image.churn(device)
        c.kill()
        a.run("volume", "detach", "v", "--force")
        check(a, "v", image.bytes)
        image.churn(Nbd(a.nbd).go("v"))
        b.run("volume", "detach", "v", "--force")
        check(b, "v", image.bytes)


def test_a_released_host_reads_snapshots_clones_and_rollbacks_of_stripes(server):
    old = released()
    server.run("volume", "create", "v", "--size", SIZE, "--redundancy", "ec:2+1", "--encrypt")
    image = Image(bytes(SIZE))
    with host(server, program()) as (device, _):
        first = image.churn(device)
        server.run("volume", "snapshot", "v@first")
        image.churn(device)
    server.run("volume", "detach", "v", "--force")
    with host(server, old) as (device, log):
        assert device.read(0, SIZE) == image.bytes if device else "Upgrade bixi" in log.read_text()
    server.run("volume", "clone", "v@first", "clone")
    if device:
        server.run("volume", "detach", "v", "--force")
    server.run("volume", "rollback", "v@first", "--yes")
    for name in ("v@first", "clone", "v"):
        with host(server, old, name) as (device, log):
            assert device, log.read_text()
            assert device.read(0, SIZE) == first
            written = first if "@" in name else Image(first, 1).churn(device, 4)
        check(server, name, written)
    fsck(server)


def test_a_cluster_goes_back_to_the_release_after_large_writes_and_then_finalizes_under_a_writer(tmp_path, monkeypatch):
    old, new = released(), program()

    def run_as(path: str) -> None:
        server.kill()
        monkeypatch.setenv("BIXI_TEST_PROGRAM", path)
        server.start()

    with Machine(tmp_path, dirs=3) as server:
        run_as(old)
        image, device = create(server)
        image.churn(device, 5)
        for path in (new, old, new):
            run_as(path)
            check(server, "v", image.bytes)
            fsck(server)
            image.churn(device := Nbd(server.nbd).go("v"))
        server.run("cluster", "finalize")
        image.churn(device, 20)
        crash(server)
        check(server, "v", image.bytes)
        fsck(server)


@pytest.mark.parametrize("change", ["write", "truncate", "append to a copy", "append to a copy by S3", "append after a self-copy"])
def test_a_changed_file_loses_the_md5_of_rclone(server, change):
    """`cp -a` and `rsync -X` take the MD5 along as an extended attribute."""
    s3 = server.client()
    with Tree(server) as tree:
        s3.put_object(Bucket=tree.name, Key="file", Body=b"bytes", Metadata={"md5chksum": "Szpiibs+OnMD6KFxpg/Pkg=="})
        path = tree.mount().path / "file"
        if "a copy" in change:
            subprocess.run(["cp", "-a", path, path := path.with_name("copy")], check=True)
        if "self-copy" in change:
            metadata = s3.head_object(Bucket=tree.name, Key="file")["Metadata"]
            s3.copy_object(Bucket=tree.name, Key="file", CopySource=f"{tree.name}/file", Metadata=metadata, MetadataDirective="REPLACE")
        if change == "truncate":
            os.truncate(path, 2)
        elif "S3" in change:
            s3.put_object(Bucket=tree.name, Key=path.name, Body=b"more", WriteOffsetBytes=5)
        else:
            with open(path, "r+b" if change == "write" else "ab") as file:
                file.write(b"more")
                file.flush()
                os.fsync(file.fileno())
        assert "md5chksum" not in s3.head_object(Bucket=tree.name, Key=path.name)["Metadata"]
