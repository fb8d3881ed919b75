"""The border between the core and the add-ons: the core names their code, and never imports it.

docs/explanation/architecture.md lists the kinds of thing that the core loads by name.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from importlib import import_module
from types import ModuleType
from typing import Final, TypeVar

T = TypeVar("T")

_ADDONS: Final = "kingslayer.addons."
_FOLDER: Final = os.path.join(os.path.dirname(__file__), "addons")


class ByName(Mapping[str, T]):
    """The things of one kind, such as the commands. Each is imported when it is asked for, and has the type T.

    Asking for one whose add-on is missing raises UsageError.

    Attributes:
        homes: where each thing is, as "module:attribute".
    """

    def __init__(self, homes: Mapping[str, str]) -> None:
        self.homes = homes

    def __getitem__(self, name: str) -> T:
        module, _, attribute = self.homes[name].partition(":")
        thing: T = getattr(load_module(module), attribute)
        return thing

    def __contains__(self, name: object) -> bool:
        return name in self.homes

    def __iter__(self) -> Iterator[str]:
        return iter(self.homes)

    def __len__(self) -> int:
        return len(self.homes)

    def is_installed(self, name: str) -> bool:
        """Return whether a thing belongs to the core, or to an add-on that is there."""
        return _missing_addon(self.homes[name].partition(":")[0]) is None


def load_module(module: str) -> ModuleType:
    """Import a module of the core or of an add-on.

    Raises:
        UsageError: its add-on is missing.
    """
    try:
        return import_module(module)
    except ModuleNotFoundError as error:
        addon = _missing_addon(module) or _missing_addon(error.name or "")  # one add-on may need another
        if addon is None:
            raise
    from kingslayer.api.errors import UsageError  # `import kingslayer` must not wait for it

    raise UsageError(
        f"this needs the add-on `{addon}`, which is missing from {_FOLDER}",
        "install kingslayer again, with its folder addons/",
    )


def _missing_addon(module: str) -> str | None:
    """Return the name of a module's add-on if that is missing; else None."""
    if not module.startswith(_ADDONS):
        return None
    addon = module.removeprefix(_ADDONS).partition(".")[0]
    return None if os.path.exists(os.path.join(_FOLDER, addon, "__init__.py")) else addon
