"""One account fills what a gateway of NFS keeps, while another works. docs/decisions/bounds.md lists the rows."""

import concurrent.futures
import threading

import pytest

from harness import noise, stays, wait_for
from identities import new_account, unique
from machines import MIB
from nfs import NfsServer, status, u64
from nfs4 import EXCLUSIVE_WAITING, Session
from tenants import Caller

pytestmark = pytest.mark.long


@pytest.fixture
def server(tmp_path):
    with NfsServer(tmp_path, dirs=1) as server:
        yield server


@pytest.fixture
def tenants(server) -> list:
    return [Caller(server, new_account(server)) for _ in range(2)]


def export(caller: Caller, tree: str = "") -> str:
    flags = ("--from", "127.0.0.1", "--any-port", "--squash", "none")
    return caller.bixi("export", "create", "--tree", tree or caller.new_tree(), *flags)["name"]


def opened(server, path: str):
    session = Session(server)
    return session.open(session.mount(path), "file")


def test_the_calls_that_wait_for_locks(server, tenants):
    def keep_waiting(file) -> None:
        while not is_over.is_set():
            status(file.lock, EXCLUSIVE_WAITING)
            denials.append(file)

    crowded, own = map(export, tenants)
    is_over, denials = threading.Event(), []
    opened(server, crowded).lock()
    held, waiter = opened(server, own).lock(), opened(server, own)
    files = [opened(server, crowded) for _ in range(70)]
    with concurrent.futures.ThreadPoolExecutor(71) as pool:
        try:
            flood = [pool.submit(keep_waiting, file) for file in files]
            wait_for("those beyond its share are denied at once", lambda: len(denials) > 2 * len(files))
            wanted = pool.submit(waiter.lock, EXCLUSIVE_WAITING)
            stays("the other account's call waits", lambda: not wanted.done(), 0.5, pause=0.1)
            held.unlock()
            wanted.result()
        finally:
            is_over.set()
    assert not any(call.exception() for call in flood)


@pytest.mark.timeout(600)
def test_the_replies_that_version_4_keeps(server, tenants):
    def read_in_all_slots(path: str) -> list:
        """Returns what repeats the last call."""
        file = opened(server, path)
        file.write(bytes(3900))
        for slot in range(1, 32):
            call = [("SEQUENCE", file.session.session, 1, slot, slot, 1), ("PUTFH", file.handle), ("READ", file.stateid, u64(0), 3900)]
            file.session.bare(*call)
        return [file.session.bare, *call]

    crowded, own = map(export, tenants)
    # Each session leaves 120 KiB, and the account's share is 32 MiB.
    repeats = [status(*read_in_all_slots(crowded)) for _ in range(300)]
    assert set(repeats[:250]) == {"OK"} and repeats[-1] == "RETRY_UNCACHED_REP"
    assert status(*read_in_all_slots(own)) == "OK"


@pytest.mark.timeout(600)
def test_the_memory_of_reading_ahead(server, tenants):
    greedy, modest = tenants
    tree, body = greedy.new_tree(), noise("ahead", 160 * MIB)
    greedy.principal.s3.put_object(Bucket=tree, Key="file", Body=body)
    clones = [unique("clone") for _ in range(8)]
    for clone in clones:
        greedy.bixi("bucket", "clone", tree, clone)
    files, before = [opened(server, export(greedy, clone)) for clone in clones], server.peak_resident_mib()
    # After each pair of short reads, two blocks of 1 MiB are fetched that it never reads.
    for offset in range(0, len(body), 2 * MIB):
        for file in files:
            for start in (offset + 1, offset + 1 + (128 << 10)):
                file("READ", file.stateid, u64(start), 128 << 10)
    assert server.peak_resident_mib() - before < 300
    own = opened(server, export(modest))
    own.write(body[:MIB])
    assert own.read() == body[:MIB]
