"""The checker of outages: a healthy, connected majority serves while the other nodes are dead or cut off."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, NamedTuple

from msgspec import UNSET

from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.situations import was_sent
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from kingslayer.history.failures import Failure, was_held_back
from kingslayer.history.history import FaultWindow, History, RecordedOperation
from kingslayer.history.leaders import statuses
from kingslayer.history.stalls import longest_unstalled_part, stalls
from kingslayer.history.verdict import Verdict
from kingslayer.units import SECOND_NS

FAILOVERS: Final = 8
"""An outage lasts for at least this many failover times, because several elections in a row may fail by chance."""
OUTAGE_MIN_S: Final = 5.0
"""No shorter time is an outage, however fast the failovers are."""
USUAL_FAILOVER_S: Final = 2.0
"""The failover time that is assumed if it is unknown."""
BASELINE_FACTOR: Final = 10
"""An outage is also this many times as long as the longest time between two successes before the first fault."""
TRIES_MIN: Final = 10
"""An outage needs this many failed operations. Fewer may show idle clients, rather than a cluster that is down."""
_CRASHES: Final = ("kill", "power")


class _Period(NamedTuple):
    """A time in which these nodes were a connected majority."""

    begin_ns: int
    end_ns: int
    majority: list[str]

    @property
    def length_ns(self) -> int:
        return self.end_ns - self.begin_ns


def outage_bound_s(failover_s: float) -> float:
    """Return how long a majority may be without a leader. `failover_s` is 0 if it is unknown."""
    assumed_s = failover_s or USUAL_FAILOVER_S
    return max(OUTAGE_MIN_S, FAILOVERS * assumed_s)


@dataclass(frozen=True)
class Availability:
    """A majority that no fault touches stores something within a few failovers.

    Detects: "outage". If the system does not promise availability, it is a note.

    Cannot detect: outages under other faults than crashes and clean partitions, or across a change of the faults.

    Cost: nothing unless the faults stay the same for a whole bound; then O(n log n).

    Why it is sound: the bound is many failovers, and many times what the healthy cluster needed here. Clients tried
    every node of the majority in each half of the outage, and each of those nodes reported its status in both. The time
    after an earlier fault is not counted for as long as that fault lasted, because retransmissions back off. An outage
    is undecided if a machine stalled, if the nodes went on applying entries, or if another kind of fault came before.
    An operation that never left kingslayer is no try.

    Args:
        stores: the operations that need a majority. Without any, all do.
        failover_s: 0 if it is unknown.
        holds_s: how much longer a new leader may grant nothing, because it waits until the old holds have expired.
    """

    nodes: Sequence[str]
    stores: Collection[str] = ()
    failover_s: float = 0.0
    is_promised: bool = False
    holds_s: float = 0.0
    name = "availability"

    def check(self, history: History) -> Verdict:
        """Find the longest time without a success in each period of unchanged faults."""
        bound_ns = int(outage_bound_s(self.failover_s) * SECOND_NS)
        periods = [period for period in self._periods(history) if period.length_ns >= bound_ns]
        if not periods:
            return self._not_applicable()

        # A refusal that reports what it observed, such as that of a held lock, also shows that the cluster serves.
        tries = [op for op in history.operations(self.stores or None) if op.completion]
        served_ns = sorted(op.end_ns for op in tries if op.answer or op.events[-1].observed is not UNSET)
        baseline_ns = served_ns[: bisect_left(served_ns, history.faults[0].inject_ns)]
        # It takes two successes before the first fault to know the healthy cluster's pace.
        if len(baseline_ns) < 2:
            return self._not_applicable()

        healthy_gap_ns = max(later - earlier for earlier, later in pairwise(baseline_ns))
        bound_ns = max(bound_ns, BASELINE_FACTOR * healthy_gap_ns)
        periods = [period for period in periods if period.length_ns >= bound_ns]
        if not periods:
            return self._not_applicable()

        outages = []
        notes = []
        tested = 0
        for period in periods:
            gap = _longest_gap(period, served_ns)
            if gap.length_ns < bound_ns:
                tested += 1
                continue

            proof_ns = bound_ns + self.holds_s * SECOND_NS
            unstalled = _Period(*longest_unstalled_part(history, gap.begin_ns, gap.end_ns), gap.majority)
            if unstalled.length_ns >= proof_ns:
                gap = unstalled
            failed = [op for op in tries if _is_within(op, gap)]
            if len(failed) < TRIES_MIN:
                continue

            outage = _outage(history, gap, failed)
            outlasts_holds = gap.length_ns >= proof_ns
            if self.is_promised and outlasts_holds:
                outages.append(outage)
            else:
                notes.append(f"outage: {outage.seen}")
        return self._verdict(history, outages, notes, tested)

    def _not_applicable(self) -> Verdict:
        why = "no crash or clean partition left a majority alone for long enough"
        return verdict_of(self.name, (), checks=[checks.not_applicable(self.name, why)])

    def _verdict(self, history: History, outages: Sequence[Symptom], notes: Sequence[str], tested: int) -> Verdict:
        """Report one outage, a proved one if possible, or say why the run shows nothing.

        Args:
            notes: the outages that break no promise.
            tested: the number of periods without an outage.
        """
        if notes and not self.is_promised:
            check = checks.not_applicable(self.name, "the system does not promise that a majority serves")
            return verdict_of(self.name, (), reasons=notes[:1], checks=[check])
        if notes and not outages:
            check = checks.gap(self.name, "an outage ended before all old holds had to expire")
            return verdict_of(self.name, (), reasons=notes[:1], checks=[check])
        if not (outages or tested):
            why = "while a majority was alone, the clients tried too few changes to show an outage"
            return verdict_of(self.name, (), checks=[checks.gap(self.name, why)])
        proved_first = sorted(outages, key=lambda outage: bool(outage.doubt))
        first = proved_first[:1]
        return judged(self.name, history, first, {"periods": tested})

    def _periods(self, history: History) -> Iterator[_Period]:
        """Yield the times in which the same crashes and clean partitions were active, each with its majority."""
        faults = history.faults
        edges_ns = sorted(
            {ns for fault in faults for ns in (fault.inject_ns, fault.active_ns, fault.heal_ns, fault.end_ns) if ns}
        )
        for begin_ns, end_ns in pairwise(edges_ns):
            if end_ns - begin_ns < OUTAGE_MIN_S * SECOND_NS:
                continue
            begun = [fault for fault in faults if fault.inject_ns <= begin_ns]
            active = [fault for fault in begun if (fault.end_ns or end_ns) > begin_ns]
            if not active or not all(fault.verified for fault in begun):
                continue

            # After an earlier fault, the cluster gets as much time to recover as that fault lasted.
            recovered_ns = [
                2 * fault.end_ns - fault.inject_ns for fault in begun if fault.end_ns and fault not in active
            ]
            if majority := self._majority(active):
                yield _Period(max([begin_ns, *recovered_ns]), end_ns, majority)

    def _majority(self, active: Sequence[FaultWindow]) -> list[str]:
        """Return the nodes that hear each other and nobody else, if they are a majority; else nothing."""
        if len(active) == 1 and _is_tolerated_death(active[0]):
            return [*self.nodes]
        # A node that is cut off from its store may keep its session there, and with it its locks.
        if any(fault.kind not in (*_CRASHES, "partition") or fault.has(Effect.LOSES_SERVICE) for fault in active):
            return []
        alive = {
            node for node in self.nodes if not any(fault.kind in _CRASHES and fault.may_hit(node) for fault in active)
        }
        # A partition records as "unheard" the nodes whose packets each node drops.
        heard = {node: alive.difference(*(fault.links("unheard").get(node, ()) for fault in active)) for node in alive}
        # A partition is clean if it splits the nodes into separate groups: no bridge, and no one-way link.
        if any(heard[other] != group for group in heard.values() for other in group):
            return []
        return next((sorted(group) for group in heard.values() if 2 * len(group) > len(self.nodes)), [])


def _is_tolerated_death(fault: FaultWindow) -> bool:
    """Return whether a fault has killed one member of a store that serves without it."""
    return bool(fault.store.get("is_tolerated")) and fault.kind in ("kill", "service-kill")


def _longest_gap(period: _Period, served_ns: Sequence[int]) -> _Period:
    """Return the longest part of a period in which no request was served."""
    within_ns = served_ns[bisect_left(served_ns, period.begin_ns) : bisect_left(served_ns, period.end_ns)]
    times_ns = [period.begin_ns, *within_ns, period.end_ns]
    gaps = (_Period(begin_ns, end_ns, period.majority) for begin_ns, end_ns in pairwise(times_ns))
    return max(gaps, key=lambda gap: gap.length_ns)


def _is_within(op: RecordedOperation, period: _Period) -> bool:
    """Return whether an operation began and ended in a period, on a node of its majority."""
    is_during = period.begin_ns <= op.begin_ns and op.events[-1].time < period.end_ns
    return is_during and op.invocation.node in period.majority


def _outage(history: History, gap: _Period, unsuccessful: Sequence[RecordedOperation]) -> Symptom:
    """Return a time without successes as a symptom. It is undecided if anything but the system may be the cause."""
    begin_ns, end_ns, majority = gap
    begin, end = seconds(begin_ns, end_ns)
    failed = [op for op in unsuccessful if not was_held_back(op.events[-1])]
    if len(failed) < TRIES_MIN:
        seen = f"{' '.join(majority)} were a connected majority, but no change succeeded from {begin} to {end}"
        doubt = f"only {len(failed)} of {len(unsuccessful):,} requests left kingslayer (lower --op-timeout)"
        return Symptom(seen, doubt=doubt)

    seen = (
        f"{' '.join(majority)} were a connected majority, but none of {len(failed):,} changes succeeded "
        f"from {begin} to {end}"
    )
    finding = Finding("outage", seen, events_of(failed[0], failed[-1]), wrong=failed[-1], why="But a majority was up.")
    is_proved = _is_proved(history, begin_ns, end_ns, majority, failed)
    doubt = "" if is_proved else "a stall, a slow node, waiting clients or an earlier fault may be the cause"
    has_stalled = any(stall.begin_ns < end_ns and begin_ns < stall.end_ns for stall in stalls(history))
    return Symptom(seen, finding, doubt, Cause.TOO_SLOW if has_stalled else Cause.UNDECIDED)


def _was_answered(failed: RecordedOperation) -> bool:
    """Return whether a failed operation shows that its node was up.

    An error such as status 500 or a refusal does. A timeout, or a request that never left the client, does not.
    """
    return failed.events[-1].failure == Failure.ERROR or (failed.outcome == "fail" and was_sent(failed))


def _is_proved(
    history: History, begin_ns: int, end_ns: int, majority: Sequence[str], failed: Sequence[RecordedOperation]
) -> bool:
    """Return whether nothing but the system can be the cause of an outage."""
    all_statuses = statuses(history)
    during = [status for status in all_statuses if begin_ns <= status.end_ns <= end_ns and status.node in majority]

    # Perhaps only the leader serves, so clients must have tried each node in each half of the outage.
    middle_ns = (begin_ns + end_ns) // 2
    each_node_in_each_half = {(node, is_second_half) for node in majority for is_second_half in (False, True)}
    if {(op.invocation.node, op.begin_ns > middle_ns) for op in failed} != each_node_in_each_half:
        return False

    # A node may have been slow to start. So each must have answered in the first quarter, and in the second half.
    answers = [(op.invocation.node, op.begin_ns) for op in failed if _was_answered(op)]
    # If the system has statuses, they replace the errors as the sign that a node was up.
    if all_statuses:
        answers = [(status.node, status.end_ns) for status in during]
    quarter_ns = begin_ns + (end_ns - begin_ns) // 4
    was_up = {(node, time_ns > middle_ns) for node, time_ns in answers if not quarter_ns < time_ns <= middle_ns}
    if was_up != each_node_in_each_half:
        return False

    # Nodes that keep applying entries are slow, but not down.
    revisions = {(status.node, status.events[-1].value.get("revision")) for status in during}
    keeps_applying = len(revisions) >= len(majority) + TRIES_MIN
    if keeps_applying:
        return False
    if any(stall.begin_ns < end_ns and begin_ns < stall.end_ns for stall in stalls(history)):
        return False

    # Other kinds of faults, such as a full disk, may leave damage behind after their heal.
    earlier_kinds = {
        fault.kind for fault in history.faults if fault.inject_ns < end_ns and not _is_tolerated_death(fault)
    }
    return earlier_kinds <= {*_CRASHES, "partition", "pause", "idle"}
