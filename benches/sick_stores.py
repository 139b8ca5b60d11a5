"""Bixi and MinIO on three machines whose parts can be made sick, behind one interface. tests/faults has the machines."""

import abc
import contextlib
import os
import subprocess
from typing import Any

from stores import ACCESS_KEY, PEER_SETTINGS, SECRET_KEY

from hardware import Hardware, by_role
from harness import Access, wait_for
from machines import get
from steady_load import all_clients, s3_clients


class SickStore(abc.ABC):
    """Machines have roles: S3 enters at `entry`, and `follower` is neither that nor the leader."""

    leader: str
    entry: str
    follower: str

    def __init__(self, hardware: Hardware, stack: contextlib.ExitStack) -> None:
        self.hardware, self.stack = hardware, stack

    @abc.abstractmethod
    def clients(self, owner: str, read_mib: int) -> Any:
        """By their names. A volume begins at `owner`, and `read_mib` are stored for the GETs."""

    @abc.abstractmethod
    def accesses(self) -> dict[str, Access]:
        """Of each machine's S3 port, the entry's first."""

    @abc.abstractmethod
    def process(self, name: str) -> Any: ...

    @abc.abstractmethod
    def start(self, name: str) -> None:
        """Returns when the machine is ready."""

    @abc.abstractmethod
    def wait_until_safe_to_stop(self, name: str) -> None: ...

    @abc.abstractmethod
    def lose_disk(self, name: str) -> None:
        """A disk of the machine loses its data. Returns when the repair has begun."""

    @abc.abstractmethod
    def bytes_to_repair(self) -> int: ...

    def first_disk(self, name: str) -> int:
        return int(self.hardware.devices_of[name][0])

    def stop(self, name: str) -> None:
        self.process(name).terminate()
        self.process(name).wait()

    def kill(self, name: str) -> None:
        self.process(name).kill()
        # A process cannot end while its disk hangs.
        self.hardware.heal()
        self.process(name).wait()


class Bixi(SickStore):
    def __init__(self, hardware: Hardware, stack: contextlib.ExitStack, redundancy: str = "copies:3") -> None:
        super().__init__(hardware, stack)
        leader, entry, follower = by_role(stack.enter_context(hardware.cluster(redundancy)))
        self.leader, self.entry, self.follower = leader.name, entry.name, follower.name
        self.nodes = {node.name: node for node in (entry, leader, follower)}

    def clients(self, owner: str, read_mib: int) -> Any:
        return self.stack.enter_context(all_clients(list(self.nodes.values()), self.nodes[owner], self.hardware.client_address, read_mib))

    def accesses(self) -> dict[str, Access]:
        return {name: node.access for name, node in self.nodes.items()}

    def process(self, name: str) -> Any:
        return self.nodes[name].process

    def start(self, name: str) -> None:
        self.nodes[name].start()

    def wait_until_safe_to_stop(self, name: str) -> None:
        self.nodes[self.entry].wait_until_safe_to_stop(self.nodes[name])

    def first_disk(self, name: str) -> int:
        return int(self.nodes[name].replica_device)

    def lose_disk(self, name: str) -> None:
        node = self.nodes[name]
        fullest = max(node.devices, key=lambda device: node.disk(node.directory(device))["shard_bytes"])
        for operation in ("read", "write", "flush"):
            self.hardware.devices.fail(fullest, operation)
        wait_for("the disk is given up", lambda: "lost" in self.nodes[self.entry].states(name), pause=0.3)
        self.nodes[self.entry].api.until("status", lambda status: not status["chunks"]["counting"])

    def bytes_to_repair(self) -> int:
        return int(self.nodes[self.entry].api("status")["repair"]["bytes_left"])


class Minio(SickStore):
    """One erasure set of 4+2. It has no leader, so the roles are only names."""

    leader, entry, follower = "a", "b", "c"

    def __init__(self, hardware: Hardware, stack: contextlib.ExitStack) -> None:
        super().__init__(hardware, stack)
        self.addresses = {name: f"{hardware.net.address[name]}:9000" for name in (self.entry, self.leader, self.follower)}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.lost_files: dict[str, int] = {}
        for name in self.addresses:
            self.launch(name)
            stack.callback(self.kill, name)
        self.wait_until_safe_to_stop(self.entry)

    def launch(self, name: str) -> None:
        folder = self.hardware.folder
        drives = [f"http://{address}{path}" for one, address in self.addresses.items() for path in self.hardware.directories(one)]
        command = [*self.hardware.wrapper(name), "minio", "server", *drives, f"--address={self.addresses[name]}", "--certs-dir=certs"]
        settings = {"PATH": os.environ["PATH"], "HOME": str(folder), "MINIO_STORAGE_CLASS_STANDARD": "EC:2"} | PEER_SETTINGS
        with open(folder / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(command, cwd=folder, env=settings, stdout=log, stderr=log)

    def clients(self, owner: str, read_mib: int) -> Any:
        return s3_clients(list(self.accesses().values()), read_mib)

    def accesses(self) -> dict[str, Access]:
        return {name: Access(address, ACCESS_KEY, SECRET_KEY) for name, address in self.addresses.items()}

    def process(self, name: str) -> Any:
        return self.processes[name]

    def start(self, name: str) -> None:
        self.launch(name)
        self.wait_for_health(name, "cluster")

    def wait_until_safe_to_stop(self, name: str) -> None:
        """Each server finds the drives of one that has returned in its own time, so all are asked."""
        for asked in self.addresses:
            self.wait_for_health(asked, "cluster?maintenance=true")

    def wait_for_health(self, name: str, check: str) -> None:
        wait_for(f"{name} passes {check}", lambda: get(self.addresses[name], f"/minio/health/{check}")[0] == 200, pause=0.2)

    def lose_disk(self, name: str) -> None:
        """It repairs only onto a replacement, so the drive is exchanged for an empty directory."""
        drive = self.hardware.directories(name)[-1]
        former = drive.rename(drive.with_name("former"))
        drive.mkdir(exist_ok=True)
        self.lost_files = {str(drive / path.relative_to(former)): path.stat().st_size for path in former.glob("[!.]*/**/part.*")}
        whole = self.bytes_to_repair()
        wait_for("the repair has begun", lambda: self.bytes_to_repair() < whole, pause=0.3)

    def bytes_to_repair(self) -> int:
        return sum(size for path, size in self.lost_files.items() if not os.path.exists(path))
