"""What a tree costs in a Raft snapshot. `BIXI_TEST_INODES=40000 pytest -s` prints the figures of docs/files.md."""

import os
import pathlib
import re
import signal

import pytest

from harness import Cluster, is_gone, wait_for
from mounts import Tree, race

INODES = int(os.environ.get("BIXI_TEST_INODES", "4000"))
WRITERS = 40
LIMIT = (pathlib.Path(__file__).parents[2] / "src/commands/fs/tree_limit.rs").read_text()


def memory_bytes(cluster, name, field) -> int:
    return int(re.search(rf"{field}:\s+(\d+)", pathlib.Path(f"/proc/{cluster.processes[name]}/status").read_text())[1]) << 10


def processor_ms(cluster, name) -> float:
    """Of the main thread. Unlike the time on the clock, it does not depend on what else the machine does."""
    return int(pathlib.Path(f"/proc/{cluster.processes[name]}/schedstat").read_text().split()[0]) / 1e6


def fill(_, directory):
    """Files with names of 16 bytes and one piece in a chunk. Its offset keeps even a small piece from being stored inline."""
    directory.mkdir()
    for number in range(INODES // WRITERS):
        file = os.open(directory / f"{number:016}", os.O_CREAT | os.O_WRONLY)
        os.pwrite(file, bytes(200), 1 << 16)
        os.close(file)


def logged(cluster, name, pattern):
    return re.search(pattern, (cluster.directory / f"{name}.again.log").read_text())


def measure(cluster) -> int:
    """Has a replica miss the making of a tree, and returns the size of the snapshot that fills it."""
    *others, behind = [name for name in cluster.processes if name.startswith("meta")]
    before = {behind: memory_bytes(cluster, behind, "VmRSS")}
    cluster.kill(behind)
    with Tree(cluster) as tree:
        mount = tree.mount()
        race([mount.path / str(number) for number in range(WRITERS)], fill)
        mount.unmount()
        print(f"\nfsck counts {tree.fsck()['check']['metadata_bytes'] // INODES} bytes an inode")
    # An orderly stop trims the log, and a new process has no peak of memory yet.
    for name in others:
        cluster.signal(name, signal.SIGTERM)
        wait_for("it has stopped", lambda name=name: is_gone(cluster.processes[name]))
        cluster.restart(name)
    wait_for("the replicas serve", lambda: cluster.command("fs", "usage", tree.name).returncode == 0)
    before |= {name: memory_bytes(cluster, name, "VmRSS") for name in others}
    spent_ms = {name: processor_ms(cluster, name) for name in others}
    cluster.restart(behind)
    pattern = r"snapshot made.*bytes\D+(\d+).*took_ms\D+(\d+)"
    leader, *_ = wait_for("it is built", lambda: [name for name in others if logged(cluster, name, pattern)], pause=0.005)
    print(f"meanwhile the leader's main thread has worked for {processor_ms(cluster, leader) - spent_ms[leader]:.0f} ms")
    wait_for("the replica is filled", lambda: logged(cluster, behind, "snapshot installed"))
    size, took_ms = map(int, logged(cluster, leader, pattern).groups())
    print(f"snapshot: {size // INODES} bytes an inode, built in {took_ms} ms")
    for role, name in ("leader", leader), ("follower", behind):
        print(f"{role}'s memory grows by {(memory_bytes(cluster, name, 'VmHWM') - before[name]) // INODES} bytes an inode")
    return size


@pytest.mark.long
@pytest.mark.alone
def test_an_inode_takes_what_the_warning_assumes_of_a_snapshot(tmp_path):
    assumed = int(re.search(r"const INODE_BYTES: u64 = (\d+)", LIMIT)[1])
    cluster = Cluster(tmp_path / "cluster", chunk=1, redundancy="copies:1", environment={"BIXI_LOG": "info"})
    try:
        assert assumed * 0.8 < measure(cluster.start()) / INODES <= assumed
    finally:
        cluster.stop()
