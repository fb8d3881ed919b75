"""Tracks the places in a library's code at which a fault can interrupt a worker, and which ones were tested.

Here a site names a method and a location between two of its requests, such as "claim at queue.py:15". Sites are
discovered at run time, like the failpoints of servers, and `points.stages` chooses among them.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Final, NamedTuple

from kingslayer.api.parts import Site
from kingslayer.nemesis.points import RARE_VISITS_MAX, stages

END: Final = "the end of the call"
"""The name of the breakpoint location after a call has succeeded, but before its result is reported."""
AWAIT: Final = "the await in "
"""The name prefix of code locations at which an async call awaits. Others, except END, precede a request."""
BEFORE_HANDOVER: Final = ", just before a handover"
AFTER_HANDOVER: Final = ", just after a handover"
"""The name suffixes for an await that is interrupted just as another worker releases a lock or submits a task."""

MISSES_MAX: Final = 2
"""Faults stop waiting at a code location after this many timeouts, unless one has ever caught a worker there."""
STEADY_SHARE: Final = 0.25
"""A code location counts as frequently reached if this fraction of its method's successful calls pass through it."""


class CallAim(NamedTuple):
    """Where one library call of a worker must stop, so that a fault can be injected at that point.

    By default the call never stops, and only reports the code locations that it passes.

    Attributes:
        request: stop before sending the request with this number. In an async call, each await ends a request.
        location: stop at this location.
        but: stop at any location except these and END.
        waits: whether `but` selects among the awaits, instead of the locations before requests.
    """

    request: int = 0
    location: str = ""
    but: tuple[str, ...] | None = None
    waits: bool = False

    def includes(self, location: str) -> bool:
        """Return whether the library call must stop for a fault at this code location."""
        if location == END:  # a call with fewer requests than `request` stops at its end
            return self.location == END or self.request > 0
        if self.but is None:
            return location == self.location
        return location not in self.but and location.startswith(AWAIT) == self.waits


def is_handover(location: str) -> bool:
    """Return whether a code location is an await just as another worker releases a lock or submits a task."""
    return location.endswith((BEFORE_HANDOVER, AFTER_HANDOVER))


def site_of(method: str, location: str) -> str:
    """Join a method and a code location into a site name, such as "claim at queue.py:15"."""
    return f"{method} at {location}"


def parts_of(site: str) -> tuple[str, str]:
    """Split a name such as "claim at queue.py:15" into its method and its code location."""
    method, _, location = site.partition(" at ")
    return method, location


class SiteChoice(NamedTuple):
    """The code locations at which the next fault waits for a worker: first the rare ones, then a frequent one.

    Attributes:
        rare: the rarely reached locations to test next. The fault waits at any location except `others`.
        others: all other known locations.
        steady: the frequently reached location that was tested least often; "" if there is none.
    """

    rare: tuple[str, ...]
    others: tuple[str, ...]
    steady: str


class Sites:
    """Per-run statistics for choosing where in a library's code the next fault interrupts a worker.

    For each code location (site), it tracks how often calls passed it, how often a fault waited there, and whether such
    a wait caught a worker (a hit) or timed out (a miss).
    """

    def __init__(self) -> None:
        self._visits = Counter[str]()
        self._successes = Counter[str]()
        self._turns: dict[str, Counter[str]] = defaultdict(Counter)
        self._hit: set[str] = set()
        self._misses = Counter[str]()

    def passed(self, method: str, locations: Iterable[str], has_succeeded: bool) -> None:
        """Count a visit to each code location that one call has passed."""
        self._visits.update({site_of(method, location) for location in locations})
        if has_succeeded:
            self._successes[method] += 1

    def had_turn(self, action: str, site: str, is_hit: bool) -> None:
        """Record that a fault waited at a code location, and whether a worker arrived there in time (`is_hit`).

        A wait that timed out also lowers the location's priority, because some code runs only once.
        """
        self._turns[action][site] += 1
        if is_hit:
            self._hit.add(site)
        else:
            self._misses[site] += 1

    def is_steady(self, site: str) -> bool:
        """Return whether calls pass a code location often, in total or relative to its method's successful calls."""
        visits = self._visits[site]
        method, _ = parts_of(site)
        return visits > RARE_VISITS_MAX or visits >= max(1, STEADY_SHARE * self._successes[method])

    def choose(self, action: str, cancels: bool, salt: str) -> SiteChoice:
        """Choose the code locations at which the next fault of kind `action` waits, preferring the least tested.

        `cancels` says that the fault cancels an async call, and `salt` breaks ties.
        """
        waits_by_site = self._turns[action]
        candidates = {}
        for name in self._usable(cancels=cancels):
            visits = self._visits[name]
            is_reachable = name in self._hit or self._misses[name] < MISSES_MAX
            if visits and is_reachable:
                # `stages` takes a site with recent visits for a steady one. Every wait counts as a test, even a miss.
                recent = visits if self.is_steady(name) else 0
                actions = frozenset([action] if waits_by_site[name] else [])
                candidates[name] = Site(visits=visits, recent=recent, hits=waits_by_site[name], actions=actions)

        # The first stage waits at all sites except `but`. The next, if any, names one steady site. The last one takes
        # any site; it is dropped, because the caller has a fallback of its own.
        rare_stage, *steady_stages, _ = stages(candidates, action, nth=1, salt=salt)
        rare_sites = tuple(name for name in candidates if name not in rare_stage.but)
        other_sites = tuple(name for name in self._visits if name not in rare_sites)
        return SiteChoice(rare_sites, other_sites, steady_stages[0].site if steady_stages else "")

    def never_hit(self, cancels: Iterable[bool]) -> list[str]:
        """Return the code locations at which a fault could have been injected but never was, the rarest first.

        `cancels` has True if the run cancels async calls, and False if it has other worker faults.
        """
        usable = {name for cancel in cancels for name in self._usable(cancels=cancel)}
        return sorted(usable - self._hit, key=lambda name: (self._visits[name], name))

    def _usable(self, *, cancels: bool) -> list[str]:
        """Return the known code locations at which a fault can interrupt a worker.

        A cancellation (`cancels`) needs an await. Other faults prefer locations between two requests.
        """
        locations = {name: parts_of(name) for name in self._visits}
        if cancels:
            return [name for name, (_, location) in locations.items() if location.startswith(AWAIT)]

        # A method's awaits are used only if the method has no location before a request.
        locations = {name: parts for name, parts in locations.items() if not is_handover(name)}
        methods_with_requests = {
            method for method, location in locations.values() if location != END and not location.startswith(AWAIT)
        }
        return [
            name
            for name, (method, location) in locations.items()
            if not (location.startswith(AWAIT) and method in methods_with_requests)
        ]
