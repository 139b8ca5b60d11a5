"""`bixi key delete KEY --revoke-hosts`: the mounts, attached volumes and backups of a key are shut out, and no others."""

import contextlib
import copy
import errno
import fcntl
import json
import os
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from backups import Backup
from harness import LEVEL_37, Access, Cluster, command, noise, previous_program, program, stays, wait_for
from identities import Principal, new_account, policy, statement, unique
from machines import CONFLICT, DRY_RUN, MIB, NOT_FOUND, NOT_PERMITTED, USAGE, Machine, cluster_of
from mounts import Tree, errno_of
from nbd import Nbd, NbdError
from signs import running
from tenants import Caller

PARTIAL = 7
DIRECT = statement("bixi:ConnectDirect")
LARGE = noise("large", 8 * MIB)
ONLY_CERTAIN = "rotate-certificates --authority"


def standalone(folder) -> Machine:
    server = Machine(folder)
    server.extra += ["--internal-addr", server.internal]
    return server


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with standalone(tmp_path_factory.mktemp("server")) as server:
        server.start()
        yield server


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with cluster_of(tmp_path_factory.mktemp("server-nodes"), "abc") as machines:
        yield machines


@pytest.fixture
def cluster(nodes):
    """Three nodes that all run and answer."""
    for node in nodes:
        if node.process.poll() is not None:
            node.launch()
    wait_for("all are ready", lambda: all(node.readiness() == (200, 200) for node in nodes))
    wait_for("three replicas answer", lambda: nodes[0].replicas() == (3, 3), pause=0.3)
    nodes[0].wait_disks(None, "in")
    return nodes


def root_key(server: Machine) -> Caller:
    made = server.ask("key", "create", "--user", "root")
    return Caller(server, Principal(Access(server.endpoint, made["access_key"], made["secret_key"]), "root"))


def user_key(server: Machine) -> Caller:
    return Caller(server, Principal(server.access).new_user(DIRECT, statement("sts:AssumeRole")))


def role_session(server: Machine, holder: Principal) -> Caller:
    iam, name = Principal(server.access).iam, unique("role")
    trust = policy(statement("sts:AssumeRole", None, Principal={"AWS": f"{Principal(server.access).arn}"}))
    role = iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    iam.put_role_policy(RoleName=name, PolicyName="own", PolicyDocument=policy(DIRECT, statement("sts:AssumeRole")))
    return Caller(server, holder.holder(holder.sts.assume_role(RoleArn=role, RoleSessionName="host")["Credentials"]))


def id_of(key: Caller) -> str:
    return key.principal.access.access_key


def revoke(server: Machine, key: str, *flags: str, code: int = 0) -> str:
    return server.run("key", "delete", key, "--revoke-hosts", *flags, code=code)


def mount_with(tree: Tree, key: Caller, timeout_s: int = 1, **more):
    """Its calls fail soon if they get no answer. It has been seen to work."""
    mount = tree.mount(f"credentials={key.credentials_path}", f"timeout={timeout_s}", **more)
    assert works(tree, mount)
    return mount


def works(tree: Tree, mount) -> bool:
    """On a loaded machine a single call may miss the short timeout of `mount_with`."""
    return wait_for("it reads", lambda: reads(tree, mount), patience=30)


def reads(tree: Tree, mount) -> bool:
    """Whether it reads a new file, which no cache can hold."""
    name = unique("file")
    tree.server.client(attempts=8).put_object(Bucket=tree.name, Key=name, Body=noise(name, 100_000))
    try:
        assert (mount.path / name).read_bytes() == noise(name, 100_000)
    except OSError as error:
        assert error.errno in (errno.EIO, errno.EACCES), error
        return False
    return True


@contextlib.contextmanager
def opened(path, flags: int = os.O_RDONLY):
    descriptor = os.open(path, flags)
    try:
        yield descriptor
    finally:
        # A revoked mount cannot tell the cluster of it.
        with contextlib.suppress(OSError):
            os.close(descriptor)


@contextlib.contextmanager
def attached(key: Caller, volume: str, folder):
    """The guest of a `bixi volume attach`."""
    socket, log = (folder / f"{id_of(key)}.{suffix}" for suffix in ("nbd", "log"))
    argv = [program(), "volume", "attach", volume, "--nbd-unix", socket]
    argv += ["--admin-addr", key.server.admin, "--credentials", key.credentials_path]
    with open(log, "wb") as out, subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=out, stderr=out) as host:
        try:
            wait_for("it is attached", lambda: "ready" in log.read_text().splitlines() or host.poll() is not None)
            assert host.poll() is None, log.read_text()
            yield Nbd(f"unix:{socket}").go(volume)
        finally:
            host.kill()


