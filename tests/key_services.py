"""What wraps a root key in tests: a real Vault, a mock for what Vault never does, and nodes that use them.

    with Vault(folder) as vault, Wrapping(folder, vault.new_key().flags) as node:
        node.start()
        assert_nowhere(node.exported(), node.folder)

Promise: every server listens on the loopback, and every client is given its address.
"""

import base64
import contextlib
import http.client
import http.server
import json
import pathlib
import subprocess
import threading

import botocore.exceptions
import pytest

from daemons import Certificate, Daemon, InThread
from harness import PATIENCE, free_port, noise, program, wait_for
from identities import unique
from machines import Machine, Objects
from nbd import NbdError

UNAVAILABLE_KEY, CHECK_FAILING, EXPOSED = "root_key_unavailable", "root_key_check_failing", "root_key_exposed"
OFTEN = ("--key-check-seconds", "1")
VOLUME_LEN = 200_000
ZEROS = bytes(1 << 16)


class Vault(Daemon):
    """A server with its storage in files, unsealed, with the transit engine. It listens with and without TLS."""

    def __init__(self, folder: pathlib.Path):
        (folder := folder / "vault").mkdir()
        self.port, self.tls_port, self.certificate = free_port(), free_port(), Certificate(folder / "vault")
        tls = {"tls_cert_file": str(self.certificate.pem), "tls_key_file": str(self.certificate.key)}
        listeners = [{"address": f"127.0.0.1:{self.port}", "tls_disable": True}, {"address": f"127.0.0.1:{self.tls_port}", **tls}]
        settings = {
            "storage": {"file": {"path": str(folder / "storage")}},
            "listener": [{"tcp": listener} for listener in listeners],
            "api_addr": f"http://127.0.0.1:{self.port}",
            "disable_mlock": True,
        }
        (folder / "vault.json").write_text(json.dumps(settings))
        super().__init__(folder, ["vault", "server", "-config", folder / "vault.json"], [self.port, self.tls_port])
        self.root_token = ""

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            self.start()
            stack.callback(self.kill)
            made = self.call("PUT", "sys/init", secret_shares=1, secret_threshold=1)
            self.root_token, self.unseal_key = made["root_token"], made["keys"][0]
            self.unseal()
            self.call("POST", "sys/mounts/transit", type="transit")
            stack.pop_all()
        return self

    def call(self, method: str, path: str, **body) -> dict:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)) as connection:
            connection.request(method, f"/v1/{path}", json.dumps(body) if body else None, {"X-Vault-Token": self.root_token})
            answer = connection.getresponse()
            content = answer.read()
        assert answer.status < 300, (path, answer.status, content)
        return json.loads(content or "{}")

    def seal(self) -> None:
        self.call("PUT", "sys/seal")

    def unseal(self) -> None:
        assert not self.call("PUT", "sys/unseal", key=self.unseal_key)["sealed"]

    @contextlib.contextmanager
    def sealed(self):
        self.seal()
        try:
            yield
        finally:
            self.unseal()

    def new_key(self, mount: str = "transit") -> "TransitKey":
        key = TransitKey(self, mount)
        key.create()
        return key


class TransitKey:
    """The name of a key, and a token that has nothing but the policy which Bixi prints for it."""

    def __init__(self, vault: Vault, mount: str = "transit"):
        self.vault, self.mount, self.name = vault, mount, unique("bixi")
        self.path, self.token_file = f"{mount}/keys/{self.name}", vault.folder / f"{self.name}.token"
        self.url = f"http://127.0.0.1:{vault.port}/v1/{self.path}"
        self.tls_url = f"https://127.0.0.1:{vault.tls_port}/v1/{self.path}"
        self.flags = self.flags_at(self.url)
        self.tls_flags = (*self.flags_at(self.tls_url), "--key-service-ca", str(vault.certificate.pem))
        self.policy = subprocess.check_output([program(), "kms", "key-service-policy", self.url], text=True)
        vault.call("PUT", f"sys/policies/acl/{self.name}", policy=self.policy)
        self.give_token(self.new_token())

    def flags_at(self, url: str) -> tuple:
        return ("--key-service", url, "--key-token-file", str(self.token_file))

    def new_token(self) -> str:
        return self.vault.call("POST", "auth/token/create", policies=[self.name], no_default_policy=True)["auth"]["client_token"]

    def give_token(self, token: str) -> None:
        """As Vault's agent does: by renaming a file."""
        (new := self.token_file.with_suffix(".new")).write_text(f"{token}\n")
        new.replace(self.token_file)
        self.token = token

    def create(self) -> None:
        self.vault.call("POST", self.path, type="aes256-gcm96")

    def configure(self, **settings) -> None:
        self.vault.call("POST", f"{self.path}/config", **settings)

    def rotate(self) -> None:
        self.vault.call("POST", f"{self.path}/rotate")

    def delete(self) -> None:
        self.configure(deletion_allowed=True)
        self.vault.call("DELETE", self.path)

    def exists(self) -> bool:
        """Another key is made first, because Vault answers an empty list with an error."""
        self.vault.call("POST", f"{self.mount}/keys/another", type="aes256-gcm96")
        return self.name in self.vault.call("LIST", f"{self.mount}/keys")["data"]["keys"]


