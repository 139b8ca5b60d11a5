"""A small NFSv3 client, written from RFC 1813 and RFC 5531. It caches nothing and checks that replies are complete."""

import collections
import enum
import io
import itertools
import socket
import ssl
import struct

from harness import Server, free_port

NFS, MOUNT = 100003, 100005
Op = enum.IntEnum(
    "Op",
    "NULL GETATTR SETATTR LOOKUP ACCESS READLINK READ WRITE CREATE MKDIR SYMLINK MKNOD REMOVE RMDIR RENAME LINK "
    "READDIR READDIRPLUS FSSTAT FSINFO PATHCONF COMMIT",
    start=0,
)
STATUSES = {
    1: "PERM",
    2: "NOENT",
    5: "IO",
    13: "ACCES",
    17: "EXIST",
    18: "XDEV",
    20: "NOTDIR",
    21: "ISDIR",
    22: "INVAL",
    27: "FBIG",
    28: "NOSPC",
    30: "ROFS",
    63: "NAMETOOLONG",
    66: "NOTEMPTY",
    69: "DQUOT",
    70: "STALE",
    10001: "BADHANDLE",
    10002: "NOT_SYNC",
    10005: "TOOSMALL",
    10007: "BADTYPE",
}
UNSTABLE, FILE_SYNC = 0, 2
UNCHECKED, GUARDED, EXCLUSIVE = 0, 1, 2
LAST_FRAGMENT = 1 << 31
# The reply that accepts a probe for TLS (RFC 9289), as `Client.receive` returns it.
STARTTLS = struct.pack(">3I8sI", 0, 0, 8, b"STARTTLS", 0)
# The fields of each procedure's results after success and after failure; the letters are those of `Reader.take`.
RESULTS = {
    Op.GETATTR: ("a", ""),
    Op.SETATTR: ("BA", "BA"),
    Op.LOOKUP: ("oAA", "A"),
    Op.ACCESS: ("Ai", "A"),
    Op.READLINK: ("Ao", "A"),
    Op.READ: ("Aiio", "A"),
    Op.WRITE: ("BAiiq", "BA"),
    Op.CREATE: ("OABA", "BA"),
    Op.MKDIR: ("OABA", "BA"),
    Op.SYMLINK: ("OABA", "BA"),
    Op.MKNOD: ("OABA", "BA"),
    Op.REMOVE: ("BA", "BA"),
    Op.RMDIR: ("BA", "BA"),
    Op.RENAME: ("BABA", "BABA"),
    Op.LINK: ("ABA", "ABA"),
    Op.READDIR: (["A", "q", "*qoq", "i"], "A"),
    Op.READDIRPLUS: (["A", "q", "*qoqAO", "i"], "A"),
    Op.FSSTAT: ("Aqqqqqqi", "A"),
    Op.FSINFO: ("Aiiiiiiiqqi", "A"),
    Op.PATHCONF: ("Aiiiiii", "A"),
    Op.COMMIT: ("BAq", "BA"),
}
Attributes = collections.namedtuple("Attributes", "kind mode links uid gid size used major minor fsid inode atime mtime ctime")
xids = itertools.count(1)


class NfsServer(Server):
    def __init__(self, folder, *extra, dirs=3):
        self.nfs_port = free_port()
        super().__init__(folder, dirs=dirs, extra=("--nfs-addr", f"127.0.0.1:{self.nfs_port}", *extra))

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()


class NfsError(Exception):
    """Its text is the status."""


def status(function, *arguments, **more) -> str:
    try:
        function(*arguments, **more)
    except NfsError as error:
        return str(error)
    return "OK"


def xdr(*values) -> bytes:
    """A number is 32 bits, bytes and text are opaque, and a tuple is its members."""
    encoded = b""
    for value in values:
        value = value.encode() if isinstance(value, str) else value
        if isinstance(value, bytes):
            encoded += xdr(len(value)) + value + bytes(-len(value) % 4)
        else:
            encoded += xdr(*value) if isinstance(value, tuple) else struct.pack(">I", value)
    return encoded


def u64(number: int) -> tuple:
    return divmod(number, 1 << 32)


def sattr(mode=None, uid=None, gid=None, size=None, mtime=None) -> tuple:
    fields = [mode, uid, gid, None if size is None else u64(size)]
    return (*(0 if field is None else (1, field) for field in fields), 0, 0 if mtime is None else (2, mtime))


