"""Clients that `make clients` installs for `make test-long`. Each test skips without its client."""

import datetime
import io
import os
import shutil
import subprocess

import pytest

from buckets import Bucket
from harness import REGION, noise

pytestmark = pytest.mark.long


@pytest.fixture
def guarded(s3, monkeypatch):
    """A bucket with versions, object lock and default encryption."""
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    bucket = Bucket(s3, ObjectLockEnabledForBucket=True)
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    bucket.put_bucket_encryption(ServerSideEncryptionConfiguration={"Rules": [rule]})
    return bucket


def test_minio_py(access, guarded):
    minio = pytest.importorskip("minio")
    from minio.commonconfig import Filter, Tags
    from minio.lifecycleconfig import Expiration, LifecycleConfig, Rule
    from minio.retention import Retention

    client = minio.Minio(endpoint=access.host, access_key=access.access_key, secret_key=access.secret_key, secure=False)
    target, body, tags = {"bucket_name": guarded.name, "object_name": "k"}, noise("minio", 6 << 20), Tags(for_object=True)
    tags["a"] = "b c"
    version = client.put_object(**target, data=io.BytesIO(body), length=len(body), tags=tags).version_id
    until = datetime.datetime(2090, 1, 1, tzinfo=datetime.UTC)
    client.set_object_retention(**target, config=Retention("COMPLIANCE", until))
    client.remove_object(**target)
    target["version_id"] = version
    assert (client.get_object(**target).read(), client.get_object_tags(**target)) == (body, tags)
    assert client.get_object_retention(**target).retain_until_date == until
    with pytest.raises(minio.S3Error, match="AccessDenied"):
        client.remove_object(**target)
    assert len(list(client.list_objects(bucket_name=guarded.name, include_version=True))) == 2
    rule = Rule(status="Enabled", rule_filter=Filter(prefix="logs/"), expiration=Expiration(days=7))
    client.set_bucket_lifecycle(bucket_name=guarded.name, config=LifecycleConfig([rule]))
    assert client.get_bucket_lifecycle(bucket_name=guarded.name).rules[0].expiration.days == 7


def test_pyarrow(access, guarded):
    arrow, fs, parquet = (pytest.importorskip(f"pyarrow{part}") for part in ("", ".fs", ".parquet"))
    keys = {"access_key": access.access_key, "secret_key": access.secret_key}
    files, table = fs.S3FileSystem(**keys, endpoint_override=access.endpoint, region=REGION), arrow.table({"n": range(100_000)})
    parquet.write_table(table, f"{guarded.name}/first", filesystem=files)
    files.move(f"{guarded.name}/first", f"{guarded.name}/moved")
    assert parquet.read_table(f"{guarded.name}/moved", filesystem=files) == table


def test_deltalake(access, guarded):
    arrow, delta = pytest.importorskip("pyarrow"), pytest.importorskip("deltalake")
    keys = {"access_key_id": access.access_key, "secret_access_key": access.secret_key}
    options = keys | {"aws_endpoint_url": access.endpoint, "aws_region": REGION, "allow_http": "true"}
    for number in range(3):
        delta.write_deltalake(f"s3://{guarded.name}/t", arrow.table({"n": [number]}), mode="append", storage_options=options)
    table = delta.DeltaTable(f"s3://{guarded.name}/t", storage_options=options)
    assert sorted(table.to_pyarrow_table()["n"].to_pylist()) == [0, 1, 2]


@pytest.mark.skipif(not shutil.which("restic"), reason="needs restic")
def test_restic(access, guarded, tmp_path):
    environment = access.environment(tmp_path) | {"RESTIC_PASSWORD": "test", "RESTIC_REPOSITORY": f"s3:{access.endpoint}/{guarded.name}"}
    body = noise("restic", 3 << 20)
    for line in ("init", "backup --stdin", "check --read-data", "dump latest stdin"):
        done = subprocess.run([shutil.which("restic"), *line.split()], env=environment, input=body, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr
    assert done.stdout == body


JAVASCRIPT = """
const { S3, GetObjectCommand } = require("@aws-sdk/client-s3");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");
const [endpoint, region, Bucket] = process.argv.slice(1);
const s3 = new S3({ endpoint, region, forcePathStyle: true });
(async () => {
  const { VersionId } = await s3.putObject({ Bucket, Key: "k", Body: "first", Tagging: "a=b", ObjectLockLegalHoldStatus: "ON" });
  await s3.deleteObject({ Bucket, Key: "k" });
  const version = { Bucket, Key: "k", VersionId };
  const linked = await fetch(await getSignedUrl(s3, new GetObjectCommand(version)));
  const refusal = await s3.deleteObject(version).catch((error) => error.name);
  console.log(await linked.text(), (await s3.getObjectTagging(version)).TagSet[0].Value, refusal);
})();
"""


@pytest.mark.skipif(not os.path.isdir(f"{os.getenv('NODE_PATH')}/@aws-sdk"), reason="needs the AWS SDK in NODE_PATH")
def test_the_sdk_for_javascript(access, guarded, tmp_path):
    environment = access.environment(tmp_path) | {"NODE_PATH": os.environ["NODE_PATH"]}
    argv = [shutil.which("node"), "-e", JAVASCRIPT, access.endpoint, REGION, guarded.name]
    done = subprocess.run(argv, env=environment, capture_output=True, check=False)
    assert done.stdout == b"first b AccessDenied\n", done.stderr
