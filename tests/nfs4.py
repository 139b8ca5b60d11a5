"""A small client of NFS 4.1 and 4.2, written from RFC 8881, 7862 and 8276. It caches nothing and checks that replies are complete."""

import contextlib
import copy
import itertools
import socket
import struct
import threading
import typing

from harness import free_port
from machines import Machine
from nfs import STATUSES, Client, NfsError, Reader, u64, xdr

# Each operation's number, and the fields of its results: those of `Reader.take`, s for 16 bytes, m for a list of words, n for one of names.
OPERATIONS = {
    "ACCESS": (3, "ii"), "CLOSE": (4, "s"), "COMMIT": (5, "q"), "CREATE": (6, "iqqm"), "GETATTR": (9, "mo"), "GETFH": (10, "o"),
    "LINK": (11, "iqq"), "LOCK": (12, "s"), "LOCKT": (13, ""), "LOCKU": (14, "s"), "LOOKUP": (15, ""), "LOOKUPP": (16, ""),
    "OPEN": (18, "siqqimi"), "PUTFH": (22, ""), "PUTROOTFH": (24, ""), "READ": (25, "io"), "READDIR": (26, ["q", "*qomo", "i"]),
    "REMOVE": (28, "iqq"), "RENAME": (29, "iqqiqq"), "SAVEFH": (32, ""), "SETATTR": (34, "m"), "VERIFY": (37, ""), "WRITE": (38, "iiq"),
    "EXCHANGE_ID": (42, "qiiiqooi"), "CREATE_SESSION": (43, "s" + "i" * 16), "DESTROY_SESSION": (44, ""), "SEQUENCE": (53, "siiiii"),
    "FREE_STATEID": (45, ""), "TEST_STATEID": (55, "m"), "DESTROY_CLIENTID": (57, ""), "COPY": (60, ""), "DEALLOCATE": (62, ""), "SEEK": (69, "iq"),
    "GETXATTR": (72, "o"), "SETXATTR": (73, "iqq"), "LISTXATTRS": (74, "qni"), "REMOVEXATTR": (75, "iqq"), "ILLEGAL": (10044, ""),
    "OPEN_DOWNGRADE": (21, "s"), "RESTOREFH": (31, ""), "SECINFO_NO_NAME": (52, "m"), "RECLAIM_COMPLETE": (58, ""), "ALLOCATE": (59, ""),
    "READLINK": (27, "o"), "BIND_CONN_TO_SESSION": (41, "sii"),
}
NAMES = STATUSES | {
    6: "NXIO", 10003: "BAD_COOKIE", 10004: "NOTSUPP", 10008: "DELAY", 10010: "DENIED", 10011: "EXPIRED", 10020: "NOFILEHANDLE",
    10021: "MINOR_VERS_MISMATCH", 10022: "STALE_CLIENTID", 10025: "BAD_STATEID", 10027: "NOT_SAME", 10032: "ATTRNOTSUPP", 10033: "NO_GRACE",
    10036: "BADXDR", 10038: "OPENMODE", 10039: "BADOWNER", 10041: "BADNAME", 10044: "OP_ILLEGAL", 10052: "BADSESSION", 10053: "BADSLOT",
    10063: "SEQ_MISORDERED", 10066: "REP_TOO_BIG", 10071: "OP_NOT_IN_SESSION", 10074: "CLIENTID_BUSY", 10076: "SEQ_FALSE_RETRY",
    10037: "LOCKS_HELD", 10068: "RETRY_UNCACHED_REP", 10095: "NOXATTR", 10096: "XATTR2BIG", 10012: "LOCKED", 10013: "GRACE",
    10015: "SHARE_DENIED", 10017: "CLID_INUSE", 10024: "OLD_STATEID", 10054: "COMPLETE_ALREADY", 10055: "CONN_NOT_BOUND_TO_SESSION",
    10065: "REQ_TOO_BIG", 10067: "REP_TOO_BIG_TO_CACHE", 10070: "TOO_MANY_OPS", 10081: "NOT_ONLY_OP",
    10029: "SYMLINK", 10083: "WRONG_TYPE",
}
SIZE, MODE, OWNER = 4, 33, 36
SHARED, EXCLUSIVE, EXCLUSIVE_WAITING = 1, 2, 4
ANONYMOUS, WHOLE_FILE = (0, 0, 0, 0), (u64(0), u64(2**64 - 1))
CURRENT = (1, 0, 0, 0)
IS_UPDATE, IS_CONFIRMED = 0x4000_0000, 0x8000_0000
# A client does not ask the server to keep these replies, which may be long.
READING = {"READ", "READDIR", "GETXATTR", "LISTXATTRS"}
owners = itertools.count()


