"""Bucket settings that `bixi migrate` can bring only in part, and `bixi migrate --check`."""

import pytest

import old_stores
from buckets import Bucket, refused
from harness import Server, boto3_client, free_port
from old_stores import Proxy, Response, mc, migrate

SETTINGS = ["compatibility", "cors_allow_origins", "ignore_acls", "accept_any_region", "assume_role_ignores_arn", 'format = "minio"']
EXPIRES = "<Status>Enabled</Status><Expiration><Days>9</Days></Expiration>"
DOCUMENTS = {
    "versioning": """<VersioningConfiguration><Status>Enabled</Status>
        <ExcludedPrefixes><Prefix>tmp/</Prefix></ExcludedPrefixes><ExcludeFolders>false</ExcludeFolders></VersioningConfiguration>""",
    "object-lock": """<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>
        <Rule><DefaultRetention><Mode>FOREVER</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>""",
    "encryption": """<ServerSideEncryptionConfiguration><Rule><Cipher>x</Cipher><ApplyServerSideEncryptionByDefault>
        <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>""",
    "tagging": "<Tagging><TagSet><Tag><Key>aws:own</Key><Value>1</Value></Tag><Tag><Key>team</Key><Value>a</Value></Tag></TagSet></Tagging>",
    "cors": """<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>PATCH</AllowedMethod>
        <AllowedMethod>GET</AllowedMethod><Vary>true</Vary></CORSRule></CORSConfiguration>""",
    "notification": """<NotificationConfiguration>
        <QueueConfiguration><Id>a</Id><Queue>arn:minio:sqs::hook:webhook</Queue><Event>s3:ObjectCreated:*</Event>
            <Event>s3:ObjectAccessed:*</Event></QueueConfiguration>
        <QueueConfiguration><Id>b</Id><Queue>arn:minio:sqs::absent:amqp</Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration>
        <TopicConfiguration><Id>c</Id><Topic>arn:aws:sns:::hook</Topic><Event>s3:ObjectRemoved:*</Event>
            <Filter><S3Tags><FilterRule><Name>a</Name><Value>b</Value></FilterRule></S3Tags></Filter></TopicConfiguration>
        </NotificationConfiguration>""",
    "lifecycle": f"""<LifecycleConfiguration><ExpiryUpdatedAt>2025-01-01T00:00:00Z</ExpiryUpdatedAt>
        <Rule><ID>tiered</ID><Filter/>{EXPIRES}<Transition><Days>1</Days><StorageClass>WARM</StorageClass></Transition>
            <DelMarkerExpiration><Days>3</Days></DelMarkerExpiration></Rule>
        <Rule><ID>narrow</ID><Filter><ArchiveZone/></Filter>{EXPIRES}</Rule>
        <Rule><ID>guarded</ID><Filter/><Status>Enabled</Status><Expiration><Days>1</Days><OnlyIf>cold</OnlyIf></Expiration></Rule>
        </LifecycleConfiguration>""",
    "website": "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>",
}
LEFT = [
    "ExcludedPrefixes",
    "Cipher",
    "aws:own",
    "PATCH",
    "Vary",
    "ObjectAccessed",
    "absent",
    "S3Tags",
    "WARM",
    "DelMarkerExpiration",
    "narrow",
    "OnlyIf",
]


def bixi(folder, config=""):
    folder.mkdir(exist_ok=True)
    (folder / "bixi.toml").write_text(config)
    running = Server(folder, 1, ("--config", str(folder / "bixi.toml")))
    running.start()
    yield running
    running.stop()


@pytest.fixture(scope="module")
def new(tmp_path_factory):
    folder = tmp_path_factory.mktemp("new")
    yield from bixi(folder, f'[s3.notify.hook]\nfile = "{folder}/events"\n')


@pytest.fixture(scope="module")
def prepared(tmp_path_factory):
    """A server with all that applications of MinIO need."""
    folder = tmp_path_factory.mktemp("prepared")
    s3 = 'compatibility = "minio"\n'
    targets = "".join(f'[s3.notify.{name}]\nfile = "{folder}/{name}"\n' for name in ("hook", "absent"))
    yield from bixi(folder, f"[s3]\n{s3}{targets}")


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    yield from (server.access for server in bixi(tmp_path_factory.mktemp("old")))


@pytest.fixture
def proxy(old):
    """Gives every bucket the `documents`, and calls itself MinIO."""

    def quirk(request):
        if request.method == "OPTIONS":
            return Response(204, headers={"access-control-allow-origin": request.headers["origin"]})
        for name in set(request.query) & set(proxy.documents) if not request.key else ():
            return Response(200, proxy.documents[name].encode(), {"server": "MinIO"})

    with Proxy(old) as proxy:
        proxy.quirk, proxy.documents = quirk, dict(DOCUMENTS)
        yield proxy


