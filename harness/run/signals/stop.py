"""What ended a run early: a failure or a signal."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

LAST_S: Final = 4.0
"""How long all steps between an early stop and the check may take together."""

COLLECT_S: Final = 15.0
"""How long fetching the nodes' logs and crashes may take after a failure, when nobody has asked for a quick end."""

LAST_MIN_S: Final = 0.2
"""How long each of them may take, even if the others took too long."""


class Stop(asyncio.Event):
    """Ends a run early, and knows why. The faults are then healed, and what was recorded is checked and stored.

    Attributes:
        error: the failure that ended the run; None if a signal did.
        exit_code: the exit code of the verdict; None until there is one.
    """

    def __init__(self) -> None:
        super().__init__()
        self.error: Exception | None = None
        self.exit_code: int | None = None
        self._end_s = math.inf

    def set(self) -> None:
        """End the run."""
        if not self.is_set():
            self._end_s = asyncio.get_running_loop().time() + LAST_S
        super().set()

    def left_s(self) -> float:
        """Return how long the steps that follow an early stop may still take, such as the heal of the faults."""
        return max(LAST_MIN_S, self._end_s - asyncio.get_running_loop().time())

    def allow_collecting(self) -> None:
        """After a failure, give the evidence on the nodes time of its own. The heals may have used up LAST_S."""
        if self.error is not None:
            self._end_s = max(self._end_s, asyncio.get_running_loop().time() + COLLECT_S)

    def fail(self, error: Exception) -> None:
        """End the run because of a failure. Later reasons do not count: they may follow from the first one."""
        if not self.is_set():
            self.error = error
            self.set()

    @contextmanager
    def on_error(self) -> Iterator[None]:
        """End the run if the block raises an exception, and go on after the block."""
        try:
            yield
        except Exception as error:  # whoever failed, there may be an anomaly in what was recorded
            self.fail(error)
