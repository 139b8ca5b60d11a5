"""Two servers as a pair of sites."""

import contextlib
import json
import re

import harness
from identities import Principal, unique
from nbd import Nbd
from tenants import Caller


class Site(Caller):
    """A running server with a port for another site, as its root sees it."""

    def __init__(self, server: harness.Server, name: str, nbd_address: str):
        super().__init__(server, Principal(server.access, "root"))
        self.site_name, self.nbd_address, self.s3 = name, nbd_address, self.principal.s3

    def token(self, *flags: str) -> str:
        return self.bixi("site", "token", "--name", self.site_name, *flags)["token"]

    def follow(self, primary: "Site", *flags: str) -> None:
        self.bixi("site", "pair", primary.token(), "--name", self.site_name, "--every", "300ms", *flags)

    def datasets(self) -> dict:
        """By name; one that is deleted gives way to its successor."""
        rows = sorted(self.bixi("site", "status")["datasets"], key=lambda row: not row["deleted"])
        return {row["name"]: row for row in rows}

    def wait_for(self, name: str, **fields) -> dict:
        """Until the dataset has these fields."""
        seen = {}

        def matching():
            seen.update(self.datasets().get(name, {}))
            return fields.items() <= seen.items()

        try:
            harness.wait_for(f"{name} at {self.site_name} has {fields}", matching, pause=0.2)
        except AssertionError as error:
            raise AssertionError(f"{error}: {seen}") from None
        return seen

    def catch_up(self, *names: str) -> None:
        """Until these datasets have all that was written before the call, by the lag that the site states."""
        called_ms, rows = self.bixi("site", "status")["now_ms"], {}

        def has_all():
            status = self.bixi("site", "status")
            rows.update({row["name"]: row for row in status["datasets"] if row["name"] in names and not row["deleted"]})
            lags = [rows.get(name, {}).get("lag_ms") for name in names]
            return all(lag is not None and status["now_ms"] - lag > called_ms for lag in lags)

        try:
            harness.wait_for(f"{self.site_name} has caught up", has_all, pause=0.2)
        except AssertionError as error:
            raise AssertionError(f"{error}: {rows}") from None

    def new_bucket(self, kind: str = "flat", **objects: bytes) -> str:
        self.bixi("bucket", "create", name := unique(kind), "--kind", kind)
        for key, body in objects.items():
            self.s3.put_object(Bucket=name, Key=key, Body=body)
        return name

    def new_volume(self, *flags: str) -> str:
        self.bixi("volume", "create", name := unique("volume"), "--size", "64M", *flags)
        return name

    @contextlib.contextmanager
    def attached(self, volume: str):
        client = Nbd(self.nbd_address).go(volume)
        with contextlib.closing(client):
            yield client
            client.disconnect()
        if "@" not in volume:
            harness.wait_for("it is detached", lambda: not self.bixi("volume", "status", volume)["attached_by"])

    def write(self, volume: str, data: bytes, start: int = 0) -> None:
        """Leaves the volume detached."""
        with self.attached(volume) as client:
            client.write(start, data)

    def read(self, volume: str, length: int) -> bytes:
        with self.attached(volume) as client:
            return client.read(0, length)

    def read_copy(self, volume: str, length: int) -> bytes:
        """A standby's volume is read through a drill."""
        self.bixi("site", "drill", "start", volume)
        found = self.read(f"{volume}.drill", length)
        self.bixi("site", "drill", "stop")
        return found

    def assert_sound(self) -> None:
        done = self.command("fsck")
        assert done.returncode == 0, done.stdout + done.stderr

    def findings(self) -> dict:
        return {row["code"]: row["cause"]["text"] for row in json.loads(self.send("GET /v1/overview").body)["findings"]}

    def finding(self, code: str, *words: str) -> dict:
        """Waits for a finding whose cause has these words."""

        def matching():
            rows = json.loads(self.send("GET /v1/overview").body)["findings"]
            return next((row for row in rows if row["code"] == code and all(word in row["cause"]["text"] for word in words)), None)

        try:
            return harness.wait_for(f"{self.site_name} has the finding {code} with {words}", matching, pause=0.3)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.findings()}") from None

    def wait_without(self, *codes: str) -> None:
        """Until none of these findings is left."""
        try:
            harness.wait_for(f"{self.site_name} has none of {codes}", lambda: not self.findings().keys() & codes, pause=0.3)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.findings()}") from None

    def flip_bits(self, *needles: bytes) -> None:
        """Flips a bit of these bytes wherever they are stored, while the server is down."""
        assert self.server.stop() == 0
        paths = [path for path in self.server.dirs[0].rglob("data*") if path.is_file()]
        for needle in needles:
            found = [(path, match.start()) for path in paths for match in re.finditer(re.escape(needle), path.read_bytes())]
            assert found, "the bytes are not where they should be"
            for path, at in found:
                with open(path, "r+b") as file:
                    file.seek(at)
                    file.write(bytes([needle[0] ^ 1]))
        self.server.start()


def start_site(folder, name: str, *flags: str, host: str = "127.0.0.1", **more) -> Site:
    s3, admin, nbd, link = (f"{host}:{harness.free_port()}" for _ in range(4))
    server = harness.Server(folder / name, **{"dirs": 1, **more}, extra=("--site-addr", link, "--nbd-addr", nbd, *flags))
    server.s3, server.admin = s3, admin
    server.start()
    return Site(server, name, nbd)


def contents(s3, bucket: str) -> dict:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    keys = [row["Key"] for page in pages for row in page.get("Contents", [])]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


@contextlib.contextmanager
def two_sites(folder, *flags_of_west: str, **of_west):
    """East and west, not yet paired."""
    with contextlib.ExitStack() as stack:
        sites = []
        for name in ("east", "west"):
            sites.append(start_site(folder, name, *flags_of_west, **of_west) if name == "west" else start_site(folder, name))
            stack.callback(sites[-1].server.kill)
        yield sites
    for site in sites:
        assert "panicked" not in site.server.log.read_text(errors="replace"), site.server.log_tail()
