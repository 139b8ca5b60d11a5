"""The orchestrator's side of the Container Storage Interface, over grpcio. Messages are dictionaries with the specification's names."""

import contextlib
import pathlib
import subprocess

import grpc

from harness import PATIENCE, program, wait_for
from identities import unique

# NUMBER NAME [TYPE]. Without a type a field is text; `*` marks a list.
MESSAGES = {
    "Empty": "",
    "Type": "1 type int",
    "Capability": "1 block Empty, 2 mount Mount, 3 access_mode Type",
    "Mount": "1 fs_type, 2 mount_flags *, 3 volume_mount_group",
    "Topologies": "1 requisite *Topology",
    "Topology": "1 segments map",
    "Range": "1 required_bytes int, 2 limit_bytes int",
    "Source": "1 snapshot SnapshotSource, 2 volume VolumeSource",
    "SnapshotSource": "1 snapshot_id",
    "VolumeSource": "1 volume_id",
    "Pair": "1 key, 2 value",
    "Volume": "1 capacity_bytes int, 2 volume_id, 3 volume_context map, 4 content_source Source",
    "Snapshot": "1 size_bytes int, 2 snapshot_id, 3 source_volume_id, 4 creation_time Time, 5 ready_to_use int, 6 group_snapshot_id",
    "GroupSnapshot": "1 group_snapshot_id, 2 snapshots *Snapshot, 3 creation_time Time, 4 ready_to_use int",
    "ListedSnapshot": "1 snapshot Snapshot",
    "ListedVolume": "1 volume Volume, 2 status Nodes",
    "Nodes": "1 published_node_ids *",
    "Condition": "1 abnormal int, 2 message",
    "Time": "1 seconds int, 2 nanos int",
    "Usage": "1 available int, 2 total int, 3 used int, 4 unit int",
    "Confirmed": "2 volume_capabilities *Capability",
    "PluginInfo": "1 type, 2 name, 3 endpoint, 4 supported_versions *",
}
METHODS = {
    "Identity/GetPluginInfo": ("", "1 name, 2 vendor_version"),
    "Identity/Probe": ("", "1 ready Type"),
    "Controller/CreateVolume": (
        (
            "1 name, 2 capacity_range Range, 3 volume_capabilities *Capability, 4 parameters map, 5 secrets map, 6 source Source, "
            "7 accessibility_requirements Topologies"
        ),
        "1 volume Volume",
    ),
    "Controller/DeleteVolume": ("1 volume_id", ""),
    "Controller/ControllerPublishVolume": (
        "1 volume_id, 2 node_id, 3 volume_capability Capability, 4 readonly int, 6 volume_context map",
        "1 publish_context map",
    ),
    "Controller/ControllerUnpublishVolume": ("1 volume_id, 2 node_id", ""),
    "Controller/ValidateVolumeCapabilities": (
        "1 volume_id, 3 volume_capabilities *Capability",
        "1 confirmed Confirmed, 2 message",
    ),
    "Controller/ControllerExpandVolume": (
        "1 volume_id, 2 capacity_range Range",
        "1 capacity_bytes int, 2 node_expansion_required int",
    ),
    "Controller/CreateSnapshot": ("1 source_volume_id, 2 name, 4 parameters map", "1 snapshot Snapshot"),
    "Controller/DeleteSnapshot": ("1 snapshot_id", ""),
    "Controller/ListVolumes": ("1 max_entries int, 2 starting_token", "1 entries *ListedVolume, 2 next_token"),
    "Controller/ListSnapshots": (
        "1 max_entries int, 2 starting_token, 3 source_volume_id, 4 snapshot_id",
        "1 entries *ListedSnapshot, 2 next_token",
    ),
    "Controller/GetCapacity": ("1 volume_capabilities *Capability, 2 parameters map", "1 available_capacity int"),
    "Controller/ControllerGetVolume": ("1 volume_id", ""),
    "Controller/ControllerModifyVolume": ("1 volume_id, 3 mutable_parameters map", ""),
    "GroupController/CreateVolumeGroupSnapshot": ("1 name, 2 source_volume_ids *", "1 group_snapshot GroupSnapshot"),
    "GroupController/GetVolumeGroupSnapshot": ("1 group_snapshot_id, 2 snapshot_ids *", "1 group_snapshot GroupSnapshot"),
    "GroupController/DeleteVolumeGroupSnapshot": ("1 group_snapshot_id, 2 snapshot_ids *", ""),
    "Node/NodeGetInfo": ("", "1 node_id"),
    "Node/NodeStageVolume": ("1 volume_id, 2 publish_context map, 3 staging_target_path, 4 volume_capability Capability", ""),
    "Node/NodeUnstageVolume": ("1 volume_id, 2 staging_target_path", ""),
    "Node/NodePublishVolume": (
        "1 volume_id, 3 staging_target_path, 4 target_path, 5 volume_capability Capability, 6 readonly int",
        "",
    ),
    "Node/NodeUnpublishVolume": ("1 volume_id, 2 target_path", ""),
    "Node/NodeGetVolumeStats": ("1 volume_id, 2 volume_path", "1 usage *Usage, 2 volume_condition Condition"),
    "Node/NodeExpandVolume": (
        "1 volume_id, 2 volume_path, 3 capacity_range Range, 4 staging_target_path",
        "1 capacity_bytes int",
    ),
}
ONE_WRITER, MANY_READERS, MANY_WRITERS = 1, 3, 5


