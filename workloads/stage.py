"""Plays many small scripts at once, each on several clients, beside a workload's usual load.

A script waits for events, such as the grant to a successor, and other scripts go on meanwhile. The clients with the
lowest numbers keep the usual load: they stay at their nodes, which may be followers.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from collections.abc import Generator as Steps
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from kingslayer.api.errors import UsageError
from kingslayer.generator.base import Context, Source, Wait
from kingslayer.history.op import Call, EventType
from kingslayer.units import SECOND_NS

CYCLES: Final = "cycles"
RACES: Final = "races"
CYCLES_VALUES: Final = ("no", "some", "all", RACES)
"""The values of the option `cycles`. With "all", a run without faults lasts until each life cycle has been played."""
AWAITED: Final = ("all", RACES)
RACING_S: Final = 8.0
"""A phase begins no more races after this time, so a slow server gets fewer of them instead of a long run."""
CROWD_SIZE: Final = 300
"""Reapers and claims usually work in batches of up to 100 or 256."""
CROWD_FAILURES_MAX: Final = 10
"""The number of failures that count as the service's limit. A few may be chance."""
ONLY_CYCLE: Final = "only_cycle"
"""The option that limits the scripts to one life cycle, such as "release when finished"."""
TICK_S: Final = 0.05
ATTEMPTS_MAX: Final = 8
DUE_MAX: Final = 3
"""The most calls that may be waiting when a new script begins. More would delay the scripts that have begun."""


@dataclass
class Actor:
    """A worker that has a role in a script, and the process that made its last call in that script."""

    worker: int
    process: int | str = ""


class Do(NamedTuple):
    """A call. The script is sent its outcome, or None if it was not made.

    Attributes:
        actor: who makes it; None for any client that has no role in the script.
        is_owners: it is made only if the actor is still the same process, which has the actor's hold.
        before_s: it is not made after this time.
        on_end: gets the outcome in place of the script, which goes on as soon as the call has begun.
        is_burst: the rate does not apply to it.
        insists: in a race, a refused call is made again for as long as the other calls are open.
    """

    actor: Actor | None
    call: Call | Callable[[], Call]
    is_owners: bool = False
    before_s: float = math.inf
    on_end: Callable[[EventType], None] | None = None
    is_burst: bool = False
    insists: bool = False


@dataclass
class Race:
    """Calls of several actors that begin at the same moment; see `together`.

    Attributes:
        outcomes: one for each call; None if it was not made.
        unsent, open: the positions of the calls that have not begun, and that have not ended.
    """

    calls: Sequence[Do]
    outcomes: list[EventType | None]
    unsent: list[int]
    open: set[int]
    repeats: int = 0

    def note(self, position: int, outcome: EventType | None) -> None:
        """Note how a call has ended."""
        self.outcomes[position] = outcome
        if self.calls[position].insists and outcome == "fail" and len(self.open) > 1 and self.repeats < ATTEMPTS_MAX:
            self.repeats += 1
            self.unsent.append(position)
        else:
            self.open.remove(position)


class Until(NamedTuple):
    """A wait until a condition holds, but at most until a time."""

    at_s: float
    is_so: Callable[[], object] = bool


T = TypeVar("T")
Play = Steps[Do | Race | Until, EventType | None, T]
Script = Callable[..., Play[bool]]
"""Takes its actors, and returns False if it could not reach its situation and wants another attempt."""


def together(calls: Sequence[Do]) -> Play[list[EventType | None]]:
    """Make calls at the same moment, and return their outcomes."""
    positions = range(len(calls))
    race = Race(calls, [None] * len(calls), unsent=[*positions], open={*positions})
    yield race
    return race.outcomes


@dataclass
class _Playing:
    script: Script
    attempt: int
    actors: Sequence[Actor]
    steps: Play[bool]
    step: Do | Race | Until | None = field(default_factory=lambda: Until(0))  # None while its call is open
    outcome: EventType | None = None


