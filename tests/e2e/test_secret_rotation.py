"""`bixi cluster rotate-secrets`: what a node held before opens nothing new, and all that is in use goes on."""

import contextlib
import http.server
import json
import secrets
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import nfs
from backups import Backup, lose_replicas, recovered
from harness import Cluster, free_port, noise, stays, wait_for
from identities import Principal, new_account, statement, unique
from machines import CONFLICT, DRY_RUN, NOT_PERMITTED, UNAVAILABLE, USAGE, Machine, Objects, cluster_of, get, joined
from mounts import Tree
from nbd import Nbd
from remotes import REMOTE, Source, Store
from signs import running
from sites import contents
from tenants import Caller
from test_certificates import is_let_in
from test_events import Webhook, rule

ROTATE, EXPOSED = ("cluster", "rotate-secrets"), ("cluster", "exposed-secrets")
FINDING = "old_secrets_in_use"
SECRETS = "node-secrets.json"
LEN = 100_000


def machine(folder, name: str = "a", dirs: int = 1) -> Machine:
    port = free_port()
    made = Machine(folder, name, dirs, extra=("--nfs-addr", f"127.0.0.1:{port}", "--outbound-allow", "127.0.0.1"))
    made.nfs_port = port
    return made


@pytest.fixture
def server(tmp_path):
    with machine(tmp_path) as server:
        server.start()
        yield server
        assert "panicked" not in server.log.read_text(errors="replace")


@pytest.fixture
def webhook():
    with http.server.HTTPServer(("127.0.0.1", 0), Webhook) as receiver:
        receiver.calls, receiver.status, receiver.url = [], 200, f"http://127.0.0.1:{receiver.server_port}/"
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        yield receiver
        receiver.shutdown()


class InUse:
    """Encrypted objects, an IAM user, and an encrypted volume with an export."""

    def __init__(self, node: Machine):
        self.objects = Objects(node, unique("bucket")).put("before", ServerSideEncryption="AES256")
        self.user, self.volume = Principal(node.access).new_user(statement("s3:*")), unique("volume")
        node.run("volume", "create", self.volume, "--size", "4M", "--encrypt")
        self.export = node.ask("export", "create", "--volume", self.volume, "--from", "127.0.0.1")
        node.write_volume(self.export["name"], noise(self.volume, LEN))

    def session(self) -> Principal:
        return self.user.holder(self.user.sts.get_session_token()["Credentials"])

    def check(self, *nodes: Machine) -> None:
        for node in nodes:
            self.objects.check(node)
            assert answer_to(self.user, node) == 200
            assert node.ask("export", "show", self.export["id"], "--secret")["name"] == self.export["name"]
            assert node.read_volume(self.export["name"], LEN) == noise(self.volume, LEN)


def answer_to(holder: Principal, node: Machine) -> int:
    return holder.at(node).raw.send("GET", "/", headers={"x-amz-security-token": holder.token} if holder.token else {}).status


def held(node: Machine) -> dict:
    """The files that a rotation replaces."""
    files = [node.dirs[0] / name for name in ("authority.json", "root-key", SECRETS)]
    return {file.name: file.read_text() for file in files if file.exists()}


def node_secrets(directory) -> list:
    return [one["secret"] for one in json.loads((directory / SECRETS).read_text())["secrets"]]


def exposed(node: Machine) -> set:
    return {(one["kind"], one["name"]) for one in node.ask(*EXPOSED)["secrets"]}


def has_finding(node: Machine) -> bool:
    return FINDING in {code for code, _ in node.findings()}


def try_to_join(node: Machine, token: str):
    return node.local("cluster", "join", token.strip(), *node.dirs, "--internal-addr", node.internal, "--name", node.name)


def rotate_until_done(node: Machine) -> None:
    """Nodes forget an exchange of the authority that was given up only after a minute."""

    def is_done() -> bool:
        done = node.command(*ROTATE, "--yes", text=True)
        assert done.returncode == 0 or (done.returncode == CONFLICT and "exchange" in done.stderr), done
        return done.returncode == 0

    wait_for("the command can be given again", is_done, patience=150, pause=5)


