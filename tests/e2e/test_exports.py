"""Exports by NBD and NFS: whom they admit, what they reach, and that deleting one fences it."""

import contextlib
import itertools
import json
import signal
import socket
import subprocess
import threading

import pytest

import nfs
from harness import free_port, wait_for
from identities import new_account, statement, unique
from machines import CONFLICT, DRY_RUN, FAILED, NOT_FOUND, NOT_PERMITTED, USAGE, Machine, joined
from nbd import LIST, READ, WRITE, Nbd, NbdError
from nfs import FILE_SYNC, Op, status, u64
from tenants import Caller

EPERM, READ_ONLY_FLAG = 1, 2


def machine(folder, name: str, *flags: str) -> Machine:
    port = free_port()
    made = Machine(folder, name, extra=("--nfs-addr", f"127.0.0.1:{port}", "--exports-only", *flags))
    made.nfs_port = port
    return made


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder = tmp_path_factory.mktemp("server")
    with machine(folder, "a", "--audit-dir", str(folder / "audit")) as server:
        server.start()
        yield server


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("nodes")
    with joined([machine(folder, name) for name in "abcd"], "copies:3") as machines:
        machines[0].wait_whole()
        yield machines


def tenant_of(server) -> Caller:
    """It has a volume `db`, and a tree `tree` with the files `home/ann/note` and `home/bob/secret`."""
    tenant = Caller(server, new_account(server))
    tenant.bixi("volume", "create", "db", "--size", "1M")
    tenant.tree = tenant.new_tree()
    for key in ("home/ann/note", "home/bob/secret"):
        tenant.principal.s3.put_object(Bucket=tenant.tree, Key=key, Body=key.encode())
    return tenant


@pytest.fixture
def anna(server):
    return tenant_of(server)


def export(owner: Caller, *flags, source: str = "127.0.0.1") -> dict:
    return owner.bixi("export", "create", *flags, "--from", source)


def export_directory(owner: Caller, path: str, *flags, **more) -> dict:
    return export(owner, "--tree", f"{owner.tree}/{path}", "--any-port", "--squash", "none", *flags, **more)


def mounted(server, made: dict, **more) -> tuple:
    client = nfs.Client(server, uid=0, **more)
    return client, client.mount(f"/{made['name']}")


def refusal(server, name: str) -> str:
    with pytest.raises(NbdError) as refused:
        Nbd(server.nbd).go(name)
    return str(refused.value)


def is_hung_up(guest: Nbd) -> bool:
    with contextlib.suppress(ConnectionResetError):
        return guest.socket.recv(1) == b""
    return True


@contextlib.contextmanager
def stopped(node):
    node.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.signal(signal.SIGCONT)


def test_the_printed_line_opens_a_volume_and_the_name_is_neither_listed_nor_logged(server, anna):
    printed = anna.command("export", "create", "--volume", "db", "--from", "127.0.0.0/8").stdout
    line = next(line for line in printed.splitlines() if "nbdinfo" in line)
    assert "1048576" in subprocess.check_output(line, shell=True, text=True)
    (made,) = anna.bixi("export", "list")["exports"]
    name = anna.bixi("export", "show", made["id"], "--secret")["name"]
    guest = Nbd(server.nbd).go(name)
    guest.write(0, b"written")
    assert anna.read("db", 7) == b"written"
    wait_for("the host is listed", lambda: "127.0.0.1 at " in anna.command("export", "list").stdout)
    assert server.metrics()["bixi_export_connections"] >= 1
    anna.refused(FAILED, "export", "delete", name)
    anna.bixi("export", "delete", made["id"])
    assert is_hung_up(guest) and Nbd(server.nbd).done(LIST) == []
    audited = "".join(path.read_text() for path in server.folder.parent.glob("audit/*.jsonl"))
    assert made["id"] in audited and name.split("~")[1] not in audited + server.log.read_text() + json.dumps(made)


