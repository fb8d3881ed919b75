"""The messages between the harness and a process with clients or a worker: four bytes of length, then a pickle.

Pickle is safe here: both ends are this program, and no other process has these pipes.
"""

from __future__ import annotations

import asyncio
import pickle
import struct
from typing import Any, Final, NamedTuple

from kingslayer.api.errors import (
    ClientError,
    ContractError,
    Definite,
    ErrorReply,
    Indefinite,
    NotLeader,
    NotSent,
    OpError,
    classify,
    describe,
    is_unexpected,
)
from kingslayer.history.failures import Failure

ALIVE: Final = 0
"""Number of a facet that every client process has. Its only method, `alive`, returns at once."""

_LENGTH: Final = struct.Struct("!I")


class Ask(NamedTuple):
    """Call a method of a facet. The arguments of `open` are the facet's name and its node: it is created first."""

    number: int
    facet: int
    method: str
    args: tuple[Any, ...]


class Cancel(NamedTuple):
    """Cancel a call. It is still answered."""

    number: int


class Forget(NamedTuple):
    """Close and forget a facet. There is no answer."""

    facet: int


class CallAnswer(NamedTuple):
    """The result of a call: an error, a value, or one of several values (`last` is False)."""

    number: int
    value: Any = None
    error: Exception | None = None
    last: bool = True

    def result(self) -> Any:
        """Return the value, or raise the error."""
        if self.error is not None:
            raise self.error
        return self.value


def encode(message: Any) -> bytes:
    """Return a message as bytes."""
    data = pickle.dumps(message)
    return _LENGTH.pack(len(data)) + data


async def decode(stream: asyncio.StreamReader) -> Any:
    """Return the next message.

    Raises:
        asyncio.IncompleteReadError: the other process has ended.
    """
    (length,) = _LENGTH.unpack(await stream.readexactly(_LENGTH.size))
    return pickle.loads(await stream.readexactly(length))  # noqa: S301 - our own process wrote it


def portable(error: Exception) -> Exception:
    """Return an error that the harness can unpickle. A system's own subclass becomes a Definite or an Indefinite."""
    if isinstance(error, ClientError | ContractError):
        return error
    if isinstance(error, NotLeader):
        return NotLeader(error.error, leader=error.leader)
    if classify(error) is Failure.NOT_SENT:
        return NotSent(str(error))
    if isinstance(error, ErrorReply):
        return ErrorReply(error.error)
    if isinstance(error, OpError):
        return (Definite if isinstance(error, Definite) else Indefinite)(error.error, error.observed)
    if is_unexpected(error):
        return ClientError.of(error)
    return Indefinite(describe(error))