def wait_ready(nodes: list) -> None:
    wait_for("all are ready", lambda: all(node.readiness() == (200, 200) for node in nodes))
    wait_for("three replicas answer", lambda: nodes[0].replicas() == (3, 3), pause=0.3)


def test_a_rotation_ends_temporary_credentials_and_lists_the_keys_and_exports_that_go_on(server):
    used, before = InUse(server), held(server)
    session, guest = used.session(), Nbd(server.nbd).go(used.export["name"])
    assert answer_to(session, server) == 200

    listed = server.ask(*ROTATE, "--yes")["exposed"]
    assert answer_to(session, server) in (400, 403) and answer_to(used.session(), server) == 200
    assert guest.read(0, LEN) == noise(used.volume, LEN)
    guest.disconnect()
    assert held(server)["root-key"] != before["root-key"] and (server.dirs[0] / SECRETS).stat().st_mode & 0o077 == 0
    assert (listed["count"], listed["awaiting_seal"]) == (3, 0)
    old = {("root_credentials", server.access.access_key), ("iam_key", used.user.access.access_key), ("export", used.export["id"])}
    assert exposed(server) == old
    used.check(server)
    assert not [secret for secret in node_secrets(server.dirs[0]) if secret in server.log.read_text()]


@pytest.mark.long
def test_a_dry_run_and_an_unconfirmed_or_wrong_list_of_nodes_change_nothing(server):
    session, before = InUse(server).session(), held(server)
    server.run(*ROTATE, "--dry-run", code=DRY_RUN)
    assert "--nodes" in server.run(*ROTATE, code=USAGE)
    for flags in ((), ("--dry-run",)):
        server.run(*ROTATE, "--nodes", "other", *flags, code=CONFLICT)
    assert held(server) == before and answer_to(session, server) == 200
    assert server.ask(*EXPOSED)["generation"] == 0


@pytest.mark.long
def test_exports_of_each_of_two_rotations_keep_their_names_and_handles(server):
    def export() -> tuple:
        made = server.ask("export", "create", "--tree", "tree", "--from", "127.0.0.1", "--any-port", "--squash", "none")
        client = nfs.Client(server, uid=0)
        return made, client, client.lookup(client.mount(f"/{made['name']}"), "file")

    server.run("bucket", "create", "tree", "--kind", "tree")
    server.client().put_object(Bucket="tree", Key="file", Body=b"content")
    exports, uses = [export()], [InUse(server)]
    for generation in (1, 2):
        session = uses[0].session()
        assert server.ask(*ROTATE, "--yes")["exposed"]["generation"] == generation
        assert answer_to(session, server) in (400, 403)
        old = {made["id"] for made, _, _ in exports} | {used.export["id"] for used in uses}
        exports.append(export())
        uses.append(InUse(server))
        assert {name for kind, name in exposed(server) if kind == "export"} == old
        assert [client.read(handle) for _, client, handle in exports] == [b"content"] * len(exports)
    server.restart()
    for made, _, handle in exports:
        client = nfs.Client(server, uid=0)
        assert client.read(handle) == client.read(client.lookup(client.mount(f"/{made['name']}"), "file")) == b"content"
    for used in uses:
        used.check(server)


@pytest.mark.long
def test_an_encrypted_upload_and_a_presigned_url_outlast_a_rotation_unless_a_session_signed_it(server):
    used, s3 = InUse(server), server.client()
    named = {"Bucket": used.objects.bucket, "Key": "parts"}
    upload = named | {"UploadId": s3.create_multipart_upload(**named, ServerSideEncryption="AES256")["UploadId"]}
    bodies = [noise("part", 5 << 20), b"last"]
    tags = [s3.upload_part(**upload, PartNumber=1, Body=bodies[0])["ETag"]]
    signers = [one.client("s3", signature_version="s3v4") for one in (used.user, used.session())]
    urls = [one.generate_presigned_url("list_objects_v2", {"Bucket": named["Bucket"]}).removeprefix(server.endpoint) for one in signers]
    assert [get(server.s3, url)[0] for url in urls] == [200, 200]
    server.run(*ROTATE, "--yes")
    assert get(server.s3, urls[0])[0] == 200 and get(server.s3, urls[1])[0] in (400, 403)
    tags.append(s3.upload_part(**upload, PartNumber=2, Body=bodies[1])["ETag"])
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": at, "ETag": tag} for at, tag in enumerate(tags, 1)]})
    assert s3.get_object(**named)["Body"].read() == b"".join(bodies)


