"""Checks a history and decides on the verdict."""

from __future__ import annotations

import os
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, describe
from kingslayer.checkers import COMPILED
from kingslayer.checkers.circumstances import with_circumstances
from kingslayer.checkers.every_run.server_ends import interference
from kingslayer.checkers.every_run.stats import OK_MIN, Stats, errors_without_fault
from kingslayer.checkers.words import seconds
from kingslayer.harness.run.coverage import coverage
from kingslayer.harness.run.doubts import with_doubts
from kingslayer.harness.signals.computing import interruptible
from kingslayer.history import checks
from kingslayer.history.causes import Cause, Problem, gravest
from kingslayer.history.history import History
from kingslayer.history.lines import without_collections
from kingslayer.history.op import CONDITION, END, FINAL, GROWTH, INJECT, RUN, STATUS, Op
from kingslayer.history.stalls import stalls
from kingslayer.history.unexpected import exceptions
from kingslayer.history.verdict import Anomaly, Seconds, Summary, Verdict, merge
from kingslayer.text.quoting import command_line

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker

SLOW_S: Final = 10.0
"""If reading and checking a history takes longer than this, warn that the Cython extensions are not compiled."""

CRASH_LOG: Final = "KINGSLAYER_CRASH_LOG"
"""An environment variable that names a file, to which each crash of a checker is appended."""

COMPILE: Final = (
    "Compiled kernels are up to 50 times faster: install a C compiler, then install kingslayer again "
    "(in a clone of the repository: make setup)"
)


class Criteria(NamedTuple):
    """The checkers and thresholds for a run's history. See `judge` for the other fields."""

    checkers: Callable[[], Sequence[Checker]]
    stats: Stats | None = None
    remarks: Sequence[str] = ()
    promises: dict[str, str] | None = None


def judge(
    history: History,
    checkers: Sequence[Checker],
    *,
    errors: Sequence[Problem | str] = (),
    remarks: Sequence[str] = (),
    promises: dict[str, str] | None = None,
    interrupted: bool = False,
    of_run: bool = True,
    min_ok: int = OK_MIN,
    stats: Stats | None = None,
    parse_s: float = 0.0,
    seed: int | None = None,
    store: Path | None = None,
    warn: Callable[[str], None] = lambda text: None,
) -> Summary:
    """Check a history, and decide whether the run can be judged at all.

    The verdict follows from a list of checks, to which each checker adds at least one. An anomaly makes the verdict
    "invalid", whatever else went wrong. Otherwise the verdict is "error" if a fault was not verified, or if too few
    operations succeeded.

    Args:
        errors: other reasons why the run cannot be judged.
        remarks: notes to show with the verdict. They do not change it.
        promises: what the system promises, for the summary.
        interrupted: a signal has ended the run early.
        of_run: whether a run recorded the history. If not, no minimum of successful operations applies.
        min_ok: how many operations of a run must succeed.
        stats: decides whether enough operations of a run succeeded, in place of `min_ok`.
        parse_s: how long it took to read the history, in seconds.
        warn: receives the traceback of a checker that crashed, and a warning about a slow check.
    """
    end = _end(history)
    start = time.perf_counter()
    early = _early(end, is_stopped=interrupted) if of_run else ()
    verdict, is_complete = _check_all(checkers, history, warn, store, of_run)
    interrupted |= not is_complete
    check_s = time.perf_counter() - start
    if (took_s := parse_s + check_s) > SLOW_S and not COMPILED:
        warn(f"the check took {took_s:.0f} s. {COMPILE}")
    shortfall = (stats or Stats(min_ok=min_ok)).shortfall(history) if of_run else ()
    problems = _problems(history, end, errors)
    if _has_completed(end) and all(check.cause is not Cause.FAULT_MISSED for check in verdict.checks):
        problems += _all_missed(history)
    problems += (Problem(Cause.TOO_FEW_OPERATIONS, message) for message in shortfall)
    counts = history.counts()
    listed = [*verdict.checks, *_run_checks(history, problems, early, of_run)]
    status: Literal["valid", "invalid", "unknown", "error"] = checks.status_of(listed)
    if problems and status != "invalid":
        status = "error"
    elif verdict.status == "valid" and status == "unknown" and not counts.ok:
        why = f"none of {counts.invoke} operations has a result that the checkers can use, so there is no verdict"
        remarks = (why, *remarks)
    causes = [check.cause for check in listed if check.is_missing]
    if interrupted:
        causes.append(Cause.INTERRUPTED)
    unprovoked = errors_without_fault(history) if of_run else ()
    return Summary(
        verdict=status,
        checks=tuple(listed),
        cause=None if status in ("valid", "invalid") else gravest(causes) or Cause.UNDECIDED,
        anomalies=_anomalies(verdict, history, checkers) if of_run else verdict.anomalies,
        ops=counts,
        faults=history.fault_outcomes(),
        coverage=coverage(history),
        engine=verdict.engine,
        proved=verdict.proved if status == "valid" else (),
        seconds=Seconds(parse=round(parse_s, 3), check=round(check_s, 3)),
        seed=seed,
        store=None if store is None else str(store),
        reasons=_counted([*verdict.reasons, *remarks, *early, *_notes(history, end), *unprovoked]),
        errors_without_fault=unprovoked,
        promises=promises or UNSET,
        interrupted=interrupted,
    ).with_problems(problems)


