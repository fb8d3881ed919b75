"""What a scenario needs of a run: fitting settings, the failover of the system, and evidence that it was played."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from kingslayer.api.protocols import HasStatus, System
from kingslayer.api.system_info import info_of
from kingslayer.checkers.findings import verdict_of
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.registry import find_system, is_simulated
from kingslayer.history import checks
from kingslayer.history.causes import Cause
from kingslayer.history.effects import Effect
from kingslayer.history.history import History
from kingslayer.history.op import STATUS
from kingslayer.history.verdict import Verdict
from kingslayer.nemesis import family
from kingslayer.nemesis.scenarios import Facts, Scenario, scenario_in
from kingslayer.nemesis.scenarios.episodes import NODES_MIN, USUAL_FAILOVER_S
from kingslayer.nemesis.schedule.moments import FAST_POLL_S
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import OPTIONS, RunConfig, Schedule

MARGIN: Final = 1.5
"""Election timeouts are random, so the next failover may take longer than the measured one."""
FAILOVER_S_MIN: Final = 0.75
"""Shorter faults would hardly outlast their own injection."""
OP_TIMEOUT_S_MIN: Final = 0.25
"""On real nodes, which may share two processors with the harness."""
SEEN_WITHIN_NS: Final = 300_000_000
"""A leader shows only in the next status that is asked for."""
PATIENCE_S: Final = 30.0


def suited(config: RunConfig) -> RunConfig:
    """Return a configuration with the system's small settings if it has a scenario. Options that were given stay."""
    if not scenario_in(config.nemesis):
        return config
    return replace(config, options={**info_of(find_system(config.system)).small, **config.options})


def workloads_of(scenario: Scenario, fitting: Collection[str]) -> list[str]:
    """Return the workloads with which the suite runs a scenario: the first ones of its list that fit the system."""
    return [name for name in scenario.facts.workloads if name in fitting][: scenario.facts.runs]


def why_unplayable(scenario: Scenario, system: System, nodes: int, impossible: Mapping[str, str]) -> str:
    """Return why a scenario cannot be played, even if a user asks for it; empty if it can. See `why_unfit`."""
    if nodes < NODES_MIN:
        return f"it needs at least {NODES_MIN} nodes"
    if scenario.facts.new_leaders and not isinstance(system, HasStatus):
        return (
            "it needs to know which node is the leader; add [status] to the system's TOML file, or "
            "implement HasStatus in Python"
        )
    return next(
        (f"it needs the fault `{name}`: {impossible[name]}" for name in scenario.families() if name in impossible), ""
    )


def why_unfit(
    scenario: Scenario, system: System, nodes: int, fitting: Collection[str], impossible: Mapping[str, str]
) -> str:
    """Return why the suite leaves out a scenario; empty if it fits.

    Args:
        scenario, system, nodes: of the run.
        fitting: the workloads that the system can have.
        impossible: the reason for each family of faults that cannot come.
    """
    if why := why_unplayable(scenario, system, nodes, impossible):
        return why
    if not workloads_of(scenario, fitting):
        return f"it needs the facets of one of the workloads {', '.join(scenario.facts.workloads)}"
    info = info_of(system)
    for name in scenario.families():
        if info.survives and name not in info.survives:
            return f"it needs the fault `{name}`, which is not in the system's `survives`"
        if Effect.DAMAGES_DATA in family(name).effects and not info.detects_damage:
            return (
                "it needs servers that detect damaged files; if yours do, set `detects_damage` in the "
                "system's TOML file or `info`"
            )
    return ""


async def measure_failover(cluster: Cluster) -> float | None:
    """Pause the leader until another node leads, and return how long that took. None if no other node takes over.

    It is done before the first operation, so the history has no trace of it.
    """
    loop, leader = asyncio.get_running_loop(), await cluster.leader()
    if leader not in cluster.nodes:
        return None
    pause = family("pause").make(cluster, {"target": "one", "nodes": [leader]})
    try:
        await pause.inject()
        start_s = loop.time()
        async with asyncio.timeout(info_of(cluster.system).failover_s * MARGIN or PATIENCE_S):
            await _until_one_leads(cluster, [name for name in cluster.names if name != leader])
        return loop.time() - start_s
    except TimeoutError:
        return None
    finally:
        await pause.heal()


