"""Decides which faults may overlap: those that need no common exclusive resource. Pure functions.

Each fault family lists the resources that it reserves (`Family.resources`), such as links or servers. Two
faults that reserve the same thing would undo each other. For example, a kill ends the pause of the same server, and the
heal of one partition opens the links that another one has cut. Such faults may still overlap on different nodes, unless
one of them is cluster-wide (`Family.cluster_wide`). Faults that reserve different things may always overlap. A single
fault may reserve less than its family: see `Family.given`.

A schedule that breaks this rule is refused. Some faults learn their nodes only at run time, from the current leader or
from a trigger event. If two of those meet, the nemesis does not inject the later one, and records that.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from kingslayer.api.errors import UsageError
from kingslayer.nemesis.families import family
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.targets import LEADER, MOMENT
from kingslayer.options.config import Step
from kingslayer.options.limits import ACTIVE_FAULTS_MAX, STEPS_MAX


def family_of(step: Step) -> Family:
    """Return a scheduled fault's family, minus the exclusive resources that its parameters waive."""
    return family(step.kind).given(step.params)


def share_a_resource(one: Family, other: Family) -> bool:
    """Return whether two families need the same exclusive resource."""
    return not set(one.resources).isdisjoint(other.resources)


def conflict(one: Family, one_nodes: Iterable[str], other: Family, other_nodes: Iterable[str]) -> str:
    """Return the resource that two faults both need, such as "the servers of n1"; "" if they may overlap.

    Args:
        one: the family of one fault.
        one_nodes: the nodes that it hits.
        other: the family of the other fault.
        other_nodes: the nodes that the other fault hits.
    """
    common = [resource for resource in one.resources if resource in other.resources]
    if not common:
        return ""
    if one.cluster_wide or other.cluster_wide:
        return f"the {' and the '.join(common)}"
    nodes = [node for node in one_nodes if node in set(other_nodes)]
    return f"the {' and the '.join(common)} of {', '.join(nodes)}" if nodes else ""


def conflict_of_steps(one: Step, other: Step) -> str:
    """Return the exclusive resource that two scheduled faults need at the same time, or "" if none is known."""
    if one.when or other.when:  # the time of a trigger event is known only at run time
        return ""
    if one.stop_s <= other.start_s or other.stop_s <= one.start_s:
        return ""
    return conflict(family_of(one), _known_nodes(one.params), family_of(other), _known_nodes(other.params))


class Conflict(NamedTuple):
    """Two faults, by their indexes in a list of steps, and the resource that both need at the same time."""

    earlier: int
    later: int
    resource: str


def first_conflict(steps: Sequence[Step]) -> Conflict | None:
    """Return the earliest conflict between two faults with fixed times, or None.

    Raises:
        UsageError: too many faults are active at once.
    """
    active: list[int] = []
    # A step with `when` waits for an event, so its time is not known yet.
    timed = [index for index, step in enumerate(steps) if not step.when]
    for index in sorted(timed, key=lambda index: steps[index].start_s):
        active = [other for other in active if steps[other].stop_s > steps[index].start_s]
        for other in active:
            if common := conflict_of_steps(steps[other], steps[index]):
                return Conflict(other, index, common)
        active.append(index)
        if len(active) > ACTIVE_FAULTS_MAX:
            start_s = steps[index].start_s
            message = f"the schedule exceeds the limit of {ACTIVE_FAULTS_MAX} simultaneous faults at {start_s:g} s"
            raise UsageError(message, "move some of these faults to other times")
    return None


def check_count(count: float) -> None:
    """Reject a schedule with more than STEPS_MAX faults.

    Raises:
        UsageError: the count exceeds STEPS_MAX.
    """
    if count > STEPS_MAX:
        message = f"the run would have {count:,.0f} faults, but the limit is {STEPS_MAX:,}"
        raise UsageError(message, "give a shorter time limit, a longer interval, or fewer steps")


def _known_nodes(params: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the targets that are known in advance, without those that depend on the leader or on an event."""
    if params.get("target") == "all-but-leader":
        return ()
    return tuple(node for node in params.get("nodes", ()) if node not in (LEADER, MOMENT))
