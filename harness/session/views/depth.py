"""Says how deep the search of a session went: which conditions have met, and at which sites faults have struck."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from itertools import combinations
from typing import Final

from kingslayer.harness.session.outcome import Outcome
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.scenarios.conditions import WORDS
from kingslayer.reports.results import Depth

_NO_CONDITIONS: Final = frozenset((*WORDS["target"], *WORDS["scale"]))
"""These words say where and how strongly the others strike."""


def depths(outcomes: Sequence[Outcome]) -> dict[str, Depth]:
    """Return the depth for each system that has any. A run without a verdict covers nothing."""
    judged: dict[str, list[Summary]] = defaultdict(list)
    for outcome in outcomes:
        if outcome.summary.verdict in ("valid", "invalid"):
            judged[outcome.combination[0]].append(outcome.summary)
    by_system = {system: _depth(summaries) for system, summaries in judged.items()}
    return {system: depth for system, depth in by_system.items() if depth.pairs or depth.sites}


def _depth(summaries: Sequence[Summary]) -> Depth:
    pairs: set[tuple[str, str]] = set()
    sites: set[str] = set()
    hit: set[str] = set()
    for summary in summaries:
        for episode in summary.episodes or ():
            pairs.update(combinations(sorted({*episode.split("+")} - _NO_CONDITIONS), 2))
        for site, hits in (summary.sites or {}).items():
            sites.add(site)
            if hits:
                hit.add(site)
    return Depth(pairs=len(pairs), sites=len(sites), spared=sorted(sites - hit))
