"""The serving clock: for how long did requests fail while the cluster was healthy?

A cluster is *healthy* while a connected majority is left alone, and *calm* while no fault is active at all. The clock
runs while requests fail on a healthy cluster. A success resets it, and a stall or a break in the requests stops it.

The checkers only choose the requests of which one must succeed: `availability` those of each operation and node, and
`liveness` those of each key in the last phase. `recovery` gets the time for which the run has asked a node in vain. A
run waits for the same bounds.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from msgspec import UNSET

from kingslayer.checkers.imposed import imposed_on
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from kingslayer.history.failures import Failure, failure_of, was_held_back
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, History, RecordedOperation
from kingslayer.history.op import GIVES
from kingslayer.history.stalls import unstalled_parts
from kingslayer.history.unexpected import mistakes
from kingslayer.units import SECOND_NS, USUAL_FAILOVER_S

FAILOVERS: Final = 8
"""An outage lasts for at least this many failover times, because several elections in a row may fail by chance."""
OUTAGE_MIN_S: Final = 5.0
"""No shorter time is an outage, however fast the failovers are."""
RECOVERY_S: Final = 60.0
"""How long a service or a node may need to serve again, whatever it promises about availability."""
AFTER_GRACE_S: Final = 10.0
"""How long a service may need once all old holds have expired."""
CRASHES: Final = ("kill", "power", "move")
NAME_CACHE_S: Final = 30.0
"""How long a server may keep what a name resolved to. That is the JVM's default; Go keeps /etc/hosts for 5 s."""
_NEVER_REFUSED: Final = (*GIVES, "read")


def outage_bound_s(failover_s: float) -> float:
    """Return how long a majority may be without a leader. `failover_s` is 0 if it is unknown."""
    assumed_s = failover_s or USUAL_FAILOVER_S
    return max(OUTAGE_MIN_S, FAILOVERS * assumed_s)


def stuck_bound_s(failover_s: float, grace_s: float) -> float:
    """Return after how long a calm cluster that does not serve counts as stuck. `grace_s` is for its old holds."""
    return max(RECOVERY_S, outage_bound_s(failover_s), grace_s + AFTER_GRACE_S)


def node_bound_s(longest_fault_s: float) -> float:
    """Return how long a node may need to serve again. Its attempts to connect back off while a fault lasts."""
    return RECOVERY_S + longest_fault_s


def recovered_ns(fault: FaultWindow, boot_s: float) -> int:
    """Return when the clock may start after a healed fault.

    Retransmissions and reconnections back off, so the cluster gets as long again as the fault has lasted.
    """
    assert fault.end_ns is not None
    restart_ns = int(boot_s * SECOND_NS) if fault.has(Effect.RESTARTS) else 0
    cached_ns = int(NAME_CACHE_S * SECOND_NS) if fault.has(Effect.CHANGES_NAMES) else 0
    return 2 * fault.end_ns - fault.inject_ns + restart_ns + cached_ns


class Period(NamedTuple):
    """A time in which these nodes were a connected majority. `last_fault` is the latest that had begun."""

    begin_ns: int
    end_ns: int
    majority: Sequence[str]
    last_fault: FaultWindow
    is_calm: bool

    @property
    def length_ns(self) -> int:
        return self.end_ns - self.begin_ns

    def narrowed(self, begin_ns: int, end_ns: int) -> Period:
        """Return a part of the period."""
        return self._replace(begin_ns=begin_ns, end_ns=end_ns)

    def has(self, op: RecordedOperation) -> bool:
        """Return whether an operation began and ended in the period, on a node of its majority."""
        is_during = self.begin_ns <= op.begin_ns and op.events[-1].time <= self.end_ns
        return is_during and op.invocation.node in self.majority