def test_the_mount_of_a_revoked_key_reads_nothing_and_another_goes_on(server):
    with Tree(server) as tree:
        key = user_key(server)
        stolen, other = mount_with(tree, key), tree.mount()
        assert id_of(key) in revoke(server, id_of(key), "--dry-run", code=DRY_RUN)
        assert works(tree, stolen)

        done = server.ask("key", "delete", id_of(key), "--revoke-hosts")
        assert (done["is_deleted"], len(done["confirmed"]), done["unconfirmed"]) == (True, 1, [])
        assert done["unnamed_certificates_until_ms"] is None
        assert not reads(tree, stolen) and reads(tree, other)
        assert key.principal.raw.send("GET", "/").code == "InvalidAccessKeyId"
        assert Principal(server.access).iam.list_access_keys(UserName=key.name)["AccessKeyMetadata"] == []


@pytest.mark.long
def test_no_host_is_revoked_by_the_last_root_key_an_unknown_key_or_a_stranger(server):
    root, stranger = server.access.access_key, Caller(server, new_account(server))
    for flags in ((), ("--dry-run",), ("--even-if-unknown",)):
        assert "root" in revoke(server, root, *flags, code=CONFLICT)
    for flags in ((), ("--dry-run",)):
        assert "--even-if-unknown" in revoke(server, "NEVERMADE", *flags, code=NOT_FOUND)
    server.run("key", "delete", "NEVERMADE", "--even-if-unknown", code=USAGE)
    revoke(server, "NEVERMADE", "--even-if-unknown", "--dry-run", code=DRY_RUN)
    revoke(server, "NEVERMADE", code=NOT_FOUND)
    for key in (root, id_of(stranger)):
        stranger.refused(NOT_PERMITTED, "key", "delete", key, "--revoke-hosts")
    assert stranger.volumes() == []
    with Tree(server) as tree:
        assert reads(tree, tree.mount())


@pytest.mark.long
def test_a_text_that_is_no_id_of_a_key_revokes_nothing(server):
    for dry_run in (False, True):
        for text in ("", "x" * 5000, " PASTED", "two\nlines"):
            server.api("keys/revoke-hosts", {"access_key": text, "even_if_unknown": True, "dry_run": dry_run}, status=400)


@pytest.mark.long
def test_an_id_that_only_resembles_a_key_revokes_none_of_its_hosts(server):
    with Tree(server) as tree:
        key = user_key(server)
        mount = mount_with(tree, key)
        for similar in (id_of(key)[:-1], id_of(key) + "A", id_of(key).lower()):
            revoke(server, similar, "--even-if-unknown")
        assert works(tree, mount)


@pytest.mark.long
@pytest.mark.parametrize("name", ["admin", "Ann.Lee+ops_1@example.com"])
def test_a_root_key_that_the_operator_has_named_is_revoked(tmp_path, name):
    with standalone(tmp_path) as server:
        server.environment |= {"BIXI_ROOT_ACCESS_KEY": name, "BIXI_ROOT_SECRET_KEY": "the-first-secret"}
        server.start()
        with Tree(server) as tree:
            first, second = Caller(server, Principal(server.access)), root_key(server)
            stolen, other = mount_with(tree, first), mount_with(tree, second)
            revoke(server, name)
            assert server.access.access_key == id_of(second), "a key can revoke itself"
            assert not reads(tree, stolen) and works(tree, other)


@pytest.mark.long
def test_the_hosts_of_a_key_that_was_deleted_earlier_work_until_they_are_revoked(server):
    with Tree(server) as tree:
        key = root_key(server)
        mount = mount_with(tree, key)
        server.run("key", "delete", id_of(key))
        assert works(tree, mount)
        revoke(server, id_of(key), code=NOT_FOUND)
        assert not server.ask("key", "delete", id_of(key), "--revoke-hosts", "--even-if-unknown")["is_deleted"]
        assert not reads(tree, mount)


@pytest.mark.long
def test_only_the_hosts_of_that_key_are_revoked_and_not_those_of_its_user(server):
    with Tree(server) as tree:
        first, iam = user_key(server), Principal(server.access).iam
        second = Caller(server, first.principal.holder(iam.create_access_key(UserName=first.name)["AccessKey"]))
        stolen, other = mount_with(tree, first), mount_with(tree, second)
        iam.update_access_key(UserName=first.name, AccessKeyId=id_of(first), Status="Inactive")
        assert "deleted" in revoke(server, id_of(first))
        assert not reads(tree, stolen) and works(tree, other)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["session", "role", "role of a role"])