def test_of_each_setting_the_rest_is_brought_and_what_was_left_is_named(new, old, proxy):
    bucket = Bucket(boto3_client(old), "Enabled")
    bucket.put("k", b"1")
    bucket.put("k", b"2")
    report = migrate(new, proxy.access, bucket, code=7)
    assert [word for word in [*LEFT, "object-lock"] if word not in str(report["errors"])] == []
    assert "website" not in str(report["errors"]) and "ExcludeFolders" not in str(report)
    bucket.s3 = new.client()
    assert bucket.get_bucket_website()["IndexDocument"] == {"Suffix": "index.html"}
    assert len(bucket.versions()) == 2
    assert bucket.get_object_lock_configuration()["ObjectLockConfiguration"] == {"ObjectLockEnabled": "Enabled"}
    assert bucket.head_object(Key="k")["ServerSideEncryption"] == "AES256"
    assert bucket.get_bucket_tagging()["TagSet"] == [{"Key": "team", "Value": "a"}]
    assert bucket.get_bucket_cors()["CORSRules"] == [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]
    notifications = bucket.get_bucket_notification_configuration()
    assert [rule["Events"] for rule in notifications["QueueConfigurations"]] == [["s3:ObjectCreated:*"]]
    assert "TopicConfigurations" not in notifications
    assert bucket.get_bucket_lifecycle_configuration()["Rules"] == [
        {"ID": "tiered", "Filter": {}, "Status": "Enabled", "Expiration": {"Days": 9}}
    ]


def test_a_later_run_adds_the_rules_whose_target_is_there_now(prepared, old, proxy):
    bucket, whole = Bucket(boto3_client(old)), DOCUMENTS["notification"]
    for document in (whole.replace("absent", "unknown"), whole):
        proxy.documents = {"notification": document}
        migrate(prepared, proxy.access, bucket, code=7)
    assert [
        rule["Id"] for rule in prepared.client().get_bucket_notification_configuration(Bucket=bucket.name)["QueueConfigurations"]
    ] == ["a", "b"]


def test_the_check_changes_nothing_and_names_the_settings_that_the_server_lacks(new, prepared, old, proxy):
    bucket = Bucket(boto3_client(old))
    bucket.put("customer", SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
    report = migrate(new, proxy.access, bucket, more=["--check"], code=7)
    assert [word for word in [*LEFT, "customer"] if word not in str(report["not_brought"])] == []
    bucket.delete_object(Key="customer")
    proxy.documents = {
        "notification": DOCUMENTS["notification"].split("<Event>s3:ObjectAccessed")[0]
        + "</QueueConfiguration></NotificationConfiguration>"
    }
    report = migrate(new, proxy.access, bucket, more=["--check"])
    assert [name for name in SETTINGS if name not in " ".join(one["setting"] or "" for one in report["differences"])] == []
    staying = [one for one in report["differences"] if "id" in one and not one["setting"]]
    assert migrate(prepared, proxy.access, bucket, more=["--check"]) == {"schema": 1, "not_brought": [], "differences": staying}
    refused("404", new.client().head_bucket, Bucket=bucket.name)
    assert proxy.methods == {"GET", "HEAD", "OPTIONS"}


@pytest.mark.long
def test_the_extensions_of_real_minio_cost_nothing_else(new, tmp_path):
    hook = {"NOTIFY_WEBHOOK_ENABLE_hook": "on", "NOTIFY_WEBHOOK_ENDPOINT_hook": f"http://127.0.0.1:{free_port()}"}
    with old_stores.minio(tmp_path, **hook, NOTIFY_WEBHOOK_QUEUE_DIR_hook=str(tmp_path / "queue")) as old:
        bucket = Bucket(boto3_client(old))
        for line in f"""version enable old/{bucket.name} --excluded-prefixes tmp/ --exclude-folders
            event add old/{bucket.name} arn:minio:sqs::hook:webhook --prefix a+b
            ilm rule add old/{bucket.name} --prefix all/ --expire-days 9 --expire-all-object-versions
            ilm rule add old/{bucket.name} --noncurrent-expire-newer 3 --noncurrent-expire-days 2
            ilm rule add old/{bucket.name} --prefix big/ --tags a=b --size-gt 1MiB --expire-days 9
            ilm rule add old/{bucket.name} --prefix gone/ --expire-delete-marker
            tag set old/{bucket.name} team=a""".splitlines():
            mc(old, tmp_path, line)
        for key in ("k", "k", "tmp/k", "tmp/k"):
            bucket.put(key)
        checked = migrate(new, old, bucket, more=["--check"], code=7)
        assert [name for name in SETTINGS if not any(name in (one["setting"] or "") for one in checked["differences"])] == []
        errors = migrate(new, old, bucket, code=7)["errors"]
        assert errors == checked["not_brought"] and len(errors) == 4
        assert all(
            word in str(errors) for word in ("ExcludedPrefixes", "ExcludeFolders", "ObjectAccessed", "ExpiredObjectAllVersions")
        )
        bucket.s3 = new.client()
        assert (len(bucket.versions()), len(bucket.get_bucket_lifecycle_configuration()["Rules"])) == (3, 4)
        (rule,) = bucket.get_bucket_notification_configuration()["QueueConfigurations"]
        assert sorted(rule["Events"]) == ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]
        migrate(new, old, bucket)
