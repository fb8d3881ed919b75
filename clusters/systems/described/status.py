"""The table [status]: asks a node for its role, its term and its leader.

With `atomic = true`, a description promises that a node reads these three at one moment. Checkers then report two
leaders in one term as an anomaly.
"""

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
from kingslayer.clusters.systems.described.exchanges import excerpt
from kingslayer.clusters.systems.described.first_calls import PATIENCE_S, PAUSE_S
from kingslayer.clusters.systems.described.program import ProgramChannel
from kingslayer.clusters.systems.described.requests import RequestTable, RequestTemplate, ResponsePath
from kingslayer.clusters.systems.described.steps import succeed
from kingslayer.clusters.systems.described.tables import table
from kingslayer.clusters.systems.described.templates import Values
from kingslayer.clusters.systems.shared.answers import answers
from kingslayer.text.quoting import command_line

ROLES: Final = {
    **dict.fromkeys(("leader", "primary", "master", "true"), "leader"),
    **dict.fromkeys(("follower", "secondary", "replica", "standby", "false"), "follower"),
    **dict.fromkeys(("candidate", "precandidate"), "candidate"),
    **dict.fromkeys(("learner", "nonvoter", "observer"), "learner"),
}
"""Maps common role names to kingslayer's four roles. Keys are lower case, without a prefix as in "StateLeader"."""
_NO_LEADER: Final = (None, "", 0, -1)
"""What servers report as the leader's id while they know none."""
_NO_ROLE: Final = "null"
"""The key of `roles` for a response without a role. Go and Protocol Buffers leave out a Boolean that is false."""
_REQUEST_HINT: Final = (
    f'correct the request; if only followers omit the role, add roles = {{ {_NO_ROLE} = "follower" }}'
)


class StatusTable(RequestTable, kw_only=True):
    """How to ask a node for its role. The table takes [the keys of a request](#requests), but no command."""

    request: str = ""
    """The request.

    Without it, kingslayer asks [the client program](client-programs.md#methods), and the table may be empty.
    """
    role: str | None = None
    """The [location](#results) of the node's role.

    If the server reports none, as etcd, give the locations of `leader` and `id`: a node that names itself then leads.
    """
    term: str | None = None
    """The location of its term."""
    leader: str | None = None
    """The location of the leader that it knows."""
    applied: str | None = None
    """The location of its applied index.

    Every replica must then [catch up](checks.md#how-replicas-are-compared), and the report plots the indexes.
    """
    id: str | None = None
    """Needed if the server identifies the leader by neither name nor address: a template such as `"{index}"`, or the
    location of the node's own id.
    """
    roles: dict[str, Literal["leader", "follower", "candidate", "learner"]] = msgspec.field(default_factory=dict)
    """Maps your names of roles to kingslayer's: `{ "2" = "leader" }`.

    Booleans and common names, such as `primary` and `standby`, need no entry. `null` stands for a response without the
    field.
    """
    atomic: bool = False
    """Promises that role, term and leader are read atomically, and that terms never decrease.

    kingslayer then checks that each term has one leader.
    """


