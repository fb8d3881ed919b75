"""The checker that says which situations a run of a library's workers did not reach."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from kingslayer.checkers.locks.holders import GRANTS, Hold, holds_of
from kingslayer.history.effects import Effect
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.verdict import Verdict

NEVER_HIT: Final = "never-hit"
"""`f` of the event whose value lists the places in the library's code that no fault has hit, the rarest first."""
NAMED_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class Reach:
    """What the user's promises are about has happened at least once.

    Detects: nothing that is an anomaly. It remarks if nothing expired, if no pause outlasted a lease, if no worker gave
    something back too late, and on places in the library's code that no fault has hit.

    Cannot detect: code that never ran.

    Cost: O(n log n), and one pass over the holds that were lost for each pause.

    Why it is sound: it accuses nobody.

    Args:
        expires: whether the workers were to let holds expire.
        gives_late: whether they were to give something back after another worker had got it.
    """

    expires: bool
    gives_late: bool
    name = "reach"

    def check(self, history: History) -> Verdict:
        """Return the remarks as reasons."""
        return Verdict(status="valid", reasons=(*(self._missed(history) if self.expires else ()), *unhit(history)))

    def _missed(self, history: History) -> Iterator[str]:
        lost = [*_lost(history)]
        if not lost:
            yield "nothing expired: no worker got what a dead, slow or paused one had. Give a longer time_limit"
            return
        slots = {each.invocation.node for each in history.operations([*GRANTS])}
        pauses = [
            each for each in history.faults if each.has(Effect.PAUSES) and slots & {*each.params.get("nodes", ())}
        ]
        if pauses and not any(
            hold.grant.invocation.node in pause.params["nodes"]
            and pause.inject_ns < at_ns < (pause.end_ns or NEVER_COMPLETES)
            for pause in pauses
            for hold, at_ns in lost
        ):
            yield "no pause outlasted a lease: no worker got what a paused one had"
        if self.gives_late and not any(hold.ending and hold.ending.invocation.f != "die" for hold, _ in lost):
            yield "checks_owner was not tested: no worker gave something back after another one had got it"


def _lost(history: History) -> Iterator[tuple[Hold, int]]:
    """Yield each hold that another worker got before it was given back, and the time of that."""
    for holds in holds_of(history, None).values():
        granted = sorted((hold.grant.end_ns, hold.grant.who) for hold in holds)
        for hold in holds:
            ending = hold.ending
            if ending is None or ending.invocation.f == "die":
                until_ns = NEVER_COMPLETES
            else:  # a call that a fault holds up may find that it comes too late
                until_ns = ending.begin_ns if ending.answer else ending.events[-1].time
            at = bisect_left(granted, (hold.grant.begin_ns, ""))
            later = (at_ns for at_ns, who in granted[at : at + 3] if who != hold.grant.who)
            if (at_ns := next(later, NEVER_COMPLETES)) < until_ns:
                yield hold, at_ns


def unhit(history: History) -> list[str]:
    """Return a remark if there are places in the library's code that no fault has hit."""
    sites = [site for op in history.non_client_events if op.f == NEVER_HIT for site in history.value(op, list[str])]
    more = f", and {len(sites) - NAMED_MAX} more" if len(sites) > NAMED_MAX else ""
    return [f"no fault hit these places: {', '.join(sites[:NAMED_MAX])}{more}"] if sites else []
