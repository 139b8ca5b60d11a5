"""A bucket that leaves the trash under another name keeps the meaning of its policy."""

import json

import pytest

from buckets import Bucket, refused
from identities import new_account, policy, serve, statement, unique


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("server"))


def trash(server, bucket) -> None:
    server.command("bucket", "delete", bucket.name, "--with-objects", "--yes", check=True)


@pytest.mark.parametrize("spelling", ["{name}/hr/*", "{name}*/pay", "bucket-*/hr/*"])
def test_the_policy_names_the_new_bucket(server, spelling):
    root = new_account(server)
    bucket, user, new = Bucket(root.s3), root.new_user(statement("s3:*")), unique("new")
    denied = "arn:aws:s3:::" + spelling.format(name=bucket.name)
    public = statement("s3:GetObject", f"arn:aws:s3:::{bucket.name}/*", Principal="*")
    for key in ("hr/pay", "news"):
        bucket.put(key)
    bucket.put_bucket_policy(Policy=policy(public, statement("s3:GetObject", denied, "Deny", Principal={"AWS": user.arn})))
    bucket.put_bucket_logging(BucketLoggingStatus={"LoggingEnabled": {"TargetBucket": bucket.name, "TargetPrefix": "logs/"}})
    trash(server, bucket)
    said = server.command("bucket", "restore", bucket.name, "--as", new, check=True, text=True).stdout
    assert f"its bucket policy names {new}" in said
    refused("AccessDenied", user.s3.get_object, Bucket=new, Key="hr/pay")
    assert root.raw.send("GET", f"/{new}/news", sign=False).status == 200
    assert bucket.name not in root.s3.get_bucket_policy(Bucket=new)["Policy"]
    assert root.s3.get_bucket_logging(Bucket=new)["LoggingEnabled"]["TargetBucket"] == new


def test_identity_policies_that_name_the_old_bucket_are_listed(server):
    root, other = new_account(server), new_account(server)
    bucket = Bucket(root.s3)
    deny = statement("s3:*", f"arn:aws:s3:::{bucket.name}/hr/*", "Deny")
    own, foreign = root.new_user(deny), other.new_user(deny)
    managed = root.iam.create_policy(PolicyName="no-hr", PolicyDocument=policy(deny))["Policy"]["Arn"]
    root.new_user(statement("s3:*", ["*", "arn:aws:s3:::*/hr/*", f"arn:aws:s3:::{bucket.name}-2/*"]))
    trash(server, bucket)
    restore = ("bucket", "restore", bucket.name, "--as", unique("new"))
    preview = server.command(*restore, "--dry-run", text=True).stdout
    done = json.loads(server.command(*restore, "--output", "json", check=True).stdout)["policies"]
    expected = {f"{own.arn} (inline policy own)", f"{foreign.arn} (inline policy own)", managed}
    assert set(done["identity_policies"]) == expected and not done["policy_rewritten"]
    assert all(name in preview for name in expected)


def test_a_restore_under_the_same_name_keeps_the_text(server):
    bucket = Bucket(server.client())
    text = policy(statement("s3:GetObject", f"arn:aws:s3:::{bucket.name}/*", Principal="*"))
    bucket.put_bucket_policy(Policy=text)
    trash(server, bucket)
    assert server.command("bucket", "restore", bucket.name, check=True, text=True).stdout == f"restored bucket {bucket.name}\n"
    assert bucket.get_bucket_policy()["Policy"] == text
