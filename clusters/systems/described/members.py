"""The table [members]: takes a node out of the cluster, and adds it again with an empty disk; see HasMembership."""

from __future__ import annotations

import asyncio
import itertools
import math
import re
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from typing import Annotated, Any, Final, Protocol

import msgspec

from kingslayer.api.errors import ClusterError, OpError, UsageError, unreadable
from kingslayer.api.member_changes import RemovalRefused
from kingslayer.api.nodes import Node, assertions_file
from kingslayer.clusters.systems.described.description import MEMBER_ID, OF_A_MEMBER, Description
from kingslayer.clusters.systems.described.exchanges import excerpt
from kingslayer.clusters.systems.described.status import StatusFetcher
from kingslayer.clusters.systems.described.steps import Question, SendStep, step_of
from kingslayer.clusters.systems.described.tables import Step, shape, table
from kingslayer.clusters.systems.described.templates import Values
from kingslayer.clusters.systems.shared.members import ANSWER_TIMEOUT_S, CHANGE_TIMEOUT_S, POLL_S, erase
from kingslayer.clusters.systems.shared.server import LOG, log_tail

KEPT: Final = (LOG, assertions_file("*"), "lost+found", ".kingslayer-canary")
"""The files that are kept when a removed member's data is erased: evidence, and files that are not the server's."""

REFUSAL_S: Final = 8.0
"""A removal is refused if its requests fail for this long. etcd refuses for five seconds after a member has joined."""
LEADER_REFUSAL_S: Final = 1.5
"""The same for the leader, which many servers never remove."""


class MembersTable(msgspec.Struct, kw_only=True):
    """How members leave and join, for [`--nemesis membership`](faults.md#membership).

    The table needs `announce` or `add`, or else `join` or `first` in `[server]`, and does not work with a compose file.
    With `announce` or `add`, a removed member must not come back by itself.

    kingslayer sends each [step](#steps) to one node after the other until it succeeds, so it need not know the leader.
    A step may be repeated: list an error such as "already a member" under `ok`. `{ip}` is the node that is asked.
    `{member.name}`, `{member.ip}`, `{member.index}`, `{member.index0}` and `{member.peer}` describe the node that
    leaves or joins.

    A joining node starts with `join` of `[server]`, or else with `start`. There, `{peers}`, `{others}` and `{count}`
    include the nodes that the fault `membership` has removed, but no spares, and none that `remove` has.
    """

    list: Annotated[Any, shape("member-list")]
    """The step that returns the members. Every node must answer it."""
    remove: Step
    """The step that removes a member.

    kingslayer deletes its data once a majority no longer lists it. If the step fails on every node for 8 s, the removal
    counts as refused, and the run goes on.
    """
    announce: Annotated[Any, shape("steps")] = None
    """The step, or a list of tables for several, that adds the member before its server starts, as etcd requires."""
    add: Annotated[Any, shape("steps")] = None
    """The step, or a list of tables for several, that adds or promotes the member after its server has started."""
    committed: bool = False
    """Whether `remove` succeeds only after the change is committed.

    A removal then counts as soon as the node that accepted it no longer lists the member, which exposes a new leader
    that drops the change.
    """


class MemberLocations(msgspec.Struct, kw_only=True):
    """Where the response to `list` has the members.

    Each must contain its node's address or name, or equal its `{index}`.
    """

    result: str = ""
    """The location of an array, an object, or lines of text; by default the whole response.

    Each entry of an object has the locations `/key` and `/value`.
    """
    node: str = ""
    """The location of the member's own address within an entry, if the entry also mentions other nodes."""
    id: str = ""
    """The location of `{member.id}` within an entry."""


class MembershipHost(Protocol):
    """The subset of DescribedSystem's interface that membership changes and admin actions need."""

    @property
    def nodes(self) -> Sequence[Node]:
        """All nodes of the run."""

    def values(self, node: Node) -> Values:
        """Return a node's values for the TOML file's placeholders, such as {ip} and {peers}."""

    async def start_anew(self, node: Node, contact: Node) -> None:
        """Start a node with an empty folder, and let it join the cluster through `contact`."""

    async def ready(self, node: Node) -> bool:
        """Return whether the node passes its `ready` check."""


