"""The manifests of deploy/kubernetes on a real API server, and the driver's pod under a real kubelet."""

import contextlib
import pathlib
import re

import pytest
import yaml

from csi import Controller, capability, key_file
from guest.host import from_guest, needs_host
from harness import wait_for
from identities import new_account
from kubernetes_cluster import IMAGE, NODE, PATIENCE, ControlPlane, needs_kubernetes, node_of, registrar
from machines import MIB, joined
from nvme import NvmeMachine
from tenants import Caller

pytestmark = [pytest.mark.long, pytest.mark.alone, needs_kubernetes, needs_host, pytest.mark.timeout(1800)]

MANIFESTS = pathlib.Path(__file__).parents[2] / "deploy/kubernetes"
DRIVER, STORAGE = "csi.bixi", "/apis/storage.k8s.io/v1"
WRITER = """set -e; trap exit TERM; n=0
while true; do
  n=$((n + 1))
  seq $n 2000 | dd of=/data/$n conv=fsync status=none
  echo $n | dd of=/dev/raw seek=$n conv=sync,fsync status=none
  echo wrote $n
done"""
READER = """set -e
for n in $(seq {}); do
  seq $n 2000 | cmp - /data/$n
  test $(dd if=/dev/raw skip=$n count=1 status=none | head -n 1) = $n
done"""


