"""Kubernetes for one test: etcd, API server and controller manager on the loopback, and a kubelet with containerd in the guest.

No registry is in reach, so the one image is busybox, and the test does the work of the CSI sidecars.
"""

import concurrent.futures
import contextlib
import hashlib
import io
import json
import pathlib
import secrets
import shutil
import subprocess
import tarfile

import grpc
import pytest
import requests

import csi
from guest import prepare
from guest.host import Host, from_guest
from harness import free_port, wait_for

NODE, IMAGE = "guest", "localhost/busybox:test"
# The guest's processor is emulated.
PATIENCE = 400
PLURALS = {"StorageClass": "storageclasses", "NetworkPolicy": "networkpolicies"}
WITHOUT_NAMESPACE = {
    "Node",
    "PersistentVolume",
    "StorageClass",
    "CSIDriver",
    "CSINode",
    "VolumeAttachment",
    "ClusterRole",
    "ClusterRoleBinding",
}

needs_kubernetes = pytest.mark.skipif(not shutil.which("kube-apiserver"), reason="needs `make clients`")


class ControlPlane(contextlib.ExitStack):
    def __init__(self, folder: pathlib.Path):
        super().__init__()
        folder.mkdir()
        self.folder, self.address, self.token = folder, f"127.0.0.1:{free_port()}", secrets.token_hex()

    def spawn(self, name: str, *flags: str) -> None:
        with open(self.folder / f"{name}.log", "ab") as log:
            process = subprocess.Popen([name, *flags], cwd=self.folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.callback(process.wait)
        self.callback(process.kill)

    def start(self, issuer: str = "test") -> None:
        etcd, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        self.spawn("etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}", f"--listen-peer-urls={peer}")
        subprocess.run(["openssl", "genrsa", "-out", self.folder / "key"], check=True, capture_output=True)
        (self.folder / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        self.spawn(
            "kube-apiserver",
            *(f"--etcd-servers={etcd}", "--bind-address=127.0.0.1", f"--secure-port={self.address.split(':')[1]}"),
            *("--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24"),
            *("--authorization-mode=RBAC", "--cert-dir=.", "--token-auth-file=tokens", "--allow-privileged", "--disable-admission-plugins=ServiceAccount"),
            *("--service-account-key-file=key", "--service-account-signing-key-file=key", f"--service-account-issuer={issuer}"),
        )

        def is_ready() -> bool:
            with contextlib.suppress(OSError):
                return self.send("GET", "/readyz").ok and self.send("GET", "/api/v1/namespaces/default").ok
            return False

        wait_for("the API server is ready", is_ready, PATIENCE, pause=0.5)
        (self.folder / "config").write_text(self.client_config(self.address))
        controllers = "--controllers=attachdetach,persistentvolume-binder"
        self.spawn("kube-controller-manager", "--kubeconfig=config", "--secure-port=0", "--leader-elect=false", controllers)

    def client_config(self, address: str) -> str:
        return json.dumps(
            {
                "clusters": [{"name": "test", "cluster": {"server": f"https://{address}", "insecure-skip-tls-verify": True}}],
                "users": [{"name": "test", "user": {"token": self.token}}],
                "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
                "current-context": "test",
            }
        )

    def send(self, method: str, path: str, body: dict | None = None) -> requests.Response:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        with requests.Session() as session:
            session.trust_env, session.verify = False, str(self.folder / "apiserver.crt")
            return session.request(method, f"https://{self.address}{path}", json=body, headers=headers, timeout=PATIENCE)

    def __call__(self, method: str, path: str, body: dict | None = None) -> dict:
        answer = self.send(method, path, body)
        assert answer.ok, (method, path, answer.text)
        return answer.json()

    def create(self, described: dict) -> str:
        """Returns the path of the new object. An unknown field is an error."""
        kind, version, metadata = described["kind"], described["apiVersion"], described["metadata"]
        namespace = "" if kind in WITHOUT_NAMESPACE else f"/namespaces/{metadata.get('namespace', 'default')}"
        path = f"/{'apis' if '/' in version else 'api'}/{version}{namespace}/{PLURALS.get(kind, f'{kind.lower()}s')}"
        self("POST", f"{path}?fieldValidation=Strict", described)
        return f"{path}/{metadata['name']}"

    def delete(self, path: str) -> None:
        self("DELETE", path)
        wait_for(f"{path} is gone", lambda: self.send("GET", path).status_code == 404, PATIENCE, pause=0.5)


def archive(files: dict, links: dict | None = None) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
        for name, target in (links or {}).items():
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.SYMTYPE, target
            tar.addfile(entry)
    return packed.getvalue()


def busybox_image() -> bytes:
    """As `docker save` writes it. Its command suits a pod's sandbox."""
    layer = archive({"busybox/busybox": (prepare.system() / "bin/busybox").read_bytes()}, {"busybox/sh": "busybox", "busybox/test": "busybox"})
    config = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Cmd": ["busybox", "sleep", "100000"], "Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/busybox"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]
    return archive(
        {"layer.tar": layer, "config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    )


KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "enableServer": False,
    "makeIPTablesUtilChains": False,
    "clusterDNS": ["127.0.0.1"],
    "syncFrequency": "10s",
}
CONTAINERD = f"""version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{IMAGE}"
disable_apparmor = true"""


@contextlib.contextmanager
def node_of(control: ControlPlane, folder: pathlib.Path):
    """The guest, as a node. It has no network plugin, so its pods must use the host's network."""
    (image := control.folder / "image.tar").write_bytes(busybox_image())
    with Host(folder, programs=[shutil.which("kubelet")], files={"image.tar": image}) as guest:
        guest.run("touch /etc/resolv.conf /etc/hosts; mkdir -p /var/log; cat /proc/sys/kernel/random/uuid >/etc/machine-id")
        guest.write("/etc/containerd/config.toml", CONTAINERD)
        guest.write("/etc/kubelet.json", json.dumps(KUBELET))
        guest.write("/etc/kubeconfig", control.client_config(from_guest(control.address)))
        guest.spawn("containerd", "containerd")
        wait_for("the image is there", lambda: guest.attempt("ctr -n k8s.io images import /image.tar")[0] == 0, PATIENCE, pause=1)
        guest.spawn("kubelet", "kubelet --config=/etc/kubelet.json --kubeconfig=/etc/kubeconfig --node-ip=10.0.2.15")
        try:
            wait_for("the node is there", lambda: control.send("GET", f"/api/v1/nodes/{NODE}").ok, PATIENCE, pause=1)
            yield guest
        finally:
            (folder / "logs").write_text(guest.attempt("tail -n 300 /tmp/*.log /var/log/pods/*/*/*.log")[1])


@contextlib.contextmanager
def registrar(guest: Host, driver: str):
    """Tells the kubelet where the driver's socket is."""
    info = {
        "type": "CSIPlugin",
        "name": driver,
        "endpoint": f"/var/lib/kubelet/plugins/{driver}/csi.sock",
        "supported_versions": ["1.0.0"],
    }
    methods = {
        "GetInfo": grpc.unary_unary_rpc_method_handler(lambda *_: csi.encode(csi.MESSAGES["PluginInfo"], info)),
        "NotifyRegistrationStatus": grpc.unary_unary_rpc_method_handler(lambda *_: b""),
    }
    handler = grpc.method_handlers_generic_handler("pluginregistration.Registration", methods)
    server, address = grpc.server(concurrent.futures.ThreadPoolExecutor(2), [handler]), f"127.0.0.1:{free_port()}"
    server.add_insecure_port(address)
    server.start()
    try:
        guest.spawn(
            "registrar", f"socat UNIX-LISTEN:/var/lib/kubelet/plugins_registry/{driver}-reg.sock,fork TCP:{from_guest(address)}"
        )
        yield
    finally:
        server.stop(0)
