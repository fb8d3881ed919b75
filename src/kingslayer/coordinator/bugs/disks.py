"""Bugs in what a node reads from its disk."""

from __future__ import annotations

from kingslayer.coordinator.node.disk import NodeFile
from kingslayer.coordinator.node.recovery import Recovered


class DamageTakenForTheEnd(NodeFile):
    """The node forgets votes and entries that it has promised. Reported for pebble (issue 453) and unistore (567)."""

    @staticmethod
    def check(found: Recovered) -> None:
        pass


class NeverFlushed(NodeFile):
    """A power cut takes what was acknowledged. Reported for tikv (issue 994) and yugabyte-db (issue 32875)."""

    @staticmethod
    def flush(file: int) -> None:
        pass
