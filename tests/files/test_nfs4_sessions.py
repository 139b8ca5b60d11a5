"""Clients, sessions and stateids of NFS version 4, case by case as RFC 8881 has them. Each test names its section."""

import pytest

from nfs import Client, NfsServer, status, u64
from nfs4 import ANONYMOUS, CURRENT, IS_CONFIRMED, IS_UPDATE, SHARED, Channel, Session, attributes, bitmap

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with NfsServer(tmp_path_factory.mktemp("sessions"), "--nfs-no-root-squash", dirs=1) as server:
        yield server


@pytest.fixture(params=["only in memory", "stored"])
def session(server, tree, request):
    session = Session(server)
    if request.param == "stored":
        session.open(session.mount(tree.name), "file")
    return session


def exchange(session: Session, verifier: int = 1, flags: int = 0, owner: str = "") -> list:
    return session.bare(("EXCHANGE_ID", u64(verifier), owner or session.owner, flags, 0, 0))


def create(session: Session, client: int, number: int, channel: Channel | None = None, flags: int = 0, security: tuple = (0,)) -> list:
    return session.bare(("CREATE_SESSION", u64(client), number, flags, channel or Channel(), Channel(), 0, security))


def test_the_cases_of_client_records_18_35_4(server, session):
    same = exchange(session)
    assert (same[0], same[2] & IS_CONFIRMED) == (session.id, IS_CONFIRMED)
    assert exchange(session, flags=IS_UPDATE)[0] == session.id
    assert status(exchange, session, 2, IS_UPDATE) == "NOT_SAME"
    assert status(exchange, session, 1, IS_UPDATE, "nobody has this name") == "NOENT"
    assert {status(exchange, session, 1, flags) for flags in (IS_CONFIRMED, 0x8, 0x1000)} == {"INVAL"}

    other_user = Session(server, uid=1000)
    assert status(exchange, other_user, 1, 0, session.owner) == "CLID_INUSE"
    assert status(exchange, other_user, 1, IS_UPDATE, session.owner) == "PERM"

    replaced, restarted = exchange(session, 2), exchange(session, 3)
    assert len({session.id, replaced[0], restarted[0]}) == 3 and not restarted[2] & IS_CONFIRMED
    assert (status(create, session, *replaced[:2]), status(create, other_user, *restarted[:2])) == ("STALE_CLIENTID", "CLID_INUSE")
    assert status(session) == "OK"
    create(session, *restarted[:2])
    assert status(session) == "BADSESSION"


def test_making_sessions_18_36(session):
    number = session.session_number
    system, kerberos = (1, 0, "machine", 0, 0, 1, 7), (6, 1, b"of the server", b"of the client")
    made = create(session, session.id, number, security=(3, 0, system, kerberos))
    assert create(session, session.id, number) == made
    assert {status(create, session, session.id, wrong) for wrong in (number - 1, number + 2)} == {"SEQ_MISORDERED"}
    assert status(create, session, session.id, number + 1, flags=8) == "INVAL"
    for small in Channel(request_len=20), Channel(reply_len=20):
        assert status(create, session, session.id, number + 1, small) == "TOOSMALL"
    assert status(create, session, 12345, 1) == "STALE_CLIENTID"


def test_a_client_works_in_two_sessions_and_ends_each_by_itself_2_10_1(server, tree, session):
    root, second = session.mount(tree.name), session.beside()
    for name, one in ("first", session), ("second", second), ("third", session):
        one.open(root, name).write(b"x")
    assert status(session.bare, ("DESTROY_CLIENTID", u64(session.id))) == "CLIENTID_BUSY"
    second.rpc = Client(server, uid=0)
    assert status(second.bare, ("DESTROY_SESSION", second.session)) == "CONN_NOT_BOUND_TO_SESSION"
    assert status(second, ("DESTROY_SESSION", second.session), ("PUTROOTFH",)) == "NOT_ONLY_OP"
    second.bare(("DESTROY_SESSION", second.session))
    assert (status(second), status(session.open, root, "fourth")) == ("BADSESSION", "OK")


