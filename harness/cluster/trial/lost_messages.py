"""The proof that a client sends each request once, and reports honestly what became of it.

Each check loses requests or replies between a client and a real server, and then asks how often the change arrived. The
tests hold the clients of all shipped systems to these checks, and `kingslayer try` those of users.

A client may send other requests after an error: it may look up what happened, or undo it. So it is judged by what the
server did, and not by how much it sent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.api.facets import Facet
from kingslayer.harness.cluster.trial.relay import Proxy

Invoke = Callable[[Any, str], Awaitable[Any]]
"""Makes a change with a facet, such as a write to this key."""


class RuleBroken(Exception):
    """A client broke a rule. The message is the end of a sentence that begins with the method's name."""


class Resent(RuleBroken):
    """A client sent a request again. This also explains other rules that it broke.

    Attributes:
        marked: how many requests with the proxy's mark it sent after the loss.
    """

    def __init__(self, text: str, marked: int) -> None:
        super().__init__(text)
        self.marked = marked


async def _read(register: Any) -> None:
    await register.read("warm")


@dataclass
class ClientUnderTest:
    """A client under test.

    Attributes:
        proxy: running, in front of a real server.
        connect: makes the facet for an address ("ip:port"), not opened yet.
        arrivals: how often the change of this key arrived. If the server does not count, 1 means that it was made.
        look: asks the server for anything, without an effect.
        patience_s: how long to wait for what must happen at some time.
        hang_s: how long a reply is missing before the call is cancelled.
        settle_s: how long a client may take to get replies again.
    """

    proxy: Proxy
    connect: Callable[[str], Any]
    arrivals: Callable[[str], Awaitable[int]]
    look: Callable[[Any], Awaitable[None]] = _read
    patience_s: float = 20.0
    hang_s: float = 0.3
    settle_s: float = 20.0

    async def open(self) -> Any:
        """Return an open facet that has been used, so that it has a connection."""
        facet = self.connect(self.proxy.address)
        await facet.open()
        await self.look(facet)
        return facet

    async def settle(self, facet: Facet) -> None:
        """Wait until the client gets replies again, for at most `settle_s`. By then it has done any retries.

        A client that never reconnects sends nothing more, but it gets the full time to do so.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(self.settle_s):
                while True:
                    try:
                        async with asyncio.timeout(1.0):  # wait_for can lose a cancellation before Python 3.12
                            await self.look(facet)
                        return
                    except Exception:  # the client may need several tries to connect
                        await asyncio.sleep(0.05)

    async def outcome(self, pending: Awaitable[Any]) -> Exception | None:
        """Return what a call raised: None if it returned, and a TimeoutError if it does not end."""
        try:
            await asyncio.wait_for(pending, self.patience_s)
        except Exception as error:
            return error
        return None

    async def judge(self, facet: Facet, key: str, outcome: Exception | None, expected: int) -> int:
        """Compare what a call said with what the server did, once the client gets replies again; close the client.

        Args:
            facet: the client.
            key: what the call was to change.
            outcome: how the call ended.
            expected: how often the change arrived if the client sent it once.

        Returns:
            How often the change arrived.

        Raises:
            RuleBroken: the change arrived too often, or the call reported a wrong outcome.
        """
        await self.settle(facet)
        marked = self.proxy.marked
        arrived = await self.arrivals(key)  # ask first, because closing the client may release its lock
        await facet.close()
        if arrived > expected:
            times = f"{arrived} times" if arrived > 1 else "again after it was lost"
            raise Resent(f"sent its request {times}: switch off the retries of the client library", marked)
        if arrived and isinstance(outcome, Definite):
            what = f"raised Definite({outcome.error!r}) after its request was sent"
            raise RuleBroken(f"{what}, but the server applied the request: raise Indefinite when no reply arrives")
        if outcome is None and not arrived:
            raise RuleBroken(
                "returned successfully although no reply had arrived: return only when the server has answered"
            )
        return arrived


Check = Callable[[ClientUnderTest, Invoke, str], Awaitable[int]]
"""Loses something of a call, and returns how often its change arrived. The text is the key for `invoke`.

