"""Works out how each promise stands after some runs: held, broken, or not tested."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

from kingslayer.history.causes import Cause
from kingslayer.history.checks import CheckResult
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.promises import TABLE, cluster
from kingslayer.promises.row import Promise

_CLUSTER_CHECKS: Final = frozenset(name for row in cluster.ROWS for name in row.checks)
_DURABILITY: Final = (cluster.POWER, cluster.CRASH)


class State(StrEnum):
    """How a promise stands, the worst first."""

    BROKEN = "broken"
    NOT_TESTED = "not tested"
    HELD = "held"


class Run(NamedTuple):
    """One run of a system. `is_known` is true if the user knows or expects all its anomalies."""

    workload: str
    summary: Summary
    is_known: bool = False

    @property
    def faults(self) -> Counter[str]:
        """The number of its verified faults, by family."""
        return Counter(fault.kind for fault in self.summary.faults if fault.verified and fault.kind != "idle")

    def concerns(self, promise: Promise) -> bool:
        """Return whether the run's workload tests a promise that its system makes."""
        if self.summary.promises:
            return promise.name in self.summary.promises
        # Before 0.6.0, a run did not store its promises. Every system makes those that need nothing.
        return promise.is_tested_by(self.workload) and not promise.needs


class Breach(NamedTuple):
    """The first anomaly of a run that breaks a promise."""

    run: Run
    anomaly: Anomaly


@dataclass
class Standing:
    """What the runs of one system show about one promise.

    Attributes:
        times: how often its situation occurred and the check passed.
        runs, faults: the number of runs in which that happened, and their verified faults.
        obstacle: the change of the machine or the description without which no run can test it.
        tried: the runs that could have tested it.
    """

    promise: Promise
    times: int = 0
    runs: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    breaches: list[Breach] = field(default_factory=list)
    obstacle: str = ""
    tried: list[Run] = field(default_factory=list)

    @property
    def state(self) -> State:
        """One breach outweighs any number of passes."""
        if self.breaches:
            return State.BROKEN
        return State.HELD if self.times else State.NOT_TESTED

    @property
    def is_hidden(self) -> bool:
        """Whether a failure may be why it was not tested: a check that fails or cannot decide counts nothing."""
        return any(run.summary.verdict != "valid" and run.summary.cause is not Cause.FAULT_MISSED for run in self.tried)


def standings(runs: Sequence[Run], promised: Mapping[str, str]) -> list[Standing]:
    """Return the standing of each promise that applies to a system, in the order of the table.

    Args:
        promised: the system's promises by name, each with its obstacle. The runs add those that they stored.
    """
    obstacles: dict[str, str] = {}
    for run in runs:
        obstacles |= run.summary.promises or {}
    obstacles |= promised

    found = {row.name: Standing(row, obstacle=obstacles.get(row.name, "")) for row in TABLE}
    for standing in found.values():
        _add_evidence(standing, runs)

    for promise, breach in _breaches(runs):
        breaches = found.setdefault(promise.name, Standing(promise)).breaches
        if not breaches or breaches[-1].run is not breach.run:
            breaches.append(breach)

    def applies(standing: Standing) -> bool:
        is_made = standing.promise.name in obstacles and not standing.promise.is_discovered
        return is_made or standing.state is not State.NOT_TESTED

    return [*filter(applies, found.values())]


def _add_evidence(standing: Standing, runs: Sequence[Run]) -> None:
    for run in runs:
        if not run.concerns(standing.promise):
            continue
        standing.tried.append(run)
        if times := _times_held(standing.promise, run):
            standing.times += times
            standing.runs += 1
            standing.faults += run.faults


def _times_held(promise: Promise, run: Run) -> int:
    """Return how often a run had the situation of a promise, and found it kept."""
    summary = run.summary
    if summary.verdict not in ("valid", "invalid") or (promise.is_about_faults and not run.faults):
        return 0

    if promise.fault:
        # Any checker may be the one that sees a loss, so only a valid run is evidence.
        has_read_back = summary.verdict == "valid" and not why_not_read_back(summary)
        return run.faults[promise.fault] if has_read_back else 0

    counts = [0]
    for check in summary.checks:
        is_its_check = check.name in promise.checks if promise.checks else check.name not in _CLUSTER_CHECKS
        if is_its_check and check.result is CheckResult.PASSED:
            counts += [check.counts.get(name, 0) for name in (promise.count, *promise.also_counted)]
    # Several checks may count the same situations.
    return max(counts)


def why_not_read_back(summary: Summary) -> str:
    """Return why a run that needed a canary found none after its restarts; an empty string otherwise."""
    checks = [check for check in summary.checks if check.name == "durability"]
    if any(check.result is CheckResult.PASSED for check in checks):
        return ""
    return next((check.why for check in checks if check.result is CheckResult.NOT_CHECKED), "")


def _breaches(runs: Sequence[Run]) -> Iterator[tuple[Promise, Breach]]:
    """Yield each anomaly with each promise that it breaks."""
    restarts = {row.fault for row in _DURABILITY}
    without_restarts = {
        anomaly.kind for run in runs if restarts.isdisjoint(run.faults) for anomaly in run.summary.anomalies
    }
    for run in runs:
        for anomaly in run.summary.anomalies:
            breach = Breach(run, anomaly)
            yield promise_broken_by(anomaly, run), breach

            # A loss breaks durability, too, if restarts are its only possible cause.
            if anomaly.kind in cluster.LOSSES and anomaly.kind not in without_restarts:
                yield from ((row, breach) for row in _DURABILITY if run.faults.keys() == {row.fault})


def promise_broken_by(anomaly: Anomaly, run: Run) -> Promise:
    """Return the row that an anomaly breaks. If the table has none, as for a user's checker, return a new one."""
    kind = anomaly.kind.partition(" (")[0]
    rows = [row for row in TABLE if row.is_tested_by(run.workload)]
    rows.sort(key=lambda row: not run.concerns(row))

    named = [row for row in rows if row.name == anomaly.promise]
    of_checker = [row for row in rows if anomaly.checker in row.checks]
    of_kind = [row for row in rows if kind in row.broken_by]
    if cluster.POWER in of_kind and cluster.POWER.fault not in run.faults:
        of_kind.remove(cluster.POWER)

    own = Promise(name=f"other.{kind}", sentence=f'No run shows the anomaly "{kind}"', situation="")
    return next(iter(named + of_checker + of_kind), own)
