"""`compatibility = "minio"` gives away no right and no guarantee, and requests that cannot be honoured change nothing.

e2e/test_minio_differences.py compares the answers with those of a real MinIO.
"""

import gzip
import json
import subprocess

import pytest

import odd_requests
from buckets import Bucket, refused
from differential import BODY, Message, Request, Store
from harness import client_path, noise, wait_for
from identities import Principal, new_account, policy, serve, statement
from odd_requests import EXTRACT, archive

long = pytest.mark.long


@pytest.fixture(scope="module")
def lenient(tmp_path_factory):
    folder = tmp_path_factory.mktemp("lenient")
    yield from serve(folder, 'compatibility = "minio"', "--notify", f"file={folder}/events")


@pytest.fixture(scope="module")
def strict(tmp_path_factory):
    yield from (Store(root=server.access) for server in serve(tmp_path_factory.mktemp("strict")))


@pytest.fixture
def root(lenient) -> Principal:
    return Principal(lenient.access)


def unpack(sender: Principal, bucket: Bucket, body: bytes, headers=None, **signing):
    return sender.raw.send("PUT", f"/{bucket.name}/all.tar", headers=EXTRACT | (headers or {}), body=body, **signing)


def test_the_habits_of_minios_clients_work(lenient):
    store = Store(root=lenient.access)
    assert store.send(Request("GET //k", signed="version_2")).body == BODY
    described = archive({"new": BODY}, records={"minio.metadata.x-amz-meta-a": "猫"})
    assert store.send(Request("PUT /a.tar", EXTRACT, described)).status == 200
    store.send(odd_requests.policy())
    answer = store.send(Request("GET /new?response-content-type=text/html", signed="nothing"))
    assert answer.headers["x-amz-meta-a"].encode("latin-1").decode() == "猫"
    assert answer.headers["content-type"] == "text/html" and "script-src 'none'" in answer.headers["content-security-policy"]


@long
@pytest.mark.parametrize(
    "sent",
    [
        Request("DELETE /k?uploads"),
        Request("DELETE /k?partNumber=1"),
        Request("DELETE /k?versionid=old"),
        Request("DELETE /k?versionId=null&versionId=old"),
        Request("DELETE /dir", {"x-minio-force-delete": "true"}),
        Request("PUT /k?versionId=old"),
        Request("PUT /k?acl&tagging", {"x-amz-acl": "private"}),
        Request("PUT /k?x-amz-server-side-encryption=nonsense"),
        Request("PUT /k?x-amz-checksum-crc32=poTHxg%3D%3D", body=b"x", signed="link"),
        Request("PUT /k", {"content-range": "bytes 3-3/10"}, b"x"),
        Request("PUT /k", unsigned={"if-match": "*", "If-Match": "other"}),
        Request("PUT /k", {"x-amz-server-side-encryption-algorithm": "AES256"}),
        Request("PUT /k", EXTRACT),
        Request("PUT /new", odd_requests.SOURCE | {"x-amz-copy-source-range": "bytes=0-1"}),
        Request("PUT /k?tagging", {"if-match": "other"}, odd_requests.tagging()),
        Request("POST ?delete", body="<Delete><Object><Key>k</Key><VersionID>old</VersionID></Object></Delete>"),
    ],
    ids=str,
)
def test_a_request_that_cannot_be_honoured_is_refused_and_changes_nothing(strict, sent):
    assert strict.outcome([sent]) == ["refused", strict.outcome([Request("DELETE /missing")])[-1]]


@long
def test_a_leading_slash_evades_no_policy(root):
    bucket = Bucket(root.s3)
    bucket.put("secret")
    s3 = root.new_user(statement("s3:*"), statement("s3:*", f"arn:aws:s3:::{bucket.name}/secret", "Deny")).s3
    for call in (s3.get_object, s3.put_object, s3.delete_object):
        refused("AccessDenied", call, Bucket=bucket.name, Key="/secret")
    refused("AccessDenied", s3.copy_object, Bucket=bucket.name, Key="copy", CopySource=f"{bucket.name}//secret")
    assert s3.delete_objects(Bucket=bucket.name, Delete={"Objects": [{"Key": "/secret"}]})["Errors"][0]["Code"] == "AccessDenied"


@long
def test_a_key_that_was_stored_with_its_slash_stays_reachable(tmp_path):
    for server in serve(tmp_path):
        bucket = Bucket(server.client())
        for key in ("/a", "a"):
            bucket.put(key, key.encode())
    (tmp_path / "bixi.toml").write_text('[s3]\ncompatibility = "minio"')
    server.start()
    try:
        assert bucket.read("/a") == b"/a"
        bucket.delete_object(Key="/a")
        assert bucket.read("/a") == b"a"
    finally:
        server.stop()


@long
def test_a_signature_covers_no_other_request(root):
    bucket = Bucket(root.s3, ObjectOwnership="ObjectWriter")
    bucket.put("k")

    def status(signed: str, query="", added=None) -> int:
        message = Message(root.raw, "PUT", f"/{bucket.name}/k", {"host": root.access.host}, b"")
        getattr(message, f"sign_{signed}")()
        return root.raw.exchange("PUT", message.target + query, message.headers | (added or {}), b"").status

    assert [status("version_2", query) for query in ("", "?retention", "?encryption", "?x-amz-acl=public-read")] == [
        200,
        403,
        403,
        403,
    ]
    for signed in ("version_2", "link", "header"):
        assert status(signed, added=EXTRACT) == status(signed, added={"x-amz-copy-source": f"{bucket.name}/k"}) == 403
    assert status("link", added={"x-amz-acl": "public-read"}) == 200
    assert root.raw.send("GET", f"/{bucket.name}/k", sign=False).status == 403


