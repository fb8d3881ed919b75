"""Files that one agent changes at a time.

All holds are in one record, because patterns of paths can overlap. Each names a key that lives as long as the lease of
its holder. A holder that has stopped says goodbye: it removes its hold. Others remove a hold one lease after they found
its key gone, because its holder may believe in the key for this long; see Belief.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import AbstractContextManager, ExitStack, asynccontextmanager, nullcontext
from math import inf
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.addons.team.holds.patterns import choices_of, conflict
from kingslayer.addons.team.leases.belief import machine
from kingslayer.addons.team.leases.keeping import LeasedKey, LeaseLostError
from kingslayer.addons.team.limits import LEASE_S, NAMES_MAX
from kingslayer.addons.team.storage.calls import LOG, FacetClients, UnreachableError
from kingslayer.addons.team.storage.records import ProjectRecords
from kingslayer.api.errors import HarnessError, Indefinite, OpError, UsageError

HOLDS: Final = "holds"
POLL_S: Final = 0.5


class HeldError(HarnessError):
    """Another agent holds the files."""

    exit_code = 1


class FileHold(msgspec.Struct, frozen=True, omit_defaults=True):
    """Files that an agent holds.

    Attributes:
        pattern: the pattern of their paths; the first one, if there are several.
        agent: the agent that holds them.
        since_s: the time of day on its machine, in seconds since 1970.
        several: the patterns, if there is more than one.
        lease_s: the TTL of its key.
        machine, pid: the machine and the PID of the agent's process; see belief.machine.
        gone_s: by machine, when an agent there found the key gone, on that machine's clock belief.now_s. It is stored
            so that a command that only tries can succeed later.
    """

    pattern: str
    agent: str
    since_s: float
    several: tuple[str, ...] = ()
    lease_s: float = LEASE_S
    machine: str = ""
    pid: int = 0
    gone_s: dict[str, float] = {}

    @property
    def patterns(self) -> tuple[str, ...]:
        """All patterns."""
        return self.several or (self.pattern,)

    def meets(self, patterns: Collection[str]) -> bool:
        """Return whether a file can belong to this hold and to one of these patterns."""
        return any(conflict(own, other) for own in self.patterns for other in patterns)


_Holds = dict[str, FileHold]
"""By their keys."""


class FileHolds:
    """The holds of all agents.

    Args:
        me: the name of this agent.
        leases: calls of the facet "leases".
        records: the team's records.
        now_s: the clock; see belief.now_s.
        wanting: is entered with the patterns while this agent waits for them.
        machine: names the agents that share the clock; see belief.machine.
    """

    def __init__(
        self, me: str, leases: FacetClients, records: ProjectRecords, now_s: Callable[[], float],
        wanting: Callable[[Sequence[str]], AbstractContextManager[object]] = nullcontext,
        *, machine: Callable[[], str] = machine,
    ) -> None:  # fmt: skip
        self._machine = machine
        self._wanting = wanting
        self._own: set[str] = set()  # the keys of this object's holds, from before others can see them
        self._me = me
        self._leases = leases
        self._records = records
        self._now_s = now_s
        self._holders: dict[str, asyncio.Task[object] | None] = {}

    async def _stored(self) -> _Holds:
        return await self._records.read(HOLDS, _Holds) or {}

    async def present(self) -> _Holds:
        """Return all holds that have not ended.

        Raises:
            UnreachableError: the service does not answer.
        """
        known = await self._stored()
        return {key: hold for key, hold in known.items() if await self._leases.read("read", key) is not None}

    async def standing(self) -> _Holds:
        """Return the holds that keep others out.

        Record when a hold's key is first found missing, and remove the hold one lease later, when its holder has
        stopped believing in the key.
        """
        known = await self._stored()
        gone = {key for key in known if await self._leases.read("read", key) is None}
        now_s = self._now_s()
        this_machine = self._machine()

        def swept(holds: _Holds | None) -> _Holds:
            return {
                key: replace(hold, gone_s={this_machine: now_s, **hold.gone_s}) if key in gone else hold
                for key, hold in (holds or {}).items()
                if now_s < hold.gone_s.get(this_machine, inf) + hold.lease_s
            }

        return await self._records.update(HOLDS, _Holds, swept) if gone else known

    @asynccontextmanager
    async def hold(
        self, patterns: Sequence[str], lease_s: float, wait_s: float = inf, around: Collection[str] = (), pid: int = 0,
        *, reentrant: bool = False,
    ) -> AsyncIterator[LeasedKey]:  # fmt: skip
        """Wait until nobody else holds any of these files, and hold them while the body works; see Team.hold.

        `around` has the keys of the enclosing holds, under which this process runs as a command.
        """
        if not 0 < len(patterns) <= NAMES_MAX or not wait_s >= 0:
            raise UsageError(
                f"to hold files, give 1 to {NAMES_MAX} patterns of paths, and a waiting time of 0 s or more"
            )
        for pattern in patterns:
            choices_of(pattern)  # raises if the pattern is not valid

        def take() -> Awaitable[LeasedKey | tuple[str, FileHold]]:
            return self.take(patterns, lease_s, pid, lambda key: reentrant and (key in self._own or key in around))

        key = await self._wait(take, patterns, self._now_s() + wait_s, around)
        self._holders[key.name] = asyncio.current_task()
        lost = f"{self._me} stopped, because it may have lost its hold on {patterns[0]!r}"
        try:
            async with key.kept(LeaseLostError(lost, "try again; `kingslayer team` shows who has the files now")):
                yield key
        finally:
            del self._holders[key.name]
            await self.release(key)

    async def take(
        self, patterns: Sequence[str], lease_s: float, pid: int = 0, is_own: Callable[[str], bool] = lambda _: False
    ) -> LeasedKey | tuple[str, FileHold]:
        """Hold files if nobody else does. Holds whose key satisfies `is_own` do not conflict.

        Returns:
            The key that exists as long as the hold; or the name of another hold's key, and that hold.

        Raises:
            OpError, UnreachableError: nobody knows whether they are held. Soon they certainly are not.
        """

        def conflict_in(holds: _Holds) -> tuple[str, FileHold] | None:
            return next(((key, hold) for key, hold in holds.items() if not is_own(key) and hold.meets(patterns)), None)

        if other := conflict_in(await self.standing()):
            return other
        key = LeasedKey(self._leases, f"team/hold/{secrets.token_hex(8)}", lease_s, self._now_s)
        several = tuple(patterns) if len(patterns) > 1 else ()
        new_hold = FileHold(patterns[0], self._me, time.time(), several, lease_s, self._machine(), pid or os.getpid())

        def enter(stored: _Holds | None) -> _Holds:
            stored = stored or {}
            return stored if key.name in stored or conflict_in(stored) else {**stored, key.name: new_hold}

        self._own.add(key.name)
        try:
            await key.create(self._me)
            holds = await self._records.update(HOLDS, _Holds, enter)
            if key.name not in holds and (other := conflict_in(holds)):
                self._own.discard(key.name)
                await key.remove()
                return other
            if not await key.begin():  # nobody removes a hold whose key exists
                raise Indefinite("the agent's lease expired before it could take hold of the files")
        except (OpError, UnreachableError, asyncio.CancelledError):
            await self.release(key)
            raise
        return key

    async def release(self, key: LeasedKey) -> bool:
        """Remove a hold, after all work on its files has stopped. Return whether the service has confirmed that."""

        def leave(holds: _Holds | None) -> _Holds:
            return {name: hold for name, hold in (holds or {}).items() if name != key.name}

        try:
            return await key.say_goodbye(lambda: self._records.update(HOLDS, _Holds, leave))
        finally:
            self._own.discard(key.name)

    async def _wait(
        self, take: Callable[[], Awaitable[LeasedKey | tuple[str, FileHold]]], patterns: Sequence[str], end_s: float,
        around: Collection[str],
    ) -> LeasedKey:  # fmt: skip
        """Call `take` until it returns a key, and log who is in the way. Raise HeldError at `end_s`."""
        last_logged = None
        with ExitStack() as waiting:
            while not isinstance(outcome := await self._leases.repeat(take), LeasedKey):
                name, other = outcome
                what = f"{other.agent} holds {', '.join(other.patterns)}"
                is_nested = name in around or self._holders.get(name, False) is asyncio.current_task()
                if is_nested:
                    raise UsageError(
                        f"this hold is nested in another hold on the same files, so it would wait for itself: {what}",
                        "name all patterns in one hold",
                    )
                if other.gone_s:
                    what += f", and is gone. Its hold expires within {other.lease_s:g} s"
                if self._now_s() >= end_s:
                    raise HeldError(what, "try again later; `kingslayer team` shows all holds")
                if last_logged is None:
                    waiting.enter_context(self._wanting(patterns))
                if what != last_logged:
                    last_logged = what
                    LOG.info("%s. Waiting", what)
                await asyncio.sleep(min(POLL_S, end_s - self._now_s()))
        return outcome
