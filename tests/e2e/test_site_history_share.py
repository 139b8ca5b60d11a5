"""An account beyond its share of a standby goes on only where it shrinks by more than it fetches."""

import contextlib

import pytest

import harness
from identities import new_account
from sites import Site, contents, two_sites
from tenants import Caller

pytestmark = pytest.mark.long

MIB = 1 << 20
SMALL = harness.noise("small", MIB // 4)
LARGE = harness.noise("large", MIB)


@pytest.fixture
def pair(tmp_path):
    with two_sites(tmp_path) as (east, west):
        west.follow(east)
        west.bixi("site", "set", "--history-factor", "1")
        west.catch_up("accounts")
        yield east, west


def new_tenant(site: Site, quota: str) -> Caller:
    tenant = Caller(site.server, new_account(site.server))
    site.bixi("quota", "set", "--account", tenant.name, "--bytes", quota)
    return tenant


def is_stopped(standby: Site, name: str) -> bool:
    return "--history-factor" in (standby.datasets().get(name, {}).get("problem") or "")


def wait_until_stopped(standby: Site, name: str) -> None:
    harness.wait_for(f"{name} is stopped", lambda: is_stopped(standby, name), pause=0.3)


def wait_for_contents(standby: Site, bucket: str, expected: dict) -> None:
    """The lag does not tell, because the next change is refused again, even if it only purges a replaced file."""

    def has_arrived() -> bool:
        # A listed key may be gone when it is read.
        with contextlib.suppress(standby.s3.exceptions.NoSuchKey):
            return contents(standby.s3, bucket) == expected
        return False

    harness.wait_for(f"{bucket} has arrived", has_arrived, pause=0.3)


def use_up_share(east: Site, west: Site, tenant: Caller) -> None:
    """Overwrites an object in a bucket of its own until the standby refuses that."""
    tenant.bixi("bucket", "create", "filler")

    def write_more() -> bool:
        tenant.principal.s3.put_object(Bucket="filler", Key="key", Body=LARGE)
        return is_stopped(west, "filler")

    harness.wait_for("the share is used up", write_more, pause=0.4)


def trim(tenant: Caller, volume: str, start: int, length: int) -> None:
    answer = tenant.send("POST /v1/volumes/zero", {"name": volume, "start": start, "len": length})
    assert answer.status == 200, answer


def store_index(site: Site, volume: str) -> None:
    """A volume's size is that of its last stored index."""
    site.bixi("volume", "snapshot", f"{volume}@brief")
    site.bixi("volume", "delete", f"{volume}@brief", "--yes")


@pytest.mark.parametrize("kind", ["flat", "tree"])
def test_diverged_writes_do_not_let_a_tenant_pass_its_share_of_the_history(pair, kind):
    east, west = pair
    tenant = new_tenant(east, "3500K")
    bucket = "data"
    tenant.bixi("bucket", "create", bucket, "--kind", kind)
    west.catch_up("accounts", bucket)
    west.server.kill()
    tenant.principal.s3.put_object(Bucket=bucket, Key="diverged", Body=LARGE * 2)
    east.server.kill()
    west.server.start()
    west.bixi("site", "failover", "--yes")
    east.server.start()
    east.bixi("site", "rejoin", "--wait", "60s")
    east.bixi("site", "set", "--history-factor", "1")
    east.catch_up("accounts", bucket)

    # Three versions fit, and four do not. The diverged object was not received, so it takes none of the share.
    for number in range(4):
        body = harness.noise(str(number), MIB)
        west.s3.put_object(Bucket=bucket, Key="key", Body=body)
        wait_for_contents(east, bucket, {"key": body})
    west.s3.put_object(Bucket=bucket, Key="key", Body=LARGE)
    wait_until_stopped(east, bucket)
    assert "bixi site diverged" in east.datasets()[bucket]["problem"]
    west.s3.put_object(Bucket=bucket, Key="key", Body=SMALL)
    wait_for_contents(east, bucket, {"key": SMALL})

    # A new process does not know how large the primary's bucket was.
    east.server.kill()
    west.s3.put_object(Bucket=bucket, Key="key", Body=LARGE)
    east.server.start()
    wait_until_stopped(east, bucket)
    assert contents(east.s3, bucket) == {"key": SMALL}


def test_small_files_count_as_fetched_bytes(pair):
    east, west = pair
    tenant = new_tenant(east, "3M")
    tenant.bixi("bucket", "create", "tree", "--kind", "tree")
    files = {f"file{number}": harness.noise(str(number), 4000) for number in range(20)}
    for key, body in files.items():
        tenant.principal.s3.put_object(Bucket="tree", Key=key, Body=body)
    west.catch_up("accounts", "tree")
    use_up_share(east, west, tenant)

    tenant.principal.s3.put_object(Bucket="tree", Key="file0", Body=SMALL[:3999])
    wait_until_stopped(west, "tree")
    assert contents(west.s3, "tree") == files
    for key in ("file1", "file2"):
        tenant.principal.s3.delete_object(Bucket="tree", Key=key)
        del files[key]
    wait_for_contents(west, "tree", files | {"file0": SMALL[:3999]})


def test_a_new_clone_does_not_shrink_by_what_its_base_holds(pair):
    east, west = pair
    tenant = new_tenant(east, "8M")
    base, clone = f"{tenant.name}/base", f"{tenant.name}/clone"
    tenant.bixi("volume", "create", "base", "--size", "2M")
    for start in (0, MIB):
        tenant.write("base", LARGE, start)
    east.bixi("volume", "snapshot", f"{base}@full")
    west.catch_up("accounts", base)
    use_up_share(east, west, tenant)

    west.server.kill()
    east.bixi("volume", "clone", f"{base}@full", clone)
    # A clone that borrows nothing more is no clone.
    trim(tenant, "clone", 0, 2 * MIB - 4096)
    tenant.write("clone", SMALL)
    store_index(east, clone)
    west.server.start()
    wait_until_stopped(west, clone)
    assert west.datasets()[clone]["lag_ms"] is None, "it has no first copy"


def test_a_group_goes_on_when_one_of_its_volumes_shrinks(pair):
    east, west = pair
    tenant = new_tenant(east, "8M")
    data, idle = f"{tenant.name}/data", f"{tenant.name}/idle"
    for name in ("data", "idle"):
        tenant.bixi("volume", "create", name, "--size", "2M")
    tenant.bixi("volume", "group", "create", "both", "data", "idle")
    west.catch_up("accounts", data, idle)
    west.server.kill()
    for start in (0, MIB):
        tenant.write("data", LARGE, start)
    store_index(east, data)
    west.server.start()
    west.catch_up(data, idle)
    use_up_share(east, west, tenant)

    tenant.write("data", SMALL)
    wait_until_stopped(west, data)
    trim(tenant, "data", MIB, MIB)
    west.catch_up(data, idle)
    assert is_stopped(west, "filler"), "no history has expired"
    east.server.kill()
    west.bixi("site", "failover", "--yes")
    assert Caller.read(west, data, MIB) == SMALL + LARGE[len(SMALL) :]


def test_an_interrupted_transfer_keeps_its_limit(pair):
    east, west = pair
    tenant = new_tenant(east, "8M")
    tenant.bixi("bucket", "create", "data")
    before = harness.noise("before", 6 * MIB)
    tenant.principal.s3.put_object(Bucket="data", Key="key", Body=before)
    west.catch_up("accounts", "data")
    use_up_share(east, west, tenant)

    west.bixi("site", "set", "--bandwidth", "256K")
    tenant.principal.s3.put_object(Bucket="data", Key="key", Body=LARGE * 4)
    harness.wait_for("the transfer has run for a while", lambda: west.datasets()["data"]["lag_ms"] > 3000, pause=0.1)
    west.server.kill()
    west.server.start()
    west.bixi("site", "set", "--bandwidth", "0")
    wait_until_stopped(west, "data")
    assert contents(west.s3, "data") == {"key": before}


@pytest.mark.parametrize("kind", ["flat", "tree"])
def test_the_empty_objects_of_deleted_buckets_take_from_the_share(pair, kind):
    east, west = pair
    tenant = new_tenant(east, "16K")
    tenant.bixi("bucket", "create", "first", "--kind", kind)
    tenant.bixi("bucket", "create", "second")
    west.catch_up("accounts", "first", "second")
    west.server.kill()
    for number in range(100):
        tenant.principal.s3.put_object(Bucket="first", Key=f"key{number}", Body=b"")
    west.server.start()
    west.catch_up("first")
    tenant.principal.s3.put_object(Bucket="second", Key="key", Body=b"")
    west.catch_up("second")

    east.bixi("bucket", "delete", "first", "--with-objects", "--yes", "--keep-days", "0")
    west.wait_for("first", deleted=True)
    west.server.kill()
    tenant.principal.s3.put_object(Bucket="second", Key="more", Body=b"")
    west.server.start()
    wait_until_stopped(west, "second")
