"""The situations in which replicated coordinators break. Each short suite aims for all that a system can have."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import Any, Final

from kingslayer.history.awaited_writes import awaited_writes_in
from kingslayer.history.effects import GROW, Effect
from kingslayer.history.failures import Failure
from kingslayer.history.history import NEVER_COMPLETES, FaultWindow, RecordedOperation
from kingslayer.history.op import GIVES
from kingslayer.history.takeovers import ABSENCES, Takeover, has_restarted
from kingslayer.primitives import roles
from kingslayer.promises.situation import RunFacts, key_of, situation
from kingslayer.promises.situation import Situation as Situation
from kingslayer.units import MIB, SECOND_NS

LARGE_BYTES: Final = 2 * MIB
INTERRUPTS_WITHIN_NS: Final = 3 * SECOND_NS
"""A fault that hits a node so soon after its return counts as an interruption. No history shows a catch-up itself."""
COMMIT_SPREADS_NS: Final = SECOND_NS // 10
"""Followers learn of a commit with the next heartbeat, which etcd sends after this time."""

_LEADER: Final = "three nodes, and `[status]` or `leader_lines`"
_LARGE: Final = "a server that accepts 2 MiB of large items in a few seconds"
_CUT_OFF: Final = "minority+long+leads"
_SKEWED: Final = "alone+ahead+slow"


@situation(
    "A cut-off leader is asked about a key that its successor has changed or granted again",
    scenario="leader-under-fire",
    episode=_CUT_OFF,
    family="partition",
    needs=_LEADER,
)
def stale_leader_asked(run: RunFacts) -> int:
    """With holds, a holder must go on renewing until the other side has ended its hold."""
    granted_ns = _first_grants_ns(run)
    count = 0
    for takeover in run.takeovers:
        fault = takeover.fault
        if not fault.has(Effect.CUTS_LINKS):
            continue
        during = run.between(fault.inject_ns, fault.heal_ns or 0)
        questions = [op for op in during if op.invocation.node == takeover.old_leader]
        news = takeover.changes
        if granted_ns:
            questions = [op for op in questions if op.invocation.f not in roles.TAKES and not _is_refused(op)]
            of_others = (op for op in during if op.invocation.node not in fault.nodes_hit(run.nodes))
            news = [op for op in of_others if _shows_end(op) and _is_of_old_hold(op, takeover, granted_ns)]

        last_asked_ns = {key_of(op): op.begin_ns for op in questions}
        count += any(op.end_ns <= last_asked_ns.get(key_of(op), 0) for op in news)
    return count


@situation(
    "A deposed leader leads again without a restart",
    scenario="leader-under-fire",
    episode=_CUT_OFF,
    family="partition",
    needs=_LEADER,
)
def leads_again(run: RunFacts) -> int:
    """A restart in between would have cleared its memory."""
    count = 0
    for takeover in run.takeovers:
        node = takeover.old_leader
        later = (reign for reign in run.reigns if reign.node == node and reign.since_ns > takeover.successor.since_ns)
        count += any(not has_restarted(run.history, node, takeover.fault.inject_ns, reign.since_ns) for reign in later)
    return count


@situation(
    "After a failover, a holder, a former holder and another client each send a request to the new leader",
    scenario="leader-under-fire",
    episode=_CUT_OFF,
    family="",
    needs=f"locks, elections or tasks on {_LEADER}",
)
def holders_at_successor(run: RunFacts) -> int:
    """All three must be about holds from before the failover."""
    granted_ns = _first_grants_ns(run)
    count = 0
    for takeover in run.takeovers:
        in_reign = run.between(takeover.successor.since_ns, run.end_of_reign_ns(takeover.successor))
        requests = [op for op in in_reign if _is_of_old_hold(op, takeover, granted_ns)]
        of_holders = [op for op in requests if op.invocation.f in (*roles.RENEWALS, *roles.ENDS)]
        has_holder = any(op.answer and not _is_refused(op) for op in of_holders)
        has_rival = any(op.answer and op.invocation.f in roles.TAKES for op in requests)
        count += has_holder and has_rival and any(map(_is_refused, of_holders))
    return count


@situation(
    "A node whose clock differs takes over",
    scenario="leader-under-fire",
    episode=_SKEWED,
    family="clock",
    needs=_LEADER,
)
def skewed_failovers(run: RunFacts) -> int:
    """The skew must hit either the old leader or its successor."""
    count = 0
    for takeover in run.takeovers:
        skews = (fault for fault in run.active_at(takeover.successor.since_ns) if fault.has(Effect.SKEWS_CLOCKS))
        count += any(skew.may_hit(takeover.old_leader) != skew.may_hit(takeover.successor.node) for skew in skews)
    return count


@situation(
    "A new leader gets requests at once, while slow disks or links delay it",
    scenario="leader-under-fire",
    episode=_SKEWED,
    family="disk",
    needs=_LEADER,
)
def slow_successor_asked(run: RunFacts) -> int:
    """It must answer a question about one of the old leader's last changes, which it may not have applied yet."""
    count = 0
    for takeover in run.takeovers:
        node, since_ns = takeover.successor
        is_slow = any(fault.has(Effect.SLOWS_DISK) or fault.kind == "packets" for fault in run.active_at(since_ns))
        backlog = {key_of(change) for change in _last_changes(run, takeover)}
        early = run.between(takeover.fault.inject_ns, since_ns)
        questions = [op for op in early if op.invocation.node == node and _is_answered_question(op)]
        count += is_slow and any(key_of(op) in backlog for op in questions)
    return count


