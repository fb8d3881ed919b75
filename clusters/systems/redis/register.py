"""Facet "register" on Redis: a string each, and a script for compare-and-set. None is stored as JSON's null."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from kingslayer.api.errors import Definite
from kingslayer.clusters.systems.redis.connection import MasterConnection

_encode: Final = msgspec.json.Encoder(order="deterministic").encode

_CAS: Final = """
local seen = redis.call('GET', KEYS[1]) or 'null'
if seen == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) return {1, seen} end
return {0, seen}
"""


class RedisRegister(MasterConnection):
    """Registers on the master."""

    async def read(self, key: Any) -> Any:
        """Return the value."""
        data = await self.look("GET", _encode(key))
        return None if data is None else msgspec.json.decode(data)

    async def write(self, key: Any, value: Any) -> None:
        """Set the value."""
        await self.command("SET", _encode(key), _encode(value))

    async def cas(self, key: Any, old: Any, new: Any) -> None:
        """Set `new` where the value is `old`. If it is not, the same script returns the value."""
        was_swapped, previous_value = await self.command("EVAL", _CAS, 1, _encode(key), _encode(old), _encode(new))
        if not was_swapped:
            raise Definite("the value differs from the expected one", observed=msgspec.json.decode(previous_value))
