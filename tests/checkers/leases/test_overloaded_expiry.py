"""An expiry that waits in the queue of an overloaded server is not late."""

import pytest

from kingslayer.checkers.leases.lock_leases import LockLeases
from tests.checkers.histories import Did, history

GRANTED = {"token": 1, "ttl_s": 2}


@pytest.mark.parametrize(("answered_at", "kinds"), [(3.1, ["late expiry"]), (8, [])])
def test_a_slow_change_of_another_key_delays_an_expiry(answered_at, kinds):
    """A lock of 2 s is still held after 9 s, while another client's request of 3 s is answered at once, or late."""
    grant = Did("try_acquire", "l", {"ttl_s": 2}, "ok", GRANTED, 0, 0.1, 0)
    other = Did("try_acquire", "other", {"ttl_s": 2}, "ok", GRANTED, 3, answered_at, 1)
    check = Did("is_held", "l", None, "ok", {"held": True}, 9, 9.1, 0)
    verdict = LockLeases(late_s=4).check(history([grant, other, check]))
    assert [anomaly.kind for anomaly in verdict.anomalies] == kinds
