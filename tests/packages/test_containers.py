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

    def mapped(self, text: str) -> str:
        return text.replace("/data", str(self.dirs[0])).replace("0.0.0.0:9000", self.s3).replace("0.0.0.0:9001", self.admin)

    def argv(self) -> list:
        return self.command_line

    def client(self):
        return boto3_client(Access(self.s3, *KEYS.values()), attempts=8)


def test_the_compose_service_starts_with_keys_and_buckets_from_the_environment(tmp_path):
    service = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]["bixi"]
    given = KEYS | {"BIXI_BUCKETS": "uploads"}
    environment = {name: given[re.match(r"\$\{(\w+)", value)[1]] for name, value in service["environment"].items()}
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


@pytest.mark.long
def test_the_pods_of_the_stateful_set_form_one_cluster_and_find_it_again(tmp_path):
    spec = next(yaml.safe_load_all((DEPLOY / "kubernetes/statefulset.yaml").read_text()))["spec"]
    (described,) = spec["template"]["spec"]["containers"]
    environment = KEYS | {one["name"]: one["value"] for one in described["env"] if "value" in one}
    names = [f"bixi-{number}" for number in range(spec["replicas"])]
    pods = [Container(tmp_path / name, described["command"], environment | {"POD": name}) for name in names]
    for pod in pods:
        script = pod.command_line[-1].replace(f"$POD.{spec['serviceName']}", "localhost").replace("bixi:9001", pods[0].admin)
        pod.command_line[-1] = script.replace(":9100", f":{free_port()}")

    def start_all():
        for pod in pods:
            pod.kill()
        for pod in pods:
            pod.launch()
        wait_for("all are ready", lambda: all(is_ready(pod.admin) for pod in pods))
        wait_for("three replicas answer", lambda: pods[0].status()["meta"]["answering"] == 3, pause=0.5)

    try:
        start_all()
        pods[0].client().create_bucket(Bucket="bucket")
        pods[1].client().put_object(Bucket="bucket", Key="key", Body=noise("key", 1 << 20))
        start_all()
        pods[0].kill()
        assert pods[2].client().get_object(Bucket="bucket", Key="key")["Body"].read() == noise("key", 1 << 20)
        assert pods[2].status()["redundancy"] == "copies:3"
    finally:
        for pod in pods:
            pod.kill()


@pytest.mark.long
def test_the_manifests_follow_the_schemas_of_kubernetes():
    pytest.importorskip("kubernetes_validate")
    subprocess.run([client_path("kubernetes-validate"), "--strict", *DEPLOY.glob("kubernetes/*.yaml")], check=True)


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("docker-compose"), reason="needs `make clients`")
def test_compose_accepts_its_file_only_with_keys():
    argv = [shutil.which("docker-compose"), "-f", DEPLOY / "compose.yaml", "config", "--quiet"]
    assert subprocess.call(argv, env=KEYS) == 0 and subprocess.call(argv, env={}) != 0
