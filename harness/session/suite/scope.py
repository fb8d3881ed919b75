"""Lists what the built-in suite can test on a system, and which additions to its TOML file would test more."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from kingslayer import workloads
from kingslayer.api.capabilities import HasAdministration, HasDigest, HasMembership, HasStatus
from kingslayer.api.protocols import System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import topology_of
from kingslayer.harness.cluster.driving.scenario import (
    DISK_FAULTS,
    STATELESS,
    is_in_suite,
    unmixed,
)
from kingslayer.harness.cluster.planning.workload_choice import fitting_workloads
from kingslayer.harness.cluster.untestable import lacks
from kingslayer.harness.session.record import Scope
from kingslayer.harness.session.suite.catalog import ADMIN, own_actions
from kingslayer.history.effects import OF_LOAD
from kingslayer.history.roster import OPERATE
from kingslayer.nemesis import FAMILIES, scenarios
from kingslayer.primitives.built_in import Addition
from kingslayer.primitives.catalog import BUILT_IN

ADDITIONS_MAX: Final = 3
"""How many additions the results suggest. They are next steps, not a list of all that is missing."""
OF_REPLICAS: Final[Mapping[type, Addition]] = {
    HasStatus: Addition(
        "If a node can say who leads, faults aim at the leader, and scenarios confirm their situation.",
        '[status]\nrequest = "GET /status"\nrole = "/state"\nterm = "/term"\nleader = "/leader"',
        "description",
    ),
    HasDigest: Addition(
        "If a node can give a checksum of its data, runs check that the replicas agree.",
        '[digest]\nrequest = "GET /digest"\nat = "/applied_index"\ndigest = "/hash"',
        "description",
    ),
    HasAdministration: Addition(
        "If a request forces a snapshot, the fault `admin` takes snapshots under load.",
        '[actions]\nsnapshot = "POST /snapshot"',
        "description",
    ),
    HasMembership: Addition(
        "If nodes can leave and join, the fault `membership` replaces them. [server] also needs a `join` command.",
        '[members]\nlist = { request = "GET /members", result = "/members", id = "/id" }\n'
        'remove = "DELETE /members/{member.id}"',
        "description",
    ),
}
"""For a replicated system: the TOML setting to suggest for each capability it lacks, the most useful first."""
CHANGING_ADDRESSES: Final = Addition(
    "If nodes find each other by name, as pods do, the suite restarts them under new addresses. "
    "Put this line above the first table.",
    "addresses_change = true",
    "addresses",
)
TASK_STATUS: Final = Addition(
    "If the queue can tell the state of a task, runs prove that a task is lost where they would otherwise be in doubt.",
    '[client.tasks.status]\nrequest = "GET /jobs/{task}"\nresult = { state = "/state" }\nno = 404\n'
    'states = { queued = "submitted", running = "claimed", done = "completed" }',
    "features",
)


def scope_of(system: System, impossible: Mapping[str, str], nodes: int | None = None) -> Scope:
    """Return which workloads, fault families and scenarios the suite can run on a system, and why not the others.

    `impossible` maps each fault family that cannot be injected to the reason. With a single node, nothing that only
    replicas need is suggested.
    """
    fitting = fitting_workloads(system)
    lacking = "the system's client lacks the operations"
    # `unmixed` gives a reason for each family that is impossible, or that the system does not claim to survive.
    reasons = unmixed(system, impossible)
    if topology_of(system).is_stateless:
        reasons |= dict.fromkeys(DISK_FAULTS, STATELESS)
    shipped = {name: scenarios.shipped(name) for name in scenarios.FILES}
    # Each table maps a name to the reason why it cannot run, or to "".
    return Scope(
        workloads={name: "" if name in fitting else lacking for name in (*workloads.WORKLOADS, *fitting)},
        families={name: reasons.get(name, "") for name in FAMILIES.unasked() if name not in (*OF_LOAD, OPERATE)},
        scenarios={name: "" for name, scenario in shipped.items() if is_in_suite(scenario, system)},
        additions=_additions(system, nodes) if info_of(system).is_described else (),
        untested=_untested(system, nodes) if nodes and info_of(system).is_described else {},
        own=_own(system, reasons),
    )


def _own(system: System, reasons: Mapping[str, str]) -> dict[str, str]:
    """Return the user's own faults and actions, each with why it cannot be performed here, or else how it can."""
    actions = own_actions(system)
    own = {}
    for name in (*actions, *(name for name, family in FAMILIES.items() if family.is_own)):
        # A description's action is also a fault under its own name, but the suite performs it through `admin`.
        reason = reasons.get(ADMIN if name in actions else name)
        own[name] = reason or f"add --cluster-nemesis={name if name in FAMILIES else ADMIN}"
    return own


def _additions(system: System, nodes: int | None) -> tuple[Addition, ...]:
    """Return the settings that a description lacks and that would let the suite test more, the most useful first."""
    additions = []
    if "tasks" in system.facets and "status" not in info_of(system).features_of("tasks"):
        additions.append(TASK_STATUS)

    topology = topology_of(system)
    has_replicas = nodes != 1 and not (topology.is_stateless or topology.has_plain_replicas)
    if has_replicas:
        additions += [addition for capability, addition in OF_REPLICAS.items() if not isinstance(system, capability)]

    lacking = [primitive for name, primitive in BUILT_IN.items() if name not in system.facets]
    additions += [primitive.suggestion for primitive in lacking if primitive.suggestion]
    # One line costs so little that it is suggested besides the others.
    may_move = has_replicas and not info_of(system).addresses_change
    return (*additions[:ADDITIONS_MAX], *([CHANGING_ADDRESSES] if may_move else []))


def _untested(system: System, nodes: int) -> dict[str, str]:
    """Return what a description keeps the suite from testing, unless the line of a promise says that already."""
    untested = dict(lacks(system, nodes))
    if info_of(system).fencing:
        untested.pop("fencing", None)
    return untested
