"""While the leader is busy, every node answers GETs from its own replica, and a client cannot tell.

The leader's thread is held to a small share of a core and given PUTs to apply, which makes it busy on any machine.
"""

import contextlib
import os
import pathlib
import subprocess
import sys

import botocore.exceptions
import pytest

from harness import noise, program, wait_for
from identities import new_account, statement, unique
from test_nodes import Node, told, voters

sys.path.append(str(pathlib.Path(__file__).parents[2] / "benches"))
from thread_limit import main_thread_held

pytestmark = [pytest.mark.alone, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

ANSWERED = "bixi_replica_read_duration_seconds_count"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("replica-reads")
    running = [Node(folder, name) for name in "abc"]
    first = running[0]
    with contextlib.ExitStack() as stack:
        for node in running:
            node.environment["BIXI_THREADS"] = "4"
            node.init() if node is first else node.join(first)
            node.start()
            stack.callback(node.kill)
        wait_for("three nodes vote", lambda: voters(first) == 3)
        leader = next(node for node in running if node.name == first.status()["meta"]["leader"])
        access = [f"--admin-addr={leader.admin}", f"--credentials={leader.credentials_path}"]
        bench = [program(), "bench", "s3", "--op=put", "--size=1k", "--concurrency=8", "--secs=600", "--keep", *access]
        load = stack.enter_context(subprocess.Popen(bench, stdout=subprocess.DEVNULL))
        stack.callback(load.kill)
        stack.enter_context(main_thread_held(leader.process.pid, 0.05))
        yield running


@contextlib.contextmanager
def read_at_replicas(nodes, read):
    """Calls `read` with each node until its replica takes over, and checks afterwards that each has gone on answering."""
    for node in nodes:
        known = node.metrics()[ANSWERED]
        wait_for(f"{node.name} reads its own replica", lambda node=node, known=known: read(node) and node.metrics()[ANSWERED] > known)
    before = [node.metrics()[ANSWERED] for node in nodes]
    yield
    assert all(node.metrics()[ANSWERED] > count for node, count in zip(nodes, before, strict=True))


def code_of(request, **parameters) -> str:
    with pytest.raises(botocore.exceptions.ClientError) as refused:
        request(**parameters)
    return refused.value.response["Error"]["Code"]


def test_every_node_sees_each_write_and_delete_at_once(nodes):
    clients = {node: node.client() for node in nodes}
    place = {"Bucket": unique("hot")}
    clients[nodes[0]].create_bucket(**place)
    with read_at_replicas(nodes, lambda node: clients[node].list_objects_v2(**place)):
        for number, size in enumerate([10, 70_000, 3000] * 3):
            writer, body = clients[nodes[number % 3]], noise(str(number), size)
            writer.put_object(**place, Key="key", Body=body)
            for client in clients.values():
                assert client.get_object(**place, Key="key")["Body"].read() == body
                assert [found["Size"] for found in client.list_objects_v2(**place)["Contents"]] == [size]
            writer.delete_object(**place, Key="key")
            assert {code_of(client.get_object, **place, Key="key") for client in clients.values()} == {"NoSuchKey"}


def test_a_revoked_right_ends_at_once_on_every_node(nodes):
    owner = new_account(nodes[0])
    place = {"Bucket": unique("rights"), "Key": "key"}
    owner.s3.create_bucket(Bucket=place["Bucket"])
    owner.s3.put_object(**place, Body=b"secret")
    user = owner.new_user(statement("s3:GetObject"))
    clients = {node: user.at(node).s3 for node in nodes}
    with read_at_replicas(nodes, lambda node: clients[node].head_object(**place)):
        owner.entitle(user, statement("s3:GetObject", effect="Deny"))
        assert {code_of(client.get_object, **place) for client in clients.values()} == {"AccessDenied"}


def test_a_disabled_key_stops_at_once_on_every_node(nodes):
    clients = {node: node.client() for node in nodes}
    place = {"Bucket": unique("sealed"), "Key": "key"}
    clients[nodes[0]].create_bucket(Bucket=place["Bucket"])
    told(nodes[0], "kms", "create", "payroll")
    clients[nodes[0]].put_object(**place, Body=b"secret", ServerSideEncryption="aws:kms", SSEKMSKeyId="payroll")
    with read_at_replicas(nodes, lambda node: clients[node].get_object(**place)["Body"].read() == b"secret"):
        told(nodes[0], "kms", "disable", "payroll")
        assert {code_of(client.get_object, **place) for client in clients.values()} == {"KMS.DisabledException"}


def test_a_tree_is_read_through_every_node_too(nodes):
    place = {"Bucket": unique("tree"), "Key": "folder/file"}
    told(nodes[0], "bucket", "create", place["Bucket"], "--kind=tree")
    nodes[1].client().put_object(**place, Body=b"file")
    assert [node.client().get_object(**place)["Body"].read() for node in nodes] == [b"file"] * 3
