"""The last phase of a run: the operations that read the system's state after all faults are healed.

The phase lasts while clients make progress. A call that keeps failing is retried while the other clients wait.

Its timeout is then at least 3 s and 20 times the latency of the baseline, and 20 s for the first of these tries. A call
is stuck only if it succeeded before the first fault.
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
"""The first success on each key restarts the last phase's time limit, and so does each one without a key, such as a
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
    """Enforces the limits of a LastPhase.

    A call may fail only because the other clients overload the server. So its worker goes on *alone* before the call
    counts as stuck.

    A call is *overdue* once it has failed for longer than the system may take to recover. It is *stuck* if it has then
    failed on every node, and *undecided* until it succeeds or is stuck.
    """

    def __init__(self, phase: LastPhase, inner: Source) -> None:
        self._phase = phase
        self._inner = inner
        self._first_ns = -1  # when the phase began
        self._begin_ns = -1  # when the time limit was last restarted
        self._served: set[Any] = set()  # each (operation, key) that has succeeded
        self._busy: set[int] = set()  # the workers with an open call
        self._were_alone: set[int] = set()
        self._alone: int | None = None
        self._has_stuck_call = False
        self._has_progressed = False

    def next(self, context: Context) -> Call | Wait | None:
        """Return a worker's next call, how long it must wait, or None when it is done or out of time."""
        is_first_request = self._first_ns < 0
        if is_first_request:
            self._first_ns = context.time_ns
            self._begin_ns = self._first_ns
        if self._has_progressed:
            self._begin_ns = min(context.time_ns, self._first_ns + PROGRESS_MAX_NS)
            self._has_progressed = False

        self._busy.discard(context.worker)
        step = Wait(context.time_ns + POLL_NS) if self._must_wait(context) else self._within_limit(context)
        if step is None and self._alone == context.worker:
            self._alone = None
        if type(step) is Call:
            self._busy.add(context.worker)
            if self._alone == context.worker and context.worker not in self._were_alone:
                self._were_alone.add(context.worker)
                # The server may still have a backlog, so a worker's first call after the others have paused gets a
                # longer timeout.
                step = replace(step, lasts_s=max(step.lasts_s, BACKLOG_S))
            self._watch_progress(step, context)
        return step

    def _watch_progress(self, call: Call, context: Context) -> None:
        """Let the success of this call restart the time limit, unless it only repeats an earlier success."""
        f_and_key = (call.f, freeze(call.key))
        if f_and_key not in self._served or call.key is None:
            context.on_end.append(partial(self._note_progress, f_and_key))

    def _note_progress(self, f_and_key: Any, outcome: EventType) -> None:
        if outcome == "ok":
            self._served.add(f_and_key)
            self._has_progressed = True

    def _must_wait(self, context: Context) -> bool:
        """Return whether this worker must wait for other workers.

        If its call is overdue, make it the only worker that sends calls, to rule out overload as the reason.
        """
        is_another_alone = self._alone not in (None, context.worker)
        if is_another_alone:
            return True

        route = self._phase.routes[context.worker]
        if route.is_stuck:
            self._has_stuck_call = True  # then the load was not the reason, and nobody else needs to be alone
        if route.is_overdue(context.time_ns) and not self._has_stuck_call:
            self._alone = context.worker
            # It is not alone until the open calls of the others have ended.
            return bool(self._busy)

        self._alone = None
        return False

    def _within_limit(self, context: Context) -> Call | Wait | None:
        """Return the worker's next step; None once its time is up. No wait lasts beyond that time."""
        phase = self._phase
        usual_end_ns = self._begin_ns + phase.usual_ns
        # A worker gets the longer limit while it has a failing call that it must still try on other nodes.
        is_extended = phase.routes[context.worker].is_undecided(usual_end_ns)
        end_ns = self._begin_ns + phase.longest_ns if is_extended else usual_end_ns
        if context.time_ns >= end_ns:
            phase.cut_off.add(context.worker)
            return None
        step = self._inner.next(context)
        if type(step) is not Wait:
            return step
        if step.until_ns >= FOREVER_NS:  # it waits for other workers, so it does not try its own call any more
            end_ns = usual_end_ns
            self._alone = None
        return Wait(min(step.until_ns, end_ns), step.early) if context.time_ns < end_ns else None
