"""Lets a client ask about a key again after a change with an unknown outcome.

A leader may change its memory before it writes to its store, and keep that change if the write fails. Nobody is
misled until it answers from that memory. Its successor then contradicts the answer.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Final

from kingslayer.generator import Context, Generator, Source, Wait
from kingslayer.history.op import Call, EventType

ASKS_AGAIN: Final = "asks_again"
"""The option of a workload that turns this on."""
TRIES: Final = 6
"""After an error, a client may visit each standby before it is back at the leader. An outage must not hold it."""


@dataclass(frozen=True)
class AskingAgain(Generator):
    """Puts questions before the calls of another generator.

    Args:
        question_after: returns the question that follows a call with an unknown outcome; None if there is none.
    """

    inner: Generator
    question_after: Callable[[Call], Call | None]

    def start(self, random: Random) -> Source:
        """Return the source from which all clients draw their operations."""
        return _AskingAgain(self.inner.start(random), self.question_after)


class _AskingAgain(Source):
    def __init__(self, inner: Source, question_after: Callable[[Call], Call | None]) -> None:
        self._inner = inner
        self._question_after = question_after
        self._tries: dict[int, list[Call]] = {}  # by worker

    def next(self, context: Context) -> Call | Wait | None:
        """Return the worker's unanswered question, or else its next call."""
        tries = self._tries.pop(context.worker, None)
        if tries and not context.was_answered:
            self._tries[context.worker] = tries[1:]
            return tries[0]

        call = self._inner.next(context)
        if isinstance(call, Call):
            context.on_end.append(partial(self._ended, context.worker, call))
        return call

    def _ended(self, worker: int, call: Call, outcome: EventType) -> None:
        if outcome == "info" and (question := self._question_after(call)):
            self._tries[worker] = [question] * TRIES
