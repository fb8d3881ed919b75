"""Judges each key of a history by a user's step function or model."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from operator import attrgetter
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import ContractError
from kingslayer.checkers.evidence.pieces import ONLY_NOW, Agrees
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.own.sessions import Sessions
from kingslayer.checkers.own.specification import ANYTHING, OwnSpecification, OwnState, Search, TooManyOrders
from kingslayer.checkers.specifications import (
    NO,
    NOBODY,
    UNKNOWN,
    YES,
    AllowedDelays,
    AnsweredRequest,
    after,
    first_unexplained,
)
from kingslayer.checkers.words import show, state_text
from kingslayer.contract.expiry import earliest_expiry_ns
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history import checks
from kingslayer.history.history import NEVER_COMPLETES, History, RecordedOperation
from kingslayer.history.kinds import Freedom
from kingslayer.history.timeline import TimedFault
from kingslayer.history.verdict import Premise
from kingslayer.options.limits import cut
from kingslayer.primitives.operation import Role
from kingslayer.primitives.requests import Request, Requests
from kingslayer.primitives.rules import ModelRule, StepRule
from kingslayer.primitives.signatures import OperationSignature
from kingslayer.primitives.user_code import defined_at, guarded
from kingslayer.promises.row import Promise
from kingslayer.promises.standing import UNJUDGED_KEYS
from kingslayer.units import SECOND_NS

_ANSWERS: Final = {"ok": YES, "refused": NO, "unknown": UNKNOWN}
STATES_SHOWN: Final = 3
_RETURN: Final = attrgetter("operation.ret")


class KeyJudge:
    """Searches for an order of each key's requests that a rule accepts.

    Attributes:
        unjudged_keys: how many keys had answers after a lost result that the rule needed.
    """

    def __init__(
        self,
        promise: Promise,
        rule: StepRule | ModelRule,
        signatures: Mapping[str, OperationSignature],
        history: History,
        operations: Mapping[Request, RecordedOperation],
    ) -> None:
        self.unjudged_keys = 0
        self._promise = promise
        self._rule = rule
        roles = {f: signature.operation.role for f, signature in signatures.items()}
        self._roles = roles
        self._result_types = {f: signature.returns for f, signature in signatures.items()}
        self._operations = operations
        self._freedoms = freedoms_of(history)
        grants = [operations[request] for request in operations if request.ok and roles.get(request.f) is Role.TAKE]
        self._delays = AllowedDelays(history, grants)
        ephemeral = {f for f, signature in signatures.items() if signature.operation.ephemeral}
        self._session_ends_ns = self._session_ends(Sessions(history), ephemeral) if ephemeral else {}

    def _session_ends(self, sessions: Sessions, fs: set[str]) -> dict[Request, int]:
        """Return when the effect of each ephemeral request may end. A renewal does not free a grant of its session."""
        requests = self._operations
        ends_ns = {request: sessions.earliest_end_ns(requests[request]) for request in requests if request.f in fs}
        by_grant = {request.grant: end_ns for request, end_ns in ends_ns.items()}
        renewals = [request for request in requests if self._roles.get(request.f) is Role.RENEW]
        return ends_ns | {renewal: by_grant[renewal.grant] for renewal in renewals if renewal.grant in by_grant}

    def results(self) -> Iterator[Finding | Agrees | checks.Check]:
        """Yield for each key its first wrong answer, or its evidence, or why it is undecided."""
        informative = Requests(request for request in self._operations if not self._says_nothing(request))
        for key, requests in informative.by_key().items():
            with guarded(f"the promise {self._promise.name}"):
                results = self._within_limits(key, requests)
            yield from results

        if self.unjudged_keys:
            name = self._promise.name
            share = f"{self.unjudged_keys} of {len(informative.by_key())} keys"
            gap = checks.gap(name, f"on {share}, {name} needed the result of a lost answer, and judged no later one")
            yield replace(gap, counts={UNJUDGED_KEYS: self.unjudged_keys})

    def _within_limits(self, key: object, requests: Requests) -> list[Finding | Agrees | checks.Check]:
        """Judge a key. If its lost results have too many orders, it is judged only up to the first of them."""
        for result_types in (self._result_types, None):
            with suppress(TooManyOrders):
                return [*self._of_key(requests, result_types)]
            if all(request.outcome != "unknown" for request in requests):
                break
        return [checks.not_checked(self._promise.name, f"the requests on {key} have too many orders")]

    def _says_nothing(self, request: Request) -> bool:
        is_lost_read = request.outcome == "unknown" and self._roles.get(request.f) is Role.READ
        return is_lost_read or request.outcome == "failed"

    def _of_key(
        self, requests: Requests, result_types: Mapping[str, Any] | None
    ) -> Iterator[Finding | Agrees | checks.Check]:
        """Yield the first wrong answer on one key, or else the key's evidence."""
        steps = self._delays.applied_to([*map(self._step_of, requests)], Role.TAKE)
        by_row = {self._operations[request].row: request for request in requests}
        steps_by_row = {step.operation.row: step for step in steps}
        for search in Search:
            specification = OwnSpecification(self._rule, steps_by_row, by_row, result_types, search)
            wrong = first_unexplained(specification, OwnState(self._rule.initial), steps, repeats_unknown=False)
            is_complete = search is not Search.QUICK and specification.complete_until_ns == NEVER_COMPLETES
            if wrong is None or is_complete:
                break
        if wrong:
            _refuse_raw_times(self._rule)
            yield from self._forbidden(wrong, steps, by_row, specification)
            return

        if any(step.answer != UNKNOWN and ANYTHING in specification.met[step.operation.row] for step in steps):
            self.unjudged_keys += 1
        changes = sorted((step for step in steps if step.operation.row in specification.changes), key=_RETURN)
        for step in steps:
            if step.end_ns < specification.complete_until_ns and specification.forbids_another_answer(step):
                yield self._piece(step, changes, specification)

    def _forbidden(
        self,
        wrong: AnsweredRequest,
        steps: Sequence[AnsweredRequest],
        requests: Mapping[int, Request],
        specification: OwnSpecification,
    ) -> Iterator[Finding]:
        """Yield the anomaly of a wrong answer, or if the contract allows it, the next one that it does not allow.

        The key is judged on if the answer is explained by a restart of all nodes that has undone the latest changes.
        After any other use of a freedom, the user's state is unknown for good.
        """
        name = self._promise.name
        made_ns = steps[0].operation.begin_ns
        premise = own_premise(made_ns, wrong.end_ns)
        while self._freedoms.allows(name, premise):
            faults = [permission.fault for permission in self._freedoms.permissions(name, premise)]
            restarts = [fault for fault in faults if fault and fault.restarts and fault.stops_all]
            if len(restarts) < len(faults):
                return

            next_wrong = _first_wrong_after(restarts, steps, specification)
            if next_wrong is None:
                return
            if next_wrong.end_ns > wrong.end_ns:
                wrong = next_wrong
                made_ns = restarts[-1].end_ns + 1
                premise = own_premise(made_ns, wrong.end_ns)
            elif premise.freedoms:  # no loss explains the answer, so only the withdrawal of this promise can allow it
                premise = Premise(made_ns, wrong.end_ns, ())
            else:
                return

        changes = [step for step in steps if step.operation.row in specification.changes and step.end_ns >= made_ns]
        yield self._finding(requests[wrong.operation.row], changes, specification)._replace(premise=premise)

    def _step_of(self, request: Request) -> AnsweredRequest:
        """Return a request as a step of the search, with the earliest time at which its time to live may end."""
        operation = self._operations[request]
        ttl_ns = int(request.arguments.get("ttl_s", 0) * SECOND_NS)
        valid_until_ns = earliest_expiry_ns(operation.begin_ns, ttl_ns)
        if request in self._session_ends_ns:
            valid_until_ns = min(self._session_ends_ns[request], valid_until_ns if ttl_ns else NEVER_COMPLETES)
            ttl_ns = ttl_ns or NEVER_COMPLETES  # it gets a timer that is never overdue
        role = self._roles.get(request.f, Role.WRITE)
        grant = NOBODY if request.grant is None else request.grant
        return AnsweredRequest(operation, role, _ANSWERS[request.outcome], grant, ttl_ns, valid_until_ns)

    def _piece(
        self, answer: AnsweredRequest, changes: Sequence[AnsweredRequest], specification: OwnSpecification
    ) -> Agrees:
        """Return an answer as evidence, tied to the last earlier change if the answer depends on earlier changes."""
        earlier = changes[: bisect_left(changes, answer.operation.invoke, key=_RETURN)]
        if not specification.depends_on(answer, earlier):
            return Agrees(answer.operation, answer.operation, ONLY_NOW)
        last = earlier[-1]
        has_expired = last.ttl_ns and answer.may_be_after(last.valid_until_ns)
        binds_until_ns = ONLY_NOW if has_expired else NEVER_COMPLETES
        return Agrees(last.operation, answer.operation, binds_until_ns)

    def _finding(
        self, request: Request, changes: Sequence[AnsweredRequest], specification: OwnSpecification
    ) -> Finding:
        """Return the anomaly of a wrong answer, with the states that the request may have met."""
        wrong = self._operations[request]
        answer = "was refused"
        if request.ok:
            answer = "succeeded" if request.result is None else f"returned {show(wrong.events[-1].value)}"
        states = sorted(cut(state_text(state)) for state in specification.met[wrong.row])
        if len(states) > STATES_SHOWN:
            states[STATES_SHOWN:] = ["others"]

        summary = (
            f"`{request.f}` of {wrong.who} on {request.key} {answer} at {request.end_s:.3f} s, "
            f'which breaks "{self._promise.sentence}" in the state {" or ".join(states)}'
        )
        events = events_of(*(step.operation for step in changes), wrong)
        return Finding(self._promise.broken_by[0], summary, events, request.key, wrong=wrong, promise=self._promise)


