"""Directories that are not encrypted are refused and shown. The test's own are plain or unknown, so it declares those that are to
pass. test_disk_encryption_guest.py has really encrypted ones."""

import json
import pathlib
import shutil
import subprocess

import pytest

from harness import Access, program, wait_for
from machines import Machine, Objects
from procfs import descriptors
from signs import Admin

REQUIRE = "--require-encrypted-disks"
UNPROTECTED = {"plain", "unknown"}


def declared(*paths: pathlib.Path) -> tuple:
    return tuple(word for path in paths for word in ("--declare-encrypted", str(path)))


def assert_refused(done: subprocess.CompletedProcess, path: pathlib.Path) -> None:
    assert done.returncode != 0 and str(path) in done.stderr and "--declare-encrypted" in done.stderr, done


def wait_for_state(machine: Machine, *states: str) -> dict:
    """The totals, once every node has reported."""
    return machine.api.until("status", lambda status: status["encryption"]["state"] in states and not status["encryption"]["unknown_nodes"])["encryption"]


@pytest.fixture(scope="module")
def strict(tmp_path_factory):
    """A node that requires encryption, and has declared its own folder."""
    folder = tmp_path_factory.mktemp("strict")
    flags = (REQUIRE, *declared(folder))
    with Machine(folder, extra=(*flags, "--audit-dir", str(folder / "audit"))) as machine:
        machine.init(*flags)
        machine.start()
        wait_for_state(machine, "declared")
        yield machine


def test_a_server_refuses_each_kind_of_directory_before_it_writes_a_byte(tmp_path):
    machine = Machine(tmp_path)
    places = [machine.dirs[0], *(machine.folder / name for name in ("state", "audit", "cache"))]
    flags = [REQUIRE, "--audit-dir", places[2], "--cache-dir", places[3], "--cache-size", "1G"]
    for refused in places:
        others = declared(*(place for place in places if place != refused))
        assert_refused(machine.local(*machine.argv()[1:], *flags, *others), refused)
        assert list(machine.folder.iterdir()) == []


def test_founding_joining_adding_and_backing_up_refuse_before_they_write_a_byte(strict, tmp_path):
    other, token = Machine(tmp_path, "b"), strict.run("cluster", "token").strip()
    (place,) = other.dirs
    for declaration in (other.folder / "state", place):
        flags = ["--internal-addr", other.internal, "--name", "b", REQUIRE, *declared(declaration)]
        refused = place if declaration != place else other.folder / "state"
        assert_refused(other.local("cluster", "init", place, *flags), refused)
        assert_refused(other.local("cluster", "join", token, place, *flags), refused)
    assert_refused(strict.local("disk", "add", place, "--node", "a"), place)
    assert_refused(strict.local("meta", "backup", place, REQUIRE), place)
    assert list(other.folder.iterdir()) == []
    status = strict.status()
    assert (len(status["disks"]), status["meta"]["backups"]) == (1, [])


def test_a_declared_directory_is_shown_as_declared_and_only_to_the_root_user(strict):
    found = strict.ask("encryption")
    (node,) = found["nodes"]
    assert {(one["used_for"], one["state"]) for one in node["directories"]} == {(use, "declared") for use in ("data", "state", "audit_log")}
    assert node["requires_encrypted_disks"] and node["root_key"]["holder"] == "directories" and found["findings"] == []
    assert {"service": "s3", "tls": "off"} in node["ports"] and found["secrets"]["rotated_ms"] is None
    lines = strict.run("status").splitlines()
    assert lines[0].startswith("empty") and "At rest  Declared encrypted: Bixi cannot check 3 of 3 directories." in lines
    assert ["a", str(strict.dirs[0]), "data", "declared"] in [line.split() for line in strict.run("encryption").splitlines()]
    assert 'bixi_cluster_directories{state="declared"} 3\n' in strict.api.metrics()

    key = strict.ask("key", "create", "--user", "tenant")
    tenant = Admin(strict, Access(strict.endpoint, key["access_key"], key["secret_key"]))
    tenant("encryption", status=403)
    assert "encryption" not in tenant("status") and "encryption" not in tenant("overview")


