"""Machines whose disks and links can be made sick, and nodes on them. For tests and `make compare-sick`, as root.

    with Hardware(folder) as hardware, hardware.cluster() as nodes:
        leader, entry, victim = by_role(nodes)
        hardware.devices.delay(victim.replica_device, 30)
        hardware.net.limit_machine(victim.name, 10)
"""

import contextlib
import pathlib

import devices
import networks
from harness import wait_for
from machines import Machine, holds_replica, joined


def lacking() -> str:
    return devices.lacking() or networks.lacking()


class Hardware:
    """Each machine has a network namespace and disks of tests/faultdev. Clients are on the bridge between them."""

    # Further machines, which have no disks and run no node.
    HOSTS = ""

    def __init__(self, folder: pathlib.Path, names: str = "abc", disks: int = 2, mib: int = 1536):
        self.folder, self.net = folder, networks.Namespaces(names + self.HOSTS)
        self.devices = self.new_devices(len(names) * disks, mib)
        self.devices_of = {name: range(index * disks, (index + 1) * disks) for index, name in enumerate(names)}
        self.client_address = f"{self.net.net}.254"

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            stack.callback(self.net.remove_networks)
            self.net.build_networks()
            stack.enter_context(self.devices)
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def new_devices(self, count: int, mib: int):
        return devices.Devices(self.folder, count, mib, records=False)

    def wrapper(self, name: str) -> list:
        """Unlike `ip netns exec`, it keeps no copy of the mounts."""
        return ["nsenter", f"--net=/run/netns/{self.net.space(name)}"]

    def directories(self, name: str) -> list:
        return [self.devices.mounts[device] / "data" for device in self.devices_of[name]]

    def heal(self) -> None:
        for device in range(self.devices.count):
            self.devices.heal(device)
        self.net.heal()

    @contextlib.contextmanager
    def cluster(self, redundancy: str = "copies:3"):
        with joined([Node(self, name) for name in self.devices_of], redundancy) as nodes:
            try:
                for node in nodes:
                    node.keep_key()
                    node.wait_for_redundancy(redundancy)
                yield nodes
            finally:
                # A process cannot end while its disk hangs.
                self.heal()


class Node(Machine):
    def __init__(self, hardware: Hardware, name: str):
        host = hardware.net.address[name]
        self.nvme = f"{host}:4420"
        super().__init__(hardware.folder, name, hardware.directories(name), ("--nvme-addr", self.nvme))
        self.s3, self.admin, self.internal = (f"{host}:{port}" for port in (9000, 9001, 9002))
        self.wrapper, self.devices = hardware.wrapper(name), hardware.devices_of[name]

    @property
    def replica_device(self) -> int:
        """The device with its replica of the metadata. Ask before the device hangs."""
        return next(device for device, path in zip(self.devices, self.dirs, strict=True) if holds_replica(path))

    def directory(self, device: int) -> pathlib.Path:
        return self.dirs[self.devices.index(device)]

    def leader(self) -> str:
        return wait_for("there is a leader", lambda: self.status()["meta"]["leader"])

    def wait_until_safe_to_stop(self, other: "Node") -> None:
        wait_for(f"{other.name} may stop", lambda: self.command("safe-to-remove", "node", other.name).returncode == 0, pause=0.2)


def by_role(nodes: list) -> list:
    """The leader first."""
    leader = nodes[0].leader()
    return sorted(nodes, key=lambda node: node.name != leader)
