"""Measures what idle clusters of several sizes send and compute. All nodes run on this machine, each with one directory."""

import argparse
import pathlib
import shlex
import time

import stores
from tables import number, publish

SETTLE_SECONDS, SECONDS = 15, 15


def sent_bytes() -> int:
    """By the loopback device, which carries nothing else in the benchmark's own network namespace."""
    line = next(line for line in pathlib.Path("/proc/net/dev").read_text().splitlines() if line.split()[0] == "lo:")
    return int(line.split()[1])


def row(count: int, args: argparse.Namespace) -> list[str]:
    with stores.bixi(shlex.quote(args.program), stores.Shape(count, 1), args.program, args.parent) as store:
        time.sleep(SETTLE_SECONDS)
        bytes_before = sent_bytes()
        seconds_before = store.processor_seconds()
        time.sleep(SECONDS)
        megabytes = (sent_bytes() - bytes_before) / SECONDS / 1e6
        milliseconds = (store.processor_seconds() - seconds_before) / SECONDS * 1e3
    return [str(count), *map(number, (megabytes, megabytes / count, milliseconds, milliseconds / count))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", required=True, help="the build of bixi to measure")
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 10, 30])
    parser.add_argument("--in", dest="parent", metavar="DIR", help="where the nodes keep their data")
    parser.add_argument("--write", action="store_true", help="replace the table in docs/reference/performance.md")
    args = parser.parse_args()
    stores.isolate()
    head = ["idle nodes", "MB sent a second", "by each", "ms of processor time a second", "for each"]
    publish("make compare-idle", head, [row(count, args) for count in args.nodes], args.write)


if __name__ == "__main__":
    main()
