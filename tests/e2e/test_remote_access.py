"""How a remote is reached: through a proxy, with a temporary key, at a new address, or never again."""

import base64
import json
import ssl
import subprocess

import pytest

import harness
import old_stores
from buckets import Bucket, refused
from identities import Principal
from remote_uses import (
    BODY,
    COLD,
    CONFLICT,
    MALFORMED,
    MIB,
    USAGE,
    cold_bucket,
    fsck,
    histories,
    holds,
    replicate,
    set_versioning,
    settle,
    url_at,
)
from remotes import REMOTE, Store, running_source
from sites import contents
from store_front import Front, error

pytestmark = pytest.mark.long

LOGIN = "Basic " + base64.b64encode(b"ann:p@ss-of-the-proxy").decode()


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    with old_stores.minio(tmp_path_factory.mktemp("minio")) as access:
        yield access


@pytest.fixture
def store(minio, tmp_path):
    return Store(minio, tmp_path)


@pytest.fixture
def home(tmp_path):
    with running_source(tmp_path / "home", "--lifecycle-day-seconds", "2") as source:
        yield source


@pytest.fixture
def far(tmp_path):
    with running_source(tmp_path / "far") as server:
        yield server


@pytest.fixture
def front(minio):
    with Front(minio) as server:
        yield server


def remote(home) -> dict:
    return home.bixi("remote", "list")["remotes"][0]


def why_failed(home, *argv) -> str:
    done = home.command(*argv)
    assert done.returncode != 0, done
    return done.stderr


def ask_for_login(proxy: Front) -> str:
    """Returns its URL with the login."""
    proxy.quirk = lambda request: None if request.headers.get("proxy-authorization") == LOGIN else old_stores.Response(407)
    return f"http://ann:p%40ss-of-the-proxy@{proxy.access.host}"


def copy_all(source: Store, target: Store) -> None:
    for key, body in contents(source.s3, source.bucket).items():
        target.s3.put_object(Bucket=target.bucket, Key=target.prefix + key.removeprefix(source.prefix), Body=body)


def test_all_requests_go_through_the_proxy_and_its_password_is_shown_nowhere(home, store, front):
    with Front(store.access) as direct:
        url, proxy = url_at(direct.access, store), ask_for_login(front)
        assert "407" in why_failed(home, "remote", "add", REMOTE, url, *store.with_secret, "--proxy", front.access.endpoint)
        assert home.bixi("remote", "add", REMOTE, url, *store.with_secret, "--proxy", proxy)["proxy"] == front.access.host
        home.bixi("remote", "set", REMOTE, "--bandwidth", "100M", *store.with_secret)
        bucket = cold_bucket(home, "key")
        home.server.kill()
        home.server.start()
        home.store = store
        home.bixi("backup", "set", REMOTE, *store.with_passphrase, "--every", "off")
        home.back_up()
        assert (bucket.read("key"), contents(home.s3, home.restored(bucket.name))) == (BODY, {"key": BODY})
        home.assert_sound()
        assert not direct.requests and all(request.target.startswith(direct.access.endpoint) for request in front.requests)
        assert "of-the-proxy" not in json.dumps(remote(home)) + home.server.log.read_text(errors="replace")

        assert home.bixi("remote", "set", REMOTE, "--proxy", "")["proxy"] is None
        front.quirk = lambda request: old_stores.Response(403)
        harness.wait_for("it is read directly", lambda: reads(bucket, "key"), pause=0.3)
        assert not [request for request in direct.requests if "proxy-authorization" in request.headers]


def reads(bucket: Bucket, key: str) -> bool:
    try:
        return bucket.read(key) == BODY
    except bucket.s3.exceptions.ClientError:
        return False


