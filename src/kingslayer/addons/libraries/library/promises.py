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
        """The timeout if the run lets holds expire, or else None. A run of electors always waits for expiry."""
        is_elector = self.deadline is not None
        is_long_enough = is_elector or TIMEOUTS_MIN * (self.timeout or 0) <= self.time_limit
        return self.timeout if is_long_enough else None

    @property
    def wait_s(self) -> float:
        """How long workers may have to keep asking until a free or abandoned lock, leadership or task is granted."""
        return self.patience + (self.tested_timeout_s or 0)

    @property
    def longest_hold_s(self) -> float:
        """The longest ordinary hold. It fits into the run, into the call of a waiting worker, and into the lease."""
        return min(0.45 * self.time_limit, self.patience / 3, 0.8 * (self.timeout or self.time_limit))

    @property
    def overtime_s(self) -> float:
        """How long to wait for a lease to expire beyond its timeout, which is only the lease's minimum length."""
        return min(self.patience, self.tested_timeout_s + ROUNDING_S) if self.tested_timeout_s else 0.0

    @property
    def loss_s(self) -> float:
        """How long a worker must be cut off until it has lost its hold, and a second holder would show.

        An elector, which has a `deadline`, may overlap with its successor for that long, and so needs longer.
        """
        timeout_s = self.timeout or 0
        return 1.3 * timeout_s if self.deadline is None else 1.7 * timeout_s + self.deadline + OVERLAP_S
