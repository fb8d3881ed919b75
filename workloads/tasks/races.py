"""Enumerates the races of a task, which are each pair of its requests in each standing; and its reuse and crowds.

With `unique_ids`, a task is submitted again in each unfinished state. `lasting_ids` or `reusable_ids` says what happens
after its completion.
"""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterator

from kingslayer.api.features import REUSABLE_DEAD_IDS
from kingslayer.checkers.races import CROWD, HEALTHY_CROWD, RACE, REUSE
from kingslayer.checkers.tasks.specification import ClaimState
from kingslayer.primitives import tasks as promises
from kingslayer.workloads.scripts.script import Script, script, together
from kingslayer.workloads.scripts.source import CROWD_SIZE, HEALTHY_CROWD_SIZE
from kingslayer.workloads.tasks.operations import CLAIMS_MEANWHILE, COMES_BACK, OBSERVE, TaskOperations, claim


def for_new_task(operations: TaskOperations) -> Script:
    """Return a submit while a rival claims, and then claims of several workers at once. Only one may get the task."""
    submits = ["any: submit"] * (2 if promises.UNIQUE_IDS in operations.promised else 1)
    return script(together(*submits, "c: claim"), together("a: claim", "b: claim"), prefix=RACE)


def in_standing(operations: TaskOperations, standing: ClaimState, twins: Collection[str]) -> list[Script]:
    """Return each race in a state of the first claim. `twins` are the reports that others may send about it."""
    setup = {
        ClaimState.VALID: "",
        ClaimState.COMPLETED: "a: complete",
        ClaimState.FAILED: "a: fail",
        ClaimState.EXPIRED: "wait until expired",
        ClaimState.TAKEN: claim("b"),
    }[standing]
    scripts = []
    for first, second in _pairs(operations, standing, twins):
        rival = "c: claim meanwhile" if standing is ClaimState.VALID and first else "c: claim"
        # Among many expired tasks, each further claim would take one that another race needs.
        if standing is ClaimState.TAKEN and first:
            rival = ""
        # If the race has put the task back twice, a further worker gets it while the rival has it.
        probe = "d: claim" if standing is ClaimState.VALID else ""
        scripts.append(script(claim("a"), setup, together(first, second, rival), probe, prefix=RACE))
    return scripts


def reuse(operations: TaskOperations) -> Iterator[Script]:
    """Yield the scripts that submit the id of a finished task again, while its former worker still reports."""
    if promises.REUSABLE_IDS not in operations.promised:
        return
    # If a late report has completed the new task, only a task that must come back shows that.
    ending = "b: fail" if "fail" in operations.reports else ""
    for f in operations.reports:
        late_report = f"a: {f}" if f in operations.fenced else ""
        # The pause makes the timer of the first claim fire during the second one.
        first_use = [claim("a"), "a: complete", late_report, "wait until aged"]
        second_use = [
            "any: submit id=reused",
            late_report,
            claim("b"),
            late_report,
            together("wait until expiring", CLAIMS_MEANWHILE),
        ]
        yield script(*first_use, *second_use, ending, prefix=REUSE)

    if REUSABLE_DEAD_IDS not in operations.promised.facts:
        return
    deaths = [["a: fail", OBSERVE]] if "fail" in operations.reports else []
    if operations.expires:
        deaths.append([together("wait until overdue", CLAIMS_MEANWHILE)])
    for death in deaths:
        yield script(claim("a", "retries=0"), *death, "any: submit id=reused", COMES_BACK, prefix=REUSE)


def healthy_crowd() -> Script:
    """Return claims that last while others expire. They find reapers that look only at the oldest claims."""
    return script(claim("a", "ttl=long"), "wait until the others end", prefix=HEALTHY_CROWD, keys=HEALTHY_CROWD_SIZE)


def crowd(*, can_abandon: bool) -> Script:
    """Return a backlog whose claims are abandoned together."""
    abandoned = [claim("a", "ttl=medium"), "wait until expired"] if can_abandon else []
    return script("any: submit ttl=medium", *abandoned, COMES_BACK, prefix=CROWD, keys=CROWD_SIZE)


def _pairs(operations: TaskOperations, standing: ClaimState, twins: Collection[str]) -> list[tuple[str, str]]:
    """Return what the first worker and another client send at once. An empty line leaves the race to the rival."""
    promised = operations.promised
    has_ended = standing in (ClaimState.FAILED, ClaimState.COMPLETED)
    fs = operations.repeatable if has_ended else operations.reports
    reports = [f"a: {f}" for f in fs]
    pairs = [("", "d: claim")]
    if standing is ClaimState.TAKEN:
        pairs += itertools.product(reports, [f"b: {f}" for f in fs])
    elif twins and not has_ended:
        pairs += [(f"a: {f}", f"any: {other} grant=a") for f in fs for other in fs if other in twins or other == f]
    else:
        pairs += [(report, "b: claim") for report in reports]
    if operations.status:  # it may be what makes a queue notice an expiry
        pairs += [(report, operations.status) for report in reports]

    # With `unique_ids` alone, an id may become free when its task is completed.
    if promises.LASTING_IDS in promised:
        pairs += [(report, "any: submit") for report in ("", *reports)]
    elif promises.UNIQUE_IDS in promised and standing is not ClaimState.COMPLETED:
        pairs += [(report, "any: submit") for report in ("", *reports) if report != "a: complete"]
    return pairs
