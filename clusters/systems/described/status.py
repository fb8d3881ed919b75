"""The table [status]: asks a node for its role, its term and its leader."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Literal

import msgspec

from kingslayer.api.errors import ContractError, OpError, UsageError
from kingslayer.api.nodes import node_named
from kingslayer.api.protocols import Node, NodeStatus
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.description import Description
from kingslayer.clusters.systems.described.exchanges import shown
from kingslayer.clusters.systems.described.first_calls import PATIENCE_S, PAUSE_S
from kingslayer.clusters.systems.described.program import ProgramChannel
from kingslayer.clusters.systems.described.requests import Request, RequestTable, ResponsePath
from kingslayer.clusters.systems.described.steps import succeed
from kingslayer.clusters.systems.described.tables import table
from kingslayer.clusters.systems.described.templates import Values
from kingslayer.clusters.systems.shared.answers import answers

ROLES: Final = {
    **dict.fromkeys(("leader", "primary", "master", "true"), "leader"),
    **dict.fromkeys(("follower", "secondary", "replica", "standby", "false"), "follower"),
    **dict.fromkeys(("candidate", "precandidate"), "candidate"),
    **dict.fromkeys(("learner", "nonvoter", "observer"), "learner"),
}
"""Maps common role names to kingslayer's four roles. Keys are lower case, without a prefix as in "StateLeader"."""


class _StatusTable(RequestTable, kw_only=True):
    request: str = ""
    role: str | None = None
    term: str | None = None
    leader: str | None = None
    applied: str | None = None
    id: str | None = None
    roles: dict[str, Literal["leader", "follower", "candidate", "learner"]] = msgspec.field(default_factory=dict)
    atomic: bool = False