@pytest.mark.long
def test_the_finding_ends_when_the_old_secrets_are_replaced(server):
    used, tenant, root = InUse(server), new_account(server), server.access.access_key
    assert not has_finding(server)
    server.run(*ROTATE, "--yes")
    server.api.finding(FINDING)
    server.run("key", "create", "--user", "root")
    iam, user_key = Principal(server.access).iam, used.user.access.access_key
    iam.create_access_key(UserName=used.user.name)
    for status in ("Inactive", "Active"):
        iam.update_access_key(UserName=used.user.name, AccessKeyId=user_key, Status=status)
    keys = {("root_credentials", root), ("access_key", tenant.access.access_key), ("iam_key", user_key)}
    assert exposed(server) == {*keys, ("export", used.export["id"])}
    for _, key in sorted(keys):
        server.run("key", "delete", key, "--revoke-hosts")
    assert exposed(server) == {("export", used.export["id"])} and has_finding(server)
    server.run("export", "delete", used.export["id"])
    assert "No secret" in server.run(*EXPOSED)
    server.api.resolved(FINDING)


@pytest.mark.long
def test_an_acceptance_ends_the_finding_until_the_next_rotation(server):
    assert not server.ask(*EXPOSED, "--accept")["is_accepted"]
    server.run(*ROTATE, "--yes")
    server.run(*EXPOSED, "--accept", "--dry-run", code=DRY_RUN)
    for generation in (0, 2):
        server.api("cluster/secrets/exposed", {"generation": generation}, status=409)
    server.api.finding(FINDING)
    accepted = server.ask(*EXPOSED, "--accept")
    assert (accepted["is_accepted"], accepted["count"]) == (True, 1)
    server.api.resolved(FINDING)
    server.restart()
    assert server.ask(*EXPOSED, "--accept") == accepted and not has_finding(server)

    assert not server.ask(*ROTATE, "--yes")["exposed"]["is_accepted"]
    server.api("cluster/secrets/exposed", {"generation": accepted["generation"]}, status=409)
    server.api.finding(FINDING)


def add_target(server: Machine, url: str, token: str, *flags: str) -> None:
    (server.folder / "token").write_text(token)
    server.run("event-target", "add", "hook", url, "--token-file", server.folder / "token", *flags)


@pytest.mark.long
def test_an_event_target_goes_on_and_is_listed_until_its_token_is_another(server, webhook):
    add_target(server, webhook.url, "sesame")
    (s3 := server.client()).create_bucket(Bucket="watched")
    s3.put_bucket_notification_configuration(Bucket="watched", NotificationConfiguration={"QueueConfigurations": [rule("hook")]})
    server.run(*ROTATE, "--yes")
    server.restart()
    server.client().put_object(Bucket="watched", Key="after", Body=b"")
    wait_for("the event comes", lambda: (200, "Bearer sesame", "after") in webhook.calls)
    assert ("event_target", "hook") in exposed(server)
    add_target(server, webhook.url, "sesame")
    assert ("event_target", "hook") in exposed(server), "the same token was stored again"
    add_target(server, webhook.url, "sesame", "--format", "minio")
    assert ("event_target", "hook") in exposed(server), "the same token was stored with another setting"
    add_target(server, webhook.url, "another")
    assert ("event_target", "hook") not in exposed(server)


@pytest.mark.long
def test_a_remote_goes_on_and_is_listed_until_its_key_is_another(server, tmp_path):
    with Machine(tmp_path, "store") as other:
        other.start()
        source, store = Source(server, "source", server.nbd), Store(other.access, tmp_path)
        source.plan(store)
        bucket = source.new_bucket(before=b"one")
        source.back_up()
        server.run(*ROTATE, "--yes")
        server.restart()
        source.s3.put_object(Bucket=bucket, Key="after", Body=b"two")
        source.back_up()
        assert contents(source.s3, source.restored(bucket)) == {"before": b"one", "after": b"two"}

        both = {("remote_credentials", REMOTE), ("backup_key", REMOTE)}
        for flags in (("--bandwidth", "50M"), store.with_secret):
            server.run("remote", "set", REMOTE, *flags)
            assert both <= exposed(server), flags
        server.run("backup", "set", REMOTE, *store.with_passphrase, "--every", "off")
        assert both <= exposed(server)
        key = other.ask("key", "create", "--user", "root")
        server.run("remote", "set", REMOTE, "--access-key", key["access_key"], "--secret-key-file", store.file(key["secret_key"]))
        assert both & exposed(server) == {("backup_key", REMOTE)}
        source.back_up()


