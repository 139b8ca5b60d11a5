"""The NVMe/TCP port, as a host that is written for these tests sees it. test_nvme_guest.py has Linux."""

import contextlib
import json
import signal
import socket
import struct

import pytest

import nvme
from harness import noise, stays, wait_for
from identities import new_account
from machines import CONFLICT, FAILED, MIB, NOT_FOUND, FileSystem, Machine, joined, needs_loop_devices
from nbd import Nbd, NbdError
from nvme import DATASET, FLUSH, READ, WRITE, WRITE_ZEROES, Controller, Multipath, NvmeError, NvmeMachine, Queue, blocks
from tenants import Caller

SIZE = 8 * MIB


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    # With so many threads a volume's connections move to another one.
    with NvmeMachine(tmp_path_factory.mktemp("server"), "a", "--threads", "4") as server:
        server.start()
        yield server


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("nodes")
    with joined([NvmeMachine(folder, name) for name in "abcd"], "copies:3") as machines:
        machines[0].wait_whole()
        yield machines


def tenant_of(server, *flags) -> Caller:
    tenant = Caller(server, new_account(server))
    tenant.bixi("volume", "create", "db", "--size", str(SIZE), *flags)
    return tenant


@pytest.fixture
def anna(server):
    return tenant_of(server)


def export(owner: Caller, *flags, volume: str = "db", source: str = "127.0.0.1") -> dict:
    made = owner.bixi("export", "create", "--volume", volume, "--from", source, *flags)
    return made | made["nvme"]


def is_attached(owner: Caller) -> bool:
    return bool(owner.bixi("volume", "status", "db")["attached_by"])


@contextlib.contextmanager
def stopped(node):
    node.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.signal(signal.SIGCONT)


@pytest.mark.parametrize("framing", [{}, {"digests": True, "alignment": 15}], ids=["plain", "digests"])
@pytest.mark.parametrize("flags", [(), ("--encrypt",)], ids=["clear", "encrypted"])
def test_what_is_written_zeroed_and_deallocated_reads_so(server, framing, flags):
    anna = tenant_of(server, *flags)
    path, image = Controller(server.nvme, export(anna)["nqn"], **framing), bytearray(2 * MIB)
    for start, length in ((0, MIB), (512, 512), (MIB + 4096, 8192), (MIB - 1024, 65536)):
        image[start : start + length] = data = noise(str(start), length)
        path.write(start, data)
    path.io.call(WRITE_ZEROES, 1, blocks(1536, 9216))
    path.io.call(DATASET, 1, (1, 4), struct.pack("<IIQIIQ", 0, 16, 64, 0, 1, 101))
    path.io.call(DATASET, 1, (0, 1), struct.pack("<IIQ", 0, 16, 200))
    path.io.call(FLUSH, 1)
    for start, length in ((1536, 9216), (64 * 512, 16 * 512), (101 * 512, 512)):
        image[start : start + length] = bytes(length)
    assert path.read(0, MIB) + path.read(MIB, MIB) == image == anna.read("db", 2 * MIB)


def test_a_connected_volume_is_snapshotted_renamed_shared_and_taken_away(server):
    anna, (old, new) = tenant_of(server, "--encrypt"), (noise(name, 4096) for name in ("old", "new"))
    made = export(anna)
    (path := Controller(server.nvme, made["nqn"])).write(0, old)
    anna.bixi("volume", "snapshot", "db@one")
    anna.bixi("volume", "qos", "db", "--iops", "50")
    (beside := Nbd(server.nbd).go(made["name"])).write(0, new)
    beside.disconnect()
    for _ in range(100):
        assert path.read(0, 4096) == new
    anna.bixi("volume", "clone", "db@one", "copy")
    assert anna.read("copy", 4096) == old
    anna.refused(CONFLICT, "volume", "rollback", "db@one", "--yes")

    anna.bixi("volume", "detach", "db", "--force")
    assert path.io.is_closed()
    anna.bixi("volume", "rename", "db", "renamed")
    anna.bixi("volume", "rollback", "renamed@one", "--yes")
    assert Controller(server.nvme, made["nqn"]).read(0, 4096) == old


