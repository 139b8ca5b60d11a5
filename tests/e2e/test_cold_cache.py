"""The cache of cold data: what it saves, and that nothing which happens to it changes an answer."""

import os
import re
import time

import pytest

from cold import COLD, MIB, holds, running_cloud, tier
from harness import noise, wait_for
from machines import USAGE, Machine, joined
from mounts import race
from remotes import Source, running_source

pytestmark = pytest.mark.long

BODY = noise("body", 12 * MIB + 17)


@pytest.fixture
def cloud(tmp_path):
    with running_cloud(tmp_path) as cloud:
        yield cloud


def flags(directory, size: str = "32M") -> tuple:
    return "--cache-dir", str(directory), "--cache-size", size


def store(site, cloud, body: bytes = BODY) -> None:
    tier(site, cloud.store, COLD)
    site.s3.create_bucket(Bucket="cold")
    site.s3.put_object(Bucket="cold", Key="key", Body=body, StorageClass=COLD)
    holds(site, len(body) // MIB)
    cloud.reads()


def read(server, key: str = "key", **more) -> bytes:
    return server.client().get_object(Bucket="cold", Key=key, **more)["Body"].read()


@pytest.fixture
def home(tmp_path, cloud):
    with running_source(tmp_path / "home", *flags(tmp_path / "cache")) as source:
        source.cache = tmp_path / "cache/cold-cache"
        store(source, cloud)
        yield source


def test_a_second_read_asks_no_remote_even_after_a_kill(home, cloud):
    assert read(home.server) == BODY and cloud.reads()
    assert (read(home.server), read(home.server, Range="bytes=1048570-1048590"), cloud.reads()) == (BODY, BODY[1048570:1048591], 0)
    home.server.kill()
    home.server.start()
    assert (read(home.server), cloud.reads()) == (BODY, 0)
    assert BODY[:64] not in home.cache.read_bytes()
    assert "cache_failing" not in home.findings()
    home.s3.put_object(Bucket="cold", Key="key", Body=BODY[: 2 * MIB][::-1], StorageClass=COLD)
    holds(home, 2)
    assert read(home.server) == BODY[: 2 * MIB][::-1]


def test_readers_that_miss_together_share_one_request(home, cloud):
    cloud.front.quirk = lambda request: time.sleep(0.5)
    found = race([home.s3] * 16, lambda _, s3: s3.get_object(Bucket="cold", Key="key", Range="bytes=5-99")["Body"].read())
    assert (set(found), cloud.reads()) == ({BODY[5:100]}, 1)


def test_a_full_cache_keeps_its_size_and_the_newest_blocks(home, cloud):
    home.s3.put_object(Bucket="cold", Key="huge", Body=BODY * 8, StorageClass=COLD)
    holds(home, 9 * 12)
    assert (read(home.server, "huge"), read(home.server)) == (BODY * 8, BODY) and cloud.reads()
    assert (read(home.server), cloud.reads()) == (BODY, 0)
    assert sum(path.stat().st_size for path in home.cache.parent.iterdir()) <= 32 * MIB + 100
    assert "cache_failing" not in home.findings()


def flip_bits(path) -> None:
    content = bytearray(path.read_bytes())
    for offset in range(10_000, len(content), 300_001):
        content[offset] ^= 1
    path.write_bytes(content)


DAMAGES = {
    "flipped": flip_bits,
    "truncated": lambda path: os.truncate(path, 5 * MIB),
    "overwritten": lambda path: path.write_bytes(noise("other", 32 * MIB)),
}


@pytest.mark.parametrize("is_stopped", [False, True])
@pytest.mark.parametrize("damage", DAMAGES)
def test_damage_changes_no_answer_is_reported_and_heals(home, cloud, damage, is_stopped):
    read(home.server)
    read(home.server)
    if is_stopped:
        home.server.stop()
    DAMAGES[damage](home.cache)
    if is_stopped:
        home.server.start()
    cloud.reads()
    assert read(home.server) == BODY and cloud.reads()
    home.finding("cache_failing")
    assert (read(home.server), cloud.reads()) == (BODY, 0)


def test_the_cache_of_another_cluster_is_left_alone(home, tmp_path):
    read(home.server)
    home.server.stop()
    before = home.cache.read_bytes()
    with running_cloud(tmp_path / "other") as cloud, running_source(tmp_path / "other/home", *flags(home.cache.parent)) as other:
        store(other, cloud, BODY[::-1])
        assert read(other.server) == BODY[::-1]
        other.finding("cache_failing", "another cluster")
    assert home.cache.read_bytes() == before


@pytest.mark.parametrize(
    ("place", "size", "words"),
    [("new", "900T", "but only"), ("cache/cold-cache/below", "8M", "--cache-dir"), ("dangling", "8M", "--cache-dir"), ("cache", "8M", "--cache-dir")],
    ids=["full", "no directory", "missing", "in use"],
)
def test_a_node_serves_without_a_cache_disk_that_it_cannot_use(home, tmp_path, place, size, words):
    (tmp_path / "dangling").symlink_to(tmp_path / "unmounted/cache")
    with running_cloud(tmp_path / "other") as cloud, running_source(tmp_path / "other/home", *flags(tmp_path / place, size)) as other:
        store(other, cloud, BODY)
        assert read(other.server) == BODY
        other.finding("cache_failing", words)


def test_flags_that_cannot_work_are_refused(tmp_path):
    machine = Machine(tmp_path)
    (tmp_path / "link").symlink_to(machine.folder)
    for argv, words in [
        (flags(tmp_path / "new", "1K"), "at least"),
        (flags(tmp_path / "new", "much"), "much"),
        (flags(tmp_path / "new")[:2], "--cache-size"),
        (flags(tmp_path / "new")[2:], "--cache-dir"),
        (flags(machine.dirs[0] / "cache"), "--cache-dir"),
        (flags(tmp_path / "absent/../link/disk0/cache"), "outside the data"),
    ]:
        assert re.search(words, machine.refused_start(*argv, code=USAGE)), argv


def test_the_nodes_share_their_caches_and_do_without_one_that_is_lost(tmp_path, cloud):
    body = BODY * 4
    cached = [Machine(tmp_path, name, extra=flags(tmp_path / f"cache-{name}", "128M")) for name in "ab"]
    with joined([*cached, Machine(tmp_path, "c")]) as (a, b, c):
        c.key_file = b.key_file = a.credentials_path
        store(Source(a, "a", ""), cloud, body)
        assert read(c) == body and cloud.reads()
        assert [read(machine) == body for machine in (a, b, c)] == [True] * 3 and cloud.reads() == 0
        used = [machine.metrics()["bixi_cold_cache_used_bytes"] for machine in cached]
        assert min(used) > 0 and sum(used) < 1.1 * len(body)
        b.kill()
        wait_for("there is a leader", lambda: a.readiness() == c.readiness() == (200, 200))
        assert read(c) == body and cloud.reads()
        assert (read(a) == body, cloud.reads()) == (True, 0)
