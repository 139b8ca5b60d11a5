"""`bixi remote` and `bixi backup` with another Bixi as the remote. `test_backup_faults.py` breaks things."""

import datetime
import json
import os
import random
import subprocess
import time

import pytest

import harness
from buckets import Bucket, refused
from identities import new_account, statement, unique
from mounts import Tree
from remotes import PASSPHRASE, REMOTE, Store, files, fill_directory, running_source, versions
from sites import contents, two_sites
from tenants import Caller

MIB = 1 << 20
FAILED, NOT_FOUND, CONFLICT, DENIED, WOULD_CHANGE = 1, 3, 4, 5, 8
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
ODD_KEYS = ["a", "a/", "a/b", "a//b", "/a", "a/./b", "a/../b", "%%file", "a%%file", "50% off", "照片/长" * 40, "x" * 1024]
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@pytest.fixture(scope="module")
def far(tmp_path_factory):
    with running_source(tmp_path_factory.mktemp("far")) as server:
        yield server


@pytest.fixture
def store(far, tmp_path):
    return Store(far.server.access, tmp_path)


@pytest.fixture
def home(tmp_path):
    with running_source(tmp_path / "home") as source:
        yield source


def test_a_remote_is_tried_before_it_is_added(home, store, far):
    add, wrong_secret = ("remote", "add", REMOTE), (*store.with_secret[:3], store.file("wrong"))
    assert "SignatureDoesNotMatch" in home.refused(DENIED, *add, store.url, *wrong_secret)
    assert "NoSuchBucket" in home.command(*add, f"{far.server.endpoint}/missing", *store.with_secret).stderr
    assert home.command(*add, f"http://127.0.0.1:{harness.free_port()}/bucket", *store.with_secret).returncode != 0
    for url in ("tape", "ftp://host/bucket", far.server.endpoint, f"{store.url}/../x", f"{store.url}?a=b"):
        assert "URL" in home.refused(FAILED, *add, url, *store.with_secret)
    home.refused(FAILED, "remote", "add", "Off Site", store.url, *store.with_secret)
    reader = far.principal.new_user(statement("s3:Get*"), statement("s3:List*")).access
    assert "write" in home.refused(DENIED, *add, store.url, "--access-key", reader.access_key, "--secret-key-file", store.file(reader.secret_key))
    home.refused(WOULD_CHANGE, *add, store.url, *store.with_secret, "--dry-run")
    assert home.bixi("remote", "list")["remotes"] == [] and store.sizes() == {}

    home.add(store, "--bandwidth", "20M")
    home.refused(CONFLICT, "remote", "add", "second", store.url, *store.with_secret)
    home.refused(DENIED, "remote", "set", REMOTE, *wrong_secret)
    (listed,) = home.bixi("remote", "list")["remotes"]
    assert (listed["url"], listed["bandwidth"], listed["problem"]) == (store.url, 20 * MIB, None)
    assert store.access.secret_key not in json.dumps(listed) + home.server.log.read_text()
    home.bixi("remote", "remove", REMOTE)
    home.refused(NOT_FOUND, "remote", "remove", REMOTE)
    assert store.sizes() == {}


def test_only_one_cluster_writes_to_a_remote(home, store, tmp_path):
    home.plan(store)
    bucket = home.new_bucket(key=b"body")
    home.back_up()
    with running_source(tmp_path / "other") as other:
        assert "--take-over" in other.refused(CONFLICT, "remote", "add", REMOTE, store.url, *store.with_secret)
        before = store.sizes()
        other.add(store, "--read-only")
        other.refused(CONFLICT, "backup", "set", REMOTE, *store.with_passphrase)
        other.refused(DENIED, "backup", "restore", REMOTE, "--passphrase-file", store.file("not the passphrase"))
        assert contents(other.s3, other.restored(bucket)) == {"key": b"body"}
        other.bixi("remote", "remove", REMOTE)
        assert store.sizes() == before

        other.add(store, "--take-over")
        other.refused(DENIED, "backup", "set", REMOTE, "--passphrase-file", store.file("not the passphrase"))
        assert "has taken the remote" in home.refused(FAILED, "backup", "run")