class Channel(typing.NamedTuple):
    """The limits that a client asks for."""

    padding: int = 0
    request_len: int = 2 << 20
    reply_len: int = 2 << 20
    kept_reply_len: int = 8192
    operations: int = 64
    slots: int = 64
    rdma: int = 0


class NfsMachine(Machine):
    def __init__(self, folder, name: str = "a", *flags: str):
        self.nfs_port = free_port()
        super().__init__(folder, name, extra=("--nfs-addr", f"127.0.0.1:{self.nfs_port}", *flags))


class MovingAddress:
    """A port that leads to one node at a time. When it moves, its clients are reset and the former node is told nothing.
    While `captured` is a list, it gets the bytes of each direction of each new connection."""

    def __init__(self):
        self.captured = None
        self.listener = socket.create_server(("127.0.0.1", free_port()))
        self.nfs_port, self.node, self.clients, self.servers = self.listener.getsockname()[1], None, [], []
        threading.Thread(target=self.accept, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close([self.listener, *self.clients, *self.servers])

    def move_to(self, node) -> None:
        self.node, clients, self.clients = node, self.clients, []
        self.close(clients)

    @staticmethod
    def close(sockets) -> None:
        for one in sockets:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                self.clients.append(client)
                with contextlib.suppress(ConnectionError):
                    self.servers.append(server := socket.create_connection(("127.0.0.1", self.node.nfs_port)))
                    for ends in (client, server), (server, client):
                        threading.Thread(target=self.copy, args=(*ends, client), daemon=True).start()

    def copy(self, source, target, client) -> None:
        seen = None if self.captured is None else bytearray()
        if seen is not None:
            self.captured.append(seen)
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 20):
                if seen is not None:
                    seen += data
                target.sendall(data)
        if client in self.clients:
            self.close([source, target])


class Results(Reader):
    def take(self, field: str):
        if field in "mn":
            return [self.take("i" if field == "m" else "o") for _ in range(self.take("i"))]
        return struct.unpack(">4I", self.read(16)) if field == "s" else super().take(field)


