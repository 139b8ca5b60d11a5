"""The settings that keep applications written for MinIO working, each beside a server with AWS's behaviour."""

import json
import subprocess

import pytest

from buckets import Bucket, refused
from harness import boto3_client, client_path, wait_for
from identities import Principal, new_account, policy, serve, statement

SETTINGS = """
cors_allow_origins = ["*"]
ignore_acls = true
accept_any_region = true
assume_role_ignores_arn = true
[s3.notify.file]
format = "minio"
"""
PREFLIGHT = {"origin": "https://app.example", "access-control-request-method": "PUT", "access-control-request-headers": "x-a"}


@pytest.fixture(scope="module")
def lenient(tmp_path_factory):
    folder = tmp_path_factory.mktemp("lenient")
    yield from serve(folder, SETTINGS, "--notify", f"file={folder}/events")


@pytest.fixture(scope="module")
def strict(tmp_path_factory):
    folder = tmp_path_factory.mktemp("strict")
    yield from serve(folder, "", "--notify", f"file={folder}/events")


def test_listed_origins_reach_buckets_without_cors_rules(lenient, strict):
    def preflight(server, bucket):
        return Principal(server.access).raw.send("OPTIONS", f"/{bucket.name}/key", headers=PREFLIGHT, sign=False)

    assert preflight(strict, Bucket(strict.client())).status == 403
    bucket = Bucket(lenient.client())
    answer = preflight(lenient, bucket)
    assert (answer.status, answer.headers["access-control-allow-origin"]) == (200, PREFLIGHT["origin"])
    assert answer.headers["access-control-allow-headers"] == "x-a"
    put = Principal(lenient.access).raw.send("PUT", f"/{bucket.name}/key", headers={"origin": PREFLIGHT["origin"]})
    assert "ETag" in put.headers["access-control-expose-headers"]
    own = {"AllowedOrigins": ["https://other.example"], "AllowedMethods": ["PUT"]}
    bucket.put_bucket_cors(CORSConfiguration={"CORSRules": [own]})
    assert preflight(lenient, bucket).status == 403


def test_an_ignored_acl_needs_no_right_and_grants_none(lenient, strict):
    refused("AccessControlListNotSupported", Bucket(strict.client()).put, "key", ACL="public-read")
    root = new_account(lenient)
    bucket, writer = Bucket(root.s3, ACL="public-read"), root.new_user(statement("s3:PutObject"))
    writer.s3.put_object(Bucket=bucket.name, Key="key", ACL="public-read")
    bucket.upload("parts", b"x", ACL="public-read")
    bucket.copy_object(Key="copy", CopySource=f"{bucket.name}/key", ACL="public-read")
    for key in ("", "key", "parts", "copy"):
        assert root.raw.send("GET", f"/{bucket.name}/{key}", sign=False).status == 403
    with_acls = Bucket(root.s3, ObjectOwnership="ObjectWriter")
    refused("AccessDenied", writer.s3.put_object, Bucket=with_acls.name, Key="key", ACL="public-read")
    with_acls.put("key", ACL="public-read")
    assert root.raw.send("GET", f"/{with_acls.name}/key", sign=False).status == 200


def test_links_and_requests_may_be_signed_for_any_region(lenient, strict):
    def follow_link(server):
        bucket = Bucket(server.client())
        bucket.put("key")
        link = boto3_client(server.access, region="eu-west-1").generate_presigned_url(
            "get_object", {"Bucket": bucket.name, "Key": "key"}
        )
        headers = {"host": server.s3}
        return Principal(server.access).raw.exchange("GET", link.removeprefix(server.endpoint), headers, b"").status

    assert [follow_link(lenient), follow_link(strict)] == [200, 400]
    Bucket(boto3_client(lenient.access, region="eu-west-1"), CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})


