"""The CSI driver's controller, called by grpcio and by Nomad. test_csi_node.py has the node, and test_kubelet.py a pod."""

import contextlib
import json
import os
import pathlib
import random
import shutil
import signal
import subprocess
import tempfile
import time

import pytest

import nvme
from csi import MANY_READERS, MANY_WRITERS, Controller, capability, key_file
from harness import free_port, program, stays, wait_for
from identities import new_account
from machines import MIB, get
from nvme import NvmeMachine
from tenants import Caller

NODE, OTHER_NODE = "one@127.0.0.1/32", "two@127.0.0.2/32"
EXT4 = capability()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with NvmeMachine(tmp_path_factory.mktemp("server"), "a", "--trash-days", "0") as server:
        server.start()
        yield server


@pytest.fixture
def anna(server):
    return Caller(server, new_account(server))


@pytest.fixture
def csi(anna, tmp_path_factory):
    # The path of a socket file must be short.
    with Controller(anna, tmp_path_factory.mktemp("csi")) as controller:
        yield controller


def request(name: str = "claim", size: int = MIB, usage: dict = EXT4, **more) -> dict:
    return {"name": name, "capacity_range": {"required_bytes": size}, "volume_capabilities": [usage]} | more


def trash(owner: Caller) -> list:
    return [row["name"] for row in owner.bixi("volume", "trash")["volumes"]]


def test_a_volume_has_its_class_and_only_the_same_request_finds_it_again(anna, csi):
    parameters = {"redundancy": "copies:1", "encryption": "sm4-xts", "iops": "500", "csi.storage.k8s.io/pvc/name": "data"}
    made = csi("CreateVolume", **request(size=1000, parameters=parameters, secrets={"password": "canary"}))["volume"]
    stored = anna.bixi("volume", "status", "claim")
    assert (made["capacity_bytes"], stored["size"], stored["encryption"], stored["qos"]["iops"]) == (4096, 4096, "sm4-xts", 500)
    assert csi.create("claim", 2000, parameters=parameters) == made["volume_id"] and "canary" not in csi.log.read_text()
    anna.bixi("volume", "create", "by-hand", "--size", "1M")
    for other in (request(size=8192, parameters=parameters), request(size=1000), request("by-hand")):
        assert csi.refusal("CreateVolume", **other)[0] == "ALREADY_EXISTS"
    assert csi("CreateVolume", **request("tiny", usage=capability("xfs")))["volume"]["capacity_bytes"] == 300 * MIB
    assert csi.create("名字 / " * 12, MIB) == csi.create("名字 / " * 12, MIB) and len(anna.volumes()) == 4


def test_bad_requests_are_named_and_make_nothing(server, anna, csi):
    server.run("quota", "set", "--account", anna.name, "--bytes", "1G")
    for code, word, sent in (
        ("INVALID_ARGUMENT", "colour", request(parameters={"colour": "red"})),
        ("INVALID_ARGUMENT", "redundancy", request(parameters={"redundancy": "much"})),
        ("INVALID_ARGUMENT", "ext4", request(usage=capability("ext4", MANY_WRITERS))),
        ("INVALID_ARGUMENT", "ntfs", request(usage=capability("ntfs"))),
        ("INVALID_ARGUMENT", "name", request("")),
        ("INVALID_ARGUMENT", "volume_capability", request(volume_capabilities=[])),
        ("INVALID_ARGUMENT", "negative", request(size=-1)),
        ("OUT_OF_RANGE", "limit", request(size=1 << 62)),
        ("OUT_OF_RANGE", "limit", request(capacity_range={"required_bytes": 2 * MIB, "limit_bytes": MIB})),
        ("RESOURCE_EXHAUSTED", "quota", request(size=2 << 30)),
        ("NOT_FOUND", "snapshot", request(source={"snapshot": {"snapshot_id": "none"}})),
        ("NOT_FOUND", "volume", request(source={"volume": {"volume_id": "none"}})),
    ):
        refusal = csi.refusal("CreateVolume", **sent)
        assert refusal[0] == code and word in refusal[1], (sent, refusal)
    assert anna.volumes() == [] and {csi.refusal(method)[0] for method in ("NodeGetInfo", "ControllerGetVolume")} == {"UNIMPLEMENTED"}
    for method in ("DeleteVolume", "DeleteSnapshot", "CreateSnapshot", "ControllerPublishVolume", "ControllerExpandVolume"):
        assert csi.refusal(method)[0] == "INVALID_ARGUMENT", method


