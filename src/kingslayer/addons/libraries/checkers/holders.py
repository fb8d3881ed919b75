"""The checker of exclusion without tokens: one worker at a time has a task, a lock or the leadership."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from kingslayer.addons.libraries.checkers.workers import AGAIN, Life, Lives, name_of, was_cancelled
from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.locks.hold import Hold, conflicts
from kingslayer.checkers.locks.late_calls import HoldDisturbance
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.telling_answers import contended
from kingslayer.checkers.words import seconds
from kingslayer.contract.expiry import earliest_expiry_ns
from kingslayer.history.causes import Cause
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.verdict import Verdict

GRANTS: Final = {
    "claim": ("double claim", "the task {}"),
    "acquire": ("double grant", "the lock"),
    "lead": ("two leaders at once", "the leadership"),
}
"""The operations that grant something: the kind of their anomaly, and the words for what they grant."""

HOLDS_MIN: Final = 5
"""A valid verdict needs this many certain holds."""

LATE_NS: Final = 100_000_000
"""A worker that starts this long after the first one is a newcomer."""


@dataclass(frozen=True, slots=True)
class OneHolder:
    """One worker at a time has a task, a lock or the leadership, and nobody gets a completed task.

    Detects: "double claim", "claimed after its completion", "double grant" and "two leaders at once".

    Cannot detect: a hold that outlives its timeout; a late completion that is accepted; grants of unknown outcome.

    Cost: O(n log n), and one pass over the holds of the same thing for each conflict that is excused.

    Why it is sound: of two grants, one took effect first, and its hold must have ended before the other one returned.
    Two grants are an anomaly only if that is impossible in both orders. A hold may end as soon as its worker invokes
    anything else, or when its timeout has passed since the *invocation* of the grant. Without `checks_owner`, it may
    also end by a late call of a former holder, such as a release that is tried again. That can make its own ending late
    in turn. A late call of unknown outcome may take effect at any later time, but only once: so each one excuses all up
    to the first conflict that nothing else explains. A hold may end when its worker's process dies. After a cancelled
    request, the same object may be granted what that request got, so its timeouts count from there. A completion counts
    only if it returned before its claim could have been lost.

    Args:
        timeout_s: how long a hold lasts at least; None: until its worker ends it.
        checks_owner: whether the calls of a former holder are promised to change nothing.
    """

    timeout_s: float | None = None
    checks_owner: bool = False
    name = "one holder"

    def check(self, history: History) -> Verdict:
        """Report the first anomaly of each task or lock. The verdict is unknown if workers did not take turns."""
        holds_by_key = holds_of(history, self.timeout_s)
        findings: list[Finding] = []
        symptoms: list[Symptom] = []
        for task, holds in holds_by_key.items():
            if not self.checks_owner:
                symptoms += HoldDisturbance(holds).symptoms(name_of)
            if pair := next(conflicts(holds), None):
                findings.append(_finding(history, task, holds, *pair))

        certain_holders = [
            hold.grant.who for holds in holds_by_key.values() for hold in holds if hold.grant.end_ns < hold.until_ns
        ]
        if not findings and (len(certain_holders) < HOLDS_MIN or len(set(certain_holders)) < 2):
            reason = f"only {len(certain_holders)} grants to {len(set(certain_holders))} workers could be checked"
            reason += f", and a verdict needs {HOLDS_MIN} grants to 2 workers"
            return Verdict(
                status="unknown",
                reasons=(reason,),
                cause=Cause.TOO_FEW_OPERATIONS,
            )

        proved = f"In {len(certain_holders):,} grants, no worker got what another one still had."
        situations = {
            "contended_requests": contended_requests(history, holds_by_key.values()),
            "grants": len(certain_holders),
        }
        return judged(self.name, history, symptoms, situations, found=findings, proved=proved)


def contended_requests(history: History, things: Iterable[Sequence[Hold]]) -> int:
    """Count the requests that were open while another worker certainly held something."""
    held = ((None, hold.grant.end_ns, hold.until_ns) for holds in things for hold in holds)
    return contended(history.operations(GRANTS), held, by_key=False)


def holds_of(history: History, timeout_s: float | None) -> dict[str | None, list[Hold]]:
    """Return the holds of each task. Those of the lock or the leadership have the key None."""
    holds_by_key: dict[str | None, list[Hold]] = defaultdict(list)
    open_holds: dict[str, Hold] = {}
    last_of_slot: dict[str | None, Hold] = {}
    ttl_ns = NEVER_COMPLETES if timeout_s is None else timeout_s * 1e9
    lives = Lives(history)
    first_cancelled_ns: dict[tuple[str | None, Life | None], int] = {}

    for operation in history.operations():
        # A worker's next operation ends its hold.
        if hold := open_holds.pop(operation.who, None):
            life = lives.of(hold.grant)
            hold.ending = None if life and life.gone_ns < operation.begin_ns else operation  # the dead send nothing
            hold.is_undelivered = lives.is_undelivered(operation)
        elif lives.is_undelivered(operation):
            continue
        elif operation.invocation.value == AGAIN and operation.invocation.node in last_of_slot:
            last_of_slot[operation.invocation.node].retries.append(operation)

        if operation.invocation.f not in GRANTS or operation.outcome == "fail":
            continue
        worker = (operation.invocation.node, life := lives.of(operation))
        if was_cancelled(operation):
            first_cancelled_ns.setdefault(worker, operation.begin_ns)
        elif operation.answer:
            # A cancelled request may have started this hold, so the timeout counts from that request.
            expiry_ns = earliest_expiry_ns(first_cancelled_ns.get(worker, operation.begin_ns), ttl_ns)
            hold = Hold(operation, expiry_ns, life.alive_ns if life else NEVER_COMPLETES)
            open_holds[operation.who] = hold
            last_of_slot[operation.invocation.node] = hold
            holds_by_key[operation.answer.value if operation.invocation.f == "claim" else None].append(hold)
    return dict(holds_by_key)


def why_held(kind: str, holder: str, first: Hold, second: Hold) -> tuple[str, str]:
    """Return the kind of a conflict, which is usually `kind`, and why the first hold was not over."""
    if first.completion_before(second):
        return "claimed after its completion", f"{holder} had completed it"
    if first.completion and first.completion.begin_ns <= second.grant.end_ns:
        return kind, f"{holder} completed it, and never gave it back"
    unexpired = ", and it had not expired" if first.expiry_ns < NEVER_COMPLETES else ""
    return kind, f"{holder} had not given it back{unexpired}"


def _finding(history: History, task: str | None, holds: Sequence[Hold], first: Hold, second: Hold) -> Finding:
    """Return the anomaly of two conflicting holds, with a possible cause: a late call, a retry or a new worker."""
    kind, what = GRANTS[first.grant.invocation.f]
    first_at, second_at = seconds(first.grant.end_ns, second.grant.end_ns)
    holder = name_of(first.grant)
    kind, why = why_held(kind, holder, first, second)
    summary = (
        f"{holder} got {what.format(task)} at {first_at}, and {name_of(second.grant)} got it at {second_at}: {why}"
    )
    evidence = [first.grant, first.ending, second.grant, second.completion]

    # Look for a former holder's late call that may have taken effect between the two grants.
    ended_late = [hold for hold in holds if hold.late and hold.late.end_ns >= first.grant.begin_ns]
    late_hold = next(
        (hold for hold in reversed(ended_late) if hold.late and hold.late.begin_ns <= second.grant.end_ns), None
    )
    if late_hold and late_hold.late:
        summary += f". Meanwhile {name_of(late_hold.late)}, whose time was over, called {late_hold.late.invocation.f}"
        evidence += [late_hold.grant, late_hold.late]
    elif retry := next((retry for hold in holds for retry in hold.retries if _is_between(retry, first, second)), None):
        summary += f". Meanwhile {name_of(retry)} tried its release again"
        evidence.append(retry)
    elif newcomer := _newcomer(history, first.grant.end_ns, second.grant.end_ns):
        summary += f". Meanwhile {name_of(newcomer)} had started, and made its object"
    return Finding(kind, summary, events_of(*filter(None, evidence)), task, wrong=second.grant, why=f"But {why}.")


def _is_between(call: RecordedOperation, first: Hold, second: Hold) -> bool:
    """Return whether a call may have taken effect between the grants of two holds."""
    return call.events[-1].time >= first.grant.begin_ns and call.begin_ns <= second.grant.end_ns


def _newcomer(history: History, begin_ns: int, end_ns: int) -> RecordedOperation | None:
    """Return the first operation of a worker that started between two times, more than LATE_NS after the first one."""
    first_op_by_slot: dict[str | None, RecordedOperation] = {}
    for operation in history.operations():
        first_op_by_slot.setdefault(operation.invocation.node, operation)
    begin_ns = max(begin_ns, min(op.begin_ns for op in first_op_by_slot.values()) + LATE_NS)
    return next((op for slot, op in first_op_by_slot.items() if slot and begin_ns < op.begin_ns <= end_ns), None)
