"""The primitive `election`: one of many candidates leads at a time."""

from __future__ import annotations

from typing import Final

from kingslayer.api.facets import Election
from kingslayer.history.kinds import Freedom
from kingslayer.primitives.built_in import BuiltIn, ClientCode
from kingslayer.primitives.operation import Operation, Role
from kingslayer.primitives.primitive import Trait
from kingslayer.promises.code import Code
from kingslayer.promises.facts import (
    TTL,
)
from kingslayer.promises.holds import EXPIRES_SOON, FREED_AT_ONCE, HOLD_SPECIFICATION
from kingslayer.promises.row import Promise
from kingslayer.promises.rule import ALWAYS, LIVENESS, BuiltInRule, JudgedBy, RuleScope

ELECTION_EXCLUSION: Final = Promise(
    name="election.exclusion",
    sentence="One candidate leads at a time",
    situation="a campaign while another candidate leads",
    rules=(BuiltInRule("kingslayer.checkers.elections.checker:leaders_at_once", rank=4),),
    reading=Code("kingslayer.checkers.evidence.holds:exclusion"),
    broken_by=("two leaders at once",),
    rules_out=Freedom.ENDS_EARLY,
)
ELECTION_LASTS: Final = Promise(
    name="election.lasts",
    sentence="A leader stays in office for as long as it renews",
    needs=("renew",),
    situation="a request of the rightful leader",
    rules=(BuiltInRule("kingslayer.checkers.leases.lifetimes:early_end", scope=RuleScope.LEASE, needs=ALWAYS, rank=1),),
    reading=Code("kingslayer.checkers.evidence.holds:lasts"),
    broken_by=("lost early", "denied"),
    rules_out=Freedom.ENDS_EARLY,
)
ELECTION_RELEASE: Final = Promise(
    name="election.release",
    sentence="Another candidate can win after a resignation, within a second and three tries",
    needs=("resign",),
    testable_with=(FREED_AT_ONCE,),
    situation="a victory after a resignation, before the old leadership would have expired",
    rules=(
        HOLD_SPECIFICATION,
        BuiltInRule("kingslayer.checkers.elections.checker:after_resigning", needs=ALWAYS, rank=3),
    ),
    reading=Code("kingslayer.checkers.evidence.holds:release"),
    broken_by=("not freed", "led after it resigned"),
)
ELECTION_EXPIRY: Final = Promise(
    name="election.expiry",
    sentence="A silent leader can be replaced within twice its time to live and about a minute",
    needs=(TTL,),
    testable_with=(EXPIRES_SOON,),
    situation="a victory after the leader went silent",
    rules=(HOLD_SPECIFICATION, LIVENESS),
    reading=Code("kingslayer.checkers.evidence.holds:expiry"),
    broken_by=("late expiry",),
    rules_out=Freedom.ENDS_LATE,
)
ELECTION_STAYS_ENDED: Final = Promise(
    name="election.stays_ended",
    sentence="A former leader cannot renew its leadership",
    needs=("renew", TTL),
    testable_with=(EXPIRES_SOON,),
    situation="a renewal of a leadership that has ended",
    rules=(
        BuiltInRule("kingslayer.checkers.leases.lifetimes:revival", scope=RuleScope.LEASE, needs=ALWAYS, rank=2),
        BuiltInRule("kingslayer.checkers.elections.checker:replaced_leaders", needs=ALWAYS),
    ),
    reading=Code("kingslayer.checkers.evidence.holds:stays_ended"),
    broken_by=("revived",),
)
ELECTION_TERMS: Final = Promise(
    name="election.terms",
    sentence="Terms grow, and each has one leader",
    needs=("terms",),
    situation="two leaders of one election, one after the other",
    rules=(BuiltInRule("kingslayer.checkers.elections.checker:wrong_terms", rank=1),),
    reading=Code("kingslayer.checkers.evidence.holds:tokens"),
    broken_by=("two leaders in one term", "term went back"),
)
ELECTION_OBSERVERS: Final = Promise(
    name="election.observers",
    sentence="Observers are told the leader while its leadership is valid",
    needs=("leader",),
    situation="an observer asks while a candidate leads",
    rules=(
        BuiltInRule("kingslayer.checkers.elections.checker:without_campaign", needs=ALWAYS, rank=2),
        BuiltInRule("kingslayer.checkers.elections.checker:unseen_leaders", needs=ALWAYS, rank=5, names_promise=True),
    ),
    reading=Code("kingslayer.checkers.evidence.holds:observers"),
    broken_by=("never a candidate", "lost early"),
)
ELECTION_WAITER: Final = Promise(
    name="election.waiter",
    sentence="A waiting candidate wins when nobody leads",
    situation="a victory of a candidate that began to wait while another one led",
    rules=(JudgedBy("kingslayer.checkers.locks.answers:HoldAnswers"),),
    reading=Code("kingslayer.checkers.evidence.holds:waiter"),
    broken_by=("waiter not woken",),
    is_discovered=True,
)

ELECTION: Final = BuiltIn(
    "election",
    {
        "campaign": Operation("election", "candidate", "ttl_s", role=Role.TAKE, waits=True),
        "renew": Operation("election", "leadership", role=Role.RENEW),
        "resign": Operation("election", "leadership", role=Role.END),
        "leader": Operation("election", role=Role.READ),
        "watch": Operation("election", role=Role.READ, waits=True),
    },
    protocol=Election,
    specification=HOLD_SPECIFICATION,
    reading=Code("kingslayer.checkers.locks.evidence:read_holds"),
    promises=(
        ELECTION_EXCLUSION,
        ELECTION_LASTS,
        ELECTION_RELEASE,
        ELECTION_EXPIRY,
        ELECTION_STAYS_ENDED,
        ELECTION_TERMS,
        ELECTION_OBSERVERS,
        ELECTION_WAITER,
    ),
    workloads={"election": Code("kingslayer.workloads.holds.election:ElectionWorkload")},
    client=ClientCode(
        first_calls=Code("kingslayer.clusters.systems.described.facet_calls:use_election"),
        trial=Code("kingslayer.harness.cluster.trial.facets:try_election"),
        changes=Code("kingslayer.harness.cluster.trial.changes:OF_ELECTION"),
        channel=Code("kingslayer.clusters.systems.described.http_client:ElectionChannel"),
        sharing_probe=Code("kingslayer.clusters.systems.described.shared_state:OF_ELECTION"),
    ),
    rank=8,
    traits=[Trait.CORE, Trait.SCRIPTED, Trait.EXPIRING, Trait.HANDOUTS, Trait.EXCLUSIVE],
    emulated="watch",
    grant_placeholders=("leadership.term",),
    session_trial_ttl_s=2.0,
)
