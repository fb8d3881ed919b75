"""Chooses the tests of the short suite.

It always has the life cycles of holds, the tests of `watch` and of the user's own faults and actions, and each scenario
with the workloads that its `short_suite` names. The scenarios of promises come next, such as `leader-stays-dead` if the
system promises failovers. The seed fills the remaining places, first with workloads that have met no fault, and then
with scenarios that have not run.

A *general store* is a built-in system, or one with watches, ranges or transactions. Its holds are ordinary keys, so it
gets races, crowds, `restarts` and two of the walks only in the full suite.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Final

from kingslayer.harness.session.suite.catalog import HALVES
from kingslayer.harness.session.suite.entry import OWN_FAULTS, SWARM, Function, SuiteTest
from kingslayer.nemesis import scenarios
from kingslayer.nemesis.scenarios.traits import ranked, unranked
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import promise_table
from kingslayer.promises.cluster import POWER
from kingslayer.workloads.scripts.options import CYCLES

BEST_FIRST: Final = (
    *("renewal-fails", "quiet-node-loses-store", "leader-hands-over", "leader-loses-store", "leader-writes-late"),
    *("takeover-meets-errors", "statement-fails-once", "store-fails-over", "store-splits", "store-is-away"),
    *("restarts", "quorum-walk", "leader-under-fire", "statement-fails", "statement-hangs", "commit-answer-lost"),
    *("pause-between-queries", "replica-clock-is-wrong", "leader-stays-dead", "pods-restart"),
    *("large-log", "large-snapshot", "disk-recovers", "members-change", "crash-in-rare-write", SWARM),
    *("watch", "follower-needs-snapshot", "leader-wakes-alone", "late-messages", "successor-writes-once"),
    *("damaged-log", *ranked([Trait.CORE]), "wrong-clocks", "split-votes", "slow-takeover"),
    *("blackout", "leases-under-pauses", "leases-change-hands", "old-leader-returns", "leader-in-minority", "dense"),
)
"""The order of tests after the life cycles, in the short suite and under `--cluster-budget`.

Those that detect the most deliberately planted bugs come first (see benchmarks/attacks/suite.py).
"""
TESTS: Final = 16
"""The short suite is filled up to this many tests."""
FREE_PLACES_MIN: Final = 2
"""The places besides the fixed tests, even if those fill the suite."""
_WALK: Final = "quorum-walk"
ALWAYS: Final = ("watch", OWN_FAULTS)
"""The tests under random faults that are in each short suite. A watch sees each revision, as no other workload does."""
REPLACES: Final = {
    "statement-fails": ("commit-answer-lost",),
    "statement-hangs": ("pause-between-queries",),
    "restarts": ("wrong-clocks", "leases-under-pauses", "function-point"),
}
"""In the short suite, each of these scenarios takes the place of tests that give less evidence in the same time."""
ONLY_FOR_SERVICES: Final = ("restarts-", "quorum-walk-election", "quorum-walk-task-claim")
"""A general store gets the scenarios with these ids only in the full suite. To it, a task is a key like any other."""


def priority(test: SuiteTest) -> int:
    """Return a sort key that puts the life cycles first, and then BEST_FIRST."""
    if test.function is Function.LIFE_CYCLES:
        return -1
    topic = _whole_topic(test)
    return BEST_FIRST.index(topic) if topic in BEST_FIRST else len(BEST_FIRST)


def _whole_topic(test: SuiteTest) -> str:
    """Return the topic of a test. That of a scenario's half is the whole scenario."""
    return next((whole for whole, halves in HALVES.items() if test.topic in halves), test.topic)


def short_suite(
    tests: Sequence[SuiteTest], seed: int, *, is_store: bool, is_replicated: bool = False
) -> list[SuiteTest]:
    """Return the tests that each session runs, the best first, and then those that add most to them."""
    races = [test for test in tests if test.function is Function.RACES]
    others = [test for test in tests if test not in races and not test.why_unfit]
    if not is_replicated:
        others = [test for test in others if test.scenario != SWARM]
    if is_store:  # it gets no races, because it puts all requests into one order anyway
        return _chosen([test for test in others if not test.name.startswith(ONLY_FOR_SERVICES)], seed)
    return sorted(_chosen(others, seed) + races, key=lambda test: not test.function.is_scripted)


def _chosen(tests: Sequence[SuiteTest], seed: int) -> list[SuiteTest]:
    replaced = {name for test in tests for name in REPLACES.get(_whole_topic(test), ())}
    ordered = sorted((test for test in tests if test.topic not in replaced), key=priority)
    always = [test for test in ordered if _is_always(test, ordered)]
    taken_places = {(_whole_topic(test), test.function, test.workload) for test in always if not _is_over_store(test)}
    free_places = max(FREE_PLACES_MIN, TESTS - len(taken_places))

    # The scenarios of promises take free places, so the suite gets no longer.
    promise_scenarios = {row.scenario for row in promise_table() if row.scenario}
    has_walk = any(test.scenario == _WALK for test in always)
    is_suite_full = free_places == FREE_PLACES_MIN
    if has_walk and is_suite_full:
        promise_scenarios.remove(POWER.scenario)  # a walk has power failures, too
    for_promises = [test for test in ordered if test not in always and test.scenario in promise_scenarios]

    chosen = always + for_promises
    others = [test for test in ordered if test not in chosen and test.scenario != SWARM]
    Random(f"rotation-{seed}").shuffle(others)  # noqa: S311 - reproducible, not secret
    for _ in range(min(len(others), free_places - len(for_promises))):
        chosen.append(max(others, key=lambda test: _novelty(test, chosen)))
        others.remove(chosen[-1])
    return chosen


def _is_over_store(test: SuiteTest) -> bool:
    """Return whether a test plays the situations of a store. These come in addition to the other tests."""
    return bool(test.scenario and scenarios.shipped(test.scenario).facts.plays)


def _novelty(test: SuiteTest, chosen: Sequence[SuiteTest]) -> tuple[bool, bool]:
    """Return a sort key that prefers a workload that has met no fault yet, and then a scenario that has not run."""
    with_faults = [other for other in chosen if not other.function.is_scripted]
    is_new_workload = all(test.workload != other.workload for other in with_faults)
    # Other tests of the fault families that are left, such as Go's failpoints, may well not apply.
    is_general = bool(test.scenario) or test.name == test.workload
    is_new_situation = is_general and all(test.topic != other.topic for other in with_faults)
    return is_new_workload, is_new_situation


def _is_always(test: SuiteTest, tests: Sequence[SuiteTest]) -> bool:
    """Return whether a test is in the short suite of every seed. `tests` are all tests, the best first."""
    if not test.scenario:
        return test.function is Function.LIFE_CYCLES or test.name in ALWAYS

    scenario = scenarios.shipped(test.scenario)
    workloads = ranked(scenario.facts.short_suite)
    if not workloads:
        return scenario.facts.own_primitives

    # Nobody knows which bugs an unranked workload can show, so it gets each scenario that plays scripts.
    has_scripts = CYCLES in scenario.facts.options and scenario.has_preset
    if has_scripts and test.workload in unranked():
        return True

    # A scenario runs with the workloads that it names. If the system has none of them, it runs with its best one.
    of_scenario = [other for other in tests if other.scenario == test.scenario]
    preferred = [other for other in of_scenario if other.workload in workloads]
    return test in (preferred or of_scenario[:1])
