"""Judges each key of a history by a user's step function or model."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from kingslayer.checkers.evidence.pieces import ONLY_NOW, EvidencePiece
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.leases.lifetimes import CLOCKS_AGREE
from kingslayer.checkers.own.specification import ANYTHING, OwnSpecification, OwnState, TooManyOrders
from kingslayer.checkers.specifications import NO, NOBODY, UNKNOWN, YES, AnsweredRequest, Freedoms, first_unexplained
from kingslayer.checkers.words import show
from kingslayer.history import checks
from kingslayer.history.effects import Effect
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.options.limits import cut
from kingslayer.primitives.operation import Role
from kingslayer.primitives.requests import Request, Requests
from kingslayer.primitives.rules import ModelRule, StepRule
from kingslayer.primitives.user_code import guarded
from kingslayer.promises.row import Promise
from kingslayer.units import SECOND_NS

_ANSWERS: Final = {"ok": YES, "refused": NO, "unknown": UNKNOWN}
STATES_SHOWN: Final = 3


class KeyJudge:
    """Searches for an order of each key's requests that a rule accepts. `roles` are by the names of operations.

    Attributes:
        unjudged_keys: how many keys had answers after a lost result that the rule needed.
    """

    def __init__(
        self,
        promise: Promise,
        rule: StepRule | ModelRule,
        roles: Mapping[str, Role],
        history: History,
        operations: Mapping[Request, RecordedOperation],
    ) -> None:
        self.unjudged_keys = 0
        self._promise = promise
        self._rule = rule
        self._roles = roles
        self._operations = operations
        self._skews = [fault for fault in history.faults if fault.has(Effect.SKEWS_CLOCKS)]
        grants = [operations[request] for request in operations if request.ok and roles.get(request.f) is Role.TAKE]
        self._freedoms = Freedoms(history, grants)

    def results(self) -> Iterator[Finding | EvidencePiece | checks.Check]:
        """Yield for each key its first wrong answer, or its evidence, or why it is undecided."""
        informative = Requests(request for request in self._operations if not self._is_lost_read(request))
        for key, requests in informative.by_key().items():
            with guarded(f"the promise {self._promise.name}"):
                try:
                    results = [*self._of_key(requests)]
                except TooManyOrders:
                    results = [checks.not_checked(self._promise.name, f"the requests on {key} have too many orders")]
            yield from results

        if self.unjudged_keys:
            name = self._promise.name
            share = f"{self.unjudged_keys} of {len(informative.by_key())} keys"
            yield checks.gap(name, f"on {share}, {name} needed the result of a lost answer, and judged no later one")

    def _is_lost_read(self, request: Request) -> bool:
        return request.outcome == "unknown" and self._roles.get(request.f) is Role.READ

    def _of_key(self, requests: Requests) -> Iterator[Finding | EvidencePiece | checks.Check]:
        """Yield the first wrong answer on one key, or else the key's evidence."""
        steps = self._freedoms.applied_to([*map(self._step_of, requests)], Role.TAKE)
        by_row = {self._operations[request].row: request for request in requests}
        specification = OwnSpecification(self._rule, {step.operation.row: step for step in steps}, by_row)

        wrong = first_unexplained(specification, OwnState(self._rule.initial), steps, repeats_unknown=False)
        changes = [step for step in steps if step.operation.row in specification.changes]
        if wrong:
            yield self._finding(by_row[wrong.operation.row], changes, specification)
            return

        if any(step.answer != UNKNOWN and ANYTHING in specification.met[step.operation.row] for step in steps):
            self.unjudged_keys += 1
        for step in steps:
            if step.answer != UNKNOWN and specification.forbids_another_answer(step):
                yield self._piece(step, changes, specification)

    def _step_of(self, request: Request) -> AnsweredRequest:
        """Return a request as a step of the search, with the earliest time at which its time to live may end."""
        operation = self._operations[request]
        ttl_ns = int(request.arguments.get("ttl_s", 0) * SECOND_NS)
        valid_until_ns = operation.begin_ns + int(ttl_ns * (1 - CLOCKS_AGREE))
        for skew in self._skews:  # a wrong clock may end the time to live at once
            if operation.begin_ns <= (skew.end_ns or NEVER_COMPLETES):
                valid_until_ns = min(valid_until_ns, skew.inject_ns)

        role = self._roles.get(request.f, Role.WRITE)
        grant = NOBODY if request.grant is None else request.grant
        return AnsweredRequest(operation, role, _ANSWERS[request.outcome], grant, ttl_ns, valid_until_ns)

    def _piece(
        self, answer: AnsweredRequest, changes: Sequence[AnsweredRequest], specification: OwnSpecification
    ) -> EvidencePiece:
        """Return an answer as evidence, tied to the last earlier change if the answer depends on earlier changes."""
        earlier = [step for step in changes if step.operation.ret < answer.operation.invoke]
        if not specification.depends_on(answer, earlier):
            return EvidencePiece(self._promise, answer.operation, answer.operation, ONLY_NOW)
        last = max(earlier, key=lambda step: step.operation.ret)
        has_expired = last.ttl_ns and answer.may_be_after(last.valid_until_ns)
        binds_until_ns = ONLY_NOW if has_expired else NEVER_COMPLETES
        return EvidencePiece(self._promise, last.operation, answer.operation, binds_until_ns)

    def _finding(
        self, request: Request, changes: Sequence[AnsweredRequest], specification: OwnSpecification
    ) -> Finding:
        """Return the anomaly of a wrong answer, with the states that the request may have met."""
        wrong = self._operations[request]
        answer = "was refused"
        if request.ok:
            answer = "succeeded" if request.result is None else f"returned {show(request.result)}"
        states = sorted(cut(repr(state)) for state in specification.met[wrong.row])
        if len(states) > STATES_SHOWN:
            states[STATES_SHOWN:] = ["others"]

        summary = (
            f"`{request.f}` of {wrong.who} on {request.key} {answer} at {request.end_s:.3f} s, "
            f'which breaks "{self._promise.sentence}" in the state {" or ".join(states)}'
        )
        events = events_of(*(step.operation for step in changes), wrong)
        return Finding(self._promise.broken_by[0], summary, events, request.key, wrong=wrong, promise=self._promise)
