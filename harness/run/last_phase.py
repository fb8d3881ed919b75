"""The final phase of a run: the operations that read the system's state after all faults are healed.

The phase lasts while clients make progress. A call that keeps failing is retried while the other clients wait.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.generator.base import FOREVER_NS, Context, Generator, Source, Wait
from kingslayer.harness.run.routes import Route
from kingslayer.history.op import Call, EventType, freeze
from kingslayer.units import SECOND_NS

POLL_NS: Final = SECOND_NS // 20
BACKLOG_S: Final = 20.0
"""The time allowed for the first retry of a failing call after the other clients have paused.

It is long, because the server may still be working through a backlog of abandoned requests.
"""
PROGRESS_MAX_NS: Final = 300 * SECOND_NS
"""The first success on each key restarts the final phase's time limit, and so does each one without a key, such as a
dequeue. This caps the total extension."""


@dataclass(frozen=True, slots=True)
class LastPhase(Generator):
    """A generator that puts a time limit on the final operations of a run.

    The limit is `usual_ns`, or `longest_ns` for a worker that is retrying a failed call. Both restart at the first
    success on each key, so a slow cluster still has all its keys read. If a call keeps failing for too long, the other
    workers pause until it has succeeded or has failed on every node.

    Attributes:
        routes: each worker's Route, by worker number.
        cut_off: the workers that reached the time limit with operations left to do.
    """

    inner: Generator
    routes: Sequence[Route]
    usual_ns: int
    longest_ns: int
    cut_off: set[int] = field(default_factory=set)

    def start(self, random: Random) -> Source:
        """Start the inner generator, and return a source that enforces the time limits on it."""
        return _Source(self, self.inner.start(random))


class _Source(Source):
    def __init__(self, phase: LastPhase, inner: Source) -> None:
        self._phase = phase
        self._inner = inner
        self._first_ns = -1
        self._begin_ns = -1
        self._served: set[Any] = set()
        self._busy: set[int] = set()
        self._were_alone: set[int] = set()
        self._alone: int | None = None
        self._has_stuck_call = False
        self._has_progressed = False

    def next(self, context: Context) -> Call | Wait | None:
        if self._first_ns < 0:
            self._first_ns = context.time_ns
            self._begin_ns = self._first_ns
        if self._has_progressed:
            self._begin_ns = min(context.time_ns, self._first_ns + PROGRESS_MAX_NS)
            self._has_progressed = False
        self._busy.discard(context.worker)
        found = Wait(context.time_ns + POLL_NS) if self._must_wait(context) else self._within_limit(context)
        if found is None and self._alone == context.worker:
            self._alone = None
        if type(found) is Call:
            self._busy.add(context.worker)
            if self._alone == context.worker and context.worker not in self._were_alone:
                self._were_alone.add(context.worker)
                found = replace(found, lasts_s=max(found.lasts_s, BACKLOG_S))
            self._watch_progress(found, context)
        return found

    def _watch_progress(self, call: Call, context: Context) -> None:
        if (f_and_key := (call.f, freeze(call.key))) not in self._served or call.key is None:
            context.on_end.append(partial(self._ended, f_and_key))

    def _ended(self, f_and_key: Any, outcome: EventType) -> None:
        if outcome == "ok":
            self._served.add(f_and_key)
            self._has_progressed = True

    def _must_wait(self, context: Context) -> bool:
        route = self._phase.routes[context.worker]
        if self._alone in (None, context.worker):
            self._has_stuck_call |= route.is_stuck  # then the load was not the reason
            self._alone = context.worker if route.is_overdue(context.time_ns) and not self._has_stuck_call else None
        return self._alone is not None and (self._alone != context.worker or bool(self._busy))

    def _within_limit(self, context: Context) -> Call | Wait | None:
        phase = self._phase
        usual_end_ns = self._begin_ns + phase.usual_ns
        is_extended = phase.routes[context.worker].is_undecided(usual_end_ns)
        end_ns = self._begin_ns + phase.longest_ns if is_extended else usual_end_ns
        if context.time_ns >= end_ns:
            phase.cut_off.add(context.worker)
            return None
        found = self._inner.next(context)
        if type(found) is not Wait:
            return found
        if found.until_ns >= FOREVER_NS:  # it waits for other workers, so it does not try its own call any more
            end_ns = usual_end_ns
            self._alone = None
        return Wait(min(found.until_ns, end_ns), found.early) if context.time_ns < end_ns else None
