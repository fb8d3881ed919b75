"""The checker of outages of work: each outage beside its valid twin, and against an oracle."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.checkers.elections.work_outage import WorkGoesOn
from kingslayer.options.config import Orchestrator
from tests.checkers.elections.test_late_work import look, works
from tests.checkers.elections.test_work import with_effects
from tests.checkers.histories import history, stall

BOUND_S = 2 + 8
STOP = with_effects("process", 5.1, 30, "signals", signal="SIGTERM")
PAUSE = with_effects("pause", 5.1, 30, "pauses")


def status(*parts, nodes=("n1", "n2"), **orchestrator):
    checker = WorkGoesOn(nodes, Orchestrator(**{"needs_majority": False} | orchestrator), failover_s=1, lease_s=2)
    return checker.check(history([works("n1", 1, 5), *parts])).status


@pytest.mark.parametrize(
    ("faults", "facts", "expected"),
    [
        ([STOP], {}, "invalid"),
        ([PAUSE], {}, "invalid"),
        ([PAUSE], {"leads_by_session": True}, "valid"),
        ([STOP], {"leads_by_session": True}, "invalid"),
        ([STOP], {"needs_majority": True}, "valid"),
        ([STOP], {"nodes": ["n1"]}, "valid"),
        ([STOP, stall(12, 13)], {}, "valid"),
        ([with_effects("service-kill", 5.1, 30, "loses-service")], {}, "valid"),
        ([with_effects("kill", 5.1, 5.5, "kills")], {}, "invalid"),
        ([with_effects("clock", 5.1, 5.5, "skews-clocks")], {}, "valid"),
    ],
)
def test_the_clock_runs_only_while_a_node_can_take_over(faults, facts, expected):
    assert status(works("n2", 20, 40), *faults, **facts) == expected


@given(st.sets(st.integers(6, 29)))
def test_the_checker_agrees_with_the_oracle(seconds):
    has_outage = any(later - earlier > BOUND_S for earlier, later in pairwise([5.1, *sorted(seconds), 30]))
    assert status([look("n2", at_s) for at_s in sorted(seconds)], STOP) == ("invalid" if has_outage else "valid")


@pytest.mark.parametrize(("back_s", "expected"), [(30, "invalid"), (12, "valid"), (40, "valid")])
def test_one_shard_has_an_outage_if_its_steady_work_returns_late(back_s, expected):
    steady = [*works("n1", 1, 5), *works("n2", back_s, 40)]
    of_shard = [action._replace(answer=action.answer | {"shard": "a"}) for action in steady]
    assert status(works("n2", 7, 40), of_shard, STOP) == expected
