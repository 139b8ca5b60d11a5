"""Claims through a year: lists, limits, the trash, group snapshots, failovers and restores."""

import contextlib

import pytest
import yaml

import nvme
from csi import Controller, capability
from harness import wait_for
from identities import new_account
from machines import CONFLICT, MIB, USAGE, joined
from nbd import Nbd, NbdError
from nvme import NvmeMachine
from remotes import Store, start_source
from sites import two_sites
from tenants import Caller

pytestmark = pytest.mark.long
NODE = "one@127.0.0.1/32"
DATA = b"kept".ljust(512)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with joined([NvmeMachine(tmp_path_factory.mktemp("nodes"), name) for name in "abc"]) as nodes:
        yield nodes


@pytest.fixture
def anna(nodes):
    return Caller(nodes[0], new_account(nodes[0]))


@pytest.fixture
def folder(tmp_path_factory):
    """The path of a socket file must be short."""
    return tmp_path_factory.mktemp("csi")


@pytest.fixture
def csi(anna, folder):
    with Controller(anna, folder) as controller:
        yield controller


def listed(csi, kind: str, **request) -> list:
    """The ids on all pages."""
    page = csi(f"List{kind.title()}s", max_entries=2, **request)
    ids = [entry[kind][f"{kind}_id"] for entry in page.get("entries", [])]
    assert len(ids) <= 2
    return sorted(ids + (listed(csi, kind, **request | {"starting_token": page["next_token"]}) if "next_token" in page else []))


def snapshot(csi, volume: str, name: str) -> str:
    return csi("CreateSnapshot", source_volume_id=volume, name=name)["snapshot"]["snapshot_id"]


def content_of(csi, owner, snapshot_id: str, name: str) -> bytes:
    csi.create(name, 2 * MIB, source={"snapshot": {"snapshot_id": snapshot_id}})
    return owner.read(name, len(DATA))


def trash(owner) -> list:
    return sorted(row["name"] for row in owner.bixi("volume", "trash")["volumes"])


