"""Works out how each promise stands after some runs: held, broken, unknown, not tested, or withdrawn."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

from msgspec import UNSET

from kingslayer.history.causes import Cause
from kingslayer.history.checks import CheckResult
from kingslayer.history.effects import OF_LOAD
from kingslayer.history.evidence import ALL, NO_FAULT, Contradictions, Evidence
from kingslayer.history.kinds import about
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.migrations.old_counts import COUNTS
from kingslayer.primitives import tasks
from kingslayer.primitives.registry import promise_table
from kingslayer.promises import cluster
from kingslayer.promises.row import Promise, row_broken_by

SITUATIONS: Final = "situations"
"""The count of the check that has the name of a promise of a user's whole workload."""
UNJUDGED_KEYS: Final = "unjudged_keys"
"""The count of the keys on which a step function judged nothing after a lost answer."""
REFUSALS: Final = "refusals"
"""The check that has a gap for each described refusal that never occurred."""
_CLUSTER_CHECKS: Final = frozenset(name for row in cluster.ROWS for name in row.checks)
_OF_DELIVERY: Final = (tasks.DELIVERY, tasks.REDELIVERY, tasks.RETRY, tasks.DISCONNECT)


class PromiseState(StrEnum):
    """How a promise stands, the worst first."""

    BROKEN = "broken"
    """A run found an [anomaly](../anomalies/README.md) that breaks it. On the page, the label opens the proof."""
    UNKNOWN = "unknown"
    """An answer [contradicts its sentence](#excused-answers), and is neither an anomaly nor excused."""
    NOT_TESTED = "not tested"
    """No run had its situation. The line names the change that would test it."""
    WITHDRAWN = "withdrawn"
    """Your description [withdraws](#withdraw-a-promise) it."""
    HELD = "held"
    """This many answers were [evidence](#evidence) for it. None contradicted it, except those that the row counts."""


class PromiseRun(NamedTuple):
    """One run of a system. `is_known` is true if the user knows or expects all its anomalies."""

    workload: str
    summary: Summary
    is_known: bool = False

    @property
    def faults(self) -> Counter[str]:
        """The number of its verified faults, by family."""
        return Counter(fault.kind for fault in self.summary.faults if fault.verified and fault.kind not in OF_LOAD)

    def concerns(self, promise: Promise) -> bool:
        """Return whether the run's workload tests a promise that its system makes."""
        if self.summary.promises:
            return promise.name in self.summary.promises
        # The promises are not recorded. Every system makes those that need nothing.
        return promise.is_tested_by(self.workload) and not promise.needs


class Breach(NamedTuple):
    """An anomaly that breaks a promise."""

    run: PromiseRun
    anomaly: Anomaly

    @property
    def earlier_faults(self) -> Sequence[str]:
        """The fault families that came before the wrong answer. If not recorded, that may be any of the run."""
        if self.anomaly.ttl_limit_s:  # the run has seen the same without any fault
            return ()
        circumstances = self.anomaly.circumstances
        return circumstances.earlier_faults if circumstances else [*self.run.faults]

    def suspects(self, promise: Promise) -> Sequence[str]:
        """Return the fault families that may have changed the state on which the proof rests, as blame does.

        A breach before the first fault has NO_FAULT. One in the calm between two faults has no suspect.
        """
        if not self.earlier_faults:
            return [NO_FAULT]
        circumstances = self.anomaly.circumstances
        if not circumstances:
            return self.earlier_faults
        # Recovery and durability are judged when the faults are over, so their proofs may well span none.
        needs_fault = promise.is_about_faults or promise.fault
        return circumstances.faults or (self.earlier_faults if needs_fault else ())


@dataclass
class Cell:
    """What the runs show about one promise under one fault family.

    Attributes:
        is_doubtful: a run with this fault broke the promise at another time. It may have done so under the fault
            too, because checkers report only the first anomalies.
    """

    evidence: list[tuple[PromiseRun, Evidence]] = field(default_factory=list)
    breaches: list[Breach] = field(default_factory=list)
    is_doubtful: bool = False
    is_withdrawn: bool = False

    @property
    def times(self) -> int:
        """How many answers kept the promise."""
        return sum(evidence.times for _, evidence in self.evidence)

    @property
    def state(self) -> PromiseState:
        """One breach outweighs any evidence."""
        if self.breaches:
            return PromiseState.BROKEN
        if self.is_withdrawn:
            return PromiseState.WITHDRAWN
        return PromiseState.HELD if self.evidence and not self.is_doubtful else PromiseState.NOT_TESTED