class Stage(ABC):
    """Plays rounds of scripts until the run ends. A round has phases, and each phase waits for the one before.

    Args:
        roles: how many actors a script has.
        is_shared: whether a client may be in several scripts at once. Otherwise it has one hold at a time.
        usual_share: at least this share of the clients keeps the usual load.
        after_s: until then all clients keep it.
        patience_s: the longest wait of a script for one event.

    Attributes:
        now_s, phase_began_s: the time since the start of the run, and when the present phase began.
    """

    def __init__(self, roles: int, *, is_shared: bool, usual_share: float, after_s: float, patience_s: float) -> None:
        self.now_s = 0.0
        self.patience_s = patience_s
        self._rounds = 0
        self._roles = roles
        self._is_shared = is_shared
        self._usual_share = usual_share
        self._after_s = after_s
        self._phases: deque[deque[tuple[Script, int]]] = deque()
        self.phase_began_s = 0.0
        self._alternates_nodes = False
        self._nodes = 1
        self._scripts_begun = 0
        self._playing: list[_Playing] = []
        self._players = range(0)
        self._busy = Counter[int]()
        self._cast_s: dict[int, float] = {}
        self._first_s = -math.inf
        self._free_s = -math.inf
        self._succeeded_s = -math.inf

    @abstractmethod
    def phases(self) -> Sequence[Sequence[Script]]:
        """Return the scripts of one round."""

    @abstractmethod
    def pace(self) -> str:
        """Return what the service's pace is, as far as it explains why a round takes long; else an empty string."""

    @property
    def is_played(self) -> bool:
        """Whether the first round is over, or has long made no progress, so that waiting for it is of no use."""
        return self._rounds > 0 or 0 <= self._succeeded_s < self.now_s - 2 * self.patience_s

    def note_progress(self) -> float:
        """Keep the run waiting for a long script that has just got further, and return the time."""
        self._succeeded_s = self.now_s
        return self.now_s

    def cast(self, clients: int, nodes: int) -> bool:
        """Choose the clients that play, and return whether there are enough. A third client needs one more."""
        self._nodes = nodes
        first = max(min(nodes, clients // 2), int(self._usual_share * clients))
        needed = self._roles + (self._roles > 1)
        self._players = range(min(first, clients - needed), clients) if clients > self._roles else range(0)
        return bool(self._players)

    def next(self, context: Context, usual: Source, rate: float) -> Call | Wait | None:
        """Return a worker's next call, from a script or from `usual`. Scripts make at most `rate` calls a second."""
        self.now_s = context.time_ns / SECOND_NS
        if self._first_s < 0:
            self._first_s = self.now_s + self._after_s
            self._succeeded_s = self._first_s
        if self.now_s < self._first_s or not self._players:
            return usual.next(context)
        context.changed |= self._advance()
        if context.worker not in self._players:
            return usual.next(context)
        if call := self._racing_call(context):
            return call

        due_s = [self.now_s + TICK_S]
        for playing in self._playing:
            step = playing.step
            if isinstance(step, Until):
                due_s.append(step.at_s)
            elif isinstance(step, Do) and self._is_for(context.worker, playing, step):
                if step.is_burst:
                    return self._call(context, playing, step)
                if self.now_s >= self._free_s or step.is_owners:  # a hold does not wait; other calls make up for it
                    self._free_s = max(self._free_s, self.now_s) + (1 / rate if rate else 0)
                    return self._call(context, playing, step)
                due_s.append(self._free_s)
        return Wait(max(context.time_ns + 1000, int(min(due_s) * SECOND_NS) + 1), early=True)

    def _racing_call(self, context: Context) -> Call | None:
        """Return a worker's part in a race. It comes before its other calls, and the rate does not apply."""
        for race in (playing.step for playing in self._playing if isinstance(playing.step, Race)):
            for position in [*race.unsent]:
                step = race.calls[position]
                assert step.actor is not None
                if step.actor.worker != context.worker:
                    continue
                race.unsent.remove(position)
                if step.is_owners and step.actor.process != context.process:
                    race.note(position, None)
                    continue
                step.actor.process = context.process
                context.on_end.append(partial(race.note, position))
                return step.call if isinstance(step.call, Call) else step.call()
        return None

    def _is_for(self, worker: int, playing: _Playing, step: Do) -> bool:
        if step.actor:
            return step.actor.worker == worker
        return all(actor.worker != worker for actor in playing.actors) if self._is_shared else not self._busy[worker]

    def _call(self, context: Context, playing: _Playing, step: Do) -> Call | Wait:
        if step.actor:
            if step.is_owners and step.actor.process != context.process:
                playing.step = Until(0)
                return Wait(context.time_ns + 1000)
            step.actor.process = context.process
        playing.step = Until(0) if step.on_end else None
        context.changed |= step.on_end is not None and step.actor is None  # the script goes on at once
        context.on_end.append(step.on_end or partial(_ended, playing))
        return step.call if isinstance(step.call, Call) else step.call()

    def _advance(self) -> bool:
        """Begin the scripts for which actors are free, and resume those whose wait is over. Return whether any was."""
        self._begin()
        has_moved = False
        for playing in [*self._playing]:
            while self._is_over(playing.step):
                outcome = playing.outcome
                playing.outcome = None
                has_moved = True
                try:
                    playing.step = playing.steps.send(outcome)
                except StopIteration as end:
                    self._end(playing, has_succeeded=end.value)
                    break
        return has_moved

    def _is_over(self, step: Do | Race | Until | None) -> bool:
        if isinstance(step, Until):
            return self.now_s >= step.at_s or bool(step.is_so())
        if isinstance(step, Race):
            return not step.open
        if step is None:
            return False
        return self.now_s > step.before_s

    def _begin(self) -> None:
        while not self._playing and not (self._phases and self._phases[0]):
            self.phase_began_s = self.now_s
            if self._phases:
                self._phases.popleft()
                self._rounds += not self._phases
            else:
                self._phases = deque(deque((script, 1) for script in phase) for phase in self.phases())
        due = sum(isinstance(playing.step, Do) and playing.step.actor is not None for playing in self._playing)
        if self._alternates_nodes:  # an actor with an open call would be late for its race
            due = sum(not isinstance(playing.step, Until) or playing.outcome is not None for playing in self._playing)
        while self._phases[0] and (due := due + 1) <= DUE_MAX:
            workers = sorted(self._players, key=lambda worker: (self._busy[worker], self._cast_s.get(worker, 0)))
            if not self._is_shared and self._busy[workers[self._roles - (self._roles == 1)]]:
                return
            script, attempt = self._phases[0].popleft()
            actors = [Actor(worker) for worker in self._placed(workers)[: self._roles]]
            for actor in actors:
                self._busy[actor.worker] += 1
                self._cast_s[actor.worker] = self.now_s
            pause = Until(self.now_s + TICK_S * (attempt - 1) ** 2)
            self._playing.append(_Playing(script, attempt, actors, script(*actors), pause))

    def _placed(self, workers: list[int]) -> list[int]:
        """Order the workers for a new script. Those of races begin on one node and on several, in turn."""
        if not self._alternates_nodes:
            return workers
        self._scripts_begun += 1
        wants_same_node = self._scripts_begun % 2 == 0
        first, *others = (worker for worker in workers if self._is_shared or not self._busy[worker])
        others.sort(key=lambda worker: ((worker - first) % self._nodes == 0) != wants_same_node)
        return [first, *others]

    def _end(self, playing: _Playing, *, has_succeeded: bool) -> None:
        self._playing.remove(playing)
        self._busy.subtract(actor.worker for actor in playing.actors)
        if has_succeeded:
            self._succeeded_s = self.now_s
        elif playing.attempt < ATTEMPTS_MAX:
            self._phases[0].appendleft((playing.script, playing.attempt + 1))


def _ended(playing: _Playing, outcome: EventType) -> None:
    playing.step = Until(0)
    playing.outcome = outcome


def cycles_in(options: Mapping[str, Any]) -> str:
    """Return the option `cycles`; an empty string for "no".

    Raises:
        UsageError: its value is not allowed.
    """
    if (value := options.get(CYCLES, "no")) not in CYCLES_VALUES:
        raise UsageError(f"{CYCLES}={value} is not valid", f"choose one of {', '.join(CYCLES_VALUES)}")
    return "" if value == "no" else str(value)
