"""What a sandbox and its caller tell each other, one line for each message."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec

from kingslayer.api.errors import HarnessError, InternalError, describe
from kingslayer.harness.run.observer import Progress
from kingslayer.history.causes import Cause

STOP: Final = b"stop\n"
"""The caller got Ctrl-C."""
KEEP: Final = b"keep\n"
"""An answer to Recorded: the run is invalid, so the data of the nodes is wanted."""
DONE: Final = b"done\n"
"""The other answer to Recorded."""


class Said(msgspec.Struct, tag=True):
    """What begins now, or a warning."""

    text: str
    is_warning: bool = False


class Progressed(msgspec.Struct, tag=True):
    """How far the run is."""

    progress: Progress


class Begun(msgspec.Struct, tag=True):
    """The run has a folder. Texts may name its path, which the caller replaces by that of its own folder."""

    path: str


class Piece(msgspec.Struct, tag=True):
    """A part of a file in the run's folder. A file begins anew with the offset 0."""

    name: str
    offset: int
    data: bytes


class SandboxFailure(msgspec.Struct, tag="Failure"):  # the guests of exported exact runs send this tag
    """An error. As a message, it says that the run has ended without a history."""

    kind: str
    message: str
    hint: str = ""
    cause: Cause = Cause.HARNESS_FAILED
    family: str = ""

    @classmethod
    def of(cls, error: BaseException) -> SandboxFailure:
        """Return an error as data."""
        if not isinstance(error, HarnessError):
            return cls(InternalError.__name__, describe(error))
        return cls(type(error).__name__, error.message, error.hint, error.cause, error.family)

    def error(self) -> HarnessError:
        """Return the error, with its class and so with its exit code."""
        kind = next(
            (subclass for subclass in _all_subclasses(HarnessError) if subclass.__name__ == self.kind), InternalError
        )
        error = kind.__new__(kind)  # skips the subclass's own __init__
        HarnessError.__init__(error, self.message, self.hint)
        error.cause = self.cause
        error.family = self.family
        return error


class Recorded(msgspec.Struct, tag=True):
    """The history is complete, and all files were sent. The nodes still run.

    Attributes:
        is_stopped: the run has ended early, by a signal or by the `failure`.
    """

    is_stopped: bool
    failure: SandboxFailure | None


class Ended(msgspec.Struct, tag=True):
    """The last message of a run that was recorded."""


Message = Said | Progressed | Begun | Piece | SandboxFailure | Recorded | Ended
decode: Final = msgspec.json.Decoder(Message).decode


def encode(message: Message) -> bytes:
    """Return the line of a message."""
    return msgspec.json.encode(message) + b"\n"


def _all_subclasses(kind: type[HarnessError]) -> Iterator[type[HarnessError]]:
    for subclass in kind.__subclasses__():
        yield subclass
        yield from _all_subclasses(subclass)