def test_tenants_have_no_access_to_remotes_and_backups(home, store):
    home.plan(store)
    tenant = Caller(home.server, new_account(home.server))
    for argv in [("remote", "list"), ("remote", "remove", REMOTE), ("backup", "status"), ("backup", "stop", REMOTE)]:
        tenant.refused(DENIED, *argv)
    assert tenant.send("POST /v1/backups/restore", {"remote": REMOTE}).status == 403


@needs_root
def test_an_erased_cluster_comes_back_from_the_remote_and_the_passphrase(home, store, tmp_path):
    account = new_account(home.server)
    reader = account.new_user(statement("s3:GetObject*"))
    home.bixi("kms", "create", key := unique("key"))
    locked = Bucket(account.s3, ObjectLockEnabledForBucket=True)
    until = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=1)
    ways = {
        "plain": {"Metadata": {"colour": "red"}, "ContentType": "text/plain"},
        "s3": {"ServerSideEncryption": "AES256"},
        "kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": key},
        "locked": {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until, "Tagging": "a=b"},
    }
    for name, more in ways.items():
        for size in (0, 9, 100_000):
            version = locked.put(name, harness.noise(name, size), **more)
    locked.delete_object(Key="plain")
    locked.upload("parts", harness.noise("part", 5 * MIB), b"end")
    locked.set_rules({"ID": "rule", "Expiration": {"Days": 30}})
    private = Bucket(account.s3)
    private.put("customer", harness.noise("customer", 100_000), **CUSTOMER_KEY)
    odd = home.new_bucket(**{key: key.encode() for key in ODD_KEYS})
    plain, encrypted = home.new_volume(), home.new_volume("--encrypt")
    home.bixi("volume", "group", "create", "both", plain, encrypted)
    for volume in (plain, encrypted):
        home.write(volume, harness.noise(volume, 3 * MIB), 5 * MIB + 4096)
    Caller(home.server, account).bixi("volume", "create", "own", "--size", "1M")
    Caller(home.server, account).write("own", b"t" * 4096)
    with Tree(home.server) as tree:
        fill_directory(root := tree.mount().path)
        expected_files = files(root)
    home.plan(store)
    home.back_up()
    expected = [versions(account.s3, locked.name), versions(home.s3, odd), [home.read(one, 10 * MIB) for one in (plain, encrypted)]]
    home.server.kill()

    with running_source(tmp_path / "new") as new:
        new.add(store, "--take-over")
        assert new.restore()["done_datasets"] == 8
        s3 = account.at(new.server).s3
        assert [versions(s3, locked.name), versions(new.s3, odd), [new.read(one, 10 * MIB) for one in (plain, encrypted)]] == expected
        assert s3.get_object(Bucket=private.name, Key="customer", **CUSTOMER_KEY)["Body"].read() == harness.noise("customer", 100_000)
        refused("AccessDenied", s3.delete_object, Bucket=locked.name, Key="locked", VersionId=version)
        assert s3.get_bucket_lifecycle_configuration(Bucket=locked.name)["Rules"][0]["ID"] == "rule"
        assert reader.at(new.server).s3.get_object(Bucket=locked.name, Key="parts", PartNumber=2)["Body"].read() == b"end"
        refused("AccessDenied", reader.at(new.server).s3.list_objects_v2, Bucket=locked.name)
        assert Caller(new.server, account.at(new.server)).read("own", 4096) == b"t" * 4096
        new.bixi("volume", "group", "snapshot", "both@now")
        with Tree(new.server) as again:
            again.name = tree.name
            root = again.mount().path
            assert files(root) == expected_files
            (root / "deep/new").write_text("written after the restore")
            again.fsck()
        newest = s3.put_object(Bucket=locked.name, Key="s3", Body=b"newest")["VersionId"]
        assert s3.head_object(Bucket=locked.name, Key="s3")["VersionId"] == newest
        new.assert_sound()

        stored_bytes = store.data_bytes()
        new.bixi("backup", "set", REMOTE, "--every", "off", *store.with_passphrase)
        new.back_up()
        assert store.data_bytes() - stored_bytes < MIB, "the new cluster's first backup finds its data there"
        new.bixi("backup", "check")


