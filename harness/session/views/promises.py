"""Puts the standing of each promise into words, for the pages and summaries of sessions, nights and hunts."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec import UNSET

from kingslayer.harness.cluster.judging.promised import NOT_WITH_BUILT_IN
from kingslayer.harness.session.outcome import Outcome
from kingslayer.history.evidence import NO_FAULT
from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.promises.row import OWN_TEST
from kingslayer.promises.standing import (
    PromiseRun,
    PromiseState,
    Standing,
    own_situations,
    standings,
    why_not_read_back,
)
from kingslayer.reports.results import Untested
from kingslayer.reports.words import amount

Standings = Mapping[str, Sequence[Standing]]
"""The standing of each promise, by system."""

FAULTS_MAX: Final = 4
"""A line in the terminal names this many fault families. The page names all."""
_KNOWN: Final = "with a known bug"
_NOT_SELECTED: Final = "some of its tests were not selected"
_ALIKE_MAX: Final = 3
"""If more promises need the same change, they share one line, unless no run could test them."""


def standings_of(
    runs: Iterable[tuple[Outcome, bool]], promised: Mapping[str, Mapping[str, str]], sentences: Mapping[str, str] = {}
) -> Standings:
    """Return how the promises stand after some runs, each of which comes with whether its anomalies are known.

    Args:
        promised: by system, the promises that it makes even if no run tried them.
        sentences: the sentence of each promise that a user has added.
    """
    by_system: dict[str, list[PromiseRun]] = {system: [] for system in promised}
    for outcome, is_known in runs:
        if outcome.config.workload:  # the test of a library has none
            run = PromiseRun(outcome.config.workload, outcome.summary, is_known)
            by_system.setdefault(outcome.combination[0], []).append(run)
    return {
        system: standings(system_runs, promised.get(system, {}), sentences) for system, system_runs in by_system.items()
    }


def totals(found: Standings) -> str:
    """Return a phrase such as "1 broken, 2 with a known bug, 12 held"."""
    standings = sorted((standing for of_system in found.values() for standing in of_system), key=_worst_first)
    counts = Counter(_KNOWN if _has_only_known_bugs(standing) else standing.state for standing in standings)
    return ", ".join(f"{count} {state}" for state, count in counts.items())


def _worst_first(standing: Standing) -> tuple[int, bool]:
    return [*PromiseState].index(standing.state), _has_only_known_bugs(standing)


def _has_only_known_bugs(standing: Standing) -> bool:
    return standing.state is PromiseState.BROKEN and all(breach.run.is_known for breach in standing.breaches)


def changes_to_make(standings: Sequence[Standing]) -> list[Untested]:
    """Return the untested promises of the primitives that ran, as far as the user can change that."""
    groups = [group for group in by_primitive(standings).values() if any(standing.tried for standing in group)]
    changeable = [standing for group in groups for standing in group if standing.obstacle != NOT_WITH_BUILT_IN]
    return _as_untested(changeable)


def not_run(standings: Sequence[Standing]) -> list[Untested]:
    """Return the promises of the primitives that no run has tried."""
    groups = [group for group in by_primitive(standings).values() if not any(standing.tried for standing in group)]
    return _as_untested([standing for group in groups for standing in group])


def _as_untested(standings: Sequence[Standing]) -> list[Untested]:
    return [
        Untested(first + (f", and {len(others)} more" if others else ""), change)
        for change, (first, *others) in by_change(standings).items()
    ]


def lines(found: Standings) -> list[tuple[PromiseState, str]]:
    """Return a line for each promise. Those that need attention come last, where a terminal shows them."""
    listed = []
    for system, of_system in found.items():
        texts = []
        for standing in in_state(of_system, PromiseState.HELD):
            texts.append((PromiseState.HELD, f"{standing.promise.sentence}: {how_often_held(standing, FAULTS_MAX)}"))
        texts += [(PromiseState.WITHDRAWN, line) for line in map(_withdrawal, of_system) if line]
        obstacles = {standing.obstacle for standing in of_system}
        for change, sentences in by_change(of_system).items():
            # Many promises that need the same change share one line, unless no run could test them.
            if len(sentences) > _ALIKE_MAX and change not in obstacles:
                sentences = [f"{sentences[0]}, and {len(sentences) - 1} more"]
            texts += [(PromiseState.NOT_TESTED, f"{sentence}: {change}") for sentence in sentences]
        for standing in in_state(of_system, PromiseState.UNKNOWN):
            texts.append((PromiseState.UNKNOWN, f"{standing.promise.sentence}: {standing.why_unknown}"))
        for standing in in_state(of_system, PromiseState.BROKEN):
            texts.append((PromiseState.BROKEN, f"{standing.promise.sentence}: {how_broken(standing)}"))

        prefix = f"{system}: " if len(found) > 1 else ""
        listed += [(state, f"{state:10}  {prefix}{text}") for state, text in texts]
    return listed


def _withdrawal(standing: Standing) -> str:
    """Return the sentence of a promise with the faults under which it is withdrawn; an empty string if it is not."""
    if standing.is_withdrawn:
        return standing.promise.sentence
    faults = sorted(fault for fault, cell in standing.cells.items() if cell.is_withdrawn)
    return f"{standing.promise.sentence}: under {', '.join(faults)}" if faults else ""


def in_state(own: Sequence[Standing], state: PromiseState) -> list[Standing]:
    """Return the standings that have this state."""
    return [standing for standing in own if standing.state is state]


def by_primitive(own: Sequence[Standing]) -> dict[str, list[Standing]]:
    """Group standings under headings such as "Lock"."""
    built_in = {row: name for name, primitive in BUILT_IN.items() for row in primitive.promises}
    built_in[OWN_TEST] = "your tests"
    groups = defaultdict(list)
    for standing in own:
        promise = standing.promise
        name = promise.workloads[0] if promise.is_own else built_in.get(promise, "whole system")
        groups[name.capitalize()].append(standing)
    return groups


def by_change(own: Sequence[Standing]) -> dict[str, list[str]]:
    """Return the sentences of the untested promises, by the change that would test them."""
    sentences = defaultdict(list)
    for standing in in_state(own, PromiseState.NOT_TESTED):
        sentences[_change(standing)].append(standing.promise.sentence)
    return sentences


def _change(standing: Standing) -> str:
    """Return what the user must change so that an untested promise gets tested."""
    promise = standing.promise
    if standing.obstacle:
        return standing.obstacle
    if not standing.tried:
        return f"run the workload {promise.workloads[0]}" if promise.workloads else "run a built-in workload"

    if promise.fault:
        runs_with_fault = [run for run in standing.tried if promise.fault in run.faults]
        if not runs_with_fault:
            return f"inject the fault {promise.fault}"
        if why := why_not_read_back(runs_with_fault[0].summary):
            return why
    if standing.reservations and not promise.is_own:
        return standing.reservations[0]
    if standing.is_deselected:
        return f"the scenario {promise.scenario} was not selected" if promise.scenario else _NOT_SELECTED
    if standing.is_hidden:
        return "fix the failures first, because a failed run is no evidence"
    if promise.is_about_faults and not any(run.faults for run in standing.tried):
        return f"run the scenario {promise.scenario}" if promise.scenario else "inject a fault"
    if any(run.is_known and run.summary.anomalies for run in standing.tried):
        return f'a known bug may prevent its test; fix that, or add "{promise.name}" to the promises of its case'
    if promise.scenario and not promise.fault:
        return f"run the scenario {promise.scenario}"
    return f"no run had its situation ({promise.situation})"


def how_often_held(standing: Standing, faults_max: int | None) -> str:
    """Return how often a promise held, under which faults, and with which exceptions and reservations."""
    return "; ".join((_times_and_faults(standing, faults_max), *exceptions(standing), *standing.reservations))


def exceptions(standing: Standing) -> list[str]:
    """Return a phrase for each excuse that answers have needed, because they contradict the sentence."""
    phrases = [f"{count:,} excused by {excuse}" for excuse, count in standing.excused.most_common()]
    if standing.overlap_s:
        phrases.append(f"the longest overlap was {standing.overlap_s:g} s")
    return phrases


def _times_and_faults(standing: Standing, faults_max: int | None) -> str:
    how_often = f"{amount(standing.times, 'time')} in {amount(standing.runs, 'run')}"
    if standing.promise.fault:  # the promise is about one fault
        return how_often
    if not standing.faults:
        return f"{how_often}, without faults"

    tried = [run.summary for run in standing.tried]
    is_counted_per_run = standing.promise.count or any(own_situations(standing.promise, summary) for summary in tried)
    if is_counted_per_run or all(summary.evidence is UNSET for summary in tried):
        # The situations were not counted by fault, so the phrase says "with" these faults, not "under" them.
        return f"{how_often} with {families(standing.faults, faults_max)}"
    times_by_fault = Counter(
        {fault: cell.times for fault, cell in standing.cells.items() if cell.state is PromiseState.HELD}
    )
    del times_by_fault[NO_FAULT]
    return f"{how_often}, under {families(times_by_fault, faults_max) or 'no fault'}"


def families(faults: Counter[str], faults_max: int | None) -> str:
    """Return a phrase with the most frequent fault families."""
    names = [family for family, _ in faults.most_common(faults_max)]
    more = len(faults) - len(names)
    return ", ".join(names) + (f" and {more} more" if more else "")


def how_broken(standing: Standing) -> str:
    """Return the kinds of the anomalies that broke a promise, and in how many runs."""
    breaches = standing.breaches
    kinds = ", ".join(dict.fromkeys(breach.anomaly.kind for breach in breaches))
    text = f"{kinds}, in {amount(len(breaches), 'run')}"
    if any(not breach.run.summary.faults for breach in breaches):
        text += ", even without faults"
    elif not any(cell.breaches for cell in standing.cells.values()):
        text += ", while no fault was active"
    if _has_only_known_bugs(standing):
        text += " (known)"
    return text
