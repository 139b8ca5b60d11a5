"""Policies, keys and sessions of the release of feature level 12, before and after `bixi cluster finalize`."""

import contextlib
import json

import pytest

import harness
from buckets import Bucket, refused
from identities import Principal, new_account, policy, statement
from tenants import Caller

pytestmark = pytest.mark.long


@contextlib.contextmanager
def running(server, program: str):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(harness, "program", lambda name="bixi": program)
        server.start()
        try:
            yield Principal(server.access)
        finally:
            server.kill()


def create(root, name: str):
    root.iam.create_user(UserName=name)
    return root.holder(root.iam.create_access_key(UserName=name)["AccessKey"])


def delete(root, user):
    root.iam.delete_access_key(UserName=user.name, AccessKeyId=user.access.access_key)
    root.iam.delete_user(UserName=user.name)


def create_again(root, user):
    delete(root, user)
    return create(root, user.name)


def test_stored_policies_keep_their_holders_and_bind_no_successor(tmp_path):
    server, released, present = harness.Server(tmp_path, dirs=1), harness.previous_program(harness.LEVEL_12), harness.program()
    with running(server, released) as root:
        bucket, ann, bob = Bucket(root.s3), create(root, "ann"), create(root, "bob")
        guarded = Bucket(root.s3)
        allow_bob = statement("s3:PutObject", Principal={"AWS": bob.arn})
        deny_ann = statement("s3:PutObject", effect="Deny", Principal={"AWS": ann.arn})
        guarded.put_bucket_policy(Policy=policy(allow_bob, deny_ann))
        delete(root, bob)
        never = statement("s3:*", effect="Deny", Principal="*", Condition={"StringEquals": {"aws:SourceVpc": "vpc-1"}})
        bucket.put_bucket_policy(Policy=policy(statement("s3:PutObject", Principal={"AWS": ann.arn}), never))
        trust = policy(statement("sts:AssumeRole", None, Principal={"AWS": ann.arn}))
        role = {"RoleArn": root.iam.create_role(RoleName="job", AssumeRolePolicyDocument=trust)["Role"]["Arn"]}
    with running(server, present) as root:
        server.command("cluster", "finalize", check=True)
        ann.s3.put_object(Bucket=bucket.name, Key="a")
        ann.sts.assume_role(**role, RoleSessionName="one")
        successor = create_again(root, ann)
        refused("AccessDenied", successor.s3.put_object, Bucket=bucket.name, Key="a")
        refused("AccessDenied", successor.sts.assume_role, **role, RoleSessionName="one")
        root.entitle(successor, statement("s3:*"))
        for user in (successor, create(root, "bob")):
            refused("AccessDenied", user.s3.put_object, Bucket=guarded.name, Key="a")


def test_before_finalize_the_last_release_reads_what_this_one_stores(tmp_path):
    server, released, present = harness.Server(tmp_path, dirs=1), harness.previous_program(harness.LEVEL_12), harness.program()
    with running(server, released) as root:
        bucket, ann = Bucket(root.s3), create(root, "ann")
    with running(server, present) as root:
        ann = create_again(root, ann)
        writes = statement("s3:PutObject", f"arn:aws:s3:::{bucket.name}/*", Principal={"AWS": ann.arn})
        bucket.put_bucket_policy(Policy=policy(writes))
        server.command("bucket", "delete", bucket.name, "--with-objects", "--yes", check=True)
        server.command("bucket", "restore", bucket.name, "--as", "renamed", check=True)
    with running(server, released):
        ann.s3.put_object(Bucket="renamed", Key="a")


def test_keys_sessions_and_volumes_of_the_last_release_hold_when_accounts_begin_to_own_volumes(tmp_path):
    server, released, present = harness.Server(tmp_path, dirs=1), harness.previous_program(harness.LEVEL_12), harness.program()
    with running(server, released) as root:
        anna, user = Caller(server, new_account(server)), root.new_user(statement("s3:*"), statement("bixi:ConnectDirect"))
        session = user.holder(user.sts.get_session_token()["Credentials"])
        server.command("volume", "create", "old", "--size", "1M", check=True)
        server.command("bucket", "create", "files", "--kind", "tree", check=True)
        anna.principal.s3.create_bucket(Bucket="flat")
        server.command("quota", "set", "--account", anna.name, "--bytes", "2M", check=True)
    with running(server, present) as root:
        host = Caller(server, user)
        assert "finalize" in anna.refused(4, "volume", "create", "db", "--size", "1M")
        assert host.send("POST /v1/volumes/door", {"host": "host"}).status == 409
        server.command("cluster", "finalize", check=True)
        anna.bixi("volume", "create", "db", "--size", "2M")
        refused("QuotaExceeded", anna.principal.s3.put_object, Bucket="flat", Key="a", Body=b"a")
        assert host.send("POST /v1/trees/credentials", {"host": "host"}).status == 200

        def is_resealed() -> bool:
            tasks = json.loads(server.command("task", "list", "--output", "json").stdout)["tasks"]
            return any(task["name"] == "secret-resealing" and task["steps"] > 3 and "nothing" in task["state"] for task in tasks)

        harness.wait_for("secrets are sealed anew", is_resealed, pause=0.5)
    with running(server, present) as root:
        for holder in (root, anna.principal, user, session):
            holder.s3.list_buckets()
        assert Caller(server, root).volumes() == [f"{anna.name}/db", "old"] and anna.volumes() == ["db"]