@situation(
    "One smallest possible majority after another acknowledges writes",
    scenario="quorum-walk",
    episode="walk",
    family="partition",
    needs="three nodes of which a majority serves",
)
def majorities_in_turn(run: RunFacts) -> int:
    """Count the switches between two bare majorities that have each acknowledged a write."""
    served = {op.key for op, writes in awaited_writes_in(run.history) if writes.has_served(run.workload)}
    minority_size = (len(run.nodes) - 1) // 2
    partitions = run.of_kind("partition")
    bare = [fault for fault in partitions if fault.fault in served and len(fault.nodes_hit(run.nodes)) == minority_size]
    return sum(second.inject_ns <= (first.heal_ns or 0) for first, second in pairwise(bare))


@situation(
    "A follower returns several MiB behind, is interrupted, and then leads",
    scenario="large-snapshot",
    episode="large+killed+crashes+leads",
    family="kill",
    needs=f"{_LARGE}, on {_LEADER}",
)
def large_catch_ups(run: RunFacts) -> int:
    """While it leads, a client must ask about a large item that it had missed."""
    count = 0
    for growth in run.of_kind(GROW):
        items = _items_beyond_limit(run, growth)
        reigns = [
            reign
            for nodes, interrupted_ns in _interrupted_returns(run, growth)
            for reign in run.reigns
            if reign.node in nodes and reign.since_ns > interrupted_ns
        ]
        count += any(run.is_asked_about(items, reign.since_ns, run.end_of_reign_ns(reign)) for reign in reigns)
    return count


@situation(
    "All nodes restart with several MiB of data, and clients read that data",
    scenario="large-log",
    episode="large+restart",
    family="kill",
    needs=_LARGE,
    is_of_one_node=True,
)
def large_restarts(run: RunFacts) -> int:
    """A node that goes on running could give the others what they fail to read."""
    restarts = [fault for fault in run.faults if fault.has(Effect.KILLS) and all(map(fault.may_hit, run.nodes))]
    count = 0
    for growth in run.of_kind(GROW):
        items = _items_beyond_limit(run, growth)
        later = (restart for restart in restarts if restart.inject_ns > (growth.active_ns or 0))
        count += any(run.is_asked_about(items, restart.heal_ns or 0) for restart in later)
    return count


@situation(
    "A write to the disk fails on each node, and the nodes restart later",
    scenario="disk-recovers",
    episode="leader+failed",
    family="crash-point",
    needs="a server that writes to its folder",
    is_of_one_node=True,
)
def recovered_disks(run: RunFacts) -> int:
    """If the servers went on, a client must ask for what they acknowledged meanwhile, and otherwise for older state."""
    count = 0
    for fault in run.of_kind("crash-point"):
        hits = fault.params.get("hits", {})
        if not all(hits.get(node, {}).get("action") == "fail" for node in run.nodes):
            continue
        before_restart = [op for op in run.changes if op.end_ns < (fault.heal_ns or 0)]
        meanwhile = [op for op in before_restart if op.begin_ns > (fault.active_ns or 0)]
        count += run.is_asked_about(meanwhile or before_restart, fault.end_ns or 0)
    return count


@situation(
    "Another fault interrupts a change of members",
    scenario="members-change",
    episode="leader+minority+barely+replaced",
    family="membership",
    needs="`[members]`",
)
def interrupted_changes(run: RunFacts) -> int:
    """A node must have been away while the removal was being asked for."""
    absences = [*filter(_takes_away, run.faults)]
    return sum(
        any(
            fault.inject_ns <= (change.active_ns or 0) and change.inject_ns <= (fault.heal_ns or 0)
            for fault in absences
        )
        for change in _changes_of_members(run)
    )


@situation(
    "A removed node runs on with its data",
    scenario="members-change",
    episode="leader+runs-on+long",
    family="membership",
    needs="a server that does not exit when it is removed",
)
def removed_nodes_running(run: RunFacts) -> int:
    """The fault has recorded the state of the removed server."""
    count = 0
    for change in _changes_of_members(run):
        evidence = change.params.get("evidence")
        states = evidence.get("states", {}) if isinstance(evidence, dict) else {}
        count += bool(change.params.get("runs_on")) and "running" in states.values()
    return count


