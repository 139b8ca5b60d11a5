"""One server for each file of tests, and a new tree bucket for each test."""

import pytest

from harness import Server
from mounts import Tree


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("server"))
    server.start()
    yield server
    server.stop()


@pytest.fixture
def tree(server):
    with Tree(server) as tree:
        yield tree
