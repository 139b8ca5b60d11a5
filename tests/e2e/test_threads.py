"""A server with several reactors behaves like one with a single reactor, on whichever of them a connection lands."""

import concurrent.futures
import contextlib
import ctypes
import http.client
import json
import os
import pathlib
import subprocess

import botocore.exceptions
import pytest

import procfs
from harness import Server, boto3_client, noise, program, wait_for
from identities import new_account
from mounts import Tree
from nbd import Nbd
from nfs import Client, NfsServer, Op
from test_nbd import MIB, Nbdserver

pytestmark = pytest.mark.disk

# From four on, stores, volumes and clients' connections leave the first reactor.
THREADS = 4
SIZES = [0, 3000, 70_000, (3 << 20) + 5]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    running = Nbdserver(tmp_path_factory.mktemp("threads"), dirs=6)
    running.environment["BIXI_THREADS"] = str(THREADS)
    running.start()
    yield running
    assert running.stop() == 0, running.log_tail()


def connect(access) -> list:
    """Clients with one open connection each; enough of them to be on every reactor."""
    clients = [boto3_client(access) for _ in range(2 * THREADS)]
    for client in clients:
        client.list_buckets()
    return clients


def code_of(request, **parameters) -> str:
    with pytest.raises(botocore.exceptions.ClientError) as refused:
        request(**parameters)
    return refused.value.response["Error"]["Code"]


def test_what_any_reactor_wrote_is_read_by_all_and_survives_a_kill(server):
    clients = connect(server.access)
    clients[0].create_bucket(Bucket="spread")

    def write(number: int) -> None:
        for size in SIZES:
            clients[number].put_object(Bucket="spread", Key=f"{number}/{size}", Body=noise(str(number), size))

    def read(number: int) -> None:
        for size in SIZES:
            body = clients[number - 1].get_object(Bucket="spread", Key=f"{number}/{size}")["Body"]
            assert body.read() == noise(str(number), size)

    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(write, range(len(clients))))
        assert server.metrics()["bixi_s3_received_bytes_total"] == len(clients) * sum(SIZES)

        def sessions() -> set:
            tasks = json.loads(server.command("task", "list", "-o", "json").stdout)["tasks"]
            return {task["state"] for task in tasks if task["name"] == "session"} - {"session 0"}

        wait_for("each further reactor has written in a session of its own", lambda: len(sessions()) == THREADS - 1)
        server.kill()
        server.start()
        clients = connect(server.access)
        list(pool.map(read, range(len(clients))))


def test_a_bucket_that_is_made_anew_and_a_deleted_key_show_on_every_connection_at_once(server):
    account = new_account(server)
    clients = connect(account.access)
    for maker in clients:
        maker.create_bucket(Bucket="anew")
        for client in clients:
            client.put_object(Bucket="anew", Key="key", Body=b"x")
        maker.delete_object(Bucket="anew", Key="key")
        maker.delete_bucket(Bucket="anew")
    assert server.command("key", "delete", account.access.access_key).returncode == 0
    assert {code_of(client.list_buckets) for client in clients} == {"InvalidAccessKeyId"}


@pytest.mark.long
def test_a_volume_has_one_owner_whichever_reactor_it_lives_on(server, tmp_path):
    names = [f"vm{number}" for number in range(2 * THREADS)]
    for name in names:
        server.make(name, MIB)
        one, other = Nbd(server.nbd).go(name), Nbd(server.nbd).go(name)
        one.write(0, noise(name, 8192))
        assert server.command("volume", "snapshot", f"{name}@s").returncode == 0
        other.write(0, b"later")
        frozen = Nbd(server.nbd).go(f"{name}@s")
        assert one.read(0, 5) == b"later" and frozen.read(0, 8192) == noise(name, 8192)
        assert server.command("volume", "delete", f"{name}@s", "--yes").returncode == 4, "it is being read"
        assert server.command("volume", "export", f"{name}@s", "-o", tmp_path / name).returncode == 0
        assert (tmp_path / name).read_bytes()[:8192] == noise(name, 8192)
        one.write(8192, b"still attached")
    server.kill()
    server.start()
    for name in names:
        assert Nbd(server.nbd).go(name).read(0, 8206) == b"later" + noise(name, 8192)[5:] + b"still attached"


@contextlib.contextmanager
def stopped(pid: int, thread_name: str):
    """Holds one thread of a child process, as a disk that hangs in the kernel would."""
    seize, interrupt, detach, wait_for_threads = 0x4206, 0x4207, 17, 0x40000000
    thread = next(thread for thread, name in procfs.thread_names(pid).items() if name == thread_name)
    ptrace = ctypes.CDLL(None).ptrace
    if ptrace(seize, thread, None, None) != 0:
        pytest.skip("ptrace is not permitted")
    assert ptrace(interrupt, thread, None, None) == 0
    os.waitpid(thread, wait_for_threads)
    try:
        yield
    finally:
        assert ptrace(detach, thread, None, None) == 0


