"""The metaservers' leader dies again and again while clients race to create the same keys, each only if there is
none: exactly one succeeds, and a client that got no answer learns the outcome by asking again. Row 27 of the fault
table in docs/internals/semantics.md.

BIXI_TEST_KILLS: how often the leader dies (default 3); BIXI_TEST_SEED: other moments."""

import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import botocore.exceptions
import pytest

from harness import Cluster, wait_for

KILLS = int(os.environ.get("BIXI_TEST_KILLS", "3"))
SEED = int(os.environ.get("BIXI_TEST_SEED", "27"))
CREATORS = 32
# One body stored in the metadata, and one in a chunk.
SIZES = [100, 20_000]
# AWS's answer to a writer that lost while another was at work is to try again.
CREATED, CONFLICT, EXISTS, UNKNOWN = 200, 409, 412, 0

pytestmark = pytest.mark.timeout(300 + 20 * KILLS)


def body(key: int, creator: int, number: int) -> bytes:
    said = f"key {key} by {creator}, try {number}; ".encode()
    return (said * (SIZES[key % 2] // len(said) + 1))[: SIZES[key % 2]]


class Race:
    """All creators want the same key at the same moment, then the next one."""

    def __init__(self, client):
        self.client, self.over = client, threading.Event()
        # For each key what was tried, with its outcome.
        self.tries = []
        self.start = threading.Barrier(CREATORS, action=self.next_key)
        self.is_running = True

    def next_key(self) -> None:
        self.is_running = not self.over.is_set()
        if self.is_running:
            self.tries.append([])

    def run(self, creator: int) -> None:
        try:
            while self.start.wait(120) is not None and self.is_running:
                self.create(len(self.tries) - 1, creator)
        except BaseException:
            # The others would wait for this one.
            self.start.abort()
            raise

    def create(self, key: int, creator: int) -> None:
        """Tries until it is known whether the key is there."""
        tries, number, outcome = self.tries[key], 0, UNKNOWN
        while outcome not in (CREATED, EXISTS):
            mine = body(key, creator, number)
            outcome = self.put(key, mine)
            tries.append((mine, outcome))
            number += 1
            if outcome == UNKNOWN:
                time.sleep(0.05)

    def put(self, key: int, mine: bytes) -> int:
        try:
            self.client.put_object(Bucket="race", Key=str(key), Body=mine, IfNoneMatch="*")
            return CREATED
        except botocore.exceptions.ClientError as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
            assert status in (CONFLICT, EXISTS) or status >= 500, error
            return status if status < 500 else UNKNOWN
        except botocore.exceptions.BotoCoreError:
            return UNKNOWN

    def check(self) -> int:
        """One try made each key, and it is as that try made it; returns how often a client got no answer."""
        untold = 0
        for key, tries in enumerate(self.tries):
            stored = self.client.get_object(Bucket="race", Key=str(key))["Body"].read()
            created = [mine for mine, outcome in tries if outcome == CREATED]
            unknown = [mine for mine, outcome in tries if outcome == UNKNOWN]
            untold += len(unknown)
            assert len(created) <= 1, f"key {key} was created {len(created)} times"
            assert not created or stored == created[0], f"acked bytes lost: key {key} holds {stored[:40]}, not {created[0][:40]}"
            assert created or stored in unknown, f"wrong bytes served: key {key} holds {stored[:40]}, of nobody whose try may have counted"
        return untold


def test_exactly_one_creator_wins_each_key_while_the_leader_dies(tmp_path):
    moments = random.Random(SEED)
    cluster = Cluster(tmp_path / "cluster", chunk=3, redundancy="copies:3")
    try:
        client = cluster.start().client(attempts=1, read_timeout=60)
        client.create_bucket(Bucket="race")
        race = Race(client)

        def has_gone_on(keys: int):
            upto = len(race.tries) + keys
            wait_for(f"{keys} more keys are raced for", lambda: len(race.tries) >= upto or race.start.broken, pause=0.01)

        with ThreadPoolExecutor(CREATORS) as pool:
            creators = [pool.submit(race.run, number) for number in range(CREATORS)]
            try:
                for _ in range(KILLS):
                    has_gone_on(10)
                    leader = cluster.leader()
                    time.sleep(moments.uniform(0, 0.1))
                    cluster.kill(leader)
                    has_gone_on(5)
                    cluster.restart(leader)
            finally:
                race.over.set()
            for creator in creators:
                creator.result()
        untold = race.check()
        print(f"{len(race.tries)} keys, {KILLS} leaders killed, {untold} tries without an answer\ncount of leaders killed: {KILLS}")
        # Nor is it only the last leader's word.
        cluster.kill(cluster.leader())
        race.check()
    finally:
        cluster.stop()
