"""The workload option by which a run asks for drawn conditions; see docs/reference/scenarios.md."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

CONDITIONS: Final = "conditions"
OFF: Final = "no"
OF_SCENARIO: Final = "yes"
"""Asks for the episodes that the scenario lists. A number asks for that part of its pairwise series."""
FEW: Final = "few-"
"""With a number behind it, this asks for episodes of two to four conditions. The next number goes on to other pairs."""
SEPARATOR: Final = "/"
"""Stands between the episodes if the option spells them out, as a stored run does."""


def has_conditions(options: Mapping[str, Any]) -> bool:
    """Return whether a run asks for conditions, and for the clients that go with them."""
    return bool(options.get(CONDITIONS, OFF) != OFF)


def spelled_episodes(options: Mapping[str, Any]) -> list[str]:
    """Return the conditions of each episode; nothing unless the option spells them out."""
    value = str(options.get(CONDITIONS, OFF))
    return [] if value in (OFF, OF_SCENARIO) or is_of_series(value) else value.split(SEPARATOR)


def is_of_series(value: str) -> bool:
    """Return whether a value of the option names a part of a series, whose episodes may have any condition."""
    return value.removeprefix(FEW).isdecimal()
