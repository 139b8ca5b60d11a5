"""The CSI driver's node service in the guest, called by grpcio."""

import random
import time

import pytest

from csi import MANY_READERS, Controller, capability
from csi_node import PORT, Node, for_pod, only
from guest.host import Host, needs_host
from harness import wait_for
from identities import new_account, unique
from machines import MIB, joined
from nvme import NvmeMachine
from tenants import Caller

pytestmark = [pytest.mark.long, pytest.mark.alone, needs_host, pytest.mark.timeout(1200)]

SIZE = 320 * MIB


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("csi")
    with joined([NvmeMachine(folder, name) for name in "abc"]) as nodes, Host(folder / "guest", ports=[PORT]) as guest:
        anna = Caller(nodes[0], new_account(nodes[0]))
        with Controller(anna, folder) as controller:
            yield Node(guest, anna, controller)


@pytest.mark.parametrize("file_system", ["ext4", "xfs", None])
def test_every_call_is_repeated_around_a_kill_and_the_data_stays(node, file_system):
    def call(method: str, longest: float = 0.2, **sent) -> dict:
        for _ in range(3):
            with node.started(method, **sent):
                time.sleep(random.uniform(0, longest))
                node.kill()
            node.start()
        answer = node(method, **sent)
        assert node(method, **sent) == answer
        return answer

    guest, usage, target = node.guest, capability(file_system), f"/mnt/{unique('pod')}"
    volume_id, file = node.controller.create(unique("claim"), SIZE, usage), f"{target}/file" if file_system else target
    staging = node.staging(volume_id, usage)
    assert node.refusal("NodePublishVolume", **for_pod(staging, target))[0] == "FAILED_PRECONDITION"
    call("NodeStageVolume", 3, **staging)
    call("NodePublishVolume", **for_pod(staging, target))
    guest.run(f"echo kept | dd of={file} conv=fsync")
    grown = {"volume_id": volume_id, "capacity_range": {"required_bytes": 2 * SIZE}}
    node.controller("ControllerExpandVolume", **grown)
    assert call("NodeExpandVolume", 1, volume_path=target, **grown)["capacity_bytes"] == 2 * SIZE
    assert 1.5 * SIZE < node("NodeGetVolumeStats", volume_id=volume_id, volume_path=target)["usage"][0]["total"] <= 2 * SIZE
    assert node.refusal("NodeGetVolumeStats", volume_id=volume_id, volume_path="/mnt")[0] == "NOT_FOUND"

    clone = node.staging(
        node.controller.create(unique("clone"), 3 * SIZE, usage, source={"volume": {"volume_id": volume_id}}), usage
    )
    node("NodeStageVolume", **clone)
    node("NodePublishVolume", **for_pod(clone, f"{target}-clone", readonly=1))
    assert guest.run(f"head -c 4 {file.replace(target, f'{target}-clone')}") == "kept"
    assert node("NodeGetVolumeStats", volume_id=clone["volume_id"], volume_path=f"{target}-clone")["usage"][0]["total"] > 2 * SIZE
    assert node.refusal("NodePublishVolume", **for_pod(clone, f"{target}-clone"))[0] == "ALREADY_EXISTS"
    assert not file_system or "Read-only" in guest.run(f"touch {target}-clone/new", 1)
    node("NodeUnpublishVolume", volume_id=clone["volume_id"], target_path=f"{target}-clone")
    node.release(clone)

    call("NodeUnpublishVolume", volume_id=volume_id, target_path=target)
    call("NodeUnstageVolume", 1, **only(staging, "volume_id", "staging_target_path"))
    assert guest.run(f"test ! -e {target}; ls /sys/class/nvme") == ""
    node("NodeStageVolume", **staging)
    node("NodePublishVolume", **for_pod(staging, target))
    assert guest.run(f"head -c 4 {file}") == "kept"
    node("NodeUnpublishVolume", volume_id=volume_id, target_path=target)
    node.release(staging)
    guest.check(guest.lines())


def test_a_volume_with_data_is_never_formatted(node):
    anna, names = node.owner, {case: unique("claim") for case in ("written", "foreign", "wiped", "raw", "xfs", "read-only")}
    ids = {case: node.controller.create(name, SIZE) for case, name in names.items()}
    anna.write(names["written"], b"data".ljust(512), 100 * MIB)
    anna.write(names["foreign"], b"LUKS\xba\xbe".ljust(512))
    for case, usage in (("wiped", capability()), ("raw", capability(None)), ("xfs", capability("xfs"))):
        node("NodeStageVolume", **(staging := node.staging(ids[case], usage)))
        node.release(staging)
    anna.write(names["wiped"], bytes(4096))
    for case, volume_id in ids.items():
        before = anna.read(names[case], MIB)
        staging = node.staging(volume_id, capability(mode=MANY_READERS) if case == "read-only" else capability())
        assert node.refusal("NodeStageVolume", **staging)[0] == "FAILED_PRECONDITION", case
        node.release(staging)
        assert anna.read(names[case], MIB) == before, case


