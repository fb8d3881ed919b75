"""The checker that counts how often a run has tested each promise about holds.

A *hold* is one grant. Its holder is *rightful* until the hold ends. In a *handover*, another client gets a key after a
release; in a *takeover*, without one.

`played` lists each call on a hold as a `Cycle`: the hold's state, and the operation. TAKEN means that another client
has the key, RETAKEN that the same client has got it anew, and FINISHED that it was given back. NOTHING stands for a
silent holder. REPORTS are what a worker says about a task. A result `not_checked` makes the verdict unknown.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from kingslayer.checkers.findings import verdict_of
from kingslayer.checkers.leases.lifetimes import CLOCKS_AGREE, QuietPeriods
from kingslayer.checkers.life_cycles import NOTHING, RIGHTFUL, Cycle, State, by_key, calls_by_state, played
from kingslayer.checkers.locks.hold import Hold
from kingslayer.checkers.tasks.operations import REPORTS
from kingslayer.history import checks
from kingslayer.history.history import History, Operation
from kingslayer.history.op import DISCONNECT
from kingslayer.history.verdict import Verdict

_QUESTIONS: Final = ("extend", "renew", "keep_alive", "is_held", "read")
_REQUESTS: Final = (*_QUESTIONS, "release", "resign", "revoke", *REPORTS)
_FORMER: Final = (State.TAKEN, State.RETAKEN, State.FINISHED)

TRIES_MIN: Final = 3
"""An operation has never worked if it failed this often outside of faults. One or two errors may be bad luck."""


@dataclass(frozen=True)
class Holders:
    """Each operation has worked for a rightful holder. The counts say how often each promise was tested.

    Detects: an operation that always ends in an error for the rightful holder. A release whose effect was never seen.
    Cannot detect: whether the service or the description is at fault.
    Cost: O(n log n), and quadratic in the calls on one hold.
    Why it is sound: it never accuses; it only withholds the verdict valid.

    Args:
        holds: reads the holds of a history.
        further_counts: counts the situations that only this workload has.
        late_ns: a hold is long expired this long after its time to live.
        delay_ns: the lock delay that the service declares.
        needs_handover: a run without faults must show that a release frees its key.
    """

    holds: Callable[[History], Iterable[Hold]]
    further_counts: Callable[[History], Mapping[str, int]] | None = None
    late_ns: float = math.inf
    delay_ns: int = 0
    needs_handover: bool = False
    name = "holders"

    def check(self, history: History) -> Verdict:
        """Return one check with the counts, and one for each piece of evidence that is missing."""
        holds = [*self.holds(history)]
        counts = self._counts(history, holds)
        results = [checks.not_checked(self.name, why) for why in _never_worked(history, holds)]

        has_releases = any(hold.released for hold in holds)
        lacks_handover = has_releases and not counts["handovers"]
        if self.needs_handover and lacks_handover and not history.faults:
            why = (
                "no client got what another one had given back before its time to live was over, so giving it back "
                "may free nothing. If the service delays the next grant, say how long as lock_delay_s"
            )
            results.append(checks.not_checked(self.name, why))

        if occurred := {name: count for name, count in counts.items() if count}:
            results.append(checks.passed(self.name, **occurred))
        elif not results:
            results.append(checks.not_applicable(self.name, "no client used what it was granted"))
        return verdict_of(self.name, (), checks=results)

    def _counts(self, history: History, holds: Sequence[Hold]) -> dict[str, int]:
        """Count the situations that test a promise, under the names that the table of promises uses."""
        cycles = Counter(played(history, holds, self.late_ns))
        successions = [pair for of_key in by_key(holds) for pair in pairwise(of_key)]

        closed_ns = {close.invocation.key: close.begin_ns for close in history.operations([DISCONNECT])}

        def count(states: Sequence[State], fs: Sequence[str]) -> int:
            return sum(cycles[Cycle(state, f)] for state in states for f in fs)

        return {
            "answers_to_holders": count(RIGHTFUL, _REQUESTS),
            "successive_grants": len(successions),
            "handovers": sum(self._is_handover(*pair) for pair in successions),
            "takeovers": count([State.TAKEN], [NOTHING]),
            "grants_after_a_disconnect": sum(
                hold.since_ns >= closed_ns.get(hold.key, math.inf) for _, hold in successions
            ),
            "questions_of_former_holders": count(_FORMER, _QUESTIONS),
            "questions_long_after_expiry": count([State.LONG_EXPIRED], _QUESTIONS),
            "reports_of_former_workers": count([State.TAKEN], REPORTS),
            "reports_on_replaced_claims": count([State.RETAKEN], REPORTS),
            "repeated_reports": count([State.FINISHED], REPORTS),
            **(self.further_counts(history) if self.further_counts else {}),
        }

    def _is_handover(self, hold: Hold, successor: Hold) -> bool:
        """Return whether a grant came so soon after a release that the old hold's expiry does not explain it."""
        renewed_ns = max(renewal.begin_ns for renewal in (hold.grant, *hold.renewed))
        # This is the earliest grant that an expiry allows: the TTL on a clock that runs fast, plus the lock delay.
        is_early = successor.since_ns < renewed_ns + hold.ttl_ns * (1 - CLOCKS_AGREE) + self.delay_ns
        return bool(hold.released) and is_early and successor.holder != hold.holder


def _never_worked(history: History, holds: Sequence[Hold]) -> Iterator[str]:
    """Yield a sentence for each operation that never succeeded for a rightful holder, despite tries outside faults."""
    quiet = QuietPeriods(history)
    tries: dict[str, list[Operation]] = defaultdict(list)
    for state, call in calls_by_state(holds):
        if state in RIGHTFUL and call.invocation.f in _REQUESTS:
            tries[call.invocation.f].append(call)

    for f, calls in tries.items():
        outside_faults = [call for call in calls if call.events[-1].time < quiet.until_ns(call.begin_ns)]
        if len(outside_faults) >= TRIES_MIN and not any(call.answer for call in calls):
            error = outside_faults[-1].events[-1].error or "no answer"
            yield f"`{f}` never worked for a rightful holder, in {len(calls):,} tries; the last error: {error}"
