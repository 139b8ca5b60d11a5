"""The stores that the benchmarks compare. Each runs on loopback, in a temporary folder, for the length of a `with` block."""

import contextlib
import dataclasses
import json
import os
import pathlib
import secrets
import shlex
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

import device

START_SECONDS = 90
# Each is given out once. They lie below those that Linux picks for connections, which could take one before its server does.
UNUSED_PORTS = iter(range(20_000 + secrets.randbelow(10_000), 32_768))
QUIET_LOOKS, QUIET_SECONDS = 25, 0.2
ACCESS_KEY, SECRET_KEY = "compare", secrets.token_hex(20)
PEER_SETTINGS = {
    "AWS_ACCESS_KEY_ID": ACCESS_KEY,
    "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
    "MINIO_ROOT_USER": ACCESS_KEY,
    "MINIO_ROOT_PASSWORD": SECRET_KEY,
    "MINIO_KMS_SECRET_KEY": "compare:" + "A" * 43 + "=",
    "MINIO_CI_CD": "on",
    "MINIO_BROWSER": "off",
    "MINIO_UPDATE": "off",
    # It would run during the turns of the others.
    "MINIO_SCANNER_SPEED": "slowest",
}
# Set by `isolate`: a further address of the loopback device. In a container, distributed MinIO refuses peers at 127.0.0.1.
PEER_HOST_VARIABLE, PEER_HOST = "BIXI_BENCH_PEER_HOST", "192.0.2.1"


def isolate() -> None:
    """Starts this script again in a network namespace of its own, if the system allows one."""
    unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]
    prepare = f"ip link set lo up && ip address add {PEER_HOST}/32 dev lo"
    if PEER_HOST_VARIABLE in os.environ or subprocess.run([*unshare, "sh", "-c", prepare], check=False).returncode:
        return
    command = [*unshare, "sh", "-c", f'{prepare} && exec "$@"', "sh", sys.executable, *sys.argv]
    os.execvpe(command[0], command, os.environ | {PEER_HOST_VARIABLE: PEER_HOST})


def free_port() -> int:
    for port in UNUSED_PORTS:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    sys.exit("no port is free")


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"


@dataclasses.dataclass
class Server:
    """One process of a store."""

    command: list[str]
    s3: str
    admin: str = dataclasses.field(default_factory=free_address)
    settings: dict[str, str] = dataclasses.field(default_factory=dict)
    nbd: str = ""


class Store:
    """The processes of a store. `client` is the `bixi` that talks to them, through the server `entry`."""

    def __init__(self, folder: pathlib.Path, client: str) -> None:
        self.folder, self.client = folder, client
        self.credentials = folder / "credentials"
        self.credentials.write_text(f"access_key={ACCESS_KEY}\nsecret_key={SECRET_KEY}\n")
        self.servers: list[Server] = []
        self.processes: list[subprocess.Popen[bytes]] = []
        self.entry = 0

    @property
    def admin_flags(self) -> list[str]:
        return [f"--admin-addr={self.servers[self.entry].admin}", f"--credentials={self.credentials}"]

    @property
    def flags(self) -> list[str]:
        return [f"--s3-url=http://{self.servers[self.entry].s3}", *self.admin_flags]

    def add(self, server: Server) -> None:
        self.servers.append(server)
        self.start(server)

    def start(self, server: Server) -> None:
        environment = os.environ | PEER_SETTINGS | server.settings
        with open(self.folder / "log", "a") as log:
            self.processes.append(subprocess.Popen(server.command, cwd=self.folder, env=environment, stdout=log, stderr=log))

    def kill(self) -> None:
        while self.processes:
            process = self.processes.pop()
            process.kill()
            process.wait()

    def ask(self, *words: str) -> Any:
        """What a command prints, or None. `status` prints its answer also when it fails for a finding."""
        done = subprocess.run([self.client, *words, *self.admin_flags, "--output=json"], capture_output=True, check=False)
        return json.loads(done.stdout or "null")

    def wait_for(self, what: str, is_so: Callable[[], object]) -> None:
        deadline = time.monotonic() + START_SECONDS
        while all(process.poll() is None for process in self.processes) and time.monotonic() < deadline:
            if is_so():
                return
            time.sleep(0.3)
        log = (self.folder / "log").read_text()[-2000:]
        sys.exit(f"{shlex.join(self.servers[0].command)}: gave up waiting until {what}:\n{log}")

    def wait_until_ready(self) -> None:
        def can(verb: str) -> bool:
            command = [self.client, "bucket", verb, "ready", *self.flags]
            return subprocess.run(command, capture_output=True, check=False).returncode == 0

        # A create that has failed may still have made the bucket.
        self.wait_for("it takes writes", lambda: can("create") & can("delete"))

    def choose_entry(self) -> None:
        """Call it before each load. All servers are alike here."""

    def restart_without_caches(self) -> None:
        """Afterwards neither the servers nor the kernel have any of the store's data in memory."""
        for process in self.processes:
            process.terminate()
        while self.processes:
            self.processes[-1].wait(START_SECONDS)
            self.processes.pop()
        device.drop_from_cache(self.folder)
        for server in self.servers:
            self.start(server)
        self.wait_until_ready()

    def processor_seconds(self) -> float:
        ticks = 0
        for process in self.processes:
            fields = pathlib.Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
            ticks += int(fields[11]) + int(fields[12])
        return ticks / os.sysconf("SC_CLK_TCK")


