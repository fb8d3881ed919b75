"""What the specifications of holds and of tasks have in common, and the search that applies one to a history.

A specification is a function `step(state, step)` that yields each state that may follow. It yields nothing for an
answer that is not allowed.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from enum import StrEnum
from itertools import product
from typing import Final, NamedTuple, TypeVar

from kingslayer.checkers.leases.lifetimes import BEGIN, QuietPeriods
from kingslayer.checkers.locks.hold import Hold
from kingslayer.checkers.words import seconds
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history import checks
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History, RecordedOperation
from kingslayer.history.verdict import Verdict

YES: Final = "yes"
NO: Final = "no"
UNKNOWN: Final = "unknown"

NOBODY: Final = -1
"""The owner of a grant whose answer was lost."""

GRACE_NS: Final = 1_000_000_000
"""For how long a service may still refuse what has become free. It covers replication and a busy machine."""
REFUSALS_MAX: Final = 2
"""How often it may refuse even after that. One request may lose a race against others that lose, too."""

CATCH_UP_NS: Final = 2_000_000_000
"""For how long a node that grants again after a fault may still refuse by outdated state."""

STORY_MAX: Final = 4
"""How many earlier answers a finding quotes."""


class Rule(NamedTuple):
    """One row of a specification: in these standings, a request may get this answer and have this effect.

    `unless` is the key of a description that forbids the row.
    """

    request: str
    standings: tuple[StrEnum, ...]
    answer: str
    effect: StrEnum
    unless: str = ""


class AnsweredRequest(NamedTuple):
    """One request and its answer.

    Attributes:
        grant: identifies the grant that the request names, or that it got.
        valid_until_ns: until when a grant or a renewal by this request lasts at least.
        calm_since_ns: when the last fault, stall or change of the leader was over. See `AllowedDelays`.
        is_repeat: the same client has ended this grant before.
        may_be_last: a claim may be the last attempt of its task. It is the ledger that counts attempts.
        latest_ns: the time up to which the search has come.
    """

    operation: RecordedOperation
    request: str
    answer: str
    grant: int = NOBODY
    ttl_ns: int = 0
    valid_until_ns: int = 0
    calm_since_ns: int = 0
    is_repeat: bool = False
    may_be_last: bool = True
    latest_ns: int = NEVER_COMPLETES

    @property
    def end_ns(self) -> int:
        """The latest time at which the request took effect."""
        return NEVER_COMPLETES if self.answer == UNKNOWN else self.operation.end_ns

    def may_be_after(self, time_ns: int) -> bool:
        """Return whether the request may have taken effect at a time, or later."""
        return min(self.end_ns, self.latest_ns) >= time_ns

    def calm_ns(self, since_ns: int) -> int:
        """Return for how long nothing had disturbed the service between a time and this request."""
        return self.operation.begin_ns - max(since_ns, self.calm_since_ns)


class Rules:
    """The rows of a specification that apply to one service."""

    def __init__(self, rules: Iterable[Rule]) -> None:
        self._rows = [*rules]
        self._effects: dict[tuple[str, StrEnum, str], set[StrEnum]] = defaultdict(set)
        for rule in self._rows:
            for standing, answer in product(rule.standings, (rule.answer, UNKNOWN)):
                self._effects[rule.request, standing, answer].add(rule.effect)

    def __iter__(self) -> Iterator[Rule]:
        return iter(self._rows)

    def effects(self, standing: StrEnum, step: AnsweredRequest) -> set[StrEnum]:
        """Return the effects that a step may have had. With an unknown outcome, it may have got any allowed answer."""
        return self._effects[step.request, standing, step.answer]


def answer_to(call: RecordedOperation, hold: Hold) -> str | None:
    """Return the service's answer to a call about a hold; None if the call failed before the service had looked."""
    if call in hold.gone:
        return NO
    if call.answer:
        return YES
    return UNKNOWN if call.outcome == "info" else None


