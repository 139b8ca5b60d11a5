"""The ledger equals what the clients have counted, and its closed hours become objects."""

import csv
import os
import time

import pytest

from backups import Clock
from buckets import refused
from harness import wait_for
from identities import new_account
from loads import PROTOCOLS, SMALL, Gateway, Tenant
from machines import MIB, NOT_FOUND, USAGE, get, joined
from nbd import Nbd
from tenants import Caller

TRAFFIC = ("requests", "bytes_in", "bytes_out")


def report(server, *flags) -> list:
    return server.ask("usage", "report", "--from", "2d", *flags)["lines"]


def traffic(server, tenant) -> dict:
    return {row["resource"]: [row[name] for name in TRAFFIC] for row in report(server, "--account", tenant.name, "--by", "resource")}


def test_requests_and_bytes_are_counted_for_their_account_and_resource(tmp_path):
    with Gateway(tmp_path) as server:
        server.start()
        anna, bob = Tenant(server), Caller(server, new_account(server))
        lines = [anna.line(protocol) for protocol in PROTOCOLS]
        before = traffic(server, anna)
        assert all(line.works() for line in lines * 10)
        anna.principal.s3.put_object(Bucket=anna.bucket, Key="more", Body=bytes(1000))
        Nbd(server.nbd).go(anna.block["name"]).write(0, bytes(512))
        assert get(server.s3, f"/{anna.bucket}/data")[0] == 403
        refused("AccessDenied", bob.principal.s3.get_object, Bucket=anna.bucket, Key="data")
        after = traffic(server, anna)
        added = [[new - old for new, old in zip(after[name], before[name])] for name in (anna.bucket, "disk", anna.tree)]
        assert added == [[11, 1000, 10 * SMALL], [21, 512, 20 * SMALL], [10, 0, 10 * SMALL]]
        assert [(row["account"], row["resource"]) for row in bob.bixi("usage", "report", "--from", "1d", "--by", "resource")["lines"]] == [(bob.name, None)]
        bob.refused(NOT_FOUND, "usage", "report", "--account", anna.name)
        bob.refused(USAGE, "usage", "report", "--from", "2027-02-30")


@pytest.mark.long
def test_three_nodes_count_each_request_once_through_their_restarts(tmp_path):
    with joined([Gateway(tmp_path, name) for name in "abc"]) as nodes:
        anna = Tenant(nodes[0])
        before = traffic(nodes[0], anna)[anna.bucket][0]
        for stopped in nodes:
            assert all(line.works() for line in [anna.line("s3", at=node) for node in nodes] * 20)
            stopped.restart()
        wait_for("all have reported", lambda: traffic(nodes[0], anna)[anna.bucket][0] >= before + 180, 90, pause=1)
        for killed in nodes:
            killed.kill()
            killed.start()
        assert [traffic(node, anna)[anna.bucket][0] for node in nodes] == [before + 180] * 3


@pytest.mark.long
def test_a_closed_hour_becomes_an_object_and_names_stay_text(tmp_path, monkeypatch):
    clock = Clock(tmp_path, monkeypatch)
    next_hour = 3600 - int(time.time()) % 3600
    clock.set_ahead(next_hour)
    with Gateway(tmp_path) as server:
        server.environment = os.environ | server.environment
        server.start()
        accounts = ["1e3", "@SUM", "TRUE", "dec-1"]
        for account in accounts:
            server.run("key", "create", "--user", account)
            server.run("volume", "create", f"{account}/007", "--size", "6M")

        def first_hour() -> list:
            # The root has a line too, for the requests by IAM with which `key create` looks for users of the same name.
            lines = [row for row in report(server, "--by", "hour,resource") if row["kind"] == "volume"]
            return [(row["account"], row["byte_hours"]) for row in lines if row["time_ms"] == lines[0]["time_ms"]]

        for minutes, expected in ((30, 3 * MIB), (75, 6 * MIB)):
            clock.set_ahead(next_hour + 60 * minutes)
            wait_for("the time is charged", lambda expected=expected: first_hour() == [(one, expected) for one in accounts], pause=1)
        wait_for("the hour is saved", lambda: [row["objects"] for row in server.ask("usage")["buckets"]] == [2], 90, pause=1)
        server.restart()
        assert first_hour() == [(account, 6 * MIB) for account in accounts]
        rows = csv.DictReader(server.run("usage", "report", "--from", "2d", "--by", "resource", "--output", "csv").splitlines())
        assert [(row["account"], row["resource"]) for row in rows if row["kind"] == "volume"] == [(f"'{one}", "'007") for one in accounts]