@pytest.mark.long
def test_only_the_security_administrator_rotates_lists_and_accepts(server, tmp_path):
    holders = {role: Caller(server, new_account(server)) for role in ("system", "security", "audit")}
    commands = [(*ROTATE, "--yes"), (*ROTATE, "--nodes", "server"), EXPOSED, (*EXPOSED, "--accept")]
    for stranger in (holders["security"], Caller(server, Principal(server.access).new_user(statement("*")))):
        for argv in commands:
            stranger.refused(NOT_PERMITTED, *argv)
    lines = [f'{role} = ["{holder.principal.access.access_key}"]' for role, holder in holders.items()]
    (tmp_path / "bixi.toml").write_text("\n".join(["[audit.roles]", *lines]))
    server.extra += ["--config", str(tmp_path / "bixi.toml"), "--audit-dir", str(tmp_path / "audit")]
    server.restart()
    for caller in (holders["system"], holders["audit"], Caller(server, Principal(server.access))):
        for argv in commands:
            assert "security" in caller.refused(NOT_PERMITTED, *argv)
    assert holders["security"].bixi(*ROTATE, "--yes")["exposed"]["generation"] == 1
    assert holders["security"].bixi(*EXPOSED, "--accept")["is_accepted"]
    done = {one["action"] for one in holders["audit"].bixi("audit", "list", "--changes")["records"] if not one["error"]}
    assert {"admin:RotateSecrets", "admin:AcceptExposedSecrets"} <= done
    holders["audit"].bixi("audit", "verify")


@pytest.mark.long
def test_the_node_secrets_from_before_a_rotation_open_no_key_and_none_is_made_in_their_place(server, tmp_path):
    used = InUse(server)
    server.run(*ROTATE, "--yes")
    files, root = list(server.dirs[0].glob(f"*{SECRETS}")), Principal(server.access)
    stolen = {file: file.read_bytes() for file in files}
    server.run(*ROTATE, "--yes")
    assert server.stop() == 0
    present = {file: file.read_bytes() for file in files}
    for file, content in stolen.items():
        file.write_bytes(content)
    server.log.unlink()
    server.launch()
    server.logged(SECRETS)
    if server.process.poll() is None and get(server.s3, "/health/ready")[0]:
        assert answer_to(root, server) >= 500, "a key that cannot be opened is not a wrong key"
    server.kill()
    for file, content in present.items():
        file.write_bytes(content)
    server.start()
    used.check(server)


@pytest.mark.long
def test_a_directory_that_is_added_or_has_lost_its_file_gets_the_node_secrets(server, tmp_path):
    used = InUse(server)
    server.run(*ROTATE, "--yes")
    first, known = server.dirs[0], node_secrets(server.dirs[0])
    server.dirs.insert(0, tmp_path / "new")
    server.restart()
    assert node_secrets(tmp_path / "new") == known
    assert server.stop() == 0
    for file in first.glob(f"*{SECRETS}"):
        file.write_text("{")
    server.start()
    wait_for("it is mended", lambda: known[0] in (first / SECRETS).read_text(), patience=30)
    used.check(server)


@pytest.mark.long
def test_a_backup_of_the_metadata_from_before_a_rotation_opens_and_can_be_rotated_again(tmp_path):
    with machine(tmp_path, dirs=3) as server:
        server.start()
        used = InUse(server)
        server.run(*ROTATE, "--yes")
        with Backup(server, tmp_path / "backup") as backup:
            backup.catch_up()
        server.run(*ROTATE, "--yes")
        session = used.session()
        lose_replicas(server)
        recovered(server, "--from", backup.directory)
        used.check(server)
        server.api.finding("rotation_unfinished")
        assert server.ask(*ROTATE, "--yes")["exposed"]["generation"] == 3
        server.api.resolved("rotation_unfinished")
        assert answer_to(session, server) in (400, 403)
        server.restart()
        used.check(server)


