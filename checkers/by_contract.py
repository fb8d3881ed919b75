"""Runs a checker under the contract of its history, and lists the freedoms that its verdict has needed."""

from __future__ import annotations

import dataclasses
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from kingslayer.checkers.findings import MAX_UNREPORTED
from kingslayer.checkers.premises import witness_premise
from kingslayer.contract.freedoms import Permission, freedoms_of
from kingslayer.history import checks
from kingslayer.history.causes import Cause, gravest
from kingslayer.history.history import History
from kingslayer.history.kinds import about
from kingslayer.history.op import Op, freeze
from kingslayer.history.timeline import RECOVERY_NS
from kingslayer.history.verdict import Anomaly, Verdict
from kingslayer.promises.row import row_broken_by

_ADDITIONS: Final = ("add", "append")


def checked_by_contract(name: str, check: Callable[[History], Verdict], history: History) -> Verdict:
    """Return the verdict of a checker, with an excused check for each entry of `without` that it has needed."""
    freedoms = freedoms_of(history)
    if not freedoms.contract.withdrawals:
        return check(history)

    used_before = len(freedoms.used)
    verdict = _without_allowed(name, check, history)
    # The checker of a user's promise is named after that promise. A withdrawn promise needs no evidence.
    in_doubt = [promise for promise, found in verdict.contradictions.items() if found.unexplained]
    for promise in (name, *in_doubt):
        if verdict.cause is Cause.UNDECIDED and freedoms.contract.withdrawing(promise, None):
            return Verdict(status="valid", checks=(checks.excused(name, f'`without` has "{promise}"', ()),))
    needed = freedoms.used[used_before:]
    if not needed:
        return verdict
    return replace(verdict, proved=(), checks=(*verdict.checks, *_excuses(name, needed)))


def _without_allowed(name: str, check: Callable[[History], Verdict], history: History) -> Verdict:
    """Ask the contract on behalf of a checker that knows none, such as that of transactions, or a user's."""
    verdict = check(history)
    anomalies = (*verdict.anomalies, *verdict.unreported)
    remaining = tuple(anomaly for anomaly in anomalies if not _is_allowed(anomaly, history))
    if len(remaining) == len(anomalies):
        return verdict

    remaining = remaining or _beside_first_freedom(name, check, history, anomalies)
    results = [result for result in verdict.checks if result.result is not checks.CheckResult.FAILED]
    if len(verdict.unreported) >= MAX_UNREPORTED:
        results.append(checks.not_checked(name, "there are too many anomalies to tell that all are by design"))
    missing = [result for result in results if result.is_missing]
    verdict = replace(
        verdict,
        anomalies=remaining[: len(verdict.anomalies)],
        unreported=remaining[len(verdict.anomalies) :],
        checks=tuple(results),
        reasons=tuple(result.why for result in missing[:1]),
        cause=gravest(result.cause for result in missing),
    )
    return verdict if remaining else replace(verdict, status="unknown" if missing else "valid")


def _beside_first_freedom(
    name: str, check: Callable[[History], Verdict], history: History, allowed: Sequence[Anomaly]
) -> tuple[Anomaly, ...]:
    """Return the losses before the first fault that has allowed an anomaly, or else those of later elements.

    The checker of a set or a list gives one proof for each key. It may span a later fault than the loss, and it hides
    any second loss.
    """
    if not any(about(anomaly.kind).freedoms for anomaly in allowed):
        return ()
    faults = [permission.fault for permission in freedoms_of(history).used[-len(allowed) :]]
    if not all(faults):
        return ()
    first = min(filter(None, faults), key=attrgetter("begin_ns"))

    count = bisect_left(history.events, first.begin_ns, key=attrgetter("time"))
    earlier = [history.events[index] for index in range(count)] if count < len(history) else []
    for events in (earlier, _without_elements_until(first.end_ns + RECOVERY_NS, history)):
        if events:
            part = dataclasses.replace(history, events=events, paired=None)
            if anomalies := _without_allowed(name, check, part).anomalies:
                return anomalies
    return ()


def _without_elements_until(time_ns: int, history: History) -> list[Op]:
    """Return the events of sets or lists as if each addition until a time had failed; none if that changes nothing."""
    # A user's workload may have the same names, and another meaning.
    if freedoms_of(history).contract.workload not in ("set", "append"):
        return []
    early = [op for op in history.operations(_ADDITIONS) if op.begin_ns <= time_ns and op.outcome != "fail"]
    end_indexes = {op.completion.index for op in early if op.completion}
    dropped = {freeze([op.invocation.key, op.invocation.value]) for op in early}

    def changed(event: Op) -> Op:
        if event.index in end_indexes:
            return replace(event, type="fail")
        if event.f == "read" and isinstance(event.value, list):
            later = [element for element in event.value if freeze([event.key, element]) not in dropped]
            return replace(event, value=later)
        return event

    return [*map(changed, history.events)] if end_indexes else []


def _is_allowed(anomaly: Anomaly, history: History) -> bool:
    freedoms = freedoms_of(history)
    promise = row_broken_by(freedoms.contract.rows, anomaly.kind, anomaly.checker, anomaly.promise or "")
    return freedoms.allows(promise.name, anomaly.premise or witness_premise(anomaly, history))


def _excuses(name: str, permissions: Sequence[Permission]) -> list[checks.Check]:
    faults_by_entry = defaultdict(list)
    for entry, fault, _ in permissions:
        faults_by_entry[entry].append(fault)

    excuses = []
    for entry, faults in faults_by_entry.items():
        times = "1 time" if len(faults) == 1 else f"{len(faults):,} times"
        numbers = sorted({fault.window.fault for fault in faults if fault})
        excuses.append(checks.excused(name, f'`without` has "{entry}", which was needed {times}', numbers))
    return excuses
