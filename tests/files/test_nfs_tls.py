"""NFS inside TLS (RFC 9289), by our own clients: the change to TLS, and what a plain connection cannot reach."""

import functools
import signal
import ssl
import time

import pytest

from csi import MANY_WRITERS, Controller, capability
from harness import Server, free_port, wait_for
from identities import new_account
from machines import issue_certificate, joined
from mounts import Tree, tree_of_old_store
from nfs import GUARDED, LAST_FRAGMENT, MOUNT, STARTTLS, Client, NfsServer, Op, sattr, status, tls_probe, u64, xdr
from nfs4 import ANONYMOUS, IS_CONFIRMED, Channel, File, NfsMachine, Session, parse
from tenants import Caller

# Replies that deny a call, as `Client.receive` returns them.
BAD_CREDENTIALS, TOO_WEAK = xdr(1, 1, 1), xdr(1, 1, 5)


@pytest.fixture(scope="module")
def certs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certs")
    for name in "server", "client", "stranger":
        issue_certificate(folder / name, "127.0.0.1")
    return folder


@pytest.fixture(scope="module")
def tls(certs):
    return trusting(certs)


@pytest.fixture(scope="module")
def server(tmp_path_factory, certs):
    with NfsServer(tmp_path_factory.mktemp("server"), *flags(certs, "--nfs-tls"), dirs=1) as server:
        yield server


def flags(certs, *more) -> tuple:
    return tuple(map(str, ("--tls-cert", certs / "server.pem", "--tls-key", certs / "server.key", "--nfs-no-root-squash", *more)))


def trusting(certs, identity: str = "") -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(certs / "server.pem")
    if identity:
        context.load_cert_chain(certs / f"{identity}.pem", certs / f"{identity}.key")
    return context


def export(tree: Tree, *more: str) -> dict:
    return tree.run("export", "create", "--tree", tree.name, "--from", "127.0.0.1", "--any-port", "--squash", "none", *more)


def printed(tree: Tree, made: dict) -> str:
    return tree.server.command("export", "show", made["id"], "--secret", text=True, check=True).stdout


def framed(record: bytes) -> bytes:
    return xdr(LAST_FRAGMENT | len(record)) + record


def test_both_versions_work_inside_tls_and_plain_clients_keep_what_does_not_demand_it(server, tree, tls):
    content = bytes(range(256)) * 4096
    for number, name in enumerate((tree.name, export(tree)["name"])):
        session = Session(server, tls=tls)
        assert (session.rpc.socket.version(), session.rpc.socket.selected_alpn_protocol()) == ("TLSv1.3", None)
        session.open(session.mount(name), f"file{number}").write(content)
        assert not session.rpc.socket.session.has_ticket
        for client in Client(server, 0, tls=tls), Client(server, 0):
            assert client.read(client.lookup(client.mount(name), f"file{number}")) == content


def test_an_export_with_tls_refuses_every_plain_call_also_with_a_valid_handle(server, tree, tls):
    made = export(tree, "--tls")
    secure, plain, session = Client(server, 0, tls=tls), Client(server, 0), Session(server)
    root = secure.mount(made["name"])
    secure.write(file := secure.create(root, "file"), 0, b"secret")
    attempts = [
        (plain.mount, made["name"]),
        (plain.stat, root),
        (plain.lookup, root, "file"),
        (plain.read, file),
        (plain.write, file, 0, b"forged"),
        (plain.commit, file),
        (plain.create, root, "other"),
        (plain.call, Op.REMOVE, root, "file"),
        (plain.call, Op.READDIR, root, u64(0), u64(0), 600),
        (plain.call, Op.FSSTAT, root),
        (session.mount, made["name"]),
        (session.on, file, "READ", ANONYMOUS, u64(0), 100),
        (session.on, file, "WRITE", ANONYMOUS, u64(0), 0, b"forged"),
        (session.open, root, "other"),
    ]
    assert [status(*attempt) for attempt in attempts] == ["ACCES"] * len(attempts)
    # Nor does its handle count as the second one of a call through another export.
    assert status(plain.call, Op.LINK, plain.create(plain.mount(export(tree)["name"]), "own"), root, "link") != "OK"
    assert secure.read(file) == b"secret" and {entry[1] for entry in secure.entries(root)} - {b".", b".."} == {b"file", b"own"}

    assert made["tls"] and "read-write,tls" in server.command("export", "list", text=True).stdout
    assert f"-o port={server.nfs_port},vers=4,xprtsec=tls 127.0.0.1:/{made['name']}" in printed(tree, made)
    assert "vers=3" not in printed(tree, made) and "xprtsec" not in printed(tree, export(tree))


