"""Runs checkers on a history, and merges their verdicts. A checker that crashes or is interrupted gives no answer."""

from __future__ import annotations

import os
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, describe
from kingslayer.harness.run.doubts import with_doubts
from kingslayer.harness.run.signals.computing import interruptible
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.lines import without_collections
from kingslayer.history.op import STATUS
from kingslayer.history.verdict import Anomaly, Verdict, merge
from kingslayer.text.quoting import command_line

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker  # it loads asyncio, which would slow down `check`

CRASH_LOG: Final = "KINGSLAYER_CRASH_LOG"
"""An environment variable that names a file, to which each crash of a checker is appended."""


class Checked(NamedTuple):
    """The merged verdict of some checkers, and whether Ctrl-C has ended them early."""

    verdict: Verdict
    is_interrupted: bool

    @property
    def have_all_finished(self) -> bool:
        """Whether no checker has crashed or was interrupted."""
        return not any(check.cause in (Cause.CHECKER_CRASHED, Cause.INTERRUPTED) for check in self.verdict.checks)


def check_all(
    checkers: Sequence[Checker],
    history: History,
    warn: Callable[[str], None],
    store: Path | None,
    *,
    of_run: bool,
    by_contract: Callable[[str, Callable[[History], Verdict], History], Verdict],
    is_of_nodes: Callable[[Anomaly, History], bool],
) -> Checked:
    """Run all checkers.

    Args:
        by_contract: runs the check with some name, and leaves out the anomalies that the service may show.
        is_of_nodes: returns whether an anomaly was seen on the nodes, and not in the answers to clients.

    Raises:
        HarnessError: a checker has refused the history, and no other one has found an anomaly on the nodes.
    """
    verdicts: list[Verdict] = []
    refusals: list[HarnessError] = []
    # The garbage collector is off meanwhile: it would visit millions of objects that are all in use.
    with suppress(KeyboardInterrupt), without_collections(), interruptible():
        for checker in checkers:
            try:
                verdict = by_contract(checker.name, partial(_check, checker, warn=warn), history)
            except HarnessError as error:
                if not of_run:
                    raise
                refusals.append(error)
                verdict = Verdict(status="unknown", reasons=(error.message,), cause=Cause.CHECKER_CRASHED)
            verdicts.append(_with_checks(checker.name, verdict, history, of_run=of_run))
    unfinished = checkers[len(verdicts) :]

    if refusals:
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
    return Checked(merge(verdicts), is_interrupted=bool(unfinished))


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
        check = checks.passed(name, **examined(history, "operations", len(history.columns)))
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


def _unfinished(checkers: Sequence[Checker], store: Path | None) -> Verdict:
    """Return the verdict of the checkers that were interrupted, or that had not begun."""
    names = ", ".join(checker.name for checker in checkers)
    again = "the same command" if store is None else f"`kingslayer check {command_line([store])}`"
    return Verdict(
        status="unknown",
        reasons=(f"interrupted before these checks were done: {names}; repeat them with {again}",),
        checks=tuple(checks.not_checked(checker.name, "interrupted", Cause.INTERRUPTED) for checker in checkers),
    )


def examined(history: History, name: str, count: int) -> dict[str, int]:
    """Return the counts that show how much a passed check examined, normally `{name: count}`.

    If the history has no client operations, count the successful status polls instead.
    """
    if len(history.columns):
        return {name: count}
    return {"statuses": sum((op.f, op.type) == (STATUS, "ok") for op in history.non_client_events)}
