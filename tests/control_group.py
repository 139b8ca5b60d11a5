"""Control groups of either version, which hold processes to so much memory, or so much of a disk or a processor."""

import os
import pathlib

from harness import wait_for

HOME = pathlib.Path("/sys/fs/cgroup")


class ControlGroup:
    """A control group with settings, which go by other names in version 1: `{file: what is written there}`."""

    def __init__(self, controllers: tuple, settings: tuple, name: str = ""):
        old = HOME / controllers[0]
        self.is_v1 = (old / "cgroup.procs").exists()
        self.controller = controllers[0 if self.is_v1 else 1]
        self.settings = settings[0 if self.is_v1 else 1]
        self.path = (old if self.is_v1 else HOME) / f"bixi-test-{os.getpid()}{name}"

    def lacking(self) -> str:
        """Why there can be no such group here; empty if there can."""
        if os.geteuid() != 0:
            return f"needs root for a control group of {self.controller}"
        known = HOME / "cgroup.controllers"
        if not self.is_v1 and not (known.exists() and self.controller in known.read_text().split()):
            return f"needs control groups of {self.controller}"
        return ""

    def __enter__(self) -> "ControlGroup":
        self.path.mkdir()
        try:
            for name, value in self.settings.items():
                (self.path / name).write_text(value)
        except BaseException:
            self.path.rmdir()
            raise
        return self

    def __exit__(self, *_):
        wait_for("the control group is empty", lambda: not (self.path / "cgroup.procs").read_text())
        self.path.rmdir()

    def wrapper(self) -> tuple:
        """Starts a program inside."""
        return ("sh", "-c", f'echo $$ > {self.path}/cgroup.procs && exec "$@"', "sh")

    def take(self, pid: int) -> None:
        """Moves a running process inside."""
        (self.path / "cgroup.procs").write_text(str(pid))


class MemoryLimit(ControlGroup):
    """So many bytes of memory, and no swap."""

    def __init__(self, limit: int):
        super().__init__(("memory", "memory"), ({"memory.limit_in_bytes": str(limit)}, {"memory.max": str(limit)}))

    def kills(self) -> int:
        """How often the kernel killed something in here."""
        name = "memory.oom_control" if self.is_v1 else "memory.events"
        rows = dict(line.split() for line in (self.path / name).read_text().splitlines())
        return int(rows.get("oom_kill", 0))


class ProcessorLimit(ControlGroup):
    """A share of one core, for all processes inside together. It is measured over 100 ms, as it is for containers."""

    PERIOD_US = 100_000

    def __init__(self, name: str, cores: float):
        quota_us = round(cores * self.PERIOD_US)
        old = {"cpu.cfs_period_us": str(self.PERIOD_US), "cpu.cfs_quota_us": str(quota_us)}
        super().__init__(("cpu", "cpu"), (old, {"cpu.max": f"{quota_us} {self.PERIOD_US}"}), f"-{name}")

    def lift(self) -> None:
        name, unlimited = ("cpu.cfs_quota_us", "-1") if self.is_v1 else ("cpu.max", "max")
        (self.path / name).write_text(unlimited)

    def throttled_periods(self) -> int:
        """How often the processes had used up their share."""
        return int(dict(line.split() for line in (self.path / "cpu.stat").read_text().splitlines())["nr_throttled"])


class DiskLimit(ControlGroup):
    """So many bytes a second, each way, of the disk that holds a directory."""

    def __init__(self, directory: pathlib.Path, limit: int):
        device = os.stat(directory).st_dev
        # A partition's limit is that of its disk.
        home = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve()
        disk = home.parent if (home / "partition").exists() else home
        self.disk = (disk / "dev").read_text().strip() if (disk / "dev").exists() else ""
        names = ("blkio.throttle.read_bps_device", "blkio.throttle.write_bps_device")
        old = {name: f"{self.disk} {limit}" for name in names}
        super().__init__(("blkio", "io"), (old, {"io.max": f"{self.disk} rbps={limit} wbps={limit}"}))

    def lacking(self) -> str:
        return super().lacking() or ("" if self.disk else "needs a disk of its own")
