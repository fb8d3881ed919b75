"""What the service stores about an election: who leads, and what happened. The rules for its changes are here, too."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Final, Literal

import msgspec

from kingslayer.addons.team.leases.roster import Agent

EVENTS_MAX: Final = 50
NOTES_CHARS_MAX: Final = 10_000


class LeadershipEvent(msgspec.Struct, frozen=True):
    """Something that happened.

    Attributes:
        at_s: the time of day on the leader's machine, in seconds since 1970.
        epoch: the epoch of the leader that wrote it down.
        text: what.
    """

    at_s: float
    epoch: int
    text: str


class Term(msgspec.Struct, frozen=True):
    """The time of one leader: its epoch, its name, and the time of day at which it was elected."""

    epoch: int
    leader: str
    at_s: float


class LeaderEvent(msgspec.Struct, frozen=True):
    """A change of who leads.

    Attributes:
        type: "elected": the first leader, or the last one again. "changed": another agent than the last one leads.
            "resigned": the leader has stepped down, or its lease has ended.
        agent, epoch: the name and the epoch of that leader.
        at_s: the time of day, in seconds since 1970.
    """

    type: Literal["elected", "changed", "resigned"]
    agent: str
    epoch: int
    at_s: float


class LeaderState(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state of an election.

    Attributes:
        name: the name of the election.
        epoch: the epoch of the last leader. Each leader has a greater one than all before it.
        agent: who leads; None if nobody does.
        since_s: the time of day on its machine when it was elected, in seconds since 1970.
        lease_s: if it is silent for this long, another agent can lead.
        key: exists as long as its lease; "" after the leader has said goodbye.
        needs: what the leader should be able to do.
        wish: why somebody asked for another leader; "" if nobody did.
        notes: what the leader wants its successor to know.
        events: the last ones, the oldest first.
        terms: the last leaders, the oldest first.
        votes: by agent, the candidate for whom it votes.
        successor: the candidate to whom the lead is to be handed over.
        free_s: by machine, one lease after a candidate there found the key gone, on that machine's clock belief.now_s.
    """

    name: str
    epoch: int = 0
    agent: str | None = None
    since_s: float | None = None
    lease_s: float | None = None
    key: str = ""
    needs: tuple[str, ...] = ()
    wish: str = ""
    notes: str = ""
    events: tuple[LeadershipEvent, ...] = ()
    terms: tuple[Term, ...] = ()
    votes: dict[str, str] = {}
    successor: str = ""
    free_s: dict[str, float] = {}

    def taken(self, agent: str, key: str, lease_s: float, at_s: float, epoch_min: int = 0) -> LeaderState:
        """Return the state after an agent was elected."""
        epoch = max(self.epoch + 1, epoch_min)
        terms = (*self.terms, Term(epoch, agent, at_s))[-EVENTS_MAX:]
        now = msgspec.structs.replace(
            self,
            epoch=epoch,
            agent=agent,
            since_s=at_s,
            lease_s=lease_s,
            key=key,
            wish="",
            terms=terms,
            successor="",
            free_s={},
        )
        return now.after(LeadershipEvent(at_s, epoch, f"{agent} leads"))

    def after(self, event: LeadershipEvent) -> LeaderState:
        """Return the state with one more event, unless it has this event already."""
        if event in self.events:
            return self
        return msgspec.structs.replace(self, events=(*self.events, event)[-EVENTS_MAX:])

    def voted(self, agent: str, candidate: str) -> LeaderState:
        """Return the state with an agent's vote replaced. An empty `candidate` withdraws the vote."""
        votes = {voter: vote for voter, vote in self.votes.items() if voter != agent}
        return msgspec.structs.replace(self, votes={**votes, agent: candidate} if candidate else votes)

    def without_voters(self, absent: Collection[str]) -> LeaderState:
        """Return the state without the votes of agents that have gone.

        A vote that has caused the pending request for another leader stays until the leader has answered the request.
        So a script may vote and exit at once.
        """
        votes = {
            voter: candidate
            for voter, candidate in self.votes.items()
            if voter not in absent or self.wish == wish_of_vote(voter, candidate)
        }
        return msgspec.structs.replace(self, votes=votes)

    def absent_voters(self, present: Sequence[Agent]) -> set[str]:
        """Return the voters that are not among these agents."""
        return self.votes.keys() - {agent.name for agent in present}

    def without_leader(self) -> LeaderState:
        """Return the state after the leader's lease has ended."""
        return msgspec.structs.replace(self, agent=None, since_s=None, lease_s=None)


def wish_of_vote(voter: str, candidate: str) -> str:
    """Return the reason that a vote stores in `LeaderState.wish`, so that the leader looks for a better candidate."""
    return f"{voter} votes for {candidate or 'nobody'}"


def best(
    candidates: Sequence[Agent], needs: Sequence[str], votes: Mapping[str, str] = {}, successor: str = ""
) -> str | None:
    """Return the name of the best candidate; None if there is none.

    The named successor is best. Then what counts is, in this order: doing more of what is needed, having more votes,
    being less busy, and having come first.
    """
    counted = Counter(votes.values())
    has_reports = any(agent.reports_load for agent in candidates)

    def rank(agent: Agent) -> tuple[bool, int, int, float, float, str]:
        lacking = len({*needs} - {*agent.can})
        load = agent.load if has_reports else int(agent.load)  # load averages alone change all the time
        return agent.name != successor, lacking, -counted[agent.name], load, agent.since_s, agent.name

    return min(candidates, key=rank).name if candidates else None
