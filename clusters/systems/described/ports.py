"""A port in a description: one number for all nodes, a template such as "700{index}", or a list with one per node."""

from __future__ import annotations

import re
from typing import Final

from kingslayer.api.errors import UsageError
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.templates import Values

GivenPort = int | str | list[int]
PATTERN: Final = r"(?:[0-9]|\{index0?\})+"
_HINT: Final = 'give a number from 1 to 65535, or one for each node, as in "700{index}" or [7001, 7002]'


class Port:
    """The port of each node.

    Raises:
        UsageError: it is not valid.
    """

    def __init__(self, setting: GivenPort, where: str) -> None:
        self._setting = setting
        self._where = where
        count = len(setting) if isinstance(setting, list) else 1
        # Report a wrong port now, and not during the boot. An empty list fails at position 0.
        for position in range(max(1, count)):
            self.at(position)

    def of(self, values: Values) -> int:
        """Return the port of the node that has these placeholder values."""
        return self.at(values.get("index0", 0))

    def at(self, position: int) -> int:
        """Return the port of a node. The first node has the position 0."""
        setting = self._setting
        if isinstance(setting, list):
            if position >= len(setting):
                raise UsageError(f"{self._where}: {setting} has no port for n{position + 1}", "list one for each node")
            setting = setting[position]

        text = str(setting)
        if re.fullmatch(PATTERN, text):
            text = templates.fill(text, {"index": position + 1, "index0": position})
            if len(text) <= 5 and 0 < int(text) < 65536:
                return int(text)
        raise UsageError(f"{self._where}: {text} is not a valid port", _HINT)


def port_in(step: object) -> GivenPort | None:
    """Return the port that a step consists of; None if the step is a request or a command.

    A step is the value of a key such as `ready` in the user's TOML file.
    """
    if isinstance(step, list):
        return step if step and all(type(item) is int for item in step) else None
    text = str(step).removeprefix(":")
    return text if re.fullmatch(PATTERN, text) else None
