"""The episodes for nodes over a store. A scenario names them in `plays`.

Each fault lasts until its question is answered: a successor has served, and the old leader has had time to contradict
it. Times are in seconds, and nodes are ranks: the first one leads when the episode begins.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.api.leader_lease import LeaderLease
from kingslayer.api.stores import Store
from kingslayer.api.topology import Topology
from kingslayer.nemesis.families.query_reset import LEARN_S
from kingslayer.nemesis.schedule.language import FaultTable, fixed_steps
from kingslayer.options.config import Step
from kingslayer.options.limits import RUN_S_MAX

BRIEF_S: Final = 1.0
"""How long a successor serves beside a dead leader, which cannot contradict it."""
GAP_S: Final = 0.1
"""Separates two calls that must come in order."""
UPDATE_DELAY_MS: Final = 1500
"""Longer than the period of a job that is due each second."""
UPDATE_DELAYS_S: Final = 60.0
"""In this time, Quartz 2.3.2 fired up to six jobs twice, and in some runs none."""
HOUR_MS: Final = 3_600_000
RUN_BUDGET_S: Final = 150.0
"""No further episode begins after this planned time, so that a long lease gets few takeovers."""
_ANY_STORE: Final = Store(name="db", members=("db1", "db2", "db3"), tolerates=("kill", "partition"))
ANY_LEASE: Final = LeaderLease(key="leader", ttl_s=2.0)
ANY_ORCHESTRATOR: Final = Topology(stores=(_ANY_STORE,), has_peers=False, is_orchestrator=True, lease=ANY_LEASE)
"""It can have every episode."""


class Round(NamedTuple):
    """The queries that a leader without clients sends for each piece of its work.

    Attributes:
        gap_s: the time without a query after which a round begins.
        period_s: the time from one piece of work to the next.
    """

    queries: int
    gap_s: float
    period_s: float


class Timings(NamedTuple):
    """How a leader is replaced, and how long the episodes therefore last. The defaults hold until that is measured.

    Attributes:
        leads_by_session: a leader stays in place while its connection is open, so no pause leads to a takeover.
        takeover_s: how long the other nodes need to replace a silent leader.
        overlap_s: how long an old leader needs to contradict its successor.
        burst_s: the same for one whose output hangs with its renewal, and arrives all at once.
        patience_s: how long to wait for a successor.
        proof_s: the same, where the lack of one is an anomaly.
        work_round: set if the system promises fencing, and its leader's queries form rounds.
    """

    leads_by_session: bool = False
    takeover_s: float = 2.0
    overlap_s: float = 3.0
    patience_s: float = 30.0
    proof_s: float = 30.0
    work_round: Round | None = None
    burst_s: float = 0.0

    @property
    def watch_s(self) -> float:
        """How long a run watches the nodes after a heal. The next fault could cure a bug."""
        return round(self.takeover_s + self.overlap_s, 2)


class Episode(NamedTuple):
    """Some faults, and the quiet time after them. `like` names further families that have the same effect."""

    faults: Sequence[FaultTable]
    watch_s: float
    like: Sequence[str] = ()


class _Episodes:
    """Each public method yields the episodes of one situation, or none if the system cannot have it."""

    def __init__(self, topology: Topology, nodes: Sequence[str], timings: Timings) -> None:
        self._stores = topology.stores
        self._timings = timings
        self._watch_s = timings.watch_s
        self._nodes = [*nodes]
        self._all = {"target": "all", "nodes": [*nodes]}
        self._leader = {"target": "one", "nodes": [nodes[0]]}
        self._standbys = {"target": "majority", "nodes": [*nodes[1:]]}
        self._has_standbys = topology.is_orchestrator and len(nodes) > 1
        self._can_aim_at_lease = topology.can_aim_at_lease
        self._may_share_jobs = topology.may_share_jobs and topology.has_readable_store
        self._has_record = bool(topology.lease and topology.lease.has_record)

    def cut_off_leader(self) -> Iterator[Episode]:
        if self._has_standbys:
            yield Episode([self._until_successor("service-cut", self._leader)], self._watch_s)

    def refused_renewal(self) -> Iterator[Episode]:
        yield from self._failed_renewal("refuse")

    def hung_renewal(self) -> Iterator[Episode]:
        yield from self._failed_renewal("delay")

    def unreachable_leader(self) -> Iterator[Episode]:
        """The leader keeps its lease, but the other nodes cannot forward requests to it."""
        if self._has_standbys:
            alone = {"shape": "one", "order": self._nodes, "zones": False}
            yield Episode([_fault("partition", alone, self._watch_s)], BRIEF_S)

    def quiet_cut_off_leader(self) -> Iterator[Episode]:
        cut = self._leader | {"quiet": True}
        if self._has_standbys:
            yield Episode([self._until_successor("service-cut", cut)], BRIEF_S)
        elif len(self._nodes) > 1:
            yield Episode([_fault("service-cut", cut, self._timings.overlap_s)], BRIEF_S)

    def leads_again(self) -> Iterator[Episode]:
        """The leader is away until it is replaced. After its return, all other nodes die."""
        if not self._has_standbys:
            return
        if self._timings.leads_by_session:  # only the end of its session deposes it
            yield self._return_from("query-reset", self._leader | {"lost": "queries", "share": 1}, like=["service-cut"])
            return

        # A node that is cut off sees its writes fail, and may drop its cache for that. A paused one does not.
        yield self._return_from("pause", self._leader)
        yield self._return_from("partition", {"shape": "one", "order": self._nodes, "zones": True}, ["service-cut"])

    def late_write(self) -> Iterator[Episode]:
        """Each query of a round is held back in turn. With clients, the first one of a request is, twice."""
        work_round = self._timings.work_round
        if work_round is None:
            yield from self._pause_at({"query": "first"})
            yield from self._pause_at({"query": "first"})
            return

        shape = {"round_queries": work_round.queries, "round_gap_s": work_round.gap_s}
        if self._has_record:
            # The first query may be the renewal of another thread. Within a period, each thread sends one.
            yield from self._pause_at(shape | {"position": 1, "quiet_s": work_round.period_s})
        for position in range(work_round.queries, 0, -1):  # a write usually follows its checks
            yield from self._pause_at(shape | {"position": position})

    def late_second_query(self) -> Iterator[Episode]:
        if self._timings.work_round is None:
            yield from self._pause_at({"query": "second"})

    def late_updates(self) -> Iterator[Episode]:
        """A node reads that a job is free, and its update arrives when another node has already done that job."""
        if self._has_standbys and self._may_share_jobs:
            delays = self._all | {"action": "delay", "updates": True, "hold_ms": UPDATE_DELAY_MS}
            yield Episode([_fault("statement", delays, UPDATE_DELAYS_S)], self._timings.overlap_s)

    def paused_leader(self) -> Iterator[Episode]:
        if self._has_standbys and not self._timings.leads_by_session:
            yield Episode([self._until_successor("pause", self._leader)], self._watch_s)

    def killed_leader(self) -> Iterator[Episode]:
        """A successor loads the store, and so shows what earlier faults have left there."""
        if self._has_standbys:
            yield Episode([self._kill(self._leader)], BRIEF_S)

    def stopped_leader(self) -> Iterator[Episode]:
        if self._has_standbys:
            # The action "stop" would end only with the server, and so after the takeover.
            stop = self._until_successor("process", self._leader | {"action": "signal", "signal": "SIGTERM"})
            # A leader that hangs in its shutdown may keep its lease, so the wait must be able to prove an outage.
            yield Episode([replace(stop, write_within=self._timings.proof_s)], BRIEF_S)

    def skewed_successor(self) -> Iterator[Episode]:
        for offset_ms in (HOUR_MS, -HOUR_MS) if self._has_standbys else ():
            kill = self._until_successor("kill", self._leader, at_s=GAP_S)
            skew = self._standbys | {"shape": "offset", "offset_ms": offset_ms}
            yield Episode([_fault("clock", skew, kill.lasts + 2 * GAP_S), kill], BRIEF_S)

    def one_error(self) -> Iterator[Episode]:
        """A standby may send several statements while it waits, so it gets a second refusal."""
        hits = [(self._standbys, "refuse"), (self._standbys, "lose"), (self._leader, "refuse")]
        aim = {"once": True}
        wait_s = self._timings.overlap_s
        if self._can_aim_at_lease:  # a node may ask about the lease only as often as it lasts
            aim["lease"] = True
            wait_s = max(wait_s, self._timings.takeover_s)

        for target, action in (*hits, hits[0]) if self._has_standbys else ():
            error = _fault("statement", target | aim | {"action": action}, wait_s)
            yield Episode([error], self._watch_s if target is self._leader else self._timings.overlap_s)

    def failed_write(self) -> Iterator[Episode]:
        if not self._has_standbys:
            return
        errors_s = self._timings.overlap_s

        for lost in ("queries", "answers"):
            errors = _fault("query-reset", self._leader | {"lost": lost}, errors_s)
            leader = {"target": "leader"}  # the errors may have deposed the first one
            yield Episode([errors, self._kill(leader, at_s=errors_s + GAP_S)], BRIEF_S)

        # After a heal, the next write of a key repairs what a failed one has left only in the leader's memory.
        # So here the errors grow into a total loss of the store, and no write comes between them and the takeover.
        failing = self._leader | {"lost": "queries", "all_after_s": errors_s}
        deposing = self._until_successor("query-reset", failing)
        deposing = replace(deposing, lasts=errors_s + deposing.lasts, write_after=errors_s + deposing.write_after)
        yield Episode([deposing], BRIEF_S, like=["service-cut"])

    def troubled_takeover(self) -> Iterator[Episode]:
        if self._has_standbys:
            kill = replace(self._kill(self._leader, at_s=LEARN_S), write_within=self._timings.patience_s)
            errors = self._standbys | {"lost": "new-queries", "share": 1}
            yield Episode([_fault("query-reset", errors, LEARN_S + kill.lasts + GAP_S), kill], self._watch_s)

    def store_away(self) -> Iterator[Episode]:
        lasts_s = self._watch_s + self._timings.takeover_s / 2
        yield Episode([_fault("service-cut", self._all, lasts_s)], self._watch_s if self._has_standbys else BRIEF_S)

    def dead_members(self) -> Iterator[Episode]:
        for store in self._stores_that_tolerate("kill"):
            targets: list[dict[str, Any]] = [{"members": [member]} for member in store.members]
            if store.front:  # nodes talk only to the primary. The race for a vanished lock may go either way
                targets = [{"target": "leader"}] * 2
            for target in targets:
                # A leader may serve from its memory until its lease ends, so an early write shows nothing.
                kill = _fault("service-kill", {"group": store.name} | target, self._watch_s + BRIEF_S)
                yield Episode([replace(kill, write_within=self._timings.proof_s, write_after=self._watch_s)], BRIEF_S)

    def silent_store_leader(self) -> Iterator[Episode]:
        for store in self._stores_that_tolerate("partition"):
            alone = {"group": store.name, "shape": "isolate-leader", "zones": True}
            cut = _fault("partition", alone, self._watch_s + self._timings.overlap_s)
            yield Episode([cut], self._watch_s, like=["service-cut", "service-kill"])

    def lost_zone(self) -> Iterator[Episode]:
        """The first node reaches only a member that has lost its peers."""
        for store in self._stores_that_tolerate("partition"):
            if store.front:
                continue
            zone = {"shape": "one", "order": self._nodes, "beside": [store.members[0]]}
            cut = self._until_successor("partition", zone)
            if not self._has_standbys:
                cut = _fault("partition", zone, self._watch_s)
            yield Episode([cut], self._watch_s, like=["service-cut"])

    def cut_off_members(self) -> Iterator[Episode]:
        """Each member loses its peers in turn, because nobody knows to which one a node is connected."""
        for store in self._stores_that_tolerate("partition"):
            for member in () if store.front else store.members:
                alone = {"group": store.name, "shape": "one", "members": [member], "zones": False}
                cut = _fault("partition", alone, self._watch_s + self._timings.overlap_s)
                yield Episode([cut], BRIEF_S, like=["service-cut"])

    def _failed_renewal(self, action: str) -> Iterator[Episode]:
        if self._has_standbys and self._can_aim_at_lease and not self._timings.leads_by_session:
            fault = self._until_successor("statement", self._leader | {"action": action, "lease": True})
            if action == "delay":
                fault = replace(fault, lasts=max(fault.lasts, fault.write_after + self._timings.burst_s))
            yield Episode([fault], self._timings.overlap_s, like=["service-cut"])

    def _stores_that_tolerate(self, family: str) -> list[Store]:
        return [store for store in self._stores if family in store.tolerates]

    def _return_from(self, kind: str, params: Mapping[str, Any], like: Sequence[str] = ()) -> Episode:
        away = self._until_successor(kind, params)
        back = self._kill(self._standbys, at_s=away.lasts + self._timings.overlap_s)
        return Episode([away, replace(back, lasts=away.lasts)], BRIEF_S, like)

    def _pause_at(self, query: Mapping[str, Any]) -> Iterator[Episode]:
        if self._has_standbys and not self._timings.leads_by_session:
            pause = self._until_successor("query-pause", self._leader | dict(query))
            if work_round := self._timings.work_round:  # a paused leader cannot contradict its successor
                pause = replace(pause, lasts=pause.write_after + max(BRIEF_S, 2 * work_round.period_s))
            yield Episode([pause], self._timings.overlap_s, like=["pause"])

    def _until_successor(self, kind: str, params: Mapping[str, Any], at_s: float = 0.0) -> FaultTable:
        timings = self._timings
        fault = _fault(kind, params, timings.takeover_s + timings.overlap_s, at_s)
        return replace(fault, successor=True, write_within=timings.patience_s, write_after=timings.takeover_s)

    def _kill(self, target: Mapping[str, Any], at_s: float = 0.0) -> FaultTable:
        kill = self._until_successor("kill", target, at_s)
        return replace(kill, lasts=kill.write_after + BRIEF_S, write_within=self._timings.proof_s)


def _fault(kind: str, params: Mapping[str, Any], lasts_s: float, at_s: float = 0.0) -> FaultTable:
    # Nothing in production resets the connections to a store when a partition ends.
    heal = {"heal": "natural"} if kind == "partition" else {}
    return FaultTable(kind=kind, at=at_s, lasts=lasts_s, params={**params, **heal})


PLAYS: Final[Mapping[str, Callable[[_Episodes], Iterator[Episode]]]] = {
    name.replace("_", "-"): method for name, method in vars(_Episodes).items() if not name.startswith("_")
}


def episodes_of(plays: Sequence[str], topology: Topology, nodes: Sequence[str], timings: Timings) -> list[Episode]:
    """Return the episodes that a system of this shape can have."""
    maker = _Episodes(topology, nodes, timings)
    return [episode for name in plays for episode in PLAYS[name](maker)]


def lacking(episode: Episode, missing: Collection[str]) -> list[str]:
    """Return the families that an episode needs, and that a run must do without."""
    return [name for name in (*(fault.kind for fault in episode.faults), *episode.like) if name in missing]


def steps_of(
    name: str, episodes: Sequence[Episode], nodes: Sequence[str], start_s: float, random: Random
) -> list[Step]:
    """Return the faults of these episodes, one episode after the other. Raise UsageError if there are none."""
    if not episodes:
        raise UsageError(f"the scenario {name} has no episode that is possible here", "see `kingslayer docs scenarios`")

    steps = []
    for number, episode in enumerate(episodes, 1):
        for step in fixed_steps(name, episode.faults, nodes, RUN_S_MAX, random):
            times = {"start_s": round(start_s + step.start_s, 3), "stop_s": round(start_s + step.stop_s, 3)}
            steps.append(replace(step, episode=number, **times))
        start_s = max(step.stop_s for step in steps) + episode.watch_s
        if start_s > RUN_BUDGET_S:
            break
    return steps
