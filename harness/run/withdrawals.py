"""The promises that `without` withdraws, wholly or under some faults, as in "tasks.exclusion under restart"."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from typing import Final, NamedTuple

from kingslayer.api.errors import UsageError
from kingslayer.history.effects import Effect
from kingslayer.history.verdict import Anomaly
from kingslayer.nemesis import FAMILIES
from kingslayer.options.limits import cut
from kingslayer.promises.cluster import DURABILITY, LOSSES
from kingslayer.text.quoting import toml_string

RESTART: Final = "restart"
"""Stands for each fault family that may restart a server. The faults of a shared database are not among them."""
_RESTARTS: Final = frozenset(
    name
    for name, family in FAMILIES.items()
    if Effect.RESTARTS in family.effects and Effect.LOSES_SERVICE not in family.effects
)
_ENTRY: Final = re.compile(r"\s*(?P<promise>.*?)(?:\s+under\b(?P<faults>.*))?\s*", re.DOTALL)


class Withdrawal(NamedTuple):
    """One entry of `without`. Without faults, the promise is withdrawn wholly."""

    promise: str
    faults: tuple[str, ...] = ()

    @classmethod
    def read(cls, entry: str) -> Withdrawal:
        """Return the parts of an entry, whether or not its names exist."""
        match = _ENTRY.fullmatch(entry)
        assert match
        faults = () if match["faults"] is None else match["faults"].split(",")
        return cls(match["promise"], tuple(fault.strip() for fault in faults))

    def __str__(self) -> str:
        return f"{self.promise} under {', '.join(self.faults)}" if self.faults else self.promise

    @property
    def families(self) -> frozenset[str]:
        """The fault families that the entry names. "restart" expands to all families that restart a server."""
        named = frozenset(self.faults)
        return (named - {RESTART}) | _RESTARTS if RESTART in named else named

    def covers(self, promise: str, anomaly: Anomaly) -> bool:
        """Return whether this entry declares an anomaly, which breaks `promise`, to be by design."""
        faults = _faults_of(anomaly)
        if self.faults and self.families.isdisjoint(faults):
            return False

        # A workload sees lost data as a breach of another promise. So an entry that withdraws durability under one of
        # the anomaly's faults covers such losses, too.
        withdraws_durability = any(row.name == self.promise and row.fault in faults for row in DURABILITY)
        return promise == self.promise or (withdraws_durability and anomaly.kind in LOSSES)


def check_entries(entries: Iterable[str], promises: Sequence[str], where: str) -> None:
    """Raise UsageError if an entry of `without` names none of these promises, or an unknown fault."""
    for withdrawal in map(Withdrawal.read, entries):
        # The anomalies of a user's checker have promises of this form.
        if withdrawal.promise not in promises and not withdrawal.promise.startswith("other."):
            similar = get_close_matches(cut(withdrawal.promise), promises, cutoff=0)
            hint = f"did you mean {' or '.join(similar)}? `kingslayer docs promises` lists all"
            raise UsageError(f"{where}: without: {cut(withdrawal.promise)!r} is not the name of a promise", hint)
        for fault in withdrawal.faults:
            if fault not in (RESTART, *FAMILIES):
                hint = f"separate faults by commas, and choose from {RESTART}, {', '.join(FAMILIES)}"
                raise UsageError(f"{where}: without: {cut(fault)!r} is not a fault", hint)


def advice(breaches: Iterable[tuple[str, Anomaly]]) -> str:
    """Return a sentence with the narrowest declarations that cover some anomalies, each given with its promise."""
    faults_by_promise = defaultdict(list)
    limits_s = defaultdict(list)
    for promise, anomaly in breaches:
        if anomaly.ttl_limit_s:
            limits_s[promise.partition(".")[0]].append(anomaly.ttl_limit_s)
        else:
            faults_by_promise[promise].append(_names_of(_faults_of(anomaly)))

    entries = [Withdrawal(promise, _fewest(fault_sets)) for promise, fault_sets in sorted(faults_by_promise.items())]
    lines = [f"ttl_max_s = {min(measured_s):g} for the {name}" for name, measured_s in sorted(limits_s.items())]
    if entries:
        lines.append(f"without = [{', '.join(toml_string(str(entry)) for entry in entries)}]")
    cause = "the server shortens a time to live without saying so; " if limits_s else ""
    return f"{cause}if that is by design, declare it: {', and '.join(lines)}"


def _faults_of(anomaly: Anomaly) -> Sequence[str]:
    return anomaly.circumstances.faults if anomaly.circumstances else ()


def _names_of(faults: Sequence[str]) -> set[str]:
    """Return the names by which `without` can cover any of these faults.

    "restart" replaces "kill", because every other crash loses what a kill loses.
    """
    names = set(faults) - {"kill"}
    return names if _RESTARTS.isdisjoint(faults) else names | {RESTART}


def _fewest(fault_sets: list[set[str]]) -> tuple[str, ...]:
    """Greedily choose few fault names, at least one from each set. If a set is empty, return no names.

    Each set has the faults that would cover one anomaly. If two faults cover equally many, both are returned.
    """
    if not all(fault_sets):
        return ()
    chosen: set[str] = set()
    while fault_sets:
        counts = Counter(name for names in fault_sets for name in names)
        most_common = {name for name, count in counts.items() if count == max(counts.values())}
        if not _RESTARTS.isdisjoint(most_common):
            most_common.discard(RESTART)  # a narrower name covers as many sets
        chosen |= most_common
        fault_sets = [names for names in fault_sets if names.isdisjoint(most_common)]
    return tuple(sorted(chosen))
