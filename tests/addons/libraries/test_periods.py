"""Periodic jobs: each anomaly beside its valid twin, and simulated schedulers as the oracle."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.addons.libraries.job_checkers.periods import SPARE, EveryPeriod, OncePerPeriod
from kingslayer.api.errors import HistoryError
from kingslayer.history.op import WATCHED
from tests.addons.libraries.test_jobs import drawn, run, submit
from tests.checkers.histories import NO_CALL, Did, fault, stall

ONCE, EVERY = OncePerPeriod(1), EveryPeriod(1, wait_s=2)


def fired(due, late=0.1, worker="w1", is_dated=True):
    return run(f"j1@{due}" if is_dated else "j1", worker, due + late, due + late + 0.05)


def of(firings, *more, end=30):
    return drawn(submit("j1", 0), *firings, *more, Did(WATCHED, kind="info", begin=NO_CALL, end=end, process="run"))


def judged(checker, firings, *more):
    verdict = checker.check(of(firings, *more))
    return [anomaly.kind for anomaly in verdict.anomalies] or verdict.status


def test_a_period_that_fires_twice(wording):
    """A firing that is only late is no second one."""
    steady = [fired(due) for due in range(1, 30) if due != 7]
    assert judged(ONCE, [*steady, fired(7, late=9)]) == "valid"
    (found,) = ONCE.check(of([*steady, fired(8, late=9, worker="w2")])).anomalies
    assert found.kind == "period fired twice"
    wording(found.summary, "w1", "w2")


def test_without_due_times_the_firings_are_counted(wording):
    """A scheduler may catch up on an outage."""
    caught_up = [fired(due, late=max(0.1, 20 - due), is_dated=False) for due in range(1, 30)]
    assert judged(ONCE, caught_up) == "valid"
    (found,) = ONCE.check(
        of([fired(due, worker=w, is_dated=False) for due in range(1, 9) for w in ("w1", "w2")])
    ).anomalies
    wording(found.summary, 8, 4)


def test_a_missed_period(wording):
    """Periods near a fault or a stall are not promised."""
    gap = [fired(due) for due in range(1, 30) if due != 10]
    (found,) = EVERY.check(of(gap)).anomalies
    assert found.kind == "missed period"
    wording(found.summary, "10.000")
    for trouble in (fault("kill", 7, 8), fault("kill", 12, 13), stall(9, 10)):
        assert judged(EVERY, gap, trouble) == "valid"
    assert judged(EVERY, gap, fault("kill", 20, 21)) == ["missed period"]


@pytest.mark.parametrize("is_dated", [True, False])
def test_a_job_that_stops_or_lags(is_dated):
    """A periodic job must fire again after the last heal, and keep its pace."""
    early = [fired(due, is_dated=is_dated) for due in range(1, 10)]
    assert judged(EVERY, early, fault("kill", 9.5, 12)) == ["missed period"]
    assert judged(EVERY, early, fault("kill", 9.5, 28)) == "unknown"
    assert judged(EVERY, [fired(due, is_dated=is_dated) for due in range(1, 30, 2)]) == ["missed period"]
    assert judged(ONCE, early[:4]) == "unknown"


def test_a_malformed_due_time():
    """A malformed due time is refused, and accuses nobody."""
    with pytest.raises(HistoryError, match="@"):
        judged(ONCE, [run("j1@noon", "w1", 1, 2)])


@given(
    st.lists(st.tuples(st.sampled_from([1] * 8 + [0, 2]), st.floats(0, 1.9)), min_size=29, max_size=29), st.booleans()
)
def test_periods_agree_with_a_simulated_scheduler(periods, is_dated):
    """Only a scheduler that did wrong is accused; with due times, each wrong period away from the ends is found."""
    firings = [
        fired(due, late, is_dated=is_dated) for due, (times, late) in enumerate(periods, 1) for _ in range(times)
    ]
    counts = [times for times, _ in periods]
    twice, missed = (isinstance(judged(checker, firings), list) for checker in (ONCE, EVERY))
    assert twice <= (2 in counts)
    assert missed <= (0 in counts)
    if is_dated:
        assert twice == (2 in counts)
        assert missed >= any(counts[at - 1] and not counts[at] and counts[at + 1] for at in range(1, 22))
    else:
        assert twice >= (sum(counts) > len(counts) + 1 + SPARE)