class DescribedMembers:
    """Adds and removes cluster members with the requests or commands in [members], trying the nodes in turn.

    Attributes:
        has_ids: whether the `list` step gives a path to each member's id.
        outsiders: the spares, and the nodes that an operator's step has removed.

    Raises:
        UsageError: the description is wrong.
    """

    def __init__(self, description: Description, host: MembershipHost, status: StatusFetcher | None = None) -> None:
        self._description = description
        self._host = host
        self._status = status
        where = description.where("members")
        self.where = where
        settings = table(description.members, MembersTable, where)
        server = description.server
        if server.compose is not None:
            raise UsageError(
                f"{where} does not work with a compose file", "use `image` and `start` in [server] instead of `compose`"
            )

        if all(step is None for step in (settings.announce, settings.add, server.join, server.first)):
            hint = "add an `announce` or `add` step to [members], or a `join` command to [server]"
            raise UsageError(f"{where} does not say how a node joins the cluster", hint)

        # Each path defaults to "", which selects the whole response or the whole list item.
        self._list = Question(settings.list, description, f"{where} list", MemberLocations)
        self.has_ids = isinstance(settings.list, dict) and "id" in settings.list
        placeholders = (*OF_A_MEMBER, MEMBER_ID) if self.has_ids else OF_A_MEMBER
        self._remove = step_of(settings.remove, description, f"{where} remove", placeholders)
        self._announce = _steps(settings.announce, description, f"{where} announce", OF_A_MEMBER)
        self._add = _steps(settings.add, description, f"{where} add", placeholders)
        self._is_answer_committed = settings.committed
        self.reset()

    def reset(self) -> None:
        """Forget the changes of an earlier cluster."""
        self._leaving: set[str] = set()  # asked to leave, and not known to be members again
        self._removed: set[str] = set()  # of those, the ones whose removal was confirmed
        self._joining: set[str] = set()  # of those, the ones that were started anew
        self._has_replaced_member = False
        self.outsiders: Collection[str] = ()

    async def members(self, node: Node) -> frozenset[str]:
        """Return the names of the members that a node lists."""
        return frozenset(await self.ids(node))

    async def ids(self, node: Node) -> dict[str, Any]:
        """Ask a node for the members, and return the id of each by its name.

        A list may lack one node, or as many as were asked to leave. A shorter one is rejected as misparsed. Trusting it
        could erase the data of a node that is still a member.

        Raises:
            OSError, OpError: the node returns no usable list.
        """
        values = self._host.values(node)
        paths = self._list.paths
        nodes = self._host.nodes
        listed = paths["result"].read(await self._list.step(values), values)
        ids_by_name = {}
        for item in _items(listed):
            if name := _node_in(paths["node"].read_item(item, values), nodes):
                ids_by_name[name] = paths["id"].read_item(item, values)

        count = len(nodes) - len(self.outsiders)
        leaving = self._leaving.difference(self.outsiders)
        if len(ids_by_name) < max(1, count - max(1, len(leaving))):
            raise unreadable(
                f"{self.where} list: the member list contains only {len(ids_by_name)} of {count} nodes: "
                f"{excerpt(listed)}"
            )
        return ids_by_name

    async def remove(self, node: Node) -> None:
        """Remove a member, and erase its data once a majority of the members no longer lists it."""
        await self._dismiss(node, await self._leader(node), refusal_s=math.inf)
        await _erase_data(node)

    async def dismiss(self, node: Node) -> None:
        """See CanDismiss.

        Raises:
            RemovalRefused: every request has failed, and no list has changed.
        """
        leader = await self._leader(node)
        refusal_s = LEADER_REFUSAL_S if leader is node else REFUSAL_S
        await self._dismiss(node, leader, refusal_s=refusal_s, trusts_answer=self._is_answer_committed)

    async def _leader(self, node: Node) -> Node | None:
        """Return the leader among `node` and the other members; None if it is unknown."""
        if self._status is None:
            return None
        return await self._status.leader([node, *self._others(node)])

    async def _dismiss(self, node: Node, leader: Node | None, *, refusal_s: float, trusts_answer: bool = False) -> None:
        """Ask for a member's removal until a majority of the members no longer lists it.

        With `trusts_answer`, it is enough that another member has accepted the request and no longer lists it.

        The leader is asked first. If it is cut off, a follower's answer may take until the leader has stepped down.
        """
        members = sorted([*self._others(node), node], key=lambda member: member is not leader)
        clock = asyncio.get_running_loop().time
        refused_at_s = clock() + refusal_s
        confirmed_by: set[str] = set()
        refusals: dict[str, str] = {}

        async def leave(asked: Node) -> None:
            nonlocal refused_at_s
            has_refused_before = refusals.pop(asked.name, None) is not None
            ids = await self.ids(asked)
            if node.name not in ids:
                if asked is not node:  # its own list is no confirmation
                    confirmed_by.add(asked.name)
                if len(confirmed_by) <= (len(members) - 1) // 2:  # a majority of those that stay
                    raise _NoMajorityYet
                return

            confirmed_by.discard(asked.name)
            try:
                await self._remove(self._step_values(node, asked, ids))
            except OSError as error:
                refusals[asked.name] = str(error)
                have_all_refused = has_refused_before and len(refusals) == len(members)
                if have_all_refused and clock() >= refused_at_s:
                    answers = "; ".join(f"{name}: {why}" for name, why in sorted(refusals.items()))
                    raise RemovalRefused(f"{self.where}: the removal of {node.name} was refused: {answers}") from None
                raise

            refused_at_s = math.inf
            if trusts_answer and asked is not node and node.name not in await self.ids(asked):
                return
            # An accepted request proves nothing yet, and may take long. The retry reads the list again.
            raise OSError(f"its member list still contains {node.name}")

        self._leaving.add(node.name)
        self._joining.discard(node.name)
        await self._retry_on_nodes(members, leave, f"{node.name} could not be removed")
        self._removed.add(node.name)

    async def add(self, node: Node) -> None:
        """Add a node to the cluster, or go on with a join that was interrupted."""
        is_untouched = node.name not in self._removed and await node.state() == "running"
        if not (is_untouched and await self._is_member(node)):
            await self._join(node)
            self._has_replaced_member = True

        for names in (self._leaving, self._removed, self._joining):
            names.discard(node.name)

    async def _join(self, node: Node) -> None:
        """Let a node join with an empty disk. If its server exits while joining, retry through the next node.

        The steps in `announce` run before its server starts, and those in `add` afterwards.
        """
        others = self._others(node)
        living = [other for other in others if await other.state() != "dead"]
        for contact in living or others:
            # A server that is already joining may have acknowledged writes, so it keeps its data.
            if node.name not in self._joining or await node.state() == "dead":
                await self.remove(node)  # an earlier try may have added it
                for step in self._announce:
                    await self._retry_on_nodes(
                        others, partial(self._run_step, step, node), f"{node.name} could not be announced"
                    )
                await self._host.start_anew(node, contact)
                self._joining.add(node.name)

            try:
                for step in self._add:
                    await self._retry_on_nodes(
                        others, partial(self._run_step, step, node), f"{node.name} could not be added", node
                    )
                await self._retry_on_nodes(
                    others, partial(self._require_joined, node), f"{node.name} did not join", node
                )
                return
            except _ServerExited:
                continue

        raise ClusterError(
            f"{self.where}: the server of {node.name} exited each time it tried to join the cluster",
            await log_tail(node),
        )

    async def _is_member(self, node: Node) -> bool:
        """Return whether the first other node that answers lists `node` as a member."""
        listed: set[str] = set()

        async def read_members(asked: Node) -> None:
            listed.update(await self.ids(asked))

        await self._retry_on_nodes(self._others(node), read_members, f"no node said whether {node.name} is a member")
        return node.name in listed

    async def _run_step(self, step: SendStep, node: Node, asked: Node) -> None:
        """Send the node `asked` a request or command of [members] about `node`, with the current member ids."""
        await step(self._step_values(node, asked, await self.ids(asked)))

    async def _require_joined(self, node: Node, asked: Node) -> None:
        """Raise OSError unless `asked` lists `node` as a member, and `node` is ready."""
        if node.name not in await self.ids(asked):
            raise OSError(f"its member list does not contain the new member {node.name}")
        if not await self._host.ready(node):
            raise OSError(f"its member list contains the new member, but the `ready` check fails on {node.name}")

    def _step_values(self, member: Node, asked: Node, ids: Values) -> Values:
        """Return the placeholder values of a step that goes to `asked`. The {member.*} values describe `member`."""
        member_values = self._description.member_values(self._host.values(member))
        return {**self._host.values(asked), **member_values, MEMBER_ID: ids.get(member.name, "")}

    def _others(self, node: Node) -> list[Node]:
        """Return the other members. A removed node may run on, but its list of members is stale."""
        excluded = {node.name, *self._removed, *self.outsiders}
        return [other for other in self._host.nodes if other.name not in excluded]

    async def _retry_on_nodes(
        self, nodes: Sequence[Node], ask: Callable[[Node], Awaitable[None]], failure: str, joining: Node | None = None
    ) -> None:
        """Call `ask` on the nodes in turn until it succeeds.

        Raises:
            ClusterError: it does not within CHANGE_TIMEOUT_S. The message has the last answer of each node.
            _ServerExited: the server of the `joining` node has ended.
        """
        loop = asyncio.get_running_loop()
        reasons = {}
        deadline_s = loop.time() + CHANGE_TIMEOUT_S
        for asked in itertools.cycle(nodes):
            try:
                async with asyncio.timeout(ANSWER_TIMEOUT_S):
                    return await ask(asked)
            except _NoMajorityYet:
                reasons[asked.name] = "it has made the change, but no majority has confirmed it"
            except (OSError, OpError) as error:
                reasons[asked.name] = str(error) or "no answer in time"
            if joining is not None and await joining.state() == "dead":
                raise _ServerExited
            if loop.time() >= deadline_s:
                break
            # The first round has no pauses, to reach a leader that is about to step down.
            has_asked_all = len(reasons) == len(nodes)
            if has_asked_all:
                await asyncio.sleep(POLL_S)

        last_results = "; ".join(f"{name}: {reason}" for name, reason in reasons.items())
        hint = (
            "check the requests in [members]. kingslayer retries them, "
            "so if the server answers a repeated request with a different status, add that status to `ok`"
        )
        if self._has_replaced_member:
            hint = "the same steps have replaced a member earlier in this run, so look for the cause in the nodes' logs"
        raise ClusterError(
            f"{self.where}: {failure} within {CHANGE_TIMEOUT_S:g} s. Last result from each node: {last_results}", hint
        )


