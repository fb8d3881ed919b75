"""The members of the cluster. Entries of the log change them, one member at a time (§4)."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Final, NamedTuple

from kingslayer.coordinator.raft.contract import Saved
from kingslayer.coordinator.raft.messages import LogEntry, Snapshot
from kingslayer.coordinator.raft.versions import require_known

VOTER: Final = "voter"
JOINING: Final = "joining"
"""It becomes a voter as soon as it has caught up. Before that, the cluster would have to wait for it (§4.2.1)."""
LEARNER: Final = "learner"
"""It gets all entries, and never votes."""

Change = Sequence[Any]
"""The name of a method of Configuration below, and its arguments."""


class RaftMember(NamedTuple):
    """A member: where the other nodes reach it, as "ip:port", and its role."""

    address: str
    role: str = VOTER


@dataclass(frozen=True)
class Configuration:
    """Who belongs to the cluster.

    Attributes:
        last_id: the greatest id that any member has had so far. Ids are never used again.
        members: by id.
        unknown: what a later release has added to the entry. Changes keep it.
    """

    last_id: int = 0
    members: Mapping[int, RaftMember] = field(default_factory=dict)
    unknown: Mapping[str, Any] = field(default_factory=dict)

    @cached_property
    def voters(self) -> frozenset[int]:
        """The members whose votes and disks count."""
        return frozenset(number for number, member in self.members.items() if member.role == VOTER)

    @cached_property
    def former(self) -> frozenset[int]:
        """The ids of those that were members, and are none any more."""
        return frozenset(range(1, self.last_id + 1)).difference(self.members)

    def after(self, change: Change) -> Configuration:
        """Return the configuration after a change; this one if the change is not possible."""
        name, *arguments = change
        changes: Mapping[str, Callable[..., Configuration]] = {
            "add": self._add, "remove": self._remove, "promote": self._promote
        }  # fmt: skip
        return changes[name](*arguments)

    def _add(self, address: str, role: str) -> Configuration:
        if any(member.address == address for member in self.members.values()):
            return self
        new = self.last_id + 1
        return replace(self, last_id=new, members={**self.members, new: RaftMember(address, role)})

    def _remove(self, number: int) -> Configuration:
        if number not in self.members or self.voters == {number}:
            return self
        return replace(
            self, members={member_id: member for member_id, member in self.members.items() if member_id != number}
        )

    def _promote(self, number: int) -> Configuration:
        return replace(self, members={**self.members, number: self.members[number]._replace(role=VOTER)})

    def encode(self) -> bytes:
        """Return the data of an entry. Nothing else that is in the log begins with a brace."""
        members = [[number, *member] for number, member in self.members.items()]
        return json.dumps({"last_id": self.last_id, "members": members, **self.unknown}).encode()


def founded(addresses: Iterable[str]) -> Configuration:
    """Return the configuration of a new cluster. Its members have the ids 1, 2, … in this order."""
    members = {number: RaftMember(address) for number, address in enumerate(addresses, 1)}
    return Configuration(len(members), members)


def decode(data: bytes) -> Configuration | None:
    """Return the configuration in an entry's data; None if it has none.

    Raises:
        NewerError: a later release wrote it.
    """
    if data[:1] != b"{":
        return None
    found = json.loads(data)
    require_known(found.get("version", 1), "the log")
    last_id = found.pop("last_id")
    members = found.pop("members")
    return Configuration(last_id, {number: RaftMember(*member) for number, *member in members}, found)


class Configurations:
    """The configurations in the log of one node. The newest one is in force, committed or not (§4.1).

    Args:
        me: this node.
        first: the configuration before the first entry. It has no members if this node joins a cluster that runs.
        saved: what was on the node's disk.

    Attributes:
        now: the newest configuration.
        others: its members without this node.
    """

    def __init__(self, me: int, first: Configuration, saved: Saved) -> None:
        self._me = me
        self._address = first.members[me].address if me in first.members else None
        self._know([(0, first)])
        if saved.snapshot is not None:
            self.install(saved.snapshot)
        if saved.entries:
            self.replace(saved.entries)

    def _know(self, known: list[tuple[int, Configuration]]) -> None:
        """Replace all configurations. Each comes with the index of its entry."""
        self._known = known
        if known:  # a deliberate bug can roll all of them back, and add them again
            self.now = known[-1][1]
            self.others = [member for member in self.now.members if member != self._me]

    @property
    def renewed(self) -> Configuration:
        """The newest configuration, with the address at which this node was started last."""
        own = self.now.members.get(self._me)
        if own is None or self._address is None:
            return self.now
        return replace(self.now, members={**self.now.members, self._me: own._replace(address=self._address)})

    def has_vote(self, member: int) -> bool:
        """Say whether a member's vote counts, as far as this node knows. It may be behind, so all members vote."""
        return member in self.now.voters

    @property
    def may_lead(self) -> bool:
        """Whether this node can be elected. While its removal is not committed, the others may need it (§4.2.2)."""
        return self.has_vote(self._me) or self._me in self.now.former

    def committed(self, commit: int) -> Configuration:
        """Return the newest configuration that is committed up to this index."""
        while len(self._known) > 1 and self._known[1][0] <= commit:
            del self._known[0]
        return self._known[0][1]

    def can_change(self, commit: int) -> bool:
        """Say whether a leader can change the members: the newest configuration must be committed (§4.1).

        Each leader begins its term with an entry that repeats the configuration. So it has also committed an entry of
        its own term. Otherwise, two leaders could make changes that do not know of each other.
        """
        return self._known[-1][0] <= commit

    def replace(self, entries: Sequence[LogEntry]) -> None:
        """Take over new entries of the log. They replace all entries from the first of them on."""
        self.roll_back(entries[0].index)
        for entry in entries:
            if (found := decode(entry.data)) is not None:
                self._know([*self._known, (entry.index, found)])

    def roll_back(self, index: int) -> None:
        """Return to the configuration before this entry, which is not in the log any more (§4.1)."""
        if self._known[-1][0] >= index:
            self._know([known for known in self._known if known[0] < index])

    def install(self, snapshot: Snapshot) -> None:
        """Take over the configuration of a snapshot."""
        found = decode(snapshot.configuration)
        assert found is not None
        self._know([(snapshot.index, found)])
