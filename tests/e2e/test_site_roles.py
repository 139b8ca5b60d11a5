"""Switchover, failover and rejoin between two real servers."""

import contextlib
import datetime
import json
import signal
import time

import pytest
from botocore.exceptions import ClientError

import harness
from buckets import Bucket, refused
from identities import new_account
from nbd import Nbd, NbdError
from sites import contents, start_site, two_sites

MIB = 1 << 20
USAGE, NOT_FOUND, CONFLICT, UNAVAILABLE, PARTIAL, WOULD_CHANGE = 2, 3, 4, 6, 7, 8
BODY = harness.noise("body", MIB)


@pytest.fixture
def apart(tmp_path):
    with two_sites(tmp_path) as sites:
        yield sites


@pytest.fixture
def pair(apart):
    """Paired sites, with a bucket, a tree and a volume that hold `BODY` at both."""
    east, west = apart
    names = east.new_bucket(old=BODY), east.new_bucket("tree", old=BODY), east.new_volume()
    east.write(names[2], BODY)
    west.follow(east)
    west.catch_up("accounts", *names)
    return east, west, *names


def roles(site) -> set:
    return {row["role"] for row in site.datasets().values()}


def assert_sound_and_equal(standby, primary) -> None:
    standby.catch_up(*[name for name, row in primary.datasets().items() if not row["deleted"]])
    standby.bixi("site", "verify")
    standby.assert_sound()
    primary.assert_sound()


def test_switchovers_there_and_back_lose_nothing(pair):
    primary, standby, bucket, tree, volume = pair
    versioned, expected, versions = Bucket(primary.s3, "Enabled"), {"old": BODY}, []
    standby.catch_up(versioned.name)
    assert "run at the standby" in primary.refused(CONFLICT, "site", "switchover")
    for round in range(3):
        key = f"round{round}"
        expected[key] = harness.noise(key, 50_000)
        for name in (bucket, tree):
            primary.s3.put_object(Bucket=name, Key=key, Body=expected[key])
        versions.append(primary.s3.put_object(Bucket=versioned.name, Key="key", Body=key.encode())["VersionId"])
        primary.write(volume, bytes([round + 1]) * 4096, MIB + round * 4096)
        standby.bixi("site", "switchover")
        primary, standby = standby, primary
        assert contents(primary.s3, bucket) == contents(primary.s3, tree) == expected
        assert primary.read(volume, 2 * MIB).rstrip(b"\0") == BODY + b"".join(bytes([n + 1]) * 4096 for n in range(round + 1))
        refused("AccessDenied", standby.s3.put_object, Bucket=bucket, Key="late", Body=b"x")
        new_account(primary.server)
    assert [row["VersionId"] for row in primary.s3.list_object_versions(Bucket=versioned.name)["Versions"]] == versions[::-1]
    assert_sound_and_equal(standby, primary)
    assert (roles(primary), roles(standby)) == ({"primary"}, {"standby"})


def test_a_switchover_names_attached_volumes_and_detaches_them_if_asked(pair):
    east, west, _, _, volume = pair
    client = Nbd(east.nbd_address).go(volume)
    client.write(0, b"a" * 4096)
    assert volume in west.refused(CONFLICT, "site", "switchover")
    west.refused(WOULD_CHANGE, "site", "switchover", "--detach", "--dry-run")
    assert roles(east) == {"primary"}
    west.bixi("site", "switchover", "--detach")
    with pytest.raises((NbdError, EOFError, OSError)):
        client.write(0, b"b" * 4096)
    assert west.read(volume, 4096) == b"a" * 4096


