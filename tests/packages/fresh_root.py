"""Fresh Debian systems by debootstrap, booted by systemd-nspawn without a network."""

import contextlib
import os
import pathlib
import shutil
import subprocess

import pytest

from harness import program, target_dir, wait_for

CHECKOUT = pathlib.Path(__file__).parents[2]
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND": "noninteractive"}


def package(kind: str, folder: pathlib.Path, name: str = "bixi") -> pathlib.Path:
    """Packs a built program as `deb` or `tarball`."""
    return pathlib.Path(subprocess.check_output([CHECKOUT / "deploy/package.sh", kind, program(name), folder], text=True).strip())


def shell(enter: list, script: str, environment: dict = ENVIRONMENT) -> str:
    """Runs a script behind a command such as chroot, and returns its output."""
    argv = [*enter, "bash", "-exc", script]
    done = subprocess.run(argv, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout


def fresh_root(folder: pathlib.Path, release: str, packages: str) -> pathlib.Path:
    """A copy of a minimal system, which is downloaded once."""
    if os.geteuid() != 0 or not shutil.which("debootstrap"):
        pytest.skip("needs root and debootstrap")
    kept = target_dir() / "roots" / f"{release}-{packages}"
    if not kept.exists():
        subprocess.run(["debootstrap", "--variant=minbase", f"--include={packages}", release, folder / "new"], check=True)
        kept.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run(["mv", folder / "new", kept], check=True)
    subprocess.run(["cp", "-a", kept, folder / "root"], check=True)
    return folder / "root"


class System:
    """A booted root. Calling it runs a script there."""

    def __init__(self, init_pid: str):
        self.init_pid = init_pid

    def __call__(self, script: str) -> str:
        return shell(["nsenter", "--all", "--target", self.init_pid], script)

    def in_its_network(self, path: str, wrapper: pathlib.Path) -> pathlib.Path:
        """Writes a wrapper that runs a program of this machine with the system's loopback."""
        wrapper.write_text(f'#!/bin/sh\nexec nsenter --net --target {self.init_pid} {path} "$@"\n')
        wrapper.chmod(0o755)
        return wrapper


@contextlib.contextmanager
def booted(root: pathlib.Path):
    """Boots a root, and yields its `System`."""
    argv = ["systemd-nspawn", "--boot", "--directory", root, "--private-network", "--register=no", "--keep-unit"]
    argv += ["--link-journal=no", "--bind=/dev/fuse"]
    with open(root.parent / "boot.log", "ab") as log:
        machine = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def init() -> str | None:
        assert machine.poll() is None, "the system did not boot"
        children = subprocess.run(["pgrep", "-xP", str(machine.pid), "systemd"], capture_output=True, text=True, check=False)
        pid = children.stdout.strip()
        return pid if pid and os.path.exists(f"/proc/{pid}/root/run/systemd/private") else None

    try:
        system = System(wait_for("systemd runs", init))
        system("until systemctl is-active multi-user.target; do sleep 0.2; done")
        yield system
    finally:
        machine.terminate()
        machine.wait()
