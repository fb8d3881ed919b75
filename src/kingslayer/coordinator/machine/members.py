"""The members of the cluster, and the changes that clients have asked for. They happen one after the other."""

from __future__ import annotations

from typing import Any

from kingslayer.coordinator.machine.outcome import DONE, NO_SUCH_KEY, REFUSED, RequestOutcome, outcome
from kingslayer.coordinator.raft.members import Change, Configuration


class MemberTable:
    """The members, as the log says.

    Attributes:
        now: the newest configuration.
    """

    def __init__(self) -> None:
        self.now = Configuration()
        self._wanted: list[tuple[int, Change]] = []  # each with the number of its request

    def dump(self) -> Any:
        """Return the changes that wait. Raft keeps the configuration."""
        return self._wanted

    def load(self, data: Any, now: Configuration) -> None:
        """Take over what `dump` returned."""
        self.now = now
        self._wanted = [(number, change) for number, change in data]

    @property
    def next_change(self) -> Change | None:
        """What the leader has to do next; None if nobody waits for a change."""
        return self._wanted[0][1] if self._wanted else None

    def ask(self, number: int, change: Change) -> RequestOutcome | None:
        """Take a request. Return its outcome if the change is not possible; None if it has to wait."""
        # A change that waits behind other changes is checked later, by `configure`.
        if not self._wanted and (refusal := self._refusal(change)) is not None:
            return refusal
        self._wanted.append((number, change))
        return None

    def configure(self, new: Configuration) -> list[tuple[int, RequestOutcome | None]]:
        """Take over the next configuration of the log. Return the outcomes of requests, by their numbers."""
        before = self.now
        self.now = new
        results: list[tuple[int, RequestOutcome | None]] = []
        # If the new configuration is the result of the oldest request, that request is done.
        if self._wanted and new != before and new == before.after(self._wanted[0][1]):
            request_number, (action, *arguments) = self._wanted.pop(0)
            results.append((request_number, outcome(DONE, id=new.last_id if action == "add" else arguments[0])))
        # Refuse the following requests, up to the first one that is possible.
        while self._wanted and (refusal := self._refusal(self._wanted[0][1])) is not None:
            results.append((self._wanted.pop(0)[0], refusal))
        return results

    def _refusal(self, change: Change) -> RequestOutcome | None:
        """Say why a change is not possible; None if it is."""
        has_effect = self.now.after(change) != self.now
        if has_effect:
            return None
        action, address_or_id, *_ = change
        if action == "add":
            owner = next(number for number, member in self.now.members.items() if member.address == address_or_id)
            return outcome(REFUSED, error=f"member {owner} has this address; to replace it, remove it first", id=owner)
        if address_or_id in self.now.members:
            return outcome(REFUSED, error="the last member that votes cannot leave")
        return outcome(NO_SUCH_KEY, error="no such member")
