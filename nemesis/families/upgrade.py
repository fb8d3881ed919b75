"""Upgrade: one server is ended, and the heal starts the next version on the same data.

Each fault changes one node, so the cluster works with two versions between the faults. A node goes back to the old
version only where upstream supports that. Otherwise, when all nodes are upgraded, further faults only restart them.

The fault is verified by the exit of the old server, and by the version that the node reports after the heal.
"""

from __future__ import annotations

import signal
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any, Final, Literal

from kingslayer.api.errors import FaultError
from kingslayer.api.protocols import Cluster, HasUpgrades
from kingslayer.history.effects import Effect
from kingslayer.nemesis import sentences
from kingslayer.nemesis.family import HEALTH, Family, Wording
from kingslayer.nemesis.measure import LOGS, restart_dead, signal_servers, until, wait_states
from kingslayer.nemesis.targets import Params
from kingslayer.platforms.signals import SIGKILL

VERSION_POLLS_MAX: Final = 3000
"""The number of polls (about a minute) for a restarted server's version. Some report it only once they are ready."""


class UpgradeParams(Params, frozen=True):
    """One server is stopped, and the heal starts the next version on the same data. So the cluster runs mixed versions.

        kingslayer run etcd:3.5.1 --nemesis upgrade,kill

    The next version is the one that `kingslayer systems` lists after the current one, or the one that you give with
    [`--upgrade-to`](builds.md#upgrade-to-your-build). The fault supports etcd, ZooKeeper, Consul, NATS, Redis, Redlock,
    and descriptions with [`[upgrade]`](description.md#upgrade). Some upgrades skip releases, such as NATS 2.10 to 2.15,
    so read the upstream upgrade notes before you report a bug.
    """

    order: tuple[str, ...]
    """The first of these nodes that still has the old version is upgraded."""
    end: Literal["kill", "stop"] = "kill"
    """`kill` sends SIGKILL. `stop` sends SIGTERM first, and waits for about ten seconds."""
    back: bool = False
    """Whether to downgrade the first node that has the new version instead.

    Built-in systems allow that if the versions differ only in the patch number.
    """

    def __post_init__(self) -> None:
        if not self.order:
            raise ValueError("`order` is empty, so no node would be upgraded; name at least one node")

    def named(self) -> set[str]:
        return set(self.order)


def choose(random: Random, nodes: Sequence[str]) -> UpgradeParams:
    """Choose a random node order, SIGKILL or a graceful stop, and whether to downgrade instead."""
    order = tuple(random.sample(list(nodes), len(nodes)))
    return UpgradeParams(order, random.choice(("kill", "stop")), back=random.random() < 0.2)


class Upgrade:
    """A fault that stops one server. The heal restarts it on the same data with the other version."""

    def __init__(self, cluster: Cluster, params: UpgradeParams) -> None:
        assert isinstance(cluster.system, HasUpgrades)
        self._cluster = cluster
        self._system = cluster.system
        self._end = params.end
        old = [name for name in params.order if name not in self._system.upgraded]
        new = [name for name in params.order if name in self._system.upgraded]
        wants_downgrade = params.back or not old
        self._goes_back = self._system.may_go_back and bool(new) and wants_downgrade
        if self._goes_back:
            self._targets = new[:1]
            self._version = cluster.system.version
        else:
            self._targets = (old or new)[:1]  # if all are upgraded, one is only restarted
            self._version = self._system.next_version

    async def inject(self) -> dict[str, Any]:
        """End the server. One that does not follow a request to stop in time is killed."""
        if self._end == "stop":
            await signal_servers(self._cluster.nodes, self._targets, signal.SIGTERM)
            # `verify` serves as the wait for the exit. SIGKILL does nothing to a server that has already gone.
            with suppress(FaultError):
                await self.verify()
        await signal_servers(self._cluster.nodes, self._targets, SIGKILL)
        return {"nodes": self._targets, "to": self._version}

    async def verify(self) -> dict[str, Any]:
        return {
            "states": await wait_states(
                self._cluster.nodes, self._targets, {"dead"}, "a server did not stop for its upgrade"
            )
        }

    async def heal(self) -> dict[str, Any]:
        """Start the other version, and wait until the server reports it. The recovery checker judges a crash.

        The set `upgraded` tells the system which version to start on a node.
        """
        node = self._cluster.nodes[self._targets[0]]
        if self._goes_back:
            self._system.upgraded.discard(node.name)
        else:
            self._system.upgraded.add(node.name)
        evidence = await restart_dead(self._cluster, self._targets)

        async def find_mismatches() -> list[str]:
            try:
                evidence["version"] = await self._system.running_version(node)
            except OSError as error:
                return [] if await node.state() == "dead" else [f"the server does not report its version: {error}"]
            return [] if evidence["version"] == self._version else [f"the server reports version {evidence['version']}"]

        await until(
            find_mismatches, f"{node.name} does not run version {self._version}", LOGS, polls_max=VERSION_POLLS_MAX
        )
        return evidence


FAMILY = Family(
    name="upgrade",
    summary="stops one server after the other, and starts the next version on its data",
    params=UpgradeParams,
    choose=choose,
    build=Upgrade,
    effects=(Effect.RESTARTS, Effect.KILLS),
    resources=HEALTH,  # the new server must be able to serve
    cluster_wide=True,
    needs=HasUpgrades,
    tables="[upgrade]",
    why_not_in_all="it tests a second version; ask for it by name",
    wording=Wording(partial(sentences.listing, but=["back"])),
)
