"""`bixi migrate --delete-source` from real MinIO: no version is deleted there before it is safe here."""

import collections
import concurrent.futures
import contextlib
import datetime
import fcntl
import hashlib
import itertools
import json
import os
import pathlib
import pty
import random
import re
import shutil
import struct
import subprocess
import termios
import threading
import time
from xml.etree import ElementTree

import botocore.exceptions
import pytest

import old_stores
from backups import Backup
from buckets import Bucket, refused
from harness import (
    PATIENCE,
    Access,
    Cluster,
    Server,
    boto3_client,
    free_port,
    is_ready,
    noise,
    program,
    read_credentials,
    stays,
    wait_for,
)
from machines import FileSystem
from old_stores import Minio, Proxy, error, mc
from raw import Raw

pytestmark = pytest.mark.long

MIB = 1 << 20
ODD = "a b+c/猫%2F"
MARKER = "delete marker"
FAR = datetime.datetime(2090, 1, 1, tzinfo=datetime.UTC)
# Long enough for several rounds of deletions.
WATCHED_S = 6


class Move:
    """A Bixi with a saved root key, and the command that moves buckets into it."""

    def __init__(self, new: Server, old: Access):
        self.new, self.old, self.key_file = new, old, new.folder / "root-key.saved"
        self.key_file.write_bytes(new.command("kms", "export-root-key", new.dirs[0]).stdout)
        self.flags = ["--follow", "--yes", "--root-key-backup", self.key_file]

    def backup(self) -> Backup:
        return Backup(self.new, self.new.folder / "backup")

    def argv(self, buckets, flags) -> list:
        named = [word for bucket in buckets for word in ("--bucket", bucket.name)]
        keys = ["--access-key", self.old.access_key, "--secret-key", self.old.secret_key]
        here = ["--admin-addr", self.new.admin, "--credentials", self.new.credentials_path]
        return [program(), "migrate", self.old.endpoint, *keys, *here, *named, "--delete-source", *flags]

    @contextlib.contextmanager
    def started(self, *buckets, flags=None):
        argv = [*self.argv(buckets, self.flags if flags is None else flags), "--output", "json"]
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen(argv, text=True, **pipes) as command:
            try:
                yield command
            finally:
                command.kill()

    def run(self, *buckets, flags=None, code=0) -> tuple[dict, str]:
        with self.started(*buckets, flags=flags) as command:
            return ended(command, code)

    def here(self, bucket: Bucket) -> Bucket:
        return seen_by(self.new.client(), bucket)


def ended(command: subprocess.Popen, code: int) -> tuple[dict, str]:
    """The report, and what the command has said."""
    report, said = command.communicate(timeout=PATIENCE)
    assert command.returncode == code, said
    return json.loads(report or "{}"), said


def seen_by(s3, bucket: Bucket) -> Bucket:
    twin = Bucket.__new__(Bucket)
    twin.s3, twin.name = s3, bucket.name
    return twin


def rows(bucket: Bucket) -> list[tuple[str, str, bool]]:
    """Key, id and whether it is a marker, in the store's order, which boto3 does not keep."""
    keys = bucket.s3._request_signer._credentials
    raw, found, after = Raw(Access(bucket.s3.meta.endpoint_url, keys.access_key, keys.secret_key)), [], []
    while True:
        answer = raw.send("GET", f"/{bucket.name}", [("versions", ""), *after])
        assert answer.status == 200, answer.body
        page = ElementTree.fromstring(answer.body)
        listed = [row for row in page if row.tag.endswith(("}Version", "}DeleteMarker"))]
        found += [(row.findtext("{*}Key"), row.findtext("{*}VersionId"), row.tag.endswith("Marker")) for row in listed]
        if page.findtext("{*}IsTruncated") != "true":
            return found
        after = [("key-marker", page.findtext("{*}NextKeyMarker")), ("version-id-marker", page.findtext("{*}NextVersionIdMarker"))]


def digest(body: bytes) -> str:
    return hashlib.sha256(body).hexdigest()


def history(bucket: Bucket) -> dict[str, list]:
    """By key, all that must survive of each version, newest first."""

    def described(row):
        key, version, is_marker = row
        if is_marker:
            return key, MARKER
        answer = bucket.get_object(Key=key, VersionId=version)
        tags = bucket.get_object_tagging(Key=key, VersionId=version)["TagSet"] if answer.get("TagCount") else []
        kept = map(answer.get, ("ETag", "ContentType", "Metadata", "ObjectLockRetainUntilDate"))
        return key, (digest(answer["Body"].read()), {tag["Key"]: tag["Value"] for tag in tags}, *kept)

    found = collections.defaultdict(list)
    with concurrent.futures.ThreadPoolExecutor(4) as threads:
        for key, version in threads.map(described, rows(bucket)):
            found[key].append(version)
    return dict(found)


