"""One node without its disk, its connections and its clock: inputs change it, and `turn` returns what is to be done."""

from __future__ import annotations

import json
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Final, NamedTuple

from kingslayer.coordinator.machine.keys import KeyChange
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node.health import MembersHealth
from kingslayer.coordinator.node.messages import (
    Farewell,
    ForwardedWrites,
    Greeting,
    ReadReply,
    ReadRequest,
    Refusal,
    RequestMessage,
)
from kingslayer.coordinator.node.parts import NodeComponents
from kingslayer.coordinator.node.reads import Query
from kingslayer.coordinator.node.writes import ClientAnswer
from kingslayer.coordinator.raft.contract import Effects, RaftRole, RaftTiming, Saved, Vote
from kingslayer.coordinator.raft.members import Configuration, decode
from kingslayer.coordinator.raft.messages import LogEntry, Message, Snapshot

REQUEST_TIMEOUT_TICKS: Final = 250
EXPIRY_TICKS: Final = 10
"""Ticks between two searches for requests that have waited longer than REQUEST_TIMEOUT_TICKS."""
ENTRIES_MAX: Final = 20_000
_JSON: Final = json.JSONDecoder()


@dataclass(slots=True)
class StepOutput:
    """What is to be done.

    Attributes:
        vote, entries, snapshot: to be written to the disk; see Effects.
        now: messages that can leave at once, by their receivers.
        promises: messages that may leave only when everything that was to be written so far is on the disk.
        answers: what clients get.
        changes: what was applied, for the watches. None: some changes were skipped, so all watches must end.
    """

    vote: Vote | None
    entries: Sequence[LogEntry]
    snapshot: Snapshot | None
    now: Sequence[tuple[int, Message | RequestMessage]]
    promises: Sequence[tuple[int, Message | RequestMessage]]
    answers: Sequence[ClientAnswer]
    changes: Sequence[KeyChange] | None


class Difference(NamedTuple):
    """This node's state is not the one of a leader, so one of the two is wrong.

    Attributes:
        index: the states differ after this entry.
        equal: they were equal after this one.
        term: the term of the leader.
    """

    index: int  # type: ignore[assignment]  # it hides a method of tuples that nobody needs
    equal: int
    term: int


