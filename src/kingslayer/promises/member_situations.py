"""The situations of a cluster whose members change for good. The full suite aims for them."""

from __future__ import annotations

from typing import Final

from kingslayer.history.history import FaultWindow
from kingslayer.history.roster import OPERATE
from kingslayer.promises.situation import RunFacts, situation

_NEEDS: Final = "`[members]`, and `[status]` or `leader_lines`"


@situation(
    "After a dead member was replaced, an old member that leads is cut off, and another takes over",
    scenario="member-is-replaced",
    episode="",
    family="membership",
    needs=_NEEDS,
)
def failovers_after_replacement(run: RunFacts) -> int:
    """The leader must have accepted the newcomer, and then have lost it."""
    count = 0
    for takeover in run.takeovers:
        fault = takeover.fault
        dead = _done_by(run, "down", fault) & _done_by(run, "remove", fault)
        newcomers = _done_by(run, "add", fault)
        count += fault.kind == "partition" and bool(dead and newcomers) and takeover.old_leader not in newcomers
    return count


@situation(
    "A cluster has grown by two, and the new members serve while a former majority with the leader is cut off",
    scenario="grow-and-shrink",
    episode="",
    family="membership",
    needs=_NEEDS,
)
def former_majorities_cut_off(run: RunFacts) -> int:
    """Both newcomers must be on the successor's side."""
    count = 0
    for takeover in run.takeovers:
        newcomers = _done_by(run, "add", takeover.fault)
        unheard = takeover.fault.links("unheard").get(takeover.old_leader, frozenset())
        count += len(newcomers) >= 2 and newcomers <= unheard
    return count


ROWS: Final = (failovers_after_replacement, former_majorities_cut_off)


def _done_by(run: RunFacts, step: str, later: FaultWindow) -> set[str]:
    """Return the nodes for which a kind of step was done before a fault began."""
    steps = (fault for fault in run.of_kind(OPERATE) if fault.params.get("step") == step)
    return {node for fault in steps if (fault.end_ns or 0) <= later.inject_ns for node in fault.nodes_hit(run.nodes)}