def test_a_plain_call_neither_gets_nor_replaces_the_kept_reply_of_one_inside_tls(server, tree, tls):
    secure, plain = Client(server, 0, tls=tls), Client(server, 0)
    root = secure.mount(export(tree, "--tls")["name"])
    for name, order in ("first", (secure, plain, secure)), ("second", (plain, secure, plain)):
        record = secure.record(Op.CREATE, root, name, GUARDED, sattr(0o644))
        assert [client.exchange(record)[16:20] for client in order] == [xdr(0 if client is secure else 13) for client in order]


def check_that_its_state_is_out_of_reach(owner: Session, lock: File, gateway, rival: File, **connection) -> None:
    """Another connection of the same machine and user, which knows all the owner's numbers, tries each way to its state."""
    record = owner.record(owner.sequence(), ("PUTFH", lock.handle), ("GETFH",))
    parse(owner.rpc.exchange(record))
    twin = Session(gateway, owner.owner, **connection)
    assert twin.id != owner.id
    assert status(parse, twin.rpc.exchange(record)) == "BADSESSION"
    for operation in ("SEQUENCE", owner.session, owner.number + 1, 0, 0, 0), ("BIND_CONN_TO_SESSION", owner.session, 1, 0), ("DESTROY_SESSION", owner.session):
        assert status(twin.bare, operation) == "BADSESSION"
    for operation in ("CREATE_SESSION", u64(owner.id), owner.session_number, 0, Channel(), Channel(), 0, 0), ("DESTROY_CLIENTID", u64(owner.id)):
        assert status(twin.bare, operation) == "STALE_CLIENTID"
    # A new verifier says that the machine has restarted, which would end the locks of its former self.
    assert not twin.bare(("EXCHANGE_ID", u64(2), owner.owner, 0, 0, 0))[2] & IS_CONFIRMED
    Session(gateway, owner.owner, verifier=2, **connection)
    lock.write(b"still mine")
    assert status(rival.lock) == "DENIED"


def locked_file(server, name: str, **connection) -> tuple:
    """A session, its lock, and the same file as another machine has it open."""
    owner, other = Session(server, **connection), Session(server, **connection)
    return owner, owner.open(owner.mount(name), "file").lock(), other.open(other.mount(name), "file")


def test_a_plain_connection_cannot_use_or_end_the_state_of_a_client_inside_tls(server, tree, tls):
    owner, lock, rival = locked_file(server, export(tree, "--tls")["name"], tls=tls)
    check_that_its_state_is_out_of_reach(owner, lock, server, rival)


def test_a_client_that_began_plain_cannot_go_on_inside_tls(server, tree, tls):
    owner, lock, rival = locked_file(server, tree.name)
    check_that_its_state_is_out_of_reach(owner, lock, server, rival, tls=tls)


@pytest.mark.long
def test_every_gateway_knows_that_a_client_uses_tls(tmp_path, certs, tls):
    with joined([NfsMachine(tmp_path, name, *flags(certs, "--nfs-tls")) for name in "ab"], None) as (a, b), Tree(a) as tree:
        owner, lock, rival = locked_file(a, export(tree, "--tls")["name"], tls=tls)
        check_that_its_state_is_out_of_reach(owner, lock, b, rival)
        assert status(Client(b, 0).read, lock.handle) == "ACCES"
        owner.move_to(b)
        lock.write(b"moved")
        assert status(rival.lock) == "DENIED"
        lock.unlock()
        assert status(rival.lock) == "OK"


def test_bytes_behind_the_probe_close_the_connection_and_are_not_carried_out(server, tree):
    client = Client(server, 0)
    root = client.mount(tree.name)
    for injected in framed(client.record(Op.CREATE, root, "injected", GUARDED, sattr(0o644))), b"\x16":
        hasty = Client(server, 0)
        hasty.socket.sendall(framed(tls_probe()) + injected)
        assert hasty.receive() == b""
    assert status(client.lookup, root, "injected") == "NOENT"


def test_a_probe_that_is_not_the_first_call_closes_the_connection(server, tls):
    assert Client(server, tls=tls).exchange(tls_probe()) == b""
    plain = Client(server)
    plain.rpc(Op.NULL)
    assert plain.exchange(tls_probe()) == b""
    repeating = Client(server)
    assert repeating.exchange(tls_probe()) == STARTTLS
    repeating.send(tls_probe())
    # At most an alert of TLS comes before the end.
    assert repeating.stream.read()[:1] in (b"", b"\x15")


