"""Membership: nodes leave the cluster while it is in use, and come back as new members with empty disks.

They leave one after the other, and at least two stay. Faults of links and of other servers may overlap a change. These
rules keep that sound:

- A node's data are deleted only after the cluster has confirmed its removal.
- A removal of unknown outcome may take effect late. So no further node leaves, and the heal asks for it again.
- A node joins only after all removed servers have ended, and all others know the members. Otherwise a server with an
  old list of members could form a majority with empty nodes.
- No other fault starts the server of a node that was asked to leave; see `Combining.reserved`.

The fault is verified by every node's member list, and by the exit of the removed server. After the heal, the new member
must run, and every node must list it. The result lists the nodes as `removed` (the cluster has confirmed it), `refused`
(a healthy cluster has rejected the requests) or `interrupted` (another fault left the outcome unknown).

etcd refuses a change until its members have been connected for five seconds. The request is repeated for up to 30 s,
which may delay later faults. The spare members of the workload `membership` are left alone.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, suppress
from enum import Enum, auto
from functools import partial
from random import Random
from typing import Any, Final, Literal, TypeVar

from kingslayer.api.errors import ClusterError, FaultError
from kingslayer.api.member_changes import CanDismiss, RemovalRefused
from kingslayer.api.protocols import Cluster, HasMembership
from kingslayer.api.system_info import info_of
from kingslayer.history.effects import CAME_BACK, Effect
from kingslayer.nemesis.combining import Combining
from kingslayer.nemesis.family import HEALTH, Family
from kingslayer.nemesis.joiner import Joiner
from kingslayer.nemesis.measure import LOGS, POLLS_MAX, applied_index, signal_servers, states, wait_states
from kingslayer.nemesis.member_lists import listed_again, membership_of, wait_for_lists
from kingslayer.nemesis.targets import LEADER, TargetParams
from kingslayer.platforms.signals import SIGKILL

T = TypeVar("T")

SHARED_POLLS_MAX: Final = 1500
"""The number of polls (30 s) for members to agree on a change while something else may disturb them."""
END_POLLS_MAX: Final = 150
"""The number of polls (3 s) for a removed server to end by itself."""
STAYING_MIN: Final = 2
"""One of two members is no majority, so it could not confirm the removal of the other."""
INTERRUPTED_S: Final = 6.0
"""How long an injection waits for a step that another fault disturbs. The heal completes that step."""
WATCH_S: Final = 0.1
TRIES_MAX: Final = 3
"""How often the heal tries a step that other faults may have disturbed."""
JOIN_WAITS_MAX: Final = 4
"""How often the heal waits for a join while the node makes progress. A node may follow for ever and never join."""
UNDER_LOAD_S: Final = 5.0
JOIN: Final = "join"
"""After UNDER_LOAD_S of a join into a large state, the clients stop for this reason."""
PROGRESS_S: Final = 5.0
"""A joining node is stuck if its applied index does not grow for this long."""


class _Removal(Enum):
    """The outcome of the requests to remove one node."""

    CONFIRMED = auto()
    REFUSED = auto()
    UNKNOWN = auto()
    HALF_DONE = auto()  # a removal or a join may be half done, which `add` completes


class MembershipParams(TargetParams, frozen=True):
    """Nodes leave the cluster one after the other, as long as two stay.

    Later they join as new members with empty disks.

    Random schedules remove one node at a time. If the cluster refuses to remove its leader, a follower leaves instead.
    The fault supports etcd, the coordinator and descriptions with `[members]`. It also supports NATS and ZooKeeper if
    you name it. On those two and on your own Python systems, only one node leaves, and its server ends.

    If a node cannot join again, the run is an error. That is no anomaly, because a correct server may need long for it.
    On etcd, the coordinator and descriptions, a join gets 30 s, or up to two minutes while the node's applied index
    grows.
    """

    shares: tuple[Literal["links", "servers"], ...] = ()
    """`links` lets network faults overlap the change, and `servers` faults of other nodes' servers.

    A kill or pause spares the nodes that leave. If it came first, another node leaves in place of its target.
    """
    runs_on: bool = False
    """Whether a removed server keeps running with its data until the heal, and clients still ask it.

    It may exit or start elections, but must not give stale answers.
    """
    restarts_joiner_ms: float = 0
    """Kills and restarts a description's first joining server when it has run for this long."""
    crashes_joiner: int = 0
    """Instead, does so before each of up to this many [new crash sites](scenarios.md#crash-sites).

    The run needs a `crash-point` fault.
    """

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.target == "all":
            raise ValueError("some members must stay, so `target` cannot be 'all'")
        if self.restarts_joiner_ms < 0 or self.crashes_joiner < 0:
            raise ValueError("`restarts_joiner_ms` and `crashes_joiner` cannot be negative")

    @property
    def is_plain(self) -> bool:
        """Whether one node leaves and ends while all other servers run."""
        return len(self.nodes) == 1 and not self.runs_on and "servers" not in self.shares


