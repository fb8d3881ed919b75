"""Records of the team in the facet "register": values that several agents change."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

import msgspec

from kingslayer.addons.team.storage.calls import ConflictError, FacetClients
from kingslayer.addons.team.storage.versions import decode, encode
from kingslayer.api.errors import Definite

T = TypeVar("T")
DEFAULT_PROJECT: Final = "default"


class ProjectRecords:
    """The records of one project, by their names.

    Args:
        register: calls of the facet.
        project: its name.

    Attributes:
        prefix: the common prefix of the project's keys.
    """

    def __init__(self, register: FacetClients, project: str = DEFAULT_PROJECT) -> None:
        self._register = register
        self.prefix = "team/" if project == DEFAULT_PROJECT else f"teams/{project}/"

    def of_service(self) -> ProjectRecords:
        """Return the records that all projects of the service share."""
        return ProjectRecords(self._register, "*")

    async def read(self, name: str, kind: type[T]) -> T | None:
        """Return a record; None if there is none.

        Raises:
            UnreachableError: there was no answer for some time.
        """
        return _decode(name, await self._register.read("read", self.prefix + name), kind)

    async def update(self, name: str, kind: type[T], change: Callable[[T | None], T]) -> T:
        """Replace a record by what `change` makes of it, in one step. Return the new record.

        After an unknown outcome, `change` is called again on the current record, so it must recognise its own effect.

        Args:
            kind: its type.
            change: takes the present record, or None. To change nothing, it returns an equal one.

        Raises:
            UnreachableError: there was no answer for some time.
        """

        async def attempt() -> T:
            old_json = await self._register.read("read", self.prefix + name)
            old = _decode(name, old_json, kind)
            new = change(old)
            if new != old:
                try:
                    await self._register.once("cas", self.prefix + name, old_json, encode(new, old, old_json))
                except Definite as error:
                    # It is a conflict only if the compare-and-set saw another value.
                    if error.observed is msgspec.UNSET or error.observed == old_json:
                        raise
                    raise ConflictError from None
            return new

        return await self._register.repeat(attempt)


def _decode(name: str, value: Any, kind: type[T]) -> T | None:
    return None if value is None else decode(f"the record {name!r}", value, kind)
