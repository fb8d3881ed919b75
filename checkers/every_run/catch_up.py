"""The checker of lagging replicas: each one catches up after a heal, without the help of new traffic.

After a heal, the run stops the clients and waits until each replica's applied index reaches that of the majority. A
replica that is far behind gets a snapshot of the leader's state. In a *snapshot loop*, it installs one snapshot after
another, and its index never moves.
"""

from __future__ import annotations

from typing import Final

import msgspec

from kingslayer.checkers.excuses import Symptom, SymptomKind, born_ns
from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.symptoms import judged
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.history import History
from kingslayer.history.op import CATCH_UP, Op
from kingslayer.history.stalls import stalls
from kingslayer.history.verdict import Verdict
from kingslayer.units import SECOND_NS

STALLED_SHARE: Final = 0.25
"""A wait proves nothing if one stall took more than this share of it."""
LOOP_SNAPSHOTS: Final = 3
"""This many snapshots without progress are called a loop. One or two may be an ordinary retry."""


class CatchUpResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """The value of an event `catch-up`, which ends the wait for one replica.

    Attributes:
        at, target: its applied index, and the one that a majority had reached when the wait began.
        for_s: how long it had been at that index.
        is_stuck: it stayed behind for the whole bound, after the cluster had acknowledged one more write.
        snapshots: how many lines of its log spoke of an installed snapshot while it was at that index.
    """

    at: int
    target: int
    for_s: float
    is_stuck: bool = False
    snapshots: int = 0


class CatchUp:
    """While no fault is active and the clients are stopped, every replica reaches the index of the majority.

    Detects: "never caught up", and "snapshot loop" if that replica also keeps logging installed snapshots.

    Cannot detect: a replica that later traffic repairs, unless the fault `idle` stops the clients; a majority that is
    stuck; anything about nodes that report no applied index.

    Cost: one pass over the events that are not clients'.

    Why it is sound: the replica answered, the cluster committed another write, and the bound is far longer than a
    leader's back-off. Any progress begins the bound anew. Log lines only name the anomaly, and never prove it.
    The wait proves nothing if a fault was not seen to be gone, or if a machine stalled for much of it.
    """

    name = "catch-up"

    def check(self, history: History) -> Verdict:
        """Judge the end of each wait.

        Raises:
            HistoryError: an event is not about such a wait.
        """
        waits = [(op, history.value(op, CatchUpResult)) for op in history.non_client_events if op.f == CATCH_UP]
        if not waits:
            return verdict_of(
                self.name, (), checks=[checks.not_applicable(self.name, "no replicas reported an applied index")]
            )
        caught_up = [op for op, lag in waits if lag.at >= lag.target]
        final_index = {op.node: lag.at for op, lag in waits}
        # A replica that was only slow is no symptom if a later wait saw it reach the target.
        symptoms = [
            _symptom(history, op, lag, caught_up)
            for op, lag in waits
            if lag.at < lag.target and (lag.is_stuck or final_index[op.node] < lag.target)
        ]
        return judged(self.name, history, symptoms, {"replicas": len(caught_up)})


def _symptom(history: History, op: Op, lag: CatchUpResult, caught_up: list[Op]) -> Symptom:
    """Describe a replica that stayed behind. One of the waits in `caught_up` is quoted for contrast.

    With a `doubt`, the symptom makes the verdict unknown instead of invalid. Its kind, node and times, and the start of
    the server process (`born_ns`), let excuses.py decide whether an earlier fault explains the lag.
    """
    begin_ns = op.time - int(lag.for_s * SECOND_NS)
    is_loop = lag.snapshots >= LOOP_SNAPSHOTS
    begin, end = seconds(begin_ns, op.time)
    seen = f"{op.node} stayed at index {lag.at} from {begin} to {end}, where a majority was at {lag.target}"
    if is_loop:
        seen += f", and installed {lag.snapshots} snapshots"

    stalled_ns = max(
        (min(stall.end_ns, op.time) - max(stall.begin_ns, begin_ns) for stall in stalls(history)), default=0
    )
    doubt = ""
    cause = Cause.UNDECIDED
    if not all(fault.verified for fault in history.faults if fault.inject_ns <= op.time):
        doubt = "not every fault was seen to be gone"
    elif not lag.is_stuck:
        doubt = "it still made progress, or the cluster acknowledged no further write"
    elif stalled_ns > STALLED_SHARE * (op.time - begin_ns):
        doubt = "the machine stalled meanwhile"
        cause = Cause.TOO_SLOW

    nearest_caught_up = sorted(caught_up, key=lambda other: abs(other.index - op.index))[:1]
    summary = f"{seen}, although no fault was active and the clients were stopped"
    kind = "snapshot loop" if is_loop else "never caught up"
    finding = Finding(kind, summary, (*nearest_caught_up, op), wrong=op, why="But no fault kept it from catching up.")
    node = op.node or ""
    return Symptom(
        seen, finding, doubt, cause, (SymptomKind.LAG,), (node,), begin_ns, op.time, born_ns(history, node, op.time)
    )