def test_an_https_remote_is_reached_through_a_tunnel_and_its_certificate_is_checked(home, store, tmp_path):
    def openssl(line: str) -> None:
        subprocess.run(["openssl", *line.split()], cwd=tmp_path, check=True, capture_output=True)

    new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    for name in ("authority", "other"):
        openssl(f"{new} -keyout {name}.key -out {name}.pem -subj /CN={name}")
    extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    openssl(f"{new} -keyout store.key -out store.pem -subj /CN=store -CA authority.pem -CAkey authority.key {extensions}")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "store.pem", tmp_path / "store.key")

    with Front(set_versioning(store).access, tls) as secure, Front(secure.access) as proxy:
        add = ("remote", "add", REMOTE, url_at(secure.access, store), *store.with_secret, "--remote-ca-file")
        with_login = ask_for_login(proxy)
        assert "407" in why_failed(home, *add, tmp_path / "authority.pem", "--proxy", proxy.access.endpoint)
        assert "certificate" in why_failed(home, *add, tmp_path / "other.pem", "--proxy", with_login)
        home.bixi(*add, tmp_path / "authority.pem", "--proxy", with_login)
        replicate(bucket := Bucket(home.s3, "Enabled"))
        bucket.put("key", BODY)
        settle(home)
        assert histories(store) == {"key": [BODY]}
        assert {(request.method, request.target) for request in proxy.requests} == {("CONNECT", secure.access.host)}
        assert not [request for request in secure.requests if "proxy-authorization" in request.headers]


def test_a_setting_that_cannot_work_is_refused_and_changes_nothing(home, store):
    home.add(store)
    before = remote(home)
    for proxy in ("127.0.0.1:3128", "socks5://127.0.0.1:1080", "http://", "http://127.0.0.1:0", "http://ann:hidden@127.0.0.1:x"):
        assert "hidden" not in home.refused(MALFORMED, "remote", "set", REMOTE, "--proxy", proxy)
    for name in ("GLACIER", "deep_archive", "two words"):
        home.refused(MALFORMED, "remote", "set", REMOTE, "--storage-class", name)
    for code, path in ((USAGE, store.folder / "absent"), (MALFORMED, store.file("two\nlines"))):
        home.refused(code, "remote", "set", REMOTE, "--session-token-file", path)
    home.refused(MALFORMED, "remote", "set", REMOTE, "--url", "ftp://127.0.0.1/bucket")
    home.refused(MALFORMED, "remote", "set", REMOTE, "--virtual-hosted", "true")
    assert "InvalidStorageClass" in why_failed(home, "remote", "set", REMOTE, "--storage-class", "NO_SUCH_CLASS")
    why_failed(home, "remote", "set", REMOTE, "--proxy", f"http://127.0.0.1:{harness.free_port()}")
    why_failed(home, "remote", "set", REMOTE, "--session-token-file", store.file("not-a-token"))
    assert remote(home) == before


def test_a_temporary_key_works_until_it_expires_and_is_then_replaced(home, store, front):
    def temporary_key() -> tuple:
        sts = Principal(store.access).sts
        key = sts.assume_role(RoleArn="arn:aws:iam::000000000000:role/any", RoleSessionName="bixi")["Credentials"]
        return "--access-key", key["AccessKeyId"], "--secret-key-file", store.file(key["SecretAccessKey"]), key["SessionToken"]

    *key, token = temporary_key()
    add = ("remote", "add", REMOTE, url_at(front.access, set_versioning(store)), *key)
    why_failed(home, *add)
    assert home.bixi(*add, "--session-token-file", store.file(token))["temporary_key"]
    replicate(bucket := Bucket(home.s3, "Enabled"))
    bucket.put("first")
    settle(home)
    assert token not in json.dumps(remote(home)) + home.server.log.read_text(errors="replace")

    front.quirk = lambda request: error(400, "ExpiredToken") if request.headers.get("x-amz-security-token") == token else None
    bucket.put("second")
    harness.wait_for("the advice", lambda: "remote set" in home.command("remote", "status").stdout, pause=0.3)
    *key, next_token = temporary_key()
    home.bixi("remote", "set", REMOTE, *key, "--session-token-file", store.file(next_token))
    settle(home)
    assert not home.bixi("remote", "set", REMOTE, *store.with_secret)["temporary_key"]
    bucket.put("third")
    settle(home)
    assert histories(store) == {key: [b"x"] for key in ("first", "second", "third")}