# The switchover must begin within ten seconds of the write, which the link is too slow to carry.
@pytest.mark.long
@pytest.mark.alone
@pytest.mark.parametrize("ending", ["the link is back", "failover"])
def test_a_switchover_whose_link_breaks_leaves_both_sites_read_only_until(pair, ending):
    east, west, bucket, _, _ = pair
    large = harness.noise("large", 4 * MIB)
    west.bixi("site", "set", "--bandwidth", "16k")
    west.server.stop()
    west.server.start()
    west.catch_up(bucket)
    east.s3.put_object(Bucket=bucket, Key="large", Body=large)
    assert "not done yet" in west.refused(UNAVAILABLE, "site", "switchover", bucket, "--wait", "1s")
    flags = east.server.extra
    east.server.stop()
    east.server.extra = ("--site-addr", f"127.0.0.1:{harness.free_port()}", *flags[2:])
    east.server.start()
    for site in (east, west):
        with pytest.raises(ClientError, match="AccessDenied.*while it is switched over"):
            site.s3.put_object(Bucket=bucket, Key="late", Body=b"x")
    harness.wait_for("both say so", lambda: all(bucket in site.findings().get("site_not_writable", "") for site in (east, west)))
    assert "neither site takes its writes" in west.command("site", "status").stdout
    west.bixi("site", "set", "--bandwidth", "0")
    if ending == "failover":
        west.bixi("site", "failover", "--yes", bucket)
    east.server.stop()
    east.server.extra = flags
    east.server.start()
    west.wait_for(bucket, role="primary", changing=False)
    if ending == "failover":
        east.bixi("site", "rejoin")
        assert [row["name"] for row in east.bixi("site", "diverged", bucket)["changes"]] == ["large"]
    east.wait_for(bucket, role="standby", changing=False)
    assert contents(west.s3, bucket) == {"old": BODY} | ({} if ending == "failover" else {"large": large})


@pytest.mark.long
def test_rules_quotas_and_events_act_at_a_site_once_it_is_primary_and_its_audit_log_has_the_change(tmp_path):
    """West's days last a second."""
    with contextlib.ExitStack() as stack:
        east, west = sites = [
            start_site(tmp_path, name, "--notify", f"file={tmp_path}/{name}.events", "--audit-dir", f"{tmp_path}/{name}.audit", *more)
            for name, more in (("east", ()), ("west", ("--lifecycle-day-seconds", "1")))
        ]
        for site in sites:
            stack.callback(site.server.kill)

        def events(site) -> list:
            path = tmp_path / f"{site.site_name}.events"
            records = [json.loads(line)["Records"][0] for line in path.read_text().splitlines()] if path.exists() else []
            return [(record["eventName"], record["s3"]["object"]["key"]) for record in records]

        bucket = Bucket(east.s3)
        queue = {"QueueArn": "arn:aws:sqs:::file", "Events": ["s3:ObjectCreated:*", "s3:LifecycleExpiration:*"]}
        bucket.put_bucket_notification_configuration(NotificationConfiguration={"QueueConfigurations": [queue]})
        bucket.set_rules({"Prefix": "brief", "Expiration": {"Days": 1}})
        bucket.put("brief")
        bucket.put("large", BODY)
        east.bixi("quota", "set", "--bucket", bucket.name, "--bytes", "1k")
        west.follow(east)
        west.catch_up("accounts", bucket.name)
        harness.stays("the copy is whole", lambda: contents(west.s3, bucket.name) == {"brief": b"x", "large": BODY}, 4)
        refused("AccessDenied", west.s3.put_object, Bucket=bucket.name, Key="early", Body=b"x")
        west.bixi("site", "drill", "start")
        notifying = {"QueueConfigurations": [queue]}
        west.s3.put_bucket_notification_configuration(Bucket=f"{bucket.name}.drill", NotificationConfiguration=notifying)
        west.s3.put_object(Bucket=f"{bucket.name}.drill", Key="drilled", Body=b"")
        west.bixi("site", "switchover")
        harness.wait_for("the expiry", lambda: events(west) == [("LifecycleExpiration:Delete", "brief")])
        refused("QuotaExceeded", west.s3.put_object, Bucket=bucket.name, Key="more", Body=b"x")
        east.catch_up(bucket.name)
        assert contents(east.s3, bucket.name) == {"large": BODY}
        assert events(east) == [("ObjectCreated:Put", "brief"), ("ObjectCreated:Put", "large")]
        records = {(row["action"], row["error"]) for row in west.bixi("audit", "list", "--changes")["records"]}
        assert records >= {("s3:PutObject", "AccessDenied"), ("admin:SwitchOver", "")}