def fill(bucket: Bucket, keys=(ODD, "one", "two"), versions: int = 3) -> dict[str, list]:
    for key, number in itertools.product(keys, range(versions)):
        more = {"ContentType": "text/x", "Metadata": {"n": str(number)}, "Tagging": f"n={number}"}
        bucket.put(key, noise(f"{key}{number}", 1000), **more)
    return history(bucket)


@contextlib.contextmanager
def bixi(folder, dirs=1, *flags):
    server = Server(folder, dirs, extra=flags)
    server.start()
    try:
        yield server
    finally:
        server.kill()


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    folder = tmp_path_factory.mktemp("minio")
    hook = {"ENABLE": "on", "ENDPOINT": f"http://127.0.0.1:{free_port()}", "QUEUE_DIR": str(folder / "queue")}
    with old_stores.minio(folder, **{f"NOTIFY_WEBHOOK_{name}_hook": value for name, value in hook.items()}) as access:
        yield access


@pytest.fixture
def unprotected(tmp_path, old):
    """No backup of its metadata runs."""
    with bixi(tmp_path / "new") as new:
        yield Move(new, old)


@pytest.fixture
def move(unprotected):
    with unprotected.backup():
        yield unprotected


class Gate:
    """Stands between a move and the old store. It lets some deletions pass, and fails the later ones until it is opened."""

    def __init__(self, proxy: Proxy):
        self.proxy, self.passes, self.deleted, self.lock = proxy, float("inf"), [], threading.Lock()
        self.has_held = threading.Event()
        self.quirk = lambda request: None
        proxy.quirk = self.answer

    def answer(self, request):
        if request.method != "DELETE":
            return self.quirk(request)
        with self.lock:
            if len(self.deleted) >= self.passes:
                self.has_held.set()
                return error(503, "SlowDown")
            self.deleted.append((request.key, request.query.get("versionId")))
            return self.proxy.forward(request)

    def interrupt(self, move: Move, bucket: Bucket, passes: int) -> None:
        """Runs a move, and kills the command and the server after so many deletions."""
        self.passes, listed = passes, len(rows(bucket))
        with move.started(bucket) as command:
            wait_for("a deletion is held", lambda: self.has_held.is_set() or command.poll() is not None)
            assert command.poll() is None, command.communicate()
            wait_for("all is copied", lambda: len(rows(move.here(bucket))) == listed)
            move.new.kill()
        move.new.start()
        self.passes = float("inf")


@pytest.fixture
def gate(unprotected, old):
    with Proxy(old) as proxy:
        unprotected.old = proxy.access
        yield Gate(proxy)


@contextlib.contextmanager
def held_by_the_backup(move: Move, gate: Gate, bucket: Bucket):
    """A running move whose backup has stopped before the first copy. The block begins when all versions are copied."""
    listed, may_read, is_reading = len(rows(bucket)), threading.Event(), threading.Event()

    def hold_objects(request):
        if request.bucket == bucket.name and request.method == "GET" and request.key:
            is_reading.set()
            may_read.wait(PATIENCE)

    gate.quirk = hold_objects
    with contextlib.ExitStack() as stack:
        with move.backup():
            command = stack.enter_context(move.started(bucket))
            wait_for("the copy begins", lambda: is_reading.is_set() or command.poll() is not None)
            assert command.poll() is None, command.communicate()
        may_read.set()
        wait_for("all is copied", lambda: len(rows(move.here(bucket))) == listed)
        yield command


@pytest.mark.parametrize("versioning", ["", "Enabled", "Suspended"])
def test_every_version_arrives_and_is_deleted_oldest_first(move, gate, old, versioning):
    bucket = Bucket(boto3_client(old))
    fill(bucket, ["before versioning", "two"], 1)
    if versioning:
        bucket.set_versioning("Enabled")
        fill(bucket, ["hidden", "null marker", "one"])
        bucket.delete_object(Key="hidden")
        bucket.set_versioning(versioning)
        bucket.delete_object(Key="null marker")
    bucket.upload("parts", noise("part", 5 * MIB), b"tail")
    bucket.put("empty", b"")
    bucket.put("folder/", b"")
    before, listed = fill(bucket), rows(bucket)
    report, _ = move.run(bucket)
    assert report["buckets"][bucket.name]["moved"]["deleted"]["versions"] == len(listed)
    assert (history(move.here(bucket)), rows(bucket)) == (before, [])
    for key in before:
        deleted = [version or "null" for name, version in gate.deleted if name == key]
        assert deleted == [version for name, version, _ in reversed(listed) if name == key]
    move.run(bucket)
    assert history(move.here(bucket)) == before


def assert_refused(move: Move, bucket: Bucket, code: int, words: str, flags=None) -> None:
    before = history(bucket)
    _, said = move.run(bucket, flags=flags, code=code)
    assert words in said
    assert history(bucket) == before and move.new.client().list_buckets()["Buckets"] == []


