"""Makes the plan of a run from its request, the topology and the measurements. Pure functions.

The times of a scenario are multiples of the failover time, so its faults are planned again once that is measured.
"""

from __future__ import annotations

import math
from dataclasses import replace as changed
from typing import Final

from msgspec.structs import replace

from kingslayer.api.topology import Topology
from kingslayer.checkers.elections.late_work import TURNS
from kingslayer.checkers.elections.work import provable_burst_s
from kingslayer.checkers.elections.work_log import SESSION_NOTICE_NS
from kingslayer.checkers.every_run.serving import NAME_CACHE_S, outage_bound_s
from kingslayer.harness.cluster.driving.failover import PATIENCE_S, failover_timeout_s
from kingslayer.harness.cluster.driving.takeover import Takeover
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.harness.cluster.evidence.reigns import REIGN_S_MAX
from kingslayer.harness.cluster.planning.measurements import Measurements, Setup, Survey
from kingslayer.harness.cluster.planning.plan import Adapts, Length, Plan
from kingslayer.harness.cluster.registry import is_simulated
from kingslayer.harness.request import Origin, Request
from kingslayer.history.op import SCRIPT
from kingslayer.history.timeline import PAUSE, SERVICE_CUT
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.scenarios import Scenario, ScenarioSpec
from kingslayer.nemesis.scenarios.drawn import Units
from kingslayer.nemesis.scenarios.episodes import LEAD_S, USUAL_HOLD_S
from kingslayer.nemesis.scenarios.over_store import BRIEF_S, Timings
from kingslayer.nemesis.schedule import zones
from kingslayer.nemesis.schedule.run_plan import families_of, plan_run
from kingslayer.options.config import OPTIONS, RunConfig, Schedule
from kingslayer.units import SECOND_NS, USUAL_FAILOVER_S
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP

MARGIN: Final = 1.5
"""The safety factor on the measured failover time, because election timeouts are randomized."""
FAILOVER_S_MIN: Final = 0.75
"""The lower limit on the failover time to which scenarios are scaled. Shorter faults barely outlast their injection."""
STATED_SHARE: Final = 0.5
"""In a scenario, the outage checker uses the measured failover time, but at least this fraction of the declared one.

Other runs use the declared failover time.
"""
OP_TIMEOUT_S_MIN: Final = 0.25
"""The shortest operation timeout on real nodes, which may share two CPUs with the harness."""
SIMULATED_OP_TIMEOUT_S_MIN: Final = 0.01
"""The shortest operation timeout in virtual time, where nobody waits for a CPU."""
END_MARGIN_S: Final = 0.1
"""Added to the last heal, so that a time limit that is rounded to tenths of a second still includes it."""
DENSE_S: Final = 2.0
"""With an `--interval` of at least this, each random fault waits until the cluster has recovered from the last one.

With a shorter interval, faults hit a cluster that is still recovering.
"""
HOLD_S_MAX: Final = 10.0
"""An episode over a store does not wait for longer holds of the clients."""
BATCH_S_MAX: Final = 30.0
"""It waits at most this long for an old leader to finish its batch. A large batch has many jobs in each round."""
SLACK_S: Final = 2.0
"""An overlap of two leaders is proved only by answers on both of its sides."""
TAKEOVERS_WAITED: Final = 4
"""An error may cost a successor its first lease, or its second."""


def survey(request: Request) -> Survey:
    """Return what must be measured before a request can be planned."""
    scenario = _scenario_of(request)
    has_episodes_over_store = bool(scenario and scenario.facts.plays)
    return Survey(
        failover=scenario is not None and not (has_episodes_over_store or scenario.facts.services),
        takeover=scenario is not None,
        work_round=has_episodes_over_store and request.config.workload == LEADERSHIP and not request.is_replay,
        aimed_scenario=scenario,
    )


def plan(request: Request, topology: Topology, measured: Measurements) -> Plan:
    """Return the plan of a run. A replay keeps its stored faults."""
    planned = _with_faults(request, topology, measured)
    if recovery.is_virtual(request.config):  # from here on, options adapt only to the speed of a real machine
        adapts = Adapts()
        planned = changed(planned, config=replace(planned.config, adapts=()))
    else:
        adapts = Adapts(
            rate=request.leaves_open("rate"),
            op_timeout=request.leaves_open("op_timeout"),
            time_limit=request.leaves_open("time_limit"),
        )
        # Peers may split while all of them reach the store, so their partitions spare it.
        spares_store = topology.has_peers or SERVICE_CUT in measured.setup.omitted
        if not (spares_store or request.is_replay):
            planned = _with_both_zones(planned)

    scenario = request.faults.scenario
    planned = changed(
        planned,
        adapts=adapts,
        fills_fault_defaults=not request.is_replay,
        faults_last_s=_faults_last_s(request, planned.config.time_limit_s),
        growth_episodes=growth_episodes(request),
        scenario_families=tuple(scenario.families()) if scenario else (),
    )
    return plan_beside(planned, request)


