"""Volumes in a cluster of nodes, each of which is metaserver, chunkserver and gateway."""

import time

from harness import free_port, wait_for
from nbd import Nbd
from test_nodes import Node, joined, told, voters

KIB, MIB = 1 << 10, 1 << 20


def test_volumes_outlive_the_node_that_had_them(tmp_path):
    """The node dies with one shard of each chunk, those granted ahead included, which are still empty."""
    nodes = [Node(tmp_path, name, dirs=2) for name in "abc"]
    for node in nodes:
        node.nbd = f"127.0.0.1:{free_port()}"
        node.extra = ["--nbd-addr", node.nbd]
    first, second, third = nodes
    try:
        joined(nodes)
        wait_for("each has a replica", lambda: voters(first) == 3)
        told(first, "cluster", "set-redundancy", "copies:3", "--yes")
        names = [f"v{number}" for number in range(4)]

        def made(name: str) -> bool:
            return first.command("volume", "create", name, "--size", "64M", "--redundancy", "copies:3").returncode == 0

        for name in names:
            wait_for("it can be made", lambda: made(name))
            client = Nbd(third.nbd).go(name)
            client.write(MIB, name.encode() * (32 * KIB))
            client.disconnect()
        third.kill()
        for name, node in zip(names, (first, second) * 2):
            began = time.monotonic()
            client = Nbd(node.nbd).go(name)
            assert client.read(MIB, 64 * KIB) == name.encode() * (32 * KIB)
            client.write(2 * MIB, b"on")
            assert client.read(2 * MIB, 2) == b"on"
            client.disconnect()
            print(f"{name} served by another node after {time.monotonic() - began:.1f} s")
    finally:
        for node in nodes:
            node.kill()
