"""A hunt as a batch, whose runs are chosen at random.

A hunt groups its anomalies into bugs, and shrinks one run of each, the rarest first. A known or published bug
gets no case. Shrinking reveals which faults a bug needs. Runs that lacked those faults have another cause, so they form
a new group.

With netns or native Docker on Linux, runs reuse the nodes of earlier runs, except with `--upgrade-to`. Each run still
starts the servers with empty data, so that its replay needs nothing from earlier runs.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.sightings import BugSighting
from kingslayer.harness.session.batch import Batch
from kingslayer.harness.session.findings import Results
from kingslayer.harness.session.hunt.plan import Hunt, HuntPlan
from kingslayer.harness.session.hunt.search import search
from kingslayer.harness.session.outcome import Outcome, is_judged
from kingslayer.harness.session.plan import Plan, run_batch
from kingslayer.harness.session.pool.headroom import Headroom, can_look, cpus
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.harness.session.unshrunk import groups
from kingslayer.harness.subjects import is_simulated
from kingslayer.options.config import RunConfig
from kingslayer.options.limits import cut
from kingslayer.reports.words import amount
from kingslayer.text import progress

WHY_CHARS_MAX: Final = 200


def run_hunt(
    hunt: Hunt,
    seconds: float,
    store: Path,
    log: Callable[[str], None],
    *,
    executor: ExecutorConfig,
    to: Path,
    known_file: Path,
) -> Results:
    """Run or resume a hunt. Its results are stored even if it fails or is interrupted.

    Args:
        seconds: the time budget, including the time used before an interruption.
        store: the folder that keeps the runs that were not valid.
        log: receives the progress.
        executor: where the runs execute. With 0 jobs, their number follows the machine's load.
        to: the folder for the regression tests.
        known_file: the file of known bugs, for which no regression tests are written.

    Raises:
        UsageError: a name, an option or a file is wrong.
        ClusterError: no run works, the scheduler has gone away, or the store cannot be written.
    """
    hunt_plan = HuntPlan(hunt, executor)
    _require_writable(to)
    _log_choices(hunt_plan, log)

    adapts_jobs = can_look() and not (executor.jobs or executor.scheduler or is_simulated(hunt_plan.base))
    plan = RandomRuns(
        identity=hunt,
        seed=hunt.values.get("seed", secrets.randbelow(10**6)),
        seconds=seconds,
        known_file=known_file,
        to=to,
        knows_published=True,
        hunt_plan=hunt_plan,
        faults=hunt.faults,
        headroom=Headroom(cpus()) if adapts_jobs else None,
    )
    return run_batch(plan, store, executor._replace(jobs=executor.jobs or cpus()), log)


def _log_choices(hunt_plan: HuntPlan, log: Callable[[str], None]) -> None:
    choices = {"workloads": hunt_plan.workloads, "scenarios": [*hunt_plan.scenarios], "faults": hunt_plan.families}
    for title, names in choices.items():
        if names:
            log(f"{title}: {', '.join(names)}")
    for why in dict.fromkeys(hunt_plan.left_out.values()):
        log(f"  no {', '.join(name for name, reason in hunt_plan.left_out.items() if reason == why)}: {why}")


@dataclass(kw_only=True)
class RandomRuns(Plan):
    """The plan of a hunt. With `headroom`, the number of parallel runs follows the machine's load."""

    hunt_plan: HuntPlan
    faults: tuple[str, ...]
    headroom: Headroom | None

    def configs(self) -> list[RunConfig]:
        """Return a run of each workload."""
        return [replace(self.hunt_plan.base, workload=name, nemesis=self.faults) for name in self.hunt_plan.workloads]

    def pool(self, executor: ExecutorConfig, store: Path, log: Callable[[str], None]) -> RunPool:
        """Return a pool whose runs reuse their nodes, if they can."""
        slots = self.headroom.slots if self.headroom else None
        keeps_valid = not executor.scheduler  # `search` looks for stalls in a local run before it deletes the folder
        return executor.pool(store, log, slots, reuses=self.hunt_plan.can_reuse, keeps_valid=keeps_valid)

    def search(self, batch: Batch, pool: RunPool) -> None:
        """Execute random runs until only the reserved time is left."""

        def is_over() -> bool:
            return batch.is_search_over(batch.run_s())

        progress.begin("hunting")
        stalled = self.headroom.stalled if self.headroom else None
        for outcome in search(self.hunt_plan, pool, batch.journal, is_over, batch.log, stalled):
            seen = batch.notice(outcome)
            batch.log(f"{len(batch.journal.outcomes)}  {_line(outcome, seen)}")
        if self.headroom:
            batch.executor = batch.executor._replace(jobs=self.headroom.jobs)

    def untested(self, outcomes: Sequence[Outcome], *, is_finished: bool) -> set[str]:
        """Return the system if fewer than half of the runs were judged."""
        judged = sum(map(is_judged, outcomes))
        if 2 * judged >= len(outcomes):
            return set()
        return {f"{outcomes[0].combination[0]} ({judged} of {amount(len(outcomes), 'run')})"}


def _line(outcome: Outcome, seen: Sequence[BugSighting]) -> str:
    """Return a progress line with a run's workload, faults, seed, verdict and findings."""
    config = outcome.config
    summary = outcome.summary
    faults = f"{'+'.join(config.nemesis)} ({len(summary.faults)})" if config.nemesis else "no faults"
    headline = f"{config.workload}, {amount(config.nodes, 'node')}, {faults}, seed {config.seed}: {summary.verdict}"
    known = dict.fromkeys(f"{sighting.traits.kind} (known)" for sighting in seen if sighting.known)
    findings = [*(str(group.bug) for group in groups(seen)), *known]
    detail = ", ".join(findings) or outcome.why().partition("\n")[0]
    return f"{headline}, {summary.ops.ok:,} ok: {cut(detail, WHY_CHARS_MAX)}".removesuffix(": ")


def _require_writable(folder: Path) -> None:
    """Raise UsageError if tests cannot be written into a folder. This does not create the folder."""
    nearest = next(path for path in (folder.absolute(), *folder.absolute().parents) if path.exists())
    if not (nearest.is_dir() and os.access(nearest, os.W_OK)):
        raise UsageError(f"no tests can be written into {folder}", "choose another folder with --to")
