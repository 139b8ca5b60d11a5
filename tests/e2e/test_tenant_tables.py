"""One account fills a queue, a pool or a budget while another works. docs/decisions/bounds.md lists the rows."""

import concurrent.futures
import contextlib
import gzip
import http.client
import json
import socket
import tarfile
import threading

import pytest

import nfs
from buckets import Bucket, refused
from cold import COLD, SHORT_DAYS, cool, holds, running_cloud, tier
from harness import PATIENCE, free_port, noise, wait_for
from identities import new_account, unique
from machines import MIB
from mounts import Tree, delegated, stopped
from providers import OwnProvider, SignInServer
from remotes import REMOTE, Store, running_source
from sites import contents
from tenants import Caller
from webhdfs import Hdfs, address, port_flags

pytestmark = pytest.mark.long

CONFLICT = 4
BUDGET_MIB = 160
SETTINGS = f'[s3]\ncompatibility = "minio"\nmemory_budget_bytes = {BUDGET_MIB * MIB}\nconnections_max = 512\n'
BODY = noise("body", 5 * MIB)
AWAY = "http://127.0.0.1:1/"


@pytest.fixture
def site(tmp_path):
    (tmp_path / "bixi.toml").write_text(SETTINGS)
    with running_source(tmp_path, "--config", tmp_path / "bixi.toml", *port_flags()) as source:
        yield source


def tenants(site, count: int = 2) -> list:
    return [Caller(site.server, new_account(site.server)) for _ in range(count)]


def assert_works(caller: Caller) -> None:
    bucket = Bucket(caller.principal.s3)
    bucket.put("key", BODY)
    assert bucket.read("key") == BODY


@contextlib.contextmanager
def stalled(at: str, requests: list):
    """A connection for each request, which neither sends more nor reads."""
    with contextlib.ExitStack() as stack:
        opened = []
        for request in requests:
            opened.append(stream := stack.enter_context(socket.socket()))
            stream.settimeout(PATIENCE)
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            host, port = at.split(":")
            with contextlib.suppress(ConnectionError):
                stream.connect((host, int(port)))
                stream.sendall(request.encode())
        yield opened


