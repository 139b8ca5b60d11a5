"""One account fills the metadata's disk with rows that no quota counts, while another works."""

import itertools
import os
import shutil
import subprocess
import time

import botocore.exceptions
import pytest

from buckets import Bucket
from harness import noise, wait_for
from identities import new_account, unique
from machines import MIB
from nfs import NfsError, NfsServer
from nfs4 import Session
from tenants import Caller

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a file system of its own")]

ROOM = 250 * MIB
numbers = itertools.count()


def text(length: int) -> str:
    """It is new at each call, and compresses badly."""
    return noise(str(next(numbers)), length // 2).hex()


@pytest.fixture
def server(tmp_path):
    (disk := tmp_path / "disk").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=600m", "metadata", disk], check=True)
    try:
        with NfsServer(tmp_path / "server", dirs=[disk / "data"]) as server:
            Bucket(server.client()).put("key", bytes(MIB))
            (disk / "neighbour").write_bytes(bytes(shutil.disk_usage(disk).free - ROOM))
            yield server
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


def delete_markers(caller: Caller):
    bucket = Bucket(caller.principal.s3, "Enabled")

    def add() -> None:
        answer = bucket.delete_objects(Delete={"Objects": [{"Key": text(1000)} for _ in range(300)], "Quiet": True})
        for error in answer.get("Errors", []):
            raise botocore.exceptions.ClientError({"Error": error}, "DeleteObjects")

    return add


def open_uploads(caller: Caller):
    bucket = Bucket(caller.principal.s3)
    return lambda: bucket.create_multipart_upload(Key=text(1000), Metadata={"note": text(2000)}, CacheControl=text(4000))


def attributes_of_empty_files(caller: Caller):
    export = caller.bixi("export", "create", "--tree", caller.new_tree(), "--from", "127.0.0.1", "--any-port", "--squash", "none")
    session = Session(caller.server)
    root = session.mount(export["name"])
    return lambda: session.open(root, unique("file"))("SETXATTR", 0, "note", text(60_000))


def settings(caller: Caller):
    rules = lambda: [{"Status": "Enabled", "Filter": {"Prefix": text(1000)}, "Expiration": {"Days": 1}} for _ in range(200)]
    return lambda: Bucket(caller.principal.s3).set_rules(*rules())


def add_padded_policy(iam, user: str) -> None:
    statement = '{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}'
    padding = "".join(" \t\n\r"[byte % 4] for byte in noise(str(next(numbers)), 60_000))
    iam.put_user_policy(UserName=user, PolicyName=unique("policy"), PolicyDocument=f'{{"Statement": [{statement}]{padding}}}')


def failure_of(call) -> str | None:
    try:
        call()
    except botocore.exceptions.ClientError as error:
        return error.response["Error"]["Code"]
    except NfsError as error:
        return error.args[0]
    return None


@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", [delete_markers, open_uploads, attributes_of_empty_files, settings])
def test_the_metadatas_disk(server, kind):
    greedy, modest = (Caller(server, new_account(server)) for _ in range(2))
    server.command("quota", "set", "--account", greedy.name, "--bytes", "1M", "--objects", "1", check=True)
    (spare := Bucket(greedy.principal.s3)).put("old")
    add, last_success = kind(greedy), time.monotonic()
    # The log gives space back now and then, which the account takes too.
    while time.monotonic() < last_success + 3:
        code = failure_of(add)
        assert code in (None, "QuotaExceeded", "DQUOT")
        last_success = last_success if code else time.monotonic()

    own = Bucket(modest.principal.s3, "Enabled")
    own.put("key", b"text")
    assert own.read("key") == b"text"
    own.delete_object(Key="key")
    modest.principal.iam.create_user(UserName="user")
    Bucket(server.client()).put("key")
    assert server.status()["ready"]

    # With less room it is beyond its share whatever the log does.
    (neighbour := server.dirs[0].parent / "other").write_bytes(bytes(max(0, shutil.disk_usage(server.dirs[0]).free - 70 * MIB)))
    wait_for("it is named", lambda: greedy.name in server.command("task", "list", check=True, text=True).stdout)
    with pytest.raises(botocore.exceptions.ClientError, match="QuotaExceeded.*metadata's disk"):
        spare.put("old")
    spare.set_rules({"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}})
    spare.delete_object(Key="old")
    neighbour.unlink()
    (server.dirs[0].parent / "neighbour").unlink()
    wait_for("more space ends the trouble", lambda: failure_of(lambda: spare.put("new")) is None)


def test_an_account_beyond_its_share_adds_no_iam_document_and_can_still_revoke(server):
    greedy, modest = (new_account(server) for _ in range(2))
    (bucket := Bucket(greedy.s3, "Suspended")).put("key", Tagging="a=1&b=2")
    Caller(server, greedy).bixi("volume", "create", "disk", "--size", "1m")
    for user in map(str, range(20)):
        greedy.iam.create_user(UserName=user)
        add_padded_policy(greedy.iam, user)
    key = greedy.iam.create_access_key(UserName="0")["AccessKey"]["AccessKeyId"]
    (server.dirs[0].parent / "other").write_bytes(bytes(shutil.disk_usage(server.dirs[0]).free - 60 * MIB))
    wait_for("it is refused", lambda: failure_of(lambda: greedy.iam.create_user(UserName=unique("user"))) == "QuotaExceeded")
    assert "metadata's disk" in Caller(server, greedy).command("volume", "snapshot", "disk@new").stderr
    modest.iam.create_user(UserName="user")
    bucket.put_object_tagging(Key="key", Tagging={"TagSet": [{"Key": "a", "Value": "1"}]})
    bucket.put_public_access_block(PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
    assert [failure_of(lambda key=key: bucket.delete_object(Key=key)) for key in ("key", "other")] == [None, "QuotaExceeded"]
    greedy.iam.update_access_key(UserName="0", AccessKeyId=key, Status="Inactive")
    for user in map(str, range(20)):
        (name,) = greedy.iam.list_user_policies(UserName=user)["PolicyNames"]
        greedy.iam.delete_user_policy(UserName=user, PolicyName=name)
    wait_for("removing has ended the trouble", lambda: failure_of(lambda: greedy.iam.create_user(UserName="next")) is None)


@pytest.mark.timeout(600)
def test_the_memory_of_an_accounts_entities(tmp_path):
    def add() -> None:
        iam.create_user(UserName=(user := unique("user")))
        users.append(user)
        for _ in range(2):
            add_padded_policy(iam, user)

    with NfsServer(tmp_path, dirs=1) as server:
        greedy, modest = (new_account(server) for _ in range(2))
        iam, users = greedy.iam, []
        iam.create_user(UserName="first")
        key = iam.create_access_key(UserName="first")["AccessKey"]["AccessKeyId"]
        assert next(code for code in iter(lambda: failure_of(add), "") if code) == "LimitExceeded"
        # Three quarters of the padding take two bytes in JSON.
        assert 60 * MIB < len(users) * 2 * 60_000 * 1.75 < 68 * MIB
        modest.iam.create_user(UserName="user")
        iam.update_access_key(UserName="first", AccessKeyId=key, Status="Inactive")
        for name in iam.list_user_policies(UserName=users[0])["PolicyNames"]:
            iam.delete_user_policy(UserName=users[0], PolicyName=name)
        add_padded_policy(iam, users[0])


def test_writes_go_on_after_a_full_disk_has_refused_thousands(server):
    bucket, neighbour = Bucket(server.client()), server.dirs[0].parent / "other"
    neighbour.write_bytes(bytes(shutil.disk_usage(server.dirs[0]).free - 10 * MIB))
    wait_for("writes are refused", lambda: failure_of(lambda: bucket.put("key", b"")))
    assert {failure_of(lambda: bucket.put("key", b"")) for _ in range(1100)} == {"ServiceUnavailable"}
    neighbour.unlink()
    wait_for("there is room", lambda: failure_of(lambda: bucket.put("key")) != "ServiceUnavailable")
    bucket.put("key")
