"""A metadata replica that has lost its state starts a new incarnation with a new Raft id: it never votes under the old
id, and the other nodes reach it, also when it leads."""

import json

import pytest

from harness import wait_for
from test_nodes import Node, joined, told, voters
from test_refilled_replica import remove


def known(node: Node) -> dict:
    """Raft id to address of the replicas that a node knows."""
    return json.loads((node.dirs[0] / "node.json").read_text())["contacts"]


def number_of(node: Node, asked: Node) -> str:
    return next((number for number, address in known(asked).items() if address.startswith(node.internal)), "")


def leader(node: Node) -> str:
    """By its name; none while it is not known."""
    done = node.command("status", "--output", "json", text=True)
    return json.loads(done.stdout)["meta"]["leader"] if done.returncode == 0 else ""


@pytest.mark.long
def test_the_others_reach_a_new_incarnation_when_it_leads(tmp_path):
    nodes = [Node(tmp_path, name) for name in "abc"]
    first, second, third = nodes
    try:
        joined(nodes)
        wait_for("each has a replica", lambda: voters(first) == 3)
        wait_for("the others are known", lambda: all(number_of(node, first) for node in nodes))
        first.client().create_bucket(Bucket="bucket")
        before = number_of(second, first)
        second.kill()
        remove(second.dirs[0], ("log-", "ballot", "state-", "ahead"))
        second.start()
        wait_for("it has another number", lambda: number_of(second, first) not in ("", before))
        wait_for("it votes", lambda: voters(first) == 3 and before not in known(first))
        for _ in range(12):
            if leader(second) == second.name:
                break
            leading = next(node for node in nodes if node.name == leader(second))
            leading.kill()
            wait_for("somebody else leads", lambda leading=leading: leader(second) not in ("", leading.name))
            leading.start()
        assert leader(second) == second.name
        for node in (first, third):
            node.client(attempts=8).put_object(Bucket="bucket", Key=node.name, Body=b"through another node")
        assert len(first.client().list_objects_v2(Bucket="bucket")["Contents"]) == 2
        told(first, "node", "drain", second.name, "--wait")
        told(first, "cluster", "remove", second.name)
    finally:
        for node in nodes:
            node.kill()
