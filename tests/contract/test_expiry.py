"""The earliest end of a time to live."""

import math

import pytest

from kingslayer.contract.expiry import earliest_expiry_ns
from kingslayer.history.history import NEVER_COMPLETES


@pytest.mark.parametrize(("ttl_ns", "expiry_ns"), [(1000, 5990), (math.inf, NEVER_COMPLETES)])
def test_a_timer_runs_at_most_one_percent_fast(ttl_ns, expiry_ns):
    assert earliest_expiry_ns(5000, ttl_ns) == expiry_ns