class Sidecars:
    """What the provisioner, the attacher and the resizer do between Kubernetes and the driver's controller."""

    def __init__(self, api: ControlPlane, controller: Controller):
        self.api, self.controller, self.volumes = api, controller, {}

    def claim(self, name: str, mode: str) -> None:
        storage_class = self.api("GET", f"{STORAGE}/storageclasses/bixi-block")
        file_system = storage_class["parameters"]["csi.storage.k8s.io/fstype"] if mode == "Filesystem" else None
        usage, size = capability(file_system), {"storage": "64Mi"}
        self.volumes[name] = volume_id, _ = self.controller.create(name, 64 * MIB, usage), usage
        shared = {"accessModes": ["ReadWriteOnce"], "volumeMode": mode, "storageClassName": "bixi-block"}
        source = {"driver": DRIVER, "volumeHandle": volume_id, "fsType": file_system}
        volume = {"capacity": size, "csi": source, "mountOptions": storage_class["mountOptions"]}
        for kind, spec in (
            ("PersistentVolume", volume),
            ("PersistentVolumeClaim", {"resources": {"requests": size}, "volumeName": name}),
        ):
            self.api.create({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": shared | spec})

    def attach(self) -> None:
        for one in self.api("GET", f"{STORAGE}/volumeattachments")["items"]:
            path, (volume_id, usage) = (
                f"{STORAGE}/volumeattachments/{one['metadata']['name']}",
                self.volumes[one["spec"]["source"]["persistentVolumeName"]],
            )
            node_id = self.api("GET", f"{STORAGE}/csinodes/{NODE}")["spec"]["drivers"][0]["nodeID"]
            if "deletionTimestamp" in one["metadata"]:
                self.controller("ControllerUnpublishVolume", volume_id=volume_id, node_id=node_id)
                self.api("PATCH", path, {"metadata": {"finalizers": None}})
            elif not one["status"]["attached"]:
                self.api("PATCH", path, {"metadata": {"finalizers": ["test/attacher"]}})
                context = self.controller.publish(volume_id, node_id, usage)
                self.api("PATCH", f"{path}/status", {"status": {"attached": True, "attachmentMetadata": context}})

    def expand(self, name: str, size: int) -> str:
        path = f"/api/v1/namespaces/default/persistentvolumeclaims/{name}"
        self.api("PATCH", path, {"spec": {"resources": {"requests": {"storage": str(size)}}}})
        self.controller("ControllerExpandVolume", volume_id=self.volumes[name][0], capacity_range={"required_bytes": size})
        self.api("PATCH", f"/api/v1/persistentvolumes/{name}", {"spec": {"capacity": {"storage": str(size)}}})
        pending = {"allocatedResources": {"storage": str(size)}, "allocatedResourceStatuses": {"storage": "NodeResizePending"}}
        self.api("PATCH", f"{path}/status", {"status": pending})
        return path

    def wait_for(self, what: str, condition) -> None:
        wait_for(what, lambda: self.attach() or condition(), PATIENCE, pause=1)


def pod(name: str, spec: dict, namespace: str = "default") -> dict:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": namespace},
        "spec": spec | {"nodeName": NODE},
    }


def driver_pod(daemon_set: dict, admin: str) -> dict:
    """Without its sidecar, and with the guest's programs in place of the image's."""
    spec = daemon_set["spec"]["template"]["spec"]
    del spec["containers"][1:]
    spec["containers"][0] |= {"image": IMAGE, "command": ["bixi"]}
    next(one for one in spec["containers"][0]["env"] if one["name"] == "BIXI_ADMIN_ADDR")["value"] = from_guest(admin)
    for folder in ("usr", "lib", "lib64", "bin", "sbin"):
        spec["volumes"].append({"name": folder, "hostPath": {"path": f"/{folder}"}})
        spec["containers"][0]["volumeMounts"].append({"name": folder, "mountPath": f"/{folder}", "readOnly": True})
    return pod("driver", spec, "kube-system")


def pod_on_claims(name: str, script: str) -> dict:
    container = {"name": name, "image": IMAGE, "command": ["/busybox/sh", "-c", script]}
    container |= {
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "volumeDevices": [{"name": "raw", "devicePath": "/dev/raw"}],
    }
    volumes = [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in ("data", "raw")]
    return pod(name, {"hostNetwork": True, "restartPolicy": "Never", "containers": [container], "volumes": volumes})


def test_a_pod_writes_on_through_restarts_of_the_driver_and_of_every_node(tmp_path):
    manifests = [one for file in sorted(MANIFESTS.rglob("*.yaml")) for one in yaml.safe_load_all(file.read_text())]
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(joined([NvmeMachine(tmp_path, name) for name in "abc"]))
        anna = Caller(nodes[0], new_account(nodes[0]))
        api = stack.enter_context(ControlPlane(tmp_path / "kubernetes"))
        api.start()
        for described in manifests:
            api.create(described)
        key = {"stringData": {"credentials": key_file(anna, "csi-node").read_text()}}
        api.create(
            {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bixi-csi-node", "namespace": "kube-system"}} | key
        )
        sidecars = Sidecars(api, stack.enter_context(Controller(anna, tmp_path, "--allow", "127.0.0.0/8")))
        guest = stack.enter_context(node_of(api, tmp_path / "guest"))

        driver = driver_pod(next(one for one in manifests if one["kind"] == "DaemonSet"), nodes[0].admin)
        driver_path = api.create(driver)
        sidecars.wait_for(
            "the driver listens", lambda: guest.attempt(f"test -S /var/lib/kubelet/plugins/{DRIVER}/csi.sock")[0] == 0
        )
        stack.enter_context(registrar(guest, DRIVER))
        sidecars.wait_for("it is registered", lambda: api("GET", f"{STORAGE}/csinodes/{NODE}")["spec"]["drivers"])
        sidecars.claim("data", "Filesystem")
        sidecars.claim("raw", "Block")
        writer = api.create(pod_on_claims("writer", WRITER))

        def phase(path: str) -> str:
            found = api("GET", path)["status"]["phase"]
            assert found != "Failed", guest.run("tail /var/log/pods/*/*/*.log")
            return found

        def written() -> int:
            return max(map(int, re.findall(r"wrote (\d+)", guest.attempt("tail /var/log/pods/*/writer/0.log")[1])), default=0)

        def goes_on() -> None:
            before = written()
            sidecars.wait_for("the pod writes", lambda: phase(writer) == "Running" and written() >= before + 5)

        goes_on()
        api.delete(driver_path)
        goes_on()
        api.create(driver)
        for node in nodes:
            node.kill()
            goes_on()
            node.start()
            nodes[0].wait_whole()
            sidecars.wait_for("all paths are back", lambda: guest.run("cat /sys/class/nvme/*/state").split() == ["live"] * 6)
        claim = sidecars.expand("data", 256 * MIB)
        sidecars.wait_for(
            "the claim has grown", lambda: api("GET", claim)["status"]["capacity"]["storage"] in ("256Mi", str(256 * MIB))
        )
        assert int(guest.run("stat -f -c %b /var/lib/kubelet/pods/*/volumes/*csi/data/mount")) * 4096 > 200 * MIB
        goes_on()

        count = written()
        api.delete(writer)
        sidecars.wait_for("the volumes are detached", lambda: not api("GET", f"{STORAGE}/volumeattachments")["items"])
        assert anna.bixi("export", "list")["exports"] == [] and guest.run("ls /sys/class/nvme") == ""
        reader = api.create(pod_on_claims("reader", READER.format(count)))
        sidecars.wait_for("another pod has read it all", lambda: phase(reader) == "Succeeded")
        guest.check(guest.lines())
