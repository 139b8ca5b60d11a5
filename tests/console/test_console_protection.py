"""Encrypted volumes, snapshots of buckets, remotes with their uses, and drills: each is set up without the command line."""

import pytest
from playwright.sync_api import expect

import harness
from browser_tab import api, bixi, paste
from buckets import Bucket
from remotes import PASSPHRASE, REMOTE, Store
from sites import contents, two_sites

pytestmark = pytest.mark.long


@pytest.fixture
def server(new_server):
    server = new_server()
    server.start()
    return server


@pytest.fixture
def store(new_server, tab, tmp_path) -> Store:
    """A remote that was added in the console."""
    far = new_server(dirs=1)
    far.start()
    store = Store(far.access, tmp_path)
    store.s3.put_bucket_versioning(Bucket=store.bucket, VersioningConfiguration={"Status": "Enabled"})
    tab.go("activity/backups")
    tab.press("Add a remote")
    fields = {"Name": REMOTE, "Address": store.url, "Access key": far.access.access_key, "Secret key": far.access.secret_key}
    for label, text in fields.items():
        tab.fill(label, text)
    expect(tab.dialog).not_to_contain_text(far.access.secret_key)
    tab.check_appearance()
    tab.press("Add", tab.dialog)
    tab.shows("Its bucket has versioning")
    tab.confirm("Close")
    return store


def contents_once_there(s3, bucket: str) -> dict:
    harness.wait_for(f"{bucket} appears", lambda: bucket in [row["Name"] for row in s3.list_buckets()["Buckets"]])
    return contents(s3, bucket)


def test_a_volume_is_created_with_encryption_and_a_redundancy_of_its_own(server, tab):
    tab.go("volumes")
    tab.press("New volume")
    tab.fill("Name", "pasted")
    tab.choose("Encryption", "aes-256-xts")
    tab.choose("Redundancy", "copies:2")
    paste(server, tab.copy("bixi volume create"))
    tab.fill("Name", "secret")
    tab.check_appearance()
    tab.confirm("Create")
    tab.shows("aes-256-xts")
    volumes = api(server, "/v1/volumes")["volumes"]
    assert [(one["encryption"], one["redundancy"]) for one in volumes] == [("aes-256-xts", "copies:2")] * 2


def test_a_snapshot_of_a_flat_bucket_is_taken_cloned_deleted_and_scheduled(server, tab):
    bucket = Bucket(server.client())
    bucket.put("key", b"old")
    tab.go(f"objects/{bucket.name}")
    tab.follow("Snapshots")
    tab.press("Take a snapshot")
    expect(tab.row("snap-1")).to_be_visible()
    tab.check_appearance()
    bucket.put("key", b"new")
    tab.press("Restore as a clone")
    tab.fill("Name", "as-it-was")
    tab.confirm("Create")
    assert contents_once_there(server.client(), "as-it-was") == {"key": b"old"}
    tab.press("Delete", tab.row("snap-1"))
    tab.confirm("Delete")
    assert bixi(server, "bucket", "snapshots", bucket.name)["snapshots"] == []
    tab.press("Schedule")
    paste(server, tab.copy("--every off"))
    tab.choose("Schedule", "3600000")
    tab.fill("Automatic snapshots to keep", 5)
    tab.confirm("Save")
    schedule = bixi(server, "bucket", "snapshots", bucket.name)
    assert (schedule["every_ms"], schedule["keep"]) == (3_600_000, 5)