@long
def test_listings_show_only_what_the_user_may_see(lenient):
    owner = new_account(lenient)
    own, closed, _ = (Bucket(owner.s3) for _ in range(3))
    closed.put_bucket_policy(Policy=policy(statement("s3:ListBucket", f"arn:aws:s3:::{closed.name}", "Deny", Principal="*")))
    listing = statement("s3:ListBucket", [f"arn:aws:s3:::{bucket.name}" for bucket in (own, closed)])
    user = owner.new_user(listing, statement("s3:GetObject", f"arn:aws:s3:::{own.name}/open"))
    assert [bucket["Name"] for bucket in user.s3.list_buckets()["Buckets"]] == [own.name]
    for key in ("open", "shut"):
        own.put(key, Metadata={"a": f"of-{key}"}, Tagging="a=tag")
    page = user.raw.send("GET", f"/{own.name}", [("list-type", "2"), ("metadata", "true")]).body
    assert b"of-open" in page and b"of-shut" not in page and b"a=tag" not in page
    owner.entitle(user, listing, statement("s3:ListAllMyBuckets", effect="Deny"))
    refused("AccessDenied", user.s3.list_buckets)
    assert owner.raw.send("GET", "/", sign=False).status == 403


@long
def test_unpacked_files_get_versions_locks_encryption_and_events(lenient, root):
    bucket = Bucket(root.s3, ObjectLockEnabledForBucket=True)
    rule = {"QueueArn": "arn:minio:sqs::file:webhook", "Events": ["s3:ObjectCreated:Put"]}
    bucket.put_bucket_notification_configuration(NotificationConfiguration={"QueueConfigurations": [rule]})
    large = noise("large", 3 << 20)
    files = {"a.png": large, "./a.png": b"last", "large": large} | {f"small/{number}": BODY for number in range(70)}
    protection = {"x-amz-server-side-encryption": "AES256", "x-amz-object-lock-legal-hold": "ON"}
    assert unpack(root, bucket, archive(files), protection).status == 200
    assert (bucket.read("a.png"), bucket.read("large"), len(bucket.versions())) == (b"last", large, len(files))
    head = bucket.head_object(Key="a.png")
    assert (head["ServerSideEncryption"], head["ObjectLockLegalHoldStatus"]) == ("AES256", "ON")
    events = lenient.folder / "events"
    wait_for("an event for each file", lambda: events.read_text().count("\n") == len(files))
    assert json.loads(events.read_text().splitlines()[0])["Records"][0]["s3"]["object"]["contentType"] == "image/png"


@long
def test_an_archive_that_is_forbidden_damaged_or_too_large_stores_nothing(lenient, root):
    bucket = Bucket(root.s3)
    user = root.new_user(statement("s3:PutObject", f"arn:aws:s3:::{bucket.name}/all*"))
    assert unpack(user, bucket, archive({"all/../other": BODY})).code == "AccessDenied"
    assert unpack(user, bucket, archive({"all": BODY}, records={"minio.metadata.x-amz-tagging": "a=b"})).code == "AccessDenied"
    sound = archive({"a": BODY, "b": bytes(2000)})
    assert unpack(root, bucket, sound, payload_hash="0" * 64).code == "XAmzContentSHA256Mismatch"
    assert unpack(root, bucket, sound[:2000]).code == "InvalidRequest"
    assert unpack(root, bucket, archive({"a": BODY, "../b": BODY})).code == "InvalidArgument"
    assert unpack(root, bucket, gzip.compress(bytes(1 << 20)) * 257).code == "EntityTooLarge"
    assert lenient.command("quota", "set", "--bucket", bucket.name, "--size", "1KiB").returncode == 0
    assert unpack(root, bucket, archive({"b": bytes(2000)})).code == "QuotaExceeded"
    assert bucket.names() == []


@long
@pytest.mark.parametrize("api", ["S3v2", "S3v4"])
def test_mc_works_with_either_signature(lenient, tmp_path, api):
    def mc(line: str) -> str:
        environment = lenient.access.environment(tmp_path)
        done = subprocess.run(
            [client_path("mc"), *line.split()], check=False, cwd=tmp_path, env=environment, capture_output=True, text=True
        )
        assert done.returncode == 0, done
        return done.stdout

    (tmp_path / "in").mkdir()
    (tmp_path / "in/a+猫").write_text("text")
    mc(f"alias set --api {api} -- new {lenient.endpoint} {lenient.access.access_key} {lenient.access.secret_key}")
    mc("mb new/box")
    mc("mirror --preserve in new/box")
    mc("cp --attr colour=red new/box/a+猫 new/box/copy")
    mc("tag set new/box/copy a=b")
    assert mc("find new/box --tags a=b").split() == ["new/box/copy"]
    assert mc("cat new/box/copy") == "text"
    mc("rm --force new/box/copy")
    mc("rb --force new/box")