class BixiCluster(Store):
    """Clients enter through a node that does not lead the metadata, as most do."""

    def wait_until_ready(self) -> None:
        def has_voters() -> bool:
            return bool((status := self.ask("status")) and status["meta"]["voters"] >= min(len(self.servers), 3))

        self.wait_for("three nodes vote", has_voters)
        super().wait_until_ready()

    def choose_entry(self) -> None:
        self.wait_for("there is a leader", lambda: (status := self.ask("status")) and status["meta"]["leader"])
        self.entry = 1 if self.ask("status")["meta"]["leader"] == "n0" else 0


def wait_until_quiet(running: list[Store]) -> None:
    """Lets the work that a load has left behind end, so that the next does not meet it. Gives up after some seconds."""

    def busy_seconds() -> float:
        return sum(store.processor_seconds() for store in running) + device.counters(running[0].folder).busy_seconds

    os.sync()
    for _ in range(QUIET_LOOKS):
        before = busy_seconds()
        time.sleep(QUIET_SECONDS)
        if busy_seconds() - before < QUIET_SECONDS / 3:
            return
    print("the machine is still busy, and the next figure may be too low", file=sys.stderr)


@contextlib.contextmanager
def fresh(kind: type[Store], client: str, parent: str | None) -> Iterator[Store]:
    with tempfile.TemporaryDirectory(dir=parent) as folder:
        store = kind(pathlib.Path(folder).resolve(), client)
        try:
            yield store
        finally:
            store.kill()
    os.sync()


@dataclasses.dataclass(frozen=True)
class Shape:
    """How many processes a store has, and how many directories each."""

    processes: int
    directories: int

    @property
    def redundancy(self) -> str:
        """What a standalone server chooses for as many directories, if they are three or more."""
        return "ec:4+2" if self.processes * self.directories >= 6 else "copies:3"


@contextlib.contextmanager
def bixi(line: str, shape: Shape, client: str, parent: str | None) -> Iterator[Store]:
    """`line` is a build of Bixi with flags for `bixi server`."""
    program, *flags = shlex.split(line)
    program = os.path.abspath(program)
    with fresh(Store if shape.processes == 1 else BixiCluster, client, parent) as store:
        store.credentials = store.folder / "n0d0/credentials"
        for node in range(shape.processes):
            directories = [f"n{node}d{number}" for number in range(shape.directories)]
            s3, admin, nbd = free_address(), free_address(), free_address()
            command = [program, "server", *directories, f"--s3-addr={s3}", f"--admin-addr={admin}", f"--nbd-addr={nbd}", *flags]
            if shape.processes > 1:
                command.append(f"--internal-addr={free_address()}")
                verb = ["join", join_token(store, program)] if node else ["init"]
                described = [*directories, f"--name=n{node}", command[-1]]
                subprocess.run([program, "cluster", *verb, *described], cwd=store.folder, check=True, capture_output=True)
            store.add(Server(command, s3, admin, nbd=nbd))
        store.wait_until_ready()
        if shape.processes > 1:
            command = [program, "cluster", "set-redundancy", shape.redundancy, *store.admin_flags]
            subprocess.run(command, check=True, capture_output=True)
            # Each node learns of it by its next heartbeat.
            time.sleep(2)
        yield store


def join_token(store: Store, program: str) -> str:
    store.wait_for("the first node answers", lambda: store.ask("status"))
    return subprocess.check_output(
        [program, "cluster", "token", *store.admin_flags], text=True, stderr=subprocess.DEVNULL
    ).strip()


@contextlib.contextmanager
def minio(shape: Shape, parity: int, client: str, parent: str | None) -> Iterator[Store]:
    host = os.environ.get(PEER_HOST_VARIABLE, "127.0.0.1")
    addresses = [f"{host}:{free_port()}" for _ in range(shape.processes)]
    with fresh(Store, client, parent) as store:
        drives = []
        for node, address in enumerate(addresses):
            place = f"http://{address}{store.folder}" if shape.processes > 1 else store.folder
            drives += [f"{place}/n{node}d{number}" for number in range(shape.directories)]
        for address in addresses:
            command = ["minio", "server", *drives, f"--address={address}", "--certs-dir=certs"]
            store.add(Server(command, address, settings={"MINIO_STORAGE_CLASS_STANDARD": f"EC:{parity}"}))
        store.wait_until_ready()
        yield store


@contextlib.contextmanager
def seaweedfs(client: str, parent: str | None) -> Iterator[Store]:
    port = free_port()
    ports = [f"-{part}.port{kind}={free_port()}" for part in ("master", "volume", "filer") for kind in ("", ".grpc")]
    s3 = ["-s3", f"-s3.port={port}", f"-s3.port.grpc={free_port()}"]
    with fresh(Store, client, parent) as store:
        command = ["weed", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-volume.max=200", *ports, *s3]
        store.add(Server(command, f"127.0.0.1:{port}"))
        store.wait_until_ready()
        yield store
