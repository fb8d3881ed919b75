"""Chooses the checkers that judge a cluster run.

The choice follows `expected` in run.json: what the system promises and reports. A run may not have recorded it.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import suppress

import msgspec

from kingslayer import workloads
from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.api.protocols import Checker
from kingslayer.checkers import of_every_run
from kingslayer.checkers.elections.exclusive import ExclusiveLeader
from kingslayer.checkers.elections.fencing import Fencing
from kingslayer.checkers.elections.succession import Succession
from kingslayer.checkers.elections.work import SingleWorker
from kingslayer.checkers.elections.work_outage import WorkGoesOn
from kingslayer.checkers.every_run.availability import Availability
from kingslayer.checkers.every_run.errors import NoErrors
from kingslayer.checkers.every_run.own_assertions import OwnAssertions, OwnChecks
from kingslayer.checkers.every_run.progress import RunProgressed
from kingslayer.checkers.every_run.starvation import Starvation
from kingslayer.checkers.every_run.statements import StatementCoverage
from kingslayer.checkers.every_run.stats import Stats
from kingslayer.checkers.given_scripts import GivenScripts
from kingslayer.checkers.omissions import Omissions
from kingslayer.checkers.own.checker import MissingCode
from kingslayer.checkers.own.refusals import Refusals
from kingslayer.contract.terms import Contract
from kingslayer.harness.cluster.driving.scenario import old_holds_s
from kingslayer.harness.cluster.judging.reached import Reached
from kingslayer.harness.cluster.registry import find_system
from kingslayer.harness.run.judge import Criteria
from kingslayer.history.scripts import given_in
from kingslayer.nemesis.scenarios import ScenarioSpec, scenario_in
from kingslayer.options.config import DESCRIPTION, Expected, RunRecord
from kingslayer.primitives.registry import LOADED, OWN, own_sentences
from kingslayer.promises.cluster import FAILOVER, FENCING, NO_ERRORS, SINGLE_WORKER
from kingslayer.workloads.holds import leadership
from kingslayer.workloads.holds.kept import kept_script_of
from kingslayer.workloads.workload import must_recover, traits_of


def criteria(record: RunRecord, workload: workloads.Workload | None = None) -> Criteria:
    """Return the checkers for a run: the workload's own, plus those that apply to every cluster run.

    If `workload` is not given, it is rebuilt from the configuration in `record`.
    """
    contract = _contract_of(record)

    def checkers() -> Sequence[Checker]:
        config = record.config
        if workload is None and (missing := _missing_code(record)):
            return [*map(MissingCode, missing), *of_every_run(record)]

        features = contract.features
        # The features that the run discovered decide which checkers the workload has.
        chosen = workload if workload and not features else workloads.make(config.workload, config.options, features)
        # This checker only lists what the run cannot test, because the system lacks the feature.
        omission_checkers = [Omissions(chosen.facets[0], features)] if features else []
        progress = RunProgressed(traits_of(chosen).stores, has_baseline=record.expected is not None)
        has_statements = any(step.kind == "statement" for step in record.schedule.steps)
        scripts = given_in(config.options)
        return (
            *([GivenScripts(scripts)] if scripts else []),
            *([OwnAssertions()] if record.test else []),
            *([OwnChecks(record.own_checks)] if record.own_checks else []),
            *chosen.checkers(),
            *omission_checkers,
            *_of_every_run(record, chosen),
            progress,
            *_availability(record, chosen),
            *_of_leaders(record, chosen),
            *_of_answers(record),
            *_of_scenario(record, chosen),
            *([StatementCoverage()] if has_statements else []),
        )

    expected = record.expected
    if expected is None:
        return Criteria(checkers)
    design = None if expected.without is None else contract
    stats = Stats(knows_names=False) if expected.own_promises else None
    return Criteria(checkers, stats, promises=expected.promises, design=design, own_promises=expected.own_promises)


def _contract_of(record: RunRecord) -> Contract:
    expected = record.expected
    if expected is None:
        return Contract()
    without = expected.without or ()
    return Contract.resolve(
        record.config.workload, expected.promises, without, expected.features, expected.own_promises
    )


def _missing_code(record: RunRecord) -> list[str]:
    """Return the names of a stored run's custom workload or promises whose code is not loaded.

    The run is untrusted. So code is imported only if the command or the current folder names it.
    """
    config = record.config
    if config.workload_file():
        return [] if config.workload in LOADED else [config.workload]

    stored_promises = record.expected.own_promises if record.expected else {}
    if stored_promises and config.workload not in OWN:
        with suppress(UsageError):
            find_system(DESCRIPTION)  # loads the primitives that this folder's description names
    return [name for name in stored_promises if name not in own_sentences(stored_promises)]


def _of_every_run(record: RunRecord, workload: workloads.Workload) -> Sequence[Checker]:
    """Return the checkers that every run gets. With kept holds, their checker replaces the canaries' checker."""
    checkers = of_every_run(record)
    kept = kept_script_of(workload) if record.expected and record.expected.kept_holds else None
    if kept is None:
        return checkers
    return [kept.checker if checker.name == kept.checker.name else checker for checker in checkers]


