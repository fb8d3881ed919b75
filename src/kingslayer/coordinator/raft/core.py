"""One node of a Raft cluster, as a state machine: inputs change it, and `take` returns what is to be done.

The order of the effects is what makes it safe: see Effects.
"""

from __future__ import annotations

from random import Random

from kingslayer.coordinator.raft.contract import Effects, RaftRole, RaftTiming, Saved, Vote
from kingslayer.coordinator.raft.log import RaftLog
from kingslayer.coordinator.raft.members import Change, Configuration, Configurations
from kingslayer.coordinator.raft.messages import (
    AppendEntries,
    AppendReply,
    Install,
    LogEntry,
    Message,
    Snapshot,
    TakeOver,
    VoteReply,
    VoteRequest,
    tells_its_term,
)
from kingslayer.coordinator.raft.reads import Read, UnconfirmedReads
from kingslayer.coordinator.raft.replication import Replication
from kingslayer.coordinator.raft.stored import Stored
from kingslayer.coordinator.raft.votes import Votes


class Raft:
    """One node.

    Args:
        me: its number.
        first: the members before the first entry of the log: none if this node joins a cluster that runs.
        saved: what was on its disk.
        random: for its timeouts.
        timing: the same on all nodes.
        log_type, members_type, votes_type, replication_type, reads_type: the classes of its parts. A deliberate bug
            replaces one.
    """

    def __init__(
        self,
        me: int,
        first: Configuration,
        saved: Saved,
        random: Random,
        timing: RaftTiming,
        *,
        log_type: type[RaftLog] = RaftLog,
        members_type: type[Configurations] = Configurations,
        votes_type: type[Votes] = Votes,
        replication_type: type[Replication] = Replication,
        reads_type: type[UnconfirmedReads] = UnconfirmedReads,
    ) -> None:
        self.me = me
        self.role = RaftRole.FOLLOWER
        self.term = saved.vote.term
        self.leader: int | None = None
        self.snapshot = saved.snapshot
        self.commit = 0 if saved.snapshot is None else saved.snapshot.index
        self._applied = self.commit
        self.log = log_type(saved.entries, self.commit, 0 if saved.snapshot is None else saved.snapshot.term)
        self.members = members_type(me, first, saved)
        self._votes = votes_type(saved.vote.voted_for)
        self._replication_type = replication_type
        self._reads_type = reads_type
        self._random = random
        self._timing = timing
        self._replication = replication_type(me, self.term, self.log, self.members.now)
        self._reads = reads_type()
        self._successor: int | None = None
        self._request: VoteRequest | None = None
        # A node that just started may ask early for votes: nobody who has a leader gives one.
        self._ticks_since_heartbeat = 0
        self._election_timeout = random.randrange(timing.heartbeat, timing.election)
        self._stored = Stored(self.log.last)
        self._saved = saved.vote
        self._has_new_snapshot = False
        self._new: list[LogEntry] = []
        self._now: list[tuple[int, Message]] = []
        self._promises: list[tuple[int, Message]] = []
        self._confirmed: list[tuple[Read, int]] = []

    # Inputs

    def tick(self) -> None:
        """Let time pass."""
        self._ticks_since_heartbeat += 1
        if self.role is RaftRole.LEADER:
            self._tick_leader()
        elif self._ticks_since_heartbeat >= self._election_timeout and self.members.may_lead:
            self._ask_for_votes(is_pre_vote=True)
        elif self._request is not None and self._ticks_since_heartbeat % self._timing.heartbeat == 0:
            self._send_requests(self._request)

    def step(self, source: int, message: Message) -> None:
        """Handle a message from another node."""
        if message.term > self.term and tells_its_term(message):
            self.follow(message.term, None)
        if type(message) is AppendReply:
            self._on_append_reply(source, message)
        elif type(message) is AppendEntries or type(message) is Install:
            self._on_leader(source, message)
        elif type(message) is VoteRequest:
            self._on_vote_request(source, message)
        elif type(message) is VoteReply:
            self._on_vote(source, message)
        elif message.term == self.term and self.role is RaftRole.FOLLOWER and self.members.may_lead:
            self._ask_for_votes(is_pre_vote=False, is_transfer=True)

    def propose(self, data: bytes) -> int | None:
        """Add an entry to the log. Return its index; None if this node does not lead, or hands its leadership over."""
        return self._add(data) if self._can_add else None

    def change_members(self, change: Change) -> None:
        """Change the members, if this node leads and can do it now, and if it is not done already.

        A leader that removes itself leads until this is committed, and does not count itself meanwhile (§4.2.2).
        """
        new = self.members.now.after(change)
        if self._can_add and new != self.members.now and self.members.can_change(self.commit):
            self._replication.configure(new)
            self._add(new.encode())

    def read(self, read: Read) -> None:
        """Ask for a linearizable read. It comes back in Effects.reads, unless this node does not lead."""
        if self.role is RaftRole.LEADER:
            self._reads.add(read)

    def stored(self) -> None:
        """Note that the disk has stored the entries of the oldest Effects with entries."""
        self._stored.written()
        if self.role is RaftRole.LEADER:
            self._replication.nodes[self.me].accepted(self._stored.last)
            self._commit()

    def stored_vote(self, vote: Vote) -> None:
        """Note that the disk has stored a vote. A candidate's own vote counts only then.

        Otherwise the only voter of a cluster could lead, lose its power, and vote for somebody else in the same term.
        """
        if self.role is RaftRole.CANDIDATE and vote == Vote(self.term, self.me):
            self._count_vote(self.me)

    def compact(self, data: bytes, kept: int) -> None:
        """Take a snapshot of the state, which has applied everything that was committed, and shorten the log.

        Args:
            data: the state.
            kept: how many of the entries before it stay, for followers that are a little behind.
        """
        term = self.log.term(self._applied)
        assert term is not None
        configuration = self.members.committed(self._applied).encode()
        self.snapshot = Snapshot(term, self._applied, configuration + b"\n" + data)
        self.log.drop(max(self.log.base, self._applied - kept))
        self._has_new_snapshot = True

    def hand_over(self) -> None:
        """Hand the leadership over to the follower with the longest log (§3.10)."""
        if self._can_add:
            self._successor = self._replication.most_advanced()
            self._ticks_since_heartbeat = 0
            self._finish_hand_over()

    def take(self) -> Effects:
        """Return what is to be done because of all inputs since the last call."""
        if self.role is RaftRole.LEADER:
            if self._reads.needs_round and self.can_read:
                self._send_heartbeats(self._replication.quickest())
            for member in self.members.others:
                if (message := self._replication.next_message(member, self.commit, self.snapshot)) is not None:
                    self._now.append((member, message))
        vote = None
        snapshot = None
        if self._saved != (self.term, self._votes.voted_for) or self._has_new_snapshot:
            vote = Vote(self.term, self._votes.voted_for)
            self._saved = vote
        if self._has_new_snapshot and self.snapshot is not None:
            snapshot = self.snapshot
            self._has_new_snapshot = False
            self._new = list(self.log.between(snapshot.index, self.log.last))
        if self._new or snapshot:
            self._stored.writes(self._new[-1].index if self._new else self.log.last)
        committed = self.log.between(self._applied, self.commit) if self._applied < self.commit else ()
        effects = Effects(vote, self._new, snapshot, self._now, self._promises, committed, self._confirmed)
        self._applied = self.commit
        self._new = []
        self._now = []
        self._promises = []
        self._confirmed = []
        return effects

    @property
    def _can_add(self) -> bool:
        """Whether this node leads, and does not hand its leadership over."""
        return self.role is RaftRole.LEADER and self._successor is None

    @property
    def takes_proposals(self) -> bool:
        """Whether this leader's log is on its disk, and it does not wait for a successor. More entries can wait."""
        return self._successor is None and self._stored.last >= self.log.last

    @property
    def can_read(self) -> bool:
        """Whether this leader has committed an entry of its own term, and so knows all committed entries (§6.4)."""
        return self.log.term(self.commit) == self.term

    # Elections

    def _ask_for_votes(self, *, is_pre_vote: bool, is_transfer: bool = False) -> None:
        """Become a candidate (§3.4); first in a pre-vote, which disturbs nobody who has a leader (§9.6)."""
        self.follow(self.term if is_pre_vote else self.term + 1, None)
        self.role = RaftRole.PRE_CANDIDATE if is_pre_vote else RaftRole.CANDIDATE
        if not is_pre_vote:
            self._votes.voted_for = self.me
        self._request = VoteRequest(
            self.term + is_pre_vote, self.log.last, self.log.last_term, is_pre_vote=is_pre_vote, is_transfer=is_transfer
        )
        self._votes.start_count(len(self.members.now.voters) // 2 + 1)
        self._send_requests(self._request)
        if is_pre_vote:
            self._count_vote(self.me)

    def _send_requests(self, request: VoteRequest) -> None:
        """Ask those who have not voted for this node. A candidate votes for itself, so its own vote must be stored."""
        waiting = [
            member
            for member in self.members.others
            if self.members.has_vote(member) and not self._votes.has_voted(member)
        ]
        (self._now if request.is_pre_vote else self._promises).extend((member, request) for member in waiting)

    def _on_vote_request(self, source: int, request: VoteRequest) -> None:
        """Vote for a candidate, or refuse and name the own term: a candidate that is behind must learn it."""
        is_granted = False
        if request.is_transfer or not self._has_leader:
            if request.is_pre_vote:
                is_granted = request.term > self.term and self._votes.is_up_to_date(request, self.log)
            else:
                if request.term > self.term:
                    self.follow(request.term, None)
                is_granted = request.term == self.term and self._votes.may_get_vote(source, request, self.log)
                if is_granted:
                    self._votes.voted_for = source
                    self._ticks_since_heartbeat = 0
        term = request.term if is_granted else self.term
        reply = VoteReply(term, is_granted=is_granted, is_pre_vote=request.is_pre_vote)
        (self._now if request.is_pre_vote else self._promises).append((source, reply))

    def _on_vote(self, source: int, reply: VoteReply) -> None:
        request = self._request
        if reply.is_granted and request and (reply.term, reply.is_pre_vote) == (request.term, request.is_pre_vote):
            self._count_vote(source)

    def _count_vote(self, voter: int) -> None:
        if self.members.has_vote(voter):
            self._votes.count(voter)
        if self._votes.is_majority:
            if self.role is RaftRole.PRE_CANDIDATE:
                self._ask_for_votes(is_pre_vote=False)
            elif self.role is RaftRole.CANDIDATE:
                self._lead()

    @property
    def _has_leader(self) -> bool:
        """Whether a leader was heard within the shortest timeout. Then nobody else gets a vote (§4.2.3)."""
        return self.role is RaftRole.LEADER or (
            self.leader is not None and self._ticks_since_heartbeat < self._timing.election
        )

    def follow(self, term: int, leader: int | None) -> None:
        """Become a follower, of a leader or of nobody yet."""
        if term > self.term:
            self.term = term
            self._votes.new_term()
        self.role = RaftRole.FOLLOWER
        self.leader = leader
        self._request = None
        self._successor = None
        self._ticks_since_heartbeat = 0
        self._election_timeout = self._random.randrange(self._timing.election, 2 * self._timing.election)

    # Leading

    def _lead(self) -> None:
        """Become the leader (§3.4)."""
        self.role = RaftRole.LEADER
        self.leader = self.me
        self._request = None
        self._ticks_since_heartbeat = 0
        self._replication = self._replication_type(self.me, self.term, self.log, self.members.now)
        self._reads = self._reads_type()
        self._replication.nodes[self.me].accepted(self._stored.last)
        self.start_term()
        self._send_heartbeats(self.members.others)

    def start_term(self) -> None:
        """Add an entry of the own term: only that commits those of earlier terms (§3.6.2, §6.4).

        It repeats the configuration. So nodes that join find it in the log, which begins with such an entry.
        """
        self._add(self.members.renewed.encode())

    def _add(self, data: bytes) -> int:
        entry = LogEntry(self.term, self.log.last + 1, data)
        self.log.add(entry)
        self.members.replace([entry])
        self._new.append(entry)
        return entry.index

    def _tick_leader(self) -> None:
        if self._ticks_since_heartbeat % self._timing.heartbeat == 0:
            self._send_heartbeats(self._replication.idle(self.members.others))
        if self._ticks_since_heartbeat % (self._timing.election // 3) == 0:
            for member in self.members.others:
                self._replication.nodes[member].resend_lost()
            if (joined := self._replication.caught_up()) is not None:
                self.change_members(("promote", joined))
        if self._ticks_since_heartbeat >= self._timing.election:
            self._successor = None  # whoever should have taken over did not
            self._ticks_since_heartbeat = 0
            self._replication.nodes[self.me].was_heard = True
            if not self._replication.heard_from_majority():
                self.follow(self.term, None)  # somebody else may lead by now (§6.2)

    def _send_heartbeats(self, members: list[int]) -> None:
        """Begin a round of heartbeats. If too few of these members answer it, a later round confirms its reads."""
        number = self._reads.start_round(self.commit if self.can_read else None)
        self._replication.nodes[self.me].round = number
        self._now += [(member, self._replication.heartbeat(member, self.commit, number)) for member in members]
        self._confirm_reads()

    def _on_append_reply(self, source: int, reply: AppendReply) -> None:
        if self.role is RaftRole.LEADER and reply.term == self.term:
            self._replication.on_reply(source, reply)
            self._confirm_reads()
            self._finish_hand_over()
            if reply.index > self.commit or self.me in self.members.now.former:
                self._commit()

    def _commit(self) -> None:
        """Commit what a majority has stored. If that removes this node, somebody else must lead (§4.2.2)."""
        if (index := self._replication.committed(self.term)) > self.commit:
            self.commit = index
        if self.me in self.members.committed(self.commit).former:
            self.hand_over()

    def _confirm_reads(self) -> None:
        if self._reads.are_waiting:
            self._confirmed += self._reads.confirmed(self._replication.answered_by_majority())

    def _finish_hand_over(self) -> None:
        """Ask the successor to take over as soon as it has the whole log."""
        if self._successor is not None and self._replication.nodes[self._successor].match == self.log.last:
            self._now.append((self._successor, TakeOver(self.term)))

    # Following

    def _on_leader(self, source: int, message: AppendEntries | Install) -> None:
        """Follow the leader that sent this; if its term is over, tell it."""
        if message.term < self.term:
            self._now.append((source, AppendReply(self.term, 0, 0, 0, 0)))
            return
        if source == self.leader and message.term == self.term:
            self._ticks_since_heartbeat = 0
        else:
            self.follow(message.term, source)
        if isinstance(message, AppendEntries):
            self._on_append(source, message)
        else:
            self._on_install(source, message)

    def _on_install(self, source: int, message: Install) -> None:
        """Replace the log by the leader's snapshot (§5.3), unless this node has all those entries."""
        snapshot = Snapshot(*message[1:])
        if self.log.lacks(snapshot):
            self.snapshot = snapshot
            self._has_new_snapshot = True
            self.log.restart(snapshot.index, snapshot.term)
            self.members.install(snapshot)
            self.commit = snapshot.index
            self._applied = self.commit
            self._stored.replaced_from(1)
        self._promise(source, AppendReply(self.term, 0, snapshot.index, 0, 0))

    def _on_append(self, source: int, message: AppendEntries) -> None:
        """Take over the leader's entries, if the one before them matches (§3.5)."""
        if not self.log.matches(message.previous_index, message.previous_term):
            index = self.log.last_before(message.previous_index, message.previous_term)
            refusal = AppendReply(self.term, message.round, index, self.log.term(index) or 0, message.previous_index)
            self._now.append((source, refusal))
            return
        if message.entries and (new := self.log.merge(message.entries)):
            self._new.extend(new)
            self.members.replace(new)
            self._stored.replaced_from(new[0].index)
        compared = message.previous_index + len(message.entries)
        if (commit := self.compared_commit(message.commit, compared)) > self.commit:
            self.commit = commit
        if message.entries or message.round:
            self._promise(source, AppendReply(self.term, message.round, compared, 0, 0))

    def _promise(self, source: int, reply: AppendReply) -> None:
        """Acknowledge entries: at once if they are on the disk, otherwise as soon as they are."""
        (self._now if reply.index <= self._stored.last else self._promises).append((source, reply))

    def compared_commit(self, commit: int, compared: int) -> int:
        """Return up to where a follower can apply: what follows in its log may not be the leader's (§3.5)."""
        return commit if commit < compared else compared
