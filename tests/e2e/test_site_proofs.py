"""A pair of sites says what it does not protect, and one bad item or one greedy tenant does not stop the rest."""

import os

import pytest
from botocore.exceptions import BotoCoreError, ClientError

import harness
from backups import Backup
from buckets import Bucket, refused
from identities import new_account, policy, statement
from machines import FileSystem, cluster_of
from remotes import REMOTE, Store, running_source
from sites import Site, contents, two_sites
from tenants import Caller

pytestmark = pytest.mark.long

MIB = 1 << 20
CONFLICT, DENIED = 4, 5
BODY, DAMAGED = harness.noise("body", MIB // 4), harness.noise("damaged", MIB)
NEEDLE = DAMAGED[500_000:500_032]
FLIPPED = bytes([NEEDLE[0] ^ 1]) + NEEDLE[1:]
ENABLED = {"Status": "Enabled"}


@pytest.fixture
def apart(tmp_path):
    with two_sites(tmp_path) as sites:
        yield sites


@pytest.fixture
def pair(apart):
    east, west = apart
    west.follow(east)
    west.catch_up("accounts")
    return east, west


def read(site: Site, bucket: str, key: str, **more) -> bytes:
    return site.s3.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def mirror_once(east: Site, west: Site, *names: str) -> None:
    """Leaves the sites unpaired, with a common snapshot."""
    west.follow(east)
    west.catch_up(*names)
    for site in (east, west):
        site.bixi("site", "unpair")


def says_everything(site: Site) -> bool:
    return "everything" in site.command("site", "status").stdout + site.command("status").stdout


def wait_for_problem(site: Site, name: str, words: str = "") -> None:
    def has_it():
        problem = site.datasets().get(name, {}).get("problem")
        return problem and words in problem

    harness.wait_for(f"{name} has a problem with {words!r}", has_it, pause=0.3)


@pytest.mark.parametrize("ending", ["deleted", "overwritten", "readable again"])
def test_an_unreadable_object_is_named_and_holds_no_other_back_until_it_is(apart, ending):
    """For one ending it is part of the first copy."""
    east, west = apart
    bucket, expected = east.new_bucket(a=BODY), {"a": BODY, "z": BODY[::-1], "later": BODY}
    if ending != "deleted":
        mirror_once(east, west, bucket)
    east.s3.put_object(Bucket=bucket, Key="damaged", Body=DAMAGED)
    east.s3.put_object(Bucket=bucket, Key="z", Body=expected["z"])
    east.flip_bits(NEEDLE)
    west.follow(east)
    west.wait_for(bucket, unreadable_count=1)
    east.s3.put_object(Bucket=bucket, Key="later", Body=BODY)
    west.catch_up(bucket)
    assert {key: read(west, bucket, key) for key in expected} == expected
    with pytest.raises((ClientError, BotoCoreError)):
        read(west, bucket, "damaged")
    for site in (east, west):
        site.finding("site_differs", bucket, "such as damaged")
        assert not says_everything(site)
    assert "cannot read" in west.refused(CONFLICT, "site", "switchover")

    if ending == "deleted":
        east.s3.delete_object(Bucket=bucket, Key="damaged")
    elif ending == "overwritten":
        east.s3.put_object(Bucket=bucket, Key="damaged", Body=expected.setdefault("damaged", BODY))
    else:
        east.flip_bits(FLIPPED)
        assert read(east, bucket, "damaged") == expected.setdefault("damaged", DAMAGED)
    west.wait_for(bucket, unreadable_count=0, problem=None)
    assert contents(west.s3, bucket) == expected
    west.bixi("site", "verify")
    west.bixi("site", "switchover")
    for site in (east, west):
        site.wait_without("site_differs", "site_behind")
    west.assert_sound()


def test_a_failover_names_the_objects_that_came_without_their_bytes(apart):
    east, west = apart
    bucket = Bucket(east.s3, "Enabled")
    old = bucket.put("key", DAMAGED)
    bucket.put("key", BODY)
    east.flip_bits(NEEDLE)
    west.follow(east)
    west.wait_for(bucket.name, unreadable_count=1)
    east.server.kill()
    west.server.kill()
    west.server.start()
    west.wait_for(bucket.name, unreadable_count=1)
    assert "could not read have no bytes: 1" in west.command("site", "failover", "--yes").stdout
    assert read(west, bucket.name, "key") == BODY
    with pytest.raises((ClientError, BotoCoreError)):
        read(west, bucket.name, "key", VersionId=old)
    done = west.command("fsck")
    assert (done.returncode != 0, f"{bucket.name}/key" in done.stdout) == (True, True), done
    west.s3.delete_object(Bucket=bucket.name, Key="key", VersionId=old)
    west.assert_sound()


@pytest.mark.parametrize("when", ["before the first copy", "later"])
def test_a_tree_and_a_volume_go_on_once_their_damaged_bytes_are_gone(apart, when):
    east, west = apart
    tree, volume, sound = east.new_bucket("tree", a=BODY), east.new_volume(), east.new_bucket()
    of_volume = harness.noise("volume", 12 * MIB)
    if when == "later":
        mirror_once(east, west, tree, volume)
    east.s3.put_object(Bucket=tree, Key="damaged", Body=DAMAGED)
    east.write(volume, of_volume)
    # A volume cannot be attached if its journal is damaged. A new owner begins another chunk, and a snapshot stores the index.
    east.server.kill()
    east.server.start()
    east.write(volume, BODY, 12 * MIB)
    east.bixi("volume", "snapshot", f"{volume}@brief")
    east.bixi("volume", "delete", f"{volume}@brief", "--yes")
    east.flip_bits(NEEDLE, of_volume[7_500_000:7_500_032])
    west.follow(east)
    for name in (tree, volume):
        wait_for_problem(west, name)
    west.catch_up(sound)

    east.s3.delete_object(Bucket=tree, Key="damaged")
    east.write(volume, BODY * 48)
    west.catch_up(tree, volume)
    assert (contents(west.s3, tree), west.read_copy(volume, 49 * len(BODY)) == BODY * 49) == ({"a": BODY}, True)
    west.bixi("site", "verify")
    west.bixi("site", "switchover")


@pytest.mark.parametrize("way", ["flat", "tree", "volume", "new buckets", "new volumes", "small objects", "small files in a tree"])
def test_a_tenant_cannot_grow_the_history_beyond_a_multiple_of_its_quota(pair, way):
    east, west = pair
    tenant, others = Caller(east.server, new_account(east.server)), east.new_bucket()
    east.bixi("quota", "set", "--account", tenant.name, "--bytes", "4M")
    is_volume = "volume" in way

    def write(number: int) -> str:
        """Writes 2 MiB, and returns the name of the dataset."""
        name, body = f"data{number if 'new' in way else 0}", harness.noise(str(number), 2 * MIB)
        if number > 0 and "new" in way:
            deletion = ("volume", "delete") if is_volume else ("bucket", "delete", "--with-objects")
            east.bixi(*deletion, f"{tenant.name}/" * is_volume + f"data{number - 1}", "--yes", "--keep-days", "0")
            harness.wait_for("the quota is free", lambda: not tenant.usage()["quota_used_bytes"], pause=0.2)
        if number == 0 or "new" in way:
            kind = "tree" if "tree" in way else "flat"
            tenant.bixi(*(("volume", "create", name, "--size", "2M") if is_volume else ("bucket", "create", name, "--kind", kind)))
        if is_volume:
            tenant.write(name, body[:MIB])
            tenant.write(name, body[MIB:], MIB)
            return f"{tenant.name}/{name}"
        size = 8192 if "small" in way else len(body)
        for start in range(0, len(body), size):
            tenant.principal.s3.put_object(Bucket=name, Key=f"key{start or ''}", Body=body[start : start + size])
        return name

    def is_stopped(name: str) -> bool:
        """Waits until the standby has the last write, or refuses it."""
        called_ms = west.bixi("site", "status")["now_ms"]

        def outcome():
            status = west.bixi("site", "status")
            row = next((row for row in status["datasets"] if row["name"] == name), {})
            if "--history-factor" in (row.get("problem") or ""):
                return "stopped"
            return row.get("lag_ms") is not None and status["now_ms"] - row["lag_ms"] > called_ms

        return harness.wait_for(f"{name} is received or refused", outcome, pause=0.2) == "stopped"

    west.catch_up("accounts")
    # Four times the quota are eight writes. A volume's overwritten bytes count only once their chunk is compacted.
    count = 60 if way == "volume" else 16
    stop = next(((number, name) for number in range(count) if is_stopped(name := write(number))), None)
    assert stop, f"the standby has taken {2 * count} MiB"
    number, name = stop
    assert number >= 6
    east.s3.put_object(Bucket=others, Key="key", Body=BODY)
    west.catch_up("accounts", others)
    assert contents(west.s3, others) == {"key": BODY}

    assert west.bixi("site", "set", "--history-factor", "0")["history_factor"] == 0
    west.catch_up(name)
    west.bixi("site", "switchover")
    keys = [f"key{start or ''}" for start in range(0, MIB, 8192 if "small" in way else MIB)]
    found = Caller.read(west, name, MIB) if is_volume else b"".join(read(west, name, key) for key in keys)[:MIB]
    assert found == harness.noise(str(number), MIB)


def test_a_tenants_mirror_goes_on_when_its_history_has_expired(pair):
    east, west = pair
    tenant = new_account(east.server)
    bucket = Bucket(tenant.s3)
    # Three versions fit together with their rows, which count too, and four do not.
    east.bixi("quota", "set", "--account", tenant.name, "--bytes", "3500K")
    west.bixi("site", "set", "--history-factor", "1")
    for number in range(4):
        bucket.put("key", harness.noise(str(number), MIB))
        west.catch_up("accounts", bucket.name)
    bucket.put("key", DAMAGED)
    wait_for_problem(west, bucket.name, tenant.name)
    bucket.put("key", BODY)
    west.catch_up(bucket.name)
    assert contents(west.s3, bucket.name) == {"key": BODY}, "it may still shrink"
    bucket.put("key", DAMAGED)
    wait_for_problem(west, bucket.name, tenant.name)
    west.bixi("site", "set", "--history", "1s")
    west.catch_up(bucket.name)
    assert contents(west.s3, bucket.name) == {"key": DAMAGED}


@pytest.mark.skipif(os.geteuid() != 0, reason="loop devices need root")
def test_a_nearly_full_standby_stops_receiving_and_takes_writes_after_a_failover(tmp_path):
    with FileSystem(tmp_path / "small", 400) as small, two_sites(tmp_path, dirs=[small.path / "disk"]) as (east, west):
        bucket, volume = east.new_bucket(old=BODY), east.new_volume()
        west.follow(east)
        west.catch_up("accounts", bucket, volume)
        for number in range(16):
            east.s3.put_object(Bucket=bucket, Key=str(number), Body=harness.noise(str(number), 25 * MIB))
        wait_for_problem(west, bucket, "nearly full")
        east.server.kill()
        west.bixi("site", "failover", "--yes")
        west.s3.put_object(Bucket=bucket, Key="new", Body=DAMAGED)
        west.write(volume, BODY)
        assert (read(west, bucket, "old"), read(west, bucket, "new"), west.read(volume, len(BODY))) == (BODY, DAMAGED, BODY)


@pytest.mark.parametrize("change", ["failover", "switchover"])
def test_the_trash_is_restored_and_mirrored_back_after_a(pair, change):
    east, west = pair
    bucket, tree, volume = names = east.new_bucket(key=BODY), east.new_bucket("tree", key=BODY), east.new_volume()
    east.write(volume, BODY)
    west.catch_up(*names)
    for name in (bucket, tree):
        east.bixi("bucket", "delete", name, "--with-objects", "--yes")
    east.bixi("volume", "delete", volume, "--yes")
    for name in names:
        west.wait_for(name, deleted=True)
    west.refused(CONFLICT, "bucket", "restore", bucket)
    if change == "failover":
        east.server.kill()
    west.bixi("site", change, *(("--yes",) if change == "failover" else ()))

    west.bixi("bucket", "restore", bucket)
    west.bixi("bucket", "restore", tree, "--as", tree := "renamed")
    west.bixi("volume", "restore", volume)
    for name in (bucket, tree):
        west.s3.put_object(Bucket=name, Key="new", Body=DAMAGED)
    west.write(volume, BODY, len(BODY))
    expected = [{"key": BODY, "new": DAMAGED}] * 2
    assert ([contents(west.s3, name) for name in (bucket, tree)], west.read(volume, 2 * len(BODY))) == (expected, BODY * 2)
    west.assert_sound()

    if change == "failover":
        east.server.start()
        east.bixi("site", "rejoin", "--wait", "60s")
    east.catch_up(bucket, tree, volume)
    assert ([contents(east.s3, name) for name in (bucket, tree)], east.read_copy(volume, 2 * len(BODY))) == (expected, BODY * 2)
    east.bixi("site", "verify")


def test_both_sites_name_what_is_made_at_the_old_primary_after_a_switchover(pair):
    east, west = pair
    west.catch_up(mirrored := east.new_bucket(key=BODY))
    west.bixi("site", "switchover")
    east.catch_up("accounts", mirrored)
    east.bixi("site", "drill", "start")
    harness.wait_for("both have everything", lambda: says_everything(east) and says_everything(west), pause=0.3)
    bucket, volume = east.new_bucket(key=BODY), east.new_volume()
    for site in (east, west):
        assert site.finding("site_unmirrored", "Only east has 2", bucket, volume)["level"] == "note"
        harness.wait_for("the status has it", lambda site=site: bucket in site.command("status").stdout, pause=0.3)
        assert bucket in site.command("site", "status").stdout
        assert not says_everything(site)
        assert site.command("status").returncode == 0

    east.bixi("site", "set", "--exclude", bucket)
    west.finding("site_unmirrored", "Only east has 1", volume)
    east.bixi("volume", "delete", volume, "--yes")
    for site in (east, west):
        site.wait_without("site_unmirrored")


@pytest.mark.parametrize("change", ["switchover", "failover"])
def test_backups_and_replication_are_said_to_have_stayed_behind_after_a(pair, tmp_path, change):
    east, west = pair
    with running_source(tmp_path / "far") as far:
        name = Bucket(east.s3, "Enabled").name

        def back_up(site: Site) -> None:
            store = Store(far.server.access, tmp_path)
            site.bixi("remote", "add", REMOTE, store.url, *store.with_secret)
            site.bixi("backup", "set", REMOTE, *store.with_passphrase)

        def replicate(site: Site) -> None:
            store = Store(far.server.access, tmp_path)
            store.s3.put_bucket_versioning(Bucket=store.bucket, VersioningConfiguration=ENABLED)
            site.bixi("remote", "add", "cloud", store.url, *store.with_secret)
            rule = {**ENABLED, "Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::cloud"}}
            site.s3.put_bucket_replication(Bucket=name, ReplicationConfiguration={"Role": "", "Rules": [rule]})

        back_up(east)
        replicate(east)
        west.catch_up("accounts", name)
        # The sites tell each other what they protect only every few seconds.
        harness.stays("nothing is left behind", lambda: "protection_left_behind" not in east.findings() | west.findings(), 7)
        if change == "failover":
            east.server.kill()
            west.server.kill()
            west.server.start()
        west.bixi("site", change, *(("--yes",) if change == "failover" else ()))
        for site in (west,) if change == "failover" else (east, west):
            site.finding("protection_left_behind", "west makes no backups", name)
        harness.wait_for("the status has it", lambda: "stayed behind" in west.command("status").stdout, pause=0.3)
        back_up(west)
        west.finding("protection_left_behind", "Replication has stayed behind", name)
        replicate(west)
        for site in (west,) if change == "failover" else (east, west):
            site.wait_without("protection_left_behind")