class Replica:
    """One node.

    Args:
        me: the number of this node.
        first: the members of a new cluster; none if this node joins one that runs.
        saved: what was on its disk.
        random: for timeouts, and for the numbers of requests.
        parts: the classes that it consists of.
        entries_max: the log is shortened when it has more entries than this.

    Attributes:
        installed: the index of the last snapshot that it got from a leader; 0 if it has got none since its start.
        difference: the first one that this node has seen; None if there is none.
    """

    def __init__(
        self,
        me: int,
        first: Configuration,
        saved: Saved,
        random: Random,
        timing: RaftTiming,
        parts: NodeComponents,
        entries_max: int = ENTRIES_MAX,
    ) -> None:
        self.me = me
        self.raft = parts.raft(
            me, first, saved, random, timing,
            log_type=parts.log, members_type=parts.members, votes_type=parts.votes,
            replication_type=parts.replication, reads_type=parts.confirmations,
        )  # fmt: skip
        self.state = parts.state()
        if saved.snapshot is not None:
            self._load(saved.snapshot)
        self.health = MembersHealth(me)
        self._clock = parts.clock()
        self._writes = parts.writes(random.getrandbits(62))
        self._reads = parts.reads(random.getrandbits(62))
        self.parts = parts
        self._entries_max = entries_max
        self._ticks = 0
        self.difference: Difference | None = None
        self.installed = 0
        self._last_equal_index = self.state.index
        self._got_farewell = False
        self._led_term = 0
        self._newest_stamp = 0
        self._unproposed_writes: list[bytes] = []
        self._now: list[tuple[int, Message | RequestMessage]] = []
        self._answers: list[ClientAnswer] = []

    # Inputs

    def tick(self) -> None:
        """Let time pass."""
        self._ticks += 1
        if (load := self.health.tick()) is not None:
            self._now += [(member, Greeting(load)) for member in self.raft.members.others]
        self.raft.tick()
        if self._ticks % EXPIRY_TICKS == 0:
            self._answers += self._writes.expired(self._ticks)
            self._answers += self._reads.expired(self._ticks)

    def write(self, client: Hashable, command: Sequence[Any]) -> None:
        """Take a client's write: a command for the ReplicatedState."""
        self.health.requests += 1
        self._writes.add(client, command, self._ticks + REQUEST_TIMEOUT_TICKS)

    def read(self, client: Hashable, query: Query) -> None:
        """Take a client's linearizable read."""
        self.health.requests += 1
        self._reads.add(client, query, self._ticks + REQUEST_TIMEOUT_TICKS)

    def receive(self, source: int, message: Message | RequestMessage) -> None:
        """Handle a message from another node."""
        self.health.heard[source] = self._ticks
        if source in self.state.members.now.former:
            self._now.append((source, Farewell(source)))
        if isinstance(message, Message):
            self.raft.step(source, message)
        elif isinstance(message, ForwardedWrites):
            if self._leads(message.term):
                self._unproposed_writes.append(message.data)
            else:
                self._now.append((source, Refusal(message.term, message.first, message.last)))
        elif isinstance(message, Refusal):
            self._answers += self._writes.refused(message.first, message.last)
        elif isinstance(message, ReadRequest):
            if self._leads(message.term):
                self.raft.read((source, message.number))
        elif isinstance(message, ReadReply):
            self._reads.answered(message.number, message.index)
        elif isinstance(message, Greeting):
            self.health.loads[source] = message.load
        elif isinstance(message, Farewell):
            self._got_farewell = True

    @property
    def is_removed(self) -> bool:
        """Whether this node is not a member any more, and can end. A leader hands its leadership over first."""
        is_former_member = self.me in self.state.members.now.former
        return self._got_farewell or (is_former_member and self.raft.role is not RaftRole.LEADER)

    @property
    def only_follows(self) -> bool:
        """Whether a turn after `tick` or `stored` would do nothing: a follower acts on messages and requests."""
        is_follower = self.raft.role is RaftRole.FOLLOWER and self.raft.leader is not None
        # Unsent messages, undelivered answers and an overdue read-index request each need a turn.
        return is_follower and not (self._now or self._answers or self._reads.is_overdue(self._ticks))

    def stored(self, turn: StepOutput) -> None:
        """Note that everything up to this turn is on the disk. Turns are stored in their order."""
        if turn.entries or turn.snapshot is not None:
            self.raft.stored()
        if turn.vote is not None:
            self.raft.stored_vote(turn.vote)

    def turn(self, now_us: Callable[[], int]) -> StepOutput:
        """Return the disk writes, messages and answers that the inputs since the last turn have caused.

        Args:
            now_us: reads this machine's clock. That happens after the inputs, so no stamp is older than its request.
        """
        leader = self.raft.leader
        term = self.raft.term
        if leader == self.me:
            self._lead(now_us(), term)
        elif leader is not None and (batch := self._writes.take(term)):
            self._now.append((leader, ForwardedWrites(term, *batch)))
        if leader is not None and (read_number := self._reads.question(self._ticks)) is not None:
            if leader == self.me:
                self.raft.read((self.me, read_number))
            else:
                self._now.append((leader, ReadRequest(term, read_number)))
        return self._finish(self.raft.take())

    def _leads(self, term: int) -> bool:
        return self.raft.role is RaftRole.LEADER and self.raft.term == term

    def _lead(self, now: int, term: int) -> None:
        """Put requests into the log. Those that come while the disk is busy go together into the next entry."""
        is_new_term = self._led_term != term
        if is_new_term:
            self._led_term = term
            self._newest_stamp = self._last_stamp()
            self._clock.start(now, self._newest_stamp)
            self._unproposed_writes.clear()

        # All committed entries must be applied first. An older state may still wait for a change that is done.
        if (change := self.state.members.next_change) is not None and self.state.index == self.raft.commit:
            self.raft.change_members(change)

        time = self._clock.advance(now)
        if not self.raft.takes_proposals:
            return
        if batch := self._writes.take(term):
            self._unproposed_writes.append(batch.data)
        if self._unproposed_writes or self.something_ends(time):
            # An entry is the JSON list [stamp, applied index, digest at that index, *writes].
            head = b"[%d,%d,%d" % (time, self.state.index, self.state.digest)
            self.raft.propose(b",".join([head, *self._unproposed_writes]) + b"]")
            self._newest_stamp = time
            self._unproposed_writes = []

    def something_ends(self, time: int) -> bool:
        """Say whether an entry with this stamp is needed, because a lease, a claim or a wait ends by it."""
        next_end = self.state.next_end
        return next_end is not None and self._newest_stamp < next_end <= time

    def _last_stamp(self) -> int:
        """Return the stamp of the newest entry that is no configuration, or else the time of the applied state."""
        log = self.raft.log
        for index in range(log.last, log.base, -1):
            data = log.between(index - 1, index)[0].data
            if decode(data) is None:
                return int(json.loads(data)[0])
        return self.state.time

    def _finish(self, effects: Effects) -> StepOutput:
        """Apply Raft's snapshot and committed entries, answer the reads that are ready, and return the output."""
        changes: Sequence[KeyChange] | None = ()
        if effects.snapshot is not None and effects.snapshot.index > self.state.index:
            changes = self._install(effects.snapshot)
        if effects.committed:
            for entry in effects.committed:
                self._apply(entry)
            if changes is not None:
                changes = [*changes, *self.state.keys.take_new()]
            if self.raft.commit - self.raft.log.base > self._entries_max:
                self.raft.compact(self.state.dump(), self._entries_max // 2)

        for (source, number), index in effects.reads:
            if source == self.me:
                self._reads.answered(number, index)
            else:
                self._now.append((source, ReadReply(self.raft.term, number, index)))
        self._answers += self._reads.ready(self.state)

        now: Sequence[tuple[int, Message | RequestMessage]]
        now, promises = self.parts.order(effects)
        if self._now:
            now = [*now, *self._now]
            self._now = []
        answers = self._answers
        self._answers = []
        return StepOutput(effects.vote, effects.entries, effects.snapshot, now, promises, answers, changes)

    def _install(self, snapshot: Snapshot) -> Sequence[KeyChange] | None:
        """Take over another node's state. Return the changes that were skipped; None if they are not all known."""
        first_skipped = self.state.keys.revision + 1
        self.state = self.empty_state()
        self._load(snapshot)
        self.difference = None
        self._last_equal_index = snapshot.index
        self.installed = snapshot.index
        self._answers += self._writes.lost()  # the snapshot may contain these writes
        has_all_skipped_changes = self.state.keys.first <= first_skipped
        return self.state.keys.changes(first_skipped) if has_all_skipped_changes else None

    def empty_state(self) -> ReplicatedState:
        """Return the state that a snapshot is loaded into. It is empty, so that removed keys do not come back."""
        return self.parts.state()

    def _load(self, snapshot: Snapshot) -> None:
        self.state.load(snapshot.state, self.raft.members.committed(snapshot.index))

    def _apply(self, entry: LogEntry) -> None:
        """Apply a committed entry, and queue the answers to the writes that it decides."""
        configuration = decode(entry.data)
        if configuration is not None:
            results = self.state.configure(configuration)
            self._answers += self._writes.outlived(entry.term)
        else:
            time, leader_index, leader_digest, *requests = _JSON.raw_decode(entry.data.decode())[0]
            self._compare(leader_index, leader_digest, entry.term)
            results = self.state.apply(time, requests)
        for number, result in results:
            self._answers += self._writes.applied(number, result)

    def _compare(self, index: int, leader_digest: int, term: int) -> None:
        """Compare this node's digest at an index with that of the leader of `term`, and note the first difference."""
        own_digest = self.state.digest_at(index)
        if own_digest == leader_digest:
            self._last_equal_index = index
        elif own_digest is not None and self.difference is None:
            self.difference = Difference(index, self._last_equal_index, term)
