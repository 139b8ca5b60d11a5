"""Nodes as their operator has them: set up, asked and changed by `bixi` commands.

    with cluster_of(folder, "abc") as (a, b, c):
        objects = Objects(a).put("first")
        c.kill()
        a.wait_disks("c", "silent")
        objects.check(b)

Promise: only processes and mounts that this module made are undone.
"""

import contextlib
import http.client
import json
import os
import pathlib
import subprocess

import botocore.exceptions
import pytest

from harness import PATIENCE, Server, free_port, noise, wait_for
from nbd import Nbd
from signs import Admin

MIB = 1 << 20
# The shortest rebuild delay, and for how long a test watches that nothing is given up.
DELAY_S, PAST_DELAY_S = 10, 20
FAILED, USAGE, NOT_FOUND, CONFLICT, NOT_PERMITTED, UNAVAILABLE, DRY_RUN = 1, 2, 3, 4, 5, 6, 8

needs_loop_devices = pytest.mark.skipif(os.geteuid() != 0, reason="needs root for loop devices")


def get(address: str, path: str) -> tuple[int | None, str]:
    """Status and body of an unsigned request; no status if nothing answers."""
    connection = http.client.HTTPConnection(address, timeout=5)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return None, str(error)
    finally:
        connection.close()


class Machine(Server):
    """A server with NBD and a state directory of its own. It is standalone unless `init` or `join` makes it a node."""

    def __init__(self, folder: pathlib.Path, name: str = "a", dirs=1, extra: tuple = ()):
        super().__init__(folder / name, dirs, extra, environment={"XDG_STATE_HOME": str(folder / name / "state")})
        self.name, self.internal, self.nbd = name, f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        # The operator's own copy of a root key, if the one in the first directory is not to be used.
        self.key_file = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def argv(self) -> list:
        return [*super().argv(), "--nbd-addr", self.nbd]

    @property
    def credentials_path(self) -> pathlib.Path:
        return self.key_file or super().credentials_path

    def credentials(self) -> dict:
        return keys_in(self.credentials_path)

    def keep_key(self) -> None:
        """Copies the root key out of the first directory, which is about to go."""
        (self.folder / "credentials").write_bytes(self.credentials_path.read_bytes())
        self.key_file = self.folder / "credentials"

    def local(self, *argv) -> subprocess.CompletedProcess:
        """A command that is run on this machine, with its state directory."""
        environment = {**self.environment, "BIXI_ADMIN_ADDR": self.admin, "BIXI_CREDENTIALS": str(self.credentials_path)}
        argv = [*self.argv()[: len(self.wrapper) + 1], *map(str, argv)]
        return subprocess.run(
            argv, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE, check=False
        )

    def init(self, *flags) -> None:
        done = self.local("cluster", "init", *self.dirs, "--internal-addr", self.internal, "--name", self.name, *flags)
        assert done.returncode == 0, done

    def join(self, by: "Machine", *flags) -> None:
        token = by.run("cluster", "token").strip()
        done = self.local("cluster", "join", token, *self.dirs, "--internal-addr", self.internal, "--name", self.name, *flags)
        assert done.returncode == 0, done

    def restart(self) -> None:
        assert self.stop() == 0, self.log_tail()
        self.start()

    def refused_start(self, *flags, code: int = CONFLICT) -> str:
        """What the server says as it refuses to start."""
        done = self.local(*self.argv()[len(self.wrapper) + 1 :], *flags)
        assert done.returncode == code, done
        return done.stdout + done.stderr

    def logged(self, text: str) -> None:
        wait_for(f"{self.name} logs {text!r}", lambda: text in self.log.read_text(errors="replace"))

    def run(self, *argv, code: int = 0) -> str:
        """What a command that must end with `code` prints."""
        done = self.command(*argv, text=True)
        assert done.returncode == code, (argv, done.returncode, done.stdout, done.stderr)
        return done.stdout + (done.stderr if code else "")

    def ask(self, *argv) -> dict:
        return json.loads(self.run(*argv, "--output", "json"))

    @property
    def api(self) -> Admin:
        return Admin(self)

    def readiness(self) -> tuple:
        """What a load balancer gets on the admin port and on that of S3."""
        return get(self.admin, "/health/ready")[0], get(self.s3, "/health/ready")[0]

    def doctor(self) -> list:
        done = self.local("doctor", *self.dirs, "--output", "json", "--", *self.argv()[len(self.wrapper) + 2 + len(self.dirs) :])
        assert done.stdout, done
        return json.loads(done.stdout)["findings"]

    def findings(self) -> set:
        return {(one["code"], one["machine"]) for one in self.api("overview")["findings"]}

    def machines(self) -> dict:
        return {one["name"]: one for one in self.api("machines")["machines"]}

    def disks(self, node: str | None = None) -> list:
        return [row for row in self.status()["disks"] if node in (None, row["node"])]

    def disk(self, path: pathlib.Path) -> dict:
        (row,) = [row for row in self.disks() if row["path"] == str(path)]
        return row

    def states(self, node: str | None = None) -> set:
        return {row["state"] for row in self.disks(node)}

    def wait_disks(self, node: str | None, state: str) -> None:
        wait_for(f"the disks of {node or 'all'} are {state}", lambda: self.states(node) == {state}, pause=0.3)

    def replicas(self) -> tuple:
        """Voters, and those of them that answer."""
        meta = self.status()["meta"]
        return meta["voters"], meta["answering"]

    def wait_whole(self, losses: int | None = None) -> None:
        """Every chunk has all its shards, and survives the loss of so many disks."""

        def is_whole() -> bool:
            chunks = self.status()["chunks"]
            is_spread = losses is None or (chunks["survives_losses"], chunks["crowded"]) == (losses, 0)
            return is_spread and not (chunks["degraded"] or chunks["lost"] or chunks["counting"])

        wait_for("every chunk is whole", is_whole, pause=0.3)

    def set_redundancy(self, policy: str) -> None:
        self.run("cluster", "set-redundancy", policy, "--yes")
        wait_for(f"new data is {policy}", lambda: self.status()["redundancy"] == policy)

    def wait_for_redundancy(self, policy: str) -> None:
        """A node hears of a change with its next heartbeat. Until then its uploads begin with the redundancy of before."""

        def states() -> set:
            return {task["state"] for task in self.ask("task", "list")["tasks"] if task["name"] == "object-redundancy"}

        wait_for(f"{self.name} writes {policy}", lambda: states() == {f"redundancy is {policy}"}, pause=0.1)

    def write_volume(self, name: str, content: bytes) -> None:
        client = Nbd(self.nbd).go(name)
        client.write(0, content)
        client.disconnect()

    def read_volume(self, name: str, len_bytes: int) -> bytes:
        client = Nbd(self.nbd).go(name)
        content = client.read(0, len_bytes)
        client.disconnect()
        return content

    def wait_detached(self) -> None:
        wait_for("no volume is attached", lambda: not any(one["attached_by"] for one in self.api("volumes")["volumes"]))