def test_several_machines_without_a_backup_of_their_metadata_get_a_note_that_changes_no_exit_code(tmp_path):
    with cluster_of(tmp_path, "abc") as (first, *_):
        site = Site(first, "cluster", first.nbd)
        assert site.finding("no_metadata_backup")["level"] == "note"
        done = site.command("status")
        assert (done.returncode, "The metadata has no backup" in done.stdout) == (0, True), done
        with Backup(first, tmp_path / "backup"):
            site.wait_without("no_metadata_backup")


def keys_of_the_primary(east: Site, west: Site) -> list:
    """Its root, and a user of the root account who may do everything, as they reach the standby."""
    user = east.principal.new_user(statement("*"))
    west.catch_up("accounts")
    return [Caller(west.server, principal.at(west.server)) for principal in (east.principal, user)]


def test_the_primarys_keys_leave_the_standbys_own_buckets_and_volumes_alone(pair):
    east, west = pair
    mirrored, volume, trashed = east.new_bucket(key=BODY), west.new_volume(), west.new_volume()
    own = [west.new_bucket(kind, key=BODY) for kind in ("flat", "tree")]
    empty = west.new_bucket()
    west.write(volume, BODY)
    west.bixi("volume", "delete", trashed, "--yes")
    west.catch_up(mirrored)
    for visitor in keys_of_the_primary(east, west):
        s3 = visitor.principal.s3
        assert contents(s3, mirrored) == {"key": BODY}
        refused("AccessDenied", s3.delete_bucket, Bucket=empty)
        for bucket in own:
            refused("AccessDenied", s3.get_object, Bucket=bucket, Key="key")
            refused("AccessDenied", s3.delete_object, Bucket=bucket, Key="key")
            refused("AccessDenied", s3.put_object, Bucket=bucket, Key="key", Body=b"x")
            refused("AccessDenied", s3.copy_object, Bucket=bucket, Key="key", CopySource=f"{mirrored}/key")
            grant = policy(statement("s3:*", f"arn:aws:s3:::{bucket}/*", Principal={"AWS": "*"}))
            refused("AccessDenied", s3.put_bucket_policy, Bucket=bucket, Policy=grant)
            refused("AccessDenied", s3.delete_bucket_policy, Bucket=bucket)
            rules = [{**ENABLED, "Filter": {}, "Expiration": {"Days": 1}}]
            refused("AccessDenied", s3.put_bucket_lifecycle_configuration, Bucket=bucket, LifecycleConfiguration={"Rules": rules})
            try:
                assert "Deleted" not in s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "key"}]})
            except ClientError as error:
                assert error.response["Error"]["Code"] == "AccessDenied"
            visitor.refused(DENIED, "bucket", "delete", bucket, "--with-objects", "--yes", "--keep-days", "0")
        visitor.refused(DENIED, "volume", "delete", volume, "--yes", "--keep-days", "0")
        visitor.refused(DENIED, "volume", "purge", trashed, "--yes")
        assert visitor.send(f"PUT /v1/volumes/data/{volume}/0", b"x" * 4096).status == 403
    assert ([contents(west.s3, bucket) for bucket in own], west.read(volume, len(BODY))) == ([{"key": BODY}] * 2, BODY)
    west.bixi("volume", "restore", trashed)