def fields_of(layout: str) -> list:
    fields = [[*field.split(), ""][:3] for field in layout.split(",") if field]
    return [(int(number), name, kind.lstrip("*"), kind.startswith("*")) for number, name, kind in fields]


def varint(number: int) -> bytes:
    number %= 1 << 64
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def encode(layout: str, message: dict) -> bytes:
    known, encoded = (
        {name: rest for name, *rest in ((name, number, kind, many) for number, name, kind, many in fields_of(layout))},
        b"",
    )
    for name, value in message.items():
        number, kind, many = known[name]
        if kind == "map":
            kind, many, value = "Pair", True, [{"key": key, "value": text} for key, text in value.items()]
        for one in value if many else [value]:
            if kind == "int":
                encoded += varint(number << 3) + varint(one)
            else:
                body = encode(MESSAGES[kind], one) if kind else one.encode()
                encoded += varint(number << 3 | 2) + varint(len(body)) + body
    return encoded


def decode(layout: str, encoded: bytes) -> dict:
    known, message, rest = {number: rest for number, *rest in fields_of(layout)}, {}, iter(encoded)

    def read_varint(byte: int) -> int:
        return byte if byte < 128 else byte - 128 + (read_varint(next(rest)) << 7)

    for byte in rest:
        (name, kind, many), value = known[read_varint(byte) >> 3], read_varint(next(rest))
        if kind != "int":
            body = bytes(next(rest) for _ in range(value))
            value = decode(MESSAGES["Pair" if kind == "map" else kind], body) if kind else body.decode()
        if kind == "map":
            message.setdefault(name, {})[value["key"]] = value["value"]
        else:
            message[name] = [*message.get(name, []), value] if many else value
    return message


def capability(file_system: str | None = "ext4", mode: int = ONE_WRITER) -> dict:
    """Without a file system: a raw block device."""
    return {"access_mode": {"type": mode}} | ({"block": {}} if file_system is None else {"mount": {"fs_type": file_system}})


class Plugin:
    """Each call has a connection of its own, so that the driver may restart between two."""

    def __init__(self, target: str):
        self.target = target

    @contextlib.contextmanager
    def started(self, method: str, **request):
        """A call under way, as a future."""
        (path,) = [path for path in METHODS if path.endswith(f"/{method}")]
        sent, received = METHODS[path]
        options = [("grpc.default_authority", "localhost"), ("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
        with grpc.insecure_channel(self.target, options) as channel:
            call = channel.unary_unary(
                f"/csi.v1.{path}", lambda message: encode(sent, message), lambda body: decode(received, body)
            )
            yield call.future(request, timeout=4 * PATIENCE)

    def __call__(self, method: str, **request) -> dict:
        with self.started(method, **request) as call:
            return call.result()

    def refusal(self, method: str, **request) -> tuple:
        """The code's name, and the message."""
        with self.started(method, **request) as call:
            return call.code().name, call.details()

    def wait_ready(self) -> None:
        wait_for("the driver answers", lambda: self.refusal("Probe")[0] == "OK")


def key_file(owner, policy: str) -> pathlib.Path:
    """The key of a new user of this account with a built-in policy, as `bixi user create` prints it."""
    done = owner.command("user", "create", unique(policy), "--policy", policy)
    assert done.returncode == 0, done
    (path := owner.server.folder / unique("key")).write_text(done.stdout)
    return path


class Controller(Plugin):
    """`bixi csi controller` for the account of a `Caller`."""

    def __init__(self, owner, folder: pathlib.Path, *flags: str):
        super().__init__(f"unix://{folder}/csi.sock")
        access = ["--admin-addr", owner.server.admin, "--credentials", str(key_file(owner, "csi-controller"))]
        self.argv, self.log = (
            [program(), "csi", "controller", "--endpoint", self.target, *access, *flags],
            folder / "controller.log",
        )
        self.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self) -> None:
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.wait_ready()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def move_to(self, server) -> None:
        """Restarts it with the same key at another site."""
        self.kill()
        self.argv[self.argv.index("--admin-addr") + 1] = server.admin
        self.start()

    def create(self, name: str, size: int, usage: dict | None = None, **more) -> str:
        request = {"name": name, "capacity_range": {"required_bytes": size}, "volume_capabilities": [usage or capability()]}
        return self("CreateVolume", **request, **more)["volume"]["volume_id"]

    def publish(self, volume_id: str, node_id: str, usage: dict | None = None, **more) -> dict:
        return self(
            "ControllerPublishVolume", volume_id=volume_id, node_id=node_id, volume_capability=usage or capability(), **more
        )["publish_context"]