def test_a_full_queue_of_the_largest_writes_completes(server, anna):
    path, data = Controller(server.nvme, export(anna)["nqn"]), noise("large", MIB)
    sent = {path.io.submit(WRITE, 1, blocks(number % 8 * MIB, MIB), data) for number in range(127)}
    assert {(done.id, done.status) for done in (path.io.completion() for _ in sent)} == {(id, 0) for id in sent}
    assert path.read(7 * MIB, MIB) == data


def test_a_wrong_command_gets_its_status_and_the_connection_lives(server, anna):
    path = Controller(server.nvme, export(anna)["nqn"], digests=True)
    for status, command, more in (
        (nvme.OUT_OF_RANGE, (READ, 1, blocks(SIZE - 512, 1024)), {"length": 1024}),
        (nvme.OUT_OF_RANGE, (WRITE, 1, (0xFFFFFFFF, 0xFFFFFFFF, 0), bytes(512)), {}),
        (nvme.OUT_OF_RANGE, (DATASET, 1, (0, 4), struct.pack("<IIQ", 0, 2, SIZE // 512 - 1)), {}),
        (nvme.INVALID_FIELD, (READ, 1, blocks(0, 2 * MIB)), {"length": 2 * MIB}),
        (nvme.INVALID_NAMESPACE, (READ, 2, blocks(0, 512)), {"length": 512}),
        (nvme.INVALID_OPCODE, (0x55, 1, (), bytes(100)), {}),
    ):
        assert path.io.status(*command, **more) == status, command
    assert path.admin.status(0x80) == nvme.INVALID_OPCODE
    assert path.admin.status(nvme.LOG_PAGE, 0, (0xFFFF000C, 0xFFFF), length=0xFFFFFFFF) == nvme.INVALID_FIELD
    damaged = bytearray(path.io.capsule(WRITE, 1, blocks(0, 512), b"x" * 512))
    damaged[100] ^= 1
    path.io.socket.sendall(damaged)
    assert (path.io.completion().status, path.read(0, 512)) == (nvme.DAMAGED_IN_TRANSPORT, bytes(512))


def test_a_write_that_asks_for_what_is_not_offered_is_refused_and_writes_nothing(server, anna):
    def changed(opcode: int, offset: int, value: int) -> bytes:
        capsule = bytearray(path.io.capsule(opcode, 1, blocks(0, 512), b"x" * 512, id=opcode))
        capsule[8 + offset] = value
        return capsule

    path, compare = Controller(server.nvme, export(anna)["nqn"]), 5
    path.io.socket.sendall(changed(compare, 1, 0x41) + changed(WRITE, 1, 0x42))
    assert [path.io.completion().status for _ in range(2)] == [nvme.INVALID_FIELD] * 2
    for what, offset, value, status in (
        ("PRPs", 1, 0, nvme.INVALID_FIELD),
        ("an offset into the capsule", 24, 16, nvme.INVALID_OFFSET),
        ("a keyed descriptor", 39, 0x40, nvme.INVALID_DESCRIPTOR),
        ("data that is to be asked for", 39, 0x5A, nvme.INVALID_DESCRIPTOR),
        ("a directive", 50, 0x10, nvme.INVALID_FIELD),
        ("a check of protection information", 51, 0x10, nvme.INVALID_FIELD),
    ):
        path.io.socket.sendall(changed(WRITE, offset, value))
        assert path.io.completion().status == status, what
    assert path.read(0, 512) == bytes(512)
    path.io.socket.sendall(changed(WRITE, 51, 0xC0))
    assert (path.io.completion().status, path.read(0, 512)) == (0, b"x" * 512), "forced unit access and limited retry"


@pytest.mark.long
@pytest.mark.parametrize(("configuration", "done"), [(0x460000, 0), (0x464001, 9), (0x468001, 9)], ids=["reset", "shutdown", "abrupt"])
def test_no_write_lands_after_a_reset_or_a_shutdown(server, anna, configuration, done):
    nqn, late = export(anna)["nqn"], (WRITE, 1, blocks(0, 512), b"x" * 512)
    path = Controller(server.nvme, nqn)
    old = path.io
    old.submit(WRITE, 1, blocks(0, 65536), b"x" * 65536)
    assert old.socket.recv(1, socket.MSG_PEEK)[0] == nvme.READY
    path.admin.call(nvme.FABRICS, 0, (0, 0x14, configuration))
    assert path.admin.call(nvme.FABRICS, 4, (0, 0x1C)).result == done
    assert old.completion().status != 0 and old.status(*late) == nvme.OUT_OF_SEQUENCE
    assert path.admin.status(nvme.EVENT_REQUEST) == nvme.OUT_OF_SEQUENCE
    with pytest.raises(NvmeError):
        Queue(server.nvme).connect(nqn, 2, path.id)

    for value in (0x460000, 0x460001):
        path.admin.call(nvme.FABRICS, 0, (0, 0x14, value))
    path.io = Queue(server.nvme)
    path.io.connect(nqn, 1, path.id)
    assert old.status(*late) == nvme.OUT_OF_SEQUENCE and path.read(0, 65536) == bytes(65536)


@pytest.mark.long
def test_a_reset_is_complete_only_when_the_running_writes_have_ended(server, anna):
    anna.bixi("volume", "qos", "db", "--iops", "4")
    path = Controller(server.nvme, export(anna)["nqn"])
    sent = [path.io.submit(WRITE, 1, blocks(number * 512, 512), b"x" * 512) for number in range(16)]
    path.io.completion()
    path.admin.call(nvme.FABRICS, 0, (0, 0x14, 0))
    wait_for("it is not ready", lambda: path.admin.call(nvme.FABRICS, 4, (0, 0x1C)).result == 0)
    anna.bixi("volume", "snapshot", "db@reset")
    for _ in sent[1:]:
        path.io.completion()
    assert anna.read("db", 8192) == anna.read("db@reset", 8192)


@pytest.mark.long
def test_an_admin_command_is_not_answered_as_if_it_were_another(server, anna):
    nqn, get_features = export(anna)["nqn"], 0x0A
    path = Controller(server.nvme, nqn)
    assert path.admin.status(nvme.SET_FEATURES, 0, (1 << 31 | 0x0F, 5000)) == nvme.NOT_SAVEABLE
    for what, command, length in (
        ("a default", (get_features, 0, (0x10F,)), 0),
        ("65,536 queues", (nvme.SET_FEATURES, 0, (7, 0xFFFF)), 0),
        ("zoned namespaces", (nvme.IDENTIFY, 1, (5, 2 << 24)), 4096),
        ("beyond a log page", (nvme.LOG_PAGE, 0, (2, 0, 1024)), 4),
        ("pages of 8 KiB", (nvme.FABRICS, 0, (0, 0x14, 0x460081)), 0),
    ):
        assert path.admin.status(*command, length=length) == nvme.INVALID_FIELD, what
    with pytest.raises(NvmeError):
        Queue(server.nvme).connect(nqn, controller=path.id)


def header_of_length(length: int) -> bytes:
    header = struct.pack("<BBBBI", nvme.COMMAND, 3, 72, 76, length) + bytes(64)
    return header + nvme.crc32c(header)


VIOLATIONS = {
    "a PDU of 4 GiB": lambda queue: header_of_length(0xFFFFFFFF),
    "too much data in a command": lambda queue: header_of_length(MIB),
    "shorter than its header": lambda queue: header_of_length(8),
    "data that was never asked for": lambda queue: queue.pdu(
        nvme.DATA_FROM_HOST, struct.pack("<HHII4x", 1, 1, 0, 512), bytes(512)
    ),
    "a wrong header digest": lambda queue: queue.capsule(FLUSH, 1)[:-4] + bytes(4),
    "an unknown type": lambda queue: queue.pdu(0x33, bytes(16)),
}


@pytest.mark.parametrize("violation", VIOLATIONS)
def test_a_violation_of_the_protocol_closes_the_controller(server, anna, violation):
    path = Controller(server.nvme, export(anna)["nqn"], digests=True)
    path.io.socket.sendall(VIOLATIONS[violation](path.io))
    assert path.io.is_closed() and path.admin.is_closed()
    wait_for("the volume is detached", lambda: not is_attached(anna))


def test_every_host_that_is_not_admitted_gets_the_same_refusal_and_attaches_nothing(server, anna):
    right, elsewhere, deleted = export(anna), export(anna, source="10.0.0.0/8"), export(anna)
    anna.bixi("export", "delete", deleted["id"])
    of_tree = anna.bixi("export", "create", "--tree", anna.new_tree(), "--from", "127.0.0.1")["name"]
    prefix, refusals = right["nqn"].removesuffix(right["name"]), set()
    names = [
        right["nqn"][:-1],
        prefix + "db",
        prefix + of_tree,
        elsewhere["nqn"],
        deleted["nqn"],
    ]
    for nqn in names:
        with pytest.raises(NvmeError) as refused:
            Queue(server.nvme).connect(nqn)
        refusals.add((refused.value.status, refused.value.result))
    assert refusals == {(nvme.INVALID_CONNECT, 0x10100)} and not is_attached(anna)
    assert right["name"].split("~")[1] not in server.log.read_text()


def test_a_queue_joins_only_a_controller_of_its_own_host_and_export(server, anna):
    own, other = export(anna)["nqn"], export(anna, "--read-only")["nqn"]
    path = Controller(server.nvme, own)
    for nqn, queue, host in ((other, 2, nvme.HOST), (own, 2, "nqn.other"), (own, 1, nvme.HOST), (own, 99, nvme.HOST)):
        with pytest.raises(NvmeError):
            Queue(server.nvme).connect(nqn, queue, path.id, host)
    path.write(0, bytes(512))


@pytest.mark.long
def test_silent_connections_and_hosts_are_closed(server, anna):
    host, port = server.nvme.split(":")
    mute, unnamed, unproven = socket.create_connection((host, int(port)), 60), Queue(server.nvme), Queue(server.nvme)
    unproven.connect(export(anna, "--chap")["nqn"])
    path = Controller(server.nvme, export(anna)["nqn"], keep_alive_ms=2000)
    stays("keep-alives keep it", lambda: path.admin.call(nvme.KEEP_ALIVE), 3)
    assert path.admin.is_closed() and path.io.is_closed()
    wait_for("the volume is detached", lambda: not is_attached(anna))
    assert unnamed.is_closed() and unproven.is_closed() and mute.recv(1) == b""


def test_a_read_only_export_and_a_snapshot_are_write_protected(server, anna):
    anna.write("db", b"old".ljust(512))
    anna.bixi("volume", "snapshot", "db@one")
    anna.write("db", b"new".ljust(512))
    paths = [Controller(server.nvme, made["nqn"]) for made in (export(anna, "--read-only"), export(anna, volume="db@one"))]
    for path in paths:
        changes = [(WRITE, 1, blocks(0, 512), bytes(512)), (WRITE_ZEROES, 1, blocks(0, 512)), (DATASET, 1, (0, 4), bytes(16))]
        assert {path.io.status(*change) for change in changes} == {nvme.WRITE_PROTECTED} and path.identify(0, 1)[99] == 1
    assert [path.read(0, 512)[:3] for path in paths] == [b"new", b"old"]
    assert len({path.identify(0, 1)[104:120] for path in paths}) == 2


def test_with_chap_every_queue_proves_the_secret_before_anything_is_attached(server, anna):
    made, other = export(anna, "--chap"), export(anna, "--chap")
    queue = Queue(server.nvme)
    assert queue.connect(made["nqn"]) >> 17 == 1
    assert queue.status(nvme.IDENTIFY, 0, (1,), length=4096) == nvme.MUST_AUTHENTICATE
    assert not queue.authenticate(other["chap_secret"]) and queue.is_closed() and not is_attached(anna)
    with pytest.raises(NbdError):
        Nbd(server.nbd).go(made["name"])
    path, queue = Controller(server.nvme, made["nqn"], made["chap_secret"]), Queue(server.nvme)
    queue.connect(made["nqn"], 2, path.id)
    assert queue.status(READ, 1, blocks(0, 512), length=512) == nvme.MUST_AUTHENTICATE
    path.write(0, b"proved".ljust(512))
    assert made["chap_secret"] not in json.dumps(anna.bixi("export", "list"))


def test_a_second_controller_of_a_host_is_optimized_only_after_the_first_is_closed(server, anna):
    nqn = export(anna)["nqn"]
    first, second, of_other_host = (Controller(server.nvme, nqn, host=host) for host in (nvme.HOST, nvme.HOST, "nqn.other"))
    assert [path.is_optimized() for path in (first, second, of_other_host)] == [True, False, True]
    assert second.io.status(WRITE, 1, blocks(0, 512), bytes(512)) == nvme.INACCESSIBLE
    first.close()
    assert second.next_notice() == 0x0C and second.is_optimized()


@needs_loop_devices
@pytest.mark.long
def test_a_full_pool_is_capacity_exceeded_and_deallocating_goes_on(tmp_path):
    with FileSystem(tmp_path / "disk", 600) as disk, NvmeMachine(tmp_path, dirs=[disk.path / "data"]) as server:
        server.start()
        server.run("volume", "create", "db", "--size", "2G")
        made = server.ask("export", "create", "--volume", "db", "--from", "127.0.0.1")
        path, data = Controller(server.nvme, made["nvme"]["nqn"]), noise("full", MIB)
        statuses = (path.io.status(WRITE, 1, blocks(number * MIB, MIB), data) for number in range(2048))
        assert next(filter(None, statuses)) == nvme.CAPACITY_EXCEEDED and path.read(0, MIB) == data
        path.io.call(DATASET, 1, (0, 4), struct.pack("<IIQ", 0, 1 << 22, 0))


def test_nodes_agree_on_the_namespace_and_only_the_owner_is_optimized(nodes):
    anna = tenant_of(nodes[0])
    made = export(anna)
    paths = [Controller(node.nvme, made["nqn"]) for node in nodes]
    assert [path.is_optimized() for path in paths] == [True, False, False, False]
    assert len({(path.identify(1)[4:64], path.identify(0, 1)) for path in paths}) == 1 and len({path.id for path in paths}) == 4
    assert paths[1].io.status(READ, 1, blocks(0, 512), length=512) == nvme.INACCESSIBLE
    anna.bixi("volume", "resize", "db", "--size", str(2 * SIZE))
    for path in paths:
        assert (path.next_notice(), path.log(4, 4096)[:8], path.size()) == (4, struct.pack("<II", 1, 0), 2 * SIZE)
    paths[0].write(SIZE, b"grown".ljust(512))
    assert Nbd(nodes[2].nbd).go(made["name"]).read(SIZE, 5) == b"grown"
    offered = [port["node"] for port in anna.bixi("export", "show", made["id"], "--secret")["nvme"]["ports"]]
    assert len(offered) == 3 and "a" in offered
    anna.bixi("export", "delete", made["id"])
    assert all(path.admin.is_closed() for path in paths)


def test_a_host_that_loses_one_link_gets_another_and_is_named_before_it_loses_its_last(nodes):
    a, *_, d = nodes
    anna = tenant_of(a)
    made = export(anna)
    first, second = (Controller(node.nvme, made["nqn"]) for node in (a, d))
    first.write(0, b"first".ljust(512))
    listed = "127.0.0.1 at a (optimized), 127.0.0.1 at d (inaccessible)"
    wait_for("both are listed", lambda: listed in anna.command("export", "list").stdout)
    assert a.metrics()["bixi_nvme_paths"] >= 2 and "NVMe" not in a.command("safe-to-remove", "node", "d", text=True).stdout
    first.close()
    assert second.next_notice() == 0x0C and second.read(0, 512)[:5] == b"first"
    wait_for(
        "it is named", lambda: f"127.0.0.1 (volume {anna.name}/db)" in a.command("safe-to-remove", "node", "d", text=True).stdout
    )
    a.run("safe-to-remove", "node", "d", code=FAILED)
    anna.bixi("export", "delete", made["id"])


def test_a_write_that_waits_in_a_stopped_owner_does_not_land_after_the_host_has_moved_on(nodes):
    a, *_, d = nodes
    anna = tenant_of(a)
    nqn = export(anna)["nqn"]
    old, new = (Controller(node.nvme, nqn) for node in (d, a))
    old.write(0, b"early".ljust(512))
    with stopped(d):
        old.io.submit(WRITE, 1, blocks(0, 512), b"stale".ljust(512))
        assert new.next_notice() == 0x0C
        new.write(0, b"newer".ljust(512))
        new.close()
    assert old.io.is_closed() and old.admin.is_closed()
    again = Controller(d.nvme, nqn)
    wait_for("it has the volume again", again.is_optimized)
    assert again.read(0, 512)[:5] == b"newer"
    a.wait_whole()


def test_a_node_that_stops_hands_its_volumes_over(nodes):
    a, *_, d = nodes
    nqn = export(tenant_of(a))["nqn"]
    old, new = (Controller(node.nvme, nqn) for node in (d, a))
    old.write(0, b"kept".ljust(512))
    d.restart()
    assert old.io.is_closed() and new.next_notice() == 0x0C and new.read(0, 512)[:4] == b"kept"


def offered(owner: Caller, made: dict) -> list:
    return [port["address"] for port in owner.bixi("export", "show", made["id"], "--secret")["nvme"]["ports"]]


def wait_for_paths(owner: Caller, count: int) -> None:
    wait_for("the paths are reported", lambda: sum(len(one["connections"]) for one in owner.bixi("export", "list")["exports"]) == count)


@pytest.mark.long
def test_a_host_gets_the_paths_of_one_that_connected_while_a_node_was_down(nodes):
    anna = tenant_of(nodes[0])
    made = export(anna)
    down = next(node for node in nodes[::-1] if node.nvme in offered(anna, made))
    down.kill()
    wait_for("it is not offered", lambda: down.nvme not in offered(anna, made))
    with contextlib.closing(Multipath(first := offered(anna, made), made["nqn"])):
        down.start()
        with contextlib.closing(Controller(down.nvme, export(other := tenant_of(nodes[0]))["nqn"])):
            wait_for_paths(other, 1)
        wait_for_paths(anna, 3)
        assert offered(anna, export(anna)) == first


@pytest.mark.long
def test_a_shared_volume_goes_to_the_node_that_both_hosts_reach_when_its_owner_dies(nodes):
    a, b, c, d = nodes
    anna = tenant_of(a)
    with (
        contextlib.closing(Multipath([d.nvme, a.nvme, c.nvme], export(anna)["nqn"])) as first,
        contextlib.closing(Multipath([d.nvme, b.nvme, c.nvme], export(anna)["nqn"])) as second,
    ):
        first.write(0, b"first".ljust(512))
        wait_for_paths(anna, 6)
        d.kill()
        assert second.read(0, 512)[:5] == first.read(0, 512)[:5] == b"first"
        assert anna.bixi("volume", "status", "db")["attached_by"] == "c"
        wait_for("both hosts are named", lambda: a.command("safe-to-remove", "node", "c", text=True).stdout.count(f"{anna.name}/db") == 2)
    d.start()


@pytest.mark.long
def test_a_shared_volume_moves_for_a_host_that_has_no_path_to_its_owner(nodes):
    a, b, c, _ = nodes
    nqn = export(tenant_of(a))["nqn"]
    with contextlib.closing(Multipath([a.nvme, b.nvme, c.nvme], nqn)) as first:
        first.write(0, b"first".ljust(512))
        with contextlib.closing(Multipath([c.nvme], nqn, host="nqn.other")) as second:
            assert second.read(0, 512)[:5] == first.read(0, 512)[:5] == b"first"


def test_connect_says_what_is_lacking_and_leaves_no_export(tmp_path):
    with Machine(tmp_path) as server:
        server.start()
        server.run("volume", "create", "db", "--size", "1M")
        assert "--nvme-addr" in server.run("volume", "connect", "db", code=CONFLICT)
        assert "--nvme-addr" in server.run("export", "create", "--volume", "db", "--from", "::1", "--chap", code=CONFLICT)
        for name in ("none", "db@none"):
            server.run("volume", "connect", name, code=NOT_FOUND)
        assert "not connected" in server.run("volume", "disconnect", "db") and server.ask("export", "list")["exports"] == []


@pytest.mark.long
def test_the_benchmark_compares_both_protocols(server):
    flags = ("--nbd", server.nbd, "--volume-size", "8M", "--secs", "1", "--op", "write", "--size", "128k", "--depth", "4")
    (step,) = server.ask("bench", "volume", *flags)["steps"]
    assert step["nvme"]["requests"] > 0 and step["nvme"]["server_time_of_nbd"] > 0
    assert not [one for one in server.ask("export", "list")["exports"] if "bench" in str(one["volume"])]
