"""One full store of a running cluster moves to a disk that seeks (tests/faultdev), and starts and checkpoints there."""

import contextlib
import dataclasses
import json
import os
import pathlib
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from typing import Any

from cluster import Cluster, RunFailed, run

# The store's files are sparse; this holds its base, its journal and its reserve.
DEVICE_BYTES = 4 << 30


@dataclasses.dataclass
class Figures:
    shards: int
    start_seconds: float
    start_seeks: int
    base_seconds: float
    longest_pause_ms: float


@dataclasses.dataclass
class Device:
    """A disk of tests/faultdev with ext4 on it."""

    folder: pathlib.Path
    loop: str

    @property
    def mount(self) -> pathlib.Path:
        return self.folder / "mount"

    def command(self, line: str) -> str:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self.folder / "control"))
            connection.sendall(f"{line}\n".encode())
            return connection.makefile().readline().strip()

    def become_hard_disk(self) -> None:
        """Mounts it anew, so that nothing of it is cached."""
        run("umount", self.mount)
        run("mount", self.loop, self.mount)
        self.command("hard-disk 0")


@contextlib.contextmanager
def new_device(cluster: Cluster, faultdev: pathlib.Path) -> Iterator[Device]:
    with contextlib.ExitStack() as undo:
        # Not beside the cluster: the path of a socket has 107 bytes at most.
        folder = pathlib.Path(undo.enter_context(tempfile.TemporaryDirectory(prefix="bixi-hard-disk-")))
        fuse = folder / "fuse"
        fuse.mkdir()
        process = undo.enter_context(subprocess.Popen([faultdev, fuse, folder, "1", str(DEVICE_BYTES)]))
        undo.callback(process.kill)
        cluster.wait_for("the device is there", lambda: os.path.ismount(fuse) or process.poll() is not None)
        if not os.path.ismount(fuse):
            raise RunFailed(f"{faultdev} has ended with {process.returncode}")
        undo.callback(run, "umount", "--lazy", fuse)
        run("mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=0,lazy_journal_init=0,nodiscard", fuse / "disk0")
        device = Device(folder, run("losetup", "--find", "--show", "--direct-io=on", fuse / "disk0").strip())
        undo.callback(run, "losetup", "--detach", device.loop)
        device.mount.mkdir()
        run("mount", device.loop, device.mount)
        undo.callback(cluster.wait_for, "the disk is unmounted", lambda: run("umount", device.mount) == "")
        yield device


def measure(cluster: Cluster, faultdev: pathlib.Path) -> Figures:
    """Leaves the cluster stopped, and that store damaged."""
    node = next(node for node in cluster.nodes if not node.replica_dirs())
    leader = cluster.leader()

    def serves(path: pathlib.Path) -> bool:
        disks: list[Any] = leader.get("status")["disks"]
        return any(disk["path"] == str(path) and disk["state"] == "in" and not disk["starting"] for disk in disks)

    node.kill()
    cluster.wait_for("the disk is missed", lambda: not serves(node.dirs[-1]))
    with new_device(cluster, faultdev) as device, contextlib.ExitStack() as undo:
        moved = device.mount / "data"
        run("cp", "--archive", "--sparse=auto", node.dirs[-1], moved)
        node.dirs[-1] = moved
        device.become_hard_disk()
        began = time.monotonic()
        undo.callback(node.kill)
        node.launch()
        cluster.wait_for("the hard disk serves", lambda: serves(moved))
        start_seconds, start_seeks = time.monotonic() - began, int(device.command("seeks 0"))
        cluster.stop()
        base = json.loads(run(cluster.setup.tool, "checkpoint", moved))
        return Figures(base["shards"], start_seconds, start_seeks, base["seconds"], base["longest_pause_ms"])
