"""Finds the reasons why a run cannot be judged, such as a fault that was not verified. An anomaly still counts."""

from __future__ import annotations

from collections.abc import Sequence

from kingslayer.history.causes import Cause, Problem
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import CONDITION, END, FINAL, INJECT, RUN, STATUS, Op
from kingslayer.history.unexpected import exceptions


def end_event(history: History) -> Op | None:
    """Return the event that says what ended the run; None if the harness was killed."""
    return next((op for op in reversed(history.non_client_events) if (op.process, op.f) == (RUN, END)), None)


def has_completed(end: Op | None) -> bool:
    """Return whether the run completed, in which case all faults should have been healed."""
    return end is not None and end.type == "ok"


def problems_of(
    history: History, end: Op | None, errors: Sequence[Problem | str], interference: Sequence[str]
) -> list[Problem]:
    """Return the reasons why a run cannot be judged, without duplicates.

    `errors` are the caller's own reasons. They may repeat the failure that the event `end` records.
    `interference` says which servers or machines something other than the harness has ended.
    """
    given = (error if isinstance(error, Problem) else Problem(Cause.ENVIRONMENT_FAILED, error) for error in errors)
    failures = {problem.message: problem for problem in (*_failure(end), *given)}.values()
    messages_by_cause = (
        (Cause.FAULT_UNVERIFIED, _traces_of_faults(history)),
        (Cause.NOT_RECOVERED, _unrecovered(history)),
        (Cause.CONTRACT_BROKEN, _without_status(history)),
        (Cause.ENVIRONMENT_FAILED, interference),
        (Cause.FAULT_UNVERIFIED, unhealed_faults(history) if has_completed(end) else []),
    )
    return [
        *failures,
        *_unverified(history),
        *(Problem(cause, message) for cause, texts in messages_by_cause for message in texts),
    ]


def all_faults_missed(history: History) -> list[Problem]:
    """Return a reason to withhold the verdict if every planned fault was skipped or did not strike."""
    has_planned_faults = history.missed or history.faults
    has_struck = any(not fault.why_harmless for fault in history.faults)
    if has_struck or not has_planned_faults:
        return []

    injections = (op.value for op in history.non_client_events if (op.f, op.type) == (INJECT, "invoke"))
    if any(map(_waits_for_failpoint, injections)):
        message = (
            "no server reached a failpoint that a fault was waiting for; sites.json in the run's folder lists the "
            "failpoints that the servers did reach"
        )
    else:
        message = f"none of the planned faults {'struck' if history.faults else 'could be injected'}"
    return [Problem(Cause.FAULT_MISSED, message)]


def _waits_for_failpoint(injection: object) -> bool:
    """Return whether a fault waits for a failpoint in a server, and not for a query at a database."""
    if not isinstance(injection, dict):
        return False
    # Only a fault that waits has the timeout `within_s`. LOSES_SERVICE marks one that hits a shared database.
    return "within_s" in injection and Effect.LOSES_SERVICE not in injection.get("effects", ())


def unhealed_faults(history: History) -> list[str]:
    """Describe each fault that has neither failed nor been healed. That is an error only if the run completed."""
    return [
        f"fault {fault.fault} ({fault.kind}) was still active when the history ended"
        for fault in history.faults
        if fault.error is None and not fault.verified
    ]


def _failure(end: Op | None) -> list[Problem]:
    """Return the failure that ended the run, if any. Without a recorded cause, it is the environment's."""
    if end is None or end.type != "fail":
        return []
    cause = Cause(str(end.value.get("cause"))) if isinstance(end.value, dict) else Cause.ENVIRONMENT_FAILED
    return [Problem(cause, end.error or "the run failed")]


def _unverified(history: History) -> list[Problem]:
    """Return a problem for each fault whose injection or heal could not be confirmed by a measurement."""
    return [
        Problem(
            Cause.FAULT_UNVERIFIED, f"fault {fault.fault} ({fault.kind}) was not verified: {fault.error}", fault.kind
        )
        for fault in history.faults
        if fault.error is not None
    ]


def _unrecovered(history: History) -> list[str]:
    """Return an error if no node served after the last heal, so that the final state could not be read."""
    for op in history.non_client_events:
        # This event begins the last phase, and names the nodes that have not recovered.
        if (op.process, op.f, op.type) == (RUN, FINAL, "invoke") and isinstance(op.value, dict):
            not_serving = op.value.get("late")
            node_count = op.value.get("nodes")
            if isinstance(not_serving, list) and not_serving and len(not_serving) == node_count:
                return ["no node served requests after the last fault was healed; see the logs of the nodes"]
    return []


def _without_status(history: History) -> list[str]:
    """Return an error if the user's `status` raised, and the last status of some node is therefore unknown."""
    events = history.non_client_events
    mistakes = [raised.error for raised in exceptions(history) if raised.during == STATUS]
    # Only after the last phase (FINAL) must every node have answered. Before it, a fault may explain the silence.
    if not mistakes or not any((op.process, op.f, op.type) == (RUN, FINAL, "ok") for op in events):
        return []
    last_outcomes = {op.node: op.type for op in events if op.f == STATUS and op.type != "invoke"}
    silent = [str(node) for node, outcome in last_outcomes.items() if outcome != "ok"]
    reason = (
        f"the status of {', '.join(silent)} is unknown, so a second leader would have gone unnoticed: status raised"
    )
    return [f"{reason} {mistakes[0]}"] if silent else []


def _traces_of_faults(history: History) -> list[str]:
    """Return an error for each node that the heals have not restored, such as one with a firewall rule left."""
    return [
        f"{op.node} still has traces of a fault: {op.error}"
        for op in history.non_client_events
        if op.f == CONDITION and op.error is not None
    ]
