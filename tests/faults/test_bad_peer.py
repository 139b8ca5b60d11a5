"""A member of the cluster, with good certificates, sends what no member would: damaged frames, frames of another cluster,
old epochs, shards that do not exist, what its role may not ask, and rubbish. Each is refused with its cause, nothing of it
spreads, and no client notices.
"""

import json
import random
import threading

import pytest

from harness import Cluster, noise, wait_for
from peer import APPEND, DELETE, FAILED, FENCE, LIST_SHARDS, RAFT, READ, REQUEST, SEAL, Peer, fields, frame, message
from procfs import is_gone

FENCED, NO_SHARD, WRONG_TARGET, BAD_REQUEST, NOT_PERMITTED = 2, 5, 12, 13, 14
SHARD = 2


class Load:
    """Puts and gets, and remembers what was acked."""

    def __init__(self, cluster):
        self.over, self.errors, self.keys = threading.Event(), [], []
        self.client = cluster.client()
        self.thread = threading.Thread(target=self.work, daemon=True)
        self.thread.start()

    def work(self):
        while not self.over.is_set():
            key = f"load/{len(self.keys)}"
            try:
                self.client.put_object(Bucket="peer", Key=key, Body=noise(key, 1 + len(self.keys) % 5 * 40_000))
                self.keys.append(key)
            except Exception as error:  # noqa: BLE001, whatever it is, it is told
                self.errors.append(f"{key}: {error}")

    def end(self):
        self.over.set()
        self.thread.join()
        assert self.errors == []
        for number, key in enumerate(self.keys):
            body = self.client.get_object(Bucket="peer", Key=key)["Body"].read()
            assert body == noise(key, 1 + number % 5 * 40_000), f"wrong bytes served: {key}"


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path / "peer", meta=3, chunk=3, redundancy="copies:3").start()
    yield cluster
    cluster.stop()


def connect(cluster, tmp_path, certs: str, to: str) -> Peer:
    """As the process `certs` to the process `to`."""
    spec = json.loads((cluster.data(to) / "process.json").read_text())
    return Peer(cluster.data(certs), cluster.data(to), spec["listen"], tmp_path)


def log_of(cluster, name: str) -> str:
    return (cluster.directory / f"{name}.log").read_text(errors="replace")


def test_a_peer_that_sends_rubbish_is_refused_and_does_no_harm(cluster, tmp_path):
    cluster.client().create_bucket(Bucket="peer")
    load = Load(cluster)
    wait_for("something is stored", lambda: len(load.keys) > 20)

    def refuses(to: str, certs: str, data: bytes, cause: str) -> None:
        """The connection ends, and one line of the log says why."""
        peer, before = connect(cluster, tmp_path, certs, to), len(log_of(cluster, to))
        peer.send(data)
        assert peer.is_ended(), f"{cause}: it was answered"
        wait_for(f"the log of {to} says: {cause}", lambda: cause in log_of(cluster, to)[before:])
        assert len([line for line in log_of(cluster, to)[before:].splitlines() if cause in line]) == 1

    for to in ("chunk-1", "meta-1"):
        own = connect(cluster, tmp_path, "chunk-2", to).identity
        good = frame(own, REQUEST, message({READ: b""}))
        refuses(to, "chunk-2", bytes(200), "wrong magic")
        refuses(to, "chunk-2", frame(own, REQUEST, message({READ: b""}), cluster=own.cluster ^ 1), "frame of another cluster")
        refuses(to, "chunk-2", good[:-1] + bytes([good[-1] ^ 1]), "checksum")
        refuses(to, "chunk-2", good[:44] + b"\xff\xff\xff\xff" + good[48:], "message_len")

    def refused(peer: Peer, tag: int, body: bytes, code: int, payload: bytes = b"", store=None) -> None:
        """It is answered by a failure with that code and a cause, and the connection goes on."""
        kind, answer = peer.ask(tag, body, payload, store)
        assert kind == FAILED, f"{tag} was done: {answer}"
        assert answer[2] == [code] and answer[3][0], answer

    leader, gateway = connect(cluster, tmp_path, "meta-2", "chunk-1"), connect(cluster, tmp_path, "s3", "chunk-1")
    _, held = leader.ask(LIST_SHARDS, message({1: 0}))
    shards = held[1][-20:]
    assert shards
    nobody = message({1: 1 << 50, 2: 1 << 30, 3: 0})
    for shard in shards:
        # Epoch 0 is older than every other one; a shard that is sealed already says so.
        kind, answer = leader.ask(FENCE, message({1: shard, 2: 0}))
        assert kind == FAILED and answer[2] == [FENCED] or kind == SHARD and answer[4] == [1], (kind, answer)
        named = {name: value[0] for name, value in fields(shard).items()}
        assert named[1] and named[2]
        other = message({**named, 2: named[2] + 1})
        refused(gateway, READ, message({1: other, 2: 0, 3: 10}), NO_SHARD)
        kind, answer = gateway.ask(APPEND, message({1: shard, 2: 0, 3: 0}), b"an older writer")
        assert kind == FAILED, f"fenced writer acked: {answer}"
    refused(gateway, READ, message({1: nobody, 2: 0, 3: 10}), NO_SHARD)
    refused(gateway, READ, message({1: shards[0], 2: 0, 3: 10}), WRONG_TARGET, store=gateway.identity.store ^ 1)
    # Only metaservers fence and delete.
    refused(gateway, FENCE, message({1: shards[0], 2: 99}), NOT_PERMITTED)
    refused(gateway, DELETE, message({1: fields(shards[0])[1][0]}), NOT_PERMITTED)
    refused(gateway, SEAL, message({1: shards[0], 2: 99, 3: 0}), NOT_PERMITTED)
    refused(gateway, 99, b"", BAD_REQUEST)

    rng = random.Random(7)
    other = connect(cluster, tmp_path, "meta-2", "meta-1")
    for _ in range(200):
        refused(other, RAFT, rng.randbytes(rng.randrange(1, 200)), BAD_REQUEST, store=0)
        kind, answer = gateway.ask(rng.choice([APPEND, READ, SEAL]), rng.randbytes(rng.randrange(1, 60)))
        assert kind == FAILED, answer

    load.end()
    for name, pid in cluster.processes.items():
        assert not is_gone(pid), f"{name} ended"
    sound = cluster.command("fsck")
    assert sound.returncode == 0, sound
