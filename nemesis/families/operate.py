"""Operate: one step of an operator. It changes what the cluster should be, so its heal undoes nothing.

Tests and scenarios use the same steps. `down` and `up` are verified by the servers' states, `remove` and `add` by the
members' lists, and `move` as the fault of that name is.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from random import Random
from typing import Any, Final, Literal

import msgspec

from kingslayer.api.errors import Definite, UsageError
from kingslayer.api.member_changes import CanBeOperated, CanDismiss
from kingslayer.api.protocols import Cluster, HasMembership
from kingslayer.history.effects import CAME_BACK, Effect
from kingslayer.history.history import FaultWindow
from kingslayer.history.roster import OPERATE, Roster
from kingslayer.nemesis import addresses, sentences
from kingslayer.nemesis.combining import Combining
from kingslayer.nemesis.families.partition import Cut
from kingslayer.nemesis.family import HEALTH, Family, Wording
from kingslayer.nemesis.measure import restart_dead, states, wait_states
from kingslayer.nemesis.member_lists import listed_again
from kingslayer.nemesis.member_steps import MemberSteps
from kingslayer.nemesis.targets import Params
from kingslayer.text.short_forms import plain

UNDONE: Final = "undone"
"""Under this name, a step records why it was not done in time."""
_OF_MEMBERS: Final = ("remove", "add")


class OperateParams(Params, frozen=True, omit_defaults=True):
    """[An operator's step](../guides/operate.md), for schedules and scenarios. No heal undoes it."""

    step: Literal["down", "up", "remove", "add", "move"]
    """What the method of an experiment with this name does."""
    nodes: tuple[str, ...] = ()
    """Its nodes."""
    spares: int = 0
    """Instead, `add` takes this many nodes that are no members."""
    options: dict[str, Any] = msgspec.field(default_factory=dict)
    """For `up`: the nodes' options."""
    runs_on: bool = False
    """For `remove`: whether the server keeps running."""
    to: str = ""
    """For `move`: the address."""
    limit_s: float = 90.0
    """How long each change of members may take."""
    if_settled: bool = False
    """Whether the step is left out after an unfinished change of members."""

    def __post_init__(self) -> None:
        if bool(self.nodes) == (self.step == "add" and self.spares > 0):
            raise ValueError("a step needs `nodes`; `add` may have `spares` instead")
        if self.limit_s <= 0:
            raise ValueError("the time limit must be positive")

    def named(self) -> set[str]:
        return set(self.nodes)


def choose(random: Random, nodes: Sequence[str]) -> OperateParams:
    """Choose a node that is to run. Other steps make sense only in a sequence."""
    return OperateParams("up", (random.choice(nodes),))


class Operate(Combining):
    """One step of an operator. It overlaps with every fault, also on its own nodes."""

    def __init__(self, cluster: Cluster, params: OperateParams) -> None:
        self._cluster = cluster
        self._params = params
        self._members: MemberSteps | None = None
        self._evidence: dict[str, Any] = {}
        self._came_back: list[str] | None = None
        self._is_felt = True

    async def inject(self) -> dict[str, Any]:
        """Do the step.

        Raises:
            Definite: it is left out, and nothing was changed.
        """
        before = self._state()
        try:
            details = await self._do_step(self._targets())
        except UsageError as error:
            raise Definite(f"{error.message}: {error.hint}") from None
        self._is_felt = self._params.step == "move" or self._state() != before
        return details

    def _state(self) -> tuple[Roster, list[int]]:
        return self._cluster.roster, [node.starts for node in self._cluster.nodes.values()]

    async def _do_step(self, names: list[str]) -> dict[str, Any]:
        params = self._params
        details: dict[str, Any] = {"nodes": names, "effects": [Effect.RESTARTS, Effect.KILLS]}
        if params.step in _OF_MEMBERS:
            details["effects"] = [Effect.RESTARTS, Effect.REPLACES_NODE]
            details |= await self._change_members(names)
        elif params.step == "down":
            await self._down(names)
        elif params.step == "up":
            await self._up(names)
        else:
            details["effects"].append(Effect.CHANGES_NAMES)
            self._evidence["moves"] = [await addresses.move(self._cluster, name, to=params.to) for name in names]
        return details

    async def verify(self) -> dict[str, Any]:
        """Return what the step has measured."""
        return self._evidence

    async def heal(self) -> dict[str, Any]:
        """Change nothing. Say if the step found its work done, and which removed nodes were members again."""
        evidence: dict[str, Any] = {} if self._is_felt else {"is_unfelt": True}
        return evidence if self._came_back is None else evidence | {CAME_BACK: self._came_back}

    async def make_room(self, names: Collection[str]) -> None:
        if self._members:
            await self._members.interrupt(names)

    def _targets(self) -> list[str]:
        params = self._params
        nodes = self._cluster.roster.nodes
        unsure = [name for name, state in nodes.items() if state.is_member is None]
        if params.if_settled and unsure:
            raise Definite(f"it is unknown whether {', '.join(unsure)} is a member")
        if params.nodes:
            return [*params.nodes]

        # The last machines are the spares, which come before those that have been members.
        outsiders = [name for name, state in nodes.items() if state.is_member is False][-params.spares :]
        if len(outsiders) < params.spares:
            raise Definite(f"only {len(outsiders)} machines are no members")
        return outsiders

    async def _down(self, names: Sequence[str]) -> None:
        cluster = self._cluster
        cluster.set_roster(cluster.roster.changed(names, is_up=False))
        await self._kill(names)

    async def _kill(self, names: Sequence[str]) -> None:
        await asyncio.gather(*map(self._cluster.stop, names))
        what = "the servers did not all die after SIGKILL"
        self._evidence["states"] = await wait_states(self._cluster.nodes, names, {"dead"}, what)

    async def _up(self, names: Sequence[str]) -> None:
        """Start the servers that are dead. With options, restart the others, too."""
        cluster = self._cluster
        options = self._params.options
        before = cluster.roster
        paused = [name for name, state in (await states(cluster.nodes, names)).items() if state == "paused"]
        if paused and not options:
            raise UsageError(f"{paused[0]} is paused", "heal that fault")

        # All spares become members first, so that each starts with the others as its peers.
        spares = [name for name in names if name in cluster.unused_spares]
        cluster.set_roster(before.changed(spares, is_member=True))
        try:
            await self._reconfigure(names)
        except UsageError:
            cluster.set_roster(before)
            raise

        if options:
            await self._kill(names)
        cluster.set_roster(cluster.roster.changed(names, is_up=True))
        self._evidence = await restart_dead(cluster, names)

    async def _reconfigure(self, names: Sequence[str]) -> None:
        system = self._cluster.system
        if isinstance(system, CanBeOperated):
            for name in names:
                await system.reconfigure(self._cluster.nodes[name], self._params.options)
        elif self._params.options:
            raise UsageError(f"the nodes of {system.name} have no options of their own", "use a description")

    async def _change_members(self, names: Sequence[str]) -> dict[str, Any]:
        """Remove or add the nodes one after the other. Return what the history records if one takes too long."""
        params = self._params
        cluster = self._cluster
        runs_on = params.runs_on and isinstance(cluster.system, CanDismiss)
        is_adding = params.step == "add"
        members = MemberSteps(cluster, self._held, self._isolated)
        self._members = members

        await self._look_for_removed()
        if not is_adding:
            await members.note_if_gone(names)
        for name in names:
            if cluster.roster.nodes[name].is_member is is_adding:
                continue
            try:
                async with asyncio.timeout(params.limit_s):
                    await (members.add(name) if is_adding else members.remove(name, runs_on=runs_on))
            except TimeoutError:
                why = f"{name} was not {'added' if is_adding else 'removed'} within {params.limit_s:g} s"
                return {UNDONE: members.last_error, "note": why, "hits": {}}

        self._evidence = {"members": cluster.roster.members, "states": await states(cluster.nodes, names)}
        return {}

    async def _look_for_removed(self) -> None:
        """Note the removed nodes that are members again by themselves. The step then finds their state unknown."""
        cluster = self._cluster
        roster = cluster.roster
        removed = cluster.must_stay_out
        if not (removed and roster.serving) or self._is_disturbed():
            return

        listed = await listed_again(cluster, removed, roster.serving, needs_write=True)
        if listed is not None and not self._is_disturbed():
            self._came_back = listed
            cluster.set_roster(cluster.roster.changed(listed, is_member=None))

    def _is_disturbed(self) -> bool:
        return any(resource in HEALTH for other in self.neighbours() for resource in other.family.resources)

    def _held(self) -> set[str]:
        held: set[str] = set()
        for other in self.neighbours():
            if other.family.disturbs_servers:
                held.update(other.nodes or self._cluster.nodes)
        return held

    def _isolated(self) -> set[str]:
        """Return the nodes that a partition keeps from hearing a majority of the members."""
        members = self._cluster.roster.members
        cuts = [other.fault.cut for other in self.neighbours() if isinstance(other.fault, Cut)]
        unheard = {name: {source for cut in cuts for source in cut.get(name, ())} for name in members}
        return {name for name in members if 2 * len(unheard[name].intersection(members)) >= len(members)}


def _sentence(fault: FaultWindow) -> str:
    params = fault.params
    options = [f"{name}={plain(value)}" for name, value in dict(params.get("options") or {}).items()]
    what = f"{plain(params.get('step'))} {plain(params.get('nodes'))}"
    return sentences.joined(what, *options, plain(params.get("note")))


FAMILY = Family(
    name=OPERATE,
    summary="stops, starts, removes, adds or moves nodes for good, as an operator does",
    params=OperateParams,
    choose=choose,
    build=Operate,
    effects=(Effect.RESTARTS, Effect.KILLS, Effect.REPLACES_NODE, Effect.CHANGES_NAMES),
    resources=("roster",),
    cluster_wide=True,
    needs=HasMembership,
    tables="[members]",
    why_not_in_all="its steps make sense only in a sequence; write them into a schedule",
    wording=Wording(_sentence),
)
