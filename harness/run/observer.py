"""The Observer interface, through which a run reports its progress and its result."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from kingslayer.harness.run.store import RunFolder
from kingslayer.history.history import History
from kingslayer.history.op import EventType
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunRecord

PROGRESS_S: Final = 1.0


@dataclass(frozen=True, slots=True)
class Progress:
    """A snapshot of a run's progress.

    Attributes:
        seconds: the time since the clients started.
        limit_s: how long the clients run in all.
        clients: number of the clients' events so far, by type.
        faults: kinds of the active faults.
    """

    seconds: float
    limit_s: float
    clients: Mapping[EventType, int]
    faults: Sequence[str]


class Observer(Protocol):
    """Receives the progress of a run, to show it."""

    def phase(self, text: str) -> None:
        """Receive the description of a phase that has just begun."""

    def progress(self, progress: Progress) -> None:
        """Receive a progress update, every PROGRESS_S."""

    def warn(self, text: str) -> None:
        """Receive a problem that does not end the run."""

    def verdict(self, result: Result) -> None:
        """Receive the result, before the report is written and the cluster is removed."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of a run: its folder in the store, its history, the verdict, and what was run."""

    folder: RunFolder
    history: History
    summary: Summary
    record: RunRecord


class Quiet:
    """An Observer that ignores everything except warnings, which it passes to `warn`."""

    def __init__(self, warn: Callable[[str], None] = lambda text: None) -> None:
        self._warn = warn

    def phase(self, text: str) -> None:
        """Ignore the phase."""

    def progress(self, progress: Progress) -> None:
        """Ignore the progress update."""

    def warn(self, text: str) -> None:
        """Forward the warning."""
        self._warn(text)

    def verdict(self, result: Result) -> None:
        """Ignore the result: the caller gets it from the run."""
