"""`hunt`: a session with a budget, as under pytest, but with swarm runs first."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.clusters.backends.choice import find_backend
from kingslayer.harness.bugs.sightings import BugSighting
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.registry import system_of, version_for_batch
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.driver import unless_hopeless
from kingslayer.harness.session.pool.headroom import Headroom, can_look, cpus
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.pool.pool import Pool
from kingslayer.harness.session.record import Tolerance
from kingslayer.harness.session.result import SessionResult
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.sources.further import FurtherRuns, SwarmRuns
from kingslayer.harness.session.sources.source import Listed, Source
from kingslayer.harness.session.suite.hunted import Hunt, Hunted, hunted
from kingslayer.harness.session.suite.swarm import promising_options
from kingslayer.harness.session.unattended import Unattended, run_unattended
from kingslayer.harness.session.unshrunk import groups
from kingslayer.harness.subjects import is_simulated
from kingslayer.options.config import RunConfig
from kingslayer.options.limits import cut
from kingslayer.reports.words import amount
from kingslayer.text import progress

SWARM_SHARE: Final = 0.5
TIME_LIMIT_S: Final = 10.0
"""As under pytest, for the scenarios that have no length of their own."""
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
) -> SessionResult:
    """Run or resume a hunt. Raises as `run_unattended` does.

    Args:
        store: the folder that keeps the runs that were not valid.
        executor: where the runs execute. With 0 jobs, their number follows the machine's load.
        to: the folder for the regression cases.
    """
    testbed, config = testbed_of(hunt, executor)
    tests = hunted(hunt, testbed, config)
    _require_writable(to)
    _log_choices(tests, log)

    def search(session: Session, pool: Pool) -> None:
        of_seed = hunted(hunt, testbed, replace(config, seed=session.journal.seed))  # a resumed hunt keeps its seed
        session.check = partial(_require_named_faults, hunt)
        progress.begin("hunting")
        for _ in unless_hopeless(_outcomes(of_seed, session, pool)):
            pass

    adapts_jobs = can_look() and not (executor.jobs or executor.scheduler or is_simulated(config))
    settings = Unattended(
        identity=hunt,
        seed=config.seed,
        seconds=seconds,
        known_file=known_file,
        tolerance=Tolerance.HALF_OF_ALL,
        configs=[replace(config, workload=name, nemesis=hunt.faults) for name in tests.plan.catalog.workloads],
        search=search,
        to=to,
        knows_published=True,
        headroom=Headroom(cpus()) if adapts_jobs else None,
        reuses=testbed.can_reuse(config),
        keeps_valid=False,
    )
    return run_unattended(settings, store, executor._replace(jobs=executor.jobs or cpus()), log)


def testbed_of(hunt: Hunt, executor: ExecutorConfig) -> tuple[Testbed, RunConfig]:
    """Return the system of a hunt with its backend, and the settings that all its runs share."""
    config = configure(hunt.system, hunt.values)
    config = replace(config, version=version_for_batch(config), nemesis=())
    system = system_of(config)
    config = replace(config, version=system.version, options=promising_options(system, config) | config.options)
    if "time_limit" in config.adapts:
        config = replace(config, time_limit_s=TIME_LIMIT_S)

    with executor.checking():
        testbed = Testbed.find(config)
        return testbed, config if executor.scheduler else testbed.fill(config)
    # No backend works here, but the dask workers have their own.
    return Testbed.find(config, backend=find_backend(config.backend or system.backends[0])("unused")), config


def sources_of(tests: Hunted, session: Session, is_over: Callable[[], bool]) -> Iterator[Source]:
    """Yield the sources of a hunt, each when the one before has ended."""
    plan = tests.plan
    journal = session.journal
    share_s = SWARM_SHARE * session.budget.seconds

    if tests.of_suite:
        yield SwarmRuns(plan, tests.of_swarm, journal, lambda: is_over() or journal.now_s() >= share_s)
        yield Listed([replace(plan.run_of(test), group="") for test in tests.of_suite], is_over)
        yield FurtherRuns(plan, tests.of_suite, journal, is_over)
    else:
        yield SwarmRuns(plan, tests.of_swarm, journal, is_over)


def _outcomes(tests: Hunted, session: Session, pool: Pool) -> Iterator[Outcome]:
    """Run the sources, and log a line for each new run."""
    budget = session.budget
    for source in sources_of(tests, session, lambda: budget.is_search_over(budget.run_s())):
        for number, outcome in session.new_outcomes(source, pool):
            if outcome.is_unfit:
                session.log("  " + (outcome.summary.error or "").partition("\n")[0])
            else:
                session.log(f"{number}  {_line(outcome, outcome.sightings(session.known, with_published=True))}")
                yield outcome


def _require_named_faults(hunt: Hunt, outcome: Outcome) -> None:
    """Raise UsageError if the running system has refused a fault that the user has named."""
    if outcome.is_unfit and {outcome.summary.problems[0].family, *outcome.config.nemesis} & {*hunt.faults}:
        outcome.require_possible()


def _log_choices(tests: Hunted, log: Callable[[str], None]) -> None:
    every = [*tests.of_swarm, *tests.of_suite]
    choices = {
        "workloads": [test.workload for test in every],
        "scenarios": [test.scenario for test in every if test.scenario],
        "faults": [name for test in every if not test.scenario for name in test.faults.split(",")],
    }
    for title, names in choices.items():
        if names:
            log(f"{title}: {', '.join(dict.fromkeys(names))}")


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
