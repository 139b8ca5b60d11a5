"""Measures the rename of a directory of 10,000 files by WebHDFS against that of one file, in turns."""

import concurrent.futures
import pathlib
import statistics
import tempfile
import time

from remotes import running_source
from webhdfs import Hdfs, port_flags

FILES = 10_000
ROUNDS = 201


def seconds_to_rename(hdfs: Hdfs, name: str, turn: int) -> float:
    """It moves into the other of two directories."""
    began = time.monotonic()
    if hdfs("RENAME", f"{turn % 2}/{name}", to=f"{1 - turn % 2}/{name}") is not True:
        raise SystemExit(f"{name} was not renamed")
    return time.monotonic() - began


def main() -> None:
    with tempfile.TemporaryDirectory() as folder, running_source(pathlib.Path(folder), *port_flags()) as site:
        hdfs = Hdfs(site.server, site.new_bucket("tree"), site.principal)
        hdfs.write("0/one", "1/other")
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda number: site.s3.put_object(Bucket=hdfs.tree, Key=f"0/many/{number}", Body=b"text"), range(FILES)))
        ratio = statistics.median(seconds_to_rename(hdfs, "many", turn) / seconds_to_rename(hdfs, "one", turn) for turn in range(ROUNDS))
        print(f"Renaming {FILES:,} files takes {ratio:.2f} times as long as renaming one.")


if __name__ == "__main__":
    main()