class MockRequest(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.close_connection = True
        with contextlib.suppress(ConnectionError):
            self.server.answer(self)

    do_PUT = do_POST

    def reply(self, status: int, body: bytes | dict = b"", **headers) -> None:
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Length": len(body), "Connection": "close", **headers}.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class MockTransit(InThread, http.server.ThreadingHTTPServer):
    """Answers like the transit engine, until a test sets `answer` to a function of the request."""

    def __init__(self, folder: pathlib.Path):
        super().__init__(("127.0.0.1", free_port()), MockRequest)
        self.origin, self.token = f"http://127.0.0.1:{self.server_port}", unique("hvs.token")
        (token_file := folder / unique("token")).write_text(self.token)
        self.flags = ("--key-service", f"{self.origin}/v1/transit/keys/bixi", "--key-token-file", str(token_file))
        self.answer, self.plaintexts, self.connections, self.is_over = self.work, {}, 0, threading.Event()

    def __exit__(self, *more):
        self.is_over.set()
        super().__exit__(*more)

    def verify_request(self, *_) -> bool:
        self.connections += 1
        return True

    def work(self, request: MockRequest) -> None:
        if "plaintext" in request.body:
            self.plaintexts[ciphertext := f"vault:v1:{unique('wrapped')}"] = request.body["plaintext"]
            request.reply(200, {"data": {"ciphertext": ciphertext, "key_version": 1}})
        else:
            request.reply(200, {"data": {"plaintext": self.plaintexts[request.body["ciphertext"]]}})


class Wrapping(Machine):
    """A machine whose commands all get `key_flags`."""

    def __init__(self, folder: pathlib.Path, key_flags: tuple, name: str = "a", dirs=1, extra: tuple = ()):
        super().__init__(folder, name, dirs, extra)
        self.key_flags = key_flags

    def argv(self) -> list:
        return [*super().argv(), *self.key_flags]

    def init(self, *flags) -> None:
        super().init(*self.key_flags, *flags)

    def join(self, by: Machine, *flags) -> None:
        super().join(by, *self.key_flags, *flags)

    def refused_join(self, by: Machine) -> str:
        place = ("--internal-addr", self.internal, "--name", self.name)
        done = self.local("cluster", "join", by.run("cluster", "token").strip(), *self.dirs, *place, *self.key_flags)
        assert done.returncode != 0, done
        return done.stderr

    def export(self) -> subprocess.CompletedProcess:
        return self.local("kms", "export-root-key", *self.dirs, *self.key_flags)

    def exported(self) -> list:
        """The plain keys in hex, the one in use first."""
        done = self.export()
        assert done.returncode == 0, done.stderr
        return done.stdout.split()

    def key_files(self) -> dict:
        """With the second copies, and without those that are just being written."""
        found = {}
        for file in (file for directory in self.dirs for file in directory.glob("*root-key*")):
            if not file.suffix.strip(".0123456789abcdef"):
                found[file] = file.read_text(errors="replace")
        return found

    def is_wrapped(self) -> bool:
        return {text.split()[0] for text in self.key_files().values()} == {"bixi-wrapped-key-1"}

    def key_state(self) -> dict:
        """Empty until its heartbeat has arrived."""
        return next((node["root_key"] or {} for node in self.api("encryption")["nodes"] if node["name"] == self.known_as()), {})

    def known_as(self) -> str:
        names = list(self.machines())
        return names[0] if len(names) == 1 else self.name

    def wait_key(self) -> str:
        """Until it has its key and no problem. Returns the key's name."""
        return wait_for(
            f"{self.name} has its key", lambda: not (state := self.key_state()).get("problem") and state.get("name"), pause=0.2
        )

    def key_findings(self) -> set:
        return {code for code, _ in self.findings() if code.startswith("root_key")}

    def wait_findings(self, *codes: str) -> None:
        try:
            wait_for(f"the findings about the root key are {codes}", lambda: self.key_findings() == set(codes), 60, pause=0.2)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.api('encryption')['findings']}") from None

    def wait_cause(self, code: str, *words: str) -> str:
        """Until that finding has these words in its cause, which is returned."""

        def causes() -> list:
            return [one["cause"]["text"] for one in self.api("overview")["findings"] if one["code"] == code]

        def matching() -> str | None:
            return next((cause for cause in causes() if all(word in cause for word in words)), None)

        try:
            return wait_for(f"{code} names {words}", matching, patience=60, pause=0.2)
        except AssertionError as error:
            raise AssertionError(f"{error}: {causes()}, {self.findings()}") from None


