"""Decides on a run's verdict, from the answers of its checkers and from what went wrong with the run itself.

A run cannot be valid while a required check has no answer. problems.py finds the reasons why a whole run cannot be
judged.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Literal

from kingslayer.harness.run.checking import Checked, examined
from kingslayer.harness.run.coverage import coverage
from kingslayer.harness.run.problems import all_faults_missed, end_event, has_completed, problems_of
from kingslayer.harness.run.remarks import early_end_remarks, election_remarks, missed_remarks, remarks_of
from kingslayer.history import checks
from kingslayer.history.causes import Cause, Problem, gravest
from kingslayer.history.history import History
from kingslayer.history.verdict import Summary


def decide(
    history: History,
    checked: Checked,
    *,
    errors: Sequence[Problem | str],
    interference: Sequence[str],
    shortfall: Sequence[str],
    unprovoked_errors: tuple[str, ...],
    remarks: Sequence[str],
    is_stopped: bool,
    of_run: bool,
) -> Summary:
    """Return the summary of a checked history.

    An anomaly makes the verdict "invalid", whatever else went wrong. Otherwise any problem makes it "error".

    Args:
        errors: the caller's reasons why the run cannot be judged.
        interference: a sentence for each server or machine that something other than the harness has ended.
        shortfall: a sentence for each way in which too few operations succeeded.
        unprovoked_errors: remarks about the errors that clients got without any fault.
        is_stopped: a signal has ended the run early.
        of_run: whether a run recorded the history.
    """
    verdict = checked.verdict
    end = end_event(history)
    early_end = early_end_remarks(end, is_stopped=is_stopped) if of_run else ()

    problems = problems_of(history, end, errors, interference)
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

    if status in ("error", "unknown") and of_run:
        remarks = (*election_remarks(history), *remarks)

    is_interrupted = is_stopped or checked.is_interrupted
    causes = [check.cause for check in all_checks if check.is_missing]
    if is_interrupted:
        causes.append(Cause.INTERRUPTED)

    return Summary(
        verdict=status,
        checks=tuple(all_checks),
        cause=None if status in ("valid", "invalid") else gravest(causes) or Cause.UNDECIDED,
        anomalies=verdict.anomalies,
        ops=counts,
        faults=history.fault_outcomes(),
        coverage=coverage(history),
        engine=verdict.engine,
        proved=verdict.proved if status == "valid" else (),
        reasons=_counted([*verdict.reasons, *remarks, *early_end, *remarks_of(history, end), *unprovoked_errors]),
        errors_without_fault=unprovoked_errors,
        interrupted=is_interrupted,
    ).with_problems(problems)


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
    passing = [checks.passed("operations", **examined(history, "successes", history.counts().ok))]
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
