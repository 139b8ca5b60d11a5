"""The long form of a test of test_two_sites.py, which `make soak` runs."""

import test_two_sites

pytestmark, pair = test_two_sites.pytestmark, test_two_sites.pair


def test_twenty_rounds_of_switchover_failover_and_rejoin(pair):
    test_two_sites.change_roles(pair, 20)
