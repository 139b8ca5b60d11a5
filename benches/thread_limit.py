"""Holds single threads to a share of one core, by a control group of either version."""

import contextlib
import os
import pathlib
from collections.abc import Iterator

HOME = pathlib.Path("/sys/fs/cgroup")
# The kernel's smallest quota. The period follows from it, and is as short as it can be: a long one would start elections.
QUOTA_US = 1000


@contextlib.contextmanager
def main_thread_held(pid: int, share: float) -> Iterator[None]:
    """Threads that the main thread starts meanwhile are held with it, so warm the process up first."""
    period_us = round(QUOTA_US / share)
    is_v1 = (HOME / "cpu/tasks").exists()
    parent = HOME / "cpu" if is_v1 else HOME
    before = parent / own_group(pid, is_v1)
    outer = parent / f"bixi-bench-{os.getpid()}-{pid}"
    with contextlib.ExitStack() as undo:
        outer.mkdir()
        undo.callback(outer.rmdir)
        if is_v1:
            (outer / "cpu.cfs_period_us").write_text(str(period_us))
            (outer / "cpu.cfs_quota_us").write_text(str(QUOTA_US))
            undo.callback(move_all, outer / "tasks", before / "tasks")
            (outer / "tasks").write_text(str(pid))
        else:
            # Version 2 parts the threads of a process only inside a group that has the whole process.
            inner = outer / "main-thread"
            inner.mkdir()
            undo.callback(inner.rmdir)
            (inner / "cgroup.type").write_text("threaded")
            (outer / "cgroup.subtree_control").write_text("+cpu")
            (inner / "cpu.max").write_text(f"{QUOTA_US} {period_us}")
            undo.callback(move_all, outer / "cgroup.procs", before / "cgroup.procs")
            (outer / "cgroup.procs").write_text(str(pid))
            (inner / "cgroup.threads").write_text(str(pid))
        yield


def own_group(pid: int, is_v1: bool) -> str:
    rows = (line.split(":", 2) for line in pathlib.Path(f"/proc/{pid}/cgroup").read_text().splitlines())
    return next(path for _, controllers, path in rows if ("cpu" if is_v1 else "") in controllers.split(",")).lstrip("/")


def move_all(source: pathlib.Path, target: pathlib.Path) -> None:
    for member in source.read_text().split():
        with contextlib.suppress(ProcessLookupError):
            target.write_text(member)
