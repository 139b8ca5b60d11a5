"""The manifests of deploy/kubernetes on a real API server, and the driver's pod under a real kubelet."""

import contextlib
import copy
import hashlib
import pathlib
import re

import pytest
import yaml

from csi import MANY_WRITERS, Controller, capability, key_file
from guest.host import from_guest, needs_host
from harness import free_port, wait_for
from identities import new_account
from kubernetes_cluster import IMAGE, NODE, PATIENCE, ControlPlane, needs_kubernetes, node_of, registrar
from machines import MIB, joined
from nfs4 import MovingAddress, NfsMachine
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
# It starts only a few programs however much was written, because each takes long in an emulated guest.
READER = """set -e; count={count}; cd /data
test "$(cat $(seq $count) | md5sum)" = "{digest}  -"
test "$(dd if=/dev/raw skip=1 count=$count status=none | tr -d '\\000')" = "$(seq $count)"
echo more | dd of=/data/more conv=fsync"""
COUNTER = """set -e; n=0; exec 9>>/data/lock
until [ -e /data/stop ]; do
  flock 9
  echo $(($(cat /data/count) + 1)) | dd of=/data/count conv=notrunc status=none
  flock -u 9
  n=$((n + 1)); echo wrote $n; sleep 0.1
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
        self.bind(name, shared, volume)

    def shared_claim(self, name: str) -> None:
        usage, parameters = capability("", MANY_WRITERS), self.api("GET", f"{STORAGE}/storageclasses/bixi-files")["parameters"]
        self.volumes[name] = volume_id, _ = self.controller.create(name, 64 * MIB, usage, parameters=parameters), usage
        volume = {"capacity": {"storage": "64Mi"}, "csi": {"driver": DRIVER, "volumeHandle": volume_id}}
        self.bind(name, {"accessModes": ["ReadWriteMany"], "storageClassName": "bixi-files"}, volume)

    def bind(self, name: str, shared: dict, volume: dict) -> None:
        for kind, spec in (
            ("PersistentVolume", volume),
            ("PersistentVolumeClaim", {"resources": {"requests": volume["capacity"]}, "volumeName": name}),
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
                # The guest is behind NAT.
                context = self.controller.publish(volume_id, node_id, usage, volume_context={"anyPort": "true"})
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
    """Kubernetes with the driver, and pods that write to claims."""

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

    def start_writer(self) -> None:
        self.sidecars.claim("data", "Filesystem")
        self.sidecars.claim("raw", "Block")
        self.writer = self.api.create(pod_on_claims("writer", WRITER))

    def start_driver(self, server) -> None:
        daemon_set = next(one for one in self.manifests if one["kind"] == "DaemonSet")
        driver = driver_pod(copy.deepcopy(daemon_set), server.admin)
        # Emulated, runc takes about as long for a probe as its usual period, and would leave the guest no time for pods.
        driver["spec"]["containers"][0]["readinessProbe"]["periodSeconds"] = 120
        self.driver = self.api.create(driver)

    def status(self, path: str) -> dict:
        found = self.api("GET", path)["status"]
        assert found["phase"] != "Failed", self.guest.run("tail /var/log/pods/*/*/*.log")
        return found

    def written(self, name: str = "writer") -> int:
        return max(map(int, re.findall(r"wrote (\d+)", self.guest.attempt(f"tail /var/log/pods/*/{name}/0.log")[1])), default=0)

    def goes_on(self) -> None:
        before = self.written()
        self.sidecars.wait_for("the pod writes", lambda: self.status(self.writer)["phase"] == "Running" and self.written() >= before + 5)

    def end_writer(self) -> None:
        self.api.delete(self.writer)
        self.sidecars.wait_for("the volumes are detached", lambda: not self.api("GET", f"{STORAGE}/volumeattachments")["items"])

    def read_back(self, count: int) -> None:
        files = "".join(f"{line}\n" for first in range(1, count + 1) for line in range(first, 2001))
        script = READER.format(count=count, digest=hashlib.md5(files.encode()).hexdigest())
        reader = self.api.create(pod_on_claims("reader", script))
        self.sidecars.wait_for("another pod has read it all", lambda: self.status(reader)["phase"] == "Succeeded")


def test_a_pod_writes_on_through_restarts_of_the_driver_and_of_every_node(tmp_path):
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(joined([NvmeMachine(tmp_path, name) for name in "abc"]))
        anna = Caller(nodes[0], new_account(nodes[0]))
        pods = Pods(stack, tmp_path, anna)
        pods.start_writer()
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
        pods.start_writer()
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


def test_two_pods_count_under_a_lock_on_one_claim_through_restarts_of_the_driver_and_of_every_node(tmp_path):
    def counter(name: str) -> dict:
        mounts = [{"name": folder, "mountPath": f"/{folder}"} for folder in ("data", "usr", "lib", "lib64")]
        container = {"name": name, "image": IMAGE, "command": ["/busybox/sh", "-c", f"PATH=$PATH:/usr/bin; {COUNTER}"], "volumeMounts": mounts}
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "shared"}}]
        volumes += [{"name": one["name"], "hostPath": {"path": one["mountPath"]}} for one in mounts[1:]]
        user = {"runAsUser": 1000, "fsGroup": 2000}
        return pod(name, {"hostNetwork": True, "restartPolicy": "Never", "containers": [container], "volumes": volumes, "securityContext": user})

    def both_go_on() -> None:
        goals = {name: pods.written(name) + 5 for name in paths}
        pods.sidecars.wait_for("both count", lambda: all(pods.status(paths[name]) and pods.written(name) >= goals[name] for name in paths))

    with contextlib.ExitStack() as stack:
        address = stack.enter_context(MovingAddress())
        nodes = stack.enter_context(joined([NfsMachine(tmp_path, name, f"--nfs-public-addr=127.0.0.1:{address.nfs_port}") for name in "abc"]))
        address.move_to(nodes[0])
        anna = Caller(nodes[0], new_account(nodes[0]))
        pods, s3 = Pods(stack, tmp_path, anna), anna.principal.client("s3")
        pods.sidecars.shared_claim("shared")
        bucket = s3.list_buckets()["Buckets"][0]["Name"]
        s3.put_object(Bucket=bucket, Key="count", Body=b"0")
        paths = {name: pods.api.create(counter(name)) for name in ("one", "two")}
        both_go_on()
        pods.api.delete(pods.driver)
        both_go_on()
        pods.start_driver(nodes[0])
        for node, successor in zip(nodes, nodes[1:] + nodes[:1], strict=True):
            node.kill()
            address.move_to(successor)
            both_go_on()
            node.start()
            nodes[0].wait_whole()
        s3.put_object(Bucket=bucket, Key="stop", Body=b"")
        pods.sidecars.wait_for("both have ended", lambda: all(pods.status(path)["phase"] == "Succeeded" for path in paths.values()))
        assert int(s3.get_object(Bucket=bucket, Key="count")["Body"].read()) == sum(map(pods.written, paths))
        pods.sidecars.wait_for("the claim is detached", lambda: anna.bixi("export", "list")["exports"] == [])