def choose(random: Random, nodes: Sequence[str]) -> MembershipParams:
    """Choose the node that leaves: any node, or the leader.

    The leader is looked up at the injection. The random node takes its place if none is known then.
    """
    chosen = random.choice(nodes)
    return random.choice((MembershipParams("one", (chosen,)), MembershipParams("leader", (LEADER,), chosen)))


class MembershipFault(Combining):
    """A fault that removes nodes from the cluster. The heal adds them again as new members with empty disks.

    Args:
        is_repair: the target itself must be replaced, so no other node leaves in its place.
    """

    def __init__(self, cluster: Cluster, params: MembershipParams, *, is_repair: bool = False) -> None:
        self._cluster = cluster
        self._params = params
        self._is_repair = is_repair
        self._dismisser = None if is_repair else _dismisser(cluster, params)
        self._runs_on = params.runs_on and self._dismisser is not None
        self._polls_max = SHARED_POLLS_MAX if params.shares or self._dismisser else POLLS_MAX
        self._removals: dict[str, _Removal] = {}
        self._notes: list[str] = []
        self._restarted: list[str] = []
        self._came_back: list[str] = []
        self._do_members_agree = False

    async def inject(self) -> dict[str, Any]:
        """Remove the nodes from the cluster. If the leader's removal is refused, remove a follower instead.

        Returns:
            The `nodes` that were asked to leave, and which of them were `removed`, `refused` or `interrupted`.

        Raises:
            FaultError: the system cannot do that.
            ClusterError: an undisturbed cluster has neither confirmed nor refused a removal.
        """
        self._system()
        if self._params.crashes_joiner and not all(hasattr(n, "file_points") for n in self._cluster.nodes.values()):
            raise FaultError("`crashes_joiner` needs traced servers", "add a crash-point fault to the schedule")
        waiting = self._targets()
        self.reserved = tuple(waiting)
        while waiting:
            name = waiting.pop(0)
            removal = await self._remove(name)
            if removal is _Removal.CONFIRMED:
                continue

            # Without statuses, any node may be the leader.
            is_first_refusal = self._nodes_with(_Removal.REFUSED) == [name]
            if not is_first_refusal or self._is_repair or await self._cluster.leader() not in (name, None):
                break
            waiting += [other for other in self._free_nodes() if other not in self.reserved][:1]
            self.reserved = (*self._removals, *waiting)

        self.reserved = tuple(self._removals)
        return self._details()

    async def verify(self) -> dict[str, Any]:
        """Wait until the removed servers are dead, unless they run on, and until no member lists them."""
        nodes = self._cluster.nodes
        removed = self._nodes_with(_Removal.CONFIRMED)
        evidence: dict[str, Any] = {}
        if self._runs_on:
            evidence["states"] = await states(nodes, removed)
        else:
            if self._dismisser:
                with suppress(FaultError):
                    await wait_states(nodes, removed, {"dead"}, "still running", polls_max=END_POLLS_MAX)
            evidence["states"] = await self._end_removed_servers()

        await self._look_for_removed()
        if removed and not (self._nodes_with(_Removal.UNKNOWN) or self._came_back):
            # The cluster has confirmed the removal. A member that is down cannot, so the heal waits for it.
            with suppress(TimeoutError):
                evidence["members"] = await self._supervised(self._wait_for_staying, patience_s=0)
        return evidence

    async def heal(self) -> dict[str, Any]:
        """Add the nodes again, and wait until they run and are in every node's list of members."""
        evidence: dict[str, Any] = {}
        if self._came_back or await self._look_for_removed():
            evidence[CAME_BACK] = self._came_back  # a checker judges that
        if self._came_back:  # the run goes on after a second removal
            self._do_members_agree = False
            self._removals |= dict.fromkeys(self._came_back, _Removal.UNKNOWN)
        for name in self._nodes_with(_Removal.UNKNOWN):
            await self._persist(partial(self._settle, name))
            evidence["removed"] = self._nodes_with(_Removal.CONFIRMED)
            if not evidence["removed"]:
                evidence["refused"] = self._nodes_with(_Removal.REFUSED)

        unconfirmed = self._nodes_with(_Removal.REFUSED, _Removal.HALF_DONE)
        if removed := self._nodes_with(_Removal.CONFIRMED):
            if self._dismisser:
                await self._end_removed_servers()
                if not self._do_members_agree:
                    await self._persist(self._wait_for_staying)
            if info_of(self._cluster.system).is_described:
                evidence |= await self._interrupt_join(removed[-1])
            for name in reversed(removed):
                await self._join(name)

        if self._dismisser:
            await self._restart_crashed_members()  # `add` would erase a dead one
        # `add` leaves a running member alone, and brings back one whose removal has taken effect after all.
        for name in unconfirmed:
            await self._join(name)

        nodes = self._cluster.nodes
        evidence["states"] = await wait_states(nodes, self.reserved, {"running"}, "the new member is not running")
        evidence["members"] = await self._persist(self._wait_for_all)
        if self._restarted:
            evidence |= {"crashed": self._restarted, "restarted": self._restarted}
        return evidence

    async def _look_for_removed(self) -> bool:
        """Note the removed nodes that all others list again for a while. Return False if that cannot be judged now.

        A removed server that runs on may rightly join again.
        """
        listed = self._nodes_with(_Removal.CONFIRMED)
        is_confirmed = listed and self._dismisser and info_of(self._cluster.system).keeps_removals
        if not is_confirmed or self._runs_on or self._is_disturbed():
            return False

        staying = [name for name in self._cluster.roster.serving if name not in self._removals]
        came_back = await listed_again(self._cluster, listed, staying, needs_write=bool(self._params.shares))
        if came_back is None or (came_back and self._is_disturbed()):
            return False
        self._came_back = came_back
        return True

    def _targets(self) -> list[str]:
        """Return the nodes that are to leave. A node whose server has another fault is replaced by a free one."""
        planned = list(dict.fromkeys(self._params.nodes))
        count_max = len(self._cluster.roster.serving) - STAYING_MIN if self._dismisser else 1
        if len(planned) > count_max:
            self._notes.append(f"only {count_max} of these {len(planned)} nodes can be away at once")
            planned = planned[:count_max]
        if self._params.runs_on and not self._runs_on:
            self._notes.append("this system cannot let a removed server run on")

        free = self._free_nodes()
        if busy := [name for name in planned if name not in free]:
            self._notes.append(f"another fault is active on {', '.join(busy)}")
        substitutes = [name for name in free if name not in planned]
        return [name for name in planned if name in free] + substitutes[: len(busy)]

    def _free_nodes(self) -> list[str]:
        """Return the nodes whose servers no other fault may stop or start."""
        busy: set[str] = set()
        for other in self.neighbours():
            if other.family.disturbs_servers:
                busy.update(self._cluster.nodes if other.family.cluster_wide else other.nodes)
        return [name for name in self._cluster.roster.serving if name not in busy]

    async def _remove(self, name: str) -> _Removal:
        """Ask for one node's removal, and record and return the outcome."""
        self._removals[name] = _Removal.HALF_DONE
        try:
            await self._supervised(partial(self._request_removal, name), patience_s=INTERRUPTED_S)
        except (ClusterError, TimeoutError) as error:
            if isinstance(error, ClusterError) and await self._is_refusal(name, error):
                self._removals[name] = _Removal.REFUSED
                self._notes.append(error.message)
            elif self._params.shares and not self._is_repair:
                self._removals[name] = _Removal.UNKNOWN
                self._notes.append(f"the removal of {name} was interrupted")
            else:
                raise
        else:
            self._removals[name] = _Removal.CONFIRMED
        return self._removals[name]

    async def _settle(self, name: str) -> None:
        """Repeat an interrupted removal, so that its outcome is known."""
        try:
            await self._request_removal(name)
        except ClusterError as error:
            if not await self._is_refusal(name, error):
                raise
            self._removals[name] = _Removal.REFUSED
        else:
            self._removals[name] = _Removal.CONFIRMED

    async def _join(self, name: str) -> None:
        """Add a node. If that times out while the node is catching up, wait again.

        Under load, a new member may rightly trail a large state for ever, so the clients then stop after a while.
        """
        self._removals[name] = _Removal.HALF_DONE  # a second heal must not kill a new member
        traffic = self._cluster.traffic
        with ExitStack() as stack:
            if traffic.has_grown:
                stop = asyncio.get_running_loop().call_later(UNDER_LOAD_S, traffic.stops.add, JOIN)
                stack.callback(traffic.stops.discard, JOIN)
                stack.callback(stop.cancel)
            await self._add(name)

    async def _add(self, name: str) -> None:
        # Another system's `add` may erase the node again, or take the running server for a member.
        can_resume = isinstance(self._cluster.system, CanDismiss)
        for waits_left in reversed(range(JOIN_WAITS_MAX if can_resume else 1)):
            try:
                await self._persist(partial(self._system().add, self._cluster.nodes[name]))
                return
            except ClusterError:
                if not waits_left or not await self._makes_progress(name):
                    raise

    async def _interrupt_join(self, name: str) -> dict[str, Any]:
        """Crash the new member in its join, as the parameters ask. Return the evidence."""
        params = self._params
        joiner = Joiner(self._cluster, name, partial(self._join, name))
        if params.crashes_joiner:
            sites = await joiner.crash_at_new_sites(params.crashes_joiner)
            if not sites:
                return {"note": f"{name} reached no new site in its join"}
            return {"restarted_joiner": name, "joiner_sites": sites}
        if params.restarts_joiner_ms:
            await joiner.restart_after(params.restarts_joiner_ms / 1000)
            return {"restarted_joiner": name}
        return {}

    async def _makes_progress(self, name: str) -> bool:
        """Return whether a node's applied index grows within PROGRESS_S."""
        clock = asyncio.get_running_loop().time
        deadline_s = clock() + PROGRESS_S
        last_index = math.inf
        while clock() < deadline_s:
            with suppress(Exception):  # a server may not answer while it installs a snapshot
                index = await applied_index(self._cluster, name)
                if index is None:
                    return False
                if index > last_index:
                    return True
                last_index = index
            await asyncio.sleep(WATCH_S)
        return False

    async def _request_removal(self, name: str) -> None:
        remove = self._dismisser.dismiss_member if self._dismisser else self._system().remove
        await remove(self._cluster.nodes[name])

    async def _is_refusal(self, name: str, error: ClusterError) -> bool:
        """Return whether a removal has failed because a healthy cluster does not want it."""
        if self._is_disturbed() or (self._is_repair and not self._params.shares):
            return False
        # Many servers refuse to remove their leader, and a follower may win an election while it is being removed.
        return isinstance(error, RemovalRefused) or await self._cluster.leader() == name

    def _is_disturbed(self) -> bool:
        """Return whether another fault may keep the cluster from changing its members now."""
        return any(resource in HEALTH for other in self.neighbours() for resource in other.family.resources)

    async def _supervised(self, step: Callable[[], Awaitable[T]], *, patience_s: float = math.inf) -> T:
        """Run a step, and restart the members that crash meanwhile.

        A system's `remove` is left alone, because a cancellation might leave the node half erased.

        Raises:
            TimeoutError: another fault is active after `patience_s`.
        """
        if not self._dismisser:
            return await step()

        clock = asyncio.get_running_loop().time
        deadline_s = clock() + patience_s
        await self._restart_crashed_members()
        task = asyncio.ensure_future(step())
        try:
            while True:
                await asyncio.wait([task], timeout=WATCH_S)
                if task.done():
                    return task.result()
                if clock() >= deadline_s and self._is_disturbed():
                    raise TimeoutError
                await self._restart_crashed_members()
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def _persist(self, step: Callable[[], Awaitable[T]]) -> T:
        """Run a step of the heal, and repeat it if it fails after it began or ended under another fault."""
        for _ in range(TRIES_MAX - 1):
            was_disturbed = self._is_disturbed()
            try:
                return await self._supervised(step)
            except ClusterError:
                if not (was_disturbed or self._is_disturbed()):
                    raise
        return await self._supervised(step)

    async def _restart_crashed_members(self) -> None:
        """Start the staying members that have ended by themselves, as a supervisor would. The checkers judge the end.

        Raises:
            FaultError: a member has ended again.
        """
        # The majority may need a node whose removal was refused. If it ends again, it may have been removed after all.
        refused = [name for name in self._nodes_with(_Removal.REFUSED) if name not in self._restarted]
        staying = [name for name in self._free_nodes() if name not in self._removals or name in refused]
        for name, state in (await states(self._cluster.nodes, staying)).items():
            if state != "dead" or name not in self._free_nodes():  # a kill may have begun meanwhile
                continue
            if name in self._restarted:
                raise FaultError(f"the server of {name} has ended twice during a change of members", LOGS)
            self._restarted.append(name)
            await self._cluster.restart(name)

    async def _end_removed_servers(self) -> dict[str, str]:
        """Kill the removed servers, unless the system's `remove` ends them. Return their states."""
        nodes = self._cluster.nodes
        removed = self._nodes_with(_Removal.CONFIRMED)
        if self._dismisser:
            await signal_servers(nodes, removed, SIGKILL)
        return await wait_states(nodes, removed, {"dead"}, "the server of the removed member did not stop")

    def _nodes_with(self, *outcomes: _Removal) -> list[str]:
        return [name for name, removal in self._removals.items() if removal in outcomes]

    def _details(self) -> dict[str, Any]:
        """Return the result of the injection."""
        removed = self._nodes_with(_Removal.CONFIRMED)
        details: dict[str, Any] = {"nodes": list(self._removals), "removed": removed}
        if self._params.runs_on:
            details["runs_on"] = self._runs_on and bool(removed)
        if refused := self._nodes_with(_Removal.REFUSED):
            details["refused"] = refused
        if interrupted := self._nodes_with(_Removal.UNKNOWN):
            details["interrupted"] = interrupted
        if not (removed or interrupted):
            details["hits"] = {}  # the fault did not strike
        if self._notes:
            details["note"] = "; ".join(self._notes)
        return details

    async def _wait_for_staying(self) -> list[str]:
        """Wait until the members that stay agree on the removals. A refused one may have taken effect after all."""
        staying = set(self._cluster.nodes).difference(self._removals)
        members = await self._wait_for_members(staying, ignored=self._nodes_with(_Removal.REFUSED, _Removal.HALF_DONE))
        self._do_members_agree = True
        return members

    async def _wait_for_all(self) -> list[str]:
        return await self._wait_for_members(set(self._cluster.nodes))

    def _system(self) -> HasMembership:
        return membership_of(self._cluster)

    async def _wait_for_members(self, wanted: set[str], ignored: Sequence[str] = ()) -> list[str]:
        """Poll those of `wanted` that should run, until each lists exactly `wanted` besides `ignored`."""
        roster = self._cluster.roster
        names = [name for name in roster.members if name in wanted]
        asked = [name for name in roster.serving if name in wanted]
        await wait_for_lists(self._cluster, lambda: asked, names, ignored=ignored, polls_max=self._polls_max)
        return names


def _dismisser(cluster: Cluster, params: MembershipParams) -> CanDismiss | None:
    """Return the system if the fault is to end the removed servers itself; None to leave that to `remove`.

    A description is always asked in this way, because it then reports a refusal within seconds.
    """
    system = cluster.system
    is_needed = info_of(system).is_described or not params.is_plain
    return system if is_needed and isinstance(system, CanDismiss) else None


FAMILY = Family(
    name="membership",
    summary="takes a node out of the cluster and adds it again with an empty disk",
    params=MembershipParams,
    choose=choose,
    build=MembershipFault,
    effects=(Effect.RESTARTS, Effect.REPLACES_NODE),
    resources=HEALTH,  # the other nodes must run, and must hear each other and the harness
    cluster_wide=True,
    nodes_min=3,
    needs=HasMembership,
    tables="[members]",
)
