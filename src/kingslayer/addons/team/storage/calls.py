"""Calls of a facet, each within a time limit, and each sent once. Only what is harmless twice is repeated."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable, Sequence
from itertools import cycle
from typing import Any, Final, TypeVar

from kingslayer.addons.team.threads.background import Background
from kingslayer.api.errors import ClusterError, Definite, Indefinite, OpError

LOG: Final = logging.getLogger("kingslayer.team")
ANSWER_S: Final = 5.0
"""How long one call may take."""
PATIENCE_S: Final = 5.0
"""How long a service may be out of reach before a command gives up. A new leader is elected in less."""
PAUSE_S: Final = 0.2
CONFLICTS_MAX: Final = 300
"""How often a change is tried again because other agents were faster."""
CLIENTS_MAX: Final = 16

_REFUSALS: Final = {
    "secret": "the address needs the secret that `kingslayer team serve` has printed",
    "authentication|user name|permission denied": "write etcd://USER:PASSWORD@HOST:PORT, for a user with write access",
    "TLS": "check the certificate files in the address: etcds://HOST:PORT?ca=FILE&cert=FILE&key=FILE",
    "space exceeded": "compact and defragment etcd, and disarm its alarm",
}
"""By a pattern in the error of a service that does answer, what to do."""

T = TypeVar("T")


class UnreachableError(ClusterError):
    """The service gave no answer for some time, or refuses this client."""


class ConflictError(Exception):
    """Another agent changed the same data first. The change had no effect."""


class FacetClients:
    """Clients of one facet, which connect when they are needed. Each does one call at a time.

    All talk to the same node of the service. If it does not answer, they go on to the next one.

    Args:
        nodes: for each node, what makes a client of the facet there.
        where: the address of the service, for messages.
        background: where the clients live.
    """

    def __init__(self, nodes: Sequence[Callable[[], Any]], where: str, background: Background | None = None) -> None:
        self.background = background or Background()
        self._nodes = cycle(nodes)
        self._node = next(self._nodes)
        self._where = where
        self._idle: list[Any] = []
        self._places = asyncio.Semaphore(CLIENTS_MAX)

    async def close(self) -> None:
        """Disconnect."""
        await self.background.run(self._disconnect())

    async def try_another_node(self) -> None:
        """Let the next calls go to another node, if the service has several."""
        self._node = next(self._nodes)
        await self.close()

    async def once(self, method: str, *args: Any, limit_s: float = ANSWER_S) -> Any:
        """Call a method of the facet, and return what it returns.

        Raises:
            Definite: it had no effect.
            Indefinite: it may have had one.
        """
        return await self.background.run(self._once(method, args, limit_s))

    async def read(self, method: str, *args: Any) -> Any:
        """Call a method that has no effect. Repeat it while the service does not answer.

        Raises:
            UnreachableError: there was no answer for PATIENCE_S.
        """
        return await self.repeat(lambda: self.once(method, *args, limit_s=PATIENCE_S / 2))

    async def repeat(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Return what an attempt returns. After an OpError or a ConflictError, pause and make another one.

        An attempt with an unknown outcome may have had its effect, so the next one must look first.

        Raises:
            UnreachableError: the attempts failed for PATIENCE_S, or met CONFLICTS_MAX conflicts.
        """
        now_s = asyncio.get_running_loop().time
        end_s = now_s() + PATIENCE_S
        conflicts = 0
        failures = 0
        while True:
            try:
                return await attempt()
            except ConflictError:
                end_s = now_s() + PATIENCE_S
                conflicts = conflicts + 1
                if conflicts >= CONFLICTS_MAX:
                    raise self.unreachable(Definite("every attempt conflicted with a write of another agent")) from None
                await asyncio.sleep(min(PAUSE_S, 0.001 * conflicts**2))
            except OpError as error:
                failures += 1
                if now_s() >= end_s and failures > 1:  # the first attempt may have waited at a dead node all the time
                    raise self.unreachable(error) from None
                if isinstance(error, Definite) and not isinstance(error, _NotConnectedError):
                    await self.try_another_node()  # after other errors, `once` has done that
                await asyncio.sleep(PAUSE_S)

    def unreachable(self, error: OpError) -> UnreachableError:
        """Return the error for a service that does not answer."""
        for pattern, hint in _REFUSALS.items():
            if re.search(pattern, error.error):
                return UnreachableError(f"the team's service at {self._where} refuses the request: {error.error}", hint)
        hint = (
            "check that the service is running. Start one with `kingslayer team serve`, or name another one with --on"
        )
        return UnreachableError(f"the team's service at {self._where} does not answer: {error.error}", hint)

    async def _once(self, method: str, args: Sequence[Any], limit_s: float) -> Any:
        """Call a method on a pooled client. If the outcome is unknown, drop the client and switch to another node."""
        async with self._places:
            node = self._node
            facet = self._idle.pop() if self._idle else await self._open()
            is_usable = False
            try:
                async with asyncio.timeout(limit_s):
                    result = await getattr(facet, method)(*args)
                is_usable = True
                return result
            except Definite:
                is_usable = True
                raise
            except Exception as error:
                reason = f"no answer within {limit_s:g} s" if isinstance(error, TimeoutError) else str(error)
                raise Indefinite(reason) from None
            finally:
                if is_usable and node is self._node:
                    self._idle.append(facet)
                else:  # an answer may still come, and must not be taken for that of the next call
                    await facet.close()
                    if node is self._node:
                        await self.try_another_node()

    async def _open(self) -> Any:
        """Return a new client that is connected to the current node. If that fails, switch nodes and raise."""
        node = self._node
        facet = node()
        try:
            async with asyncio.timeout(ANSWER_S):
                await facet.open()
        except BaseException as error:
            await facet.close()
            if not isinstance(error, Exception):
                raise
            if node is self._node:
                await self.try_another_node()
            raise _NotConnectedError(f"no connection: {str(error) or 'timed out'}") from None
        return facet

    async def _disconnect(self) -> None:
        while self._idle:
            await self._idle.pop().close()


class _NotConnectedError(Definite):
    """A node could not be reached. The next call goes to another one."""
