"""Finds what lay between the first and the last operation of an anomaly's proof: late calls, and faults.

These are suspects, and they change no verdict. They tell two bugs apart that break the same promise.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from kingslayer.checkers.life_cycles import Cycle, LateCall, is_of_cycle, late_calls
from kingslayer.checkers.locks.evidence import Holders
from kingslayer.checkers.races import trigger_of
from kingslayer.checkers.struck_statements import with_statements
from kingslayer.checkers.tasks.operations import REPORTS
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.onset import onset
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Anomaly, Circumstances, Verdict

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker

RECOVERY_NS: Final = 2_000_000_000
"""A fault stays a suspect for this long after its heal: the default rest in which a cluster recovers."""


class CircumstanceReader:
    """Reads the circumstances of the anomalies in one history. The holds are those that its checkers read."""

    def __init__(self, history: History, checkers: Sequence[Checker]) -> None:
        self._history = history
        self._faults = [fault for fault in history.faults if fault.kind != "idle" and not fault.why_harmless]
        self._late_calls: dict[Any, list[LateCall]] = defaultdict(list)
        for checker in checkers:
            if isinstance(checker, Holders):
                for late in late_calls(checker.holds(history)):
                    self._late_calls[freeze(late.hold.key)].append(late)

    def described(self, anomaly: Anomaly) -> Anomaly:
        """Return the anomaly with its circumstances."""
        events = self._history.events
        times_ns = [events[index].time for index in anomaly.witness if 0 <= index < len(events)]
        is_recorded_at_end = anomaly.logged or anomaly.kind == "server crashed"
        if is_recorded_at_end or not times_ns:
            times_ns = [onset(anomaly, self._history).wrong_ns]
        first_ns = min(times_ns)
        last_ns = max(times_ns)

        earlier = [fault for fault in reversed(self._faults) if fault.inject_ns <= last_ns]
        near = [fault for fault in earlier if (fault.end_ns or NEVER_COMPLETES) >= first_ns - RECOVERY_NS]
        circumstances = Circumstances(
            life_cycles=self._life_cycles(anomaly, first_ns, last_ns),
            faults=_distinct(fault.kind for fault in near),
            earlier_faults=_distinct(fault.kind for fault in earlier),
        )
        return replace(anomaly, circumstances=circumstances)

    def _life_cycles(self, anomaly: Anomaly, first_ns: int, last_ns: int) -> tuple[str, ...]:
        """Name the late calls on an anomaly's key, such as "release when expired", the likeliest cause first.

        A race, a reuse or a crowd comes first if the key belongs to one. Then come the calls that succeeded.
        """
        suspects = []
        for hold, call, state, is_timely in self._late_calls.get(freeze(anomaly.key), ()):
            # A task, or the key of a life cycle, has one short story, and any part of it may be the cause.
            is_one_story = is_of_cycle(anomaly.key) or call.invocation.f in REPORTS
            if call.begin_ns > last_ns or not (is_one_story or call.events[-1].time >= first_ns):
                continue
            # The victim's own call only shows that it has lost its hold. That call may well harm the next holder.
            is_victim = is_timely and any(own.invocation.index in anomaly.witness for own in (hold.grant, *hold.calls))
            if not is_victim:
                suspects.append((call.outcome != "ok", call.row, str(Cycle(state, call.invocation.f))))
        names = [name for _, _, name in sorted(suspects)]
        return _distinct(filter(None, [trigger_of(anomaly.key), *names]))


def with_circumstances(verdict: Verdict, history: History, checkers: Sequence[Checker]) -> tuple[Anomaly, ...]:
    """Return a verdict's anomalies with their circumstances, and then the unreported ones that may be another bug.

    Checkers report the first few anomalies. A frequent bug would fill all those places, and hide a rare one.
    """
    if not verdict.anomalies:
        return ()
    reader = CircumstanceReader(history, checkers)
    anomalies = [reader.described(anomaly) for anomaly in verdict.anomalies]
    for candidate in map(reader.described, verdict.unreported):
        if not any(_stands_for(anomaly, candidate) for anomaly in anomalies):
            anomalies.append(candidate)
    return tuple(with_statements(anomalies, verdict.unreported, history))


def _stands_for(reported: Anomaly, other: Anomaly) -> bool:
    """Return whether each suspect of the reported anomaly could also have caused the other one."""
    assert reported.circumstances
    assert other.circumstances
    return (
        (reported.kind, reported.promise, reported.place) == (other.kind, other.promise, other.place)
        and set(reported.circumstances.life_cycles) <= set(other.circumstances.life_cycles)
        and set(reported.circumstances.faults) <= set(other.circumstances.faults or other.circumstances.earlier_faults)
    )


def _distinct(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(names))
