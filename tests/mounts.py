"""Tree buckets and their FUSE mounts, for tests."""

import concurrent.futures
import contextlib
import itertools
import json
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
from typing import Self

import pytest

from harness import Cluster, Server, program, wait_for

numbers = itertools.count()
# Runs a test again with `-o writeback` on all mounts of its tree.
in_both_modes = pytest.mark.parametrize(
    "tree", [pytest.param((), id="default"), pytest.param(("writeback",), id="writeback", marks=pytest.mark.long)], indirect=True
)


def is_mounted(path: pathlib.Path) -> bool:
    """Asks the kernel's table, which answers also for a mount whose process is stopped or dead."""
    return f" {path} " in pathlib.Path("/proc/self/mounts").read_text()


@contextlib.contextmanager
def stopped(process):
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def finishes(*argv) -> bool:
    """Whether a program ends by itself while something that it might need is stopped. If not, it ends when that goes on."""
    process = subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(0.3)
    return process.returncode == 0


def is_delegated(tree, directory: pathlib.Path) -> bool:
    """Changes the directory a few times, and then once while the server is stopped. It is left as it was."""
    for _ in range(3):
        (probe := directory / f"probe{next(numbers)}").mkdir()
        probe.rmdir()
    with stopped(tree.server.process):
        return finishes("touch", "--no-create", directory)


def delegated(tree, mount, name: str = "top") -> pathlib.Path:
    (mount.path / name).mkdir(exist_ok=True)
    wait_for("the directory is delegated", lambda: is_delegated(tree, mount.path / name))
    return mount.path / name


def sync(path: pathlib.Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def tree_of_old_store(folder: pathlib.Path, level: int, kind: type = Server):
    """A new tree on a store that is not finalized yet."""
    (store,) = pathlib.Path(__file__).parent.glob(f"corpus/v{level}[.-]*")
    subprocess.run(["tar", "-C", folder, "-xzf", store], check=True)
    server = kind(folder, dirs=[folder / f"d{number}" for number in (1, 2, 3)])
    server.start()
    try:
        with Tree(server) as tree:
            yield tree
    finally:
        server.stop()


def shell(place, script, **more):
    done = subprocess.run(["bash", "-euo", "pipefail", "-c", script], cwd=place, capture_output=True, text=True, check=False, **more)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def errno_of(call, *arguments) -> int:
    with pytest.raises(OSError) as refused:
        call(*arguments)
    return refused.value.errno


def race(places, work):
    """Runs `work(number, place)` for all places at once."""
    with concurrent.futures.ThreadPoolExecutor(len(places)) as pool:
        return list(pool.map(work, range(len(places)), places))


class Tree:
    """A new tree bucket of a `Server` or `Cluster`. Leaving its `with` block ends its mounts."""

    def __init__(self, server, options: tuple = ()):
        self.server, self.name, self.mounts, self.options = server, f"tree{next(numbers)}", [], options
        self.run("bucket", "create", self.name, "--kind", "tree")
        # Not below pytest's directory, which other users cannot enter.
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="bixi-"))
        self.folder.chmod(0o755)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_) -> None:
        for mount in self.mounts:
            mount.kill()
            print(mount.log.read_text(errors="replace")[-3000:])
        shutil.rmtree(self.folder)

    def environment(self) -> dict:
        if isinstance(self.server, Cluster):
            admin, credentials = self.server.description["admin"], self.server.directory / "s3" / "credentials"
        else:
            admin, credentials = self.server.admin, self.server.credentials_path
        return {**os.environ, "BIXI_ADMIN_ADDR": admin, "BIXI_CREDENTIALS": str(credentials)}

    def run(self, *argv):
        """A `bixi` command that must succeed; returns its JSON."""
        done = self.server.command(*argv, "--output", "json")
        assert done.returncode == 0, (done.stdout, done.stderr)
        return json.loads(done.stdout or "null")

    def fsck(self) -> dict:
        """Its part of the report of `bixi fsck`, which must have found it consistent."""
        done = self.server.command("fsck", "--output", "json")
        assert done.stdout, done.stderr
        report = next(one for one in json.loads(done.stdout)["trees"] if one["bucket"] == self.name)
        assert report["check"]["done"] and report["check"]["problems"] == [], report
        return report

    def mount(self, *options: str, directory: str = "", binary: str = "") -> "Mount":
        if os.geteuid() != 0 or not os.path.exists("/dev/fuse"):
            pytest.skip("mounting needs root and /dev/fuse")
        source = f"{self.name}/{directory}".rstrip("/")
        mount = Mount(self, source, self.folder / f"m{len(self.mounts)}", (*self.options, *options), binary or program())
        self.mounts.append(mount)
        wait_for("it is mounted", lambda: is_mounted(mount.path) or mount.process.poll() is not None, pause=0.01)
        assert is_mounted(mount.path), mount.log.read_text()
        return mount


class Mount:
    """One `bixi mount` process."""

    def __init__(self, tree: Tree, source: str, path: pathlib.Path, options, binary: str):
        self.path, self.log = path, path.with_suffix(".log")
        path.mkdir()
        argv = [binary, "mount", source, str(path), *(["-o", ",".join(options)] if options else [])]
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=tree.environment())

    def unmount(self) -> None:
        subprocess.run(["umount", self.path], check=True)
        assert self.process.wait(60) == 0, self.log.read_text()

    def kill(self) -> None:
        """kill -9, and takes the dead mount away."""
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()
        if is_mounted(self.path):
            subprocess.run(["umount", "--lazy", self.path], check=True)