def healthy_periods(
    history: History, nodes: Sequence[str], boot_s: float = 0.0, least_s: float = OUTAGE_MIN_S
) -> Iterator[Period]:
    """Yield the times after the first fault in which no fault began or ended, and a majority was healthy."""
    faults = imposed_on(history)
    if not faults:
        return
    edges_ns = {ns for fault in faults for ns in (fault.inject_ns, fault.active_ns, fault.heal_ns, fault.end_ns) if ns}
    for begin_ns, end_ns in pairwise(sorted({*edges_ns, history.events[-1].time})):
        if end_ns - begin_ns < least_s * SECOND_NS:
            continue
        begun = [fault for fault in faults if fault.inject_ns <= begin_ns]
        active = [fault for fault in begun if (fault.end_ns or end_ns) > begin_ns]
        if not all(fault.verified for fault in begun):
            continue

        healed = [fault for fault in begun if fault.end_ns and fault not in active]
        since_ns = max([begin_ns, *(recovered_ns(fault, boot_s) for fault in healed)])
        roster = history.roster.at(begin_ns)
        if roster and roster.why_may_not_serve:
            continue

        members = roster.members if roster else nodes
        running = roster.serving if roster else nodes
        # The roster has already left out the absent nodes.
        injected = [fault for fault in active if not fault.is_absence]
        last_fault = next((fault for fault in reversed(begun) if not fault.is_absence), begun[-1])
        if majority := _majority(running, len(members), injected):
            yield Period(since_ns, end_ns, majority, last_fault, is_calm=not injected and running == members)


def _majority(nodes: Sequence[str], member_count: int, active: Sequence[FaultWindow]) -> list[str]:
    """Return those of the nodes that hear each other and nobody else, if they are a majority; else nothing."""
    if len(active) == 1 and is_tolerated_death(active[0]):
        return [*nodes]
    dead = {node for node in nodes if any(fault.kind in CRASHES and fault.may_hit(node) for fault in active)}
    active = [fault for fault in active if not _hides_only(fault, dead)]
    # A node that is cut off from its store may keep its session there, and with it its locks.
    if any(fault.kind not in (*CRASHES, "partition") or fault.has(Effect.LOSES_SERVICE) for fault in active):
        return []
    alive = {*nodes} - dead
    # A partition records as "unheard" the nodes whose packets each node drops.
    heard = {node: alive.difference(*(fault.links("unheard").get(node, ()) for fault in active)) for node in alive}
    # A partition is clean if it splits the nodes into separate groups: no bridge, and no one-way link.
    if any(heard[other] != group for group in heard.values() for other in group):
        return []
    return next((sorted(group) for group in heard.values() if 2 * len(group) > member_count), [])


def _hides_only(fault: FaultWindow, dead: Collection[str]) -> bool:
    """Return whether a fault has only let the names of dead nodes vanish, which a majority does not need."""
    return fault.kind == "dns" and not fault.params.get("to") and all(node in dead for node in fault.params["nodes"])


def is_tolerated_death(fault: FaultWindow) -> bool:
    """Return whether a fault has killed one member of a store that serves without it."""
    return bool(fault.store.get("is_tolerated")) and fault.kind in ("kill", "service-kill")


def gaps(period: Period, served_ns: Sequence[int], least_ns: int) -> list[Period]:
    """Return the parts of a period that have none of these sorted times, and last for at least `least_ns`."""
    within_ns = served_ns[bisect_left(served_ns, period.begin_ns) : bisect_left(served_ns, period.end_ns)]
    edges_ns = pairwise([period.begin_ns, *within_ns, period.end_ns])
    return [period.narrowed(begin_ns, end_ns) for begin_ns, end_ns in edges_ns if end_ns - begin_ns >= least_ns]


class Doubt(NamedTuple):
    """Why failed requests are no proof."""

    why: str
    cause: Cause = Cause.UNDECIDED


class Reading(NamedTuple):
    """What the clock shows for some failed requests.

    Attributes:
        failing_ns: for how long they were sent in vain, outside stalls.
        proved_ns: the same without timeouts that were too short. It is 0 if the client's code has a mistake.
        proving: the requests that `proved_ns` counts.
        doubt: None if `proved_ns` reaches the bound.
    """

    failing_ns: int
    proved_ns: int
    proving: Sequence[RecordedOperation]
    doubt: Doubt | None


