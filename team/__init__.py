"""For people who run several agents side by side: who leads, who does which task, and what happens if one dies.

    from kingslayer.team import connect

docs/team.md shows how to use it.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from kingslayer.team.blocking import connect_sync
    from kingslayer.team.calls import UnreachableError
    from kingslayer.team.claiming import NotFreeError
    from kingslayer.team.holds import HeldError
    from kingslayer.team.keeping import LeaseLostError
    from kingslayer.team.leading import SteppedDownError
    from kingslayer.team.team import Team, connect

__all__ = [
    "HeldError", "LeaseLostError", "NotFreeError", "SteppedDownError", "Team", "UnreachableError", "connect",
    "connect_sync",
]  # fmt: skip

_MODULES = {
    "HeldError": "holds",
    "LeaseLostError": "keeping",
    "NotFreeError": "claiming",
    "SteppedDownError": "leading",
    "Team": "team",
    "UnreachableError": "calls",
    "connect": "team",
    "connect_sync": "blocking",
}


def __getattr__(name: str) -> Any:
    """Load a name when it is first used: the command line imports this package, and must be fast."""
    if name not in _MODULES:
        raise AttributeError(f"kingslayer.team has no {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
