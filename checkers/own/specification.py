"""Makes a specification of a user's step function or model, which know nothing of lost answers or of time."""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from enum import Enum, auto
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from kingslayer.api.errors import ContractError
from kingslayer.checkers.own.lost_results import Assuming, next_states, with_placeholders
from kingslayer.checkers.own.timers import Expiry, Pins, Timers
from kingslayer.checkers.specifications import UNKNOWN, AnsweredRequest
from kingslayer.history.history import NEVER_COMPLETES
from kingslayer.history.op import Op
from kingslayer.primitives.requests import Request, UnknownResult
from kingslayer.primitives.rules import ModelRule, StepRule
from kingslayer.primitives.user_code import defined_at

ANYTHING: Final = object()
"""The state after a lost result for which no placeholder could stand. It explains every answer."""
CALLS_MAX: Final = 100_000
"""The limit on the calls of a step function for one key."""
VISITS_MAX: Final = 3_000_000
"""The limit on the states that the steps of one key meet. With 1,000 due timers, a step meets half a million."""
VISITS_PER_ORDER: Final = VISITS_MAX // CALLS_MAX
"""Each step that the search tries counts so often, so that it tries at most CALLS_MAX of them."""
KINDS_MAX: Final = 6
"""With more kinds of due timers, to try each subset takes long."""
OLD_CHANGES: Final = 16
"""Evidence asks whether a server could have lost all changes, or at most this number of the latest ones."""


class TooManyOrders(Exception):
    """The search has reached CALLS_MAX or VISITS_MAX."""


class Search(Enum):
    """The orders in which due timers run out. Each search is tried if the one before has proved nothing."""

    QUICK = auto()  # beyond KINDS_MAX, only the oldest timer is next
    BY_KIND = auto()  # the timers of equal requests run out in their order
    FULL = auto()


class OwnState(NamedTuple):
    """The user's state, and the rows of the requests whose time to live is running."""

    value: Hashable
    timers: frozenset[int] = frozenset()
    pins: Pins = frozenset()


