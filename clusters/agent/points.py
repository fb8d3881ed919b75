"""What points in system calls and in functions have in common: sites are counted, and one visit is held and acted on.

The harness decides which sites are armed (nemesis/points.py). The agent only counts, holds and acts.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import time
from collections import Counter
from typing import Any

from kingslayer.clusters.agent.machine import Machine, Part

LOOK_S = 0.002
# See kingslayer.api.parts.Points.arm.
ALL_SITES = "all"
AFTER = "-after"


class Trap:
    """Which visit is to be held, and what happens then. kingslayer.api.parts.Points.arm describes the arguments."""

    def __init__(self, action: str, hold_ms: float, nth: int, site: str, but: list[str], after: list[str]) -> None:
        self.action = action
        self.hold_ms = hold_ms
        self.nth = nth
        self.site = site
        self.but = set(but)
        self.usual = set(after)
        self.is_open = not after
        self.visits: Counter[str] = Counter()
        self.steps = 0  # how many different sites were visited, summed over all phases
        self.counted = set[str]()  # the sites that were visited in the present phase

    def is_set_at(self, site: str) -> bool:
        """Return whether a site is armed. If no site was named, all are armed except those in `but`."""
        if self.site == ALL_SITES:  # the `nth` of a stored schedule does not count creations
            return not site.startswith("create of ")
        return self.site == site if self.site else site not in self.but

    def note(self, site: str) -> None:
        """Note a visit to any site, armed or not.

        If the server's usual sites were given, the first visit to each other site begins a new phase of its work.
        Counting starts then, and every site counts as a different one again.
        """
        if self.usual and site not in self.usual:
            self.usual.add(site)
            self.counted.clear()
            self.is_open = True

    def springs(self, site: str) -> bool:
        """Count a visit to an armed site, and return whether it is the visit to hold.

        With a named site, that is the site's nth visit. With ALL_SITES, it is the nth visit in total. With no site, it
        is the first visit to the nth different site.
        """
        if not self.is_open:  # the server has so far visited only its usual sites
            return False
        self.visits[site] += 1
        self.steps += site not in self.counted
        self.counted.add(site)
        if self.site == ALL_SITES:
            return sum(self.visits.values()) >= self.nth
        return (self.visits[site] if self.site else self.steps) >= self.nth


class Points(Part):
    """See kingslayer.api.parts.Points. A subclass calls `visit` for each visit to a site, and holds it if told so."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.visits: dict[str, int] = {}
        self.earlier: dict[str, int] = {}  # the visits before the last `watch`
        self.hits: dict[str, list[str]] = {}  # by site, the action of each
        self.pattern = re.compile("")
        self.trap: Trap | None = None
        self.hit: dict[str, Any] | None = None
        # The visit that is held. The thread is 0 if none is.
        self.thread = 0
        self.since_s = 0.0
        self.due_s = 0.0
        self.dying: set[int] = set()

    def do_watch(self, pattern: str) -> None:
        """Forget the last hit, and limit further hits to the sites that match a pattern."""
        self.pattern = re.compile(pattern)
        self.hit = None
        self.earlier = self.visits.copy()

    def do_sites(self) -> dict[str, dict[str, Any]]:
        return {site: self._site(site) for site in self.visits}

    def _site(self, site: str) -> dict[str, Any]:
        """Return the counts of one site. The recent visits are those since the last `watch`."""
        visits = self.visits[site]
        actions = self.hits.get(site, [])
        return {
            "visits": visits,
            "recent": visits - self.earlier.get(site, 0),
            "hits": len(actions),
            "actions": actions,
        }

    def do_arm(self, action: str, hold_ms: float, nth: int, site: str, but: list[str], after: list[str]) -> None:
        """Choose the visit to hold, unless one was hit since `watch`. See kingslayer.api.parts.Points.arm."""
        if self.hit is None:
            self.trap = Trap(action, hold_ms, nth, site, but, after)

    def do_hit(self) -> dict[str, Any] | None:
        return self.hit

    def do_disarm(self) -> None:
        self.trap = None

    def visit(self, site: str, thread: int) -> None:
        """Count a visit to a site. If the armed failpoint hits this visit, set `self.thread` to the thread to hold."""
        self.visits[site] = self.visits.get(site, 0) + 1
        if (trap := self.trap) is None:
            return
        trap.note(site)
        if trap.is_set_at(site) and self.pattern.search(site) and self.fits(trap.action) and trap.springs(site):
            self.hits.setdefault(site, []).append(trap.action)
            self.trap = None
            self.hit = {"site": site, "nth": trap.visits[site], "action": trap.action}
            self.thread = thread
            self.since_s = time.monotonic()
            self.due_s = self.since_s + trap.hold_ms / 1000

    def fits(self, action: str) -> bool:
        """Return whether an action is possible on the present visit."""
        return True

    def release(self, action: str) -> bool:
        """End the hold by the action "delay" or "fail". Return False if that has to be tried again."""
        raise NotImplementedError

    def before_kill(self, action: str) -> None:
        """Collect what an action needs from the server before it is killed."""

    def after_kill(self, action: str) -> None:
        """Finish an action when the server is gone."""

    def tick(self) -> float | None:
        """End the hold when it is due, and carry out the action. A kill takes several ticks."""
        if not self.thread or self.hit is None:
            return None
        now = time.monotonic()
        action = self.hit["action"]
        if now < self.due_s:
            return self.due_s - now
        self.hit.setdefault("held_ms", round((now - self.since_s) * 1000, 1))
        if action in ("delay", "fail"):
            if not self.release(action):
                return LOOK_S
        elif not self.dying:
            self.before_kill(action)
            self._kill()
            return LOOK_S
        elif any(os.path.exists(f"/proc/{pid}") for pid in self.dying):
            return LOOK_S
        else:
            self.after_kill(action)
        self.thread = 0
        self.dying = set()
        self.hit["done"] = True
        return None

    def _kill(self) -> None:
        self.machine.note_signal(signal.SIGKILL)
        self.dying = {self.thread, *self.machine.family()}
        for pid in self.dying:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def heal(self) -> None:
        self.trap = None
        self.hit = None
        self.thread = 0
        self.dying = set()
        for counts in (self.visits, self.earlier, self.hits):
            counts.clear()

    def condition(self) -> dict[str, list[str]]:
        return {type(self).__name__: ["a point is armed"] if self.trap or self.thread else []}