class AllowedDelays:
    """The delays that the faults of a history allow every service, whatever its contract.

    - After a fault, a stall or a new leader, it may begin each time to live again. It may not shorten one.
    - After a fault, a node may refuse every grant, as if it waited for old holds. That ends with its next grant.
    - A hold that has met a wrong clock may last for any time. The final phase decides whether its key is stuck.
    """

    def __init__(self, history: History, grants: Iterable[RecordedOperation]) -> None:
        self.quiet = QuietPeriods(history)
        self._faults = history.faults_and_restarts
        self._timeline = freedoms_of(history).timeline
        self._grants: dict[str | None, list[RecordedOperation]] = defaultdict(list)
        for grant in sorted(grants, key=BEGIN):
            self._grants[grant.invocation.node].append(grant)

    def applied_to(self, steps: Sequence[AnsweredRequest], take: str) -> list[AnsweredRequest]:
        """Return the steps of one key with `calm_since_ns` set, from which their time limits count.

        Args:
            take: the name of the request that asks for a grant.
        """
        first_ns = min(step.operation.begin_ns for step in steps)
        skewed_ns = self._timeline.skewed_since_ns(first_ns)

        def calm_since_ns(step: AnsweredRequest) -> int:
            if step.end_ns >= skewed_ns:  # also true for every unknown outcome
                return NEVER_COMPLETES
            is_refused_take = (step.request, step.answer) == (take, NO)
            if is_refused_take:
                return self.grants_since_ns(step.operation)
            return self.quiet.since_ns(step.end_ns)

        return [step._replace(calm_since_ns=max(step.calm_since_ns, calm_since_ns(step))) for step in steps]

    def has_met_fault(self, request: RecordedOperation) -> bool:
        """Return whether a request was open during a fault."""
        end_ns = request.events[-1].time
        return any(fault.inject_ns <= end_ns and request.begin_ns <= _end_ns(fault) for fault in self._faults)

    def grants_since_ns(self, request: RecordedOperation) -> int:
        """Return since when the node of a request has had no excuse for withholding what is free."""
        end_ns = request.events[-1].time
        heals_ns = [_end_ns(fault) for fault in self._faults if fault.inject_ns <= end_ns]
        if not heals_ns:
            return self.quiet.since_ns(end_ns)

        # After a fault, the node is excused until CATCH_UP_NS after its next grant.
        grants = self._grants[request.invocation.node]
        first_after_heal = bisect_left(grants, max(heals_ns), key=BEGIN)
        if first_after_heal == len(grants):
            return NEVER_COMPLETES
        return max(grants[first_after_heal].end_ns + CATCH_UP_NS, self.quiet.since_ns(end_ns))


def _end_ns(fault: FaultWindow) -> int:
    return NEVER_COMPLETES if fault.end_ns is None else fault.end_ns


def before(steps: Iterable[AnsweredRequest], end_ns: int) -> Iterator[AnsweredRequest]:
    """Yield the steps as they were known at a time."""
    for step in steps:
        if step.end_ns < end_ns:
            yield step
        elif step.operation.begin_ns <= end_ns:  # it was still open at that time
            yield step._replace(answer=UNKNOWN)


def after(steps: Iterable[AnsweredRequest], begin_ns: int) -> Iterator[AnsweredRequest]:
    """Yield the steps for a search that begins anew at a time."""
    for step in steps:
        if step.operation.begin_ns >= begin_ns:
            yield step
        elif step.end_ns > begin_ns:  # it may have taken effect before that time, or after it
            yield step._replace(answer=UNKNOWN)


State = TypeVar("State", bound=Hashable)
Specification = Callable[[State, AnsweredRequest], Iterable[State]]


