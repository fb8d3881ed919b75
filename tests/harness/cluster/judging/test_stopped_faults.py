"""The faults that a crash has kept from being injected."""

import pytest

from kingslayer.harness.cluster.judging.stopped_faults import stopped_faults
from kingslayer.history.op import ENDED
from kingslayer.options.config import Schedule, Step
from tests.checkers.histories import NO_CALL, Did, fault, history

STEPS = (Step(fault=0, kind="pause", start_s=1, stop_s=3), Step(fault=1, kind="kill", start_s=2, stop_s=4))
CRASH = Did(ENDED, answer={"time_ns": 0, "code": 1}, begin=NO_CALL, end=9, process=f"{ENDED}:n1", node="n1")
CONFLICT = "fault 0 (pause) is still active, and also affects the servers of n1"


@pytest.mark.parametrize(
    ("why", "heal", "count"), [(CONFLICT, "ok", 0), (CONFLICT, "info", 1), ("n1 is dead", "ok", 1)]
)
def test_a_fault_that_met_another_one_was_not_stopped_by_the_crash(why, heal, count):
    """Half of a swarm's faults on a single server meet another one. But a crash may have made a heal fail."""
    refused = fault("kill", 2, 4, ["n1"], 1, inject="fail")[0]._replace(error=why)
    events = history([fault("pause", 1, 3, ["n1"], heal=heal), refused, CRASH])
    assert stopped_faults(Schedule(STEPS), events) == count