@pytest.mark.long
def test_the_remote_gets_each_byte_once_compressed_and_encrypted(home, store):
    body, text = harness.noise("body", 12 * MIB), b"a secret text " * MIB
    bucket = home.new_bucket(one=body, same=body, text=text)
    volume = home.new_volume()
    home.write(volume, harness.noise("volume", 8 * MIB))
    home.plan(store)
    assert 20 * MIB < home.back_up()["sent_bytes"] < 21 * MIB
    stored = store.all_bytes()
    assert not [secret for secret in (body[:64], text[:28], bucket.encode(), PASSPHRASE.encode()) if secret in stored]

    assert home.back_up()["done_bytes"] == 0
    home.s3.put_object(Bucket=bucket, Key="small", Body=b"s" * 1000)
    home.write(volume, b"v" * 4096, 3 * MIB)
    assert home.back_up()["done_bytes"] <= MIB + 1000
    home.s3.put_object(Bucket=bucket, Key="shifted", Body=b"before" + body)
    assert home.back_up()["sent_bytes"] < 6 * MIB


@pytest.mark.long
@needs_root
@pytest.mark.parametrize("seed", harness.variants([0], [1, 2, 3]))
def test_each_backup_of_random_changes_restores_what_was_there(home, store, seed):
    dice, volume = random.Random(seed), home.new_volume()
    buckets = [Bucket(home.s3, versioning) for versioning in ("", "Enabled", "Suspended")]
    home.plan(store)

    def data(largest: int = 3 * MIB) -> bytes:
        return dice.randbytes(dice.choice([0, 5, 5000, 70_000, dice.randrange(largest)]))

    def change_bucket(bucket: Bucket) -> None:
        key, existing = dice.choice(ODD_KEYS), bucket.list_object_versions().get("Versions", [])
        row = dice.choice(existing) if existing else None
        match dice.randrange(6):
            case 0:
                bucket.delete_object(Key=key)
            case 1 if row:
                bucket.delete_object(Key=row["Key"], VersionId=row["VersionId"])
            case 2 if row:
                tags = {"TagSet": [{"Key": "tag", "Value": str(dice.random())}]}
                bucket.put_object_tagging(Key=row["Key"], VersionId=row["VersionId"], Tagging=tags)
            case _:
                bucket.put(key, data(MIB))

    def change_tree(root) -> None:
        directories, regular = [root, *sorted(filter(os.path.isdir, root.rglob("*")))], sorted(filter(os.path.isfile, root.rglob("*")))
        new, file, directory = dice.choice(directories) / unique("n"), dice.choice(regular), dice.choice(directories)
        match dice.randrange(9):
            case 0:
                new.mkdir()
            case 1 if len(regular) > 1:
                file.unlink()
            case 2:
                file.rename(dice.choice([new, dice.choice(regular)]))
            case 3 if not new.is_relative_to(directory):
                directory.rename(new)
            case 4:
                os.link(file, new)
            case 5:
                os.truncate(file, dice.randrange(4 * MIB))
            case 6:
                os.setxattr(file, "user.mark", dice.randbytes(9))
            case 7:
                with open(file, "r+b") as opened:
                    opened.seek(dice.randrange(4 * MIB))
                    opened.write(data())
            case _:
                new.write_bytes(data())

    with Tree(home.server) as tree:
        (root := tree.mount().path).joinpath("first").write_bytes(dice.randbytes(6 * MIB))
        for _ in range(4):
            for _ in range(15):
                change_tree(root)
                change_bucket(dice.choice(buckets))
            with home.attached(volume) as client:
                client.write(dice.randrange(1500) * 4096, dice.randbytes(dice.randrange(1, 400) * 4096))
                client.trim(dice.randrange(1500) * 4096, dice.randrange(1, 400) * 4096)
            home.back_up()
            for bucket in buckets:
                assert versions(home.s3, home.restored(bucket.name)) == versions(home.s3, bucket.name)
            assert home.read(home.restored(volume), 8 * MIB) == home.read(volume, 8 * MIB)
            with Tree(home.server) as copy:
                copy.name = home.restored(tree.name)
                assert files(copy.mount().path) == files(root)
                copy.fsck()
    home.bixi("backup", "check")
    home.assert_sound()