def _evidence(history: History, name: str, count: int) -> dict[str, int]:
    """Return the counts that show how much a passed check examined, normally `{name: count}`.

    If the history has no client operations, count the successful status polls instead.
    """
    if len(history.columns):
        return {name: count}
    return {"statuses": sum((op.f, op.type) == (STATUS, "ok") for op in history.non_client_events)}


def _run_checks(
    history: History, problems: Sequence[Problem], early: Sequence[str], of_run: bool
) -> list[checks.Check]:
    """Return the checks that the run completed, that its faults took effect, and that enough operations succeeded."""
    names = {Cause.FAULT_UNVERIFIED: "faults", Cause.FAULT_MISSED: "faults", Cause.TOO_FEW_OPERATIONS: "operations"}
    found = [
        checks.not_checked(names.get(problem.cause, "whole run"), problem.message, problem.cause)
        for problem in problems
    ]
    found += [checks.not_checked("whole run", why, Cause.INTERRUPTED) for why in early]
    usual = [checks.passed("operations", **_evidence(history, "successes", history.counts().ok))]
    if of_run:
        count = sum(fault.verified for fault in history.fault_outcomes())
        usual.append(checks.passed("faults", verified=count) if count else checks.not_applicable("faults", "none"))
        usual.append(checks.passed("whole run", events=len(history)))
    found += [check for check in usual if check.name not in {other.name for other in found}]
    return found + [checks.gap("faults", why) for why in missed_remarks(history)]


def _counted(notes: Sequence[str]) -> tuple[str, ...]:
    """Return each note once, with its count if it was repeated."""
    return tuple(note if count == 1 else f"{note} ({count} times)" for note, count in Counter(notes).items())


