"""The commands and environments of the container files, run as processes, and the files against their schemas."""

import json
import os
import pathlib
import re
import shutil
import subprocess

import pytest
import yaml

from fresh_root import CHECKOUT
from harness import Access, Server, boto3_client, client_path, free_port, is_ready, noise, program, wait_for

DEPLOY = CHECKOUT / "deploy"
IMAGE = dict(re.findall(r"^([A-Z]+) (.*)", (DEPLOY / "Containerfile").read_text(), re.MULTILINE))
KEYS = {"BIXI_ROOT_ACCESS_KEY": "admin", "BIXI_ROOT_SECRET_KEY": "chosen for $this test"}


class Container(Server):
    """Runs a command with the image's environment. /data is a directory of the test, and ports are on the loopback."""

    def __init__(self, folder: pathlib.Path, command: list, environment: dict):
        super().__init__(folder, 1)
        self.command_line = [self.mapped(word) for word in command]
        self.environment = dict(self.mapped(pair).split("=") for pair in IMAGE["ENV"].split()) | environment
        self.environment["PATH"] = f"{pathlib.Path(program()).parent}:{os.defpath}"
        self.environment["XDG_STATE_HOME"] = self.mapped(environment["XDG_STATE_HOME"])

    def mapped(self, text: str) -> str:
        return text.replace("/data", str(self.dirs[0])).replace("0.0.0.0:9000", self.s3).replace("0.0.0.0:9001", self.admin)

    def argv(self) -> list:
        return self.command_line

    def client(self):
        return boto3_client(Access(self.s3, *KEYS.values()), attempts=8)


def test_the_compose_service_starts_with_keys_and_buckets_from_the_environment(tmp_path):
    service = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]["bixi"]
    given = KEYS | {"BIXI_BUCKETS": "uploads"}
    given |= {"BIXI_REQUIRE_ENCRYPTED_DISKS": "true", "BIXI_DECLARE_ENCRYPTED": str(tmp_path / "disk0")}
    # Compose passes on a variable without a value if it is set.
    written = {name: value or f"${{{name}}}" for name, value in service["environment"].items() if value or name in given}
    environment = {name: re.sub(r"\$\{(\w+).*", lambda found: given[found[1]], value) for name, value in written.items()}
    container = Container(tmp_path, json.loads(IMAGE["ENTRYPOINT"]) + json.loads(IMAGE["CMD"]), environment)
    health_check = json.loads(IMAGE["HEALTHCHECK"].split("CMD")[1])
    container.start()
    try:
        container.client().put_object(Bucket="uploads", Key="key", Body=b"value")
        wait_for("it is healthy", lambda: subprocess.call(health_check, env=container.environment) == 0)
    finally:
        assert container.stop() == 0
    assert subprocess.call(health_check, env=container.environment) != 0
    assert KEYS["BIXI_ROOT_SECRET_KEY"] not in container.log.read_text()


class Pod(Container):
    def assert_it_waits(self):
        """It looks for a cluster twice more, and founds none."""

        def rounds() -> int:
            assert not (self.dirs[0] / "node.json").exists()
            return self.log.read_text().count("waiting for a cluster to join")

        before = rounds()
        wait_for("it has looked twice", lambda: rounds() >= before + 2)


class StatefulSet:
    """The manifest's pods and one more, each with its own loopback address. Each has its own /etc/hosts, in place of the DNS."""

    def __init__(self, folder: pathlib.Path):
        spec = list(yaml.safe_load_all((DEPLOY / "kubernetes/statefulset.yaml").read_text()))[-1]["spec"]
        (described,) = spec["template"]["spec"]["containers"]
        environment = KEYS | {one["name"]: one["value"].replace("$(NAMESPACE)", "default") for one in described["env"] if "value" in one}
        self.hosts, self.service_name, self.pods = folder / "hosts", spec["serviceName"], []
        (folder / "nsswitch.conf").write_text("hosts: files\n")
        script = f'mount --bind {self.hosts} /etc/hosts && mount --bind {folder}/nsswitch.conf /etc/nsswitch.conf && exec "$@"'
        arguments = " ".join(described["args"]).replace(":7100", f":{free_port()}").replace("$(NAMESPACE)", "default")
        for number in range(spec["replicas"] + 1):
            own = arguments.replace("$(POD)", f"bixi-{number}").replace("0.0.0.0:4420", f"127.0.0.1:{free_port()}")
            own = own.replace("0.0.0.0:2049", f"127.0.0.1:{free_port()}")
            command = [
                "unshare",
                "--mount",
                "--map-root-user",
                "sh",
                "-c",
                script,
                "-",
                *json.loads(IMAGE["ENTRYPOINT"]),
                *own.split(),
            ]
            self.pods.append(Pod(folder / f"bixi-{number}", command, environment | {"RESOLV_MULTI": "on"}))

    def publish(self, *pods: Pod):
        """These pods have an address, ready or not."""
        numbers, name = map(self.pods.index, pods), self.service_name
        self.hosts.write_text("".join(f"127.0.0.{number + 2} bixi-{number}.{name} {name}\n" for number in numbers))

    def restart(self, *pods: Pod, service: Pod):
        """For these pods, the Service `bixi` leads to `service`."""
        for pod in pods:
            pod.kill()
        for pod in pods:
            pod.command_line = [re.sub("^--join=.*", f"--join={service.admin}", word) for word in pod.command_line]
            pod.launch()