class Status:
    """Fetches a node's status with an HTTP request, or else through the client program.

    Args:
        values: returns the values of the placeholders for a node.
        program: returns a channel to a new process of the client program.

    Raises:
        UsageError: the description is wrong.
    """

    def __init__(
        self, description: Description, values: Callable[[Node], Values], program: Callable[[str, Node], ProgramChannel]
    ) -> None:
        where = description.where("status")
        self.where = where
        given = table(description.status, _StatusTable, where)
        self._table = given
        self._values = values
        self._program = program
        known = description.placeholders
        self._request = Request(given, description.client, known, where) if given.request else None
        role_source = given.role if given.request else description.client.program
        if role_source is None:
            raise UsageError(
                f"{where} needs the keys `request` and `role`", 'add request = "GET :7000/status" and role = "/role"'
            )
        if given.atomic and given.request and given.term is None:
            raise UsageError(
                f"{where} has atomic = true, but no `term`",
                'give the location of the term in the response, as in term = "/term"',
            )
        texts = {"role": given.role, "term": given.term, "leader": given.leader, "applied": given.applied}
        templates.check(given.id, known, f"{where} id")
        if given.id is not None and given.id.startswith("/"):
            texts["id"] = given.id
        self._paths = {
            name: ResponsePath(text, known, f"{where} {name}") for name, text in texts.items() if text is not None
        }
        self._has_warned = False
        self._nodes: Sequence[Node] = ()
        self._names: dict[str, str] = {}
        self._idle: dict[str, ProgramChannel] = {}

    async def reset(self, nodes: Sequence[Node]) -> None:
        """Switch to a newly booted cluster, and forget the node ids and client programs of the previous one.

        If [status] sets `atomic`, wait until the new nodes report plausible statuses.

        Raises:
            ContractError: they stay implausible, so a run would report a false anomaly.
        """
        idle = self._idle
        self._idle = {}
        self._nodes = nodes
        await asyncio.gather(*(channel.close() for channel in idle.values()))
        self._names = {}
        if self._table.id is not None and "id" not in self._paths:
            self._names = {templates.fill(self._table.id, self._values(node)): node.name for node in nodes}
        loop = asyncio.get_running_loop()
        end_s = loop.time() + PATIENCE_S
        while self._table.atomic and (error := await self._implausibility()):
            if loop.time() >= end_s:
                raise error
            await asyncio.sleep(PAUSE_S)

    async def _implausibility(self) -> ContractError | None:
        try:
            statuses = {node.name: await asyncio.wait_for(self.ask(node), PATIENCE_S) for node in self._nodes}
        except (OSError, OpError):
            return None  # the boot asks again, and explains this
        leaders = {name: status.leader for name, status in statuses.items() if status.role == "leader"}
        if len(leaders) == len(statuses) > 1:
            hint = "check `role` and `roles`, and that the command in [server] joins the nodes into one cluster"
            return ContractError(f"{self.where} role: every node of the new cluster reports that it leads", hint)
        for name, named in leaders.items():
            if named not in (None, name):
                what = f"{self.where} leader: {name} has the role leader, but names {named} as the leader"
                return ContractError(what, "check `role` and `id`: {index} counts from 1, and {index0} from 0")
        return None

    async def ask(self, node: Node) -> NodeStatus:
        """Return a node's role, term, leader and applied index."""
        fields = await (self._by_program(node) if self._request is None else self._by_http(self._request, node))
        if "id" in fields:
            self._names[str(fields["id"])] = node.name
        term = self._integer(fields, "term", "term")
        applied = self._integer(fields, "applied", "applied index")
        leader = self.name_of(fields.get("leader"))
        role = self._role(fields.get("role"))
        if (
            role == "leader"
            and leader is None
            and fields.get("leader") not in (None, "", 0, -1)
            and not self._has_warned
        ):
            self._has_warned = True
            what = f"{self.where} id: {node.name} leads, and calls the leader {shown(fields['leader'])}"
            logging.getLogger(__name__).warning("warning: %s, which is not the id of any node", what)
        return NodeStatus(role, term, leader, applied, atomic=self._table.atomic)

    async def leader(self, nodes: Sequence[Node]) -> Node | None:
        """Return the node that reports itself as leader; None unless there is exactly one."""
        statuses = await answers(self.ask, nodes)
        leading = [node for node in nodes if node.name in statuses and statuses[node.name].role == "leader"]
        return leading[0] if len(leading) == 1 else None

    def _integer(self, fields: Mapping[str, Any], key: str, what: str) -> int | None:
        try:
            number: int | None = msgspec.convert(fields.get(key), int | None, strict=False)
        except msgspec.ValidationError:
            raise ContractError(
                f"{self.where} {key}: the {what} {shown(fields[key])} is not an integer",
                f"check that `{key}` gives the location of the {what} in the response",
            ) from None
        return number

    @property
    def has_ids(self) -> bool:
        """Whether [status] has an `id` key, which maps the server's own node ids to kingslayer's nodes."""
        return self._table.id is not None

    def ids(self) -> Mapping[str, str]:
        """Return the ids that the nodes had when they last answered, by name."""
        return {name: known for known, name in self._names.items()}

    def name_of(self, leader: Any) -> str | None:
        """Translate the leader id or address that a server reports into a node name; None if it reports no leader.

        Raises:
            ContractError: the description does not say how the server names its nodes.
        """
        if leader in (None, ""):
            return None
        if self._table.id is not None:
            return self._names.get(str(leader))  # 0 or -1 may stand for nobody
        if (name := node_named(str(leader), self._nodes)) is None:
            hint = 'say how the server names its nodes, as in id = "{index}"'
            raise ContractError(
                f"{self.where} leader: the server reports the leader {shown(leader)}, "
                "which is not the name or address of a node",
                hint,
            )
        return name

    def _role(self, role: Any) -> str:
        text = role if isinstance(role, str) else shown(role)
        found = self._table.roles.get(text) or ROLES.get(re.sub(r"^state|[ _-]", "", text.lower()))
        if found is None:
            hint = f'correct its location, or map it to a known role, as in roles = {{ {shown(text)} = "follower" }}'
            raise ContractError(
                f"{self.where} role: the server reports the role {shown(role)}, which kingslayer does not know", hint
            )
        return found

    async def _by_http(self, request: Request, node: Node) -> Mapping[str, Any]:
        values = self._values(node)
        reply = await succeed(request, values)
        fields = {name: path.read(reply, values, may_lack=name == "leader") for name, path in self._paths.items()}
        return {name: value for name, value in fields.items() if value is not msgspec.UNSET}

    async def _by_program(self, node: Node) -> Mapping[str, Any]:
        """Ask the client program for a status. Each node's process is reused until it fails."""
        idle = self._idle.pop(node.name, None)
        channel = idle or self._program("status", node)
        try:
            if idle is None:
                await channel.open()
            fields = await channel.call("status", {})
            if not isinstance(fields, dict):
                raise ContractError(
                    f"{channel.source} answered the request `status` with {shown(fields or None)}, "
                    "which is not a JSON object",
                    "make the program answer with an object that has the fields role, term and leader",
                )
            self._idle.setdefault(node.name, channel)
            return fields
        finally:
            if self._idle.get(node.name) is not channel:
                await channel.close()
