"""Large writes to a volume go straight into stripes. They survive like all others, and no older host can misread them."""

import contextlib
import os
import subprocess

import pytest

from harness import LEVEL_37, noise, previous_program, program, wait_for
from machines import MIB, Machine
from nbd import Nbd

SIZE = 16 * MIB
KIB = 1 << 10


@pytest.fixture
def server(tmp_path):
    with Machine(tmp_path, dirs=3) as server:
        server.extra = ("--internal-addr", server.internal)
        server.start()
        yield server


def overwrite(device: Nbd, seed: str) -> bytes:
    """Large writes at odd places, each followed by small changes inside it. Returns the volume's bytes."""
    image = bytearray(noise(seed, SIZE))
    for offset in range(0, SIZE, MIB):
        device.write(offset, bytes(image[offset : offset + MIB]))
    for number, offset in enumerate(range(512, SIZE - 2 * MIB, 1500 * KIB)):
        for start, len_bytes in ((offset, 900 * KIB), (offset + 100 * KIB, 4 * KIB)):
            image[start : start + len_bytes] = noise(f"{seed} {number} {start}", len_bytes)
            device.write(start, bytes(image[start : start + len_bytes]))
        device.zero(offset + 200 * KIB, 8 * KIB)
        image[offset + 200 * KIB : offset + 208 * KIB] = bytes(8 * KIB)
    return bytes(image)


@contextlib.contextmanager
def host(server: Machine, path: str):
    """Yields a guest's connection to `bixi volume attach` of that program, or None if that has ended, and its log. It is then killed."""
    socket, log = server.folder / "host.sock", server.folder / "host.log"
    argv = [path, "volume", "attach", "v", "--nbd-unix", socket, "--admin-addr", server.admin, "--credentials", server.credentials_path]
    with open(log, "wb") as out, subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=out, stderr=out) as process:
        try:
            wait_for("it serves or ends", lambda: "ready" in log.read_text() or process.poll() is not None)
            yield Nbd(f"unix:{socket}").go("v") if process.poll() is None else None, log
        finally:
            process.kill()


@pytest.mark.parametrize("flags", [(), pytest.param(("--encrypt",), marks=pytest.mark.long)])
def test_large_and_small_writes_keep_their_order_through_a_kill_and_the_loss_of_a_disk(server, flags):
    server.run("volume", "create", "v", "--size", SIZE, "--redundancy", "ec:2+1", *flags)
    device = Nbd(server.nbd).go("v")
    before = overwrite(device, "before")
    server.run("volume", "snapshot", "v@before")
    after = overwrite(device, "after")
    server.kill()
    server.start()
    assert server.read_volume("v", SIZE) == after
    assert server.stop() == 0
    server.dirs[2].rename(server.folder / "away")
    server.start()
    assert server.read_volume("v", SIZE) == after
    assert server.read_volume("v@before", SIZE) == before


@pytest.mark.long
def test_a_released_host_is_refused_while_stripes_need_a_replay_and_reads_them_afterwards(server):
    if not os.path.exists(released := previous_program(LEVEL_37)):
        pytest.skip(f"`make previous` builds the program of {LEVEL_37}")
    server.run("volume", "create", "v", "--size", SIZE, "--redundancy", "ec:2+1")
    with host(server, program()) as (device, _):
        written = overwrite(device, "new")
    with host(server, released) as (device, log):
        assert device is None and "Upgrade bixi on this machine" in log.read_text()

    assert server.read_volume("v", SIZE) == written
    server.wait_detached()
    with host(server, released) as (device, _):
        assert device.read(0, SIZE) == written
        written = overwrite(device, "released")
    # What it has written needs no newer program.
    with host(server, released) as (device, _):
        assert device.read(0, SIZE) == written
    with host(server, program()) as (device, _):
        assert device.read(0, SIZE) == written
