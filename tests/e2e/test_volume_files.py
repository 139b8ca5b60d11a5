"""What `bixi volume export` and `import` do to files and volumes that are there already, and to files that are no disks."""

import json
import os
import signal
import stat
import subprocess
import time

import pytest

from harness import program, wait_for
from nbd import Nbd
from test_nbd import MIB, Nbdserver
from test_snapshots import snapshot, status, volume

CONFLICT, USAGE, NOT_FOUND, WOULD = 4, 2, 3, 8


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Nbdserver(tmp_path_factory.mktemp("files"), dirs=1)
    server.start()
    server.make("disk", 4 * MIB)
    client = Nbd(server.nbd).go("disk")
    client.write(0, b"a" * MIB)
    client.disconnect()
    snapshot(server, "disk@a")
    yield server
    assert server.stop() == 0


def test_an_export_replaces_nothing_but_files(server, tmp_path):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    os.mknod(tmp_path / "null", stat.S_IFCHR | 0o666, os.makedev(1, 3))
    for other in (pipe, tmp_path / "null", tmp_path):
        refused = volume(server, "export", "disk@a", "-o", other, code=CONFLICT)
        assert "no regular file" in refused.stderr and not other.is_file(), refused
    # A link stays one, and a file keeps its mode.
    kept, link = tmp_path / "kept", tmp_path / "link"
    kept.write_bytes(b"before")
    kept.chmod(0o640)
    link.symlink_to(kept)
    volume(server, "export", "disk@a", "-o", link)
    assert link.is_symlink() and kept.stat().st_size == 4 * MIB and stat.S_IMODE(kept.stat().st_mode) == 0o640
    assert [path.name for path in tmp_path.iterdir() if "partial" in path.name] == []


def test_an_export_of_an_encrypted_volume_is_private(server, tmp_path):
    volume(server, "create", "secret", "--size", "1M", "--encrypt")
    snapshot(server, "secret@a")
    volume(server, "export", "secret@a", "-o", tmp_path / "secret")
    assert stat.S_IMODE((tmp_path / "secret").stat().st_mode) == 0o600


def test_changes_alone_are_no_disk(server, tmp_path):
    client = Nbd(server.nbd).go("disk")
    client.write(2 * MIB, b"b" * 4096)
    client.disconnect()
    snapshot(server, "disk@b")
    change = tmp_path / "change"
    volume(server, "export", "disk@b", "-o", change, "--since", "disk@a")
    assert "--onto" in volume(server, "import", change, "restored", code=USAGE).stderr
    checked = subprocess.run(["qemu-img", "check", change], capture_output=True, text=True)
    assert checked.returncode == 0, checked
    volume(server, "clone", "disk@a", "restored")
    volume(server, "import", change, "restored", "--onto")
    client = Nbd(server.nbd).go("restored")
    assert client.read(0, 4096) == b"a" * 4096 and client.read(2 * MIB, 4096) == b"b" * 4096
    client.disconnect()


@pytest.mark.parametrize("kind", ["vmdk", "vhdx", "vdi", "vpc", "gzip"])
def test_files_that_are_no_disks_are_not_taken_for_one(server, tmp_path, kind):
    image = tmp_path / "image"
    if kind == "gzip":
        image.write_bytes(b"\x1f\x8b\x08" + bytes(600))
    else:
        subprocess.run(["qemu-img", "create", "-q", "-f", kind, image, "8M"], check=True)
    refused = volume(server, "import", image, f"from-{kind}", code=USAGE)
    assert "qemu-img convert" in refused.stderr, refused
    volume(server, "status", f"from-{kind}", code=NOT_FOUND)
    volume(server, "import", image, f"from-{kind}", "--format", "raw")


def test_nothing_is_applied_to_a_volume_in_use(server, tmp_path):
    server.make("used", MIB)
    client = Nbd(server.nbd).go("used")
    client.write(0, b"mine")
    (tmp_path / "raw").write_bytes(b"y" * MIB)
    for more in ((), ("--dry-run",)):
        assert "attached" in volume(server, "import", tmp_path / "raw", "used", "--onto", *more, code=CONFLICT).stderr
    assert client.read(0, 4) == b"mine"
    client.disconnect()
    applied = lambda: server.command("volume", "import", tmp_path / "raw", "used", "--onto").returncode == 0
    wait_for("its client has gone", applied)