async def _until_one_leads(cluster: Cluster, names: Collection[str]) -> None:
    while True:
        answers = await asyncio.gather(*map(cluster.status, names), return_exceptions=True)
        if any(getattr(each, "role", "") == "leader" for each in answers):
            return
        await asyncio.sleep(FAST_POLL_S)


async def timed(config: RunConfig, facts: Facts, cluster: Cluster) -> tuple[RunConfig, Schedule, float]:
    """Return the configuration and the schedule of a scenario on a booted cluster, and the failover in seconds."""
    measured_s = await measure_failover(cluster)
    failover_s = MARGIN * measured_s if measured_s else info_of(cluster.system).failover_s or USUAL_FAILOVER_S
    failover_s = round(max(failover_s, FAILOVER_S_MIN, facts.least_failover_s) * (config.stretch or 1), 2)
    schedule = plan_run(config, failover_s=failover_s)
    if facts.op_timeout and config.op_timeout_s == OPTIONS["op_timeout"].default:
        least_s = 0.01 if is_simulated(config) else OP_TIMEOUT_S_MIN
        config = replace(config, op_timeout_s=max(least_s, round(facts.op_timeout * failover_s, 2)))
    end_s = 0.0 if config.schedule else max(step.stop_s for step in schedule.steps)
    return replace(config, time_limit_s=max(config.time_limit_s, end_s)), schedule, failover_s


@dataclass(frozen=True)
class Reached:
    """Implements protocols.Checker: whether a run has played its scenario.

    Detects: a run in which no episode had all of its faults and as many new leaders as the scenario names.
    Cannot detect: whether the events came in the very order in which a mistake of this server shows.
    Cost: one pass over the statuses.
    Why it is sound: it never accuses; it only withholds the verdict valid.
    """

    facts: Facts | None
    schedule: Schedule
    name: str = "scenario"

    def check(self, history: History) -> Verdict:
        """Return valid if an episode was complete, and else unknown."""
        if self.facts is None:
            why = "the run did not store its file of faults; if that is a scenario, check the run where the file is"
            return verdict_of(self.name, (), checks=[checks.gap(self.name, why)])
        episodes, played = defaultdict(list), 0
        windows = {each.fault: each for each in history.faults if each.verified and each.params.get("hits") != {}}
        for step in self.schedule.steps:
            episodes[step.episode].append(windows.get(step.fault))
        elections = _elections(history)
        for faults in episodes.values():
            if len(came := [each for each in faults if each]) == len(faults):
                start_ns, end_ns = min(each.inject_ns for each in came), max(each.end_ns or 0 for each in came)
                if sum(start_ns <= at <= end_ns + SEEN_WITHIN_NS for at in elections) >= self.facts.new_leaders:
                    played += 1
        if played:
            return verdict_of(self.name, (), checks=[checks.passed(self.name, episodes=played)])
        reason = f"the scenario tested nothing, because the situation that it needs did not occur: {self.facts.reaches}"
        return Verdict(status="unknown", reasons=(reason,), cause=Cause.FAULT_MISSED)


def _elections(history: History) -> list[int]:
    """Return the times at which a node first said that it leads, and had not said so, or only in an earlier term."""
    last: dict[object, tuple[object, object]] = {}
    found = []
    for op in history.non_client_events:
        if (op.f, op.type) == (STATUS, "ok") and isinstance(op.value, dict):
            now = op.value.get("role"), op.value.get("term")
            if now[0] == "leader" and last.get(op.process, now) != now:
                found.append(op.time)
            last[op.process] = now
    return found
