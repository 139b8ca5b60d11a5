"""The root user's access key is changed while the cluster runs, and its secret stays out of journals."""

import contextlib
import os
import pty
import select
import subprocess

import pytest

from harness import Access, wait_for
from machines import CONFLICT, NOT_PERMITTED, Machine, Objects, cluster_of, keys_in
from raw import Raw


def new_root_key(machine: Machine) -> dict:
    made = machine.ask("key", "create", "--user", "root")
    return {name: made[name] for name in ("access_key", "secret_key")}


def answers(machine: Machine, key: dict) -> tuple:
    """To a request of S3 and to one that only root may send."""
    places = [(machine.s3, "/bucket"), (machine.admin, "/v1/keys")]
    return tuple(Raw(Access(address, **key)).send("GET", path).status for address, path in places)


def files(machine: Machine) -> list:
    return [keys_in(directory / "credentials") for directory in machine.dirs]


@pytest.mark.long
def test_the_root_key_is_replaced_on_every_node_while_the_cluster_runs(tmp_path):
    with cluster_of(tmp_path, "abc", dirs=2) as (a, b, c):
        objects, old = Objects(a).put("first"), a.credentials()
        new = new_root_key(a)
        for machine in (a, b, c):
            assert answers(machine, old) == answers(machine, new) == (200, 200)
            assert files(machine) == [old] * 2
        assert [key["is_root"] for key in a.ask("key", "list")["keys"]] == [True, True]

        assert c.stop() == 0
        a.run("key", "delete", old["access_key"])
        assert files(a) == [new] * 2, "the node that was asked has it before it answers"
        wait_for("the other has it", lambda: files(b) == [new] * 2, patience=30)
        c.start()
        wait_for("the one that was off has it", lambda: files(c) == [new] * 2, patience=30)
        for machine in (a, b, c):
            wait_for("the old one is refused", lambda machine=machine: answers(machine, old) == (403, 403), patience=30)
            objects.check(machine)
            assert all((directory / "credentials").stat().st_mode & 0o077 == 0 for directory in machine.dirs)
        with Machine(tmp_path, "d") as d:
            d.join(b)
            d.start()
            assert files(d) == [new]
        for machine in (a, b, c, d):
            assert not [key for key in (old, new) if key["secret_key"] in machine.log.read_text()], machine.name


def test_the_last_root_key_cannot_be_deleted_and_the_newest_is_written(tmp_path):
    with Machine(tmp_path) as server:
        server.start()
        objects, first = Objects(server).put("first"), server.credentials()
        user = server.ask("key", "create", "--user", "anna")
        assert "root" in server.run("key", "delete", first["access_key"], code=CONFLICT)
        (tmp_path / "anna").write_text(f"access_key={user['access_key']}\nsecret_key={user['secret_key']}\n")
        server.run("key", "create", "--user", "root", "--credentials", tmp_path / "anna", code=NOT_PERMITTED)

        second, third, fourth = (new_root_key(server) for _ in range(3))
        server.run("key", "delete", second["access_key"])
        assert files(server) == [first]
        server.run("key", "delete", first["access_key"])
        assert files(server) == [fourth]
        server.restart()
        assert files(server) == [fourth] and answers(server, first) == (403, 403)
        server.run("key", "delete", fourth["access_key"])
        server.run("key", "delete", third["access_key"], code=CONFLICT)
        assert files(server) == [third]
        objects.check()
        log = server.log.read_text()
        assert first["secret_key"] in log and not [key for key in (second, third, fourth) if key["secret_key"] in log]


def test_the_variables_must_name_a_root_key_that_is_valid(tmp_path):
    def give(key: dict) -> None:
        server.environment |= {"BIXI_ROOT_ACCESS_KEY": key["access_key"], "BIXI_ROOT_SECRET_KEY": key["secret_key"]}

    with Machine(tmp_path) as server:
        give(old := {"access_key": "admin", "secret_key": "the-first-secret"})
        server.start()
        objects, new, user = Objects(server).put("first"), new_root_key(server), server.ask("key", "create", "--user", "anna")
        give(new)
        server.restart()
        server.run("key", "delete", "admin")
        assert server.stop() == 0
        for key in (old, user, {**new, "secret_key": "another-secret"}):
            give(key)
            done = server.local(*server.argv()[1:])
            assert done.returncode != 0 and "BIXI_ROOT_ACCESS_KEY" in done.stderr, done
            assert key["secret_key"] not in done.stdout + done.stderr
        give(new)
        server.start()
        assert answers(server, old) == (403, 403)
        objects.check()


def banner_on_a_terminal(machine: Machine) -> str:
    ours, theirs = pty.openpty()
    machine.process = subprocess.Popen(machine.argv(), stdin=theirs, stdout=theirs, stderr=theirs, env=machine.environment)
    shown = bytearray()

    def is_shown() -> bool:
        while select.select([ours], [], [], 0)[0]:
            shown.extend(os.read(ours, 4096))
        return b"Stop with Ctrl-C" in shown

    with contextlib.ExitStack() as stack:
        for end in (ours, theirs):
            stack.callback(os.close, end)
        stack.callback(machine.kill)
        wait_for("the banner is shown", is_shown)
    return shown.decode()


@pytest.mark.parametrize("on_terminal", [False, True])
def test_a_joining_node_prints_the_secret_only_to_a_terminal(tmp_path, on_terminal):
    with cluster_of(tmp_path, "a", redundancy=None) as (a,), Machine(tmp_path, "b") as b:
        b.join(a)
        if on_terminal:
            banner = banner_on_a_terminal(b)
        else:
            b.start()
            b.logged("Stop with Ctrl-C")
            banner = b.log.read_text()
        assert (a.credentials()["secret_key"] in banner) == on_terminal
        assert str(b.credentials_path) in banner and a.credentials()["secret_key"] not in a.log.read_text()


def test_a_standalone_server_does_not_print_the_secret_again_for_a_new_first_directory(tmp_path):
    with Machine(tmp_path, dirs=3) as server:
        server.start()
        assert server.stop() == 0
        server.log.unlink()
        server.dirs.insert(0, tmp_path / "new")
        server.start()
        server.logged("Stop with Ctrl-C")
        assert server.credentials()["secret_key"] not in server.log.read_text()
