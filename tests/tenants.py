"""The admin API and the `bixi` command as an account, an IAM user or a session sees them."""

import json
import subprocess

import harness
from identities import Principal, unique
from raw import Answer, Raw


class Caller:
    """The holder of a key, at the admin port of a server."""

    def __init__(self, server: harness.Server, principal: Principal):
        self.server, self.principal, self.name = server, principal, principal.name
        access = principal.access
        self.raw = Raw(harness.Access(server.admin, access.access_key, access.secret_key))
        self.credentials_path = server.folder / unique("credentials")
        token = f"session_token={principal.token}\n" if principal.token else ""
        self.credentials_path.write_text(f"access_key={access.access_key}\nsecret_key={access.secret_key}\n{token}")

    def send(self, route: str, body=b"", sign: bool = True) -> Answer:
        headers = {"x-amz-security-token": self.principal.token} if self.principal.token else {}
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        return self.raw.send(*route.split(), headers=headers, body=body, sign=sign)

    def command(self, *argv) -> subprocess.CompletedProcess:
        return harness.command(argv, self.server.admin, self.credentials_path, text=True)

    def bixi(self, *argv):
        """A command that must succeed; returns its JSON."""
        done = self.command(*argv, "--output", "json")
        assert done.returncode == 0, (argv, done.stderr)
        return json.loads(done.stdout or "null")

    def refused(self, exit_code: int, *argv) -> str:
        """A command that must fail so; returns its message."""
        done = self.command(*argv)
        assert done.returncode == exit_code, (argv, done.stdout, done.stderr)
        return done.stderr

    def volumes(self) -> list:
        return sorted(row["name"] for row in self.bixi("volume", "list")["volumes"])

    def usage(self) -> dict:
        """Of its account."""
        return next(row for row in self.bixi("usage")["accounts"] if row["account"] == self.name)

    def write(self, volume: str, data: bytes, start: int = 0) -> None:
        answer = self.send(f"PUT /v1/volumes/data/{volume}/{start}", data)
        assert answer.status == 200, answer

    def read(self, volume: str, length: int) -> bytes:
        answer = self.send("POST /v1/volumes/read", {"name": volume, "start": 0, "len": length})
        assert answer.status == 200, answer
        return answer.body

    def new_user(self, *statements: dict) -> "Caller":
        return Caller(self.server, self.principal.new_user(*statements))

    def new_tree(self) -> str:
        self.bixi("bucket", "create", name := unique("tree"), "--kind", "tree")
        return name
