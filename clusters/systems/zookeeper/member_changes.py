"""Nodes leave a running ensemble and join it again as new members, by ZooKeeper's dynamic reconfiguration."""

from __future__ import annotations

import asyncio
import re
import time
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from typing import ClassVar, Final, NamedTuple, TypeVar

from kingslayer.api.errors import ClusterError, OpError, UsageError
from kingslayer.api.protocols import Node
from kingslayer.clusters.systems.shared.members import ANSWER_TIMEOUT_S, CHANGE_TIMEOUT_S, DATA, POLL_S, erase
from kingslayer.clusters.systems.shared.server import ServerSystem
from kingslayer.platforms.signals import SIGKILL

T = TypeVar("T")

RECONFIGURABLE: Final = {"reconfigEnabled": "true", "skipACL": "yes"}
"""Without skipACL, only a super user may change the members. No workload uses access control."""
NUMBER_MAX: Final = 255
JOINED_TIMEOUT_S: Final = 60.0


class Ensemble(NamedTuple):
    """The members as one server knows them: by address the number of each, and the version of this list."""

    numbers: dict[str, int]
    version: int


def ensemble_in(reply: str) -> Ensemble:
    """Return the members in a server's answer to "conf".

    Raises:
        OSError: it names none, because the server does not serve.
    """
    if not (version := re.search(r"^version=([0-9a-f]+)$", reply, re.MULTILINE)):
        raise OSError(f"the server's answer to `conf` has no member list: {reply.strip()[:100]}")
    servers = re.findall(r"^server\.(\d+)=([^:]+):", reply, re.MULTILINE)
    return Ensemble({ip: int(number) for number, ip in servers}, int(version[1], 16))


class MemberChanges(ServerSystem):
    """The base of the system ZooKeeper with the capability CanBeDamaged.

    Attributes:
        replaces_nodes: whether the next boot turns reconfiguration on. Servers then rewrite their configuration files,
            which they do not do by default. So the harness sets it only for runs whose faults need it.
    """

    files: ClassVar = {
        "log": (f"{DATA}/version-2/log.*",),
        "database": (f"{DATA}/version-2/snapshot.*", f"{DATA}/version-2/log.*"),  # a short run writes no snapshot
        "snapshot": (f"{DATA}/version-2/snapshot.*",),
    }
    replaces_nodes = False
    _last_number = 0

    @abstractmethod
    async def ensemble(self, node: Node) -> Ensemble:
        """Ask a server for the members.

        Raises:
            OSError: it does not tell them.
        """

    @abstractmethod
    async def configure(self, node: Node, numbers: Mapping[str, int]) -> None:
        """Write a server's number and configuration. `numbers` has all members by address, also this one."""

    @abstractmethod
    def member_line(self, ip: str, number: int) -> str:
        """Return the line of a member in the configuration."""

    async def members(self, node: Node) -> frozenset[str]:
        """See HasMembership."""
        numbers = (await self.ensemble(node)).numbers
        return frozenset(node.name for node in self.nodes if self.host(node) in numbers)

    async def remove(self, node: Node) -> None:
        """See HasMembership. A removed server goes on as a follower without a vote, until it is killed."""

        async def leave(other: Node) -> None:
            numbers, version = await self.ensemble(other)
            if self.host(node) in numbers:
                await self._reconfigure(other, version, leaving=str(numbers[self.host(node)]))

        await self._ask_others(node, leave, f"{node.name} could not be removed")
        await erase(node)

    async def add(self, node: Node) -> None:
        """See HasMembership. The server follows without a vote first, as ZooKeeper's manual describes.

        It gets a new number. With the old one, its empty disk could count in a majority of an old configuration.
        """
        ensemble = await self._ask_others(node, self.ensemble, f"no other node said whether {node.name} is a member")
        numbers = ensemble.numbers
        if self.host(node) not in numbers:
            numbers[self.host(node)] = self._new_number(numbers)
            await node.signal(SIGKILL)
            await erase(node)
            await node.run(["sh", "-c", 'rm -f "$0"/zoo.cfg*', node.folder])
            await self.configure(node, numbers)
            # Flush the new files, so that they survive the fault `power`.
            await node.run(["sh", "-c", f'cd "$0" && sync {DATA}/myid {DATA} zoo.cfg .', node.folder])
        if await node.state() == "dead":
            await self.start(node)
        await self.wait([node], self.ready, "follow as a new member", JOINED_TIMEOUT_S)

        async def join(other: Node) -> None:
            current_numbers, version = await self.ensemble(other)
            if self.host(node) not in current_numbers:
                await self._reconfigure(
                    other, version, joining=self.member_line(self.host(node), numbers[self.host(node)])
                )

        await self._ask_others(node, join, f"{node.name} could not be added")

    async def _reconfigure(self, asked: Node, version: int, **change: str) -> None:
        """Change the members only if they are still at this version, so a late request cannot undo a later change."""
        connection = self.load("connection", "Connection")(self.address(asked))
        try:
            await connection.reconfigure(version, **change)
        finally:
            await connection.close()

    async def _ask_others(self, node: Node, question: Callable[[Node], Awaitable[T]], failure_message: str) -> T:
        """Ask the other nodes in turn, until one answers.

        Raises:
            UsageError: reconfiguration is off.
            ClusterError: no answer within CHANGE_TIMEOUT_S.
        """
        if not self.replaces_nodes:
            raise UsageError(
                f"{failure_message}: ZooKeeper was started without reconfigEnabled",
                "run with --nemesis membership, which turns this setting on",
            )
        reason = "there is no other node"
        deadline_s = time.monotonic() + CHANGE_TIMEOUT_S
        while time.monotonic() < deadline_s:
            for other in (peer for peer in self.nodes if peer.name != node.name):
                try:
                    async with asyncio.timeout(ANSWER_TIMEOUT_S):
                        return await question(other)
                except (OpError, OSError) as error:  # a TimeoutError is an OSError
                    reason = f"{other.name}: {str(error) or 'no answer in time'}"
            await asyncio.sleep(POLL_S)
        hint = "ZooKeeper changes members only while a majority is connected: see the nodes' logs"
        raise ClusterError(f"{failure_message} within {CHANGE_TIMEOUT_S:g} s: {reason}", hint)

    def _new_number(self, numbers: Mapping[str, int]) -> int:
        """Return the next free number. Ids of sessions have one byte for it, so the numbers begin again after 255."""
        self._last_number = self._last_number or len(self.nodes)
        while True:
            self._last_number = self._last_number % NUMBER_MAX + 1
            if self._last_number not in numbers.values():
                return self._last_number
