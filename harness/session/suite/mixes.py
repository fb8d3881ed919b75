"""The cases of a test that takes `each_workload` and `each_nemesis`.

A case has a name, which becomes part of the test's id, a workload, and the families of faults of its run.

The *core* workloads test registers, locks, elections and task queues.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from random import Random
from typing import Final

from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.schedule.run_plan import CONNECTIONS
from kingslayer.primitives.primitive import Trait
from kingslayer.primitives.registry import workloads_with

MIX_SIZE: Final = 3
"""The minimum number of fault families in a run, unless the system has fewer."""
CORE_FAMILIES: Final = ("partition", "pause", "kill", "clock")

Cases = dict[str, tuple[str, str]]
"""By the name of a case, the arguments of its test: the workload, and the comma-separated fault families."""


def mixes(workloads: Sequence[str], families: Sequence[str], seed: int) -> Cases:
    """Assign fault families to workloads, one test case per workload, so that every family is injected.

    Each core workload gets all core families. The remaining families go round-robin to the other workloads, or to the
    core workloads if there are no others. This does not depend on the seed, so CI shards with different seeds still
    cover every family. The seed only picks extra families for cases with fewer than MIX_SIZE.
    """
    core_workloads = [name for name in workloads if name in workloads_with(Trait.CORE)]
    core_families = [name for name in families if core_workloads and name in CORE_FAMILIES]
    families_by_workload = {name: [*core_families] if name in core_workloads else [] for name in workloads}

    other_workloads = [name for name in workloads if name not in core_workloads]
    other_families = [name for name in families if name not in core_families]
    for family, workload in zip(other_families, itertools.cycle(other_workloads or core_workloads)):
        families_by_workload[workload].append(family)

    random = Random(f"mixes-{seed}")  # noqa: S311 - reproducible, not secret
    for mix in families_by_workload.values():
        unused = [name for name in random.sample(families, len(families)) if name not in mix]
        mix += unused[: max(0, MIX_SIZE - len(mix))]
    return {name: (name, ",".join(mix) or "none") for name, mix in families_by_workload.items()}


def on_request(workload: str, families: Sequence[str]) -> Cases:
    """Return a test case for each given fault family, except that all connection faults share one case.

    The caller passes the families that no other test injects. Connection faults are those that need a relay, a TCP
    proxy between a client and its server.
    """
    relayed = [name for name in families if FAMILIES[name].needs_relays]
    cases = {name: (workload, name) for name in families if name not in relayed}
    if relayed:
        cases[CONNECTIONS] = (workload, ",".join(relayed))
    return cases


def matrix(workloads: Sequence[str], families: Sequence[str]) -> Cases:
    """Return one case for each workload and family of faults."""
    return {f"{name}-{family}": (name, family) for name, family in itertools.product(workloads, families)}
