"""Enumerates the life cycles of a claim: the way into a state, one report, and the probes that show its effect."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kingslayer.checkers.life_cycles import NOTHING, Cycle, State
from kingslayer.primitives import tasks as promises
from kingslayer.promises.facts import KNOWN_BACK_OFF
from kingslayer.workloads.scripts.script import Script, script, together
from kingslayer.workloads.tasks.operations import CLAIMS_MEANWHILE, COMES_BACK, OBSERVE, TaskOperations, claim


def beside_claims(operations: TaskOperations, cycles: Sequence[Cycle]) -> Iterator[Script]:
    """Yield the life cycles whose effects show only while other workers keep claiming."""
    for cycle in cycles:
        call = f"a: {cycle.f}"
        match cycle.state:
            case State.TAKEN if cycle.f == NOTHING:
                yield script(claim("a"), COMES_BACK, cycles=(cycle,))
            case State.HELD:
                yield script(claim("a"), operations.status, call, *_probes(operations, cycle), cycles=(cycle,))
            case State.EXPIRING:
                yield script(claim("a"), "wait until expiring", call, *_probes(operations, cycle), cycles=(cycle,))
            case State.TAKEN:
                yield script(claim("a"), claim("b"), call, OBSERVE, "b: complete", call, OBSERVE, cycles=(cycle,))
            case State.FINISHED:
                yield script(claim("a"), "a: complete", call, OBSERVE, operations.status, cycles=(cycle,))
                if operations.retries:
                    yield script(claim("a"), "a: fail", claim("b"), call, OBSERVE, cycles=(cycle,))
    yield from _of_promises(operations)


def expired(operations: TaskOperations, cycles: Sequence[Cycle], moments: Sequence[str]) -> Iterator[Script]:
    """Yield each report on an expired claim at each of some moments, before another worker has the task."""
    for state, f in cycles:
        if state is not State.EXPIRED:
            continue
        for moment in moments:
            # A status may make the queue notice the expiry, so only one of the reports gets one first.
            status = operations.status if f == "complete" else ""
            # An accepted heartbeat must keep the task for another timeout.
            probe = together("wait until expiring", CLAIMS_MEANWHILE) if f == "heartbeat" else ""
            yield script(claim("a"), f"wait until {moment}", status, f"a: {f}", probe, cycles=(Cycle(state, f),))


def after_failure(operations: TaskOperations) -> Iterator[Script]:
    """Yield the life cycles whose report must find the task back in the queue, or dead."""
    if "fail" in operations.reports:
        for f in operations.repeatable:
            status = operations.status if f == "complete" else ""
            yield script(claim("a"), "a: fail", status, f"a: {f}", cycles=(Cycle(State.FINISHED, f),))
    if operations.expires and operations.fenced:
        late_reports = [f"a: {f}" for f in reversed(operations.fenced)]  # the heartbeat ends no claim, so it is first
        yield script(*_between_claims(operations), *late_reports, operations.status)

    keeps_dead_tasks = promises.EXACT_RETRIES in operations.promised and operations.status
    if promises.SINGLE_END in operations.promised and keeps_dead_tasks and "fail" in operations.reports:
        reports = [line for report in operations.each_report("a") for line in (report, operations.status)]
        yield script(claim("a", "retries=0"), "a: fail", *reports)


def stale_heartbeats(operations: TaskOperations) -> Iterator[Script]:
    """Yield the scripts in which heartbeats about an ended claim must not keep the task from coming back."""
    # Without a declared back-off, no wait is long enough to decide.
    if "heartbeat" not in operations.reports or KNOWN_BACK_OFF not in operations.promised.facts:
        return
    heartbeats = together("a: heartbeat meanwhile", COMES_BACK)
    if operations.expires:
        reaped = [claim("a"), "wait until returned +0.2", "a: heartbeat"]
        yield script(*reaped, heartbeats, cycles=(Cycle(State.EXPIRED, "heartbeat"),))
    if operations.expires and "heartbeat" in operations.fenced:
        yield script(claim("a"), claim("b"), heartbeats)
        yield script(*_between_claims(operations), "a: heartbeat", heartbeats)
    if "heartbeat" in operations.repeatable and operations.retries:
        yield script(claim("a"), "a: fail", "a: heartbeat", heartbeats, cycles=(Cycle(State.FINISHED, "heartbeat"),))


def failed_long_claims(operations: TaskOperations) -> Iterator[Script]:
    """Yield the scripts in which a timeout cannot be what brings a failed task back."""
    failed = [claim("a", "ttl=long"), "a: fail"]
    yield script(*failed, COMES_BACK)
    if "heartbeat" in operations.repeatable:
        yield script(*failed, "a: heartbeat", COMES_BACK)


def retaken(cycles: Sequence[Cycle]) -> list[Script]:
    """Return the script in which a worker gets its task again. A queue that checks only the worker is fooled."""
    retaken_cycles = tuple(cycle for cycle in cycles if cycle.state is State.RETAKEN)
    reports = [f"a: {f} grant=former" for _, f in retaken_cycles]
    return [script(claim("a"), claim("a"), *reports, OBSERVE, cycles=retaken_cycles)] if retaken_cycles else []


def _between_claims(operations: TaskOperations) -> list[str]:
    """Return the lines after which a task has been claimed twice, and is back in the queue."""
    return [claim("a"), claim("b"), "b: fail" if "fail" in operations.reports else "wait until expired"]


def _probes(operations: TaskOperations, cycle: Cycle) -> list[str]:
    """Return the steps that show what the report of a rightful worker did."""
    if cycle.f == "complete":
        return [OBSERVE, operations.status]
    if cycle.f == "heartbeat" and cycle.state is State.EXPIRING:
        return [together("wait until expiring", CLAIMS_MEANWHILE)]
    # A faulty heartbeat may remove the timeout.
    return [COMES_BACK] if cycle.f == "fail" or operations.expires else []


def _of_promises(operations: TaskOperations) -> Iterator[Script]:
    """Yield the scripts for the fields of a task, and for the promises that a queue adds."""
    promised = operations.promised
    if operations.expires and promises.EXACT_RETRIES in promised:
        # Two timeouts use up both attempts, so no third claim may get the task.
        yield script(claim("a", "retries=1"), claim("b"), together("wait until returned +1", CLAIMS_MEANWHILE))
    elif operations.expires:
        yield script(claim("a"), claim("b"), COMES_BACK)
    if operations.expires and "complete" in operations.fenced:
        # The former worker's completion must not end the task.
        yield script(claim("a"), claim("b"), "a: complete", COMES_BACK)
    if promises.RETRY_LIMIT in promised:
        yield script(claim("a", "retries=1"), "a: fail", claim("b"), "b: fail", OBSERVE)
    if promises.DISCONNECT in promised:
        yield script(claim("a"), "a: disconnect", COMES_BACK)
    if promises.UNIQUE_IDS in promised:
        yield script(claim("a"), "any: submit", OBSERVE)
        yield script("any: submit | any: submit", claim("a"), OBSERVE)
    if promises.SINGLE_END in promised:
        yield script(claim("a"), "a: complete", "a: complete", operations.status)
    if promises.DEADLINES in promised:
        yield script("any: submit deadline=far", COMES_BACK)
