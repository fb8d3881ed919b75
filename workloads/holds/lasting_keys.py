"""Key rotation for locks and elections that never expire, where a lost holder would block its key forever."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import Any, Final

from kingslayer.api.errors import Definite
from kingslayer.api.protocols import Client
from kingslayer.history.op import Call
from kingslayer.primitives import roles

ORPHAN_SHARE: Final = 0.1
"""The probability of requesting a lock whose holder was lost, not its replacement, to check that it stays held."""


class LastingKeys:
    """Replaces orphaned lock keys with fresh ones: "l0" becomes "l0-1", then "l0-2".

    A key is orphaned if it may still be held, but no client can release it.
    """

    def __init__(self) -> None:
        self._generations = Counter[str]()
        self.holders = Counter[str]()

    def choose(self, random: Random, keys: Sequence[str]) -> str:
        """Pick a random lock, and return its current key or, occasionally, its previous key, whose holder was lost."""
        key = random.choice(keys)
        generation = self._generations[key]
        if generation and random.random() < ORPHAN_SHARE:
            return _name(key, generation - 1)
        return _name(key, generation)

    def orphan(self, name: str) -> None:
        """Replace a key that no client can release with a fresh one, unless it was already replaced."""
        key = name.partition("-")[0]
        if name == _name(key, self._generations[key]):
            self._generations[key] += 1

    def free(self, keys: Sequence[str]) -> list[str]:
        """Replace all keys that are still held with fresh ones, and return the current name of each key.

        The run's final phase must acquire each key, and the holders from before that phase will not release theirs.
        """
        for name, count in self.holders.items():
            if count > 0:
                self.orphan(name)
        return [_name(key, self._generations[key]) for key in keys]


class OrphanTracker:
    """Wraps a lock or election client, and switches to a fresh key whenever the client may have left one held."""

    def __init__(self, client: Client, keys: LastingKeys) -> None:
        self._client = client
        self._keys = keys
        self._held: set[str] = set()

    async def open(self) -> None:
        """Open the wrapped client."""
        await self._client.open()

    async def close(self) -> None:
        """Replace the keys that the client still holds with fresh ones, and close the client."""
        for name in self._held:
            self._keys.orphan(name)
        await self._client.close()

    async def invoke(self, call: Call) -> Any:
        """Perform a call. Switch to a fresh key if a release fails, or if an acquisition has an unknown outcome."""
        try:
            result = await self._client.invoke(call)
        except BaseException as error:
            # Only a Definite error rules out a grant. A timeout arrives as a cancellation, hence BaseException.
            may_be_granted = call.f in roles.EXCLUSIVE_TAKES and not isinstance(error, Definite)
            if call.f in roles.HOLD_ENDS or may_be_granted:
                self._keys.orphan(call.key)
            raise
        if call.f in roles.EXCLUSIVE_TAKES:
            self._held.add(call.key)
            self._keys.holders[call.key] += 1
        elif call.f in roles.HOLD_ENDS:
            self._held.discard(call.key)
            self._keys.holders[call.key] -= 1
        return result


def _name(key: str, generation: int) -> str:
    return f"{key}-{generation}" if generation else key
