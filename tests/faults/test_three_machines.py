"""Three machines with `ec:4+2` take large writes while one is away: as copies, which become stripes after its return."""

import pytest

from buckets import Bucket
from harness import noise, wait_for
from machines import MIB, cluster_of
from mounts import Tree
from remotes import REMOTE, Store, running_source

pytestmark = pytest.mark.long
SIZE = 6 * MIB + 12_345
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}


@pytest.fixture
def nodes(tmp_path):
    with cluster_of(tmp_path, "abc", dirs=2, redundancy="ec:4+2") as nodes:
        yield nodes


def wait_until_striped(node, user_bytes: int) -> None:
    """Copies take three times the bytes, and stripes one and a half times, evenly on all six disks."""

    def is_striped() -> bool:
        stored = [row["shard_bytes"] for row in node.disks()]
        return sum(stored) < 1.8 * user_bytes and min(stored) > user_bytes / 5

    wait_for("the copies have become stripes", is_striped, pause=1)
    node.wait_whole(losses=2)


@pytest.mark.alone
def test_large_writes_go_on_while_a_machine_is_away_and_are_striped_later(nodes):
    a, b, c = nodes
    bucket = Bucket(a.client(), "Enabled")
    a.run("volume", "create", "db", "--size", "8M")
    versions = [(bucket.put("key", noise("before", SIZE)), "before", {})]
    with Tree(a) as tree:
        place = tree.mount().path
        c.kill()
        for name, more in {"plain": {}, "SSE-S3": {"ServerSideEncryption": "AES256"}, "class": {"StorageClass": "STANDARD_IA"}}.items():
            versions.append((bucket.put("key", noise(name, SIZE), **more), name, {}))
        versions.append((bucket.put("key", noise("SSE-C", SIZE), **CUSTOMER_KEY), "SSE-C", CUSTOMER_KEY))
        bucket.upload("parts", noise("one", SIZE), noise("two", SIZE))
        bucket.copy_object(Key="copy", CopySource=f"{bucket.name}/parts")
        bucket.delete_object(Key="key")
        a.write_volume("db", noise("volume", MIB))
        # A chunk with less than 16 MiB is not worth striping, and the mount has chunks of its own.
        (place / "file").write_bytes(noise("file", 3 * SIZE))

        def check(node) -> None:
            """Through a node that has cached none of it."""
            bucket.s3, tree.server = node.client(), node
            for version, name, more in versions:
                assert bucket.read("key", VersionId=version, **more) == noise(name, SIZE), name
            assert bucket.read("parts") == bucket.read("copy") == noise("one", SIZE) + noise("two", SIZE)
            assert bucket.read("parts", Range=f"bytes={SIZE - 3}-{SIZE + 2}") == noise("one", SIZE)[-3:] + noise("two", 3)
            assert (tree.mount().path / "file").read_bytes() == noise("file", 3 * SIZE)
            assert node.read_volume("db", MIB) == noise("volume", MIB)

        check(b)
        c.start()
        wait_for("c is back", lambda: a.command("safe-to-remove", "node", "b").returncode == 0, pause=0.5)
        # The writers stay idle, so only the leader can tell them that their chunks are sealed.
        wait_until_striped(a, 12 * SIZE + MIB)
        a.run("fsck")
        a.run("safe-to-remove", "node", "b")
        b.kill()
        check(c)


def test_cold_objects_leave_for_their_remote_and_come_back_while_a_machine_is_away(nodes, tmp_path):
    a, b, c = nodes
    with running_source(tmp_path / "far") as far:
        store, bucket = Store(far.server.access, tmp_path), Bucket(a.client())
        c.kill()
        a.run("remote", "add", REMOTE, store.url, *store.with_secret)
        a.run("class", "set", "STANDARD_IA", "--remote", REMOTE)
        bucket.put("cold", noise("cold", SIZE), StorageClass="STANDARD_IA", ServerSideEncryption="AES256")
        wait_for("it has left", lambda: a.ask("class", "list")["tiers"][0]["stored_bytes"] >= SIZE, pause=0.5)
        a.run("class", "set", "STANDARD_IA", "--local")
        wait_for("it is back", lambda: a.command("remote", "remove", REMOTE).returncode == 0, pause=0.5)
    bucket.s3 = b.client()
    assert bucket.read("cold") == noise("cold", SIZE)


def test_an_upload_whose_parts_meet_a_different_machine_away_each_is_whole(nodes):
    bucket = Bucket(nodes[0].client())
    target = {"Key": "key", "UploadId": bucket.create_multipart_upload(Key="key")["UploadId"]}
    parts = []
    for number, node in enumerate(nodes, 1):
        other = nodes[number % 3]
        wait_for("it may stop", lambda node=node: node.command("safe-to-remove", "node", node.name).returncode == 0, pause=0.3)
        node.kill()
        bucket.s3 = other.client()
        parts.append({"PartNumber": number, "ETag": bucket.upload_part(**target, PartNumber=number, Body=noise(node.name, SIZE))["ETag"]})
        node.start()
    bucket.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
    assert bucket.read("key") == b"".join(noise(node.name, SIZE) for node in nodes)