def bitmap(*attributes: int) -> tuple:
    return (3, *(sum(1 << one % 32 for one in attributes if one // 32 == word) for word in range(3)))


def attributes(values: dict) -> tuple:
    return bitmap(*values), xdr(*(values[one] for one in sorted(values)))


class Session:
    """A machine with one call at a time. An operation is a tuple of its name and its arguments."""

    def __init__(self, server, owner: str = "", verifier: int = 1, channel: Channel | None = None, has_reclaimed=True, **connection):
        self.owner, self.connection = owner or f"machine {next(owners)}", {"uid": 0} | connection
        self.connect(server)
        self.channel = channel or Channel()
        introduced = self.bare(("EXCHANGE_ID", u64(verifier), self.owner, 0, 0, 0))
        self.id, self.session_number, flags, _, self.minor_id, *self.server_name, _ = introduced
        self.begin()
        if has_reclaimed and not flags & IS_CONFIRMED:
            self(("RECLAIM_COMPLETE", 0))

    def connect(self, server) -> None:
        self.rpc = Client(server, **self.connection)

    def begin(self) -> None:
        self.session = self.bare(("CREATE_SESSION", u64(self.id), self.session_number, 0, self.channel, Channel(), 0, 0))[0]
        self.session_number, self.number = self.session_number + 1, 0

    def beside(self) -> "Session":
        """Another session of the same client."""
        other = copy.copy(self)
        other.begin()
        self.session_number = other.session_number
        return other

    def move_to(self, server) -> None:
        self.connect(server)
        self.begin()

    def record(self, *operations, minor_version: int = 2) -> bytes:
        encoded = ((OPERATIONS[name][0], *arguments) for name, *arguments in operations)
        return self.rpc.record(1, b"tag", minor_version, len(operations), *encoded, version=4)

    def sequence(self, is_kept: bool = True) -> tuple:
        self.number += 1
        return "SEQUENCE", self.session, self.number, 0, 0, int(is_kept)

    def bare(self, *operations, **more) -> list:
        return parse(self.rpc.exchange(self.record(*operations, **more)))[-1]

    def __call__(self, *operations, is_kept: bool = True, **more) -> list:
        """The results of the last operation."""
        return self.bare(self.sequence(is_kept and not READING & {one[0] for one in operations}), *operations, **more)

    def on(self, handle: bytes, *operation) -> list:
        return self(("PUTFH", handle), operation)

    def mount(self, path: str) -> bytes:
        return self(("PUTROOTFH",), *(("LOOKUP", name) for name in path.split("/")), ("GETFH",))[0]

    def open(self, directory: bytes, name, access: int = 3, mode: int = 0o666, denied: int = 0) -> "File":
        stateid = self.on(directory, "OPEN", 0, access, denied, u64(0), "user", 1, 0, attributes({MODE: mode}), 0, name)[0]
        return File(self, self(("PUTFH", directory), ("LOOKUP", name), ("GETFH",))[0], stateid)

    def names(self, directory: bytes, page_len: int = 400) -> list:
        names, cookie, is_at_end = [], 0, False
        while not is_at_end:
            _, entries, is_at_end = self.on(directory, "READDIR", u64(cookie), u64(0), 0, page_len, bitmap(SIZE))
            names += [entry[1].decode() for entry in entries]
            cookie = entries[-1][0] if entries else cookie
        return sorted(names)


class File:
    """A handle with the stateid of an open or of a lock."""

    def __init__(self, session: Session, handle: bytes, stateid: tuple):
        self.session, self.handle, self.stateid = session, handle, stateid

    def __call__(self, *operation) -> list:
        return self.session.on(self.handle, *operation)

    def read(self, offset: int = 0) -> bytes:
        return self("READ", self.stateid, u64(offset), 1 << 20)[1]

    def write(self, data: bytes, offset: int = 0) -> None:
        assert self("WRITE", self.stateid, u64(offset), 0, data)[:2] == [len(data), 2]

    def close(self) -> None:
        self("CLOSE", 0, self.stateid)

    def lock(self, kind: int = EXCLUSIVE, extent: tuple = WHOLE_FILE, owner: str = "process") -> "File":
        return File(self.session, self.handle, self("LOCK", kind, 0, extent, 1, 0, self.stateid, 0, u64(0), owner)[0])

    def unlock(self) -> None:
        self("LOCKU", EXCLUSIVE, 0, self.stateid, WHOLE_FILE)


def parse(reply: bytes) -> list:
    reader, results, layouts = Results(reply), [], dict(OPERATIONS.values())
    assert reader.read(16) == bytes(16), reply
    code = reader.take("i")
    assert reader.take("o") == b"tag"
    for _ in range(reader.take("i")):
        number, own = reader.take("i"), reader.take("i")
        fields = "qqiqo" if NAMES.get(own) == "DENIED" else "" if own and number != OPERATIONS["SETATTR"][0] else layouts[number]
        results.append([reader.take(field) for field in fields])
    assert reader.read() == b""
    if code:
        raise NfsError(NAMES.get(code, code))
    return results
