"""When an anomaly began, on which node, and which faults came just before. Pure functions.

The times follow from the witness. The faults are suspects and no proof: `shrink` finds out which of them matter.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

import numpy as np

from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History, RecordedOperation
from kingslayer.history.op import ENDED, LOG, NEMESIS, READY, WORKERS, Op
from kingslayer.history.verdict import Anomaly, Blame

SUSPECTS_MAX: Final = 3


class Onset(NamedTuple):
    """The beginning of an anomaly. Times are those of the history.

    Attributes:
        right_ns: the last right answer in the witness; None if it has none.
        wrong_ns: the first wrong answer, or the end of the server.
        node: where that was seen; None if the history does not say.
        faults: up to SUSPECTS_MAX faults: first those that hit an operation of the witness, and then those that began
            before `wrong_ns`, the nearest to either time first.
    """

    right_ns: int | None
    wrong_ns: int
    node: str | None
    faults: tuple[FaultWindow, ...]


def onset(anomaly: Anomaly, history: History) -> Onset:
    """Return the beginning of an anomaly of this history. Without a witness, that is the end of the history."""
    events = history.events
    witness = [events[at] for at in sorted(anomaly.witness) if 0 <= at < len(events)]
    if not witness:
        end_ns = events[-1].time if len(events) else 0
        return Onset(None, end_ns, None, _suspects(history.faults, None, end_ns))

    wrong = _wrong(anomaly, witness, history)
    if wrong.f in (LOG, ENDED) and type(wrong.process) is not int:
        right_ns = None
        wrong_ns = _logged_ns(wrong, history) if wrong.f == LOG else _ended_ns(wrong)
    else:
        answers = (op.time for op in witness if op.type == "ok" and type(op.process) is int and op.index < wrong.index)
        right_ns = max(answers, default=None)
        wrong_ns = wrong.time

    faults = (*(fault for fault, _ in hits(anomaly, history)), *_suspects(history.faults, right_ns, wrong_ns))
    distinct = {fault.fault: fault for fault in faults}.values()
    return Onset(right_ns, wrong_ns, wrong.node, (*distinct,)[:SUSPECTS_MAX])


def after_first_crashes(anomalies: Sequence[Anomaly], history: History) -> set[int]:
    """Return the positions of the crashes and failed recoveries that follow another crash of their node.

    The first crash may have damaged the node's files, so it is the one to look at.
    """
    troubles = []
    for position, anomaly in enumerate(anomalies):
        last_index = max(anomaly.witness, default=-1)
        if not 0 <= last_index < len(history.events):
            continue
        op = history.events[last_index]
        if op.f in (LOG, ENDED, READY) and type(op.process) is not int:
            troubles.append((_trouble_order(op, history), position, op))

    later = set()
    crashed_nodes = set()
    for _, position, op in sorted(troubles):
        if op.node in crashed_nodes:
            later.add(position)
        elif op.f != READY:
            crashed_nodes.add(op.node)
    return later


def _trouble_order(op: Op, history: History) -> tuple[int, bool]:
    """Return a sort key for an alarm, an exit or a failed recovery. An alarm precedes the exit that it announces."""
    if op.f != LOG:
        return _ended_ns(op), True

    # A line may be noticed only after its server has ended.
    ends = (end for end in history.non_client_events if (end.f, end.node) == (ENDED, op.node))
    exits_ns = [_ended_ns(end) for end in ends if _field(end.value, "alarm") == _field(op.value, "line")]
    return min([_logged_ns(op, history), *exits_ns]), False


def hits(anomaly: Anomaly, history: History) -> list[tuple[FaultWindow, RecordedOperation]]:
    """Return the faults that hit a worker's call in the witness, each with that call."""
    if not history.faults or not any(op.f == WORKERS for op in history.non_client_events):
        return []
    witness_rows = np.flatnonzero(np.isin(history.columns.invoke, anomaly.witness))
    calls = [*map(history.operation, witness_rows.tolist())]
    first_hits = ((fault, next((call for call in calls if _has_hit(fault, call)), None)) for fault in history.faults)
    return [(fault, call) for fault, call in first_hits if call][:SUSPECTS_MAX]


