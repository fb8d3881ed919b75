"""The general search on one version of a system. It knows no row, so all rows of that version share it."""

import asyncio
import itertools
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from kingslayer.harness.cluster.registry import system_of
from kingslayer.harness.request import Request
from kingslayer.harness.run.store import SCHEDULE
from kingslayer.harness.session.hunt import sources_of, testbed_of
from kingslayer.harness.session.journal import open_journal
from kingslayer.harness.session.pool.driver import unless_hopeless
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.suite.hunted import Hunt, hunted
from kingslayer.nemesis.schedule import file
from kingslayer.text.quoting import file_name

REPLAYS = 3
BUDGET_S = 3600.0
"""The default of `hunt --for`. A search is the beginning of such a hunt."""


def minutes_of(outcomes):
    """Return the processor time of runs."""
    return sum(each.processor_s for each in outcomes) / 60


def first_fit(row, outcomes):
    """Return the runs up to the first one that shows the bug of a row; empty if none does."""
    return next((outcomes[: at + 1] for at, each in enumerate(outcomes) if row.fits.are_in(each)), [])


def _for_any_version(path, nodes):
    """Return a file with this schedule whose faults choose their functions anew: another version has other ones."""
    schedule = file.load(path, nodes)
    if [step.params.pop("site") for step in schedule.steps if step.kind == "function-point" and "site" in step.params]:
        file.dump(schedule, path := path.with_stem("schedule-without-functions"))
    return path


class Searches(NamedTuple):
    """Does runs, and keeps them. No journal is ever finished, so each call goes on where the last one stopped."""

    store: Path
    executor: ExecutorConfig
    backend: str
    seed: int

    def search(self, row, version, minutes):
        """Return the runs on a version that began within `minutes` of processor time, after adding those that lack.

        Runs beyond that time do not count, so each version has the same time whatever earlier calls gave it.
        With 0 minutes, it returns all runs so far.

        Raises:
            HarnessError: the version cannot be installed, or does not run.
            KeyboardInterrupt: a signal came.
        """
        hunt = Hunt(f"{row.system}:{version}", values={"backend": self.backend, "options": row.options})
        with self._journal(hunt.system, hunt) as (store, journal):

            def is_over():
                return minutes_of(journal.outcomes) >= minutes

            if not is_over():
                self._hunt(hunt, store, journal, is_over)
            runs = journal.outcomes
            return [each for at, each in enumerate(runs) if not minutes or minutes_of(runs[:at]) < minutes]

    def _hunt(self, hunt, store, journal, is_over):
        testbed, config = testbed_of(hunt, self.executor)
        tests = hunted(hunt, testbed, replace(config, seed=journal.seed))
        if not self.executor.scheduler:
            asyncio.run(system_of(config).install())

        session = Session(journal, seconds=BUDGET_S)
        with self._pool(store, testbed.can_reuse(config)) as pool:
            sources = sources_of(tests, session, is_over)
            outcomes = (outcome for source in sources for _, outcome in session.new_outcomes(source, pool))
            for outcome in unless_hopeless(outcomes):
                print(f"{minutes_of(journal.outcomes):5.1f} min  {outcome.line()[:200]}", flush=True)

    def replay(self, row, found):
        """Return REPLAYS runs of the fixed version, with the settings and the faults of the run that found the bug."""
        schedule = _for_any_version(Path(found.summary.store, SCHEDULE), found.config.node_names())
        config = replace(found.result().record.config, version=row.fixed, schedule=str(schedule))
        with self._journal(f"{row.name} replays", config) as (store, journal):
            if left := max(0, REPLAYS - len(journal.outcomes)):
                with self._pool(store) as pool:
                    for outcome in pool.as_completed(itertools.repeat(config, left)):
                        journal.add(Request(config), outcome)
                        print(f"   replay  {outcome.line()[:200]}", flush=True)
            return journal.outcomes

    @contextmanager
    def _journal(self, name, plan):
        store = self.store / f"seed-{self.seed}" / file_name(name)
        with open_journal(store, plan, self.seed) as journal:
            yield store, journal

    @contextmanager
    def _pool(self, store, reuses=False):
        with self.executor.pool(store, print, reuses=reuses) as pool:
            yield pool
            if pool.is_stopped:
                raise KeyboardInterrupt
