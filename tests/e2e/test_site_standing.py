"""At two sites each byte counts once, as what and where it is, and a removed cause ends the trouble."""

import os
import time

import pytest

import harness
from backups import Clock
from buckets import Bucket, refused
from identities import new_account, unique
from machines import FileSystem
from sites import Site, contents, two_sites
from tenants import Caller

pytestmark = pytest.mark.long
needs_loop_devices = pytest.mark.skipif(os.geteuid() != 0, reason="loop devices need root")

MIB = 1 << 20
BODY = harness.noise("body", 6 * MIB)


@pytest.fixture
def pair(tmp_path):
    with two_sites(tmp_path) as (east, west):
        west.follow(east)
        yield east, west


def new_tenant(site: Site, quota: str) -> Caller:
    tenant = Caller(site.server, new_account(site.server))
    site.bixi("quota", "set", "--account", tenant.name, "--bytes", quota)
    return tenant


def counted(site: Site, tenant: Caller) -> dict:
    row = next(row for row in site.bixi("usage")["accounts"] if row["account"] == tenant.name)
    return {name: value for name, value in row.items() if name.endswith("bytes") or name == "objects"}


def append_beside_a_snapshot(east: Site, west: Site, kind: str) -> tuple:
    """A tenant with a quota of 10 MiB, and its bucket, in which an object of 6 MiB has a snapshot and has grown since."""
    tenant, name = new_tenant(east, "10M"), unique("bucket")
    tenant.bixi("bucket", "create", name, "--kind", kind)
    tenant.principal.s3.put_object(Bucket=name, Key="log", Body=BODY)
    east.bixi("bucket", "snapshot", f"{name}@before")
    for count in range(3):
        west.catch_up("accounts", name)
        tenant.principal.s3.put_object(Bucket=name, Key="log", Body=b"x", WriteOffsetBytes=len(BODY) + count)
    west.catch_up(name)
    return tenant, name


@pytest.mark.parametrize("kind", ["flat", "tree"])
def test_the_standby_counts_an_object_with_a_snapshot_and_appends_once(pair, kind):
    east, west = pair
    tenant, name = append_beside_a_snapshot(east, west, kind)
    assert counted(west, tenant) == counted(east, tenant)
    west.bixi("site", "switchover")
    s3 = tenant.principal.at(west.server).s3
    s3.put_object(Bucket=name, Key="more", Body=BODY[: 3 * MIB])
    refused("QuotaExceeded", s3.put_object, Bucket=name, Key="too much", Body=BODY[: 2 * MIB])
    west.assert_sound()


def test_both_sites_count_only_the_bytes_that_nothing_but_a_snapshot_has(pair):
    east, west = pair
    tenant = new_tenant(east, "10M")
    bucket = Bucket(tenant.principal.s3)
    for key, body in {"large": BODY, "small": b"old text", "tagged": b"text", "grown": b"text"}.items():
        bucket.put(key, body)
    east.bixi("bucket", "snapshot", f"{bucket.name}@before")
    west.catch_up("accounts", bucket.name)
    for key in ("large", "tagged"):
        bucket.copy_object(Key=key, CopySource=f"{bucket.name}/{key}", MetadataDirective="REPLACE")
    bucket.put("small", b"new text")
    bucket.put("grown", b"more", WriteOffsetBytes=4)
    for deleted, expected in ((None, len(b"old text")), ("large", len(b"old text") + len(BODY))):
        if deleted:
            bucket.delete_object(Key=deleted)
        west.catch_up(bucket.name)
        assert counted(west, tenant) == counted(east, tenant) and counted(east, tenant)["snapshot_bytes"] == expected
    for site in pair:
        site.assert_sound()


@pytest.mark.parametrize("kind", ["flat", "tree", "volume"])
def test_what_the_primary_has_deleted_for_good_takes_no_quota_until_it_is_restored(pair, kind):
    east, west = pair
    tenant, name = new_tenant(east, "10M"), unique("data")
    bucket, dataset = Bucket(tenant.principal.s3), f"{tenant.name}/{name}" if kind == "volume" else name
    if kind == "volume":
        tenant.bixi("volume", "create", name, "--size", "6M")
    else:
        tenant.bixi("bucket", "create", name, "--kind", kind)
        tenant.principal.s3.put_object(Bucket=name, Key="old", Body=BODY)
    west.catch_up("accounts", bucket.name, dataset)
    assert west.server.stop() == 0
    if kind == "volume":
        east.bixi("volume", "delete", dataset, "--yes")
        east.bixi("volume", "purge", dataset, "--yes")
    else:
        tenant.principal.s3.delete_object(Bucket=name, Key="old")
        tenant.principal.s3.delete_bucket(Bucket=name)
    west.server.start()
    west.wait_for(dataset, deleted=True)
    assert counted(west, tenant) == counted(east, tenant)
    west.bixi("site", "switchover")
    tenant.principal.at(west.server).s3.put_object(Bucket=bucket.name, Key="new", Body=BODY)
    west.assert_sound()
    west.bixi("volume" if kind == "volume" else "bucket", "restore", dataset)
    assert counted(west, tenant)["quota_used_bytes"] == 2 * len(BODY)
    west.assert_sound()