class _NoMajorityYet(Exception):
    """Raised to keep polling: one node has confirmed the membership change, but a majority has not yet."""


class _ServerExited(Exception):
    """Raised if a node's server exits while it is joining the cluster."""


async def _erase_data(node: Node) -> None:
    """Delete everything in a removed member's folder except KEPT, so that the node can join as a new member."""
    top_level = [f"{node.folder}/", "-mindepth", "1", "-maxdepth", "1"]
    except_kept = [word for name in KEPT for word in ("!", "-name", name)]
    await erase(node, ["find", *top_level, *except_kept, "-exec", "rm", "-rf", "{}", "+"])


def _steps(raw: Any, description: Description, where: str, extra_placeholders: Sequence[str]) -> list[SendStep]:
    """Parse an optional TOML value that holds one request or command, or a list of them, into callables."""
    if raw is None:
        return []
    # A list of strings is a single command.
    are_several = isinstance(raw, list) and raw and all(isinstance(item, dict) for item in raw)
    return [step_of(item, description, where, extra_placeholders) for item in (raw if are_several else [raw])]


def _items(listed: Any) -> Sequence[Any]:
    """Return the entries of a JSON array, the pairs of a JSON object, or the lines of a text."""
    if isinstance(listed, dict):
        return [{"key": key, "value": value} for key, value in listed.items()]
    return listed if isinstance(listed, list) else str(listed).splitlines()


def _node_in(entry: Any, nodes: Sequence[Node]) -> str | None:
    """Return the node that a member list entry refers to, matching by IP, then by name, then by index.

    Return None if the entry names no node, or several.
    """
    text = entry if isinstance(entry, str) else msgspec.json.encode(entry).decode()
    for pattern in (r"(?<![\w.]){ip}(?!\w)", r"(?<!\w){name}(?!\w)", r"\A{index}\Z"):
        named = [
            node.name
            for index, node in enumerate(nodes, 1)
            if re.search(pattern.format(ip=re.escape(node.ip), name=node.name, index=index), text)
        ]
        if named:
            return named[0] if len(named) == 1 else None
    return None
