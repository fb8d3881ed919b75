"""Tries the whole workloads that `extends` names, each in a short run without faults."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import ContractError
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.cluster.trial.calls import TrialCalls
from kingslayer.harness.run.observer import Observer, Quiet, Result
from kingslayer.harness.run.runner import Run, Subject
from kingslayer.harness.run.signals.interrupt import Interrupted
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from kingslayer.primitives.classes import ClassPrimitive
from kingslayer.primitives.loading import load_primitives
from kingslayer.primitives.registry import OWN

RUN_S: Final = 2.0


def try_workloads(testbed: Testbed, config: RunConfig, observer: Observer) -> Iterator[TrialCalls]:
    """Run each of the user's own workload classes briefly without faults, and yield its results."""
    for name in load_primitives(testbed.system):
        if not isinstance(OWN[name], ClassPrimitive):
            continue
        observer.phase(f"trying {name}")
        calls = TrialCalls(name)
        try:
            _note(calls, _run(testbed, replace(config, workload=name, nemesis=(), time_limit_s=RUN_S)))
        except ContractError as error:
            calls.note_mistake(name, f"failed: {error.message}. {error.hint}")
        yield calls


def _run(testbed: Testbed, config: RunConfig) -> Summary:
    quiet = Quiet()
    with TemporaryDirectory(prefix="kingslayer-try-") as store:

        async def execute(subject: Subject, stop: Stop) -> Result:
            return await Run(subject, Path(store), quiet, stop, report=None).execute()

        summary = testbed.perform(testbed.prepare(config, quiet), quiet, execute).summary
    if summary.interrupted:
        raise Interrupted(f"the trial of {config.workload} was stopped")
    return summary


def _note(calls: TrialCalls, summary: Summary) -> None:
    """Copy a run's verdict into `calls`: as proved, as skipped for lack of time, or as mistakes."""
    if summary.verdict == "valid":
        calls.proved.append(f"its checkers accept {summary.ops.ok} answers without faults")
    for anomaly in summary.anomalies[:1]:
        calls.note_mistake(anomaly.promise or anomaly.checker, f"is broken without faults: {anomaly.summary}")

    missing = {check.why: check.cause for check in summary.checks if check.is_missing}
    for why, cause in missing.items():
        may_need_more_time = summary.ops.ok and cause in (Cause.UNDECIDED, Cause.TOO_FEW_OPERATIONS)
        if may_need_more_time:
            calls.skipped.append(f"after {RUN_S:g} s, {why}")
        else:
            calls.note_mistake(calls.name, f"cannot be judged: {why}")