def first_unexplained(
    specification: Specification[State],
    initial: State,
    steps: Sequence[AnsweredRequest],
    *,
    repeats_unknown: bool = True,
    other_initials: Iterable[State] = (),
) -> AnsweredRequest | None:
    """Return the first answer that no order of the steps explains; None if there is none.

    The search goes through the answers in the order of their arrival. It keeps every state that the service may be in,
    each with the open requests that have taken effect already. A request of unknown outcome may take effect at any
    later time. The search lets it do so more than once, which can only explain more, and keeps the states few.
    Without `repeats_unknown`, it stays open like any other request: a repeated increment would have no last state.
    """
    answered = [number for number, step in enumerate(steps) if step.answer != UNKNOWN]
    unsent = sorted(range(len(steps)), key=lambda number: steps[number].operation.invoke, reverse=True)
    pending: dict[int, AnsweredRequest] = {}
    unknown: dict[tuple[str, int], AnsweredRequest] = {}
    possible: set[tuple[State, frozenset[int]]] = {(state, frozenset()) for state in (initial, *other_initials)}

    for returning in sorted(answered, key=lambda number: steps[number].operation.ret):
        while unsent and steps[unsent[-1]].operation.invoke < steps[returning].operation.ret:
            number = unsent.pop()
            step = steps[number]
            if step.answer == UNKNOWN and repeats_unknown:
                unknown.setdefault((step.request, step.grant), step)
            else:
                pending[number] = step

        # What an open request has done so far, it has done before this answer arrived. So it cannot have seen an
        # expiry that is due only later.
        now_ns = steps[returning].end_ns
        pending_so_far = {number: step._replace(latest_ns=now_ns) for number, step in pending.items()}
        unknown_so_far = [step._replace(latest_ns=now_ns) for step in unknown.values()]
        reachable = _reachable(specification, possible, pending_so_far, unknown_so_far)
        # The request that returns now must have taken effect.
        possible = {(state, done - {returning}) for state, done in reachable if returning in done}
        if not possible:
            return steps[returning]
        del pending[returning]
    return None


def fit_as_they_returned(specification: Specification[State], initial: State, steps: Sequence[AnsweredRequest]) -> bool:
    """Return whether the order of the answers explains them. It usually does, and then no search is needed.

    This is not for a user's specification, which learns its evidence from all the states that the search meets.
    """
    states = {initial}
    for step in sorted((step for step in steps if step.answer != UNKNOWN), key=lambda step: step.operation.ret):
        states = {following for state in states for following in specification(state, step)}
    return bool(states)


def _reachable(
    specification: Specification[State],
    start: set[tuple[State, frozenset[int]]],
    pending: dict[int, AnsweredRequest],
    unknown: Sequence[AnsweredRequest],
) -> set[tuple[State, frozenset[int]]]:
    """Return what can follow from `start` if any of the open requests take effect, in any order."""
    seen = set(start)
    stack = list(start)
    while stack:
        state, done = stack.pop()
        moves = [(step, done | {number}) for number, step in pending.items() if number not in done]
        moves += [(step, done) for step in unknown]
        for step, now_done in moves:
            following = {(next_state, now_done) for next_state in specification(state, step)} - seen
            seen |= following
            stack += following
    return seen


def story_of(
    steps: Sequence[AnsweredRequest], wrong: AnsweredRequest, faults: Sequence[FaultWindow], final_answer: str = ""
) -> tuple[str, list[RecordedOperation]]:
    """Return a sentence about an unexplained answer and the holders' requests before it, and all these operations.

    A request of anybody else is quoted only if it got `final_answer`, which says that nothing more can happen.
    """
    telling = [step for step in steps if step.grant != NOBODY or (final_answer and step.answer == final_answer)]
    earlier = [step for step in telling if step.operation.row < wrong.operation.row]
    earlier.sort(key=lambda step: step.operation.row)
    # If a request was repeated and got the same answer, quote only the last repetition.
    distinct = {(step.request, step.grant, step.answer): step for step in earlier}
    quoted = [*sorted(distinct.values(), key=lambda step: step.operation.row)[-STORY_MAX:], wrong]

    words = {YES: "succeeded", NO: "was refused", UNKNOWN: "had an unknown outcome"}
    clauses = []
    for step, time in zip(quoted, seconds(*(step.operation.begin_ns for step in quoted)), strict=True):
        outcome = words.get(step.answer, f"said {step.answer}")
        clauses.append(f"`{step.operation.invocation.f}` of {step.operation.who} {outcome} at {time}")
    story = f"{', then '.join(clauses)}, which no correct service does"
    first_ns = quoted[0].operation.begin_ns
    faults_meanwhile = [fault for fault in faults if fault.inject_ns <= wrong.end_ns and _end_ns(fault) >= first_ns]
    if faults_meanwhile:
        story += f", even across a fault ({', '.join(dict.fromkeys(fault.kind for fault in faults_meanwhile))})"
    return story, [step.operation for step in quoted]


def explained(checker: str, answers: int) -> Verdict:
    """Return the verdict of a specification that has explained this many answers, and failed on none."""
    if not answers:
        return Verdict(status="valid", checks=(checks.gap(checker, "no script was played"),))
    return Verdict(status="valid", situations={"explained_answers": answers})