class Clock(NamedTuple):
    """Measures for how long requests have kept failing through the service's own fault.

    Attributes:
        patient_ns: a shorter timeout does not count, because a good answer may have been on its way.
        break_ns: if no request is open for longer, nobody knows whether the cluster served meanwhile.
        election_ns: a stall may cause an election, so each one also takes this much off the time after it.
    """

    patient_ns: int
    break_ns: float = math.inf
    election_ns: float = math.inf

    def read(self, history: History, failed: Sequence[RecordedOperation], bound_ns: int) -> Reading:
        """Measure some completed requests, which are in the order of their invocations."""
        sent = [op for op in failed if not was_held_back(op.events[-1])]
        unstalled = [
            [op for op in sent if since_ns <= op.begin_ns and op.events[-1].time <= until_ns]
            for since_ns, until_ns in unstalled_parts(history, 0, NEVER_COMPLETES)
        ]
        failing_ns = self._total_ns(unstalled)
        if mistake := next(filter(mistakes(history), (op.events[-1].error or "" for op in failed)), ""):
            return Reading(failing_ns, 0, (), Doubt(f"the client's code has a mistake: {mistake}"))

        patient = [[op for op in series if not self._is_impatient(op)] for series in unstalled]
        proved_ns = self._total_ns(patient)
        counted = (series for series in patient if self._asking_ns(series) >= min(bound_ns, self.election_ns))
        proving = [op for series in counted for op in series]

        doubt = None
        if self._asking_ns(failed) < bound_ns:
            doubt = Doubt(f"they took less than {bound_ns / SECOND_NS:g} s")
        elif self._asking_ns(sent) < bound_ns:
            doubt = Doubt("too few of them left kingslayer")
        elif failing_ns < bound_ns:
            doubt = Doubt("the machine stalled meanwhile", Cause.TOO_SLOW)
        elif proved_ns < bound_ns:
            doubt = Doubt(f"clients waited for less than {self.patient_ns / SECOND_NS:g} s (raise --op-timeout)")
        return Reading(failing_ns, proved_ns, proving, doubt)

    def _is_impatient(self, op: RecordedOperation) -> bool:
        """Return whether a request timed out too soon. A quick error from the server counts."""
        end = op.events[-1]
        return failure_of(end) is Failure.TIMEOUT and end.time - op.begin_ns < self.patient_ns

    def _asking_ns(self, requests: Sequence[RecordedOperation]) -> int:
        """Return the time from the first invocation to the last completion, without the breaks."""
        total_ns = 0
        counted_until_ns = requests[0].begin_ns if requests else 0
        for op in requests:
            if op.begin_ns > counted_until_ns + self.break_ns:
                counted_until_ns = op.begin_ns
            end_ns = max(counted_until_ns, op.events[-1].time)
            total_ns += end_ns - counted_until_ns
            counted_until_ns = end_ns
        return total_ns

    def _total_ns(self, between_stalls: Sequence[Sequence[RecordedOperation]]) -> int:
        longest_ns, *others_ns = sorted(map(self._asking_ns, between_stalls), reverse=True) or [0]
        return longest_ns + int(sum(max(0, length_ns - self.election_ns) for length_ns in others_ns))


LAST_PHASE: Final = Clock(patient_ns=SECOND_NS // 2)
"""The clock of the last phase, in which a client asks for one key until it succeeds. A stall starts it anew."""


def calm_clock(election_ns: int) -> Clock:
    """Return the clock of a calm cluster under load. Its timeouts are those of a run that waits for a recovery."""
    return Clock(patient_ns=2_900_000_000, break_ns=2 * SECOND_NS, election_ns=election_ns)


def has_seen_state(op: RecordedOperation) -> bool:
    """Return whether an operation succeeded, or was refused with what it observed, such as the holder of a lock."""
    return bool(op.answer) or op.events[-1].observed is not UNSET


def is_redirected(op: RecordedOperation) -> bool:
    """Return whether a node has answered an operation with "not the leader"."""
    return failure_of(op.events[-1]) is Failure.NOT_LEADER


class Answers:
    """Tells the answers of a cluster that serves from those of one that does not.

    Args:
        waiting: the operations that may rightly get no answer, because they wait for other clients.
    """

    def __init__(self, operations: Sequence[RecordedOperation], waiting: Collection[str] = ()) -> None:
        self.waiting = waiting
        refusals = (op for op in operations if not op.answer and has_seen_state(op))
        # A client that never reports what it observed says "it is taken" and "not now" in the same way.
        self._with_clear_refusals = {*_NEVER_REFUSED, *(op.invocation.f for op in refusals)}

    def may_be_served(self, op: RecordedOperation) -> bool:
        """Return whether a cluster that serves could have ended an operation in this way."""
        if has_seen_state(op):
            return True
        failure = failure_of(op.events[-1])
        if failure is Failure.TIMEOUT:
            return op.invocation.f in self.waiting
        return failure is Failure.REFUSED and op.invocation.f not in self._with_clear_refusals