def test_a_move_needs_following_a_confirmation_and_the_saved_root_key(move, old, tmp_path):
    bucket, saved = Bucket(boto3_client(old), "Enabled"), ["--root-key-backup", move.key_file]
    fill(bucket)
    assert_refused(move, bucket, 2, "needs --follow", ["--yes", *saved])
    assert_refused(move, bucket, 2, "--yes", ["--follow", *saved])
    assert_refused(move, bucket, 4, "root encryption key", ["--follow", "--yes"])
    with bixi(tmp_path / "other") as other:
        foreign = Move(other, old).key_file
    (tmp_path / "empty").touch()
    inside = shutil.copy(move.key_file, move.new.dirs[0] / "saved")
    for file, code, words in [
        (foreign, 4, "root encryption key"),
        (inside, 2, "lies in a data directory"),
        (tmp_path / "empty", 2, "export-root-key"),
        (tmp_path / "missing", 2, "export-root-key"),
    ]:
        assert_refused(move, bucket, code, words, ["--follow", "--yes", "--root-key-backup", file])
    assert_refused(move, bucket, 8, "", [*move.flags, "--dry-run"])


def test_a_move_needs_a_backup_of_the_metadata(unprotected, old):
    bucket = Bucket(boto3_client(old))
    fill(bucket)
    assert_refused(unprotected, bucket, 4, "bixi meta backup")


def test_a_bucket_that_replicates_tiers_or_notifies_is_refused(move, old, tmp_path):
    with old_stores.minio(tmp_path) as far:
        replica, tier = (Bucket(boto3_client(far), versioning).name for versioning in ("Enabled", ""))
        keys = f"--access-key {far.access_key} --secret-key {far.secret_key}"
        mc(old, tmp_path, f"ilm tier add minio old COLD --endpoint {far.endpoint} {keys} --bucket {tier}")
        for words, line in {
            "replicates": f"replicate add old/NAME --remote-bucket http://{far.access_key}:{far.secret_key}@{far.host}/{replica}",
            "tier": "ilm rule add old/NAME --transition-days 30 --transition-tier COLD",
            "to a tier": "ilm rule add old/NAME --noncurrent-transition-days 30 --noncurrent-transition-tier COLD",
            "notifications": "event add old/NAME arn:minio:sqs::hook:webhook",
        }.items():
            bucket = Bucket(boto3_client(old), "Enabled")
            fill(bucket, ["key"])
            mc(old, tmp_path, line.replace("NAME", bucket.name))
            assert_refused(move, bucket, 4, words)


def test_a_store_is_not_moved_into_itself_under_another_address(move, old):
    bucket = Bucket(boto3_client(old))
    before = fill(bucket)
    move.run(bucket)
    with Proxy(move.new.access) as proxy:

        def as_another_node(request):
            answer = proxy.forward(request)
            answer.headers = {name: value for name, value in answer.headers.items() if name not in ("server", "x-amz-id-2")}
            return answer

        proxy.quirk, move.old = as_another_node, proxy.access
        _, said = move.run(bucket, flags=[*move.flags, "--old-store-survives", "0"], code=4)
    assert "this very one" in said and history(move.here(bucket)) == before


@contextlib.contextmanager
def shared_disks(folder, mib: int):
    """Four file systems, with a MinIO that survives the loss of two."""
    if os.geteuid() != 0:
        pytest.skip("needs root for loop devices")
    with contextlib.ExitStack() as stack:
        disks = [stack.enter_context(FileSystem(folder / f"disk{number}", mib)).path for number in range(4)]
        yield disks, stack.enter_context(Minio(folder, [disk / "minio" for disk in disks]))


@pytest.mark.parametrize(("redundancy", "places"), [("copies:2", [0, 1, 2, 3]), ("ec:2+2", [0, 0, 1, 1])])
def test_a_move_to_less_redundancy_is_refused(tmp_path, redundancy, places):
    with shared_disks(tmp_path, 1024) as (disks, minio):
        dirs = [disks[place] / f"bixi{number}" for number, place in enumerate(places)]
        with bixi(tmp_path / "new", dirs, "--redundancy", redundancy) as new:
            move, bucket = Move(new, minio.access), Bucket(boto3_client(minio.access))
            fill(bucket)
            with move.backup():
                for more in ([], ["--old-store-survives", "0"]):
                    assert_refused(move, bucket, 4, "loss of 1 disks, and that of the old store 2", move.flags + more)


def test_nothing_is_deleted_while_the_backup_of_the_metadata_is_stopped(unprotected, gate, old):
    bucket = Bucket(boto3_client(old), "Enabled")
    before = fill(bucket)
    with held_by_the_backup(unprotected, gate, bucket) as command:
        stays("nothing is deleted", lambda: not gate.deleted and command.poll() is None, WATCHED_S)
        with unprotected.backup():
            ended(command, 0)
    assert (history(unprotected.here(bucket)), rows(bucket)) == (before, [])


