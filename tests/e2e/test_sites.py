"""What reaches a second site, through `bixi site`, S3, NBD and mounts. `test_site_roles.py` changes the roles."""

import concurrent.futures
import datetime
import errno
import json
import os
import time

import pytest
from botocore.exceptions import ClientError

import harness
from buckets import Bucket, refused
from identities import Principal, new_account, statement, unique
from mounts import Tree, errno_of
from nbd import Nbd, NbdError
from signs import frozen
from sites import contents, two_sites
from tenants import Caller

MIB = 1 << 20
FAILED, USAGE, NOT_FOUND, CONFLICT, DENIED, PARTIAL, WOULD_CHANGE = 1, 2, 3, 4, 5, 7, 8
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
OBJECTS = {"empty": b"", "tiny": b"tiny", "dir/medium": harness.noise("medium", 70_000), "large": harness.noise("large", 9 * MIB)}


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with two_sites(tmp_path_factory.mktemp("sites")) as (east, west):
        west.follow(east, "--exclude", "tmp-*")
        yield east, west


@pytest.fixture
def apart(tmp_path):
    with two_sites(tmp_path) as sites:
        yield sites


def assert_equal(west, *names: str) -> None:
    assert [row["verification"]["difference_count"] for row in west.bixi("site", "verify", *names)["datasets"]] == [0] * len(names)


@pytest.mark.parametrize("kind", ["flat", "tree"])
def test_the_standby_follows_writes_and_deletes_and_takes_none_itself(pair, kind):
    east, west = pair
    bucket = east.new_bucket(kind, **OBJECTS)
    west.catch_up(bucket)
    assert contents(west.s3, bucket) == OBJECTS
    east.s3.delete_object(Bucket=bucket, Key="tiny")
    east.s3.put_object(Bucket=bucket, Key="large", Body=b"smaller")
    east.s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/dir/medium")
    west.catch_up(bucket)
    assert contents(west.s3, bucket) == contents(east.s3, bucket)
    with pytest.raises(ClientError, match=r"AccessDenied.*east"):
        west.s3.put_object(Bucket=bucket, Key="here", Body=b"x")
    refused("AccessDenied", west.s3.delete_object, Bucket=bucket, Key="copy")
    west.refused(CONFLICT, "bucket", "snapshot", f"{bucket}@here")
    assert_equal(west, bucket)
    west.assert_sound()


@pytest.mark.parametrize("flags", [(), ("--encrypt",)])
@pytest.mark.long
def test_a_volume_travels_with_its_snapshots_clones_and_rollbacks(pair, flags):
    east, west = pair
    volume, first, second = east.new_volume(*flags), harness.noise("first", 3 * MIB), harness.noise("second", MIB)
    east.write(volume, first)
    east.bixi("volume", "snapshot", f"{volume}@first")
    east.write(volume, second, 4096)
    east.bixi("volume", "clone", f"{volume}@first", clone := unique("clone"))
    east.write(clone, b"c" * 4096)
    west.catch_up(volume, clone)
    assert west.read_copy(volume, 3 * MIB) == east.read(volume, 3 * MIB) != first
    assert west.read(f"{volume}@first", 3 * MIB) == first
    assert west.read_copy(clone, 3 * MIB) == b"c" * 4096 + first[4096:]
    assert west.bixi("volume", "status", clone)["cloned_from"] == f"{volume}@first"
    assert [row["name"] for row in east.bixi("volume", "status", volume)["snapshots"]] == ["first"]
    with pytest.raises(NbdError):
        Nbd(west.nbd_address).go(volume)
    with west.attached(f"{volume}@first") as client:
        assert client.read(0, 4096) == first[:4096]

    east.bixi("volume", "rollback", f"{volume}@first", "--yes")
    east.bixi("volume", "resize", volume, "--size", "128M")
    east.write(volume, second, 100 * MIB)
    west.catch_up(volume)
    assert west.read_copy(volume, 3 * MIB) == first
    assert west.bixi("volume", "status", volume)["size"] == 128 * MIB
    assert_equal(west, volume, clone)
    west.assert_sound()


