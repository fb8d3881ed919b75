"""Watches a healed cluster until one leader has lasted. Faults may have left no reign that shows anything."""

from __future__ import annotations

import asyncio
from typing import Final

from kingslayer.api.protocols import NodeStatus
from kingslayer.checkers.elections.exclusive import GAP_NS
from kingslayer.checkers.elections.succession import LASTING_S
from kingslayer.checkers.every_run.serving import outage_bound_s
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.units import SECOND_NS

POLL_S: Final = 0.1
SLACK_S: Final = 1.0
"""A checker counts a reign from the end of its first answer to the start of its last question."""
REIGN_S_MAX: Final = 120.0
"""A run does not wait for a longer `exclusive_s`."""


class Reigns:
    """Follows the statuses that a run records anyway."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._clock = asyncio.get_running_loop().time
        self._since_s: dict[str, float] = {}
        self._last: dict[str, tuple[float, int | None]] = {}
        self._longest_s = 0.0

    def note(self, name: str, status: NodeStatus) -> None:
        """Extend or end a node's reign by its new status. A new term, or a gap between answers, ends the reign."""
        now_s = self._clock()
        last_s, last_term = self._last.get(name, (now_s, status.term))
        self._last[name] = now_s, status.term
        is_unbroken = status.term == last_term and now_s - last_s <= GAP_NS / SECOND_NS
        if status.role != "leader" or not is_unbroken:
            self._since_s.pop(name, None)
        if status.role == "leader":
            reign_s = now_s - self._since_s.setdefault(name, now_s)
            self._longest_s = max(self._longest_s, reign_s)

    async def wait(self, *, tests_successor: bool) -> None:
        """Wait for a limited time until some reign has been as long as `exclusive_s`.

        With `tests_successor`, also wait until the present leader has led for LASTING_S.
        """
        info = self._cluster.info
        longest_min_s = min(info.exclusive_s + SLACK_S, REIGN_S_MAX) if info.exclusive_s else 0
        present_min_s = LASTING_S + SLACK_S if tests_successor else 0
        end_s = self._clock() + 2 * max(longest_min_s, present_min_s) + outage_bound_s(info.failover_s)
        while (self._longest_s < longest_min_s or self._present_s() < present_min_s) and self._clock() < end_s:
            await asyncio.sleep(POLL_S)

    def _present_s(self) -> float:
        """Return how long the node that leads now has been seen to lead."""
        recent_s = self._clock() - GAP_NS / SECOND_NS
        # Each span ends at the leader's latest status. A leader that has not answered lately does not count.
        spans = [(since_s, self._last[name][0]) for name, since_s in self._since_s.items()]
        return max((last_s - since_s for since_s, last_s in spans if last_s >= recent_s), default=0.0)
