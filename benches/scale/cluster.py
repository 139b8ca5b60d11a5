"""A cluster of real `bixi server` processes on loopback, and the tool that fabricates its content.

Only processes that were started here are signalled.
"""

import contextlib
import dataclasses
import http.client
import json
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

NODES = 4
VOTERS = 3
REDUNDANCY = "ec:4+2"
# The bucket that `fabricate` fills, and the one for the light load.
FABRICATED, LIGHT = "fabricated", "light"
REQUEST_SECONDS = 60
MIB = 1 << 20
ABOUT_SICK_PARTS = re.compile(r"hands over|measure_us=")


class RequestFailed(Exception):
    """A request got an error, or no answer."""


class RunFailed(Exception):
    """The measurement cannot go on."""


@dataclasses.dataclass
class Setup:
    """What all clusters of a run have in common."""

    program: pathlib.Path
    parent: pathlib.Path | None
    disks_per_node: int
    ports: Iterator[int]
    wait_seconds: float = 1800
    """For anything that must come about, such as a start or a refill."""

    @property
    def tool(self) -> pathlib.Path:
        return self.program.with_name("fabricate")

    def address(self) -> str:
        for port in self.ports:
            with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
                return f"127.0.0.1:{port}"
        raise RunFailed("no port of --ports is free")


@dataclasses.dataclass
class Fabrication:
    seconds: float
    shards_by_disk: dict[int, int]
    hash_seconds: float


def progress(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)


def port_range(text: str) -> range:
    first, last = text.split("-")
    return range(int(first), int(last) + 1)


def run(*argv: object, stdin: str = "") -> str:
    words = [str(word) for word in argv]
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RequestFailed(f"{' '.join(words[:3])} ended with {done.returncode}: {done.stderr.strip()}")
    return done.stdout


class Node:
    def __init__(self, setup: Setup, folder: pathlib.Path, name: str, credentials: pathlib.Path) -> None:
        self.program, self.name, self.credentials = setup.program, name, credentials
        self.dirs = [folder / name / f"disk{number}" for number in range(setup.disks_per_node)]
        self.log = folder / f"{name}.log"
        self.s3, self.admin, self.internal = setup.address(), setup.address(), setup.address()
        self.process: subprocess.Popen[bytes] | None = None
        self.wrapper: list[str] = []
        # Fabricated shards hold no bytes, so a scrub would report all of them as damaged.
        self.scrub_days = 0
        self.started_mib = 0.0
        """Its resident memory when the cluster began to serve."""

    def description(self) -> list[object]:
        """The arguments of `bixi cluster init` and `join`."""
        return [*self.dirs, "--internal-addr", self.internal, "--name", self.name]

    def launch(self) -> None:
        flags = ["--s3-addr", self.s3, "--admin-addr", self.admin, "--scrub-days", str(self.scrub_days)]
        with self.log.open("ab") as log:
            argv = [*self.wrapper, str(self.program), "server", *map(str, self.dirs), *flags]
            self.process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self) -> None:
        process, self.process = self.process, None
        if process:
            process.kill()
            process.wait()

    def check_running(self) -> None:
        if self.process and self.process.poll() is not None:
            raise RunFailed(f"node {self.name} has ended:\n{self.log.read_text(errors='replace')[-4000:]}")

    def is_ready(self) -> bool:
        exchange(self.admin, "GET", "/health/ready", {}, b"")
        return True

    def request(self, address: str, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> bytes:
        """A signed request to its S3 or admin address. It is not repeated."""
        lines = self.credentials.read_text().splitlines()
        keys = dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))
        request = AWSRequest(method, f"http://{address}{path}", data=body, headers=headers)
        S3SigV4Auth(Credentials(keys["access_key"], keys["secret_key"]), "s3", "us-east-1").add_auth(request)
        return exchange(address, method, path, dict(request.headers), body)

    def get(self, route: str) -> Any:
        return json.loads(self.request(self.admin, "GET", f"/v1/{route}"))

    def post(self, route: str, body: object) -> Any:
        return json.loads(self.request(self.admin, "POST", f"/v1/{route}", json.dumps(body).encode()))

    def command(self, *argv: object) -> str:
        return run(self.program, *argv, "--admin-addr", self.admin, "--credentials", self.credentials)

    def metric(self, name: str) -> list[float]:
        """Its value for each set of labels."""
        lines = exchange(self.admin, "GET", "/metrics", {}, b"").decode().splitlines()
        return [float(line.rsplit(" ", 1)[1]) for line in lines if line.startswith((f"{name} ", f"{name}{{"))]

    def replica_dirs(self) -> list[pathlib.Path]:
        return [path for path in self.dirs if (path / "ballot").exists()]

    def wipe_replica(self) -> None:
        for directory in self.replica_dirs():
            for path in directory.iterdir():
                if path.name.startswith(("log-", "ballot", "state-", "ahead")):
                    shutil.rmtree(path) if path.is_dir() else path.unlink()

    def resident_mib(self) -> float:
        return self._memory_mib("VmRSS:")

    def peak_mib(self) -> float:
        """The most resident memory since the start, or since `reset_peak`."""
        return self._memory_mib("VmHWM:")

    def reset_peak(self) -> None:
        self._proc("clear_refs").write_text("5")

    def _memory_mib(self, field: str) -> float:
        line = next(line for line in self._proc("status").read_text().splitlines() if line.startswith(field))
        return int(line.split()[1]) / 1024

    def _proc(self, name: str) -> pathlib.Path:
        self.check_running()
        assert self.process, "the node runs"
        return pathlib.Path(f"/proc/{self.process.pid}/{name}")


