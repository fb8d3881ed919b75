"""The names of the built-in operations by their roles, for code that handles several primitives alike."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from kingslayer.primitives.catalog import BUILT_IN
from kingslayer.primitives.election import ELECTION
from kingslayer.primitives.leases import LEASES
from kingslayer.primitives.lock import LOCK
from kingslayer.primitives.operation import Role
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.tasks import TASKS

EXCLUSIVE: Final = (LOCK, ELECTION)
"""The primitives whose clients compete for a key."""
HOLDS: Final = (*EXCLUSIVE, LEASES)
"""The primitives that follow the specification of holds."""


def with_role(role: Role, primitives: Iterable[Primitive], *, waits: bool | None = None) -> tuple[str, ...]:
    """Return the operations that have a role. If `waits` is given, return only those that wait, or only the others."""
    return tuple(
        name
        for primitive in primitives
        for name in primitive.with_role(role)
        if waits is None or primitive.operations[name].waits == waits
    )


TAKES: Final = with_role(Role.TAKE, BUILT_IN.values())
WAITING_TAKES: Final = with_role(Role.TAKE, BUILT_IN.values(), waits=True)
EXCLUSIVE_TAKES: Final = with_role(Role.TAKE, EXCLUSIVE)
TASK_TAKES: Final = with_role(Role.TAKE, [TASKS])
CONTESTED_TAKES: Final = (*EXCLUSIVE_TAKES, "claim")
"""The requests for something that must be free. Nobody competes for a lease, and `offer` and `steal` move a claim."""

RENEWALS: Final = with_role(Role.RENEW, BUILT_IN.values())
HOLD_RENEWALS: Final = with_role(Role.RENEW, HOLDS)
HOLD_CHECKS: Final = with_role(Role.READ, (LOCK, LEASES))
"""The reads that ask about one hold. Those of an election ask who leads."""

ENDS: Final = with_role(Role.END, BUILT_IN.values())
HOLD_ENDS: Final = with_role(Role.END, HOLDS)