def test_users_versions_locks_and_encryption_hold_at_the_standby(pair):
    east, west = pair
    account = new_account(east.server)
    bucket = Bucket(account.s3, ObjectLockEnabledForBucket=True)
    east.bixi("kms", "create", key := unique("key"))
    until = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=1)
    ways = {
        "plain": {},
        "s3": {"ServerSideEncryption": "AES256"},
        "kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": key},
        "customer": CUSTOMER_KEY,
        "locked": {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until, "Tagging": "a=b"},
    }
    bodies = {name: harness.noise(name, 100_000) for name in ways}
    versions = {name: bucket.put(name, bodies[name], **more) for name, more in ways.items()}
    bucket.delete_object(Key="plain")
    bucket.upload("parts", harness.noise("part", 5 * MIB), b"end")
    reader = account.new_user(statement("s3:GetObject*"))
    west.catch_up("accounts", bucket.name)

    s3 = account.at(west.server).s3
    for name, version in versions.items():
        more = CUSTOMER_KEY if name == "customer" else {}
        assert s3.get_object(Bucket=bucket.name, Key=name, VersionId=version, **more)["Body"].read() == bodies[name], name
    listings = [client.list_object_versions(Bucket=bucket.name) for client in (account.s3, s3)]
    assert [listings[0][field] for field in ("Versions", "DeleteMarkers")] == [listings[1][field] for field in ("Versions", "DeleteMarkers")]
    assert s3.get_object_retention(Bucket=bucket.name, Key="locked")["Retention"]["RetainUntilDate"] == until
    assert reader.at(west.server).s3.get_object(Bucket=bucket.name, Key="parts", PartNumber=2)["Body"].read() == b"end"
    refused("AccessDenied", reader.at(west.server).s3.list_objects_v2, Bucket=bucket.name)
    west.refused(CONFLICT, "key", "create", "--user", "local")
    assert_equal(west, "accounts", bucket.name)


def test_the_peers_root_key_reads_by_s3_and_opens_no_admin_route(pair):
    east, west = pair
    bucket = east.new_bucket(key=b"body")
    west.catch_up("accounts", bucket)
    visitor = Caller(west.server, east.principal.at(west.server))
    assert contents(visitor.principal.s3, bucket) == {"key": b"body"}
    for argv in [("site", "unpair"), ("volume", "list"), ("site", "set", "--history", "1s")]:
        visitor.refused(DENIED, *argv)


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_a_mounted_tree_travels_with_links_modes_and_renames(pair):
    east, west = pair
    with Tree(east.server) as tree:
        top = tree.mount().path
        (top / "dir").mkdir(0o750)
        (top / "dir/file").write_bytes(body := harness.noise("file", 5 * MIB))
        os.link(top / "dir/file", top / "hard")
        os.symlink("dir/file", top / "soft")
        west.catch_up(tree.name)
        (top / "dir").rename(top / "moved")
        with open(top / "hard", "r+b") as file:
            file.write(b"changed")
            os.fsync(file.fileno())
        tree.mounts[0].unmount()
        west.catch_up(tree.name)
        tree.server = west.server
        copy = tree.mount().path
        assert sorted(os.listdir(copy)) == ["hard", "moved", "soft"]
        assert (copy / "moved/file").read_bytes() == b"changed" + body[7:]
        assert ((copy / "hard").stat().st_nlink, (copy / "moved").stat().st_mode & 0o777) == (2, 0o750)
        assert os.readlink(copy / "soft") == "dir/file"
        assert errno_of(os.mkdir, copy / "new") == errno.EROFS
    west.assert_sound()


@pytest.mark.parametrize("kind", ["flat", "tree"])
def test_snapshots_of_buckets_arrive_in_order_and_go_with_the_primarys(pair, kind):
    east, west = pair
    bucket = east.new_bucket(kind)
    for name in ("one", "two", "three"):
        east.s3.put_object(Bucket=bucket, Key=name, Body=name.encode())
        east.bixi("bucket", "snapshot", f"{bucket}@{name}")
    west.catch_up(bucket)
    assert [row["name"] for row in west.bixi("bucket", "diff", f"{bucket}@one", "@two")["changes"]] == ["two"]
    east.bixi("bucket", "delete", f"{bucket}@two")
    names = lambda: [row["name"] for row in west.bixi("bucket", "snapshots", bucket)["snapshots"]]
    harness.wait_for("the snapshot is gone", lambda: names() == ["one", "three"])


def test_a_taken_or_excluded_name_is_left_alone_and_the_others_go_on(pair):
    east, west = pair
    taken = west.new_bucket(own=b"west's")
    east.bixi("bucket", "create", taken)
    east.bixi("bucket", "create", excluded := unique("tmp"))
    west.catch_up(east.new_bucket(key=b"body"))
    west.wait_for(taken, name_taken=True)
    assert "name taken" in west.command("site", "status", taken).stdout
    assert contents(west.s3, taken) == {"own": b"west's"}
    assert excluded not in west.datasets() | east.datasets()
    harness.wait_for("the primary says so", lambda: taken in east.findings().get("site_behind", ""))
    west.bixi("bucket", "delete", taken, "--with-objects", "--yes")
    west.catch_up(taken)


