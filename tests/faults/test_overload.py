"""Far more is asked of a server than it can do: goodput stays, refused requests get SlowDown, and soon after the
load ends a request takes no longer than before. Row 23 of the fault table in docs/internals/semantics.md.

BIXI_TEST_OVERLOAD: seconds of a load (default 3). From 20 on the figures are asserted, which asks for a machine that
does nothing else; below they are only printed."""

import concurrent.futures
import http.client
import json
import os
import re
import statistics
import threading
import time

import botocore.exceptions
import pytest

from harness import Server, noise

SECONDS = int(os.environ.get("BIXI_TEST_OVERLOAD", "3"))
IS_LONG = SECONDS >= 20
# Processes of every load: they share the cores with the server, so the peak is found with as many as the overload has.
PROCESSES = 2
# Requests under way of each process: what a server does best with, and far beyond.
BEST = [16, 32, 64, 128] if IS_LONG else [64]
TOO_MANY = 1000

pytestmark = [pytest.mark.alone, pytest.mark.timeout(300 + 10 * SECONDS)]


class Load:
    """What several processes came to that put objects of 4 KiB side by side."""

    def __init__(self, server: Server, concurrency: int):
        argv = ["bench", "s3", "--op", "put", "--size", "4k", "-c", concurrency, "--secs", SECONDS, "--keep", "-o", "json"]
        with concurrent.futures.ThreadPoolExecutor(PROCESSES) as pool:
            ended = list(pool.map(lambda _: server.command(*argv), range(PROCESSES)))
        assert all(done.returncode == 0 for done in ended), ended
        reports = [json.loads(done.stdout) for done in ended]
        self.goodput = sum(report["ops_per_sec"] for report in reports)
        self.errors = sum(report["errors"] for report in reports)
        self.p99_ms = max(report["p99_us"] for report in reports) / 1000
        self.first_errors = [report["first_error"] for report in reports]


class Witness:
    """One ordinary client beside the load, which is told why it is refused."""

    def __init__(self, client):
        self.client, self.over = client, threading.Event()
        self.done, self.refused, self.failure = 0, 0, None
        self.thread = threading.Thread(target=self.work)

    def __enter__(self) -> "Witness":
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        self.thread.join()

    def work(self):
        while not self.over.is_set() and not self.failure:
            try:
                put(self.client)
                self.done += 1
            except botocore.exceptions.ClientError as error:
                self.refused += 1
                if error.response["Error"]["Code"] != "SlowDown":
                    self.failure = error
            except botocore.exceptions.BotoCoreError as error:
                self.failure = error


def put(client) -> float:
    """Milliseconds that a request takes."""
    began = time.monotonic()
    client.put_object(Bucket="usual", Key="k", Body=noise("usual", 4096))
    return (time.monotonic() - began) * 1000


def median_ms(client) -> float:
    return statistics.median(put(client) for _ in range(30))


def seconds_until_usual(client, usual_ms: float) -> float:
    """How long requests take longer than twice the usual time; stops to look after a while."""
    began = time.monotonic()
    while (since := time.monotonic() - began) < (60 if IS_LONG else 5):
        if median_ms(client) < 2 * usual_ms:
            return since
    return since


def answers(server: Server) -> dict:
    """How often the server gave each status to a put."""
    connection = http.client.HTTPConnection(server.admin, timeout=60)
    connection.request("GET", "/metrics")
    text = connection.getresponse().read().decode()
    connection.close()
    found = re.findall(r'bixi_s3_requests_total\{operation="PutObject",status="(\d+)"\} (\d+)', text)
    return {int(status): int(count) for status, count in found}


@pytest.mark.long
def test_goodput_stays_under_overload_and_all_is_as_usual_soon_after(tmp_path):
    server = Server(tmp_path / "server", 3)
    server.start()
    try:
        client = server.client(read_timeout=60)
        client.create_bucket(Bucket="usual")
        usual_ms = median_ms(client)
        before = [Load(server, concurrency) for concurrency in BEST]
        peak = max(before, key=lambda load: load.goodput)
        with Witness(client) as witness:
            over = Load(server, TOO_MANY)
        after = seconds_until_usual(client, usual_ms)
        told = answers(server)
        print(
            f"peak {peak.goodput:.0f} puts/s (p99 {peak.p99_ms:.0f} ms); with {PROCESSES * TOO_MANY} under way {over.goodput:.0f} "
            f"({over.goodput / peak.goodput:.0%}, p99 {over.p99_ms:.0f} ms), {over.errors} refused; "
            f"as usual ({usual_ms:.1f} ms) after {after:.1f} s"
        )
        assert witness.failure is None, witness.failure
        assert witness.done > 0
        assert told.keys() <= {200, 503}, told
        # Every request was answered.
        refused = sum(load.errors for load in [*before, over]) + witness.refused
        assert refused == told.get(503, 0), (over.first_errors, told)
        assert server.process.poll() is None
        assert client.get_object(Bucket="usual", Key="k")["Body"].read() == noise("usual", 4096)
        if IS_LONG:
            assert over.goodput >= 0.8 * peak.goodput
            assert after < 30
    finally:
        server.kill()
