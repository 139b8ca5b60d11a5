"""Holds a process to so much memory, its page cache included, by a control group of either version. Needs root."""

import contextlib
import os
import pathlib
import re
from collections.abc import Iterator

HOME = pathlib.Path("/sys/fs/cgroup")


@contextlib.contextmanager
def limited_to(limit_bytes: int, name: str) -> Iterator[list[str]]:
    """Yields the words that start a program inside the group. Its processes must have ended when the block does."""
    own = re.search(r"^\d+:memory:/(.*)", pathlib.Path("/proc/self/cgroup").read_text(), re.MULTILINE)
    # Version 2 limits no child of a group that has processes.
    parent, setting = (HOME / "memory" / own[1], "memory.limit_in_bytes") if own else (HOME, "memory.max")
    group = parent / f"bixi-scale-{os.getpid()}-{name}"
    group.mkdir()
    try:
        (group / setting).write_text(str(limit_bytes))
        yield ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")]
    finally:
        group.rmdir()


def drop_from_cache(path: pathlib.Path) -> None:
    """Pages that another process has cached would not count against the limit."""
    with path.open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