def test_a_drill_writes_to_clones_under_their_real_names_while_mirroring_goes_on(pair):
    east, west = pair
    bucket, tree, volume = east.new_bucket(key=b"old"), east.new_bucket("tree", key=b"old"), east.new_volume()
    locked = Bucket(east.s3, ObjectLockEnabledForBucket=True)
    locked.put("held", ObjectLockLegalHoldStatus="ON")
    east.write(volume, b"v" * 4096)
    names = (bucket, tree, volume, locked.name)
    west.catch_up(*names)
    assert "cannot listen" in west.refused(CONFLICT, "site", "drill", "start", "--s3-addr", west.server.s3)
    address = f"127.0.0.1:{harness.free_port()}"
    west.bixi("site", "drill", "start", "--s3-addr", address, *names)
    access = west.principal.access
    drill = Principal(harness.Access(address, access.access_key, access.secret_key)).s3
    assert {row["Name"] for row in drill.list_buckets()["Buckets"]} == {bucket, tree, locked.name}
    for name in (bucket, tree):
        drill.put_object(Bucket=name, Key="drilled", Body=b"x")
        east.s3.put_object(Bucket=name, Key="key", Body=b"new")
        west.catch_up(name)
        assert contents(drill, name) == contents(west.s3, f"{name}.drill") == {"key": b"old", "drilled": b"x"}
        assert contents(west.s3, name) == {"key": b"new"}
    drill.create_bucket(Bucket="made-in-the-drill")
    west.write(f"{volume}.drill", b"d" * 4096, 4096)
    assert west.read(f"{volume}.drill", 8192) == b"v" * 4096 + b"d" * 4096
    west.bixi("site", "drill", "stop")
    assert not [name for name in west.volumes() + [row["Name"] for row in west.s3.list_buckets()["Buckets"]] if ".drill" in name]
    west.refused(CONFLICT, "site", "drill", "stop")


def test_a_group_of_volumes_has_snapshots_of_one_instant(pair):
    east, west = pair
    volumes, group = [east.new_volume(), east.new_volume()], unique("group")
    east.refused(NOT_FOUND, "volume", "group", "create", group, volumes[0], "missing")
    east.bixi("volume", "group", "create", group, *volumes)
    assert {"name": group, "volumes": sorted(volumes)} in east.bixi("volume", "group", "list")["groups"]
    with east.attached(volumes[0]) as data, east.attached(volumes[1]) as log:
        data.write(0, b"d" * 4096)
        log.write(0, b"l" * 4096)
        east.bixi("volume", "group", "snapshot", f"{group}@both")
        data.write(0, b"D" * 4096)
    west.catch_up(*volumes)
    assert [west.read(f"{volume}@both", 1) for volume in volumes] == [b"d", b"l"]
    assert len(west.bixi("site", "status", group)["datasets"]) == 2
    east.bixi("volume", "group", "delete", group)
    east.refused(NOT_FOUND, "volume", "group", "snapshot", f"{group}@again")


def test_a_drill_does_not_add_a_later_clone_to_those_of_a_group(pair):
    east, west = pair
    members = [east.new_volume(), east.new_volume()]
    east.bixi("volume", "group", "create", group := unique("group"), *members)
    west.catch_up(*members)
    harness.wait_for("the group is there", lambda: all(west.datasets()[name]["group"] == group for name in members))
    west.bixi("site", "drill", "start", group)
    west.bixi("volume", "delete", f"{members[1]}.drill", "--yes")
    done = west.command("site", "drill", "start", group)
    assert (done.returncode != 0, "a part of its group" in done.stdout + done.stderr) == (True, True), done
    assert f"{members[1]}.drill" not in west.volumes()
    west.bixi("site", "drill", "stop")


def test_a_tenant_groups_its_own_volumes(pair):
    east, west = pair
    anna = Caller(east.server, new_account(east.server))
    anna.bixi("volume", "create", "disk", "--size", "1M")
    anna.bixi("volume", "group", "create", "db", "disk")
    anna.bixi("volume", "group", "snapshot", "db@one")
    assert anna.bixi("volume", "group", "list")["groups"] == [{"name": "db", "volumes": ["disk"]}]
    west.wait_for(f"{anna.name}/disk", group=f"{anna.name}/db")


