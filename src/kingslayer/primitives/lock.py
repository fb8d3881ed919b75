"""The primitive `lock`: one client at a time holds a key."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Lock
from kingslayer.history.kinds import Freedom
from kingslayer.primitives.built_in import Addition, BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.code import Code
from kingslayer.promises.facts import (
    CONNECTION,
    NO_TTL,
    QUESTION,
    TTL,
)
from kingslayer.promises.holds import EXPIRES_SOON, FREED_AT_ONCE, HOLD_SPECIFICATION
from kingslayer.promises.row import Condition, Promise
from kingslayer.promises.rule import ALWAYS, LIVENESS, BuiltInRule, JudgedBy, RuleScope

LOCK_EXCLUSION: Final = Promise(
    name="lock.exclusion",
    sentence="One client at a time holds a lock",
    situation="a request while another client holds the lock",
    rules=(
        BuiltInRule("kingslayer.checkers.locks.checker:double_grants"),
        BuiltInRule("kingslayer.checkers.leases.lock_leases:expired_grants", scope=RuleScope.LEASES_OF_KEY),
        BuiltInRule("kingslayer.checkers.leases.lock_leases:early_grants", scope=RuleScope.LEASES_OF_KEY),
    ),
    reading=Code("kingslayer.checkers.evidence.holds:exclusion"),
    broken_by=("double grant", "early grant"),
    rules_out=Freedom.ENDS_EARLY,
)
LOCK_LASTS: Final = Promise(
    name="lock.lasts",
    sentence="A holder keeps its lock for as long as it was promised",
    situation="a request of the rightful holder",
    rules=(BuiltInRule("kingslayer.checkers.leases.lifetimes:early_end", scope=RuleScope.LEASE, rank=1),),
    reading=Code("kingslayer.checkers.evidence.holds:lasts"),
    broken_by=("lost early", "denied"),
    rules_out=Freedom.ENDS_EARLY,
)
LOCK_RELEASE: Final = Promise(
    name="lock.release",
    sentence="A released lock can be taken within a second and three tries",
    testable_with=(FREED_AT_ONCE,),
    situation="a grant after a release, before the released lock would have expired",
    rules=(HOLD_SPECIFICATION,),
    reading=Code("kingslayer.checkers.evidence.holds:release"),
    broken_by=("not freed",),
)
LOCK_EXPIRY: Final = Promise(
    name="lock.expiry",
    sentence="An abandoned lock can be taken within twice its time to live and about a minute",
    needs=(TTL,),
    testable_with=(EXPIRES_SOON,),
    situation="a grant after the holder went silent",
    rules=(HOLD_SPECIFICATION, LIVENESS),
    reading=Code("kingslayer.checkers.evidence.holds:expiry"),
    rules_out=Freedom.ENDS_LATE,
)
LOCK_DISCONNECT: Final = Promise(
    name="lock.disconnect",
    sentence="A lock can be taken after its holder has disconnected",
    needs=(CONNECTION, NO_TTL),
    testable_with=(Condition("try_acquire", "describe try_acquire"),),
    situation="a grant after the holder closed its connection",
    rules=(LIVENESS,),
    reading=Code("kingslayer.checkers.evidence.holds:disconnect"),
)
LOCK_STAYS_ENDED: Final = Promise(
    name="lock.stays_ended",
    sentence="A former holder cannot renew or confirm its lock",
    needs=(QUESTION, TTL),
    testable_with=(EXPIRES_SOON,),
    situation="an extension or a check of a lock that has ended",
    rules=(
        BuiltInRule("kingslayer.checkers.leases.lifetimes:revival", scope=RuleScope.LEASE, needs=ALWAYS, rank=2),
        BuiltInRule("kingslayer.checkers.leases.holds:replaced_holders", scope=RuleScope.LEASES_OF_KEY, needs=ALWAYS),
    ),
    reading=Code("kingslayer.checkers.evidence.holds:stays_ended"),
    broken_by=("revived",),
)
LOCK_FINAL_EXPIRY: Final = Promise(
    name="lock.final_expiry",
    sentence="An expired lock cannot be extended",
    needs=(QUESTION, TTL, "final_expiry"),
    testable_with=(EXPIRES_SOON,),
    situation="an extension or a check long after the expiry, while nobody else wants the lock",
    rules=(
        BuiltInRule(
            "kingslayer.checkers.leases.lifetimes:late_expiry", scope=RuleScope.LEASE, needs=("final_expiry",), rank=3
        ),
    ),
    reading=Code("kingslayer.checkers.evidence.holds:final_expiry"),
    broken_by=("late expiry",),
    rules_out=Freedom.ENDS_LATE,
)
LOCK_TOKENS: Final = Promise(
    name="lock.tokens",
    sentence="Fencing tokens grow",
    situation="two grants of one lock with tokens",
    rules=(
        BuiltInRule("kingslayer.checkers.locks.checker:wrong_tokens"),
        BuiltInRule("kingslayer.checkers.locks.checker:stale_writes"),
    ),
    reading=Code("kingslayer.checkers.evidence.holds:tokens"),
    broken_by=("broken fencing",),
    is_discovered=True,
)
LOCK_WAITER: Final = Promise(
    name="lock.waiter",
    sentence="A waiter gets a free lock",
    situation="a grant to a client that began to wait while another one held the lock",
    rules=(JudgedBy("kingslayer.checkers.locks.answers:HoldAnswers"),),
    reading=Code("kingslayer.checkers.evidence.holds:waiter"),
    broken_by=("waiter not woken",),
    is_discovered=True,
)


LOCK: Final = BuiltIn(
    "lock",
    {
        "acquire": Operation("key", "ttl_s", role=Role.TAKE, waits=True),
        "try_acquire": Operation("key", "ttl_s", role=Role.TAKE),
        "extend": Operation("grant", "ttl_s", role=Role.RENEW),
        "release": Operation("grant", role=Role.END),
        "is_held": Operation("grant", role=Role.READ),
    },
    protocol=Lock,
    specification=HOLD_SPECIFICATION,
    reading=Code("kingslayer.checkers.locks.evidence:read_holds"),
    promises=(
        LOCK_EXCLUSION,
        LOCK_LASTS,
        LOCK_RELEASE,
        LOCK_EXPIRY,
        LOCK_DISCONNECT,
        LOCK_STAYS_ENDED,
        LOCK_FINAL_EXPIRY,
        LOCK_TOKENS,
        LOCK_WAITER,
    ),
    workloads={"lock": Code("kingslayer.workloads.holds.lock:LockWorkload")},
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_lock"),
        trial=Code("kingslayer.harness.cluster.trial.facets:try_lock"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_LOCK"),
        channel=Code("kingslayer.clusters.systems.described.http_client:LockChannel"),
        sharing_probe=Code("kingslayer.clusters.systems.described.shared_state:OF_LOCK"),
    ),
    rank=4,
    traits=[Trait.CORE, Trait.SCRIPTED, Trait.EXPIRING, Trait.HANDOUTS, Trait.EXCLUSIVE],
    emulated="acquire",
    grant_placeholders=("grant.id", "grant.token"),
    session_trial_ttl_s=3.0,
    suggestion=Addition(
        "If the server has locks, the workload `lock` checks that one client at a time holds each.",
        "[client.lock]\n"
        'try_acquire = { request = "POST /locks/{key}?ttl={ttl_s}", result = { id = "/id" }, no = 409 }\n'
        'release = { request = "DELETE /locks/{grant.key}?id={grant.id}", no = 409 }',
        "features",
    ),
    template="lock_service",
)
