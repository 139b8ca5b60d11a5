"""A metadata replica that was down catches up from the leader's log, and one that was wiped is filled in pages."""

import re
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import SINCE_LEVEL_12, Cluster, noise, previous_program, program, wait_for

METAS = ("meta-1", "meta-2", "meta-3")
# Such objects lie in the metadata as a whole.
SMALL = 8_000
BATCH = 400


class Group:
    """The replicas of a `bixi dev` cluster, and the objects that they hold."""

    def __init__(self, cluster: Cluster):
        self.cluster, self.client, self.count = cluster, cluster.client(), 0
        self.client.create_bucket(Bucket="small")

    def put_batch(self):
        def put(number):
            self.client.put_object(Bucket="small", Key=str(number), Body=noise(str(number), SMALL))

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(put, range(self.count, self.count + BATCH)))
        self.count += BATCH

    def log(self, name: str) -> str:
        """Since its first restart."""
        path = self.cluster.directory / f"{name}.again.log"
        return path.read_text() if path.exists() else ""

    def archive(self, name: str) -> list:
        return list(self.cluster.data(name).glob("log-*-*"))

    def states(self, name: str) -> list:
        return [path for path in self.cluster.data(name).glob("state-*") if path.is_dir()]

    def refill(self, name: str, binary: str):
        """Wipes a replica, and waits until it votes again."""
        self.cluster.kill(name)
        for path in self.cluster.data(name).iterdir():
            if path.name.startswith(("log-", "ballot", "state-", "ahead")):
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        votes = self.log(name).count("joined replica votes")
        self.cluster.described(name)["argv"][0] = binary
        self.cluster.restart(name)
        wait_for(f"{name} votes", lambda: self.log(name).count("joined replica votes") > votes, pause=0.2)

    def check_without(self, name: str):
        """The other two are a majority only if both have caught up."""
        self.cluster.kill(name)
        self.client.put_object(Bucket="small", Key="later", Body=b"later")
        for number in range(0, self.count, 23):
            assert self.client.get_object(Bucket="small", Key=str(number))["Body"].read() == noise(str(number), SMALL)
        self.cluster.restart(name)


@pytest.fixture
def cluster(tmp_path):
    environment = {"BIXI_LOG": "warn,metaserver=info"}
    cluster = Cluster(tmp_path / "cluster", chunk=3, redundancy="copies:3", environment=environment)
    yield cluster
    cluster.stop()


@pytest.mark.long
@pytest.mark.alone
def test_a_replica_that_was_down_needs_no_snapshot_and_a_wiped_one_is_filled_in_pages(cluster):
    """Only the leader keeps old entries, and on a starved machine leaders change."""
    group = Group(cluster.start())
    leader = cluster.leader()
    victim, other = (name for name in METAS if name != leader)
    cluster.kill(victim)
    while not (group.archive(leader) or group.archive(other)):
        assert group.count < 12_000, "the leader keeps no log for the absent replica"
        group.put_batch()
    cluster.restart(victim)
    wait_for("the archive is no longer needed", lambda: not group.archive(leader) and not group.archive(other))
    group.check_without(other)
    assert "snapshot" not in group.log(victim)

    group.refill(victim, program())
    pages = re.search(r"snapshot fetched.*pages\D+(\d+)", group.log(victim))
    assert pages and int(pages[1]) >= group.count * SMALL >> 20
    wait_for("the old state is removed", lambda: len(group.states(victim)) == 1)
    group.check_without(other)


@pytest.mark.long
@pytest.mark.parametrize("release", SINCE_LEVEL_12)
def test_snapshots_pass_between_this_program_and_the_released_one(cluster, release):
    cluster.argv[0] = previous_program(release)
    group = Group(cluster.start())
    group.put_batch()
    # The first gets its snapshot from the released program.
    for name in METAS:
        group.refill(name, program())
    group.refill(METAS[0], previous_program(release))
    group.check_without(METAS[1])