def test_the_host_of_a_session_is_revoked_with_the_key_that_began_it(server, kind):
    key = user_key(server)
    if kind == "session":
        session = Caller(server, key.principal.holder(key.principal.sts.get_session_token()["Credentials"]))
    else:
        session = role_session(server, key.principal)
    if kind == "role of a role":
        session = role_session(server, session.principal)
    with Tree(server) as tree:
        mount = mount_with(tree, session)
        revoke(server, id_of(key))
        assert not reads(tree, mount)
        assert session.send("POST /v1/trees/credentials", {"host": "again"}).status == 403


@pytest.mark.long
def test_one_session_is_revoked_by_its_own_id_and_its_key_works_on(server):
    key = user_key(server)
    session = role_session(server, key.principal)
    with Tree(server) as tree:
        stolen, other = mount_with(tree, session), mount_with(tree, key)
        revoke(server, id_of(session), "--even-if-unknown")
        assert not reads(tree, stolen) and works(tree, other)
        answer = session.send("POST /v1/trees/credentials", {"host": "again"})
        assert answer.status == 403 and b"revoked" in answer.body


@pytest.mark.long
def test_the_id_of_a_session_does_not_cover_further_sessions_and_the_command_says_what_does(server):
    key = user_key(server)
    session = role_session(server, key.principal)
    with Tree(server) as tree:
        mount = mount_with(tree, further := role_session(server, session.principal))
        said = revoke(server, id_of(session), "--even-if-unknown")
        assert "that session stays valid" in said and "Revoke the key that began it" in said
        assert works(tree, mount)
        revoke(server, id_of(key))
        assert further.send("POST /v1/trees/credentials", {"host": "again"}).status == 403
        assert not reads(tree, mount)


@pytest.mark.long
def test_a_revoked_mount_stays_out_of_a_restarted_standalone_server_and_can_be_unmounted(server):
    with Tree(server) as tree:
        key = root_key(server)
        stolen, other = mount_with(tree, key), tree.mount()
        revoke(server, id_of(key))
        server.kill()
        server.start()
        assert not server.ask("key", "delete", id_of(key), "--revoke-hosts")["is_deleted"], "it can be repeated"
        assert reads(tree, other)
        assert errno_of((stolen.path / "planted").mkdir) in (errno.EIO, errno.EACCES) and not (other.path / "planted").exists()
        stays("it reads nothing", lambda: not reads(tree, stolen), 3)
        wait_for("its log says why", lambda: "revoked" in stolen.log.read_text())
        subprocess.run(["umount", stolen.path], check=True, timeout=60)
        stolen.process.wait(60)


@pytest.mark.long
def test_a_revoked_backup_of_the_metadata_gets_nothing_new(server, tmp_path):
    host = copy.copy(server)
    host.key_file = (key := root_key(server)).credentials_path
    with Backup(host, tmp_path / "stolen") as stolen, Backup(server, tmp_path / "other") as other:
        stolen.catch_up()
        revoke(server, id_of(key))
        server.run("bucket", "create", mark := unique("later"))
        other.catch_up()

        def lacks_it() -> bool:
            return not any(mark.encode() in path.read_bytes() for path in stolen.directory.glob("entries-*"))

        stays("the revoked backup lacks the new bucket", lacks_it, 5)
        wait_for("its log says why", lambda: "revoked" in stolen.log.read_text())


@pytest.fixture
def administrators(tmp_path):
    """The holders of the three roles, and the root user, who has none."""
    with Machine(tmp_path) as server:
        server.start()
        holders = {role: Caller(server, new_account(server)) for role in ("system", "security", "audit")}
        lines = [f'{role} = ["{id_of(holder)}"]' for role, holder in holders.items()]
        (tmp_path / "bixi.toml").write_text("\n".join(["[audit.roles]", *lines]))
        server.extra += ["--config", str(tmp_path / "bixi.toml"), "--audit-dir", str(tmp_path / "audit")]
        server.restart()
        yield holders | {"root": Caller(server, Principal(server.access))}