def test_every_client_that_is_not_admitted_gets_the_same_refusal(server, anna):
    right, elsewhere, deleted = (
        export(anna, "--volume", "db", source=source) for source in ("127.0.0.1", "10.0.0.0/8", "127.0.0.1")
    )
    anna.bixi("export", "delete", deleted["id"])
    names = [right["id"] + "~", right["id"] + "~" + "0" * 32, "~", elsewhere["name"], deleted["name"], right["name"] + "@one"]
    assert len({refusal(server, name) for name in [*names, export_directory(anna, "home")["name"]]}) == 1
    client = nfs.Client(server)
    names += [right["name"], export_directory(anna, "home", source="10.0.0.1")["name"], export(anna, "--tree", anna.tree)["name"]]
    assert {status(client.mount, f"/{name}") for name in names} == {"NOENT"}


def test_a_read_only_export_and_that_of_a_snapshot_take_no_write(server, anna):
    anna.write("db", b"old".ljust(512))
    anna.bixi("volume", "snapshot", "db@one")
    anna.write("db", b"new".ljust(512))
    for flags, content in ((("db", "--read-only"), b"new"), (("db@one",), b"old")):
        guest = Nbd(server.nbd).go(export(anna, "--volume", *flags)["name"])
        with pytest.raises(NbdError) as refused:
            guest.write(0, b"x")
        assert (refused.value.number, guest.flags & READ_ONLY_FLAG, guest.read(0, 3)) == (EPERM, READ_ONLY_FLAG, content)
    client, root = mounted(server, export_directory(anna, "home/ann", "--read-only"))
    note = client.lookup(root, "note")
    changes = [(client.write, note, 0, b"x"), (client.create, root, "new"), (client.call, Op.REMOVE, root, "note")]
    assert {status(*change) for change in changes} == {"ROFS"} and client.read(note) == b"home/ann/note"


def test_an_exported_volume_keeps_its_export_when_renamed_and_cannot_be_deleted_or_given_away(server, anna):
    anna.bixi("volume", "snapshot", "db@one")
    of_volume, of_snapshot = export(anna, "--volume", "db"), export(anna, "--volume", "db@one")
    for name in ("db", "db@one"):
        assert "bixi export delete" in anna.refused(CONFLICT, "volume", "delete", name, "--yes")
    assert server.command("volume", "rename", f"{anna.name}/db", "taken").returncode == CONFLICT
    anna.bixi("volume", "rename", "db", "renamed")
    anna.bixi("volume", "create", "db", "--size", "2M")
    assert [Nbd(server.nbd).go(made["name"]).size for made in (of_volume, of_snapshot)] == [1 << 20] * 2


def test_an_export_expires(server, anna):
    of_volume, of_tree = export(anna, "--volume", "db", "--expires", "3s"), export_directory(anna, "", "--expires", "3s")
    assert of_volume["expires_ms"] - of_volume["created_ms"] == 3000
    wait_for("they are gone", lambda: anna.bixi("export", "list")["exports"] == [], pause=0.3)
    assert refusal(server, of_volume["name"]) and status(mounted, server, of_tree) == "NOENT"


def test_a_client_stays_below_the_exported_directory(server, anna):
    anna.bixi("fs", "snapshots", anna.tree, "--take", "one")
    (client, root), (owner, top) = (
        mounted(server, export_directory(anna, "home/ann")),
        mounted(server, export_directory(anna, "")),
    )
    snap = client.lookup(root, ".snap")
    old = client.lookup(snap, "one")
    assert [client.lookup(directory, "..") for directory in (root, snap, old)] == [root, root, snap]
    for directory, parent in ((root, root), (old, snap)):
        assert [entry[4] for entry in client.entries(directory, Op.READDIRPLUS, 4096) if entry[1] == b".."] == [parent]
    moved = client.mkdir(root, "moved")
    file = client.create(moved, "file")
    home = owner.lookup(top, "home")
    assert status(client.call, Op.RENAME, root, "note", home, "note") == "XDEV"
    owner.call(Op.RENAME, owner.lookup(home, "ann"), "moved", owner.lookup(home, "bob"), "moved")
    calls = [
        (client.lookup, moved, ".."),
        (client.stat, moved),
        (client.create, moved, "new"),
        (client.call, Op.LINK, file, moved, "link"),
    ]
    assert {status(*call) for call in calls} == {"STALE"}
    client.write(file, 0, b"a handle is an open file")


