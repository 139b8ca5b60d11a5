"""A guest without disks that mounts a tree of a server on the host. What it does is in `init-files`."""

import pathlib
import re
import shlex

from guest import prepare

MODULES = ["virtio_pci", "virtio_net", "nfsv3", "fuse"]


class Network:
    """In place of the disks of a `Machine`: a network in which 10.0.2.2 is the host's loopback."""

    def machine(self) -> list:
        # At the start the program lies in memory twice, and the unpacked files may fill only half of what is left.
        return ["-m", "1G", "-netdev", "user,id=net,ipv6=off", "-device", "virtio-net-pci,netdev=net,romfile="]

    def disk(self, name: str) -> list:
        return []


def write_initramfs(target: pathlib.Path, program: str, credentials: pathlib.Path, settings: dict) -> None:
    """Holds `program` with the host's libraries, and `settings` as variables of the shell."""
    root, cpio = prepare.system(), prepare.Cpio()
    for folder in ("bin", "lib64", "modules", "proc", "sys", "dev", "tmp", "nfs", "fuse"):
        cpio.add(folder, 0o040755)
    cpio.add("dev/console", 0o020600, device=(5, 1))
    cpio.file("init", prepare.HERE / "init-files")
    cpio.file("bin/busybox", root / "bin/busybox")
    cpio.file("bin/bixi", pathlib.Path(program))
    for library in map(pathlib.Path, re.findall(r"(/\S+) \(", prepare.tell("ldd", program))):
        cpio.file(f"lib64/{library.name}", library)
    for index, module in enumerate(prepare.module_order(root, MODULES)):
        cpio.file(f"modules/{index:02}-{module.name}", module)
    cpio.add("credentials", 0o100600, credentials.read_bytes())
    cpio.add("settings", 0o100644, "".join(f"{name}={shlex.quote(value)}\n" for name, value in settings.items()).encode())
    target.write_bytes(cpio.end())
