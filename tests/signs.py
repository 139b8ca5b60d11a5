"""Provokes findings on real processes, and reads them back from every place that shows them.

    with Nodes(folder) as nodes, nodes.drifting_clock() as finding:
        assert_same_words(nodes.alder, finding)
"""

import contextlib
import json
import pathlib
import re
import signal
import subprocess

import pytest

from harness import Access, Cluster, Server, free_port, wait_for
from raw import Raw

FAKETIME = sorted(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))


class Admin:
    """The admin API of a `Server` or `Cluster`, called as root or with the keys of `access`."""

    def __init__(self, server, access: Access | None = None):
        access = access or server.access
        address = server.description["admin"] if isinstance(server, Cluster) else server.admin
        self.raw = Raw(Access(address, access.access_key, access.secret_key))

    def __call__(self, path: str, body: dict | None = None, status: int = 200, **signing) -> dict:
        method, content = ("GET", b"") if body is None else ("POST", json.dumps(body).encode())
        answer = self.raw.send(method, f"/v1/{path}", body=content, **signing)
        assert answer.status == status, answer.body
        return json.loads(answer.body)

    def until(self, path: str, is_so, body: dict | None = None) -> dict:
        """The first response for which `is_so` holds."""
        return wait_for(f"{path} is as expected", lambda: is_so(response := self(path, body)) and response, pause=0.2)

    def finding(self, code: str, meanwhile=lambda: None, **fields) -> dict:
        """Waits for a finding that has these fields."""

        def found():
            meanwhile()
            return next((one for one in self("overview")["findings"] if one.items() >= {"code": code, **fields}.items()), None)

        return wait_for(f"the finding {code} {fields}", found, pause=0.2)

    def troubles(self) -> list:
        """The findings that are more than notes."""
        return [one for one in self("overview")["findings"] if one["level"] != "note"]

    def resolved(self, code: str) -> None:
        self.until("overview", lambda overview: all(one["code"] != code for one in overview["findings"]))

    def metrics(self) -> str:
        return self.raw.send("GET", "/metrics", sign=False).body.decode()


def words(sentence: dict) -> re.Pattern:
    """Matches its text, whatever figures and times it has by now, and however it is wrapped."""
    parts = re.split(r"\d+ [A-Z]\w+ (?:\d\d:\d\d UTC|\d{4})|\d[\d.,]*(?: (?:m?s|changes?|\wiB)\b)?", sentence["text"])
    return re.compile(r"[\s\S]{1,30}?".join(r"\s+".join(map(re.escape, part.split(" "))) for part in parts))


def assert_same_words(server, finding: dict) -> None:
    """A finding of the overview is also in /metrics, `bixi status` and `bixi doctor`."""
    labels = {**finding, "title": finding["title"]["text"]}
    series = ",".join(f'{name}="{labels[name] or ""}"' for name in ("code", "level", "title", "machine", "disk"))
    wait_for(f"/metrics has {series}", lambda: f"bixi_finding{{{series}}} 1" in Admin(server).metrics(), pause=0.2)

    def is_printed(verb: str) -> bool:
        text = server.command(verb).stdout.decode()
        print(text)
        return all(words(finding[part]).search(text) for part in ("title", "cause", "remedy"))

    wait_for(f"status and doctor show {finding['code']}", lambda: is_printed("status") and is_printed("doctor"), pause=1)


class FakeClock:
    """The wall clock of a process that is started with `environment`."""

    def __init__(self, file: pathlib.Path):
        if not FAKETIME:
            pytest.skip("needs libfaketime (Debian: faketime)")
        self.file = file
        self.environment = {
            "LD_PRELOAD": str(FAKETIME[0]),
            "FAKETIME_TIMESTAMP_FILE": str(file),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }
        self.set_ahead(0)

    def set_ahead(self, seconds: int) -> None:
        self.file.with_suffix(".new").write_text(f"{seconds:+d}s\n")
        self.file.with_suffix(".new").replace(self.file)


@contextlib.contextmanager
def frozen(*servers: Server):
    with contextlib.ExitStack() as thaw:
        for server in servers:
            server.signal(signal.SIGSTOP)
            thaw.callback(server.signal, signal.SIGCONT)
        yield


@contextlib.contextmanager
def running(server):
    try:
        server.start()
        yield server
    finally:
        server.stop()


class Nodes:
    """Three nodes with a copy of everything each. Birch serves TLS and cedar has a fake clock; ask alder."""

    def __init__(self, folder: pathlib.Path):
        self.clock, self.certificate, self.key = FakeClock(folder / "clock"), folder / "tls.pem", folder / "tls.key"
        self.issue_certificate(days=90)
        self.alder = Server(folder / "alder", dirs=1)
        self.birch = Server(folder / "birch", dirs=1, extra=("--tls-cert", self.certificate, "--tls-key", self.key))
        self.cedar = Server(folder / "cedar", dirs=1, environment=self.clock.environment)

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            for node in (self.alder, self.birch, self.cedar):
                verb = ["init"] if node is self.alder else ["join", self.admin("cluster/token", {"days": 1})["token"]]
                place = ["--name", node.folder.name, "--internal-addr", f"127.0.0.1:{free_port()}"]
                node.command("cluster", *verb, *node.dirs, *place, check=True)
                stack.callback(node.kill)
                node.start()
            self.admin.until("machines", lambda found: sum(one["holds_metadata"] for one in found["machines"]) == 3)
            self.admin("cluster/redundancy", {"policy": "copies:3"})
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    @property
    def admin(self) -> Admin:
        return Admin(self.alder)

    def issue_certificate(self, days: int) -> None:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", self.key]
        argv = ["openssl", "req", "-x509", *key, "-out", self.certificate, "-days", str(days), "-subj", "/CN=localhost"]
        subprocess.run(argv, check=True, capture_output=True)

    @contextlib.contextmanager
    def expiring_certificate(self):
        self.issue_certificate(days=3)
        self.birch.signal(signal.SIGHUP)
        yield self.admin.finding("certificate_expiring", machine="birch")
        self.issue_certificate(days=90)
        self.birch.signal(signal.SIGHUP)

    @contextlib.contextmanager
    def drifting_clock(self):
        self.clock.set_ahead(300)
        yield self.admin.finding("clock_drift", machine="cedar")
        self.clock.set_ahead(0)

    @contextlib.contextmanager
    def silent_machine(self):
        with frozen(self.cedar):
            self.admin("keys", {"user": "missed"}, status=201)
            yield self.admin.finding("machine_down", machine="cedar")
