"""Groups the new findings of a hunt by their causes. Pure functions.

Panics and failed assertions in server logs are grouped by message and function. Other anomalies are grouped by kind,
and then by the faults that remain after shrinking: a run without those faults before its anomaly must have another
cause.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from kingslayer.harness.batch.night.identity import Identity
from kingslayer.harness.batch.night.sightings import Sighting


class Group(NamedTuple):
    """New findings that probably share one cause.

    `identity` is the main anomaly. `others` lists the anomaly kinds that appeared only in runs with the main anomaly.

    Attributes:
        store: the folder of the smallest run with the main anomaly.
    """

    identity: Identity
    others: tuple[str, ...]
    store: str


class Tried(msgspec.Struct, frozen=True, kw_only=True):
    """The result of shrinking one group of findings.

    Attributes:
        kinds: the kinds of its anomalies. The regression test is for the first kind.
        message, place: the log message and function of the first anomaly; see Identity.
        faults: the faults left after shrinking, such as "pause (the leader)"; empty if none or unknown.
        store: the folder of the run that was repeated.
        rates: sentences that say how often the anomaly was reproduced, or why that is unknown.
        test: the file of the regression test; "" if there is none.
    """

    kinds: tuple[str, ...]
    message: str = ""
    place: str = ""
    faults: tuple[str, ...] = ()
    store: str
    rates: tuple[str, ...]
    test: str = ""

    @classmethod
    def of(cls, group: Group, rates: Sequence[str], test: str = "", faults: Sequence[str] = ()) -> Tried:
        """Build the shrinking result for a group of findings."""
        kind, message, place = group.identity
        found = cls(kinds=(kind, *group.others), store=group.store, rates=(*rates,), test=test, faults=(*faults,))
        return msgspec.structs.replace(found, message=message, place=place)

    @property
    def identity(self) -> Identity:
        """The kind, log message and function of the anomaly for which the regression test was written."""
        return Identity(self.kinds[0], self.message, self.place)

    @property
    def title(self) -> str:
        """A one-line title, such as "stale read after pause, with lost update"."""
        after = f" after {' and '.join(self.faults)}" if self.faults else ""
        return f"{self.identity}{after}" + (f", with {', '.join(self.kinds[1:])}" if self.kinds[1:] else "")


def groups(sightings: Sequence[Sighting], tried: Sequence[Tried] = ()) -> list[Group]:
    """Group new anomalies by probable cause, the most frequent first.

    Anomalies that an already shrunk test in `tried` explains are left out.
    """
    left = [sighting for sighting in sightings if not sighting.is_known]
    for one in tried:
        left = _unexplained(left, one)
    seen: dict[Identity, list[Sighting]] = defaultdict(list)
    for each in left:
        seen[each.identity].append(each)
    seeds = {identity: {each.outcome.config.seed for each in same} for identity, same in seen.items()}
    others: dict[Identity, list[str]] = {}
    for identity in sorted(seeds, key=lambda each: (-len(seeds[each]), not each.message)):
        first = next((each for each in others if seeds[identity] <= seeds[each]), None)
        if first is None or identity.message:
            others[identity] = []
        else:
            others[first].append(identity.kind)
    return [
        Group(each, (*kinds,), min(seen[each], key=_size).outcome.summary.store or "") for each, kinds in others.items()
    ]


def _unexplained(sightings: Sequence[Sighting], tried: Tried) -> list[Sighting]:
    same = [sighting for sighting in sightings if sighting.identity.matches(tried.identity)]
    families = {fault.split()[0] for fault in tried.faults}
    seeds = {
        each.outcome.config.seed
        for each in same
        if tried.message or families <= each.tags or each.outcome.summary.store == tried.store
    }
    return [
        sighting
        for sighting in sightings
        if sighting.outcome.config.seed not in seeds
        or not (sighting.identity.matches(tried.identity) or sighting.identity in map(Identity, tried.kinds[1:]))
    ]


def _size(sighting: Sighting) -> tuple[bool, bool, int, int, float]:
    """Return a sort key that puts the runs first that are easiest to shrink."""
    config, summary = sighting.outcome.config, sighting.outcome.summary
    first = next(anomaly for anomaly in summary.anomalies if anomaly.kind == sighting.anomaly.kind)
    families = len({fault.kind for fault in summary.faults})
    return first is not sighting.anomaly, summary.interrupted, families, config.nodes, config.time_limit_s