@pytest.mark.long
def test_a_field_that_the_driver_would_not_heed_is_refused(anna, csi):
    volume_id = csi.create("made", 2 * MIB)
    for word, sent in (
        ("volume_content_source", request(source={})),
        ("topology", request(accessibility_requirements={"requisite": [{"segments": {"zone": "east"}}]})),
        ("volume_mount_group", request(usage=EXT4 | {"mount": {"volume_mount_group": "7"}})),
    ):
        code, message = csi.refusal("CreateVolume", **sent)
        assert code == "INVALID_ARGUMENT" and word in message
    publishing = {"volume_id": volume_id, "node_id": NODE, "volume_capability": EXT4, "volume_context": {"chap": "yes"}}
    assert csi.refusal("ControllerPublishVolume", **publishing)[0] == "INVALID_ARGUMENT"
    assert csi.refusal("ControllerExpandVolume", volume_id=volume_id, capacity_range={"limit_bytes": MIB})[0] == "OUT_OF_RANGE"
    assert anna.volumes() == ["made"]


def test_an_id_outlives_a_rename_and_reaches_no_other_account_or_cluster(server, anna, csi, tmp_path_factory):
    volume_id, grown = csi.create("claim", MIB), {"capacity_range": {"required_bytes": 2 * MIB}}
    anna.bixi("volume", "rename", "claim", "renamed")
    anna.bixi("volume", "create", "claim", "--size", "1M")
    with Controller(Caller(server, new_account(server)), tmp_path_factory.mktemp("csi")) as stranger:
        assert stranger.refusal("DeleteVolume", volume_id=volume_id)[0] == "FAILED_PRECONDITION"
        forged = "/".join([*stranger.create("own", MIB).split("/")[:2], volume_id.split("/")[2]])
        assert stranger.refusal("ControllerExpandVolume", volume_id=forged, **grown)[0] == "NOT_FOUND"
        stranger("DeleteVolume", volume_id=forged)
    assert csi.refusal("DeleteVolume", volume_id="0" * 16 + volume_id[16:])[0] == "FAILED_PRECONDITION"
    assert csi("ControllerExpandVolume", volume_id=volume_id, **grown)["capacity_bytes"] == 2 * MIB
    assert csi("ControllerExpandVolume", volume_id=volume_id, capacity_range={"required_bytes": 1})["capacity_bytes"] == 2 * MIB
    validated = [
        csi("ValidateVolumeCapabilities", volume_id=volume_id, volume_capabilities=[one]) for one in (EXT4, capability("zfs"))
    ]
    assert [list(answer) for answer in validated] == [["confirmed"], ["message"]]
    for gone in (volume_id, volume_id, "never"):
        csi("DeleteVolume", volume_id=gone)
    assert anna.volumes() == ["claim"]


def test_one_node_has_a_volume_until_it_is_unpublished_which_fences_it(server, anna, csi):
    volume_id = csi.create("claim", MIB)
    context = csi.publish(volume_id, NODE)
    assert csi.publish(volume_id, NODE) == context and list(context) == ["export"]
    path = nvme.Controller(server.nvme, anna.bixi("export", "show", context["export"], "--secret")["nvme"]["nqn"])
    path.write(0, b"mine".ljust(512))
    for code, more in (
        ("FAILED_PRECONDITION", {"node_id": OTHER_NODE}),
        ("FAILED_PRECONDITION", {"node_id": OTHER_NODE, "volume_capability": capability(mode=MANY_READERS)}),
        ("ALREADY_EXISTS", {"node_id": NODE, "readonly": 1}),
        ("NOT_FOUND", {"node_id": "unknown"}),
    ):
        assert csi.refusal("ControllerPublishVolume", **{"volume_id": volume_id, "volume_capability": EXT4} | more)[0] == code
    assert csi.refusal("DeleteVolume", volume_id=volume_id)[0] == "FAILED_PRECONDITION"
    csi("ControllerUnpublishVolume", volume_id=volume_id, node_id=OTHER_NODE)
    path.write(0, b"still".ljust(512))
    csi("ControllerUnpublishVolume", volume_id=volume_id, node_id=NODE.replace("127.0.0.1", "10.0.0.1"))
    with pytest.raises(ConnectionError):
        path.write(0, b"late!".ljust(512))
    for node in (NODE, OTHER_NODE):
        csi.publish(volume_id, node, capability(None, MANY_WRITERS))
    assert anna.read("claim", 5) == b"still"
    csi("ControllerUnpublishVolume", volume_id=volume_id)
    csi("DeleteVolume", volume_id=volume_id)


