"""Chooses the tests of the short suite, and leaves out those that cannot apply to the system."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Final

import pytest

from kingslayer.harness.plugin.cases import BEST_FIRST
from kingslayer.harness.plugin.shipped import LIFE_CYCLES, UNFIT, is_shipped
from kingslayer.nemesis import scenarios
from kingslayer.promises import TABLE
from kingslayer.promises.cluster import POWER

LEFT: Final = "left to the full suite, which --cluster-full runs; other seeds also choose other tests"
WHY: Final[pytest.StashKey[str]] = pytest.StashKey()
"""The key under which a test that is left out has the reason. With an empty one, the results do not list it."""
TESTS: Final = 16
"""The short suite is filled up to this many tests."""
ROTATING_MIN: Final = 2
_WALK: Final = "quorum-walk"
ALWAYS: Final = ("watch",)
"""The workloads whose own test is in each short suite. A watch sees each revision, which no other workload does."""
REPLACES: Final = {"statement-fails": "commit-answer-lost", "statement-hangs": "pause-between-queries"}
"""In the short suite, each of these scenarios takes the place of one that hits the same queries by chance."""


def is_case(item: pytest.Item) -> bool:
    """Return whether a test is a parametrized one of the built-in suite."""
    return is_shipped(item) and hasattr(item, "callspec")


def _param(item: pytest.Item, name: str) -> str:
    assert isinstance(item, pytest.Function)
    return str(item.callspec.params.get(name, ""))


def priority(item: pytest.Item) -> int:
    """Return a sort key that puts the user's own tests first, then the life cycles, and then BEST_FIRST."""
    if not is_case(item):
        return -2
    if item.nodeid.startswith(LIFE_CYCLES):
        return -1
    name = _param(item, "each_scenario") or item.name.partition("[")[2].removesuffix("]")
    return BEST_FIRST.index(name) if name in BEST_FIRST else len(BEST_FIRST)


def unfit(cases: Sequence[pytest.Item]) -> dict[pytest.Item, str]:
    """Return the tests that cannot apply to this system, each with the reason."""
    marks = ((item, mark) for item in cases for mark in item.iter_markers("skip"))
    return {item: mark.args[0] for item, mark in marks if mark.args and str(mark.args[0]).startswith(UNFIT)}


def short_suite(cases: Sequence[pytest.Item], seed: int) -> list[pytest.Item]:
    """Return the tests that each session runs, the best first, and then some others, which the seed chooses."""
    replaced = {REPLACES.get(_param(item, "each_scenario")) for item in cases}
    ordered = sorted((item for item in cases if _param(item, "each_scenario") not in replaced), key=priority)
    always = [item for item in ordered if _is_always(item, ordered)]
    room = max(ROTATING_MIN, TESTS - len(always))

    # The scenarios of promises take the places of tests that the seed would choose, so the suite gets no longer.
    wanted = {row.scenario for row in TABLE if row.scenario}
    has_walk = any(_param(item, "each_scenario") == _WALK for item in always)
    if has_walk and room == ROTATING_MIN:
        wanted.remove(POWER.scenario)  # a walk has power failures, too
    needed = [item for item in ordered if item not in always and _param(item, "each_scenario") in wanted]

    others = [item for item in ordered if item not in always + needed]
    Random(f"rotation-{seed}").shuffle(others)  # noqa: S311 - reproducible, not secret
    return always + needed + others[: max(0, room - len(needed))]


def _is_always(item: pytest.Item, cases: Sequence[pytest.Item]) -> bool:
    """A scenario runs with the workloads that it names for the short suite, or else with its best one."""
    if not (name := _param(item, "each_scenario")):
        return item.nodeid.startswith(LIFE_CYCLES) or item.name.endswith(tuple(f"[{workload}]" for workload in ALWAYS))
    wanted = scenarios.shipped(name).facts.short_suite
    same = [case for case in cases if wanted and _param(case, "each_scenario") == name]
    return item in ([case for case in same if _param(case, "each_workload") in wanted] or same[:1])
