"""Lets a holder go on over a new connection, with all that its first client knew about its grants."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, Final, TypeVar

T = TypeVar("T")

HOLDER_CLIENTS: Final[ContextVar[dict[type, Any] | None]] = ContextVar("holder_clients", default=None)
"""By their classes, the clients of the process for which the present call is made. Only scripts set it."""


def of_holder(client: T) -> T:
    """Return the client that remembers the grants of the present call: this one, unless the holder has moved."""
    clients = HOLDER_CLIENTS.get()
    original: T = client if clients is None else clients.setdefault(type(client), client)
    return original