def test_only_tls_1_3_is_spoken_and_only_for_rpc(server, certs):
    older, web, rpc = trusting(certs), trusting(certs), trusting(certs)
    older.maximum_version = ssl.TLSVersion.TLSv1_2
    web.set_alpn_protocols(["http/1.1"])
    rpc.set_alpn_protocols(["sunrpc"])
    for context in older, web:
        with pytest.raises(ssl.SSLError):
            Client(server, tls=context)
    assert Client(server, tls=rpc).socket.selected_alpn_protocol() == "sunrpc"


@pytest.mark.long
def test_a_handshake_that_is_not_finished_after_ten_seconds_closes_the_connection(server):
    began, silent, slow = time.monotonic(), Client(server), Client(server)
    assert silent.exchange(tls_probe()) == slow.exchange(tls_probe()) == STARTTLS
    slow.socket.sendall(b"\x16\x03\x01")
    assert silent.receive() == slow.receive() == b""
    assert 10 <= time.monotonic() - began < 25


def test_required_tls_leaves_only_null_plain_and_a_connection_ends_before_its_key_is_used_up(tmp_path, certs, tls):
    with NfsServer(tmp_path, *flags(certs, "--nfs-tls=required", "--nfs-tls-records", 100), dirs=1) as server, Tree(server) as tree:
        plain, client = Client(server, 0), Client(server, 0, tls=tls)
        file = client.create(client.mount(tree.name), "file")
        plain.rpc(Op.NULL)
        calls = [plain.record(1, tree.name, program=MOUNT), plain.record(5, program=MOUNT), plain.record(Op.GETATTR, file)]
        calls.append(plain.record(1, b"tag", 2, 1, 42, u64(1), "owner", 0, 0, 0, version=4))
        assert [plain.exchange(call) for call in calls] == [TOO_WEAK] * len(calls)
        assert "xprtsec=tls" in printed(tree, export(tree)) and "xprtsec=tls" in server.log.read_text()

        # A MiB takes 64 records, in either direction. The call that crosses the limit is still answered.
        content = bytes(1 << 20)
        for transfer in lambda client: client.write(file, 0, content), lambda client: client.read(file):
            client = Client(server, 0, tls=tls)
            transfer(client)
            transfer(client)
            client.socket.suppress_ragged_eofs = False
            assert client.stream.read() == b""


def test_client_certificates_are_demanded_and_no_plain_connection_gets_around_them(tmp_path, certs):
    with NfsServer(tmp_path, *flags(certs, "--nfs-tls", "--nfs-client-ca", certs / "client.pem"), dirs=1) as server, Tree(server) as tree:
        root = Client(server, 0, tls=trusting(certs, "client")).mount(tree.name)
        for identity in "", "stranger":
            client = Client(server, 0, tls=trusting(certs, identity))
            with pytest.raises(ssl.SSLError, match="ALERT"):
                client.receive()
        plain = Client(server, 0)
        assert plain.exchange(plain.record(Op.GETATTR, root)) == TOO_WEAK
        assert "xprtsec=mtls" in printed(tree, export(tree))


@pytest.mark.long
def test_a_renewed_certificate_is_shown_and_open_connections_go_on(tmp_path):
    issue_certificate(tmp_path / "server", "127.0.0.1")
    with NfsServer(tmp_path, *flags(tmp_path, "--nfs-tls"), dirs=1) as server:
        client = Client(server, tls=trusting(tmp_path))
        issue_certificate(tmp_path / "server", "127.0.0.1")
        server.signal(signal.SIGHUP)
        wait_for("it is renewed", lambda: "a renewed certificate" in server.log.read_text())
        Client(server, tls=trusting(tmp_path)).rpc(Op.NULL)
        client.rpc(Op.NULL)