class StatusFetcher:
    """Fetches a node's status with an HTTP request, or else through the client program.

    Args:
        values: returns the values of the placeholders for a node.
        program: returns a channel to a new process of the client program.

    Attributes:
        hint: what the user should correct if a node of a new cluster gives no status.

    Raises:
        UsageError: the description is wrong.
    """

    def __init__(
        self, description: Description, values: Callable[[Node], Values], program: Callable[[str, Node], ProgramChannel]
    ) -> None:
        where = description.where("status")
        self.where = where
        settings = table(description.status, StatusTable, where)
        self._table = settings
        self._values = values
        self._program = program
        placeholders = description.placeholders
        self._request = RequestTemplate(settings, description.client, placeholders, where) if settings.request else None
        # An id is either a path into the response, or a template such as "{index}".
        id_path = settings.id if settings.id is not None and settings.id.startswith("/") else None
        # A template cannot replace `role`: if it were off by one, a follower would pass for the leader.
        self._leads_by_id = bool(settings.request and settings.role is None and settings.leader and id_path)
        role_source = settings.role if settings.request else description.client.program
        if role_source is None and not self._leads_by_id:
            raise UsageError(
                f"{where} needs the keys `request` and `role`",
                'add request = "GET :7000/status" and role = "/role"; '
                "if the server reports no role, give the locations of `leader` and of its own `id`",
            )

        self.hint = _REQUEST_HINT if settings.request else _program_hint(description)

        if settings.atomic and settings.request and settings.term is None:
            raise UsageError(
                f"{where} has atomic = true, but no `term`",
                'give the location of the term in the response, as in term = "/term"',
            )

        texts = {"role": settings.role, "term": settings.term, "leader": settings.leader, "applied": settings.applied}
        templates.check(settings.id, placeholders, f"{where} id")
        texts["id"] = id_path

        self._paths = {
            name: ResponsePath(text, placeholders, f"{where} {name}")
            for name, text in texts.items()
            if text is not None
        }
        self._has_warned = False
        self._nodes: Sequence[Node] = ()
        self._names_by_id: dict[str, str] = {}
        self._idle_programs: dict[str, ProgramChannel] = {}

    async def reset(self, nodes: Sequence[Node]) -> None:
        """Switch to a newly booted cluster, and forget the node ids and client programs of the previous one.

        If [status] sets `atomic`, wait until the new nodes report plausible statuses.

        Raises:
            ContractError: they stay implausible, so a run would report a false anomaly.
        """
        idle = self._idle_programs
        self._idle_programs = {}
        await asyncio.gather(*(channel.close() for channel in idle.values()))
        self._names_by_id = {}
        self.follow(nodes)

        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + PATIENCE_S
        while self._table.atomic:
            error = await self._implausibility()
            if error is None:
                return
            if loop.time() >= deadline_s:
                raise error
            await asyncio.sleep(PAUSE_S)

    def follow(self, nodes: Sequence[Node]) -> None:
        """Learn of all nodes that a status may name."""
        self._nodes = nodes
        if self._table.id is not None and "id" not in self._paths:  # the id is a template
            self._names_by_id = {templates.fill(self._table.id, self._values(node)): node.name for node in nodes}

    async def _implausibility(self) -> ContractError | None:
        """Return an error if the roles suggest a wrong description: all nodes lead, or a leader names another one."""
        try:
            statuses = {node.name: await asyncio.wait_for(self.ask(node), PATIENCE_S) for node in self._nodes}
        except (OSError, OpError):
            return None  # the boot asks again, and explains this

        named_by_leaders = {name: status.leader for name, status in statuses.items() if status.role == "leader"}
        all_nodes_lead = len(named_by_leaders) == len(statuses) > 1
        if all_nodes_lead:
            hint = "check `role` and `roles`, and that the command in [server] joins the nodes into one cluster"
            return ContractError(f"{self.where} role: every node of the new cluster reports that it leads", hint)

        for name, named_leader in named_by_leaders.items():
            if named_leader not in (None, name):
                what = f"{self.where} leader: {name} has the role leader, but names {named_leader} as the leader"
                return ContractError(what, "check `role` and `id`: {index} counts from 1, and {index0} from 0")
        return None

    async def ask(self, node: Node) -> NodeStatus:
        """Return a node's role, term, leader and applied index."""
        if self._request is None:
            fields = await self._by_program(node)
        else:
            fields = await self._by_http(self._request, node)
        if "id" in fields:
            self._names_by_id[str(fields["id"])] = node.name

        term = self._integer(fields, "term", "term")
        applied = self._integer(fields, "applied", "applied index")
        leader = self.name_of(fields.get("leader"))
        role = self._role(leader == node.name if self._leads_by_id else fields.get("role"))

        # A leader should name itself. If its id is unknown, the key `id` is probably wrong.
        names_unknown_leader = leader is None and fields.get("leader") not in _NO_LEADER
        if role == "leader" and names_unknown_leader and not self._has_warned:
            self._has_warned = True
            what = f"{self.where} id: {node.name} leads, and calls the leader {excerpt(fields['leader'])}"
            logging.getLogger(__name__).warning("warning: %s, which is not the id of any node", what)
        return NodeStatus(role, term, leader, applied, atomic=self._table.atomic)

    async def leader(self, nodes: Sequence[Node]) -> Node | None:
        """Return the node that reports itself as leader; None unless there is exactly one."""
        statuses = await answers(self.ask, nodes)
        leading = [node for node in nodes if node.name in statuses and statuses[node.name].role == "leader"]
        return leading[0] if len(leading) == 1 else None

    def _integer(self, fields: Mapping[str, Any], key: str, what: str) -> int | None:
        """Return an optional field of a status as an integer. `what` names the field in the error message."""
        try:
            number: int | None = msgspec.convert(fields.get(key), int | None, strict=False)
        except msgspec.ValidationError:
            raise ContractError(
                f"{self.where} {key}: the {what} {excerpt(fields[key])} is not an integer",
                f"check that `{key}` gives the location of the {what} in the response",
            ) from None
        return number

    @property
    def has_ids(self) -> bool:
        """Whether [status] has an `id` key, which maps the server's own node ids to kingslayer's nodes."""
        return self._table.id is not None

    def ids(self) -> Mapping[str, str]:
        """Return the ids that the nodes had when they last answered, by name."""
        return {name: server_id for server_id, name in self._names_by_id.items()}

    def name_of(self, leader: Any) -> str | None:
        """Translate the leader id or address that a server reports into a node name; None if it reports no leader.

        Raises:
            ContractError: the description does not say how the server names its nodes.
        """
        if leader in (None, ""):
            return None
        if self._table.id is not None:
            return self._names_by_id.get(str(leader))  # 0 or -1 may stand for nobody
        name = node_named(str(leader), self._nodes)
        if name is None:
            hint = 'say how the server names its nodes, as in id = "{index}"'
            raise ContractError(
                f"{self.where} leader: the server reports the leader {excerpt(leader)}, "
                "which is not the name or address of a node",
                hint,
            )
        return name

    def _role(self, role: Any) -> str:
        """Translate a server's word for its role, by the table's `roles` or else by ROLES."""
        text = role if isinstance(role, str) else excerpt(role)
        # The keys of ROLES are normalized: "StatePreCandidate" and "pre-candidate" both become "precandidate".
        translated = self._table.roles.get(text) or ROLES.get(re.sub(r"^state|[ _-]", "", text.lower()))
        if translated is None:
            hint = f'correct its location, or map it to a known role, as in roles = {{ {excerpt(text)} = "follower" }}'
            raise ContractError(
                f"{self.where} role: the server reports the role {excerpt(role)}, which kingslayer does not know", hint
            )
        return translated

    async def _by_http(self, request: RequestTemplate, node: Node) -> Mapping[str, Any]:
        """Request a node's status, and return its fields. `leader` may be missing, as during an election."""
        values = self._values(node)
        reply = await succeed(request, values)
        optional = ("leader", "role") if _NO_ROLE in self._table.roles else ("leader",)
        fields = {name: path.read(reply, values, may_lack=name in optional) for name, path in self._paths.items()}
        return {name: value for name, value in fields.items() if value is not msgspec.UNSET}

    async def _by_program(self, node: Node) -> Mapping[str, Any]:
        """Ask the client program for a status. Each node's process is reused until it fails."""
        idle = self._idle_programs.pop(node.name, None)
        channel = idle or self._program("status", node)
        try:
            if idle is None:
                await channel.open()
            fields = await channel.call("status", {})
            if not isinstance(fields, dict):
                raise ContractError(
                    f"{channel.source} answered the request `status` with {excerpt(fields or None)}, "
                    "which is not a JSON object",
                    "make the program answer with an object that has the fields role, term and leader",
                )
            # A concurrent call may have left its process here already. Then this one is closed below.
            self._idle_programs.setdefault(node.name, channel)
            return fields
        finally:
            if self._idle_programs.get(node.name) is not channel:
                await channel.close()


def _program_hint(description: Description) -> str:
    """Return the hint for a client program that gives no status."""
    program = description.client.program or ""
    as_typed = program if isinstance(program, str) else command_line(program)
    hint = f"correct how the client program `{as_typed}` answers `status`"
    if "folder" in templates.names_in(program):
        hint += ". It must reach its node over the network: it may not see the files and Unix sockets in {folder}"
    return hint