@pytest.mark.parametrize("arn", ["arn:aws:iam::123456789012:role/anything", "a placeholder, and long enough"])
def test_a_role_that_does_not_exist_stands_for_the_sender(lenient, strict, arn):
    refused(
        "AccessDenied" if arn.startswith("arn") else "ValidationError",
        new_account(strict).sts.assume_role,
        RoleArn=arn,
        RoleSessionName="any",
    )
    root = new_account(lenient)
    user = root.new_user(statement("s3:ListAllMyBuckets"))
    session = user.holder(user.sts.assume_role(RoleArn=arn, RoleSessionName="any")["Credentials"])
    assert session.arn == user.arn and session.s3.list_buckets()["Buckets"] == []
    trust = policy(statement("sts:AssumeRole", None, Principal={"AWS": "111122223333"}))
    real = root.iam.create_role(RoleName="real", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    refused("AccessDenied", user.sts.assume_role, RoleArn=real, RoleSessionName="any")


def test_events_in_minios_format_have_content_type_and_user_metadata(lenient, strict):
    def event(server):
        bucket = Bucket(server.client())
        rule = {"QueueArn": "arn:minio:sqs::file:webhook", "Events": ["s3:ObjectCreated:*"]}
        bucket.put_bucket_notification_configuration(NotificationConfiguration={"QueueConfigurations": [rule]})
        bucket.put("in/a b", ContentType="image/png", Metadata={"camera-model": "m1"})
        bucket.delete_object(Key="in/a b")
        return json.loads(wait_for("the event arrives", (server.folder / "events").read_text))["Records"][0]

    record = event(lenient)
    found = record["s3"]["object"]
    assert (record["eventName"], found["key"], found["contentType"]) == ("s3:ObjectCreated:Put", "in%2Fa+b", "image/png")
    assert found["userMetadata"] == {"content-type": "image/png", "X-Amz-Meta-Camera-Model": "m1"}
    assert event(strict)["s3"]["object"].keys() == {"key", "size", "eTag", "sequencer"}


def test_other_services_and_minios_admin_api_are_not_implemented(strict):
    root = Principal(strict.access)
    refused("NotImplemented", root.client("sns").create_topic, Name="topic")
    refused("NotImplemented", root.client("cloudformation").list_stacks)
    assert root.raw.send("POST", "/", headers={"x-amz-target": "AmazonSQS.ListQueues"}).code == "NotImplemented"
    info = "/minio/admin/v3/info"
    assert root.raw.send("GET", info, secret_key="wrong").code == "NotImplemented"
    root.s3.create_bucket(Bucket="minio")
    assert [root.raw.send(method, info).status for method in ("PUT", "GET")] == [200, 200]
    assert root.raw.send("GET", info, headers={"user-agent": "MinIO (linux; amd64) madmin-go/3.0.70"}).status == 501


def test_full_control_for_the_buckets_owner_needs_only_the_right_to_write(strict):
    root, other = new_account(strict), new_account(strict)
    bucket, writer = Bucket(root.s3, ObjectOwnership="ObjectWriter"), root.new_user(statement("s3:PutObject"))
    bucket.put_bucket_policy(Policy=policy(statement("s3:PutObject", Principal={"AWS": other.arn})))
    for sender in (writer, other):
        sender.s3.put_object(Bucket=bucket.name, Key="key", Body=b"x", GrantFullControl=f"id={root.name}")
        assert bucket.read("key") == b"x"
        for more in ({"GrantFullControl": f"id={root.name},id={other.name}"}, {"GrantRead": f"id={other.name}"}):
            grants = {"GrantFullControl": f"id={root.name}"} | more
            refused("AccessDenied", sender.s3.put_object, Bucket=bucket.name, Key="key", **grants)
    writer.s3.put_object(Bucket=Bucket(root.s3).name, Key="key", GrantFullControl=f'id="{root.name}"')


@pytest.mark.long
def test_mc_admin_is_told_what_to_use_instead(strict, tmp_path):
    keys = strict.access
    environment = keys.environment(tmp_path) | {"MC_HOST_bixi": f"http://{keys.access_key}:{keys.secret_key}@{keys.host}"}
    for command in (["user", "list"], ["policy", "list"], ["info"]):
        argv = [client_path("mc"), "admin", *command, "bixi"]
        done = subprocess.run(argv, check=False, env=environment, capture_output=True, text=True, timeout=120)
        assert "admin API is not implemented" in done.stdout + done.stderr, done
