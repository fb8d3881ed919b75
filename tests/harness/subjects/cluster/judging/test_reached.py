"""The check that a scenario has reached its situation."""

import pytest

from kingslayer.harness.subjects.cluster.judging.reached import SITUATION, Reached
from kingslayer.history.op import NEMESIS
from kingslayer.nemesis.scenarios import shipped
from kingslayer.options.config import Schedule, Step
from tests.checkers.histories import Did, fault, history


def takeover(kind, number, *, served):
    begin = 10 * number + 1
    wait = Did("await", number, {}, "ok", {"served": served}, begin + 1, begin + 2, NEMESIS)
    return [*fault(kind, begin, begin + 5, ["n1"], number), wait]


@pytest.mark.parametrize("was_injected", [True, False])
def test_only_a_fault_that_was_injected_can_lack_a_successor(was_injected):
    """A run that has found an anomaly ends before its last faults."""
    steps = tuple(
        Step(fault=number, kind=kind, start_s=1, stop_s=6, episode=number + 1, write_within_s=5, successor=True)
        for number, kind in enumerate(["pause", "kill"])
    )
    events = takeover("pause", 0, served=True)
    if was_injected:
        events += takeover("kill", 1, served=False)

    verdict = Reached(shipped("leader-loses-store").facts, Schedule(steps)).check(history(events))

    assert verdict.status == "valid"
    (doubt,) = (check for check in verdict.checks if check.name == SITUATION)  # no client has asked anything
    assert ("kill" in str(doubt)) == was_injected
