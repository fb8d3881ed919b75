"""The public names of kingslayer.

    from kingslayer import Definite, Indefinite      # for clients of your own system
    from kingslayer import History, checker_for      # to check a history

Each name is loaded when it is first used, so that `import kingslayer` is fast.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from kingslayer import forwarding, old_names
from kingslayer.release import VERSION as __version__  # noqa: F401, N811

if TYPE_CHECKING:
    from kingslayer.checkers import checker_for
    from kingslayer.config import RunConfig, Schedule, Step
    from kingslayer.errors import (
        AnomalyFound,
        ClusterError,
        ContractError,
        Definite,
        FaultError,
        HarnessError,
        HistoryError,
        Inconclusive,
        Indefinite,
        InternalError,
        NotLeader,
        OpError,
        UsageError,
    )
    from kingslayer.facets import (
        Change,
        Claim,
        Election,
        ElectionEvent,
        Facet,
        Grant,
        Leadership,
        Lease,
        Leases,
        Lock,
        Member,
        Membership,
        Register,
        Task,
        Tasks,
        TaskStatus,
        Watch,
    )
    from kingslayer.harness.check import check
    from kingslayer.harness.cluster.session import run
    from kingslayer.harness.cluster.standing import StandingCluster
    from kingslayer.harness.containers.api import Containers
    from kingslayer.harness.libraries.run import Workers
    from kingslayer.harness.plugin.runs import RunWorkload
    from kingslayer.harness.run.observer import Observer, Progress, Result
    from kingslayer.history import History
    from kingslayer.op import Call, Op
    from kingslayer.protocols import (
        Backend,
        Checker,
        Client,
        FacetFactory,
        HasDigest,
        HasLogPatterns,
        HasMembership,
        HasStatus,
        Node,
        NodeDigest,
        NodeStatus,
        System,
        Unavailable,
    )
    from kingslayer.verdict import Anomaly, Summary, Verdict

_NAMES = {
    "kingslayer.checkers": "checker_for",
    "kingslayer.harness.check": "check",
    "kingslayer.harness.containers.api": "Containers",
    "kingslayer.harness.libraries.run": "Workers",
    "kingslayer.config": "RunConfig Schedule Step",
    "kingslayer.errors": "AnomalyFound ClusterError ContractError Definite FaultError HarnessError HistoryError "
    "Inconclusive Indefinite InternalError NotLeader OpError UsageError",
    "kingslayer.facets": "Change Claim Election ElectionEvent Facet Grant Leadership Lease Leases Lock Member "
    "Membership Register Task TaskStatus Tasks Watch",
    "kingslayer.history": "History",
    "kingslayer.op": "Call Op",
    "kingslayer.protocols": "Backend Checker Client FacetFactory HasDigest HasLogPatterns HasMembership "
    "HasStatus Node NodeDigest NodeStatus System Unavailable",
    "kingslayer.harness.plugin.runs": "RunWorkload",
    "kingslayer.harness.run.observer": "Observer Progress Result",
    "kingslayer.harness.cluster.session": "run",
    "kingslayer.harness.cluster.standing": "StandingCluster",
    "kingslayer.verdict": "Anomaly Summary Verdict",
}
_HOMES = {name: home for home, names in _NAMES.items() for name in names.split()}

__all__ = [
    "Anomaly", "AnomalyFound", "Backend", "Call", "Change", "Checker", "Claim", "Client", "ClusterError",
    "Containers", "ContractError", "Definite", "Election", "ElectionEvent", "Facet", "FacetFactory", "FaultError",
    "Grant", "HarnessError", "HasDigest", "HasLogPatterns", "HasMembership", "HasStatus", "History", "HistoryError",
    "Inconclusive", "Indefinite", "InternalError", "Leadership", "Lease", "Leases", "Lock", "Member", "Membership",
    "Node", "NodeDigest", "NodeStatus", "NotLeader", "Observer", "Op", "OpError", "Progress", "Register", "Result",
    "RunConfig", "RunWorkload", "Schedule", "StandingCluster", "Step", "Summary", "System", "Task",
    "TaskStatus", "Tasks", "Unavailable", "UsageError", "Verdict", "Watch", "Workers", "check", "checker_for", "run",
]  # fmt: skip


def __getattr__(name: str) -> Any:
    """Load a public name when it is first used."""
    if f"{__name__}:{name}" in old_names.NAMES:
        return forwarding.old_name(__name__, name)
    if name not in _HOMES:
        raise AttributeError(f"kingslayer has no {name!r}; choose one of {', '.join(__all__)}")
    value = globals()[name] = getattr(import_module(_HOMES[name]), name)
    return value


def __dir__() -> list[str]:
    """Return the public names."""
    return list(__all__)


forwarding.install()