def test_a_file_system_that_is_not_marked_as_used_is_not_mounted_and_not_made_twice(node):
    """The driver loses its key while `mkfs` runs."""
    volume_id, guest = node.controller.create(unique("claim"), SIZE), node.guest
    staging = node.staging(volume_id, capability())
    guest.write(
        "/usr/local/bin/mkfs.ext4", '#!/bin/sh\necho >>/tmp/formats; mv /root/credentials /root/away; exec /sbin/mkfs.ext4 "$@"'
    )
    guest.run("chmod +x /usr/local/bin/mkfs.ext4")
    assert node.refusal("NodeStageVolume", **staging)[0] != "OK" and "/mnt/stage" not in guest.run("cat /proc/mounts")
    guest.run("mv /root/away /root/credentials")
    node("NodeStageVolume", **staging)
    assert guest.run("rm /usr/local/bin/mkfs.ext4; wc -l </tmp/formats") == "1"
    node.release(staging)


def test_a_fenced_node_lets_go_of_its_mount_and_gets_the_volume_again(node):
    volume_id, guest = node.controller.create(unique("claim"), SIZE), node.guest
    for unstages in (True, False):
        node("NodeStageVolume", **(staging := node.staging(volume_id, capability())))
        place = staging["staging_target_path"]
        guest.run(f"cd '{place}'; echo kept >file; sync; echo lost >other")
        node.controller("ControllerUnpublishVolume", volume_id=volume_id, node_id=node.id)
        wait_for("its paths are down", lambda: "live" not in guest.attempt("cat /sys/class/nvme/*/state")[1])
        if unstages:
            node.release(staging)
        node("NodeStageVolume", **(staging := node.staging(volume_id, capability()) | {"staging_target_path": place}))
        assert guest.run(f"cat '{place}/file'") == "kept"
        node.release(staging)


def test_a_file_system_with_an_error_is_reported_and_checked_before_the_next_pod(node):
    volume_id, guest = node.controller.create(unique("claim"), SIZE), node.guest
    usage = capability() | {"mount": {"fs_type": "ext4", "mount_flags": ["errors=remount-ro"]}}
    staging, target = node.staging(volume_id, usage), f"/mnt/{unique('pod')}"

    def statistics() -> dict:
        return node("NodeGetVolumeStats", volume_id=volume_id, volume_path=target)

    node("NodeStageVolume", **staging)
    node("NodePublishVolume", **for_pod(staging, target))
    for case in ("replaced", "unrepaired", "expanded"):
        guest.run(f"echo {case} >{target}/file; sync; echo test >/sys/fs/ext4/$(ls /sys/fs/ext4 | grep nvme)/trigger_fs_error; sleep 1")
        assert statistics()["volume_condition"]["abnormal"]
        assert node.refusal("NodePublishVolume", **for_pod(staging, f"{target}-beside"))[0] == "FAILED_PRECONDITION"
        node("NodeUnpublishVolume", volume_id=volume_id, target_path=target)
        if case == "unrepaired":
            guest.write("/usr/local/bin/e2fsck", "#!/bin/sh\nrm $0; exit 4")
            guest.run("chmod +x /usr/local/bin/e2fsck")
            assert "e2fsck -f" in node.refusal("NodePublishVolume", **for_pod(staging, target))[1]
        if case == "expanded":
            node("NodeUnstageVolume", **only(staging, "volume_id", "staging_target_path"))
            guest.run(f"rmdir '{staging['staging_target_path']}'")
            node.controller("ControllerExpandVolume", volume_id=volume_id, capacity_range={"required_bytes": 2 * SIZE})
            node("NodeStageVolume", **staging)
        node("NodePublishVolume", **for_pod(staging, target))
        assert guest.run(f"touch {target}/new; cat {target}/file") == case and "abnormal" not in statistics()["volume_condition"]
    assert statistics()["usage"][0]["total"] > 1.5 * SIZE
    node("NodeUnpublishVolume", volume_id=volume_id, target_path=target)
    node.release(staging)


def test_read_only_protects_a_raw_volume_from_one_pod_while_another_writes(node):
    usage, guest = capability(None), node.guest
    staging = node.staging(volume_id := node.controller.create(unique("claim"), SIZE, usage), usage)
    node("NodeStageVolume", **staging)
    node("NodePublishVolume", **for_pod(staging, "/mnt/reader", readonly=1))
    node("NodePublishVolume", **for_pod(staging, "/mnt/writer"))
    for text in ("first", "later"):
        guest.run(f"echo {text} | dd of=/mnt/writer conv=fsync")
        assert all(guest.attempt(script)[0] for script in ("echo lost | dd of=/mnt/reader conv=fsync", "blkdiscard -f /mnt/reader"))
        assert guest.run("dd if=/mnt/reader iflag=direct count=1 status=none | head -c 5") == text
    for pod in ("reader", "writer"):
        node("NodeUnpublishVolume", volume_id=volume_id, target_path=f"/mnt/{pod}")
    node.release(staging)
    assert guest.run("losetup -a") == ""
