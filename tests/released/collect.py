"""The interface that scripts rely on: commands and flags, keys of JSON output, metric names, admin routes.

`python collect.py PROGRAM OUT.json` writes them down for a program. The file of a release is made once, by that release.
"""

import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))

import harness
import routes
from nbd import Nbd

MIB = 1 << 20


def commands(program: str, *words: str) -> dict:
    """Each command with the flags that its help names, and their short forms."""
    text = subprocess.run([program, *words, "--help"], capture_output=True, text=True, check=True).stdout
    options = [line.strip().split("  ")[0] for line in text.splitlines() if re.match(r" +--?\w", line)]
    found = {" ".join(words): sorted({flag for line in options for flag in re.findall(r"(?:^|(?<=, ))--?[\w-]+", line)})}
    below = re.search(r"^Commands:\n(.*?)\n\n", text, re.MULTILINE | re.DOTALL)
    for line in below[1].splitlines() if below else []:
        name = re.match(r"  ([a-z][\w-]*)", line)
        if name and name[1] != "help":
            found |= commands(program, *words, name[1])
            for alias in re.findall(r"\[alias(?:es)?: ([\w, -]+)\]", line):
                found |= {" ".join([*words, one.strip()]): [] for one in alias.split(",")}
    return found


def keys(tree, above: str = "") -> set:
    """The paths of all keys: `disks[].scrub.rounds`."""
    if isinstance(tree, list):
        return {path for value in tree for path in keys(value, f"{above}[]")}
    found = set()
    for name, value in tree.items() if isinstance(tree, dict) else ():
        path = f"{above}.{name}" if above else name
        found |= {path} | keys(value, path)
    return found


def answers(server, nbd: str) -> dict:
    """Keys of what commands print with `--output json`, after a little of everything was done."""
    client = server.client()
    client.create_bucket(Bucket="bucket")
    client.create_bucket(Bucket="gone")
    for key, size in (("small", 10), ("folder/large", MIB)):
        client.put_object(Bucket="bucket", Key=key, Body=os.urandom(size))
    client.put_object(Bucket="gone", Key="k", Body=b"x")
    found = {}

    def record(*words: str):
        done = server.command(*words, "--output", "json", text=True)
        assert done.returncode in (0, 1, 8), (words, done)
        found[" ".join(words)] = sorted(keys(json.loads(done.stdout)))

    record("bucket", "create", "made")
    record("bucket", "list")
    record("bucket", "delete", "made")
    record("bucket", "delete", "gone", "--with-objects", "--yes")
    record("bucket", "trash")
    record("bucket", "restore", "gone")
    record("object", "ls", "s3://bucket/")
    record("object", "ls", "-r", "s3://bucket/")
    record("key", "list")
    record("volume", "create", "disk", "--size", "16M")
    device = Nbd(nbd).go("disk")
    device.write(0, os.urandom(MIB))
    device.disconnect()
    record("volume", "snapshot", "disk@one")
    record("volume", "clone", "disk@one", "clone")
    record("volume", "list")
    record("volume", "status", "disk")
    record("volume", "qos", "disk", "--iops", "1000")
    record("volume", "resize", "disk", "--size", "32M")
    record("volume", "create", "unwanted", "--size", "1M")
    record("volume", "delete", "unwanted", "--yes")
    record("volume", "trash")
    record("volume", "restore", "unwanted")
    harness.wait_for("chunks are counted", lambda: server.status()["chunks"]["healthy"])
    record("status")
    record("fsck")
    record("plan")
    record("durability")
    record("safe-to-remove", "disk", "1")
    record("disk", "list")
    record("node", "list")
    record("cluster", "finalize")
    return found


def metric_names(server) -> list[str]:
    """The latency of the cluster has no sample until the monitor has seen requests of the last minute."""
    client = server.client()

    def has_seen_requests() -> bool:
        client.list_buckets()
        return server.metrics().get("bixi_cluster_requests_per_second") != 0

    harness.wait_for("the monitor has seen requests", has_seen_requests)
    return sorted(server.metrics())


def collect(folder: pathlib.Path) -> dict:
    nbd = f"127.0.0.1:{harness.free_port()}"
    server = harness.Server(folder, dirs=3, extra=("--nbd-addr", nbd))
    server.start()
    try:
        found = {"commands": commands(harness.program()), "answers": answers(server, nbd), "metrics": metric_names(server)}
    finally:
        server.stop()
    shapes = routes.shapes(folder / "routes")
    return found | {"routes": sorted({name.split(",")[0] for name in shapes}), "shapes": shapes}


if __name__ == "__main__":
    os.environ["BIXI_TEST_PROGRAM"] = sys.argv[1]
    with tempfile.TemporaryDirectory() as name:
        found = collect(pathlib.Path(name))
    pathlib.Path(sys.argv[2]).write_text(json.dumps(found, indent=1, sort_keys=True) + "\n")