@pytest.mark.long
def test_a_reactor_that_hangs_silences_only_its_disks(server):
    def alive() -> int:
        return sum(disk["state"] == "in" for disk in server.status()["disks"])

    client, content = boto3_client(server.access), noise("hung", 3 << 20)
    client.create_bucket(Bucket="hung")
    client.put_object(Bucket="hung", Key="before", Body=content)
    server.make("hung", MIB)

    def read() -> bytes | None:
        """A new connection may land on the reactor that hangs. It counts as open there, so later ones go elsewhere."""
        with contextlib.suppress(botocore.exceptions.ReadTimeoutError):
            return boto3_client(server.access, read_timeout=5).get_object(Bucket="hung", Key="before")["Body"].read()

    with stopped(server.process.pid, "reactor-1"):
        wait_for("its two disks of six are silent", lambda: alive() == 4)
        assert wait_for("another reactor serves the object", read) == content
        assert server.metrics()["bixi_reactor_queued_messages"] > 0
        refused = server.command("volume", "delete", "hung", "--keep-days", "0", "--yes", text=True)
        assert refused.returncode != 0 and "does not answer" in refused.stderr
    wait_for("they are back", lambda: alive() == 6)


def test_stores_lie_on_other_threads_than_the_metadata(server):
    def rings() -> int:
        return sum("io_uring" in target for target in procfs.descriptors(server.process.pid).values())

    if rings() == 0:
        pytest.skip("the kernel refuses io_uring")
    assert rings() == THREADS, "a reactor makes its ring when it opens its first disk"


def processor_times(pid: int) -> dict[str, int]:
    """The nanoseconds for which each reactor has run. Reactor 0 is the main thread."""
    names = procfs.thread_names(pid) | {pid: "reactor-0"}
    times = {names.get(thread, ""): int(text.split()[0]) for thread, text in procfs.thread_files(pid, "schedstat").items()}
    return {name: time for name, time in times.items() if name.startswith("reactor-")}


def share_of_main_thread(server, load) -> float:
    """Its part of the processor time that all reactors take during `load`."""
    before = processor_times(server.process.pid)
    load()
    added = {name: time - before[name] for name, time in processor_times(server.process.pid).items()}
    return added["reactor-0"] / sum(added.values())


def test_the_admin_api_and_nfs_are_not_served_on_the_thread_of_the_metadata(tmp_path):
    """Neither request asks the metadata, so the main thread has only its periodic work."""
    with NfsServer(tmp_path, "--threads", str(THREADS), dirs=1) as running:
        admin, client = http.client.HTTPConnection(running.admin, timeout=60), Client(running)

        def ask_admin() -> None:
            for _ in range(3000):
                admin.request("GET", "/health/live")
                assert admin.getresponse().read() == b"live\n"

        def ask_nfs() -> None:
            for _ in range(3000):
                client.rpc(Op.NULL)

        assert share_of_main_thread(running, ask_admin) < 1 / 3
        assert share_of_main_thread(running, ask_nfs) < 1 / 3


def test_nfs_clients_on_different_reactors_see_each_others_writes(tmp_path):
    with NfsServer(tmp_path, "--threads", str(THREADS), "--nfs-no-root-squash", dirs=1) as running, Tree(running) as tree:
        clients = [Client(running, uid=0, source=f"127.0.0.{number}") for number in range(1, 2 * THREADS)]
        file = clients[0].create(clients[0].mount(f"/{tree.name}"), "shared")
        verifiers = set()
        for number, writer in enumerate(clients):
            verifiers.add(writer.write(file, 0, bytes([number])))
            assert {reader.read(file) for reader in clients} == {bytes([number])}
        assert len(verifiers) > 1, "each reactor has its own mount"
        assert running.stop() == 0 and "took longer" not in running.log_tail()


def test_by_default_there_is_a_reactor_for_each_core_that_the_process_may_use(tmp_path):
    cores = sorted(os.sched_getaffinity(0))
    for allowed in (cores[:1], cores[:2]):
        running = Server(tmp_path / str(len(allowed)), dirs=1)
        running.environment.pop("BIXI_THREADS", None)
        os.sched_setaffinity(0, allowed)
        try:
            running.start()
        finally:
            os.sched_setaffinity(0, cores)
        threads = procfs.thread_names(running.process.pid).values()
        assert running.stop() == 0
        assert 1 + sum(name.startswith("reactor-") for name in threads) == len(allowed)


@pytest.mark.parametrize("count", ["0", "33", "many"])
def test_an_impossible_number_of_threads_is_refused(count, tmp_path):
    done = subprocess.run([program(), "server", tmp_path / "data", "--threads", count], capture_output=True, text=True, check=False)
    assert done.returncode == 2 and "1 to 32 threads" in done.stderr and not (tmp_path / "data").exists()


@pytest.mark.long
@pytest.mark.alone
def test_memory_is_given_back_after_a_load_of_small_objects(tmp_path):
    loaded = Server(tmp_path)
    loaded.start()

    def resident_mib() -> int:
        return int(pathlib.Path(f"/proc/{loaded.process.pid}/statm").read_text().split()[1]) // 256

    try:
        for size, count in (("4k", "100000"), ("64k", "5000")):
            assert loaded.command("bench", "s3", "--op", "get", "--size", size, "--objects", count, "--keep").returncode == 0
        under_load = resident_mib()
        wait_for("memory is given back", lambda: resident_mib() <= 150, patience=60, pause=1)
        print(f"{under_load} MiB under load, {resident_mib()} MiB when idle")
        assert under_load > 150
    finally:
        assert loaded.stop() == 0
