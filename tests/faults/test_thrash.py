"""Many clients write, overwrite, delete and read a few objects, some of them the same one, while the chunks below
are moved, compacted, scrubbed and rot on one disk. Rows 25 and 26 of the fault table in docs/internals/semantics.md.

BIXI_TEST_TURNS: how often disks are drained and taken back, and bits flipped (default 1); BIXI_TEST_SEED: other bits.
"""

import json
import os
import random
import threading

import pytest

from harness import Server, wait_for
from ledger import BUCKET, Ledger, Load

TURNS = int(os.environ.get("BIXI_TEST_TURNS", "1"))
SEED = int(os.environ.get("BIXI_TEST_SEED", "26"))
BLOCK = 4096
# About nine seconds for everything at rest.
SCRUB_DAYS = "0.0001"

pytestmark = pytest.mark.timeout(300 + 240 * TURNS)


class Crowd:
    """Writers of one and the same object, and readers that must always see a whole version of it."""

    def __init__(self, client, writers: int = 4, readers: int = 3):
        self.client, self.over, self.errors, self.reads = client, threading.Event(), [], 0
        self.threads = [threading.Thread(target=self.work, args=(self.write, number)) for number in range(writers)]
        self.threads += [threading.Thread(target=self.work, args=(self.read, number)) for number in range(readers)]

    def __enter__(self) -> "Crowd":
        self.write(0, 0)
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        for thread in self.threads:
            thread.join()

    def work(self, step, number: int) -> None:
        turn = 0
        try:
            while not self.over.is_set():
                step(number, turn)
                turn += 1
        except Exception as error:  # noqa: BLE001, whatever it is, it is told
            self.errors.append(repr(error))

    def write(self, number: int, turn: int) -> None:
        word = f"{number}.{turn} ".encode()
        self.client.put_object(Bucket=BUCKET, Key="crowd", Body=word * (1 + number * 40_000))

    def read(self, *_) -> None:
        words = self.client.get_object(Bucket=BUCKET, Key="crowd")["Body"].read().split()
        assert len(set(words)) == 1, f"wrong bytes served: of several versions, as {sorted(set(words))[:3]}"
        assert len(words) == 1 + int(words[0].split(b".")[0]) * 40_000, f"wrong bytes served: {len(words)} words"
        self.reads += 1


def flip_bits(path, rng, count: int = 40) -> None:
    """In what was written, while the server is at work on it."""
    with open(path, "r+b", buffering=0) as file:
        written = [at for at in range(os.path.getsize(path) // BLOCK) if any(file.read(BLOCK))]
        for number in rng.sample(written, min(count, len(written))):
            at = number * BLOCK + rng.randrange(BLOCK)
            byte = os.pread(file.fileno(), 1, at)[0]
            os.pwrite(file.fileno(), bytes([byte ^ 1 << rng.randrange(8)]), at)
        os.fsync(file.fileno())


def disks(server) -> dict:
    return {row["path"]: row for row in server.status()["disks"]}


def is_sound(server) -> bool:
    return json.loads(server.command("fsck", "--output", "json").stdout)["sound"]


@pytest.mark.long
def test_clients_notice_nothing_of_what_is_done_to_their_chunks(tmp_path):
    server = Server(tmp_path / "server", 5, ("--redundancy", "ec:2+1", "--scrub-days", SCRUB_DAYS))
    server.start()
    ledger, rng = Ledger(), random.Random(SEED)
    try:
        client = server.client(read_timeout=60)
        with Load(client, ledger, writers=6, readers=2) as load, Crowd(client) as crowd:
            load.run_for_steps(100)
            for turn in range(TURNS):
                # All rot is on the last disk, so that nothing loses more than a shard.
                path = str(server.dirs[turn % 4])
                number = disks(server)[path]["disk"]
                assert server.command("disk", "drain", number).returncode == 0
                flip_bits(server.dirs[4] / "data", rng)
                load.run_for_steps(50)
                # Users go first, and each turn there is more to be moved and repaired.
                is_drained = lambda at=path: disks(server)[at]["state"] == "drained"
                wait_for("the disk is drained", is_drained, patience=120 * (turn + 1), pause=0.2)
                assert server.command("disk", "undrain", number).returncode == 0
                load.run_for_steps(50)
        assert load.errors == [] and crowd.errors == [], (load.errors[:3], crowd.errors[:3])
        found = server.metrics()["bixi_rot_found_total"]
        print(f"{load.steps} steps, {crowd.reads} reads of one object, rot met {found:.0f} times")
        assert ledger.promises().check(client, only_ours=True) > 0
        wait_for("all is sound again", lambda: is_sound(server), pause=0.5)
        server.kill()
        server.start()
        assert ledger.promises().check(server.client(read_timeout=60), only_ours=True) > 0
    finally:
        server.kill()
