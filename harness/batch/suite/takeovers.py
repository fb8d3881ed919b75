"""Says what the suite cannot test about nodes over a store, and how long their takeovers will take."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Final

from kingslayer.api.errors import HarnessError
from kingslayer.api.protocols import HasStatus, System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.batch.suite.entry import SuiteTest
from kingslayer.harness.batch.suite.plan import SuitePlan
from kingslayer.harness.subjects.cluster import planning
from kingslayer.harness.subjects.cluster.driving.scenario import NO_LEASE, promises_failover, unmixed, why_no_episode
from kingslayer.harness.subjects.cluster.driving.takeover import Takeover
from kingslayer.harness.subjects.cluster.planning import Asked, Measurements
from kingslayer.nemesis import scenarios
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig
from kingslayer.reports.results import Untested
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP

_ADD_LEASE: Final = "add [lease] with its `key` and `ttl_s`"
START_AND_END_S: Final = 15.0
"""What the boot and the last phase add to a run of a small orchestrator."""


def lacks(system: System, nodes: int) -> Iterator[Untested]:
    """Yield what the suite cannot test about a takeover, each with the change to the description that would let it."""
    info = info_of(system)
    topology = topology_of(system)
    if not topology.stores or nodes == 1:
        return
    if not (isinstance(system, HasStatus) or info.leader_lines):
        yield Untested("a takeover", f"if only one node is active, say which in [status], and {_ADD_LEASE}")
        return

    if left_out := _scenarios_that_need_lease(system, nodes):
        yield Untested(", ".join(left_out), f"if the leader has a lease in the store, {_ADD_LEASE}")
    if not topology.is_orchestrator:
        return

    if LEADERSHIP in system.facets and not info.work_lines and info.exclusive_s is None:
        yield Untested("two leaders at once", "add `work_lines` to [server], with the log line of the leader's work")
    if info.work_lines and not (info.lease and info.lease.has_record):
        missing = "`record` to [lease]" if info.fencing else "`fencing = true`, and `record` to [lease]"
        yield Untested("fencing", f"if the store must refuse a former leader's writes, add {missing}")
    if not info.available:
        yield Untested("an outage that ends with its fault", "if some node must keep serving, add `available = true`")
    for store in topology.stores:
        if len(store.members) == 1:
            change = f"it is a single server; see `nodes` in [services.{store.name}]"
            yield Untested(f"a failover of {store.name}", change)


def _scenarios_that_need_lease(system: System, nodes: int) -> list[str]:
    omitted = unmixed(system, info_of(system).not_in_all)
    reasons = {name: why_no_episode(scenarios.shipped(name), system, nodes, omitted) for name in scenarios.FILES}
    return [name for name, why in reasons.items() if why == NO_LEASE]


def planned_lengths_s(plan: SuitePlan, tests: Iterable[SuiteTest]) -> dict[str, float]:
    """Return how long the run of each test should take, by its id; nothing unless the description states a takeover."""
    system = plan.catalog.system
    info = info_of(system)
    takeover_s = info.failover_s or (info.lease.ttl_s if info.lease else 0.0)
    if not (takeover_s and topology_of(system).is_orchestrator):
        return {}

    lengths_s = {}
    for test in tests:
        with suppress(HarnessError):  # if its faults cannot be planned, the test itself says so
            if not test.why_unfit:
                lengths_s[test.id] = _length_s(system, plan.run_of(test).config, plan.catalog.impossible, takeover_s)
    return lengths_s


def _length_s(system: System, config: RunConfig, impossible: Mapping[str, str], takeover_s: float) -> float:
    """Return the length of a run if each takeover lasts as long as the description says."""
    topology = topology_of(system)
    omitted = unmixed(system, impossible, scenarios.scenario_in(config.nemesis))
    asked = Asked(
        config=config,
        draft=plan_run(config, omitted, topology=topology),
        info=info_of(system),
        omitted=omitted,
        promises_failover=promises_failover(system),
    )
    planned = planning.plan(asked, topology, Measurements(takeover=Takeover(takeover_s)))
    return planned.config.time_limit_s + START_AND_END_S
