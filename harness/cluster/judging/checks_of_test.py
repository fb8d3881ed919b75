"""Applies a user's own checks to a finished run, and adds what its test has found to the stored verdict."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Literal, cast

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.checkers.every_run.own_assertions import OwnChecks
from kingslayer.checkers.findings import MAX_REPORTED
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run import store as files
from kingslayer.harness.run.judge import judge
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.own_checks import MESSAGE_CHARS_MAX, Check, RecordedFault, Recording, first_lines, name_of
from kingslayer.history.history import FaultWindow, RecordedOperation
from kingslayer.history.verdict import WORST_FIRST
from kingslayer.options.config import OwnCheck, OwnFinding
from kingslayer.primitives.requests import Broken, Request, Requests, UnknownResult
from kingslayer.units import SECOND_NS
from kingslayer.workloads.requests import OPERATIONS


class _WholeLogs(Mapping[str, str]):
    """The logs of a run, by node. A part of a log would let a check pass, or accuse, without evidence."""

    def __init__(self, folder: files.RunFolder) -> None:
        self._texts = {node: "".join(texts.values()) for node, texts in folder.logs().items()}
        self._cut = folder.cut_logs()

    def __getitem__(self, node: str) -> str:
        __tracebackhide__ = True
        if node in self._cut:
            raise UsageError(
                f"a check reads the logs of {node}, but only the last {files.LOG_BYTES >> 20} MiB of {self._cut[node]} "
                "were kept",
                "let the server log less, or shorten the run. To forbid a line, put it into `log_patterns`, which "
                "searches the whole log",
            )
        return self._texts[node]

    def __contains__(self, node: object) -> bool:
        return node in self._texts

    def __iter__(self) -> Iterator[str]:
        return iter(self._texts)

    def __len__(self) -> int:
        return len(self._texts)


def results_of(checks: Sequence[Check], result: Result) -> list[OwnCheck]:
    """Call the checks. Raises whatever one of them raises, except for a failed assertion."""
    __tracebackhide__ = True
    history = result.history
    faults = [_fault_of(window, [*result.record.nodes]) for window in history.faults]
    operations = {_request_of(operation, faults): operation for operation in history.operations()}
    logs = _WholeLogs(result.folder)
    # With the known names, a misspelt one is an error, and does not select nothing.
    names = sorted({*OPERATIONS, *(request.f for request in operations)})
    recording = Recording(Requests(operations, names), faults, logs, history)

    results = []
    for check in checks:
        findings: list[OwnFinding] = []
        try:
            for found in _found_by(check, recording):
                findings += [_finding_of(found, operations)] if len(findings) <= MAX_REPORTED else []
        except AssertionError as error:
            findings.append(OwnFinding(first_lines(error)))
        except UnknownResult as error:
            raise UsageError(f"in the check {name_of(check)}, {error}", "use `run.requests.ok()`") from error
        results.append(OwnCheck(name_of(check), tuple(findings)))
    return results


def amended(result: Result, own_checks: Sequence[OwnCheck], repeated_by: str) -> Result:
    """Add the results of own checks to a run, store it again with its report, and return it.

    Args:
        repeated_by: the command that repeats the test. Nothing else can repeat what only these checks have found.
    """
    before = result.summary
    own = judge(result.history, [OwnChecks(own_checks)], min_ok=0)
    checks = [check for check in own.checks if check.name == OwnChecks.name]
    summary = replace(before, checks=(*before.checks, *checks), anomalies=(*before.anomalies, *own.anomalies))

    errors = [check.error for check in own_checks if check.error]
    if own.anomalies or errors:
        verdict = min(before.verdict, "invalid" if own.anomalies else "unknown", key=WORST_FIRST.index)
        summary = replace(
            summary,
            verdict=cast(Any, verdict),
            cause=None if verdict == "invalid" else before.cause or own.cause,
            proved=(),
            reasons=(*errors, *before.reasons),
            repeated_by=before.repeated_by or (UNSET if before.anomalies else repeated_by),
        )

    record = replace(result.record, own_checks=(*result.record.own_checks, *own_checks))
    result.folder.write_json(files.RUN, record)
    result.folder.write_json(files.VERDICT, summary)
    write_report(result.folder, result.history, summary)
    return Result(result.folder, result.history, summary, record)


def _found_by(check: Check, recording: Recording) -> Iterator[object]:
    __tracebackhide__ = True
    returned = check(recording)
    if isinstance(returned, Iterable) and not isinstance(returned, str):
        yield from returned
    elif returned is None or returned is True:
        return
    else:
        yield "it returned False" if returned is False else returned


def _finding_of(found: object, operations: Mapping[Request, RecordedOperation]) -> OwnFinding:
    __tracebackhide__ = True
    if isinstance(found, str):
        return OwnFinding(found[:MESSAGE_CHARS_MAX])
    if not isinstance(found, Broken) or not all(_is_among(request, operations) for request in found.requests):
        hint = "yield a sentence, or `Broken(sentence, request, ...)` with requests from `run.requests`"
        raise UsageError(f"a check has found {found!r:.100}, which is no finding", hint)
    witness = (event.index for request in found.requests for event in operations[request].events)
    return OwnFinding(str(found.sentence)[:MESSAGE_CHARS_MAX], tuple(dict.fromkeys(witness)))


def _is_among(request: object, operations: Mapping[Request, RecordedOperation]) -> bool:
    return isinstance(request, Request) and request in operations


def _fault_of(window: FaultWindow, nodes: Sequence[str]) -> RecordedFault:
    end_s = math.inf if window.end_ns is None else window.end_ns / SECOND_NS
    return RecordedFault(
        window.kind, window.nodes_hit(nodes), window.inject_ns / SECOND_NS, end_s, window.outcome.verified
    )


def _outcome_of(operation: RecordedOperation) -> Literal["ok", "refused", "unknown", "failed"]:
    completion = operation.completion
    if completion is None or completion.type == "info":
        return "unknown"
    if completion.type == "ok":
        return "ok"
    return "failed" if completion.observed is UNSET else "refused"


def _request_of(operation: RecordedOperation, faults: Sequence[RecordedFault]) -> Request:
    invocation = operation.invocation
    completion = operation.completion
    outcome = _outcome_of(operation)
    begin_s = operation.begin_ns / SECOND_NS
    end_s = math.inf if outcome == "unknown" else operation.end_ns / SECOND_NS

    result: Any = None if outcome == "refused" else UnknownResult
    if operation.answer:
        result = operation.answer.value

    value = invocation.value
    return Request(
        f=invocation.f,
        key=invocation.key,
        arguments=value if isinstance(value, dict) else {"value": value},
        outcome=outcome,
        grant=None,
        node=invocation.node or "",
        begin_s=begin_s,
        end_s=end_s,
        error=(completion and completion.error) or "",
        near_fault=any(begin_s <= fault.end_s and fault.begin_s <= end_s for fault in faults),
        _result=result,
    )
