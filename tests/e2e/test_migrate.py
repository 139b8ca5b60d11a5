"""`bixi migrate` from another Bixi, and from MinIO where `minio` and `mc` are on the path (conda-forge has both)."""

import datetime
import json
import os
import subprocess

import pytest

import old_stores
from buckets import Bucket, refused
from harness import Access, Server, boto3_client, noise, program, wait_for
from old_stores import follow, mc
from raw import Raw
from relay import STALL, relayed

ODD = "a b+c/猫%2F"
BIG = noise("big", 5 << 20)


def bixi(folder):
    running = Server(folder, 1)
    running.start()
    yield running
    running.stop()


@pytest.fixture(scope="module")
def new(tmp_path_factory):
    yield from bixi(tmp_path_factory.mktemp("new"))


@pytest.fixture(scope="module")
def other_bixi(tmp_path_factory):
    yield from (server.access for server in bixi(tmp_path_factory.mktemp("old")))


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    with old_stores.minio(tmp_path_factory.mktemp("minio")) as access:
        yield access


@pytest.fixture(params=["other_bixi", pytest.param("minio", marks=pytest.mark.long)])
def old(request):
    return request.getfixturevalue(request.param)


def migrate(new, old, bucket, *more, code=0) -> dict:
    report = old_stores.migrate(new, old, bucket, more=more, code=code)
    return report and report["buckets"][bucket.name]


def history(bucket) -> list:
    """All that must survive of each version, in order."""
    page, names = bucket.list_object_versions(), ("ETag", "LastModified", "ContentType", "Metadata", "ObjectLockRetainUntilDate")
    found = [(marker["Key"], marker["IsLatest"]) for marker in page.get("DeleteMarkers", [])]
    for version in page["Versions"]:
        named = {"Key": version["Key"], "VersionId": version["VersionId"]}
        answer, tags = bucket.get_object(**named), bucket.get_object_tagging(**named)["TagSet"]
        found.append((version["Key"], version["IsLatest"], hash(answer["Body"].read()), tags, *map(answer.get, names)))
    return found


def test_versions_and_settings_arrive_and_a_second_run_copies_only_what_is_new(new, old):
    bucket = Bucket(boto3_client(old), ObjectLockEnabledForBucket=True)
    for number in range(3):
        bucket.put(ODD, b"x" * number, ContentType="text/x", Metadata={"n": str(number)}, Tagging=f"n={number}")
    bucket.delete_object(Key=ODD)
    bucket.upload("parts", BIG, b"tail")
    bucket.put(
        "locked", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=datetime.datetime(2090, 1, 1, tzinfo=datetime.UTC)
    )
    bucket.set_rules({"ID": "logs", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 9}})
    assert migrate(new, old, bucket)["copied"] == 6
    bucket.put(ODD, b"back")
    assert {"copied": 1, "present": 6}.items() <= migrate(new, old, bucket).items()
    before, bucket.s3 = history(bucket), new.client()
    assert history(bucket) == before
    assert bucket.get_bucket_lifecycle_configuration()["Rules"][0]["ID"] == "logs"
    refused("AccessDenied", bucket.delete_object, Key="locked", VersionId=bucket.head_object(Key="locked")["VersionId"])


@pytest.fixture
def relay(old):
    with relayed(old) as relay:
        relay.stalls = True
        yield relay


def ordered_history(bucket) -> tuple:
    """`history`, and where the delete markers stand among the versions."""
    markers = {(marker["Key"], marker["VersionId"]) for marker in bucket.list_object_versions().get("DeleteMarkers", [])}
    return history(bucket), [(key, (key, version) in markers) for key, version in bucket.versions()]


@pytest.mark.parametrize("victim", ["command", "server"])
def test_a_killed_migration_resumes_and_every_version_arrives_once_and_in_order(new, old, relay, victim):
    bucket, keys = Bucket(boto3_client(old), "Enabled"), [ODD, "deleted", "parts", "plain"]
    for key in keys:
        bucket.put(key, b"first", Tagging="n=1")
        bucket.delete_object(Key=key)
        # Twice, as the relay may get one of them in two pieces.
        interrupted = noise(key, 100_000) + STALL * 2
        if key == "parts":
            bucket.upload(key, BIG, interrupted)
        else:
            bucket.put(key, interrupted)
        bucket.put(key, b"last", Metadata={"n": "4"})
    bucket.delete_object(Key="deleted")
    bucket.set_rules({"ID": "logs", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 9}})
    before, bucket.s3 = ordered_history(bucket), new.client()

    argv = [program(), "migrate", relay.access.endpoint, "--access-key", old.access_key, "--bucket", bucket.name]
    settings = {"ADMIN_ADDR": new.admin, "CREDENTIALS": str(new.credentials_path), "MIGRATE_SECRET_KEY": old.secret_key}
    with subprocess.Popen(argv, env=os.environ | {f"BIXI_{name}": value for name, value in settings.items()}) as command:
        try:
            wait_for("each key's copy stalls", lambda: len(relay.stalled) >= len(keys) or command.poll() is not None)
            assert command.poll() is None
            if victim == "server":
                new.kill()
                assert command.wait() != 0
        finally:
            command.kill()
    if victim == "server":
        new.start()
        bucket.s3 = new.client()
    # The newest versions come first, and nothing shows of those that were cut off.
    assert [key for key, _ in bucket.versions()] == sorted([*keys, "deleted"])
    assert [bucket.read(key) for key in bucket.names()] == [b"last"] * 3

    relay.stalls = False
    assert {"copied": 12, "present": 5, "failed": 0}.items() <= migrate(new, relay.access, bucket).items()
    if victim == "command":
        # The server still has the first run's transfers. They end now, and must add nothing.
        relay.released.set()
        wait_for("the first run's upload ends", lambda: "Uploads" not in bucket.list_multipart_uploads())
    assert ordered_history(bucket) == before
    assert bucket.get_bucket_lifecycle_configuration()["Rules"][0]["ID"] == "logs"