def test_nothing_is_deleted_while_the_copies_lack_redundancy(tmp_path, old):
    bucket = Bucket(boto3_client(old), "Enabled")
    bucket.put("large", noise("large", MIB))
    before, cluster = fill(bucket), Cluster(tmp_path / "cluster", meta=1, chunk=3, redundancy="copies:3")
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.stop)
        cluster.start()
        cluster.folder, cluster.dirs, cluster.admin = tmp_path, [cluster.data("meta-1")], cluster.description["admin"]
        cluster.credentials_path = cluster.directory / "s3/credentials"
        gate = Gate(stack.enter_context(Proxy(old)))
        move = Move(cluster, gate.proxy.access)
        command = stack.enter_context(held_by_the_backup(move, gate, bucket))
        victim = next(name for name in cluster.processes if name.startswith("chunk"))
        cluster.kill(victim)
        wait_for("chunks are degraded", lambda: cluster.status()["chunks"]["degraded"], pause=0.5)
        stack.enter_context(move.backup())
        stays("nothing is deleted", lambda: not gate.deleted and command.poll() is None, WATCHED_S)
        cluster.restart(victim)
        ended(command, 0)
        assert (history(move.here(bucket)), rows(bucket)) == (before, [])


def test_a_cancelled_move_deletes_nothing_more(unprotected, gate, old):
    bucket = Bucket(boto3_client(old), "Enabled")
    before = fill(bucket)
    with held_by_the_backup(unprotected, gate, bucket) as command:
        unprotected.new.command("job", "cancel", bucket.name, check=True)
        with unprotected.backup():
            ended(command, 7)
    assert history(bucket) == before


@pytest.mark.parametrize(("versioning", "key"), [("Enabled", "one"), ("", "one"), ("", "a new key")])
def test_a_write_to_the_old_store_stops_the_move_and_is_not_lost(unprotected, gate, old, versioning, key):
    bucket = Bucket(boto3_client(old), versioning)
    fill(bucket)
    with held_by_the_backup(unprotected, gate, bucket) as command:
        bucket.put(key, b"written late")
        _, said = ended(command, 7)
    assert f"written to, at {key}" in said and not gate.deleted
    before = history(bucket)
    with unprotected.backup():
        unprotected.run(bucket)
    assert (history(unprotected.here(bucket)), rows(bucket)) == (before, [])


def test_a_write_to_an_old_bucket_that_is_already_empty_fails_the_run(move, gate, old):
    first, second = Bucket(boto3_client(old)), Bucket(boto3_client(old))
    for bucket in (first, second):
        bucket.put("key")

    def write_to_the_first(request):
        if (request.method, request.bucket, request.key) == ("HEAD", second.name, "key"):
            first.put("key", b"written late")

    gate.quirk = write_to_the_first
    _, said = move.run(first, second, code=7)
    assert "written to after the move" in said
    move.run(first, second)
    assert move.here(first).read("key") == b"written late"


@pytest.mark.parametrize("change", ["overwrite", "write over a null marker", "tags", "legal hold"])
def test_what_changes_after_the_copy_is_not_deleted_although_no_listing_shows_it(unprotected, gate, old, change):
    bucket = Bucket(boto3_client(old), ObjectLockEnabledForBucket=change == "legal hold")
    if change == "write over a null marker":
        bucket.set_versioning("Enabled")
        bucket.put("key", b"covered")
        bucket.set_versioning("Suspended")
        bucket.delete_object(Key="key")
    else:
        bucket.put("key", b"first", Tagging="n=1")
    listing = gate.proxy.forward(old_stores.Request("GET", bucket.name, "", {"versions": "", "encoding-type": "url"}, {}))
    with held_by_the_backup(unprotected, gate, bucket) as command:
        stale_listings = []
        gate.quirk = lambda request: (stale_listings.append(request) or listing) if "versions" in request.query else None
        # The server lists a bucket once at a time, so no earlier listing can still see the change.
        wait_for("the server has got the old listing", lambda: stale_listings)
        if change == "tags":
            bucket.put_object_tagging(Key="key", Tagging={"TagSet": [{"Key": "n", "Value": "2"}]})
        elif change == "legal hold":
            bucket.put_object_legal_hold(Key="key", LegalHold={"Status": "ON"})
        else:
            bucket.put("key", b"other")
        newest = history(bucket)["key"][0]
        with unprotected.backup():
            _, said = ended(command, 7)
    assert history(bucket)["key"][0] == newest
    assert {"tags": "tags", "legal hold": "legal hold"}.get(change, "written to") in said


