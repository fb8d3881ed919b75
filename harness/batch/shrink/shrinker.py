"""The shrinking algorithm: reproduce the anomaly, raise its rate, remove what does not matter, and measure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, count, islice
from typing import Final, NamedTuple, Protocol

from kingslayer.harness.batch.shrink.cases import FAULTS_FEW, REST_S, Case
from kingslayer.harness.batch.shrink.changes import Change, smaller, stronger
from kingslayer.harness.findings.bug import Traits
from kingslayer.harness.findings.rates import Rate, decide
from kingslayer.workloads.stage import ONLY_CYCLE

FIND_SHARE: Final = 0.45
RAISE_SHARE: Final = 0.55
REMOVE_SHARE: Final = 0.8
"""The fraction of the time budget at which simplifying stops, to leave time for the final measurement."""
HIGH: Final = 0.35
"""The reproduction rate at which the shrinker stops trying to make the anomaly more frequent."""
WANTED_MIN: Final = 0.1
WANTED_MAX: Final = 0.8
"""The highest reproduction rate that a simplified test case is ever required to reach."""
RUNS_MAX: Final = 8
"""The maximum number of runs to accept or reject a smaller case."""
FINAL_RUNS: Final = 10
"""The number of fresh runs that measure the final case. Rates from the search are biased towards lucky cases."""
_RARE: Final = "the anomaly appears rarely or never"
_NO_VERDICT: Final = "a fixed system might not get a verdict"


class Tally(NamedTuple):
    """The accumulated results of all trial runs of one candidate test case.

    Attributes:
        tries: how many repetitions of the fault sequence (episodes) reproduced the anomaly, out of how many.
        runs: how many runs reproduced the anomaly, out of those with a verdict.
        failures: the number of runs without a verdict.
        has_problems: a run with the anomaly also had an error, such as too few successful operations. The test
            might then fail even after the bug is fixed.
        came_later: the anomaly appeared after a run's first episode, so longer runs are likelier to reproduce it.
        seed: the seed of the first run with the anomaly.
        guesses: smaller candidate cases, derived from the last run with the anomaly. Empty if this case is already
            small.
        anomalies: those that counted as reproductions.
    """

    tries: Rate = Rate()
    runs: Rate = Rate()
    failures: int = 0
    has_problems: bool = False
    came_later: bool = False
    seed: int | None = None
    guesses: Sequence[Case] = ()
    anomalies: tuple[Traits, ...] = ()

    @property
    def total(self) -> int:
        """The number of runs, including those without a verdict."""
        return self.runs.tries + self.failures

    def plus(self, more: Tally) -> Tally:
        """Return the combined results of these trial runs and those in `more`."""
        return Tally(
            self.tries.plus(more.tries),
            self.runs.plus(more.runs),
            self.failures + more.failures,
            self.has_problems or more.has_problems,
            self.came_later or more.came_later,
            more.seed if self.seed is None else self.seed,
            more.guesses or self.guesses,
            self.anomalies + more.anomalies,
        )


class Trials(Protocol):
    """Executes the shrinker's trial runs, `jobs` at a time."""

    jobs: int

    def is_possible(self, case: Case) -> bool:
        """Return whether a candidate test case has a valid configuration that can be run here."""

    def run(self, cases: Sequence[Case]) -> Iterable[tuple[Case, Tally]]:
        """Run each case once, and yield it with its result. No run starts after the time budget is spent."""

    def used(self) -> float:
        """Return the fraction of the time budget that is spent."""


def is_small(case: Case) -> bool:
    """Return whether a test case has no faults, or only repeats a sequence of at most FAULTS_FEW faults."""
    return not case.steps or (case.is_repeated and len(case.steps) <= FAULTS_FEW)


