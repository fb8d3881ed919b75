"""What the workers do with a user's functions. They all ask at the same instants, so that they race."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

from kingslayer.generator.base import Context, Generator, Source, Wait, fork
from kingslayer.generator.script import Script, script
from kingslayer.op import Call

ROUND_S: Final = 0.04
"""The time between two of these instants."""

FATES: Final = {"well": 0.8, "dies": 0.06, "slow": 0.14}
"""Where holds expire, the shares of what happens to a holder."""
FIRST_FATES: Final = (*["well"] * 5, "dies", "slow")
"""Those of the first holders, so that even a short run has each."""

TIMEOUTS_MIN: Final = 4
"""Workers let holds expire only in a run that lasts so many timeouts. A shorter one would do little but wait."""


class Board:
    """What the workers know of the tasks.

    Args:
        run: a part of all names, so that they differ from those that earlier runs left in a database.

    Attributes:
        claims: how often each task was claimed.
        waiting: the tasks that must still be handed out.
        held: by seat, the task that was claimed last.
    """

    def __init__(self, run: str) -> None:
        self._run, self._numbers = run, itertools.count()
        self.claims: dict[str, int] = {}
        self.waiting: set[str] = set()
        self.held: dict[str, str] = {}

    def new_name(self, prefix: str) -> str:
        """Return a name for a worker or a task."""
        return f"{prefix}-{self._run}-{next(self._numbers)}"

    def claimed(self, seat: str, task: str) -> None:
        """Note a claim."""
        self.claims[task] += 1
        self.waiting.discard(task)
        self.held[seat] = task


@dataclass(slots=True)
class Work:
    """The scripts of the workers. After a worker got something, its next call ends or renews that hold.

    Attributes:
        board: shared with the clients.
        methods: those that the user's class has.
        now_s: returns the time since the start of the run.
        time_limit_s: after this time, workers only ask for the tasks that still wait, or until the holder changes.
        wait_s: how long they ask for these in vain.
        timeout_s: after which a hold expires; None if no worker shall let that happen.
        checks_owner: whether workers may give back what they have lost.
        progress_s: the time of the last grant. A task counts when its first or second worker has finished with it.
    """

    board: Board
    methods: Collection[str]
    now_s: Callable[[], float]
    time_limit_s: float
    wait_s: float
    timeout_s: float | None
    checks_owner: bool
    progress_s: float = 0.0
    _holder: str = ""
    _is_handed_over: bool = False
    _fates: Iterator[str] = field(default_factory=lambda: iter(FIRST_FATES))

    def claims(self, seat: str, random: Random) -> Script:
        """Submit tasks, claim them, and report on them."""
        board = self.board
        while self._running() or (board.waiting and self._patient()):
            if self._running() and random.random() < 1 / (2 + len(board.waiting)):
                yield from self._submit()
            yield self._next_round_s()
            if (yield Call("claim")) == "ok":
                task = board.held[seat]
                fails = "fail" in self.methods and random.random() < 0.2
                yield from self._hold(Call("fail" if fails else "complete", task), random)
                if board.claims[task] <= 2:  # a queue that hands out one task for ever must not prolong the run
                    self.progress_s = self.now_s()

    def lock(self, seat: str, random: Random) -> Script:
        """Acquire the lock and release it."""
        while self._needs_grant():
            yield self._next_round_s()
            if (yield Call("acquire")) == "ok":
                is_last = self._granted(seat)
                yield from self._hold(Call("release"), random)
                if is_last:
                    return

    def leader(self, seat: str, random: Random) -> Script:
        """Ask who leads. A leader goes on asking for some rounds, and then resigns or dies."""
        ending = Call("resign" if "resign" in self.methods else "die")
        while self._needs_grant():
            yield self._next_round_s()
            if (yield Call("lead")) != "ok":
                continue
            if self._granted(seat):
                yield from self._hold(ending, random)
                return
            if self.timeout_s and self.now_s() < self.timeout_s:
                yield 0.6 * self.timeout_s  # the first leader renews once, and then depends on that renewal
            elif random.random() < 0.4:
                yield from self._hold(ending, random)

    def _granted(self, seat: str) -> bool:
        """Note a grant of the lock or the leadership. Return whether it is this worker's last one."""
        is_last = not self._running()
        self._is_handed_over |= is_last and seat != self._holder
        self._holder, self.progress_s = seat, self.now_s()
        return is_last

    def _submit(self) -> Script:
        task = self.board.new_name("t")
        self.board.claims[task] = 0
        if (yield Call("submit", task)) == "ok" and not self.board.claims[task]:
            self.board.waiting.add(task)

    def _hold(self, ending: Call, random: Random) -> Script:
        """Keep what the worker got for a while, and end the hold."""
        fate = next(self._fates, None) or random.choices([*FATES], [*FATES.values()])[0]
        if self.timeout_s is None or not self._running() or fate == "well":
            yield random.uniform(0, 2 * ROUND_S)
        elif fate == "dies":
            ending = Call("die", ending.key)
            if self.board.claims.get(ending.key) == 1:
                self.board.waiting.add(ending.key)
        elif self.checks_owner:
            ending = Call("fail", ending.key) if "fail" in self.methods else ending
            yield self.timeout_s + random.uniform(0, 3 * ROUND_S)  # until the next holder is at work
        else:
            yield 0.8 * self.timeout_s
        yield ending
        yield ROUND_S  # or the fastest worker would win every round

    def _running(self) -> bool:
        return self.now_s() < self.time_limit_s

    def _needs_grant(self) -> bool:
        """Return whether to go on asking. A new holder after the time limit shows that nothing is stuck."""
        return not self._is_handed_over and self._patient()

    def _patient(self) -> bool:
        return self.now_s() < max(self.time_limit_s, self.progress_s) + self.wait_s

    def _next_round_s(self) -> float:
        return ROUND_S - self.now_s() % ROUND_S


@dataclass(frozen=True, slots=True)
class Seated(Generator):
    """Each worker runs the script of its seat."""

    seats: Sequence[str]
    steps: Callable[[str, Random], Script]

    def start(self, random: Random) -> Source:
        """Return a source for all workers."""
        return _Seated([script(partial(self.steps, seat)).start(fork(random)) for seat in self.seats])


class _Seated(Source):
    def __init__(self, sources: Sequence[Source]) -> None:
        self._sources = sources

    def next(self, context: Context) -> Call | Wait | None:
        return self._sources[context.worker].next(context)
