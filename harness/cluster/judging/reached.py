"""Checks that a scenario took place: the cluster has reached the situation that it aims for."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.checkers.findings import verdict_of
from kingslayer.history import checks
from kingslayer.history.awaited_writes import awaited_writes_in
from kingslayer.history.causes import Cause
from kingslayer.history.effects import GROW
from kingslayer.history.history import FaultWindow, History
from kingslayer.history.op import TURN
from kingslayer.history.takeovers import SEEN_WITHIN_NS
from kingslayer.history.verdict import Verdict
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER, ScenarioSpec
from kingslayer.nemesis.scenarios.conditions import covers
from kingslayer.nemesis.schedule.moments import UNSEEN
from kingslayer.nemesis.targets import NO_LEADER
from kingslayer.options.config import Orchestrator, Schedule, Step
from kingslayer.promises import member_situations, restart_situations, situation, situations, store_situations
from kingslayer.promises.cluster import TAKEOVERS
from kingslayer.promises.store_situations import LEASE_FAULTS, NEW_LEADERS
from kingslayer.workloads.scripts.options import CYCLES, Mode

SITUATION: Final = "scenario's situation"
"""The name of the check that a scenario produced its intended cluster state.

Reports list it as not checked if the faults ran, but their effect could not be observed.
"""
NOT_REACHED: Final = "the situation was not reached"
OUT_OF_REACH: Final = "this workload or this server cannot reach the situation"
"""These begin the reason of that check. With `--cluster-strict`, the first fails a test, and the second skips it."""
IN_TURN: Final = (
    "nothing tells which node leads, so the faults took each node in turn; "
    "[status] or `leader_lines` would aim them (`kingslayer docs scenarios`)"
)
BLIND: Final = (
    "a fault that aims at the leader hit another node, or may have, because no leader was known; "
    "[status] or `leader_lines` tell which node leads (`kingslayer docs scenarios`)"
)


class _Episodes(NamedTuple):
    """How many episodes have reached the situation. `doubt` says why that is only presumed; "" if it was seen."""

    number: int
    doubt: str = ""


@dataclass(frozen=True)
class Reached:
    """A checker that the scenario's faults produced the intended cluster state, such as a change of leader.

    Detects: a run in which no episode (repetition of the fault sequence) had all of its faults and as many new leaders
        as the scenario expects. If the leader is unknown, each node must instead have been targeted in the leader's
        place, in an episode with all of its faults. A walk in which fewer than half of the waits for a write got one.
    Cannot detect: whether the events occurred in the exact order that triggers a bug in this server.
    Cost: one pass over the statuses, and a few over the operations for each failover.
    Why it is sound: it never reports an anomaly; at worst, the verdict is unknown.
    """

    facts: ScenarioSpec | None
    schedule: Schedule
    name: str = "scenario"
    nodes: int = NODES_FOR_FAILOVER
    left_out: Mapping[str, str] = field(default_factory=dict)
    no_successor_s: float = 0.0
    names: Sequence[str] = ()
    stores: Collection[str] = ()
    workload: str = ""
    orchestrator: Orchestrator | None = None

    def check(self, history: History) -> Verdict:
        """Return valid if the fault sequence ran in full with its intended effect at least once, or else unknown.

        If it ran in full but its effect could not be observed, the verdict can be valid with SITUATION not checked.
        A valid verdict names each fault of the scenario that was left out.
        """
        if self.facts is None:
            why = "the run did not store its file of faults; if that is a scenario, check the run where the file is"
            return verdict_of(self.name, (), checks=[checks.gap(self.name, why)])

        takeover_s = (self.orchestrator.takeover_s or None) if self.orchestrator else 0.0
        run = situation.RunFacts(history, self.names, self.stores, self.workload, takeover_s)
        elections = [reign.since_ns for reign in run.reigns[1:]]
        counts = {
            name: count for name, count in {NEW_LEADERS: len(elections), TAKEOVERS: len(run.takeovers)}.items() if count
        }
        counts |= situation.counts((*situations.ROWS, *member_situations.ROWS), run)
        if self.facts.options.get(CYCLES) == Mode.FAULTS:  # only these scripts ask at once about each change
            counts |= situation.counts(restart_situations.ROWS, run)
        if self.facts.plays:
            counts |= situation.counts(store_situations.ROWS, run)
            if lease_faults := sum(map(store_situations.has_hit_lease, run.faults)):
                counts[LEASE_FAULTS] = lease_faults
            return self._of_plays(run, self.facts, counts)

        # Some steps wait for an acknowledged write. A failover scenario needs all these writes. Others need half.
        planned_waits = sum(bool(step.write_within_s) for step in self.schedule.steps)
        if planned_waits:
            ended_waits = [writes for _, writes in awaited_writes_in(history)]
            served = sum(writes.has_served(self.workload) for writes in ended_waits)
            counts["served_steps"] = served
            if self.facts.failover and served < len(ended_waits):
                reason = "the cluster did not fail over: no node acknowledged a write while the leader was dead"
                return Verdict(status="unknown", reasons=(reason,), cause=Cause.UNDECIDED)
            if self.facts.failover:
                counts["failovers"] = served
            if 2 * served < planned_waits and not self._is_drawn:
                reason = (
                    f"only {served} of the {planned_waits} steps that waited for a write got one, "
                    "so the faults met little"
                )
                return self._missed(reason, elections)

        reached = self._episodes_that_count(self.facts, history, elections)
        if reached is not None:
            return self._valid(counts, reached.number, reached.doubt or self._why_unreached(history, counts))
        reason = f"the scenario tested nothing, because the situation that it needs did not occur: {self.facts.reaches}"
        return self._missed(reason, elections)

    def _of_plays(self, run: situation.RunFacts, facts: ScenarioSpec, counts: Mapping[str, int]) -> Verdict:
        """Return the verdict on episodes over a store. One without a takeover is only noted, if another had one."""
        if why := store_situations.why_key_is_too_wide(run):
            return self._with_counts(Verdict(status="unknown", reasons=(why,), cause=Cause.UNDECIDED), counts)

        history = run.history
        complete = self._complete(history)
        takeovers = {step.fault for step in self.schedule.steps if step.successor}
        # If such a fault has hit only standbys, the node that served was the leader, and no successor.
        astray = {fault.fault for fault in history.faults if fault.fault in takeovers and run.has_missed_leader(fault)}
        served = {op.key for op, writes in awaited_writes_in(history) if writes.served} - astray
        if not complete or (takeovers and takeovers.isdisjoint(served)):
            reason = f"the scenario tested nothing, because this did not occur: {facts.reaches}"
            return self._with_counts(self._missed(reason, ()), counts)

        # A run that has found an anomaly ends before its last faults.
        unserved = {window.fault for window in history.faults} - served
        unanswered = [step for step in self.schedule.steps if step.write_within_s and step.fault in unserved]
        kinds = ", ".join(dict.fromkeys(step.kind for step in unanswered))
        doubt = f"no successor served during these faults, so they tested no takeover: {kinds}" if kinds else ""
        return self._valid(counts, len(complete), doubt or self._why_unreached(history, counts))

    def _with_counts(self, unknown: Verdict, counts: Mapping[str, int]) -> Verdict:
        """Add to an unknown verdict what the run has shown all the same, so that the page does not ask for it."""
        shown = {name: counts[name] for name in (NEW_LEADERS, LEASE_FAULTS) if name in counts}
        gap = replace(checks.gap(SITUATION, NOT_REACHED), counts=shown)
        return replace(unknown, checks=(gap,)) if shown else unknown

    def _why_unreached(self, history: History, counts: Mapping[str, int]) -> str:
        """Return a sentence if the run has played the episodes of some situations, and has reached none of them."""
        assert self.facts is not None
        families = {step.kind for step in self.schedule.steps}
        aimed_for = [row for row in store_situations.ROWS if row.episode in self.facts.plays and row.family in families]
        for row in situations.ROWS:
            if row.episode and any(covers(text, row.episode) for text in self.facts.conditions):
                aimed_for.append(row)
        if not aimed_for or any(row.name in counts for row in aimed_for):
            return ""

        growths = [fault for fault in history.faults if fault.kind == GROW]
        cannot_grow = growths and all(fault.why_harmless for fault in growths) and "large" in aimed_for[0].episode
        at_statements = [fault for fault in history.faults if fault.kind == "statement"]
        cannot_aim = any("fallback" in fault.params or not fault.params.get("lease") for fault in at_statements)
        first = aimed_for[0]
        outcome = OUT_OF_REACH if cannot_grow or cannot_aim else NOT_REACHED
        return f"{outcome}: {first.sentence}. It needs {first.still_needs(counts)}"

    @property
    def _is_drawn(self) -> bool:
        """Whether the episodes consist of conditions. One that had no effect is shown, and leaves the run valid."""
        return any(not text.startswith("walk") for text in self.facts.conditions) if self.facts else False

    def _episodes_that_count(self, facts: ScenarioSpec, history: History, elections: Sequence[int]) -> _Episodes | None:
        """Return the best evidence that the situation occurred; None if there is none."""
        complete_episodes = self._complete(history)
        # In these episodes the leader was unknown, so some node took its turn in the leader's place.
        stand_ins = {
            op.key: op.node for op in history.non_client_events if op.f == TURN and op.key in complete_episodes
        }
        # A smaller cluster has no majority without its leader, so it cannot elect another.
        leaders_wanted = facts.new_leaders if self.nodes >= NODES_FOR_FAILOVER else 0
        # The other episodes count if they caused as many changes of leader as the scenario expects.
        aimed = [
            faults
            for episode, faults in complete_episodes.items()
            if episode not in stand_ins and _elections_during(elections, faults) >= leaders_wanted
        ]

        if aimed:
            target_matters = self.nodes > 1 and not facts.services
            if target_matters and all(map(_was_blind, aimed)):
                return _Episodes(len(aimed), BLIND)
            if confirmed := sum(map(_saw_all_triggers, aimed)):
                return _Episodes(confirmed)
            return _Episodes(len(aimed), f"the awaited log line did not come, so this is unconfirmed: {facts.reaches}")

        # If each node had its turn, one of them was presumably the leader.
        if len(set(stand_ins.values())) == self.nodes:
            return _Episodes(len(stand_ins), IN_TURN)
        # A scenario that needs no election tests something even if its faults have hit only followers.
        if stand_ins and not facts.new_leaders:
            return _Episodes(len(stand_ins), f"{IN_TURN}; only {len(stand_ins)} of these episodes had all their faults")
        return None

    def _missed(self, reason: str, elections: Sequence[int]) -> Verdict:
        """Return the verdict on a run without its situation. The suite tries again only if luck may be the cause."""
        if self.no_successor_s and not elections:
            reason += (
                ". The system promises failovers, but no other node ever led, not even while the leader was paused "
                f"for {self.no_successor_s:g} s before the run"
            )
            return Verdict(status="unknown", reasons=(reason,), cause=Cause.UNDECIDED)
        return Verdict(status="unknown", reasons=(reason,), cause=Cause.FAULT_MISSED)

    def _valid(self, counts: Mapping[str, int], episodes: int, doubt: str = "") -> Verdict:
        """Return a valid verdict that also lists what the run has not shown: a doubt, and the omitted faults."""
        gaps = [checks.gap(SITUATION, doubt)] if doubt else []
        gaps += [checks.not_applicable(f"fault {name}", why) for name, why in self.left_out.items()]
        return verdict_of(self.name, (), checks=[checks.passed(self.name, episodes=episodes, **counts), *gaps])

    def _complete(self, history: History) -> dict[int, list[FaultWindow]]:
        """Return {repetition number: its faults} for each repetition of the scenario whose needed faults took effect.

        A scenario may ask for an admin action that other faults prevent. That counts if the action worked at some time.
        """
        effective = [fault for fault in history.faults if self._is_drawn or not fault.why_harmless]
        working_actions = {window.params.get("action") for window in effective if window.kind == "admin"}
        admin_attempts = [
            fault for fault in history.faults if fault.kind == "admin" and fault.params.get("action") in working_actions
        ]
        windows_by_number = {window.fault: window for window in (*effective, *admin_attempts) if window.verified}
        numbers_by_episode = defaultdict(list)
        # A server that writes little reaches only some of these crash points, and each is a test of its own.
        needs_each_fault = not (self.facts and self.facts.own_primitives)
        for step in self.schedule.steps:
            is_optional = not needs_each_fault or (self._is_drawn and _is_of_sweep(step))
            if step.fault in windows_by_number or not is_optional:
                numbers_by_episode[step.episode].append(step.fault)

        needed_share = self.facts.needed_share if self.facts else 1.0
        complete = {}
        for episode, numbers in numbers_by_episode.items():
            windows = [windows_by_number[number] for number in numbers if number in windows_by_number]
            if len(windows) >= needed_share * len(numbers):
                complete[episode] = windows
        return complete


def _is_of_sweep(step: Step) -> bool:
    return step.kind == "crash-point" and step.params.get("action") != "fail"


def _saw_all_triggers(faults: Sequence[FaultWindow]) -> bool:
    """Return whether each fault that waited for an event, such as a log line, began because that event came."""
    return all(UNSEEN not in fault.params.get("moment", ()) for fault in faults)


def _was_blind(faults: Sequence[FaultWindow]) -> bool:
    """Return whether one of these faults was meant for the leader, while no leader was known."""
    return any(str(fault.params.get("note")).startswith(NO_LEADER) for fault in faults)


def _elections_during(elections: Sequence[int], faults: Sequence[FaultWindow]) -> int:
    """Count the changes of leader between an episode's first injection and its last heal."""
    start_ns = min(fault.inject_ns for fault in faults)
    end_ns = max(fault.end_ns or 0 for fault in faults)
    return sum(start_ns <= time_ns <= end_ns + SEEN_WITHIN_NS for time_ns in elections)
