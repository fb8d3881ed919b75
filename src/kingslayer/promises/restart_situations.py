"""The situations of two restarts in a row. What a server does when it starts depends on how its last process ended."""

from __future__ import annotations

from functools import partial
from itertools import pairwise
from typing import Final, NamedTuple

from kingslayer.history.effects import Effect
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow
from kingslayer.promises.situation import RunFacts, Situation

SCENARIO: Final = "restarts"


class Ending(NamedTuple):
    """A way in which the servers end, and the fault family that brings it about."""

    name: str
    words: str
    family: str


KILL: Final = Ending("kill", "a kill", "kill")
STOP: Final = Ending("stop", "a clean stop", "process")
POWER_CUT: Final = Ending("power_cut", "a power cut", "power")
_RAREST_FIRST: Final = (POWER_CUT, STOP, KILL)
"""A pair that a system cannot have most likely lacks the first of these."""


def _successions(first: Ending, second: Ending, run: RunFacts) -> int:
    """Count the pairs after which a client has asked about a change from between the two restarts."""
    restarts = [fault for fault in run.faults if fault.has(Effect.RESTARTS)]
    next_begins_ns = [*(fault.inject_ns for fault in restarts[2:]), NEVER_COMPLETES]
    count = 0
    for (earlier, later), next_ns in zip(pairwise(restarts), next_begins_ns, strict=False):
        if _ends_all(run, earlier, first) and _ends_all(run, later, second):
            changes = [op for op in run.changes if (earlier.heal_ns or 0) < op.begin_ns and op.end_ns < later.inject_ns]
            count += run.is_asked_about(changes, later.heal_ns or NEVER_COMPLETES, next_ns)
    return count


def _ends_all(run: RunFacts, fault: FaultWindow, ending: Ending) -> bool:
    """A node that goes on running could give the others what they have lost."""
    is_of_ending = fault.kind == ending.family and (ending is not STOP or fault.params.get("action") == "stop")
    return is_of_ending and all(map(fault.may_hit, run.nodes))


def _situation(first: Ending, second: Ending) -> Situation:
    return Situation(
        name=f"{second.name}_after_{first.name}",
        sentence=f"All nodes restart after {first.words}, and their next changes must survive {second.words}",
        scenario=SCENARIO,
        family=min(first, second, key=_RAREST_FIRST.index).family,
        needs="locks, elections, leases or tasks that outlast a restart",
        episode="",
        detect=partial(_successions, first, second),
        is_of_one_node=True,
    )


BY_ENDINGS: Final = {
    pair: _situation(*pair)
    for pair in ((STOP, KILL), (KILL, KILL), (KILL, STOP), (STOP, POWER_CUT), (POWER_CUT, POWER_CUT))
}
ROWS: Final = tuple(BY_ENDINGS.values())
