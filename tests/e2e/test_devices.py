"""Device classes decide where shards and replicas of the metadata lie (docs/operate/devices.md)."""

import contextlib
import json

import pytest

from harness import Server, noise, wait_for
from signs import Admin, running
from test_nodes import Node, run, told, voters
from test_recovery import small_file_system

pytestmark = pytest.mark.disk

MIB = 1 << 20


def disks(server) -> dict:
    return {disk["disk"]: disk for disk in server.status()["disks"]}


def held_mib(server, numbers) -> int:
    return sum(disks(server)[number]["shard_bytes"] for number in numbers) // MIB


@contextlib.contextmanager
def mixed_server(tmp_path, dirs=6):
    """A server with three SSDs and three hard disks."""
    with running(Server(tmp_path, dirs=dirs, extra=("--redundancy", "copies:2"))) as server:
        numbers = sorted(disks(server))
        server.ssds, server.hdds = numbers[:3], numbers[3:]
        told(server, "disk", "set", *server.ssds, "--device-class", "ssd")
        told(server, "disk", "set", *server.hdds, "--device-class", "hdd")
        server.client().create_bucket(Bucket="bucket")
        yield server


@pytest.fixture
def mixed(tmp_path):
    with mixed_server(tmp_path) as server:
        yield server


@pytest.fixture
def roomy(tmp_path):
    """The same on an empty file system: an SSD that is over 80 % full takes no small data."""
    with small_file_system(tmp_path / "disks", 4096) as top, mixed_server(tmp_path, [top / name for name in "abcdef"]) as server:
        yield server


def put_and_seal(server, key: str, **more) -> None:
    """A start first, for chunks that were granted before the classes were set; and one after, which seals."""
    for step in range(2):
        assert server.stop() == 0
        server.start()
        if step == 0:
            server.client().put_object(Bucket="bucket", Key=key, Body=noise(key, 20 * MIB), **more)


@pytest.mark.long
def test_large_objects_lie_on_hard_disks_unless_their_class_names_ssds(mixed):
    put_and_seal(mixed, "cold")
    wait_for("it is on hard disks", lambda: (held_mib(mixed, mixed.ssds), held_mib(mixed, mixed.hdds) >= 40) == (0, True))
    assert "on ssd" in told(mixed, "class", "set", "STANDARD_IA", "--redundancy", "copies:2", "--devices", "ssd")
    put_and_seal(mixed, "hot", StorageClass="STANDARD_IA")
    wait_for("it is on SSDs", lambda: held_mib(mixed, mixed.ssds) >= 40 and held_mib(mixed, mixed.hdds) < 50)

    told(mixed, "class", "set", "STANDARD_IA", "--devices", "hdd")
    wait_for("it has moved", lambda: held_mib(mixed, mixed.ssds) == 0 and held_mib(mixed, mixed.hdds) >= 80, pause=0.5)
    for key in ("cold", "hot"):
        assert mixed.client().get_object(Bucket="bucket", Key=key)["Body"].read() == noise(key, 20 * MIB)


def test_small_objects_and_journals_lie_on_ssds(roomy, tmp_path):
    def restart() -> None:
        assert roomy.stop() == 0
        roomy.start()

    restart()
    for number in range(20):
        roomy.client().put_object(Bucket="bucket", Key=str(number), Body=noise(str(number), 110_000))
    restart()
    wait_for("the objects are on SSDs", lambda: held_mib(roomy, roomy.ssds) >= 4)
    (tmp_path / "image").write_bytes(noise("image", 4 * MIB))
    told(roomy, "volume", "import", tmp_path / "image", "disk")
    wait_for("the volume is on SSDs", lambda: held_mib(roomy, roomy.ssds) >= 12)
    assert held_mib(roomy, roomy.hdds) == 0


def test_a_disk_for_the_metadata_alone_gives_its_shards_up(mixed):
    put_and_seal(mixed, "key")
    wait_for("it is counted", lambda: held_mib(mixed, mixed.hdds) >= 40)
    kept = max(mixed.hdds, key=lambda number: disks(mixed)[number]["shard_bytes"])
    told(mixed, "disk", "set", kept, "--metadata-only")
    wait_for("it is empty", lambda: disks(mixed)[kept]["shards"] == 0, pause=0.5)
    assert "hdd, metadata only" in told(mixed, "disk", "list")
    assert mixed.client().get_object(Bucket="bucket", Key="key")["Body"].read() == noise("key", 20 * MIB)


def test_what_cannot_be_set_is_refused(mixed):
    for argv, words in [
        (("disk", "set", 1, "--device-class", "tape"), "give ssd, hdd or auto"),
        (("disk", "set", 99, "--device-class", "ssd"), "no disk 99"),
        (("disk", "set", 1), "required"),
        (("class", "set", "STANDARD_IA", "--devices", "tape"), "give ssd, hdd or any"),
        (("meta", "voters", 4), "possible values"),
    ]:
        done = mixed.command(*argv, text=True)
        assert done.returncode != 0 and words in done.stderr, argv
    assert mixed.command("disk", "set", mixed.ssds[0], "--device-class", "hdd", "--dry-run").returncode == 8
    assert disks(mixed)[mixed.ssds[0]]["device_class"] == "ssd"


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(900)
def test_nine_nodes_that_joined_zone_by_zone_survive_a_zone_or_any_two(tmp_path):
    nodes = [Node(tmp_path, f"{zone}{number}") for zone in "xyz" for number in range(3)]
    first = nodes[0]

    def holders(asked) -> list:
        return [machine["name"] for machine in Admin(asked)("machines")["machines"] if machine["holds_metadata"]]

    def is_spread() -> bool:
        zones = [name[0] for name in holders(first)]
        return voters(first) == 5 and sorted(map(zones.count, "xyz")) == [1, 2, 2]

    def survives(lost: list) -> None:
        for node in lost:
            node.kill()
        left, name = next(node for node in nodes if node not in lost), "without-" + "-".join(node.name for node in lost)
        wait_for(f"the metadata works {name}", lambda: left.command("bucket", "create", name).returncode == 0, pause=0.5)
        for node in lost:
            node.start()
        wait_for("all answer", lambda: all(disk["state"] == "in" for disk in disks(first).values()) and is_spread(), pause=0.5)

    try:
        for node in nodes:
            node.extra = ["--threads", "1"]
            verb = ["init"] if node is first else ["join", told(first, "cluster", "token").strip()]
            run("cluster", *verb, *node.dirs, "--internal-addr", node.internal, "--name", node.name, "--zone", node.name[0])
            node.start()
        wait_for("five voters in three zones", is_spread, patience=300, pause=1)
        for zone in "xyz":
            survives([node for node in nodes if node.name[0] == zone])
        two = holders(first)[-2:]
        survives([node for node in nodes if node.name in two])
        assert json.loads(told(first, "meta", "voters", 3, "--output", "json"))["voters"] == 3
        wait_for("one in each zone", lambda: sorted(name[0] for name in holders(first)) == list("xyz"), pause=1)
    finally:
        for node in nodes:
            node.kill()