@dataclass
class Standing:
    """What the runs of one system show about one promise.

    Attributes:
        times: how often its situation occurred and the check passed.
        runs, faults: the number of runs in which that happened, and their verified faults.
        cells: by fault family, and for NO_FAULT. They have no evidence from runs that only counted situations.
        breaches: the first one of each run.
        obstacle: the change of the machine or the description without which no run can test it.
        tried: the runs that could have tested it.
        is_deselected: the user has left out its scenario, or, if it has none, a test of its workloads.
    """

    promise: Promise
    times: int = 0
    runs: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    cells: dict[str, Cell] = field(default_factory=dict)
    breaches: list[Breach] = field(default_factory=list)
    obstacle: str = ""
    tried: list[PromiseRun] = field(default_factory=list)
    is_withdrawn: bool = False
    is_deselected: bool = False

    @property
    def state(self) -> PromiseState:
        """One breach outweighs any number of passes."""
        if self.breaches:
            return PromiseState.BROKEN
        if self.is_withdrawn:
            return PromiseState.WITHDRAWN
        if self.why_unknown:
            return PromiseState.UNKNOWN
        return PromiseState.HELD if self.times else PromiseState.NOT_TESTED

    @property
    def why_unknown(self) -> str:
        """The first answer that contradicts the sentence without an explanation; empty if there is none."""
        return next((found.why for found in self._contradictions if found.unexplained), "")

    @property
    def excused(self) -> Counter[str]:
        """How many answers contradict the sentence, by their excuse."""
        return sum((Counter(found.excused) for found in self._contradictions), Counter[str]())

    @property
    def overlap_s(self) -> float:
        """How long the longest excused overlap of an old leader's work with its successor's lasted; 0 if none did."""
        return max((found.overlap_s for found in self._contradictions), default=0.0)

    @property
    def _contradictions(self) -> list[Contradictions]:
        of_runs = ((run.summary.contradictions or {}).get(self.promise.name) for run in self.tried)
        return [found for found in of_runs if found]

    @property
    def reservations(self) -> list[str]:
        """What the runs have left untested of a promise, however often it held."""
        if doubtful := sum(_lacks_information(self.promise, run.summary) for run in self.tried):
            return [f"in {doubtful} of its runs, tasks are missing that claims of unknown outcome may have used up"]
        if partial := [*filter(None, (_why_partly_served(self.promise, run.summary) for run in self.tried))]:
            return [f"in {len(partial)} of its runs, the majority served only in part: {partial[0]}"]

        of_runs = [run.summary.checks for run in self.tried if run.summary.verdict in ("valid", "invalid")]
        if not (self.promise.is_own and of_runs):
            return []

        unseen = [{check.why for check in checks if check.name == REFUSALS and check.why} for checks in of_runs]
        phrases = sorted(set.intersection(*unseen))
        own_checks = (check for checks in of_runs for check in checks if check.name == self.promise.name)
        if unjudged := sum(check.counts.get(UNJUDGED_KEYS, 0) for check in own_checks):
            phrases.append(f"{unjudged:,} of its keys stayed unjudged after a lost answer")
        return phrases

    @property
    def is_hidden(self) -> bool:
        """Whether a failed run may be why the promise was not tested. Known bugs and missed faults do not count."""
        summaries = (run.summary for run in self.tried if not run.is_known)
        return any(summary.verdict != "valid" and summary.cause is not Cause.FAULT_MISSED for summary in summaries)


