"""Damage: a file of a dead server is damaged, and the server is started with it. Later the node is replaced.

No crash-tolerant system promises to survive this. A log whose end is missing has forgotten votes that the node gave and
entries that it acknowledged. A cluster that counts on them may break its promises without having a bug. So an anomaly
under this fault only shows how a system handles damage, and the family is used only if it is named.

For the same reason, the heal never restores the original bytes. The server has run on the damaged ones, and may have
made new promises since then. So the node leaves the cluster, and comes back as a new member with an empty disk.

The fault is verified by the file's size and digest before and after. The heal records whether the server still ran.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Any, Final, Literal

import msgspec

from kingslayer.api.errors import FaultError
from kingslayer.api.parts import Damaged
from kingslayer.api.protocols import CanBeDamaged, Cluster
from kingslayer.history.effects import Effect
from kingslayer.nemesis.families.membership import MembershipFault, MembershipParams
from kingslayer.nemesis.families.membership import choose as choose_member
from kingslayer.nemesis.family import Family
from kingslayer.nemesis.measure import log_sizes, require_running, signal_servers, states, wait_states
from kingslayer.platforms.signals import SIGKILL

How = Literal["flip", "truncate", "old", "misplace", "zero", "stale"]
HOWS: Final[tuple[How, ...]] = ("flip", "truncate", "old")
"""The kinds of damage in random plans. Adding one would change the plans of existing seeds."""
NEED_COPIES: Final = ("old", "stale")
FILES: Final = ("log", "database")
AGE_S_MAX: Final = 10.0


class DamageParams(MembershipParams, frozen=True, kw_only=True):
    """One server is killed, its files are damaged, and it starts again. It may refuse to, and the heal replaces it.

    **An anomaly under this fault need not be a bug.** A node whose log lost its end has forgotten votes and entries
    that it acknowledged, so even correct Raft can lose committed data. The fault supports the same systems as
    [membership](#membership). A description also needs `[files]`.
    """

    how: How
    """The kind of damage. Random schedules use only the first three.

    - `flip`: one bit of the newest file is flipped.
    - `truncate`: the newest file is cut off.
    - `old`: all chosen files are rolled back by `age_s`.
    - `misplace`: one chunk of 512 bytes in the newest file is overwritten with the chunk next to it.
    - `zero`: one chunk reads as zeros.
    - `stale`: one chunk is rolled back by `age_s`.
    """
    files: str
    """`log` is the write-ahead log, and `database` is the stored state."""
    share: float = 0.0
    """The position of the damage, as a fraction of what has been written to the newest file."""
    age_s: float = 0.0
    """How long before the kill `old` and `stale` take their copy, up to 10."""

    def __post_init__(self) -> None:
        super().__post_init__()
        needs_age = self.how in NEED_COPIES
        has_valid_age = 0 < self.age_s <= AGE_S_MAX
        if not 0 <= self.share <= 1 or needs_age != has_valid_age:
            raise ValueError(
                f"`share` must be between 0 and 1; `age_s` must be above 0 and at most {AGE_S_MAX:g} if `how` is "
                "'old' or 'stale', and must be left out otherwise"
            )


def choose(random: Random, nodes: Sequence[str]) -> DamageParams:
    """Choose the node, the files and the kind of damage."""
    member = choose_member(random, nodes)
    how = random.choice(HOWS)
    files = random.choice(FILES)
    position: dict[str, Any] = (
        {"age_s": round(random.uniform(0.5, 2), 2)} if how == "old" else {"share": round(random.random(), 3)}
    )
    return DamageParams(member.target, member.nodes, member.otherwise, how=how, files=files, **position)


class Damage:
    """A fault that kills a running server, corrupts its files, and restarts it. The heal replaces the node."""

    def __init__(self, cluster: Cluster, params: DamageParams) -> None:
        self._cluster = cluster
        self._params = params
        self._targets: tuple[str, ...] = ()  # empty until the server is killed: before that there is nothing to heal
        self._damaged: dict[str, Damaged] = {}

    async def inject(self) -> dict[str, Any]:
        """Kill the server, damage its files, and start it.

        Raises:
            FaultError: the server does not run before, or the system has no such files.
            ClusterError: the node refuses.
        """
        params = self._params
        nodes = self._cluster.nodes
        patterns = self._cluster.files.get(params.files)
        # Without membership changes, the heal could not replace the node.
        if not patterns or self._cluster.membership is None:
            known = ", ".join(self._cluster.files) or "none"
            raise FaultError(
                f"this system has no group of files called {params.files!r} that can be damaged",
                f"its groups of files are: {known}",
            )

        await require_running(nodes, params.nodes)
        # The server goes on writing during the sleep, which makes the copies outdated.
        if params.how in NEED_COPIES:
            await asyncio.gather(*(nodes[name].files.copy(patterns) for name in params.nodes))
            await asyncio.sleep(params.age_s)

        self._targets = params.nodes
        await signal_servers(nodes, self._targets, SIGKILL)
        await wait_states(
            nodes,
            self._targets,
            {"dead"},
            "the servers had to be killed before their files are damaged, but did not all die",
        )
        # The log sizes now and at the heal tell the checkers which panics the damage may excuse.
        sizes = await log_sizes(self._cluster, self._targets)
        for name in self._targets:
            self._damaged[name] = await nodes[name].files.damage(params.how, patterns, params.share)
            await self._cluster.restart(name)
        return {"nodes": list(self._targets)} | sizes

    async def verify(self) -> dict[str, Any]:
        """Return the measured damage and the servers' states. A server may either run or refuse to start."""
        return {
            "damaged": msgspec.to_builtins(self._damaged),
            "states": await states(self._cluster.nodes, self._targets),
        }

    async def heal(self) -> dict[str, Any]:
        """Replace the node by a new member with an empty disk. The result includes the server's state before that."""
        before = await states(self._cluster.nodes, self._targets)
        if not self._targets:
            return {"states": before}
        # The injection of a membership fault removes the node, and its heal adds the node again.
        params = MembershipParams("one", self._targets, shares=self._params.shares)
        change = MembershipFault(self._cluster, params, is_repair=True)
        await change.inject()
        await change.verify()
        return {"before": before} | await log_sizes(self._cluster, self._targets) | await change.heal()


FAMILY = Family(
    name="damage",
    summary="damages a dead server's files, and replaces the node later: flip, truncate, old",
    params=DamageParams,
    choose=choose,
    build=Damage,
    effects=(Effect.RESTARTS, Effect.REPLACES_NODE, Effect.DAMAGES_DATA),
    resources=("servers", "flushes", "links", "packets"),  # the heal changes the members
    cluster_wide=True,
    nodes_min=3,
    needs=CanBeDamaged,
    tables="[files] and [members]",
    why_not_in_all="no system promises to survive damage to its files; ask for it by name",
    uses=("files",),
)