class OwnSpecification:
    """The specification of one key. Each `request` is a role, and both mappings are by the row of the operation.

    Args:
        result_types: by the name of the operation; None if lost results get no placeholders.

    Attributes:
        met: by row, the user's states in which the request may have taken effect.
        changes: the rows of the requests that may have changed the state.
        reached: each state that a request may have met.
        complete_until_ns: from then on, the search has left orders out. It can still explain answers, but it
            proves no answer wrong.
    """

    def __init__(
        self,
        rule: StepRule | ModelRule,
        steps: dict[int, AnsweredRequest],
        requests: dict[int, Request],
        result_types: Mapping[str, Any] | None,
        search: Search,
    ) -> None:
        self.met: dict[int, set[Hashable]] = {row: set() for row in steps}
        self.changes: set[int] = set()
        self.reached: set[OwnState] = set()
        self.complete_until_ns = NEVER_COMPLETES
        self._rule = rule
        self._requests = requests
        self._result_types = result_types
        self._search = search
        self._timers = Timers(rule, steps, requests) if isinstance(rule, StepRule) else None
        self._calls = 0
        self._visits = 0

        self._guesses: dict[int, list[Request]] = {}
        self._with_placeholders: dict[Request, list[Request]] = {}
        self._after_step: dict[tuple[OwnState, int, str, Pins], list[OwnState]] = {}
        self._after_expiry: dict[tuple[OwnState, int], list[OwnState]] = {}
        self._interned: dict[
            OwnState, OwnState
        ] = {}  # equal states then compare at once, however many timers they have

    def __call__(self, state: OwnState, step: AnsweredRequest) -> Iterator[OwnState]:
        """Yield the states that may follow a step."""
        self.reached.add(state)
        pin = self._timers.pin_of(step) if self._timers else frozenset()
        for met in self._after_expiries(state, step):
            move = (met, step.operation.row, step.answer, pin)
            if move not in self._after_step:
                self._after_step[move] = [*self._applied(met, step, pin)]
            yield from self._after_step[move]

    def _applied(self, state: OwnState, step: AnsweredRequest, pin: Pins) -> Iterator[OwnState]:
        row = step.operation.row
        self.met[row].add(state.value)
        for request in self._with_possible_answers(step):
            timers = self._timers.after(state.timers, step) if self._timers and request.ok else state.timers
            for following in self._next(state.value, request, row):
                if following is None:
                    continue
                if following != state.value or (request.ok and step.ttl_ns):
                    self.changes.add(row)
                # A lost request without an effect is like one that never arrived, which the search tries anyway.
                if step.answer != UNKNOWN or (following, timers) != (state.value, state.timers):
                    yield self._state(following, timers, state.pins | pin)

    def _state(self, value: Hashable, timers: frozenset[int], pins: Pins) -> OwnState:
        running = frozenset[int]() if value is ANYTHING else timers
        state = OwnState(value, running, frozenset((row, time_ns) for row, time_ns in pins if row in running))
        return self._interned.setdefault(state, state)

    def forbids_another_answer(self, step: AnsweredRequest) -> bool:
        """Return whether some other answer to a request would have been wrong in each state that it may have met."""
        return any(self._forbidden_answers(step))

    def depends_on(self, step: AnsweredRequest, changes: Sequence[AnsweredRequest]) -> bool:
        """Return whether a server that had lost some earlier changes could have given a wrong answer to a request."""
        row = step.operation.row
        lost = (*changes[:1], *changes[-OLD_CHANGES:])
        old_states = {value for change in lost for value in self.met[change.operation.row]} - self.met[row]
        # In an old state, either the actual answer is impossible, or an answer that is now forbidden is possible.
        if any(self._rejects(value, self._requests[row], row) for value in old_states):
            return True
        return any(
            not self._rejects(value, wrong_answer, row)
            for wrong_answer in self._forbidden_answers(step)
            for value in old_states
        )

    def _forbidden_answers(self, step: AnsweredRequest) -> Iterator[Request]:
        """Yield the other answers to a request that the rule rejects in every state that the request may have met."""
        row = step.operation.row
        for other in _other_answers(self._requests[row]):
            if all(self._rejects(value, other, row) for value in self.met[row]):
                yield other

    def _rejects(self, value: Hashable, invented: Request, row: int) -> bool:
        """Return whether the rule rejects a hypothetical answer in the user's state `value`."""
        try:
            return all(following is None for following in self._by_rule(value, invented, row))
        except Exception:  # the user need not expect an answer that no server gave
            return False

    def _with_possible_answers(self, step: AnsweredRequest) -> list[Request]:
        """Return a request with each answer that it may have got. A model reads unknown outcomes itself."""
        row = step.operation.row
        request = self._requests[row]
        if step.answer != UNKNOWN or not isinstance(self._rule, StepRule):
            return [request]
        if row not in self._guesses:  # a state may keep a request, so each guess is made once
            self._guesses[row] = [replace(request, outcome="ok"), replace(request, outcome="refused", _result=None)]
        return self._guesses[row]

    def _after_expiries(self, state: OwnState, step: AnsweredRequest) -> list[OwnState]:
        """Return the states that a step may meet, after any of the due timers have run out, in any order."""
        self._visits += VISITS_PER_ORDER
        if self._visits > VISITS_MAX:
            raise TooManyOrders
        if self._timers is None or not (due_count := self._timers.due_count(step)):
            return [state]

        seen = {state}
        stack = [state]
        while stack:
            move = (stack.pop(), due_count)
            if move not in self._after_expiry:
                self._after_expiry[move] = [*self._after_one_expiry(*move, step)]
            for following in self._after_expiry[move]:
                if following not in seen:
                    seen.add(following)
                    stack.append(following)
        self._visits += len(seen)
        return [state for state in seen if self._timers.overdue(step, state.pins).isdisjoint(state.timers)]

    def _after_one_expiry(self, state: OwnState, due_count: int, step: AnsweredRequest) -> Iterator[OwnState]:
        assert self._timers is not None
        kinds = self._timers.due_by_kind(state.timers, due_count)
        if self._search is Search.FULL:
            kinds = [[row] for rows in kinds for row in rows]
        elif self._search is Search.QUICK and len(kinds) > KINDS_MAX:
            self.complete_until_ns = min(self.complete_until_ns, step.latest_ns)
            kinds = kinds[:1]

        for oldest, *equal_ones in kinds:
            expiry = Expiry.of(self._requests[oldest])
            for expired in self._next(state.value, expiry, oldest):
                yield self._state(state.value if expired is None else expired, state.timers - {oldest}, state.pins)
            if equal_ones and expiry.was_told_apart:
                self.complete_until_ns = min(self.complete_until_ns, step.latest_ns)

    def _next(self, value: Hashable, request: Request, row: int) -> list[Hashable]:
        self._calls += 1
        if self._calls > CALLS_MAX:
            raise TooManyOrders
        return self._by_rule(value, request, row)

    def _by_rule(self, value: Hashable, request: Request, row: int) -> list[Hashable]:
        """Return the user's states that may follow a request. None stands for a wrong answer."""
        rule = self._rule
        if value is ANYTHING:
            return [ANYTHING]
        if not isinstance(rule, StepRule):
            return [_by_model(rule, value, request)]
        if type(value) is not Assuming:
            with suppress(UnknownResult):
                return [_checked(rule, _by_function(rule, request, value))]

        try:
            steps = [partial(_by_function, rule, guess) for guess in self._with_results(request, row)]
            return [_checked(rule, following) for step in steps for following in next_states(step, value)]
        except UnknownResult:
            return [ANYTHING]

    def _with_results(self, request: Request, row: int) -> list[Request]:
        """Return a request with each result that it may have got."""
        with suppress(UnknownResult):
            _ = request.result
            return [request]
        if request not in self._with_placeholders:
            assert isinstance(self._rule, StepRule)
            if self._result_types is None or "type" in self._rule.names():  # `type` would see through a placeholder
                raise UnknownResult
            returns = self._result_types.get(self._requests[row].f, Any)
            self._with_placeholders[request] = with_placeholders(request, row, returns)
        return self._with_placeholders[request]


def _by_function(rule: StepRule, request: Request, state: Hashable) -> Any:
    try:
        return rule.function(state, request)
    except Exception:
        # A lost answer is also tried as a refusal. A step function that raises on this guess expects no refusal of the
        # operation, so the guess is dropped.
        is_guessed_refusal = request.outcome == "refused" and request.end_s == math.inf
        if is_guessed_refusal:
            return None
        raise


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
            return [
                type(result)(result | {name: changed}) for name in result for changed in _other_results(result[name])
            ]
    return []