def _refuse_raw_times(rule: StepRule | ModelRule) -> None:
    """Raise ContractError if a step function takes one end of a request for the moment of its effect."""
    if not isinstance(rule, StepRule):
        return
    ends = rule.names() & {"begin_s", "end_s"}
    if len(ends) == 1:
        raise ContractError(
            f"{defined_at(rule.function)} rejects an answer by `{ends.pop()}`, but a request takes effect at any "
            "moment between begin_s and end_s",
            "keep earlier requests in the state, and use `least_s, most_s = request.since(earlier)`",
        )


def own_premise(made_ns: int, seen_ns: int) -> Premise:
    """Return the premise of a user's promise. Lost state can break any of them."""
    return Premise(made_ns, seen_ns, (Freedom.LOSES_STATE,))


def _first_wrong_after(
    restarts: Sequence[TimedFault], steps: Sequence[AnsweredRequest], specification: OwnSpecification
) -> AnsweredRequest | None:
    """Return the first wrong answer after the last restart, whichever earlier state each restart has recovered."""
    wrong = None
    for restart in restarts:  # each search adds the states that the next restart may recover
        later = [
            step if step.operation.begin_ns > restart.end_ns else step._replace(answer=UNKNOWN)
            for step in after(steps, restart.begin_ns)
        ]
        first, *others = specification.reached
        wrong = first_unexplained(specification, first, later, repeats_unknown=False, other_initials=others)
    return wrong