def test_the_standby_can_grant_a_mirrored_user_one_of_its_own_buckets(pair):
    east, west = pair
    bucket, user = west.new_bucket(key=BODY), keys_of_the_primary(east, west)[1].principal
    refused("AccessDenied", user.s3.get_object, Bucket=bucket, Key="key")
    grant = statement("s3:GetObject", f"arn:aws:s3:::{bucket}/*", Principal={"AWS": user.arn})
    west.s3.put_bucket_policy(Bucket=bucket, Policy=policy(grant))
    assert user.s3.get_object(Bucket=bucket, Key="key")["Body"].read() == BODY
    refused("AccessDenied", user.s3.delete_object, Bucket=bucket, Key="key")


def test_the_step_that_a_failover_prints_takes_the_old_sites_root_keys_away(pair):
    east, west = pair
    bucket = east.new_bucket(key=BODY)
    west.catch_up("accounts", bucket)
    old_root = east.principal.at(west.server)
    west.bixi("site", "unpair")
    done = west.command("site", "failover", "--yes")
    assert (done.returncode, "bixi key list" in done.stderr, "bixi key delete" in done.stderr) == (0, True, True), done
    foreign = [row["access_key"] for row in west.bixi("key", "list")["keys"] if row["is_foreign_root"]]
    assert foreign == [old_root.access.access_key]
    assert "root of another cluster" in west.command("key", "list").stdout
    west.bixi("key", "delete", foreign[0])
    refused("InvalidAccessKeyId", old_root.s3.delete_object, Bucket=bucket, Key="key")
    assert contents(west.s3, bucket) == {"key": BODY}

    # Pairing again does not bring the key back.
    east.bixi("site", "unpair")
    east.follow(west)
    east.bixi("site", "rejoin")
    east.catch_up("accounts", bucket)
    refused("InvalidAccessKeyId", old_root.s3.list_buckets)
