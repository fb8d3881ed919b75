"""HTTP clients for systems whose operations are defined as request templates in a TOML file.

Some servers tie a lock to a client session, which a request of its own opens.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec

from kingslayer.api.errors import ContractError, Definite, ErrorReply, Indefinite, NotLeader, NotSent, unreadable
from kingslayer.api.facet_values import PRIORITIES
from kingslayer.api.facets import Claim, Grant, Task
from kingslayer.api.holders import of_holder
from kingslayer.clusters.systems.described.exchanges import excerpt
from kingslayer.clusters.systems.described.facet import AnsweredNo, Arguments, UnlistedAnswer, Unsupported
from kingslayer.clusters.systems.described.features import SESSION
from kingslayer.clusters.systems.described.methods import Method
from kingslayer.clusters.systems.described.operations import CREATE, LEASE, OLD_VERSION, HttpOperation
from kingslayer.clusters.systems.described.requests import reply_summary
from kingslayer.clusters.systems.described.templates import Values
from kingslayer.clusters.systems.shared.http import HttpConnection, Reply
from kingslayer.primitives.catalog import BUILT_IN


@dataclass
class _Identity:
    """What a client sends besides the arguments of a call.

    Attributes:
        name: the unique value of {client}, which requests can send as the owner of a lock or a claim.
        sessions: by key or task, the session of its latest grant.
        campaigns: by election, the arguments and the lease of its latest successful campaign.
    """

    name: str = field(default_factory=lambda: secrets.token_hex(8))
    sessions: dict[str, Any] = field(default_factory=dict)
    campaigns: dict[str, Arguments] = field(default_factory=dict)


class HttpChannel:
    """Sends the requests of one client to one node; see Channel.

    Args:
        values: the placeholder values for this node and run.
        source: the file and the table, for messages.
    """

    def __init__(self, operations: Mapping[str, HttpOperation], values: Values, source: str) -> None:
        self.source = source
        self._operations = operations
        self._values = {**values}
        self._own_identity = _Identity()
        self._ports = {name: operation.request.port.of(values) for name, operation in operations.items()}
        self._connections = {port: HttpConnection(f"{values['ip']}:{port}") for port in self._ports.values()}

    @property
    def _identity(self) -> _Identity:
        """What the server knows the present call's client by. A holder takes it along to a new connection."""
        return of_holder(self._own_identity)

    async def open(self) -> None:
        """Open one connection to each port that the requests use."""
        for connection in self._connections.values():
            await connection.open()

    async def close(self) -> None:
        """Close all connections."""
        for connection in self._connections.values():
            await connection.close()

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """Send a method's request, and return the result in its response."""
        return (await self._send(method.name, arguments)).result()

    def stream(self, method: Method, arguments: Arguments) -> AsyncIterator[Any]:
        """Raise Unsupported: a stream cannot be described as an HTTP request."""
        raise Unsupported

    async def _new_session(self, arguments: Arguments) -> Any:
        """Open a server session and return its id, or return None if the TOML file defines no `session` request.

        Raises:
            Definite: the request failed. Even if it created a session, that session holds nothing.
        """
        if SESSION not in self._operations:
            return None
        try:
            return (await self._send(SESSION, arguments)).result()
        except (Indefinite, AnsweredNo) as error:
            raise Definite(f"the request `{SESSION}` failed: {error.error}") from None

    async def _send(self, name: str, arguments: Arguments) -> _Answer:
        """Send the named request once.

        Return the response if the server executed or declined it, and otherwise raise.
        """
        operation = self._operations.get(name)
        if operation is None:
            raise Unsupported
        values = self._values | {"client": self._identity.name} | _placeholder_values(arguments)
        outcome, reply = await operation.request.send(self._connections[self._ports[name]], values)
        if outcome == "not_leader":
            raise NotLeader(reply_summary(reply), leader=operation.request.leader(reply, values))
        if outcome == "fail":
            raise Definite(reply_summary(reply))
        if outcome not in ("ok", "no"):  # the description does not list this response, so the outcome is unknown
            error = UnlistedAnswer if operation.can_refuse else ErrorReply
            raise error(reply_summary(reply))
        return _Answer(operation, reply, values, is_no=outcome == "no" or operation.says_no(reply, values))


