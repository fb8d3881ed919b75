"""What the lock clients of several systems share: acquiring a lock by trying again and again."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Grant


class LockTaken(Definite):
    """The service has looked, and another client holds the lock."""

    def __init__(self, error: str, observed: object = None) -> None:
        super().__init__(error, observed)


class PolledLock(ABC):
    """A lock whose service has no queue for waiting clients."""

    retry_s = 0.05

    async def acquire(self, key: str, ttl_s: float) -> Grant:
        """Try until the lock is granted. Each try is a request of its own, and a refused one has no effect."""
        while True:
            try:
                return await self.try_acquire(key, ttl_s)
            except LockTaken:
                await asyncio.sleep(self.retry_s)

    @abstractmethod
    async def try_acquire(self, key: str, ttl_s: float) -> Grant:
        """Take the lock if it is free.

        Raises:
            LockTaken: another client holds it.
        """
