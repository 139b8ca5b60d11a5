"""Signs of trouble among machines. Those of disks are in tests/faults/test_disk_findings.py."""

import pytest

from harness import Cluster, feature_level, is_ready, noise, stays, wait_for
from signs import Admin, Nodes, assert_same_words, frozen, running

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("server")) as nodes:
        yield nodes


def test_requests_to_one_node_are_counted_on_another(nodes):
    nodes.admin.until("machines", lambda found: all(one["version"] and one["may_stop"] for one in found["machines"]))
    s3 = nodes.cedar.client(attempts=5)
    nodes.admin.until("overview", lambda overview: s3.list_buckets() and overview["rates"]["s3"]["p99_us"])
    assert 'operation="ListBuckets"' not in nodes.admin.metrics()


@pytest.mark.parametrize("fault", [Nodes.expiring_certificate, Nodes.drifting_clock, Nodes.silent_machine])
def test_a_sign_of_trouble_has_the_same_words_everywhere_and_ends_with_its_cause(nodes, fault):
    with fault(nodes) as finding:
        assert_same_words(nodes.alder, finding)
    nodes.admin.resolved(finding["code"])
    assert finding["title"] in [event["sentence"] for event in nodes.admin("events", {})["events"]]


def test_what_if_comes_true_and_the_overview_answers_without_a_quorum(nodes):
    with frozen(nodes.cedar):
        assert_same_words(nodes.alder, nodes.admin.finding("machine_down", machine="cedar"))
        assert nodes.admin("overview")["safe"]["sentence"]["text"].startswith("Yes, but keep alder and birch running")
        birch = nodes.admin("machines")["machines"][1]
        assert (birch["may_stop"], birch["if_it_fails"]["sentence"]["code"]) == (False, "what_if.metadata")
        with frozen(nodes.birch):
            assert_same_words(nodes.alder, nodes.admin.finding("no_quorum"))
            overview = nodes.admin("overview")
            assert overview["stale_since_ms"] and overview["room"]["free_bytes"] and overview["safe"]["level"] == "trouble"
    wait_for("nothing is in trouble", lambda: not nodes.admin.troubles(), pause=0.2)


def test_a_dev_cluster_names_its_processes_and_unreadable_data(tmp_path):
    with running(Cluster(tmp_path / "dev", chunk=3, redundancy="ec:2+1")) as cluster:
        admin, s3 = Admin(cluster), cluster.client()
        s3.create_bucket(Bucket="bucket")
        s3.put_object(Bucket="bucket", Key="key", Body=noise("dev", 8 << 20))
        machines = admin.until("machines", lambda found: all(one["version"] for one in found["machines"]))["machines"]
        assert {one["name"] for one in machines} == set(cluster.processes) - {"s3"}
        leader = cluster.leader()
        for name in (leader, "chunk-1"):
            cluster.kill(name)
            admin.finding("machine_down", machine=name)
        assert set(admin("overview")["safety"]["must_run"]) == set(cluster.processes) - {"s3", leader, "chunk-1"}
        # Two disks are too few for stripes, but take copies that survive as much.
        s3.put_object(Bucket="bucket", Key="later", Body=noise("later", 8 << 20))
        assert "read_only" not in [finding["code"] for finding in admin("overview")["findings"]]
        cluster.kill("chunk-2")
        assert admin.finding("read_only")["cause"]["code"] == "read_only.disks"
        assert_same_words(cluster, admin.finding("data_unreadable"))


@pytest.mark.parametrize("old", ["chunk-1", "meta-1"])
def test_an_older_program_is_noticed_as_a_member_and_as_the_leader(tmp_path, old, released):
    cluster = Cluster(tmp_path / "dev", meta=1, chunk=1, redundancy="copies:1")
    present, cluster.argv[0] = cluster.argv[0], released
    with running(cluster):
        for name in sorted(set(cluster.processes) - {old}):
            cluster.kill(name)
            cluster.described(name)["argv"][0] = present
            cluster.restart(name)
        wait_for("the gateway is ready", lambda: is_ready(cluster.description["admin"]))
        if feature_level(released) < feature_level(present):
            assert_same_words(cluster, Admin(cluster).finding("mixed_versions"))
        else:
            stays("one version is not called mixed", lambda: "mixed_versions" not in str(Admin(cluster)("overview")), 5)
