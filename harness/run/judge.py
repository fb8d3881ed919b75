"""Checks a history and decides on the verdict.

A run cannot be valid while a required check has no answer. problems.py finds the reasons why a whole run cannot be
judged.
"""

from __future__ import annotations

import os
import time
import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, describe
from kingslayer.checkers import COMPILED
from kingslayer.checkers.by_contract import checked_by_contract
from kingslayer.checkers.circumstances import with_circumstances
from kingslayer.checkers.every_run.stats import OK_MIN, Stats, errors_without_fault
from kingslayer.checkers.ttl_limit import with_ttl_limit
from kingslayer.contract.freedoms import freedoms_of, under_contract
from kingslayer.contract.terms import Contract
from kingslayer.harness.annotators.evidence import evidence_of
from kingslayer.harness.annotators.store_notes import with_store_notes
from kingslayer.harness.run.coverage import coverage
from kingslayer.harness.run.doubts import with_doubts
from kingslayer.harness.run.problems import all_faults_missed, end_event, has_completed, problems_of
from kingslayer.harness.run.remarks import early_end_remarks, missed_remarks, remarks_of
from kingslayer.harness.run.signals.computing import interruptible
from kingslayer.history import checks
from kingslayer.history.causes import Cause, Problem, gravest
from kingslayer.history.history import History
from kingslayer.history.lines import without_collections
from kingslayer.history.op import STATUS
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

_UNFINISHED: Final = (Cause.CHECKER_CRASHED, Cause.INTERRUPTED)


class Criteria(NamedTuple):
    """The checkers and thresholds for a run's history. See `judge` for the other fields."""

    checkers: Callable[[], Sequence[Checker]]
    stats: Stats | None = None
    remarks: Sequence[str] = ()
    promises: dict[str, str] | None = None
    design: Contract | None = None
    own_promises: dict[str, str] | None = None