@pytest.mark.parametrize("name", ["ü" * 40, "x" * 64, "a@b", "-x"])
def test_a_name_that_cannot_be_is_refused_before_anything_is_copied(server, tmp_path, name):
    (tmp_path / "raw").write_bytes(b"y" * MIB)
    names = lambda: [line.split()[0] for line in volume(server, "list").stdout.splitlines()]
    before = names()
    refused = volume(server, "import", tmp_path / "raw", "--", name, code=USAGE)
    assert "panicked" not in refused.stderr and names() == before


@pytest.mark.parametrize("by", [signal.SIGINT, signal.SIGKILL])
def test_an_import_that_is_broken_off_leaves_no_volume(server, tmp_path, by):
    image = tmp_path / "large"
    with open(image, "wb") as file:
        for number in range(512):
            file.write(number.to_bytes(2, "little") * (MIB // 2))
    environment = {**os.environ, "BIXI_ADMIN_ADDR": server.admin, "BIXI_CREDENTIALS": str(server.dirs[0] / "credentials")}
    running = subprocess.Popen([program(), "volume", "import", image, "large"], env=environment, stderr=subprocess.PIPE)
    names = lambda: [one["name"] for one in json.loads(volume(server, "list", "--output", "json").stdout)["volumes"]]
    wait_for("it has begun", lambda: any(name.startswith("large.import-") for name in names()), pause=0.01)
    time.sleep(0.2)
    running.send_signal(by)
    said = running.communicate(timeout=60)[1]
    left = [name for name in names() if name.startswith("large")]
    assert running.returncode != 0 and "large" not in left
    if by == signal.SIGINT:
        assert b"broken off" in said and left == []
    for name in left:
        deleted = lambda: server.command("volume", "delete", name, "--yes", "--keep-days", "0").returncode == 0
        wait_for("the writes that were sent have ended", deleted)


def test_limits_that_are_not_named_stay(server):
    server.make("slow", MIB)
    volume(server, "qos", "slow", "--iops", 10)
    volume(server, "qos", "slow", "--bandwidth", "10M")
    assert status(server, "slow")["qos"] == {"iops": 10, "bytes": 10 * MIB, "burst_s": 1}
    assert "10 requests/s" in volume(server, "qos", "slow").stdout
    volume(server, "qos", "slow", "--iops", 0)
    assert status(server, "slow")["qos"]["iops"] == 0 and status(server, "slow")["qos"]["bytes"] == 10 * MIB


def test_dry_runs_refuse_what_would_be_refused(server):
    for words, code in [
        (("resize", "none", "--size", "1G"), NOT_FOUND),
        (("resize", "disk", "--size", "512K"), CONFLICT),
        (("create", "disk", "--size", "1G"), CONFLICT),
        (("clone", "disk@none", "other"), NOT_FOUND),
        (("clone", "disk@a", "disk"), CONFLICT),
        (("rename", "none", "other"), NOT_FOUND),
        (("create", "other", "--size", "1G"), WOULD),
        (("resize", "disk", "--size", "1G"), WOULD),
    ]:
        volume(server, *words, "--dry-run", code=code)
    told = volume(server, "create", "other", "--size", "1G", "--dry-run", "--output", "json", code=WOULD)
    assert "other" in json.loads(told.stdout)["would_change"]


def test_the_holes_of_a_raw_file_are_not_read(server, tmp_path):
    """Four TiB would take hours."""
    image, place = tmp_path / "sparse", (4 << 40) - 8 * MIB
    with open(image, "wb") as file:
        file.truncate(4 << 40)
        file.seek(place)
        file.write(b"end" * 1000)
    volume(server, "import", image, "sparse")
    client = Nbd(server.nbd).go("sparse")
    assert client.size == 4 << 40 and client.read(place, 3000) == b"end" * 1000 and client.read(0, 9) == bytes(9)
    client.disconnect()
    # Onto a volume the holes are written over what was there.
    server.make("onto", 8 * MIB)
    client = Nbd(server.nbd).go("onto")
    client.write(0, b"x" * 8 * MIB)
    client.disconnect()
    with open(image, "wb") as file:
        file.truncate(8 * MIB)
        file.seek(4 * MIB)
        file.write(b"middle")
    wait_for("it is given up", lambda: server.command("volume", "import", image, "onto", "--onto").returncode == 0, pause=0.3)
    client = Nbd(server.nbd).go("onto")
    assert client.read(0, 8 * MIB) == bytes(4 * MIB) + b"middle" + bytes(4 * MIB - 6)
    client.disconnect()


def test_a_pipe_is_no_image(server, tmp_path):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    writer = subprocess.Popen(["sh", "-c", f"exec echo image > {pipe}"])
    assert "nbdcopy" in volume(server, "import", pipe, "piped", code=USAGE).stderr
    writer.wait()
