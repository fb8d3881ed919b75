"""The situations in which nodes over a store break. Each short suite aims for all that a system can have."""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow
from kingslayer.history.op import ENDED
from kingslayer.history.takeovers import has_restarted
from kingslayer.promises.situation import NextNeed, RunFacts, situation
from kingslayer.units import SECOND_NS

NEW_LEADERS: Final = "new_leaders"
"""The name under which the check of a scenario counts the changes of leader."""
LEASE_FAULTS: Final = "faults_at_lease"
"""The name under which it counts the faults that have hit a request with the lease's key."""
UNRELATED_HITS: Final = "unrelated_hits"
"""In the evidence of a heal: the statements that a fault at the lease has hit, if not all are about one thing."""

_LEADER: Final = "a standby that takes over"
_LEASE: Final = f"a lease that expires, and {_LEADER}"
_AIMED: Final = "requests to PostgreSQL or Redis that contain the `key` of [lease]"
_ONLY_RENEWALS: Final = NextNeed(LEASE_FAULTS, "a successor that serves while only the leader's renewals fail")


@situation(
    "The store refuses the leader's renewals until a successor has served",
    scenario="renewal-fails",
    episode="refused-renewal",
    family="statement",
    needs=_AIMED,
    next_need=_ONLY_RENEWALS,
)
def refused_renewals(run: RunFacts) -> int:
    """All other requests of the leader pass."""
    return _failed_renewals(run, "refuse")


@situation(
    "The leader's renewal hangs until a successor has served",
    scenario="renewal-fails",
    episode="hung-renewal",
    family="statement",
    needs=_AIMED,
    next_need=_ONLY_RENEWALS,
)
def hung_renewals(run: RunFacts) -> int:
    """The leader's other connections still work."""
    return _failed_renewals(run, "delay")


@situation(
    "A leader that is cut off from its store gets a request after its successor has served",
    scenario="leader-loses-store",
    episode="cut-off-leader",
    family="service-cut",
    needs=_LEASE,
    next_need=NextNeed(
        NEW_LEADERS, "a successor that serves while the leader is cut off, and a request to that leader"
    ),
)
def cut_off_leader_asked(run: RunFacts) -> int:
    """The question must come before the heal."""
    count = 0
    for takeover in run.takeovers:
        fault = takeover.fault
        if fault.has(Effect.CUTS_LINKS) and fault.may_affect(takeover.old_leader, Effect.LOSES_SERVICE):
            questions = run.between(takeover.changes[0].end_ns, fault.heal_ns or 0)
            count += any(op.invocation.node == takeover.old_leader for op in questions)
    return count


@situation(
    "A leader's query reaches the store after its successor has served",
    scenario="leader-writes-late",
    episode="late-write",
    family="query-pause",
    needs=_LEASE,
    next_need=NextNeed(NEW_LEADERS, "a successor that serves while the leader is paused at a query"),
)
def late_queries_sent(run: RunFacts) -> int:
    """The fault is verified only if it has held a query, and its heal sends that query before the leader wakes."""
    return sum(takeover.fault.kind == "query-pause" for takeover in run.takeovers)


@situation(
    "A leader wakes after its lease has ended, and no further fault follows",
    scenario="leader-hands-over",
    episode="paused-leader",
    family="pause",
    needs=_LEASE,
    next_need=NextNeed(NEW_LEADERS, "a lease that expires while the leader is paused"),
)
def leaders_woken(run: RunFacts) -> int:
    """The successor's service shows that the lease had ended."""
    return sum(takeover.fault.kind == "pause" for takeover in run.takeovers)


@situation(
    "A standby gets one error when it asks for the lease, and no further fault follows",
    scenario="statement-fails-once",
    episode="one-error",
    family="statement",
    needs=f"standbys that poll the store, with {_AIMED}",
    next_need=NextNeed(LEASE_FAULTS, "a standby that asks for the lease while another node leads"),
)
def standby_errors(run: RunFacts) -> int:
    """The fault must have spared the leader."""
    count = 0
    for fault in filter(has_hit_lease, run.faults):
        leaders = [reign.node for reign in run.reigns if reign.since_ns < fault.inject_ns]
        count += bool(fault.params.get("once") and leaders and not fault.may_hit(leaders[-1]))
    return count


@situation(
    "A former leader leads again without a restart",
    scenario="leader-loses-store",
    episode="leads-again",
    family="kill",
    needs=f"a leader that outlives its term, and {_LEADER}",
    next_need=NextNeed(NEW_LEADERS, "a leader that keeps running after its term, and campaigns again"),
)
def second_terms(run: RunFacts) -> int:
    """Its process must be the one that had the earlier term."""
    exits = [op for op in run.history.non_client_events if (op.f, op.type) == (ENDED, "ok")]
    count = 0
    for takeover in run.takeovers:
        node, since_ns = takeover.successor
        deposed_ns = [other.fault.inject_ns for other in run.takeovers if other.old_leader == node]
        lost_ns = max((time_ns for time_ns in deposed_ns if time_ns < since_ns), default=None)
        if lost_ns is not None and not has_restarted(run.history, node, lost_ns, since_ns):
            count += not any(op.node == node and lost_ns < op.value["time_ns"] < since_ns for op in exits)
    return count