def standings(runs: Sequence[PromiseRun], promised: Mapping[str, str], own: Mapping[str, str] = {}) -> list[Standing]:
    """Return the standing of each promise that applies to a system, in the order of the table.

    Args:
        promised: the system's promises by name, each with its obstacle. The runs add those that they stored.
        own: the sentences of those that a user has added.
    """
    obstacles: dict[str, str] = {}
    sentences = dict(own)
    for run in runs:
        obstacles |= run.summary.promises or {}
        sentences |= run.summary.own_promises or {}
    obstacles |= promised

    table = promise_table(sentences)
    by_name = {row.name: Standing(row, obstacle=obstacles.get(row.name, "")) for row in table}
    for promise, breach in _breaches(runs):
        _add_breach(by_name.setdefault(promise.name, Standing(promise)), breach)

    # A loss after a restart may have another cause. Then durability is not broken for sure, but it has not held either.
    faults_before_losses = {fault for loss in _losses(runs) for fault in loss.earlier_faults}
    for row in table:
        standing = by_name[row.name]
        standing.tried = [run for run in runs if run.concerns(row)]
        if row.fault not in faults_before_losses:
            _add_evidence(standing)
        _add_withdrawals(standing, runs)

    def applies(standing: Standing) -> bool:
        is_made = standing.promise.name in obstacles and not standing.promise.is_discovered
        return is_made or standing.state is not PromiseState.NOT_TESTED

    return [*filter(applies, by_name.values())]


def times_tested(summary: Summary, promise: str, fault: str = ALL) -> int:
    """Return how many pieces of evidence a run has for the promise of this name under a fault family.

    That says nothing about its verdict. It is 0 for a promise with a `count`, and if no evidence is recorded.
    """
    evidence = (summary.evidence or {}).get(promise, {}).get(fault)
    return evidence.times if evidence else 0


def _add_breach(standing: Standing, breach: Breach) -> None:
    """Record a breach under each of its suspects, and mark all faults of its run as doubtful."""
    if not any(other.run is breach.run for other in reversed(standing.breaches)):
        standing.breaches.append(breach)
    for fault in breach.suspects(standing.promise):
        standing.cells.setdefault(fault, Cell()).breaches.append(breach)
    for fault in breach.run.faults:
        standing.cells.setdefault(fault, Cell()).is_doubtful = True


def _add_withdrawals(standing: Standing, runs: Sequence[PromiseRun]) -> None:
    """Mark the faults under which the system withdraws the promise. An empty tuple withdraws the whole promise."""
    for run in runs:
        faults = (run.summary.withdrawn or {}).get(standing.promise.name)
        if faults == ():
            standing.is_withdrawn = True
        for fault in run.faults.keys() & (faults or ()):
            standing.cells.setdefault(fault, Cell()).is_withdrawn = True


def _add_evidence(standing: Standing) -> None:
    promise = standing.promise
    for run in standing.tried:
        times = times_held(promise, run)
        if not times:
            continue
        standing.times += times
        standing.runs += 1
        standing.faults += run.faults

        for fault, evidence in (run.summary.evidence or {}).get(promise.name, {}).items():
            if fault != ALL:
                standing.cells.setdefault(fault, Cell()).evidence.append((run, evidence))


def times_held(promise: Promise, run: PromiseRun) -> int:
    """Return how often a run had the situation of a promise, and found it kept."""
    summary = run.summary
    if summary.verdict not in ("valid", "invalid") or (promise.is_about_faults and not run.faults):
        return 0
    is_withdrawn = (summary.withdrawn or {}).get(promise.name) == ()
    if is_withdrawn or _lacks_information(promise, summary) or _why_partly_served(promise, summary):
        return 0
    # Any checker may be the one that sees a loss, so only a valid run is evidence of durability.
    if promise.fault and summary.verdict != "valid":
        return 0

    # Where no evidence is recorded, the counts of the checks stand in for it.
    if promise.count or summary.evidence is UNSET:
        return _times_counted(promise, run)
    if times := own_situations(promise, summary):
        return times

    # An anomaly decides the verdict even if another check could not tell whether its promise was kept.
    is_undecided = any(check.is_missing and check.name not in _CLUSTER_CHECKS for check in summary.checks)
    return 0 if is_undecided else times_tested(summary, promise.name)


def _lacks_information(promise: Promise, summary: Summary) -> bool:
    """Return whether a run has excused missing tasks only because it could not see what some claims did."""
    excuses = (check for check in summary.checks if check.result is CheckResult.EXCUSED and not check.faults)
    return promise in _OF_DELIVERY and any(check.name == "delivery" for check in excuses)


