"""What feature level 15 gives an operator waits for `bixi cluster finalize`, and changes nothing that was done before."""

import pathlib
import shutil
import subprocess

import pytest

from harness import stays, wait_for
from machines import CONFLICT, Machine, Objects


@pytest.fixture
def server(tmp_path):
    subprocess.run(["tar", "-C", tmp_path, "-xzf", pathlib.Path(__file__).parents[1] / "corpus/v14.tar.gz"], check=True)
    with Machine(tmp_path, dirs=[tmp_path / f"d{number}" for number in (1, 2, 3)]) as server:
        server.start()
        yield server


@pytest.mark.long
def test_maintenance_the_rebuild_delay_and_a_new_root_encryption_key_wait_for_finalize(server, tmp_path):
    node = server.disks()[0]["node"]
    lines = [["cluster", "set-rebuild-delay", "1h"], ["node", "maintenance", node, "--for", "1h"], ["kms", "rotate-root-key"]]
    for line in lines:
        assert "bixi cluster finalize" in server.run(*line, code=CONFLICT)
    assert server.status()["rebuild_delay_seconds"] == 600
    # Further root credentials need no new format.
    (tmp_path / "early").write_text(server.command("key", "create", "--user", "root", text=True).stdout)
    server.run("key", "list", "--credentials", tmp_path / "early")
    server.run("cluster", "finalize")
    for line in lines:
        server.run(*line)
    server.run("key", "list", "--credentials", tmp_path / "early")
    assert sum(key["is_root"] for key in server.ask("key", "list")["keys"]) == 2


@pytest.mark.long
def test_a_disk_that_was_given_up_before_finalize_does_not_return(server, tmp_path):
    def is_in() -> bool:
        return (number, "in") in [(row["disk"], row["state"]) for row in server.disks()]

    objects, third = Objects(server).put("first"), server.dirs[2]
    number = server.disk(third)["disk"]
    assert server.stop() == 0
    # An empty directory in its place: it counts as exchanged.
    third.rename(tmp_path / "away")
    server.start()
    wait_for("it is given up", lambda: all(row["state"] == "lost" for row in server.disks() if row["disk"] == number), pause=0.5)
    objects.put("first", version=2)
    server.wait_whole()
    server.run("cluster", "finalize")
    assert server.stop() == 0
    shutil.rmtree(third)
    (tmp_path / "away").rename(third)
    server.start()
    stays("it is not taken back", lambda: not is_in(), 10)
    objects.check()
