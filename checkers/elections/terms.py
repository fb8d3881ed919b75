"""Terms with two leaders, and the words for who was seen as leader. Shared by the checkers of leaders."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from kingslayer.api.facet_values import UNNUMBERED
from kingslayer.checkers.findings import Finding, events_of
from kingslayer.checkers.words import seconds
from kingslayer.history.leaders import CAMPAIGN, WATCH, Sighting
from kingslayer.history.op import ELECTED, STATUS, freeze


def two_in_one_term(sightings: Iterable[Sighting]) -> Iterator[Finding]:
    """Yield a finding for each term with more than one leader.

    Args:
        sightings: each shows a leader and its term as they were at one moment.
    """
    leaders_by_term: dict[tuple[object, int], dict[str, Sighting]] = {}
    for sighting in sorted(sightings, key=lambda sighting: sighting.end_ns):
        known = leaders_by_term.setdefault((freeze(sighting.election), sighting.term), {})
        before = known.get(sighting.leader)
        if before is None or (sighting.itself and not before.itself):  # a leader's own answer is the best evidence
            known[sighting.leader] = sighting

    for leaders in leaders_by_term.values():
        if len(leaders) < 2:
            continue
        leader, other = sorted(leaders.values(), key=lambda sighting: (not sighting.itself, sighting.end_ns))[:2]
        first_time, second_time = seconds(leader.end_ns, other.end_ns)
        summary = f"{saw(leader)} at {leader.line or first_time}, but {saw(other)} at {other.line or second_time}"
        summary += ": a term has at most one leader"
        yield Finding("two leaders in one term", summary, events_of(leader, other), leader.election)


def saw(sighting: Sighting) -> str:
    """Return who saw which leader, as a clause such as "n1 reported that n2 is the leader of term 3"."""
    who = sighting.observer
    of_term = leader_of(sighting.term)
    if sighting.how == CAMPAIGN:
        return f"{who} ({sighting.leader}) became {of_term}"
    how = {STATUS: "reported", ELECTED: "logged", WATCH: "saw in its watch"}.get(sighting.how, "was told")
    return f"{who} {how} that {'it' if sighting.itself else sighting.leader} is {of_term}"


def leader_of(term: int | None) -> str:
    """Return "the leader of term 3"; only "the leader" if the service has no terms."""
    return "the leader" if term in (None, UNNUMBERED) else f"the leader of term {term}"
