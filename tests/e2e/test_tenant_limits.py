"""What the operator decides for an account, and what the account cannot undo or learn."""

import datetime
import json

import pytest

from buckets import refused
from harness import wait_for
from identities import new_account, policy, statement, unique
from loads import PROTOCOLS, Gateway, Tenant
from machines import DRY_RUN, FAILED, MIB, NOT_FOUND, NOT_PERMITTED, get, joined
from sites import two_sites
from tenants import Caller

pytestmark = pytest.mark.long
TOKEN = "token-of-the-scraper"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder = tmp_path_factory.mktemp("server")
    (folder / "bixi.toml").write_text("[s3]\ntenant_compliance_max_days = 30\n")
    with Gateway(folder, "a", "--admin-private", "--config", str(folder / "bixi.toml"), dirs=3) as server:
        server.environment["BIXI_METRICS_TOKEN"] = TOKEN
        server.start()
        yield server


def test_a_suspension_stops_keys_users_sessions_and_exports_on_every_node(tmp_path):
    with joined([Gateway(tmp_path, name) for name in "abc"]) as nodes:
        anna, bob = Tenant(nodes[0]), Tenant(nodes[0])
        user = anna.principal.new_user(statement("*"))
        holders = [anna.principal, user, user.holder(user.sts.get_session_token()["Credentials"])]
        public = statement("s3:GetObject", f"arn:aws:s3:::{anna.bucket}/*", Principal="*")
        anna.principal.s3.put_bucket_policy(Bucket=anna.bucket, Policy=policy(public))
        lines = [anna.line(protocol) for protocol in PROTOCOLS] + [anna.line(one, at=nodes[1]) for one in ("s3", "nbd", "nfs")]
        nodes[2].run("account", "suspend", anna.name, "--dry-run", code=DRY_RUN)
        assert all(line.works() for line in lines)

        nodes[2].run("account", "suspend", anna.name)
        assert not any(line.works() for line in lines)
        nodes[1].restart()
        for node in nodes:
            assert get(node.s3, f"/{anna.bucket}/data")[0] == 403
            for holder in (holder.at(node) for holder in holders):
                refused("AccessDenied", holder.s3.list_buckets)
                refused("AccessDenied", holder.sts.get_caller_identity)
                assert "suspended" in Caller(node, holder).refused(NOT_PERMITTED, "volume", "list")
        assert anna.lines("nbd", 1) == anna.lines("nvme", 1) == [] and all(bob.line(one).works() for one in PROTOCOLS)
        nodes[0].run("quota", "set", "--account", anna.name, "--bytes", "1G")
        assert [row["account"] for row in nodes[0].ask("usage")["accounts"] if row.get("suspended")] == [anna.name]

        nodes[2].run("account", "resume", anna.name)
        assert all(anna.line(one).works() for one in PROTOCOLS) and lines[-4].works()
        assert all(holder.at(node).s3.list_buckets()["Buckets"] for holder in holders for node in nodes)


def test_only_the_operator_suspends_and_only_a_tenant(server):
    anna = Caller(server, new_account(server))
    anna.refused(NOT_PERMITTED, "account", "suspend", anna.name)
    anna.refused(NOT_PERMITTED, "quota", "set", "--account", anna.name, "--requests", 0)
    server.run("account", "suspend", "root", code=FAILED)
    for name in ("nobody", "*"):
        server.run("account", "suspend", name, code=NOT_FOUND)


def test_limits_and_a_suspension_hold_after_a_failover(tmp_path):
    with two_sites(tmp_path) as (east, west):
        anna = new_account(east.server)
        west.follow(east)
        west.catch_up("accounts")
        east.bixi("quota", "set", "--account", anna.name, "--requests", 77)
        east.bixi("account", "suspend", anna.name)
        west.catch_up("accounts")
        east.server.kill()
        west.bixi("site", "failover", "--yes")
        refused("AccessDenied", anna.at(west.server).s3.list_buckets)
        west.bixi("account", "resume", anna.name)
        assert Caller(west.server, anna.at(west.server)).usage()["quota_requests"] == 77


def test_only_new_accounts_get_the_default_quota(server):
    old = Caller(server, new_account(server))
    server.run("quota", "set", "--default", "--bytes", "2M", "--requests", 500)
    new = Caller(server, new_account(server))
    server.run("key", "create", "--user", old.name)
    server.run("quota", "set", "--default", "--bytes", 0, "--requests", 0)
    assert (new.usage()["quota_bytes"], new.usage()["quota_requests"]) == (2 * MIB, 500)
    assert "quota" in new.command("volume", "create", "large", "--size", "3M").stderr
    for unlimited in (old, Caller(server, new_account(server))):
        unlimited.bixi("volume", "create", "large", "--size", "3M")


def test_a_tenant_cannot_lift_the_operators_limit_of_a_volume(server):
    anna = Caller(server, new_account(server))
    anna.bixi("volume", "create", "disk", "--size", "1M")
    server.run("volume", "qos", f"{anna.name}/disk", "--iops", 100, "--bandwidth", "1M")
    anna.bixi("volume", "snapshot", "disk@one")
    anna.bixi("volume", "clone", "disk@one", "clone")
    wait_for("it is renamed", lambda: anna.command("volume", "rename", "disk", "renamed").returncode == 0, pause=0.3)
    for name in ("renamed", "clone"):
        for looser in (("--iops", 0), ("--iops", 101), ("--bandwidth", 0), ("--bandwidth", "2M"), ("--burst", 60)):
            assert "operator" in anna.refused(NOT_PERMITTED, "volume", "qos", name, *looser)
        for iops in (50, 100):
            anna.bixi("volume", "qos", name, "--iops", iops)
    server.run("volume", "qos", f"{anna.name}/clone", "--iops", 0, "--bandwidth", 0)
    anna.bixi("volume", "qos", "clone", "--iops", 5000)


def test_a_tenant_binds_the_operator_by_no_redundancy_and_no_long_lock(server):
    anna, bucket = Caller(server, new_account(server)), unique("locked")
    for redundancy in ("copies:1", "copies:5"):
        assert "not offered" in anna.refused(FAILED, "volume", "create", "disk", "--size", "1M", "--redundancy", redundancy)
    s3 = anna.principal.s3
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    soon, late = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days) for days in (29, 31))
    named = {"Bucket": bucket, "Key": "key"}
    s3.put_object(**named, ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=late)
    s3.put_object(**named, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=soon)
    for call in (s3.put_object, s3.create_multipart_upload):
        refused("InvalidRetentionPeriod", call, **named, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=late)
    refused("InvalidRetentionPeriod", s3.put_object_retention, **named, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": late})
    default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 1}}}
    refused("InvalidRetentionPeriod", s3.put_object_lock_configuration, Bucket=bucket, ObjectLockConfiguration=default)


def test_a_private_admin_port_names_no_tenant_and_no_path(server):
    anna = Tenant(server)
    lines = [anna.line(protocol) for protocol in PROTOCOLS]
    assert all(line.works() for line in lines)
    status, page = get(server.admin, "/metrics")
    assert status == 200 and "bixi_s3_requests_total" in page
    assert [name for name in (anna.name, anna.bucket, anna.tree, str(server.folder)) if name in page] == []
    right, wrong = (anna.raw.send("GET", "/metrics", headers={"authorization": f"Bearer {one}"}, sign=False) for one in (TOKEN, "x"))
    assert anna.bucket in right.body.decode() and wrong.status == 403
    assert str(server.folder) not in json.dumps(anna.bixi("status")) and str(server.folder) in json.dumps(server.status())
