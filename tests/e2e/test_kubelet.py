"""The manifests of deploy/kubernetes on a real API server, and the driver's pod under a real kubelet."""

import contextlib
import copy
import pathlib
import re

import pytest
import yaml

from csi import Controller, capability, key_file
from guest.host import from_guest, needs_host
from harness import free_port, wait_for
from identities import new_account
from kubernetes_cluster import IMAGE, NODE, PATIENCE, ControlPlane, needs_kubernetes, node_of, registrar
from machines import MIB, joined
from nvme import NvmeMachine
from sites import start_site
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
done
echo more | dd of=/data/more conv=fsync"""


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


class Pods:
    """Kubernetes with the driver, two claims, and a pod that writes to them."""

    def __init__(self, stack: contextlib.ExitStack, folder: pathlib.Path, owner: Caller):
        self.manifests = [one for file in sorted(MANIFESTS.rglob("*.yaml")) for one in yaml.safe_load_all(file.read_text())]
        self.api = api = stack.enter_context(ControlPlane(folder / "kubernetes"))
        api.start()
        for described in self.manifests:
            api.create(described)
        key = {"stringData": {"credentials": key_file(owner, "csi-node").read_text()}}
        api.create({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bixi-csi-node", "namespace": "kube-system"}} | key)
        self.sidecars = sidecars = Sidecars(api, stack.enter_context(Controller(owner, folder, "--allow", "127.0.0.0/8")))
        self.guest = stack.enter_context(node_of(api, folder / "guest"))
        self.start_driver(owner.server)
        sidecars.wait_for("the driver is ready", lambda: any(one["ready"] for one in self.status(self.driver).get("containerStatuses", [])))
        stack.enter_context(registrar(self.guest, DRIVER))
        sidecars.wait_for("it is registered", lambda: api("GET", f"{STORAGE}/csinodes/{NODE}")["spec"]["drivers"])
        sidecars.claim("data", "Filesystem")
        sidecars.claim("raw", "Block")
        self.writer = api.create(pod_on_claims("writer", WRITER))

    def start_driver(self, server) -> None:
        daemon_set = next(one for one in self.manifests if one["kind"] == "DaemonSet")
        self.driver = self.api.create(driver_pod(copy.deepcopy(daemon_set), server.admin))

    def status(self, path: str) -> dict:
        found = self.api("GET", path)["status"]
        assert found["phase"] != "Failed", self.guest.run("tail /var/log/pods/*/*/*.log")
        return found

    def written(self) -> int:
        return max(map(int, re.findall(r"wrote (\d+)", self.guest.attempt("tail /var/log/pods/*/writer/0.log")[1])), default=0)

    def goes_on(self) -> None:
        before = self.written()
        self.sidecars.wait_for("the pod writes", lambda: self.status(self.writer)["phase"] == "Running" and self.written() >= before + 5)

    def end_writer(self) -> None:
        self.api.delete(self.writer)
        self.sidecars.wait_for("the volumes are detached", lambda: not self.api("GET", f"{STORAGE}/volumeattachments")["items"])

    def read_back(self, count: int) -> None:
        reader = self.api.create(pod_on_claims("reader", READER.format(count)))
        self.sidecars.wait_for("another pod has read it all", lambda: self.status(reader)["phase"] == "Succeeded")


def test_a_pod_writes_on_through_restarts_of_the_driver_and_of_every_node(tmp_path):
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(joined([NvmeMachine(tmp_path, name) for name in "abc"]))
        anna = Caller(nodes[0], new_account(nodes[0]))
        pods = Pods(stack, tmp_path, anna)
        api, sidecars, guest = pods.api, pods.sidecars, pods.guest
        pods.goes_on()
        api.delete(pods.driver)
        pods.goes_on()
        pods.start_driver(nodes[0])
        for node in nodes:
            node.kill()
            pods.goes_on()
            node.start()
            nodes[0].wait_whole()
            sidecars.wait_for("all paths are back", lambda: guest.run("cat /sys/class/nvme/*/state").split() == ["live"] * 6)
        claim = sidecars.expand("data", 256 * MIB)
        sidecars.wait_for(
            "the claim has grown", lambda: api("GET", claim)["status"]["capacity"]["storage"] in ("256Mi", str(256 * MIB))
        )
        assert int(guest.run("stat -f -c %b /var/lib/kubelet/pods/*/volumes/*csi/data/mount")) * 4096 > 200 * MIB
        pods.goes_on()

        count = pods.written()
        pods.end_writer()
        assert anna.bixi("export", "list")["exports"] == [] and guest.run("ls /sys/class/nvme") == ""
        pods.read_back(count)
        guest.check(guest.lines())


def test_a_pod_runs_on_its_claims_before_and_after_a_site_failover(tmp_path):
    with contextlib.ExitStack() as stack:
        east, west = sites = [start_site(tmp_path, name, "--nvme-addr", f"127.0.0.1:{free_port()}") for name in ("east", "west")]
        for site in sites:
            stack.callback(site.server.kill)
        anna = Caller(east.server, new_account(east.server))
        pods = Pods(stack, tmp_path, anna)
        pods.goes_on()
        count = pods.written()
        west.follow(east)
        west.catch_up("accounts", f"{anna.name}/data", f"{anna.name}/raw")

        east.server.kill()
        west.bixi("site", "failover", "--yes")
        pods.sidecars.controller.move_to(west.server)
        pods.api.delete(pods.driver)
        pods.start_driver(west.server)
        pods.end_writer()
        pods.read_back(count)
