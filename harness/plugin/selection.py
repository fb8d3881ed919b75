"""Chooses the tests of the short suite, and leaves out those that cannot apply to the system."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Final

import pytest

from kingslayer.harness.plugin.cases import BEST_FIRST
from kingslayer.harness.plugin.shipped import LIFE_CYCLES, UNFIT, is_shipped
from kingslayer.nemesis import scenarios
from kingslayer.nemesis.scenarios.traits import ranked, unranked
from kingslayer.primitives.registry import promise_table
from kingslayer.promises.cluster import POWER
from kingslayer.workloads.scripts.options import CYCLES

LEFT: Final = "left to the full suite, which --cluster-full runs; other seeds also choose other tests"
WHY: Final[pytest.StashKey[str]] = pytest.StashKey()
"""The key under which a test that is left out has the reason. With an empty one, the results do not list it."""
IS_EXTRA: Final[pytest.StashKey[bool]] = pytest.StashKey()
"""Marks the tests that a budget adds to the short suite."""
TESTS: Final = 16
"""The short suite is filled up to this many tests."""
FREE_PLACES_MIN: Final = 2
"""The places besides the fixed tests, even if those fill the suite."""
_WALK: Final = "quorum-walk"
ALWAYS: Final = ("watch",)
"""The workloads whose own test is in each short suite. A watch sees each revision, which no other workload does."""
REPLACES: Final = {
    "statement-fails": ("commit-answer-lost",),
    "statement-hangs": ("pause-between-queries",),
    "restarts": ("wrong-clocks", "leases-under-pauses", "function-point"),
}
"""In the short suite, each of these scenarios takes the place of tests that give less evidence in the same time."""
ONLY_FOR_SERVICES: Final = ("restarts-", "quorum-walk-election", "quorum-walk-task-claim")
"""A general store gets the scenarios with these ids only in the full suite. To it, a task is a key like any other."""


def is_case(item: pytest.Item) -> bool:
    """Return whether a test is a parametrized one of the built-in suite."""
    return is_shipped(item) and hasattr(item, "callspec")


def _param(item: pytest.Item, name: str) -> str:
    """Return a parameter of a parametrized test; "" if it has none of this name."""
    assert isinstance(item, pytest.Function)
    return str(item.callspec.params.get(name, ""))


def _name(item: pytest.Item) -> str:
    """Return the scenario of a test, or else the name of its case."""
    return _param(item, "each_scenario") or item.name.partition("[")[2].removesuffix("]")


def priority(item: pytest.Item) -> int:
    """Return a sort key that puts the user's own tests first, then the life cycles, and then BEST_FIRST."""
    if not is_case(item):
        return -2
    if item.nodeid.startswith(LIFE_CYCLES):
        return -1
    name = _name(item)
    return BEST_FIRST.index(name) if name in BEST_FIRST else len(BEST_FIRST)


def unfit(cases: Sequence[pytest.Item]) -> dict[pytest.Item, str]:
    """Return the tests that cannot apply to this system, each with the reason."""
    reasons = {}
    for item in cases:
        for mark in item.iter_markers("skip"):
            if mark.args and str(mark.args[0]).startswith(UNFIT):
                reasons[item] = mark.args[0]
    return reasons


def short_suite(cases: Sequence[pytest.Item], seed: int, *, is_store: bool) -> list[pytest.Item]:
    """Return the tests that each session runs, the best first, and then those that add most to them."""
    if is_store:
        cases = [item for item in cases if not item.name.partition("[")[2].startswith(ONLY_FOR_SERVICES)]
    replaced = {name for item in cases for name in REPLACES.get(_name(item), ())}
    ordered = sorted((item for item in cases if _name(item) not in replaced), key=priority)
    always = [item for item in ordered if _is_always(item, ordered)]
    free_places = max(FREE_PLACES_MIN, TESTS - len(always))

    # The scenarios of promises take free places, so the suite gets no longer.
    promise_scenarios = {row.scenario for row in promise_table() if row.scenario}
    has_walk = any(_param(item, "each_scenario") == _WALK for item in always)
    is_suite_full = free_places == FREE_PLACES_MIN
    if has_walk and is_suite_full:
        promise_scenarios.remove(POWER.scenario)  # a walk has power failures, too
    for_promises = [
        item for item in ordered if item not in always and _param(item, "each_scenario") in promise_scenarios
    ]

    chosen = always + for_promises
    others = [item for item in ordered if item not in chosen]
    Random(f"rotation-{seed}").shuffle(others)  # noqa: S311 - reproducible, not secret
    for _ in range(min(len(others), free_places - len(for_promises))):
        chosen.append(max(others, key=lambda item: _novelty(item, chosen)))
        others.remove(chosen[-1])
    return chosen


def _novelty(item: pytest.Item, chosen: Sequence[pytest.Item]) -> tuple[bool, bool]:
    """Return a sort key that prefers a workload that has met no fault yet, and then a scenario that has not run."""
    with_faults = [other for other in chosen if not other.nodeid.startswith(LIFE_CYCLES)]
    is_new_workload = all(_param(item, "each_workload") != _param(other, "each_workload") for other in with_faults)
    # Other tests of the fault families that are left, such as Go's failpoints, may well not apply.
    is_general = _param(item, "each_scenario") or _name(item) == _param(item, "each_workload")
    is_new_situation = bool(is_general) and all(_name(item) != _name(other) for other in with_faults)
    return is_new_workload, is_new_situation


def _is_always(item: pytest.Item, cases: Sequence[pytest.Item]) -> bool:
    """Return whether a test is in the short suite of every seed. `cases` are all tests, the best first."""
    scenario = _param(item, "each_scenario")
    if not scenario:
        return item.nodeid.startswith(LIFE_CYCLES) or item.name.endswith(tuple(f"[{workload}]" for workload in ALWAYS))

    workloads = ranked(scenarios.shipped(scenario).facts.short_suite)
    if not workloads:
        return False

    # A scenario runs with the workloads that it names. If the system has none of them, it runs with its best one.
    scenario_cases = [case for case in cases if _param(case, "each_scenario") == scenario]
    preferred = [case for case in scenario_cases if _param(case, "each_workload") in workloads]
    # Nobody knows which bugs an unranked workload can show, so it gets each scenario that plays scripts.
    has_scripts = CYCLES in scenarios.shipped(scenario).facts.options and scenarios.shipped(scenario).has_preset
    if has_scripts and _param(item, "each_workload") in unranked():
        return True
    return item in (preferred or scenario_cases[:1])
