"""Guesses from a failed run which faults will reproduce its anomaly. Pure functions.

A `Step` is a fault as planned, and a `FaultWindow` the same fault as it happened; both have its number in `fault`. The
guessed episodes name nodes by rank.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from kingslayer.harness.bugs.shrink.anchors import anchor_before
from kingslayer.harness.bugs.shrink.cases import FAULTS_FEW, REST_S, RUN_S, Case, at, length_s
from kingslayer.harness.bugs.shrink.changes import FAULT_S_MIN, QUIET_S, longer, on_all, on_leader, shortened
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.leaders import statuses
from kingslayer.history.onset import Onset
from kingslayer.nemesis import family
from kingslayer.nemesis.schedule.moments import LOG_LINE, SETTLED
from kingslayer.nemesis.targets import LEADER, MOMENT
from kingslayer.options.conditions import spelled_episodes
from kingslayer.options.config import CLUSTER, Step, When
from kingslayer.units import SECOND_NS

WAIT_S: Final = 1.5
"""A replayed event-triggered fault accepts its trigger up to this long before or after the original time."""
RECENT: Final = 6
"""How many of the last faults before the anomaly are replayed together, if fewer do not reproduce it."""


def guesses(failed: Case, history: History, began: Onset, logs: Mapping[str, Mapping[str, str]] = {}) -> list[Case]:
    """Return candidate cases for reproducing an anomaly, the most promising first.

    Args:
        failed: the failed run's settings and fault schedule.
        began: the onset of its anomaly.
        logs: the text of each log, by node and name.
    """
    limit_s = failed.config.time_limit_s
    anomaly_s = began.wrong_ns / SECOND_NS
    builder = _EpisodeBuilder(failed, history, began)
    no_faults = Case(failed.config, ()).changed(time_limit_s=min(limit_s, math.ceil(anomaly_s + QUIET_S)))
    short_no_faults = no_faults.changed(time_limit_s=min(no_faults.config.time_limit_s, RUN_S))
    suspects = [fault for fault in began.faults if fault in builder.faults]  # the likeliest first
    if not suspects:
        return [short_no_faults, no_faults, failed]

    # Small cases come first, because they are quick and leave little to remove.
    prime_suspect = suspects[0]
    alone, *others_alone = (builder.episode(builder.overlapping(fault)) for fault in suspects)
    with_predecessors = builder.episode(builder.up_to(prime_suspect, FAULTS_FEW))
    anchored = [case for fault in suspects if (case := builder.anchored(fault, logs))]
    cases = [alone, *anchored, *on_all(alone), with_predecessors, *others_alone[:1]]

    # The original run is slow, but it is the only case that is known to have failed. Drawn episodes build on each
    # other, as on a large state, so there it comes before the bolder guesses.
    if spelled_episodes(failed.config.options):
        cases[:0] = [builder.as_planned(prime_suspect) or alone, cut_after(failed, anomaly_s)]
    else:
        cases.append(cut_after(failed, anomaly_s))
    if began.right_ns is not None:  # a loss may be noticed many faults after the last right answer
        cases += builder.each_family_on_all(since_ns=began.right_ns)

    # The remaining guesses use harsher faults, less likely suspects, and longer sequences.
    cases += [longer(on_leader(alone)), short_no_faults]
    for other in others_alone:
        cases += [other, *on_all(other), longer(on_leader(other))]
    cases.append(builder.episode(builder.up_to(prime_suspect, 2)))
    cases += on_all(with_predecessors)
    cases += builder.each_family_on_all(since_ns=0)
    cases.append(builder.episode(builder.up_to(prime_suspect, RECENT)))
    cases.append(shortened(cut_after(failed, anomaly_s)))
    return cases


def as_played(case: Case, history: History) -> Case:
    """Return the case with its faults at their actual start times, which may be later than planned.

    A run postpones faults while it waits for the cluster to recover.
    """
    began_s = {fault.fault: fault.inject_ns / SECOND_NS for fault in history.faults}
    lags_s = {step.fault: began_s[step.fault] - step.start_s for step in case.steps if step.fault in began_s}
    common_lag_s = min(lags_s.values(), default=0.0)  # all faults share this lag: the time before the clients began

    # A wait delays all later faults, so the delay never falls.
    delay_s = 0.0
    steps = []
    for step in case.steps:
        delay_s = max(delay_s, round(lags_s.get(step.fault, common_lag_s) - common_lag_s, 2))
        steps.append(at(step, step.start_s + delay_s, step.stop_s + delay_s))
    return Case(case.config, tuple(steps)).changed(time_limit_s=case.config.time_limit_s + math.ceil(delay_s))


def cut_after(case: Case, anomaly_s: float) -> Case:
    """Return the case without the faults after the anomaly, and with a time limit that ends soon after it."""
    steps = tuple(step for step in case.steps if step.start_s <= anomaly_s)
    end_s = math.ceil(max([anomaly_s, *(step.stop_s for step in steps)]) + QUIET_S)
    return Case(case.config, steps).changed(time_limit_s=min(case.config.time_limit_s, end_s))


class _EpisodeBuilder:
    """Builds test cases that repeat the faults before an anomaly, with the recorded timing and target roles."""

    def __init__(self, failed: Case, history: History, began: Onset) -> None:
        self._config = failed.config
        self._end_ns = history.events[-1].time
        self._steps = {step.fault: step for step in failed.steps}
        self._injected = {fault.fault for fault in history.faults}
        self._leaders = [status for status in statuses(history) if status.role == "leader"]
        self.faults = [
            fault for fault in history.faults if fault.inject_ns <= began.wrong_ns and fault.fault in self._steps
        ]

    def overlapping(self, fault: FaultWindow) -> list[FaultWindow]:
        """Return `fault` and the faults that overlapped it.

        If it is part of a repeated fault sequence (an episode), return all faults of that repetition instead.
        """
        if episode := self._steps[fault.fault].episode:
            return [other for other in self.faults if self._steps[other.fault].episode == episode]
        return [
            other
            for other in self.faults
            if other is fault or (other.inject_ns < self._heal_ns(fault) and fault.inject_ns < self._heal_ns(other))
        ]

    def up_to(self, fault: FaultWindow, count: int) -> list[FaultWindow]:
        """Return the last `count` faults up to and including `fault`."""
        return self.faults[: self.faults.index(fault) + 1][-count:]

    def each_family_on_all(self, since_ns: int) -> list[Case]:
        """Return a single-fault case for each family injected since `since_ns`, aimed at all nodes if possible."""
        first_of_family: dict[str, FaultWindow] = {}
        for fault in self.faults:
            if fault.inject_ns >= since_ns:
                first_of_family.setdefault(fault.kind, fault)
        cases = [self.episode([fault]) for fault in first_of_family.values()]
        return [next(on_all(case), case) for case in cases]

    def episode(self, faults: Sequence[FaultWindow]) -> Case:
        """Build a test case that repeats this fault sequence, with its recorded timing and target roles."""
        leader = self._leader_at(faults[0].inject_ns)
        names = self._config.node_names()
        leader_first = sorted(names, key=lambda name: name != leader)
        ranks = dict(zip(leader_first, names, strict=True))  # in an episode, "n1" stands for the leader
        steps = [self._aimed(self._timed(fault, faults[0].inject_ns), fault, ranks) for fault in faults]

        # A slow heal, such as a restart, must not use up the rest between two episodes.
        longest_heal_s = max(((fault.end_ns or 0) - self._heal_ns(fault)) / SECOND_NS for fault in faults)
        compact = shortened(Case(self._config, tuple(sorted(steps, key=lambda step: step.start_s))))
        return Case.repeating(self._config, compact.steps, REST_S + math.floor(max(0.0, longest_heal_s)))

    def as_planned(self, fault: FaultWindow) -> Case | None:
        """Build a test case that repeats a fault's whole episode with its planned times; None if it has no episode.

        The recorded times include the waits for writes and growths, which a replay would then add once more.
        """
        episode = self._steps[fault.fault].episode
        if not episode:
            return None
        played = [step for step in self._steps.values() if step.episode == episode and step.fault in self._injected]
        return Case.repeating(self._config, played)

    def anchored(self, fault: FaultWindow, logs: Mapping[str, Mapping[str, str]]) -> Case | None:
        """Build the episode of a fault, which now waits for the rare line that its target had just logged.

        Return None if there is no such line, or if the fault has several targets or already waits for something.
        """
        step = self._steps[fault.fault]
        targets = fault.nodes_hit(self._config.node_names())
        if self._config.subject != CLUSTER or len(targets) != 1 or "nodes" not in step.params:
            return None
        if step.when or step.write_within_s or family(step.kind).waits:
            return None
        anchor = anchor_before(logs.get(next(iter(targets)), {}), fault.inject_ns, self._end_ns)
        if anchor is None:
            return None

        episode = self.episode(self.overlapping(fault))
        timed = next(other for other in episode.steps if other.fault == fault.fault)
        # After another fault, the line comes about as soon as it did. Otherwise it may be a whole period away.
        wait_s = 2 * WAIT_S if timed.start_s else max(2 * WAIT_S, 1.5 * anchor.period_s)
        edges_s = [edge_s for other in episode.steps for edge_s in (other.start_s, other.stop_s)]
        begin_s = max((edge_s for edge_s in edges_s if edge_s < timed.start_s), default=0.0)
        when = When(moment=LOG_LINE, pattern=anchor.pattern, delay_ms=anchor.delay_ms, lasts_s=length_s(timed))
        params = {name: value for name, value in timed.params.items() if name != "otherwise"}
        waiting = replace(timed, when=when, params=params | {"target": "one", "nodes": [MOMENT]})

        def postponed(time_s: float) -> float:
            return time_s + wait_s if time_s > timed.start_s else time_s

        others = [
            at(other, postponed(other.start_s), postponed(other.stop_s)) for other in episode.steps if other != timed
        ]
        return episode.having([at(waiting, begin_s, timed.stop_s + wait_s + anchor.delay_ms / 1000), *others])

    def _heal_ns(self, fault: FaultWindow) -> int:
        """Return when a fault's heal began; the end of the history if it was never healed."""
        return self._end_ns if fault.heal_ns is None else fault.heal_ns

    def _leader_at(self, time_ns: int) -> str | None:
        """Return the node that most recently reported itself as leader of the highest term, as of `time_ns`."""
        before = (status for status in self._leaders if status.end_ns < time_ns)
        newest = max(before, key=lambda status: (status.term or 0, status.end_ns), default=None)
        return newest.node if newest else None

    def _timed(self, fault: FaultWindow, zero_ns: int) -> Step:
        """Return a fault's schedule entry with the times at which it really ran, relative to `zero_ns`.

        An event-triggered fault instead waits for its trigger within WAIT_S of its real start.
        """
        step = self._steps[fault.fault]
        start_s, stop_s = (
            round((time_ns - zero_ns) / SECOND_NS, 1) for time_ns in (fault.inject_ns, self._heal_ns(fault))
        )
        # Each episode begins in a settled cluster, so the moment SETTLED is needed only if it chooses the target.
        if step.when and (step.when.moment != SETTLED or MOMENT in _named_nodes(step)):
            return at(step, max(0.0, start_s - WAIT_S), start_s + WAIT_S + step.when.lasts_s + step.when.delay_ms / 1e3)
        return replace(at(step, start_s, max(stop_s, start_s + FAULT_S_MIN)), when=None)

    def _aimed(self, step: Step, fault: FaultWindow, ranks: dict[str, str]) -> Step:
        """Return a schedule entry that targets nodes by role, not by name, because the next run's leader may differ."""
        if {LEADER, MOMENT} & _named_nodes(step) or step.params.get("target") == "all-but-leader":
            return step
        actual_targets = {
            key: fault.params.get(key, step.params[key]) for key in ("nodes", "order") if key in step.params
        }
        params = step.params | {key: [ranks.get(node, node) for node in nodes] for key, nodes in actual_targets.items()}

        # A leader that was elected during the episode has no rank, so it must be looked up at the injection.
        leader = self._leader_at(fault.inject_ns)
        is_new_leader = ranks.get(leader or "", "n1") != "n1"
        if "target" in params and actual_targets.get("nodes") == [leader] and is_new_leader:
            params |= {"target": LEADER, "nodes": [LEADER], "otherwise": params["nodes"][0]}
        return replace(step, params=params)


def _named_nodes(step: Step) -> set[str]:
    """Return the nodes and roles that a fault's parameters name. A partition has them in `order`."""
    return {*step.params.get("nodes", ()), *step.params.get("order", ())}
