"""Histories of locks, written one operation after the other."""

from __future__ import annotations

from typing import Any

from msgspec import UNSET

from kingslayer.history.history import History
from tests.checkers.histories import NEVER, Did, fault, history, stall, status


class Locks:
    """Collects operations on the lock "l"; times are in seconds."""

    def __init__(self) -> None:
        self._done: list[Did | list[Did]] = []

    def op(
        self, process: int, f: str, begin: float, end: float = NEVER, kind: str = "ok", key: Any = "l", **answer: Any
    ) -> Locks:
        """Add an operation; without an end it has no completion. Further words are the completion's value."""
        told = answer.pop("observed", UNSET) if kind == "fail" else answer or None
        self._done.append(Did(f, key, None, kind, told, begin, end, process))
        return self

    def grant(self, process: int, begin: float, end: float, token: int | None = 1, ttl: float = 2.0) -> Locks:
        """Add an acquire that was granted."""
        return self.op(process, "acquire", begin, end, token=token, ttl_s=ttl, id=token)

    def ask(self, process: int, f: str, begin: float, end: float, held: bool = True) -> Locks:
        """Add an extend, is_held or release that was answered."""
        return self.op(process, f, begin, end, held=held)

    def write(self, process: int, at: float, sequence: int, fenced: bool | None = True) -> Locks:
        """Add a write to what the lock guards."""
        return self.op(process, "write", at, at + 0.001, sequence=sequence, fenced=fenced)

    def refused(self, process: int, begin: float, end: float, token: int) -> Locks:
        """Add a try_acquire that was refused because of the grant with this token."""
        return self.op(process, "try_acquire", begin, end, "fail", observed={"token": token})

    def fault(self, begin: float, end: float) -> Locks:
        """Add a fault that was verified."""
        self._done.append(fault("pause", begin, end, number=len(self._done)))
        return self

    def stall(self, begin: float, end: float) -> Locks:
        """Add a time in which the machine of n1 did not run."""
        self._done.append(stall(begin, end, "n1"))
        return self

    def term(self, at: float, term: int) -> Locks:
        """Add a node's status in a term."""
        self._done.append(status("n1", at, at, "leader", term))
        return self

    def busy_until(self, process: int) -> float:
        """Return when the last operation of a process ended."""
        done = (each for each in self._done if isinstance(each, Did) and each.process == process)
        return max((each.begin or 0 if each.end == NEVER else each.end for each in done), default=0.0)

    def history(self) -> History:
        """Return the events in the order of their times."""
        return history(self._done)