@pytest.mark.long
def test_a_cut_off_primary_that_deletes_a_bucket_does_not_break_its_upload_at_the_other_site(pair):
    east, west, bucket, _, _ = pair
    upload = {"Bucket": bucket, "Key": "large"}
    upload["UploadId"] = east.s3.create_multipart_upload(**upload)["UploadId"]
    part = {"PartNumber": 1, "ETag": east.s3.upload_part(**upload, PartNumber=1, Body=BODY)["ETag"]}
    west.catch_up(bucket)
    west.server.kill()
    east.bixi("bucket", "delete", bucket, "--with-objects", "--yes")
    east.server.kill()
    west.server.start()
    west.bixi("site", "failover", "--yes")
    east.server.start()
    east.bixi("site", "rejoin")
    east.catch_up(bucket)
    east.bixi("bucket", "restore", bucket, "--as", "restored")
    assert "Uploads" not in east.s3.list_multipart_uploads(Bucket="restored")
    east.bixi("site", "switchover", bucket)
    east.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert contents(east.s3, bucket) == {"old": BODY, "large": BODY}
    east.assert_sound()


@pytest.mark.long
def test_writes_that_a_failover_misses_are_kept_and_listed_after_the_rejoin(pair):
    east, west, bucket, tree, volume = pair
    assert "use switchover" in west.refused(CONFLICT, "site", "failover", "--yes")
    west.server.kill()
    for name in (bucket, tree):
        east.s3.put_object(Bucket=name, Key="missed", Body=b"m" * 100_000)
    east.write(volume, b"m" * 8192, 2 * MIB)
    made_late = east.new_bucket()
    east.server.kill()
    west.server.start()
    west.refused(USAGE, "site", "failover")
    done = west.command("site", "failover", "--yes")
    assert (done.returncode, done.stdout.count("Later writes are missing.")) == (0, 4), done
    for name in (bucket, tree):
        west.s3.put_object(Bucket=name, Key="after", Body=b"after")
    west.write(volume, b"w" * 4096)

    east.server.start()
    refused("AccessDenied", east.s3.put_object, Bucket=bucket, Key="late", Body=b"x")
    harness.wait_for("a finding", lambda: "site_not_writable" in east.findings())
    assert "rejoin first" in east.refused(CONFLICT, "site", "switchover")
    said = east.command("site", "rejoin").stdout
    assert f"{bucket}: 1 object (97.7 KiB) never reached west. They are kept in {bucket}@diverged-1." in said
    assert "accounts: everything had reached west." in said
    assert f"{made_late}: left out: site west has not taken it over, so it is still written here" in said
    west.bixi("site", "switchover", made_late)
    assert_sound_and_equal(east, west)
    for name in (bucket, tree):
        assert contents(east.s3, name) == {"old": BODY, "after": b"after"}
        assert [row["name"] for row in east.bixi("site", "diverged", name)["changes"] if row["kind"] != "directory"] == ["missed"]
        east.bixi("site", "diverged", name, "--clone", f"{name}-saved")
        assert contents(east.s3, f"{name}-saved") == {"old": BODY, "missed": b"m" * 100_000}
    assert east.bixi("site", "diverged", volume)["changes"] == [{"start": 2 * MIB, "length": 8192, "trimmed": False}]
    east.bixi("site", "diverged", volume, "--clone", "saved")
    assert east.read("saved", 3 * MIB)[2 * MIB :].rstrip(b"\0") == b"m" * 8192

    east.bixi("site", "switchover")
    assert east.read(volume, MIB) == b"w" * 4096 + BODY[4096:]
    for name in (bucket, tree, volume):
        east.bixi("site", "diverged", name, "--discard")
        east.refused(NOT_FOUND, "site", "diverged", name)
    assert_sound_and_equal(west, east)


@pytest.mark.long
def test_a_stalled_primary_is_fenced_when_it_wakes_and_a_locked_version_is_not_discarded(pair):
    east, west, _, _, volume = pair
    locked, client = Bucket(east.s3, ObjectLockEnabledForBucket=True), Nbd(east.nbd_address).go(volume)
    west.catch_up(locked.name)
    west.server.kill()
    until = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    locked.put("kept", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)
    east.server.signal(signal.SIGSTOP)
    west.server.start()
    west.bixi("site", "failover", "--yes")
    east.server.signal(signal.SIGCONT)
    east.wait_for(volume, role="fenced")
    with pytest.raises((NbdError, EOFError, OSError)):
        harness.wait_for("the volume is detached", lambda: client.write(0, b"b" * 4096))
    east.bixi("site", "rejoin")
    assert "lock" in east.refused(CONFLICT, "site", "diverged", locked.name, "--discard")
    assert_sound_and_equal(east, west)


