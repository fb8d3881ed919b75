"""The checker of outages of work: while a running node reaches a healthy store, some node soon does the work."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from kingslayer.checkers.elections.work_log import TURN_NS_MAX, Work, by_shard, exits_in, work_in
from kingslayer.checkers.every_run.serving import is_tolerated_death, outage_bound_s, recovered_ns
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.words import seconds, show
from kingslayer.history import checks
from kingslayer.history.effects import OF_LOAD, Effect
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History
from kingslayer.history.op import END, FINAL, RUN
from kingslayer.history.stalls import unstalled_parts
from kingslayer.history.verdict import Verdict
from kingslayer.options.config import Orchestrator
from kingslayer.promises.cluster import AVAILABILITY, FAILOVER
from kingslayer.units import SECOND_NS

_SILENCING: Final = ("pause", "power", "service-cut")
"""These leave the connections of their nodes open, and with them a lock that ends with its connection."""
_LEAVING_SESSIONS: Final = ("vanish", "silence")
"""The actions of the fault `statement` whose sessions may outlast it."""


@dataclass(frozen=True)
class WorkGoesOn:
    """A system that promises failovers is not without work for long.

    Detects: "outage": no node logs work for the lease plus the bound of an outage, as when a leader hangs after
    SIGTERM and keeps renewing its lease. The same for a shard that otherwise has work all the time.

    Cannot detect: an outage under a fault at the links or at the store, or after a wrong clock. That of a shard which
    never works again, because it may be done.

    Cost: one pass over the faults and over the work for each time between two edges of faults.

    Why it is sound: a description promises work at least every 5 s. The clock runs only while enough nodes run and are
    left alone with their store. It waits after a heal for as long as the fault has lasted, and a stall restarts it.
    It does not run while a silent node may hold a lock by its connection.

    Args:
        lease_s: how long a lease outlives its holder; 0 if that is not stated.
        is_available: whether the system promises availability, and not only failovers.
    """

    nodes: Sequence[str]
    orchestrator: Orchestrator
    failover_s: float = 0.0
    lease_s: float = 0.0
    boot_s: float = 0.0
    is_available: bool = False
    name = "work goes on"

    def check(self, history: History) -> Verdict:
        """Measure the times without work.

        Raises:
            HistoryError: an event is not about a line of a log.
        """
        work = work_in(history)
        bound_ns = (self.lease_s + outage_bound_s(self.failover_s)) * SECOND_NS
        periods = [part for period in self._healthy_periods(history) for part in unstalled_parts(history, *period)]
        if not (work and periods):
            why = "no node was left alone with its store after a fault"
            return verdict_of(self.name, (), checks=[checks.not_applicable(self.name, why)])

        findings = [self._outage(history, work, "the leader's work", gap) for gap in _gaps(work, periods, bound_ns)]
        for name, of_shard in by_shard(work).items():
            for gap in _gaps(of_shard, periods, bound_ns) if name else ():
                if _interrupts_steady_work(history, of_shard, gap):
                    findings.append(self._outage(history, of_shard, f"the work of the shard {show(name)}", gap))
        return verdict_of(self.name, findings[:1], checks=[checks.passed(self.name, healthy_periods=len(periods))])

    def _healthy_periods(self, history: History) -> Iterator[tuple[int, int]]:
        """Yield the times between the first fault and the last phase in which a new leader was possible."""
        faults = [fault for fault in history.faults_and_restarts if fault.kind not in OF_LOAD]
        ends = (op.time for op in history.non_client_events if op.process == RUN and op.f in (FINAL, END))
        last_ns = min(ends, default=history.events[-1].time)
        edges_ns = {ns for fault in faults for ns in (fault.inject_ns, fault.active_ns, fault.heal_ns, fault.end_ns)}

        for begin_ns, end_ns in pairwise([*sorted(ns for ns in edges_ns if ns and ns < last_ns), last_ns]):
            begun = [fault for fault in faults if fault.inject_ns <= begin_ns]
            active = [fault for fault in begun if (fault.end_ns or NEVER_COMPLETES) > begin_ns]
            if any(map(_may_last, begun)) or not self._can_lead(history, active, begin_ns, end_ns):
                continue
            healed = (fault for fault in begun if fault not in active)
            yield max([begin_ns, *(recovered_ns(fault, self.boot_s) for fault in healed)]), end_ns

    def _can_lead(self, history: History, active: Sequence[FaultWindow], begin_ns: int, end_ns: int) -> bool:
        """Return whether enough nodes ran all the time, and none of these faults kept them from the lease."""
        roster = history.roster.at(begin_ns)
        members = roster.members if roster else self.nodes
        running = roster.serving if roster else self.nodes
        # The roster has already left out the absent nodes.
        active = [fault for fault in active if not fault.is_absence]

        hit: set[str] = set()
        for fault in active:
            if is_tolerated_death(fault):
                continue
            is_silencing = fault.kind in _SILENCING and not self.orchestrator.leads_by_session
            is_ending = fault.kind == "kill" or (fault.has(Effect.SIGNALS) and fault.params.get("signal") == "SIGTERM")
            if fault.store or not (is_silencing or is_ending):
                return False
            hit.update(filter(fault.may_hit, self.nodes))

        # A server that has exited may wait for the next heal to be started again.
        since_ns = min([begin_ns, *(fault.inject_ns for fault in active)])
        for end in exits_in(history):
            if since_ns <= end.begin_ns < end_ns:
                hit.update(filter(end.hits, self.nodes))
        spared = len({*running} - hit)
        return 2 * spared > len(members) if self.orchestrator.needs_majority else spared > 0

    def _outage(self, history: History, work: Sequence[Work], what: str, gap: tuple[int, int]) -> Finding:
        since_ns, until_ns = gap
        last = [action for action in work if action.end_ns <= since_ns][-1]
        since, until = seconds(since_ns, until_ns)
        summary = (
            f"no node did {what} from {since} to {until}, although a running node could reach the store. "
            f"The last one to work was {last.node}"
        )
        end = next(op for op in history.events if op.time >= until_ns)
        return Finding("outage", summary, [last.event, end], promise=AVAILABILITY if self.is_available else FAILOVER)


def _gaps(work: Sequence[Work], periods: Sequence[tuple[int, int]], bound_ns: float) -> Iterator[tuple[int, int]]:
    """Yield the parts of some periods that have no work, and are longer than a bound."""
    for begin_ns, end_ns in periods:
        first_ns = max(begin_ns, work[0].end_ns)
        worked_ns = (action.end_ns for action in work if first_ns < action.end_ns < end_ns)
        edges_ns = pairwise([first_ns, *worked_ns, end_ns])
        yield from ((since_ns, until_ns) for since_ns, until_ns in edges_ns if until_ns - since_ns > bound_ns)


def _interrupts_steady_work(history: History, work: Sequence[Work], gap: tuple[int, int]) -> bool:
    """Return whether a shard had frequent work until a fault began, and has frequent work again after a gap."""
    before = [action for action in work if action.end_ns <= gap[0]][-2:]
    after = [action for action in work if action.end_ns >= gap[1]][:2]
    is_frequent = all(len(pair) > 1 and pair[1].end_ns - pair[0].end_ns <= TURN_NS_MAX for pair in (before, after))
    return is_frequent and any(
        abs(fault.inject_ns - before[-1].end_ns) <= TURN_NS_MAX for fault in history.faults_and_restarts
    )


def _may_last(fault: FaultWindow) -> bool:
    """Return whether a fault may keep a lease taken long after its heal."""
    leaves_session = fault.kind == "statement" and fault.params.get("action") in _LEAVING_SESSIONS
    return not fault.verified or leaves_session or fault.has(Effect.SKEWS_CLOCKS)
