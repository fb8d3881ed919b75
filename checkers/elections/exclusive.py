"""The checker of exclusive leadership: no two nodes keep reporting that they lead."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Final, NamedTuple

from kingslayer.checkers.excuses import Symptom
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.leaders import Status, statuses
from kingslayer.history.op import STATUS
from kingslayer.history.stalls import longest_unstalled_part
from kingslayer.history.verdict import Verdict
from kingslayer.units import SECOND_NS

GAP_NS: Final = 700_000_000
"""Nodes are asked four times a second. After a longer silence, a node may have stepped down and been elected again."""

Reign = Sequence[Status]
"""The consecutive answers in which one node says that it leads one term."""


class _Overlap(NamedTuple):
    """Two reigns, and the time that certainly lies within both."""

    first: Reign
    other: Reign
    begin_ns: int
    end_ns: int


@dataclass(frozen=True)
class ExclusiveLeader:
    """No two nodes lead at once for longer than the tolerance. Use it only for a system that promises this.

    Detects: "two nodes lead at once": two nodes say in every answer that they lead, and these series overlap for longer
    than the tolerance. The terms do not matter. If answers are missing in between, the overlap is undecided.

    Cannot detect: a shorter overlap; a leader that does not answer, such as a paused one; what a node does, as opposed
    to what it reports.

    Cost: O(n log n) in the statuses, and quadratic in the number of reigns.

    Why it is sound: a series counts from the end of its first answer to the start of its last question, so slow answers
    only shorten it. Any other role, another term, a pause or a restart ends it. A deposed leader that hears the news
    within the tolerance is no anomaly. The overlap must exceed the tolerance without a stall. It is undecided if a
    clock was wrong meanwhile, because a node measures its timeouts by its own clock.
    """

    tolerance_s: float
    name = "exclusive leader"

    def check(self, history: History) -> Verdict:
        """Compare the reigns of different nodes.

        Raises:
            HistoryError: an event is not a status.
        """
        answers = statuses(history)
        node_count = len({op.node for op in history.non_client_events if op.f == STATUS})
        if node_count == 1:
            return verdict_of(self.name, (), checks=[checks.not_applicable(self.name, "the cluster has one node")])

        all_reigns = list(_reigns(answers, lambda earlier, later: later.end_ns - earlier.end_ns <= GAP_NS))
        long_reigns = self._long(all_reigns)
        symptoms = [self._symptom(history, *overlap) for overlap in self._overlaps(long_reigns)]
        if not symptoms:
            symptoms = [*self._undecided_overlaps(history, answers)]

        # Count the answers that could have shown a second leader: a pass without any would mean nothing.
        compared = _count_during_other_reigns(answers, long_reigns)
        if not compared:
            # If leaders change all the time, no reign is long. But a replaced leader could still have gone on leading.
            compared = _count_during_other_reigns(self._of_replaced_leaders(answers), all_reigns)
        return judged(self.name, history, symptoms, {"answers_while_another_node_led": compared})

    def _of_replaced_leaders(self, answers: Sequence[Status]) -> Iterator[Status]:
        """Yield the answers of former leaders whose successor came more than the tolerance ago."""
        leader = None
        replaced_ns: dict[str, int] = {}
        for status in answers:
            if status.role == "leader":
                if leader is not None and leader != status.node:
                    replaced_ns.setdefault(leader, status.end_ns)
                leader = status.node
            elif status.node in replaced_ns and self._is_long(replaced_ns[status.node], status.begin_ns):
                yield status

    def _is_long(self, begin_ns: int, end_ns: int) -> bool:
        return end_ns - begin_ns > self.tolerance_s * SECOND_NS

    def _long(self, reigns: Iterable[Reign]) -> list[Reign]:
        """Return the reigns that certainly lasted longer than the tolerance."""
        return [reign for reign in reigns if reign and self._is_long(reign[0].end_ns, reign[-1].begin_ns)]

    def _overlaps(self, reigns: Sequence[Reign]) -> Iterator[_Overlap]:
        """Yield the pairs of reigns that overlap for longer than the tolerance."""
        for first, other in combinations(reigns, 2):
            begin_ns = max(first[0].end_ns, other[0].end_ns)
            end_ns = min(first[-1].begin_ns, other[-1].begin_ns)
            if self._is_long(begin_ns, end_ns):
                yield _Overlap(first, other, begin_ns, end_ns)

    def _undecided_overlaps(self, history: History, answers: Sequence[Status]) -> Iterator[Symptom]:
        """Yield the overlaps in which both nodes gave several answers, but not all.

        Here a reign spans any silence, unless a fault stopped the node. The node may have stepped down in that silence,
        so these overlaps only raise a doubt.
        """
        faults = history.faults_and_restarts
        stops = [fault for fault in faults if fault.has(Effect.PAUSES) or fault.has(Effect.RESTARTS)]

        def kept_running(earlier: Status, later: Status) -> bool:
            return not any(_hits(fault, [later.node], earlier.begin_ns, later.end_ns) for fault in stops)

        for first, other, begin_ns, end_ns in self._overlaps(self._long(_reigns(answers, kept_running))):
            within = (
                [status for status in reign if begin_ns <= status.end_ns and status.begin_ns <= end_ns]
                for reign in (first, other)
            )
            # Both nodes must have answered inside the overlap, over more than the tolerance.
            if len(self._long(within)) == 2:
                yield Symptom(self._describe(first, other, begin_ns, end_ns), doubt="some of their answers are missing")

    def _describe(self, first: Reign, other: Reign, begin_ns: int, end_ns: int) -> str:
        begin, end = seconds(begin_ns, end_ns)
        return (
            f"{' and '.join(sorted((first[0].node, other[0].node)))} both reported that they lead "
            f"from {begin} to {end}, "
            f"which is longer than the tolerance of {self.tolerance_s:g} s"
        )

    def _symptom(self, history: History, first: Reign, other: Reign, begin_ns: int, end_ns: int) -> Symptom:
        """Return an overlap as an anomaly, or as undecided if a stall or a wrong clock may explain it."""
        nodes = tuple(sorted((first[0].node, other[0].node)))
        seen = self._describe(first, other, begin_ns, end_ns)
        if not self._is_long(*longest_unstalled_part(history, begin_ns, end_ns)):
            return Symptom(seen, doubt="a machine stalled meanwhile", cause=Cause.TOO_SLOW)
        for fault in history.faults_and_restarts:
            if fault.has(Effect.SKEWS_CLOCKS) and _hits(fault, nodes, begin_ns, end_ns):
                return Symptom(seen, doubt=f"fault {fault.fault} had changed the clock of one of them")

        # The proof is the two answers of each node that enclose the overlap.
        witness = []
        for reign in (first, other):
            witness.append([status for status in reign if status.end_ns <= begin_ns][-1])
            witness.append(next(status for status in reign if status.begin_ns >= end_ns))
        return Symptom(seen, Finding("two nodes lead at once", seen, events_of(*witness)), nodes=nodes, bug=nodes)


def _hits(fault: FaultWindow, nodes: Sequence[str], begin_ns: int, end_ns: int) -> bool:
    """Return whether a fault may have affected one of these nodes between two times."""
    is_active = fault.inject_ns < end_ns and begin_ns < (fault.end_ns or NEVER_COMPLETES)
    return is_active and any(map(fault.may_hit, nodes))


def _reigns(answers: Sequence[Status], are_joined: Callable[[Status, Status], bool]) -> Iterator[Reign]:
    """Split the nodes' answers into reigns. `are_joined` says whether a reign spans the gap between two answers."""
    current: dict[str, list[Status]] = defaultdict(list)
    for status in answers:
        reign = current[status.node]
        leads = status.role == "leader"
        if reign:
            goes_on = leads and status.term == reign[-1].term and are_joined(reign[-1], status)
            if not goes_on:
                yield current.pop(status.node)
        if leads:
            current[status.node].append(status)
    yield from filter(None, current.values())


def _count_during_other_reigns(answers: Iterable[Status], reigns: Sequence[Reign]) -> int:
    """Count the answers that came during a reign of another node."""
    return sum(
        any(reign[0].node != status.node and _is_during(status, reign) for reign in reigns) for status in answers
    )


def _is_during(status: Status, reign: Reign) -> bool:
    """Return whether a question and its answer both lie in the certain part of a reign."""
    return reign[0].end_ns <= status.begin_ns and status.end_ns <= reign[-1].begin_ns