def test_an_original_that_differs_from_its_copy_stays(move, gate, old):
    bucket, reads = Bucket(boto3_client(old), "Enabled"), collections.Counter()
    before = fill(bucket, ["one", "two"])
    (_, middle, _) = rows(bucket)[1]

    def change_the_second_reading(request):
        reads[request.method, *request.query.items()] += 1
        if request.query == {"versionId": middle} and reads["GET", ("versionId", middle)] > 1 and request.method == "GET":
            answer = gate.proxy.forward(request)
            answer.body = answer.body[:-1] + bytes([answer.body[-1] ^ 1])
            return answer

    gate.quirk = change_the_second_reading
    _, said = move.run(bucket, code=7)
    assert "reads back otherwise" in said and history(bucket) == {"one": before["one"][:2]}


def test_a_version_that_was_missing_at_its_comparison_is_not_deleted_unread(move, gate, old):
    bucket, reads = Bucket(boto3_client(old), "Enabled"), itertools.count()
    before = fill(bucket, ["key"], 2)
    (_, oldest, _) = rows(bucket)[1]

    def lose_it_once(request):
        if (request.method, request.query) == ("GET", {"versionId": oldest}) and next(reads) == 1:
            return error(404, "NoSuchVersion")

    gate.quirk = lose_it_once
    move.run(bucket, code=7)
    assert history(bucket) == before
    move.run(bucket)
    assert (history(move.here(bucket)), rows(bucket)) == (before, [])