def plan_beside(host: Plan, request: Request) -> Plan:
    """Return the plan of any workload on a cluster. It has the faults and the times of the run that injects them."""
    config = replace(
        request.config,
        time_limit_s=host.config.time_limit_s,
        first_pass_s=host.config.first_pass_s,
        op_timeout_s=host.config.op_timeout_s,
        adapts=host.config.adapts,
    )
    scenario = _scenario_of(request)
    is_scripted = request.is_replay or config.exact or SCRIPT in config.options
    return changed(host, config=config, scenario=scenario.facts if scenario else None, may_go_overtime=not is_scripted)


def growth_episodes(request: Request) -> int | None:
    """Return how many kinds of episodes a scenario has that is all about growth; None for any other run."""
    scenario = _scenario_of(request)
    if scenario is None or request.is_replay:  # a stored schedule may have its bug in a late episode
        return None
    return len(scenario.facts.conditions) if "large" in scenario.facts.always.split("+") else None


def _scenario_of(request: Request) -> Scenario | None:
    """Return the scenario of a run, under the conditions that the run asks for."""
    scenario = request.faults.scenario
    return scenario.under(request.config.options) if scenario else None


def _faults_last_s(request: Request, time_limit_s: float) -> float | None:
    if request.is_replay:  # it may be about a later anomaly
        return None
    return 0.0 if request.leaves_open("time_limit") else time_limit_s


def _is_open_ended(request: Request) -> bool:
    """Return whether the planner chooses how many faults the run has."""
    return request.leaves_open("time_limit") and not request.is_replay


def _with_faults(request: Request, topology: Topology, measured: Measurements) -> Plan:
    """Return a plan with the faults and the times that fit the measurements."""
    config = request.config
    setup = measured.setup
    planned = Plan(config=config, schedule=setup.drafted, failover_s=_failover_s(measured))

    scenario = _scenario_of(request)
    if scenario and scenario.facts.plays:
        planned = _over_store(planned, scenario, request, topology, measured)
    elif scenario:
        planned = _scaled(planned, scenario, request, measured)
        if _is_open_ended(request) and not topology.may_report_conflicts:
            planned = _without_conflicts(planned)
    elif setup.drafted.steps and (SCRIPT in config.options or _has_spaced_random_faults(request)):
        planned = _waiting_for_recovery(planned)

    is_watched = scenario and scenario.facts.plays
    has_planned_faults = planned.schedule.steps and not request.is_replay
    if setup.info.work_lines and has_planned_faults and not is_watched:
        end_s = round(_last_heal_s(planned.schedule) + _timings(measured).overlap_s, 1)
        time_limit_s = max(end_s, planned.config.time_limit_s)  # two workers show best once the faults are over
        planned = changed(planned, config=replace(planned.config, time_limit_s=time_limit_s))
    return planned


def _failover_s(measured: Measurements) -> float:
    """Return the declared failover time, or else the one that follows from an orchestrator's takeover."""
    if measured.setup.info.failover_s or not (measured.takeover and measured.takeover.seconds):
        return measured.setup.info.failover_s
    return max(round(MARGIN * measured.takeover.seconds, 2), USUAL_FAILOVER_S)


def _has_spaced_random_faults(request: Request) -> bool:
    """Return whether the faults are randomly planned, and far enough apart for the cluster to recover."""
    return request.faults.origin is Origin.RANDOM and request.config.interval_s >= DENSE_S


def _waiting_for_recovery(planned: Plan) -> Plan:
    return changed(planned, schedule=replace(planned.schedule, waits=True))


def _with_note(planned: Plan, note: str) -> Plan:
    return changed(planned, notes=(*planned.notes, note))


def _last_heal_s(schedule: Schedule) -> float:
    return max(step.stop_s for step in schedule.steps)


def _over_store(
    planned: Plan, scenario: Scenario, request: Request, topology: Topology, measured: Measurements
) -> Plan:
    """Plan the episodes of a scenario for nodes over a store. Each comes once, whatever the time limit."""
    planned = _with_note(planned, f"looking for this mistake: {scenario.facts.mistake}")
    if request.is_replay:
        return planned

    timings = _timings(measured)
    schedule = plan_run(request.config, measured.setup.omitted, topology=topology, timings=timings)
    has_old_leader = topology.is_orchestrator and schedule.steps[-1].kind != "kill"
    return _watching(changed(planned, schedule=schedule), request, timings.watch_s if has_old_leader else BRIEF_S)