def test_each_limit_of_a_session_has_its_own_error_2_10_6_4(server, tree):
    session = Session(server, channel=Channel(request_len=2048, reply_len=1024, kept_reply_len=512, operations=4, slots=2))
    file = session.open(session.mount(tree.name), "file")
    file.write(bytes(1500))

    def read(length: int, is_kept: bool) -> str:
        return status(session.bare, session.sequence(is_kept), ("PUTFH", file.handle), ("READ", ANONYMOUS, u64(0), length))

    assert [read(300, True), read(800, True), read(800, False), read(1500, False)] == ["OK", "REP_TOO_BIG_TO_CACHE", "OK", "REP_TOO_BIG"]
    # These fail in SEQUENCE, which leaves the slot as it was.
    sequence = session.sequence()
    assert status(session.bare, sequence, ("PUTFH", file.handle), ("WRITE", ANONYMOUS, u64(0), 0, bytes(2048))) == "REQ_TOO_BIG"
    assert {status(session.bare, sequence, *[("PUTROOTFH",)] * count) for count in (4, 17, 300)} == {"TOO_MANY_OPS"}
    assert status(session.bare, ("SEQUENCE", session.session, 1, 2, 2, 0)) == "BADSLOT"
    assert status(session.bare, sequence, *[("PUTROOTFH",)] * 3) == "OK"


def test_long_arguments_get_the_error_of_their_operation(server, tree):
    session = Session(server)
    root = session.mount(tree.name)
    assert status(session.on, root, "LOOKUP", "n" * 100_000) == "NAMETOOLONG"
    assert status(session.on, root, "CREATE", 5, "t" * 100_000, "link", attributes({})) == "NAMETOOLONG"
    assert session(("TEST_STATEID", 1000, *[(1, 2, 3, 4)] * 1000), is_kept=False) == [[10025] * 1000]


def test_opens_wait_for_the_one_reclaim_complete_18_51(server, tree):
    session = Session(server, has_reclaimed=False)
    root = session.mount(tree.name)
    assert status(session, ("RECLAIM_COMPLETE", 1)) == "NOFILEHANDLE"
    assert (status(session.on, root, "RECLAIM_COMPLETE", 1), status(session.open, root, "file")) == ("OK", "GRACE")
    assert [status(one, ("RECLAIM_COMPLETE", 0)) for one in (session, session, session.beside())] == ["OK", *["COMPLETE_ALREADY"] * 2]
    assert status(session.open, root, "file") == "OK"


def test_the_current_stateid_follows_the_current_file_16_2_3_1_2(server, tree):
    session = Session(server)
    root = session.mount(tree.name)
    session.open(root, "file").write(b"text")
    opening = ("PUTFH", root), ("OPEN", 0, 3, 0, u64(0), "another user", 0, 0, "file")
    read = "READ", CURRENT, u64(0), 9
    assert session(*opening, read)[1] == b"text"
    assert status(session, *opening, ("SAVEFH",), ("PUTROOTFH",), ("RESTOREFH",), read, ("CLOSE", 0, CURRENT)) == "OK"
    assert status(session, *opening, ("PUTFH", root), ("LOOKUP", "file"), read) == "BAD_STATEID"
    assert status(session, *opening, ("CLOSE", 0, CURRENT), read) == "BAD_STATEID"


