"""Turns the result of shrinking into the plan of a regression test and an explanation. Pure functions."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final, NamedTuple

from kingslayer.compat import forwarding
from kingslayer.harness.batch.shrink.cases import BOOT_S, FIRST_S, Case
from kingslayer.harness.batch.shrink.changes import smaller
from kingslayer.harness.batch.shrink.rates import tries_needed
from kingslayer.harness.batch.shrink.shrinker import Shrinker, Tally
from kingslayer.harness.subjects.kinds import is_simulated, kind_of
from kingslayer.reports.words import amount

MISS_MAX: Final = 0.07
"""The highest acceptable probability that a regression test misses the bug."""
MISS: Final = 0.01
TEST_S: Final = 72.0
"""How long a regression test may become in order to lower its probability of missing the bug to MISS."""
TEST_S_MAX: Final = 90.0
FACTOR_MAX: Final = 3
"""The largest factor by which a regression test's runs may differ in length from the runs that were measured."""
UNKNOWN: Final = 0.5
"""The reproduction probability to assume if shrinking was interrupted before it reproduced the anomaly."""
RUN_S_MAX: Final = 300.0
"""The maximum length of one run of a regression test. More repetitions of the faults go into additional runs."""
NEW_RUNS_MIN: Final = 4
"""With this many measurement runs after shrinking, the reproduction rate is estimated from those runs alone.

With fewer, or if none of them had the anomaly, the runs made during shrinking count too.
"""
SEEDS_MIN: Final = 3
LINES_MAX: Final = 6


class RegressionPlan(NamedTuple):
    """The plan of a regression test: `runs` runs of `case`, which miss the anomaly with the probability `miss`."""

    case: Case
    runs: int
    miss: float


def sized(case: Case, tally: Tally) -> RegressionPlan:
    """Choose how many runs, and fault repetitions per run, the regression test needs to reproduce the anomaly."""
    in_one_run = case.is_repeated and tally.came_later
    rate = tally.tries if in_one_run else tally.runs
    once = Case(case.config, case.steps)
    room = int((TEST_S - FIRST_S) / case.try_s if in_one_run else TEST_S / once.try_s)
    chance, low = (rate.cautious, rate.low) if rate.hits else (UNKNOWN, UNKNOWN)
    tries = runs = max(tries_needed(chance, MISS_MAX), min(tries_needed(low, MISS), room))
    if in_one_run:
        runs = math.ceil(tries * case.try_s / RUN_S_MAX)
        case = case.times(max(case.tries, math.ceil(tries / runs)))
        tries = runs * case.tries
    elif rate.hits and not is_simulated(case.config):
        case = _fitted(case, TEST_S_MAX / runs - BOOT_S)
    if is_simulated(case.config):  # the first seed is one that failed; the others are for changed code
        case, runs = case.changed(seed=case.config.seed if tally.seed is None else tally.seed), max(runs, SEEDS_MIN)
    return RegressionPlan(case, runs, (1 - chance) ** tries)


def _fitted(case: Case, run_s: float) -> Case:
    """Return the case with its time limit adjusted towards `run_s`."""
    if case.is_repeated:  # only first episodes have failed
        fitting = int((run_s - FIRST_S) / case.try_s)
        return case.times(min(case.tries, max(fitting, math.ceil(case.tries / FACTOR_MAX))))
    if case.steps:
        return case
    # With few clients, the seed fixes the operation at which the anomaly comes. A slower machine reaches it later.
    limit_s = case.config.time_limit_s
    return case.changed(time_limit_s=max(limit_s, min(FACTOR_MAX * limit_s, math.floor(run_s))))


def evidence(shrinker: Shrinker, case: Case) -> Tally:
    """Return the results from which to estimate how often a case reproduces the anomaly.

    Use the measurement runs after shrinking if there are enough and one had the anomaly. Otherwise use all its runs.
    """
    measured, every = shrinker.measured, shrinker.tally(case)
    if measured.runs.tries < NEW_RUNS_MIN or not measured.runs.hits:
        return every
    return measured._replace(came_later=every.came_later)


def explanation(failed: Case, case: Case, shrinker: Shrinker, *, is_stopped: bool) -> list[str]:
    """Return lines that say what triggers an anomaly, how often, and what does and does not matter."""
    tally = evidence(shrinker, case)
    is_new = tally.total == shrinker.measured.total
    lines = [*_trigger(case)]
    if tally.runs.tries:
        episodes = f", and in {tally.tries} episodes" if case.is_repeated else ""
        runs = f"{tally.runs} runs of {case.config.time_limit_s:g} s"
        source = "" if is_new else " That counts the runs of the search, so it may be too high."
        lines.append(f"It appeared in {runs}{episodes}.{source}")
    if needless := [*_needless(failed, case)]:
        lines.append(f"These did not matter: {', '.join(needless)}.")
    for words, each in _controls(shrinker, case):
        if shrinker.tally(each).runs.hits:
            lines.append(f"It also appeared {words}, but only in {_of(shrinker, each)}.")
        else:
            lines.append(f"It appeared in {_of(shrinker, each)} {words}.")
    if is_stopped:
        lines.append("The search was stopped.")
    elif not (shrinker.is_minimal and is_new):
        what = "the rate was measured" if shrinker.is_minimal else "all smaller runs were tried"
        lines.append(f"The search ended before {what}. Give shrink more time with --for.")
    return lines


def _trigger(case: Case) -> Iterator[str]:
    count = amount(len(case.steps), "fault")
    if not case.steps:
        yield f"It needs no fault, with {case.sizes()}."
        return
    what = f"an episode of {count}, repeated after {case.rest_s:g} s of rest" if case.is_repeated else count
    is_listed = len(case.steps) <= LINES_MAX
    yield f"The trigger is {what}, with {case.sizes()}{':' if is_listed else '.'}"
    yield from (f"- {case.sentence_of(step)}" for step in case.steps if is_listed)


def _needless(failed: Case, case: Case) -> Iterator[str]:
    """Yield descriptions of what shrinking removed from the failed run."""
    old, new = failed.config, case.config
    kinds = {step.kind for step in case.steps}
    yield from dict.fromkeys(step.kind for step in failed.steps if step.kind not in kinds)
    if new.nodes < old.nodes:
        yield f"more than {amount(new.nodes, 'worker' if kind_of(new).has_workers else 'node')}"
    if new.concurrency < old.concurrency and not kind_of(new).has_workers:
        yield f"more than {amount(new.concurrency, 'client')}"
    yield from (f"the option {name}={value}" for name, value in old.options.items() if name not in new.options)


def _controls(shrinker: Shrinker, case: Case) -> list[tuple[str, Case]]:
    """Return (label, case) for each rejected simplification, with which the anomaly appeared rarely or never."""
    dropped = ((words, shrinker.dropped[words]) for words, _ in smaller(case) if words in shrinker.dropped)
    tried = ((words, each, shrinker.tally(each)) for words, each in dropped)
    return [*{words: each for words, each, tally in tried if tally.runs.tries and not tally.has_problems}.items()][
        :LINES_MAX
    ]


def _of(shrinker: Shrinker, case: Case) -> str:
    tries = shrinker.tally(case).tries
    return f"{tries.hits} of {amount(tries.tries, 'episode' if case.is_repeated else 'run')}"


forwarding.restore(__name__)