def _with_checks(name: str, verdict: Verdict, history: History, of_run: bool) -> Verdict:
    """Return a checker's verdict with checks whose results add up to its status.

    In a run, a checker that found nothing passes only if the first of its situations occurred. A user's checker need
    not count any, and an imported history is what it is: both pass by the number of their operations.
    """
    situations = verdict.situations
    added = []
    if verdict.status == "valid" and situations and (of_run or any(situations.values())):
        missed = [what.replace("_", " ") for what, count in situations.items() if of_run and not count]
        if missed and not next(iter(situations.values())):
            why = f"the check `{name}` could not have failed, because the run had no {missed[0]}"
            check = checks.not_checked(name, why, Cause.TOO_FEW_OPERATIONS)
            reasons = (f"{why}; use more clients or more time", *verdict.reasons)
            verdict = replace(verdict, status="unknown", proved=(), reasons=reasons, cause=check.cause)
            return replace(verdict, checks=(check, *verdict.checks))
        added = [checks.passed(name, **situations)]
        added += [checks.gap(name, f"the run had no {' and no '.join(missed)}")] if missed else []
    elif verdict.checks and checks.status_of(verdict.checks) == verdict.status:
        return verdict
    elif verdict.status == "invalid" or verdict.anomalies:
        added = [checks.failed(name, (anomaly.kind for anomaly in verdict.anomalies))]
    elif verdict.status == "valid":
        added = [checks.passed(name, **_evidence(history, "operations", len(history.columns)))]
    else:
        why = verdict.reasons[0] if verdict.reasons else "the checker could not decide"
        added = [checks.not_checked(name, why, verdict.cause or Cause.UNDECIDED)]
    return replace(verdict, checks=(*added, *verdict.checks))


def _anomalies(verdict: Verdict, history: History, checkers: Sequence[Checker]) -> tuple[Anomaly, ...]:
    """Return the anomalies of a run with their circumstances, for which the holds are read once more."""
    if any(check.cause in (Cause.CHECKER_CRASHED, Cause.INTERRUPTED) for check in verdict.checks):
        checkers = ()  # reading them may be what crashed, or what took too long
    return with_circumstances(verdict, history, checkers)


def _check_all(
    checkers: Sequence[Checker], history: History, warn: Callable[[str], None], store: Path | None, of_run: bool
) -> tuple[Verdict, bool]:
    """Run all checkers. Return their merged verdict, and whether they finished without interruption."""
    verdicts: list[Verdict] = []
    with suppress(KeyboardInterrupt), without_collections(), interruptible():
        for checker in checkers:
            verdicts.append(_with_checks(checker.name, _check(checker, history, warn), history, of_run))
    if left := checkers[len(verdicts) :]:
        verdicts.append(_unfinished(left, store))
    if of_run:
        verdicts = with_doubts(verdicts, history)
    if any(verdict.status == "invalid" for verdict in verdicts):  # an anomaly is enough evidence
        verdicts = [
            replace(verdict, reasons=()) if verdict.cause is Cause.TOO_FEW_OPERATIONS else verdict
            for verdict in verdicts
        ]
    return merge(verdicts or [_with_checks("checkers", Verdict(status="unknown"), history, of_run)]), not left


def _check(checker: Checker, history: History, warn: Callable[[str], None]) -> Verdict:
    """Run one checker. If it crashes, its verdict is unknown."""
    try:
        if not isinstance(verdict := checker.check(history), Verdict):
            raise TypeError(f"it returned {verdict!r} instead of a Verdict")
        return verdict
    except HarnessError:
        raise
    except MemoryError:
        reason = f"the checker {checker.name} needs more memory than this process may use"
        return Verdict(status="unknown", engine=checker.name, reasons=(reason,))
    except (Exception, SystemExit) as error:  # a checker of the user may raise anything
        warn(f"the checker {checker.name} crashed:\n{traceback.format_exc()}")
        reason = f"the checker {checker.name} crashed: {describe(error)}"
        if path := os.environ.get(CRASH_LOG):
            with suppress(OSError), open(path, "a", errors="replace") as log:
                log.write(f"{type(checker).__module__}: {reason}\n")
        return Verdict(status="unknown", engine=checker.name, reasons=(reason,), cause=Cause.CHECKER_CRASHED)


def _unfinished(checkers: Sequence[Checker], store: Path | None) -> Verdict:
    """Return the verdict of the checkers that were interrupted, or that had not begun."""
    names = ", ".join(checker.name for checker in checkers)
    again = "the same command" if store is None else f"`kingslayer check {command_line([store])}`"
    return Verdict(
        status="unknown",
        reasons=(f"interrupted before these checks were done: {names}; repeat them with {again}",),
        checks=tuple(checks.not_checked(checker.name, "interrupted", Cause.INTERRUPTED) for checker in checkers),
    )