def _timings(measured: Measurements) -> Timings:
    """Return the lengths of the episodes over a store."""
    info = measured.setup.info
    holds = measured.holds
    takeover = measured.takeover or Takeover()
    takeover_s = max(takeover.seconds, USUAL_FAILOVER_S)

    needs_s = [USUAL_HOLD_S, min(holds.regrant_s, HOLD_S_MAX)]
    if info.exclusive_s is not None:
        needs_s.append(min(info.exclusive_s, REIGN_S_MAX) + SLACK_S)
    if info.work_lines:
        turns_s = TURNS / 2 * measured.work_period_s
        batch_s = min((info.work.batch or 0) * measured.work_period_s, BATCH_S_MAX)
        needs_s.append(max(needs_s[-1], SESSION_NOTICE_NS / SECOND_NS) + batch_s + turns_s)

    patience_s = TAKEOVERS_WAITED * takeover_s + holds.regrant_s if takeover.seconds else PATIENCE_S
    proof_s = MARGIN * outage_bound_s(MARGIN * takeover_s) + holds.grace_s + max(needs_s)
    return Timings(
        leads_by_session=takeover.leads_by_session,
        takeover_s=takeover_s,
        overlap_s=round(max(needs_s), 1),
        patience_s=round(patience_s, 1),
        proof_s=round(proof_s if measured.setup.promises_failover else patience_s, 1),
        work_round=measured.work_round,
        burst_s=round(provable_burst_s(measured.work_period_s, takeover_s), 1) if info.work_lines else 0.0,
    )


def _watching(planned: Plan, request: Request, watch_s: float) -> Plan:
    """Extend a run after its last heal, because its end could hide what an old leader does when it returns."""
    config = planned.config
    end_s = round(_last_heal_s(planned.schedule) + watch_s, 1)
    time_limit_s = end_s if request.leaves_open("time_limit") else max(end_s, config.time_limit_s)
    return changed(planned, config=replace(config, time_limit_s=time_limit_s))


def _scaled(planned: Plan, scenario: Scenario, request: Request, measured: Measurements) -> Plan:
    """Scale a scenario to the cluster's failover time. A replay is scaled too, so that its checks are the same."""
    facts = scenario.facts
    measured_s = _measured_failover_s(facts, measured)
    has_no_successor = measured_s == math.inf
    must_have_one = measured.setup.promises_failover and PAUSE not in measured.setup.omitted
    unit_s = _time_unit_s(None if has_no_successor else measured_s, request, measured.setup, facts)
    units = Units(unit_s, measured.holds.longest_regrant_s)

    config, schedule = _in_units(request, measured.setup.drafted, facts, units)
    planned = Plan(
        config=config,
        schedule=schedule,
        failover_s=max(planned.failover_s * (1 if measured.takeover else STATED_SHARE), unit_s),
        no_successor_s=failover_timeout_s(measured.setup.info) if has_no_successor and must_have_one else 0.0,
        open_ended_walk=scenario.walk if _is_open_ended(request) else None,
        notes=(f"looking for this mistake, with a failover of {unit_s:g} s: {facts.mistake}",),
    )
    if request.is_replay:
        return planned

    if facts.conditions:
        planned = _with_note(planned, f"conditions: {', '.join(facts.conditions)}")
    if measured.is_leader_unknown and scenario.aims_at_leader():
        planned = _for_each_node(planned, units)
    if facts.failover:
        planned = _with_patience(planned, measured.holds.grace_s)
    elif facts.addresses_change:
        planned = _with_patience(planned, max(measured.holds.grace_s, NAME_CACHE_S))
    if measured.takeover and facts.new_leaders:
        planned = _watching(planned, request, _timings(measured).watch_s)
    return _waiting_for_recovery(planned) if facts.waits and measured.holds.cross_faults else planned


def _without_conflicts(planned: Plan) -> Plan:
    """Leave out an episode that only aborts statements for conflicts. It would refuse them, as another one does."""
    steps = planned.schedule.steps
    actions = [step.params.get("action") if step.kind == "statement" else None for step in steps]
    is_one_sweep = len({step.episode for step in steps}) == len(steps) and None not in actions
    if not (is_one_sweep and "conflict" in actions and "refuse" in actions):
        return planned

    # The remaining faults move up into the earlier places.
    kept = [step for step, action in zip(steps, actions, strict=True) if action != "conflict"]
    moved = tuple(replace(place, params=step.params) for place, step in zip(steps, kept, strict=False))
    saved_s = steps[-1].stop_s - moved[-1].stop_s
    config = replace(planned.config, time_limit_s=round(planned.config.time_limit_s - saved_s, 1))
    return changed(planned, config=config, schedule=replace(planned.schedule, steps=moved))


