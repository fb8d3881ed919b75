"""Judges the answers on one key by a specification and a contract, and goes on after each use of a freedom."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from itertools import pairwise
from typing import Any, Final, Generic, NamedTuple, TypeVar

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
    before,
    first_unexplained,
    fit_as_they_returned,
)
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import freeze

State = TypeVar("State", bound=Hashable)
STATUS: Final = "status"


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

    def first_forbidden(
        self, history: History, steps: Sequence[AnsweredRequest], of_rules: Sequence[Finding]
    ) -> Finding | None:
        """Return the first anomaly that the contract does not allow.

        The holds in which the interval rules have found something are left to those, which explain an anomaly better.
        Without withdrawals such a key is wrong, and needs no further judge.
        """
        if of_rules and not freedoms_of(history).contract.withdrawals:
            return None
        cuts_ns = sorted({premise_of(finding).made_ns + 1 for finding in of_rules})
        for since_ns, until_ns in pairwise([0, *cuts_ns, NEVER_COMPLETES]):
            if finding := self._first_since(since_ns, history, [*before(steps, until_ns)]):
                return finding
        return None

    def _first_since(self, since_ns: int, history: History, steps: Sequence[AnsweredRequest]) -> Finding | None:
        """Judge the grants since a time.

        When the service has used a freedom, the state of the key is unknown. The next grant makes it known again, so
        the search begins anew there.
        """
        while True:
            judged = _from_next_grant(steps, since_ns) if since_ns else steps
            initial = self.free if since_ns else self.initial
            if fit_as_they_returned(self.specification, initial, judged):
                return None
            wrong = first_unexplained(self.specification, initial, judged)
            if wrong is None:
                return None
            finding = self.explain(judged, wrong)
            if findings := forbidden(history, [finding], self.holds):
                return findings[0]
            may_have_changed = any(freedoms_of(history).permissions("", premise_of(finding)))
            if wrong.request == STATUS and not may_have_changed:  # only this answer was free, so the state is known
                steps = [step for step in steps if step.operation is not wrong.operation]
                continue
            first_ns = judged[0].operation.begin_ns if since_ns else 0
            since_ns = max(first_ns, premise_of(finding).made_ns) + 1


def findings_by_key(findings: Iterable[Finding]) -> defaultdict[Any, list[Finding]]:
    """Group findings by their frozen keys."""
    by_key = defaultdict(list)
    for finding in findings:
        by_key[freeze(finding.key)].append(finding)
    return by_key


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
