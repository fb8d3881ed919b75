"""The checker that says which situations a run of a library's workers did not reach."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.addons.libraries.checkers.holders import holds_of
from kingslayer.checkers.locks.hold import Hold
from kingslayer.history.checks import gap, not_applicable, passed
from kingslayer.history.effects import Effect
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.op import NEVER_HIT
from kingslayer.history.verdict import Verdict

NAMED_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class Reach:
    """The run reached the situations that the user's promises are about, such as an expiry.

    Detects: nothing that is an anomaly. It remarks if nothing expired, if no pause of a holder outlasted its lease, if
    no worker gave something back too late, and on places in the library's code that no fault has hit.

    Cannot detect: code that never ran.

    Cost: O(n log n), and one pass over the pauses for each hold.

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
        taken_over, takeover_by_pause = _takeovers(history) if self.expires else ([], [])
        reasons = (*(self._missed(taken_over, takeover_by_pause) if self.expires else ()), *unhit(history))
        check_if_no_gaps = (
            passed(self.name, takeovers=len(taken_over)) if taken_over else not_applicable(self.name, "nothing expires")
        )
        gaps = (*(gap(self.name, why) for why in reasons),)
        return Verdict(status="valid", reasons=reasons, checks=gaps or (check_if_no_gaps,))

    def _missed(self, taken_over: Sequence[Hold], takeover_by_pause: Sequence[bool]) -> Iterator[str]:
        """Yield a remark on each kind of takeover that the run did not reach."""
        if not taken_over:
            yield "nothing expired: no worker took over from a dead, slow or paused one. Give a longer time_limit"
            return
        if takeover_by_pause and not any(takeover_by_pause):
            yield "no pause outlasted a lease: no worker took over from a paused one"
        if self.gives_late and not any(hold.ending and hold.ending.invocation.f != "die" for hold in taken_over):
            yield "checks_owner was not tested: no worker released its lock or task after another had taken it over"


def _takeovers(history: History) -> tuple[list[Hold], list[bool]]:
    """Return the holds that another worker took over, and for each pause of a holder whether it saw a takeover."""
    pauses = [fault for fault in history.faults if fault.has(Effect.PAUSES)]
    taken_over: list[Hold] = []
    takeover_by_pause: list[bool] = []
    for holds in holds_of(history, None).values():
        grants_ns = sorted(hold.grant.end_ns for hold in holds)
        for hold in holds:
            begin_ns = hold.grant.end_ns
            end_ns = _end_ns(hold)
            for pause in (pause for pause in pauses if _hits(pause, hold)):
                # A pause may have delayed the grant's answer, so a takeover counts from the start of the pause.
                begin_ns = min(begin_ns, pause.active_ns or begin_ns)
                takeover_by_pause.append(_others(grants_ns, hold, pause.inject_ns, pause.end_ns or NEVER_COMPLETES))
            if _others(grants_ns, hold, begin_ns, end_ns):
                taken_over.append(hold)
    return taken_over, takeover_by_pause


def _end_ns(hold: Hold) -> int:
    """Return until when a worker believed that it had the hold.

    A release that did not succeed may have come after a takeover, so it counts until its end.
    """
    if (ending := hold.ending) is None or ending.invocation.f == "die":
        return NEVER_COMPLETES
    return ending.begin_ns if ending.answer else ending.events[-1].time


def _hits(pause: FaultWindow, hold: Hold) -> bool:
    """Return whether a pause stopped the worker of a hold after it had asked, and before it gave anything back."""
    at_ns = pause.active_ns or NEVER_COMPLETES
    until_ns = hold.ending.begin_ns if hold.ending else hold.grant.end_ns
    return hold.grant.invocation.node in pause.params.get("nodes", ()) and hold.grant.begin_ns < at_ns < until_ns


def _others(grant_times_ns: Sequence[int], hold: Hold, begin_ns: int, end_ns: int) -> bool:
    """Return whether another grant of the same thing came between two times."""
    own_grant_count = begin_ns < hold.grant.end_ns < end_ns
    grant_count = bisect_left(grant_times_ns, end_ns) - bisect_right(grant_times_ns, begin_ns)
    return grant_count > own_grant_count


def unhit(history: History) -> list[str]:
    """Return a remark if there are places in the library's code that no fault has hit."""
    sites = [site for op in history.non_client_events if op.f == NEVER_HIT for site in history.value(op, list[str])]
    more = f", and {len(sites) - NAMED_MAX} more" if len(sites) > NAMED_MAX else ""
    return [f"no fault hit these places: {', '.join(sites[:NAMED_MAX])}{more}"] if sites else []
