"""The client of a TOML-defined system. It sends each method call as an HTTP request or to a client program.

A workload calls a method such as `acquire`. DescribedFacet passes the call to a Channel, which sends it once, and
converts the JSON answer to the type that the workload expects. A request of unknown outcome is never sent again: it
might take effect twice, while the history shows one operation.
"""

from __future__ import annotations

import asyncio
import re
import types
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from typing import Any, Final, Protocol

import msgspec

from kingslayer.api.errors import ContractError, Definite, ErrorReply, unreadable
from kingslayer.api.facet_values import CLAIM_TIMEOUT_S
from kingslayer.api.facets import Claim
from kingslayer.api.features import EXHAUSTIVE_CLAIMS, FULL, Features, facts_of
from kingslayer.api.optional_parts import parts_of
from kingslayer.clusters.systems.described.exchanges import excerpt
from kingslayer.clusters.systems.described.features import PAGE
from kingslayer.clusters.systems.described.methods import (
    DEFAULTED_FIELDS,
    FIELDS_FROM_ARGUMENTS,
    Method,
    methods_of,
)
from kingslayer.clusters.systems.shared.elections import changes_of_leader
from kingslayer.primitives import roles
from kingslayer.primitives.catalog import emulated_of
from kingslayer.primitives.lock import LOCK
from kingslayer.primitives.operation import Role
from kingslayer.primitives.tasks import TASKS
from kingslayer.promises.facts import WHOLE_PROTOCOL

POLL_S: Final = 0.05
"""The polling interval when a blocking call, such as `acquire`, is emulated by retries."""


_REFUSALS_THAT_SHOW_STATE: Final = (*TASKS.with_role(Role.END, Role.RENEW), *LOCK.with_role(Role.TAKE))
"""The methods whose refusal is evidence about the server's state: the claim has ended, or the lock is taken."""


Arguments = dict[str, Any]


class AnsweredNo(Definite):
    """The server processed the request and declined it, for example because a key is missing or a lock is held."""


class UnlistedAnswer(ErrorReply):
    """The description lists the refusals of a request, but not this response. So the outcome is unknown."""


class Unsupported(Exception):
    """Raised if the TOML file or the client program does not implement the called method. Nothing was sent."""


class Channel(Protocol):
    """The transport between one client and one node: HTTP requests, or a client program.

    Attributes:
        source: the file and the key that describe the channel, for messages.
    """

    source: str

    async def open(self) -> None:
        """Connect to the node."""

    async def close(self) -> None:
        """Disconnect from the node."""

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """Send one call without retrying, and return its result as JSON.

        Raises:
            OpError, Unsupported: there is no result.
            ContractError: a client program broke its protocol.
        """

    def stream(self, method: Method, arguments: Arguments) -> AsyncIterator[Any]:
        """Call a streaming method, and yield its items as JSON. Raises the same errors as `ask`."""


