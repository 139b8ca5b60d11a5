"""Accounts, IAM users and sessions of a running server, with their clients."""

import functools
import json
import uuid

import boto3
import botocore.config

from harness import REGION, Access, Server, boto3_client
from raw import Raw


def unique(prefix: str) -> str:
    return f"{prefix}-{uuid.uuid4().hex[:10]}"


def statement(action, resource="*", effect="Allow", **more) -> dict:
    return {"Effect": effect, "Action": action, **({"Resource": resource} if resource else {}), **more}


def policy(*statements: dict) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def serve(folder, settings: str = "", *flags: str):
    """The body of a fixture: a server with these lines in the [s3] section of its configuration."""
    (folder / "bixi.toml").write_text(f"[s3]\n{settings}\n")
    server = Server(folder, dirs=1, extra=("--config", str(folder / "bixi.toml"), *flags))
    server.start()
    yield server
    assert server.stop() == 0, server.log_tail()


class Principal:
    """The holder of a key."""

    def __init__(self, access: Access, name: str = "", token: str | None = None):
        self.access, self.name, self.token, self.raw = access, name, token, Raw(access)

    def client(self, service: str, **config):
        """With boto3's default signatures."""
        return boto3.client(
            service,
            endpoint_url=self.access.endpoint,
            aws_access_key_id=self.access.access_key,
            aws_secret_access_key=self.access.secret_key,
            aws_session_token=self.token,
            region_name=REGION,
            config=botocore.config.Config(retries={"total_max_attempts": 1}, proxies={}, **config),
        )

    s3 = functools.cached_property(lambda self: self.client("s3") if self.token else boto3_client(self.access))
    iam = functools.cached_property(lambda self: self.client("iam"))
    sts = functools.cached_property(lambda self: self.client("sts"))
    arn = functools.cached_property(lambda self: self.sts.get_caller_identity()["Arn"])

    def holder(self, key: dict) -> "Principal":
        """The holder of a key or of credentials that IAM or STS returned."""
        access = Access(self.access.endpoint, key["AccessKeyId"], key["SecretAccessKey"])
        return Principal(access, key.get("UserName", ""), key.get("SessionToken"))

    def at(self, server: Server) -> "Principal":
        return Principal(Access(server.endpoint, self.access.access_key, self.access.secret_key), self.name, self.token)

    def new_user(self, *statements: dict) -> "Principal":
        name = self.iam.create_user(UserName=unique("user"))["User"]["UserName"]
        user = self.holder(self.iam.create_access_key(UserName=name)["AccessKey"])
        if statements:
            self.entitle(user, *statements)
        return user

    def entitle(self, user: "Principal", *statements: dict) -> None:
        self.iam.put_user_policy(UserName=user.name, PolicyName="own", PolicyDocument=policy(*statements))


def new_account(server: Server) -> Principal:
    key = json.loads(server.command("key", "create", "--user", unique("account"), "-o", "json").stdout)
    return Principal(Access(server.endpoint, key["access_key"], key["secret_key"]), key["user"])
