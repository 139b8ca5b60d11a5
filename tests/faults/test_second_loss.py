"""A node dies, and while its data is rebuilt a second one does: nothing that was acked is lost, all of it is read
meanwhile, and in the end it is whole again. Row 22 of the fault table in docs/internals/semantics.md.

BIXI_TEST_STORED_MIB: how much is stored (default 200).
"""

import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import Cluster, noise, variants, wait_for

MIB = 1 << 20
STORED = int(os.environ.get("BIXI_TEST_STORED_MIB", "200"))
# Each has chunks of its own, so that there is more than one to rebuild.
BUCKETS = [f"bucket-{number}" for number in range(16)]


def place(number: int) -> dict:
    return {"Bucket": BUCKETS[number % len(BUCKETS)], "Key": str(number)}


def check(client) -> None:
    def read(number: int):
        found = client.get_object(**place(number))["Body"].read()
        assert found == noise(str(number), MIB), f"wrong bytes served: {place(number)}"

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(read, range(STORED)))


def declare_lost(cluster: Cluster, node: str) -> None:
    """What is lost is rebuilt at once; what is silent only after minutes."""
    for row in cluster.status()["disks"]:
        if row["node"] == node:
            done = cluster.command("disk", "remove", row["disk"], "--lost", "--yes")
            assert done.returncode == 0, done


def until_whole(cluster: Cluster) -> list:
    """What there was on the way: how many more losses every chunk survived, and how many chunks lacked something."""
    seen = []

    def is_whole() -> bool:
        chunks = cluster.status()["chunks"]
        assert chunks["lost"] == 0, chunks
        now = (chunks["survives_losses"], chunks["degraded"])
        if now not in seen[-1:]:
            seen.append(now)
        return chunks["degraded"] == 0

    wait_for("all is whole again", is_whole, pause=0.1)
    return seen


@pytest.mark.long
@pytest.mark.parametrize("second", variants(["is lost too"], ["comes back"]))
def test_a_second_node_dies_while_the_first_is_rebuilt(tmp_path, second):
    cluster = Cluster(tmp_path / "cluster", chunk=5, redundancy="copies:3")
    try:
        client = cluster.start().client()
        for bucket in BUCKETS:
            client.create_bucket(Bucket=bucket)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda number: client.put_object(**place(number), Body=noise(str(number), MIB)), range(STORED)))

        # Those that hold most: one that seemed slow may hold nothing.
        disks = sorted(cluster.status()["disks"], key=lambda row: -row["shards"])
        first, other = disks[0]["node"], disks[1]["node"]
        cluster.kill(first)
        declare_lost(cluster, first)
        began = time.monotonic()
        left = wait_for("something is to be rebuilt", lambda: cluster.status()["chunks"]["degraded"], pause=0)
        cluster.kill(other)
        if second == "is lost too":
            declare_lost(cluster, other)
            seen = until_whole(cluster)
        else:
            check(client)
            cluster.restart(other)
            seen = until_whole(cluster)
        took = time.monotonic() - began
        print(f"{left} chunks were left when the second died; (losses survived, chunks that lack something): {seen}; whole after {took:.1f} s")
        check(client)
        assert cluster.command("fsck").returncode == 0
    finally:
        cluster.stop()