def notify(bucket: Bucket, target: str = "hook") -> None:
    queue = {"QueueArn": f"arn:aws:sqs:::{target}", "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
    bucket.put_bucket_notification_configuration(NotificationConfiguration={"QueueConfigurations": [queue]})


def test_a_tenant_names_only_the_targets_that_it_was_granted(site):
    anna, bob = tenants(site)
    own, other = Bucket(anna.principal.s3), Bucket(bob.principal.s3)
    site.bixi("event-target", "add", "hook", AWAY)
    refused("InvalidArgument", notify, own)
    anna.refused(5, "event-target", "grant", "hook", anna.name)
    site.bixi("event-target", "grant", "hook", anna.name)
    notify(own)
    refused("InvalidArgument", notify, other)
    assert own.name in site.refused(CONFLICT, "event-target", "revoke", "hook", anna.name)
    own.put_bucket_notification_configuration(NotificationConfiguration={})
    site.bixi("event-target", "revoke", "hook", anna.name)
    refused("InvalidArgument", notify, own)
    site.bixi("event-target", "grant", "hook", "*")
    notify(other)
    assert site.bixi("event-target", "list")["targets"][0]["accounts"] == ["*"]


@pytest.mark.timeout(900)
def test_the_queue_of_events(site):
    def counts() -> tuple:
        (row,) = site.bixi("event-target", "list")["targets"]
        return row["waiting"], row["dropped"]

    greedy, modest = tenants(site)
    site.bixi("event-target", "add", "hook", AWAY)
    site.bixi("event-target", "grant", "hook", "*")
    site.bixi("quota", "set", "--account", greedy.name, "--objects", 1)
    flood, *others = buckets = [Bucket(greedy.principal.s3, "Enabled"), Bucket(modest.principal.s3), Bucket(site.s3)]
    for bucket in buckets:
        notify(bucket)
    for batch in range(101):
        flood.delete_objects(Delete={"Objects": [{"Key": f"{batch}/{number}"} for number in range(1000)], "Quiet": True})
    assert counts() == (50_000, 51_000)
    for bucket in others:
        bucket.put("order")
    assert counts() == (50_002, 51_000)


def test_the_memory_of_open_webhdfs_files(site):
    greedy, modest = tenants(site)
    hdfs = Hdfs(site.server, greedy.new_tree(), greedy.principal)
    head = f"host: {address(site.server)}\r\nauthorization: {hdfs.headers['authorization']}\r\ntransfer-encoding: chunked\r\n\r\n"

    def beginning(name: str) -> str:
        first = hdfs.session.put(f"{hdfs.url}/webhdfs/v1/{hdfs.tree}/{name}?op=CREATE", headers=hdfs.headers, allow_redirects=False)
        return f"PUT {first.headers['location'].removeprefix(hdfs.url)} HTTP/1.1\r\n{head}4\r\ntext\r\n"

    names = [f"part-{number}" for number in range(300)]
    with stalled(address(site.server), [beginning(name) for name in names]) as files:
        wait_for("they are open", lambda: site.server.metrics()["bixi_s3_requests_in_flight"] >= len(names))
        assert_works(modest)
        assert_works(greedy)
        for file in files:
            file.sendall(b"0\r\n\r\n")
        assert {file.recv(12) for file in files} == {b"HTTP/1.1 201"}
    assert contents(greedy.principal.s3, hdfs.tree) == dict.fromkeys(names, b"text")


def test_webhdfs_writers_that_need_more_memory_than_there_is_finish_in_turn(tmp_path):
    def in_two_halves():
        yield BODY[:MIB]
        all_have_begun.wait(PATIENCE)
        yield BODY[MIB : 2 * MIB]

    all_have_begun = threading.Barrier(30)
    (tmp_path / "bixi.toml").write_text(f"[s3]\nmemory_budget_bytes = {MIB}\n")
    with running_source(tmp_path, "--config", tmp_path / "bixi.toml", *port_flags()) as site:
        (tenant,) = tenants(site, 1)
        tree = tenant.new_tree()
        with concurrent.futures.ThreadPoolExecutor(30) as pool:
            written = pool.map(lambda name: Hdfs(site.server, tree, tenant.principal)("CREATE", str(name), in_two_halves()), range(30))
            assert set(written) == {True}
        assert Hdfs(site.server, tree, tenant.principal)("OPEN", "7", length=300_000, offset=MIB - 9) == BODY[MIB - 9 :][:300_000]


def packed(name: str, size: int = 0, layout: int = tarfile.GNU_FORMAT, link: str = "") -> bytes:
    member = tarfile.TarInfo(name)
    member.size, member.linkname, member.type = size, link, tarfile.SYMTYPE if link else tarfile.REGTYPE
    return gzip.compress(member.tobuf(layout) + bytes(size + 2048), 6)


@pytest.mark.parametrize("what", ["long name", "long record", "long link", "large file"])
def test_the_memory_of_archives_is_counted_and_what_never_fits_is_refused_for_good(site, what):
    greedy, modest = tenants(site)
    long = "n" * (125 * MIB)
    archive = {
        "long name": lambda: packed(long[: 30 * MIB]),
        "long record": lambda: packed(long[: 30 * MIB], layout=tarfile.PAX_FORMAT),
        "long link": lambda: packed("link", link=long),
        "large file": lambda: packed("zeros", 200 * MIB),
    }[what]()
    bucket, before = Bucket(greedy.principal.s3), site.server.peak_resident_mib()
    answer = greedy.principal.raw.send("PUT", f"/{bucket.name}/a.tgz", headers={"x-amz-meta-snowball-auto-extract": "true"}, body=archive)
    assert answer.status == 400 and bucket.names() == [], answer
    assert site.server.peak_resident_mib() - before < BUDGET_MIB * 0.6
    assert_works(modest)


def test_the_memory_of_listings_that_nobody_reads(site):
    greedy, modest = tenants(site)
    bucket = Bucket(greedy.principal.s3, "Enabled")
    bucket.delete_objects(Delete={"Objects": [{"Key": f"{number}{'&' * 1000}"} for number in range(1000)], "Quiet": True})
    target = greedy.principal.raw.presigned("GET", f"/{bucket.name}", query=[("versions", "")])
    with stalled(site.server.s3, [f"GET {target} HTTP/1.1\r\nhost: {site.server.s3}\r\n\r\n"] * 40) as listings:
        # Each has 5 MB.
        assert 0 < [listing.recv(12) for listing in listings].count(b"HTTP/1.1 200") <= BUDGET_MIB // 5
        assert_works(modest)


@pytest.mark.parametrize(
    ("port", "path", "length"),
    [("admin", "/console/sign-in/ldap", 1000), ("admin", "/console/sign-in/oidc/start", 1000), ("webhdfs", "/oauth2/token", 1000), ("s3", "/", 500_000)],
)
def test_the_connections_and_the_memory_of_strangers(site, port, path, length):
    (modest,) = tenants(site, 1)
    at = address(site.server) if port == "webhdfs" else getattr(site.server, port)
    head = f"POST {path} HTTP/1.1\r\nhost: {at}\r\ncontent-type: application/x-www-form-urlencoded\r\ncontent-length: {length}\r\n\r\nA"
    with stalled(at, [head] * 600):
        assert_works(modest)
        modest.principal.iam.create_user(UserName="user")
        modest.bixi("volume", "list")
        assert site.server.status()["ready"]


def test_the_turn_to_change_iam_entities(site):
    greedy, modest = tenants(site)
    clients = [greedy.principal.client("iam", max_pool_connections=200), modest.principal.iam]
    with concurrent.futures.ThreadPoolExecutor(200) as pool:
        flood = [pool.submit(clients[0].create_user, UserName=f"user{number}") for number in range(1200)]
        wait_for("they queue", lambda: site.server.metrics()["bixi_s3_requests_in_flight"] >= 100)
        before = sum(call.done() for call in flood)
        clients[1].create_user(UserName="user")
        overtaking = sum(call.done() for call in flood) - before
        pool.shutdown(cancel_futures=True)
    assert overtaking < 100, "it has waited behind all that were queued"


def test_the_calls_to_a_provider(tmp_path):
    is_released, hanging = threading.Event(), []

    class Grants(dict):
        def get(self, code, default=None):
            if code == "hang":
                hanging.append(code)
                is_released.wait(PATIENCE)
            return super().get(code, default)

    def finish_from_elsewhere(request: dict) -> None:
        connection = http.client.HTTPConnection(server.admin, timeout=PATIENCE, source_address=("127.0.0.2", 0))
        with contextlib.closing(connection):
            connection.request("POST", "/console/sign-in/oidc/finish", json.dumps(request | {"code": "hang"}))
            connection.getresponse()

    with OwnProvider(tmp_path) as provider, SignInServer(tmp_path) as server, concurrent.futures.ThreadPoolExecutor(60) as pool:
        provider.grants, provider.request_queue_size = Grants(), 128
        server.start_with(oidc=provider.settings())
        server.map("oidc", "staff")
        visits = [server.visit(provider) for _ in range(60)]
        own = server.visit(provider, groups=["staff"])
        flood = [pool.submit(finish_from_elsewhere, visit) for visit in visits]
        try:
            wait_for("their share is taken", lambda: len(hanging) >= 16)
            assert server.post("oidc/finish", **own).ok and not any(call.done() for call in flood)
        finally:
            is_released.set()


def replicate(caller: Caller) -> Bucket:
    rule = {"Status": "Enabled", "Prefix": "", "Destination": {"Bucket": f"arn:aws:s3:::{REMOTE}"}}
    (bucket := Bucket(caller.principal.s3, "Enabled")).put_bucket_replication(ReplicationConfiguration={"Role": "", "Rules": [rule]})
    return bucket


def test_the_memory_of_a_remotes_replication(site, tmp_path):
    is_back, asked = threading.Event(), set()

    def hang(request):
        if "stuck" in request.path and request.method == "PUT":
            asked.add(request.path)
            is_back.wait(300)

    greedy, modest = tenants(site)
    with running_cloud(tmp_path) as cloud:
        store = Store(cloud.front.access, tmp_path, create={"ObjectLockEnabledForBucket": True})
        site.add(store, "--account", greedy.name, "--account", modest.name)
        cloud.front.quirk = hang
        try:
            # Each request takes 4 of the 256 MiB.
            for bucket in [replicate(greedy) for _ in range(70)]:
                bucket.put(unique("stuck"))
            wait_for("its share is taken", lambda: len(asked) >= 32)
            (own := replicate(modest)).put("key")
            wait_for("it is sent", lambda: own.head_object(Key="key")["ReplicationStatus"] == "COMPLETED", 25, pause=0.2)
        finally:
            is_back.set()


@pytest.mark.timeout(900)
def test_the_replicating_buckets_of_a_remote(site, tmp_path):
    greedy, modest = tenants(site)
    with running_source(tmp_path / "far") as far:
        site.add(Store(far.server.access, tmp_path), "--account", greedy.name, "--account", modest.name)
        for _ in range(500):
            replicate(greedy)
        with pytest.raises(greedy.principal.s3.exceptions.ClientError, match="share of the remote"):
            replicate(greedy)
        replicate(modest)


@pytest.mark.timeout(600)
def test_the_fetches_from_remotes_and_the_slow_reads_of_nfs(tmp_path):
    port, body, is_back, asked = free_port(), BODY[:30_000], threading.Event(), set()

    def hang(request):
        if "/blobs/" in request.path:
            asked.add(request.path)
            is_back.wait(300)

    def cold_tree(caller: Caller, storage_class: str, count: int) -> tuple:
        tree = caller.new_tree()
        for number in range(count):
            caller.principal.s3.put_object(Bucket=tree, Key=str(number), Body=body)
        cool(caller.principal.s3, tree, storage_class, ObjectSizeGreaterThan=1)
        export = caller.bixi("export", "create", "--tree", tree, "--from", "127.0.0.1", "--any-port", "--squash", "none")
        client = nfs.Client(home.server, uid=0)
        root = client.mount(f"/{export['name']}")
        return client, [client.lookup(root, str(number)) for number in range(count)]

    flags = (*SHORT_DAYS, "--nfs-addr", f"127.0.0.1:{port}", "--threads", "1")
    with running_cloud(tmp_path) as cloud, running_source(tmp_path / "home", *flags) as home:
        home.server.nfs_port = port
        for storage_class, store in ((COLD, cloud.store), ("ONEZONE_IA", Store(cloud.far.server.access, tmp_path))):
            home.bixi("remote", "add", name := unique("remote"), store.url, *store.with_secret)
            home.bixi("class", "set", storage_class, "--remote", name)
        greedy, modest = tenants(home)
        (flood, files), (own, (file,)) = cold_tree(greedy, COLD, 300), cold_tree(modest, "ONEZONE_IA", 1)
        stored = lambda: sum(row["stored_bytes"] for row in home.bixi("class", "list")["tiers"])
        wait_for("all have moved", lambda: stored() == 301 * len(body), 200, pause=0.5)
        cloud.front.quirk = hang
        try:
            for one in files:
                flood.send(flood.record(nfs.Op.READ, one, nfs.u64(0), len(body)))
            wait_for("the hung remote has its share", lambda: len(asked) >= 96)
            assert own.read(file) == body
        finally:
            is_back.set()


@contextlib.contextmanager
def hanging_reads(cloud, is_stuck=lambda request: True):
    """Yields the paths of the reads of cold bytes that the remote does not answer."""
    is_back, asked = threading.Event(), []

    def hang(request):
        if request.method == "GET" and "/blobs/" in request.path and is_stuck(request):
            asked.append(request.path)
            is_back.wait(300)

    cloud.front.quirk = hang
    try:
        yield asked
    finally:
        is_back.set()


@pytest.mark.parametrize(("count", "total_mib"), [(64, 4), (16, 128)])
def test_the_restores_of_cold_data(site, tmp_path, count, total_mib):
    body = noise("restored", total_mib * MIB // count)
    greedy, modest = tenants(site)
    with running_cloud(tmp_path) as cloud:
        tier(site, cloud.store, "GLACIER")
        flood, own = Bucket(greedy.principal.s3), Bucket(modest.principal.s3)
        for number in range(count):
            flood.put(str(number), body, StorageClass="GLACIER")
        holds(site, total_mib)
        of_flood = set(cloud.store.sizes("blobs/"))
        own.put("key", BODY[:MIB], StorageClass="GLACIER")
        holds(site, total_mib + 1)
        with hanging_reads(cloud, lambda request: any(request.path.endswith(name) for name in of_flood)) as asked:
            for name in flood.names():
                flood.restore_object(Key=name, RestoreRequest={"Days": 1})
            wait_for("its restores are under way", lambda: asked)
            own.restore_object(Key="key", RestoreRequest={"Days": 1})
            wait_for("it is restored", lambda: "expiry-date" in own.head_object(Key="key")["Restore"], 15, pause=0.2)
            assert own.read("key") == BODY[:MIB]
        holds(site, total_mib + 1)
        assert {flood.read(name) for name in flood.names()} == {body}


def test_the_memory_of_copies(site, tmp_path):
    def copy_a_range(bucket: Bucket) -> None:
        upload = bucket.create_multipart_upload(Key="copy")["UploadId"]
        source = {"CopySource": f"{bucket.name}/key", "CopySourceRange": f"bytes=1-{len(BODY) + MIB}"}
        bucket.upload_part_copy(Key="copy", UploadId=upload, PartNumber=1, **source)

    greedy, modest = tenants(site)
    with running_cloud(tmp_path) as cloud, concurrent.futures.ThreadPoolExecutor(30) as pool:
        tier(site, cloud.store, COLD)
        flood, own = Bucket(greedy.principal.client("s3", max_pool_connections=30)), Bucket(modest.principal.s3)
        flood.put("key", BODY * 2, StorageClass=COLD)
        own.put("key", BODY * 2)
        holds(site, 10)
        with hanging_reads(cloud) as asked:
            copies = [pool.submit(copy_a_range, flood) for _ in range(30)]
            wait_for("they have begun", lambda: asked and site.server.metrics()["bixi_s3_requests_in_flight"] >= len(copies))
            copy_a_range(own)
            assert_works(modest)
            assert not any(copy.done() for copy in copies)


def test_the_window_of_commands(tmp_path):
    in_flight = lambda: site.server.metrics()["bixi_metadata_commands_in_flight"]
    with running_source(tmp_path, "--threads", "1") as site, Tree(site.server) as tree:
        greedy, modest = tenants(site)
        tree.name, own = greedy.new_tree(), Bucket(modest.principal.s3)
        delegated(tree, mount := tree.mount("writeback"), "top")
        targets = [greedy.principal.raw.presigned("PUT", f"/{tree.name}/top/{number}") for number in range(600)]
        puts = [f"PUT {target} HTTP/1.1\r\nhost: {site.server.s3}\r\ncontent-length: 0\r\n\r\n" for target in targets]
        with contextlib.ExitStack() as stack:
            # The commands wait until the mount gives its directory back.
            with stopped(mount.process):
                waiting = stack.enter_context(stalled(site.server.s3, puts))
                wait_for("all have arrived", lambda: site.server.metrics()["bixi_s3_requests_in_flight"] >= len(puts))
                wait_for("its share is taken", lambda: in_flight() >= 384)
                own.put("key")
                assert 384 <= in_flight() < 400
            assert {put.recv(12) for put in waiting} == {b"HTTP/1.1 200"}


@pytest.mark.timeout(600)
def test_the_results_of_restored_paths(site):
    def restore(caller: Caller, tree: str, number: int, resume: bool = False) -> int:
        request = {"bucket": tree, "snapshot": "old", "path": "file", "id": number, "resume": resume}
        return caller.send("POST /v1/trees/restore", request).status

    greedy, modest = both = tenants(site)
    flood, own = trees = [caller.new_tree() for caller in both]
    for caller, tree in zip(both, trees, strict=True):
        caller.principal.s3.put_object(Bucket=tree, Key="file")
        caller.bixi("bucket", "snapshot", f"{tree}@old")
    assert restore(modest, own, 1) == 200
    assert {restore(greedy, flood, number) for number in range(1, 1030)} == {200}
    assert [restore(modest, own, 1, resume=True), restore(greedy, flood, 1, resume=True)] == [200, 409]


def test_the_files_of_the_audit_log(tmp_path):
    def records(directory: str) -> list:
        return [json.loads(line) for path in sorted((log / directory).glob("*.jsonl")) for line in path.read_text().splitlines()]

    log = tmp_path / "audit"
    (tmp_path / "bixi.toml").write_text("[audit]\nfile_bytes = 32768\nfiles_max = 4\nolder_bytes = 131072\n")
    with running_source(tmp_path, "--config", tmp_path / "bixi.toml", "--audit-dir", log) as site:
        greedy, modest = tenants(site)
        assert_works(modest)
        for _ in range(2):
            with concurrent.futures.ThreadPoolExecutor(4) as pool:
                list(pool.map(lambda number: greedy.principal.raw.send("DELETE", f"/absent/{'k' * 1000}", sign=number % 2 == 0), range(1000)))
            wait_for("all files are divided", lambda: not list(log.glob("older/*.jsonl")))
            site.server.kill()
            site.server.start()
        assert not any(record["account"] == modest.name for record in records(""))
        assert "s3:PutObject" in [record["action"] for record in records(f"older/{modest.name}")]
        assert records("older/root") and records("older/-") and records(f"older/{greedy.name}")[0]["sequence"] > 1000
        assert sum(path.stat().st_size for path in log.glob("older/*/*")) <= 131072
        assert site.bixi("audit", "verify")["problems"] == []
        (tmp_path / "bixi.toml").write_text("[audit]\nolder_bytes = 0\n")
        site.server.kill()
        site.server.start()
        wait_for("a lower limit frees the space", lambda: not list(log.glob("older/*/*")))
