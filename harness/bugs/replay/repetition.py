"""Repeats regression cases until each one's bug returns, or until luck cannot explain its absence."""

from __future__ import annotations

import itertools
import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal, Self

from msgspec.structs import replace

from kingslayer.api.features import FINAL_EXPIRY
from kingslayer.checkers.given_scripts import GivenScripts
from kingslayer.harness.bugs import chances
from kingslayer.harness.bugs.bug import Bug, with_plain_families
from kingslayer.harness.bugs.cases import RegressionCase
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.bugs.rates import Rate
from kingslayer.harness.bugs.replay.case_crashes import with_crash_of
from kingslayer.harness.bugs.shrink.script_sightings import script_sightings
from kingslayer.harness.bugs.sightings import BugSighting, sightings_of
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.pool import RunPool
from kingslayer.harness.subjects import is_simulated, kind_of
from kingslayer.history.history import History
from kingslayer.history.onset import onset
from kingslayer.history.op import AWAIT
from kingslayer.history.scripts import Lines, played_scripts
from kingslayer.migrations.marks import with_options_of_mark
from kingslayer.nemesis.schedule.moments import LOG_LINE
from kingslayer.options.config import CLUSTER, RunConfig
from kingslayer.primitives.lock import LOCK_FINAL_EXPIRY
from kingslayer.primitives.operation import Role
from kingslayer.primitives.registry import every
from kingslayer.reports.words import amount
from kingslayer.workloads.scripts.script import ANY, script

RUNS_MIN: Final = 2
"""The episodes of one run share a cluster, so they are not quite independent. One run alone proves no fix."""
UNJUDGED_LEAD: Final = 3
"""A case is given up once it has this many more runs without a verdict than with one."""
LUCK_MAX: Final = 0.05
"""The accepted chance that a bug is still there, although no run has shown it.

Each session tries a case again, so one session may be less sure than `kingslayer replay`.
"""
CASE_S: Final = 90.0
"""The time limits of a case's runs add up to at most this, so that a rare bug does not hold up a pull request."""
NIGHTLY_FACTOR: Final = 10
"""With --cluster-full, and in a night or a hunt with a budget, a case gets this many times as long."""

CaseResult = Literal["back", "gone", "undecided", "not judged"]


