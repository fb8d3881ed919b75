"""The checker of elections: one leader at a time, whose term is greater than all before.

Each campaign that a client wins begins a hold, whose token is its term.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import accumulate, chain
from typing import Any, NamedTuple

import msgspec

from kingslayer.api.facet_values import UNNUMBERED
from kingslayer.api.features import FULL, Features
from kingslayer.checkers.elections.terms import leader_of, saw, two_in_one_term
from kingslayer.checkers.findings import Finding, events_of, verdict_of
from kingslayer.checkers.leases.holds import (
    ELECTIONS,
    both_held,
    certain_holds,
    contended_requests,
    holds,
    overtaken_tokens,
    replaced_holders,
)
from kingslayer.checkers.leases.lifetimes import LeaseHold, LeaseReading, QuietPeriods
from kingslayer.checkers.leases.unsafe_writes import unsafe_writes
from kingslayer.checkers.locks.hold import conflicts
from kingslayer.checkers.locks.kept import anomalies_of_holds
from kingslayer.checkers.promise_rules import PromiseRules
from kingslayer.checkers.words import seconds
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.leaders import CAMPAIGN, LEADER, WATCH, Sighting, of_clients
from kingslayer.history.op import freeze
from kingslayer.history.verdict import Verdict
from kingslayer.primitives.election import ELECTION, ELECTION_TERMS
from kingslayer.primitives.registry import resolve
from kingslayer.promises.rule import RuleScope


class Candidate(msgspec.Struct):
    """The value with which a campaign is invoked."""

    id: str


class ElectionReading(NamedTuple):
    """What the rules read of one election. `led` has those of the holds in which a client certainly led."""

    sightings: Sequence[Sighting]
    campaigns: dict[str, RecordedOperation]
    leader_reads: Sequence[RecordedOperation]
    holds: Sequence[LeaseHold]
    led: Sequence[LeaseHold]


class Elections:
    """An election has one leader at a time. Each leader has campaigned, and its term is greater than all before.

    Operations, with the election as key: `campaign` with {"id", "ttl_s"} returns these and "term"; `renew` and `resign`
    return {"held"}; `leader` returns {"id", "term"} or nothing; `watch` returns a list of events with "id" and "term".
    Each campaign has an id of its own.

    Detects:

    - "two leaders in one term".
    - "term went back": a campaign or `leader` returned an older term than somebody knew before it was called, or the
      terms in one watch decrease.
    - "never a candidate": the campaign of a leader had not begun, or had certainly failed.
    - "led after it resigned".
    - "two leaders at once": a client was elected while another one certainly led.
    - "lost early": while a client certainly led, it was refused, or somebody was told of another leader or of none.
      "denied": the same for a leader whose later renewal succeeded.
    - "revived": a renewal succeeded after the resignation, or after another client had won.

    A valid verdict reports writes that no leadership with a TTL can prevent: see leases/unsafe_writes.py.

    Cannot detect: a watch that omits a leader, or reports it late; two leaders whose campaigns have unknown outcomes.

    Cost: O(n log n) in the operations.

    Why it is sound: `leader` and a won campaign take effect at one moment between call and reply. So they know of every
    term that anybody had been told before the call. A watch may be late, so it is compared only with itself.
    kingslayer.checkers.leases.lifetimes says how long a client certainly leads: the service has promised it all of that
    time, in its reply to the campaign or to a renewal.
    """

    name = "elections"

    def __init__(self, features: Features = FULL) -> None:
        self._features = features
        promised = resolve("election", features)
        self._has_terms = ELECTION_TERMS in promised
        self._rules = PromiseRules(ELECTION, promised)
        self._lease_rules = PromiseRules(ELECTION, promised, RuleScope.LEASE)

    def check(self, history: History) -> Verdict:
        """Decide every election.

        The verdict counts the campaigns that met a sitting leader, because only those could have shown two leaders.

        Raises:
            HistoryError: an operation's value is not what the workload election records.
        """
        held = holds(history, ELECTIONS, self._features)
        findings = anomalies_of_holds(history, self._findings(history, held), chain.from_iterable(held.values()))
        return verdict_of(
            self.name,
            findings,
            engine=self.name,
            proved=f"{'Each term had at most one leader, and no' if self._has_terms else 'No'} two clients "
            "led at the same time.",
            reasons=unsafe_writes(held.values()),
            situations={"contended_campaigns": contended_requests(history, (CAMPAIGN,), held.values())},
        )

    def findings(self, history: History) -> list[Finding]:
        """Return every anomaly."""
        return self._findings(history, holds(history, ELECTIONS, self._features))

    def _findings(self, history: History, held: dict[Any, list[LeaseHold]]) -> list[Finding]:
        """Apply each rule to each election. `held` has the holds by election."""
        elections: dict[Any, list[Sighting]] = defaultdict(list)
        for sighting in of_clients(history):
            elections[freeze(sighting.election)].append(sighting)
        campaigns, leader_reads = _calls(history)
        readings = []
        for key, sightings in elections.items():
            won = held.get(key, [])
            readings.append(ElectionReading(sightings, campaigns[key], leader_reads[key], won, certain_holds(won)))

        # A leader may renew an expired leadership that nobody else has taken, so no expiry is final or late.
        quiet = QuietPeriods(history)
        leases = (LeaseReading(hold, quiet, late_ns=0, is_final=False) for hold in chain.from_iterable(held.values()))
        return [*self._rules.findings(readings), *self._lease_rules.findings(leases)]


def _calls(history: History) -> tuple[dict[Any, dict[str, RecordedOperation]], dict[Any, list[RecordedOperation]]]:
    """Return, by election, the first campaign of each id that did not fail, and the successful calls of `leader`."""
    campaigns: dict[Any, dict[str, RecordedOperation]] = defaultdict(dict)
    leader_reads: dict[Any, list[RecordedOperation]] = defaultdict(list)
    for operation in history.operations((CAMPAIGN, LEADER)):
        invocation = operation.invocation
        outcome = operation.outcome
        if invocation.f == LEADER:
            if outcome == "ok":
                leader_reads[freeze(invocation.key)].append(operation)
        elif outcome != "fail":
            candidate = history.value(invocation, Candidate)
            campaigns[freeze(invocation.key)].setdefault(candidate.id, operation)
    return campaigns, leader_reads


def wrong_terms(reading: ElectionReading) -> Iterator[Finding]:
    """Find the terms that have two leaders, or that went back."""
    yield from two_in_one_term(reading.sightings)
    yield from older_terms(reading.sightings)
    yield from overtaken_tokens(reading.holds, "term went back", "term")


def replaced_leaders(reading: ElectionReading) -> Iterator[Finding]:
    """Find the former leaders that renewed after their successor had won."""
    return replaced_holders(reading.holds)


def older_terms(sightings: Sequence[Sighting]) -> Iterator[Finding]:
    """Find sightings of an older term than somebody knew before, or than the same watch showed before."""
    by_end = sorted(sightings, key=lambda sighting: sighting.end_ns)
    greatest = list(accumulate(by_end, _later_term))  # the greatest term so far, at each position
    ends = [sighting.end_ns for sighting in by_end]
    last_watched: Sighting | None = None
    for sighting in sightings:
        if sighting.how == WATCH:
            # A watch may lag behind, so it is compared only with itself. Its sightings share their events.
            if (
                last_watched is not None
                and last_watched.events is sighting.events
                and sighting.term < last_watched.term
            ):
                summary = (
                    f"{saw(last_watched)}, and after that {sighting.leader} of term {sighting.term}: terms only grow"
                )
                yield Finding("term went back", summary, sighting.events, sighting.election)
            last_watched = sighting
            continue

        ended_before = bisect_left(ends, sighting.begin_ns)
        if ended_before and sighting.term < greatest[ended_before - 1].term:
            # The previous answer is the better proof: no earlier fault can explain it.
            previous = by_end[ended_before - 1]
            is_newer = previous.how != WATCH and sighting.term < previous.term
            before = previous if is_newer else greatest[ended_before - 1]
            learned, asked = seconds(before.end_ns, sighting.begin_ns)
            summary = (
                f"{saw(before)} at {learned}, but {saw(sighting)}, although it asked later, at {asked}: terms only grow"
            )
            yield Finding("term went back", summary, events_of(before, sighting), sighting.election)


def _later_term(first: Sighting, other: Sighting) -> Sighting:
    return other if other.term > first.term else first


def without_campaign(reading: ElectionReading) -> Iterator[Finding]:
    """Find the first sighting of each leader whose campaign had not begun by then."""
    reported = set()
    for sighting in reading.sightings:
        campaign = reading.campaigns.get(sighting.leader)
        if sighting.leader in reported or (campaign is not None and campaign.begin_ns <= sighting.end_ns):
            continue
        reported.add(sighting.leader)
        (seen,) = seconds(sighting.end_ns)
        why = f"{sighting.leader} never campaigned, or its campaigns failed"
        events = [*sighting.events]
        if campaign is not None:
            why = f"the campaign of {sighting.leader} began only at {seconds(campaign.begin_ns)[0]}"
            events.append(campaign.invocation)
        summary = f"{saw(sighting)} at {seen}, but {why}"
        yield Finding("never a candidate", summary, events, sighting.election, wrong=sighting)


def after_resigning(reading: ElectionReading) -> Iterator[Finding]:
    """Find the answers of `leader` that name a leader after its resignation was acknowledged."""
    # If the service has no terms, a hold has None where a sighting has UNNUMBERED.
    resigned = {
        (hold.candidate, UNNUMBERED if hold.token is None else hold.token): hold
        for hold in reading.holds
        if hold.released
    }
    for sighting in reading.sightings:
        hold = resigned.get((sighting.leader, sighting.term)) if sighting.how == LEADER else None
        if hold is None:
            continue
        resignation = hold.released[0]
        if sighting.begin_ns > resignation.end_ns:
            asked, ended = seconds(sighting.begin_ns, resignation.end_ns)
            summary = f"{saw(sighting)} when it asked at {asked}, but {hold.who} had resigned by {ended}"
            yield Finding("led after it resigned", summary, events_of(resignation, sighting), sighting.election)


def leaders_at_once(reading: ElectionReading) -> Iterator[Finding]:
    """Find the clients that were elected while another one certainly led."""
    for reign, other in conflicts(reading.led):
        elected = seconds(other.since_ns, reign.since_ns, reign.until_ns)[0]
        summary = f"{other.who} was elected at {elected}, but {_led(reign, other.since_ns)}"
        yield both_held("two leaders at once", summary, reign, other)


def unseen_leaders(reading: ElectionReading) -> Iterator[Finding]:
    """Find the answers of `leader` that name another leader or none, although one client certainly led throughout."""
    reigns = reading.led
    begins_ns = [hold.since_ns for hold in reigns]
    for leader_read in reading.leader_reads:
        # Find the reign that contains the whole read.
        # Events of the same time may have happened in either order.
        begun_count = bisect_left(begins_ns, leader_read.begin_ns)
        if not begun_count or leader_read.end_ns >= reigns[begun_count - 1].until_ns:
            continue
        reign = reigns[begun_count - 1]
        value = leader_read.events[-1].value or {}
        leader = value.get("id")
        term = value.get("term")
        if leader is None and _may_have_lapsed(reign, leader_read):
            continue
        if (leader, term) != (reign.candidate, reign.token):
            asked, answered = seconds(leader_read.begin_ns, leader_read.end_ns)
            seen = "nobody leads" if leader is None else f"{leader} is {leader_of(term)}"
            summary = (
                f"{leader_read.who} asked at {asked} and was told by {answered} that {seen}, but "
                f"{_led(reign, leader_read.begin_ns, leader_read.end_ns)}"
            )
            yield Finding(
                "lost early", summary, events_of(leader_read, reign), reign.key, wrong=leader_read, holds=(reign.held,)
            )


def _may_have_lapsed(hold: LeaseHold, leader_read: RecordedOperation) -> bool:
    """Return whether a leadership may have expired before a read ended. A later renewal may still revive it."""
    earlier = [renewal for renewal in hold.renewals if renewal.end_ns <= leader_read.begin_ns]
    last_renewal = earlier[-1]
    return hold.exists_until_ns(last_renewal) <= leader_read.end_ns


def _led(hold: LeaseHold, *others_ns: int) -> str:
    """Write when a client certainly led, with enough decimals to tell these times from some others."""
    begin, end = seconds(hold.since_ns, hold.until_ns, *others_ns)[:2]
    return f"{hold.who} certainly led from {begin} {hold.certain().until(end)}"
