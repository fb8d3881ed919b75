"""`JobQueue`: tests a whole job queue with its own workers, from the first submission to the verdict."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import Any

from kingslayer.addons.libraries.jobs.criteria import PROMISES, Promise, Settings
from kingslayer.addons.libraries.jobs.periodic import PERIODS, Schedulers
from kingslayer.addons.libraries.jobs.subject import QueueSubject
from kingslayer.addons.libraries.shared import checks
from kingslayer.addons.libraries.shared.commands import ADDRESS, words_of
from kingslayer.addons.libraries.shared.server import Server
from kingslayer.addons.libraries.shared.variation import varied
from kingslayer.api.errors import UsageError
from kingslayer.history.op import JOBS
from kingslayer.history.verdict import Summary
from kingslayer.options.limits import RUN_S_MAX


@dataclass(frozen=True)
class JobQueue:
    """A job queue with its own worker processes. See docs/addons/libraries.md.

    Args:
        submit: queues one job, which passes the str that `submit` got to `kingslayer.run_job`. If there is a server,
            `submit` also gets its address. It may be plain or async.
        worker: the command that starts one worker: a list of words, or a line that is split as a shell would. The
            worker's address of the server replaces `{address}`, and is in $KINGSLAYER_SERVER.
        count: number of workers.
        server: the queue's server: its address, or a Server that can also be paused and killed.
        faults: their names, in a list or with commas; or "all", for those that are possible but stop-worker.
        interval: seconds from one fault to the next. A fault lasts for more than half of that.
        time_limit: seconds for which jobs are submitted: by default 5, and with faults 20, and then until each
            fault has had its turns.
        longest_job: seconds that a job lasts at most. Most jobs are much shorter.
        patience: seconds that `submit` may take, and that the queue may take to hand out a job again.
        seed: the random seed of the faults and the lengths of jobs; by default $KINGSLAYER_SEED, or a new one.
        store: the folder that keeps the runs.
    """

    submit: Callable[..., Any]
    worker: str | Sequence[str | int | os.PathLike[str]]
    _: KW_ONLY
    count: checks.Count = 3
    server: str | Server | None = None
    faults: checks.Faults = ()
    interval: checks.Seconds = 2.0
    time_limit: checks.OptionalSeconds = None
    longest_job: checks.Seconds = 1.0
    patience: checks.Seconds = 10.0
    seed: checks.Seed = None
    store: str | Path = "store"

    def check(self, *promises: Promise) -> Summary:
        """Check one or more promises, and return the summary of a valid run.

        Args:
            promises: "at least once": each job runs to its end. "at most once": no job begins twice. "never at the same
                time": a job may run again, but not while an earlier run goes on.

        Raises:
            AnomalyFound: the queue broke a promise.
            Inconclusive: the run proves nothing.
            UsageError, ContractError: an argument is wrong, `submit` has a mistake, or the workers run no job.
        """
        __tracebackhide__ = True
        return checks.complete(lambda: self._subject(promises), depth=1)

    def check_periodic(self, period: float, *promises: Promise) -> Summary:
        """Check a periodic job, and return the summary of a valid run.

        `submit` is called once, before the workers start, and registers the job. Each worker runs a scheduler.

        Args:
            period: seconds from one firing to the next.
            promises: "at most once": no period fires twice. "at least once": each period fires while there is no fault.
                By default both.

        Raises:
            AnomalyFound, Inconclusive, UsageError, ContractError: as for `check`.
        """
        __tracebackhide__ = True
        return checks.complete(lambda: self._schedulers(period, promises or PROMISES[:2]), depth=1)

    def _schedulers(self, period: float, promises: Sequence[Promise]) -> tuple[QueueSubject, Path]:
        """Validate the arguments of `check_periodic`, and return the run's subject and its store."""
        if type(period) not in (int, float) or not 0 < PERIODS * period <= RUN_S_MAX:
            raise UsageError(
                f"period={period!r} is not valid: give the time between two runs of the job, in seconds; it must be "
                "above 0, and should be a few seconds at most"
            )
        if wrong := [promise for promise in promises if promise not in PROMISES[:2]]:
            raise UsageError(
                f"the guarantee {wrong[0]!r} cannot be checked for a periodic job: choose from "
                f"{PROMISES[0]!r}, {PROMISES[1]!r}"
            )
        return self._subject(promises, period=float(period))

    def _subject(self, promises: Sequence[Promise], name: str = "", period: float = 0.0) -> tuple[QueueSubject, Path]:
        """Validate the arguments, and return the run's subject and its store. A `period` makes the job periodic."""
        if (unknown := [promise for promise in promises if promise not in PROMISES]) or not promises:
            what = (
                f"{unknown[0]!r} is not a guarantee that check() knows"
                if promises
                else "check() needs at least one guarantee to test"
            )
            raise UsageError(f"{what}: choose from {', '.join(map(repr, PROMISES))}")
        if not callable(self.submit):
            raise UsageError("the first argument of JobQueue is not a function: give one that submits a job")

        values = checks.read_arguments(self)
        command = self._command()
        workload = "-and-".join(promises).replace(" ", "-")
        if period:
            workload = f"periodic-{workload}"
        default_time_limit_s = max(20.0 if values["faults"] else 5.0, PERIODS * period)
        given_config = checks.config_of(JOBS, name or _name_of(command), workload, values, default_time_limit_s)
        config, store = varied(given_config, self.store)

        workers = tuple(f"w{number + 1}" for number in range(config.concurrency))
        # A periodic job lasts at most a quarter of its period, because schedulers may skip a job that still runs.
        longest_s = min(self.longest_job, period / 4 or self.longest_job)
        settings = Settings(tuple(promises), workers, float(self.patience), float(longest_s), period)
        server = None if self.server is None else Server.of(self.server)
        is_unchanged_by_environment = config is given_config
        may_extend_time_limit = self.time_limit is None and is_unchanged_by_environment
        subject_class = Schedulers if period else QueueSubject
        return subject_class(self.submit, command, config, settings, server, may_extend_time_limit), Path(store)

    def _command(self) -> list[str]:
        words = words_of(self.worker, "the worker's command")
        if self.server is None and any(ADDRESS in word for word in words):
            raise UsageError(
                f"the worker's command uses the placeholder {ADDRESS}, but JobQueue got no server: "
                'pass server="host:port"'
            )
        return words


def queue_of(queue: JobQueue, promises: Sequence[Any], name: str, cwd: Path) -> tuple[QueueSubject, Path]:
    """Return the subject of a check and its store, for a caller that does the run itself."""
    subject, store = queue._subject(promises, name)  # noqa: SLF001 - the class is public, and its subject is not
    subject.cwd = cwd
    return subject, store


def _name_of(command: Sequence[str]) -> str:
    """Name a queue after its workers' program: "celery" for `env A=1 python -m celery worker`."""
    programs = (Path(word).stem for word in command if not re.match(r"-|.*=|(.*/)?(env|python[\d.]*)$", word))
    return next(programs, "queue")