@pytest.mark.long
def test_a_standalone_server_that_was_rotated_becomes_a_cluster(server, tmp_path):
    used = InUse(server)
    server.run(*ROTATE, "--yes")
    assert server.stop() == 0
    with joined([server, machine(tmp_path, "b")], redundancy=None) as nodes:
        used.check(*nodes)


@pytest.mark.long
def test_two_rotations_at_once_lose_nothing(server):
    used = InUse(server)
    session = used.session()
    with ThreadPoolExecutor() as pool:
        done = list(pool.map(lambda _: server.command(*ROTATE, "--yes", text=True), range(2)))
    assert {one.returncode for one in done} in ({0}, {0, CONFLICT}), done
    assert answer_to(session, server) in (400, 403)
    server.restart()
    used.check(server)


@pytest.mark.long
def test_a_crash_of_a_standalone_server_at_any_step_loses_nothing(tmp_path):
    with machine(tmp_path, dirs=3) as server, ThreadPoolExecutor(1) as pool:
        server.start()
        used = InUse(server)
        session = used.session()

        def files(directory: int, pattern: str):
            return lambda: {(file.name, file.stat().st_ino) for file in server.dirs[directory].glob(pattern) if file.exists()}

        def generation() -> int:
            return server.api("cluster/secrets/exposed")["generation"]

        for seen in (files(0, "root-key.*"), files(0, SECRETS), files(2, SECRETS), generation):
            before = seen()
            rotation = pool.submit(server.command, *ROTATE, "--yes")
            wait_for("it is under way", lambda before=before, seen=seen: seen() != before, pause=0.001)
            server.kill()
            assert rotation.result().returncode != 0
            server.start()
            used.check(server)
        assert server.ask(*ROTATE, "--yes")["exposed"]["awaiting_seal"] == 0
        server.kill()
        server.start()
        assert answer_to(session, server) in (400, 403)
        used.check(server)


@pytest.mark.long
def test_a_command_that_loses_its_server_says_to_repeat_the_rotation(server):
    with ThreadPoolExecutor(1) as pool:
        rotation = pool.submit(server.run, *ROTATE, "--yes", code=UNAVAILABLE)
        wait_for("it is under way", (server.dirs[0] / SECRETS).exists, pause=0.001)
        server.kill()
        assert "again" in rotation.result()


@pytest.mark.long
def test_a_root_key_in_a_file_of_the_operator_is_rotated_to_the_one_beside_it(tmp_path):
    key, following = tmp_path / "key", tmp_path / "key.next"
    key.write_text(secrets.token_hex(32))
    with Machine(tmp_path, extra=("--root-key", str(key))) as server, ThreadPoolExecutor(1) as pool:
        server.start()
        used = InUse(server)
        session = used.session()
        for flag in ("--yes", "--dry-run"):
            said = server.run(*ROTATE, flag, code=CONFLICT)
            assert "nothing was changed" in said and following.name in said
        assert answer_to(session, server) == 200 and held(server) == {}

        following.write_text(secrets.token_hex(32))
        rotation = pool.submit(server.command, *ROTATE, "--yes")
        wait_for("the root key is replaced", (server.dirs[0] / SECRETS).exists, pause=0.001)
        server.kill()
        assert rotation.result().returncode != 0
        server.start()
        server.run(*ROTATE, "--yes")
        assert answer_to(session, server) in (400, 403)
        assert "holds the key in use" in server.run(*ROTATE, "--yes", code=CONFLICT), "the next rotation needs another key"
        following.replace(key)
        server.restart()
        used.check(server)
        assert not list(server.folder.rglob("root-key*"))


@pytest.mark.long
def test_a_dev_cluster_refuses_to_rotate_its_secrets(tmp_path):
    with running(Cluster(tmp_path / "dev", meta=1, chunk=1, redundancy="copies:1")) as cluster:
        done = cluster.command(*ROTATE, "--yes")
        assert done.returncode == CONFLICT and b"bixi dev" in done.stderr, done