def keys_in(file: pathlib.Path) -> dict:
    return dict(line.split("=", 1) for line in file.read_text().splitlines() if not line.startswith("#"))


def issue_certificate(stem: pathlib.Path, *addresses: str) -> None:
    """STEM.pem, which is its own authority, and STEM.key."""
    names = ",".join(f"{'DNS' if address[-1].isalpha() and ':' not in address else 'IP'}:{address}" for address in addresses)
    argv = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "90"]
    argv += ["-subj", f"/CN={stem.name}", "-addext", f"subjectAltName={names}", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*argv, "-keyout", f"{stem}.key", "-out", f"{stem}.pem"], check=True, capture_output=True)


def holds_replica(directory: pathlib.Path) -> bool:
    return (directory / "ballot").exists()


def errors(findings: list) -> list:
    """Those of `bixi doctor`."""
    return [one for one in findings if one["severity"] == "error"]


@contextlib.contextmanager
def joined(machines: list, redundancy: str | None = "copies:3"):
    """The first begins a cluster and the others join. The first three hold the metadata."""
    first = machines[0]
    with contextlib.ExitStack() as stack:
        for count, machine in enumerate(machines, 1):
            stack.enter_context(machine)
            machine.init() if machine is first else machine.join(first)
            machine.start()
            if count == 3:
                wait_for("three hold the metadata", lambda: first.status()["spread"]["metadata_nodes"] == 3)
                wait_for("three replicas answer", lambda: first.replicas() == (3, 3))
        disks = sum(len(machine.dirs) for machine in machines)
        wait_for("all disks are in", lambda: [row["state"] for row in first.disks()] == ["in"] * disks)
        if redundancy:
            first.set_redundancy(redundancy)
        yield machines


