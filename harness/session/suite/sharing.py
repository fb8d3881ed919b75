"""Chooses the runs of the suite that share a cluster and its faults; cluster/rider.py executes them.

A cluster and its faults cost more than its operations. But one primitive's requests can hide another's bug, for example
by waking a reaper, so the life cycles always run alone. Nothing is shared on fewer than three nodes or over a shared
service, where another workload's write could flush the one that a crash would lose. Tests also run alone in virtual
time, in further runs, with pytest-xdist, dask, a timeout, a wrapped `run_workload`, client processes, the option `keys`
or conditions that may grow the state, and whenever only one cluster runs at a time.

`register`, `lock`, `election`, `lease` and `task-claim` share one cluster in `leader-under-fire`, and one in
`quorum-walk`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from kingslayer.api.capabilities import services_of
from kingslayer.api.protocols import System
from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.cluster.planning.beside import WORKLOADS
from kingslayer.harness.request import Request
from kingslayer.harness.session.suite.entry import SuiteTest
from kingslayer.nemesis.scenarios import NODES_FOR_FAILOVER
from kingslayer.nemesis.scenarios.conditions import WORDS
from kingslayer.options.conditions import CONDITIONS, is_of_series
from kingslayer.options.config import RunConfig

SCENARIOS: Final = ("leader-under-fire", "quorum-walk")
"""Their faults do not depend on what the clients store, unlike a growth or a crash in some write.

The life cycles run alone, because one primitive's requests can hide another's bug, such as a reaper that never starts.
"""
FULL_RATES: Final = 2
"""The workloads on a cluster get this multiple of one run's rate between them."""


def group_of(test: SuiteTest, system: System, config: RunConfig) -> str:
    """Return the name that a test has in common with those whose cluster it can share; empty if it runs alone."""
    # A single server or a database may lose only its very last write, which another workload's write would flush.
    is_replicated = config.nodes >= NODES_FOR_FAILOVER and not services_of(system)
    # With the option `keys`, a service may have only one lock, which its election uses, too.
    has_plain_clients = not config.client_processes and "keys" not in config.options
    # Only the host would grow its state. A number stands for drawn conditions, which may include that.
    conditions = str(config.options.get(CONDITIONS, ""))
    if is_of_series(conditions) or any(size in conditions for size in WORDS["size"]):
        return ""
    # A simulated run must stay the same whichever other tests are selected.
    if is_virtual(config) or not (is_replicated and has_plain_clients and test.workload in WORKLOADS):
        return ""
    return test.scenario if test.scenario in SCENARIOS else ""


def grouped(runs: Sequence[Request]) -> list[list[Request]]:
    """Return the runs of each cluster, in the order of their hosts. Under `--lf`, a group may have several seeds."""
    groups: dict[object, list[Request]] = defaultdict(list)
    for position, run in enumerate(runs):
        key = (run.group, run.config.seed)
        is_repeated = any(other.config.workload == run.config.workload for other in groups.get(key, ()))
        can_share = run.group and not is_repeated
        groups[key if can_share else position].append(run)
    return [*groups.values()]


def with_shared_rate(configs: Sequence[RunConfig]) -> list[RunConfig]:
    """Divide the load among the runs on a cluster, unless the user has set a rate."""
    if len(configs) <= FULL_RATES:
        return [*configs]
    share = FULL_RATES / len(configs)
    return [
        replace(config, rate=round(config.rate * share, 1)) if "rate" in config.adapts else config for config in configs
    ]
