"""What a node knows of the other members without asking them: when it heard of each, and how busy they are."""

from __future__ import annotations

from typing import Any, Final

from kingslayer.coordinator.raft.members import Configuration

TICK_S: Final = 0.02
GREETING_TICKS: Final = 25
"""Each node sends its load to all others at this interval."""
HEALTHY_TICKS: Final = 100


class MembersHealth:
    """The health of the members.

    Args:
        me: this node.

    Attributes:
        heard: by node, the tick at which its last message came.
        loads: by node, the last load that it told.
        requests: the number of client requests since this node last reported its load.
    """

    def __init__(self, me: int) -> None:
        self._me = me
        self._tick = 0
        self.heard: dict[int, int] = {}
        self.loads = {me: 0}
        self.requests = 0

    def tick(self) -> int | None:
        """Count one tick. Every GREETING_TICKS ticks, return this node's load, in client requests per second."""
        self._tick += 1
        if self._tick % GREETING_TICKS:
            return None
        load = round(self.requests / (GREETING_TICKS * TICK_S))
        self.loads[self._me] = load
        self.requests = 0
        return load

    def of(self, members: Configuration) -> list[dict[str, Any]]:
        """Return what is known of each member, as JSON."""
        self.heard[self._me] = self._tick
        return [
            {
                "id": number,
                **member._asdict(),
                "healthy": number in self.heard and self._tick - self.heard[number] <= HEALTHY_TICKS,
                "last_seen_s": (self._tick - self.heard[number]) * TICK_S if number in self.heard else None,
                "load": self.loads.get(number),
            }
            for number, member in members.members.items()
        ]
