"""Says which situations the runs of a session have reached, and what the others need."""

from __future__ import annotations

from collections import Counter

from kingslayer.harness.cluster.driving.scenario import NO_LEASE, STATELESS, UNREADABLE_STORE
from kingslayer.harness.session.record import SessionRecord
from kingslayer.harness.session.result import SessionResult
from kingslayer.harness.session.suite.catalog import HALVES
from kingslayer.harness.session.suite.entry import UNFIT
from kingslayer.nemesis import scenarios
from kingslayer.promises import member_situations, restart_situations, store_situations
from kingslayer.promises.situations import ROWS, Situation
from kingslayer.reports.results import SituationRow, Untested


def situation_rows(result: SessionResult) -> dict[str, list[SituationRow]]:
    """Return the rows of each system on which a scenario ran. A session of an earlier release has none."""
    systems = {run.outcome.combination[0] for _, run in result.runs if run.is_scenario}
    aimed_for = {
        situation.scenario for situation in ROWS if not scenarios.shipped(situation.scenario).facts.addresses_change
    }
    records = [
        record for record in result.records if record.system in systems and aimed_for <= {*record.scope.scenarios}
    ]
    return {record.system: [_row(situation, record, result) for situation in _of(record)] for record in records}


def _of(record: SessionRecord) -> list[Situation]:
    """Return the situations of a system's store, and those of its replication unless its nodes have no state."""
    over_store = [row for row in store_situations.ROWS if row.scenario in record.scope.scenarios]
    of_replicas = [row for row in ROWS if row.scenario in record.scope.scenarios]
    is_stateless = record.scope.families.get("power") == STATELESS
    # Only the full suite has these.
    of_members = [row for row in member_situations.ROWS if any(f"[{row.scenario}" in test.id for test in record.tests)]
    # A general store gets these only in the full suite, and a system without holds or tasks never does.
    has_restarts = any(f"[{restart_situations.SCENARIO}-" in test.id and test.runs for test in record.tests)
    of_restarts = restart_situations.ROWS if has_restarts else ()
    return over_store if over_store and is_stateless else [*over_store, *of_replicas, *of_restarts, *of_members]


def unreached(result: SessionResult) -> list[Untested]:
    """Return the first situation that each system has missed in a whole suite, with the number of the others."""
    whole = {record.system for record in result.records if record.is_whole}
    lines = []
    for system, rows in situation_rows(result).items():
        sizes = {outcome.config.nodes for outcome in result.outcomes if outcome.combination[0] == system}
        # A single server has no leader to lose, so the situations of replicas are nothing that it lacks.
        beyond_reach = {row.sentence for row in ROWS if not row.is_of_one_node} if sizes == {1} else set()
        missed = [row for row in rows if not row.reached and row.sentence not in beyond_reach]
        if missed and system in whole:
            more = f", and {len(missed) - 1} more" if missed[1:] else ""
            lines.append(Untested(f'the situation "{missed[0].sentence}"{more}', f"needs {missed[0].needs}"))
    return lines


def _row(situation: Situation, record: SessionRecord, result: SessionResult) -> SituationRow:
    outcomes = [outcome for outcome in result.judged if outcome.combination[0] == record.system]
    counts = Counter[str]()
    for outcome in outcomes:
        counts[outcome.config.workload] += sum(check.counts.get(situation.name, 0) for check in outcome.summary.checks)
    if counts.total():
        return SituationRow(situation.sentence, reached=dict((+counts).most_common()))

    still_needs = situation.still_needs(_counted(record.system, result))
    parts = {situation.scenario, *HALVES.get(situation.scenario, ())}
    unfinished = [test for test in record.tests if f"[{situation.scenario}" in test.id and not test.runs and test.why]
    if why := record.scope.families.get(situation.family):
        needs = f"the fault `{situation.family}` ({why})"
    elif any(test.why.endswith(NO_LEASE) for test in unfinished):
        needs = NO_LEASE.removeprefix("it needs ")
    elif any(test.why.endswith(UNREADABLE_STORE) for test in unfinished):
        needs = UNREADABLE_STORE.removeprefix("it needs ")
    elif situation in store_situations.ROWS and all(test.why.startswith(UNFIT) for test in unfinished):
        needs = still_needs
    elif any(not parts.isdisjoint(outcome.config.nemesis) for outcome in outcomes):
        needs = f"{still_needs}; or another seed"
    else:
        needs = f"a judged run of {situation.scenario}" + (f" ({unfinished[0].why})" if unfinished else "")
    return SituationRow(situation.sentence, needs=needs)


def _counted(system: str, result: SessionResult) -> Counter[str]:
    """Return the sums of all counts in a system's runs, also in those without a verdict."""
    counted = Counter[str]()
    for outcome in result.outcomes:
        if outcome.combination[0] == system:
            for check in outcome.summary.checks:
                counted.update(check.counts)
    return counted