@pytest.mark.long
def test_failover_to_an_earlier_time_brings_back_what_the_primarys_root_has_deleted(pair):
    east, west, bucket, tree, volume = pair
    account = new_account(east.server)
    owned = Bucket(account.s3)
    owned.put("key", BODY, ServerSideEncryption="AES256")
    west.catch_up("accounts", owned.name)
    time.sleep(1)
    before = datetime.datetime.now(datetime.UTC).isoformat()
    time.sleep(1)
    east.s3.put_object(Bucket=tree, Key="old", Body=b"ransom")
    for name in (bucket, owned.name):
        east.bixi("bucket", "delete", name, "--with-objects", "--yes", "--keep-days", "0")
    east.bixi("volume", "delete", volume, "--yes", "--keep-days", "0")
    east.bixi("key", "delete", account.access.access_key)
    for name in (bucket, owned.name, volume):
        west.wait_for(name, deleted=True)
    west.catch_up("accounts", tree)
    assert contents(west.s3, tree) == {"old": b"ransom"}

    assert "reaches from" in west.refused(CONFLICT, "site", "failover", "--yes", "--at", "2020-01-01T00:00:00Z")
    west.bixi("site", "unpair")
    west.bixi("site", "failover", "--yes", "--at", before)
    assert contents(west.s3, bucket) == contents(west.s3, tree) == {"old": BODY}
    assert west.read(volume, MIB) == BODY
    assert contents(account.at(west.server).s3, owned.name) == {"key": BODY}
    west.bixi("site", "diverged", tree, "--clone", "attacked")
    assert contents(west.s3, "attacked") == {"old": b"ransom"}
    west.assert_sound()


@pytest.mark.long
def test_failover_to_an_earlier_time_brings_back_names_and_quotas_and_refuses_the_time_since(pair):
    east, west, bucket, _, volume = pair
    time.sleep(1)
    before = datetime.datetime.now(datetime.UTC).isoformat()
    east.bixi("quota", "set", "--bucket", bucket, "--bytes", "1")
    east.bixi("volume", "rename", volume, "hidden")
    east.bixi("volume", "create", volume, "--size", "1M")
    west.catch_up("hidden", volume)
    harness.wait_for("the quota", lambda: any(row["quota_bytes"] for row in west.bixi("usage")["buckets"]))
    west.bixi("site", "failover", "--yes", "--at", before)
    assert west.read(volume, MIB) == BODY
    west.s3.put_object(Bucket=bucket, Key="after", Body=b"after")
    time.sleep(1)
    now = datetime.datetime.now(datetime.UTC).isoformat()
    assert "when this site became the primary" in west.refused(CONFLICT, "site", "failover", "--yes", "--at", now)
    assert contents(west.s3, bucket) == {"old": BODY, "after": b"after"}


@pytest.mark.long
def test_a_switchover_does_not_wait_for_a_long_interval(pair):
    east, west, bucket, _, _ = pair
    west.bixi("site", "set", "--every", "1h", "--max-lag", "3h")

    def is_behind() -> bool:
        east.s3.put_object(Bucket=bucket, Key="new", Body=b"new")
        return west.datasets()[bucket]["lag_ms"] > 11_000

    harness.wait_for("a long lag", is_behind, pause=1)
    done = west.command("site", "switchover")
    assert (done.returncode, "waiting while the primary goes on" in done.stderr) == (0, True), done
    assert contents(west.s3, bucket) == {"old": BODY, "new": b"new"}


