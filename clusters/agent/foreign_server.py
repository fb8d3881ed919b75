"""The server in somebody else's container, whose processes the agent shares."""

from __future__ import annotations

from kingslayer.clusters.agent.machine import Machine, Part


class ForeignServer(Part):
    """Lets the other parts act on the container's processes. They go on when the agent ends."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        machine.foreign = True
