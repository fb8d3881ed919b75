"""One entry of `without`, such as "tasks.exclusion under restart", and the faults at which it applies."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from kingslayer.history.timeline import CRASH, KILL, POWER, SERVICE_CUT, SERVICE_KILL, TimedFault
from kingslayer.promises import cluster

_ENTRY: Final = re.compile(r"\s*(?P<promise>.*?)(?:\s+under\b(?P<faults>.*))?\s*", re.DOTALL)


class Withdrawal(NamedTuple):
    """The name of a promise, and the occasions on which a service does not make it."""

    promise: str
    occasions: tuple[str, ...] = ()

    @classmethod
    def read(cls, entry: str) -> Withdrawal:
        """Return the parts of an entry, whether or not its names exist."""
        match = _ENTRY.fullmatch(entry)
        assert match
        names = () if match["faults"] is None else match["faults"].split(",")
        return cls(match["promise"], tuple(name.strip() for name in names))

    def __str__(self) -> str:
        return f"{self.promise} under {', '.join(self.occasions)}" if self.occasions else self.promise

    @property
    def is_of_durability(self) -> bool:
        """Whether it lets the service lose state."""
        return self.promise in (cluster.POWER.name, cluster.CRASH.name)

    def applies_at(self, fault: TimedFault | None) -> bool:
        """Return whether it applies at a fault. None stands for a time without faults."""
        if fault is None:
            return not (self.occasions or self.is_of_durability)

        is_named = not fault.occasions.isdisjoint(self.occasions)
        if self.occasions and not is_named:
            return False
        if not self.is_of_durability:
            return True

        # Each restart tests one of the two promises of durability. Another family counts as a whole if it is named.
        family = fault.window.kind
        whole_families = {family, *fault.occasions.intersection((SERVICE_CUT, SERVICE_KILL))} - {KILL, POWER}
        if not fault.restarts or not whole_families.isdisjoint(self.occasions):
            return is_named
        tested = cluster.POWER if POWER in fault.occasions else cluster.CRASH
        return self.promise == tested.name

    def loses_state_at(self, fault: TimedFault | None) -> bool:
        """Return whether it allows each result of lost state at a fault. Any fault but a crash must be named."""
        if fault is None or not (self.is_of_durability and self.applies_at(fault)):
            return False
        return bool(self.occasions) or CRASH in fault.occasions