@pytest.mark.long
def test_only_the_security_administrator_revokes_and_the_audit_log_names_the_key(administrators):
    security = administrators.pop("security")
    key = security.bixi("key", "create", "--user", "anna")["access_key"]
    for caller in administrators.values():
        assert "security" in caller.refused(NOT_PERMITTED, "key", "delete", key, "--revoke-hosts")
    assert security.bixi("key", "delete", key, "--revoke-hosts")["is_deleted"]
    records = administrators["audit"].bixi("audit", "list", "--changes")["records"]
    assert [one["resource"] for one in records if one["action"] == "admin:RevokeHosts"] == [key] * 4


@pytest.mark.long
def test_the_key_of_an_administrator_is_not_deleted_with_its_hosts(administrators):
    security, auditor = administrators["security"], administrators["audit"]
    for flags in ((), ("--revoke-hosts", "--dry-run"), ("--revoke-hosts",)):
        assert "[audit.roles]" in security.refused(NOT_PERMITTED, "key", "delete", id_of(auditor), *flags)
    auditor.bixi("audit", "verify")


@pytest.mark.long
def test_a_dev_cluster_revokes_a_mount(tmp_path):
    with running(Cluster(tmp_path / "dev", meta=1, chunk=2, redundancy="copies:2")) as dev, Tree(dev) as tree:
        key = tree.run("key", "create", "--user", "root")
        (tmp_path / "key").write_text(f"access_key={key['access_key']}\nsecret_key={key['secret_key']}\n")
        stolen, other = tree.mount(f"credentials={tmp_path / 'key'}", "timeout=1"), tree.mount()
        assert works(tree, stolen)
        done = tree.run("key", "delete", key["access_key"], "--revoke-hosts")
        assert {"meta-1", "chunk-1", "chunk-2"} <= set(done["confirmed"]) and done["unconfirmed"] == []
        assert not reads(tree, stolen) and reads(tree, other)


@pytest.mark.long
def test_after_an_upgrade_only_a_new_authority_is_certain_to_shut_out_older_hosts(tmp_path, monkeypatch):
    if not os.path.exists(released := previous_program(LEVEL_37)):
        pytest.skip(f"`make previous` builds the program of {LEVEL_37}")
    monkeypatch.setenv("BIXI_TEST_PROGRAM", released)
    with cluster_of(tmp_path, "a", redundancy=None) as (a,), Tree(a) as tree:
        old, kept = root_key(a), root_key(a)
        unnamed, other = mount_with(tree, old), mount_with(tree, kept)
        monkeypatch.delenv("BIXI_TEST_PROGRAM")
        a.restart()
        for argv in (["key", "delete", id_of(old), "--revoke-hosts"], ["cluster", "rotate-secrets", "--yes"]):
            assert "bixi cluster finalize" in a.run(*argv, code=CONFLICT)
        assert old.volumes() == [], "the key is not deleted"
        a.run("cluster", "finalize")
        assert works(tree, other), "the released mount"

        named = mount_with(tree, new := root_key(a), binary=released)
        assert ONLY_CERTAIN in revoke(a, id_of(new))
        assert not reads(tree, named), "a released host whose certificate is new"
        assert ONLY_CERTAIN in revoke(a, id_of(old))
        a.run("cluster", "rotate-certificates", "--authority")
        assert ONLY_CERTAIN not in revoke(a, id_of(old))
        assert works(tree, other), "the released mount"
        assert not reads(tree, unnamed)


@pytest.mark.long
@pytest.mark.alone
def test_a_revoked_mount_reads_nothing_after_five_seconds_and_others_do_not_pause(cluster):
    a, b, _ = cluster
    with Tree(a) as tree, ThreadPoolExecutor() as pool:
        key = root_key(a)
        stolen, other = mount_with(tree, key, timeout_s=4), tree.mount()
        (other.path / "large").write_bytes(LARGE)
        with opened(stolen.path / "large") as file:
            assert os.pread(file, 100, 0) == LARGE[:100]
            began, pauses = time.monotonic(), []
            revocation = pool.submit(b.ask, "key", "delete", id_of(key), "--revoke-hosts")
            while (now := time.monotonic()) < began + 5:
                (other.path / "busy").write_bytes(LARGE[:100_000])
                pauses.append(time.monotonic() - now)
            assert errno_of(os.pread, file, 100, 7 * MIB) in (errno.EIO, errno.EACCES), "though it knows where the chunks lie"
        assert not reads(tree, stolen)
        assert revocation.result()["confirmed"] == ["a", "b", "c"] and max(pauses) < 2, max(pauses)


