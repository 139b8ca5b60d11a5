"""Clients of S3, a volume and a mount that each make one request after another, and note how long each took.

A client has `step(number)`, and `check()`, which reads back everything that was acknowledged.
"""

import contextlib
import dataclasses
import http.client
import itertools
import os
import threading
import time

from harness import PATIENCE, noise, wait_for
from mounts import Tree
from nvme import Multipath
from raw import UNSIGNED, Raw

KIB, MIB = 1 << 10, 1 << 20
NOISE = noise("steady load", 5 * MIB)


def content(number: int, size: int) -> bytes:
    return NOISE[number % MIB : number % MIB + size]


class S3:
    """A bucket behind a load balancer: a request goes to the next server only if its connection fails."""

    def __init__(self, accesses: list, bucket: str):
        self.servers, self.bucket = [Raw(access) for access in accesses], bucket
        self.send("PUT", "")

    def send(self, method: str, key: str, body: bytes = b"", **headers: str) -> bytes:
        for server in self.servers:
            with contextlib.suppress(ConnectionError, http.client.IncompleteRead):
                answer = server.send(method, f"/{self.bucket}/{key}", headers=headers, body=body, payload_hash=UNSIGNED)
                assert answer.status in (200, 206), answer
                return answer.body
        raise ConnectionError("no server answers")


class Puts:
    def __init__(self, s3: S3, size: int):
        self.s3, self.size, self.written = s3, size, []

    def step(self, number: int) -> None:
        self.s3.send("PUT", f"{self.size}/{number}", content(number, self.size))
        self.written.append(number)

    def check(self) -> None:
        for number in self.written:
            assert self.s3.send("GET", f"{self.size}/{number}") == content(number, self.size), f"object {number} has changed"


class Gets:
    """Stores objects beforehand, and reads ranges of them. None is read twice before all are, so no cache serves them."""

    SIZE, OBJECT_SIZE = 32 * KIB, 4 * MIB

    def __init__(self, s3: S3, stored_mib: int):
        self.s3, self.objects = s3, Puts(s3, self.OBJECT_SIZE)
        for number in range(-(-stored_mib * MIB // self.OBJECT_SIZE)):
            self.objects.step(number)

    def step(self, number: int) -> None:
        turn, key = divmod(number, len(self.objects.written))
        start = turn * self.SIZE % self.OBJECT_SIZE
        read = self.s3.send("GET", f"{self.OBJECT_SIZE}/{key}", range=f"bytes={start}-{start + self.SIZE - 1}")
        assert read == NOISE[key + start : key + start + self.SIZE], f"object {key} has changed"

    def check(self) -> None:
        self.objects.check()


class VolumeWrites:
    SIZE, BLOCKS = 4 * KIB, 1024

    def __init__(self, host: Multipath):
        self.host, self.written = host, {}

    def step(self, number: int) -> None:
        start = number * 211 % self.BLOCKS * self.SIZE
        self.host.write(start, content(number, self.SIZE))
        self.written[start] = number

    def check(self) -> None:
        for start, number in self.written.items():
            assert self.host.read(start, self.SIZE) == content(number, self.SIZE), f"write {number} is lost"


class FileWrites:
    SIZE = 64 * KIB

    def __init__(self, tree: Tree):
        self.tree, self.place, self.written = tree, tree.mount().path, []

    def step(self, number: int) -> None:
        with open(self.place / str(number), "wb", buffering=0) as file:
            file.write(content(number, self.SIZE))
            os.fsync(file.fileno())
        self.written.append(number)

    def check(self) -> None:
        """Through another mount, which has nothing cached."""
        place = self.tree.mount().path
        for number in self.written:
            assert (place / str(number)).read_bytes() == content(number, self.SIZE), f"file {number} has changed"


def s3_clients(accesses: list, read_mib: int) -> dict:
    s3 = S3(accesses, "load")
    return {"PUT 4K": Puts(s3, 4 * KIB), "PUT 1M": Puts(s3, MIB), "GET 32K": Gets(s3, read_mib)}


@contextlib.contextmanager
def all_clients(nodes: list, owner, source: str, read_mib: int = 8):
    """S3 enters at the first of `nodes`. The volume `db` begins at `owner`, and its host has a path to each node."""
    entry = nodes[0]
    entry.run("volume", "create", "db", "--size", VolumeWrites.SIZE * VolumeWrites.BLOCKS)
    nqn = entry.ask("export", "create", "--volume", "db", "--from", source)["nvme"]["nqn"]
    addresses = [node.nvme for node in sorted(nodes, key=lambda node: node is not owner)]
    with Tree(entry) as tree, contextlib.closing(Multipath(addresses, nqn, source=source)) as host:
        yield s3_clients([node.access for node in nodes], read_mib) | {"volume 4K": VolumeWrites(host), "file 64K": FileWrites(tree)}


@dataclasses.dataclass
class Request:
    began: float
    ended: float | None = None
    error: str = ""


class SteadyLoad:
    """Runs each client on a thread of its own, with `pause_s(name)` after each request, while its `with` block lasts."""

    def __init__(self, clients: dict, pause_s):
        self.clients, self.pause_s, self.is_over = clients, pause_s, threading.Event()
        self.requests = {name: [] for name in clients}
        self.threads = [threading.Thread(target=self.run, args=(name,), daemon=True) for name in clients]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.is_over.set()

    def run(self, name: str) -> None:
        for number in itertools.count():
            self.requests[name].append(request := Request(time.monotonic()))
            try:
                self.clients[name].step(number)
            except Exception as error:  # noqa: BLE001 - every failure is a result
                request.error = f"{name}: {error!r}"
            request.ended = time.monotonic()
            if self.is_over.wait(self.pause_s(name)):
                return

    def errors(self) -> list:
        return [request.error for requests in self.requests.values() for request in requests if request.error]

    def goes_on(self, count: int = 5) -> None:
        """Waits until each client has completed so many more requests. None may have failed so far."""
        for name, wanted in [(name, len(requests) + count) for name, requests in self.requests.items()]:
            wait_for(f"{name} goes on", lambda name=name, wanted=wanted: len(self.requests[name]) > wanted or self.errors())
        assert self.errors() == [], self.errors()

    def finish(self) -> None:
        """Ends the load. No request has failed, and all that was written is there."""
        self.goes_on()
        self.is_over.set()
        for thread in self.threads:
            thread.join(PATIENCE)
            assert not thread.is_alive()
        assert self.errors() == [], self.errors()
        for client in self.clients.values():
            client.check()
