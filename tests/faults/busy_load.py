"""Clients of S3, a volume and a mount that offer more than links or processors can carry, on busy_hardware.py.

    load = BusyLoad(hardware.net, accesses, "ec:4+2")
    load.add_uploads("b", 10)
    load.run(seconds=15)
    load.errors(), load.useful_share()

Each client makes one request after another, and knows how many bytes each link must carry for one of its own. Those are the
useful bytes. Where that number depends on the placement, the least possible one counts.
"""

import collections
import contextlib
import dataclasses
import http.client
import itertools
import os
import socket
import time
import zlib
from typing import NamedTuple

from busy_hardware import LINK_BYTES_PER_S, NODES
from harness import PATIENCE, noise, wait_for
from nbd import Nbd
from raw import UNSIGNED, Answer, Raw
from steady_load import KIB, MIB, SteadyLoad

SMALL, LARGE = 4 * KIB, 6 * MIB
NOISE = noise("busy load", LARGE + MIB)
BUCKET, VOLUME, VOLUME_SIZE = "load", "disk", 4 << 30
# What each of the three machines stores of one byte.
STORED_SHARE = {"copies:3": 1.0, "ec:4+2": 0.5}
SLOW_DOWN_PAUSE_S = 0.2


class Link(NamedTuple):
    machine: str
    direction: str


def content(name: str, size: int) -> bytes:
    start = zlib.crc32(name.encode()) % MIB
    return NOISE[start : start + size]


def needs_of_writing(writer: str, redundancy: str) -> collections.Counter:
    """The bytes on each link for one byte that is stored from that machine."""
    others, share = [name for name in NODES if name != writer], STORED_SHARE[redundancy]
    return collections.Counter({Link(name, "in"): share for name in others} | {Link(writer, "out"): share * len(others)})


class S3:
    """A bucket at one server. A request is repeated only after a SlowDown that came before its body was asked for."""

    def __init__(self, access, bucket: str = BUCKET):
        self.raw, self.bucket, self.slow_downs = Raw(access), bucket, 0

    def send(self, method: str, key: str, body: bytes = b"") -> bytes:
        def answer_unless_refused() -> Answer | None:
            answer, has_sent_body = self.exchange(method, f"/{self.bucket}/{key}", body)
            is_refused = answer.status == 503 and answer.code == "SlowDown" and not has_sent_body
            self.slow_downs += is_refused
            return None if is_refused else answer

        answer = wait_for("the request is admitted", answer_unless_refused, pause=SLOW_DOWN_PAUSE_S)
        assert answer.status == 200, answer
        return answer.body

    def exchange(self, method: str, path: str, body: bytes) -> tuple[Answer, bool]:
        host = self.raw.access.host
        headers = self.raw.signed(method, path, (), {"host": host}, b"", payload_hash=UNSIGNED)
        headers |= {"content-length": str(len(body))} | ({"expect": "100-continue"} if body else {})
        with contextlib.closing(http.client.HTTPConnection(host, timeout=PATIENCE)) as connection:
            connection.request(method, path, None, headers)
            proceed = b"HTTP/1.1 100"
            is_asked = bool(body) and peek(connection.sock, len(proceed)) == proceed
            if is_asked:
                # The server may answer and close before it has read all. Its answer is the better error.
                with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                    connection.send(body)
            return Answer(connection.getresponse()), is_asked


def peek(connection: socket.socket, count: int) -> bytes:
    while 0 < len(seen := connection.recv(count, socket.MSG_PEEK)) < count:
        time.sleep(0.001)
    return seen


@dataclasses.dataclass
class Client:
    kind: str
    size: int
    # The bytes on each `Link` for one byte of a request.
    needs: dict
    # Makes the request of the given name.
    request: object
    # The machine on which it runs. Without one it is on the bridge, and its bytes cross its server's link.
    machine: str | None = None
    pause_s: float = 0


class Stepping:
    """Runs a `Client` for `SteadyLoad`."""

    def __init__(self, net, name: str, client: Client):
        self.net, self.name, self.client = net, name, client

    def step(self, number: int) -> None:
        with self.net.inside(self.client.machine) if self.client.machine else contextlib.nullcontext():
            self.client.request(f"{self.name}-{number}")


