"""OpenTofu's AWS provider manages users, roles and policies (iam.tf), and buckets with all their settings (buckets.tf).

BIXI_TEST_TOFU names a conda environment with the packages opentofu and terraform-provider-aws; `make clients` makes one.
"""

import os
import pathlib
import shutil
import subprocess

import pytest

from harness import wait_for
from identities import Principal, serve
from remotes import REMOTE, Store, running_source

pytestmark = [pytest.mark.long, pytest.mark.skipif("BIXI_TEST_TOFU" not in os.environ, reason="BIXI_TEST_TOFU is not set")]


@pytest.fixture
def server(tmp_path):
    yield from serve(tmp_path, "", "--notify", f"all={tmp_path / 'events'}")


@pytest.fixture
def store(tmp_path):
    with running_source(tmp_path / "far") as far:
        yield Store(far.server.access, tmp_path, create={"ObjectLockEnabledForBucket": True})


@pytest.fixture
def tofu(server, tmp_path):
    """Runs a command that must succeed on the two files."""
    prefix = pathlib.Path(os.environ["BIXI_TEST_TOFU"])
    # The server is the proxy too, so that a request for any other host stays here.
    addresses = dict.fromkeys(("AWS_ENDPOINT_URL", "HTTP_PROXY", "HTTPS_PROXY"), server.endpoint)
    environment = server.access.environment(tmp_path / "home") | addresses

    def run(*argv):
        subprocess.run([prefix / "bin/tofu", *argv, "-no-color", "-input=false"], cwd=tmp_path, env=environment, check=True)

    for name in ("iam.tf", "buckets.tf"):
        shutil.copy(pathlib.Path(__file__).with_name(name), tmp_path)
    run("init", f"-plugin-dir={prefix / 'plugins'}")
    return run


def test_opentofu_creates_everything_finds_no_difference_changes_it_and_destroys_it(server, tofu, store, tmp_path):
    root, key = Principal(server.access), {"Bucket": "full", "Key": "reports/a.csv"}
    assert server.command("kms", "create", "payroll").returncode == 0
    assert server.command("remote", "add", REMOTE, store.url, *store.with_secret).returncode == 0
    tofu("apply", "-auto-approve")
    tofu("plan", "-detailed-exitcode")

    assert [user["UserName"] for user in root.iam.get_group(GroupName="staff")["Users"]] == ["ann"]
    root.s3.put_object(**key, Body=bytes(2000), Tagging="kind=draft")
    head, events = root.s3.head_object(**key), tmp_path / "events"
    assert head["VersionId"] != "null" and head["ObjectLockMode"] == "GOVERNANCE"
    assert head["SSEKMSKeyId"].endswith("payroll") and 'rule-id="cool"' in head["Expiration"]
    asked = {"origin": "https://app.example", "access-control-request-method": "PUT"}
    assert root.raw.send("OPTIONS", "/full/any", headers=asked, sign=False).status == 200
    wait_for("the event is delivered", lambda: events.exists() and "a.csv" in events.read_text())
    wait_for("the replica has arrived", lambda: store.sizes("reports/"))
    wait_for("the access log is written", lambda: root.s3.list_objects_v2(Bucket="logs", Prefix="full/")["KeyCount"])

    tofu("apply", "-auto-approve", "-var=days=2")
    assert {"Key": "days", "Value": "2"} in root.s3.get_bucket_tagging(Bucket="full")["TagSet"]
    assert root.s3.get_object_lock_configuration(Bucket="full")["ObjectLockConfiguration"]["Rule"]["DefaultRetention"]["Days"] == 2

    tofu("destroy", "-auto-approve")
    assert root.iam.list_users()["Users"] == root.s3.list_buckets()["Buckets"] == []
