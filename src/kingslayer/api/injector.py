"""What the run loop needs of a nemesis. It knows no family of faults."""

from __future__ import annotations

from typing import NamedTuple, Protocol

from kingslayer.api.protocols import Client
from kingslayer.generator import Generator
from kingslayer.history.op import Call
from kingslayer.options.config import Schedule


class FaultCalls(NamedTuple):
    """The calls that inject and heal a run's faults, and how many of them may be under way at once."""

    generator: Generator
    workers: int


class Injector(Client, Protocol):
    """A client whose calls inject and heal faults. nemesis.Nemesis is one."""

    def calls(self, schedule: Schedule) -> FaultCalls:
        """Return the calls that follow a schedule by the clock."""

    def is_settled(self) -> bool:
        """Return whether the system has recovered from the faults so far."""

    def verified(self) -> list[str]:
        """Return the kinds of the active faults that are confirmed to have taken effect."""

    def active(self) -> list[Call]:
        """Return the calls that heal the active faults."""

    async def heal_all(self) -> list[Exception]:
        """Heal every active fault without recording that, and return the errors."""
