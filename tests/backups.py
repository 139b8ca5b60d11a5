"""Runs `bixi meta backup` and `bixi meta recover` for a `Server`, and sets the clock of the programs that a test starts."""

import os
import pathlib
import shutil
import subprocess
from typing import Self

import pytest

from harness import Server, program, wait_for

REPLICA_FILES = ("log-", "ballot", "state-", "ahead")
# The library without "MT" now and then gives the true time to one of several threads.
FAKETIME = sorted(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))


class Backup:
    """One `bixi meta backup` process. Its `with` block begins when the backup is whole, and ends by killing it."""

    def __init__(self, server: Server, directory: pathlib.Path, *flags):
        self.server, self.directory, self.log = server, directory, server.folder / f"{directory.name}.log"
        environment = {**os.environ, "BIXI_ADMIN_ADDR": server.admin, "BIXI_CREDENTIALS": str(server.credentials_path)}
        with open(self.log, "wb") as log:
            argv = [program(), "meta", "backup", directory, *flags]
            self.process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)

    def __enter__(self) -> Self:
        def is_whole():
            assert self.process.poll() is None, self.log.read_text()
            return "is whole" in self.log.read_text() and self.described().get("complete")

        wait_for("the backup is whole", is_whole, pause=0.1)
        return self

    def __exit__(self, *_) -> None:
        self.process.kill()
        self.process.wait()

    def described(self) -> dict:
        """As the status shows it; empty if it does not."""
        backups = self.server.status()["meta"]["backups"]
        return next((backup for backup in backups if backup["place"].endswith(str(self.directory))), {})

    def catch_up(self) -> None:
        """Returns when it holds all that was done before the call."""
        mark = f"mark-{os.urandom(8).hex()}"
        self.server.command("bucket", "create", mark, check=True)
        self.server.command("bucket", "delete", mark, check=True)

        def has_mark():
            return any(mark.encode() in path.read_bytes() for path in self.directory.glob("entries-*"))

        wait_for("the backup has caught up", has_mark)

    def refusal(self) -> str:
        """What it says as it ends with an error."""
        assert self.process.wait(60) != 0
        return self.log.read_text()


class Clock:
    """The wall clock of all servers and commands that are started from now on. The test and restic keep the true one."""

    def __init__(self, folder: pathlib.Path, monkeypatch: pytest.MonkeyPatch):
        if not FAKETIME:
            pytest.skip("needs libfaketime (Debian: faketime)")
        self.path = folder / "clock-offset"
        self.set_ahead(0)
        monkeypatch.setenv("LD_PRELOAD", str(FAKETIME[0]))
        monkeypatch.setenv("FAKETIME_TIMESTAMP_FILE", str(self.path))
        monkeypatch.setenv("FAKETIME_NO_CACHE", "1")
        monkeypatch.setenv("FAKETIME_DONT_FAKE_MONOTONIC", "1")

    def set_ahead(self, seconds: int) -> None:
        (new := self.path.with_suffix(".new")).write_text(f"{seconds:+d}s\n")
        new.replace(self.path)


def lose_replicas(server: Server) -> None:
    """Kills a server and removes its metadata. The shards stay."""
    server.kill()
    for path in [path for directory in server.dirs for path in directory.iterdir() if path.name.startswith(REPLICA_FILES)]:
        shutil.rmtree(path) if path.is_dir() else path.unlink()


def recover(server: Server, *flags) -> subprocess.CompletedProcess:
    return server.command("meta", "recover", *server.dirs, *flags, text=True)


def recovered(server: Server, *flags) -> str:
    """Recovers on a stopped server and starts it. Returns what the command has said."""
    done = recover(server, "--yes", *flags)
    assert done.returncode == 0, done.stderr
    server.start()
    return done.stderr + done.stdout
