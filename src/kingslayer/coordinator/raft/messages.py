"""The entries of the log, and the messages that the nodes send to each other."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class LogEntry(NamedTuple):
    """An entry of the log.

    Attributes:
        term: the term of the leader that created it.
        index: its place in the log; the first entry has 1.
        data: what the entry says. Raft reads it only if it is a configuration: see members.py.
    """

    term: int
    index: int  # type: ignore[assignment]  # it hides a method of tuples that nobody needs
    data: bytes


class Snapshot(NamedTuple):
    """The state after an entry. It stands for the log up to there.

    Attributes:
        term, index: the term and the index of the last entry that the snapshot includes.
        data: the members' configuration as one line, and the state after it.
    """

    term: int
    index: int  # type: ignore[assignment]  # it hides a method of tuples that nobody needs
    data: bytes

    @property
    def configuration(self) -> bytes:
        """Who the members are."""
        return self.data.partition(b"\n")[0]

    @property
    def state(self) -> bytes:
        """The state. Raft does not read it."""
        return self.data.partition(b"\n")[2]


class VoteRequest(NamedTuple):
    """A candidate asks for a vote (§3.4).

    Attributes:
        term: the term in which it wants to lead.
        last_index, last_term: the index and the term of the last entry in its log.
        is_pre_vote: it only asks whether it would get the vote, and is still in the term before (§9.6).
        is_transfer: the leader itself asked this node to take over (§3.10).
    """

    term: int
    last_index: int
    last_term: int
    is_pre_vote: bool
    is_transfer: bool


class VoteReply(NamedTuple):
    """The answer to a VoteRequest.

    Attributes:
        term: the request's term if the vote is granted; otherwise the term of the node that refuses.
        is_granted: whether the candidate gets the vote.
        is_pre_vote: whether the request was a pre-vote.
    """

    term: int
    is_granted: bool
    is_pre_vote: bool


class AppendEntries(NamedTuple):
    """The leader sends entries; without entries it is a heartbeat (§3.5).

    Attributes:
        term: the term of the leader.
        round: the leader's newest round of heartbeats. The answer repeats it (§6.4). Without entries, 0 means that
            the leader only tells what is committed, and needs no answer.
        previous_index, previous_term: the index and the term of the entry before the first one.
        commit: everything up to this index is committed.
        entries: in the order of their indexes.
    """

    term: int
    round: int
    previous_index: int
    previous_term: int
    commit: int
    entries: Sequence[LogEntry]


class AppendReply(NamedTuple):
    """The answer to an AppendEntries.

    Attributes:
        term: the term of the node that answers.
        round: the round number of the AppendEntries.
        index: the log is the leader's up to this index. If the AppendEntries was refused: it may be, as far as this
            node can tell.
        index_term: the term of the entry at `index`, if the AppendEntries was refused.
        refused: the `previous_index` that did not match; 0 if the AppendEntries was accepted.
    """

    term: int
    round: int
    index: int  # type: ignore[assignment]  # it hides a method of tuples that nobody needs
    index_term: int
    refused: int


class Install(NamedTuple):
    """The leader sends its snapshot to a follower that lacks entries which the leader has dropped (§5.3).

    Attributes:
        term: the term of the leader.
        last_term, last_index, data: the snapshot.
    """

    term: int
    last_term: int
    last_index: int
    data: bytes


class TakeOver(NamedTuple):
    """The leader asks a follower to start an election at once (§3.10, TimeoutNow)."""

    term: int


Message = AppendEntries | AppendReply | VoteRequest | VoteReply | Install | TakeOver


def tells_its_term(message: Message) -> bool:
    """Say whether a node follows a newer term in this message at once. The term of a pre-vote has not begun."""
    return not (isinstance(message, VoteRequest) or (isinstance(message, VoteReply) and message.is_granted))
