"""The primitive `leases`: keys that end with their lease."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Leases
from kingslayer.history.kinds import Freedom
from kingslayer.primitives.built_in import BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.code import Code
from kingslayer.promises.holds import EXPIRES_SOON, HOLD_SPECIFICATION
from kingslayer.promises.row import Promise
from kingslayer.promises.rule import BuiltInRule, RuleScope

LEASE_LASTS: Final = Promise(
    name="lease.lasts",
    sentence="A lease lasts for its time to live after each renewal",
    situation="a request about a valid lease",
    rules=(
        BuiltInRule("kingslayer.checkers.leases.lifetimes:early_end", scope=RuleScope.LEASE, rank=1),
        BuiltInRule("kingslayer.checkers.leases.leased_keys:invented_values", scope=RuleScope.LEASE, rank=4),
    ),
    reading=Code("kingslayer.checkers.evidence.holds:lasts"),
    broken_by=("lost early", "denied", "value never attached"),
    rules_out=Freedom.ENDS_EARLY,
)
LEASE_STAYS_ENDED: Final = Promise(
    name="lease.stays_ended",
    sentence="A lease that has ended stays ended",
    situation="a request about a lease that was revoked",
    rules=(BuiltInRule("kingslayer.checkers.leases.lifetimes:revival", scope=RuleScope.LEASE, rank=2),),
    reading=Code("kingslayer.checkers.evidence.holds:stays_ended"),
    broken_by=("revived",),
    is_discovered=True,
)
LEASE_FINAL_EXPIRY: Final = Promise(
    name="lease.final_expiry",
    sentence="A lease ends when nobody renews it",
    needs=("final_expiry",),
    testable_with=(EXPIRES_SOON,),
    situation="a request long after the expiry",
    rules=(BuiltInRule("kingslayer.checkers.leases.lifetimes:late_expiry", scope=RuleScope.LEASE, rank=3),),
    reading=Code("kingslayer.checkers.evidence.holds:final_expiry"),
    broken_by=("late expiry",),
    rules_out=Freedom.ENDS_LATE,
)

LEASES: Final = BuiltIn(
    "leases",
    {
        "grant": Operation("ttl_s", role=Role.TAKE),
        "keep_alive": Operation("lease", role=Role.RENEW),
        "revoke": Operation("lease", role=Role.END),
        "attach": Operation("key", "value", "lease"),
        "read": Operation("key", role=Role.READ),
    },
    protocol=Leases,
    specification=HOLD_SPECIFICATION,
    reading=Code("kingslayer.checkers.locks.evidence:read_holds"),
    promises=(LEASE_LASTS, LEASE_STAYS_ENDED, LEASE_FINAL_EXPIRY),
    workloads={"lease": Code("kingslayer.workloads.holds.lease:LeaseWorkload")},
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_lease"),
        trial=Code("kingslayer.harness.cluster.trial.facets:try_leases"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_LEASES"),
        sharing_probe=Code("kingslayer.clusters.systems.described.shared_state:OF_LEASES"),
    ),
    rank=7,
    traits=[Trait.SCRIPTED, Trait.EXPIRING, Trait.HANDOUTS],
)
