"""Decides whether a run has put the promise of a bug to the test. Only such runs count in the bug's rate."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.races import TRIGGERS, Races
from kingslayer.harness.bugs.bug import Bug, with_plain_families
from kingslayer.harness.bugs.known import Known
from kingslayer.history.checks import CheckResult
from kingslayer.history.effects import OF_LOAD
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.timeline import CLOCK, FAILOVER, KILL, RESTART
from kingslayer.history.verdict import Summary
from kingslayer.nemesis import FAMILIES
from kingslayer.options.config import CLUSTER, RunConfig
from kingslayer.primitives.registry import promise_table
from kingslayer.promises.row import Promise
from kingslayer.promises.rule import LIVENESS
from kingslayer.promises.standing import PromiseRun, own_situations, times_held
from kingslayer.workloads.scripts.options import AWAITED, CYCLES


def could_show(entry: Known, config: RunConfig, summary: Summary) -> bool:
    """Return whether a run tested the promise of a bug, and had its trigger."""
    if summary.verdict not in ("valid", "invalid") or not entry.is_about(config):
        return False
    run = PromiseRun(config.workload, summary)
    if entry.bug:
        has_life_cycle = not entry.bug.life_cycle or _has_played(entry.bug.life_cycle, summary)
        return tests(entry.bug, config, summary) and has_life_cycle

    # The entry names no bug, only a kind of anomaly and a signature.
    fault_tags = {
        *run.faults,
        *(effect for name in run.faults.keys() & FAMILIES.keys() for effect in FAMILIES[name].effects),
    }
    promises_of_kind = [row for row in promise_table() if entry.kind in row.broken_by and config.subject == CLUSTER]
    concerns_promise = not promises_of_kind or any(map(run.concerns, promises_of_kind))
    return concerns_promise and entry.signature.are_possible(config, fault_tags)


def tests(bug: Bug, config: RunConfig, summary: Summary) -> bool:
    """Return whether a run has evidence for the promise of a bug, under each fault that the bug needs."""
    run = PromiseRun(config.workload, summary)
    if bug.under and not bug.faults:
        bug = replace(bug, faults=(KILL if bug.under in (RESTART, FAILOVER) else bug.under,))
    if not _words_of(run.faults, summary).issuperset(bug.faults):
        return False

    # Without the scripts, late calls come by chance, and no check counts them. The bug's rate includes that chance.
    is_scripted = config.options.get(CYCLES) in AWAITED
    if bug.life_cycle and is_scripted and not _has_played(bug.life_cycle, summary):
        return False

    # For a bug that names no promise, evidence for any promise is enough.
    if not bug.promises and summary.evidence is not UNSET:
        promises = promise_table(summary.own_promises or {})
        return bool(summary.evidence) or any(own_situations(promise, summary) for promise in promises)

    promise = _main_promise(bug, config, summary)
    if promise is None:
        return True
    if _is_withdrawn(promise, bug, run) or not (run.concerns(promise) and times_held(promise, run)):
        return False
    return not _is_counted_by_fault(promise, summary) or set(bug.faults) <= _families_with_evidence(promise, summary)


def _words_of(families: Iterable[str], summary: Summary) -> set[str]:
    """Return the words by which a mark may name what a run's faults of these families have done."""
    words = set()
    for family in families:
        names = [name for fault in summary.faults if fault.kind == family for name in fault.acts_as or [family]]
        words |= with_plain_families(names or [family])
    return words


def _is_withdrawn(promise: Promise, bug: Bug, run: PromiseRun) -> bool:
    """Return whether `without` would hide a bug: it names a fault that the bug needs, or every fault of the run."""
    withdrawn_families = run.faults.keys() & (run.summary.withdrawn or {}).get(promise.name, ())
    if not withdrawn_families:
        return False
    remaining_families = _words_of(run.faults.keys() - withdrawn_families - {*OF_LOAD}, run.summary)
    return not (remaining_families and remaining_families.issuperset(bug.faults))


def faults_without_evidence(bug: Bug, config: RunConfig, summary: Summary, history: History) -> list[FaultWindow]:
    """Return the faults of a run under which the promise of a bug was not put to the test."""
    promise = _main_promise(bug, config, summary)
    if promise is None or not _is_counted_by_fault(promise, summary):
        return []
    tested_fault_numbers = {
        number for cell in (summary.evidence or {}).get(promise.name, {}).values() for number in cell.faults
    }
    exempt = {*OF_LOAD, *_left_to_liveness(promise, summary)}
    return [fault for fault in history.faults if fault.fault not in tested_fault_numbers and fault.kind not in exempt]


def _main_promise(bug: Bug, config: RunConfig, summary: Summary) -> Promise | None:
    """Return the main promise of a bug. The table has no row for a user's own checker, and none for libraries."""
    table = promise_table(summary.own_promises or {})
    return next((row for row in table if row.name in bug.promises[:1] and config.subject == CLUSTER), None)


def _is_counted_by_fault(promise: Promise, summary: Summary) -> bool:
    """Return whether a run counted its evidence for a promise under each fault family."""
    if summary.evidence is UNSET:
        return False
    is_counted_otherwise = promise.count or promise.fault or own_situations(promise, summary)
    return not is_counted_otherwise


def _families_with_evidence(row: Promise, summary: Summary) -> set[str]:
    return _words_of((summary.evidence or {}).get(row.name, ()), summary) | _left_to_liveness(row, summary)


def _left_to_liveness(row: Promise, summary: Summary) -> set[str]:
    """Return the families under which no single answer has to show an expiry, if the last phase found no stuck key."""
    is_live = any(check.name == Liveness.name and check.result is CheckResult.PASSED for check in summary.checks)
    return {CLOCK} if LIVENESS in row.rules and is_live else set()


def _has_played(life_cycle: str, summary: Summary) -> bool:
    """Return whether a run played a life cycle, named "OPERATION when STATE". For a race, any race counts."""
    is_race = life_cycle in TRIGGERS.values()
    if is_race:
        return any(check.name == Races.name and check.counts for check in summary.checks)
    f, _, state = life_cycle.partition(" when ")
    return any(check.name == f"life cycle: {state}" and check.counts.get(f) for check in summary.checks)
