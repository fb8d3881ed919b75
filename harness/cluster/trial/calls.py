"""Calls methods of facets one by one, and notes which of them made a mistake."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import (
    ClientError,
    ContractError,
    Definite,
    HarnessError,
    NotLeader,
    OpError,
    describe,
    place_of,
    traceback_of,
)
from kingslayer.api.facets import Facet
from kingslayer.api.system_info import SystemInfo
from kingslayer.clusters.systems.described.exchanges import is_answered, listening
from kingslayer.harness.run.signals.watchdog import Blocked
from kingslayer.primitives.registry import resolve
from kingslayer.promises.row import Promise

CALL_S: Final = 5.0
CLOSE_S: Final = 0.5
EXCHANGE_LINES: Final = 4
"""This many of the last requests and answers of a call are shown."""


class Mistake(msgspec.Struct, frozen=True):
    """What a method did wrong.

    Attributes:
        text: the end of a sentence that begins with the method's name.
        traceback: from the first line of the user's code on; empty if there is none.
        exchange: the requests and the answers of the call, if the system is described.
    """

    text: str
    traceback: str = ""
    exchange: tuple[str, ...] = ()


class AnswerMissing(Exception):
    """The next calls need an answer that did not come."""


class TrialCalls:
    """The calls of the methods of one facet.

    Args:
        name: the facet's name, such as "lock" or "lock=recipe".
        nodes: the names of the cluster's nodes.
        info: what the system states about itself.

    Attributes:
        kind: the name without the variety.
        key: a key that no other facet uses.
        mistakes: by method, in the order of the first calls; empty if there is none.
        proved: what else holds, in sentences.
        refusals: the methods whose refusal was provoked and understood.
        skipped: what could not be tried, with the reason.
        followed: the nodes that served a call which another node had refused as not its own.
        last: the method that was called last.
    """

    def __init__(self, name: str, nodes: Sequence[str] = ("n1",), info: SystemInfo | None = None) -> None:
        self.info = info or SystemInfo()
        self.features = self.info.features_of(name)
        self.followed: set[str] = set()
        self.last = "open"
        self._exchanges: dict[str, Sequence[str]] = {}
        self.name = name
        self.nodes = nodes
        self.kind = name.partition("=")[0]
        self.key = f"try {name}"
        self.mistakes: dict[str, list[Mistake]] = {}
        self.proved: list[str] = []
        self.refusals: list[str] = []
        self.skipped: list[str] = []

    def has(self, method: str) -> bool:
        """Return whether the service has a method."""
        return self.features.has_method(self.kind, method)

    def is_promised(self, promise: Promise) -> bool:
        """Return whether the service makes a promise while there is no fault."""
        return promise in resolve(self.kind, self.features) and promise.name not in self.info.withdrawn()

    async def expect(self, method: str, facet: Any, *args: Any, returns: Any, after: str) -> Any:
        """Call a method if the service has it, and check and return its result. It raises what `call` does."""
        if not self.has(method):
            return None
        self.equal(method, result := await self.call(method, facet, *args), returns, after)
        return result

    async def open(self, make: Callable[[], Facet]) -> Any:
        """Make a facet and open it.

        Raises:
            AnswerMissing: the facet could not be made or opened.
        """
        with self.noting("open", needed=True):
            facet = make()
            async with asyncio.timeout(CALL_S):
                await facet.open()
            return facet

    async def call(self, method: str, facet: Any, *args: Any, although: str = "") -> Any:
        """Call a method, and return its answer. `although` says why the call must succeed.

        Raises:
            AnswerMissing: the method raised an exception.
        """
        with self.noting(method, needed=True, although=although):
            async with asyncio.timeout(CALL_S):
                return await getattr(facet, method)(*args)

    async def refuse(self, method: str, facet: Any, *args: Any, because: str) -> None:
        """Call a method that must raise Definite."""
        with self.noting(method):
            try:
                async with asyncio.timeout(CALL_S):
                    returned = await getattr(facet, method)(*args)
            except NotLeader:
                raise
            except Definite:
                self.refusals.append(method)
                return
            what = "succeeded" if self.info.is_described else f"returned {returned!r} and did not raise Definite"
            self.note_mistake(method, f"{what}, although {because}")

    def equal(self, method: str, returned: Any, expected: Any, after: str) -> None:
        """Note a mistake if a method returned another value than expected."""
        is_equal = (returned, type(returned)) == (expected, type(expected))
        self.require(method, is_equal, f"returned {returned!r} and not {expected!r} {after}")

    def require(self, method: str, kept: bool, text: str) -> None:
        """Note a mistake unless the rule was kept."""
        if not kept:
            self.note_mistake(method, text)

    def note_mistake(self, method: str, text: str) -> None:
        """Note that a method broke a rule, together with its last request and answer."""
        self.mistakes.setdefault(method, []).append(Mistake(text, exchange=self._exchange(method)))

    def forget_exchanges(self) -> None:
        """Do not show the requests so far with later mistakes, which are about other calls."""
        self._exchanges.clear()

    def _exchange(self, method: str) -> tuple[str, ...]:
        return tuple(self._exchanges.get(method, ())[-EXCHANGE_LINES:])

    @contextmanager
    def noting(self, method: str, *, needed: bool = False, although: str = "") -> Iterator[None]:
        """Note what goes wrong inside the block as a mistake of a method.

        Raises:
            AnswerMissing: the block failed, and its result is `needed`.
        """
        mistakes = self.mistakes.setdefault(method, [])
        self.last = method
        try:
            with listening() as self._exchanges[method]:
                yield
            return
        except (Blocked, SystemExit, Exception) as error:
            if isinstance(error, AnswerMissing):
                raise
            mistakes.append(_mistake(error, although, self._exchange(method)))
        if needed:
            raise AnswerMissing


def _mistake(error: BaseException, although: str, exchange: tuple[str, ...]) -> Mistake:
    """Return a mistake in words. It has a traceback only if the user's own code raised an unexpected exception."""
    if isinstance(error, OpError) and not (isinstance(error, ClientError) and error.traceback):
        what, advice = _outcome(error)
        what += f", although {although}" if although else ""
        if not is_answered(exchange) or isinstance(error, ClientError):
            what += f": {error.error}"
        return Mistake(f"{what}. {advice}" if exchange else what, exchange=exchange)
    return replace(_unexpected(error), exchange=exchange)


