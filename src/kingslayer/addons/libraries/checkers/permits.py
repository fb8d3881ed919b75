"""The checker of progress for semaphores: no permit is lost."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest

from kingslayer.addons.libraries.checkers.delivery import NextHolder, is_given_back, is_refusal, told, unsettled_calls
from kingslayer.addons.libraries.checkers.holders import holds_of
from kingslayer.addons.libraries.checkers.shared import crowds
from kingslayer.addons.libraries.checkers.workers import Lives, served_ns
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.locks.hold import Hold
from kingslayer.checkers.tasks.lost import asked_for
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.verdict import Verdict


@dataclass(frozen=True, slots=True)
class AllPermits:
    """After the last fault, workers can hold all permits of a semaphore at once.

    Detects: "stuck": the semaphore is never full again, and refuses its workers for `wait_s` although a permit is free.

    Cannot detect: the loss of a permit if `acquire` waits and never refuses. If nothing expires, a dead worker or a
    call of unknown outcome may keep a permit. In both cases the verdict is unknown, if the semaphore was once full.

    Cost: O(n log n + n k), with k holders at a time.

    Why it is sound: the wait is that of NextHolder. It begins when every permit that no worker holds was given back or
    has begun to expire. A refusal counts only if no other call overlaps it, so it has lost no race. It also counts only
    if every worker without a permit is refused before the next grant or release, so no permit was reserved for a worker
    that waits in line. The rule assumes that a release frees its permit before the next holders give theirs back.

    Args:
        permits: how many workers may hold the semaphore at once.
        succession: says how long workers may have to ask, and whether permits expire.
    """

    permits: int
    succession: NextHolder
    name = "permits"

    def check(self, history: History) -> Verdict:
        """Look at the time after the last heal, and after the semaphore was last full."""
        holds = holds_of(history, None).get(None, [])
        wait_s = self.succession.wait_s
        full_groups = [(*others, last) for others, last in crowds(holds) if len(others) + 1 >= self.permits]
        filling_grants = [group[-1].grant for group in full_groups]
        healed_ns = (fault.end_ns or NEVER_COMPLETES for fault in history.faults)
        since_ns = max([0, *healed_ns, *(grant.end_ns for grant in filling_grants)])
        last_ns = max((op.events[-1].time for op in history.operations()), default=0)
        if last_ns - since_ns < wait_s * 1e9:
            return verdict_of(
                self.name, (), situations={"grants": len(holds), "grants_of_the_last_permit": len(filling_grants)}
            )

        never_full = f"after {seconds(since_ns)[0]}, the workers never held all {self.permits} permits at once"
        possible_leaks = self._doubts(history, holds)
        since_ns = max([since_ns, *(end_ns for _, end_ns in possible_leaks if end_ns < NEVER_COMPLETES)])
        periods = [*self._stuck_periods(history, holds, max(since_ns, served_ns(history)))]
        refusals = [op for _, refused in periods for op in refused]
        if not asked_for(wait_s, refusals):
            # Without enough refusals, nothing is proved. The verdict is unknown if the semaphore was once full, and has
            # not been for `wait_s`.
            has_shrunk = full_groups and last_ns - min(hold.until_ns for hold in full_groups[-1]) >= wait_s * 1e9
            make_check = checks.not_checked if has_shrunk else checks.gap
            unproved = make_check(self.name, f"{never_full}: a permit may be lost")
            return verdict_of(self.name, (), checks=[unproved])

        # The witness is the last of the periods with the most holders.
        holders, refused = max(reversed(periods), key=lambda period: len(period[0]))
        summary = f"{never_full}: {len(refusals):,} calls were refused while at most {len(holders)} were held"
        if leak := next((call for call, end_ns in possible_leaks if end_ns == NEVER_COMPLETES), None):
            reason = f"{summary}; the {leak.invocation.f} at {seconds(leak.begin_ns)[0]} may have left one taken"
            return Verdict(status="unknown", reasons=(f"{reason}, and nothing is known to expire",))

        last_full_ns = filling_grants[-1].begin_ns if filling_grants else 0
        suspects = [
            call for call, _ in possible_leaks if call.outcome == "info" and call.events[-1].time > last_full_ns
        ][:1]
        summary += "".join(f"; {told(call)}" for call in suspects)
        evidence = events_of(
            *filling_grants[-1:], *suspects, refusals[0], *(hold.grant for hold in holders), refused[-1]
        )
        why = f"But only {len(holders)} of {self.permits} permits were held."
        return verdict_of(self.name, [Finding("stuck", summary, evidence, why=why, wrong=refused[-1])])

    def _doubts(self, history: History, holds: Sequence[Hold]) -> list[tuple[RecordedOperation, int]]:
        """Return the calls that may have left a permit taken, each with the time from which it must come back."""
        lives = Lives(history)
        succession = self.succession
        unreleased = [hold for hold in holds if not is_given_back(history, hold)]
        unknown = unsettled_calls(history, holds, {hold.grant.row for hold in unreleased})
        leaks = [(call, succession.gone_ns(call, lives)) for call in unknown]
        for hold in unreleased:
            if hold.ending is None and lives.of(hold.grant):  # the worker is gone, and never released its permit
                leaks.append((hold.grant, succession.gone_ns(hold.grant, lives)))
            elif hold.ending:
                leaks.append((hold.ending, hold.ending.events[-1].time if succession.expires else NEVER_COMPLETES))
        return leaks

    def _stuck_periods(
        self, history: History, holds: Sequence[Hold], since_ns: int
    ) -> Iterator[tuple[list[Hold], list[RecordedOperation]]]:
        """Yield the holds and the refusals of each time in which a permit was free, and no worker could get it."""
        slots = {op.invocation.node for op in history.operations() if op.begin_ns > since_ns}
        holds = [hold for hold in holds if hold.until_ns > since_ns]
        for refused in _lone_refusals([*history.operations()], since_ns):
            holders = [hold for hold in holds if hold.grant.end_ns < refused[0].begin_ns < hold.until_ns]
            holding_or_refused = {op.invocation.node for op in (*refused, *(hold.grant for hold in holders))}
            covers_all_workers = holding_or_refused >= slots
            if len(holders) < self.permits and covers_all_workers:
                yield holders, refused


def _lone_refusals(operations: Sequence[RecordedOperation], since_ns: int) -> Iterator[list[RecordedOperation]]:
    """Yield the refusals that overlap no other call, in groups between which something else happened."""
    group: list[RecordedOperation] = []
    busy_until_ns = since_ns
    for call, following in zip_longest(operations, operations[1:]):
        end_ns = call.completion.time if call.completion else NEVER_COMPLETES
        is_alone = busy_until_ns < call.begin_ns and (following is None or end_ns < following.begin_ns)
        if is_refusal(call) and is_alone:
            group.append(call)
        if group and (following is None or not is_refusal(following)):
            yield group
            group = []
        busy_until_ns = max(busy_until_ns, end_ns)
