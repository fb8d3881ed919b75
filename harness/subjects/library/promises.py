"""What a user promises of a library, and the times that follow from it."""

from __future__ import annotations

from typing import Final

import msgspec

TIMEOUTS_MIN: Final = 4
"""Workers let holds expire only in a run that lasts this many timeouts. A shorter one would do little but wait."""

ROUNDING_S: Final = 2.0
"""A lease in whole seconds may be a second longer than it seems, and its server may look only once a second."""

OVERLAP_S: Final = 1.5
"""How much longer than their deadline two electors must be left leading, so that the checker is certain of it."""


class Promises(msgspec.Struct, frozen=True, omit_defaults=True):
    """The arguments of `Workers` that the checkers need. They are the settings in run.json.

    Attributes:
        deadline: None unless the library elects by callbacks.
        permits: how many workers may hold the lock at once. None for a read-write lock.
    """

    timeout: float | None
    checks_owner: bool
    time_limit: float
    patience: float
    deadline: float | None = None
    renews: bool = False
    permits: int | None = 1

    @property
    def is_shared(self) -> bool:
        """Whether several workers may hold the lock at once."""
        return self.permits != 1

    @property
    def tested_timeout_s(self) -> float | None:
        """The timeout, if the run is long enough to let holds expire. A run of electors always waits for that."""
        is_long_enough = self.deadline is not None or TIMEOUTS_MIN * (self.timeout or 0) <= self.time_limit
        return self.timeout if is_long_enough else None

    @property
    def wait_s(self) -> float:
        """How long workers may have to ask for something that is free."""
        return self.patience + (self.tested_timeout_s or 0)

    @property
    def longest_hold_s(self) -> float:
        """How long a worker keeps something at most while it is sure to have it. Others may wait in a call."""
        return min(0.45 * self.time_limit, self.patience / 3, 0.8 * (self.timeout or self.time_limit))

    @property
    def overtime_s(self) -> float:
        """How much longer than its timeout a lease is waited for, since the timeout is only its shortest length."""
        return min(self.patience, self.tested_timeout_s + ROUNDING_S) if self.tested_timeout_s else 0.0

    @property
    def loss_s(self) -> float:
        """How long a worker must be cut off until it has lost what it had, and a second holder would show."""
        timeout_s = self.timeout or 0
        return 1.3 * timeout_s if self.deadline is None else 1.7 * timeout_s + self.deadline + OVERLAP_S