@pytest.mark.parametrize("versioning", ["", "Enabled"])
def test_a_following_bucket_serves_the_source_and_keeps_what_clients_change(new, old, versioning):
    bucket, keys = Bucket(boto3_client(old), versioning), [ODD, "copied", "deleted", "guarded", "replaced"]
    for key in keys:
        bucket.put(key, b"old bytes")
    bucket.s3 = new.client()
    bucket.create_bucket()
    if versioning:
        bucket.set_versioning(versioning)
    follow(new, old, bucket)
    bucket.put("replaced", b"new")
    bucket.delete_object(Key="deleted")
    bucket.copy_object(Key="copy", CopySource=f"{bucket.name}/copied")
    refused("PreconditionFailed", bucket.put, "guarded", IfNoneMatch="*")
    for _ in ("before the copy", "after it"):
        pages = bucket.s3.get_paginator("list_objects").paginate(Bucket=bucket.name, MaxKeys=1)
        assert [one["Key"] for page in pages for one in page["Contents"]] == [ODD, "copied", "copy", "guarded", "replaced"]
        assert [bucket.read(ODD, Range="bytes=4-"), bucket.read("replaced"), bucket.read("copy")] == [
            b"bytes",
            b"new",
            b"old bytes",
        ]
        assert bucket.head_object(Key=ODD)["ContentLength"] == 9
        assert Raw(new.access).send("GET", f"/{bucket.name}/{ODD}", sign=False).status == 403
        refused("NoSuchKey", bucket.read, "deleted")
        migrate(new, old, bucket, "--follow")
    boto3_client(old).put_object(Bucket=bucket.name, Key="late")
    refused("NoSuchKey", bucket.read, "late")


def test_encrypted_objects_stay_encrypted_and_unreadable_ones_are_named(new, other_bixi):
    bucket = Bucket(boto3_client(other_bixi))
    bucket.upload("managed", b"secret", ServerSideEncryption="AES256")
    bucket.put("customer", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
    (error,) = migrate(new, other_bixi, bucket, code=7)["errors"]
    bucket.s3 = new.client()
    assert "/customer" in error and bucket.names() == ["managed"]
    assert (bucket.read("managed"), bucket.head_object(Key="managed")["ServerSideEncryption"]) == (b"secret", "AES256")
    migrate(new, new.access, bucket, "--follow", code=1)
    migrate(new, other_bixi, bucket, "--iam-export", __file__, code=2)


@pytest.mark.long
def test_users_of_minio_keep_their_keys_and_rights(new, minio, tmp_path):
    bucket = Bucket(boto3_client(minio))
    bucket.put("k")
    reads = {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": [f"arn:aws:s3:::{bucket.name}/*"]}
    statements = [reads, {"Effect": "Allow", "Action": ["admin:ServerInfo"]}]
    (tmp_path / "reads").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    for line in f"""quota set old/{bucket.name} --size 1KiB
        admin user add old app app-secret
        admin policy create old reads reads
        admin policy attach old reads --user app
        admin group add old writers app
        admin policy attach old writeonly --group writers
        admin user svcacct add old app --access-key reader --secret-key reader-secret --policy reads
        admin cluster iam export old
        admin cluster bucket export old""".splitlines():
        mc(minio, tmp_path, line)
    for _ in range(2):
        migrate(
            new,
            minio,
            bucket,
            "--iam-export",
            tmp_path / "old-iam-info.zip",
            "--bucket-export",
            tmp_path / "old-bucket-metadata.zip",
        )
    bucket.s3 = boto3_client(Access(new.s3, "app", "app-secret"))
    bucket.put("more", bucket.read("k"))
    refused("AccessDenied", bucket.delete_object, Key="k")
    refused("QuotaExceeded", bucket.put, "large", bytes(2000))
    bucket.s3 = boto3_client(Access(new.s3, "reader", "reader-secret"))
    refused("AccessDenied", bucket.put, "k", bucket.read("more"))