class Shrinker:
    """Shrinks one failed run. Its attributes always hold the best result so far, so it can be interrupted.

    Args:
        log: receives a line for each step and each decision.

    Attributes:
        kept: the accepted cases in order, so the last one is the best. Empty until the anomaly is reproduced.
        dropped: the rejected cases, by the label of their change.
        measured: the results of the final, fresh runs of the best case.
        is_minimal: there was time for all smaller cases.
    """

    def __init__(self, trials: Trials, log: Callable[[str], None]) -> None:
        self.kept: list[Case] = []
        self.dropped: dict[str, Case] = {}
        self.measured = Tally()
        self.is_minimal = False
        self._trials = trials
        self._log = log
        self._tallies: dict[bytes, Tally] = {}
        self._hit: list[Case] = []
        self._wanted = {False: WANTED_MIN, True: WANTED_MIN}

    def tally(self, case: Case) -> Tally:
        """Return the accumulated results of a case's runs."""
        return self._tallies.get(case.key(), Tally())

    def shrink(self, guesses: Sequence[Case]) -> None:
        """Run all phases of shrinking, starting from these cases."""
        self._find(guesses)
        if self.kept:
            self._raise_hit_rate()
            self._remove()
            self.measure()

    def _has_time(self, share: float) -> bool:
        return self._trials.used() < share

    def _begin(self, step: str, share: float) -> None:
        if self._has_time(share):
            self._log(f"{step}: {self.kept[-1]}")

    def _run(self, cases: Sequence[Case]) -> Iterator[Tally]:
        for case, more in self._trials.run(cases):
            if more.runs.hits and not self.tally(case).runs.hits:
                self._hit.append(case)
            self._tallies[case.key()] = self.tally(case).plus(more)
            yield more

    def _run_and_choose(self, cases: Sequence[Case]) -> None:
        for _ in self._run(cases):
            self.kept = [max(self._hit, key=self._merit)] if self._hit else []

    def _merit(self, case: Case) -> tuple[bool, bool, bool, float]:
        """Return a sort key that prefers small cases, then those without problems, a lone life cycle, and fast ones.

        REST_S is added to each attempt's duration, so that cutting the cluster's recovery time gains little.
        """
        tally = self.tally(case)
        judged = tally.runs.tries / tally.total
        hits_per_s = judged * tally.tries.cautious / (case.try_s + REST_S)
        return is_small(case), not tally.has_problems, ONLY_CYCLE in case.config.options, hits_per_s

    def _possible(self, cases: Iterable[Case], runs_max: int = 1) -> Iterator[Case]:
        """Yield the cases that can be run and have had fewer than `runs_max` runs, without duplicates."""
        seen = set()
        for case in cases:
            if case.key() not in seen and self.tally(case).total < runs_max and self._trials.is_possible(case):
                seen.add(case.key())
                yield case

    def _find(self, guesses: Sequence[Case]) -> None:
        """Run the candidate cases in rounds until one reproduces the anomaly.

        If a large case does, smaller candidates are derived from its history and tried next.
        """
        self._log("bringing the anomaly back")
        known = [*self._possible(guesses)]
        for turn in count(1):
            while batch := [*islice(self._possible(known, turn), self._trials.jobs)]:
                if not self._has_time(FIND_SHARE if self.kept else 1):
                    return
                self._run_and_choose(batch)
                if self.kept and is_small(self.kept[0]):
                    return
                known = [*chain(*(self.tally(case).guesses[:FAULTS_FEW] for case in batch)), *known]
            if not known or (self.kept and self.tally(self.kept[0]).tries.cautious > HIGH):
                return
            known += [*self._possible(islice(stronger(known[(turn - 1) % len(known)]), 2 * FAULTS_FEW))]

    def _raise_hit_rate(self) -> None:
        """Look for a variant of the best case that reproduces the anomaly more often, and confirm it with more runs."""
        self._begin("raising the rate of", RAISE_SHARE)
        for turn in (1, 2):
            while self._has_time(RAISE_SHARE):
                tally = self.tally(best := self.kept[0])
                is_sure = tally.runs.hits >= 2 or tally.total >= 3 * turn
                if is_sure and (tally.tries.cautious >= HIGH or (is_small(best) and tally.runs.hits == tally.total)):
                    return
                others = self._possible(stronger(best), turn)
                if not (batch := [*islice(chain([] if is_sure else [best], others), self._trials.jobs)]):
                    break
                self._run_and_choose(batch)

    def _remove(self) -> None:
        """Try smaller cases in order, and keep each one that still reproduces the anomaly often enough."""
        self._begin("removing what does not matter from", REMOVE_SHARE)
        self._note_rate()
        while changes := [*islice(self._changes(), (self._trials.jobs + 1) // 2)]:
            if not self._has_time(REMOVE_SHARE):
                return
            undecided = [change.case for change in changes if self._is_good(change.case) is None]
            _ = [*self._run((2 * undecided)[: self._trials.jobs])]
            verdicts = [(change, self._is_good(change.case)) for change in changes]
            for words, case in (candidate for candidate, is_good in verdicts if is_good is False):
                self.dropped[words] = case
                self._log(f"rejected: {words}, {_NO_VERDICT if self.tally(case).has_problems else _RARE}")
            for words, case in [candidate for candidate, is_good in verdicts if is_good][:1]:
                self.kept.append(case)
                self._note_rate()
                self._log(f"accepted: {words}, the anomaly still appears")
        self.is_minimal = True

    def _changes(self) -> Iterator[Change]:
        best = self.kept[-1]
        seen = {*self.dropped}
        guesses = (guess for guess in self.tally(best).guesses[:FAULTS_FEW] if len(guess.steps) <= len(best.steps))
        hopeful = (guess for guess in guesses if self.tally(guess).runs.hits or not self.tally(guess).total)
        episodes = (Change(f"with only {guess}", guess) for guess in hopeful if is_small(guess))
        for change in chain(episodes, smaller(best)):
            if change.words not in seen and self._trials.is_possible(change.case):
                seen.add(change.words)
                yield change

    def _note_rate(self) -> None:
        """Require smaller cases to reproduce the anomaly as often as the current best case does, up to WANTED_MAX.

        The requirement never drops, so a series of small losses cannot add up.
        """
        tally = self.tally(best := self.kept[-1])
        episode_rate = tally.tries.cautious if best.is_repeated else 0.0
        for is_repeated, rate in ((False, tally.runs.cautious), (True, episode_rate)):
            self._wanted[is_repeated] = min(WANTED_MAX, max(self._wanted[is_repeated], rate))

    def _is_good(self, case: Case) -> bool | None:
        tally = self.tally(case)
        best = self.kept[-1]
        if tally.failures > tally.runs.tries + 1 or (tally.has_problems and not self.tally(best).has_problems):
            return False
        if best.is_repeated and not case.steps and not tally.runs.hits:  # each run had the time of several episodes
            return decide(Rate(0, tally.runs.tries * best.tries), self._wanted[True], is_last=tally.total >= RUNS_MAX)
        return decide(tally.tries, self._wanted[case.is_repeated], is_last=tally.total >= RUNS_MAX)

    def measure(self) -> None:
        """Measure the best case's reproduction rate with fresh runs. If it is too low, revert to the previous case."""
        self._begin("measuring", 1)
        while (left := FINAL_RUNS - self.measured.total) > 0 and self._has_time(1):
            case = self.kept[-1]
            for more in self._run([case] * min(left, self._trials.jobs)):
                self.measured = self.measured.plus(more)
            if len(self.kept) > 1 and self._has_fallen(case):
                self.kept.pop()
                self.measured = Tally()
                self.is_minimal = False
                self._log(f"the rate has fallen, so going back to: {self.kept[-1]}")

    def _has_fallen(self, case: Case) -> bool:
        """Return whether two or more measurement runs show that the case reproduces the anomaly too rarely."""
        measured = self.measured
        wanted = self._wanted[case.is_repeated]
        is_last = measured.total >= FINAL_RUNS
        return measured.total >= 2 and decide(measured.tries, wanted, is_last=is_last) is False
