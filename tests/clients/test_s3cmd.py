"""s3cmd does what its users do all day."""

import filecmp
import urllib.request

import pytest
import requests

from buckets import Bucket
from identities import policy, statement


@pytest.fixture
def s3cmd(run, access, tmp_path):
    config = tmp_path / "s3cfg"
    config.write_text(
        "[default]\n"
        f"access_key = {access.access_key}\n"
        f"secret_key = {access.secret_key}\n"
        f"host_base = {access.host}\n"
        f"host_bucket = {access.host}\n"
        "use_https = False\n"
        "bucket_location = us-east-1\n"
        "signature_v2 = False\n"
        "max_retries = 1\n"
    )
    return lambda *argv, **more: run("s3cmd", "--config", config, "--no-progress", *argv, **more)


def test_put_get_list_copy_and_delete(s3cmd, bucket, make_file, tmp_path):
    path = make_file("small.bin", 100_000)
    s3cmd("put", path, f"s3://{bucket}/a/small ü.bin")
    s3cmd("get", f"s3://{bucket}/a/small ü.bin", tmp_path / "back")
    assert filecmp.cmp(path, tmp_path / "back", shallow=False)
    s3cmd("cp", f"s3://{bucket}/a/small ü.bin", f"s3://{bucket}/copy")
    lines = s3cmd("ls", "--recursive", f"s3://{bucket}").decode().splitlines()
    assert [line.split("s3://")[1] for line in lines] == [f"{bucket}/a/small ü.bin", f"{bucket}/copy"]
    assert "DIR" in s3cmd("ls", f"s3://{bucket}").decode()
    assert "100000" in s3cmd("info", f"s3://{bucket}/copy").decode()
    s3cmd("mv", f"s3://{bucket}/copy", f"s3://{bucket}/moved")
    s3cmd("del", f"s3://{bucket}/a/small ü.bin")
    lines = s3cmd("ls", "--recursive", f"s3://{bucket}").decode().splitlines()
    assert [line.split("s3://")[1] for line in lines] == [f"{bucket}/moved"]


def test_multipart(s3cmd, bucket, make_file, tmp_path):
    path = make_file("large.bin", 12 * 1024 * 1024 + 5)
    s3cmd("put", "--multipart-chunk-size-mb=5", path, f"s3://{bucket}/large")
    s3cmd("get", f"s3://{bucket}/large", tmp_path / "back")
    assert filecmp.cmp(path, tmp_path / "back", shallow=False)


def test_sync_and_delete_recursively(s3cmd, bucket, make_file, tmp_path):
    for number in range(12):
        make_file(f"tree/d{number % 3}/f{number}", number * 1000)
    s3cmd("sync", f"{tmp_path}/tree/", f"s3://{bucket}/tree/")
    (tmp_path / "back").mkdir()
    s3cmd("sync", f"s3://{bucket}/tree/", f"{tmp_path}/back/")
    for number in range(12):
        name = f"d{number % 3}/f{number}"
        assert filecmp.cmp(tmp_path / "tree" / name, tmp_path / "back" / name, shallow=False)
    s3cmd("del", "--recursive", "--force", f"s3://{bucket}/tree/")
    assert s3cmd("ls", "--recursive", f"s3://{bucket}") == b""


def test_buckets(s3cmd, bucket):
    name = f"{bucket[:50]}-x"
    s3cmd("mb", f"s3://{name}")
    assert name in s3cmd("ls").decode()
    s3cmd("rb", f"s3://{name}")
    assert name not in s3cmd("ls").decode()


def test_its_presigned_urls_of_signature_2_work(s3cmd, bucket, make_file):
    path = make_file("p", 5000)
    s3cmd("put", path, f"s3://{bucket}/p")
    url = s3cmd("signurl", f"s3://{bucket}/p", "+60").decode().strip()
    answer = requests.get(url, proxies={"http": None})
    assert answer.status_code == 200
    assert path.read_bytes() == answer.content


@pytest.mark.long
def test_versions_tags_locks_policies_and_encryption(s3cmd, s3, make_file, tmp_path):
    bucket, path = Bucket(s3), make_file("report", 20_000)
    url = f"s3://{bucket.name}"
    s3cmd("setversioning", url, "enable")
    bucket.put_object_lock_configuration(ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    s3cmd("put", path, url)
    s3cmd("put", path, url, "--server-side-encryption")
    s3cmd("settagging", f"{url}/report", "year=2026")
    s3cmd("setobjectlegalhold", "ON", f"{url}/report")
    # This command of s3cmd 2.4 exits with 1 even when it has worked.
    s3cmd("setobjectretention", "GOVERNANCE", "2090-01-01T00:00:00Z", f"{url}/report", good=False)
    s3cmd("expire", url, "--expiry-days", "30")
    head = bucket.head_object(Key="report")
    assert [head[name] for name in ("ServerSideEncryption", "ObjectLockLegalHoldStatus", "ObjectLockMode")] == ["AES256", "ON", "GOVERNANCE"]
    assert len(bucket.versions()) == 2 and "Expiration" in head and b"2026" in s3cmd("gettagging", f"{url}/report")
    with urllib.request.urlopen(s3cmd("signurl", f"{url}/report", "+600").decode().strip()) as link:
        assert link.read() == path.read_bytes()
    (tmp_path / "policy").write_text(policy(statement("s3:GetObject", f"arn:aws:s3:::{bucket.name}/*", Principal="*")))
    s3cmd("setpolicy", tmp_path / "policy", url)
    assert b"s3:GetObject" in s3cmd("info", url)