@pytest.mark.long
def test_a_node_that_is_down_is_named_and_refuses_the_host_when_it_is_back(cluster):
    a, b, c = cluster
    with Tree(a) as tree:
        key = user_key(a)
        stolen, other = mount_with(tree, key, timeout_s=4), tree.mount()
        (other.path / "large").write_bytes(LARGE)
        with opened(stolen.path / "large") as file:
            assert os.pread(file, 100, 0) == LARGE[:100]
            c.kill()
            assert "have not confirmed: c." in revoke(a, id_of(key), code=PARTIAL)
            assert not reads(tree, stolen)
            # It has a copy of every chunk, and nobody to tell it of the revocation.
            for node in (a, b):
                node.kill()
            c.launch()
            stays("it serves nothing", lambda: errno_of(os.pread, file, 100, 7 * MIB) in (errno.EIO, errno.EACCES), 5)
        for node in (a, b):
            node.launch()
        wait_for("all are ready", lambda: all(node.readiness() == (200, 200) for node in cluster))
        assert c.ask("key", "delete", id_of(key), "--revoke-hosts")["confirmed"] == ["a", "b", "c"]
        assert reads(tree, other) and not reads(tree, stolen)


@pytest.mark.long
def test_a_new_leader_refuses_a_revoked_mount(cluster):
    (leader,) = [node for node in cluster if node.name == cluster[0].status()["meta"]["leader"]]
    asked = next(node for node in cluster if node is not leader)
    with Tree(asked) as tree:
        key = root_key(asked)
        stolen, other = mount_with(tree, key), tree.mount()
        revoke(asked, id_of(key))
        leader.kill()
        assert reads(tree, other)
        stays("it reads nothing", lambda: not reads(tree, stolen), 3)
        leader.start()
        stays("it reads nothing", lambda: not reads(tree, stolen), 3)


@pytest.mark.long
def test_a_node_that_hangs_is_named(cluster):
    leader = cluster[0].status()["meta"]["leader"]
    asked, hanging = [node for node in cluster if node.name != leader]
    key = root_key(asked)
    hanging.signal(signal.SIGSTOP)
    try:
        done = command(["key", "delete", id_of(key), "--revoke-hosts", "-o", "json"], asked.admin, asked.credentials_path)
    finally:
        hanging.signal(signal.SIGCONT)
    assert done.returncode == PARTIAL and json.loads(done.stdout)["unconfirmed"] == [hanging.name], done
    assert hanging.ask("key", "delete", id_of(key), "--revoke-hosts")["unconfirmed"] == []


@pytest.mark.long
def test_keys_that_are_revoked_at_once_through_different_nodes_are_all_revoked(cluster):
    with Tree(cluster[0]) as tree, ThreadPoolExecutor() as pool:
        keys = [user_key(node) for node in cluster]
        mounts = [mount_with(tree, key) for key in keys]
        list(pool.map(revoke, cluster, map(id_of, keys)))
        assert [reads(tree, mount) for mount in mounts] == [False] * 3


@pytest.mark.long
def test_the_volume_and_the_locks_of_a_revoked_host_go_to_the_next_owner(cluster, tmp_path):
    a, b, _ = cluster
    a.run("volume", "create", volume := unique("volume"), "--size", "4M", "--encrypt")
    key = user_key(a)
    with Tree(a) as tree, attached(key, volume, tmp_path) as guest:
        guest.write(0, b"before")
        stolen, other = mount_with(tree, key, timeout_s=4), tree.mount()
        (other.path / "lock").touch()
        with opened(stolen.path / "lock", os.O_RDWR) as held, opened(other.path / "lock", os.O_RDWR) as wanted:

            def takes_the_lock() -> bool:
                with contextlib.suppress(BlockingIOError):
                    fcntl.flock(wanted, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    return True
                return False

            fcntl.flock(held, fcntl.LOCK_EX)
            assert not takes_the_lock()
            revoke(b, id_of(key))
            guest.socket.settimeout(3)
            with pytest.raises((TimeoutError, NbdError)):
                guest.write(0, b"thief!")
            wait_for("the lock is free", takes_the_lock, pause=0.5)
        for log in (stolen.log, tmp_path / f"{id_of(key)}.log"):
            wait_for(f"{log.name} says why", lambda log=log: "revoked" in log.read_text())
        b.wait_detached()
        with attached(user_key(b), volume, tmp_path) as heir:
            assert heir.read(0, 6) == b"before"
            heir.write(0, b"after!")
            assert heir.read(0, 6) == b"after!"