class _Answer(NamedTuple):
    """An HTTP response that means success or, with `is_no`, a refusal such as "key missing" or "lock held"."""

    operation: HttpOperation
    reply: Reply
    values: Values
    is_no: bool

    def result(self) -> Any:
        """Extract the operation's result from the response. Raise AnsweredNo if the server declined the operation."""
        if self.is_no:
            raise AnsweredNo(reply_summary(self.reply), self.operation.observed(self.reply, self.values))
        return self.operation.result(self.reply, self.values)

    def field(self, key: str, *, may_lack: bool = False) -> Any:
        """Extract an extra field, such as `version` or `receipt`, from the response."""
        return self.operation.paths[key].read(self.reply, self.values, may_lack=may_lack)


class _VersionedValue(NamedTuple):
    """The key, value and version that a read returned."""

    key: Any
    value: Any
    version: Any


class RegisterChannel(HttpChannel):
    """The HTTP client for register operations. It also supports a compare-and-set on versions instead of values.

    Such a cas sends the version with which this client last read the old value; if there is none, it reads first. That
    is sound because one version of a key has one value: if the server accepts the version, the value was the old one.
    """

    def __init__(self, operations: Mapping[str, HttpOperation], values: Values, source: str) -> None:
        super().__init__(operations, values, source)
        cas = operations.get("cas")
        self._by_version = cas is not None and OLD_VERSION in cas.request.placeholders
        self._may_create = cas is None or cas.may_create
        self._last_read: _VersionedValue | None = None

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """Send a register call. A cas may use the `create` request, or read the version first."""
        expects_missing_key = method.name == "cas" and arguments["old"] is None
        if expects_missing_key:
            if CREATE in self._operations:
                return (await self._send(CREATE, arguments)).result()
            if not self._may_create:
                raise Definite(f"this cas expects a missing key, but the description has {CREATE} = false")
        if self._by_version and method.name == "read":
            return (await self._read(arguments["key"])).value

        if self._by_version and method.name == "cas":
            arguments = arguments | {OLD_VERSION: await self._version(arguments["key"], arguments["old"])}
        try:
            return await super().ask(method, arguments)
        except AnsweredNo as refusal:
            if self._by_version and refusal.observed == arguments.get("old"):  # only the version differed
                # To a checker, a cas that failed although it saw the expected value would be an anomaly.
                refusal.observed = msgspec.UNSET
            raise

    async def _read(self, key: Any) -> _VersionedValue:
        """Read the value and its version. A missing key has the version 0, unless the answer names one."""
        answer = await self._send("read", {"key": key})
        value = None if answer.is_no else answer.result()
        version = answer.field("version", may_lack=value is None)
        zero_means_missing = CREATE not in self._operations and self._may_create
        exists_at_zero = value is not None and version in (0, "0")
        if exists_at_zero and zero_means_missing:
            what = (
                f"{self.source}: the server reports version 0 for an existing key, "
                "but a cas sends version 0 to mean a missing key"
            )
            raise ContractError(
                what, f"add a `{CREATE}` request that writes a key only if it is missing, or set {CREATE} = false"
            )

        if value is None and version in (None, msgspec.UNSET):
            version = 0
        self._last_read = _VersionedValue(key, value, version)
        return self._last_read

    async def _version(self, key: Any, old: Any) -> Any:
        """Return the version to send in a compare-and-set that expects `old`, reading the key first if needed.

        Raises:
            Definite: the read failed or returned another value, so the cas is not sent.
        """
        last_read = self._last_read
        if last_read is None or (last_read.key, last_read.value) != (key, old):
            try:
                last_read = await self._read(key)
            except Indefinite as error:
                raise Definite(f"the read before the cas failed: {error.error}") from None
        self._last_read = None  # whether the cas succeeds or not, this version is probably out of date
        if last_read.value != old:
            raise AnsweredNo("the value differs from the expected one", last_read.value)
        return last_read.version