def cluster_of(folder: pathlib.Path, names: str, dirs: int = 1, redundancy: str | None = "copies:3"):
    return joined([Machine(folder, name, dirs) for name in names], redundancy)


class Objects:
    """A bucket, and what it must hold."""

    SIZES = (100, 40_000, 300_000, 1_200_000)

    def __init__(self, server: Server, bucket: str = "bucket"):
        self.server, self.bucket, self.bodies = server, bucket, {}
        server.client().create_bucket(Bucket=bucket)

    def put(self, prefix: str, version: int = 1, **more) -> "Objects":
        s3 = self.server.client(attempts=8)
        for size in self.SIZES:
            key = f"{prefix}/{size}"
            self.bodies[key] = noise(f"{key} {version}", size)
            s3.put_object(Bucket=self.bucket, Key=key, Body=self.bodies[key], **more)
        return self

    def delete(self, prefix: str) -> None:
        s3 = self.server.client(attempts=8)
        for size in self.SIZES:
            s3.delete_object(Bucket=self.bucket, Key=f"{prefix}/{size}")
            del self.bodies[f"{prefix}/{size}"]

    def check(self, server: Server | None = None) -> None:
        s3 = (server or self.server).client(attempts=8)
        assert {one["Key"] for one in s3.list_objects_v2(Bucket=self.bucket)["Contents"]} == set(self.bodies)
        for key, body in self.bodies.items():
            assert s3.get_object(Bucket=self.bucket, Key=key)["Body"].read() == body, key

    def takes_a_write(self) -> bool:
        """Of an object too large for the metadata, without a second attempt."""
        s3 = self.server.client(read_timeout=100)
        try:
            s3.put_object(Bucket=self.bucket, Key="tried", Body=noise("tried", 300_000))
        except botocore.exceptions.ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 503, error
            return False
        self.bodies["tried"] = noise("tried", 300_000)
        return True


class FileSystem:
    """An ext4 on a loop device, mounted at `path` while its `with` block lasts, unless it is unmounted."""

    def __init__(self, path: pathlib.Path, mib: int = 1024):
        self.path, self.image, self.mib = path, path.with_suffix(".img"), mib

    def __enter__(self):
        self.path.mkdir(parents=True, exist_ok=True)
        self.format()
        return self

    def __exit__(self, *_):
        if os.path.ismount(self.path):
            self.unmount()
        self.image.unlink()

    def format(self) -> None:
        """Puts a new, empty disk in its place."""
        self.image.unlink(missing_ok=True)
        with open(self.image, "wb") as image:
            image.truncate(self.mib * MIB)
        subprocess.run(["mkfs.ext4", "-q", "-F", "-m", "0", "-E", "lazy_journal_init=1", self.image], check=True)
        self.mount()

    def mount(self) -> None:
        subprocess.run(["mount", "-o", "loop,noinit_itable", self.image, self.path], check=True)

    def unmount(self, patience: float = PATIENCE) -> None:
        def is_unmounted() -> bool:
            return subprocess.run(["umount", self.path], capture_output=True, check=False).returncode == 0

        wait_for(f"{self.path} can be unmounted", is_unmounted, patience, pause=0.2)
