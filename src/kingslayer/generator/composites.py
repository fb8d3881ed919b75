"""Generators that combine others: mixed, one after the other, by key, or by role."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

from kingslayer.generator.base import Context, Generator, Source, Wait, fork
from kingslayer.generator.leaves import sequence
from kingslayer.history.op import NEMESIS, Call
from kingslayer.units import SECOND_NS


@dataclass(frozen=True, slots=True, init=False)
class mix(Generator):  # noqa: N801
    """Each call comes from a random one of `inner`. To double the share of one, name it twice.

    A worker that has to wait in one of them gets calls from the others meanwhile.
    """

    inner: tuple[Generator, ...]

    def __init__(self, *inner: Generator) -> None:
        object.__setattr__(self, "inner", inner)

    def start(self, random: Random) -> Source:
        return _Mix([inner.start(fork(random)) for inner in self.inner], random)


class _Mix(Source):
    def __init__(self, inner: list[Source], random: Random) -> None:
        self._inner = inner
        self._random = random.random
        self._sample = random.sample
        self._done: dict[int, set[int]] = {}

    def next(self, context: Context) -> Call | Wait | None:
        """Ask one random source. Once a source has ended or told this worker to wait for a change, search them all."""
        inner = self._inner
        if inner and context.worker not in self._done:
            answer = inner[int(self._random() * len(inner))].next(context)
            # A call or a plain timed wait is final. An `early` wait means that the source is blocked.
            if isinstance(answer, Call) or (answer is not None and not answer.early):
                return answer
        return self._search(context, self._done.setdefault(context.worker, set()))

    def _search(self, context: Context, done: set[int]) -> Call | Wait | None:
        """Ask the unfinished sources in random order, until one has a call or says how long to wait."""
        shortest_wait: Wait | None = None
        alive = [index for index in range(len(self._inner)) if index not in done]
        for index in self._sample(alive, len(alive)):
            answer = self._inner[index].next(context)
            if isinstance(answer, Call):
                return answer
            if answer is None:
                done.add(index)
            elif not answer.early:
                return (
                    answer if shortest_wait is None else Wait(min(answer.until_ns, shortest_wait.until_ns), early=True)
                )
            elif shortest_wait is None or answer.until_ns < shortest_wait.until_ns:
                shortest_wait = answer
        return shortest_wait


@dataclass(frozen=True, slots=True)
class every(Generator):  # noqa: N801
    """The calls of `inner`, and instead of one of them a call of `now_and_then`, each `interval_s` on average."""

    interval_s: float
    now_and_then: Generator
    inner: Generator

    def start(self, random: Random) -> Source:
        rare = self.now_and_then.start(fork(random))
        common = self.inner.start(fork(random))
        return _Every(2 * self.interval_s * SECOND_NS, rare, common, random)


class _Every(Source):
    def __init__(self, spread_ns: float, rare: Source, common: Source, random: Random) -> None:
        self._spread_ns = spread_ns
        self._rare = rare
        self._common = common
        self._random = random
        self._due_ns = -1

    def next(self, context: Context) -> Call | Wait | None:
        if context.time_ns < self._due_ns:
            return self._common.next(context)
        self._due_ns = context.time_ns + int(self._random.random() * self._spread_ns)
        return self._rare.next(context)


@dataclass(frozen=True, slots=True, init=False)
class then(Generator):  # noqa: N801
    """One generator after the other. Each worker goes on to the next one by itself, without a barrier."""

    inner: tuple[Generator, ...]

    def __init__(self, *inner: Generator) -> None:
        object.__setattr__(self, "inner", inner)

    def start(self, random: Random) -> Source:
        return _Chain([inner.start(fork(random)) for inner in self.inner], barrier=False)


@dataclass(frozen=True, slots=True, init=False)
class phases(Generator):  # noqa: N801
    """One generator after the other. Each starts when all workers, with the nemesis, have finished the one before."""

    inner: tuple[Generator, ...]

    def __init__(self, *inner: Generator) -> None:
        object.__setattr__(self, "inner", inner)

    def start(self, random: Random) -> Source:
        return _Chain([inner.start(fork(random)) for inner in self.inner], barrier=True)


_AT_BARRIER: Final = Wait(early=True)


class _Chain(Source):
    """Sources one after the other, with or without a barrier between them."""

    def __init__(self, sources: list[Source], *, barrier: bool) -> None:
        self._sources = sources
        self._barrier = barrier
        self._at: dict[int, int] = {}
        self._arrived: set[int] = set()

    def next(self, context: Context) -> Call | Wait | None:
        while True:
            source_index = self._at.setdefault(context.worker, 0)
            if source_index == len(self._sources):
                return None
            answer = self._sources[source_index].next(context)
            if answer is not None:
                return answer
            if not self._barrier:
                self._at[context.worker] = source_index + 1
            elif not self._open_barrier(context):
                return _AT_BARRIER

    def _open_barrier(self, context: Context) -> bool:
        """Let all workers go on if this is the last one to arrive; say whether it is."""
        self._arrived.add(context.worker)
        if len(self._arrived) < context.workers:
            return False
        for worker in self._arrived:
            self._at[worker] += 1
        self._arrived.clear()
        context.changed = True
        return True


@dataclass(frozen=True, slots=True)
class repeat(Generator):  # noqa: N801
    """`inner` again and again, `count` times or without end. It starts again when it has no more for one worker."""

    inner: Generator
    count: int | None = None

    def start(self, random: Random) -> Source:
        return _Repeat(self.inner, self.count, random)


class _Repeat(Source):
    def __init__(self, inner: Generator, count: int | None, random: Random) -> None:
        self._inner = inner
        self._left = count
        self._random = random
        self._source: Source | None = None
        self._has_answered = True

    def next(self, context: Context) -> Call | Wait | None:
        while True:
            answer = self._source.next(context) if self._source else None
            if answer is not None:
                self._has_answered = True
                return answer
            if self._left == 0 or not self._has_answered:  # a generator without any call would repeat for ever
                return None
            self._left = None if self._left is None else self._left - 1
            self._has_answered = False
            self._source = self._inner.start(fork(self._random))


@dataclass(frozen=True, slots=True)
class on_keys(Generator):  # noqa: N801
    """Each group of `group` clients works on a key of its own.

    When `make(key)` has no more calls for one of them, the group goes on to the next of `keys`. When there are no more
    keys, its clients have finished. The clients of a group talk to different nodes. The nemesis gets no calls.
    """

    keys: Callable[[], Iterable[Any]]
    group: int
    make: Callable[[Any], Generator]

    def start(self, random: Random) -> Source:
        return _OnKeys(iter(self.keys()), self.group, self.make, random)


class _OnKeys(Source):
    def __init__(self, keys: Iterator[Any], group: int, make: Callable[[Any], Generator], random: Random) -> None:
        self._keys = keys
        self._group = group
        self._make = make
        self._random = random
        self._current: dict[int, tuple[Any, Source]] = {}

    def next(self, context: Context) -> Call | Wait | None:
        if context.process == NEMESIS:
            return None
        group = context.worker // self._group
        group_size = min(self._group, context.clients - group * self._group, context.workers)
        while True:
            current = self._current.get(group) or self._rotate(group)
            if current is None:
                return None
            key, source = current
            # A barrier inside must wait only for the workers of this group.
            outer_workers = context.workers
            context.workers = group_size
            answer = source.next(context)
            context.workers = outer_workers
            if type(answer) is Call:
                return Call(answer.f, key, answer.value, answer.lasts_s)
            if answer is not None:
                return answer
            self._current.pop(group)
            context.changed = True

    def _rotate(self, group: int) -> tuple[Any, Source] | None:
        """Start the next key's source for a group, and return the key and the source; None if no key is left."""
        for key in self._keys:
            self._current[group] = (key, self._make(key).start(fork(self._random)))
            return self._current[group]
        return None


@dataclass(frozen=True, slots=True)
class nemesis(Generator):  # noqa: N801
    """The calls of `faults` for the nemesis, and those of `clients` for the clients."""

    faults: Generator
    clients: Generator = field(default_factory=lambda: sequence(()))

    def start(self, random: Random) -> Source:
        return _Nemesis(self.faults.start(fork(random)), self.clients.start(fork(random)))


def clients(inner: Generator) -> Generator:
    """Return a generator of the calls of `inner` for the clients, and none for the nemesis."""
    return nemesis(sequence(()), inner)


class _Nemesis(Source):
    def __init__(self, faults: Source, clients: Source) -> None:
        self._faults = faults
        self._clients = clients

    def next(self, context: Context) -> Call | Wait | None:
        if context.process == NEMESIS:
            inner = self._faults
            peers = context.workers - context.clients
        else:
            inner = self._clients
            peers = min(context.workers, context.clients)
        # A barrier inside must wait only for the workers that ask that generator.
        workers = context.workers
        context.workers = peers
        answer = inner.next(context)
        context.workers = workers
        return answer
