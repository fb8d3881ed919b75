"""Ctrl-C while a history is checked: the search ends at once, in one thread and in several."""

from __future__ import annotations

import ctypes
import math
import signal
import threading
import time
from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np
import pytest

from kingslayer.checkers import MODELS
from kingslayer.checkers.linearizability import search
from kingslayer.checkers.linearizability.forward import Engine, SearchBudget, SearchOutcome
from kingslayer.checkers.linearizability.operations import read
from kingslayer.history.history import NEVER_COMPLETES, History
from kingslayer.history.op import Op

LONG_S = 60.0


@pytest.fixture(autouse=True)
def interrupting() -> Iterator[None]:
    """Let SIGALRM interrupt, as Ctrl-C does."""

    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    before = signal.signal(signal.SIGALRM, interrupt)
    yield
    signal.setitimer(signal.ITIMER_REAL, 0)
    signal.signal(signal.SIGALRM, before)


def test_the_compiled_search_looks_for_signals() -> None:
    """A signal that comes while no Python code runs ends the search long before its last operation."""
    kinds = ("invoke", "ok") * 5_000
    history = History([Op(at, at, 0, kind, "write", value=at // 2 % 3) for at, kind in enumerate(kinds)])  # type: ignore[arg-type]
    ops = read(history, MODELS["register"])
    clock: Any = partial(ctypes.CDLL(None)["raise"], signal.SIGALRM)  # not signal.raise_signal, which handles it itself
    engine = Engine(MODELS["register"], ops, np.full(len(ops), NEVER_COMPLETES), SearchBudget(clock, math.inf, 1000))
    with pytest.raises(KeyboardInterrupt):
        engine.decide(0, math.inf)
    assert engine._walk.row < len(history) / 2


class Stuck:
    """An engine that searches until it is stopped."""

    def __init__(self) -> None:
        self._end = threading.Event()

    def decide(self, number: int, deadline_s: float) -> SearchOutcome:
        """Wait for the end."""
        self._end.wait(LONG_S)
        return SearchOutcome("unknown", limit="time")

    def stop(self) -> None:
        """End the search."""
        self._end.set()


def test_the_threads_of_the_search_end() -> None:
    """A pool waits for its threads, so they must be told."""
    engines: Any = [Stuck(), Stuck()]
    begin_s = time.monotonic()
    signal.setitimer(signal.ITIMER_REAL, 0.05)
    with pytest.raises(KeyboardInterrupt):
        search._round(engines, range(10), SearchBudget(time.monotonic, math.inf, 1000))
    assert time.monotonic() - begin_s < LONG_S / 2