def test_the_upgrade_corrects_what_a_standby_has_counted_twice(tmp_path, monkeypatch):
    present, released = harness.program, harness.previous_program(harness.LEVEL_37)
    monkeypatch.setattr(harness, "program", lambda name="bixi": released)
    with two_sites(tmp_path) as (east, west):
        west.follow(east)
        tenants = [append_beside_a_snapshot(east, west, "flat")[0] for _ in range(2)]
        assert all(counted(west, tenant) != counted(east, tenant) for tenant in tenants)
        monkeypatch.setattr(harness, "program", present)
        for site in (west, east):
            assert site.server.stop() == 0
            site.server.start()
            site.bixi("cluster", "finalize")
        harness.wait_for("they are equal", lambda: all(counted(west, tenant) == counted(east, tenant) for tenant in tenants), pause=0.5)
        west.assert_sound()


@pytest.mark.parametrize("kind", ["flat", "tree", "volume"])
def test_a_drill_has_the_tenants_quota_once_more_and_takes_none_of_it(pair, kind):
    east, west = pair
    tenant, name = new_tenant(east, "10M"), unique("data")
    bucket = Bucket(tenant.principal.s3)
    if kind == "volume":
        tenant.bixi("volume", "create", name, "--size", "6M")
    else:
        tenant.bixi("bucket", "create", name, "--kind", kind)
        tenant.principal.s3.put_object(Bucket=name, Key="old", Body=BODY)
    west.catch_up("accounts", bucket.name, f"{tenant.name}/{name}" if kind == "volume" else name)
    west.bixi("site", "drill", "start")
    s3 = tenant.principal.at(west.server).s3
    s3.put_object(Bucket=f"{bucket.name}.drill", Key="new", Body=BODY[: 3 * MIB])
    refused("QuotaExceeded", s3.put_object, Bucket=f"{bucket.name}.drill", Key="too much", Body=BODY[: 2 * MIB])
    east.server.kill()
    west.bixi("site", "failover", "--yes")
    s3.put_object(Bucket=bucket.name, Key="new", Body=BODY[: 3 * MIB])
    refused("QuotaExceeded", s3.put_object, Bucket=bucket.name, Key="too much", Body=BODY[: 2 * MIB])
    west.assert_sound()
    west.bixi("site", "drill", "stop")
    refused("QuotaExceeded", s3.put_object, Bucket=bucket.name, Key="too much", Body=BODY[: 2 * MIB])
    west.assert_sound()