def test_volumes_and_snapshots_are_listed_in_pages(anna, csi):
    anna.bixi("volume", "create", "no-claim", "--size", "1M")
    volumes = [csi.create(f"claim-{number}", MIB) for number in range(5)]
    snapshots = [snapshot(csi, volumes[number // 3], f"snapshot-{number}") for number in range(5)]
    csi.publish(volumes[4], NODE)
    csi("DeleteVolume", volume_id=volumes[0])
    assert (listed(csi, "volume"), listed(csi, "snapshot")) == (sorted(volumes[1:]), sorted(snapshots))
    assert listed(csi, "snapshot", source_volume_id=volumes[1]) == sorted(snapshots[3:])
    assert listed(csi, "snapshot", snapshot_id=snapshots[1]) == [snapshots[1]] and listed(csi, "snapshot", snapshot_id="none") == []
    published = {one["volume"]["volume_id"]: one["status"] for one in csi("ListVolumes")["entries"] if one["status"]}
    assert published == {volumes[4]: {"published_node_ids": [NODE]}}
    assert csi.refusal("ListVolumes", starting_token="nonsense")[0] == "ABORTED"


def test_a_volume_shows_its_claim_and_its_limits_change(anna, csi):
    parameters = {"csi.storage.k8s.io/pvc/name": "data", "csi.storage.k8s.io/pvc/namespace": "shop", "bandwidth": "5M"}
    volume = csi.create("claim", MIB, parameters=parameters)
    assert all("shop/data" in anna.command("volume", *argv).stdout for argv in (["list"], ["status", "claim"]))
    csi("ControllerModifyVolume", volume_id=volume, mutable_parameters={"iops": "300"})
    assert {"iops": 300, "bytes": 5 * MIB}.items() <= anna.bixi("volume", "status", "claim")["qos"].items()
    for wrong in ({"iops": "many"}, {"redundancy": "copies:3"}):
        assert csi.refusal("ControllerModifyVolume", volume_id=volume, mutable_parameters=wrong)[0] == "INVALID_ARGUMENT"


def test_a_needed_quota_purges_only_the_oldest_claims_whose_class_allows_it(anna, csi):
    def try_size(mib: int) -> str:
        return csi.refusal("CreateVolume", name="new", capacity_range={"required_bytes": mib * MIB}, volume_capabilities=[capability()])[0]

    anna.server.run("quota", "set", "--account", anna.name, "--bytes", "100M")
    for name in ("kept", "with-snapshot", "old", "young"):
        volume = csi.create(name, 20 * MIB, parameters={} if name == "kept" else {"purgeForQuota": "true"})
        if name == "with-snapshot":
            snapshot(csi, volume, "one")
        csi("DeleteVolume", volume_id=volume)
    assert csi("GetCapacity")["available_capacity"] == 60 * MIB
    assert try_size(61) == "RESOURCE_EXHAUSTED" and len(trash(anna)) == 4
    assert try_size(40) == "OK" and trash(anna) == ["kept", "with-snapshot", "young"]


def test_a_class_sets_the_time_in_the_trash(anna, csi):
    anna.server.run("quota", "set", "--account", anna.name, "--bytes", "1G")
    for time in ("0", "0", "2h"):
        csi("DeleteVolume", volume_id=csi.create("claim", 600 * MIB, parameters={"trash": time}))
    (row,) = anna.bixi("volume", "trash")["volumes"]
    assert row["kept_until_ms"] - row["deleted_ms"] == pytest.approx(7_200_000, abs=5000)


def test_a_group_snapshot_is_taken_found_cloned_and_deleted(anna, csi):
    volumes = [csi.create(name, MIB) for name in ("data", "log")]
    anna.write("log", DATA)
    group = csi("CreateVolumeGroupSnapshot", name="both", source_volume_ids=volumes)["group_snapshot"]
    anna.write("log", bytes(512))
    members = {one["source_volume_id"]: one["snapshot_id"] for one in group["snapshots"]}
    named = {"group_snapshot_id": group["group_snapshot_id"], "snapshot_ids": list(members.values())}
    for again in (csi("CreateVolumeGroupSnapshot", name="both", source_volume_ids=volumes[::-1]), csi("GetVolumeGroupSnapshot", **named)):
        assert {one["snapshot_id"] for one in again["group_snapshot"]["snapshots"]} == set(members.values())
    assert csi.refusal("CreateVolumeGroupSnapshot", name="both", source_volume_ids=volumes[:1])[0] == "ALREADY_EXISTS"
    assert content_of(csi, anna, members[volumes[1]], "clone") == DATA
    for _ in range(2):
        csi("DeleteVolumeGroupSnapshot", **named)
    assert csi.refusal("GetVolumeGroupSnapshot", **named)[0] == "NOT_FOUND" and listed(csi, "snapshot") == []


def test_an_existing_volume_becomes_a_claim(anna, csi):
    anna.bixi("volume", "create", "Old_Disk", "--size", "3M")
    volume, claim = yaml.safe_load_all(anna.command("volume", "claim", "Old_Disk", "--namespace", "no").stdout)
    assert claim["metadata"] == volume["spec"]["claimRef"] == {"namespace": "no", "name": "old-disk"}
    handle = volume["spec"]["csi"]["volumeHandle"]
    assert listed(csi, "volume") == [handle] and csi.publish(handle, NODE)
    anna.refused(USAGE, "volume", "claim", "Old_Disk", "--handle", "nonsense")
    anna.refused(CONFLICT, "volume", "claim", "Old_Disk", "--handle", csi.create("other", MIB))


def test_the_export_of_a_node_admits_one_host_whatever_another_knows(nodes, anna, csi):
    (export_id,) = csi.publish(csi.create("claim", MIB), NODE).values()
    export = anna.bixi("export", "show", export_id, "--secret")
    nqn = export["nvme"]["nqn"]
    paths = [nvme.Controller(node.nvme, nqn) for node in nodes[:2]]
    paths[0].write(0, DATA)
    for node, host in ((nodes[0], nvme.HOST), (nodes[1], nvme.HOST), (nodes[0], "nqn.other"), (nodes[2], "nqn.other")):
        with pytest.raises((nvme.NvmeError, ConnectionError)):
            nvme.Controller(node.nvme, nqn, host=host)
    for node in (nodes[0], nodes[2]):
        with pytest.raises((NbdError, EOFError)):
            Nbd(node.nbd).go(export["name"])
    assert paths[0].read(0, len(DATA)) == DATA
    for path in paths:
        path.close()
    with contextlib.closing(nvme.Multipath([nodes[2].nvme], nqn, host="nqn.other")) as rebooted:
        assert rebooted.read(0, len(DATA)) == DATA


def test_handles_work_at_the_other_site_and_after_the_way_back(tmp_path, folder):
    with two_sites(tmp_path) as (east, west), Controller(anna := Caller(east.server, new_account(east.server)), folder) as csi:
        # The numbers of the two sites differ.
        west.new_volume()
        west.follow(east)
        volumes, snapshots = [], []
        for site in (west, east):
            volumes.append(csi.create(name := f"for-{site.site_name}", MIB))
            anna.write(name, DATA)
            snapshots.append(snapshot(csi, volumes[-1], name))
            wait_for("it is detached", lambda anna=anna: not any(row["attached_by"] for row in anna.bixi("volume", "list")["volumes"]))
            site.catch_up("accounts", f"{anna.name}/{name}")
            csi.move_to(site.server)
            assert csi.refusal("DeleteVolume", volume_id=volumes[-1])[0] == "FAILED_PRECONDITION"
            site.bixi("site", "switchover")
            anna = Caller(site.server, anna.principal.at(site.server))
            assert (listed(csi, "volume"), listed(csi, "snapshot")) == (sorted(volumes), sorted(snapshots))
            csi("ControllerExpandVolume", volume_id=volumes[-1], capacity_range={"required_bytes": 2 * MIB})
            assert anna.bixi("volume", "status", name)["size"] == 2 * MIB
        assert [content_of(csi, anna, one, f"clone-{number}") for number, one in enumerate(snapshots)] == [DATA] * 2
        for volume in volumes * 2:
            csi("DeleteVolume", volume_id=volume)
        assert anna.volumes() == ["clone-0", "clone-1"]


def test_a_handle_finds_a_restored_volume_but_no_copy_beside_its_own(nodes, tmp_path, folder):
    with contextlib.ExitStack() as stack:
        home, new = (stack.enter_context(contextlib.closing(start_source(tmp_path / name))) for name in ("home", "new"))
        anna = Caller(home.server, new_account(home.server))
        csi = stack.enter_context(Controller(anna, folder))
        volume, stored = csi.create("claim", MIB), f"{anna.name}/claim"

        def holders(site, mib: int) -> list:
            csi("ControllerExpandVolume", volume_id=volume, capacity_range={"required_bytes": mib * MIB})
            return [row["name"].split("/")[1] for row in site.bixi("volume", "list")["volumes"] if row["size"] == mib * MIB]

        def once_detached(*argv) -> None:
            wait_for("it is detached", lambda: anna.command("volume", *argv).returncode == 0, pause=0.3)

        home.plan(Store(nodes[0].access, tmp_path))
        home.back_up()
        home.restore(stored, "--as", f"{anna.name}/copy")
        once_detached("rename", "claim", "renamed")
        home.restore(stored)
        assert holders(home, 2) == ["renamed"]
        for name in ("claim", "renamed"):
            once_detached("delete", name, "--yes")
        home.restore(stored)
        anna.bixi("volume", "restore", "renamed")
        assert holders(home, 3) == ["claim"]

        home.server.kill()
        new.add(home.store, "--read-only")
        new.restore()
        csi.move_to(new.server)
        assert holders(new, 4) == ["claim"]
