"""The checker of changes of members: a confirmed removal stays."""

from __future__ import annotations

from collections.abc import Sequence

from kingslayer.checkers.findings import Finding, verdict_of
from kingslayer.checkers.words import seconds
from kingslayer.history import checks
from kingslayer.history.effects import CAME_BACK, Effect
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import HEAL, INJECT, NEMESIS, STEP, TEST, Op
from kingslayer.history.roster import OPERATE
from kingslayer.history.verdict import Verdict


class Removals:
    """A node whose removal was confirmed stays out of the cluster until somebody adds it.

    Detects: "removal undone": all other nodes list a removed node again.
    Cannot detect: a removal that is undone only for a moment, on some nodes, during another fault, or while the removed
        server runs on; any removal of a system without a description.
    Cost: one pass over the faults.
    Why it is sound: a majority had listed the members without that node, or a node had whose answers are described as
        committed. Then all other nodes listed it twice, seconds apart, on an undisturbed cluster, while its server was
        dead and kingslayer had not asked to add it. If other faults were allowed, a write succeeded in between.
    """

    name = "removals"

    def check(self, history: History) -> Verdict:
        """Report each change of members, and each end of a test, that found a removed node among the members."""
        changes = [fault for fault in history.faults if fault.has(Effect.REPLACES_NODE) and fault.verified]
        watched = [fault for fault in changes if CAME_BACK in fault.healed]
        findings = [_undone(history, fault) for fault in changes if fault.healed.get(CAME_BACK)]
        steps = (op for op in history.non_client_events if (op.process, op.f, op.type) == (TEST, STEP, "ok"))
        last_looks = [op for op in steps if CAME_BACK in op.value]
        findings += [_undone_at_end(look) for look in last_looks if look.value[CAME_BACK]]

        check = checks.not_applicable(self.name, "no removal was watched")
        if watched or last_looks:
            check = checks.passed(self.name, removals=len(watched) + len(last_looks))
        return verdict_of(self.name, findings, checks=[check])


def _undone(history: History, change: FaultWindow) -> Finding:
    of_change = (op for op in history.non_client_events if op.process == NEMESIS and op.key == change.fault)
    events = [op for op in of_change if op.f in (INJECT, HEAL) and op.type == "ok"]
    (begin,) = seconds(change.inject_ns)
    when = f" before {begin}" if change.kind == OPERATE else f", which began at {begin}"
    return _finding(change.healed[CAME_BACK], when, events)


def _undone_at_end(look: Op) -> Finding:
    (time,) = seconds(look.time)
    return _finding(look.value[CAME_BACK], f" before {time}", [look])


def _finding(nodes: Sequence[str], when: str, events: Sequence[Op]) -> Finding:
    summary = (
        f"the cluster had confirmed the removal of {', '.join(nodes)}{when}, "
        "but all other nodes listed it as a member again, although its server was dead and kingslayer had not added it"
    )
    return Finding("removal undone", summary, events)
