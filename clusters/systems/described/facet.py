"""The client of a TOML-defined system. It sends each method call as an HTTP request or to a client program."""

from __future__ import annotations

import asyncio
import re
import types
from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import Any, Final, Protocol

import msgspec

from kingslayer.api.errors import ContractError, Definite, unreadable
from kingslayer.api.facet_values import CLAIM_TIMEOUT_S
from kingslayer.api.facets import Claim
from kingslayer.api.features import EXHAUSTIVE_CLAIMS, FULL, PARTS, Features
from kingslayer.clusters.systems.described.exchanges import shown
from kingslayer.clusters.systems.described.features import PAGE
from kingslayer.clusters.systems.described.methods import BUILT_IN, DEFAULTED, GIVEN, Method, methods_of
from kingslayer.clusters.systems.shared.elections import changes_of_leader
from kingslayer.promises.facts import WHOLE_PROTOCOL, facts_of

POLL_S: Final = 0.05
"""The polling interval when a blocking call, such as `acquire`, is emulated by retries."""

WAITING: Final = ("acquire", "campaign")

Arguments = dict[str, Any]


class AnsweredNo(Definite):
    """The server processed the request and declined it, for example because a key is missing or a lock is held."""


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
    """

    def __init__(self, facet: str, channel: Channel, features: Features = FULL, timeout_s: float = 1.0) -> None:
        self.features = features
        self._channel = channel
        self._methods = methods_of(facet, has_server_ids="server_ids" in features)
        # A `no` must not count as the answer of `exhaustive_claims` where that promise is merely implied.
        self._is_plain_queue = facet == "tasks" and (
            WHOLE_PROTOCOL not in facts_of(facet, features) or EXHAUSTIVE_CLAIMS in features.promises
        )
        self._added = {"ttl_s": timeout_s} if facet == "tasks" and features != FULL else {}
        self._waits = facet != "lock" or "try_acquire" in features
        for name, method in self._methods.items():
            setattr(self, name, partial(self._stream if method.is_stream else self._call, method))

    async def open(self) -> None:
        """Connect to the node."""
        await self._channel.open()

    async def close(self) -> None:
        """Disconnect from the node."""
        await self._channel.close()

    async def _call(self, method: Method, *given: Any) -> Any:
        arguments = _named(method, given) | self._added
        if self._added and (timeout_s := CLAIM_TIMEOUT_S.get()):
            arguments["ttl_s"] = timeout_s
        waits = self._waits and method.name in WAITING
        while True:
            try:
                return self._typed(method, arguments, await self._channel.ask(method, arguments))
            except Unsupported:
                self._require_built_in(method)
                method = self._methods["try_acquire"]
            except AnsweredNo as refusal:
                if self._is_plain_queue or method.name in ("complete", "fail", "heartbeat", "acquire", "try_acquire"):
                    refusal.observed = None  # the server has looked
                if method.returns is bool:
                    return False
                if method.may_be_none:
                    return None
                if method.name == "poll":
                    return []
                if not waits:
                    raise
                await asyncio.sleep(POLL_S)  # the refused try had no effect, so the next one is not a resend

    async def _stream(self, method: Method, *given: Any) -> AsyncIterator[Any]:
        arguments = _named(method, given)
        try:
            async for item in self._channel.stream(method, arguments):
                yield self._typed(method, arguments, item)
        except Unsupported:
            self._require_built_in(method)
            async for event in changes_of_leader(partial(self._call, self._methods["leader"], *given), POLL_S):
                yield event

    def _require_built_in(self, method: Method) -> None:
        if BUILT_IN.get(method.facet) != method.name:
            what = f"{self._channel.source} does not support {method.facet}.{method.name}"
            way_out = f"remove {method.facet} from `facets` in [client]"
            if method.name == "cas":
                way_out = "set cas = false in [client]"
            elif method.name in PARTS.get(method.facet, ()):
                way_out = (
                    f"list only the optional parts that it has, as has = [...] in [client.{method.facet}]: see {PAGE}"
                )
            hint = f"implement it, or {way_out}"
            raise ContractError(what, hint) from None

    def _typed(self, method: Method, arguments: Arguments, result: Any) -> Any:
        """Convert a JSON result to the method's return type."""
        if method.returns is types.NoneType:
            return None
        if method.returns is Any:
            return result
        if method.returns is bool and result is None:
            return True
        if isinstance(result, dict) and method.name in GIVEN:
            result = {field: arguments[name] for field, name in GIVEN[method.name].items()} | result
        if isinstance(result, dict) and (field := DEFAULTED.get(method.name)):
            result = {field: arguments[field]} | result
        if isinstance(result, dict) and method.struct is Claim and type(task := result.get("task")) is int:
            result = {"id": task} | result | {"task": str(task)}
        try:
            return msgspec.convert(result, method.returns, strict=False)  # many servers send numbers as strings
        except msgspec.ValidationError as error:
            what = f"{self._channel.source}: {method.facet}.{method.name} returned the invalid result {shown(result)}"
            reason = re.sub(r"[`$]\.?", "", str(error))
            raise unreadable(f"{what}: {reason}") from None


def _named(method: Method, given: Sequence[Any]) -> Arguments:
    return {**method.defaults, **dict(zip(method.arguments, given, strict=False))}