def _has_hit(fault: FaultWindow, call: RecordedOperation) -> bool:
    """Return whether a fault struck inside a call, or was active during a call whose outcome is unknown."""
    end = call.events[-1]
    if fault.active_ns is None or end.time < fault.inject_ns:
        return False
    # A fault on the server affects the calls of all workers.
    if not (fault.kind.endswith("-server") or fault.may_hit(str(end.node))):
        return False
    # A fault at a breakpoint only waits from `inject_ns` on. It has struck by `active_ns`.
    if "inside" in fault.params:
        return call.begin_ns <= fault.active_ns and (fault.active_ns <= end.time or call.outcome == "info")
    return call.outcome == "info" and call.begin_ns <= (fault.end_ns or NEVER_COMPLETES)


def _wrong(anomaly: Anomaly, witness: Sequence[Op], history: History) -> Op:
    """Return the event in which an anomaly first shows."""
    if isinstance(anomaly.blame, Blame) and 0 <= anomaly.blame.event < len(history.events):
        blamed = history.events[anomaly.blame.event]
        later = (op for op in witness if op.process == blamed.process and op.index >= blamed.index)
        return next((op for op in later if op.type != "invoke"), blamed)
    if witness[0].f == ENDED and type(witness[0].process) is not int:
        return witness[0]
    if anomaly.checker == "delivery":  # the task was lost between its submission and the first empty answer
        return next((op for op in witness if op.type == "fail"), witness[-1])
    # In a run of workers, what is stuck has been so since the last success. The later events only prove it.
    if any(op.f == WORKERS for op in history.non_client_events):
        return next((op for op in reversed(witness) if op.type == "ok"), witness[-1])
    return witness[-1]


def _field(value: Any, name: str) -> Any:
    return value.get(name) if isinstance(value, dict) else None


def _ended_ns(end: Op) -> int:
    """Return when a server ended. Its event is recorded only at the end of the run."""
    time_ns = _field(end.value, "time_ns")
    return time_ns if isinstance(time_ns, int) else end.time


def _logged_ns(line: Op, history: History) -> int:
    """Return when a log line arrived, or else the latest time at which it can have been logged.

    The log sizes that faults have noted give a window. If the server exited with this line in that window, return the
    time of the exit.
    """
    if isinstance(arrived_ns := _field(line.value, "time_ns"), int):
        return max(0, arrived_ns)

    offset = _field(line.value, "at")
    sizes = [*_log_sizes(history, f"{line.node}/{_field(line.value, 'log')}")]
    sizes = sizes if isinstance(offset, int) else []
    earliest_ns = max((time_ns for time_ns, size in sizes if size <= offset), default=0)
    latest_ns = min((time_ns for time_ns, size in sizes if size > offset), default=line.time)

    ends = (op for op in history.non_client_events if (op.f, op.type, op.node) == (ENDED, "ok", line.node))
    # Take the exits whose alarm is this line. An exit without details may have had any alarm.
    exit_times_ns = (
        _ended_ns(op)
        for op in ends
        if _field(op.value, "has_details") is False or _field(op.value, "alarm") == _field(line.value, "line")
    )
    return min((time_ns for time_ns in exit_times_ns if earliest_ns <= time_ns <= latest_ns), default=latest_ns)


def _log_sizes(history: History, log: str) -> Iterator[tuple[int, int]]:
    """Yield times at which a log had a known size. A fault notes the size at the start of its injection or heal."""
    begun_ns: dict[Any, int] = {}
    for op in (op for op in history.non_client_events if op.process == NEMESIS and type(op.key) is int):
        if op.type == "invoke":
            begun_ns[op.key] = op.time
        for part in (op.value, _field(op.value, "evidence")):
            if isinstance(size := _field(_field(part, "logs"), log), int):
                yield begun_ns.get(op.key, op.time), size


def _suspects(faults: Sequence[FaultWindow], right_ns: int | None, wrong_ns: int) -> tuple[FaultWindow, ...]:
    """Return the faults closest to an anomaly.

    A loss may be noticed much later, so the fault that follows the last right answer is a suspect too.
    """

    def distance_ns(fault: FaultWindow) -> tuple[int, int]:
        """Return a fault's distance from the nearer of the two answers, and a tie-breaker that favours later faults."""
        end_ns = wrong_ns if fault.end_ns is None else fault.end_ns
        nearest_ns = max(0, wrong_ns - end_ns)
        if right_ns is not None and end_ns >= right_ns:
            nearest_ns = min(nearest_ns, max(0, fault.inject_ns - right_ns))
        return nearest_ns, -fault.inject_ns

    return tuple(sorted((fault for fault in faults if fault.inject_ns <= wrong_ns), key=distance_ns)[:SUSPECTS_MAX])
