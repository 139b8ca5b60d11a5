"""Tells the queue of the long tests what each test has cost, and whether a file has further tests that must run alone."""

import os
import pathlib

import pytest

BEGAN = pytest.StashKey[float]()


def processor_seconds() -> float:
    """Of this process and of its children that have ended. A server that several tests share counts for the last of them."""
    return sum(os.times()[:4])


def pytest_deselected(items):
    report = items[0].config.getoption("--junitxml") if items else None
    if report and any(item.get_closest_marker("long") and item.get_closest_marker("alone") for item in items):
        pathlib.Path(report).parent.mkdir(parents=True, exist_ok=True)
        pathlib.Path(report).with_name("has-alone").touch()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item):
    item.stash[BEGAN] = processor_seconds()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item):
    try:
        return (yield)
    finally:
        item.user_properties.append(("processor_seconds", round(processor_seconds() - item.stash.get(BEGAN, processor_seconds()), 2)))