def test_only_cold_data_gets_the_storage_class_of_the_remote(home, store):
    def classes(directory: str) -> list:
        rows = store.s3.list_objects_v2(Bucket=store.bucket, Prefix=f"{store.prefix}/{directory}")["Contents"]
        return sorted(row["StorageClass"] for row in rows)

    home.add(store, "--storage-class", "REDUCED_REDUNDANCY")
    bucket = cold_bucket(home, "first")
    home.bixi("backup", "set", REMOTE, *store.with_passphrase, "--every", "off")
    home.back_up()
    assert (classes("blobs/"), set(classes("data/"))) == (["REDUCED_REDUNDANCY"], {"STANDARD"})
    assert home.bixi("remote", "set", REMOTE, "--storage-class", "")["storage_class"] is None
    bucket.put("second", BODY, StorageClass=COLD)
    holds(home, 2)
    assert classes("blobs/") == ["REDUCED_REDUNDANCY", "STANDARD"]
    assert contents(home.s3, bucket.name) == {"first": BODY, "second": BODY}


def test_cold_data_is_read_at_the_new_address_of_a_store_that_has_moved(home, store, far, tmp_path):
    home.add(old := Store(far.server.access, tmp_path, "old"))
    bucket = cold_bucket(home, "key", "deleted")
    assert bucket.read("key") == BODY
    move = ("remote", "set", REMOTE, "--url", store.url, *store.with_secret)
    assert "first copy" in home.refused(CONFLICT, *move)
    copy_all(old, store)
    far.server.kill()
    refused("ServiceUnavailable", bucket.read, "key")
    home.command(*move, "--dry-run")
    assert remote(home)["url"] == old.url

    assert home.bixi(*move)["url"] == store.url
    harness.wait_for("it is read there", lambda: reads(bucket, "key"), 30, pause=0.3)
    before = set(store.sizes("blobs/"))
    bucket.delete_object(Key="deleted")
    bucket.put("new", BODY, StorageClass=COLD)
    harness.wait_for("one has gone and one has come", lambda: len(before ^ set(store.sizes("blobs/"))) == 2, pause=0.3)
    holds(home, 2)
    assert contents(home.s3, bucket.name) == {"key": BODY, "new": BODY} and remote(home)["problem"] is None
    home.assert_sound()


def test_a_new_address_must_not_be_the_place_of_another_remote(home, store, minio, front, tmp_path):
    home.add(store)
    other = Store(minio, tmp_path)
    home.bixi("remote", "add", "other", other.url, *other.with_secret)
    for url in (other.url, url_at(front.access, other)):
        home.refused(CONFLICT, "remote", "set", REMOTE, "--url", url)


def test_replication_goes_on_at_a_new_address_with_what_has_waited(home, store, front):
    home.bixi("remote", "add", REMOTE, url_at(front.access, set_versioning(store)), *store.with_secret)
    replicate(bucket := Bucket(home.s3, "Enabled"))
    bucket.put("key", b"first")
    settle(home)
    front.quirk = lambda request: old_stores.Response(502)
    bucket.put("key", b"second")
    home.bixi("remote", "set", REMOTE, "--url", store.url)
    settle(home)
    assert histories(store) == {"key": [b"first", b"second"]}


