"""A small fabricated cluster of four nodes (docs/internals/scale.md). These tests assert counts; `make scale` measures the times."""

import json
import os
import pathlib
import subprocess
import sys

import pytest

from harness import MY_DEV_PORTS, PATIENCE, Server, program, target_dir, wait_for
from signs import running
from test_recovery import small_file_system

SCALE = pathlib.Path(__file__).parents[2] / "benches/scale"
sys.path.append(str(SCALE))

from cluster import FABRICATED, Setup, new_cluster, port_range

pytestmark = pytest.mark.disk

CHUNKS, OBJECTS = 20_000, 2_000
DISKS_PER_NODE = 2


def fabricate(*argv) -> subprocess.CompletedProcess:
    tool = pathlib.Path(program()).with_name("fabricate")
    return subprocess.run([tool, *map(str, argv)], capture_output=True, text=True, timeout=200, check=False)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Its tests run alone: they count within one term, and on a starved machine leaders change."""
    folder, ports = tmp_path_factory.mktemp("server"), iter(port_range(MY_DEV_PORTS))
    setup = Setup(pathlib.Path(program()), folder, DISKS_PER_NODE, ports, PATIENCE)
    with new_cluster(setup) as cluster:
        cluster.first.request(cluster.first.s3, "PUT", "/light/earlier", b"real" * 10_000)
        cluster.fabricate("--chunks", CHUNKS, "--objects", OBJECTS)
        cluster.start()
        yield cluster


def counted(cluster) -> int:
    counts = cluster.first.get("status")["chunks"] or {}
    return sum(counts.get(kind, 0) for kind in ("healthy", "crowded", "degraded", "lost"))


@pytest.mark.long
@pytest.mark.alone
def test_chunks_are_counted_and_spread_evenly(cluster):
    wait_for("the chunks are counted", lambda: counted(cluster) >= CHUNKS, pause=0.3)
    share = CHUNKS * 6 / (4 * DISKS_PER_NODE)
    assert all(abs(disk["shards"] - share) < share / 100 for disk in cluster.first.get("status")["disks"])


@pytest.mark.long
@pytest.mark.alone
def test_the_stores_hold_what_the_metadata_places_on_them(cluster):
    cluster.first.command("fsck")
    counts = cluster.first.get("status")["chunks"]
    assert (counts["degraded"], counts["lost"]) == (0, 0)
    for node in cluster.nodes:
        files = [path.stat() for path in node.dirs[0].glob("data*")]
        assert sum(file.st_size for file in files) > 400 << 30, "15,000 shards of 32 MiB"
        assert sum(file.st_blocks * 512 for file in files) < 1 << 30, "the files are sparse"


@pytest.mark.long
@pytest.mark.alone
def test_every_replica_keeps_its_address(cluster):
    holders = sorted(node.internal for node in cluster.nodes if node.replica_dirs())

    def addresses_known_to(node):
        contacts = json.loads((node.dirs[0] / "node.json").read_text())["contacts"]
        return sorted(address.split("#")[0] for address in contacts.values())

    wait_for("all nodes have asked the group", lambda: all(addresses_known_to(node) == holders for node in cluster.nodes))


def rows_read(cluster) -> float:
    """By the leader, on its reactor."""
    [count] = cluster.wait_for("the monitor has a survey", lambda: cluster.first.metric("bixi_meta_rows_read_total"))
    return count


@pytest.mark.long
@pytest.mark.alone
def test_no_request_reads_a_table_on_the_reactor(cluster):
    node, repeats = cluster.first, 10
    requests = [
        lambda: node.get("status"),
        lambda: node.get("plan"),
        lambda: node.post("safe-to-remove", {"nodes": ["node3"]}),
        lambda: node.request(node.s3, "PUT", f"/{FABRICATED}/new", bytes(40_000)),
        lambda: node.request(node.s3, "GET", f"/{FABRICATED}/new"),
    ]
    term, before = cluster.term(), rows_read(cluster)
    for request in requests * repeats:
        request()
    # One kind of request that read every chunk would exceed this by itself.
    assert 0 < rows_read(cluster) - before < repeats * CHUNKS
    assert cluster.term() == term


@pytest.mark.long
@pytest.mark.alone
def test_every_replica_has_the_same_objects_and_what_was_stored_before(cluster):
    def read(node):
        keys = [f"/{FABRICATED}/objects/{number:012}" for number in (0, OBJECTS - 1)]
        return [node.request(node.s3, "GET", key) for key in ["/light/earlier", *keys]]

    leader = cluster.leader()
    other = next(node for node in cluster.nodes if node is not leader)
    before = read(other)
    assert before[0] == b"real" * 10_000 and [len(body) for body in before[1:]] == [100, 100]
    leader.kill()
    assert cluster.wait_for("another replica leads", lambda: read(other)) == before
    leader.launch()
    cluster.wait_until_whole()


@pytest.mark.long
def test_a_large_state_takes_only_the_smallest_bodies(tmp_path):
    def goes_to_chunks(size: int) -> bool:
        before = server.status()["live_bytes"]
        server.client().put_object(Bucket="bucket", Key=os.urandom(8).hex(), Body=bytes(size))
        return server.status()["live_bytes"] > before

    with small_file_system(tmp_path / "small", 600) as small, running(Server(tmp_path / "server", [small / "data"])) as server:
        server.client().create_bucket(Bucket=FABRICATED)
        server.client().create_bucket(Bucket="bucket")
        assert not goes_to_chunks(4000)
        server.stop()
        assert fabricate("fill", "--objects", 2600, "--object-bytes", "60K", *server.dirs).returncode == 0
        server.start()
        wait_for("a quarter of the disk is exceeded", lambda: goes_to_chunks(4000), pause=0.5)
        assert not goes_to_chunks(256)


@pytest.mark.long
def test_the_tool_refuses_what_it_could_damage(tmp_path):
    server = Server(tmp_path / "server")

    def refusal(*dirs) -> str:
        done = fabricate("fill", "--objects", 10, *dirs)
        assert done.returncode == 1, done
        return done.stderr

    assert "is no data directory" in refusal(tmp_path / "none") and not (tmp_path / "none").exists()
    try:
        server.start()
        assert "in use" in refusal(*server.dirs)
        server.stop()
        assert "no bucket `fabricated`" in refusal(*server.dirs)
        server.start()
        server.client().create_bucket(Bucket=FABRICATED)
        server.kill()
        assert "is missing" in refusal(*server.dirs[:2])
        assert json.loads(fabricate("fill", "--objects", 10, *server.dirs).stdout)["replicas"] == 3
        assert "flat and empty" in refusal(*server.dirs)
        server.start()
        assert server.client().list_objects_v2(Bucket=FABRICATED)["KeyCount"] == 10
        assert server.command("fsck").returncode == 0
    finally:
        server.kill()


@pytest.mark.long
@pytest.mark.alone
def test_make_scale_writes_its_tables_and_nothing_else(tmp_path):
    original = (SCALE.parents[1] / "docs/internals/scale.md").read_text()
    page, figures = tmp_path / "scale.md", tmp_path / "figures.json"
    page.write_text(original)
    sizes = ["--disks=2", "--chunks=3200", "--seconds=5", "--objects=2000", "--rate-seconds=1", "--absent-seconds=1"]
    sizes += ["--volumes=300", "--trees=300"]
    places = [f"--in={tmp_path}", f"--ports={MY_DEV_PORTS}", f"--report={page}", f"--json={figures}"]
    programs = [f"--program={program()}", f"--faultdev={target_dir()}/faultdev/release/faultdev"]
    subprocess.run([sys.executable, SCALE / "run.py", *programs, *sizes, "--repair-mib=512", *places], check=True)
    measured = json.loads(figures.read_text())
    assert [measured[name]["failed_requests"] for name in ("empty", "full")] == [0, 0]
    assert measured["full"]["shards_lost"] == 2400 and measured["objects"]["full"]["gets_per_second"] > 0
    if os.geteuid() == 0:
        store = measured["full"]["on_hard_disk"]
        assert store["shards"] > 2000 and 0 < store["start_seeks"] < 1000, "a start reads no block of each shard"
        assert measured["repair"]["rebuilt_bytes"] > 0 and measured["repair"]["during"]["failed"] == 0
    written = page.read_text()
    assert "| 3,200 chunks |" in written and "| 200 objects | 2,000 objects |" in written
    assert written.split("<!--")[0] == original.split("<!--")[0] and written.split("-->")[-1] == original.split("-->")[-1]
