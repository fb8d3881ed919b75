"""Bugs of the membership in memory."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from random import Random
from typing import Final

from kingslayer.api.facets import Member
from kingslayer.clusters.systems.memory.machine import MemoryMachine, members_of
from kingslayer.coordinator.machine.state import Results
from kingslayer.coordinator.raft.members import Configuration

MISHAP: Final = 0.2
"""How often something goes wrong under the bugs that happen sometimes."""


class _Past(MemoryMachine):
    """Remembers the last lists of members."""

    def __init__(self, random: Random) -> None:
        super().__init__(random)
        self.past: deque[Configuration] = deque(maxlen=3)

    def configure(self, configuration: Configuration) -> Results:
        """Apply a change of the members. Sometimes, store the result of `kept` instead of the new list."""
        self.past.append(self.members.now)
        results = super().configure(configuration)
        if self.sometimes(MISHAP):
            self.members.now = self.kept(self.past[-1], configuration)
        return results

    def kept(self, old: Configuration, new: Configuration) -> Configuration:
        """Return what is stored when a change goes wrong."""
        return new


class StaleMembers(_Past):
    """Followers return the members from a copy that lags by a few changes."""

    def listed(self) -> list[Member]:
        return members_of(self.past[0]) if self.past and self.asked.role != "leader" else super().listed()


class ViewGoesBack(_Past):
    """Sometimes a node returns an older list of members than before."""

    def health(self, near: Collection[str]) -> list[Member]:
        return members_of(self.past[-1]) if self.past and self.sometimes(MISHAP) else super().health(near)


class JoinLost(_Past):
    """Sometimes a join is acknowledged, but has no effect."""

    def kept(self, old: Configuration, new: Configuration) -> Configuration:
        is_join = len(new.members) > len(old.members)
        return Configuration(new.last_id, old.members) if is_join else new


class LeaveLost(_Past):
    """Sometimes a leave is acknowledged, but has no effect."""

    def kept(self, old: Configuration, new: Configuration) -> Configuration:
        is_leave = len(new.members) < len(old.members)
        return old if is_leave else new


class Zombies(_Past):
    """Sometimes a member that has left comes back with the next change."""

    def kept(self, old: Configuration, new: Configuration) -> Configuration:
        former_members = {
            member_id: member
            for past in self.past
            for member_id, member in past.members.items()
            if member_id in old.former
        }
        return Configuration(new.last_id, {**new.members, **former_members})


class InventedMember(MemoryMachine):
    """Sometimes the list has a member that nobody has ever added."""

    def listed(self) -> list[Member]:
        return super().listed() + ([Member(0, "n0")] if self.sometimes(MISHAP / 10) else [])


class ReusedId(_Past):
    """Sometimes a new member gets the id of the last one."""

    def kept(self, old: Configuration, new: Configuration) -> Configuration:
        # Ids count up from `last_id`, so lowering it makes the next member reuse that id.
        newest_has_left = new.last_id in new.former
        return Configuration(new.last_id - 1, new.members) if newest_has_left else new


class TornList(_Past):
    """Sometimes a follower leaves a member out of the list, although it has not left."""

    def listed(self) -> list[Member]:
        members = super().listed()
        is_torn = self.asked.role != "leader" and self.past and self.sometimes(MISHAP / 10)
        return members[1:] if is_torn else members


class HealthyGhost(MemoryMachine):
    """A member that has never run is reported as healthy."""

    def health(self, near: Collection[str]) -> list[Member]:
        all_names = [member.name for member in self.listed()]
        return super().health(all_names)


MEMBER_BUGS: Final = {
    "members-stale": StaleMembers,
    "members-go-back": ViewGoesBack,
    "member-join-lost": JoinLost,
    "member-leave-lost": LeaveLost,
    "member-zombies": Zombies,
    "member-invented": InventedMember,
    "member-id-reused": ReusedId,
    "members-torn": TornList,
    "member-healthy-ghost": HealthyGhost,
}