def test_a_restore_overwrites_nothing_and_takes_the_backup_of_a_time(home, store):
    bucket = home.new_bucket(key=b"old")
    home.plan(store)
    home.back_up()
    between = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=1)
    time.sleep(1)
    home.s3.put_object(Bucket=bucket, Key="key", Body=b"new")
    home.back_up()
    assert "--as" in home.refused(CONFLICT, "backup", "restore", REMOTE, bucket)
    home.refused(NOT_FOUND, "backup", "restore", REMOTE, "never-there")
    home.refused(NOT_FOUND, "backup", "restore", REMOTE, bucket, "--as", "early", "--at", "2020-01-01T00:00:00Z")
    home.refused(FAILED, "backup", "restore", REMOTE, bucket, "--as", "No Name")
    assert contents(home.s3, home.restored(bucket, "--at", between.strftime("%FT%TZ"))) == {"key": b"old"}
    assert bucket in home.with_problems("backup", "restore", REMOTE)

    home.bixi("bucket", "delete", bucket, "--with-objects", "--yes")
    home.back_up()
    assert [backup["deleted"] for backup in home.backups(bucket)] == [False, False, True]
    home.restore(bucket)
    assert contents(home.s3, bucket) == {"key": b"new"}


def test_a_prune_frees_what_only_expired_backups_need(home, store):
    bucket = home.new_bucket(kept=harness.noise("kept", 3 * MIB))
    home.plan(store, "--keep", "2")
    for number in range(4):
        home.s3.put_object(Bucket=bucket, Key="key", Body=harness.noise(str(number), 3 * MIB))
        home.back_up()
    assert len(home.backups(bucket)) == 2 and store.data_bytes() > 15 * MIB
    home.bixi("backup", "prune")
    assert 9 * MIB < store.data_bytes() < 10 * MIB
    home.s3.put_object(Bucket=bucket, Key="again", Body=harness.noise("0", 3 * MIB))
    home.back_up()
    home.bixi("backup", "check")
    assert contents(home.s3, home.restored(bucket)) == contents(home.s3, bucket)


def test_backups_follow_their_schedule_and_their_patterns(home, store):
    wanted, other = home.new_bucket("flat", key=b"body"), home.new_bucket("tree")
    home.plan(store, "--every", "1s", "--only", "flat-*")
    harness.wait_for("two backups", lambda: sum(job["ended_ms"] is not None for job in home.state()["jobs"]) >= 2, pause=0.3)
    assert home.backups(wanted) and not home.backups(other)
    assert "backup_overdue" not in home.findings()
    home.bixi("backup", "stop", REMOTE)
    home.refused(CONFLICT, "backup", "run", REMOTE)
    assert contents(home.s3, home.restored(wanted)) == {"key": b"body"}


def test_a_backup_keeps_overwritten_bytes_in_the_cluster_only_until_the_next(home, store):
    bucket = home.new_bucket(key=harness.noise("key", MIB))

    def live_mib() -> int:
        return home.server.status()["live_bytes"] // MIB

    home.plan(store)
    for ending in ("run", "stop"):
        home.back_up()
        home.s3.put_object(Bucket=bucket, Key="key", Body=os.urandom(MIB))
        harness.wait_for("the old bytes are kept", lambda: live_mib() == 2, pause=0.2)
        home.bixi("backup", ending, REMOTE)
        harness.wait_for("the old bytes are given back", lambda: live_mib() == 1, pause=0.2)
    home.assert_sound()


@pytest.mark.long
def test_what_an_attacker_has_deleted_is_restored_from_the_versions_of_the_remote(home, store):
    store.s3.put_bucket_versioning(Bucket=store.bucket, VersioningConfiguration={"Status": "Enabled"})
    bucket = home.new_bucket(key=harness.noise("key", MIB))
    home.plan(store)
    home.back_up()
    before = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=1)
    time.sleep(2)
    for number, key in enumerate(store.sizes()):
        (store.s3.delete_object if number % 2 else store.s3.put_object)(Bucket=store.bucket, Key=key)
    assert contents(home.s3, home.restored(bucket, "--as-of", before.strftime("%FT%TZ"))) == contents(home.s3, bucket)


