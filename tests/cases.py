"""Divides the cases of a parametrized test between `make test` and `make test-long`."""

import pytest


def long_except(main, cases) -> list:
    """All `cases`, of which those that are not in `main` are marked `long`."""
    assert all(case in cases for case in main), f"{main} are not all among {cases}"
    return [pytest.param(case, marks=[] if case in main else pytest.mark.long) for case in cases]


def long_except_first(cases) -> list:
    return long_except(list(cases)[:1], list(cases))