@pytest.mark.long
def test_a_copy_of_a_removed_node_neither_connects_nor_holds_a_new_secret(tmp_path):
    with contextlib.ExitStack() as stack:
        a, b, c, d = stack.enter_context(cluster_of(tmp_path, "abcd"))
        used, token = InUse(a), d.run("cluster", "token")
        session, before = used.session(), held(a)
        assert [answer_to(session, node) for node in (a, b, c)] == [200] * 3
        d.kill()
        thief = stack.enter_context(Machine(tmp_path, "thief"))
        shutil.copytree(d.dirs[0], thief.dirs[0])
        certificates = json.loads((thief.dirs[0] / "tls.json").read_text())
        assert is_let_in(a.internal, certificates, tmp_path)

        said = a.run(*ROTATE, "--nodes", "a,b,c,d", code=CONFLICT)
        assert "node d " in said and "bixi cluster remove d --lost" in said
        a.run("cluster", "remove", "d", "--lost", "--yes")
        assert "--nodes 'a,b,c'" in a.run(*ROTATE, code=USAGE)
        for names in ("a,b", "a,b,b", "a,b,c,d", "A,B,C"):
            assert "nothing was changed" in a.run(*ROTATE, "--nodes", names, code=CONFLICT)
        assert [held(node) for node in (a, b, c)] == [before] * 3 and answer_to(session, a) == 200

        tree = stack.enter_context(Tree(a))
        mount, guest = tree.mount(), Nbd(c.nbd).go(used.export["name"])
        b.run(*ROTATE, "--nodes", "c, a,b")
        assert all(answer_to(session, node) in (400, 403) for node in (a, b, c))
        fresh = used.session()
        assert [answer_to(fresh, node) for node in (a, b, c)] == [200] * 3
        assert guest.read(0, LEN) == noise(used.volume, LEN)
        guest.disconnect()
        (mount.path / "after").write_bytes(noise("after", LEN))
        wait_for("all hold the same", lambda: held(a) == held(b) == held(c), patience=30)
        assert not set(held(a).values()) & set(before.values())

        assert not [node.name for node in (a, b, c) if is_let_in(node.internal, certificates, tmp_path)]
        assert try_to_join(Machine(tmp_path, "e"), token).returncode != 0
        thief.launch()
        wait_for("it has started or ended", lambda: thief.process.poll() is not None or get(thief.admin, "/health/ready")[0])
        stays("the copy serves nothing", lambda: 200 not in thief.readiness(), 10)
        assert held(thief) == before
        used.check(a, b, c)


@pytest.mark.long
def test_a_removed_node_that_held_the_metadata_and_runs_throughout_learns_no_new_secret(tmp_path):
    with cluster_of(tmp_path, "abc", redundancy="copies:2") as (a, b, c):
        used, before = InUse(a), held(c)
        c.kill()
        a.wait_disks("c", "silent")
        a.run("cluster", "remove", "c", "--lost", "--yes")
        c.launch()
        wait_for("it has started or ended", lambda: c.process.poll() is not None or get(c.admin, "/health/ready")[0])
        a.run(*ROTATE, "--nodes", "a,b")
        a.run("bucket", "create", mark := unique("later"))
        news = [mark, *node_secrets(a.dirs[0]), held(a)["root-key"].strip()]

        def knows_nothing() -> bool:
            files = [file for file in c.dirs[0].iterdir() if file.name.startswith(("log-", "root-key", SECRETS))]
            return held(c) == before and not [new for file in files for new in news if new.encode() in file.read_bytes()]

        stays("it has learnt nothing", knows_nothing, 10, pause=2)
        assert 200 not in c.readiness()
        used.check(a, b)


