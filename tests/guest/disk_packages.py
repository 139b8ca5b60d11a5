"""The root directory of the guest that encrypts disks: Debian's cryptsetup and LVM, and what unlocks disks by a TPM or by Tang.
`make clients` runs it; the second time it does nothing."""

import fcntl
import pathlib
import shutil
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))

from guest import host_packages, prepare

PACKAGES = [
    *("bash", "coreutils", "grep", "sed", "mount", "util-linux", "libgcc-s1", "e2fsprogs", "xfsprogs", "btrfs-progs"),
    *("cryptsetup-bin", "lvm2", "systemd", "libtss2-esys-3.0.2-0", "libtss2-rc0", "swtpm", "clevis-systemd", "tang", "socat"),
]


def tools() -> pathlib.Path:
    return prepare.HOME / f"disks-{prepare.key(PACKAGES)}"


def make() -> None:
    with open(prepare.HOME / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not tools().exists():
            print(f"guest: making {tools()}", flush=True)
            part = prepare.HOME / "part"
            shutil.rmtree(part, ignore_errors=True)
            part.mkdir()
            host_packages.fill_tools(part, PACKAGES)
            part.rename(tools())


if __name__ == "__main__" and prepare.is_possible():
    prepare.HOME.mkdir(parents=True, exist_ok=True)
    make()
