"""The registry of fault families. Each module in this package defines one as `FAMILY`, and is found automatically."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import partial
from importlib import import_module
from pkgutil import iter_modules

from kingslayer.api.errors import UsageError
from kingslayer.api.nodes import Role
from kingslayer.api.parts import PARTS
from kingslayer.nemesis import sentences
from kingslayer.nemesis.family import Family, Wording
from kingslayer.nemesis.own.table import Families
from kingslayer.nemesis.roles import ONLY_OF_WORKERS, PARTITION_SERVER, on_role

FAMILIES = Families(
    {
        module.name.replace("_", "-"): import_module(f"{__name__}.{module.name}").FAMILY
        for module in iter_modules(__path__)
    }
)
"""The built-in families by name, in alphabetical order, and then the user's own."""
OWN_HINT = (
    "a fault of your own must be in the description or in conftest.py; for one in another file, add --load FILE.py"
)


def family(name: str) -> Family:
    """Look up a fault family by name. A suffix may restrict its targets, as in "kill-worker".

    Raises:
        UsageError: there is no such family.
    """
    found = _built_in(name) or FAMILIES.get(name)
    if found is None:
        raise UsageError(f"unknown fault {name!r}", f"choose from {', '.join(FAMILIES)}; {OWN_HINT}")
    return found


def is_built_in(name: str) -> bool:
    """Return whether a name means a family that comes with kingslayer."""
    return _built_in(name) is not None


def _built_in(name: str) -> Family | None:
    if exact_match := FAMILIES.built_in.get(name) or ONLY_OF_WORKERS.get(name):
        return exact_match
    base, _, role = name.rpartition("-")
    # Tests of libraries have two roles, worker and server. Both can get the faults that need no support from the system
    # or the backend. A partition is the one exception, for a server that is a cluster.
    has_role_variant = base in FAMILIES and (FAMILIES[base].fits_any_node or name == PARTITION_SERVER)
    if has_role_variant and role in tuple(Role):
        return on_role(FAMILIES[base], Role(role))
    return None


def wording_of(kind: str) -> Wording:
    """Return how reports describe a kind of fault. Own and unknown kinds get the default wording.

    An imported history may name faults that kingslayer does not have.
    """
    found = _built_in(kind)
    return found.wording if found else Wording(partial(sentences.listing, but=["shares"]))


def parts_for(names: Iterable[str], lacks: Collection[str] = PARTS) -> frozenset[str]:
    """Return the fault-injection features ("parts") to set up on the nodes for these fault families.

    Features that a family can use but does not need are included unless they are in `lacks`.

    Args:
        lacks: the parts that the backend lacks. By default only the necessary parts are returned.
    """
    families = [family(name) for name in names]
    optional = {part for family in families for part in family.may_use if part not in lacks}
    # `uses` also lists needs of the harness, such as relays, which are no parts of a node.
    return frozenset(part for family in families for part in family.uses if part in PARTS) | optional
