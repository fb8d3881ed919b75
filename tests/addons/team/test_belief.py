"""What a holder believes about its lease, against a service with a clock and delays of its own."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from kingslayer.addons.team.leases.belief import DRIFT, MARGIN_S, Belief

TTLS = st.floats(0.5, 1000)
STEPS = st.lists(st.tuples(*[st.floats(0, 500)] * 3), min_size=1, max_size=10)
"""For each renewal: the time before it, and how long the request and the answer travel."""


@given(ttl_s=TTLS, rate=st.floats(1 / (1 + DRIFT), 1 + DRIFT), steps=STEPS, late_s=st.floats(0, 2000))
def test_nobody_believes_in_a_lease_that_may_have_ended(
    ttl_s: float, rate: float, steps: list[tuple[float, float, float]], late_s: float
) -> None:
    """Whatever the delays and the clocks' rates are: who believes in a lease still has it, and time to stop."""
    belief = Belief(ttl_s)
    now_s = end_s = 0.0
    for number, (pause_s, request_s, answer_s) in enumerate(steps):
        asked_s = now_s + pause_s
        served_s = asked_s + request_s
        if number and served_s >= end_s:
            break  # the service refuses to renew it
        end_s = served_s + ttl_s / rate
        now_s = served_s + answer_s
        belief.confirmed(asked_s)
        for moment_s in (now_s, now_s + late_s):
            assert not belief.holds(moment_s) or moment_s + MARGIN_S <= end_s + 1e-6


@given(ttl_s=TTLS, delay_s=st.floats(0, 0.1))
def test_a_fresh_lease_is_believed_in(ttl_s: float, delay_s: float) -> None:
    """A holder with a quick answer works for nearly all of the time to live."""
    belief = Belief(ttl_s)
    assert not belief.holds(0)
    belief.confirmed(0)
    assert belief.holds(delay_s)
    assert belief.until_s >= 0.98 * ttl_s - MARGIN_S


def test_an_old_answer_takes_nothing_back() -> None:
    """Answers may come in another order than the requests were sent."""
    belief = Belief(10)
    belief.confirmed(5)
    until_s = belief.until_s
    belief.confirmed(3)
    assert belief.until_s == until_s