@pytest.mark.long
def test_a_gateway_without_tls_refuses_the_probe_and_an_export_with_tls_also_after_a_restore(tmp_path, certs, tls):
    with NfsServer(tmp_path, *flags(certs, "--nfs-tls"), dirs=1) as server, Tree(server) as tree:
        client = Client(server, 0, tls=tls)
        client.mkdir(client.mount(tree.name), "ann")
        made = tree.run("export", "create", "--tree", f"{tree.name}/ann", "--from", "127.0.0.1", "--any-port", "--tls")
        tree.run("fs", "snapshots", tree.name, "--take", "one")
        tree.run("fs", "restore", f"{tree.name}/ann", "--from", "one")
        root = client.mount(made["name"])
        server.stop()
        server.extra.remove("--nfs-tls")
        server.start()
        plain = Client(server, 0)
        assert plain.exchange(tls_probe()) == BAD_CREDENTIALS
        assert (status(plain.mount, made["name"]), status(plain.stat, root)) == ("ACCES", "ACCES")
        assert "This server has no --nfs-tls" in printed(tree, made)


@pytest.mark.long
def test_tls_waits_until_the_upgrade_is_finalized(tmp_path, certs, tls):
    with tree_of_old_store(tmp_path, 23, lambda folder, dirs: NfsServer(folder, *flags(certs, "--nfs-tls"), dirs=dirs)) as tree:
        done = tree.server.command("export", "create", "--tree", tree.name, "--from", "127.0.0.1", "--tls", text=True)
        assert done.returncode == 4 and "finalize" in done.stderr
        assert Client(tree.server).exchange(tls_probe()) == BAD_CREDENTIALS
        tree.run("cluster", "finalize")
        session = Session(tree.server, tls=tls)
        session.open(session.mount(export(tree, "--tls")["name"]), "file").lock()


def test_tls_is_refused_where_it_would_have_no_effect(server, tmp_path, certs):
    done = server.command("export", "create", "--volume", "disk", "--from", "127.0.0.1", "--tls", text=True)
    assert done.returncode == 2 and "--tls" in done.stderr
    anna = Caller(server, new_account(server))
    anna.bixi("volume", "create", "disk", "--size", "1M")
    answer = anna.send("POST /v1/exports", {"volume": "disk", "from": ["127.0.0.1"], "tls": True})
    assert answer.status == 400 and b"--nbd-tls" in answer.body

    start = functools.partial(server.command, *Server(tmp_path, 1).argv()[1:], text=True)
    address = ("--nfs-addr", f"127.0.0.1:{free_port()}")
    for missing, given in {
        "--tls-cert": (*address, "--nfs-tls"),
        "--nfs-addr": flags(certs, "--nfs-tls")[:4] + ("--nfs-tls",),
        "--nfs-tls": flags(certs, *address, "--nfs-client-ca", certs / "client.pem"),
        "required": flags(certs, *address, "--nfs-tls=always"),
    }.items():
        done = start(*given)
        assert done.returncode == 2 and missing in done.stderr, done
    done = start(*flags(certs, *address, "--nfs-tls", "--nfs-client-ca", certs / "client.key"))
    assert done.returncode != 0 and "--nfs-client-ca" in done.stderr and not (tmp_path / "disk0").exists()


@pytest.mark.long
def test_a_class_with_tls_publishes_its_claims_only_by_exports_with_tls(server, tmp_path_factory):
    anna, shared = Caller(server, new_account(server)), capability("", MANY_WRITERS)
    order = {"name": "claim", "capacity_range": {"required_bytes": 1 << 20}, "volume_capabilities": [shared]}
    with Controller(anna, tmp_path_factory.mktemp("csi")) as controller:
        volume = controller("CreateVolume", **order, parameters={"type": "files", "tls": "true"})["volume"]
        made = controller.publish(volume["volume_id"], "one@127.0.0.1", shared, volume_context=volume["volume_context"])
        assert anna.bixi("export", "show", made["export"])["tls"]
        assert controller.refusal("CreateVolume", **order, parameters={"type": "files"})[0] == "ALREADY_EXISTS"
        for wrong in {"type": "files", "tls": "yes"}, {"tls": "true"}:
            code, message = controller.refusal("CreateVolume", **order | {"name": "other", "volume_capabilities": [capability()]}, parameters=wrong)
            assert code == "INVALID_ARGUMENT" and "parameter tls" in message

        # A PersistentVolume that was written by hand can have any attributes.
        controller.publish(volume["volume_id"], "two@127.0.0.1", shared)
        demand = {"node_id": "two@127.0.0.1", "volume_context": {"tls": "true"}}
        assert controller.refusal("ControllerPublishVolume", volume_id=volume["volume_id"], volume_capability=shared, **demand)[0] == "ALREADY_EXISTS"
        block = controller.create("block", 1 << 20)
        assert controller.refusal("ControllerPublishVolume", volume_id=block, volume_capability=capability(), **demand)[0] == "INVALID_ARGUMENT"
