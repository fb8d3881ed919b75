"""The sentences about a session's result that its page, its terminal and its Markdown share."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final, get_args

from kingslayer.checkers.every_run.statements import AT_LEASE, HIT, HIT_BY, SEEN
from kingslayer.harness.session.findings import counted
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import (
    PytestOutcome,
)
from kingslayer.harness.session.result import SessionResult, Status, label_of, reached_scenarios, verified
from kingslayer.promises.store_situations import NEW_LEADERS
from kingslayer.reports.results import Untested
from kingslayer.reports.words import amount
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP

_UNFINISHED: Final = (
    "The session still runs, or was killed. `kingslayer report` on its store brings this page up to date."
)
NIGHT_UNFINISHED: Final = "The night is not finished."
TOO_FEW: Final = "too few runs could be judged"
CHAT_ITEMS_MAX: Final = 5
LABELS: Final = {
    Status.FAILED: "failed",
    Status.UNFINISHED: "not finished",
    Status.UNTESTED: "nothing tested",
    Status.PASSED: "passed",
}


def headline(result: SessionResult) -> str:
    """Return a line that counts the tests and the runs by outcome."""
    states = Counter(test.state for test in result.tests)
    tests = counted({state: states[state] for state in get_args(PytestOutcome) if states[state]})
    runs = dict(Counter(label_of(*pair) for pair in result.runs).most_common())
    headline = f"Tests: {tests}. Runs in {result.minutes:g} min: {counted(runs)}."
    if cut := sum(record.cut for record in result.records):
        headline += f" The budget cut the short suite by {amount(cut, 'test')}."
    return headline


def evidence(result: SessionResult) -> str:
    """Return a line with the totals of workloads, successful operations, verified faults and scenarios."""
    hosts = [outcome for outcome in result.judged if outcome.summary.is_rider is not True]
    faults = sum(map(verified, hosts), Counter[str]())
    played = reached_scenarios(run for _, run in result.runs)
    types = f" of {amount(len(faults), 'type')}" if faults else ""
    return (
        f"{amount(len({outcome.config.workload for outcome in result.judged}), 'workload')}, "
        f"{_operations(result)}"
        f"{amount(faults.total(), 'verified fault')}{types}, "
        f"{amount(len(played), 'scenario')} played{_statements(result)}"
    )


def _operations(result: SessionResult) -> str:
    """Return a phrase that counts the successful operations; empty if clients have only polled the nodes' roles."""
    counts = [outcome.summary.ops.ok for outcome in result.judged if outcome.config.workload != LEADERSHIP]
    has_only_polls = result.judged and not counts
    return "" if has_only_polls else f"{amount(sum(counts), 'successful operation')}, "


def _statements(result: SessionResult) -> str:
    """Return a phrase with the database statements that were seen, and hit by each action; empty without any."""
    max_counts = Counter[str]()
    for outcome in result.judged:
        for check in outcome.summary.checks:
            if SEEN in check.counts:
                max_counts |= Counter(check.counts)
    if not max_counts:
        return ""

    hits = [
        f"{count} by the fault {name.removeprefix(HIT_BY)}"
        for name, count in max_counts.items()
        if name.startswith(HIT_BY)
    ]
    seen = amount(max_counts[SEEN], "distinct database statement")
    return f", {seen} seen (hit: {', '.join(hits) or max_counts[HIT]})"


def lease_requests(result: SessionResult) -> list[str]:
    """Return the statements that the key of the lease has matched, by the first run whose faults hit any."""
    lists = (check.why for outcome in result.outcomes for check in outcome.summary.checks if check.name == AT_LEASE)
    return [*lists][:1]


def leaders(result: SessionResult) -> str:
    """Return a phrase that counts by workload the changes of leader in scenarios, such as "lock 12, register 9"."""
    counts = Counter[str]()
    for outcome in result.judged:
        counts[outcome.config.workload] += sum(check.counts.get(NEW_LEADERS, 0) for check in outcome.summary.checks)
    return ", ".join(f"{workload} {count}" for workload, count in counts.most_common() if count)


def remarks(result: SessionResult) -> list[str]:
    """Return why a session ended early or failed without a failed test."""
    evaded = result.evaded
    remarks = [
        f'The session fails, because the server avoided every test of "{standing.promise.sentence}".'
        for standing in evaded
    ]
    for record in result.records:
        if record.exit_code is None or record.stopped:
            remarks.append(f"The session ended early: {record.stopped}" if record.stopped else _UNFINISHED)
        elif record.exit_code and not evaded and not any(test.state == "failed" for test in record.tests):
            remarks.append(f"No test failed, but pytest ended with exit code {record.exit_code}. See its output.")
    return [*dict.fromkeys(remarks)]


def unperformed(result: SessionResult) -> dict[str, str]:
    """Return the user's own faults and actions that the judged runs have not performed, each with a reason."""
    if not result.judged:
        return {}
    faults = [fault for outcome in result.judged for fault in outcome.summary.faults]
    performed = {fault.action or fault.kind for fault in faults if fault.verified or fault.is_done}
    return {name: why for record in result.records for name, why in record.scope.own.items() if name not in performed}


def errors_without_fault(result: SessionResult) -> list[str]:
    """Return sentences about the errors that clients got before any fault. They break no promise."""
    # The run with the most kinds of errors speaks for its workload.
    by_errors = sorted(result.outcomes, key=lambda outcome: len(outcome.summary.errors_without_fault))
    errors = {outcome.config.workload: outcome.summary.errors_without_fault for outcome in by_errors}
    return [f"In a run of {workload}, {error}" for workload, quoted in errors.items() for error in quoted]


def deselected(result: SessionResult) -> list[Untested]:
    """Return a line if the user has left tests out. Such a session lists no missed situations at its top."""
    if not result.deselected:
        return []
    return [Untested("The tests that you deselected", "run pytest without -k, -m or --deselect, or add all shards")]


def undescribed(result: SessionResult) -> list[Untested]:
    """Return what the descriptions have kept the suite from testing."""
    lacks = (Untested(*lack) for record in result.records for lack in record.scope.untested.items())
    return [*dict.fromkeys(lacks)]


def is_listed(outcome: Outcome) -> bool:
    """Return False for a valid run whose files were deleted."""
    return bool(outcome.summary.store) or outcome.summary.verdict != "valid"


def runs_of_night(result: SessionResult) -> str:
    """Return a sentence that counts the runs of a night or a hunt by verdict."""
    return f"Runs in {result.minutes:g} min: {counted(result.verdicts)}."


def listed(sorts: Mapping[str, Sequence[str]], items_max: int | None) -> list[str]:
    """Return a "category: item" line for each item, at most `items_max` per category, and then "category: N more"."""
    lines = []
    for category, items in sorts.items():
        lines += [f"{category}: {item}" for item in items[:items_max]]
        if more := len(items) - len(items[:items_max]):
            lines.append(f"{category}: {more} more")
    return lines


def state_in_night(result: SessionResult, outcome: Outcome) -> str:
    """Return the verdict of a run, with "new" or "known" in place of "invalid"."""
    if not outcome.summary.anomalies:
        return outcome.summary.verdict
    stores = {summary.store or "" for summary in (outcome.summary, *outcome.others)}
    return "new" if any(stores.intersection(finding.stores) for finding in result.new) else "known"