def test_backups_are_set_up_rehearsed_restored_and_ended(server, tab, store):
    bucket = Bucket(server.client())
    bucket.put("key", b"body")
    tab.press("Set up backups")
    tab.choose("Schedule", "0")
    tab.fill("Passphrase", PASSPHRASE)
    tab.fill("Passphrase again", "mistyped")
    tab.press("Save")
    tab.shows("The two passphrases differ.")
    tab.check_appearance()
    tab.fill("Passphrase again", PASSPHRASE)
    tab.confirm("Save")
    tab.press("Back up now")
    expect(tab.row("Backup")).to_contain_text("Done")
    tab.press("Rehearse a restore")
    expect(tab.row("Rehearsal").first).to_contain_text("Done")
    bixi(server, "backup", "set", REMOTE, "--keep", "7d,2y")
    tab.page.reload()
    tab.press("Change the plan")
    tab.fill("Days to keep", 3)
    tab.shows("--every off --keep 3d,2y")
    tab.confirm("Save")
    (backups,) = api(server, "/v1/backups")["remotes"]
    assert backups["plan"]["keep"] == {"days": 3, "years": 2} and backups["last_rehearsal_ms"]
    tab.check_appearance()

    tab.press("End the backups")
    tab.confirm("End the backups")
    expect(tab.button("Set up backups")).to_be_visible()
    tab.press("Restore a bucket or volume")
    for label, text in {"Bucket or volume": bucket.name, "New name": "restored", "Passphrase": PASSPHRASE}.items():
        tab.fill(label, text)
    tab.confirm("Begin")
    expect(tab.row("Restore")).to_contain_text("Done")
    assert contents(server.client(), "restored") == {"key": b"body"}
    tab.press("Remove")
    tab.confirm("Remove")
    assert api(server, "/v1/remotes")["remotes"] == [] and store.data_bytes()


def test_a_bucket_is_replicated_with_its_older_objects(server, tab, store):
    bucket = Bucket(server.client(), "Enabled")
    bucket.put("sent/key", b"body")
    tab.go(f"objects/{bucket.name}//settings")
    section = tab.section("Replication")
    tab.press("Add", section)
    expect(tab.dialog.locator("datalist option")).to_have_attribute("value", REMOTE)
    for label, text in {"Name": "away", "Remote": REMOTE, "Names that begin with": "sent/"}.items():
        tab.fill(label, text)
    tab.check_appearance()
    line = tab.copy("put-bucket-replication")
    tab.confirm("Save")
    harness.wait_for("the object arrives", lambda: store.sizes("sent/"))
    stored = bucket.get_bucket_replication()["ReplicationConfiguration"]
    tab.press("Delete", section)
    tab.confirm("Delete")
    expect(section).to_contain_text("No rule.")
    paste(server, line)
    assert bucket.get_bucket_replication()["ReplicationConfiguration"] == stored


def test_cold_data_moves_to_a_remote_and_back(server, tab, store):
    Bucket(server.client()).put("key", harness.noise("cold", 1 << 20), StorageClass="ONEZONE_IA")
    tab.press("Set up cold data")
    tab.choose("Storage class", "ONEZONE_IA")
    tab.confirm("Save")
    harness.wait_for("the bytes arrive", lambda: store.sizes("blobs/"))
    expect(tab.section(REMOTE)).to_contain_text("ONEZONE_IA")
    tab.check_appearance()
    tab.press("Bring back")
    tab.confirm("Bring back")
    assert not any(one.get("remote") for one in api(server, "/v1/classes")["classes"])


def test_a_drill_begins_and_ends_at_the_standby(open_console, tmp_path):
    with two_sites(tmp_path) as (east, west):
        bucket = east.new_bucket(key=b"body")
        tab = open_console(west.server)
        tab.follow("Activity")
        tab.follow("Second site")
        tab.shows("This cluster has no second site.")
        west.follow(east)
        west.catch_up("accounts", bucket)
        tab.press("Start a drill")
        tab.fill("S3 address of the drill", address := f"127.0.0.1:{harness.free_port()}")
        tab.check_appearance()
        tab.press("Begin")
        tab.shows(f"{bucket}.drill")
        tab.confirm("Close")
        tab.shows("A drill has been running since")
        tab.check_appearance()
        assert contents_once_there(west.s3, f"{bucket}.drill") == {"key": b"body"}
        assert api(west.server, "/v1/site")["drill"]["s3_address"] == address
        tab.press("End the drill")
        tab.confirm("End the drill")
        assert api(west.server, "/v1/site")["drill"] is None
