"""The keys of a service whose holds do not expire during a run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import Any, Final

from kingslayer.api.errors import Definite
from kingslayer.api.protocols import Client
from kingslayer.history.op import Call

_GRANTS: Final = ("acquire", "try_acquire", "campaign")
_ENDS: Final = ("release", "resign")
ORPHAN_SHARE: Final = 0.1
"""How often a client asks for the last orphan instead of its successor. The service must still refuse it."""


class LastingKeys:
    """Replaces each orphan by a new key: l0 by l0-1, and so on. An orphan may be held, and nobody can give it back."""

    def __init__(self) -> None:
        self._generations = Counter[str]()
        self.holders = Counter[str]()

    def choose(self, random: Random, keys: Sequence[str]) -> str:
        """Return the present form of one of the keys, or sometimes the one before."""
        key = random.choice(keys)
        generation = self._generations[key]
        return _name(key, generation - 1 if generation and random.random() < ORPHAN_SHARE else generation)

    def orphan(self, name: str) -> None:
        """Replace a key, unless that was done before."""
        key = name.partition("-")[0]
        self._generations[key] += name == _name(key, self._generations[key])

    def free(self, keys: Sequence[str]) -> list[str]:
        """Return for each key its newest form that certainly is free."""
        for name in +self.holders:
            self.orphan(name)
        return [_name(key, self._generations[key]) for key in keys]


class OrphanTracker:
    """A client of locks or elections that reports the orphans which it leaves."""

    def __init__(self, client: Client, keys: LastingKeys) -> None:
        self._client, self._keys = client, keys
        self._held: set[str] = set()

    async def open(self) -> None:
        """See Client."""
        await self._client.open()

    async def close(self) -> None:
        """See Client."""
        for name in self._held:
            self._keys.orphan(name)
        await self._client.close()

    async def invoke(self, call: Call) -> Any:
        """See Client."""
        try:
            result = await self._client.invoke(call)
        except BaseException as error:
            if call.f in _ENDS or (call.f in _GRANTS and not isinstance(error, Definite)):
                self._keys.orphan(call.key)
            raise
        if call.f in _GRANTS:
            self._held.add(call.key)
            self._keys.holders[call.key] += 1
        elif call.f in _ENDS:
            self._held.discard(call.key)
            self._keys.holders[call.key] -= 1
        return result


def _name(key: str, generation: int) -> str:
    return f"{key}-{generation}" if generation else key
