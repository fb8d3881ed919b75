"""The proof that a client sends the request of one change once, to a server that does not count.

If the request that makes a change was lost, and the change is made all the same, then the client sent that request
again. A call may need several requests, so the first step is to find out which of them makes the change.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, TypeVar, cast

from kingslayer.api.errors import NotLeader
from kingslayer.api.facets import Facet
from kingslayer.harness.cluster.trial.changes import TTL_S, ChangingMethod
from kingslayer.harness.cluster.trial.lost_messages import (
    CHECKS_WITHOUT_COUNT,
    POLL_S,
    Check,
    ClientUnderTest,
    Invoke,
    Resent,
    RuleBroken,
    reply_lost,
    reply_lost_then_cut,
)
from kingslayer.harness.cluster.trial.node_relays import Proxies
from kingslayer.harness.run.signals.watchdog import Blocked

HANG_S: Final = 1.5
"""How long replies are missing: longer than an operation of a run may take by default."""
SETTLE_S: Final = 4.0
"""How long a client may take to get replies again, and to repeat a request."""
APPLY_S: Final = 1.0
"""How long a call may take to make its change while nothing is lost."""
PATIENCE_S: Final = 5.0
"""How long to wait for anything else."""
LIMIT_S: Final = TTL_S
"""Limit for one try. A lock that was taken in it has not expired at its end."""
REQUESTS_MAX: Final = 8
"""A call that sends more is not examined."""
KEYS_MAX: Final = 100
"""Up to this many keys are tried to find one that the node leads."""

Connect = Callable[[str], Facet]
"""Makes a facet, not opened yet, of the node at this IP address."""

T = TypeVar("T")


class Unprovable(Exception):
    """Nothing can be said about a client, for this reason."""


class MarkedRequests(NamedTuple):
    """The requests of a call in which the text of its change is found.

    Attributes:
        deciding: number of the one that makes the change; the first one has number 1.
        all: how many there are while nothing is lost.
    """

    deciding: int
    all: int


@dataclass(frozen=True)
class SentOnceProof:
    """The proof for one change.

    Attributes:
        change: which one.
        look: asks the server for anything.
        proxies: in front of a node.
        connect: makes the clients.
        hang_s: how long replies are missing.
        settle_s: how long a client may take to get replies again.
    """

    change: ChangingMethod
    look: Callable[[Any], Awaitable[Any]]
    proxies: Proxies
    connect: Connect
    hang_s: float = HANG_S
    settle_s: float = SETTLE_S

    async def run(self) -> None:
        """Do all checks.

        Raises:
            RuleBroken, Blocked: the client made a mistake.
            Exception: nothing can be said about the client.
        """
        requests = await self._examine()
        # Run every check on the request that makes the change. For each later request, only lose its reply.
        checks = [(check, requests.deciding) for check in CHECKS_WITHOUT_COUNT]
        checks += [
            (reply_lost_then_cut, request_number) for request_number in range(requests.deciding + 1, requests.all + 1)
        ]
        if not any(await _all(self._check(check, first_lost, requests.all) for check, first_lost in checks)):
            raise Unprovable("in the attempts in which the reply was dropped, the write never took effect")

    async def _examine(self) -> MarkedRequests:
        """Find out which request makes the change.

        Raises:
            Unprovable: that cannot be told.
        """
        async with self._subject() as (subject, text):
            facet = await subject.open()
            await self._marked(subject, 1)(facet, text)
            made = await _is_made(subject, text)
            heard = subject.proxy.heard
            count = subject.proxy.marked
        if not heard:
            raise Unprovable(
                "the client does not send it to node.ip. Does the client get the server's address from somewhere else?"
            )
        if not count:
            raise Unprovable(
                "its requests do not show the text that kingslayer gave the client as a marker. Does the client "
                "encode or encrypt values?"
            )
        if not made:
            raise Unprovable("other clients do not see the write that the call made")
        if count > REQUESTS_MAX:
            raise Unprovable(f"one call sends {count} requests, and the check can follow at most {REQUESTS_MAX}")
        took_effect = await _all(self._takes_effect_without_reply(number) for number in range(1, count + 1))
        if not any(took_effect):
            raise Unprovable(
                "its change is made by a request that does not show the text that kingslayer gave the client as a "
                "marker. Does the client use a transaction?"
            )
        return MarkedRequests(took_effect.index(True) + 1, count)

    async def _takes_effect_without_reply(self, request_number: int) -> bool:
        """Make one call, and drop the replies from this request on. Return whether other clients see its write."""
        async with self._subject() as (subject, marker):
            subject.patience_s = APPLY_S
            try:
                await reply_lost(subject, self._marked(subject, request_number), marker)
            except TimeoutError:
                return False
            return await _is_made(subject, marker)

    async def _check(self, check: Check, first_lost: int, request_count: int) -> int:
        """Do one check. Return whether the change was made.

        A mistake must be found twice: the client that asks for the change may have trouble with its connection, too.

        Args:
            first_lost: the number of the request with which losing begins.
            request_count: how many requests the call needs.

        Raises:
            RuleBroken: the client broke a rule.
        """
        try:
            return await self._check_once(check, first_lost, request_count)
        except RuleBroken as broken:
            await self._check_once(check, first_lost, request_count)
            raise Unprovable(f"the result was not repeatable: in only one of two attempts, the call {broken}") from None

    async def _check_once(self, check: Check, first_lost: int, request_count: int) -> int:
        """Run a check with a new client. Blame a resend only if the client sent no more than one call's requests."""
        async with self._subject() as (subject, text):
            try:
                return await check(subject, self._marked(subject, first_lost), text)
            except Resent as resent:
                if 0 < resent.marked <= request_count:
                    raise
                # The client may have made sure that the first request had no effect, before it sent a new one.
                raise Unprovable(
                    "after its request was lost, its change was made by other requests, so kingslayer cannot tell "
                    "whether the client's retry was safe"
                ) from None

    def _marked(self, subject: ClientUnderTest, first_lost: int) -> Invoke:
        """Return a function that makes the change. Losing begins with the marked request number `first_lost`."""

        async def invoke(facet: Any, text: str) -> Any:
            subject.proxy.mark(text, first_lost)
            return await self.change.invoke(facet, text)

        return invoke

    @asynccontextmanager
    async def _subject(self) -> AsyncIterator[tuple[ClientUnderTest, str]]:
        """Prepare a change, and yield a client behind a proxy with the change's marker. Then undo the change."""
        async with self.proxies.one() as proxy, asyncio.timeout(LIMIT_S):
            direct_client = self.connect(self.proxies.ip)
            await direct_client.open()
            text = await self._prepared(direct_client)

            async def arrivals(text: str) -> int:
                return int(await self.change.made(direct_client, text))

            try:
                yield (
                    ClientUnderTest(
                        proxy,
                        lambda address: self.connect(address.partition(":")[0]),
                        arrivals,
                        self.look,
                        PATIENCE_S,
                        self.hang_s,
                        self.settle_s,
                    ),
                    text,
                )
            finally:
                async with asyncio.timeout(PATIENCE_S):
                    await self.change.undo(direct_client, text)
                    await direct_client.close()

    async def _prepared(self, direct_client: Any) -> str:
        """Prepare the change for a new text whose key this node leads, and return the text."""
        for _ in range(KEYS_MAX):
            with suppress(NotLeader):
                await self.change.prepare(direct_client, text := self.change.text())
                return text
        raise Unprovable(f"the node is not the leader for any of the {KEYS_MAX} keys that were tried")


async def _all(tries: Iterable[Awaitable[T]]) -> list[T]:
    """Return all results. If there are errors, raise the one that explains the others."""
    results = await asyncio.gather(*tries, return_exceptions=True)
    for kind in (Blocked, Resent, RuleBroken, BaseException):
        for error in results:
            if isinstance(error, kind):
                raise error
    return cast(list[T], results)


async def _is_made(subject: ClientUnderTest, text: str) -> bool:
    """Return whether other clients see a change in time."""
    until = time.monotonic() + APPLY_S
    while not (made := await subject.arrivals(text)) and time.monotonic() < until:
        await asyncio.sleep(POLL_S)
    return bool(made)