@pytest.mark.long
def test_a_standby_backs_up_its_copies(store, tmp_path, home):
    with two_sites(tmp_path / "sites") as (east, west):
        bucket, volume = east.new_bucket(key=b"old"), east.new_volume()
        west.follow(east)
        west.bixi("remote", "add", REMOTE, store.url, *store.with_secret)
        west.bixi("backup", "set", REMOTE, "--every", "off", *store.with_passphrase)
        for text in (b"old", b"new"):
            east.s3.put_object(Bucket=bucket, Key="key", Body=text * 50_000)
            east.write(volume, text * 4096)
            west.catch_up("accounts", bucket, volume)
            west.bixi("backup", "run")
        west.bixi("site", "drill", "start")
        west.bixi("backup", "run")
        west.assert_sound()
    home.add(store, "--read-only")
    assert not [backup["name"] for backup in home.backups() if backup["name"].endswith(".drill")]
    home.restore()
    assert (contents(home.s3, bucket), home.read(volume, 3 * 4096)) == ({"key": b"new" * 50_000}, b"new" * 4096)
    home.write(volume, bytes(4096))


@pytest.mark.long
def test_a_volume_of_several_files_is_restored_also_after_it_has_grown_and_shrunk(home, store):
    """A backup has a file for each 16 GiB of a volume."""
    gib, expected = 1 << 30, {}
    home.bixi("volume", "create", "wide", "--size", "20G")
    home.plan(store)
    for size_gib, starts in ((20, [0, 16 * gib - MIB]), (50, [32 * gib - MIB, 50 * gib - 2 * MIB]), (33, [16 * gib - MIB])):
        with home.attached("wide") as client:
            for start in [start for start in expected if start >= size_gib * gib]:
                client.trim(start, len(expected.pop(start)))
        home.bixi("volume", "resize", "wide", "--size", f"{size_gib}G")
        for start in starts:
            expected[start] = harness.noise(f"{size_gib} {start}", 2 * MIB)
            home.write("wide", expected[start], start)
        assert home.back_up()["sent_bytes"] < 8 * MIB
        copy = home.restored("wide")
        assert home.bixi("volume", "status", copy)["size"] == size_gib * gib
        with home.attached(copy) as client:
            assert {start: client.read(start, 2 * MIB) for start in expected} == expected
            assert client.read(16 * gib + MIB, MIB) == bytes(MIB)


def test_a_remote_may_be_virtual_hosted_with_tls_and_a_region(home, tmp_path):
    certificate, key = tmp_path / "certificate", tmp_path / "key"
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=store -addext basicConstraints=CA:false"
    names = ["-addext", "subjectAltName=DNS:localhost"]
    subprocess.run([*request.split(), *names, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    flags = ("--tls-cert", str(certificate), "--tls-key", str(key), "--s3-domain", "localhost", "--s3-region", "far-1", "--bucket", "store")
    with running_source(tmp_path / "far", *flags) as far:
        (secret := tmp_path / "secret").write_text(far.server.access.secret_key)
        url = f"https://localhost:{far.server.s3.split(':')[1]}/store/prefix"
        add = ("remote", "add", REMOTE, url, "--virtual-hosted", "--access-key", far.server.access.access_key, "--secret-key-file", secret)
        region, trust = ("--region", "far-1"), ("--remote-ca-file", certificate)
        assert "certificate" in home.command(*add, *region).stderr
        assert "far-1" in home.command(*add, *trust).stderr
        home.bixi(*add, *region, *trust)
        bucket = home.new_bucket(key=harness.noise("key", MIB))
        home.bixi("backup", "set", REMOTE, "--every", "off", "--passphrase-file", secret)
        home.back_up()
        home.bixi("backup", "restore", REMOTE, bucket, "--as", "copy")
        assert contents(home.s3, "copy") == contents(home.s3, bucket)