def test_locked_versions_stay_with_those_above_them_and_the_check_names_them(move, old):
    bucket = Bucket(boto3_client(old), ObjectLockEnabledForBucket=True)
    locks = {
        "compliance": {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": FAR},
        "governance": {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": FAR},
        "held": {"ObjectLockLegalHoldStatus": "ON"},
    }
    locked = {}
    for key, lock in locks.items():
        bucket.put(key, b"below")
        locked[key] = bucket.put(key, b"locked", **lock)
        bucket.put(key, b"above")
    bucket.delete_object(Key="held")
    before = fill(bucket, ["free"])

    checked = move.run(bucket, flags=["--check", "--root-key-backup", move.key_file], code=7)[0]["move"]
    assert (checked["suffices"], checked["obstacles"], checked["kept_versions"]) == (True, [], 7)
    assert history(bucket) == before and move.new.client().list_buckets()["Buckets"] == []
    for _ in range(2):
        report, said = move.run(bucket, code=7)
        assert report["buckets"][bucket.name]["moved"]["kept"]["versions"] == 7
        for key, version in locked.items():
            assert f"{key} (version {version})" in said and f"{key} (version {version})" in str(checked["kept"])
        assert history(bucket) == {key: before[key][:-1] for key in locks}
        assert history(move.here(bucket)) == before


def test_the_check_says_when_the_room_does_not_suffice(tmp_path):
    with shared_disks(tmp_path, 1024) as (disks, minio):
        bucket = Bucket(boto3_client(minio.access), "Enabled")
        with bixi(tmp_path / "new", [disk / "bixi" for disk in disks], "--redundancy", "ec:2+2") as new:
            move = Move(new, minio.access)
            with move.backup():
                bucket.put("large", bytes(40 * MIB))
                assert move.run(bucket, flags=[*move.flags, "--check"])[0]["move"]["suffices"]
                for disk in disks:
                    with open(disk / "other files", "wb") as other:
                        os.posix_fallocate(other.fileno(), 0, shutil.disk_usage(disk).free - 80 * MIB)

                def check():
                    return subprocess.run(move.argv([bucket], [*move.flags, "--check"]), capture_output=True, text=True, check=False)

                wait_for("the check sees the full disks", lambda: "The room does not suffice" in check().stdout, 30)
                assert check().returncode == 7
            assert len(rows(bucket)) == 1 and new.client().list_buckets()["Buckets"] == []


@pytest.mark.parametrize("passes", [1, 2, 3, 5])
@pytest.mark.parametrize("times", ["distinct", "equal"])
def test_a_resumed_move_does_not_take_its_own_deletes_for_a_clients(move, gate, old, times, passes):
    bucket = Bucket(boto3_client(old), "Enabled")
    for number, body in enumerate([b"same", b"same", None, b"other", b"same", None]):
        bucket.put("key", body, Metadata={"n": str(number)}) if body else bucket.delete_object(Key="key")
    before = history(bucket)

    def with_equal_times(request):
        if not request.key:
            answer = gate.proxy.forward(request)
            answer.body = re.sub(rb"<LastModified>[^<]*", b"<LastModified>2024-05-06T07:08:09.000Z", answer.body)
            return answer

    if times == "equal":
        gate.quirk = with_equal_times
    gate.interrupt(move, bucket, passes)
    assert history(bucket) == {"key": before["key"][:-passes]}
    move.run(bucket)
    assert (history(move.here(bucket)), rows(bucket)) == (before, [])


def test_a_resumed_move_first_frees_the_room_of_what_is_copied(move, gate, old):
    bucket, is_freed = Bucket(boto3_client(old)), threading.Event()
    fill(bucket, ["last"], 1)
    gate.interrupt(move, bucket, 0)
    before = fill(bucket, [f"key {number}" for number in range(30)], 1)

    def as_if_there_were_no_room(request):
        if request.bucket == bucket.name and request.key.startswith("key"):
            is_freed.wait(PATIENCE)

    gate.quirk = as_if_there_were_no_room
    with move.started(bucket) as command:
        wait_for("the copied key is deleted", lambda: gate.deleted, 30)
        is_freed.set()
        ended(command, 0)
    assert (history(move.here(bucket)), rows(bucket)) == (before, [])


@pytest.mark.parametrize("versioning", ["", "Enabled", "Suspended"])
def test_what_clients_delete_or_write_here_is_not_undone(move, gate, old, versioning):
    bucket = Bucket(boto3_client(old), versioning and "Enabled")
    fill(bucket, ["deleted", "pruned", "replaced", "untouched"])
    if versioning == "Suspended":
        bucket.set_versioning(versioning)
        fill(bucket, ["deleted", "pruned", "replaced", "untouched"], 1)
    gate.interrupt(move, bucket, 0)
    here = move.here(bucket)
    here.delete_object(Key="deleted")
    here.put("replaced", b"new")
    if versioning:
        versions = [version for key, version, _ in rows(here) if key == "pruned"]
        for version in (versions[0], versions[-1]):
            here.delete_object(Key="pruned", VersionId=version)
    before = history(here)
    move.run(bucket)
    assert (history(here), rows(bucket)) == (before, [])
    refused("NoSuchKey", here.read, "deleted")


def test_an_object_that_was_here_before_does_not_stand_for_the_old_stores(move, old):
    bucket = Bucket(boto3_client(old))
    before, here = fill(bucket, ["both", "only there"]), move.here(bucket)
    here.create_bucket()
    here.put("both", b"another object")
    _, said = move.run(bucket, code=7)
    assert "never copied" in said and history(bucket) == {"both": before["both"]}
    assert here.read("both") == b"another object"


@pytest.mark.parametrize("earlier", ["a migration that has ended", "a null delete marker"])
def test_a_delete_from_before_the_migration_does_not_give_up_the_old_stores_object(move, old, earlier):
    bucket = Bucket(boto3_client(old))
    here = move.here(bucket)
    here.create_bucket()
    if earlier == "a null delete marker":
        here.put_bucket_versioning(VersioningConfiguration={"Status": "Suspended"})
        here.delete_object(Key="again")
    else:
        old_stores.follow(move.new, old, bucket)
        here.delete_object(Key="again")
        move.new.command("bucket", "unfollow", bucket.name, check=True)
    before = fill(bucket, ["again", "other"])
    _, said = move.run(bucket, code=7)
    assert "deleted here" in said and history(bucket) == {"again": before["again"]}


def test_a_second_store_does_not_replace_what_was_moved_from_the_first(move, old, tmp_path):
    first = Bucket(boto3_client(old))
    first.put("both", b"of the first store")
    move.run(first)
    with old_stores.minio(tmp_path) as move.old:
        second = seen_by(boto3_client(move.old), first)
        second.create_bucket()
        for key in ("both", "other"):
            second.put(key, b"of the second store")
        assert f"moved from {old.endpoint}" in move.run(second, code=7)[1]
        assert (move.here(first).read("both"), second.names()) == (b"of the first store", ["both"])
        other, move.old = move.old, old
        assert "still follows" in move.run(first, code=4)[1]
        move.old = other
        move.here(first).delete_object(Key="both")
        assert "deleted here" in move.run(second, code=7)[1] and second.names() == ["both"]


def test_a_terminal_asks_first_and_shows_both_fills_and_the_time_left(move, gate, old):
    bucket = Bucket(boto3_client(old), "Enabled")
    before = fill(bucket)

    def on_terminal(answer: str) -> tuple[int, str]:
        ours, theirs = pty.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("4H", 24, 100, 0, 0))
        argv, text = move.argv([bucket], ["--follow", "--root-key-backup", move.key_file]), b""
        with subprocess.Popen(argv, stdin=theirs, stdout=theirs, stderr=theirs, env=os.environ | {"TERM": "xterm"}) as command:
            os.close(theirs)
            os.write(ours, f"{answer}\n".encode())
            # Reading ends with EIO when the other side is closed.
            with contextlib.suppress(OSError), open(ours, "rb", buffering=0) as terminal:
                while piece := terminal.read(4096):
                    text += piece
        return command.returncode, text.decode()

    code, text = on_terminal("yes")
    assert code == 1 and "no way back" in text and history(bucket) == before
    code, text = on_terminal("delete")
    assert code == 0 and rows(bucket) == [], text
    assert re.search(r"eta \d+\w .*disks \[[#o.]{20}\] Bixi \d+%, old store and other files \d+%", text), text
    assert "versions deleted from the old store 9" in text


def test_the_steps_of_the_manual_work(tmp_path):
    page = (pathlib.Path(__file__).parents[2] / "docs/start/migration.md").read_text()
    steps = "\n".join(re.findall(r"^ {7}(.*)", page.partition("## Moving without")[2], re.MULTILINE)).replace("\\\n", "")
    admin, s3 = (f"127.0.0.1:{free_port()}" for _ in range(2))
    (tmp_path / "safe").mkdir()
    with shared_disks(tmp_path, 1024) as (disks, minio), contextlib.ExitStack() as stack:
        bucket = Bucket(boto3_client(minio.access), "Enabled")
        before = fill(bucket)
        words = {"127.0.0.1:9000": minio.access.host, "127.0.0.1:9010": s3, "127.0.0.1:9011": admin, "...": "old-secret"}
        words |= {"/safe": f"{tmp_path}/safe"} | {f"/disk{number}": str(disk) for number, disk in enumerate(disks, 1)}
        lines = re.sub("|".join(map(re.escape, words)), lambda word: words[word[0]], steps).splitlines()
        exports = "".join(f"{line}\n" for line in lines if line.startswith("export"))
        environment = os.environ | {"PATH": f"{os.path.dirname(program())}:{os.environ['PATH']}"}
        server, save_key, backup, check, move = (["sh", "-c", f"{exports}exec {line}"] for line in lines if line.startswith("bixi"))

        stack.enter_context(old_stores.running(server, env=environment))
        wait_for("Bixi is ready", lambda: is_ready(admin))
        subprocess.run(save_key, env=environment, check=True)
        stack.enter_context(old_stores.running(backup, env=environment))
        wait_for("the check passes", lambda: subprocess.run(check, env=environment, check=False).returncode == 0, 30, 1)
        subprocess.run([*move[:2], f"{move[2]} --yes"], env=environment, check=True)
        here = seen_by(boto3_client(Access(s3, **read_credentials(disks[0] / "bixi"))), bucket)
        assert (history(here), rows(bucket)) == (before, [])


class Client(threading.Thread):
    """Reads, lists, writes and deletes through Bixi. It repeats a request only after an error that SDKs repeat."""

    def __init__(self, bucket: Bucket, before: dict[str, list], is_versioned: bool, seed: int):
        super().__init__()
        self.bucket, self.is_versioned, self.random = bucket, is_versioned, random.Random(seed)
        self.current = {key: versions[0][0] for key, versions in before.items() if versions[0] != MARKER}
        self.keys, self.changed = sorted(before), set()
        self.must_end, self.failure, self.requests, self.retries = threading.Event(), None, 0, 0

    def run(self):
        try:
            while not self.must_end.wait(0.02):
                self.step()
        except BaseException as failure:  # noqa: BLE001
            self.failure = failure

    def step(self):
        key, dice = self.random.choice(self.keys), self.random.random()
        if dice < 0.1:
            key = key if dice < 0.03 else f"{key}-new"
            body = self.random.randbytes(self.random.randrange(50_000))
            self.repeat(lambda: self.bucket.put(key, body))
            self.current[key] = digest(body)
            self.changed.add(key)
        elif dice < 0.12:
            self.repeat(lambda: self.bucket.delete_object(Key=key))
            self.current.pop(key, None)
            self.changed.add(key)
        elif dice < 0.14:
            assert self.repeat(self.names) == sorted(self.current)
        else:
            assert self.repeat(lambda: self.read(key)) == self.current.get(key), key

    def names(self) -> list[str]:
        pages = self.bucket.s3.get_paginator("list_objects_v2").paginate(Bucket=self.bucket.name)
        return [entry["Key"] for page in pages for entry in page.get("Contents", [])]

    def read(self, key: str) -> str | None:
        try:
            return digest(self.bucket.read(key))
        except self.bucket.s3.exceptions.NoSuchKey:
            return None

    def repeat(self, request):
        self.requests, deadline = self.requests + 1, time.monotonic() + PATIENCE
        while True:
            try:
                return request()
            except (botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError) as failure:
                is_answer = isinstance(failure, botocore.exceptions.ClientError)
                status = failure.response["ResponseMetadata"]["HTTPStatusCode"] if is_answer else 503
                if status not in (500, 503) or time.monotonic() > deadline:
                    raise
            self.retries += 1
            time.sleep(0.3)

    def assert_kept(self, before: dict[str, list]) -> None:
        """A write that was repeated may have left two versions, so only the newest and the old store's are compared."""
        after = history(self.bucket)
        assert {key: versions[0][0] for key, versions in after.items() if versions[0] != MARKER} == self.current
        for key, versions in before.items():
            if key not in self.changed:
                assert after[key] == versions, key
            elif self.is_versioned:
                assert after[key][-len(versions) :] == versions, key


def fill_disks(disks, versioned: Bucket, plain: Bucket, dice: random.Random) -> None:
    """Over 1,000 versions, so that listings have several pages."""

    def write(number: int, seed: float, len_bytes: int) -> None:
        own = random.Random(seed)
        bucket, key = versioned if number % 4 else plain, f"{own.choice('abcdefgh')}/{number}"
        for version in range(own.randint(1, 4) if bucket is versioned else 1):
            more = {"Metadata": {"v": str(version)}, "Tagging": f"n={number}&v={version}", "ContentType": f"text/x{version}"}
            body = noise(f"{seed} {version}", own.randrange(len_bytes))
            if len(body) > 5 * MIB:
                bucket.upload(key, body[: 5 * MIB], body[5 * MIB :], **more)
            else:
                bucket.put(key, body, **more)
            if bucket is versioned and own.random() < 0.2:
                bucket.delete_object(Key=key)

    for number in range(400):
        write(number, dice.random(), 20_000)
    while (usage := shutil.disk_usage(disks[0])).free > usage.total / 4:
        number += 1
        write(number, dice.random(), 7 * MIB)


def empty_trash(disks) -> None:
    """Does what MinIO does at its cleanup interval. It begins that only five minutes after each start, whatever the interval."""
    for disk in disks:
        with contextlib.suppress(FileNotFoundError):
            for path in (disk / "minio/.minio.sys/tmp/.trash").iterdir():
                shutil.rmtree(path, ignore_errors=True)


def share_used(path) -> float:
    return int(subprocess.run(["du", "-sk", path], capture_output=True, check=False).stdout.split()[0]) / (
        shutil.disk_usage(path).total >> 10
    )


@pytest.mark.alone
@pytest.mark.timeout(1200)
def test_minio_on_full_disks_moves_into_bixi_on_the_same_disks_under_load_and_kills(tmp_path):
    seed = int(os.environ.get("BIXI_TEST_SEED", "1"))
    dice = random.Random(seed)
    with contextlib.ExitStack() as stack:
        disks, minio = stack.enter_context(shared_disks(tmp_path, 1024))
        buckets = [Bucket(boto3_client(minio.access), versioning) for versioning in ("Enabled", "")]
        fill_disks(disks, *buckets, dice)
        before = [history(bucket) for bucket in buckets]
        new = stack.enter_context(bixi(tmp_path / "new", [disk / "bixi" for disk in disks], "--redundancy", "ec:2+2"))
        move = Move(new, minio.access)
        stack.enter_context(move.backup())
        checked = move.run(*buckets, flags=[*move.flags, "--check"])[0]["move"]
        print(f"seed {seed}, {sum(len(versions) for one in before for versions in one.values())} versions, {checked}")
        assert checked["suffices"] and checked["needed_bytes"] > 2 * checked["room_bytes"]

        clients = [Client(move.here(bucket), one, bucket is buckets[0], dice.random()) for bucket, one in zip(buckets, before)]
        victims = [victim for _ in range(3) for victim in dice.sample(["MinIO", "Bixi", "the command"], 3)]
        # A victim dies soon after MinIO's share of a disk has fallen to its mark.
        marks = sorted((dice.uniform(0.15, 0.75) for _ in victims), reverse=True)
        kills, failures = collections.deque(zip(marks, victims)), 0
        while True:
            with move.started(*buckets) as command:
                if not clients[0].ident:
                    assert "Clients can switch now" in command.stderr.readline()
                    for client in clients:
                        client.start()
                        stack.callback(client.join)
                        stack.callback(client.must_end.set)
                while command.poll() is None:
                    assert not any(client.failure for client in clients), [client.failure for client in clients]
                    time.sleep(dice.uniform(0.1, 0.6))
                    empty_trash(disks)
                    if kills and share_used(disks[0] / "minio") <= kills[0][0]:
                        victim, failures = kills.popleft()[1], 0
                        print(f"kills {victim}; {shutil.disk_usage(disks[0]).free >> 20} MiB of a disk are free", flush=True)
                        process = {"MinIO": minio, "Bixi": new, "the command": command}[victim]
                        process.kill()
                        if process is not command:
                            time.sleep(dice.uniform(0, 2))
                            process.start()
                said = command.communicate()[1]
            print(f"the command has ended with {command.returncode}: {said[-1500:]}", flush=True)
            if command.returncode == 0:
                break
            failures += 1
            assert failures <= 3, "the move fails although nothing was killed"
        assert not kills
        for bucket, client, one in zip(buckets, clients, before):
            client.must_end.set()
            client.join()
            print(f"{client.requests} requests, {client.retries} retries, {len(client.changed)} keys changed")
            assert client.failure is None and client.changed and rows(bucket) == []
            client.assert_kept(one)
        minio.kill()
        new.command("fsck", check=True)
