"""The checker of lagging replicas: each one catches up after a heal, without the help of new traffic."""

from __future__ import annotations

from typing import Final

import msgspec

from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.leases.lifetimes import SECOND_NS
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import CATCH_UP, Op
from kingslayer.history.stalls import stalls
from kingslayer.history.verdict import Verdict

_DISABLING: Final = (Effect.DAMAGES_DATA, Effect.FAILS_CALLS, Effect.LIMITS_MEMORY, Effect.LOSES_SERVICE)
"""After these, a correct server may refuse to write until somebody restarts it. The heal of a full disk does that."""
STALLED_SHARE: Final = 0.25


class Lag(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of an event `catch-up`, which ends the wait for one replica.

    Attributes:
        at, target: its applied index, and the one that a majority had reached when the wait began.
        for_s: how long it had been at that index.
        is_stuck: it stayed behind for the whole bound, after the cluster had acknowledged one more write.
        snapshots: how many it installed in a loop; 0 if there was no loop.
    """

    at: int
    target: int
    for_s: float
    is_stuck: bool = False
    snapshots: int = 0


class CatchUp:
    """While no fault is active and the clients are stopped, every replica reaches the index of the majority.

    Detects: "never caught up", and "snapshot loop": a replica installs snapshots without end, and does not advance.

    Cannot detect: a replica that later traffic repairs, unless the fault `idle` stops the clients; a majority that is
    stuck; anything about nodes that report no applied index.

    Cost: one pass over the events that are not clients'.

    Why it is sound: the replica answered, the cluster committed another write, and the bound is far longer than a
    leader's back-off. Any progress begins the bound anew. A node whose calls, memory or files have failed is excused.
    The wait proves nothing if a fault was not seen to be gone, or if a machine stalled for much of it.
    """

    name = "catch-up"

    def check(self, history: History) -> Verdict:
        """Judge the end of each wait.

        Raises:
            HistoryError: an event is not about such a wait.
        """
        waits = [(op, history.value(op, Lag)) for op in history.non_client_events if op.f == CATCH_UP]
        if not waits:
            return verdict_of(
                self.name, (), checks=[checks.not_applicable(self.name, "no replicas reported an applied index")]
            )
        level = [op for op, lag in waits if lag.at >= lag.target and not lag.snapshots]
        results = [self._judge(history, op, lag, level) for op, lag in waits if op not in level]
        doubts = [result for result in results if isinstance(result, checks.Check)]
        found = [result for result in results if isinstance(result, Finding)]
        return verdict_of(self.name, found, checks=[checks.passed(self.name, replicas=len(level)), *doubts])

    def _judge(self, history: History, op: Op, lag: Lag, level: list[Op]) -> Finding | checks.Check:
        begin_ns = op.time - int(lag.for_s * SECOND_NS)
        begin, end = seconds(begin_ns, op.time)
        what = f"{op.node} stayed at index {lag.at} from {begin} to {end}"
        what += (
            f" and installed {lag.snapshots} snapshots" if lag.snapshots else f", where a majority was at {lag.target}"
        )
        earlier = [fault for fault in history.faults if fault.inject_ns <= op.time]
        if causes := [
            fault.fault for fault in earlier if fault.may_hit(op.node or "") and any(map(fault.has, _DISABLING))
        ]:
            return checks.excused(self.name, f"{what}, after a system call, its memory or its files had failed", causes)
        if not (lag.is_stuck or lag.snapshots) or not all(fault.verified for fault in earlier):
            return checks.gap(self.name, f"{what}, which does not prove that it is stuck")
        stalled_ns = max(
            (min(stall.end_ns, op.time) - max(stall.begin_ns, begin_ns) for stall in stalls(history)), default=0
        )
        if stalled_ns > STALLED_SHARE * (op.time - begin_ns):
            return checks.not_checked(self.name, f"{what}, but the machine stalled meanwhile", Cause.TOO_SLOW)
        others = sorted(level, key=lambda other: abs(other.index - op.index))[:1]
        kind = "snapshot loop" if lag.snapshots else "never caught up"
        summary = f"{what}, although no fault was active and the clients were stopped"
        return Finding(kind, summary, (*others, op), wrong=op, why="But no fault kept it from catching up.")