@pytest.mark.long
def test_diverged_writes_outlive_a_deletion_a_namesake_and_their_legal_hold(apart):
    east, west = apart
    held, gone = Bucket(east.s3, ObjectLockEnabledForBucket=True), east.new_bucket()
    east.bixi("volume", "create", held.name, "--size", "1M")
    west.follow(east)
    harness.wait_for("four copies", lambda: sum(row["lag_ms"] is not None for row in west.bixi("site", "status")["datasets"]) == 4)
    west.server.kill()
    held.put("key", ObjectLockLegalHoldStatus="ON")
    east.write(held.name, b"v" * 4096)
    east.s3.put_object(Bucket=gone, Key="missed", Body=b"missed")
    east.server.kill()
    west.server.start()
    west.bixi("site", "failover", "--yes")
    east.server.start()
    east.bixi("site", "rejoin")

    west.bixi("bucket", "delete", gone)
    harness.wait_for("east says why it stays", lambda: "diverged writes" in (east.datasets()[gone]["problem"] or ""))
    east.bixi("site", "diverged", gone, "--clone", "saved")
    assert contents(east.s3, "saved") == {"missed": b"missed"}
    aside = f"deleted-{east.datasets()[gone]['id']}"
    west.bixi("bucket", "create", gone)
    east.wait_for(aside, deleted=False)
    east.catch_up(gone, aside)
    east.bixi("site", "diverged", aside, "--discard")
    east.wait_for(aside, deleted=True)

    ids = {row["kind"]: row["id"] for row in east.bixi("site", "status")["datasets"] if row["name"] == held.name}
    assert f"{ids['volume']} for the volume" in east.refused(USAGE, "site", "diverged", held.name, "--discard")
    assert "--release-holds" in east.refused(CONFLICT, "site", "diverged", ids["bucket"], "--discard")
    east.bixi("site", "diverged", ids["bucket"], "--discard", "--release-holds")
    assert east.bixi("site", "diverged", held.name)["changes"] == [{"start": 0, "length": 4096, "trimmed": False}]


def test_a_failover_after_a_restart_names_the_datasets_whose_copy_had_not_begun(apart):
    east, west = apart
    names = [east.new_bucket(key=harness.noise(str(number), MIB)) for number in range(8)]
    west.follow(east, "--bandwidth", "16k")
    harness.wait_for("a copy has begun", lambda: any(row["first_copy"] for row in west.datasets().values()))
    east.server.kill()
    west.server.kill()
    west.server.start()
    done = west.command("site", "failover", "--yes")
    assert (done.returncode, [name for name in names if f"{name}: left out" not in done.stdout]) == (PARTIAL, []), done


@pytest.mark.long
def test_a_failover_before_the_first_copy_is_complete_names_what_stays_unavailable(apart):
    east, west = apart
    small = east.new_bucket(key=b"body")
    west.follow(east)
    west.catch_up("accounts", small)
    west.bixi("site", "set", "--bandwidth", "64k")
    west.server.kill()
    large = east.new_bucket(key=harness.noise("large", 20 * MIB))
    west.server.start()
    west.wait_for(large, kind="bucket")
    east.server.kill()
    done = west.command("site", "failover", "--yes")
    assert (done.returncode, f"{large}: left out: its first copy is not complete." in done.stdout) == (PARTIAL, True), done
    west.s3.put_object(Bucket=small, Key="new", Body=b"new")
    assert west.datasets()[large]["role"] == "standby"


@pytest.mark.long
def test_sites_without_a_common_snapshot_become_equal_again(pair):
    """An unpaired primary lets go of its snapshots after the length of its history."""
    east, west, bucket, tree, volume = pair
    for site in (east, west):
        site.bixi("site", "set", "--history", "1s")
        site.bixi("site", "unpair")
    for name in (bucket, tree):
        east.s3.put_object(Bucket=name, Key="new", Body=BODY[::-1])
        east.s3.delete_object(Bucket=name, Key="old")
    with east.attached(volume) as client:
        client.trim(0, 8192)
        client.write(5 * MIB, b"n" * 4096)
    east.server.stop()
    east.server.environment["BIXI_LOG"] = "warn,sites=info"
    east.server.start()

    def has_let_go():
        lines = [line for line in east.server.log.read_text().splitlines() if "for the former standby are gone" in line]
        return all(any(name in line for line in lines) for name in (bucket, tree, volume))

    harness.wait_for("the primary has no snapshot left", has_let_go)
    west.follow(east)
    assert_sound_and_equal(west, east)
    assert contents(west.s3, bucket) == contents(west.s3, tree) == {"new": BODY[::-1]}
    assert west.read_copy(volume, 6 * MIB) == east.read(volume, 6 * MIB)


