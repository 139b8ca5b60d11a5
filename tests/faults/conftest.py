"""Tests of faults: processes, disks and networks that fail, with the real program on the real kernel.

What they leave to others: faults inside one process's logic, and rare orders of events (the
simulator finds those by the thousand).
"""

import pytest


def pytest_itemcollected(item):
    """What survives a fault is a matter of the disk, so these tests never run in memory."""
    item.add_marker(pytest.mark.disk)
