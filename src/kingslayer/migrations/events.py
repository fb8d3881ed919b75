"""Brings the events of a stored history into today's form. `History.decode` does that, so no checker knows another.

An upgrade adds members to the value of an event. It changes none that was recorded, and it adds no event.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.history.effects import Effect
from kingslayer.history.op import CANARY, ENDED, FINAL, LOG, RUN, Op

WAITS_FOR_PROGRAM: Final = ("no connection: timed out", "no connection: the client was closed")
"""Before 0.8.0, these were also the errors of a client that had waited for its program, and not for the node.

They are looked up when an operation is read. An upgrade would have to decode each operation of each history.
"""

Members = dict[str, Any]


def upgraded_events(events: Sequence[Op], of_no_client: Sequence[Op]) -> Sequence[Op]:
    """Return the events in today's form; the same object if they have it. Only those `of_no_client` can change."""
    upgraded = {op.index: replace(op, value=op.value | members) for op, members in _additions(of_no_client) if members}
    if not upgraded:
        return events
    return [upgraded.get(op.index, op) for op in events]


def _additions(events: Sequence[Op]) -> Iterator[tuple[Op, Members]]:
    """Yield events, each with the members that its value lacks."""
    with_members = [op for op in events if isinstance(op.value, dict)]
    canaries = [op for op in with_members if op.f == CANARY]
    for op in with_members:
        if (op.f, op.type) == (ENDED, "ok"):
            yield op, _of_end(op.value)
        elif op.f == LOG:
            yield op, _of_logged_line(op.value)
        elif (op.process, op.f, op.type) == (RUN, FINAL, "invoke"):
            yield op, _of_last_phase(op.value)
        elif op.f == CANARY and op.value.get("state") == "missing":
            yield op, _of_missing_canary(op, canaries)


def _of_end(end: Members) -> Members:
    """Before 0.3.0, the end of a server had only its time, its code and its exception."""
    return {"born_ns": 0, "has_details": False} if end.get("born_ns") is None else {}


def _of_logged_line(line: Members) -> Members:
    """Before 0.5.0, a line listed the effects that excuse it. A system's own pattern had just FAILS_CALLS."""
    if line.get("is_own") is not None:
        return {}
    return {"is_own": line.get("unless", [Effect.FAILS_CALLS]) in ([Effect.FAILS_CALLS], (Effect.FAILS_CALLS,))}


def _of_last_phase(phase: Members) -> Members:
    """Before 0.4.0, the last phase had no timeout of its own, and did not take the load off."""
    return {} if "timeout_s" in phase else {"is_under_load": True}


def _of_missing_canary(missing: Op, canaries: Sequence[Op]) -> Members:
    """Up to 0.6.0, holds were canaries too. A server may shorten their time to live without saying so.

    So the run stored a *control* for a missing hold: a second one, which it left alone for longer on the healed
    cluster. The hold is lost only if its control was found. If even a control went missing, holds expire early.
    """
    controls = [op.value for op in canaries if op.value.get("control_of")]
    is_confirmed = any(control.get("state") == "found" and control["control_of"] == missing.key for control in controls)

    members = {}
    if missing.value.get("ttl_s") and not is_confirmed:
        members["proves_loss"] = False
    if any(control.get("state") == "missing" for control in controls):
        members["may_have_expired"] = True
    return members