@pytest.mark.long
def test_an_upload_that_was_begun_at_one_site_is_completed_at_the_other(pair):
    east, west, bucket, tree, _ = pair
    bodies = [harness.noise("first", 5 * MIB), b"second"]
    uploads = [{"Bucket": name, "Key": "large"} for name in (bucket, tree)]
    for upload in uploads:
        upload["UploadId"] = east.s3.create_multipart_upload(**upload)["UploadId"]
        east.s3.upload_part(**upload, PartNumber=1, Body=bodies[0])
    west.bixi("site", "switchover")
    for upload in uploads:
        west.s3.upload_part(**upload, PartNumber=2, Body=bodies[1])
        parts = [{"PartNumber": row["PartNumber"], "ETag": row["ETag"]} for row in west.s3.list_parts(**upload)["Parts"]]
        west.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    assert_sound_and_equal(east, west)
    assert contents(east.s3, bucket) == contents(east.s3, tree) == {"old": BODY, "large": b"".join(bodies)}
    usages = [site.bixi("usage")["accounts"][0] for site in (east, west)]
    assert [(usage["bytes"], usage["tree_bytes"]) for usage in usages] == [(6 * MIB + 6,) * 2] * 2


@pytest.mark.long
def test_a_time_that_the_history_of_one_dataset_does_not_reach_is_refused(pair):
    east, west, bucket, _, _ = pair
    west.server.kill()
    late = east.new_bucket(key=b"before the attack")
    time.sleep(0.5)
    before = datetime.datetime.now(datetime.UTC).isoformat()
    east.s3.put_object(Bucket=late, Key="key", Body=b"ransom")
    west.server.start()
    west.catch_up(late)
    assert "reaches from" in west.refused(CONFLICT, "site", "failover", "--yes", "--at", before)
    assert roles(west) == {"standby"}
    west.bixi("site", "failover", "--yes", "--at", before, bucket)


@pytest.mark.long
def test_a_group_rejoins_with_its_list_of_diverged_writes_after_the_new_primary_has_deleted_a_member(pair):
    east, west, _, _, volume = pair
    deleted = east.new_volume()
    east.bixi("volume", "group", "create", "db", volume, deleted)
    east.write(deleted, BODY)
    west.catch_up(volume, deleted)
    west.server.kill()
    east.write(volume, b"m" * 4096, 2 * MIB)
    east.server.kill()
    west.server.start()
    west.bixi("site", "failover", "--yes")
    west.bixi("volume", "delete", deleted, "--yes")
    east.server.start()
    east.bixi("site", "rejoin")
    assert east.bixi("site", "diverged", volume)["changes"] == [{"start": 2 * MIB, "length": 4096, "trimmed": False}]


@pytest.mark.long
def test_sites_that_pair_again_after_a_failover_list_what_has_diverged(pair):
    east, west, bucket, _, _ = pair
    west.bixi("site", "unpair")
    east.s3.put_object(Bucket=bucket, Key="missed", Body=b"missed")
    west.bixi("site", "failover", "--yes")
    east.bixi("site", "unpair")
    # A start looks at once for snapshots that are no longer needed.
    east.server.stop()
    east.server.start()
    time.sleep(4)
    east.follow(west)
    east.bixi("site", "rejoin")
    assert [row["name"] for row in east.bixi("site", "diverged", bucket)["changes"]] == ["missed"]
    assert_sound_and_equal(east, west)


@pytest.mark.long
def test_a_bucket_with_all_its_snapshots_can_rejoin(pair):
    east, west, bucket, _, _ = pair
    for number in range(1024):
        assert east.send("POST /v1/buckets/snapshots/take", {"bucket": bucket, "name": str(number)}).status == 200
    west.server.kill()
    east.s3.put_object(Bucket=bucket, Key="missed", Body=b"missed")
    east.server.kill()
    west.server.start()
    west.bixi("site", "failover", "--yes")
    east.server.start()
    east.bixi("site", "rejoin")
    assert [row["name"] for row in east.bixi("site", "diverged", bucket)["changes"]] == ["missed"]
