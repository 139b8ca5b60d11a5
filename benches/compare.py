"""Measures Bixi beside other builds of it and the S3 stores on PATH, in turns, and prints a table of medians.

Each store starts afresh for each round, on loopback, and `bixi bench s3` is the client of all. Machines vary within
minutes, so only figures of one run can be compared.
"""

import argparse
import collections
import contextlib
import dataclasses
import json
import os
import pathlib
import re
import secrets
import shlex
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

# Operation, size and concurrency. Reads come first, so that they do not meet the background work that writes cause.
WORKLOADS = [
    ("get", "4k", 1),
    ("get", "4k", 16),
    ("get", "1m", 8),
    ("list", "0", 4),
    ("put", "4k", 1),
    ("put", "4k", 16),
    ("put", "1m", 8),
    ("put", "64m", 1),
]
PAGE = pathlib.Path(__file__).parent.parent / "docs/reference/performance.md"
START_SECONDS = 60
ACCESS_KEY, SECRET_KEY = "compare", secrets.token_hex(20)


@dataclasses.dataclass
class Store:
    """A column of the table. `command` serves S3 on the given port from the working directory."""

    name: str
    command: Callable[[int], list[str]]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def bixi(name: str, line: str, directories: int, admin_flag: str = "") -> Store:
    program, *flags = shlex.split(line)
    start = [os.path.abspath(program), "server", *(f"d{number}" for number in range(directories)), *flags]
    return Store(name, lambda port: [*start, f"--s3-addr=127.0.0.1:{port}", admin_flag or f"--admin-addr=127.0.0.1:{free_port()}"])


def minio(port: int) -> list[str]:
    return ["minio", "server", "d{0...3}", f"--address=127.0.0.1:{port}", "--certs-dir=certs"]


def seaweedfs(port: int) -> list[str]:
    ports = [f"-{part}.port{kind}={free_port()}" for part in ("master", "volume", "filer") for kind in ("", ".grpc")]
    s3 = ["-s3", f"-s3.port={port}", f"-s3.port.grpc={free_port()}"]
    return ["weed", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-volume.max=200", *ports, *s3]


def peers() -> list[Store]:
    known = {"minio": Store("MinIO, EC 2+2", minio), "weed": Store("SeaweedFS, one copy, no flush", seaweedfs)}
    return [store for program, store in known.items() if shutil.which(program)]


@contextlib.contextmanager
def running(store: Store, client: str, parent: str | None) -> Iterator[tuple[int, list[str]]]:
    """Yields the process id of a fresh store, and the flags with which the client reaches it."""
    keys = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY}
    keys |= {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
    environment = {**os.environ, **keys, "MINIO_CI_CD": "on", "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    with tempfile.TemporaryDirectory(dir=parent) as name, open(f"{name}/log", "w") as log:
        folder, port = pathlib.Path(name), free_port()
        (folder / "credentials").write_text(f"access_key={ACCESS_KEY}\nsecret_key={SECRET_KEY}\n")
        server = subprocess.Popen(store.command(port), cwd=folder, env=environment, stdout=log, stderr=log)
        try:
            yield server.pid, wait_until_ready(server, client, folder, port)
        finally:
            server.kill()
            server.wait()
    os.sync()


def wait_until_ready(server: subprocess.Popen, client: str, folder: pathlib.Path, port: int) -> list[str]:
    deadline = time.monotonic() + START_SECONDS
    while server.poll() is None and time.monotonic() < deadline:
        time.sleep(0.3)
        # Bixi makes its own root key.
        credentials = next(folder.glob("d0/credentials"), folder / "credentials")
        flags = [f"--s3-url=http://127.0.0.1:{port}", f"--credentials={credentials}", f"--admin-addr=127.0.0.1:{free_port()}"]
        if subprocess.run([client, "bucket", "create", "ready", *flags], capture_output=True, check=False).returncode == 0:
            return flags
    sys.exit(f"{shlex.join(server.args)} did not start:\n{(folder / 'log').read_text()[-2000:]}")


def processor_seconds(pid: int) -> float:
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def measure(command: list[str], pid: int) -> tuple[float, float]:
    """Requests a second, and the server's processor time for one in microseconds."""
    samples = []
    with subprocess.Popen([*command, "--keep", "--output=json"], stdout=subprocess.PIPE) as client:
        while client.poll() is None:
            samples.append((time.monotonic(), processor_seconds(pid)))
            time.sleep(0.05)
        report = json.load(client.stdout) if client.returncode == 0 else None
    if report is None or report["errors"]:
        sys.exit(f"{shlex.join(command)} failed: {report}")
    # The client prepares first and measures last.
    end, used = samples[-1]
    start, used_before = next(sample for sample in samples if sample[0] >= end - report["secs"] * 0.9)
    rate = report["requests_per_sec"]
    return rate, (used - used_before) / (end - start) / rate * 1e6


def table(stores: list[Store], figures: dict[str, dict[str, list[tuple[float, float]]]]) -> str:
    rows = [["requests a second (server's µs each)", *(store.name for store in stores)], ["---"] * (len(stores) + 1)]
    for title, by_store in figures.items():
        medians = [map(statistics.median, zip(*by_store[store.name], strict=True)) for store in stores]
        rows.append([title, *(f"{rate:,.{int(rate < 100)}f} ({cost:,.0f})" for rate, cost in medians)])
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True, help="the build of bixi to measure; also the client")
    parser.add_argument("--beside", nargs=2, action="append", default=[], metavar=("NAME", "'PROGRAM FLAGS'"))
    parser.add_argument("--directories", type=int, default=3, help="3 give copies:3, 6 give ec:4+2")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--only", default="", metavar="REGEX", help="rows to measure")
    parser.add_argument("--in", dest="parent", metavar="DIR", help="where the stores keep their data")
    parser.add_argument("--write", action="store_true", help="replace the table in docs/reference/performance.md")
    return parser.parse_args()


def main() -> None:
    args = arguments()
    builds = [("Bixi", shlex.quote(args.program)), *args.beside]
    stores = [bixi(name, line, args.directories) for name, line in builds] + peers()
    figures = collections.defaultdict(lambda: collections.defaultdict(list))
    for turn in range(args.rounds):
        for store in stores[:: -1 if turn % 2 else 1]:
            print(f"round {turn + 1} of {args.rounds}: {store.name}", file=sys.stderr)
            with running(store, args.program, args.parent) as (pid, flags):
                for op, size, count in WORKLOADS:
                    title = f"{op.upper()} {'1,000 keys' if op == 'list' else size.upper()}, {count} at once"
                    load = [f"--op={op}", f"--size={size}", f"--concurrency={count}", f"--secs={args.seconds}"]
                    if re.search(args.only, title):
                        figures[title][store.name].append(measure([args.program, "bench", "s3", *load, *flags], pid))
    text = table(stores, figures)
    print(text, end="")
    if args.write:
        PAGE.write_text(re.sub(r"(?<=<!-- make compare -->\n)(\|.*\n)*", lambda _: text, PAGE.read_text(), count=1))


if __name__ == "__main__":
    main()