@pytest.mark.long
def test_no_node_joins_during_a_rotation_and_one_that_joins_later_has_all_secrets(tmp_path):
    with cluster_of(tmp_path, "ab", redundancy=None) as (a, b), Machine(tmp_path, "late") as late, ThreadPoolExecutor(1) as pool:
        used, token = InUse(a), b.run("cluster", "token")
        rotation = pool.submit(a.run, *ROTATE, "--yes")
        for step in ("it is trusted besides the old one", "it signs", "it alone is trusted"):
            b.logged(step)
            made = b.command("cluster", "token", text=True)
            for one in [made.stdout] * (made.returncode == 0) + [token]:
                refused = try_to_join(late, one)
                assert refused.returncode != 0 and held(late) == {}, (step, refused)
        rotation.result()
        assert try_to_join(late, token).returncode != 0
        late.join(b)
        late.start()
        used.check(late)
        assert answer_to(used.session(), late) == 200

        known = node_secrets(a.dirs[0])
        b.run("disk", "add", tmp_path / "added", "--node", "b")
        wait_for("the new disk has them", lambda: (tmp_path / "added" / SECRETS).exists(), patience=30)
        assert node_secrets(tmp_path / "added") == node_secrets(late.dirs[0]) == known
        for node in (late, a):
            assert node.stop() == 0
            for file in node.dirs[0].glob(f"*{SECRETS}"):
                file.unlink()
            node.start()
            used.check(node)
            assert node_secrets(node.dirs[0]) == known, "it has fetched what it had lost"


@pytest.mark.long
@pytest.mark.parametrize("argv", [("cluster", "rotate-certificates", "--authority"), (*ROTATE, "--yes")], ids=["authority", "secrets"])
def test_a_node_that_has_joined_before_and_starts_during_a_rotation_gets_no_new_secret(tmp_path, argv):
    with cluster_of(tmp_path, "a", redundancy=None) as (a,), Machine(tmp_path, "late") as late, ThreadPoolExecutor(1) as pool:
        used = InUse(a)
        late.join(a)
        before, rotation = held(late), pool.submit(a.command, *argv, text=True)
        a.logged("it is trusted besides the old one")
        late.launch()
        done = rotation.result()
        assert done.returncode == CONFLICT and "bixi cluster remove late --lost --yes" in done.stderr, done
        assert not is_let_in(a.internal, json.loads((late.dirs[0] / "tls.json").read_text()), tmp_path)
        a.run("cluster", "remove", "late", "--lost", "--yes")
        a.run(*ROTATE, "--nodes", "a")
        assert held(late) == before and held(a)["authority.json"] != before["authority.json"]
        used.check(a)


@pytest.mark.long
def test_a_second_command_during_a_rotation_is_told_to_wait_and_not_to_remove_a_node(tmp_path):
    with cluster_of(tmp_path, "a", redundancy=None) as (a,), ThreadPoolExecutor(1) as pool:
        rotation = pool.submit(a.run, *ROTATE, "--yes")
        a.logged("it is trusted besides the old one")
        said = a.run(*ROTATE, "--yes", code=CONFLICT)
        rotation.result()
        assert a.ask(*EXPOSED)["generation"] == 1
        assert "minute" in said and "cluster remove" not in said, said


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_rotation_whose_coordinator_was_killed_refuses_joins_until_it_is_repeated(tmp_path):
    with cluster_of(tmp_path, "abc") as nodes, Machine(tmp_path, "late") as late, ThreadPoolExecutor(1) as pool:
        a, b, c = nodes
        used = InUse(a)
        session, before = used.session(), held(a)
        steps = {
            "one node has the new root key": lambda: list(a.dirs[0].glob("root-key.*")),
            "one node has the new node secret": lambda: (a.dirs[0] / SECRETS).exists(),
            "one node signs with the new authority": lambda: held(a)["authority.json"] != last["authority.json"],
        }
        for step, is_reached in steps.items():
            last, rotation = held(a), pool.submit(a.command, *ROTATE, "--yes", text=True)
            wait_for(step, lambda is_reached=is_reached, rotation=rotation: is_reached() or rotation.done(), pause=0.001)
            a.kill()
            assert rotation.result().returncode == UNAVAILABLE, rotation.result()
            a.start()
            wait_ready(nodes)
            used.check(*nodes)
            for node in (a, c):
                made = node.command("cluster", "token", text=True)
                refused = made if made.returncode else try_to_join(late, made.stdout)
                assert refused.returncode != 0 and "rotate-secrets" in refused.stderr, (step, refused)
        rotate_until_done(b)
        assert all(answer_to(session, node) in (400, 403) for node in nodes)
        for node in nodes:
            node.kill()
        for node in nodes:
            node.launch()
        wait_ready(nodes)
        assert not set(held(c).values()) & set(before.values())
        late.join(c)
        late.start()
        used.check(late, *nodes)
