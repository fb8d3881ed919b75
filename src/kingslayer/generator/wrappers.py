"""Generators that limit or repeat one other generator."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from kingslayer.generator.base import Context, Generator, Source, Wait, fork
from kingslayer.generator.leaves import calls
from kingslayer.history.op import Call, EventType
from kingslayer.units import SECOND_NS


class _Wrapper(Source):
    """A source that contains one other."""

    def __init__(self, inner: Source) -> None:
        self._inner = inner


@dataclass(frozen=True, slots=True)
class limit(Generator):  # noqa: N801
    """The first `count` calls of `inner`."""

    count: int
    inner: Generator

    def start(self, random: Random) -> Source:
        return _Limit(self.count, self.inner.start(random))


class _Limit(_Wrapper):
    def __init__(self, count: int, inner: Source) -> None:
        super().__init__(inner)
        self._left = count
        self._has_waiters = False

    def next(self, context: Context) -> Call | Wait | None:
        if self._left <= 0:
            return None
        answer = self._inner.next(context)
        if type(answer) is Call:
            self._left -= 1
            if self._has_waiters and not self._left:
                context.changed = True  # wake the waiting workers: a barrier inside would now never open
        elif type(answer) is Wait and answer.early:
            self._has_waiters = True
        return answer


@dataclass(frozen=True, slots=True)
class time_limit(Generator):  # noqa: N801
    """The calls of `inner` until `seconds` have passed since a worker first asked for one."""

    seconds: float
    inner: Generator

    def start(self, random: Random) -> Source:
        return _TimeLimit(self.seconds, self.inner.start(random))


class _TimeLimit(_Wrapper):
    def __init__(self, seconds: float, inner: Source) -> None:
        super().__init__(inner)
        self._length_ns = int(seconds * SECOND_NS)
        self._stop_ns = -1

    def next(self, context: Context) -> Call | Wait | None:
        if self._stop_ns < 0:
            self._stop_ns = context.time_ns + self._length_ns
        if context.time_ns >= self._stop_ns:
            return None
        answer = self._inner.next(context)
        if type(answer) is Wait and answer.until_ns > self._stop_ns:
            return Wait(self._stop_ns, answer.early)
        return answer


@dataclass(frozen=True, slots=True)
class stagger(Generator):  # noqa: N801
    """The calls of `inner` at a limited rate: all workers together make one call each `interval_s` on average.

    The time between two calls is random, from 0 to twice the interval. With `burst_s`, time is cut into periods of that
    length, and the calls of a period all start at its beginning, or as soon as a worker is free. The rate stays the
    same, but far more calls overlap.
    """

    interval_s: float
    inner: Generator
    burst_s: float = 0.0

    def start(self, random: Random) -> Source:
        return _Stagger(self.interval_s, self.burst_s, self.inner.start(fork(random)), random)


class _Stagger(_Wrapper):
    """Gives every worker that asks a time slot of its own, so that each slot wakes only one worker."""

    def __init__(self, interval_s: float, burst_s: float, inner: Source, random: Random) -> None:
        super().__init__(inner)
        self._spread_ns = 2 * interval_s * SECOND_NS
        self._period_ns = max(1, int(burst_s * SECOND_NS))
        self._random = random
        self._free_ns = -1
        self._slots: dict[int, int] = {}

    def next(self, context: Context) -> Call | Wait | None:
        now_ns = context.time_ns
        slot_ns = self._slots.pop(context.worker, -1)
        if slot_ns < 0:  # this worker has no slot yet
            # Drop the slots in the past: after a stall, they would all come at once.
            slot_ns = max(self._free_ns, now_ns)
            self._free_ns = slot_ns + int(self._random.random() * self._spread_ns)
            slot_ns -= slot_ns % self._period_ns  # move to the start of its burst
        if slot_ns <= now_ns:
            return self._inner.next(context)
        self._slots[context.worker] = slot_ns
        return Wait(slot_ns)


@dataclass(frozen=True, slots=True)
class until_ok(Generator):  # noqa: N801
    """The calls of `inner` until one of them succeeds. Calls that have begun by then still end."""

    inner: Generator

    def start(self, random: Random) -> Source:
        return _UntilOk(self.inner.start(random))


def retry(call: Call) -> Generator:
    """Return this call, again and again until it succeeds."""
    return until_ok(calls(lambda _: call))


class _UntilOk(_Wrapper):
    def __init__(self, inner: Source) -> None:
        super().__init__(inner)
        self._ok = False

    def next(self, context: Context) -> Call | Wait | None:
        if self._ok:
            return None
        answer = self._inner.next(context)
        if type(answer) is Call:
            context.on_end.append(self._ended)
        return answer

    def _ended(self, outcome: EventType) -> None:
        self._ok = self._ok or outcome == "ok"


@dataclass(frozen=True, slots=True)
class each_process(Generator):  # noqa: N801
    """A copy of `inner` for each process. A process that replaces a retired one starts from the beginning."""

    inner: Generator

    def start(self, random: Random) -> Source:
        return _EachProcess(self.inner, random)


class _EachProcess(Source):
    def __init__(self, inner: Generator, random: Random) -> None:
        self._inner = inner
        self._random = random
        self._sources: dict[int, tuple[int | str, Source]] = {}

    def next(self, context: Context) -> Call | Wait | None:
        process, source = self._sources.get(context.worker, (None, None))
        if source is None or process != context.process:
            source = self._inner.start(fork(self._random))
            self._sources[context.worker] = (context.process, source)
        # Only this worker asks the copy, so a barrier inside must not wait for others.
        workers = context.workers
        context.workers = 1
        answer = source.next(context)
        context.workers = workers
        return answer
