"""The checker of exclusion without tokens: one worker at a time has a task, a lock or the leadership."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.leases.lifetimes import CLOCKS_AGREE
from kingslayer.checkers.words import seconds
from kingslayer.history import NEVER_COMPLETES, History, Operation
from kingslayer.verdict import Verdict

GRANTS: Final = {
    "claim": ("double claim", "the task {}"),
    "acquire": ("double grant", "the lock"),
    "lead": ("two leaders at once", "the leadership"),
}
"""The operations that grant something: the kind of their anomaly, and the words for what they grant."""

HOLDS_MIN: Final = 5
"""A valid verdict needs so many certain holds."""


@dataclass(slots=True)
class Hold:
    """What a worker got by one operation.

    Attributes:
        grant: that operation.
        expiry_ns: the hold does not expire before this time.
        ending: the worker's next operation, which ends or renews the hold.
        disturbed_ns: from this time on, a former holder may have ended the hold.
    """

    grant: Operation
    expiry_ns: int
    ending: Operation | None = None
    disturbed_ns: int = NEVER_COMPLETES

    @property
    def late(self) -> Operation | None:
        """The ending, if it gives something back that the worker may have lost by then."""
        if self.ending is None or self.ending.invocation.f in GRANTS:
            return None
        return self.ending if self.ending.end_ns > min(self.expiry_ns, self.disturbed_ns) else None

    @property
    def completion(self) -> Operation | None:
        """The ending, if it certainly completed the task."""
        ending = self.ending
        return ending if ending and ending.invocation.f == "complete" and ending.answer and not self.late else None

    @property
    def until_ns(self) -> int:
        """The earliest time at which the next worker may get the same thing."""
        if self.completion:
            return self.disturbed_ns
        return min(self.expiry_ns, self.disturbed_ns, self.ending.begin_ns if self.ending else NEVER_COMPLETES)


@dataclass(frozen=True, slots=True)
class OneHolder:
    """One worker at a time has a task, a lock or the leadership, and nobody gets a completed task.

    Detects: "double claim", "claimed after its completion", "double grant" and "two leaders at once".

    Cannot detect: a hold that outlives its timeout; a late completion that is accepted; grants of unknown outcome.

    Cost: O(n log n), and one pass over the holds of the same thing for each late ending.

    Why it is sound: of two grants, one took effect first, and its hold must have ended before the other one returned.
    Two grants are an anomaly only if that is impossible in both orders. A hold may end as soon as its worker invokes
    anything else, or when its timeout has passed since the *invocation* of the grant. Without `checks_owner`, it may
    also end by a late call of a former holder. That can make its own ending late in turn. A completion counts only if
    it returned before its claim could have been lost.

    Args:
        timeout_s: how long a hold lasts at least; None: until its worker ends it.
        checks_owner: whether the calls of a former holder are promised to change nothing.
    """

    timeout_s: float | None = None
    checks_owner: bool = False
    name = "one holder"

    def check(self, history: History) -> Verdict:
        """Report the first anomaly of each thing. The verdict is unknown if workers did not take turns."""
        things = holds_of(history, self.timeout_s)
        found: list[Finding] = []
        for task, holds in things.items():
            if not self.checks_owner:
                _disturb(holds)
            if pair := next(_conflicts(holds), None):
                found.append(_finding(task, holds, *pair))
        certain = [hold.grant.who for holds in things.values() for hold in holds if hold.grant.end_ns < hold.until_ns]
        if not found and (len(certain) < HOLDS_MIN or len(set(certain)) < 2):
            reason = f"only {len(certain)} grants to {len(set(certain))} workers could be checked"
            return Verdict(
                status="unknown", reasons=(f"{reason}, and a verdict needs {HOLDS_MIN} grants to 2 workers",)
            )
        proved = f"In {len(certain):,} grants, no worker got what another one still had."
        return verdict_of(self.name, found, proved=proved)


def holds_of(history: History, timeout_s: float | None) -> dict[str | None, list[Hold]]:
    """Return the holds of each task. Those of the lock or the leadership have the key None."""
    things: dict[str | None, list[Hold]] = defaultdict(list)
    last: dict[str, Hold] = {}
    length_ns = NEVER_COMPLETES if timeout_s is None else int(timeout_s * (1 - CLOCKS_AGREE) * 1e9)
    for operation in history.operations():
        if hold := last.pop(operation.who, None):
            hold.ending = operation
        if operation.answer and operation.invocation.f in GRANTS:
            last[operation.who] = Hold(operation, min(operation.begin_ns + length_ns, NEVER_COMPLETES))
            things[operation.answer.value].append(last[operation.who])
    return dict(things)


def _disturb(holds: Sequence[Hold]) -> None:
    """Note for each hold from when on a late call may have ended it."""
    calls = [hold.late for hold in holds if hold.late]
    while calls:
        call = calls.pop()
        for hold in holds:
            if hold.grant.begin_ns <= call.end_ns:
                was_late = hold.late
                hold.disturbed_ns = min(hold.disturbed_ns, call.begin_ns)
                if hold.late and not was_late:
                    calls.append(hold.late)


def _conflicts(holds: Sequence[Hold]) -> Iterator[tuple[Hold, Hold]]:
    """Yield the pairs of holds of which neither can have come first."""
    active: list[Hold] = []
    for second in sorted(holds, key=lambda hold: hold.grant.end_ns):
        active = [first for first in active if second.grant.end_ns < first.until_ns]
        yield from ((first, second) for first in active if first.grant.end_ns < second.until_ns)
        active.append(second)


def _finding(task: str | None, holds: Sequence[Hold], first: Hold, second: Hold) -> Finding:
    kind, what = GRANTS[first.grant.invocation.f]
    one, other = seconds(first.grant.end_ns, second.grant.end_ns)
    why = f"{first.grant.who} had not given it back"
    if first.completion and first.completion.end_ns < second.grant.begin_ns:
        kind, why = "claimed after its completion", f"{first.grant.who} had completed it"
    elif first.completion and first.completion.begin_ns <= second.grant.end_ns:
        why = f"{first.grant.who} completed it, and never gave it back"
    elif first.expiry_ns < NEVER_COMPLETES:
        why += ", and it had not expired"
    summary = f"{first.grant.who} got {what.format(task)} at {one}, and {second.grant.who} got it at {other}: {why}"
    late = (hold.late for hold in holds if hold.late and hold.late.end_ns >= first.grant.begin_ns)
    cause = next((call for call in late if call.begin_ns <= second.grant.end_ns), None)
    if cause:
        summary += f". Meanwhile {cause.who}, whose time was over, called {cause.invocation.f}"
    evidence = filter(None, (first.grant, first.ending, cause, second.grant, second.completion))
    return Finding(kind, summary, events_of(*evidence), task, wrong=second.grant, why=why)