def _problems(history: History, end: Op | None, errors: Sequence[Problem | str]) -> list[Problem]:
    """Return the reasons why a run cannot be judged, without duplicates."""
    given = (error if isinstance(error, Problem) else Problem(Cause.ENVIRONMENT_FAILED, error) for error in errors)
    failures = {problem.message: problem for problem in (*_failure(end), *given)}.values()
    messages = (
        (Cause.FAULT_UNVERIFIED, _changed(history)),
        (Cause.NOT_RECOVERED, _unrecovered(history)),
        (Cause.CONTRACT_BROKEN, _without_status(history)),
        (Cause.ENVIRONMENT_FAILED, interference(history)),
        (Cause.FAULT_UNVERIFIED, _cut_off(history) if _has_completed(end) else []),
    )
    return [
        *failures,
        *_unverified(history),
        *(Problem(cause, message) for cause, found in messages for message in found),
    ]


def _notes(history: History, end: Op | None) -> list[str]:
    """Return remarks for the verdict about CPU stalls, exceptions, and faults that were not injected or not healed."""
    cut_off = [] if _has_completed(end) else _cut_off(history)
    return [
        *stall_remarks(history),
        *exception_remarks(history),
        *missed_remarks(history),
        *_growth(history),
        *_second_heals(history),
        *cut_off,
    ]


def _has_completed(end: Op | None) -> bool:
    """Return whether the run completed, in which case all faults should have been healed."""
    return end is not None and end.type == "ok"


def _end(history: History) -> Op | None:
    """Return the event that says what ended the run; None if the harness was killed."""
    return next((op for op in reversed(history.non_client_events) if (op.process, op.f) == (RUN, END)), None)


def _failure(end: Op | None) -> list[Problem]:
    """Return the failure that ended the run, if there was one. Before 0.3.0, a history did not record its cause."""
    if end is None or end.type != "fail":
        return []
    cause = Cause(str(end.value.get("cause"))) if isinstance(end.value, dict) else Cause.ENVIRONMENT_FAILED
    return [Problem(cause, end.error or "the run failed")]


def _early(end: Op | None, *, is_stopped: bool) -> list[str]:
    """Return a remark if something other than a failure ended the run early."""
    if end is None and not is_stopped:
        return ["the history was cut off: the harness was killed, or could not write to the disk"]
    return ["the run was stopped early"] if end is None or end.type == "info" else []


def _unverified(history: History) -> list[Problem]:
    return [
        Problem(
            Cause.FAULT_UNVERIFIED, f"fault {fault.fault} ({fault.kind}) was not verified: {fault.error}", fault.kind
        )
        for fault in history.faults
        if fault.error is not None
    ]


def _all_missed(history: History) -> list[Problem]:
    """Return a reason to withhold the verdict if every planned fault was skipped or did not strike."""
    if not (history.missed or history.faults) or not all(fault.why_harmless for fault in history.faults):
        return []
    waits = (op.value for op in history.non_client_events if (op.f, op.type) == (INJECT, "invoke"))
    if any(isinstance(value, dict) and "within_s" in value for value in waits):
        message = (
            "no server reached a failpoint that a fault was waiting for; sites.json in the run's folder lists the "
            "failpoints that the servers did reach"
        )
    else:
        message = f"none of the planned faults {'struck' if history.faults else 'could be injected'}"
    return [Problem(Cause.FAULT_MISSED, message)]