def test_each_nfs_call_is_checked_for_address_and_port_and_users_are_squashed(server, anna):
    client, root = mounted(server, export_directory(anna, "home/ann"))
    assert status(nfs.Client(server, source="127.0.0.2").stat, root) == "STALE"
    assert status(client.stat, root[:-1] + bytes([root[-1] ^ 1])) == "BADHANDLE"
    for squash, owners in (("root", [65534, 1000]), ("all", [65534, 65534]), ("none", [0, 1000])):
        name = export(anna, "--tree", anna.tree, "--squash", squash)["name"]
        clients = [privileged(server, uid) for uid in (0, 1000)]
        top = clients[0].mount(f"/{name}")
        assert [client.stat(client.create(top, unique("file"))).uid for client in clients] == owners
        assert status(nfs.Client(server).stat, top) == "STALE"


def privileged(server, uid: int) -> nfs.Client:
    for port in range(700, 1024):
        with contextlib.suppress(OSError):
            return nfs.Client(server, uid, port=port)
    pytest.skip("needs root for a port below 1024")


@pytest.mark.long
def test_a_client_that_names_no_export_is_disconnected(server, anna):
    made = export_directory(anna, "", source="127.0.0.2")
    (admitted, root), stranger, silent = (
        mounted(server, made, source="127.0.0.2"),
        nfs.Client(server, source="127.0.0.2"),
        Nbd(server.nbd),
    )
    for connection in (stranger.socket, silent.socket):
        connection.settimeout(40)
        assert connection.recv(1, socket.MSG_WAITALL) == b""
    admitted.stat(root)


def test_an_export_follows_a_restore_and_the_trash(server, anna):
    made = export_directory(anna, "home/ann")
    anna.bixi("fs", "snapshots", anna.tree, "--take", "one")
    anna.principal.s3.put_object(Bucket=anna.tree, Key="home/ann/note", Body=b"newer")
    anna.bixi("fs", "restore", f"{anna.tree}/home", "--from", "one")
    client, root = mounted(server, made)
    note = client.lookup(root, "note")
    server.command("bucket", "delete", anna.tree, "--with-objects", "--yes", check=True)
    assert (status(client.stat, root), status(mounted, server, made)) == ("STALE", "NOENT")
    server.command("bucket", "restore", anna.tree, check=True)
    assert client.read(note) == b"home/ann/note"
    server.command("bucket", "delete", anna.tree, "--with-objects", "--yes", "--keep-days", "0", check=True)
    wait_for("it goes with its bucket", lambda: anna.bixi("export", "list")["exports"] == [], pause=0.3)


def test_policies_can_limit_exports_to_a_path_and_to_reading(anna):
    anna.new_user(statement("s3:*")).refused(NOT_PERMITTED, "export", "create", "--tree", anna.tree, "--from", "127.0.0.1")
    terms = {"StringLike": {"bixi:Path": ["home/ann", "home/ann/*"]}, "Bool": {"bixi:ReadOnly": "true"}}
    ann = anna.new_user(statement("bixi:*Export*", f"arn:aws:s3:::{anna.tree}", Condition=terms))
    own, other = export(ann, "--tree", f"{anna.tree}/home/ann/", "--read-only"), export_directory(anna, "home/bob")
    for path, flags, exit_code in (
        ("ann", (), NOT_PERMITTED),
        ("bob", ("--read-only",), NOT_PERMITTED),
        ("ann/../bob", ("--read-only",), FAILED),
    ):
        ann.refused(exit_code, "export", "create", "--tree", f"{anna.tree}/home/{path}", "--from", "127.0.0.1", *flags)
    assert [one["id"] for one in ann.bixi("export", "list")["exports"]] == [own["id"]]
    ann.refused(NOT_PERMITTED, "export", "show", other["id"], "--secret")