def test_two_sites_and_a_drill_charge_each_byte_once_and_their_ledgers_raise_no_finding(tmp_path, monkeypatch):
    clock, next_hour = Clock(tmp_path, monkeypatch), 3600 - int(time.time()) % 3600
    clock.set_ahead(next_hour)
    with two_sites(tmp_path) as sites:
        east, west = sites

        def charged(site: Site) -> int:
            return sum(row["byte_hours"] for row in site.bixi("usage", "report", "--from", "2d", "--account", "anna")["lines"])

        west.follow(east)
        east.bixi("key", "create", "--user", "anna")
        east.bixi("volume", "create", "anna/disk", "--size", "6M")
        west.catch_up("accounts", "anna/disk")
        west.bixi("site", "drill", "start")
        # A request gives the standby's ledger something to save.
        west.bixi("bucket", "list")
        for minutes in (30, 75):
            clock.set_ahead(next_hour + 60 * minutes)
            harness.wait_for("the time is charged", lambda minutes=minutes: charged(east) >= (minutes - 2) * MIB // 10, pause=1)

        def ledgers(site: Site) -> list:
            return [row for row in site.bixi("usage")["buckets"] if row["bucket"].startswith("bixi-usage-") and row["objects"]]

        harness.wait_for("both have saved their hour", lambda: ledgers(east) and len(ledgers(west)) == 2, 120, pause=1)
        assert charged(west) == 0
        harness.stays("all is mirrored", lambda: not any("not mirrored" in site.command("status").stdout for site in sites), 8)


def test_fsck_at_a_standby_reports_while_first_copies_are_under_way(tmp_path):
    with two_sites(tmp_path) as (east, west):
        small = east.new_bucket("tree", key=b"text")
        west.follow(east)
        west.catch_up(small)
        west.bixi("site", "set", "--bandwidth", "64K")
        assert west.server.stop() == 0
        tree, flat, volume = east.new_bucket("tree", key=BODY), east.new_bucket(key=BODY), east.new_volume()
        east.write(volume, BODY)
        west.server.start()
        harness.wait_for("they have begun", lambda: west.datasets().keys() >= {tree, flat, volume}, pause=0.3)
        done = west.command("fsck")
        assert done.returncode == 0 and tree in done.stdout, (done.stdout, done.stderr)
        assert west.datasets()[tree]["lag_ms"] is None


def test_after_a_switchover_the_new_primary_names_the_settings_that_it_lacks(pair):
    east, west = pair
    target = ("event-target", "add", "orders", "http://127.0.0.1:1/")
    mapping = ("sign-in", "map", "oidc", "staff", "--role", "staff", "--policy", "AmazonS3FullAccess")
    storage_class = ("class", "set", "ONEZONE_IA", "--redundancy", "copies:1")
    for argv in (target, mapping, storage_class):
        east.bixi(*argv)
    bucket = Bucket(east.s3)
    queue = {"QueueArn": "arn:aws:sqs:::orders", "Events": ["s3:ObjectCreated:*"]}
    bucket.put_bucket_notification_configuration(NotificationConfiguration={"QueueConfigurations": [queue]})
    west.catch_up("accounts", bucket.name)
    assert "event_target_down" not in west.findings(), "a standby's bucket causes no events"

    said = west.command("site", "switchover")
    assert said.returncode == 0 and all(word in said.stdout + said.stderr for word in ("event-target add", "sign-in map", "class set"))
    west.s3.put_object(Bucket=bucket.name, Key="order")
    west.finding("event_target_down", "does not have", "orders")
    west.finding("protection_left_behind", "orders", "group", "ONEZONE_IA")
    assert "A target for events is down" in west.command("status").stdout
    assert "orders" in west.command("doctor", *west.server.dirs).stdout
    for argv in (target, mapping[:-2], storage_class):
        west.bixi(*argv)
    west.wait_without("protection_left_behind")
    assert [row["waiting"] for row in west.bixi("event-target", "list")["targets"]] == [1]


@needs_loop_devices
@pytest.mark.parametrize("what", ["object", "file", "volume", "first copy", "many objects"])
def test_the_mirror_goes_on_when_what_was_too_large_for_the_standby_is_deleted(tmp_path, what):
    with FileSystem(tmp_path / "small", 400) as small, two_sites(tmp_path, dirs=[small.path / "disk"]) as (east, west):
        other = east.new_bucket()
        name = east.new_bucket("tree" if what == "file" else "flat")
        if what == "volume":
            east.bixi("volume", "create", name := "disk", "--size", "512M")
        west.follow(east)
        west.catch_up("accounts", other, name)
        assert west.server.stop() == 0
        if what == "first copy":
            name = east.new_bucket()
        keys = [f"large{number}" for number in range(1500 if what == "many objects" else 1)]
        large = harness.noise("large", 400 * MIB // len(keys))
        if what == "volume":
            with east.attached(name) as client:
                for start in range(0, len(large), 8 * MIB):
                    client.write(start, large[start : start + 8 * MIB])
        else:
            for key in keys:
                east.s3.put_object(Bucket=name, Key=key, Body=large)
        west.server.start()
        harness.wait_for("the cause is named", lambda: "nearly full" in (west.datasets().get(name, {}).get("problem") or ""), pause=0.5)
        east.s3.put_object(Bucket=other, Key="meanwhile", Body=BODY)
        west.catch_up(other)

        if what == "volume":
            with east.attached(name) as client:
                client.trim(0, 512 * MIB)
            east.write(name, BODY)
        else:
            for key in keys:
                east.s3.delete_object(Bucket=name, Key=key)
            east.s3.put_object(Bucket=name, Key="small", Body=BODY)
        west.catch_up(name, other)
        assert west.read_copy(name, len(BODY)) == BODY if what == "volume" else contents(west.s3, name) == {"small": BODY}
        assert contents(west.s3, other) == {"meanwhile": BODY}
        west.assert_sound()
