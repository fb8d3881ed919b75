"""Judges the answers on one key by a specification and a contract, and goes on after each use of a freedom."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Any, Generic, NamedTuple, TypeVar

from kingslayer.checkers.findings import Finding
from kingslayer.checkers.locks.hold import Hold
from kingslayer.checkers.premises import forbidden, premise_of
from kingslayer.checkers.specifications import (
    NOBODY,
    UNKNOWN,
    YES,
    AnsweredRequest,
    Specification,
    after,
    first_unexplained,
)
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import freeze

State = TypeVar("State", bound=Hashable)


class SpecifiedKey(NamedTuple, Generic[State]):
    """A lock, an election, a lease or a task.

    Attributes:
        free: a state in which it may be granted, whatever has happened before.
        explain: returns the anomaly of an answer that no order of some steps explains.
    """

    specification: Specification[State]
    initial: State
    free: State
    holds: Sequence[Hold]
    explain: Callable[[Sequence[AnsweredRequest], AnsweredRequest], Finding]

    def first_forbidden(self, history: History, steps: Sequence[AnsweredRequest], since_ns: int = 0) -> Finding | None:
        """Return the first anomaly that the contract does not allow, among the grants since a time.

        When the service has used a freedom, the state of the key is unknown. The next grant makes it known again, so
        the search begins anew there.
        """
        while since_ns < NEVER_COMPLETES:
            judged = _from_next_grant(steps, since_ns) if since_ns else steps
            wrong = first_unexplained(self.specification, self.free if since_ns else self.initial, judged)
            if wrong is None:
                break
            finding = self.explain(judged, wrong)
            if findings := forbidden(history, [finding], self.holds):
                return findings[0]
            first_ns = judged[0].operation.begin_ns if since_ns else 0
            since_ns = max(first_ns, premise_of(finding).made_ns) + 1
        return None


def left_to_rules_until_ns(history: History, findings: Iterable[Finding]) -> defaultdict[Any, int]:
    """Return, by frozen key, up to when the interval rules have dealt with its grants. They explain an anomaly better.

    Without withdrawals, a key with any finding is wrong, and needs no further judge.
    """
    has_withdrawals = bool(freedoms_of(history).contract.withdrawals)
    until_ns: defaultdict[Any, int] = defaultdict(int)
    for finding in findings:
        key = freeze(finding.key)
        until_ns[key] = max(until_ns[key], premise_of(finding).made_ns + 1 if has_withdrawals else NEVER_COMPLETES)
    return until_ns


def state_made_ns(steps: Sequence[AnsweredRequest], wrong: AnsweredRequest) -> int:
    """Return when the last grant before an answer was asked for, or an older grant that the request names."""
    grants = [step.operation for step in steps if _is_grant(step) and step is not wrong]
    earlier_ns = [grant.begin_ns for grant in grants if grant.ret < wrong.operation.invoke]
    named_ns = [grant.begin_ns for grant in grants if grant.row == wrong.grant]
    return min([max(earlier_ns, default=wrong.operation.begin_ns), *named_ns])


def _is_grant(step: AnsweredRequest) -> bool:
    return step.answer == YES and step.grant == step.operation.row


def _from_next_grant(steps: Sequence[AnsweredRequest], since_ns: int) -> list[AnsweredRequest]:
    """Return the first grant that was asked for since a time, and the steps after it. Older grants get any answer."""
    later_grants = [step for step in steps if _is_grant(step) and step.operation.begin_ns >= since_ns]
    if not later_grants:
        return []

    first = min(later_grants, key=lambda step: step.end_ns)
    known = {NOBODY, first.grant, *(step.grant for step in later_grants if step.operation.begin_ns >= first.end_ns)}
    remaining = [first]
    for step in after(steps, first.operation.begin_ns):
        is_judged = step.operation.invoke > first.operation.ret and step.grant in known
        if step is not first:
            remaining.append(step if is_judged else step._replace(answer=UNKNOWN))
    return remaining
