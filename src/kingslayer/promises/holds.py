"""The promises of locks, elections and leases."""

from __future__ import annotations

from typing import Final

from kingslayer.promises.facts import CONNECTION, NO_DELAY, NO_TTL, QUESTION, SHORT_TTL, TTL
from kingslayer.promises.row import Condition, Promise

EXPIRES_SOON: Final = Condition(SHORT_TTL, "configure a time to live of a few seconds, and give it as ttl_s")
_FREED_AT_ONCE: Final = Condition(NO_DELAY, "use a time to live that is longer than lock_delay_s, or remove that key")

LOCK_EXCLUSION: Final = Promise(
    name="lock.exclusion",
    sentence="One client at a time holds a lock",
    workloads=("lock",),
    situation="a request while another client holds the lock",
    broken_by=("double grant", "early grant"),
)
LOCK_LASTS: Final = Promise(
    name="lock.lasts",
    sentence="A holder keeps its lock for as long as it was promised",
    workloads=("lock",),
    situation="a request of the rightful holder",
    broken_by=("lost early", "denied"),
)
LOCK_RELEASE: Final = Promise(
    name="lock.release",
    sentence="A released lock can be taken",
    workloads=("lock",),
    testable_with=(_FREED_AT_ONCE,),
    situation="a grant after a release, before the released lock would have expired",
    broken_by=("not freed",),
)
LOCK_EXPIRY: Final = Promise(
    name="lock.expiry",
    sentence="An abandoned lock can be taken eventually",
    workloads=("lock",),
    needs=(TTL,),
    testable_with=(EXPIRES_SOON,),
    situation="a grant after the holder went silent",
)
LOCK_DISCONNECT: Final = Promise(
    name="lock.disconnect",
    sentence="A lock can be taken after its holder has disconnected",
    workloads=("lock",),
    needs=(CONNECTION, NO_TTL),
    testable_with=(Condition("try_acquire", "describe try_acquire"),),
    situation="a grant after the holder closed its connection",
)
LOCK_STAYS_ENDED: Final = Promise(
    name="lock.stays_ended",
    sentence="A former holder is told that its lock has ended",
    workloads=("lock",),
    needs=(QUESTION, TTL),
    testable_with=(EXPIRES_SOON,),
    situation="an extension or a check of a lock that has ended",
    broken_by=("revived",),
)
LOCK_FINAL_EXPIRY: Final = Promise(
    name="lock.final_expiry",
    sentence="An expired lock cannot be extended",
    workloads=("lock",),
    needs=(QUESTION, TTL, "final_expiry"),
    testable_with=(EXPIRES_SOON,),
    situation="an extension or a check long after the expiry, while nobody else wants the lock",
    broken_by=("late expiry",),
)
LOCK_TOKENS: Final = Promise(
    name="lock.tokens",
    sentence="Fencing tokens grow",
    workloads=("lock",),
    situation="two grants of one lock with tokens",
    broken_by=("broken fencing",),
    is_discovered=True,
)
LOCK_WAITER: Final = Promise(
    name="lock.waiter",
    sentence="A waiter gets a free lock",
    workloads=("lock",),
    situation="a grant to a client that began to wait while another one held the lock",
    broken_by=("waiter not woken",),
    is_discovered=True,
)
OF_LOCKS: Final = (
    LOCK_EXCLUSION,
    LOCK_LASTS,
    LOCK_RELEASE,
    LOCK_EXPIRY,
    LOCK_DISCONNECT,
    LOCK_STAYS_ENDED,
    LOCK_FINAL_EXPIRY,
    LOCK_TOKENS,
    LOCK_WAITER,
)

ELECTION_EXCLUSION: Final = Promise(
    name="election.exclusion",
    sentence="One candidate leads at a time",
    workloads=("election",),
    situation="a campaign while another candidate leads",
    broken_by=("two leaders at once",),
)
ELECTION_LASTS: Final = Promise(
    name="election.lasts",
    sentence="A leader stays in office for as long as it renews",
    workloads=("election",),
    needs=("renew",),
    situation="a request of the rightful leader",
    broken_by=("lost early",),
)
ELECTION_RELEASE: Final = Promise(
    name="election.release",
    sentence="Another candidate can win after a resignation",
    workloads=("election",),
    needs=("resign",),
    testable_with=(_FREED_AT_ONCE,),
    situation="a victory after a resignation, before the old leadership would have expired",
    broken_by=("not freed", "led after it resigned"),
)
ELECTION_EXPIRY: Final = Promise(
    name="election.expiry",
    sentence="Another candidate can win after the leader went silent",
    workloads=("election",),
    needs=(TTL,),
    testable_with=(EXPIRES_SOON,),
    situation="a victory after the leader went silent",
    broken_by=("late expiry",),
)
ELECTION_STAYS_ENDED: Final = Promise(
    name="election.stays_ended",
    sentence="A former leader is told that it does not lead any more",
    workloads=("election",),
    needs=("renew", TTL),
    testable_with=(EXPIRES_SOON,),
    situation="a renewal of a leadership that has ended",
    broken_by=("revived",),
)
ELECTION_TERMS: Final = Promise(
    name="election.terms",
    sentence="Terms grow, and each has one leader",
    workloads=("election",),
    needs=("terms",),
    situation="two leaders of one election, one after the other",
    broken_by=("two leaders in one term", "term went back"),
)
ELECTION_OBSERVERS: Final = Promise(
    name="election.observers",
    sentence="Observers are told the leader while its leadership is valid",
    workloads=("election",),
    needs=("leader",),
    situation="an observer asks while a candidate leads",
    broken_by=("never a candidate", "lost early"),
)
ELECTION_WAITER: Final = Promise(
    name="election.waiter",
    sentence="A waiting candidate wins when nobody leads",
    workloads=("election",),
    situation="a victory of a candidate that began to wait while another one led",
    broken_by=("waiter not woken",),
    is_discovered=True,
)
OF_ELECTIONS: Final = (
    ELECTION_EXCLUSION,
    ELECTION_LASTS,
    ELECTION_RELEASE,
    ELECTION_EXPIRY,
    ELECTION_STAYS_ENDED,
    ELECTION_TERMS,
    ELECTION_OBSERVERS,
    ELECTION_WAITER,
)

LEASE_LASTS: Final = Promise(
    name="lease.lasts",
    sentence="A lease lasts for its time to live after each renewal",
    workloads=("lease",),
    situation="a request about a valid lease",
    broken_by=("lost early", "denied", "value never attached"),
)
LEASE_STAYS_ENDED: Final = Promise(
    name="lease.stays_ended",
    sentence="A lease that has ended stays ended",
    workloads=("lease",),
    situation="a request about a lease that was revoked",
    broken_by=("revived",),
    is_discovered=True,
)
LEASE_FINAL_EXPIRY: Final = Promise(
    name="lease.final_expiry",
    sentence="A lease ends when nobody renews it",
    workloads=("lease",),
    needs=("final_expiry",),
    testable_with=(EXPIRES_SOON,),
    situation="a request long after the expiry",
    broken_by=("late expiry",),
)
OF_LEASES: Final = (LEASE_LASTS, LEASE_STAYS_ENDED, LEASE_FINAL_EXPIRY)
