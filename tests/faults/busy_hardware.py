"""Healthy machines whose links or processors are too small for their load. For tests and `make compare-sick`, as root.

    with BusyHardware(folder, round_trip_ms=2) as hardware, hardware.cluster("ec:4+2") as nodes:
        hardware.limit_links("abc")
        hardware.limit_processor("a", nodes[0].process.pid)

busy_load.py has the clients.
"""

import contextlib
import os
import pathlib

import networks
from control_group import ProcessorLimit
from devices import run, unmount
from hardware import Hardware

LINK_MBIT = 100
LINK_BYTES_PER_S = LINK_MBIT * 10**6 / 8
ROUND_TRIP_MS = 2
BATCH_KIB = 16
CORES = 0.2
NODES, HOST = "abc", "m"


def lacking() -> str:
    """Limits of links alone need no more than `networks.lacking` asks for."""
    devices = "" if os.path.exists("/dev/net/tun") and os.path.exists("/dev/fuse") else "needs /dev/net/tun and /dev/fuse"
    return networks.lacking() or ProcessorLimit("", CORES).lacking() or devices


class MemoryDisks:
    """Each is a tmpfs. They are never slow, whatever else this machine does, so any verdict on one is wrong."""

    def __init__(self, folder: pathlib.Path, count: int, mib: int):
        self.count, self.mib, self.mounts = count, mib, [folder / f"memory{index}" for index in range(count)]

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            for mount in self.mounts:
                mount.mkdir(parents=True)
                run("mount", "-t", "tmpfs", "-o", f"size={self.mib}m", "disk", mount)
                stack.callback(unmount, mount)
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()


class BusyHardware(Hardware):
    """Three machines with two disks each, and a host without any. They begin without limits, and `heal` lifts all."""

    HOSTS = HOST

    def __init__(self, folder: pathlib.Path, round_trip_ms: float = 0, mib: int = 2048):
        super().__init__(folder, NODES, mib=mib)
        self.round_trip_ms, self.processors = round_trip_ms, {}

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            super().__enter__()
            stack.push(self)
            if self.round_trip_ms:
                self.stack.enter_context(self.net.delayed(self.folder, self.round_trip_ms))
            stack.pop_all()
        return self

    def new_devices(self, count: int, mib: int) -> MemoryDisks:
        return MemoryDisks(self.folder, count, mib)

    def limit_links(self, names: str) -> None:
        """Packets stay in batches of about a millisecond. Singly, those of three full links would take a core and a half."""
        for name in names:
            self.net.limit_batches(name, BATCH_KIB)
            self.net.limit_machine(name, LINK_MBIT, burst_kib=2 * BATCH_KIB)

    def limit_processor(self, name: str, pid: int) -> None:
        self.processors[name] = self.stack.enter_context(ProcessorLimit(name, CORES))
        self.processors[name].take(pid)

    def heal(self) -> None:
        for limit in self.processors.values():
            limit.lift()
        self.net.heal()
