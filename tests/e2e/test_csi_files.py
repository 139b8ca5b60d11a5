"""Shared claims: the controller's calls, and the node's in the guest."""

import json
import random
import time

import pytest

from csi import MANY_WRITERS, Controller, capability
from csi_node import PORT, Node, for_pod, only
from guest.host import Host, needs_host
from harness import free_port
from identities import new_account, unique
from machines import MIB
from nfs import NfsServer, status
from nfs4 import Session
from sites import start_site
from tenants import Caller

pytestmark = pytest.mark.long

SHARED, CONTEXT = capability("", MANY_WRITERS), {"anyPort": "true"}
FILES = {"type": "files"} | CONTEXT


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with NfsServer(tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.fixture
def anna(server):
    return Caller(server, new_account(server))


@pytest.fixture
def controller(anna, tmp_path_factory):
    with Controller(anna, tmp_path_factory.mktemp("csi")) as controller:
        yield controller


def order(name: str, size: int = MIB, **more) -> dict:
    return {"name": name, "capacity_range": {"required_bytes": size}, "volume_capabilities": [SHARED], "parameters": FILES} | more


def claim(controller, **more) -> str:
    return controller("CreateVolume", **order(unique("pvc"), **more))["volume"]["volume_id"]


def file_on(node: str, anna, controller, volume_id: str):
    export = controller.publish(volume_id, f"{node}@127.0.0.1", SHARED, volume_context=CONTEXT)["export"]
    session = Session(anna.server)
    return session.open(session.mount(anna.bixi("export", "show", export, "--secret")["name"]), "file")


def trees(anna) -> list:
    return json.loads(anna.send("GET /v1/trees").body)["trees"]


def test_two_nodes_share_a_claim_within_its_quota_and_one_is_fenced(anna, controller):
    volume_id = claim(controller, parameters=FILES | {"csi.storage.k8s.io/pvc/namespace": "shop", "csi.storage.k8s.io/pvc/name": "media"})
    assert [(tree["claim"], tree["quota_bytes"]) for tree in trees(anna)] == [("shop/media", MIB)] and len(volume_id) <= 128
    one, two = (file_on(node, anna, controller, volume_id) for node in ("one", "two"))
    one.lock().write(b"1" * MIB)
    assert (two.read(), status(two.lock), status(two.write, bytes(MIB), MIB)) == (b"1" * MIB, "DENIED", "DQUOT")
    assert controller("ControllerExpandVolume", volume_id=volume_id, capacity_range={"required_bytes": 4 * MIB}) == {"capacity_bytes": 4 * MIB}
    two.write(bytes(MIB), MIB)
    assert controller.refusal("DeleteVolume", volume_id=volume_id)[0] == "FAILED_PRECONDITION"
    controller("ControllerUnpublishVolume", volume_id=volume_id, node_id="one@127.0.0.1")
    assert (status(one.write, b"late"), status(two.lock)) == ("STALE", "OK")
    assert controller("ListVolumes")["entries"][0]["status"]["published_node_ids"] == ["two@127.0.0.1"]
    alone = {"volume_id": volume_id, "node_id": "three@127.0.0.1", "volume_capability": capability()}
    assert controller.refusal("ControllerPublishVolume", **alone)[0] == "FAILED_PRECONDITION"


def test_a_snapshot_outlives_its_claim_and_every_call_is_repeated_around_a_kill(anna, controller):
    def call(method: str, **sent) -> dict:
        for _ in range(3):
            with controller.started(method, **sent):
                time.sleep(random.uniform(0, 0.03))
                controller.kill()
            controller.start()
        answer = controller(method, **sent)
        assert controller(method, **sent) == answer
        return answer

    volume_id = call("CreateVolume", **order("source"))["volume"]["volume_id"]
    (file := file_on("one", anna, controller, volume_id)).write(b"monday")
    snapshot_id = call("CreateSnapshot", source_volume_id=volume_id, name="monday")["snapshot"]["snapshot_id"]
    file.write(b"friday")
    clone = call("CreateVolume", **order("clone", source={"volume": {"volume_id": volume_id}}))["volume"]["volume_id"]
    assert controller.refusal("CreateSnapshot", source_volume_id=clone, name="monday")[0] == "ALREADY_EXISTS"
    call("ControllerUnpublishVolume", volume_id=volume_id)
    call("DeleteVolume", volume_id=volume_id)
    assert controller.refusal("ControllerExpandVolume", volume_id=volume_id, capacity_range={"required_bytes": MIB})[0] == "NOT_FOUND"
    for selection in {}, {"snapshot_id": snapshot_id}, {"source_volume_id": volume_id}:
        assert [one["snapshot"]["snapshot_id"] for one in controller("ListSnapshots", **selection)["entries"]] == [snapshot_id]
    restored = call("CreateVolume", **order("restored", 2 * MIB, source={"snapshot": {"snapshot_id": snapshot_id}}))["volume"]["volume_id"]
    call("DeleteSnapshot", snapshot_id=snapshot_id)
    assert sorted(tree["quota_bytes"] for tree in trees(anna)) == [MIB, 2 * MIB]
    assert [file_on("one", anna, controller, one).read() for one in (restored, clone)] == [b"monday", b"friday"]
    anna.server.command("bucket", "restore", volume_id.split("/")[3], check=True)
    assert file_on("one", anna, controller, volume_id).read() == b"friday"
    controller("ControllerUnpublishVolume", volume_id=volume_id)
    controller("DeleteSnapshot", snapshot_id=snapshot_id)
    controller("DeleteVolume", volume_id=volume_id)
    assert call("CreateVolume", **order("source"))["volume"]["volume_id"] != volume_id
    controller("DeleteVolume", volume_id=volume_id)
    assert len(trees(anna)) == 3


def test_lists_have_both_kinds_and_wrong_requests_are_refused(anna, controller):
    block, made = controller.create("block", MIB), [claim(controller) for _ in range(3)]
    listed, page = [], {"next_token": ""}
    while "next_token" in page:
        page = controller("ListVolumes", max_entries=1, starting_token=page["next_token"])
        listed += [one["volume"]["volume_id"] for one in page["entries"]]
    assert listed == [block, *sorted(made)]
    controller("CreateVolume", **order("taken"))
    for taken in order("taken", 2 * MIB), order("block"), order("taken", parameters={}, volume_capabilities=[capability()]):
        assert controller.refusal("CreateVolume", **taken)[0] == "ALREADY_EXISTS"
    for named, wrong in {
        "iops": {"parameters": FILES | {"iops": "5"}},
        "block or files": {"parameters": {"type": "file"}, "volume_capabilities": [capability()]},
        "raw block": {"volume_capabilities": [capability(None)]},
        "from a block claim": {"source": {"volume": {"volume_id": block}}},
    }.items():
        code, message = controller.refusal("CreateVolume", **order("wrong", **wrong))
        assert code == "INVALID_ARGUMENT" and named in message
    assert controller.refusal("DeleteVolume", volume_id=made[0].replace(anna.name, "other"))[0] == "FAILED_PRECONDITION"
    own_tree = anna.new_tree()
    assert anna.send("POST /v1/trees/provisioned/change", {"bucket": own_tree, "delete": True}).status == 409


def test_a_claim_and_its_snapshot_are_found_after_a_site_failover(tmp_path):
    port = free_port()
    east, west = start_site(tmp_path, "east"), start_site(tmp_path, "west", "--nfs-addr", f"127.0.0.1:{port}")
    try:
        anna = Caller(east.server, new_account(east.server))
        with Controller(anna, tmp_path) as controller:
            volume_id = claim(controller)
            anna.principal.client("s3").put_object(Bucket=(bucket := trees(anna)[0]["bucket"]), Key="file", Body=b"kept")
            west.follow(east)
            west.catch_up("accounts", bucket)
            snapshot_id = controller("CreateSnapshot", source_volume_id=volume_id, name="one")["snapshot"]["snapshot_id"]
            west.catch_up(bucket)
            east.server.kill()
            west.bixi("site", "failover", "--yes")
            controller.move_to(west.server)
            west.server.nfs_port = port
            for one in volume_id, claim(controller, source={"snapshot": {"snapshot_id": snapshot_id}}):
                assert file_on("one", Caller(west.server, anna.principal), controller, one).read() == b"kept"
    finally:
        east.server.kill()
        west.server.kill()


@needs_host
@pytest.mark.alone
@pytest.mark.timeout(900)
def test_a_node_mounts_measures_and_lets_go_of_a_claim_also_after_it_was_fenced(anna, controller, tmp_path):
    with Host(tmp_path / "guest", ports=[PORT]) as guest:
        node, volume_id = Node(guest, anna, controller), claim(controller, size=64 * MIB)
        staging = node.staging(volume_id, SHARED, volume_context=CONTEXT)
        assert node.refusal("NodePublishVolume", **for_pod(staging, "/mnt/writer"))[0] == "FAILED_PRECONDITION"
        wrong = staging | {"volume_capability": SHARED | {"mount": {"mount_flags": ["discard"]}}}
        assert node.refusal("NodeStageVolume", **wrong)[0] == "INVALID_ARGUMENT"
        for _ in range(2):
            node("NodeStageVolume", **staging)
            node("NodePublishVolume", **for_pod(staging, "/mnt/writer"))
            node("NodePublishVolume", **for_pod(staging, "/mnt/reader", readonly=1))
            node.kill()
            guest.run("dd if=/dev/urandom of=/mnt/writer/file bs=1M count=3; cmp /mnt/writer/file /mnt/reader/file")
            node.start()
        assert "Read-only" in guest.run("touch /mnt/reader/new", 1)
        measured = {"volume_id": volume_id, "volume_path": "/mnt/writer"}
        assert only(node("NodeGetVolumeStats", **measured)["usage"][0], "used", "total") == {"used": 3 * MIB, "total": 64 * MIB}

        for unstages in False, True:
            controller("ControllerUnpublishVolume", volume_id=volume_id, node_id=node.id)
            assert node("NodeGetVolumeStats", **measured)["volume_condition"]["abnormal"]
            for pod in "writer", "reader":
                node("NodeUnpublishVolume", volume_id=volume_id, target_path=f"/mnt/{pod}")
            assert node.refusal("NodePublishVolume", **for_pod(staging, "/mnt/writer"))[0] == "FAILED_PRECONDITION"
            if unstages:
                node.release(staging)
                assert "nfs" not in guest.run("cat /proc/mounts")
            staging["publish_context"] = controller.publish(volume_id, node.id, SHARED, volume_context=CONTEXT)
            node("NodeStageVolume", **staging)
            node("NodePublishVolume", **for_pod(staging, "/mnt/writer"))
            assert guest.run("wc -c </mnt/writer/file") == str(3 * MIB)
