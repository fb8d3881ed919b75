"""Says how long the suite's runs over a store will take, from the takeover that the description states."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from kingslayer.api.errors import HarnessError
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.cluster.driving.scenario import promises_failover, unmixed
from kingslayer.harness.cluster.driving.takeover import Takeover
from kingslayer.harness.cluster.planning import planner
from kingslayer.harness.cluster.planning.measurements import Measurements, Setup
from kingslayer.harness.request import Request
from kingslayer.harness.session.suite.entry import SuiteTest
from kingslayer.harness.session.suite.plan import SuitePlan
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig

START_AND_END_S: Final = 15.0
"""What the boot and the last phase add to a run of a small orchestrator."""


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
    request = Request(config)
    omitted = unmixed(system, impossible, request.faults.scenario)
    setup = Setup(
        drafted=plan_run(config, omitted, topology=topology),
        info=info_of(system),
        omitted=omitted,
        promises_failover=promises_failover(system),
    )
    planned = planner.plan(request, topology, Measurements(setup=setup, takeover=Takeover(takeover_s)))
    return planned.config.time_limit_s + START_AND_END_S
