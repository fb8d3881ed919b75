"""The situations in which nodes over a store break. Each short suite aims for all that a system can have."""

from __future__ import annotations

from typing import Final

from kingslayer.promises.situations import Situation

_LEADER: Final = "two nodes whose leader shows in [status], `work_lines` or `leader_lines`"
_LEASE: Final = f"a lease that expires, and {_LEADER}"

CUT_OFF_LEADER: Final = Situation(
    "cut_off_leader_asked",
    "A leader without its store is asked after its successor has served",
    "leader-loses-store",
    "service-cut",
    _LEASE,
)
LATE_WRITE: Final = Situation(
    "late_queries_sent",
    "A leader's query reaches the store after its successor has served",
    "leader-writes-late",
    "query-pause",
    _LEASE,
)
LEADER_WAKES: Final = Situation(
    "leaders_woken", "A leader wakes after its lease has ended, and is left alone", "leader-hands-over", "pause", _LEASE
)
STANDBY_ERROR: Final = Situation(
    "standby_errors",
    "A waiting standby gets one error from the store, and is left alone",
    "statement-fails-once",
    "statement",
    f"standbys that poll the store, and {_LEADER}",
)
LEADS_AGAIN: Final = Situation(
    "second_terms",
    "A former leader leads again without a restart",
    "leader-loses-store",
    "kill",
    f"a leader that outlives its term, and {_LEADER}",
)
FAILED_WRITE: Final = Situation(
    "takeovers_after_errors",
    "A leader's queries fail or lose their answers, and then a successor takes over",
    "takeover-meets-errors",
    "query-reset",
    _LEADER,
)
TROUBLED_TAKEOVER: Final = Situation(
    "troubled_takeovers", "The store fails a node while it takes over", "takeover-meets-errors", "query-reset", _LEADER
)
CUT_OFF_MEMBER: Final = Situation(
    "cut_off_members",
    "A node reaches a member of the store that has lost its peers",
    "store-splits",
    "partition",
    "etcd, ZooKeeper or Consul as the store, with nodes = 3",
)
STORE_FAILOVER: Final = Situation(
    "store_failovers",
    "The store loses its own leader",
    "store-fails-over",
    "service-kill",
    "a store with nodes = 3, or PostgreSQL with nodes = 2",
)
STORE_AWAY: Final = Situation(
    "store_absences",
    "The store is away for longer than the lease, and returns",
    "store-is-away",
    "service-cut",
    "a takeover that can be measured, or `failover_s`",
)
STOPPED_LEADER: Final = Situation(
    "stopped_leaders", "The leader gets SIGTERM under load", "leader-hands-over", "process", _LEADER
)

ROWS: Final = (
    CUT_OFF_LEADER,
    LATE_WRITE,
    LEADER_WAKES,
    STANDBY_ERROR,
    LEADS_AGAIN,
    FAILED_WRITE,
    TROUBLED_TAKEOVER,
    CUT_OFF_MEMBER,
    STORE_FAILOVER,
    STORE_AWAY,
    STOPPED_LEADER,
)
