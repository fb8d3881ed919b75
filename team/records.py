"""Records of the team in the facet "register": values that several agents change."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final, TypeVar

from kingslayer.errors import OpError
from kingslayer.team.calls import PATIENCE_S, Calls
from kingslayer.team.versions import decode, encode

T = TypeVar("T")
_PREFIX: Final = "team/"


class Records:
    """Records by their names.

    Args:
        register: calls of the facet.
    """

    def __init__(self, register: Calls) -> None:
        self._register = register

    async def read(self, name: str, kind: type[T]) -> T | None:
        """Return a record; None if there is none.

        Raises:
            UnreachableError: there was no answer for some time.
        """
        return _decode(name, await self._register.read("read", _PREFIX + name), kind)

    async def update(self, name: str, kind: type[T], change: Callable[[T | None], T]) -> T:
        """Replace a record by what `change` makes of it, in one step. Return the new record.

        If the outcome is unknown, `change` gets what is there now. So it must see what it has done already.

        Args:
            name: of the record.
            kind: its type.
            change: takes the present record, or None. To change nothing, it returns an equal one.

        Raises:
            UnreachableError: there was no answer for some time.
        """
        end_s = asyncio.get_running_loop().time() + PATIENCE_S
        while True:
            old = await self._register.read("read", _PREFIX + name)
            before = _decode(name, old, kind)
            new = change(before)
            if new == before:
                return new
            try:
                await self._register.once("cas", _PREFIX + name, old, encode(new, before, old))
            except OpError as error:  # somebody was faster, or the outcome is unknown: look again
                if asyncio.get_running_loop().time() >= end_s:
                    raise self._register.unreachable(error) from None
            else:
                return new


def _decode(name: str, value: Any, kind: type[T]) -> T | None:
    return None if value is None else decode(f"the record {name!r}", value, kind)
