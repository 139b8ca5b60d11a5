"""kill -9 loses nothing acked, and the server is back soon.

BIXI_TEST_KILLS sets how often (default 5; a full run uses 100), BIXI_TEST_READY_SECONDS how soon (2 on an idle machine;
a loaded one gets a minute), BIXI_TEST_SEED other moments."""

import hashlib
import os
import random
import shutil
import signal
import threading
import time

import botocore.config
import botocore.exceptions
import pytest

from cases import long_except_first
from harness import Server, boto3_client, noise, wait_for

KILLS = int(os.environ.get("BIXI_TEST_KILLS", "5"))
SEED = int(os.environ.get("BIXI_TEST_SEED", "0"))
READY_SECONDS_MAX = float(os.environ.get("BIXI_TEST_READY_SECONDS", "60"))
WRITERS = 8
SIZES = [100, 3_000, 5_000, 40_000, 300_000, 2_500_000]

pytestmark = [pytest.mark.disk, pytest.mark.timeout(300 + 10 * KILLS)]


class Load:
    """Writers that never repeat a key and note what was acked; one more overwrites a few keys."""

    def __init__(self, server: Server):
        access = server.access
        self.clients = [boto3_client(access, connect_timeout=10, read_timeout=60) for _ in range(WRITERS + 1)]
        self.acked = {}
        # Key -> (number acked last, number tried last).
        self.versions = {f"version{n}": [-1, -1] for n in range(4)}
        self.deleted = set()
        self.lock = threading.Lock()
        self.round = 0
        self.clients[0].create_bucket(Bucket="load")

    def run_until(self, kill):
        """Writes from all threads until `kill()` has returned."""
        self.round += 1
        over = threading.Event()
        work = [threading.Thread(target=self.write, args=(number, over)) for number in range(WRITERS)]
        work.append(threading.Thread(target=self.overwrite, args=(over,)))
        for thread in work:
            thread.start()
        try:
            kill()
        finally:
            over.set()
            for thread in work:
                thread.join()

    def write(self, number, over):
        client, count = self.clients[number], 0
        while not over.is_set():
            key = f"r{self.round}/w{number}/{count}"
            body = noise(key, SIZES[(count + number) % len(SIZES)])
            count += 1
            if not self.attempt(lambda: client.put_object(Bucket="load", Key=key, Body=body)):
                continue
            with self.lock:
                self.acked[key] = (len(body), hashlib.sha256(body).digest())
            if count % 7 == 0 and self.attempt(lambda: client.delete_object(Bucket="load", Key=key)):
                with self.lock:
                    del self.acked[key]
                    self.deleted.add(key)
            elif count % 7 == 0:
                # The fate of the delete is unknown, so is the object's.
                with self.lock:
                    del self.acked[key]

    def overwrite(self, over):
        client = self.clients[WRITERS]
        while not over.is_set():
            for key, numbers in self.versions.items():
                numbers[1] += 1
                body = f"{numbers[1]} ".encode() * 500
                if self.attempt(lambda: client.put_object(Bucket="load", Key=key, Body=body)):
                    numbers[0] = numbers[1]

    def attempt(self, call) -> bool:
        try:
            call()
            return True
        except (botocore.exceptions.ClientError, botocore.exceptions.BotoCoreError):
            time.sleep(0.01)
            return False

    def read(self, key) -> bytes:
        try:
            return self.clients[0].get_object(Bucket="load", Key=key)["Body"].read()
        except self.clients[0].exceptions.NoSuchKey:
            raise AssertionError(f"acked bytes lost: {key} is gone") from None

    def verify(self):
        for key, (len_bytes, digest) in sorted(self.acked.items()):
            body = self.read(key)
            assert (len(body), hashlib.sha256(body).digest()) == (len_bytes, digest), f"wrong bytes served: {key}"
        for key, (acked, tried) in self.versions.items():
            if acked >= 0:
                words = self.read(key).split()
                assert len(words) == 500 and len(set(words)) == 1, f"wrong bytes served: {key}"
                assert acked <= int(words[0]) <= tried, f"acked bytes lost: {key}: acked {acked}, tried {tried}, is {words[0]}"
        listed = set()
        for page in self.clients[0].get_paginator("list_objects_v2").paginate(Bucket="load"):
            listed.update(entry["Key"] for entry in page.get("Contents", []))
        assert set(self.acked) <= listed, f"acked bytes lost: {sorted(set(self.acked) - listed)[:5]} are lacking in the listing"
        assert not self.deleted & listed


@pytest.fixture
def server(tmp_path):
    if "BIXI_TEST_S3" in os.environ:
        pytest.skip("only a server that this test started may be killed")
    server = Server(tmp_path)
    server.start()
    yield server
    server.stop()


def kill(server):
    """kill -9 of a server that lived until then."""
    server.kill()
    assert server.process.returncode == -signal.SIGKILL, f"it had ended by itself:\n{server.log_tail()}"


def tell(kills: int, load: Load):
    print(f"count of kills: {kills}\ncount of acked objects read back: {len(load.acked)}")


def test_kill_at_random_moments_under_load_loses_nothing_acked(server):
    moments = random.Random(SEED or 20260727)
    load = Load(server)
    starts = []
    for _ in range(KILLS):
        load.run_until(lambda: (time.sleep(moments.uniform(0.2, 2.5)), kill(server)))
        starts.append(server.start())
    print(f"{len(load.acked)} objects acked, ready after {', '.join(f'{s:.2f}' for s in starts)} s")
    load.verify()
    assert len(load.acked) >= KILLS, "there was hardly any load"
    assert max(starts) < READY_SECONDS_MAX, starts
    tell(KILLS, load)


def test_kill_while_starting_loses_nothing_acked(server):
    load = Load(server)
    load.run_until(lambda: (time.sleep(1), kill(server)))
    moments = random.Random(SEED or 7)
    for _ in range(KILLS):
        killer = threading.Timer(moments.uniform(0.01, 0.4), lambda: server.kill())
        killer.start()
        try:
            server.start()
        except AssertionError:
            pass
        killer.join()
        # The kill may have come before it was created.
        kill(server)
    server.start()
    load.verify()
    tell(1 + KILLS, load)


@pytest.mark.parametrize("wiped", long_except_first([0, 1, 2]))
def test_one_of_three_dirs_wiped_while_down_loses_nothing_acked(server, wiped):
    load = Load(server)
    load.run_until(lambda: (time.sleep(2), kill(server)))
    credentials = server.credentials()
    shutil.rmtree(server.dirs[wiped])
    server.start()
    # If it was the first, the credentials are written again from the metadata.
    wait_for("credentials", lambda: (server.dirs[0] / "credentials").exists())
    assert server.credentials() == credentials
    load.verify()
    # It takes writes, and what was acked before the wipe still survives a kill.
    load.run_until(lambda: (time.sleep(1), kill(server)))
    server.start()
    load.verify()
    tell(2, load)


def test_a_clean_stop_ends_with_code_0_and_loses_nothing_acked(server):
    load = Load(server)
    codes = []
    load.run_until(lambda: (time.sleep(1), codes.append(server.stop())))
    assert codes == [0], server.log_tail()
    assert server.start() < READY_SECONDS_MAX
    load.verify()
