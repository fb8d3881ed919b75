"""What a leader knows of each node's log and sends to it, and the rule that commits entries."""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import Final

from kingslayer.coordinator.raft.log import RaftLog
from kingslayer.coordinator.raft.members import JOINING, Configuration
from kingslayer.coordinator.raft.messages import AppendEntries, AppendReply, Install, Snapshot

ENTRIES_MAX: Final = 1024
"""How many entries one message has at most."""
UNANSWERED_MAX: Final = 4096
"""A follower that has not answered for this many entries gets no more for the moment."""
STALLS_MAX: Final = 6
"""The stalls after which a leader probes a follower without a new entry. They last two election timeouts."""

_MATCH: Final[Callable[[FollowerProgress], int]] = attrgetter("match")
_ROUND: Final[Callable[[FollowerProgress], int]] = attrgetter("round")


class FollowerProgress:
    """What a leader knows of one node.

    Attributes:
        match: the node has stored the leader's log up to this index. It only grows.
        next: the first index that was not sent yet.
        is_probing: the leader does not know where the logs match, and sends one message at a time to find out.
        is_waiting: while probing, such a message is on its way.
        stalls: while probing, how many calls of `resend_lost` in a row have found that no probe was sent.
        was_heard: the node answered since the last check of the quorum.
        round: the newest round of heartbeats that the node answered.
        told: the node was told that everything up to this index is committed.
    """

    def __init__(self, following: int) -> None:
        self.match = 0
        self.next = following
        self.is_probing = True
        self.is_waiting = False
        self.stalls = 0
        self.was_heard = True
        self.round = 0
        self.told = 0
        self._match_before = -1

    @property
    def can_send(self) -> bool:
        """Whether the node should get more entries now."""
        return not self.is_waiting if self.is_probing else self.next - self.match <= UNANSWERED_MAX

    def accepted(self, index: int) -> None:
        """Note that the node has stored everything up to `index`."""
        if index > self.match:
            self.match = index
        if self.is_probing and index >= self.next - 1:  # an answer to a heartbeat can tell less than that
            self.is_probing = False
            self.is_waiting = False
        if self.next <= self.match:
            self.next = self.match + 1

    def refused(self, refused: int, last_possible: int) -> None:
        """Go back after the entry before `next` did not match (§3.5).

        Args:
            refused: the index that did not match. An answer to an older message says nothing new.
            last_possible: the logs may match up to here.
        """
        if refused <= self.match or (self.is_probing and refused != self.next - 1):
            return
        self.is_probing = True
        self.is_waiting = False
        self.next = max(self.match, min(last_possible, refused - 1)) + 1

    def sends_snapshot(self, index: int) -> None:
        """Note that a snapshot up to this entry is on its way. Nothing else is sent before it has arrived."""
        self.is_probing = True
        self.is_waiting = True
        self.next = index + 1

    def resend_lost(self) -> None:
        """Send again what was not answered since the last call: it may have been lost."""
        self.stalls = self.stalls + 1 if self.is_probing and not self.is_waiting else 0
        if self.is_probing:
            self.is_waiting = False
        elif self.next > self.match + 1 and self.match == self._match_before:
            self.is_probing = True
            self.next = self.match + 1
        self._match_before = self.match


