"""Writes history.jsonl. Each event reaches the disk at most FLUSH_S after it was recorded."""

from __future__ import annotations

import os
from collections.abc import Callable
from math import isfinite
from pathlib import Path
from typing import Any, Final

import msgspec

from kingslayer.api.errors import ClusterError, ContractError, describe, is_unexpected, traceback_of
from kingslayer.history.failures import Failure
from kingslayer.history.op import EXCEPTION, MISTAKE, EventType, Op
from kingslayer.platforms.clock import now_ns
from kingslayer.text.secrets import has_secrets, masked, masked_json

FLUSH_S: Final = 0.05
"""A system call for each event would limit the rate, so events are written in batches."""
EXCEPTIONS_MAX: Final = 10
TRACEBACK_CHARS_MAX: Final = 10_000
"""These two limits keep a broken client from filling the history with tracebacks."""
_FULL_BYTES: Final = 1 << 16
"""A buffer of this size is written at once."""
_LISTS: Final = (list, tuple)
_PLAIN: Final = frozenset((type(None), bool, int, str, msgspec.UnsetType))
"""Values of these types are JSON without a closer look."""


class Recorder:
    """Timestamps and numbers each event, and appends it to the history file.

    If the harness is killed, at most the events of the last FLUSH_S are lost. The file then holds the beginning of the
    history, which can be checked like any history.

    Args:
        path: the file. It must not exist.
        clock_ns: the clock of the history, whose time 0 is now.

    Attributes:
        clients: number of the clients' events so far, by type.
        exceptions: the first unexpected exception of each kind, in a sentence.
        methods: maps an operation to the user's method that implements it, if their names differ.
        listeners: get each event that is not a client's, at once.

    Raises:
        ClusterError: the file cannot be created.
    """

    def __init__(self, path: Path, clock_ns: Callable[[], int] = now_ns) -> None:
        self._path = path
        self._clock_ns = clock_ns
        self._buffer = bytearray()
        self._encode_into = msgspec.json.Encoder().encode_into
        self._index = 0
        self._has_secrets = has_secrets()
        self._full_bytes = _FULL_BYTES
        self._failure: ClusterError | None = None
        try:
            self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND, 0o644)
        except OSError as error:
            raise self._unwritable(error) from error
        self._start_ns = clock_ns()
        self.clients: dict[EventType, int] = {"invoke": 0, "ok": 0, "fail": 0, "info": 0}
        self.exceptions: list[str] = []
        self.methods: dict[str, str] = {}
        self.listeners: list[Callable[[Op], None]] = []
        self._kinds: set[tuple[str, str, str]] = set()
        self._mistakes: set[str] = set()

    def now_ns(self) -> int:
        """Return the nanoseconds since the start of the history."""
        return self._clock_ns() - self._start_ns

    def branch(self, path: Path) -> Recorder:
        """Return a recorder for another file, whose times are those of this history."""
        other = Recorder(path, self._clock_ns)
        other._start_ns = self._start_ns
        return other

    @property
    def next_index(self) -> int:
        """The index that the next event gets."""
        return self._index

    def record(
        self,
        process: int | str,
        kind: EventType,
        f: str,
        node: str | None,
        key: Any,
        value: Any,
        observed: Any = msgspec.UNSET,
        error: str | None = None,
        failure: Failure | None = None,
    ) -> int:
        """Append one event.

        Args:
            process: number of the client, or name of another process.
            kind: invoke, ok, fail or info.
            f: name of the operation.
            value: the operation's argument in an invocation, or its result in a completion.
            observed: what a failed operation saw.
            error: why the operation did not succeed.

        Returns:
            The event's time, in nanoseconds since the start of the history.

        Raises:
            ContractError: key, value or observed is not JSON.
            ClusterError: the disk is full.
        """
        time_ns = self._clock_ns() - self._start_ns
        buffer = self._buffer
        size_before = len(buffer)
        if self._has_secrets:
            key, value, observed, error = masked_json((key, value, observed, error))
        op = Op(self._index, time_ns, process, kind, f, node, key, value, observed, error, failure)
        try:
            if not (type(value) in _PLAIN and type(key) in _PLAIN and type(observed) in _PLAIN):
                _require_json((key, value, observed))
            self._encode_into(op, buffer, -1)  # the offset -1 appends
        except (TypeError, ValueError, OverflowError, RecursionError) as reason:
            del buffer[size_before:]  # the encoder may have written half of the event
            raise ContractError(
                f"the {kind} event of the operation {f} (process {process}) has a value that cannot be "
                f"stored as JSON: {reason}",
                "a client may use only None, bool, int, float, str, list and dict in keys, values and results",
            ) from reason
        buffer += b"\n"
        self._index += 1
        # Only clients have numbers.
        if type(process) is int:
            self.clients[kind] += 1
        else:
            for listener in self.listeners:
                listener(op)
        if len(buffer) >= self._full_bytes:
            self.flush()
        return time_ns

    def exception(self, during: str, node: str | None, error: Exception) -> None:
        """Append an unexpected exception with its traceback, if it is the first of its kind.

        Connection errors are expected, and are ignored. Two exceptions are of one kind if they have the same class and
        were raised on the same line.

        Args:
            during: the method or the operation that raised it, such as "write".
        """
        if not is_unexpected(error):
            return
        text = masked(describe(error))
        during = self.methods.get(during, during)
        # `describe` begins with the exception's class, and ends with the place at which it was raised.
        class_name = text.partition(":")[0]
        source_line = text.rpartition(" at ")[2]
        kind = (during, class_name, source_line)
        if kind in self._kinds or len(self._kinds) == EXCEPTIONS_MAX:
            return
        self._kinds.add(kind)
        value = {"during": during, "traceback": traceback_of(error)[-TRACEBACK_CHARS_MAX:]}
        self.exceptions.append(f"{during} raised {text}" if value["traceback"] else text)
        self.record(EXCEPTION, "info", EXCEPTION, node, None, value, error=text)

    def mistake(self, error: str) -> None:
        """Record, once per message, that events with this `error` come from a bug in the user's code."""
        if error not in self._mistakes:
            self._mistakes.add(error)
            self.record(MISTAKE, "info", MISTAKE, None, None, None, error=error)

    def flush(self) -> None:
        """Write all recorded events to the file. From then on they survive the end of this process.

        Raises:
            ClusterError: the disk is full, or was at an earlier flush. Nothing is written after lost events.
        """
        if self._failure is None:
            try:
                while self._buffer:
                    written = os.write(self._file, self._buffer)
                    del self._buffer[:written]
                return
            except OSError as error:
                self._failure = self._unwritable(error)
                self._full_bytes = 0  # every further event raises at once
        raise self._failure

    def close(self) -> None:
        """Flush and close the file."""
        try:
            if self._failure is None:
                self.flush()
        finally:
            os.close(self._file)

    def _unwritable(self, error: OSError) -> ClusterError:
        message = f"cannot write the history {self._path}: {error.strerror}"
        return ClusterError(message, "free space on that disk; the events written so far can be checked")


def _require_json(value: Any) -> None:
    """Raise if a value would not survive a JSON round trip, because checkers would then see a different value.

    Raises:
        TypeError, ValueError: a value is not JSON.
    """
    if isinstance(value, _LISTS):
        for item in value:
            if type(item) not in _PLAIN:
                _require_json(item)
    elif isinstance(value, dict):
        for name, item in value.items():
            if not isinstance(name, str):
                raise TypeError(f"{name!r} is used as a dict key, but is not a string")
            _require_json(item)
    elif isinstance(value, float):
        if not isfinite(value):
            raise ValueError(f"{value} is not a JSON number")
    elif type(value) not in _PLAIN and not isinstance(value, int | str):
        raise TypeError(f"{value!r} has the unsupported type {type(value).__name__}")