class DescribedFacet:
    """Implements a client interface, such as Lock, by forwarding each call over HTTP or to a client program.

    Args:
        facet: a name such as "lock".
        timeout_s: the claim timeout. Many task queues expect it in the claim or heartbeat rather than in the task.
        on_grant: is told each hold that the server grants, with the arguments of that call.
    """

    def __init__(
        self,
        facet: str,
        channel: Channel,
        features: Features = FULL,
        timeout_s: float = 1.0,
        on_grant: Callable[[Any, Arguments], None] | None = None,
    ) -> None:
        self.features = features
        self._channel = channel
        self._on_grant = on_grant
        self._methods = methods_of(facet, has_server_ids="server_ids" in features)

        # A refused claim normally proves that the queue has no task. For a queue with the whole task protocol, this
        # holds only if its description explicitly lists the promise `exhaustive_claims`.
        self._all_refusals_show_state = facet == "tasks" and (
            WHOLE_PROTOCOL not in facts_of(facet, features) or EXHAUSTIVE_CLAIMS in features.promises
        )
        # A queue that declares no features (FULL) takes the timeout from the task, as the protocol says.
        self._claim_timeout_s = timeout_s if facet == "tasks" and features != FULL else None
        # A lock without `try_acquire` waits in the server, so a refusal of its `acquire` is final.
        self._waits_by_polling = facet != "lock" or "try_acquire" in features

        # Workloads call ordinary methods, as in `client.acquire(key, ttl_s)`.
        for name, method in self._methods.items():
            forward = self._stream if method.is_stream else self._call
            setattr(self, name, partial(forward, method))

    async def open(self) -> None:
        """Connect to the node."""
        await self._channel.open()

    async def close(self) -> None:
        """Disconnect from the node."""
        await self._channel.close()

    async def _call(self, method: Method, *positional: Any) -> Any:
        """Perform one operation, and return its result.

        A refusal becomes the method's own negative result, if it has one: False, None or an empty list.

        Raises:
            OpError: the operation failed, or its outcome is unknown.
            ContractError: the description lacks the method.
        """
        arguments = _arguments_by_name(method, positional)
        if self._claim_timeout_s is not None:
            # A workload may choose another timeout for a single call.
            arguments["ttl_s"] = CLAIM_TIMEOUT_S.get() or self._claim_timeout_s
        polls_until_granted = self._waits_by_polling and method.name in roles.WAITING_TAKES

        while True:
            try:
                result = await self._channel.ask(method, arguments)
                result = self._to_return_type(method, arguments, result)
                if self._on_grant and result is not None and method.name in roles.TAKES:
                    self._on_grant(result, arguments)
                return result
            except Unsupported:
                self._require_emulation(method)
                assert method.name == "acquire", "the only other emulated method is a stream"
                # Emulate the blocking call: from now on, the loop polls.
                method = self._methods["try_acquire"]
            except AnsweredNo as refusal:
                if self._all_refusals_show_state or method.name in _REFUSALS_THAT_SHOW_STATE:
                    # Any `observed`, even None, tells the checkers that the server has looked at its state.
                    # Other failures, such as a refused connection, leave it unset.
                    refusal.observed = None

                if method.returns is bool:
                    return False
                if method.may_be_none:
                    return None
                if method.name == "poll":
                    return []
                if not polls_until_granted:
                    raise
                await asyncio.sleep(POLL_S)  # the refused try had no effect, so the next one is not a resend

    async def _stream(self, method: Method, *positional: Any) -> AsyncIterator[Any]:
        """Yield the items of a streaming method. If an election has no `watch`, poll its `leader` instead."""
        arguments = _arguments_by_name(method, positional)
        try:
            async for item in self._channel.stream(method, arguments):
                yield self._to_return_type(method, arguments, item)
        except Unsupported:
            self._require_emulation(method)
            ask_for_leader = partial(self._call, self._methods["leader"], *positional)
            async for event in changes_of_leader(ask_for_leader, POLL_S):
                yield event

    def _require_emulation(self, method: Method) -> None:
        """Raise ContractError unless polling can emulate this method, which the description lacks."""
        if emulated_of(method.facet) == method.name:
            return

        if method.name == "cas":
            alternative = "set cas = false in [client]"
        elif method.name in parts_of(method.facet):
            alternative = (
                f"list only the optional parts that it has, as has = [...] in [client.{method.facet}]: see {PAGE}"
            )
        else:
            alternative = f"remove {method.facet} from `facets` in [client]"
        message = f"{self._channel.source} does not support {method.facet}.{method.name}"
        raise ContractError(message, f"implement it, or {alternative}") from None

    def _to_return_type(self, method: Method, arguments: Arguments, result: Any) -> Any:
        """Convert a JSON result to the method's return type."""
        if method.returns is types.NoneType:
            return None
        if method.returns is Any:
            return result
        if method.returns is bool and result is None:
            return True  # a success needs no value, because a refusal arrives as AnsweredNo

        if isinstance(result, dict):
            result = _with_implied_fields(method, arguments, result)
        try:
            return msgspec.convert(result, method.returns, strict=False)  # many servers send numbers as strings
        except msgspec.ValidationError as error:
            call = f"{self._channel.source}: {method.facet}.{method.name}"
            reason = re.sub(r"[`$]\.?", "", str(error))  # msgspec writes the field id as `$.id`
            raise unreadable(f"{call} returned the invalid result {excerpt(result)}: {reason}") from None


def _arguments_by_name(method: Method, positional: Sequence[Any]) -> Arguments:
    """Return the arguments of a call by name, including the defaults of those that the caller left out."""
    return {**method.defaults, **dict(zip(method.arguments, positional, strict=False))}


def _with_implied_fields(method: Method, arguments: Arguments, result: dict[str, Any]) -> dict[str, Any]:
    """Add the fields that a server need not repeat, such as the key of a granted lock. The server's values win."""
    if method.name in FIELDS_FROM_ARGUMENTS:
        result = {field: arguments[name] for field, name in FIELDS_FROM_ARGUMENTS[method.name].items()} | result
    if field := DEFAULTED_FIELDS.get(method.name):
        result = {field: arguments[field]} | result

    task = result.get("task")
    if type(task) is int and method.struct is Claim:
        # A Claim names its task by a string. `id` keeps the number, so that later requests can send it back.
        result = {"id": task} | result | {"task": str(task)}
    return result