def _why_partly_served(promise: Promise, summary: Summary) -> str:
    """Return why a run's successes are no evidence of availability; empty if they are, or for any other promise."""
    if promise is not cluster.AVAILABILITY:
        return ""
    return next((check.why for check in summary.checks if cluster.PARTLY_SERVED in check.counts), "")


def own_situations(promise: Promise, summary: Summary) -> int:
    """Return what a checker of a user's whole workload has counted for its promise; 0 for any other promise."""
    return sum(check.counts.get(SITUATIONS, 0) for check in summary.checks if check.name == promise.name)


def _times_counted(promise: Promise, run: PromiseRun) -> int:
    """Return how many situations of a promise the passed checks of a run have counted."""
    summary = run.summary
    if promise.fault:  # a promise of durability: each fault counts, if the data were read back
        return 0 if why_not_read_back(summary) else run.faults[promise.fault]

    names = (promise.count or COUNTS.get(promise.name, ""), *promise.also_counted)
    counts = [0]
    for check in summary.checks:
        is_its_check = check.name in promise.checks if promise.checks else check.name not in _CLUSTER_CHECKS
        if is_its_check and check.result is CheckResult.PASSED:
            counts += [check.counts.get(name, 0) for name in names]
    # Several checks may count the same situations.
    return max(counts)


def why_not_read_back(summary: Summary) -> str:
    """Return why a run that needed a canary or a kept hold found none after its restarts; else an empty string."""
    checks = [check for check in summary.checks if check.name == "durability"]
    if any(check.result is CheckResult.PASSED for check in checks):
        return ""
    return next((check.why for check in checks if check.result is CheckResult.NOT_CHECKED), "")


def _breaches(runs: Sequence[PromiseRun]) -> Iterator[tuple[Promise, Breach]]:
    """Yield each anomaly with each promise that it breaks."""
    for run in runs:
        for anomaly in run.summary.anomalies:
            yield promise_broken_by(anomaly, run), Breach(run, anomaly)

    rows = {row.name: row for row in promise_table()}
    for run in runs:
        for anomaly in run.summary.anomalies:
            others = (rows[name] for name in anomaly.contradicts or () if name in rows)
            yield from ((row, Breach(run, anomaly)) for row in others if row is not promise_broken_by(anomaly, run))

    # A node that keeps crashing after the faults does not serve again, even if it was ready for a moment.
    for run in runs:
        is_promised = run.faults and cluster.RECOVERY.name not in (run.summary.withdrawn or {})
        loops = [anomaly for anomaly in run.summary.anomalies if anomaly.kind == "restart loop"]
        yield from ((cluster.RECOVERY, Breach(run, loop)) for loop in loops if is_promised)

    # A loss breaks durability, too, if restarts are its only possible cause.
    for loss in _losses(runs):
        yield from ((row, loss) for row in cluster.DURABILITY if loss.run.faults.keys() == {row.fault})


def _losses(runs: Sequence[PromiseRun]) -> Iterator[Breach]:
    """Yield the anomalies that may be lost data, unless their kind also occurs in a run without restarts."""
    restarts = {row.fault for row in cluster.DURABILITY}
    without_restarts = {
        anomaly.kind for run in runs if restarts.isdisjoint(run.faults) for anomaly in run.summary.anomalies
    }
    for run in runs:
        for anomaly in run.summary.anomalies:
            needs_no_restart = anomaly.ttl_limit_s or anomaly.kind in without_restarts
            if about(anomaly.kind).shows_loss and not needs_no_restart:
                yield Breach(run, anomaly)


def promise_broken_by(anomaly: Anomaly, run: PromiseRun) -> Promise:
    """Return the row that an anomaly breaks. If the table has none, as for a user's checker, return a new one."""
    rows = [row for row in promise_table(run.summary.own_promises or {}) if row.is_tested_by(run.workload)]
    rows.sort(key=lambda row: not run.concerns(row))  # the promises that the system makes come first
    row = row_broken_by(rows, anomaly.kind, anomaly.checker, anomaly.promise or "")
    # Lost state that names no promise is blamed on a power cut only if the run had one.
    is_without_power_cut = row is cluster.POWER and not anomaly.promise and row.fault not in run.faults
    return cluster.CRASH if is_without_power_cut else row
