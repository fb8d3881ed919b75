"""The general search on one version of a system. It knows no row, so all rows of that version share it."""

import asyncio
import itertools
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from kingslayer.harness.session.hunt.plan import Hunt, HuntPlan
from kingslayer.harness.session.hunt.search import search
from msgspec.structs import replace

from kingslayer.harness.cluster.registry import system_of
from kingslayer.harness.run.store import SCHEDULE
from kingslayer.harness.session.journal import open_journal
from kingslayer.harness.session.pool.driver import drive
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.nemesis.schedule import file
from kingslayer.text.quoting import file_name

REPLAYS = 3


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
                hunt_plan = HuntPlan(hunt, self.executor)
                if not self.executor.scheduler:
                    asyncio.run(system_of(hunt_plan.base).install())
                with self._pool(store, hunt_plan.can_reuse) as pool:
                    for outcome in search(hunt_plan, pool, journal, is_over):
                        print(f"{minutes_of(journal.outcomes):5.1f} min  {outcome.line()[:200]}", flush=True)
            runs = journal.outcomes
            return [each for at, each in enumerate(runs) if not minutes or minutes_of(runs[:at]) < minutes]

    def replay(self, row, found):
        """Return REPLAYS runs of the fixed version, with the settings and the faults of the run that found the bug."""
        schedule = _for_any_version(Path(found.summary.store, SCHEDULE), found.config.node_names())
        config = replace(found.config, version=row.fixed, nemesis=(), schedule=str(schedule))
        with self._journal(f"{row.name} replays", config) as (store, journal):
            if left := max(0, REPLAYS - len(journal.outcomes)):
                with self._pool(store) as pool:
                    for outcome in drive(pool, itertools.repeat(config, left), journal.add):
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