class BusyLoad:
    """Add clients before the limits are set, because those that read store their data first."""

    def __init__(self, net, accesses: dict, redundancy: str):
        self.net, self.redundancy = net, redundancy
        self.s3 = {name: S3(access) for name, access in accesses.items()}
        self.s3[NODES[0]].send("PUT", "")
        self.clients, self.requests = {}, {}
        # The sizes of what was acknowledged. Names and offsets give the contents.
        self.objects, self.files, self.blocks = {}, {}, {}
        self.began = self.ended = 0.0

    def add(self, count: int, client: Client) -> None:
        for _ in range(count):
            self.clients[str(len(self.clients))] = client

    def put(self, gateway: str, key: str, size: int) -> None:
        self.s3[gateway].send("PUT", key, content(key, size))
        self.objects[key] = size

    def add_uploads(self, gateway: str, count: int, size: int = LARGE, shares_link: bool = False, pause_s: float = 0) -> None:
        needs = needs_of_writing(gateway, self.redundancy) + collections.Counter({Link(gateway, "in"): shares_link})
        machine = None if shares_link else gateway
        self.add(count, Client("PUT", size, needs, lambda key: self.put(gateway, key, size), machine, pause_s))

    def add_downloads(self, gateway: str, count: int, size: int = LARGE, shares_link: bool = False, pause_s: float = 0) -> None:
        """Large ones that share the link fill both of its directions. So many are stored that no cache serves one."""
        is_fetched = shares_link and size == LARGE
        keys = [f"stored-{size}-{number}" for number in range(32 if is_fetched else 8)]
        for key in keys:
            self.put(gateway, key, size)
        turns = itertools.cycle(keys)

        def get(_) -> None:
            key = next(turns)
            assert self.s3[gateway].send("GET", key) == content(key, size), f"{key} has changed"

        needs = {Link(gateway, "out"): shares_link, Link(gateway, "in"): is_fetched * (1 - STORED_SHARE[self.redundancy])}
        self.add(count, Client("GET", size, needs, get, None if shares_link else gateway, pause_s))

    def add_volume_writes(self, owner, count: int, size: int, pause_s: float = 0) -> None:
        """A guest on the node `owner`. No block is written twice. A volume's writes are copies at first."""
        owner.run("volume", "create", VOLUME, "--size", VOLUME_SIZE)
        offsets = itertools.count(0, size)
        for _ in range(count):
            with self.net.inside(owner.name):
                device = Nbd(owner.nbd, timeout=PATIENCE).go(VOLUME)

            def write(_, device=device) -> None:
                offset = next(offsets)
                device.write(offset, content(str(offset), size))
                self.blocks[offset] = size

            self.add(1, Client("volume write", size, needs_of_writing(owner.name, "copies:3"), write, pause_s=pause_s))

    def add_file_writes(self, tree, machine: str, count: int, size: int, pause_s: float = 0) -> None:
        with self.net.inside(machine):
            place = tree.mount().path

        def write(name: str) -> None:
            with open(place / name, "wb") as file:
                file.write(content(name, size))
                file.flush()
                os.fsync(file.fileno())
            self.files[name] = size

        self.add(count, Client("file write", size, needs_of_writing(machine, self.redundancy), write, pause_s=pause_s))

    def add_file_reads(self, tree, host: str, count: int, seconds: float) -> None:
        """Stores more than the host's link carries in that time. No file is read twice, so no cache serves one."""
        names = [f"stored-{number}" for number in range(int(seconds * LINK_BYTES_PER_S / LARGE) + 2 * count)]
        for name in names:
            S3(tree.server.access, tree.name).send("PUT", name, content(name, LARGE))
        with self.net.inside(host):
            place = tree.mount().path

        def read(_) -> None:
            name = names.pop()
            assert (place / name).read_bytes() == content(name, LARGE), f"{name} has changed"

        self.add(count, Client("file read", LARGE, {Link(host, "in"): 1}, read))

    def run(self, seconds: float = 0, until=None) -> None:
        """All clients begin at once. They begin no request after `seconds`, or once `until()` has returned.

        The load lasts until the last request has ended, or with `until` only as long as that.
        """
        steppers = {name: Stepping(self.net, name, client) for name, client in self.clients.items()}
        self.began = time.monotonic()
        with SteadyLoad(steppers, lambda name: self.clients[name].pause_s) as load:
            until() if until else time.sleep(seconds)
            stopped = time.monotonic()
        self.requests = load.requests
        wait_for("all requests have ended", lambda: not any(thread.is_alive() for thread in load.threads), 2 * PATIENCE, 0.01)
        self.ended = stopped if until else max(one.ended for _, one in self.each_request())

    def each_request(self) -> list:
        return [(self.clients[name], one) for name, requests in self.requests.items() for one in requests]

    def times_s(self, kind: str, size: int) -> list:
        """Of such requests that have succeeded, ascending."""
        chosen = [one for client, one in self.each_request() if (client.kind, client.size) == (kind, size)]
        return sorted(one.ended - one.began for one in chosen if not one.error)

    def errors(self) -> list:
        return [f"{client.kind}, client {one.error}" for client, one in self.each_request() if one.error]

    def useful_bytes(self) -> collections.Counter:
        """On each link, of the requests that have succeeded while the load lasted."""
        sums = collections.Counter()
        for client, one in self.each_request():
            if not one.error and one.ended <= self.ended:
                sums.update({link: share * client.size for link, share in client.needs.items()})
        return sums

    def useful_share(self, limited: str) -> float:
        """Of the rate of the fullest link of these machines."""
        most = max((count for link, count in self.useful_bytes().items() if link.machine in limited), default=0)
        return most / (self.ended - self.began) / LINK_BYTES_PER_S

    def sent_for_a_needed_byte(self, machine: str, sent_bytes: float) -> float:
        return sent_bytes / max(self.useful_bytes()[Link(machine, "out")], 1)

    def unreadable(self, node, tree=None) -> list:
        """Reads all that was acknowledged at that node, and stops at the first thing that is missing or has changed."""
        stored = [(BUCKET, key, size) for key, size in self.objects.items()]
        stored += [(tree.name, name, size) for name, size in self.files.items()]
        try:
            for bucket, key, size in stored:
                what = f"{bucket}/{key}"
                assert S3(node.access, bucket).send("GET", key) == content(key, size), "it has changed"
            what = "the volume"
            with self.net.inside(node.name):
                self.check_volume(node)
        except Exception as error:  # noqa: BLE001 - every failure is a result
            return [f"{what}: {error!r}"]
        return []

    def check_volume(self, node) -> None:
        if not self.blocks:
            return
        with contextlib.closing(Nbd(node.nbd, timeout=PATIENCE)) as device:
            device.go(VOLUME)
            for offset, size in self.blocks.items():
                assert device.read(offset, size) == content(str(offset), size), f"{size // KIB} KiB at {offset} have changed"
