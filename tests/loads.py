"""One tenant's requests on each protocol, prepared as bytes so that the client is much cheaper than the server."""

import collections
import contextlib
import multiprocessing
import re
import selectors
import socket
import struct
import time

import nfs
import nvme
from harness import PATIENCE, free_port, noise
from identities import new_account, unique
from machines import MIB
from nbd import READ, Nbd, NbdError
from tenants import Caller

PROTOCOLS = ("s3", "nbd", "nvme", "nfs")
SMALL = 4096


class Gateway(nvme.NvmeMachine):
    """A node that serves all protocols."""

    def __init__(self, folder, name: str = "a", *flags: str, **more):
        self.nfs_port = free_port()
        super().__init__(folder, name, "--nfs-addr", f"127.0.0.1:{self.nfs_port}", *flags, **more)


class Line:
    """A connection that repeats one read. `judge` gets the beginning of a reply, and returns its length and whether it is a success."""

    def __init__(self, stream: socket.socket, request: bytes, judge, client=None):
        self.stream, self.request, self.judge, self.client = stream, request, judge, client
        self.missing, self.is_success = 0, False

    def has_reply(self) -> bool:
        if not (part := self.stream.recv(MIB)):
            raise ConnectionResetError("the server has closed the connection")
        if not self.missing:
            self.missing, self.is_success = self.judge(part)
        self.missing -= len(part)
        return not self.missing

    def works(self) -> bool:
        with contextlib.suppress(ConnectionError):
            self.stream.sendall(self.request)
            while not self.has_reply():
                pass
            return self.is_success
        return False

    def stall(self, count: int) -> None:
        """Sends requests, and never reads their replies."""
        with contextlib.suppress(ConnectionError):
            self.stream.sendall(self.request * count)

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self.stream.shutdown(socket.SHUT_RDWR)
        if isinstance(self.client, nvme.Controller):
            self.client.close()


def judge_http(head: bytes) -> tuple:
    return head.index(b"\r\n\r\n") + 4 + int(re.search(rb"(?i)content-length: (\d+)", head)[1]), head[9:10] == b"2"


class Tenant(Caller):
    """A new account with an object, a file and a volume that hold one MiB each."""

    def __init__(self, server: Gateway):
        super().__init__(server, new_account(server))
        self.bucket, self.tree, content = unique("bucket"), self.new_tree(), noise(self.name, MIB)
        self.principal.s3.create_bucket(Bucket=self.bucket)
        for bucket in (self.bucket, self.tree):
            self.principal.s3.put_object(Bucket=bucket, Key="data", Body=content)
        self.bixi("volume", "create", "disk", "--size", "1M")
        self.write("disk", content)
        self.block = self.bixi("export", "create", "--volume", "disk", "--from", "127.0.0.1")
        self.files = self.bixi("export", "create", "--tree", self.tree, "--from", "127.0.0.1", "--any-port", "--squash", "none")

    def line(self, protocol: str, length: int = SMALL, at: Gateway | None = None) -> Line:
        return getattr(self, f"{protocol}_line")(at or self.server, length)

    def lines(self, protocol: str, count: int, length: int = SMALL) -> list:
        """As many of them as the server takes."""
        opened = []
        with contextlib.suppress(OSError, EOFError, NbdError, nvme.NvmeError):
            while len(opened) < count:
                opened.append(self.line(protocol, length))
        return opened

    def s3_line(self, server: Gateway, length: int) -> Line:
        target = self.principal.at(server).raw.presigned("GET", f"/{self.bucket}/data", 3600)
        request = f"GET {target} HTTP/1.1\r\nhost: {server.s3}\r\nrange: bytes=0-{length - 1}\r\n\r\n"
        return Line(socket.create_connection(server.s3.split(":"), PATIENCE), request.encode(), judge_http)

    def nbd_line(self, server: Gateway, length: int) -> Line:
        request = struct.pack(">IHHQQI", 0x25609513, 0, READ, 1, 0, length)
        stream = Nbd(server.nbd).go(self.block["name"]).socket
        return Line(stream, request, lambda head: (16, False) if any(head[4:8]) else (16 + length, True))

    def nvme_line(self, server: Gateway, length: int) -> Line:
        path = nvme.Controller(server.nvme, self.block["nvme"]["nqn"], host=unique(nvme.HOST))
        request = path.io.capsule(nvme.READ, 1, nvme.blocks(0, length), length=length)
        return Line(path.io.socket, request, lambda head: (24, False) if head[0] == nvme.RESPONSE else (48 + length, True), path)

    def nfs_line(self, server: Gateway, length: int) -> Line:
        client = nfs.Client(server, uid=0)
        record = client.record(nfs.Op.READ, client.lookup(client.mount(f"/{self.files['name']}"), "data"), nfs.u64(0), length)
        request = nfs.xdr(nfs.LAST_FRAGMENT | len(record)) + record
        return Line(client.socket, request, lambda head: (4 + int.from_bytes(head[1:4]), not any(head[12:32])))


def drive(lines: list, seconds: float, warm_up: float = 0) -> collections.Counter:
    """Keeps one request under way on each line. Counts the successes after the warm-up as `ok`, and all others as `failed`."""
    counts, begin = collections.Counter(), time.monotonic() + warm_up
    with selectors.DefaultSelector() as selector:
        for line in lines:
            selector.register(line.stream, selectors.EVENT_READ, line)
            line.stream.sendall(line.request)
        while selector.get_map():
            ready = selector.select(PATIENCE)
            assert ready, "no reply comes"
            for line in (key.data for key, _ in ready if key.data.has_reply()):
                elapsed = time.monotonic() - begin
                counts["ok"] += line.is_success and 0 <= elapsed < seconds
                counts["failed"] += not line.is_success
                line.stream.sendall(line.request) if elapsed < seconds else selector.unregister(line.stream)
    return counts


def drive_beside(own: list, other: list, seconds: float, warm_up: float) -> tuple:
    """The other lines get a process of their own, so that the two do not wait for each other in the client."""
    receiver, sender = multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(target=lambda: sender.send(drive(other, seconds, warm_up)))
    process.start()
    sender.close()
    try:
        return drive(own, seconds, warm_up), receiver.recv()
    finally:
        process.kill()
        process.join()
