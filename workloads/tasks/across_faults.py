"""Enumerates the scripts of a task that have a fault as a step: each state before it, and each report after it."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facet_values import PRIORITIES
from kingslayer.history.scripts import FAULT_BEGINS, FAULT_ENDS
from kingslayer.primitives import tasks as promises
from kingslayer.workloads.scripts.script import SUCCESSOR_SERVES, Script, script, together
from kingslayer.workloads.scripts.source import FaultPlan
from kingslayer.workloads.tasks.operations import CLAIMS_MEANWHILE, COMES_BACK, OBSERVE, TaskOperations, claim

BACKLOG_COPIES: Final = 4
"""With a limit of three attempts, it takes 20 claims of unknown outcome to explain the loss of such a backlog."""
_LONG_CLAIM: Final = claim("a", "ttl=long")


def each_state(operations: TaskOperations, plan: FaultPlan) -> list[Script]:
    """Return a script for each state of a task, and for each of its fields."""
    promised = operations.promised
    status = operations.status
    scripts = []
    fault_sequences = (["fault"], ["fault", "fault"]) if plan.spans_next else (["fault"],)
    for faults in fault_sequences:
        scripts.append(script(_LONG_CLAIM, *faults, status, "any: submit", OBSERVE, "a: complete", status))
        # If the completion is lost, the task comes back only when its claim has expired.
        scripts.append(script(claim("a"), "a: complete", *faults, status, "any: submit", OBSERVE))
    scripts.append(script("any: submit", "fault", status, COMES_BACK))
    if plan.awaits_expiry:
        scripts.append(script(claim("a"), "fault", COMES_BACK, *operations.each_report("a")))
        scripts.append(script("any: submit", "fault", claim("a"), COMES_BACK))
    if operations.retries:
        scripts.append(script(_LONG_CLAIM, "a: fail", "fault", status, COMES_BACK))
        scripts.append(script(_LONG_CLAIM, "fault", "a: fail", claim("b"), *operations.each_report("a"), OBSERVE))
    if "heartbeat" in operations.reports:
        scripts.append(script(_LONG_CLAIM, "a: heartbeat", "fault", "a: heartbeat", OBSERVE))

    # The task's fields must survive the fault: its count of attempts, its priority and its deadline.
    if promises.RETRY_LIMIT in promised:
        second_attempt = [claim("a", "ttl=long retries=1"), "a: fail", claim("b", "ttl=long")]
        scripts.append(script(*second_attempt, "fault", "b: fail", OBSERVE, status))
        scripts.append(script(claim("a", "ttl=long retries=0"), "a: fail", "fault", OBSERVE, status))
    if promises.PRIORITIES in promised:
        scripts += [script(f"any: submit priority={priority}", "fault", COMES_BACK) for priority in range(PRIORITIES)]
    if promises.DEADLINES in promised:
        scripts += [script(f"any: submit deadline={deadline}", "fault", COMES_BACK) for deadline in ("near", "far")]
    return scripts


def backlog(operations: TaskOperations) -> list[Script]:
    """Return the scripts whose tasks wait throughout the fault: new tasks, and retries of failed ones."""
    scripts = [script("any: submit", "fault", COMES_BACK)]
    if operations.retries:
        scripts.append(script(_LONG_CLAIM, "a: fail", "fault", COMES_BACK))
    return scripts * BACKLOG_COPIES


def each_report(operations: TaskOperations) -> list[Script]:
    """Return each report of the first worker after the fault, in each state in which its claim has ended."""
    setups = [[_LONG_CLAIM, "a: complete"]]
    if operations.retries:
        setups += [[_LONG_CLAIM, "a: fail"], [_LONG_CLAIM, "a: fail", claim("b", "ttl=long")]]
    return [
        script(*setup, "fault", f"a: {f}", OBSERVE, operations.status)
        for setup in setups
        for f in operations.repeatable
    ]


def medium_claims(operations: TaskOperations, plan: FaultPlan) -> list[Script]:
    """Return the scripts whose claim must last until its last moment after the fault, and must then end."""
    medium_claim = claim("a", "ttl=medium")
    probe_until_expiry = together("wait until expiring", CLAIMS_MEANWHILE)
    scripts = [script(medium_claim, "fault", probe_until_expiry, COMES_BACK)]
    if plan.spans_next:  # the claim of a successor crosses the next fault
        scripts.append(script(medium_claim, "fault", "wait until expiring", claim("b", "ttl=medium"), "fault", OBSERVE))
    if "heartbeat" in operations.reports:
        scripts.append(script(medium_claim, "wait until aged", "a: heartbeat", "fault", probe_until_expiry))
    return scripts


def on_both_sides(operations: TaskOperations, plan: FaultPlan, *, can_move: bool) -> list[Script]:
    """Return the scripts that ask the old leader and its successor. The usual load claims on both sides, too."""
    status = operations.status
    old_view = together(FAULT_ENDS, status and f"{status} side=old meanwhile")
    # A deposed leader may answer after its return.
    scripts = [script(FAULT_BEGINS, "any: submit side=old patiently", FAULT_ENDS, status, COMES_BACK)]
    if can_move:  # otherwise a timeout would cost the worker's client all its claims
        scripts.append(script(_LONG_CLAIM, FAULT_BEGINS, SUCCESSOR_SERVES, "a: complete side=new", old_view, OBSERVE))
        scripts.append(script(claim("a"), FAULT_BEGINS, "a: complete side=old patiently", FAULT_ENDS, status, OBSERVE))
    if "heartbeat" in operations.reports and not plan.has_backlog:
        for side, other_side in (("old", "new"), ("new", "old")):
            asking = together(
                FAULT_ENDS, f"a: heartbeat side={side} meanwhile", f"any: claim side={other_side} meanwhile"
            )
            scripts.append(script(claim("a"), FAULT_BEGINS, asking, "a: complete"))
    if "heartbeat" in operations.reports and plan.outlasts_old_timers:
        renewed = [claim("a", "ttl=medium"), FAULT_BEGINS, SUCCESSOR_SERVES, "a: heartbeat side=new", FAULT_ENDS]
        scripts.append(script(*renewed, "wait until expiring", "a: complete"))
    if plan.awaits_expiry:  # a former worker comes back while its successor has the task
        successor = claim("b", "ttl=long")
        scripts.append(script(claim("a"), "fault", successor, *operations.each_report("a"), OBSERVE, "b: complete"))
        if plan.spans_next:  # the first fault saves the wait for the expiry
            scripts.append(script(claim("a"), "fault", successor, "fault", "a: complete", OBSERVE, "b: complete"))
    return scripts
