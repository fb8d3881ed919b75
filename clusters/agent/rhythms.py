"""Finds the rare work that a server repeats by itself, such as a compaction, so that a fault can wait for it."""

from __future__ import annotations

GAP_S_MIN = 0.5
"""Visits that are closer together than this belong to the same burst of work."""
OVERDUE = 3
"""After this many periods without a visit, no more is expected."""


class Rhythms:
    """The times between the visits to sites."""

    def __init__(self) -> None:
        self._seen: dict[str, tuple[float, float]] = {}  # the last visit, and the last gap
        self._visits: dict[str, tuple[int, int]] = {}  # in the previous piece of work, and in the latest one

    def note(self, site: str, now_s: float) -> None:
        """Note a visit. After a gap of at least GAP_S_MIN it begins a new burst, and that gap becomes the period."""
        last_s, period_s = self._seen.get(site, (now_s, 0.0))
        new_period_s = now_s - last_s if now_s - last_s >= GAP_S_MIN else period_s
        self._seen[site] = now_s, new_period_s

        previous, latest = self._visits.get(site, (0, 0))
        self._visits[site] = (latest, 1) if now_s - last_s >= GAP_S_MIN else (previous, latest + 1)

    def visits(self, site: str) -> int:
        """Return how many visits to a site one burst of work makes: the larger count of the last two bursts."""
        return max(self._visits.get(site, (0, 0)))

    def period_s(self, site: str, now_s: float) -> float:
        """Return the time between the last two bursts of visits to a site; 0 if no further burst is expected."""
        last_s, period_s = self._seen.get(site, (now_s, 0.0))
        return period_s if now_s - last_s < OVERDUE * period_s else 0.0
