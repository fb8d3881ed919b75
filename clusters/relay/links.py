"""Links: relays that faults can disturb and measure.

They have a thread and an event loop of their own, so a client may wait for its server on the run's event loop. Each
relay has one more route, to a test server. Test requests on that route show what the relay does to connections.
"""

from __future__ import annotations

import asyncio
import itertools
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from typing import Any, Final, Literal, NamedTuple, TypeVar

from kingslayer.api.errors import ClusterError
from kingslayer.api.relays import Echo, Trouble
from kingslayer.clusters.relay.forwarding import LOOPBACK, PIECE_BYTES, Relay

QUIET_S: Final = 0.02
"""A test request is given up when the relay has hit it, and nothing has come for this long."""
PROBE_S: Final = 10.0

T = TypeVar("T")


class Way(NamedTuple):
    """The arguments of a Relay."""

    targets: Sequence[tuple[str, int]]
    ip: str = ""
    aliases: Mapping[str, str] = {}


class Usage(NamedTuple):
    """What a link has done so far.

    Attributes:
        carried_bytes: how much the clients and the server have sent.
        refused, others: how many connections the server has refused, and how many it has not, or not yet.
    """

    carried_bytes: int
    refused: int
    others: int

    def was_only_refused(self, before: Usage) -> bool:
        """Return whether the server has refused connections since `before`, and nothing else has happened."""
        return self.refused > before.refused and self._replace(refused=before.refused) == before