def judge(
    history: History,
    checkers: Sequence[Checker],
    *,
    errors: Sequence[Problem | str] = (),
    remarks: Sequence[str] = (),
    promises: dict[str, str] | None = None,
    own_promises: dict[str, str] | None = None,
    design: Contract | None = None,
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
        promises, own_promises: as in Expected, for the summary.
        design: the contract; only for a user's system, which may withdraw promises.
        interrupted: a signal has ended the run early.
        of_run: whether a run recorded the history. If not, no minimum of successful operations applies.
        min_ok: how many operations of a run must succeed.
        stats: decides whether enough operations of a run succeeded, in place of `min_ok`.
        parse_s: how long it took to read the history, in seconds.
        warn: receives the traceback of a checker that crashed, and a warning about a slow check.
    """
    end = end_event(history)
    early_end = early_end_remarks(end, is_stopped=interrupted) if of_run else ()

    start = time.perf_counter()
    history = under_contract(history, design)
    verdict, is_complete = _check_all(checkers, history, warn, store, of_run=of_run)
    if not is_complete:
        interrupted = True
    check_s = time.perf_counter() - start
    took_s = parse_s + check_s
    if took_s > SLOW_S and not COMPILED:
        warn(f"the check took {took_s:.0f} s. {COMPILE}")

    shortfall = (stats or Stats(min_ok=min_ok)).shortfall(history) if of_run else ()
    problems = problems_of(history, end, errors)
    mistakes = [check.why for check in verdict.checks if check.cause is Cause.CONTRACT_BROKEN]
    problems += (Problem(Cause.CONTRACT_BROKEN, why) for why in mistakes)
    # A run in which no fault took effect proves nothing. A checker may have said so already, and a run that ended early
    # may not have reached its faults.
    is_miss_reported = any(check.cause is Cause.FAULT_MISSED for check in verdict.checks)
    if has_completed(end) and not is_miss_reported:
        problems += all_faults_missed(history)
    problems += (Problem(Cause.TOO_FEW_OPERATIONS, message) for message in shortfall)

    counts = history.counts()
    all_checks = [*verdict.checks, *_run_checks(history, problems, early_end, of_run=of_run)]
    status: Literal["valid", "invalid", "unknown", "error"] = checks.status_of(all_checks)
    if problems and status != "invalid":
        status = "error"
    elif verdict.status == "valid" and status == "unknown" and not counts.ok:
        # The checkers found nothing wrong, but no operation succeeded.
        why = f"none of {counts.invoke} operations has a result that the checkers can use, so there is no verdict"
        remarks = (why, *remarks)

    causes = [check.cause for check in all_checks if check.is_missing]
    if interrupted:
        causes.append(Cause.INTERRUPTED)
    unprovoked_errors = errors_without_fault(history) if of_run else ()

    # Evidence counts only if all checkers finished. An unfinished checker might have found an answer to be wrong.
    evidence = {}
    if promises and not any(check.cause in _UNFINISHED for check in verdict.checks):
        with without_collections():
            evidence = evidence_of(history, checkers, promises)

    summary = Summary(
        verdict=status,
        checks=tuple(all_checks),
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
        reasons=_counted([*verdict.reasons, *remarks, *early_end, *remarks_of(history, end), *unprovoked_errors]),
        errors_without_fault=unprovoked_errors,
        promises=promises or UNSET,
        own_promises=own_promises or UNSET,
        evidence=evidence if promises else UNSET,
        interrupted=interrupted,
    ).with_problems(problems)
    if design is None:
        return summary

    # The check of an imported history need not wait for the import of all fault families.
    from kingslayer.harness.annotators.withdrawals import with_contract

    return with_contract(summary, freedoms_of(history))


def _evidence(history: History, name: str, count: int) -> dict[str, int]:
    """Return the counts that show how much a passed check examined, normally `{name: count}`.

    If the history has no client operations, count the successful status polls instead.
    """
    if len(history.columns):
        return {name: count}
    return {"statuses": sum((op.f, op.type) == (STATUS, "ok") for op in history.non_client_events)}


def _run_checks(
    history: History, problems: Sequence[Problem], early_end_reasons: Sequence[str], *, of_run: bool
) -> list[checks.Check]:
    """Return the checks that the run completed, that its faults took effect, and that enough operations succeeded."""
    check_by_cause = {
        Cause.FAULT_UNVERIFIED: "faults",
        Cause.FAULT_MISSED: "faults",
        Cause.TOO_FEW_OPERATIONS: "operations",
    }
    missing = [
        checks.not_checked(check_by_cause.get(problem.cause, "whole run"), problem.message, problem.cause)
        for problem in problems
    ]
    missing += [checks.not_checked("whole run", why, Cause.INTERRUPTED) for why in early_end_reasons]

    # Each of these checks passes, unless it is already listed as missing.
    passing = [checks.passed("operations", **_evidence(history, "successes", history.counts().ok))]
    if of_run:
        count = sum(fault.verified for fault in history.fault_outcomes())
        why_none = "none was verified" if any(fault.is_done for fault in history.fault_outcomes()) else "none"
        passing.append(checks.passed("faults", verified=count) if count else checks.not_applicable("faults", why_none))
        passing.append(checks.passed("whole run", events=len(history)))
    missing_names = {check.name for check in missing}
    passing = [check for check in passing if check.name not in missing_names]

    return missing + passing + [checks.gap("faults", why) for why in missed_remarks(history)]


def _counted(notes: Sequence[str]) -> tuple[str, ...]:
    """Return each note once, with its count if it was repeated."""
    return tuple(note if count == 1 else f"{note} ({count} times)" for note, count in Counter(notes).items())


def _with_checks(name: str, verdict: Verdict, history: History, *, of_run: bool) -> Verdict:
    """Return a checker's verdict with checks whose results add up to its status.

    A user's checker need not count situations, and an imported history need not have any. Both then pass by the number
    of their operations.
    """
    if verdict.status == "valid" and verdict.situations and of_run:
        return _by_situations(name, verdict)

    if verdict.status == "valid" and any(verdict.situations.values()):
        check = checks.passed(name, **verdict.situations)
    elif verdict.checks and checks.status_of(verdict.checks) == verdict.status:
        return verdict  # the checker's own checks already explain its status
    elif verdict.status == "invalid" or verdict.anomalies:
        check = checks.failed(name, (anomaly.kind for anomaly in verdict.anomalies))
    elif verdict.status == "valid":
        check = checks.passed(name, **_evidence(history, "operations", len(history.columns)))
    else:
        why = verdict.reasons[0] if verdict.reasons else "the checker could not decide"
        check = checks.not_checked(name, why, verdict.cause or Cause.UNDECIDED)
    return replace(verdict, checks=(check, *verdict.checks))


def _by_situations(name: str, verdict: Verdict) -> Verdict:
    """Let a checker that found nothing in a run pass only if it could have failed.

    A checker lists its essential situation first. Any other one that did not occur is a gap, which is only shown.
    """
    missed = [situation.replace("_", " ") for situation, count in verdict.situations.items() if not count]
    essential_count = next(iter(verdict.situations.values()))
    if not essential_count:
        why = f"the check `{name}` could not have failed, because the run had no {missed[0]}"
        check = checks.not_checked(name, why, Cause.TOO_FEW_OPERATIONS)
        reasons = (f"{why}; use more clients or more time", *verdict.reasons)
        return replace(
            verdict, status="unknown", proved=(), reasons=reasons, cause=check.cause, checks=(check, *verdict.checks)
        )

    added = [checks.passed(name, **verdict.situations)]
    if missed:
        added.append(checks.gap(name, f"the run had no {' and no '.join(missed)}"))
    return replace(verdict, checks=(*added, *verdict.checks))


def _anomalies(verdict: Verdict, history: History, checkers: Sequence[Checker]) -> tuple[Anomaly, ...]:
    """Return a run's anomalies with their circumstances, such as the state of a lock, by which bugs are told apart.

    For that, the checkers read the history once more.
    """
    if any(check.cause in _UNFINISHED for check in verdict.checks):
        checkers = ()  # that reading may be what crashed, or what took too long
    anomalies = with_ttl_limit(with_circumstances(verdict, history, checkers), history, checkers)
    return with_store_notes(anomalies, history)


def _check_all(
    checkers: Sequence[Checker],
    history: History,
    warn: Callable[[str], None],
    store: Path | None,
    *,
    of_run: bool,
) -> tuple[Verdict, bool]:
    """Run all checkers. Return their merged verdict, and whether they finished without Ctrl-C.

    Raises:
        HarnessError: a checker has refused the history, and no other one has found an anomaly on the nodes.
    """
    verdicts: list[Verdict] = []
    refusals: list[HarnessError] = []
    # The garbage collector is off meanwhile: it would visit millions of objects that are all in use.
    with suppress(KeyboardInterrupt), without_collections(), interruptible():
        for checker in checkers:
            try:
                verdict = checked_by_contract(checker.name, partial(_check, checker, warn=warn), history)
            except HarnessError as error:
                if not of_run:
                    raise
                refusals.append(error)
                verdict = Verdict(status="unknown", reasons=(error.message,), cause=Cause.CHECKER_CRASHED)
            verdicts.append(_with_checks(checker.name, verdict, history, of_run=of_run))
    unfinished = checkers[len(verdicts) :]

    if refusals:
        from kingslayer.checkers.every_run.nodes import is_of_nodes  # slow to import, and `check` needs it nowhere else

        # A client that breaks its contract may have caused any anomaly in the answers, but none on the nodes.
        verdicts = [
            verdict for verdict in verdicts if all(is_of_nodes(anomaly, history) for anomaly in verdict.anomalies)
        ]
        if not any(verdict.anomalies for verdict in verdicts):
            raise refusals[0]

    if unfinished:
        verdicts.append(_unfinished(unfinished, store))

    if of_run:
        # Withhold the anomalies that the set-up could explain, such as a compose service that was not started.
        verdicts = with_doubts(verdicts, history)
    if any(verdict.status == "invalid" for verdict in verdicts):  # then advice to run for longer would be noise
        verdicts = [
            replace(verdict, reasons=()) if verdict.cause is Cause.TOO_FEW_OPERATIONS else verdict
            for verdict in verdicts
        ]
    if not verdicts:  # without a checker there is no evidence
        verdicts = [_with_checks("checkers", Verdict(status="unknown"), history, of_run=of_run)]
    return merge(verdicts), not unfinished


def _check(checker: Checker, history: History, warn: Callable[[str], None]) -> Verdict:
    """Run one checker. If it crashes, its verdict is unknown."""
    try:
        verdict = checker.check(history)
        if not isinstance(verdict, Verdict):
            raise TypeError(f"it returned {verdict!r} instead of a Verdict")
        # A user's checker may list an anomaly and forget the status.
        return replace(verdict, status="invalid") if verdict.anomalies else verdict
    except HarnessError:  # no crash, but a message for the user, such as about a malformed history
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
