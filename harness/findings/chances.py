"""Decides whether a run could have shown a bug. Only such runs count in the bug's rate."""

from __future__ import annotations

from kingslayer.checkers.races import TRIGGERS, Races
from kingslayer.harness.findings.bug import Bug, with_plain_families
from kingslayer.harness.findings.known import Known
from kingslayer.history.verdict import Summary
from kingslayer.nemesis import FAMILIES
from kingslayer.options.config import CLUSTER, RunConfig
from kingslayer.promises import TABLE
from kingslayer.promises.standing import Run
from kingslayer.workloads.scripts.options import AWAITED, CYCLES


def could_show(entry: Known, config: RunConfig, summary: Summary) -> bool:
    """Return whether a run tested the promise of a bug, and had its trigger."""
    if summary.verdict not in ("valid", "invalid") or not entry.is_about(config):
        return False
    run = Run(config.workload, summary)
    if entry.bug:
        has_life_cycle = not entry.bug.life_cycle or _has_played(entry.bug.life_cycle, summary)
        return tests(entry.bug, config, summary) and has_life_cycle

    tags = {*run.faults, *(effect for name in run.faults.keys() & FAMILIES.keys() for effect in FAMILIES[name].effects)}
    rows = [row for row in TABLE if entry.kind in row.broken_by and config.subject == CLUSTER]
    return (not rows or any(map(run.concerns, rows))) and entry.signature.are_possible(config, tags)


def tests(bug: Bug, config: RunConfig, summary: Summary) -> bool:
    """Return whether a run checked a promise that a bug breaks, with the faults and the script that it needs."""
    run = Run(config.workload, summary)
    if not with_plain_families(run.faults).issuperset(bug.faults):
        return False
    # Without the scripts, late calls come by chance, and no check counts them. The bug's rate includes that chance.
    is_scripted = config.options.get(CYCLES) in AWAITED
    if bug.life_cycle and is_scripted and not _has_played(bug.life_cycle, summary):
        return False
    # The table has no row for a user's own checker, and none for libraries.
    rows = [row for row in TABLE if row.name in bug.promises and config.subject == CLUSTER]
    return not rows or any(map(run.concerns, rows))


def _has_played(life_cycle: str, summary: Summary) -> bool:
    if life_cycle in TRIGGERS.values():
        return any(check.name == Races.name and check.counts for check in summary.checks)
    f, _, state = life_cycle.partition(" when ")
    return any(check.name == f"life cycle: {state}" and check.counts.get(f) for check in summary.checks)