class LockChannel(HttpChannel):
    """The HTTP client for lock operations. Each grant gets its own session, so that locks end independently."""

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """Send a lock call. An acquisition opens a session, which later calls on its grant reuse."""
        # Check this first, so that no session is opened for a request that cannot follow.
        if method.name not in self._operations:
            raise Unsupported
        is_acquisition = method.struct is Grant
        if is_acquisition:
            return await self._acquire(method, arguments)
        owner = self._owner_of(arguments["grant"]) if "grant" in arguments else {}  # a user's operation may have none
        return await super().ask(method, arguments | owner)

    def _owner_of(self, grant: Grant) -> Arguments:
        """Return the placeholder values by which a request, such as `release`, names the holder of a grant."""
        owner = {SESSION: self._identity.sessions.get(grant.key)}
        acquisitions = (self._operations[name] for name in ("acquire", "try_acquire") if name in self._operations)
        if SESSION not in self._operations and not any(request.returns_id for request in acquisitions):
            # The grant's id is then the name of the client that acquired the lock. Send that name as {client}, because
            # a workload may have passed the grant on to this client.
            owner["client"] = grant.id
        return owner

    async def _acquire(self, method: Method, arguments: Arguments) -> Any:
        """Ask for a lock. If the server gives the grant no id, the id of the session or of this client stands in."""
        session = await self._new_session(arguments)
        result = await super().ask(method, arguments | {SESSION: session})
        self._identity.sessions[arguments["key"]] = session
        if isinstance(result, dict):
            result.setdefault("id", self._identity.name if session is None else session)
        return result


class ElectionChannel(HttpChannel):
    """The HTTP client for elections. It remembers the lease, session and TTL of each successful campaign."""

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """Send an election call, with the lease and session of the last successful campaign."""
        election = arguments.get("election") or arguments.get("key", "")
        lease_placeholder = f"leadership.{LEASE}"
        last_campaign = self._identity.campaigns.get(election, {lease_placeholder: None})
        all_arguments = last_campaign | arguments
        if method.name == "campaign":
            all_arguments[SESSION] = await self._new_session(all_arguments)

        result = await super().ask(method, all_arguments)
        if isinstance(result, dict) and method.name == "campaign":
            self._identity.campaigns[election] = all_arguments | {lease_placeholder: result.pop(LEASE, None)}
        elif isinstance(result, dict) and method.name == "leader" and result.get("id") in (None, ""):
            return None  # nobody leads
        return result


class TasksChannel(HttpChannel):
    """The HTTP client for a task queue. Each claim opens its own session, such as a worker registration."""

    def __init__(self, operations: Mapping[str, HttpOperation], values: Values, source: str) -> None:
        super().__init__(operations, values, source)
        self._session: Any = None

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """Send a task call. An empty response to a claim means that there is no task."""
        # A claim opens a session. A call about a claim uses that claim's session, and any other call the latest one.
        session = await self._new_session(arguments) if method.name == "claim" else self._session
        if claim := arguments.get("claim"):
            session = self._identity.sessions.get(claim.task, session)

        answer = await self._send(method.name, arguments | {SESSION: session})
        if method.name == "claim" and _has_nothing(answer.reply):
            # An empty body is no refusal if the task comes in the headers.
            answer = answer._replace(is_no=answer.is_no or not answer.operation.reads_headers)
        result = answer.result()

        # `result` has raised for a refused claim, so the session of the last granted claim stays in use.
        if method.name == "claim" and isinstance(result, dict) and session is not None:
            self._session = session
            self._identity.sessions[str(result.get("task"))] = session
        if isinstance(result, dict) and method.name == "status" and "state" in result:
            result["state"] = answer.operation.states.get(str(result["state"]), result["state"])
        return result