class Reader(io.BytesIO):
    def take(self, field: str):
        """i, q: 32 and 64 bits; o: opaque; a, b: attributes after and before; a capital is optional; *: a list."""
        if field[0] == "*":
            return [[self.take(part) for part in field[1:]] for _ in iter(lambda: self.take("i"), 0)]
        if field.isupper():
            return self.take(field.lower()) if self.take("i") else None
        if field == "o":
            length = self.take("i")
            return self.read(length + -length % 4)[:length]
        layout = struct.Struct({"i": ">I", "q": ">Q", "a": ">5I2Q2I5Q", "b": ">3Q"}[field])
        values = layout.unpack(self.read(layout.size))
        return Attributes(*values) if field == "a" else values[0]

    def rest(self, fields) -> list:
        values = [self.take(field) for field in fields]
        assert self.read() == b""
        return values


def tls_probe() -> bytes:
    return xdr(next(xids), 0, 2, NFS, 4, 0, 7, b"", 0, b"")


class Client:
    """One connection of one user. With `tls` it begins by changing to TLS."""

    def __init__(
        self,
        server: NfsServer,
        uid: int = 1000,
        groups: tuple = (),
        source: str = "127.0.0.1",
        host="127.0.0.1",
        port=0,
        tls: ssl.SSLContext | None = None,
    ):
        self.socket = socket.create_connection((host, server.nfs_port), 60, (source, port))
        self.stream = self.socket.makefile("rb")
        self.credentials = (1, xdr(0, "test", uid, uid, len(groups), groups))
        if tls:
            assert self.exchange(tls_probe()) == STARTTLS
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
            self.stream.close()
            self.stream = self.socket.makefile("rb")

    def record(self, procedure: int, *arguments, program: int = NFS, version: int = 3) -> bytes:
        return xdr(next(xids), 0, 2, program, version, procedure, self.credentials, 0, b"", arguments)

    def send(self, record: bytes) -> None:
        self.socket.sendall(xdr(LAST_FRAGMENT | len(record)) + record)

    def receive(self) -> bytes:
        """The next reply after its transaction id and type; empty if the server has closed the connection."""
        try:
            return self.stream.read(int.from_bytes(self.stream.read(4), "big") & ~LAST_FRAGMENT)[8:]
        except ConnectionResetError:
            return b""

    def exchange(self, record: bytes) -> bytes:
        self.send(record)
        return self.receive()

    def rpc(self, procedure: int, *arguments, program: int = NFS) -> Reader:
        reply = Reader(self.exchange(self.record(procedure, *arguments, program=program)))
        assert reply.read(16) == bytes(16), reply.getvalue()
        return reply

    def call(self, procedure: Op, *arguments) -> list:
        reply = self.rpc(procedure, *arguments)
        code = reply.take("i")
        results = reply.rest(RESULTS[procedure][code != 0])
        if code:
            raise NfsError(STATUSES[code])
        return results

    def mount(self, path: str) -> bytes:
        reply = self.rpc(1, path, program=MOUNT)
        if code := reply.take("i"):
            raise NfsError(STATUSES[code])
        return reply.rest("oii")[0]

    def stat(self, file) -> Attributes:
        return self.call(Op.GETATTR, file)[0]

    def set(self, file, **attributes) -> Attributes:
        return self.call(Op.SETATTR, file, sattr(**attributes), 0)[1]

    def lookup(self, directory, name) -> bytes:
        return self.call(Op.LOOKUP, directory, name)[0]

    def create(self, directory, name, how=GUARDED, mode=0o644, **attributes) -> bytes:
        return self.call(Op.CREATE, directory, name, how, sattr(mode, **attributes))[0]

    def mkdir(self, directory, name, mode=0o755) -> bytes:
        return self.call(Op.MKDIR, directory, name, sattr(mode))[0]

    def read(self, file, offset=0, length=1 << 20) -> bytes:
        return self.call(Op.READ, file, u64(offset), length)[-1]

    def write(self, file, offset, data, stable=FILE_SYNC) -> int:
        """Returns the verifier."""
        *_, count, committed, verifier = self.call(Op.WRITE, file, u64(offset), len(data), stable, data)
        assert count == len(data) and committed >= stable
        return verifier

    def commit(self, file) -> int:
        return self.call(Op.COMMIT, file, u64(0), 0)[-1]

    def entries(self, directory, procedure=Op.READDIR, page_len=600, cookie=0):
        """Yields inode, name and cookie, with READDIRPLUS also attributes and handle."""
        limits, is_last = (page_len,) * (1 if procedure == Op.READDIR else 2), False
        while not is_last:
            *_, page, is_last = self.call(procedure, directory, u64(cookie), u64(0), limits)
            for entry in page:
                cookie = entry[2]
                yield entry
