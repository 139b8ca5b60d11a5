"""A site that has gone back in time, because an image of it was put back or its metadata was recovered."""

import contextlib
import shutil
import subprocess

import pytest

import harness
from backups import Backup, lose_replicas, recovered
from buckets import refused
from identities import new_account
from sites import Site, contents, two_sites

pytestmark = pytest.mark.long

MIB = 1 << 20
CONFLICT = 4
LEFT_OUT = 7
BODY, FORGOTTEN, LATER = (harness.noise(name, MIB // 8) for name in ("body", "forgotten", "later"))


@pytest.fixture
def pair(tmp_path):
    """Paired sites, with a bucket, a tree and a volume that hold `BODY` at both."""
    with two_sites(tmp_path) as (east, west):
        names = east.new_bucket(old=BODY), east.new_bucket("tree", old=BODY), east.new_volume()
        east.write(names[2], BODY)
        west.follow(east)
        west.catch_up("accounts", *names)
        yield east, west, *names


@contextlib.contextmanager
def undone(site: Site):
    """Copies the site's directory before the block, and puts the copy back after it. The server is then down."""
    directory, image = site.server.dirs[0], site.server.folder / "image"
    assert site.server.stop() == 0
    subprocess.run(["cp", "-a", "--sparse=always", directory, image], check=True)
    site.server.start()
    yield
    assert site.server.stop() == 0
    shutil.rmtree(directory)
    image.rename(directory)


def write_all(site: Site, names: list, key: str, body: bytes, start: int) -> None:
    bucket, tree, volume = names
    for name in (bucket, tree):
        site.s3.put_object(Bucket=name, Key=key, Body=body)
    site.write(volume, body, start)


def image_with(*later: tuple) -> bytes:
    """The first 3 MiB of the fixture's volume after these writes, each a start and its bytes."""
    image = bytearray(3 * MIB)
    for start, body in ((0, BODY), *later):
        image[start : start + len(body)] = body
    return bytes(image)


def split_history(east: Site, west: Site, names: list) -> None:
    """Only west has `FORGOTTEN` afterwards, and only east has `LATER`."""
    with undone(east):
        write_all(east, names, "forgotten", FORGOTTEN, MIB)
        west.catch_up(*names)
    east.server.start()
    write_all(east, names, "later", LATER, 2 * MIB)
    for name in names:
        west.wait_for(name, ahead=True)


def assert_in_sync(standby: Site, primary: Site, names: list) -> None:
    write_all(primary, names, "last", BODY, 8 * MIB)
    standby.catch_up("accounts", *names)
    assert [contents(standby.s3, name) for name in names[:2]] == [contents(primary.s3, name) for name in names[:2]]
    assert standby.read_copy(names[2], 9 * MIB) == primary.read(names[2], 9 * MIB)
    standby.bixi("site", "verify", "accounts", *names)
    for site in (standby, primary):
        site.wait_without("site_went_back", "site_behind", "site_differs", "site_not_writable")
        assert not [name for name, row in site.datasets().items() if row["ahead"]]
        site.assert_sound()


def test_the_standby_keeps_what_a_primary_has_forgotten_and_both_say_so(pair):
    east, west, *names = pair
    split_history(east, west, names)
    for site in (east, west):
        assert site.finding("site_went_back", "east has gone back")["level"] == "care"
        assert "has everything" not in site.command("site", "status").stdout + site.command("status").stdout
    assert "gone back in time" in west.refused(CONFLICT, "site", "switchover")
    assert "gone back in time" in west.refused(CONFLICT, "site", "switchover", names[2], "--dry-run")

    # The primary's counter of snapshots passes the standby's, and both sites forget what they had in memory.
    for number in range(20):
        write_all(east, names, f"more{number}", LATER, 2 * MIB)
    for site in (east, west):
        site.server.kill()
        site.server.start()
    assert west.command("site", "switchover", "--wait", "20s").returncode != 0
    for name in names:
        west.wait_for(name, ahead=True, role="standby")
    assert contents(west.s3, names[0]) == contents(west.s3, names[1]) == {"old": BODY, "forgotten": FORGOTTEN}
    assert west.read_copy(names[2], 3 * MIB) == image_with((MIB, FORGOTTEN))
    east.s3.put_object(Bucket=names[0], Key="still-primary", Body=b"x")


def test_a_primary_that_went_back_is_noticed_before_it_writes_anything(pair):
    east, west, bucket, _, _ = pair
    with undone(east):
        east.s3.put_object(Bucket=bucket, Key="forgotten", Body=FORGOTTEN)
        west.catch_up(bucket)
    east.server.start()
    assert west.command("site", "switchover", "--wait", "20s").returncode != 0
    west.wait_for(bucket, ahead=True, role="standby")
    assert contents(west.s3, bucket) == {"old": BODY, "forgotten": FORGOTTEN}


def test_a_failover_goes_on_with_the_standbys_history_and_keeps_the_primarys_as_diverged(pair):
    east, west, *names = pair
    split_history(east, west, names)
    west.bixi("site", "failover", "--yes")
    assert contents(west.s3, names[0]) == contents(west.s3, names[1]) == {"old": BODY, "forgotten": FORGOTTEN}
    assert west.read(names[2], 3 * MIB) == image_with((MIB, FORGOTTEN))
    for name in names:
        east.wait_for(name, role="fenced")
    east.bixi("site", "rejoin")
    assert_in_sync(east, west, names)
    for name in names:
        east.bixi("site", "diverged", name, "--clone", f"{name}-saved")
    assert contents(east.s3, f"{names[0]}-saved") == contents(east.s3, f"{names[1]}-saved") == {"old": BODY, "later": LATER}
    assert east.read(f"{names[2]}-saved", 3 * MIB) == image_with((2 * MIB, LATER))


def test_a_rejoin_follows_the_primary_and_keeps_the_standbys_history_as_diverged(pair):
    east, west, *names = pair
    split_history(east, west, names)
    said = west.command("site", "rejoin")
    assert (said.returncode, [name for name in names if f"{name}@diverged-1" not in said.stdout]) == (0, []), said
    west.catch_up(*names)
    assert contents(west.s3, names[0]) == contents(west.s3, names[1]) == {"old": BODY, "later": LATER}
    assert west.read_copy(names[2], 3 * MIB) == image_with((2 * MIB, LATER))
    assert_in_sync(west, east, names)
    assert "forgotten" in [row["name"] for row in west.bixi("site", "diverged", names[0])["changes"]]
    for name in names:
        west.bixi("site", "diverged", name, "--clone", f"{name}-saved")
    saved = {"old": BODY, "forgotten": FORGOTTEN}
    assert contents(west.s3, f"{names[0]}-saved") == contents(west.s3, f"{names[1]}-saved") == saved
    assert west.read(f"{names[2]}-saved", 3 * MIB) == image_with((MIB, FORGOTTEN))
    west.bixi("site", "switchover")


@pytest.mark.parametrize("decision", ["failover", "rejoin"])
def test_buckets_volumes_and_users_that_the_primary_has_forgotten_stay_at_the_standby(pair, decision):
    """The primary gives their numbers to others."""
    east, west, *names = pair
    with undone(east):
        bucket, volume, account = east.new_bucket(key=FORGOTTEN), east.new_volume(), new_account(east.server)
        east.write(volume, FORGOTTEN)
        west.catch_up("accounts", bucket, volume)
    east.server.start()
    other_bucket, other_volume = east.new_bucket(key=LATER), east.new_volume()
    east.write(other_volume, LATER)
    for name in ("accounts", bucket, volume):
        west.wait_for(name, ahead=True, deleted=False)
    west.catch_up(other_bucket, other_volume)
    assert [contents(west.s3, name) for name in (bucket, other_bucket)] == [{"key": FORGOTTEN}, {"key": LATER}]
    assert [west.read_copy(name, len(LATER)) for name in (volume, other_volume)] == [FORGOTTEN, LATER]
    account.at(west.server).s3.list_buckets()
    assert bucket in west.refused(CONFLICT, "site", "switchover")

    if decision == "failover":
        west.bixi("site", "failover", "--yes")
        east.wait_for("accounts", role="fenced")
        east.bixi("site", "rejoin")
        assert_in_sync(east, west, names)
        east.catch_up(bucket, volume)
        assert (contents(east.s3, bucket), east.read_copy(volume, len(LATER))) == ({"key": FORGOTTEN}, FORGOTTEN)
        account.at(east.server).s3.list_buckets()
    else:
        west.bixi("site", "rejoin", "--wait", "60s")
        assert_in_sync(west, east, names)
        refused("InvalidAccessKeyId", account.at(west.server).s3.list_buckets)
        for name in (bucket, volume):
            west.bixi("site", "diverged", name, "--clone", f"{name}-saved")
        assert (contents(west.s3, f"{bucket}-saved"), west.read(f"{volume}-saved", len(LATER))) == ({"key": FORGOTTEN}, FORGOTTEN)


def test_a_bucket_whose_deletion_the_primary_has_forgotten_is_mirrored_again(pair):
    east, west, bucket, _, _ = pair
    with undone(east):
        east.bixi("bucket", "delete", bucket, "--with-objects", "--yes")
        west.wait_for(bucket, deleted=True)
    east.server.start()
    east.s3.put_object(Bucket=bucket, Key="later", Body=LATER)
    west.catch_up(bucket)
    assert contents(west.s3, bucket) == {"old": BODY, "later": LATER}


def test_a_standby_that_went_back_catches_up_by_itself(pair):
    east, west, *names = pair
    with undone(west):
        for number in range(6):
            write_all(east, names, f"key{number}", LATER, number * MIB)
            west.catch_up(*names)
    west.server.start()
    assert_in_sync(west, east, names)


def test_a_verification_is_refused_while_a_forgotten_switchover_leaves_no_primary(pair):
    east, west, *names = pair
    with undone(west):
        west.bixi("site", "switchover")
        east.catch_up("accounts", *names)
    west.server.start()
    for site in (east, west):
        done = site.server.command("site", "verify", text=True)
        assert done.returncode == LEFT_OUT and done.stdout.count("is not its primary") == 4, done
    east.bixi("site", "failover", "--yes")
    assert_in_sync(west, east, names)


def test_a_primary_whose_metadata_was_recovered_waits_for_the_operator(pair, tmp_path):
    east, west, *names = pair
    bucket = names[0]
    with Backup(east.server, tmp_path / "backup") as backup:
        backup.catch_up()
    east.s3.put_object(Bucket=bucket, Key="forgotten", Body=FORGOTTEN)
    west.catch_up(bucket)
    lose_replicas(east.server)
    recovered(east.server, "--from", backup.directory)
    east.bixi("meta", "recover", "--finish")
    east.s3.put_object(Bucket=bucket, Key="later", Body=LATER)
    west.wait_for(bucket, ahead=True)
    east.finding("site_went_back")
    assert contents(west.s3, bucket) == {"old": BODY, "forgotten": FORGOTTEN}
    assert bucket in west.refused(CONFLICT, "site", "switchover")

    west.bixi("site", "rejoin", "--wait", "60s")
    assert_in_sync(west, east, names)
    west.bixi("site", "diverged", bucket, "--clone", "saved")
    assert contents(west.s3, "saved") == {"old": BODY, "forgotten": FORGOTTEN}