class Replication:
    """The logs of all nodes, as their leader knows them during one term.

    Args:
        me: the leader.
        term: the term in which it leads.
        log: its own.
        configuration: the members.
    """

    def __init__(self, me: int, term: int, log: RaftLog, configuration: Configuration) -> None:
        self.nodes = {me: FollowerProgress(log.last + 1)}
        self._me = me
        self._term = term
        self._log = log
        self._before = log.last
        self._last_at_heartbeat = self._before
        self.configure(configuration)

    def configure(self, configuration: Configuration) -> None:
        """Change the members."""
        self._configuration = configuration
        for member in configuration.members:
            self.nodes.setdefault(member, FollowerProgress(self._log.last + 1))
        self._counted = self.counted()
        self._other_voters = sorted(configuration.voters - {self._me})
        self._majority = len(configuration.voters) // 2 + 1

    def heartbeat(self, member: int, commit: int, number: int) -> AppendEntries:
        """Tell a follower what is committed. The message refers to an entry that the follower has for certain.

        Args:
            member: the follower.
            commit: the leader's commit index.
            number: the number of the round; 0 if the follower need not answer.
        """
        node = self.nodes[member]
        node.told = commit if commit < node.match else node.match
        known = node.match if node.match >= self._log.base else 0  # all logs match before the first entry
        return AppendEntries(self._term, number, known, self._log.term(known) or 0, commit, ())

    def idle(self, members: list[int]) -> list[int]:
        """Return the members that need a heartbeat: they have stored no entry that was added since the last call."""
        before = self._last_at_heartbeat
        self._last_at_heartbeat = self._log.last
        return [member for member in members if self.nodes[member].match <= before]

    def quickest(self) -> list[int]:
        """Return the voters that answered the newest rounds: just enough to make a majority with this leader."""
        voters = sorted(self._other_voters, key=lambda member: -self.nodes[member].round)
        return voters[: self._majority - (self._me in self._configuration.voters)]

    def next_message(self, member: int, commit: int, snapshot: Snapshot | None) -> AppendEntries | Install | None:
        """Return the next entries for a follower, which need not be on the leader's disk before (§10.2.1).

        If there are none, tell it at once what was committed: its clients wait for that. None: it knows everything.
        """
        node = self.nodes[member]
        # No entry follows a snapshot of the whole log. If that is lost, only a probe without entries can find out.
        has_message = node.next <= self._log.last or (node.is_probing and node.stalls >= STALLS_MAX)
        if not (has_message and node.can_send):
            return self.heartbeat(member, commit, 0) if node.told < commit and node.told < node.match else None
        if node.next <= self._log.base and snapshot is not None:
            node.sends_snapshot(snapshot.index)
            return Install(self._term, *snapshot)
        previous = node.next - 1
        entries = self._log.between(previous, previous + ENTRIES_MAX)
        node.told = commit
        if node.is_probing:
            node.is_waiting = True
        else:
            node.next += len(entries)
        return AppendEntries(
            self._term, self.nodes[self._me].round, previous, self._log.term(previous) or 0, commit, entries
        )

    def on_reply(self, source: int, reply: AppendReply) -> None:
        """Take over what a follower says of its log."""
        node = self.nodes.get(source)
        if node is None:
            return  # it was removed before this term
        node.was_heard = True
        if reply.round > node.round:
            node.round = reply.round
        if reply.refused:
            node.refused(reply.refused, self._log.last_before(reply.index, reply.index_term))
        else:
            node.accepted(reply.index)

    def caught_up(self) -> int | None:
        """Return a joining member that has stored what was in the log at the last call (§4.2.1), if there is one."""
        before = self._before
        self._before = self._log.last
        members = self._configuration.members
        return next(
            (member for member in members if members[member].role == JOINING and self.nodes[member].match >= before),
            None,
        )

    def most_advanced(self) -> int | None:
        """Return the best successor: the other voter with the longest log; None if there is no other."""
        return max(self._other_voters, key=lambda member: self.nodes[member].match, default=None)

    def committed(self, term: int) -> int:
        """Return the index up to which the log is committed, as far as this term's leader can tell.

        Only an entry of the leader's own term is committed by counting. It commits all entries before it (§3.6.2).
        """
        index = self.stored_by_majority()
        return index if self._log.term(index) == term else 0

    def stored_by_majority(self) -> int:
        """Return the last index that a majority has stored."""
        return sorted(map(_MATCH, self._counted))[-self._majority]

    def answered_by_majority(self) -> int:
        """Return the newest round of heartbeats that a majority has answered (§6.4)."""
        return sorted(map(_ROUND, self._counted))[-self._majority]

    def heard_from_majority(self) -> bool:
        """Say whether a majority answered since the last call (§6.2)."""
        heard = sum(node.was_heard for node in self._counted)
        for node in self.nodes.values():
            node.was_heard = False
        return heard >= self._majority

    def counted(self) -> list[FollowerProgress]:
        """Return the nodes that count for a majority. A leader that has removed itself does not (§4.2.2)."""
        return [self.nodes[member] for member in self._configuration.voters]
