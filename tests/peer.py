"""A member of a `bixi dev` cluster that is played byte by byte: certificates and secret are right, what it says need not
be. The frames are those of docs/internals/formats.md, the fields those of lib/proto/tests/fields.txt.
"""

import hashlib
import hmac
import json
import os
import pathlib
import socket
import ssl
import struct
import zlib

HEADER = 80
REQUEST, ANSWER, HELLO = 1, 2, 3
# Of requests, the numbers in that list.
APPEND, FENCE, SEAL, READ, DELETE, LIST_SHARDS, RAFT = 1, 2, 3, 4, 5, 6, 30
FAILED = 1
CRC64 = 0x9A6C9329AC4BC9B5


def crc64(data: bytes) -> int:
    """CRC-64/NVME."""
    crc = (1 << 64) - 1
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (CRC64 if crc & 1 else 0)
    return crc ^ (1 << 64) - 1


def varint(value: int) -> bytes:
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    return bytes([*out, value])


def message(fields: dict) -> bytes:
    """A protobuf message: numbers, or bytes of a nested one, by tag."""
    out = b""
    for tag, value in fields.items():
        if isinstance(value, bytes):
            out += varint(tag << 3 | 2) + varint(len(value)) + value
        else:
            out += varint(tag << 3) + varint(value)
    return out


def fields(data: bytes) -> dict:
    """The last value of each tag of a message; of a repeated one all."""
    found, at = {}, 0

    def number() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte = data[at]
            at += 1
            value |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return value

    while at < len(data):
        key = number()
        if key & 7 == 2:
            length = number()
            value, at = data[at : at + length], at + length
        else:
            value = number()
        found.setdefault(key >> 3, []).append(value)
    return found


class Identity:
    """Of a process: cluster, store and the cluster's secret."""

    def __init__(self, directory: pathlib.Path):
        data = (directory / "identity").read_bytes()
        self.cluster, self.store = struct.unpack_from("<QQ", data, 8)
        self.secret = data[64:96]


def frame(identity: Identity, kind: int, body: bytes, payload: bytes = b"", store: int = 0, cluster: int | None = None) -> bytes:
    head = bytearray(HEADER)
    head[0:8] = b"BXF1" + bytes([1, 1, kind, 0])
    struct.pack_into("<QQQQ", head, 8, identity.cluster if cluster is None else cluster, store, 7, 0xBAD)
    struct.pack_into("<III", head, 40, 5000, len(body), len(payload))
    struct.pack_into("<Q", head, 56, crc64(payload) if payload else 0)
    of_message = zlib.crc32(body)
    struct.pack_into("<I", head, 52, zlib.crc32(bytes(head)) ^ (of_message << 1 & 0xFFFFFFFF | of_message >> 31))
    return bytes(head) + body + payload


class Peer:
    """A connection that has proved itself, by the certificates in `certs`, to the process whose directory is `home`."""

    def __init__(self, certs: pathlib.Path, home: pathlib.Path, listen: str, folder: pathlib.Path):
        self.identity = Identity(home)
        held = json.loads((certs / "tls.json").read_text())
        chain = folder / "peer.pem"
        chain.write_text(held["certificate"] + held["key"])
        context = ssl.create_default_context(cadata=held["authorities"])
        context.load_cert_chain(chain)
        host, port = listen.rsplit(":", 1)
        raw = socket.create_connection((host, int(port)), timeout=20)
        self.stream = context.wrap_socket(raw, server_hostname=f"{self.identity.cluster:016x}.bixi.internal")
        ours = os.urandom(32)
        self.send(frame(self.identity, HELLO, ours))
        _, answer = self.receive()
        theirs = answer[:32]
        lengths = struct.pack("<Q", 32)
        parts = b"bixi handshake proof v1\0initiator\0" + lengths + ours + lengths + theirs
        self.send(frame(self.identity, HELLO, hmac.digest(self.identity.secret, parts, hashlib.sha256)))

    def send(self, data: bytes) -> None:
        self.stream.sendall(data)

    def exactly(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            more = self.stream.recv(count - len(data))
            if not more:
                raise EOFError
            data += more
        return data

    def receive(self) -> tuple:
        """Kind and message of the next frame."""
        head = self.exactly(HEADER)
        length, payload = struct.unpack_from("<II", head, 44)
        body = self.exactly(length)
        self.exactly(payload)
        return head[6], body

    def ask(self, tag: int, body: bytes, payload: bytes = b"", store: int | None = None) -> tuple:
        """Sends a request. The tag of the answer, and its fields."""
        store = self.identity.store if store is None else store
        self.send(frame(self.identity, REQUEST, message({tag: body}), payload, store))
        return self.answer()

    def answer(self) -> tuple:
        kind, body = self.receive()
        assert kind == ANSWER, kind
        ((tag, (value, *_)),) = fields(body).items()
        return tag, fields(value)

    def is_ended(self) -> bool:
        """Whether the other end closes the connection without an answer."""
        try:
            self.receive()
        except (EOFError, ssl.SSLError, ConnectionError):
            return True
        return False

    def close(self) -> None:
        self.stream.close()