def _availability(record: RunRecord, workload: workloads.Workload) -> list[Checker]:
    """Return the checkers of whether the cluster served; none if run.json does not say what to expect."""
    expected = record.expected
    if expected is None:
        return []
    traits = traits_of(workload)
    checker = Availability(
        [*record.nodes],
        traits.stores,
        expected.failover_s,
        expected.available,
        _holds_s(expected, workload),
        operations=must_recover(workload),
        waiting=_waiting(workload),
        boot_s=expected.boot_s,
    )
    return [checker, Starvation(must_recover(workload), _waiting(workload))]


def _holds_s(expected: Expected, workload: workloads.Workload) -> float:
    """Return how long a new leader may grant nothing, because its predecessor's holds may still be valid."""
    if expected.features and not expected.features.expires:
        return math.inf  # a hold whose answer was lost may block the others for ever
    return old_holds_s(workload)


def _waiting(workload: workloads.Workload) -> list[str]:
    """Return the operations that may rightly get no answer. A queue may keep a claim open until it has a task."""
    traits = traits_of(workload)
    return [*traits.untimed, *traits.needs_company, "claim"]


def _of_leaders(record: RunRecord, workload: workloads.Workload) -> list[Checker]:
    """Return the checkers of what a system promises about its own leader.

    ExclusiveLeader checks that two nodes never both lead for longer than `exclusive_s`. Succession checks that a lost
    leader is replaced, which only the nodes' statuses can show.
    """
    expected = record.expected
    if expected is None:
        return []
    checkers: list[Checker] = [] if expected.exclusive_s is None else [ExclusiveLeader(expected.exclusive_s)]
    if SINGLE_WORKER.name in expected.promises:
        checkers += _of_work(expected, [*record.nodes])
    if FENCING.name in expected.promises:
        checkers.append(Fencing())

    awaits_successor = any(step.successor and step.kind == "kill" for step in record.schedule.steps)
    promises_successor = expected.promises.get(FAILOVER.name) == ""
    tests_failover = (expected.scenario or {}).get("failover") or (awaits_successor and promises_successor)
    if (expected.statuses and tests_failover) or workload.name == leadership.NAME:
        checkers.append(Succession([*record.nodes], expected.failover_s, expected.orchestrator))
    return checkers


def _of_work(expected: Expected, nodes: Sequence[str]) -> list[Checker]:
    """Return the checkers that only one node works, and that one does, if the system promises that."""
    orchestrator = expected.orchestrator
    single_worker = SingleWorker(
        tolerance_s=expected.exclusive_s,
        job_s=expected.job_s,
        stated=expected.work,
        has_lease=expected.lease_s is not None,
        takeover_s=expected.lease_s or (orchestrator.takeover_s if orchestrator else 0.0),
    )
    if not (orchestrator and orchestrator.must_go_on):
        return [single_worker]

    work_goes_on = WorkGoesOn(
        nodes,
        orchestrator,
        failover_s=expected.failover_s,
        lease_s=expected.lease_s or 0.0,
        boot_s=expected.boot_s,
        is_available=expected.available,
    )
    return [single_worker, work_goes_on]


def _of_answers(record: RunRecord) -> list[Checker]:
    """Return the checkers of the errors that a system rules out, and of the refusals that it describes."""
    expected = record.expected
    checkers: list[Checker] = []
    if expected and NO_ERRORS.name in expected.promises:
        checkers.append(NoErrors())
    if expected and expected.refusable:
        checkers.append(Refusals(expected.refusable))
    return checkers


def _of_scenario(record: RunRecord, workload: workloads.Workload) -> list[Checker]:
    """Return a list with the checker that the run's scenario took place; empty for other faults, and for a replay."""
    if record.config.schedule:
        return []
    if record.expected is not None:
        try:
            facts = msgspec.convert(record.expected.scenario, ScenarioSpec | None)
        except msgspec.ValidationError as error:
            raise HistoryError(f"the scenario in run.json is damaged: {error}") from None
        if facts is None:
            return []
        reached = Reached(
            facts,
            record.schedule,
            nodes=record.config.nodes,
            left_out=record.expected.left_out,
            no_successor_s=record.expected.no_successor_s,
            names=[*record.nodes],
            stores=traits_of(workload).stores,
            workload=record.config.workload,
            orchestrator=record.expected.orchestrator,
        )
        return [reached]
    with suppress(UsageError):  # a record may have only the scenario's name
        if scenario := scenario_in(record.config.nemesis):
            return [Reached(scenario.facts, record.schedule)]
    # Episodes suggest a scenario whose file is gone. The checker then reports that it could not check.
    return [Reached(None, record.schedule)] if any(step.episode for step in record.schedule.steps) else []
