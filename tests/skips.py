"""Makes a skipped test fail unless skips.toml allows it, so that a missing tool cannot pass for a green run.

Tests marked `long` are not part of `make test`, and may skip where `make clients` could not install their peer. `make test-long`
then does not count their part as passed."""

import ctypes
import errno
import fnmatch
import os
import pathlib
import tomllib

import pytest

from guest import prepare

ALLOWED = tomllib.loads(pathlib.Path(__file__).with_name("skips.toml").read_text())["skip"]


def refuses_io_uring() -> bool:
    """A kernel that offers io_uring_setup complains about the missing parameters instead."""
    io_uring_setup = 425
    ctypes.CDLL(None, use_errno=True).syscall(io_uring_setup, 1, None)
    return ctypes.get_errno() in (errno.EPERM, errno.EACCES, errno.ENOSYS)


CONDITIONS = {
    "not root": lambda: os.geteuid() != 0,
    "not Debian on amd64": lambda: not prepare.is_possible(),
    "no io_uring": refuses_io_uring,
    "foreign server": lambda: "BIXI_TEST_S3" in os.environ,
}


def is_allowed(test: str, message: str) -> bool:
    return any(
        fnmatch.fnmatchcase(test, entry["tests"]) and fnmatch.fnmatchcase(message, entry["message"]) and CONDITIONS[entry["when"]]()
        for entry in ALLOWED
    )


def fail_unless_allowed(report) -> None:
    if not report.skipped:
        return
    # pytest reports an expected failure as a skip too, and would not count it while it has this attribute.
    expected = vars(report).pop("wasxfail", None)
    message = report.longrepr[2].removeprefix("Skipped: ") if expected is None else f"expected to fail: {expected}"
    if not is_allowed(report.nodeid, message):
        report.outcome = "failed"
        report.longrepr = f"skipped, which tests/skips.toml does not allow: {message}\n`make test` installs and builds what the tests need."


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    report = yield
    if not item.get_closest_marker("long"):
        fail_unless_allowed(report)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    """A file that skips while it is loaded hides its tests, and their marks with them."""
    report = yield
    fail_unless_allowed(report)
    return report