class Stored:
    """Objects and volumes, with and without encryption."""

    def __init__(self, machine: Machine):
        machine.run("kms", "create", "payroll")
        self.plain, self.encrypted = Objects(machine, "plain").put("first"), Objects(machine, "encrypted")
        self.encrypted.put("s3", ServerSideEncryption="AES256").put("kms", ServerSideEncryption="aws:kms", SSEKMSKeyId="payroll")
        for name, flags in {"plain-disk": (), "encrypted-disk": ("--encrypt",)}.items():
            machine.run("volume", "create", name, "--size", "4M", *flags)
            machine.write_volume(name, noise(name, VOLUME_LEN))
        machine.wait_detached()

    def check_volume(self, machine: Machine, name: str) -> None:
        assert machine.read_volume(name, VOLUME_LEN) == noise(name, VOLUME_LEN), name
        machine.wait_detached()

    def check_plain(self, machine: Machine) -> None:
        self.plain.check(machine)
        self.check_volume(machine, "plain-disk")

    def check(self, machine: Machine) -> None:
        self.check_plain(machine)
        self.encrypted.check(machine)
        self.check_volume(machine, "encrypted-disk")

    def check_locked(self, machine: Machine) -> None:
        """What is plain is served. The rest is refused so that clients try again, and nothing is stored plain in its place."""
        self.plain.server = machine
        self.plain.put(unique("meanwhile"))
        self.check_plain(machine)
        s3 = machine.client()
        requests = [(s3.get_object, {"Key": key}) for key in ("s3/100", "kms/300000")]
        requests += [(s3.put_object, {"Key": "refused", "Body": b"secret", "ServerSideEncryption": "AES256"})]
        for request, parameters in requests:
            with pytest.raises(botocore.exceptions.ClientError) as refused:
                request(Bucket="encrypted", **parameters)
            assert refused.value.response["ResponseMetadata"]["HTTPStatusCode"] == 503, refused.value
        with pytest.raises(NbdError, match="root.*key"):
            machine.read_volume("encrypted-disk", VOLUME_LEN)
        done = machine.command("volume", "create", "refused", "--size", "4M", "--encrypt", "--timeout", "3", text=True)
        assert done.returncode != 0 and "key" in done.stderr, done


def encodings(key: str) -> set:
    """Half of a key as bytes and in hex, and each of these in hex and in base64, wherever the groups of three begin."""
    found = set()
    for form in (bytes.fromhex(key)[:16], key[:32].encode(), key[:32].upper().encode()):
        found |= {form, form.hex().encode()}
        for encode in (base64.b64encode, base64.urlsafe_b64encode):
            found |= {encode(form[skipped:][: (len(form) - skipped) // 3 * 3]) for skipped in range(3)}
    return found | {str(list(bytes.fromhex(key)[:16]))[1:-1].encode()}


def holds_key(content, keys: list) -> bool:
    content = content.encode() if isinstance(content, str) else content
    return any(content.find(needle) >= 0 for key in keys for needle in encodings(key))


def files_with(keys: list, *folders: pathlib.Path) -> list:
    """A running server may remove a file meanwhile."""
    found = []
    for path in (path for folder in folders for path in folder.rglob("*") if path.is_file()):
        with contextlib.suppress(FileNotFoundError):
            if holds_key(written_bytes(path), keys):
                found.append(path)
    return found


def written_bytes(path: pathlib.Path) -> bytes:
    """Without the long runs of zeros, which are most of a data file."""
    with path.open("rb") as file:
        return b"".join(block for block in iter(lambda: file.read(len(ZEROS)), b"") if block != ZEROS)


def assert_nowhere(keys: list, *folders: pathlib.Path) -> None:
    assert keys and all(len(bytes.fromhex(key)) == 32 for key in keys), keys
    assert files_with(keys, *folders) == []
