"""Searches for a seed at which a system breaks a promise: many runs in virtual time, on all processors."""

from __future__ import annotations

import gc
import multiprocessing
import os
import signal
import tempfile
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import cycle
from multiprocessing import resource_tracker
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.clusters.agent.processes import die_with
from kingslayer.config import RunConfig
from kingslayer.errors import ClusterError, ContractError, UsageError, describe
from kingslayer.harness.cluster import session
from kingslayer.harness.cluster.registry import SIMULATED, is_simulated
from kingslayer.harness.run.observer import Observer, Quiet, Result
from kingslayer.verdict import Summary

TELL_EVERY: Final = 10
GIVE_UP_AFTER: Final = 5
"""If the first so many runs all end with an error, its cause does not depend on the seed, and the search ends."""
UNREPEATABLE: Final = "the system depends on more than its seed, such as the order of a set (docs/how-to-simulate.md)"


def search(config: RunConfig, seeds: int, store: Path, observer: Observer) -> Result | None:
    """Do runs with the seeds from `config.seed` on, until one is invalid.

    Args:
        config: of the runs.
        seeds: how many runs there are at most.
        store: keeps the run that is returned.
        observer: receives a line now and again, and the verdict of that run.

    Returns:
        The first invalid run; if there is none, the first that could not be judged; None if all runs are valid.

    Raises:
        UsageError: time is not virtual on this backend, or the runs are not possible as configured.
        ContractError: that run is valid when it is repeated.
    """
    if not is_simulated(config):
        where = f"the backend {config.backend}" if config.backend else "real clusters"
        hint = f"add --backend {SIMULATED}, or use `kingslayer campaign`"
        raise UsageError(f"--seeds is for runs in virtual time, and not for {where}", hint)
    session.check_run(config)
    configs = [replace(config, seed=config.seed + number) for number in range(seeds)]
    if (found := _worst(configs, observer.phase)) is None:
        return None
    config, summary = found
    observer.phase(f"seed {config.seed}: {summary.verdict}; repeating it for the report")
    result = session.run(config, store, Quiet(observer.warn))
    if result.summary.verdict == "valid" and not result.summary.interrupted:
        why = summary.anomalies[0].summary if summary.anomalies else summary.error or "; ".join(summary.reasons)
        what = f"seed {config.seed} was valid when it was repeated, but not the first time: {why}"
        raise ContractError(what, UNREPEATABLE)
    if [each.summary for each in result.summary.anomalies] != [each.summary for each in summary.anomalies]:
        observer.warn(f"seed {config.seed} had other anomalies the first time: {UNREPEATABLE}")
    observer.verdict(result)
    return result


def _worst(configs: Sequence[RunConfig], tell: Callable[[str], None]) -> tuple[RunConfig, Summary] | None:
    """Return the first invalid run, or else the first one that is not valid."""
    found: Counter[str] = Counter()
    undecided = None
    with closing(simulate(configs)) as summaries:
        for config, summary in zip(configs, summaries, strict=True):
            found[summary.verdict] += 1
            if summary.verdict == "invalid":
                return config, summary
            if summary.verdict != "valid" and undecided is None:
                undecided = config, summary
            if found["error"] == found.total() == GIVE_UP_AFTER:
                tell(f"the first {GIVE_UP_AFTER} seeds all ended with an error, so the search ends")
                break
            if found.total() % TELL_EVERY == 0 or found.total() == len(configs):
                counts = ", ".join(f"{count:,} {name}" for name, count in found.items())
                tell(f"{found.total():,} of {len(configs):,} seeds: {counts}")
    return undecided


def simulate(configs: Sequence[RunConfig]) -> Generator[Summary]:
    """Do runs in virtual time, with one process on each processor. Yield their results in order, and store nothing.

    Raises:
        ClusterError: one of these processes has died.
    """
    jobs = min(len(os.sched_getaffinity(0)), len(configs))
    context = multiprocessing.get_context("spawn")
    with ExitStack() as stack:
        pipes = []
        for job in range(jobs):
            ours, theirs = context.Pipe(duplex=False)
            worker = context.Process(target=_work, args=(configs[job::jobs], theirs, os.getpid()))
            with theirs, _ctrl_c_held():
                worker.start()
                stack.callback(worker.join)
                stack.callback(worker.terminate)
            pipes.append(stack.enter_context(ours))
        for config, pipe in zip(configs, cycle(pipes)):
            try:
                yield pipe.recv()
            except EOFError:
                raise ClusterError("the process of a run has died", f"try it alone: {config.command()}") from None


@contextmanager
def _ctrl_c_held() -> Iterator[None]:
    """Hold Ctrl-C back. A process that starts inside the block inherits that, so its imports print no traceback."""
    resource_tracker.ensure_running()  # its start lets Ctrl-C through again
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _work(configs: Sequence[RunConfig], results: Connection, parent_pid: int) -> None:
    """Do runs for as long as somebody reads their results."""
    gc.freeze()  # modules live as long as the process, so the collector need never visit them
    os.setpgrp()  # Ctrl-C is for the parent
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(BrokenPipeError, KeyboardInterrupt):
        die_with(parent_pid, signal.SIGTERM)  # then the run ends early, and removes its files
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGINT])
        for config in configs:
            with tempfile.TemporaryDirectory() as store:
                try:
                    summary = session.run(config, Path(store), Quiet(), has_report=False).summary
                except Exception as error:  # the replay of this seed shows it in full
                    summary = Summary(verdict="error", error=describe(error))
            results.send(summary)
    os._exit(0)  # now, or the parent's signal could interrupt Python's own end, which prints a traceback