def test_an_export_outlives_its_user_unless_that_is_asked_for(server, anna):
    for fate, count in (("delete", 0), ("keep", 1)):
        user = anna.new_user(statement("bixi:CreateExport"))
        export(user, "--volume", "db")
        assert "--exports keep" in anna.refused(USAGE, "user", "delete", user.name)
        anna.bixi("user", "delete", user.name, "--exports", fate)
        assert len(anna.bixi("export", "list")["exports"]) == count


def test_bad_input_makes_no_export(anna):
    for exit_code, line in (
        (USAGE, "--volume db"),
        (USAGE, "--volume db --from 10.0.0.0/33"),
        (USAGE, "--volume db --from 10.0.0.1 --squash all"),
        (FAILED, "--volume db --from 10.0.0.1 --expires 0s"),
        (NOT_FOUND, "--volume none --from 10.0.0.1"),
        (NOT_FOUND, "--volume db@none --from 10.0.0.1"),
        (NOT_FOUND, f"--tree {anna.tree}/none --from 10.0.0.1"),
        (CONFLICT, f"--tree {anna.tree}/home/ann/note --from 10.0.0.1"),
        (DRY_RUN, "--volume db --from 10.0.0.1 --dry-run"),
    ):
        anna.refused(exit_code, "export", "create", *line.split())
    assert anna.bixi("export", "list")["exports"] == []


def test_a_writer_at_full_speed_changes_nothing_after_the_deletion_has_returned(nodes):
    a, b, *_ = nodes
    anna = tenant_of(a)
    other, made = Nbd(a.nbd).go(export(anna, "--volume", "db")["name"]), export(anna, "--volume", "db")

    def write(guest: Nbd, offset: int):
        with contextlib.suppress(OSError, EOFError):
            for number in itertools.count(1):
                guest.write(offset, number.to_bytes(8, "big"))

    writers = [threading.Thread(target=write, args=(Nbd(node.nbd).go(made["name"]), at)) for node, at in ((a, 0), (b, 8))]
    for writer in writers:
        writer.start()
    wait_for("both write", lambda: bytes(8) not in (other.read(0, 8), other.read(8, 8)))
    anna.bixi("export", "delete", made["id"])
    then = other.read(0, 16)
    for writer in writers:
        writer.join()
    assert other.read(0, 16) == then


@pytest.mark.long
@pytest.mark.parametrize("stopped_node", ["owner", "forwarder"])
def test_a_write_that_waits_in_a_stopped_gateway_does_not_land(nodes, stopped_node):
    a, *_, d = nodes
    anna = tenant_of(a)
    of_volume, of_tree = export(anna, "--volume", "db"), export_directory(anna, "home/ann")
    if stopped_node == "forwarder":
        other = Nbd(a.nbd).go(export(anna, "--volume", "db")["name"])
        other.ask(READ, 0, 512)
    guest, (client, root) = Nbd(d.nbd).go(of_volume["name"]), mounted(d, of_tree)
    guest.write(0, b"early")
    note = client.lookup(root, "note")
    with stopped(d):
        guest.send(WRITE, 0, 5, b"late!")
        client.send(client.record(Op.WRITE, note, u64(0), 5, FILE_SYNC, b"late!"))
        for made in (of_volume, of_tree):
            anna.bixi("export", "delete", made["id"])
    with pytest.raises((NbdError, EOFError, ConnectionError)):
        list(guest.chunks())
    client.receive()
    assert anna.read("db", 5) == b"early"
    assert anna.principal.s3.get_object(Bucket=anna.tree, Key="home/ann/note")["Body"].read() == b"home/ann/note"
    assert status(nfs.Client(a).stat, note) == "STALE"
    a.wait_whole()