Raises RuleBroken if the client broke a rule.
"""


async def reply_lost_then_cut(subject: ClientUnderTest, invoke: Invoke, key: str) -> int:
    """The request arrives, but the connection breaks instead of the reply: one arrival, of unknown outcome."""
    facet, pending = await reply_lost(subject, invoke, key)
    subject.proxy.lose()  # stop dropping
    await subject.proxy.cut()
    outcome = await subject.outcome(pending)
    expected_arrivals = 1
    return await subject.judge(facet, key, outcome, expected_arrivals)


async def reply_lost_then_gone(subject: ClientUnderTest, invoke: Invoke, key: str) -> int:
    """The reply is lost, and then nobody listens. A refused connection does not prove that nothing was sent."""
    facet, pending = await reply_lost(subject, invoke, key)
    await subject.proxy.stop()
    outcome = await subject.outcome(pending)
    subject.proxy.lose()  # stop dropping
    await subject.proxy.start()
    expected_arrivals = 1
    return await subject.judge(facet, key, outcome, expected_arrivals)


async def reply_lost_then_silence(subject: ClientUnderTest, invoke: Invoke, key: str) -> int:
    """The reply never comes, but the connection stays. The worker cancels the call, and nothing is sent again."""
    facet = await subject.open()
    subject.proxy.lose(replies=True)
    outcome = await subject.outcome(asyncio.wait_for(invoke(facet, key), subject.hang_s))
    await asyncio.wait_for(subject.proxy.replies.wait(), subject.patience_s)
    subject.proxy.lose()  # stop dropping
    await subject.proxy.cut()
    expected_arrivals = 1
    return await subject.judge(facet, key, outcome, expected_arrivals)


async def request_lost_then_cut(subject: ClientUnderTest, invoke: Invoke, key: str) -> int:
    """The request is sent, but does not arrive. The client cannot know that, and does not send it again."""
    facet, pending = await request_lost(subject, invoke, key)
    subject.proxy.lose()  # stop dropping
    await subject.proxy.cut()
    outcome = await subject.outcome(pending)
    expected_arrivals = 0
    return await subject.judge(facet, key, outcome, expected_arrivals)


async def request_lost_then_silence(subject: ClientUnderTest, invoke: Invoke, key: str) -> int:
    """The request does not arrive, and the connection stays. What the client sends after its own timeout arrives.

    Here only a second request counts: a client may take the reply to another request for the missing one, because a
    real connection loses nothing in the middle.
    """
    facet, pending = await request_lost(subject, invoke, key)
    await asyncio.sleep(SENDING_S)
    subject.proxy.lose()  # stop dropping
    await subject.outcome(asyncio.wait_for(pending, subject.hang_s))
    await subject.proxy.cut()
    expected_arrivals = 0
    return await subject.judge(facet, key, Indefinite("the request was lost"), expected_arrivals)


async def never_left(subject: ClientUnderTest, invoke: Invoke, key: str) -> int:
    """Nobody listens when the client is called. It fails, and sends nothing when the node comes back."""
    facet = await subject.open()
    await subject.proxy.stop()
    for _ in range(REFUSALS):  # at first, the client may not have noticed that its connection is gone
        outcome = await subject.outcome(asyncio.wait_for(invoke(facet, key), subject.hang_s))
    await subject.proxy.start()
    expected_arrivals = 0
    return await subject.judge(facet, key, outcome, expected_arrivals)


POLL_S: Final = 0.005
REFUSALS: Final = 3
SENDING_S: Final = 0.1
"""How long a client may take to send the parts of one request."""

CHECKS: Final = (reply_lost_then_cut, reply_lost_then_gone, reply_lost_then_silence, request_lost_then_cut, never_left)
CHECKS_WITHOUT_COUNT: Final = (*CHECKS[:-1], request_lost_then_silence)
"""For a server that does not count: there, a second arrival shows only if the first one was lost."""


async def request_lost(subject: ClientUnderTest, invoke: Invoke, key: str) -> tuple[Any, asyncio.Future[Any]]:
    """Start a call whose request is lost, like all later ones. Return the client and the pending call."""
    facet = await subject.open()
    subject.proxy.lose(requests=True)
    pending = _started(invoke(facet, key))
    await asyncio.wait_for(subject.proxy.requests.wait(), subject.patience_s)
    return facet, pending


async def reply_lost(subject: ClientUnderTest, invoke: Invoke, key: str) -> tuple[Any, asyncio.Future[Any]]:
    """Return a client and its request, which has arrived, but whose reply is lost.

    Raises:
        TimeoutError: the change was not made.
    """
    facet = await subject.open()
    subject.proxy.lose(replies=True)
    pending = _started(invoke(facet, key))
    async with asyncio.timeout(subject.patience_s):
        await subject.proxy.replies.wait()  # to ask for the change earlier could disturb the call
        while not (pending.done() or await subject.arrivals(key)):
            await asyncio.sleep(POLL_S)
    return facet, pending


def _started(call: Awaitable[Any]) -> asyncio.Future[Any]:
    """Start a call. Keep asyncio from logging its error if the check ends without awaiting the call."""
    pending = asyncio.ensure_future(call)
    pending.add_done_callback(lambda done: done.cancelled() or done.exception())
    return pending
