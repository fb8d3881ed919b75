"""Finds what lay between the first and the last operation of an anomaly's proof: requests, and faults.

It blames none of them. They only show whether an anomaly meets the conditions of a known case.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from msgspec.structs import astuple, replace

from kingslayer.checkers.life_cycles import Cycle, LateCall, by_key, is_of_cycle, late_calls
from kingslayer.checkers.locks.evidence import Holders
from kingslayer.checkers.premises import witness_premise
from kingslayer.checkers.races import trigger_of
from kingslayer.checkers.struck_statements import with_statements
from kingslayer.checkers.tasks.operations import REPORTS
from kingslayer.checkers.telling_answers import was_sent
from kingslayer.contract.freedoms import freedoms_of
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import freeze
from kingslayer.history.verdict import LATE, Anomaly, Circumstances, Verdict

if TYPE_CHECKING:
    from kingslayer.api.protocols import Checker


class CircumstanceReader:
    """Reads the circumstances of the anomalies in one history. The holds are those that its checkers read."""

    def __init__(self, history: History, checkers: Sequence[Checker]) -> None:
        self._history = history
        self._timeline = freedoms_of(history).timeline
        self._late_calls: dict[Any, list[LateCall]] = defaultdict(list)
        self._calls: dict[Any, list[RecordedOperation]] = defaultdict(list)
        holds = [hold for checker in checkers if isinstance(checker, Holders) for hold in checker.holds(history)]
        self._holds = {freeze(of_key[0].key): of_key for of_key in by_key(holds)}
        for hold in holds:
            self._calls[freeze(hold.key)] += filter(was_sent, hold.calls)
        for late in late_calls(holds):
            self._late_calls[freeze(late.hold.key)].append(late)

    def described(self, anomaly: Anomaly) -> Anomaly:
        """Return the anomaly with its circumstances."""
        whole_proof = witness_premise(anomaly, self._history)
        first_ns = whole_proof.made_ns
        last_ns = whole_proof.seen_ns
        premise = anomaly.premise or whole_proof

        faults = self._timeline.within(premise)
        earlier_faults = self._timeline.before(last_ns)
        if anomaly.logged or anomaly.checker == "server ends":  # a crash is not caused by its own restarts
            faults = [fault for fault in faults if fault.window.fault >= 0]
            earlier_faults = [fault for fault in earlier_faults if fault.window.fault >= 0]
        circumstances = Circumstances(
            life_cycles=self._life_cycles(anomaly, first_ns, last_ns),
            faults=_distinct(fault.window.kind for fault in reversed(faults)),
            earlier_faults=_distinct(fault.window.kind for fault in reversed(earlier_faults)),
            requests=self._requests(anomaly, first_ns, last_ns),
            occasions=tuple(sorted({name for fault in faults for name in fault.occasions})),
            earlier_occasions=tuple(sorted({name for fault in earlier_faults for name in fault.occasions})),
        )
        return replace(anomaly, circumstances=circumstances, premise=premise)

    def _requests(self, anomaly: Anomaly, first_ns: int, last_ns: int) -> tuple[str, ...]:
        """Return the names of the requests that the holders of a key sent during an anomaly's proof.

        Late calls get the prefix LATE. A timely call that ends the proof is left out: it only observed the damage.
        """
        key = anomaly.key
        late_rows = {late.call.row for late in self._late_calls.get(freeze(key), ()) if not late.is_timely}
        late_rows.update(self._overtaken_rows(anomaly))
        sent = [call for call in self._calls.get(freeze(key), ()) if call.begin_ns <= last_ns]
        # A request of unknown outcome may take effect at any later time, also when its hold has ended.
        delayed_rows = {call.row for call in sent if call.outcome == "info" and call.begin_ns < first_ns}
        late_rows |= delayed_rows
        calls = [call for call in sent if call.row in delayed_rows or _belongs_to_proof(call, key, first_ns, last_ns)]

        names = {LATE + call.invocation.f for call in calls if call.row in late_rows}
        names |= {call.invocation.f for call in calls if call.row not in late_rows and call.events[-1].time != last_ns}
        return tuple(sorted(names))

    def _overtaken_rows(self, anomaly: Anomaly) -> Iterator[int]:
        """Yield the rows of earlier holders' calls that ended after the first hold in the witness had begun.

        The victim of an earlier anomaly is in time by its own clock, but its call is late for the service.
        """
        holds = self._holds.get(freeze(anomaly.key), [])
        for position, hold in enumerate(holds):
            if any(op.invocation.index in anomaly.witness for op in (hold.grant, *hold.calls)):
                calls = (call for earlier in holds[:position] for call in earlier.calls)
                yield from (call.row for call in calls if call.events[-1].time > hold.since_ns)
                return

    def _life_cycles(self, anomaly: Anomaly, first_ns: int, last_ns: int) -> tuple[str, ...]:
        """Name the kind of script and the late calls on an anomaly's key, in the words of a mark's `life_cycle`."""
        names = [trigger_of(anomaly.key)]
        for hold, call, state, is_timely in self._late_calls.get(freeze(anomaly.key), ()):
            # The victim's own call only shows that it has lost its hold. That call may well harm the next holder.
            is_victim = is_timely and any(op.invocation.index in anomaly.witness for op in (hold.grant, *hold.calls))
            if not is_victim and _belongs_to_proof(call, anomaly.key, first_ns, last_ns):
                names.append(str(Cycle(state, call.invocation.f)))
        return _distinct(filter(None, names))


def _belongs_to_proof(call: RecordedOperation, key: Any, first_ns: int, last_ns: int) -> bool:
    """Return whether a call overlaps the time span of a proof. On a task or a script's key, earlier calls count too."""
    counts_earlier_calls = is_of_cycle(key) or call.invocation.f in REPORTS
    return call.begin_ns <= last_ns and (counts_earlier_calls or call.events[-1].time >= first_ns)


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
    """Return whether each known case that excuses the reported anomaly also excuses the other one."""
    if (reported.kind, reported.promise, reported.place) != (other.kind, other.promise, other.place):
        return False
    assert reported.circumstances
    assert other.circumstances
    pairs = zip(astuple(reported.circumstances), astuple(other.circumstances), strict=True)
    return all(set(reported_names) <= set(other_names) for reported_names, other_names in pairs)


def _distinct(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(names))