def test_bad_tokens_are_refused_with_the_reason_and_change_nothing(apart):
    east, west = apart
    assert "no token" in west.refused(FAILED, "site", "pair", "bixi-site-abc")
    assert "of this site" in east.refused(CONFLICT, "site", "pair", east.token())
    expired = east.token("--valid-for", "1ms")
    time.sleep(0.1)
    assert "expired" in west.refused(CONFLICT, "site", "pair", expired)
    token, user = east.token(), west.principal.iam.create_user(UserName="local")["User"]["UserName"]
    assert "IAM users" in west.refused(CONFLICT, "site", "pair", token)
    west.principal.iam.delete_user(UserName=user)
    west.refused(WOULD_CHANGE, "site", "pair", token, "--dry-run")
    assert [site.bixi("site", "status")["peer"] for site in apart] == [None, None]
    west.bixi("site", "pair", "\n".join(token[at : at + 70] for at in range(0, len(token), 70)))
    west.bixi("site", "unpair")
    assert "is used" in west.refused(CONFLICT, "site", "pair", token)


@pytest.mark.long
def test_a_pairing_outlasts_a_short_stall_of_the_other_site(apart):
    east, west = apart
    token = east.token()
    with concurrent.futures.ThreadPoolExecutor() as pool, frozen(east.server):
        pairing = pool.submit(west.bixi, "site", "pair", token)
        time.sleep(2.5)
    pairing.result()
    assert None not in [site.bixi("site", "status")["peer"] for site in apart]


@pytest.mark.long
def test_what_was_stored_before_the_pairing_is_copied_and_a_lag_is_a_finding_and_a_metric(apart):
    east, west = apart
    bucket, tree, volume = east.new_bucket(**OBJECTS), east.new_bucket("tree", **OBJECTS), east.new_volume()
    east.write(volume, OBJECTS["large"])
    west.follow(east, "--max-lag", "3s", "--bandwidth", "8M")
    harness.wait_for("a bar", lambda: "/s" in west.command("site", "status").stdout.partition("DATASET")[2].partition("a snapshot")[0])
    west.bixi("site", "status", "--wait")
    assert contents(west.s3, bucket) == contents(west.s3, tree) == OBJECTS
    assert west.command("site", "status").stdout.startswith("west is the standby of east. It has everything written more than")
    harness.wait_for("the status has it", lambda: "east is the primary, and west its standby." in east.command("status").stdout)

    east.server.kill()
    harness.wait_for("a finding", lambda: "does not answer" in west.findings().get("site_behind", ""))
    metrics = west.server.metrics()
    assert (metrics["bixi_site_link_up"], metrics["bixi_site_lag_seconds"] > 4 * 3) == (0, True)
    east.server.start()
    harness.wait_for("no finding", lambda: "site_behind" not in west.findings())


def test_a_site_that_has_unpaired_gives_nothing_more_and_can_pair_again(apart):
    east, west = apart
    bucket = east.new_bucket(old=b"old")
    west.follow(east)
    west.catch_up(bucket)
    east.bixi("site", "unpair")
    east.s3.put_object(Bucket=bucket, Key="new", Body=b"new")
    harness.wait_for("the standby notices", lambda: west.bixi("site", "status")["link_problem"])
    assert contents(west.s3, bucket) == {"old": b"old"}
    west.bixi("site", "unpair")
    west.follow(east)
    west.catch_up(bucket)
    assert contents(west.s3, bucket) == {"old": b"old", "new": b"new"}


def test_dev_starts_two_paired_sites(tmp_path):
    cluster = harness.Cluster(tmp_path / "dev", meta=1, chunk=1, redundancy="copies:1", extra=("--second-site",)).start()
    try:
        cluster.client().create_bucket(Bucket="photos")
        cluster.client().put_object(Bucket="photos", Key="key", Body=b"body")
        west = json.loads((tmp_path / "dev/west/cluster.json").read_text())
        s3 = harness.boto3_client(harness.Access(west["s3"], west["access_key"], west["secret_key"]))
        status = (("site", "status", "photos", "--wait"), west["admin"], tmp_path / "dev/west/s3/credentials")
        harness.wait_for("the first copy", lambda: harness.command(*status).returncode == 0)
        harness.wait_for("the object", lambda: contents(s3, "photos") == {"key": b"body"})
    finally:
        cluster.stop()
