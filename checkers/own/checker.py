"""The checkers of what a user has written: a promise, or a whole checker."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from kingslayer.api.errors import ContractError
from kingslayer.checkers.evidence.pieces import Agrees
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.own.reading import read_requests
from kingslayer.checkers.own.steps import KeyJudge, own_premise
from kingslayer.checkers.own.verdicts import well_formed
from kingslayer.checkers.premises import forbidden
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.verdict import Verdict
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.requests import Broken, Kept, Request, Requests
from kingslayer.primitives.rules import HistoryRule
from kingslayer.primitives.signatures import OperationSignature, signatures_of
from kingslayer.primitives.user_code import defined_at, guarded
from kingslayer.promises.row import Promise

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker


class OwnPromise:
    """A history keeps one promise of a user's primitive.

    Detects: each Broken of a function over the history; and on each key, the first answer that a step function or a
    model rejects in every order of the requests.

    Cannot detect: a wrong answer after a lost one, if the step function does more with its result than to compare it
    and keep it; a mistake in the user's own rule.

    Cost: that of the function. The search is exponential in the open requests of a key, which the workload keeps few.

    Why it is sound: the search tries every order that the times allow. A request of unknown outcome takes effect once
    at any later time, with either answer, or never. A time to live counts from the moment before its request was sent.
    That of a lost request must run out only after an answer has needed its effect.

    Attributes:
        evidence: that of the last check.
    """

    def __init__(self, primitive: Primitive, promise: Promise, *, needs_evidence: bool = True) -> None:
        self.name = promise.name
        self.evidence: list[Agrees] = []
        self._primitive = primitive
        self._promise = promise
        self._rule = primitive.rules[promise.name]
        self._inherited = BUILT_IN[primitive.extends].operations if primitive.extends else {}
        self._roles = {f: operation.role for f, operation in (self._inherited | primitive.operations).items()}
        is_rare = isinstance(self._rule, HistoryRule) and self._rule.is_rare
        self._needs_evidence = needs_evidence and not is_rare

    def check(self, history: History) -> Verdict:
        """Return the verdict, which is unknown without evidence."""
        self.evidence = []
        try:
            results = [*self._results(history)]
        except ContractError as error:
            return _mistake(self.name, error)

        self.evidence = [result for result in results if isinstance(result, Agrees)]
        findings = forbidden(history, (result for result in results if isinstance(result, Finding)))
        unchecked = [result for result in results if isinstance(result, checks.Check)]
        undecided = [check for check in unchecked if check.required]
        gaps = [check for check in unchecked if not check.required]
        outcome = undecided[:1] if undecided or findings else [self._by_evidence()]
        return verdict_of(self.name, findings, checks=[*outcome, *gaps], one_for_each=("key",))

    def _by_evidence(self) -> checks.Check:
        """Return the check of a promise that nothing broke: it passes only with evidence."""
        if self.evidence:
            return checks.passed(self.name, answers=len(self.evidence))
        lack = "yielded no Kept" if isinstance(self._rule, HistoryRule) else "would have accepted other answers, too"
        why = f"the promise {self.name} has no evidence: its function {lack}"
        return checks.not_checked(self.name, why) if self._needs_evidence else checks.gap(self.name, why)

    def _results(self, history: History) -> Iterable[Finding | Agrees | checks.Check]:
        """Apply the user's rule: a function to the whole history, or a step function or a model to each key."""
        operations = read_requests(history, self._primitive)
        if isinstance(self._rule, HistoryRule):
            with guarded(f"the promise {self.name}", len(operations)):
                return self._by_function(self._rule, operations)

        # A service that lacks the quickest way to get a grant of the extended primitive has another one.
        signatures = {f: OperationSignature(operation, {}, Any) for f, operation in self._inherited.items()}
        signatures |= signatures_of(self._primitive)
        return KeyJudge(self._promise, self._rule, signatures, history, operations).results()

    def _by_function(
        self, rule: HistoryRule, operations: Mapping[Request, RecordedOperation]
    ) -> list[Finding | Agrees]:
        """Return one result for each answer, however often the function names it."""
        promise = self._promise
        results: dict[Request, Finding | Agrees] = {}
        for judgement in rule.function(Requests(operations, self._roles)) or ():
            match judgement:
                case Kept(earlier=Request() as earlier, answer=Request() as answer):
                    if {earlier.outcome, answer.outcome} <= {"ok", "refused"}:
                        results.setdefault(answer, Agrees(operations[earlier], operations[answer]))
                case Broken(sentence=str()) if all(isinstance(request, Request) for request in judgement.requests):
                    wrong = judgement.requests[-1]
                    events = events_of(*(operations[request] for request in judgement.requests))
                    times_ns = [event.time for event in events]
                    results[wrong] = Finding(
                        promise.broken_by[0],
                        judgement.sentence,
                        events,
                        wrong.key,
                        wrong=operations[wrong],
                        promise=promise,
                        premise=own_premise(min(times_ns), max(times_ns)),
                    )
                case _:
                    hint = "yield Kept(earlier_request, request) or Broken(sentence, request, …)"
                    raise ContractError(f"{defined_at(rule.function)} yielded a wrong {type(judgement).__name__}", hint)
        return [*results.values()]


class OwnChecker:
    """A checker of a user's workload, whose exception or endless loop is an error of the run.

    Detects: what that checker does.
    Cannot detect: anything else.
    Cost: that of the checker.
    Why it is sound: it adds no anomaly.
    """

    def __init__(self, checker: Checker) -> None:
        self.name = checker.name
        self._checker = checker

    def check(self, history: History) -> Verdict:
        """Return the checker's verdict."""
        try:
            with guarded(f"the checker {self.name}", len(history.columns)):
                verdict = self._checker.check(history)
            return well_formed(verdict, self.name)
        except ContractError as error:
            return _mistake(self.name, error)


@dataclass(frozen=True)
class MissingCode:
    """Stands for a workload or a promise of a stored run whose code this process has not loaded.

    Detects: nothing.
    Cannot detect: what that code would.
    Cost: none.
    Why it is sound: it only withholds the verdict valid.
    """

    name: str

    def check(self, history: History) -> Verdict:
        """Return unknown."""
        why = (
            f"{self.name} is a user's code, which no kingslayer.toml in this folder names; verdict.json has its verdict"
        )
        return verdict_of(self.name, (), checks=[checks.not_checked(self.name, why)])


def _mistake(name: str, error: ContractError) -> Verdict:
    """Return the unknown verdict for a mistake in the user's code."""
    check = checks.not_checked(name, str(error), Cause.CONTRACT_BROKEN)
    return Verdict(status="unknown", cause=check.cause, checks=(check,))