class QueueChannel(HttpChannel):
    """The HTTP client for a message queue. It remembers the last delivered message for `acknowledge`."""

    _delivery: Arguments | None = None

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """Send a queue call. `acknowledge` refers to the last dequeued message."""
        if method.name == "dequeue":
            answer = await self._send("dequeue", arguments)
            value = answer.result()
            if value is not None:
                # These become the placeholders of `acknowledge`: {value}, and {receipt} if it is described.
                self._delivery = {"value": value} | {key: answer.field(key) for key in answer.operation.paths}
            return value
        if method.name == "acknowledge":
            if self._delivery is None:
                raise NotSent("this client has dequeued no message that it could acknowledge")
            arguments = self._delivery
        return await super().ask(method, arguments)


class LogChannel(HttpChannel):
    """The HTTP client for an append-only log. It converts the server's offsets to 1-based ones."""

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """Send a log call, translating offsets in both directions."""
        shift = 1 - self._operations["send"].first_offset
        if method.name == "send":
            return self._converted(await super().ask(method, arguments), int) + shift

        answer = await self._send("poll", arguments | {"offset": arguments["offset"] - shift})
        items = self._converted(answer.result(), list[Any] | None) or []
        # Without the keys `offset` and `message`, each item must already be an [offset, message] pair.
        if paths := answer.operation.paths:
            items = [[paths[key].read_item(item, answer.values) for key in ("offset", "message")] for item in items]
        return [(offset + shift, message) for offset, message in self._converted(items, list[tuple[int, int]])]

    def _converted(self, value: Any, kind: Any) -> Any:
        """Convert a result to the type `kind`, accepting numbers in strings. Raise if the result has another shape."""
        try:
            return msgspec.convert(value, kind, strict=False)
        except msgspec.ValidationError:
            raise unreadable(
                f"{self.source}: the result {excerpt(value)} is neither an offset nor a list of messages"
            ) from None


def channel_class(facet: str) -> type[HttpChannel]:
    """Return the class that sends the described requests of a facet."""
    facet_channel = BUILT_IN[facet].client.channel if facet in BUILT_IN else None
    return facet_channel.loaded if facet_channel else HttpChannel


def _has_nothing(reply: Reply) -> bool:
    """Return whether the body is empty, or is JSON with only empty values, such as {"task": null}."""

    def is_empty(value: Any) -> bool:
        return all(map(is_empty, value.values())) if isinstance(value, dict) else value in (None, [])

    try:
        return is_empty(msgspec.json.decode(reply.body))
    except (ValueError, RecursionError):
        # Without a declared length, an empty body may also be the sign of a server that crashed while it answered.
        return not (reply.may_be_cut or reply.body.strip())


def _placeholder_values(arguments: Arguments) -> Arguments:
    """Flatten a call's arguments into placeholder values, such as {grant.id} and {ttl_ms}."""
    values = dict(arguments)
    for name, value in arguments.items():
        if isinstance(value, msgspec.Struct):
            values |= {f"{name}.{field}": item for field, item in msgspec.structs.asdict(value).items()}
    values |= arguments  # an argument such as "leadership.lease", from a renewal, overrides the field

    task = arguments.get("task")
    if isinstance(task, Task):
        values["task.timeout_s"] = _int_if_whole(task.timeout_s)
        values["task.timeout_ms"] = math.ceil(task.timeout_s * 1000)
        # The rank is for servers that hand out the smallest number first.
        values["task.rank"] = PRIORITIES - task.priority
        values["task.attempts_max"] = task.retries_max + 1

    claim = arguments.get("claim")
    if isinstance(claim, Claim) and str(claim.id) == claim.task:
        values["claim.task"] = claim.id  # if the server sent the task's id as a number, send a number back
    ttl_s = values.get("ttl_s")
    if ttl_s is not None:
        values["ttl_ms"] = math.ceil(ttl_s * 1000)  # never less than asked for, or a correct lock would end early
        values["ttl_s"] = _int_if_whole(ttl_s)
    return values


def _int_if_whole(seconds: float) -> float:
    """Return a whole number as an int, because many servers refuse 3.0 as an integer."""
    return int(seconds) if seconds == int(seconds) else seconds
