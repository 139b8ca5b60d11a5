"""Zeros are written ahead on a disk, where they make flushes quicker, and not in a file system in memory."""

import pathlib
import subprocess
import tempfile

import pytest

from harness import Server


@pytest.mark.parametrize("place", ["/var/tmp", "/dev/shm"])
def test_a_server_prewrites_unless_its_directory_is_in_memory(tmp_path, place):
    is_in_memory = subprocess.check_output(["stat", "--file-system", "--format=%T", place]) == b"tmpfs\n"
    with tempfile.TemporaryDirectory(dir=place) as directory:
        server = Server(tmp_path, dirs=[pathlib.Path(directory)])
        server.start()
        try:
            tasks = server.command("task", "list", "--output", "json", text=True).stdout
        finally:
            server.kill()
    assert "state-flush" in tasks
    assert [name in tasks for name in ("log-prewrite", "slot-prewrite")] == [not is_in_memory] * 2
