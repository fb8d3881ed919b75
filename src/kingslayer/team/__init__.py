"""For people who run several agents side by side: who leads, who does which task, and what happens if one dies.

    from kingslayer.team import connect

docs/addons/team.md shows how to use it. This module has only the public names. Their code is in addons/team/.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kingslayer.border import load_module

if TYPE_CHECKING:
    from kingslayer.addons.team.holds.holds import HeldError
    from kingslayer.addons.team.leaders.leading import SteppedDownError
    from kingslayer.addons.team.leases.keeping import LeaseLostError
    from kingslayer.addons.team.storage.calls import UnreachableError
    from kingslayer.addons.team.tasks.claiming import NotFreeError
    from kingslayer.addons.team.team import Team, connect
    from kingslayer.addons.team.threads.blocking import connect_sync

__all__ = [
    "HeldError", "LeaseLostError", "NotFreeError", "SteppedDownError", "Team", "UnreachableError", "connect",
    "connect_sync",
]  # fmt: skip

_MODULES = {
    "HeldError": "holds.holds",
    "LeaseLostError": "leases.keeping",
    "NotFreeError": "tasks.claiming",
    "SteppedDownError": "leaders.leading",
    "Team": "team",
    "UnreachableError": "storage.calls",
    "connect": "team",
    "connect_sync": "threads.blocking",
}


def __getattr__(name: str) -> Any:
    """Load a name when it is first used: the command line imports this package, and must be fast."""
    if name not in _MODULES:
        raise AttributeError(f"kingslayer.team has no {name!r}")
    return getattr(load_module(f"kingslayer.addons.team.{_MODULES[name]}"), name)