def exchange(address: str, method: str, path: str, headers: dict[str, str], body: bytes) -> bytes:
    with contextlib.closing(http.client.HTTPConnection(address, timeout=REQUEST_SECONDS)) as connection:
        try:
            connection.request(method, path, body or None, headers)
            response = connection.getresponse()
            answer = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise RequestFailed(f"{method} {path}: {error!r}") from error
    if response.status >= 300:
        raise RequestFailed(f"{method} {path}: {response.status} {answer[:300].decode(errors='replace')}")
    return answer


class Cluster:
    def __init__(self, setup: Setup, folder: pathlib.Path) -> None:
        self.setup = setup
        credentials = folder / "node0/disk0/credentials"
        self.nodes = [Node(setup, folder, f"node{number}", credentials) for number in range(NODES)]
        self.first = self.nodes[0]

    def found(self) -> None:
        """Leaves the nodes running, with the metadata on three of them and two empty buckets."""
        progress("founding a cluster")
        first, *others = self.nodes
        run(first.program, "cluster", "init", *first.description())
        first.launch()
        self.wait_for("the first node is ready", first.is_ready)
        for node in others:
            run(node.program, "cluster", "join", "-", *node.description(), stdin=first.command("cluster", "token").strip())
        # Together, or the replicas would first spread over two nodes and then move again.
        for node in others:
            node.launch()
        self.wait_for("three nodes hold a replica each", self._are_replicas_spread)
        self.wait_until_whole()
        self.first.command("cluster", "set-redundancy", REDUNDANCY)
        for bucket in (FABRICATED, LIGHT):
            self.first.request(self.first.s3, "PUT", f"/{bucket}")

    def fabricate(self, *flags: object) -> Fabrication:
        """Stops the nodes and fills their directories."""
        progress(f"fabricating {' '.join(map(str, flags))}")
        self.stop()
        began = time.monotonic()
        report = json.loads(run(self.setup.tool, "fill", *flags, *(path for node in self.nodes for path in node.dirs)))
        shards = {int(disk): count for disk, count in report["shards_by_disk"].items()}
        return Fabrication(time.monotonic() - began, shards, report["hash_seconds"] or 0)

    def start(self) -> float:
        """Returns the seconds until all nodes and disks serve."""
        progress("starting it")
        began = time.monotonic()
        for node in self.nodes:
            node.launch()
        self.wait_for("all nodes are ready", lambda: all(node.is_ready() for node in self.nodes))
        self.wait_until_whole()
        for node in self.nodes:
            node.started_mib = node.resident_mib()
        progress("it serves")
        return time.monotonic() - began

    def stop(self) -> None:
        """Kills the nodes. Asked to end, the last ones would wait for a leader that is gone."""
        for node in self.nodes:
            node.kill()

    def wait_until_whole(self) -> None:
        def is_whole() -> bool:
            status = self.first.get("status")
            serving = sum(disk["state"] == "in" for disk in status["disks"])
            return bool(serving == sum(len(node.dirs) for node in self.nodes) and status["meta"]["answering"] == VOTERS)

        self.wait_for("all disks and voters answer", is_whole)

    def leader(self) -> Node:
        name = self.wait_for("there is a leader", lambda: self.first.get("status")["meta"]["leader"])
        return next(node for node in self.nodes if node.name == name)

    def term(self) -> int:
        return int(self.wait_for("there is a leader", lambda: self.first.get("status")["meta"]["term"]))

    def elections_since(self, term: int) -> int:
        """If there were any, prints what the nodes have logged about sick parts and handovers, because the logs go with the cluster."""
        count = self.term() - term
        for node in self.nodes if count else []:
            for line in filter(ABOUT_SICK_PARTS.search, node.log.read_text(errors="replace").splitlines()):
                progress(f"{node.name}: {line}")
        return count

    def wait_for(self, what: str, look: Callable[[], Any]) -> Any:
        """Waits until `look` returns something true, and returns that. A failed request counts as not yet."""
        deadline, last = time.monotonic() + self.setup.wait_seconds, ""
        while time.monotonic() < deadline:
            for node in self.nodes:
                node.check_running()
            try:
                if answer := look():
                    return answer
            except RequestFailed as error:
                last = f" ({error})"
            time.sleep(0.2)
        raise RunFailed(f"not so after {self.setup.wait_seconds} s: {what}{last}")

    def _are_replicas_spread(self) -> bool:
        counts = [len(node.replica_dirs()) for node in self.nodes]
        return sum(counts) == counts.count(1) == VOTERS and bool(self.first.get("status")["meta"]["voters"] == VOTERS)


@contextlib.contextmanager
def new_cluster(setup: Setup) -> Iterator[Cluster]:
    """A running, empty cluster. Its processes and directories go at the end of the block."""
    with tempfile.TemporaryDirectory(prefix="bixi-scale-", dir=setup.parent) as folder:
        cluster = Cluster(setup, pathlib.Path(folder).resolve())
        try:
            cluster.found()
            yield cluster
        finally:
            cluster.stop()
