"""`-` as a file's name, and the advice of a command that reaches only one of a server's ports."""

import json
import os
import subprocess

import pytest

from buckets import Bucket
from harness import Server, command, free_port, noise, program
from signs import running


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with running(Server(tmp_path_factory.mktemp("streams"), 1)) as server:
        yield server


def piped(server, folder, *argv, given: bytes = b"") -> subprocess.CompletedProcess:
    environment = os.environ | {"BIXI_ADMIN_ADDR": server.admin, "BIXI_CREDENTIALS": str(server.credentials_path)}
    return subprocess.run([program(), *argv], cwd=folder, env=environment, input=given, capture_output=True, check=False)


def test_an_object_goes_from_standard_input_to_standard_output(server, tmp_path):
    name, body = f"s3://{Bucket(server.client()).name}/k", noise("piped", 300_000)
    assert piped(server, tmp_path, "object", "cp", "-", name, given=body).returncode == 0
    for more in (["-"], ["-", "--output", "json"], ["/dev/stdout"]):
        done = piped(server, tmp_path, "object", "cp", name, *more)
        assert (done.returncode, done.stdout == body) == (0, True), done.stderr
    refusals = [[name, "-", "--recursive"], [name.removesuffix("/k"), "-"], [f"{name}2", "-"], [name, "-", "--dry-run"]]
    assert [piped(server, tmp_path, "object", "cp", *argv).returncode for argv in refusals] == [2, 2, 3, 8]
    assert list(tmp_path.iterdir()) == []
    assert piped(server, tmp_path, "object", "cp", name, "./-").returncode == 0 and (tmp_path / "-").read_bytes() == body


def test_a_policy_comes_from_standard_input(server, tmp_path):
    policy = {"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}
    assert piped(server, tmp_path, "policy", "create", "piped", "-", given=json.dumps(policy).encode()).returncode == 0
    assert json.loads(server.command("policy", "show", "piped").stdout) == policy


def test_the_advice_names_the_flag_of_the_port_that_is_out_of_reach(tmp_path):
    # As in a container: the server reports a place for S3 that the client cannot reach.
    server, closed = Server(tmp_path, 1), f"127.0.0.1:{free_port()}"
    server.s3 = f"unix:{tmp_path}/s3"
    with running(server):
        (tmp_path / "s3").unlink()
        for argv in (["object", "ls"], ["user", "list"], ["object", "ls", "--s3-url", closed]):
            done = server.command(*argv, text=True)
            assert done.returncode == 6 and "--s3-url" in done.stderr and "--admin-addr" not in done.stderr, done.stderr
    done = command(["object", "ls"], closed, server.credentials_path, text=True)
    assert done.returncode == 6 and "--admin-addr" in done.stderr and "--s3-url" not in done.stderr