def test_a_snapshot_keeps_its_deleted_volume_in_the_trash_and_can_be_cloned_there(anna, csi):
    volume_id, other = csi.create("claim", MIB, parameters={"encryption": "aes-256-xts"}), csi.create("other", MIB)
    anna.write("claim", b"old".ljust(512))
    snapshot = csi("CreateSnapshot", source_volume_id=volume_id, name="monday")["snapshot"]
    anna.write("claim", b"new".ljust(512))
    assert csi("CreateSnapshot", source_volume_id=volume_id, name="monday")["snapshot"] == snapshot and snapshot["ready_to_use"]
    assert csi.refusal("CreateSnapshot", source_volume_id=other, name="monday")[0] == "ALREADY_EXISTS"
    csi.create("copy", MIB, source={"volume": {"volume_id": volume_id}})
    assert [row["name"] for row in anna.bixi("volume", "status", "claim")["snapshots"]] == ["monday"]
    csi("DeleteVolume", volume_id=volume_id)
    stays("it is kept", lambda: trash(anna) == ["claim"], 3)
    source = {"snapshot": {"snapshot_id": snapshot["snapshot_id"]}}
    assert (
        csi.refusal("CreateVolume", **request("small", capacity_range={"limit_bytes": 4096}, source=source))[0] == "OUT_OF_RANGE"
    )
    csi.create("restored", 2 * MIB, source=source)
    for _ in range(2):
        csi("DeleteSnapshot", snapshot_id=snapshot["snapshot_id"])
    wait_for("it is purged", lambda: trash(anna) == [], pause=0.3)
    assert (anna.read("restored", 3), anna.read("copy", 3)) == (b"old", b"new")
    assert anna.server.command("fsck").returncode == 0


def test_only_a_new_and_empty_volume_may_be_formatted(anna, csi):
    def note(name: str, **more) -> int:
        return anna.send("POST /v1/volumes/format", {"name": name} | more).status

    for name in ("empty", "written"):
        csi.create(name, 1 << 40)
    anna.bixi("volume", "create", "by-hand", "--size", "1M")
    anna.write("written", b"data".ljust(512), 1 << 39)
    assert [note(name) for name in ("empty", "written", "by-hand")] == [200, 409, 409]
    anna.write("empty", b"a part of a file system".ljust(512))
    assert [note("empty"), note("empty", done=True), note("empty")] == [200, 200, 409]


def test_a_second_call_is_aborted_while_the_first_is_under_way(server, csi):
    server.signal(signal.SIGSTOP)
    try:
        with csi.started("CreateVolume", **request()) as one, csi.started("CreateVolume", **request()) as other:
            wait_for("one has ended", lambda: one.done() or other.done())
            server.signal(signal.SIGCONT)
            assert {one.code().name, other.code().name} == {"OK", "ABORTED"}
    finally:
        server.signal(signal.SIGCONT)


def test_without_the_cluster_nothing_counts_as_gone(anna, tmp_path_factory):
    metrics = f"127.0.0.1:{free_port()}"
    with Controller(anna, tmp_path_factory.mktemp("csi"), "--metrics-addr", metrics) as csi:
        volume_id = csi.create("claim", MIB)
        assert 'bixi_csi_calls_total{method="CreateVolume",code="Ok"} 1' in get(metrics, "/metrics")[1]
        for wrong in (f"127.0.0.1:{free_port()}", anna.server.s3):
            csi.kill()
            csi.argv[csi.argv.index("--admin-addr") + 1] = wrong
            csi.start()
            assert "OK" not in [
                csi.refusal(method, volume_id=volume_id)[0] for method in ("DeleteVolume", "ControllerUnpublishVolume")
            ]


@pytest.mark.parametrize("rounds", [1, pytest.param(15, marks=pytest.mark.long)])
def test_every_call_is_repeated_around_a_kill(anna, csi, rounds):
    def call(method: str, **sent) -> dict:
        for delay in (random.uniform(0, 0.01), random.uniform(0.01, 0.05)):
            with csi.started(method, **sent):
                time.sleep(delay)
                csi.kill()
            csi.start()
        answer = csi(method, **sent)
        assert csi(method, **sent) == answer
        return answer

    for _ in range(rounds):
        volume_id = call("CreateVolume", **request(parameters={"iops": "9000"}))["volume"]["volume_id"]
        call("ControllerPublishVolume", volume_id=volume_id, node_id=NODE, volume_capability=EXT4)
        anna.write("claim", b"data".ljust(512))
        call("ControllerExpandVolume", volume_id=volume_id, capacity_range={"required_bytes": 2 * MIB})
        snapshot_id = call("CreateSnapshot", source_volume_id=volume_id, name="monday")["snapshot"]["snapshot_id"]
        sources = {"restored": {"snapshot": {"snapshot_id": snapshot_id}}, "copy": {"volume": {"volume_id": volume_id}}}
        clones = [call("CreateVolume", **request(name, source=source))["volume"]["volume_id"] for name, source in sources.items()]
        assert [anna.read(name, 4) for name in anna.volumes()] == [b"data"] * 3 and len(
            anna.bixi("export", "list")["exports"]
        ) == 1
        call("ControllerUnpublishVolume", volume_id=volume_id, node_id=NODE)
        for one in (volume_id, *clones):
            call("DeleteVolume", volume_id=one)
        call("DeleteSnapshot", snapshot_id=snapshot_id)
        wait_for("nothing is left", lambda: anna.volumes() + trash(anna) == [], pause=0.3)