@pytest.fixture
def stateful_set(tmp_path):
    made = StatefulSet(tmp_path)
    yield made
    for pod in made.pods:
        pod.kill()


def wait_for_cluster(pods: list):
    wait_for("all are ready", lambda: all(is_ready(pod.admin) for pod in pods))
    wait_for("three replicas answer", lambda: pods[0].status()["meta"]["answering"] == 3, pause=0.5)


@pytest.mark.long
def test_the_pods_of_the_stateful_set_form_one_cluster_and_find_it_again(stateful_set):
    pods = stateful_set.pods[:3]
    stateful_set.publish(*pods)
    stateful_set.restart(*pods, service=pods[0])
    wait_for_cluster(pods)
    pods[0].client().create_bucket(Bucket="bucket")
    pods[1].client().put_object(Bucket="bucket", Key="key", Body=noise("key", 1 << 20))
    stateful_set.restart(*pods, service=pods[0])
    wait_for_cluster(pods)
    pods[0].kill()
    assert pods[2].client().get_object(Bucket="bucket", Key="key")["Body"].read() == noise("key", 1 << 20)
    assert pods[2].status()["redundancy"] == "copies:3"


@pytest.mark.long
def test_a_cluster_is_founded_only_when_every_pod_says_that_it_is_empty(stateful_set):
    first, second, third, silent = stateful_set.pods
    stateful_set.publish(first, second)
    stateful_set.restart(first, second, service=first)
    first.assert_it_waits()
    stateful_set.publish(first, second, third, silent)
    stateful_set.restart(third, service=first)
    first.assert_it_waits()
    stateful_set.publish(first, second, third)
    wait_for_cluster([first, second, third])


@pytest.mark.long
def test_a_first_pod_that_lost_its_volume_founds_no_second_cluster(stateful_set):
    first, *others = pods = stateful_set.pods[:3]
    stateful_set.publish(*pods)
    stateful_set.restart(*pods, service=first)
    wait_for_cluster(pods)
    cluster = first.status()["cluster_id"]
    first.kill()
    shutil.rmtree(first.dirs[0])

    # The others run, but the Service does not answer. Then they are down, and then they have no address either.
    stateful_set.restart(first, service=first)
    first.assert_it_waits()
    for pod in others:
        pod.kill()
    first.assert_it_waits()
    stateful_set.publish(first)
    first.assert_it_waits()

    stateful_set.publish(*pods)
    stateful_set.restart(*pods, service=others[0])
    remove = ("cluster", "remove", "bixi-0", "--lost", "--yes")
    wait_for("it is removed", lambda: others[0].command(*remove).returncode == 0, pause=1)
    wait_for_cluster(pods)
    assert first.status()["cluster_id"] == cluster


@pytest.mark.long
def test_the_manifests_follow_the_schemas_of_kubernetes():
    pytest.importorskip("kubernetes_validate")
    subprocess.run([client_path("kubernetes-validate"), "--strict", *DEPLOY.glob("kubernetes/**/*.yaml")], check=True)


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("helm"), reason="needs `make clients`")
def test_the_manifests_are_those_of_the_chart(tmp_path):
    subprocess.run([DEPLOY / "helm/render.sh", tmp_path], check=True)
    subprocess.run(["diff", "-ru", DEPLOY / "kubernetes", tmp_path], check=True)
    subprocess.run(["helm", "lint", "--strict", "--set", "csi.snapshots=true,csi.sidecarRegistry=localhost", DEPLOY / "helm/bixi"], check=True)


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("docker-compose"), reason="needs `make clients`")
def test_compose_accepts_its_file_only_with_keys():
    argv = [shutil.which("docker-compose"), "-f", DEPLOY / "compose.yaml", "config", "--quiet"]
    assert subprocess.call(argv, env=KEYS) == 0 and subprocess.call(argv, env={}) != 0
