"""Keys that exist as long as their holder renews them, and work that stops before such a key can be gone."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

from kingslayer.addons.team.leases.belief import Belief
from kingslayer.addons.team.storage.calls import ANSWER_S, LOG, PAUSE_S, FacetClients
from kingslayer.addons.team.threads.background import BackgroundJob
from kingslayer.api.errors import Definite, HarnessError, OpError

RENEWALS: Final = 5
"""How often a lease is renewed in its time to live. Stopping may take as long as the time between two renewals."""
TICK_S: Final = 0.1
ANSWER_MIN_S: Final = 0.5
"""A request about a lease may take this long, however short the lease is."""


class LeaseLostError(HarnessError):
    """This agent does not hold its lease any more, or cannot know whether it does. So its work was stopped."""

    exit_code = 4


class LeasedKey:
    """A key of the service that exists as long as this agent renews its lease. It is created once, and never again.

    Args:
        leases: calls of the facet "leases".
        lease_s: if the agent is silent for this long, the service removes the key.
        now_s: the clock; see belief.now_s.

    Attributes:
        stop_s: how long work may take to stop, in seconds.
        ttl_s: the time to live that the service chose: `lease_s` or more.
    """

    def __init__(self, leases: FacetClients, name: str, lease_s: float, now_s: Callable[[], float]) -> None:
        self.name = name
        self.stop_s = lease_s / RENEWALS
        self._leases = leases
        self._lease_s = lease_s
        self.ttl_s = lease_s
        self._lease: Any = None
        self._granted_s = 0.0
        self._belief = Belief(lease_s)
        self._now_s = now_s
        self._reason: HarnessError | None = None

    @property
    def until_s(self) -> float:
        """Until when no other agent takes the holder's place, on the clock `now_s`. It grows with each renewal."""
        return self._belief.until_s

    def has_time(self) -> bool:
        """Return whether work can go on. If not, it has to stop now."""
        return self._reason is None and self._belief.holds(self._now_s() + self.stop_s)

    def is_held(self) -> bool:
        """Return whether this agent holds the key and may go on. It never says yes if another one might hold it."""
        return self._reason is None and self._belief.holds(self._now_s())

    def stop(self, reason: HarnessError) -> None:
        """Let the work stop soon, though the key exists. The error is raised where `kept` was entered."""
        self._reason = reason

    async def create(self, value: Any) -> None:
        """Create the key. After an error this can be repeated, as long as nobody else knows the key's name.

        Raises:
            OpError: perhaps it does not exist.
        """
        if self._lease is None:
            self._granted_s = self._now_s()
            lease = await self._leases.once("grant", self._lease_s)
            self._lease = lease.id
            self.ttl_s = lease.ttl_s
        try:
            await self.write(value)
        except Definite:
            self._lease = None
            raise
        self._belief.confirmed(self._granted_s)

    async def begin(self) -> bool:
        """Return whether work can begin with a new key. If a quarter of its lease has passed, renew it first.

        Raises:
            OpError: the outcome is unknown.
        """
        return self._belief.holds(self._now_s() + self._lease_s * 0.75) or await self.renew()

    async def write(self, value: Any) -> None:
        """Change the key's value.

        Raises:
            OpError: perhaps it was not changed.
        """
        await self._leases.once("attach", self.name, value, self._lease)

    async def renew(self) -> bool:
        """Renew the lease once. Return whether the key exists.

        Only a linearizable read proves that: a renewal may come from a deposed leader of the service, or, after a
        restore, belong to another lease with the same id.

        Raises:
            OpError: the outcome is unknown.
        """
        asked_s = self._now_s()
        is_renewed = self._lease is not None and await self._leases.once("keep_alive", self._lease)
        if is_renewed and await self._leases.once("read", self.name) is not None:
            if self._lease is not None:  # it may have been ended meanwhile
                self._belief.confirmed(asked_s)
            return True
        self._lease = None
        self._belief.refused()
        return False

    async def end(self) -> bool:
        """End the lease, and remove the key. Return whether it still existed.

        Raises:
            OpError: the outcome is unknown. The key ends with its lease.
        """
        lease = self._lease
        self._lease = None
        self._belief.refused()
        limit_s = min(max(self.stop_s, ANSWER_MIN_S), ANSWER_S)
        return lease is not None and bool(await self._leases.once("revoke", lease, limit_s=limit_s))

    async def remove(self) -> None:
        """Remove the key, if it was created and the service answers."""
        with suppress(OpError):
            await self.end()

    async def say_goodbye(self, write: Callable[[], Awaitable[object]]) -> bool:
        """Remove the key, and let `write` tell the others that they need not wait for the lease to expire.

        Returns:
            Whether the others were told.
        """
        self.stop(LeaseLostError("this agent has already disconnected"))
        try:
            async with asyncio.timeout(ANSWER_S):
                await write()
        except (HarnessError, TimeoutError):
            return False
        finally:
            await self.remove()
        return True

    @asynccontextmanager
    async def kept(self, lost: LeaseLostError) -> AsyncIterator[None]:
        """Renew the lease while the body works, and cancel the body while there is still time to stop.

        Args:
            lost: raised if the body was cancelled because the key may be gone soon.
        """
        renewing = BackgroundJob(self._leases.background, self._renew_always)
        watching = None
        try:
            async with asyncio.timeout(None) as limit:
                watching = asyncio.create_task(self._watch(limit))
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            raise (self._reason or lost) from None
        finally:
            renewing.cancel()
            if watching is not None:
                watching.cancel()

    async def _renew_always(self) -> None:
        """Renew the lease periodically until the key is gone. After an error, retry soon at another node."""
        is_cut_off = False
        while True:
            await asyncio.sleep(min(PAUSE_S, self.stop_s) if is_cut_off else self.stop_s)
            try:
                async with asyncio.timeout(max(self.stop_s, ANSWER_MIN_S)):
                    if not await self.renew():
                        return
                is_cut_off = False
            except (OpError, TimeoutError) as error:
                if not is_cut_off:
                    LOG.warning("a lease could not be renewed: %s. Trying again", str(error) or "no answer")
                is_cut_off = True
                await self._leases.try_another_node()

    async def _watch(self, limit: asyncio.Timeout) -> None:
        """Cancel the body of `kept` when work must stop. This polls, because timers stop while a machine sleeps."""
        while self.has_time():
            await asyncio.sleep(TICK_S)
        limit.reschedule(asyncio.get_running_loop().time())