@situation(
    "A leader's queries fail or lose their answers, and then a successor takes over",
    scenario="takeover-meets-errors",
    episode="failed-write",
    family="query-reset",
    needs=_LEADER,
    next_need=NextNeed(NEW_LEADERS, "a leader whose queries fail just before it is replaced"),
)
def takeovers_after_errors(run: RunFacts) -> int:
    """The successor loads the store, and so shows what the failed queries have left there."""
    deposing = [takeover.fault for takeover in run.takeovers]
    return sum(
        errors.kind == "query-reset" and not _hits_new_queries(errors) and following in deposing
        for errors, following in pairwise(run.faults)
    )


@situation(
    "A node's queries to the store fail while it takes over",
    scenario="takeover-meets-errors",
    episode="troubled-takeover",
    family="query-reset",
    needs=_LEADER,
    next_need=NextNeed(NEW_LEADERS, "a standby that sends new queries when it takes over"),
)
def troubled_takeovers(run: RunFacts) -> int:
    """A standby's new queries were reset while the leader was dead."""
    kills = [kill for kill in run.of_kind("kill") if not run.has_missed_leader(kill)]
    return sum(
        any(fault.inject_ns < kill.inject_ns < (fault.heal_ns or 0) for kill in kills)
        for fault in filter(_hits_new_queries, run.faults)
    )


@situation(
    "A node reaches a member of the store that has lost its peers",
    scenario="store-splits",
    episode="lost-zone",
    family="partition",
    needs="etcd, ZooKeeper or Consul as the store, with nodes = 3",
)
def cut_off_members(run: RunFacts) -> int:
    """The node must have lost the other members, so that it had no choice, and clients must have asked it."""
    count = 0
    for fault in run.of_kind("partition"):
        if fault.store and fault.params.get("beside"):
            during = run.between(fault.active_ns or 0, fault.heal_ns or 0)
            count += any(op.invocation.node in fault.nodes_hit(run.nodes) for op in during)
    return count


@situation(
    "The store loses its own leader",
    scenario="store-fails-over",
    episode="dead-members",
    family="service-kill",
    needs="a store with nodes = 3, or PostgreSQL with nodes = 2",
)
def store_failovers(run: RunFacts) -> int:
    """The fault has asked the store who leads."""
    return sum(bool(fault.store.get("hits_leader")) for fault in run.faults)


@situation(
    "The store is away for longer than the lease, and returns",
    scenario="store-is-away",
    episode="store-away",
    family="service-cut",
    needs="a takeover that can be measured, or `failover_s`",
)
def store_absences(run: RunFacts) -> int:
    """No node may have reached the store meanwhile."""
    if run.takeover_s is None:
        return 0
    cuts = (fault for fault in run.of_kind("service-cut") if all(map(fault.may_hit, run.nodes)))
    return sum((fault.heal_ns or 0) - (fault.active_ns or 0) > run.takeover_s * SECOND_NS for fault in cuts)


@situation(
    "The leader gets SIGTERM under load",
    scenario="leader-hands-over",
    episode="stopped-leader",
    family="process",
    needs=_LEADER,
    next_need=NextNeed(NEW_LEADERS, "a successor that serves soon after the leader's SIGTERM"),
)
def stopped_leaders(run: RunFacts) -> int:
    """A successor must have served."""
    return sum(takeover.fault.has(Effect.SIGNALS) for takeover in run.takeovers)


ROWS: Final = (
    refused_renewals,
    hung_renewals,
    cut_off_leader_asked,
    late_queries_sent,
    leaders_woken,
    standby_errors,
    second_terms,
    takeovers_after_errors,
    troubled_takeovers,
    cut_off_members,
    store_failovers,
    store_absences,
    stopped_leaders,
)


def has_hit_lease(fault: FaultWindow) -> bool:
    """Return whether a fault has hit a request that names the lease."""
    return bool(fault.params.get("lease") and fault.params.get("hits"))


def why_key_is_too_wide(run: RunFacts) -> str:
    """Return a message if a fault at the lease may have stopped the leader's work, too; otherwise ""."""
    requests = dict.fromkeys(name for fault in run.faults for name in fault.healed.get(UNRELATED_HITS, ()))
    if not requests:
        return ""
    return (
        "the `key` of [lease] matches requests about different tables or keys, so the fault may have stopped the "
        f"leader's work as well as its renewals: {'; '.join(requests)}. Change `key` to a word or a phrase that only "
        "the requests about the lease contain, such as the name of its table, or its whole key in Redis"
    )


def _failed_renewals(run: RunFacts, action: str) -> int:
    count = 0
    for fault in filter(has_hit_lease, run.faults):
        leaders = [reign.node for reign in run.reigns if reign.since_ns < fault.inject_ns]
        has_deposed_leader = leaders and fault.may_hit(leaders[-1]) and fault.healed.get("has_successor")
        has_spared_work = UNRELATED_HITS not in fault.healed
        count += bool(has_deposed_leader and has_spared_work and fault.params.get("action") == action)
    return count


def _hits_new_queries(fault: FaultWindow) -> bool:
    return fault.params.get("lost") == "new-queries"