def stall_remarks(history: History) -> list[str]:
    """Return a remark about the longest period in which the harness or a node got no CPU time, if there was one."""
    found = stalls(history)
    if not found:
        return []
    longest = max(found, key=lambda stall: stall.end_ns - stall.begin_ns)
    who = longest.node or "the harness"
    length, begin = seconds(longest.end_ns - longest.begin_ns, longest.begin_ns)
    others = sum(stall.end_ns < longest.begin_ns or stall.begin_ns > longest.end_ns for stall in found)
    more = f", and there {'was 1 shorter stall' if others == 1 else f'were {others} shorter stalls'}" if others else ""
    return [
        f"{who} stalled for {length} at {begin}{more}. Was the machine asleep, overloaded or stopped? Whatever was "
        "delayed by that does not count as an anomaly"
    ]


def _unrecovered(history: History) -> list[str]:
    """Return an error if no node served after the last heal, so that the final state could not be read."""
    for op in history.non_client_events:
        if (op.process, op.f, op.type) == (RUN, FINAL, "invoke") and isinstance(op.value, dict):
            late = op.value.get("late")
            nodes = op.value.get("nodes")
            if isinstance(late, list) and late and len(late) == nodes:
                return ["no node served requests after the last fault was healed; see the logs of the nodes"]
    return []


def exception_remarks(history: History) -> list[str]:
    """Return a remark for each kind of unexpected exception, which would otherwise look like an ordinary failure."""
    return [
        f"the method {raised.during} raised {raised.error} (on {raised.node}; the report has the traceback)"
        if raised.traceback
        else f"one {raised.during} on {raised.node} has an unknown outcome: {raised.error}"
        for raised in exceptions(history)
    ]


def _without_status(history: History) -> list[str]:
    """Return an error if the user's `status` raised, and the last status of some node is therefore unknown."""
    events = history.non_client_events
    mistakes = [raised.error for raised in exceptions(history) if raised.during == STATUS]
    if not mistakes or not any((op.process, op.f, op.type) == (RUN, FINAL, "ok") for op in events):
        return []
    last = {op.node: op.type for op in events if op.f == STATUS and op.type != "invoke"}
    silent = [str(node) for node, outcome in last.items() if outcome != "ok"]
    reason = (
        f"the status of {', '.join(silent)} is unknown, so a second leader would have gone unnoticed: status raised"
    )
    return [f"{reason} {mistakes[0]}"] if silent else []


def _changed(history: History) -> list[str]:
    return [
        f"{op.node} still has traces of a fault: {op.error}"
        for op in history.non_client_events
        if op.f == CONDITION and op.error is not None
    ]


def _second_heals(history: History) -> Iterator[str]:
    for op in history.non_client_events:
        match op.f, op.value:
            case "heal", {"kind": kind, "evidence": {"first_attempt": error}}:
                yield f"a fault ({kind}) was healed at the second attempt; the first one ended with: {error}"


def _growth(history: History) -> list[str]:
    return [
        f"the {what} of {op.node} kept growing by {rate >> 10:,} KiB/s after the last heal, without any client"
        for op in history.non_client_events
        if op.process == f"{GROWTH}:{op.node}"
        for what, rate in history.value(op, dict[str, int]).items()
    ]


def missed_remarks(history: History) -> list[str]:
    """Return a remark for each planned fault that was not injected, or did not strike."""
    missed = [f"fault {fault.fault} ({fault.kind}) was not injected: {fault.why}" for fault in history.missed]
    harmless = [
        f"fault {fault.fault} ({fault.kind}) did not strike: {fault.why_harmless}"
        for fault in history.faults
        if fault.why_harmless
    ]
    return [*_first_of(missed, "were not injected"), *_first_of(harmless, "did not strike")]


def _first_of(remarks: list[str], what: str) -> list[str]:
    """Keep the first remark and count the rest, if there are more than two."""
    return remarks if len(remarks) <= 2 else [f"{remarks[0]}; {len(remarks) - 1} more faults {what}"]


def _cut_off(history: History) -> list[str]:
    return [
        f"fault {fault.fault} ({fault.kind}) was still active when the history ended"
        for fault in history.faults
        if fault.error is None and not fault.verified
    ]
