"""Which lifetimes show a limit on the time to live, and which anomalies it explains."""

import math

import pytest

from kingslayer import workloads
from kingslayer.checkers.ttl_limit import limit_of
from kingslayer.contract.blame import Charge, advice
from kingslayer.contract.terms import Contract
from kingslayer.harness.run.judge import judge
from kingslayer.history.history import History
from kingslayer.history.op import RUN, TTL_LIMIT, Op
from tests.checkers.histories import Did, fault, history


@pytest.mark.parametrize(
    ("long_lives_s", "usual_lives_s", "limit_s"),
    [
        pytest.param([10.0, 10.1, 10.05], [3.1, 3.05, 3.1], 10, id="a-limit"),
        pytest.param([12.0, 12.9, 12.4], [5.1, 5.8, 5.3], 10, id="slow reaper"),
        pytest.param([2.0, 2.1, 2.0], [2.0, 2.1, 2.1], 2, id="a-limit-below-the-usual-time"),
        pytest.param([10.0, math.inf, 10.0], [3.0] * 3, None, id="one-survives"),
        pytest.param([30.0] * 3, [1.5] * 3, None, id="each-time-is-halved"),
        pytest.param([10.0, 9.2, 8.4], [3.1] * 3, None, id="all-are-dropped-at-once"),
    ],
)
def test_only_ends_at_one_age_are_a_limit(long_lives_s, usual_lives_s, limit_s):
    limit = limit_of(60.0, long_lives_s, 3.0, usual_lives_s)
    assert (limit and limit.limit_s) == limit_s


@pytest.mark.parametrize(
    ("rival_s", "is_measured", "is_limit"), [(12, True, True), (6, True, False), (12, False, False)]
)
def test_a_fault_is_blamed_unless_the_hold_had_reached_a_measured_limit(rival_s, is_measured, is_limit):
    grant = {"token": None, "ttl_s": 60.0}
    grants = [Did("try_acquire", "k", {"ttl_s": 60.0}, "ok", grant, at, at + 0.1, at) for at in (1, rival_s)]
    events = [*history([*grants, fault("pause", 2, 4)]).events]
    if is_measured:
        limit = {"asked_s": 60, "limit_s": 10, "lag_s": 0.1}
        events.append(Op(index=len(events), time=events[-1].time, process=RUN, type="info", f=TTL_LIMIT, value=limit))

    summary = judge(History(events), workloads.make("lock", {}).checkers())
    line = advice(Charge("lock.exclusion", anomaly, Contract()) for anomaly in summary.anomalies)
    assert summary.verdict == "invalid"
    assert ("ttl_max_s = 10" in line, "under pause" in line) == (is_limit, not is_limit)
    assert ("shortens" in line) == is_limit