@situation(
    "A node crashes in a file operation, the rarest first",
    scenario="crash-in-rare-write",
    episode="",
    family="crash-point",
    needs="a server that writes to its folder",
    is_of_one_node=True,
)
def crashes_in_writes(run: RunFacts) -> int:
    """The scenario's own faults are its episode."""
    return sum(fault.has(Effect.RESTARTS) and not fault.has(Effect.FAILS_CALLS) for fault in run.of_kind("crash-point"))


@situation(
    "A node returns under a new address, after the others have served without its name",
    scenario="pods-restart",
    episode="",
    family="move",
    needs="`addresses_change = true`",
)
def returned_pods(run: RunFacts) -> int:
    """The clients must go on after its return."""
    count = 0
    for move in run.of_kind("move"):
        away_ns = move.active_ns or 0
        meanwhile = [op for op in run.changes if away_ns <= op.begin_ns and op.end_ns <= (move.heal_ns or 0)]
        names_gone = [fault for fault in run.of_kind("dns") if fault.nodes_hit(run.nodes) == move.nodes_hit(run.nodes)]
        has_served = any(fault in names_gone for op in meanwhile for fault in run.active_at(op.end_ns))
        count += has_served and bool(move.healed.get("restarted") and run.between(move.end_ns or 0, NEVER_COMPLETES))
    return count


ROWS: Final = (
    stale_leader_asked,
    leads_again,
    holders_at_successor,
    skewed_failovers,
    slow_successor_asked,
    majorities_in_turn,
    large_catch_ups,
    large_restarts,
    recovered_disks,
    interrupted_changes,
    removed_nodes_running,
    crashes_in_writes,
    returned_pods,
)


def _first_grants_ns(run: RunFacts) -> dict[Any, int]:
    """Return when each key was first granted."""
    granted_ns: dict[Any, int] = {}
    for grant in run.requests:
        if grant.answer and grant.invocation.f in roles.TAKES:
            granted_ns.setdefault(key_of(grant), grant.end_ns)
    return granted_ns


def _is_of_old_hold(op: RecordedOperation, takeover: Takeover, granted_ns: dict[Any, int]) -> bool:
    return granted_ns.get(key_of(op), NEVER_COMPLETES) < takeover.fault.inject_ns


def _last_changes(run: RunFacts, takeover: Takeover) -> list[RecordedOperation]:
    """Return the changes that the old leader acknowledged too late to tell its followers of their commit."""
    away_ns = takeover.fault.inject_ns
    changes = [op for op in run.changes if op.begin_ns < away_ns and op.invocation.f not in roles.RENEWALS]
    return [op for op in changes if abs(op.end_ns - away_ns) <= COMMIT_SPREADS_NS]


def _is_answered_question(op: RecordedOperation) -> bool:
    """Return whether a request got an answer that a leader could give from its memory. A grant needs its log."""
    return op.invocation.f not in (*GIVES, *roles.TAKES) and bool(op.answer or _is_refused(op))


def _items_beyond_limit(run: RunFacts, growth: FaultWindow) -> list[RecordedOperation]:
    """Return the large changes of a growth that followed its first LARGE_BYTES. Their keys end with their sizes."""
    items = []
    stored_bytes = 0
    for change in run.changes:
        name, _, size = str(change.invocation.key).rpartition("-")
        if name.startswith("big") and growth.inject_ns <= change.begin_ns <= (growth.active_ns or 0):
            stored_bytes += int(size)
            if stored_bytes > LARGE_BYTES:
                items.append(change)
    return items


def _interrupted_returns(run: RunFacts, growth: FaultWindow) -> Iterator[tuple[set[str], int]]:
    """Yield the nodes that missed a growth and were hit again soon after their return, with the time of that fault."""
    for absence in filter(_takes_away, run.active_at(growth.inject_ns)):
        back_ns = absence.end_ns or 0
        following = (fault for fault in run.faults if 0 <= fault.inject_ns - back_ns <= INTERRUPTS_WITHIN_NS)
        for interruption in filter(_takes_away, following):
            yield {*absence.nodes_hit(run.nodes)} & {*interruption.nodes_hit(run.nodes)}, interruption.inject_ns


def _changes_of_members(run: RunFacts) -> list[FaultWindow]:
    return [fault for fault in run.history.faults if fault.kind == "membership" and fault.verified]


def _takes_away(fault: FaultWindow) -> bool:
    return any(map(fault.has, ABSENCES))


def _is_refused(op: RecordedOperation) -> bool:
    """Return whether the service has told a holder that its hold has ended."""
    if op.answer:
        return isinstance(op.answer.value, dict) and op.answer.value.get("held") is False
    return op.outcome == "fail" and op.events[-1].failure not in (Failure.NOT_LEADER, Failure.NOT_SENT)


def _shows_end(op: RecordedOperation) -> bool:
    """Return whether an answer grants a key, completes a task, or finds that the key of a lease is gone."""
    if op.answer is None:
        return False
    return op.invocation.f in (*roles.TAKES, "complete") or (op.invocation.f == "read" and op.answer.value is None)
