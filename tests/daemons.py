"""Servers of others, which a test runs on the loopback.

Promise: only processes that this module started are ever signalled, by their pid.
"""

import os
import pathlib
import shutil
import socket
import ssl
import subprocess
import sys
import threading

import pytest

from harness import wait_for
from machines import issue_certificate


def installed(name: str) -> str:
    """The path of a program. Without it the test is skipped."""
    path = shutil.which(name, path=os.pathsep.join([os.path.dirname(sys.executable), os.environ["PATH"], "/usr/sbin"]))
    return path or pytest.skip(f"needs {name}, which `make clients` installs")


def is_listening(port: int, host: str = "127.0.0.1") -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


class Certificate:
    """A certificate that is its own authority, with its key."""

    def __init__(self, stem: pathlib.Path, address: str = "127.0.0.1"):
        issue_certificate(stem, address)
        self.pem, self.key = stem.with_suffix(".pem"), stem.with_suffix(".key")

    def for_server(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.pem, self.key)
        return context


class Daemon:
    """A process that is ready once it listens on all its ports. It can be killed and started again."""

    def __init__(self, folder: pathlib.Path, argv: list, ports: list, environment: dict | None = None, host: str = "127.0.0.1"):
        self.host = host
        self.folder, self.argv, self.ports = folder, [installed(argv[0]), *map(str, argv[1:])], ports
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "LANG": "C.UTF-8", **(environment or {})}
        self.log = folder / f"{os.path.basename(argv[0])}.log"

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self) -> None:
        def is_ready() -> bool:
            assert self.process.poll() is None, self.log.read_text(errors="replace")[-4000:]
            return all(is_listening(port, self.host) for port in self.ports)

        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.argv, cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        try:
            wait_for(f"{self.argv[0]} listens", is_ready)
        except BaseException:
            self.kill()
            raise

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class InThread:
    """Makes a server of `socketserver` serve for the length of a `with`."""

    daemon_threads = True

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
