"""A whole zone of three goes: metaserver and chunkservers at once, in the middle of a load."""

import hashlib
import os
import subprocess
import time

import pytest

from harness import Cluster, program

# The promise is ten seconds (`make figures`); machines that test are slow and do other things too.
WRITES_SECONDS_MAX = float(os.environ.get("BIXI_TEST_WRITES_SECONDS", "20"))
SPREAD_SECONDS_MAX = 150

pytestmark = pytest.mark.timeout(400)


def noise(seed, len_bytes):
    return hashlib.shake_256(seed.encode()).digest(len_bytes)


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path / "zones", extra=("--zones", "3"))
    cluster.start()
    yield cluster
    cluster.stop()


def zone_of(cluster, name) -> str:
    return next(disk["domain"].split("/")[0] for disk in cluster.status()["disks"] if disk["node"] == name)


def until(what, seconds, condition):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, what
        time.sleep(0.5)


def is_healthy(cluster):
    chunks = cluster.status()["chunks"]
    return chunks["healthy"] > 0 and not chunks["crowded"] and not chunks["degraded"] and not chunks["lost"]


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.parametrize("whose", ["the leader's", "another"])
def test_a_zone_of_three_is_lost_and_comes_back(cluster, whose):
    client = cluster.client()
    client.create_bucket(Bucket="zones")
    sizes = [100, 5_000, 200_000, 3_000_000]
    bodies = {f"before{n}": noise(f"before{n}", sizes[n % 4]) for n in range(24)}
    for key, body in bodies.items():
        client.put_object(Bucket="zones", Key=key, Body=body)
    leads = int(cluster.leader().split("-")[1])
    number = leads if whose == "the leader's" else leads % 3 + 1
    zone = f"zone-{number}"
    names = [f"meta-{number}", f"chunk-{number}", f"chunk-{number + 3}"]
    assert all(zone_of(cluster, name) == zone for name in names[1:])
    for name in names:
        cluster.kill(name)
    lost = time.monotonic()
    # Reads at once, from what is left; every byte.
    for key, body in bodies.items():
        assert client.get_object(Bucket="zones", Key=key)["Body"].read() == body, key
    read = time.monotonic() - lost
    for n in range(24):
        key = f"meanwhile{n}"
        bodies[key] = noise(key, sizes[n % 4])
        client.put_object(Bucket="zones", Key=key, Body=bodies[key])
        if n == 0:
            wrote = time.monotonic() - lost
    print(f"{whose} zone: all read after {read:.1f} s, first write after {wrote:.1f} s")
    assert wrote - read < WRITES_SECONDS_MAX
    for key, body in bodies.items():
        assert client.get_object(Bucket="zones", Key=key)["Body"].read() == body, key
    for name in names:
        cluster.restart(name)
    # What was written into two zones goes back to three, so that any of them can be lost next.
    until("not spread over three zones", SPREAD_SECONDS_MAX, lambda: is_healthy(cluster))
    other = number % 3 + 1
    for name in [f"chunk-{other}", f"chunk-{other + 3}"]:
        cluster.kill(name)
    for key, body in bodies.items():
        assert client.get_object(Bucket="zones", Key=key)["Body"].read() == body, key


def test_zones_are_those_that_the_cluster_was_made_with(cluster):
    cluster.stop()
    argv = [program(), "dev", "--data", str(cluster.directory), "--zones", "2"]
    done = subprocess.run(argv, capture_output=True, timeout=60)
    assert done.returncode != 0 and b"made with --zones 3" in done.stderr, done
