"""Says what the suite cannot test about nodes over a store, and how long their takeovers will take."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from kingslayer.api.protocols import HasStatus, System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.subjects.cluster.driving.scenario import NO_LEASE, promises_failover, unmixed, why_no_episode
from kingslayer.harness.subjects.cluster.driving.takeover import LONG_S, Takeover
from kingslayer.harness.subjects.cluster.planning import Asked, Measurements, plan
from kingslayer.nemesis import scenarios
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig
from kingslayer.reports.results import Untested
from kingslayer.reports.words import amount
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP

_ADD_LEASE: Final = "add [lease] with its `key` and `ttl_s`"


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


def planned_lengths_s(system: System, runs: Sequence[RunConfig], impossible: Mapping[str, str]) -> list[float]:
    """Return how long each of these runs will take, if the stated lease is long; otherwise nothing."""
    lease = info_of(system).lease
    if lease is None or lease.ttl_s < LONG_S:
        return []
    return [_length_s(system, config, impossible, lease.ttl_s) for config in runs]


def forecast(lengths_s: Sequence[float]) -> str:
    """Return a sentence about the time that runs of these lengths will take; "" if there are none."""
    if not lengths_s:
        return ""
    return (
        f"with this lease, expect about {_minutes(sum(lengths_s))} for {amount(len(lengths_s), 'test')} "
        f"on one cluster, and no less than {_minutes(max(lengths_s))} on several. "
        "With --cluster-budget, the most valuable takeovers come first"
    )


def _length_s(system: System, config: RunConfig, impossible: Mapping[str, str], ttl_s: float) -> float:
    """Return the planned length of a run if each takeover lasts as long as the description says."""
    info = info_of(system)
    topology = topology_of(system)
    omitted = unmixed(system, impossible, scenarios.scenario_in(config.nemesis))
    draft = plan_run(config, omitted, topology=topology)
    asked = Asked(config=config, draft=draft, info=info, omitted=omitted, promises_failover=promises_failover(system))
    measured = Measurements(takeover=Takeover(info.failover_s or ttl_s))
    return plan(asked, topology, measured).config.time_limit_s


def _minutes(seconds: float) -> str:
    return f"{max(1, round(seconds / 60))} min"
