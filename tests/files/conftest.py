"""One server for each file of tests, and a new tree bucket for each test. What the tests leave must pass `bixi fsck`."""

import json

import pytest

from harness import Server
from mounts import Tree


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("server"))
    server.start()
    yield server
    done = server.command("fsck", "--output", "json")
    server.stop()
    assert not [tree for tree in json.loads(done.stdout).get("trees", []) if tree["check"]["problems"]]


@pytest.fixture
def tree(server, request):
    with Tree(server, getattr(request, "param", ())) as tree:
        yield tree
