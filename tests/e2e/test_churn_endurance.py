"""The long form of a test of test_churn.py, which `make soak` runs."""

import os

import pytest

from test_churn import churn_while_a_disk_is_lost

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a loop device")]


@pytest.mark.timeout(3600)
def test_ten_times_the_pool_is_written_at_four_fifths_while_a_disk_is_lost(tmp_path):
    churn_while_a_disk_is_lost(tmp_path, 2560, 10)
