"""Adds a sentence to each anomaly that a known bug of a store, or its design, may explain. It changes no verdict."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.kinds import about
from kingslayer.history.verdict import Anomaly
from kingslayer.options.settings_files import read_toml
from kingslayer.units import SECOND_NS

PUBLISHED: Final = Path(__file__).parents[1] / "bugs/published.toml"
_FELT_BY_STORE: Final = {
    "kill": Effect.RESTARTS,
    "service-kill": Effect.RESTARTS,
    "pause": Effect.PAUSES,
    "partition": Effect.CUTS_LINKS,
    "clock": Effect.SKEWS_CLOCKS,
}
"""A fault records the effects that the nodes feel. These are its effects on the store's members."""


class _StoreFinding(msgspec.Struct, frozen=True):
    """The keys of an entry of published.toml that say whether a fault of a store is enough to trigger it."""

    system: str
    note: str
    versions: tuple[str, ...] = ()
    kinds: tuple[str, ...] = ()
    after: tuple[str, ...] = ()
    of_leader: str = ""
    within_s: float = 0.0
    in_log: str = ""

    def is_triggered_by(self, fault: FaultWindow) -> bool:
        """Return whether the store has this bug or limit, and the fault is all that it takes."""
        if self.in_log:  # it also takes something that only the store's log shows
            return False

        store = fault.store
        has_it = self.system == store.get("system") and (not self.versions or store.get("version") in self.versions)
        triggers = (self.of_leader,) if self.of_leader else self.after
        is_recognizable = bool(self.of_leader) or (len(triggers) == 1 and not self.versions)
        return has_it and is_recognizable and bool(re.fullmatch(triggers[0], _FELT_BY_STORE[fault.kind].value))


@functools.cache
def _findings() -> list[_StoreFinding]:
    return read_toml(PUBLISHED, dict[str, list[_StoreFinding]])["finding"]


def with_store_notes(anomalies: Iterable[Anomaly], history: History) -> tuple[Anomaly, ...]:
    """Return the anomalies, each with a sentence about the latest fault of a store that may explain it."""
    faults = [fault for fault in reversed(history.faults) if fault.store and fault.kind in _FELT_BY_STORE]
    noted = []
    for anomaly in anomalies:
        note = next(filter(None, (_note(anomaly, fault, history) for fault in faults)), "")
        noted.append(replace(anomaly, summary=f"{anomaly.summary}. {note}") if note else anomaly)
    return tuple(noted)


def _note(anomaly: Anomaly, fault: FaultWindow, history: History) -> str:
    """Return how one fault of a store may explain an anomaly; "" if it does not."""
    store = fault.store
    times_ns = [history.events[at].time for at in anomaly.witness if 0 <= at < len(history.events)]
    came_before = not times_ns or fault.inject_ns <= max(times_ns)
    could_matter = store.get("hits_leader") or fault.kind == "clock"
    kind = about(anomaly.kind)
    if kind.is_crash or kind.is_of_test or not (came_before and could_matter):
        return ""

    title = f"{store.get('system')} {store.get('version') or ''}".strip()
    findings = [finding for finding in _findings() if finding.is_triggered_by(fault)]
    for finding in findings:
        # An application turns the store's mistake into anomalies of any kind. But under a fault that the store
        # tolerates, its own mistakes are far likelier.
        fits_kind = anomaly.kind in finding.kinds or not store.get("is_tolerated")
        has_limit = bool(finding.within_s and fault.end_ns and times_ns)
        is_too_late = has_limit and min(times_ns) > (fault.end_ns or 0) + finding.within_s * SECOND_NS
        if fits_kind and not is_too_late:
            return f"The store may be to blame, because the fault {fault.kind} hit {title}: {finding.note}"

    hit_only_leader = store.get("hits_leader") and len(fault.params.get("services", ())) == 1
    if hit_only_leader and not (findings or store.get("is_tolerated")):
        return f"The store may be to blame: {title}, as it runs here, promises nothing after the fault {fault.kind}"
    return ""
