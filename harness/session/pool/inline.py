"""A pool that executes each run in the caller's own thread, for runs that need this process or its shared cluster."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.pool import Ticket
from kingslayer.options.config import RunConfig


class InlinePool:
    """Does one run at a time with a function, which returns None for a run that was stopped; see pool.Pool."""

    def __init__(self, execute: Callable[[RunConfig], Outcome | None]) -> None:
        self.is_stopped = False
        self._execute = execute
        self._ended: list[Ticket] = []

    def has_room(self) -> bool:
        """Return whether the last outcome has been taken."""
        return not self._ended

    def admits(self, config: RunConfig) -> bool:
        """Return True, because no other run is under way."""
        return True

    def start(self, configs: Sequence[RunConfig]) -> Ticket:
        """Do a run to its end."""
        (config,) = configs
        outcome = self._execute(config)
        self.is_stopped = outcome is None or outcome.summary.interrupted

        ticket = Ticket()
        ticket.set_result([outcome] if outcome else [])
        self._ended = [ticket]
        return ticket

    def ended(self) -> list[Ticket]:
        """Return the ticket of the last run, once."""
        ended = self._ended
        self._ended = []
        return ended

    def interrupt(self, config: RunConfig) -> None:
        """Do nothing: the run handles signals itself."""

    def stop(self) -> None:
        """Begin no further run."""
        self.is_stopped = True