def test_the_doctor_has_the_answer_for_each_directory_of_the_running_server(strict, tmp_path):
    def examine(*argv, **environment) -> dict:
        return json.loads(subprocess.run([program(), "doctor", "-o", "json", *argv], env=environment, capture_output=True, check=False).stdout)

    def severities(report: dict) -> set:
        codes = ("disk_plain", "disk_encryption_unknown", "disk_refused")
        return {one["severity"] for one in report["findings"] if one["code"] in codes}

    report = examine(*strict.dirs, HOME=str(tmp_path))
    assert report["encryption"] == strict.ask("encryption")["nodes"][0]["directories"] and severities(report) == set()
    unused = [tmp_path / "new", "--", "--s3-addr", strict.s3, "--admin-addr", strict.admin]
    assert severities(examine("--admin-addr", strict.admin, *unused)) == {"note"}
    assert severities(examine("--admin-addr", strict.admin, *unused, BIXI_REQUIRE_ENCRYPTED_DISKS="true")) == {"error"}


@pytest.mark.long
def test_a_backup_a_plain_node_and_a_stopped_node_each_count(tmp_path):
    def backup(*flags):
        environment = {"BIXI_ADMIN_ADDR": a.admin, "BIXI_CREDENTIALS": str(a.credentials_path)}
        with subprocess.Popen([program(), "meta", "backup", tmp_path / "backup", *flags], env=environment) as process:
            try:
                yield
            finally:
                process.terminate()

    with Machine(tmp_path, "a", extra=declared(tmp_path)) as a, Machine(tmp_path, "b") as b:
        a.init()
        a.start()
        wait_for_state(a, "declared")
        for _ in backup():
            wait_for("the backup is listed", lambda: a.ask("encryption")["backups"])
            assert a.status()["encryption"]["state"] in UNPROTECTED
        for _ in backup(REQUIRE, *declared(tmp_path)):
            assert wait_for_state(a, "declared")["declared"] == 3

        b.join(a)
        b.start()
        wait_for("both have reported", lambda: [node["reported"] for node in a.ask("encryption")["nodes"]] == [True, True])
        assert a.status()["encryption"]["state"] in UNPROTECTED and a.ask("encryption")["findings"] == []
        b.extra += declared(tmp_path)
        b.restart()
        wait_for_state(a, "declared")
        b.kill()
        assert a.api.until("status", lambda status: status["encryption"]["unknown_nodes"])["encryption"]["state"] == "unknown"
        assert "b is down" in a.run("encryption")


@pytest.mark.long
def test_the_findings_follow_a_root_key_from_plain_to_wrapped_and_through_a_rotation(tmp_path):
    command, broken = tmp_path / "wrap", tmp_path / "broken"
    command.write_text(f'#!/bin/sh\n[ ! -e {broken} ] || exit 7\n[ "$1" = wrap ] && exec tr 0-9a-f g-v || exec tr g-v 0-9a-f\n')
    command.chmod(0o755)

    def shows(*codes: str) -> None:
        found = a.api.until("encryption", lambda found: found["nodes"][0]["reported"] and [one["code"] for one in found["findings"]] == [*codes])
        assert all(one["cause"]["text"] in a.run("encryption") for one in found["findings"])
        assert set(codes) <= {one["code"] for one in a.doctor()}

    with Machine(tmp_path) as a:
        a.init()
        a.start()
        shows()
        a.extra += ["--key-command", str(command), "--key-check-seconds", "1"]
        a.restart()
        shows("root_key_exposed")
        a.run("kms", "rotate-root-key")
        shows()
        assert not {one["code"] for one in a.doctor()} & {"root_key_missing", "root_key_differs", "root_key_wrapped", "file_damaged"}
        broken.touch()
        shows("root_key_check_failing")
        a.restart()
        shows("root_key_unavailable")
        broken.unlink()
        shows()
        a.run("cluster", "rotate-secrets", "--yes")
        shows("old_secrets_in_use")
        a.run("cluster", "exposed-secrets", "--accept")
        shows()
        assert "were last rotated on" in a.run("encryption") and "\nbixi_secrets_exposed 0\n" in a.api.metrics()


@pytest.mark.long
def test_a_running_server_converts_each_disk_in_its_place(tmp_path):
    """The steps of the manual. The new file system is only an emptied directory here."""
    with Machine(tmp_path, dirs=4) as a:
        a.init()
        a.start()
        a.keep_key()
        a.set_redundancy("copies:3")
        stored = Objects(a).put("before")
        for path in a.dirs:
            number = str(a.disk(path)["disk"])
            a.run("disk", "drain", number, "--wait")
            a.run("disk", "remove", number)
            wait_for("it is not listed", lambda path=path: str(path) not in a.run("encryption"), pause=0.3)
            # Its replica of the metadata leaves the group first.
            wait_for("it could be unmounted", lambda path=path: str(path) not in str(descriptors(a.process.pid)))
            shutil.rmtree(path)
            a.run("disk", "add", str(path), "--node", "a")
            a.wait_disks(None, "in")
            a.wait_whole()
        a.restart()
        stored.check()