class RelayLink:
    """Implements relays.ClientLink. It is made in the thread of the relays, and used from the run's."""

    def __init__(self, way: Way) -> None:
        self._way = way
        self._loop = asyncio.get_running_loop()
        # The route to the test server comes last, so range(self._test_route) has the clients' routes.
        self._test_route = len(way.targets)
        # Each probe consists of one repeated byte, its mark. `_arrived` counts those that reach the test server.
        self._marks = itertools.cycle(range(1, 256))
        self._mark = 0
        self._arrived = 0

    @property
    def ip(self) -> str:
        """The address to which clients connect."""
        return self._relay.ip

    @property
    def port(self) -> int:
        """The port that leads to the first target."""
        return self._relay.ports[0]

    @property
    def carried_bytes(self) -> int:
        """How much the clients and the server have sent so far."""
        return sum(self._relay.carried[route] for route in range(self._test_route))

    def usage(self) -> Usage:
        """Return the link's traffic and connection counts so far, without the probes."""
        refused = sum(self._relay.refused[route] for route in range(self._test_route))
        accepted = sum(self._relay.accepted[route] for route in range(self._test_route))
        return Usage(self.carried_bytes, refused, accepted - refused)

    @property
    def broken(self) -> int:
        """How often a connection has ended, or has lost a message."""
        return sum(self._relay.broken[route] for route in range(self._test_route))

    @property
    def delivered(self) -> int:
        """A number that grows whenever the server may get a request, or sends something."""
        return sum(self._relay.delivered[route] for route in range(self._test_route))

    def is_silent_since(self, delivered: int) -> bool:
        """Return whether nothing was delivered since `delivered` was read, and no request waits in the relay."""
        return not self._relay.holds_requests(range(self._test_route)) and self.delivered == delivered

    def lead_to(self, target: tuple[str, int]) -> None:
        """Replace the first target, for new connections."""
        self._relay.targets[0] = target

    def follow(self, ip: str) -> None:
        """Lead new connections to the same ports of another address."""
        for route in range(self._test_route):
            self._relay.targets[route] = (ip, self._relay.targets[route][1])

    @contextmanager
    def gated(self, may_pass: Callable[[], Coroutine[Any, Any, bool]]) -> Iterator[None]:
        """Inside the block, hold each request until `may_pass` has returned, which runs on the caller's event loop."""
        loop = asyncio.get_running_loop()

        async def gate(route: int) -> bool:
            is_test = route == self._test_route
            return is_test or await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(may_pass(), loop))

        self._relay.gate = gate
        try:
            yield
        finally:
            self._relay.gate = None

    async def disturb(self, trouble: Trouble) -> None:
        await self._in_relay_thread(_called(lambda: self._relay.disturb(trouble)))

    async def heal(self) -> int:
        """End the fault, and return how many connections of clients it has hit."""
        await self._in_relay_thread(_called(self._relay.heal))
        return sum(self._relay.hits[route] for route in range(self._test_route))

    async def probe(self, size: int, after: int = 0) -> Echo:
        return await self._in_relay_thread(self._probe(size, after))

    async def start(self, stack: AsyncExitStack) -> None:
        """Start the test server and the relay. Both listen until the stack is closed."""
        echo = await asyncio.start_server(self._echo, LOOPBACK, 0)
        stack.callback(echo.close)
        self._relay = Relay([*self._way.targets, echo.sockets[0].getsockname()], self._way.ip, self._way.aliases)
        stack.push_async_callback(self._relay.stop)
        await self._relay.start()

    async def _in_relay_thread(self, work: Coroutine[Any, Any, T]) -> T:
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._loop))

    async def _echo(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection of the test server: echo its data, and count the bytes of the current probe."""
        with suppress(OSError, asyncio.CancelledError):
            while data := await reader.read(PIECE_BYTES):
                self._arrived += data.count(self._mark)  # an earlier request that was held back has another mark
                writer.write(data)
        writer.transport.abort()

    async def _probe(self, size: int, after: int) -> Echo:
        """Send `size` bytes through the relay to the test server, after `after` round trips of one byte.

        Return how many bytes arrived and came back, how the connection ended, and how long that took.
        """
        relay = self._relay
        route = self._test_route
        self._mark = next(self._marks)
        self._arrived = 0
        answered_bytes = 0
        hits_before = relay.hits[route]
        end: Literal["open", "closed", "reset"] = "open"

        reader, writer = await asyncio.open_connection(relay.ip, relay.ports[route])
        began_s = time.monotonic()
        try:
            async with asyncio.timeout(PROBE_S):
                for _ in range(after):
                    writer.write(b"\0")
                    await reader.read(1)
                writer.write(bytes([self._mark]) * size)
                while answered_bytes < size and end == "open":
                    was_hit = relay.hits[route] > hits_before
                    try:
                        async with asyncio.timeout(QUIET_S):
                            data = await reader.read(size)
                    except TimeoutError:
                        # Give up only if the fault explains the silence. Otherwise keep waiting, up to PROBE_S.
                        if was_hit:
                            break
                    else:
                        answered_bytes = answered_bytes + len(data)
                        end = "open" if data else "closed"
        except TimeoutError:
            pass
        except OSError:
            end = "reset"
        finally:
            writer.transport.abort()

        waited_ms = round(1000 * (time.monotonic() - began_s), 2)
        if end != "open":
            await asyncio.sleep(QUIET_S)  # the test server may not have read its part yet
        return Echo(self._arrived, answered_bytes, end, waited_ms)


async def _called(function: Callable[[], None]) -> None:
    """Wrap a plain call in a coroutine, so that it can be sent to another event loop."""
    function()


@asynccontextmanager
async def linked(ways: Mapping[str, Way]) -> AsyncIterator[dict[str, RelayLink]]:
    """Run a link for each name inside the block.

    Raises:
        ClusterError: a relay cannot listen.
    """
    started: Future[dict[str, RelayLink]] = Future()
    ended: Future[None] = Future()
    # A running future cannot be cancelled, so the thread can always set its result.
    started.set_running_or_notify_cancel()

    async def serve() -> None:
        async with AsyncExitStack() as stack:
            links = {name: RelayLink(way) for name, way in ways.items()}
            try:
                for link in links.values():
                    await link.start(stack)
            except OSError as error:
                hint = "stop the program that uses that port on this machine, or raise the limit of open files"
                started.set_exception(
                    ClusterError(
                        f"the TCP proxy that injects connection faults cannot listen on its port: {error.strerror}",
                        hint,
                    )
                )
            else:
                started.set_result(links)
                await asyncio.wrap_future(ended)

    thread = threading.Thread(target=lambda: asyncio.run(serve()), name="kingslayer relays", daemon=True)
    thread.start()
    try:
        yield await asyncio.wrap_future(started)
    finally:
        ended.set_result(None)
        thread.join()
