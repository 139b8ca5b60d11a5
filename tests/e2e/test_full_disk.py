"""A file system runs full under the one-process server: a clear error, nothing acked lost, reads and
deletes go on, and space comes back without a restart. Needs root (loop device)."""

import errno
import json
import os
import random
import shutil
import subprocess

import botocore.exceptions
import pytest

import nfs
from harness import Server, free_port, noise, wait_for
from mounts import Tree, delegated, errno_of, sync
from nbd import ENOSPC, Nbd, NbdError

pytestmark = [pytest.mark.disk, pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a loop device")]


@pytest.fixture
def small_disk(tmp_path, request):
    image, mount = tmp_path / "disk.img", tmp_path / "mnt"
    mount.mkdir()
    with open(image, "wb") as file:
        file.truncate(getattr(request, "param", 400 << 20))
    subprocess.run(["mkfs.ext4", "-q", "-F", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, mount], check=True)
    yield mount
    subprocess.run(["umount", mount], check=True)


def body(number: int) -> bytes:
    return random.Random(number).randbytes(1 << 20 if number % 3 else 4000)


# What is kept of the acked objects: the last third, so that whole chunks die, or every tenth, so that
# no chunk does and only compaction can give space back, on a disk that has none left.
@pytest.mark.parametrize(
    "kept",
    [
        pytest.param(lambda place, count: place >= count * 2 // 3, id="last third", marks=pytest.mark.long),
        pytest.param(lambda place, count: place % 10 == 0, id="every tenth"),
    ],
)
def test_reads_and_deletes_go_on_when_the_disk_is_full(small_disk, tmp_path, kept):
    server = Server(tmp_path / "server", [small_disk / "data"])
    server.start()
    try:
        client = server.client()
        client.create_bucket(Bucket="full")
        acked, refused = [], None
        for number in range(1000):
            try:
                client.put_object(Bucket="full", Key=str(number), Body=body(number))
                acked.append(number)
            except botocore.exceptions.ClientError as error:
                refused = error
                break
        assert refused is not None, "1000 MiB fitted into 400"
        status = refused.response["ResponseMetadata"]["HTTPStatusCode"]
        assert status in (503, 507), refused
        for number in acked:
            assert client.get_object(Bucket="full", Key=str(number))["Body"].read() == body(number)
        left = [number for place, number in enumerate(acked) if kept(place, len(acked))]
        for number in sorted(set(acked) - set(left)):
            client.delete_object(Bucket="full", Key=str(number))

        def takes_writes():
            try:
                return client.put_object(Bucket="full", Key="again", Body=b"x" * (1 << 20))
            except botocore.exceptions.ClientError:
                return None

        wait_for("space comes back", takes_writes, pause=1)
        for number in left:
            assert client.get_object(Bucket="full", Key=str(number))["Body"].read() == body(number)
    finally:
        server.stop()


@pytest.mark.long
def test_a_volume_on_a_full_disk_is_read_and_trimmed_and_then_written_again(small_disk, tmp_path):
    mib = 1 << 20
    nbd = f"127.0.0.1:{free_port()}"
    server = Server(tmp_path / "server", [small_disk / "data"], extra=("--nbd-addr", nbd))
    server.start()
    try:
        assert server.command("volume", "create", "full", "--size", "1g").returncode == 0
        client, written = Nbd(nbd, timeout=120).go("full"), 0
        with pytest.raises(NbdError) as refused:
            for written in range(1000):
                client.write(written * mib, noise(f"full {written}", mib))
        assert refused.value.number == ENOSPC, refused.value
        for number in range(0, written, 7):
            assert client.read(number * mib, mib) == noise(f"full {number}", mib)
        # What is left is in chunks that are mostly free, one of eight MiB.
        for number in range(written + 1):
            if number % 8:
                client.trim(number * mib, mib)

        def takes_writes():
            try:
                client.write(mib, b"x" * mib)
                return True
            except NbdError as error:
                assert error.number == ENOSPC, error

        wait_for("space comes back", takes_writes, pause=1)
        for number in range(0, written, 8):
            assert client.read(number * mib, mib) == noise(f"full {number}", mib)
        # What was given back to the file system is not taken for the store's after a restart.
        client.trim(0, 1000 * mib)
        free = lambda: shutil.disk_usage(small_disk).free
        # The volume keeps the chunk that it appends to: up to 63 MiB, depending on when it was begun.
        kept = lambda: json.loads(server.command("volume", "status", "full", "--output", "json").stdout)["stored"]
        wait_for("the file system has space again", lambda: free() + min(kept(), 63 * mib) > 200 * mib, pause=1)
        client.disconnect()
        assert server.stop() == 0
        server.start()
        client = Nbd(nbd, timeout=120).go("full")
        with pytest.raises(NbdError) as refused:
            for written in range(1000):
                client.write(written * mib, noise(f"again {written}", mib))
        assert refused.value.number == ENOSPC and free() > 40 * mib, (refused.value, free())
        assert server.command("status").returncode == 0
        assert client.read(0, mib) == noise("again 0", mib)
        client.disconnect()
    finally:
        server.stop()


def fill_up(mount):
    """What a neighbour does: a file that takes the last byte, root's own too."""
    with open(mount / "neighbour", "ab", buffering=0) as file:
        for size in (1 << 20, 4096):
            try:
                while True:
                    file.write(b"n" * size)
                    os.fsync(file.fileno())
            except OSError as error:
                assert error.errno == errno.ENOSPC
    assert shutil.disk_usage(mount).free < 1 << 20


@pytest.mark.long
def test_a_neighbour_takes_the_last_byte_and_what_gives_space_back_still_works(small_disk, tmp_path):
    mib, nbd = 1 << 20, f"127.0.0.1:{free_port()}"
    server = Server(tmp_path / "server", [small_disk / "data"], extra=("--nbd-addr", nbd))
    server.start()
    run = server.command
    try:
        client = server.client()
        for name in ("kept", "gone"):
            client.create_bucket(Bucket=name)
            for number in range(20):
                client.put_object(Bucket=name, Key=str(number), Body=body(number))
        for name in ("full", "unwanted"):
            assert run("volume", "create", name, "--size", "64m").returncode == 0
            device = Nbd(nbd, timeout=60).go(name)
            for number in range(24):
                device.write(number * mib, noise(f"{name} {number}", mib))
            device.disconnect()
        fill_up(small_disk)
        # Also for a server that starts on the full disk after kill -9.
        server.kill()
        fill_up(small_disk)
        server.start()
        wait_for("it is told", lambda: run("status").stdout.startswith(b"FULL"))
        for number in range(20):
            assert client.get_object(Bucket="kept", Key=str(number))["Body"].read() == body(number)
        device = Nbd(nbd, timeout=60).go("full")
        for number in range(24):
            assert device.read(number * mib, mib) == noise(f"full {number}", mib)
        device.trim(8 * mib, 16 * mib)
        assert device.read(7 * mib, 2 * mib) == noise("full 7", mib) + bytes(mib)
        device.disconnect()
        # The server that was killed counts as its owner for half a minute.
        gone = lambda: run("volume", "delete", "unwanted", "--keep-days", "0", "--yes").returncode == 0
        wait_for("the volume is nobody's", gone, pause=0.5)
        for number in range(0, 20, 2):
            client.delete_object(Bucket="kept", Key=str(number))
        assert run("bucket", "delete", "gone", "--with-objects", "--keep-days", "0", "--yes").returncode == 0
        wait_for("space comes back", lambda: shutil.disk_usage(small_disk).free > 20 * mib, patience=120, pause=1)
        (small_disk / "neighbour").unlink()

        def takes_writes():
            try:
                return client.put_object(Bucket="kept", Key="again", Body=b"x" * mib)
            except botocore.exceptions.ClientError:
                return None

        wait_for("it takes writes", takes_writes, pause=1)
        for number in range(1, 20, 2):
            assert client.get_object(Bucket="kept", Key=str(number))["Body"].read() == body(number)
    finally:
        server.stop()


@pytest.mark.long
def test_chunks_that_fill_up_together_leave_the_reserve_alone(small_disk, tmp_path):
    """Without a neighbour: each open chunk has space on the disk that it has hardly written to."""
    mib, nbd, count = 1 << 20, f"127.0.0.1:{free_port()}", 40
    server = Server(tmp_path / "server", [small_disk / "data"], extra=("--nbd-addr", nbd))
    server.start()
    try:
        devices = []
        for number in range(count):
            assert server.command("volume", "create", f"v{number}", "--size", "1g").returncode == 0
            devices.append(Nbd(nbd, timeout=120).go(f"v{number}"))
            devices[-1].write(0, noise(f"first {number}", 4096))
        open_ones, at = set(range(count)), mib
        while open_ones:
            for number in sorted(open_ones):
                try:
                    devices[number].write(at, noise(f"more {number}", mib // 2))
                except NbdError as error:
                    assert error.number == ENOSPC, error
                    open_ones.remove(number)
            at += mib
        left = shutil.disk_usage(small_disk).free + (small_disk / "data" / "reserve").stat().st_size
        assert left > 32 * mib, left
        for number, device in enumerate(devices):
            assert device.read(0, 4096) == noise(f"first {number}", 4096)
            device.disconnect()
        for number in range(count):
            gone = lambda: server.command("volume", "delete", f"v{number}", "--yes", "--keep-days", "0").returncode == 0
            wait_for("its client has gone", gone)
        wait_for("space comes back", lambda: shutil.disk_usage(small_disk).free > 200 * mib, pause=1)
    finally:
        server.stop()


@pytest.mark.long
def test_write_to_a_mount_fails_when_the_disk_is_full_and_space_comes_back(small_disk, tmp_path):
    server = Server(tmp_path / "server", [small_disk / "data"])
    server.start()
    try:
        with Tree(server) as tree:
            place, block, written = tree.mount().path, body(1), 0
            with open(place / "large", "w+b", buffering=0) as file:
                with pytest.raises(OSError) as refused:
                    for _ in range(1000):
                        written += file.write(block)
                assert refused.value.errno == errno.ENOSPC and os.fstat(file.fileno()).st_size == written > 0
                assert os.pread(file.fileno(), len(block), (written // len(block) - 1) * len(block)) == block
            (place / "large").unlink()
            again = ["dd", "if=/dev/zero", f"of={place}/again", "bs=1M", "count=20", "status=none"]
            wait_for("space comes back", lambda: subprocess.run(again).returncode == 0, pause=1)
    finally:
        server.stop()


# A mount queues changes only while the pool has more than 1 GiB.
@pytest.mark.long
@pytest.mark.parametrize("small_disk", [3 << 30], indirect=True)
def test_write_back_reports_a_disk_that_runs_full_and_keeps_what_was_synced(small_disk, tmp_path):
    server = Server(tmp_path / "server", [small_disk / "data"])
    server.start()
    try:
        with Tree(server) as tree:
            top, synced = delegated(tree, tree.mount("writeback", f"saveto={tmp_path}")), 0
            left = shutil.disk_usage(small_disk).free - (150 << 20)
            subprocess.run(["fallocate", "--length", str(left), small_disk / "foreign"], check=True)
            with pytest.raises(OSError) as refused:
                for number in range(1000):
                    (top / str(number)).write_bytes(body(number))
                    if number % 10 == 9:
                        sync(top)
                        synced = number + 1
            assert refused.value.errno in (errno.ENOSPC, errno.EIO) and synced > 0
            with pytest.raises(OSError) as refused:
                (top / "more").write_bytes(bytes(100 << 20))
            assert refused.value.errno == errno.ENOSPC
            (small_disk / "foreign").unlink()
            if subprocess.run(["sync", top], check=False).returncode == 0:
                # The mount has heard of the full pool in time to stop queueing, so every completed write is stored.
                synced = number
            else:
                # Queued changes are saved aside, and no fsync succeeds until an operator has seen that.
                assert errno_of(sync, top) == errno.EIO
                assert tree.run("fs", "acknowledge", tree.name)["acknowledged"]
            again = ["dd", "if=/dev/zero", f"of={top}/again", "bs=1M", "count=20", "conv=fsync", "status=none"]
            wait_for("space comes back", lambda: subprocess.run(again, check=False).returncode == 0, pause=1)
            other = tree.mount().path / "top"
            assert all((other / str(number)).read_bytes() == body(number) for number in range(synced))
            tree.fsck()
    finally:
        server.stop()


@pytest.mark.long
def test_write_by_nfs_fails_when_the_disk_is_full_and_space_comes_back(small_disk, tmp_path):
    with nfs.NfsServer(tmp_path / "server", dirs=[small_disk / "data"]) as server, Tree(server) as tree:
        client, block, count = nfs.Client(server), body(1), 0
        root = client.mount(f"/{tree.name}")
        large, again = client.create(root, "large"), client.create(root, "again")

        def write(file, index):
            return nfs.status(client.write, file, index * len(block), block, [nfs.UNSTABLE, nfs.FILE_SYNC][index % 2])

        while (status := write(large, count)) == "OK":
            count += 1
        assert status == "NOSPC"
        client.commit(large)
        assert client.stat(large).size == count * len(block) > 0
        assert all(client.read(large, index * len(block)) == block for index in range(count))
        tree.fsck()
        client.call(nfs.Op.REMOVE, root, "large")
        wait_for("space comes back", lambda: all(write(again, index) == "OK" for index in range(20)), pause=1)
