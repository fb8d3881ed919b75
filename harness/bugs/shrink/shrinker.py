"""The shrinking algorithm: reproduce the anomaly, raise its rate, remove what does not matter, and measure.

Anomalies come by chance, so each decision is about a rate. `Rate.cautious` is a low estimate of the true rate, so that
one lucky hit decides little.

A run reproduces the anomaly only if it breaks the same promise. A panic must also have the same message and function.

1. Reproduce. Repeat the one to three faults before the anomaly for about 15 to 30 s, with their durations and
   failpoints. Also try the last fault that has a `target` on all nodes, and a plain replay up to the anomaly. Lost data
   may be noticed much later, so then try each family that came after the last right answer.
2. Raise the rate. Vary the faults' targets, durations and delays, the rest between episodes, and the load. Keep the
   variant with the most anomalies per second. Stop when every run or a third of the episodes fail, or at 55 % of the
   budget.
3. Remove faults by delta debugging (Zeller and Hildebrandt, 2002), and then nodes, clients, keys and options. Wald's
   sequential test (1945) decides whether a smaller case fails as often as the best one, or 3.5 times less often. The
   case is kept at odds of 9 to 1; after eight runs, the likelier hypothesis wins. A change that has only missed so far
   keeps those misses when another change is accepted. Stop at 80 % of the budget.
4. Measure. The search keeps lucky cases, so its rates are too optimistic. Up to ten fresh runs measure the final case,
   and the previous case is taken if the rate is much lower.

A smaller case must keep 50 successful operations, or half of the stored run's if that is less. With fewer, its test
would be inconclusive once the bug is fixed.

Many checkers report an anomaly only once, and a panic may bring down the cluster. So the episodes after a run's last
anomaly are ignored, which slightly overestimates the rate. If only first episodes fail, the bug may need a fresh
cluster, and the rate counts runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, count, cycle, islice
from typing import Final, NamedTuple, Protocol

from kingslayer.harness.bugs.bug import AnomalyTraits
from kingslayer.harness.bugs.rates import Rate, decide
from kingslayer.harness.bugs.shrink.cases import FAULTS_FEW, REST_S, Case
from kingslayer.harness.bugs.shrink.changes import Reduction, smaller, stronger
from kingslayer.workloads.scripts.options import ONLY_CYCLE

FIND_SHARE: Final = 0.45
"""The fraction of the time budget after which a large case that has a hit is good enough to go on with."""
RAISE_SHARE: Final = 0.55
"""The fraction of the time budget at which the search for a higher rate stops."""
REMOVE_SHARE: Final = 0.8
"""The fraction of the time budget at which simplifying stops, to leave time for the final measurement."""
HIGH: Final = 0.35
"""The reproduction rate at which the shrinker stops trying to make the anomaly more frequent."""
WANTED_MIN: Final = 0.1
"""The lowest rate that a simplified case must reach. A few runs cannot tell a lower one from none."""
WANTED_MAX: Final = 0.8
"""The highest reproduction rate that a simplified test case is ever required to reach."""
RUNS_MAX: Final = 8
"""The maximum number of runs to accept or reject a smaller case."""
FINAL_RUNS: Final = 10
"""The number of fresh runs that measure the final case. Rates from the search are biased towards lucky cases."""
GUESSES_MAX: Final = 3
VARIANTS_MAX: Final = 6
"""How many guesses from one hit, and variants of one case, are tried. Both come with the most promising first."""
_RARE: Final = "the anomaly appears rarely or never"
_NO_VERDICT: Final = "a fixed system might not get a verdict"


class TrialResults(NamedTuple):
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
    anomalies: tuple[AnomalyTraits, ...] = ()

    @property
    def total(self) -> int:
        """The number of runs, including those without a verdict."""
        return self.runs.tries + self.failures

    def plus(self, more: TrialResults) -> TrialResults:
        """Return the combined results of these trial runs and those in `more`."""
        return TrialResults(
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

    def run(self, cases: Sequence[Case]) -> Iterable[tuple[Case, TrialResults]]:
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
        self.measured = TrialResults()
        self.is_minimal = False
        self._trials = trials
        self._log = log
        self._tallies: dict[bytes, TrialResults] = {}
        self._cases_with_hits: list[Case] = []
        self._earlier_misses: dict[str, int] = {}
        self._wanted_per_run = WANTED_MIN
        self._wanted_per_episode = WANTED_MIN

    def tally(self, case: Case) -> TrialResults:
        """Return the accumulated results of a case's runs."""
        return self._tallies.get(case.key(), TrialResults())

    def shrink(self, guesses: Sequence[Case]) -> None:
        """Run all phases of shrinking, starting from these cases."""
        self._find(guesses)
        if self.kept:
            self._raise_hit_rate()
            self._remove()
            self.measure()

    def _has_time(self, share: float) -> bool:
        """Return whether less than this fraction of the time budget is spent."""
        return self._trials.used() < share

    def _announce(self, step: str, share: float) -> None:
        """Log the start of a phase, unless its share of the time budget is spent and it will do nothing."""
        if self._has_time(share):
            self._log(f"{step}: {self.kept[-1]}")

    def _run(self, cases: Sequence[Case]) -> Iterator[TrialResults]:
        """Run each case once, add the result to the case's tally, and yield that result."""
        for case, more in self._trials.run(cases):
            if more.runs.hits and not self.tally(case).runs.hits:
                self._cases_with_hits.append(case)
            self._tallies[case.key()] = self.tally(case).plus(more)
            yield more

    def _run_and_choose(self, cases: Sequence[Case]) -> None:
        """Run each case once. After each run, keep the best case with a hit, because a signal may come at any time."""
        for _ in self._run(cases):
            self.kept = [max(self._cases_with_hits, key=self._merit)] if self._cases_with_hits else []

    def _merit(self, case: Case) -> tuple[bool, bool, bool, float]:
        """Return a sort key by which the best case is the greatest.

        It prefers, in this order: a small case; a case without problems; a case that plays a single life cycle, which
        then names the trigger; and the most hits per second. Runs without a verdict count as lost time.
        REST_S is added to each attempt's duration, so that cutting the cluster's recovery time gains little.
        """
        tally = self.tally(case)
        judged_share = tally.runs.tries / tally.total
        hits_per_s = judged_share * tally.tries.cautious / (case.try_s + REST_S)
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
        candidates = [*self._possible(guesses)]
        for round_number in count(1):
            while batch := self._batch(self._possible(candidates, runs_max=round_number)):
                if not self._has_time(FIND_SHARE if self.kept else 1):  # without a hit, no later phase needs time
                    return
                self._run_and_choose(batch)
                if self.kept and is_small(self.kept[0]):
                    return
                derived = [guess for case in batch for guess in self.tally(case).guesses[:GUESSES_MAX]]
                candidates = derived + candidates

            is_frequent = bool(self.kept) and self.tally(self.kept[0]).tries.cautious > HIGH
            if is_frequent or not candidates:
                return

            # Each round also adds the stronger variants of one more candidate.
            original = candidates[(round_number - 1) % len(candidates)]
            candidates += self._possible(islice(stronger(original), VARIANTS_MAX))

    def _batch(self, cases: Iterable[Case]) -> list[Case]:
        """Return as many of the first cases as can run at a time."""
        return [*islice(cases, self._trials.jobs)]

    def _raise_hit_rate(self) -> None:
        """Look for a variant of the best case that reproduces the anomaly more often, and confirm it with more runs."""
        self._announce("raising the rate of", RAISE_SHARE)
        # Each variant gets one run. If that finds no frequent case, each gets a second.
        for runs_per_variant in (1, 2):
            while self._has_time(RAISE_SHARE):
                best = self.kept[0]
                tally = self.tally(best)
                # One hit may be luck, so the best case runs again, up to three times as often as its variants.
                is_confirmed = tally.runs.hits >= 2 or tally.total >= 3 * runs_per_variant
                is_frequent = tally.tries.cautious >= HIGH or (is_small(best) and tally.runs.hits == tally.total)
                if is_confirmed and is_frequent:
                    return

                variants = self._possible(stronger(best), runs_per_variant)
                batch = self._batch(variants if is_confirmed else chain([best], variants))
                if not batch:
                    break
                self._run_and_choose(batch)

    def _remove(self) -> None:
        """Try smaller cases in order, and keep each one that still reproduces the anomaly often enough."""
        self._announce("removing what does not matter from", REMOVE_SHARE)
        self._raise_wanted_rates()

        # One run rarely decides, so each change gets at least two of the parallel runs.
        changes_at_once = (self._trials.jobs + 1) // 2
        while changes := [*islice(self._changes(), changes_at_once)]:
            if not self._has_time(REMOVE_SHARE):
                return
            undecided = [change.case for change in changes if self._is_good(change) is None]
            list(self._run(self._batch(cycle(undecided))))
            self._decide_about(changes)
        self.is_minimal = True

    def _decide_about(self, changes: Sequence[Reduction]) -> None:
        """Drop the bad changes, and accept the first good one.

        Further good changes are not accepted, because they were derived from the case that is now replaced.
        """
        good = []
        for change in changes:
            is_good = self._is_good(change)
            if is_good:
                good.append(change)
            elif is_good is not None:
                self.dropped[change.words] = change.case
                why = _NO_VERDICT if self.tally(change.case).has_problems else _RARE
                self._log(f"rejected: {change.words}, {why}")

        if good:
            self._keep_misses(changes, good[0].case)
            self.kept.append(good[0].case)
            self._raise_wanted_rates()
            self._log(f"accepted: {good[0].words}, the anomaly still appears")

    def _keep_misses(self, changes: Sequence[Reduction], accepted: Case) -> None:
        """Remember the changes that have only missed. They will do no better on the smaller case that is accepted."""
        for change in changes:
            tries = self.tally(change.case).tries
            self._earlier_misses[change.words] = 0 if tries.hits else tries.tries + self._misses_before(change)
        if accepted.is_repeated != self.kept[-1].is_repeated:  # tries are now runs, and no longer episodes
            self._earlier_misses.clear()

    def _misses_before(self, change: Reduction) -> int:
        """Return how often a change has missed on earlier best cases. A hit on the present one voids those misses."""
        return 0 if self.tally(change.case).tries.hits else self._earlier_misses.get(change.words, 0)

    def _changes(self) -> Iterator[Reduction]:
        """Yield the changes of the best case that can run, and that have not been rejected."""
        best = self.kept[-1]
        seen = {*self.dropped}
        for change in chain(self._shortcuts(best), smaller(best)):
            if change.words not in seen and self._trials.is_possible(change.case):
                seen.add(change.words)
                yield change

    def _shortcuts(self, best: Case) -> Iterator[Reduction]:
        """Yield the small cases that the last hit of a large one suggests. Each would remove most faults at once."""
        for guess in self.tally(best).guesses[:GUESSES_MAX]:
            tally = self.tally(guess)
            has_only_missed = tally.total and not tally.runs.hits
            is_simpler = is_small(guess) and len(guess.steps) <= len(best.steps)
            if is_simpler and not has_only_missed:
                yield Reduction(f"with only {guess}", guess)

    def _raise_wanted_rates(self) -> None:
        """Require smaller cases to reproduce the anomaly as often as the current best case does, up to WANTED_MAX.

        The requirement never drops, so a series of small losses cannot add up.
        """
        best = self.kept[-1]
        tally = self.tally(best)
        self._wanted_per_run = min(WANTED_MAX, max(self._wanted_per_run, tally.runs.cautious))
        if best.is_repeated:
            self._wanted_per_episode = min(WANTED_MAX, max(self._wanted_per_episode, tally.tries.cautious))

    def _wanted_rate(self, case: Case) -> float:
        return self._wanted_per_episode if case.is_repeated else self._wanted_per_run

    def _is_good(self, change: Reduction) -> bool | None:
        """Return whether a smaller case can replace the best one; None if it needs more runs."""
        case = change.case
        tally = self.tally(case)
        best = self.kept[-1]

        # A regression test must be able to pass once the bug is fixed. One run without a verdict may be chance.
        mostly_lacks_verdict = tally.failures > tally.runs.tries + 1
        has_new_problems = tally.has_problems and not self.tally(best).has_problems
        if mostly_lacks_verdict or has_new_problems:
            return False

        is_last = tally.total >= RUNS_MAX
        has_lost_episodes = best.is_repeated and not case.steps
        # A run without faults is as long as `best.tries` episodes, so it counts as that many misses.
        if has_lost_episodes and not tally.runs.hits:
            return decide(Rate(0, tally.runs.tries * best.tries), self._wanted_per_episode, is_last=is_last)
        # Each case gets a run of its own, so that the explanation can say how it fared.
        earlier = Rate(0, self._misses_before(change) if tally.total else 0)
        return decide(tally.tries.plus(earlier), self._wanted_rate(case), is_last=is_last)

    def measure(self) -> None:
        """Measure the best case's reproduction rate with fresh runs. If it is too low, revert to the previous case."""
        self._announce("measuring", 1)
        while self.measured.total < FINAL_RUNS and self._has_time(1):
            left = FINAL_RUNS - self.measured.total
            case = self.kept[-1]
            for more in self._run([case] * min(left, self._trials.jobs)):
                self.measured = self.measured.plus(more)
            if len(self.kept) > 1 and self._has_fallen(case):
                self.kept.pop()
                self.measured = TrialResults()
                self.is_minimal = False
                self._log(f"the rate has fallen, so going back to: {self.kept[-1]}")

    def _has_fallen(self, case: Case) -> bool:
        """Return whether two or more measurement runs show that the case reproduces the anomaly too rarely."""
        measured = self.measured
        wanted = self._wanted_rate(case)
        is_last = measured.total >= FINAL_RUNS
        return measured.total >= 2 and decide(measured.tries, wanted, is_last=is_last) is False
