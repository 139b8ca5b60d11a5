"""How fast volumes are, and what they take on disks, beside what the machine can do (`make figures`).

`BIXI_TEST_VOLUME_GIB` is the size of the volume that is measured; without it this is a smoke, in which figures are printed and none
is asserted. Machines differ, and one machine from minute to minute: so a speed is right if it is what was promised, or the same share
of this machine's own limit as on the machine that the promise was made for, and each has three tries.
"""

import json
import os
import random
import statistics
import threading
import time

import pytest

from harness import free_port, wait_for
from nbd import Nbd
from test_nbd import MIB, Nbdserver, tool
from test_volume_bad_input import Attached

GIB = int(os.environ.get("BIXI_TEST_VOLUME_GIB", "0"))
SIZE = GIB * 1024 * MIB or 256 * MIB
SECS = 5 if GIB else 1
TRIES = 3 if GIB else 1

pytestmark = [pytest.mark.alone, pytest.mark.long, pytest.mark.timeout(900)]

# Three flushed writes of 4 KiB at once took so long on that machine.
TRIPLE_US = 134
TRIPLE, DIRECT = "disk_three_writes_flush_per_sec", "disk_read_direct_per_sec"
# What is asked for, requests a second that are promised, and which share of which limit is as good.
PROMISED = {
    "4K write, one at a time": (["--op", "write", "--size", "4k", "--depth", "1"], 1e6 / 300, TRIPLE, TRIPLE_US / 300),
    "4K write, 32 at once": (["--op", "write", "--size", "4k", "--depth", "32"], 15_000, TRIPLE, 15_000 * TRIPLE_US / 1e6),
    "4K read, one at a time": (["--op", "read", "--size", "4k", "--depth", "1"], 1e6 / 120, DIRECT, 0.24),
    "4K read, 32 at once": (["--op", "read", "--size", "4k", "--depth", "32"], 25_000, DIRECT, 0.28),
    "1M write": (["--op", "seq-write", "--size", "1m", "--depth", "8"], 500, TRIPLE, 0.7),
    "1M read": (["--op", "seq-read", "--size", "1m", "--depth", "8"], 900, DIRECT, 0.7),
}


def fill(server, name: str, size: int):
    """Writes a volume once from end to end, with bytes that cannot be packed."""
    client = Nbd(server.nbd).go(name)
    for at in range(0, size, 8 * MIB):
        client.write(at, random.randbytes(8 * MIB))
    client.disconnect()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Nbdserver(tmp_path_factory.mktemp("figures"))
    server.extra += ["--internal-addr", f"127.0.0.1:{free_port()}"]
    server.start()
    server.make("v", SIZE, "--redundancy", "copies:3")
    fill(server, "v", SIZE)
    yield server
    server.kill()


@pytest.fixture
def stripes(tmp_path):
    server = Nbdserver(tmp_path, dirs=6)
    server.start()
    yield server
    server.kill()


def bench(server, size: int, *words) -> dict:
    argv = ["bench", "volume", "--overwrite", "v", "--volume-size", str(size), "--nbd", server.nbd, "--output", "json"]
    done = server.command(*argv, *words, text=True)
    assert done.returncode == 0, done
    return json.loads(done.stdout)["steps"][0]


def test_speeds_are_what_was_promised_or_what_the_disk_allows(server):
    slow = []
    for name, (asked, promised, by, share) in PROMISED.items():
        for _ in range(TRIES):
            step = bench(server, SIZE, *asked, "--secs", str(SECS))
            rate, limit = step["requests_per_sec"], step["limit"][by]
            print(f"{name}: {rate:.0f}/s, median {step['p50_us']:.0f} us; {rate / limit:.0%} of the disk's own {limit:.0f}/s")
            if rate >= min(promised, share * limit):
                break
        else:
            slow.append(name)
    assert not GIB or not slow, slow


def test_the_attach_path_by_fio(server, tmp_path):
    """The device in the host of the virtual machine, behind a socket there."""
    wait_for("nobody has it", lambda: not server.volumes()["v"]["attached_by"])
    socket = tmp_path / "s"
    with Attached(server, "v", socket):
        for what, depth in [("randwrite", 1), ("randwrite", 32), ("randread", 1), ("randread", 32)]:
            argv = ["fio", "--ioengine=nbd", f"--uri=nbd+unix:///v?socket={socket}", "--name=x", f"--rw={what}", "--bs=4k"]
            argv += [f"--iodepth={depth}", "--time_based", f"--runtime={SECS}", f"--size={SIZE}", "--output-format=json"]
            tool(*argv, "--output=told", cwd=tmp_path)
            # It may say something else first.
            told = json.loads("{" + (tmp_path / "told").read_text().partition("{")[2])["jobs"][0]
            told = told["write" if "write" in what else "read"]
            latency = told["clat_ns"]["percentile"]["50.000000"] / 1000
            print(f"fio {what} of 4K, {depth} at once: {told['iops']:.0f}/s, median {latency:.0f} us")
            assert told["total_ios"] > 0


def test_stripes_take_little_more_than_they_hold(stripes):
    """ec:4+2, which is 1.5 bytes on disks for one."""
    # Written again some times over in two minutes.
    server, size = stripes, min(SIZE, 4096 * MIB)
    server.make("v", size, "--redundancy", "ec:4+2")
    fill(server, "v", size)
    # Chunks that are not full yet are stored as copies, which is negligible for a large volume.
    spare = 0 if GIB else 4 * 64 * MIB
    held = lambda: json.loads(server.command("volume", "status", "v", "--output", "json").stdout)["stored"]
    began = time.monotonic()
    wait_for("full chunks are stripes", lambda: 1.5 * size <= held() <= 1.6 * size + spare, patience=300, pause=1)
    print(f"written once: {held() / size:.2f} times its bytes after {time.monotonic() - began:.0f} s")

    steps, seen = [], []
    words = ["--op", "write", "--size", "16k", "--depth", "32", "--secs", str(SECS * 24)]
    load = threading.Thread(target=lambda: steps.append(bench(server, size, *words)))
    load.start()
    while load.is_alive():
        seen.append(held() / size)
        time.sleep(0.5)
    (step,) = steps
    usual, most = statistics.median(seen[len(seen) // 2:]), max(seen)
    print(f"overwritten anywhere, {step['requests'] * step['size_bytes'] / size:.1f} times: {usual:.2f} times its bytes, {most:.2f} at most,"
          f" {step['mib_per_sec']:.0f} MiB/s, {step['journal']['write_amplification']} bytes of journal for one")
    assert not GIB or usual <= 2.0
