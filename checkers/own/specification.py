"""Makes a specification of a user's step function or model, which know nothing of lost answers or of time."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, NamedTuple

import msgspec

from kingslayer.api.errors import ContractError
from kingslayer.checkers.specifications import NO, UNKNOWN, AnsweredRequest
from kingslayer.contract.expiry import CLOCKS_AGREE
from kingslayer.history.op import Op
from kingslayer.primitives.operation import Role
from kingslayer.primitives.requests import EXPIRE, Request, UnknownResult
from kingslayer.primitives.rules import ModelRule, StepRule
from kingslayer.primitives.signatures import OWNERS
from kingslayer.primitives.user_code import defined_at
from kingslayer.units import SECOND_NS

ANYTHING: Final = object()
"""The state after a request whose lost result the step function needed. It explains every answer."""
CALLS_MAX: Final = 100_000
"""The limit on the calls of a step function for one key."""


class TooManyOrders(Exception):
    """The search has reached CALLS_MAX."""


class OwnState(NamedTuple):
    """The user's state, and the rows of the requests whose time to live is running."""

    value: Hashable
    timers: frozenset[int] = frozenset()


class OwnSpecification:
    """The specification of one key. Each `request` is a role, and both mappings are by the row of the operation.

    Attributes:
        met: by row, the user's states in which the request may have taken effect.
        changes: the rows of the requests that may have changed the state.
        reached: each state that a request may have met.
    """

    def __init__(
        self, rule: StepRule | ModelRule, steps: dict[int, AnsweredRequest], requests: dict[int, Request]
    ) -> None:
        self.met: dict[int, set[Hashable]] = {row: set() for row in steps}
        self.changes: set[int] = set()
        self.reached: set[OwnState] = set()
        self._rule = rule
        self._steps = steps
        self._requests = requests
        self._calls = 0

        self._holders = _holders_of(requests)
        # By holder, the requests that may have started a time to live.
        self._starts: dict[Hashable, list[AnsweredRequest]] = defaultdict(list)
        for row, step in steps.items():
            if step.ttl_ns and step.answer != NO:
                self._starts[self._holders[row]].append(step)

    def __call__(self, state: OwnState, step: AnsweredRequest) -> Iterator[OwnState]:
        """Yield the states that may follow a step."""
        row = step.operation.row
        self.reached.add(state)
        for value, timers in self._after_expiries(state, step):
            self.met[row].add(value)
            for request in self._with_possible_answers(step):
                following = self._next(value, request)
                if following is None:
                    continue
                if following != value or (request.ok and step.ttl_ns):
                    self.changes.add(row)
                yield OwnState(following, self._timers_after(timers, step) if request.ok else timers)

    def forbids_another_answer(self, step: AnsweredRequest) -> bool:
        """Return whether some other answer to a request would have been wrong in each state that it may have met."""
        return any(self._forbidden_answers(step))

    def depends_on(self, step: AnsweredRequest, changes: Iterable[AnsweredRequest]) -> bool:
        """Return whether a server that had lost some earlier changes could have given a wrong answer to a request."""
        row = step.operation.row
        old_states = {value for change in changes for value in self.met[change.operation.row]} - self.met[row]
        # In an old state, either the actual answer is impossible, or an answer that is now forbidden is possible.
        if any(self._rejects(value, self._requests[row]) for value in old_states):
            return True
        return any(
            not self._rejects(value, wrong_answer)
            for wrong_answer in self._forbidden_answers(step)
            for value in old_states
        )

    def _forbidden_answers(self, step: AnsweredRequest) -> Iterator[Request]:
        """Yield the other answers to a request that the rule rejects in every state that the request may have met."""
        row = step.operation.row
        for other in _other_answers(self._requests[row]):
            if all(self._rejects(value, other) for value in self.met[row]):
                yield other

    def _rejects(self, value: Hashable, invented: Request) -> bool:
        """Return whether the rule rejects a hypothetical answer in the user's state `value`."""
        try:
            return self._next(value, invented) is None
        except Exception:  # the user need not expect an answer that no server gave
            return False

    def _with_possible_answers(self, step: AnsweredRequest) -> Iterator[Request]:
        """Yield a request with each answer that it may have got. A model reads unknown outcomes itself."""
        request = self._requests[step.operation.row]
        if step.answer != UNKNOWN or not isinstance(self._rule, StepRule):
            yield request
            return
        yield replace(request, outcome="ok")
        yield replace(request, outcome="refused", _result=None)

    def _after_expiries(self, state: OwnState, step: AnsweredRequest) -> list[OwnState]:
        """Return the states that a step may meet, after any of the due timers have run out, in any order."""
        seen = {state}
        stack = [state]
        while stack:
            value, timers = stack.pop()
            for row in timers:
                if not step.may_be_after(self._steps[row].valid_until_ns):
                    continue
                expired = self._next(value, replace(self._requests[row], f=EXPIRE, outcome="ok"))
                following = OwnState(value if expired is None else expired, timers - {row})
                if following not in seen:
                    seen.add(following)
                    stack.append(following)
        return [state for state in seen if not any(self._is_overdue(self._steps[row], step) for row in state.timers)]

    def _is_overdue(self, timer: AnsweredRequest, step: AnsweredRequest) -> bool:
        """Return whether the time to live that `timer` started must have run out before a step."""
        assert isinstance(self._rule, StepRule)
        if self._rule.expires_within_s is None:
            return False
        # A server that knows a holder by its name may take any of its requests as a renewal, such as a second TAKE.
        holder = self._holders[timer.operation.row]
        starts = [start for start in self._starts[holder] if step.may_be_after(start.operation.begin_ns)]
        # A renewal of this grant replaces the timer itself, and no request excuses its own lateness.
        others = [start for start in starts if (start.request, start.grant) != (Role.RENEW, timer.grant)]
        started_ns = max(start.end_ns for start in (timer, *others) if start.operation is not step.operation)
        # A server need not shorten a grant for a renewal that asks for less time.
        ttl_ns = max(start.ttl_ns for start in (timer, *starts))
        return step.calm_ns(started_ns) > ttl_ns * (1 + CLOCKS_AGREE) + self._rule.expires_within_s * SECOND_NS

    def _timers_after(self, timers: frozenset[int], step: AnsweredRequest) -> frozenset[int]:
        """Return the timers that run after a successful step. A renewal or an end stops the old timers of its grant."""
        if step.request in (Role.RENEW, Role.END):
            timers = frozenset(row for row in timers if self._steps[row].grant != step.grant)
        starts_timer = step.ttl_ns and isinstance(self._rule, StepRule)
        return timers | {step.operation.row} if starts_timer else timers

    def _next(self, value: Hashable, request: Request) -> Hashable:
        """Return the user's state after a request; None if its answer is wrong."""
        self._calls += 1
        if self._calls > CALLS_MAX:
            raise TooManyOrders
        if value is ANYTHING:
            return ANYTHING
        if not isinstance(self._rule, StepRule):
            return _by_model(self._rule, value, request)

        try:
            return _checked(self._rule, self._rule.function(value, request))
        except UnknownResult:
            return ANYTHING
        except Exception:
            # A lost answer is also tried as a refusal. A step function that raises on this guess expects no refusal of
            # the operation, so the guess is dropped.
            is_guessed_refusal = request.outcome == "refused" and request.end_s == float("inf")
            if is_guessed_refusal:
                return None
            raise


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


