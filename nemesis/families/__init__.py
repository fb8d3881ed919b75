"""All families of faults. Each file in this folder defines one as `FAMILY`, and needs no other entry."""

from __future__ import annotations

from collections.abc import Iterable
from importlib import import_module
from pkgutil import iter_modules

from kingslayer.errors import UsageError
from kingslayer.nemesis.family import Family
from kingslayer.parts import PARTS

FAMILIES: dict[str, Family] = {
    module.name.replace("_", "-"): import_module(f"{__name__}.{module.name}").FAMILY
    for module in iter_modules(__path__)
}
"""The families by name, in alphabetical order."""


def family(name: str) -> Family:
    """Return the family with this name.

    Raises:
        UsageError: there is no such family.
    """
    try:
        return FAMILIES[name]
    except KeyError:
        raise UsageError(f"there is no nemesis {name!r}", f"choose from {', '.join(FAMILIES)}") from None


def parts_for(names: Iterable[str]) -> frozenset[str]:
    """Return the parts that nodes must have for these families."""
    return frozenset(part for name in names for part in family(name).uses if part in PARTS)
