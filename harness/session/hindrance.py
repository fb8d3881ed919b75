"""Finds the systems that a known bug has kept from being tested. Pure functions."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence

from kingslayer.harness.bugs.sightings import BugSighting
from kingslayer.harness.session.outcome import Outcome


def hindered(outcomes: Sequence[Outcome], sightings: Sequence[BugSighting]) -> list[str]:
    """Return a sentence for each system in whose runs known bugs have stopped most of the planned faults."""
    are_known: dict[str | None, list[bool]] = defaultdict(list)
    for sighting in sightings:
        are_known[sighting.summary.store].append(bool(sighting.known))

    injected = Counter[str]()
    stopped = Counter[str]()
    for outcome in outcomes:
        summary = outcome.summary
        if summary.is_rider:
            continue
        system = outcome.combination[0]
        injected[system] += sum(fault.verified for fault in summary.faults)
        has_only_known_bugs = summary.store in are_known and all(are_known[summary.store])
        if has_only_known_bugs:
            stopped[system] += summary.stopped_faults or 0

    return [
        f"{system}: a known bug has stopped {count:,} of {count + injected[system]:,} planned faults. "
        "Fix it, or leave out the faults that lead to it"
        for system, count in stopped.items()
        if count > injected[system]
    ]