def _unexpected(error: BaseException) -> Mistake:
    """Describe an exception that is not a regular outcome of an operation."""
    if isinstance(error, Blocked):
        place = error.place
        where = f"at {Path(place.filename).name}:{place.lineno}: {place.line}"
        return Mistake(f"blocks the event loop, so all other clients wait, {where}")
    if isinstance(error, TimeoutError):
        return Mistake(f"did not return within {CALL_S:g} s")
    if isinstance(error, ContractError):
        return Mistake(f"broke its protocol: {error.message}. {error.hint}")
    if isinstance(error, HarnessError):
        return Mistake(f"failed: {error.message}. {error.hint}")
    return Mistake(f"raised {describe(error)}", traceback_of(error) if place_of(error) else "")


def _outcome(error: OpError) -> tuple[str, str]:
    """Return what became of a call in words, and what to look for in a description."""
    if isinstance(error, NotLeader):
        return "was refused by every node as not the leader", "Check which answers are listed under not_leader"
    if isinstance(error, Definite):
        return "was refused", "Check the request, and which answers are listed under no and fail"
    if isinstance(error, ClientError):
        return "got an answer that cannot be read", "Correct the location in `result`, or list the answer under no"
    return (
        "has an unknown outcome",
        "If this answer is expected, list it under ok, no or fail. Otherwise correct the request",
    )


@asynccontextmanager
async def closing(make: Callable[..., Facet]) -> AsyncIterator[Callable[..., Facet]]:
    """Return a function that makes facets as `make` does. Close all of them at the end of the block."""
    made: list[Facet] = []

    def tracked(*args: Any) -> Facet:
        made.append(make(*args))
        return made[-1]

    try:
        yield tracked
    finally:
        for facet in made:
            with suppress(Exception, Blocked):
                async with asyncio.timeout(CLOSE_S):
                    await facet.close()


Trial = Callable[[TrialCalls, Callable[[], Facet]], Awaitable[None]]
"""Calls each method of a facet once. The second argument makes a new client of the node, not opened yet."""
