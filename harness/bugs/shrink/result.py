"""Turns the result of shrinking into the parts of a regression case, and an explanation. Pure functions."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.cases import Found
from kingslayer.harness.bugs.shrink.cases import Case
from kingslayer.harness.bugs.shrink.changes import smaller
from kingslayer.harness.bugs.shrink.shrinker import Shrinker, TrialResults
from kingslayer.harness.subjects import is_simulated, kind_of
from kingslayer.reports.words import amount
from kingslayer.workloads.scripts.options import AWAITED, CYCLES

QUIET_FACTOR: Final = 3
QUIET_S_MAX: Final = 40.0
"""A case without faults runs QUIET_FACTOR times as long as it was measured, up to this time."""
NEW_RUNS_MIN: Final = 4
"""With this many measurement runs after shrinking, the reproduction rate is estimated from those runs alone.

With fewer, or if none of them had the anomaly, the runs made during shrinking count too.
"""
LINES_MAX: Final = 6
"""The longest list of faults or of rejected changes in an explanation."""


def lasting(case: Case, tally: TrialResults) -> Case:
    """Return the case to store, with a seed or a time limit that makes it fail on other machines too."""
    if is_simulated(case.config):  # start with a seed that failed; later seeds serve for changed code
        return case if tally.seed is None else case.changed(seed=tally.seed)
    if case.steps or case.config.options.get(CYCLES) in AWAITED:  # such a run waits for its faults or life cycles
        return case
    # With few clients, the seed fixes the operation at which the anomaly comes. A slower machine reaches it later.
    limit_s = case.config.time_limit_s
    return case.changed(time_limit_s=max(limit_s, min(QUIET_FACTOR * limit_s, QUIET_S_MAX)))


def measured(case: Case, tally: TrialResults, commit: str) -> Found:
    """Return how often a case has reproduced its bug.

    Episodes count as tries only if the bug has appeared after a run's first episode: a bug may need a fresh cluster.
    """
    if case.is_repeated and tally.came_later:
        return Found(commit=commit, hits=tally.tries.hits, tries=tally.tries.tries, unit="episode", shrunk=True)
    return Found(commit=commit, hits=tally.runs.hits, tries=tally.runs.tries, shrunk=True)


def with_needed_faults(bug: Bug, tally: TrialResults) -> Bug:
    """Return a bug with the fault families that came before each of its reproductions in the shrunk case."""
    return replace(bug.narrowed([*tally.anomalies]), requests=())  # only a shrunk script confirms the requests


def evidence(shrinker: Shrinker, case: Case) -> TrialResults:
    """Return the results from which to estimate how often a case reproduces the anomaly.

    Use the measurement runs after shrinking if there are enough and one had the anomaly. Otherwise use all its runs.
    """
    measured = shrinker.measured
    all_runs = shrinker.tally(case)
    if measured.runs.tries < NEW_RUNS_MIN or not measured.runs.hits:
        return all_runs
    # That the bug can appear after a run's first episode is a fact and not a rate, so any run may show it.
    return measured._replace(came_later=all_runs.came_later)


def explanation(failed: Case, case: Case, shrinker: Shrinker, *, is_stopped: bool) -> list[str]:
    """Return lines that say what triggers an anomaly, how often, and what does and does not matter."""
    tally = evidence(shrinker, case)
    is_from_fresh_runs = tally.total == shrinker.measured.total
    lines = [*_trigger(case)]
    if tally.runs.tries:
        episodes = f", and in {tally.tries} episodes" if case.is_repeated else ""
        runs = f"{tally.runs} runs of {case.config.time_limit_s:g} s"
        source = "" if is_from_fresh_runs else " That counts the runs of the search, so it may be too high."
        lines.append(f"It appeared in {runs}{episodes}.{source}")
    if needless := [*_needless(failed, case)]:
        lines.append(f"These did not matter: {', '.join(needless)}.")
    for words, control in _controls(shrinker, case):
        if shrinker.tally(control).runs.hits:
            lines.append(f"It also appeared {words}, but only in {_rate_text(shrinker, control)}.")
        else:
            lines.append(f"It appeared in {_rate_text(shrinker, control)} {words}.")
    if is_stopped:
        lines.append("The search was stopped.")
    elif not (shrinker.is_minimal and is_from_fresh_runs):
        what = "the rate was measured" if shrinker.is_minimal else "all smaller runs were tried"
        lines.append(f"The search ended before {what}. Give shrink more time with --for.")
    return lines


def _trigger(case: Case) -> Iterator[str]:
    """Yield the lines that say which faults provoke the anomaly."""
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
    old = failed.config
    new = case.config
    kinds = {step.kind for step in case.steps}
    yield from dict.fromkeys(step.kind for step in failed.steps if step.kind not in kinds)
    if new.nodes < old.nodes:
        yield f"more than {amount(new.nodes, 'worker' if kind_of(new).has_workers else 'node')}"
    if new.concurrency < old.concurrency and not kind_of(new).has_workers:
        yield f"more than {amount(new.concurrency, 'client')}"
    yield from (f"the option {name}={value}" for name, value in old.options.items() if name not in new.options)


def _controls(shrinker: Shrinker, case: Case) -> list[tuple[str, Case]]:
    """Return (label, case) for each rejected simplification, with which the anomaly appeared rarely or never."""
    controls = {}
    for change in smaller(case):
        control = shrinker.dropped.get(change.words)
        if control is None:
            continue
        tally = shrinker.tally(control)
        if tally.runs.tries and not tally.has_problems:  # otherwise it was not rejected for its rate
            controls[change.words] = control
    return [*controls.items()][:LINES_MAX]


def _rate_text(shrinker: Shrinker, case: Case) -> str:
    tries = shrinker.tally(case).tries
    return f"{tries.hits} of {amount(tries.tries, 'episode' if case.is_repeated else 'run')}"