def test_a_stateid_is_freed_only_without_locks_and_ends_with_its_close_18_38(server, tree):
    session = Session(server)
    root = session.mount(tree.name)
    file, other = session.open(root, "file"), session.open(root, "other", access=1)
    locked = file.lock()
    assert {status(session, ("FREE_STATEID", one.stateid)) for one in (file, locked)} == {"LOCKS_HELD"}
    locked.unlock()
    assert status(session, ("FREE_STATEID", locked.stateid)) == "OK"
    assert (status(other, "READ", file.stateid, u64(0), 1), status(other.write, b"x")) == ("BAD_STATEID", "OPENMODE")
    assert status(other, "OPEN_DOWNGRADE", other.stateid, 0, 3, 0) == "INVAL"
    again = session.open(root, "file")
    assert status(file.close) == "OLD_STATEID"
    again.close()
    assert {status(again.close), status(again.read)} == {"BAD_STATEID"}


def test_asking_for_security_flavors_uses_up_the_current_file_18_45(server, tree):
    session = Session(server)
    root = session.mount(tree.name)
    assert session.on(root, "SECINFO_NO_NAME", 0) == session.on(root, "SECINFO_NO_NAME", 1)
    assert status(session, ("PUTFH", root), ("SECINFO_NO_NAME", 0), ("GETFH",)) == "NOFILEHANDLE"
    assert status(session, ("PUTROOTFH",), ("SECINFO_NO_NAME", 1)) == "NOENT"
    assert status(session, ("SECINFO_NO_NAME", 0)) == "NOFILEHANDLE"


def test_a_stateid_allows_what_its_open_does_also_in_a_later_session_9_1_2(server, tree):
    session, rival = Session(server), Session(server)
    root = session.mount(tree.name)
    first, other = session.open(root, "file", access=1), session.open(root, "other")
    file = session.open(root, "file", access=1)
    locked = file.lock(SHARED)
    session.bare(("DESTROY_SESSION", session.session))
    session.begin()
    assert {status(file.write, b"x"), status(locked.write, b"x"), status(file.lock)} == {"OPENMODE"}
    assert status(other, "WRITE", locked.stateid, u64(0), 0, b"x") == "BAD_STATEID"
    numbered = [(number, *first.stateid[1:]) for number in (0, 1, 2, 9)]
    assert [status(file, "READ", stateid, u64(0), 1) for stateid in numbered] == ["OK", "OLD_STATEID", "OK", "BAD_STATEID"]
    assert session(("TEST_STATEID", 4, *numbered)) == [[0, 10024, 0, 10025]]
    file.close()
    assert status(rival.open(rival.mount(tree.name), "file").lock) == "OK"


def test_a_file_of_the_wrong_type_has_its_own_errors_15_1_2(server, tree):
    session = Session(server)
    root = session.mount(tree.name)
    link, pipe = (session(("PUTFH", root), ("CREATE", *kind, attributes({})), ("GETFH",))[0] for kind in [(5, "target", "link"), (7, "pipe")])
    for call in ("READ", ANONYMOUS, u64(0), 1), ("WRITE", ANONYMOUS, u64(0), 0, b"x"), ("COMMIT", u64(0), 0):
        assert [status(session.on, handle, *call) for handle in (link, pipe, root)] == ["SYMLINK", "WRONG_TYPE", "ISDIR"]
    assert status(session.on, pipe, "READLINK") == "WRONG_TYPE"
    assert status(session, ("PUTFH", root), ("SAVEFH",), ("LINK", "name")) == "ISDIR"
    assert status(session.on, root, "VERIFY", bitmap(11), bytes(4)) == "INVAL"
    assert [status(session.bare, ("BIND_CONN_TO_SESSION", session.session, direction, 0)) for direction in (1, 2)] == ["OK", "INVAL"]


def test_a_late_first_call_of_an_earlier_session_changes_nothing(server, tree):
    """Another node cannot fence a client that has not used an export yet, so the client may have abandoned that session."""
    earlier = Session(server)
    later = earlier.beside()
    making = ("PUTROOTFH",), ("LOOKUP", tree.name), ("CREATE", 2, "directory", attributes({}))
    later(*making)
    later(*making[:2], ("REMOVE", "directory"))
    assert (status(earlier, *making), later.names(later.mount(tree.name))) == ("DELAY", [])
    assert status(earlier, *making) == "OK"
