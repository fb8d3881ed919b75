"""The times to live on one key of a user's primitive. A timer is the row of the request that has started it."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterable
from typing import Any, Final

from kingslayer.checkers.specifications import NO, UNKNOWN, AnsweredRequest
from kingslayer.contract.expiry import CLOCKS_AGREE
from kingslayer.primitives.operation import Role
from kingslayer.primitives.requests import EXPIRE, Request
from kingslayer.primitives.rules import StepRule
from kingslayer.primitives.signatures import OWNERS
from kingslayer.units import SECOND_NS

_OF_ONE_REQUEST: Final = frozenset(("node", "begin_s", "end_s", "near_fault", "result"))
"""By these attributes, a step function can tell equal requests apart."""

Pins = frozenset[tuple[int, int]]
"""Rows of lost requests that have taken effect, each with a time by which it did. Their timers count from then."""


class Expiry(Request):
    """The request `expire`. It notes whether the step function reads what differs between timers of one kind."""

    was_told_apart = False

    @classmethod
    def of(cls, request: Request) -> Expiry:
        """Return the expiry of a request's time to live."""
        return cls(**vars(request) | {"f": EXPIRE, "outcome": "ok"})

    def __getattribute__(self, name: str) -> Any:
        if name in _OF_ONE_REQUEST:
            self.was_told_apart = True
        return super().__getattribute__(name)


class Timers:
    """Says which timers may have run out before a step, and which must have. Both mappings are by row."""

    def __init__(self, rule: StepRule, steps: dict[int, AnsweredRequest], requests: dict[int, Request]) -> None:
        self._within_s = rule.expires_within_s
        self._steps = steps
        self._holders = _holders_of(requests)
        self._overdue: dict[tuple[int, int, Pins], frozenset[int]] = {}

        timed = [row for row, step in steps.items() if step.ttl_ns and step.answer != NO]
        self._by_expiry = sorted(timed, key=self._expiry_ns)
        # By holder, the requests that may have started a time to live.
        self._starts: dict[Hashable, list[AnsweredRequest]] = defaultdict(list)
        for row in timed:
            self._starts[self._holders[row]].append(steps[row])

        # Timers of one kind come from equal requests, and have the same deadline.
        self._kinds = {
            row: row if steps[row].answer == UNKNOWN else repr((requests[row].arguments, requests[row].grant))
            for row in timed
        }

        self._pauses_ns: list[int] = []
        lost_ttls_ns = [steps[row].ttl_ns for row in timed if steps[row].answer == UNKNOWN]
        if lost_ttls_ns and self._within_s is not None:
            self._pauses_ns = _pauses_ns(steps.values(), min(lost_ttls_ns) + int(self._within_s * SECOND_NS))

    def due_count(self, step: AnsweredRequest) -> int:
        """Return how many timers of the key may have run out before a step."""
        return bisect_right(self._by_expiry, min(step.end_ns, step.latest_ns), key=self._expiry_ns)

    def due_by_kind(self, running: frozenset[int], due_count: int) -> list[list[int]]:
        """Return the due timers of each kind, the oldest first."""
        by_kind = defaultdict(list)
        for row in self._by_expiry[:due_count]:
            if row in running:
                by_kind[self._kinds[row]].append(row)
        return [*by_kind.values()]

    def overdue(self, step: AnsweredRequest, pins: Pins) -> frozenset[int]:
        """Return the timers that must have run out before a step."""
        moment = (step.operation.row, step.latest_ns, pins)
        if moment not in self._overdue:
            self._overdue[moment] = self._find_overdue(step, dict(pins))
        return self._overdue[moment]

    def pin_of(self, step: AnsweredRequest) -> Pins:
        """Return the pin of a lost request that takes effect now; nothing if no pause follows on its key.

        The request has taken effect by the time to which the search has come. The next pause is a later bound, and so
        a safe one. It keeps the search from having one state for each answer.
        """
        pause = bisect_left(self._pauses_ns, step.latest_ns)
        if step.answer != UNKNOWN or pause == len(self._pauses_ns):
            return frozenset()
        return frozenset({(step.operation.row, self._pauses_ns[pause])})

    def after(self, running: frozenset[int], step: AnsweredRequest) -> frozenset[int]:
        """Return the timers that run after a successful step. A renewal or an end stops the old timers of its grant."""
        if step.request in (Role.RENEW, Role.END):
            running = frozenset(row for row in running if self._steps[row].grant != step.grant)
        return running | {step.operation.row} if step.ttl_ns else running

    def _find_overdue(self, step: AnsweredRequest, pinned_ns: dict[int, int]) -> frozenset[int]:
        if self._within_s is None:
            return frozenset()

        def end_ns(start: AnsweredRequest) -> int:
            return pinned_ns.get(start.operation.row, start.end_ns)

        due_by_grant = defaultdict(list)
        for row in self._by_expiry[: self.due_count(step)]:
            due_by_grant[self._holders[row], self._steps[row].grant].append(self._steps[row])

        overdue: set[int] = set()
        for (holder, grant), timers in due_by_grant.items():
            # A server that knows a holder by its name may take any of its requests as a renewal, such as a second TAKE.
            starts = [start for start in self._starts[holder] if step.may_be_after(start.operation.begin_ns)]
            # A renewal of this grant replaces the timer itself, and no request excuses its own lateness.
            others = [start for start in starts if (start.request, start.grant) != (Role.RENEW, grant)]
            restarted_ns = max((end_ns(start) for start in others if start.operation is not step.operation), default=0)
            # A server need not shorten a grant for a renewal that asks for less time.
            limit_ns = max(start.ttl_ns for start in starts) * (1 + CLOCKS_AGREE) + self._within_s * SECOND_NS
            overdue.update(
                timer.operation.row for timer in timers if step.calm_ns(max(end_ns(timer), restarted_ns)) > limit_ns
            )
        return frozenset(overdue)

    def _expiry_ns(self, row: int) -> int:
        return self._steps[row].valid_until_ns


def _pauses_ns(steps: Iterable[AnsweredRequest], longer_than_ns: int) -> list[int]:
    """Return the beginnings of the long times in which no request on a key was on its way to an answer."""
    answered = sorted((step for step in steps if step.answer != UNKNOWN), key=lambda step: step.operation.begin_ns)
    pauses_ns = []
    busy_until_ns = answered[0].end_ns if answered else 0
    for step in answered:
        if step.operation.begin_ns - busy_until_ns > longer_than_ns:
            pauses_ns.append(busy_until_ns)
        busy_until_ns = max(busy_until_ns, step.end_ns)
    return pauses_ns


def _holders_of(requests: dict[int, Request]) -> dict[int, Hashable]:
    """Return, by row, whose time to live each request concerns.

    The holder is the owner that the request names, or that another request of the same grant names. Without an owner,
    the holder is the grant. None stands for the key.
    """
    owner_by_row = {
        row: request.arguments[name] for row, request in requests.items() for name in OWNERS & {*request.arguments}
    }
    owner_by_grant = {requests[row].grant: owner for row, owner in owner_by_row.items()}
    return {
        row: owner_by_row.get(row) or owner_by_grant.get(request.grant, request.grant)
        for row, request in requests.items()
    }