def _checked(rule: StepRule, state: Hashable) -> Hashable:
    """Return a step function's result, or raise ContractError if the result is not a usable state.

    A state must be hashable. A bool is refused unless the initial state is a bool: a False that means "wrong answer"
    would be taken for a state, and would explain anything.
    """
    is_unexpected_bool = isinstance(state, bool) and not isinstance(rule.initial, bool)
    with suppress(TypeError):
        hash(state)
        if not is_unexpected_bool:
            return state
    message = f"{defined_at(rule.function)} returned {state!r}"
    raise ContractError(
        message, "return None, or a hashable state: a tuple for a list, a frozenset for a set or a dict"
    )


def _by_model(model: ModelRule, state: Hashable, request: Request) -> Hashable:
    """Apply a model. As in Jepsen's histories, the value is the only argument, or a list of several."""
    arguments = [*request.arguments.values()]
    value = arguments[0] if len(arguments) == 1 else arguments or None
    invocation = Op(index=0, time=0, process=0, type="invoke", f=request.f, key=request.key, value=value)

    completion = None
    if request.outcome == "refused":
        completion = msgspec.structs.replace(invocation, type="fail")
    elif request.ok:
        try:
            completion = msgspec.structs.replace(invocation, type="ok", value=request.result)
        except UnknownResult:
            return ANYTHING
    operation = model.interpret(invocation, completion)
    return state if operation is None else model.step(state, operation)


def _other_answers(request: Request) -> Iterator[Request]:
    """Yield copies of a request with other answers: the opposite outcome, and some different results."""
    if not request.ok:
        yield replace(request, outcome="ok", _result=UnknownResult)
        return
    yield replace(request, outcome="refused", _result=None)
    for result in _other_results(request.result):
        yield replace(request, _result=result)


def _other_results(result: Any) -> list[Any]:
    """Return some different results of the same form."""
    match result:
        case bool():
            return [not result]
        case int() | float():
            return [result - 1, result + 1, -1]
        case str():
            return [f"{result}?"]
        case [*others, last]:
            return [others, [*result, last], *([*others, changed] for changed in _other_results(last))]
        case dict():
            return [result | {name: changed} for name in result for changed in _other_results(result[name])]
    return []