@dataclass
class Repetition:
    """The runs of one case so far, and what follows from them.

    Attributes:
        config: the case's run, on the build that is to be tested.
        luck_max: the bug counts as gone once it would stay away for so long with at most this probability.
        runs_max: no more runs begin.
        known: these bugs may appear as well. They never excuse the case's own bug.
        rate: how often the bug has appeared, in the case's unit.
        hits, others: the sightings of the case's bug, and all others.
        unjudged: the runs that say nothing about the bug.
        is_late: once it returns true, the case gets only the runs that it needs to be judged at all.
    """

    case: RegressionCase
    config: RunConfig
    luck_max: float
    runs_max: float = math.inf
    known: Sequence[Known] = ()
    rate: Rate = field(default_factory=Rate)
    outcomes: list[Outcome] = field(default_factory=list)
    hits: list[BugSighting] = field(default_factory=list)
    others: list[BugSighting] = field(default_factory=list)
    unjudged: list[Outcome] = field(default_factory=list)
    running: list[RunConfig] = field(default_factory=list)
    is_late: Callable[[], bool] = lambda: False

    def __post_init__(self) -> None:
        bug = self.case.bug
        if bug.is_limited_to_kinds and not bug.requests:
            self.config = with_options_of_mark(self.config, bug.promises)

    @classmethod
    def in_session(cls, case: RegressionCase, config: RunConfig, *, is_nightly: bool) -> Self:
        """Return the plan of a case's runs in a session, a night or a hunt."""
        factor = NIGHTLY_FACTOR if is_nightly else 1
        runs_max = max(RUNS_MIN, math.floor(factor * CASE_S / max(1.0, case.config.time_limit_s)))
        # Without a measured rate, no number of clean runs shows that the bug is gone, so a few must do.
        if not case.found.hits:
            runs_max = min(runs_max, factor * UNJUDGED_LEAD)
        return cls(case, config, LUCK_MAX, runs_max)

    @property
    def sightings(self) -> list[BugSighting]:
        """All anomalies of its runs. The case's own bug counts as known only if the case is open."""
        known_entry = self.case.as_known() if self.case.known else None
        return [hit.as_bug_of(known_entry) for hit in self.hits] + self.others

    @property
    def answer(self) -> CaseResult:
        """What the runs so far say about the bug."""
        judged = len(self.outcomes) - len(self.unjudged)
        if self.hits:
            return "back"
        if judged == 0 or judged < len(self.unjudged):
            return "not judged"
        return "gone" if self._would_suffice(judged, self.rate.tries) else "undecided"

    @property
    def wants_run(self) -> bool:
        """Whether another run is needed even if all those under way stay clean."""
        judged = len(self.outcomes) - len(self.unjudged)
        if self.hits or len(self.unjudged) >= judged + UNJUDGED_LEAD:
            return False
        if len(self.outcomes) + len(self.running) >= self.runs_max:
            return False
        has_only_runs_without_tries = judged >= UNJUDGED_LEAD and not self.rate.tries
        if has_only_runs_without_tries:
            return False
        if not judged:  # the first run usually decides if the bug is still there, or if the build is broken
            return not self.running
        if self.is_late() and self.answer != "not judged":
            return False

        # Assume that each run under way stays clean, and has the average number of tries.
        runs = judged + len(self.running)
        would_stay_unjudged = runs < len(self.unjudged)
        return would_stay_unjudged or not self._would_suffice(runs, self.rate.tries * runs // judged)

    @property
    def _tested_bug(self) -> Bug:
        """The bug with the faults under which its promise needs evidence.

        A script may make its hold only after the fault. Then it suffices that the script was played to its end.
        """
        bug = self.case.bug
        holds_nothing = self.case.script and not _holds_at_fault(self.case.script)
        return replace(bug, faults=(), under="") if holds_nothing else bug

    def _would_suffice(self, clean_runs: int, clean_tries: int) -> bool:
        """Return whether these numbers of clean runs and tries would rule out luck, at the bug's earlier rate."""
        earlier_rate = self.case.found.rate
        return earlier_rate.hits > 0 and clean_runs >= RUNS_MIN and earlier_rate.luck(clean_tries) <= self.luck_max

    def begin_run(self) -> RunConfig:
        """Return the configuration of the next run. A deterministic run would tell nothing new with the same seed."""
        config = self.config
        cause = self.case.bug.cause
        if cause and cause.isprintable() and config.subject == CLUSTER and not (config.exact or is_simulated(config)):
            config = replace(config, own_crash=cause)
        if config.exact or is_simulated(config):
            used = {run.seed for run in self.running} | {outcome.config.seed for outcome in self.outcomes}
            config = replace(config, seed=next(seed for seed in itertools.count(config.seed) if seed not in used))
        config = kind_of(config).respelled(config)
        self.running.append(config)
        return config

    def add(self, outcome: Outcome) -> Outcome:
        """Count a run that has ended, and return its outcome as the case sees it."""
        self.running.remove(outcome.config)
        outcome = with_crash_of(self.case.bug, outcome)
        self.outcomes.append(outcome)
        sightings = sightings_of(outcome.config, outcome.summary, self.known, with_published=True)
        hits = self._hits_among(sightings, outcome)
        self.hits += hits
        self.others += [sighting for sighting in sightings if sighting not in hits]

        if hits:
            is_by_episode = self.case.found.unit == "episode"
            self.rate = self.rate.plus(episode_rate(_history_of(outcome), hits) if is_by_episode else Rate(1, 1))
        elif self.why_unjudged(outcome):
            self.unjudged.append(outcome)
        else:
            self.rate = self.rate.plus(Rate(0, self._clean_tries(outcome)))
        return outcome

    def _hits_among(self, sightings: Sequence[BugSighting], outcome: Outcome) -> list[BugSighting]:
        """Return the sightings of the case's bug.

        A sighting in the case's own script counts even if it also matches another known bug. One on a key of the
        load beside the script is another bug, even if it breaks the same promise.
        """
        bug = self.case.bug
        fitting = [sighting for sighting in sightings if bug.explains(sighting.traits)]
        in_own_script = self._in_own_script(fitting, outcome)
        if fitting and self.case.script and not bug.is_crash and not self._has_unlisted_hit(outcome, in_own_script):
            return [sighting for sighting in fitting if sighting in in_own_script or _is_of_no_key(sighting, bug)]
        return [sighting for sighting in fitting if sighting.shows(bug) or sighting in in_own_script]

    def _has_unlisted_hit(self, outcome: Outcome, listed: Sequence[BugSighting]) -> bool:
        """Return whether the script has shown the bug, but the verdict lists only the load's anomalies of that kind."""
        record = RunFolder(Path(outcome.summary.store or "")).record()
        if listed or record is None:
            return False
        return bool(script_sightings(record, outcome.summary, _history_of(outcome), self.case.bug))

    def _in_own_script(self, sightings: Sequence[BugSighting], outcome: Outcome) -> list[BugSighting]:
        """Return those sightings that are about a key or a task on which this run has played the case's script."""
        of_run = [sighting for sighting in sightings if sighting.summary is outcome.summary]
        if not (of_run and self.case.script):
            return []
        keys = [*played_scripts(_history_of(outcome))]
        return [sighting for sighting in of_run if sighting.anomaly.key in keys]

    def _clean_tries(self, outcome: Outcome) -> int:
        """Count the tries of a clean run that had evidence under every fault family that the bug needs.

        A try is an episode or the whole run, depending on the case's unit.
        """
        if not outcome.summary.faults:
            return 1
        history = _history_of(outcome)
        without_evidence = chances.faults_without_evidence(self.case.bug, outcome.config, outcome.summary, history)
        # Unless shrinking has confirmed which families the bug needs, it may need any.
        history_words = {name for fault in history.faults for name in fault.names}
        needed = set(self._tested_bug.faults if self.case.found.shrunk else history_words)

        tested_families: dict[int, set[str]] = defaultdict(set)
        for fault in history.faults:
            attempt = fault.params.get("episode", 0) if self.case.found.unit == "episode" else 0
            tested_families[attempt].update(() if fault in without_evidence else with_plain_families(fault.names))
        if self.case.found.unit == "episode":
            for episode in _episodes_without_line(history):
                tested_families.pop(episode, None)
        return sum(needed <= families for families in tested_families.values())

    def why_unjudged(self, outcome: Outcome) -> str:
        """Return why a run without the bug is no evidence of its absence; an empty string if it is."""
        summary = outcome.summary
        if summary.interrupted:
            return "the run was stopped early"
        if summary.verdict not in ("valid", "invalid"):
            return outcome.why() or summary.verdict
        if summary.error or summary.has_crashed:  # an unrelated anomaly makes a run invalid even if it had an error
            return summary.error or "a checker crashed"
        if unplayed := [check for check in summary.checks if check.name == GivenScripts.name and check.is_missing]:
            return unplayed[0].why
        for sighting in self._in_own_script(self.others, outcome):
            promise = sighting.traits.promise
            if promise in self.case.bug.promises:
                return f"the script broke {promise} ({sighting.traits.kind}), but not under the conditions in [bug]"
        main_promise = self.case.bug.promises[0] if self.case.bug.promises else ""
        is_promised = not summary.promises or main_promise in summary.promises
        if main_promise == LOCK_FINAL_EXPIRY.name and not is_promised:
            return f'the system does not promise {main_promise}; add promises = ["{FINAL_EXPIRY}"], or remove the case'
        if not chances.tests(self._tested_bug, outcome.config, summary):
            what = " under ".join([*self.case.bug.promises[:1], *self.case.bug.faults[:1]]) or "any promise"
            return f"no answer put {what} to the test; is it withdrawn, or are the holds too short for the outage?"
        return ""

    def counts(self) -> str:
        """Return a phrase such as "0 of 19 episodes; before, 8 of 32"."""
        found = self.case.found
        now = f"{self.rate.hits} of {amount(self.rate.tries, found.unit)}"
        return f"{now}; before, {found.rate}" if found.hits else f"{now}; its rate is unknown"


def _is_of_no_key(sighting: BugSighting, bug: Bug) -> bool:
    """Return whether a sighting shows a bug on no key, such as an outage. The script may have caused that."""
    return sighting.anomaly.key is None and sighting.shows(bug)


def _holds_at_fault(lines: Lines) -> bool:
    """Return whether an actor of a script may still hold something when one of its faults begins."""
    ends = {name for primitive in every().values() for name in primitive.with_role(Role.END)}
    holders: set[str] = set()
    for step in script(*lines).steps:
        if step.is_fault and holders - {ANY}:
            return True
        # Any request may take a hold. An actor stops holding when it ends its own grant.
        holders |= {request.actor for request in step.requests}
        holders -= {request.actor for request in step.requests if request.f in ends and not request.grant}
    return False


def _episodes_without_line(history: History) -> set[int]:
    """Return the episodes that skipped a fault which waits for a log line. A fix may have reworded that line."""
    skipped = {missed.fault for missed in history.missed}
    waits = (op for op in history.non_client_events if (op.f, op.type) == (AWAIT, "invoke") and op.key in skipped)
    return {op.value.get("episode", 0) for op in waits if op.value.get("moment") == LOG_LINE}


def _history_of(outcome: Outcome) -> History:
    return RunFolder(Path(outcome.summary.store or "")).history()


def episode_rate(history: History, hits: Sequence[BugSighting]) -> Rate:
    """Return in how many episodes of a run a bug appeared.

    Many checkers report only the first anomaly of a key or a node, and some anomalies bring the cluster down. So the
    episodes after the last one with the bug are not counted.
    """
    episodes = {fault.params.get("episode", 0) for fault in history.faults}
    if not hits:
        return Rate(0, len(episodes))

    first_episode = min(episodes, default=0)
    # A hit belongs to the episode of its likeliest fault.
    suspects = (onset(sighting.anomaly, history).faults for sighting in hits)
    hit_episodes = {faults[0].params.get("episode", 0) if faults else first_episode for faults in suspects}
    up_to_last_hit = {episode for episode in episodes if episode <= max(hit_episodes)}
    return Rate(len(hit_episodes), len(hit_episodes | up_to_last_hit))


class _Wanted:
    """An iterator over the runs that a case wants now. After it has ended, a new outcome can make it go on."""

    def __init__(self, repetition: Repetition) -> None:
        self._repetition = repetition

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> RunConfig:
        if not self._repetition.wants_run:
            raise StopIteration
        return self._repetition.begin_run()


def repeat(pool: RunPool, repetition: Repetition, until_s: float) -> Iterator[Outcome]:
    """Run one case outside of any session, and yield each outcome when the case has counted it."""
    return map(repetition.add, pool.as_completed(_Wanted(repetition), until_s))