def test_a_remote_that_is_gone_for_good_is_removed_and_costs_only_its_objects(home, store, far, tmp_path):
    home.add(Store(far.server.access, tmp_path))
    bucket = cold_bucket(home, "lost", "replaced")
    far.server.kill()
    bucket.put("waiting", BODY, StorageClass=COLD)
    bucket.put("warm", BODY)
    assert "--lose-cold-data" in home.refused(CONFLICT, "remote", "remove", REMOTE)
    home.command("remote", "remove", REMOTE, "--lose-cold-data", "--dry-run")
    assert home.bixi("class", "list")["tiers"][0]["stored_bytes"] // MIB == 2

    home.bixi("remote", "remove", REMOTE, "--lose-cold-data")
    assert (home.bixi("remote", "list")["remotes"], home.bixi("class", "list").get("tiers", [])) == ([], [])
    assert bucket.names() == ["lost", "replaced", "waiting", "warm"]
    assert [reads(bucket, key) for key in bucket.names()] == [False, False, True, True]

    home.add(store)
    home.bixi("class", "set", COLD, "--remote", REMOTE)
    bucket.put("replaced", BODY, StorageClass=COLD)
    holds(home, 2)
    bucket.delete_object(Key="lost")
    assert contents(home.s3, bucket.name) == dict.fromkeys(["replaced", "waiting", "warm"], BODY)
    home.assert_sound()
    harness.wait_for("no finding is left", lambda: not {"remote_down", "tiering_stuck"} & set(home.findings()), pause=0.5)


def test_fsck_is_not_sound_while_objects_of_a_removed_remote_are_listed(home, far, tmp_path):
    home.add(Store(far.server.access, tmp_path))
    bucket = cold_bucket(home, "lost")
    far.server.kill()
    home.bixi("remote", "remove", REMOTE, "--lose-cold-data")
    assert not fsck(home)["sound"] and f"{bucket.name}/lost" in home.command("fsck").stdout
    bucket.delete_object(Key="lost")
    harness.wait_for("it is sound", lambda: fsck(home)["sound"], 30, pause=0.5)


def test_giving_up_cold_data_does_not_remove_a_remote_that_rules_name(home, store):
    home.add(set_versioning(store))
    replicate(bucket := Bucket(home.s3, "Enabled"))
    assert bucket.name in home.refused(CONFLICT, "remote", "remove", REMOTE, "--lose-cold-data")
    bucket.put("key")
    settle(home)
    assert histories(store) == {"key": [b"x"]}


@pytest.mark.parametrize("kept_bytes", [None, 1000, -1], ids=["deleted", "cut short", "cut by one byte"])
def test_fsck_finds_a_lost_cold_piece_until_it_is_back_or_its_object_is_deleted(home, store, kept_bytes):
    home.add(store)
    bucket = cold_bucket(home, "small")
    bucket.put("large", harness.noise("large", 17 * MIB), StorageClass=COLD)
    holds(home, 18)
    whole = {"remote": REMOTE, "checked_count": 2, "missing_count": 0, "missing_bytes": 0, "problem": None}
    assert fsck(home)["cold_data"] == [whole]
    piece = {"Bucket": store.bucket, "Key": max(store.sizes("blobs/"))}
    body = store.s3.get_object(**piece)["Body"].read()

    def damage() -> None:
        store.s3.delete_object(**piece) if kept_bytes is None else store.s3.put_object(**piece, Body=body[:kept_bytes])

    damage()
    report = fsck(home)
    assert (report["sound"], report["cold_data"]) == (False, [whole | {"missing_count": 1, "missing_bytes": 17 * MIB}])
    assert "1 of 2 blobs are missing" in home.command("fsck").stdout
    store.s3.put_object(**piece, Body=body)
    home.assert_sound()
    damage()
    bucket.delete_object(Key="large")
    harness.wait_for("it is sound", lambda: fsck(home)["sound"], pause=0.5)


def test_fsck_does_not_call_cold_data_sound_that_it_could_not_compare(home, store, front):
    home.bixi("remote", "add", REMOTE, url_at(front.access, store), *store.with_secret)
    cold_bucket(home, "key")
    front.quirk = lambda request: error(403, "AccessDenied")
    report = fsck(home)
    assert not report["sound"] and "AccessDenied" in report["cold_data"][0]["problem"]
    front.quirk = lambda request: None
    home.assert_sound()
