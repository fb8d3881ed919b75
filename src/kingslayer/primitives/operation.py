"""One operation of a primitive: its arguments, its result, and its role."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Any


class Role(StrEnum):
    """What an operation does to the state of its key."""

    WRITE = "write"  # any change that the other roles do not describe
    READ = "read"  # it changes nothing
    TAKE = "take"  # its result is a grant, which later requests name
    RENEW = "renew"  # it starts the time to live of a grant again
    END = "end"  # it gives a grant back


class Operation:
    """A request that clients can send.

    Args:
        arguments: those whose values kingslayer chooses, such as "key", "value", "owner", "ttl_s" and "grant".
        choices: further arguments, each with the values to draw from.
        returns: the type of the result, such as `int` or `list[str]`; None if it has none.
        waits: the server may keep the request waiting for another client.
        idempotent: after a lost answer, the request is repeated with the same `value`, and not with a new one.
        ephemeral: its effect may end with the session of its client, as an ephemeral node of ZooKeeper does.
    """

    def __init__(
        self,
        *arguments: str,
        choices: Mapping[str, Sequence[str | float]] | None = None,
        returns: Any = None,
        role: Role = Role.WRITE,
        waits: bool = False,
        idempotent: bool = False,
        ephemeral: bool = False,
    ) -> None:
        self.choices = dict(choices or {})
        self.arguments = (*arguments, *self.choices)
        self.returns = returns
        self.role = Role(role)
        self.waits = waits
        self.idempotent = idempotent
        self.ephemeral = ephemeral
