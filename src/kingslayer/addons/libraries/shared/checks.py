"""What `Workers` and `JobQueue` share: their options, the replay line, and the verdict as an exception."""

from __future__ import annotations

import os
import secrets
import sys
import warnings
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Final

from kingslayer.addons.libraries.checkers.reach import unhit
from kingslayer.addons.libraries.shared.progress import ProgressLines
from kingslayer.addons.libraries.shared.variation import SEED
from kingslayer.api.errors import AnomalyFound, HarnessError, Inconclusive, UsageError
from kingslayer.checkers.leases.unsafe_writes import UNSAFE
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.remarks import exception_remarks, missed_remarks, stall_remarks
from kingslayer.harness.run.runner import Run, Subject
from kingslayer.harness.run.signals.interrupt import Interrupted, require_plain_caller
from kingslayer.harness.run.signals.watchdog import BLOCKED_S, Watchdog
from kingslayer.history.verdict import Summary
from kingslayer.options.config import CLUSTER, OPTIONS, RunConfig
from kingslayer.options.option import Option, options_of, read_values
from kingslayer.promises.standing import PromiseRun
from kingslayer.reports.failure import failure_lines, shrink_command
from kingslayer.reports.text import explain, name_of
from kingslayer.text.printable import visible
from kingslayer.text.quoting import command_line
from kingslayer.text.terminal import columns

Count = Annotated[int, Option("Give the number of workers. A race needs at least 2 workers.", least=2)]
Faults = Annotated[str | Sequence[str], Option('Give names of faults, such as "pause,kill", or "all".')]
Seed = Annotated[int | None, Option("Give a whole number.")]
_SECONDS: Final = Option("Give a number of seconds above 0.", is_positive=True)
Seconds = Annotated[float, _SECONDS]
OptionalSeconds = Annotated[float | None, _SECONDS]


def current_test() -> str:
    """Return the id of the test that pytest runs now; empty outside of a test."""
    return os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0]


def _as_typed(test: str) -> str:
    """Return the id of a test with its path from the folder in which pytest was started, and not from pytest's root."""
    typed = os.environ.get("KINGSLAYER_TEST", "")  # the plugin sets it
    return typed if test and typed.partition("::")[2] == test.partition("::")[2] else test


def config_of(subject: str, system: str, workload: str, values: Mapping[str, Any], time_limit_s: float) -> RunConfig:
    """Return the configuration of a check.

    Args:
        subject, system, workload: as in RunConfig.
        values: the values of its options, as `read_arguments` returns them.
        time_limit_s: the default time limit.
    """
    seed = values.get("seed")
    test = current_test()
    if seed is None:
        seed = OPTIONS["seed"].read(os.environ.get(SEED) or secrets.randbelow(10**6), SEED)
    return RunConfig(
        subject=subject,
        subject_options=dict(values),
        system=system,
        workload=workload,
        nodes=values["count"],
        concurrency=values["count"],
        nemesis=values["faults"],
        interval_s=values.get("interval", 0.0),
        time_limit_s=values.get("time_limit", time_limit_s),
        rate=0,
        op_timeout_s=values["patience"],
        seed=seed,
        replay=f"{SEED}={seed} {command_line(['pytest', _as_typed(test)] if test else sys.orig_argv)}",
    )


def read_arguments(arguments: object) -> dict[str, Any]:
    """Return the values of the options that the class `Workers` or `JobQueue` declares, by key.

    Raises:
        UsageError: an argument is wrong, or the caller cannot do a run.
    """
    class_name = type(arguments).__name__
    options = options_of(type(arguments))
    given = {key: getattr(arguments, option.field) for key, option in options.items()}
    values: dict[str, Any] = {}
    for key, option in options.items():
        # The help "Give a number." becomes the clause "give a number".
        usage_error = UsageError(f"{key}={given[key]!r} is not valid: {option.help[0].lower()}{option.help[1:-1]}")
        is_missing = given[key] is None and option.default is not None
        # `read_values` would parse a string such as "3". Here only a list of names may be a string.
        if is_missing or (isinstance(given[key], str) and option.kind is not tuple):
            raise usage_error
        try:
            values |= read_values({key: option}, {key: given[key]})
        except UsageError:
            raise usage_error from None
    require_plain_caller(class_name)
    return values


def complete(prepare: Callable[[], tuple[Subject, Path]], depth: int) -> Summary:
    """Do the run of the subject that `prepare` returns with its store. Return the summary if the run is valid.

    A warning names the user's line, which is `depth` calls above this one.

    Raises:
        AnomalyFound, Inconclusive: the run is not valid.
        HarnessError: the run cannot be done.
    """
    __tracebackhide__ = True
    stops_before = Watchdog.stops_by_signal
    try:
        subject, store = prepare()
        run = Run(subject, store, ProgressLines(subject.name()), report=None)
        summary = required_valid(run.complete(BLOCKED_S), depth + 3)
    except Interrupted:
        raise KeyboardInterrupt from None
    except HarnessError as error:
        raise error.with_traceback(None) from None  # our frames would hide the message
    if Watchdog.stops_by_signal > stops_before:  # the signal came after the verdict
        raise KeyboardInterrupt
    return summary


def required_valid(result: Result, stacklevel: int) -> Summary:
    """Return the summary of a valid run, and raise otherwise. Write a report for a failure or a warning."""
    __tracebackhide__ = True
    summary = result.summary
    history = result.history
    if summary.interrupted:
        raise KeyboardInterrupt

    # Routine remarks cause no warning. Missed faults are routine if each of their kinds was injected at another time.
    routine_remarks = [
        *stall_remarks(history),
        *unhit(history),
        *(exception_remarks(history) if history.faults else ()),
    ]
    routine_remarks += [reason for reason in summary.reasons if reason.startswith(UNSAFE)]  # every lease allows them
    injected_kinds = {fault.kind for fault in history.faults}
    routine_remarks += missed_remarks(history) if injected_kinds >= {missed.kind for missed in history.missed} else ()
    doubts = [reason for reason in summary.reasons if reason not in routine_remarks]
    if summary.verdict == "valid" and not doubts:
        return summary

    report = f"report: {write_report(result.folder, history, summary)}"
    if summary.verdict == "valid":
        warnings.warn(visible(f"the run is valid, but {'; '.join(doubts)}; {report}"), stacklevel=stacklevel)
        return summary

    width = columns() - len("E       ")
    if summary.anomalies:
        lines = [name_of(summary.anomalies[0])]  # pytest's summary shows the first line
        lines += failure_lines(PromiseRun(result.record.config.workload, summary), history, number=1, columns=width)
    else:
        lines = [*explain(summary, history, width), ""]
    lines += [report, f"seed: {summary.seed}", f"replay: {result.record.config.command()}"]
    if summary.anomalies and result.record.config.subject == CLUSTER:
        # Commands cannot import Workers that have no name, so only their own test can run them again.
        lines.append(f"next: {result.record.config.replay or shrink_command(str(result.folder.path), 1)}")
    message = visible("\n".join(lines))
    raise AnomalyFound(message) if summary.anomalies else Inconclusive(message, cause=summary.cause)