@contextlib.contextmanager
def nomad_agent(folder):
    ports = {name: free_port() for name in ("http", "rpc", "serf")}
    settings = {"ports": ports, "disable_update_check": True, "plugin": {"raw_exec": {"config": {"enabled": True}}}}
    settings["client"] = {"options": {"fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"}}
    settings["client"]["options"]["driver.allowlist"] = "raw_exec"
    settings["consul"] = {"auto_advertise": False, "server_auto_join": False, "client_auto_join": False}
    (folder / "agent.json").write_text(json.dumps(settings))

    def nomad(*argv, text: str = "") -> subprocess.CompletedProcess:
        environment = {"NOMAD_ADDR": f"http://127.0.0.1:{ports['http']}"}
        return subprocess.run(
            [shutil.which("nomad"), *argv], env=environment, input=text, capture_output=True, text=True, check=False
        )

    # As root, Nomad mounts a tmpfs for each task, and may exit before it has unmounted that.
    own_mounts = ["unshare", "--mount"] if os.geteuid() == 0 else []
    with open(folder / "nomad.log", "wb") as log:
        argv = [*own_mounts, "nomad", "agent", "-dev", "-config", folder / "agent.json", "-data-dir", folder / "d"]
        agent = subprocess.Popen(argv, stdout=log, stderr=log)
    try:
        wait_for("Nomad is ready", lambda: "ready" in nomad("node", "status").stdout, pause=0.5)
        yield nomad
    finally:
        try:
            nomad("job", "stop", "bixi")
            # The task and its logger would outlive the agent.
            wait_for("the task has ended", lambda: "running" not in nomad("job", "allocs", "bixi").stdout, pause=0.5)
        finally:
            agent.send_signal(signal.SIGINT)
            agent.wait()


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("nomad"), reason="needs `make clients`")
def test_nomad_creates_expands_snapshots_and_deletes_a_volume(anna):
    arguments = ["csi", "controller", "--admin-addr", anna.server.admin, "--credentials", str(key_file(anna, "csi-controller"))]
    task = {"Name": "bixi", "Driver": "raw_exec", "Config": {"command": program(), "args": arguments}}
    task["CSIPluginConfig"] = {"ID": "bixi", "Type": "controller", "MountDir": "/csi"}
    job = {"Job": {"ID": "bixi", "Datacenters": ["dc1"], "TaskGroups": [{"Name": "bixi", "Tasks": [task]}]}}
    # The path of a socket has at most 107 bytes, and Nomad adds 70.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, nomad_agent(pathlib.Path(folder)) as nomad:

        def run(*argv, **more) -> str:
            done = nomad(*argv, **more)
            assert done.returncode == 0, done
            return done.stdout

        run("job", "run", "-json", "-detach", "-", text=json.dumps(job))
        wait_for(
            "the plugin is healthy",
            lambda: '"ControllersHealthy": 1' in nomad("plugin", "status", "-json", "bixi").stdout,
            pause=1,
        )
        for size in (1, 2):
            volume = f'id = "db"\nname = "db"\ntype = "csi"\nplugin_id = "bixi"\ncapacity_min = "{size}GiB"\n'
            run(
                "volume",
                "create",
                "-",
                text=volume + 'capability {\naccess_mode = "single-node-writer"\nattachment_mode = "file-system"\n}\n',
            )
            assert anna.bixi("volume", "status", "db")["size"] == size << 30
        snapshot_id = run("volume", "snapshot", "create", "-verbose", "db", "monday").splitlines()[1].split()[0]
        assert [row["name"] for row in anna.bixi("volume", "status", "db")["snapshots"]] == ["monday"]
        run("volume", "snapshot", "delete", "bixi", snapshot_id)
        run("volume", "delete", "db")
        wait_for("nothing is left", lambda: anna.volumes() + trash(anna) == [], pause=0.3)
