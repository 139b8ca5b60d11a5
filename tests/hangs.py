"""Prints the stacks of all threads shortly before a test's time is up, also if it hangs where no signal handler runs.

pytest's `faulthandler_timeout` is one limit for all tests. It would print those of a healthy test with a longer limit, and reading
the stacks of running threads can crash the interpreter.
"""

import faulthandler
import os
import sys

import pytest

SECONDS_BEFORE_LIMIT = 20
STDERR = pytest.StashKey[int]()


def pytest_configure(config):
    # While a test runs, the usual descriptor is captured.
    config.stash[STDERR] = os.dup(sys.__stderr__.fileno())


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(item, settings):
    faulthandler.dump_traceback_later(max(settings.timeout - SECONDS_BEFORE_LIMIT, 1), file=item.config.stash[STDERR])
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_timeout_cancel_timer(item):
    faulthandler.cancel_dump_traceback_later()
    return (yield)