def _measured_failover_s(facts: ScenarioSpec, measured: Measurements) -> float | None:
    """Return what a scenario takes as the measured failover time. It is infinite if no other node took over."""
    if facts.services:  # a fixed scenario about a store aims at the clients' holds, and not at the leader's lease
        return None
    if measured.takeover is None:
        return measured.failover_s
    return measured.takeover.seconds


def _time_unit_s(measured_s: float | None, request: Request, setup: Setup, facts: ScenarioSpec) -> float:
    """Return the failover time in which a scenario counts: the measured one, else the declared one, else a default."""
    assumed_s = setup.info.failover_s or USUAL_FAILOVER_S
    failover_s = MARGIN * measured_s if measured_s else assumed_s
    failover_s = max(failover_s, FAILOVER_S_MIN, facts.least_failover_s)
    if request.config.stretch:  # a second attempt plays the scenario more slowly
        failover_s *= request.config.stretch
    return round(failover_s, 2)


def _in_units(request: Request, draft: Schedule, facts: ScenarioSpec, units: Units) -> tuple[RunConfig, Schedule]:
    """Return a scenario's settings and faults for these units of time."""
    config = request.config
    if facts.episodes and _is_open_ended(request):
        config = replace(config, time_limit_s=_time_for(facts.episodes, config, draft, units))
    schedule = _replanned(config, draft, units)

    # The scenario's timeout is in failovers. One that the user has changed takes precedence.
    if facts.op_timeout and config.op_timeout_s == OPTIONS["op_timeout"].default:
        least_s = SIMULATED_OP_TIMEOUT_S_MIN if is_simulated(config) else OP_TIMEOUT_S_MIN
        config = replace(config, op_timeout_s=max(least_s, round(facts.op_timeout * units.failover_s, 2)))

    # A slow failover may have pushed the faults beyond the time limit.
    end_s = 0.0 if request.is_replay else _last_heal_s(schedule)
    return replace(config, time_limit_s=max(config.time_limit_s, end_s)), schedule


def _for_each_node(planned: Plan, units: Units) -> Plan:
    """Repeat a scenario's faults at least once for each node, so that one of the episodes hits the leader."""
    config = planned.config
    length_if_aimed = Length(config.time_limit_s, len(planned.schedule.steps))
    needed_s = _time_for(config.nodes, config, planned.schedule, units)
    config = replace(config, time_limit_s=max(config.time_limit_s, needed_s))
    schedule = _replanned(config, planned.schedule, units)
    return changed(planned, config=config, schedule=schedule, length_if_aimed=length_if_aimed)


def _with_patience(planned: Plan, grace_s: float) -> Plan:
    """Lengthen each fault's wait for a write, so that a timeout proves an outage that outlasts `grace_s`."""
    within_s = round(MARGIN * outage_bound_s(planned.failover_s) + grace_s, 1)
    steps = (replace(step, write_within_s=within_s) if step.write_within_s else step for step in planned.schedule.steps)
    return changed(planned, schedule=replace(planned.schedule, steps=tuple(steps)))


def _replanned(config: RunConfig, draft: Schedule, units: Units) -> Schedule:
    """Plan the faults for this failover time, with only the families of `draft`, for which the nodes are set up."""
    return plan_run(config, FAMILIES.keys() - families_of(draft), failover_s=units.failover_s, hold_s=units.hold_s)


def _time_for(episodes: int, config: RunConfig, draft: Schedule, units: Units) -> float:
    """Return the time limit that lets a scenario's fault sequence repeat `episodes` times."""
    # Only the planner knows how long episodes take, so double the limit until enough of them fit.
    steps = _replanned(config, draft, units).steps
    while steps[-1].episode < episodes:
        config = replace(config, time_limit_s=2 * config.time_limit_s + LEAD_S)
        steps = _replanned(config, draft, units).steps
    return round(max(step.stop_s for step in steps if step.episode <= episodes) + END_MARGIN_S, 1)


def _with_both_zones(planned: Plan) -> Plan:
    """Give nodes without peers partitions that spare their links to the store, and others that cut them."""
    config = planned.config
    if not zones.open_partitions(planned.schedule):
        return planned

    schedule = zones.played_in_turn(planned.schedule, config.time_limit_s)
    if added_s := _last_heal_s(schedule) - _last_heal_s(planned.schedule):
        time_limit_s = round(config.time_limit_s + added_s, 3)
        config = replace(config, time_limit_s=time_limit_s, first_pass_s=config.time_limit_s)
    return _with_note(changed(planned, config=config, schedule=schedule), zones.HOW_TO_CHOOSE)
