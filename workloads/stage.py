"""Plays many small scripts at once, each on several clients, beside a workload's usual load.

A script waits for events, such as the grant to a successor, and other scripts go on meanwhile. The clients with the
lowest numbers keep the usual load: they stay at their nodes, which may be followers.

- A *script* is a Python generator. It yields steps: a `Request`, a `Race` of requests, or a wait (`Until`).
- A *worker* is the number of a client. After an unknown outcome it goes on as a new *process*, without its grants.
- The *players* are the workers that are set aside for scripts. An *actor* is a player with a role in one script.
- The *usual load* is the workload's random operations.
- A *hold* is one grant of a lock, a leadership, a lease or a task. A *life cycle* is a script that brings a hold into
  one state, such as expired, and then tries one operation on it, such as a release.
- An outcome is "ok", "fail", or "info" for unknown.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from collections.abc import Generator as Steps
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from kingslayer.api.errors import UsageError
from kingslayer.generator.base import Context, Source, Wait
from kingslayer.history.op import Call, EventType
from kingslayer.units import SECOND_NS

CYCLES: Final = "cycles"
RACES: Final = "races"
CYCLES_VALUES: Final = ("no", "some", "all", RACES)
"""The values of the option `cycles`.

- "no": the run has only the usual load.
- "some": life cycles begin after a few seconds. The run may end before all have been played.
- "all": a run without faults lasts until each life cycle has been played.
- "races": the scripts send requests at the same moment, instead of playing life cycles.
"""
AWAITED: Final = ("all", RACES)
"""The values of `cycles` with which a run waits for the first round of scripts."""
RACING_S: Final = 8.0
"""A phase begins no more races after this time, so a slow server gets fewer of them instead of a long run."""
CROWD_SIZE: Final = 300
"""How many holds one script lets expire together. It exceeds the usual batch sizes of servers, 100 and 256."""
CROWD_FAILURES_MAX: Final = 10
"""The number of failures that count as the service's limit. A few may be chance."""
ONLY_CYCLE: Final = "only_cycle"
"""The option that limits the scripts to one life cycle, such as "release when finished"."""
TICK_S: Final = 0.05
"""How often idle players check the scripts' conditions. A shorter time is more exact, and costs more CPU time."""
ATTEMPTS_MAX: Final = 8
"""The most attempts at one script, and the most retries in one race. A broken service must not block the round."""
DUE_MAX: Final = 3
"""The most calls that may be waiting when a new script begins. More would delay the scripts that have begun."""

_SHORTEST_WAIT_NS: Final = 1000
"""Each wait lets a little time pass, so that a simulated clock cannot stand still."""


class Played(Enum):
    """The result of a script."""

    DONE = auto()
    """It has reached the situation that it tests, or another attempt would not help."""
    TRY_AGAIN = auto()
    """An error or bad timing kept it from that situation."""


@dataclass
class Actor:
    """A worker that has a role in a script, and the process that made its last call in that script."""

    worker: int
    process: int | str = ""


class Request(NamedTuple):
    """A step that makes one call. The script is sent its outcome, or None if it was not made.

    Attributes:
        actor: who makes it; None for any client that has no role in the script.
        call: the call, or a function that builds it once the actor's process is known.
        needs_grant: it is made only if the actor is still the same process, because a new one has no grants.
        before_s: it is not made after this time.
        on_end: gets the outcome in place of the script, which goes on as soon as the call has begun.
        is_burst: the rate does not apply to it.
        retries_if_refused: in a race, a refused call is made again for as long as the other calls are open.
    """

    actor: Actor | None
    call: Call | Callable[[], Call]
    needs_grant: bool = False
    before_s: float = math.inf
    on_end: Callable[[EventType], None] | None = None
    is_burst: bool = False
    retries_if_refused: bool = False


@dataclass
class Race:
    """Calls of several actors that begin at the same moment; see `together`.

    Attributes:
        outcomes: one for each call; None if it was not made.
        unsent, open: the positions of the calls that have not begun, and that have not ended.
    """

    calls: Sequence[Request]
    outcomes: list[EventType | None]
    unsent: list[int]
    open: set[int]
    repeats: int = 0

    def note(self, position: int, outcome: EventType | None) -> None:
        """Record how a call has ended, and queue it again if it is to be retried."""
        self.outcomes[position] = outcome
        wants_retry = self.calls[position].retries_if_refused and outcome == "fail"
        are_others_open = len(self.open) > 1
        if wants_retry and are_others_open and self.repeats < ATTEMPTS_MAX:
            self.repeats += 1
            self.unsent.append(position)
        else:
            self.open.remove(position)


class Until(NamedTuple):
    """A wait until a condition holds, but at most until a time."""

    at_s: float
    condition: Callable[[], object] = lambda: False


AT_ONCE: Final = Until(0)
"""A wait that is already over."""


T = TypeVar("T")
Play = Steps[Request | Race | Until, EventType | None, T]
Script = Callable[..., Play[Played]]
"""Takes one actor for each role, and returns the steps."""


def together(calls: Sequence[Request]) -> Play[list[EventType | None]]:
    """Make calls at the same moment, and return their outcomes."""
    positions = range(len(calls))
    race = Race(calls, [None] * len(calls), unsent=[*positions], open={*positions})
    yield race
    return race.outcomes


class _Queued(NamedTuple):
    """A script that waits for actors, and the number of its next attempt."""

    script: Script
    attempt: int = 1


@dataclass
class _Playing:
    """A script in progress, the step at which it waits, and the outcome that it gets when it resumes."""

    script: Script
    attempt: int
    actors: Sequence[Actor]
    steps: Play[Played]
    step: Request | Race | Until | None = AT_ONCE  # None while its call is open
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
        self._phases: deque[deque[_Queued]] = deque()
        self.phase_began_s = 0.0
        self._alternates_nodes = False  # the stages of races set it
        self._nodes = 1
        self._scripts_begun = 0
        self._playing: list[_Playing] = []
        self._players = range(0)
        self._scripts_of = Counter[int]()  # by worker, the number of scripts in which it has a role
        self._last_cast_s: dict[int, float] = {}
        self._starts_at_s = -math.inf
        self._next_slot_s = -math.inf  # when the rate allows the next call
        self._progress_s = -math.inf

    @abstractmethod
    def phases(self) -> Sequence[Sequence[Script]]:
        """Return the scripts of one round."""

    @abstractmethod
    def pace(self) -> str:
        """Return what the service's pace is, as far as it explains why a round takes long; else an empty string."""

    @property
    def is_played(self) -> bool:
        """Whether the first round is over, or has long made no progress, so that waiting for it is of no use."""
        # The time of the last progress is negative until the first call. One wait may take `patience_s`, so only a
        # silence that is clearly longer counts.
        is_stuck = 0 <= self._progress_s < self.now_s - 2 * self.patience_s
        return self._rounds > 0 or is_stuck

    def note_progress(self) -> float:
        """Keep the run waiting for a long script that has just got further, and return the time."""
        self._progress_s = self.now_s
        return self.now_s

    @property
    def _players_needed(self) -> int:
        """The number of players for one script. With several roles, one more probes the key as an outsider."""
        return self._roles + 1 if self._roles > 1 else self._roles

    def cast(self, clients: int, nodes: int) -> bool:
        """Choose the clients that play, and return whether there are enough."""
        self._nodes = nodes
        if clients <= self._roles:
            self._players = range(0)
            return False

        # The usual load keeps a client for each node, unless that takes more than half of all clients.
        load_clients = max(min(nodes, clients // 2), int(self._usual_share * clients))
        # If clients are scarce, the players for one script take precedence over the usual load.
        self._players = range(min(load_clients, clients - self._players_needed), clients)
        return True

    def next(self, context: Context, usual: Source, rate: float) -> Call | Wait | None:
        """Return a worker's next call, from a script or from `usual`. Scripts make at most `rate` calls a second."""
        self.now_s = context.time_ns / SECOND_NS
        if self._starts_at_s < 0:  # this is the first call
            self._starts_at_s = self.now_s + self._after_s
            self._progress_s = self._starts_at_s
        if self.now_s < self._starts_at_s or not self._players:
            return usual.next(context)

        # A script that has moved on may have a request for a worker that is waiting.
        context.changed |= self._advance()
        if context.worker not in self._players:
            return usual.next(context)
        if call := self._racing_call(context):
            return call
        return self._scripted_call(context, rate)

    def _scripted_call(self, context: Context, rate: float) -> Call | Wait:
        """Return the first request that this player may send now, or a wait until one may be due.

        A `rate` of 0 means no limit. The wait ends early if another worker's call moves a script on.
        """
        due_s = [self.now_s + TICK_S]
        for playing in self._playing:
            step = playing.step
            if isinstance(step, Until):
                due_s.append(step.at_s)
            elif isinstance(step, Request) and self._may_send(context.worker, playing, step):
                if step.is_burst:
                    return self._send(context, playing, step)
                # A holder's call skips the queue, because its grant may expire. Later calls make up for that.
                if self.now_s >= self._next_slot_s or step.needs_grant:
                    self._next_slot_s = max(self._next_slot_s, self.now_s) + (1 / rate if rate else 0)
                    return self._send(context, playing, step)
                due_s.append(self._next_slot_s)
        return Wait(max(context.time_ns + _SHORTEST_WAIT_NS, int(min(due_s) * SECOND_NS) + 1), early=True)

    def _racing_call(self, context: Context) -> Call | None:
        """Return a worker's part in a race. It comes before its other calls, and the rate does not apply."""
        for race in (playing.step for playing in self._playing if isinstance(playing.step, Race)):
            for position in [*race.unsent]:
                step = race.calls[position]
                assert step.actor is not None
                if step.actor.worker != context.worker:
                    continue
                race.unsent.remove(position)
                if step.needs_grant and step.actor.process != context.process:
                    race.note(position, None)
                    continue
                step.actor.process = context.process
                context.on_end.append(partial(race.note, position))
                return step.call if isinstance(step.call, Call) else step.call()
        return None

    def _may_send(self, worker: int, playing: _Playing, step: Request) -> bool:
        """Return whether a request is for this worker. One without an actor is for any outsider to the script.

        If a client can have only one hold at a time, the outsider must have no role in any other script either.
        """
        if step.actor:
            return step.actor.worker == worker
        if self._is_shared:
            return all(actor.worker != worker for actor in playing.actors)
        return not self._scripts_of[worker]

    def _send(self, context: Context, playing: _Playing, step: Request) -> Call | Wait:
        """Return a request's call, and arrange for its script to resume. Skip it if the actor has lost its grant."""
        if step.actor:
            if step.needs_grant and step.actor.process != context.process:
                playing.step = AT_ONCE
                return Wait(context.time_ns + _SHORTEST_WAIT_NS)
            step.actor.process = context.process

        if step.on_end:
            playing.step = AT_ONCE
            context.on_end.append(step.on_end)
            if step.actor is None:  # wake the actors, which can go on while the outsider's call is open
                context.changed = True
        else:
            playing.step = None
            context.on_end.append(partial(_resume_with, playing))
        return step.call if isinstance(step.call, Call) else step.call()

    def _advance(self) -> bool:
        """Begin the scripts for which actors are free, and resume those whose wait is over. Return whether any was."""
        self._enter_next_phase()
        self._begin_scripts()

        has_moved = False
        for playing in [*self._playing]:
            while self._is_over(playing.step):
                outcome = playing.outcome
                playing.outcome = None
                has_moved = True
                try:
                    playing.step = playing.steps.send(outcome)
                except StopIteration as end:
                    self._end(playing, end.value)
                    break
        return has_moved

    def _is_over(self, step: Request | Race | Until | None) -> bool:
        """Return whether a script can go past this step. A request that nobody has sent is over at its deadline."""
        if isinstance(step, Until):
            return self.now_s >= step.at_s or bool(step.condition())
        if isinstance(step, Race):
            return not step.open
        # Its call is still open.
        if step is None:
            return False
        return self.now_s > step.before_s

    def _enter_next_phase(self) -> None:
        """If the present phase is over, go on to the next one that has scripts, in a new round if need be."""
        while not self._playing and not (self._phases and self._phases[0]):
            self.phase_began_s = self.now_s
            if not self._phases:
                self._phases = deque(deque(_Queued(script) for script in phase) for phase in self.phases())
                continue

            self._phases.popleft()
            if not self._phases:
                self._rounds += 1

    def _needs_actors_now(self, playing: _Playing) -> bool:
        """Return whether a script counts towards DUE_MAX."""
        if self._alternates_nodes:  # open calls count, too, because their actors would be late for a race
            return not isinstance(playing.step, Until) or playing.outcome is not None
        return isinstance(playing.step, Request) and playing.step.actor is not None

    def _can_cast_next(self) -> bool:
        """Return whether a script is waiting, and enough players can take a role in it."""
        if not self._phases[0]:
            return False
        idle = [worker for worker in self._players if not self._scripts_of[worker]]
        return self._is_shared or len(idle) >= self._players_needed

    def _begin_scripts(self) -> None:
        """Begin waiting scripts on the least busy players, as far as there is room."""
        if not self._can_cast_next():
            return
        due = sum(map(self._needs_actors_now, self._playing))
        while due < DUE_MAX and self._can_cast_next():
            workers = sorted(
                self._players, key=lambda worker: (self._scripts_of[worker], self._last_cast_s.get(worker, 0))
            )
            script, attempt = self._phases[0].popleft()
            actors = [Actor(worker) for worker in self._ordered_by_node(workers)[: self._roles]]
            for actor in actors:
                self._scripts_of[actor.worker] += 1
                self._last_cast_s[actor.worker] = self.now_s

            # Without a back-off, one short outage would use up all attempts.
            back_off = Until(self.now_s + TICK_S * (attempt - 1) ** 2)
            self._playing.append(_Playing(script, attempt, actors, script(*actors), back_off))
            due += 1

    def _ordered_by_node(self, workers: list[int]) -> list[int]:
        """Order the workers for a new script. Those of races begin on one node and on several, in turn."""
        if not self._alternates_nodes:
            return workers
        self._scripts_begun += 1
        wants_same_node = self._scripts_begun % 2 == 0
        first, *others = (worker for worker in workers if self._is_shared or not self._scripts_of[worker])

        def is_on_wrong_node(worker: int) -> bool:
            is_on_same_node = (worker - first) % self._nodes == 0  # workers are assigned to nodes round-robin
            return is_on_same_node != wants_same_node

        others.sort(key=is_on_wrong_node)
        return [first, *others]

    def _end(self, playing: _Playing, result: Played) -> None:
        """Free a finished script's actors, and queue the script again if it asks for that.

        A failed attempt is no progress, so scripts that keep failing do not keep the run waiting.
        """
        self._playing.remove(playing)
        self._scripts_of.subtract(actor.worker for actor in playing.actors)
        if result is Played.DONE:
            self._progress_s = self.now_s
        elif playing.attempt < ATTEMPTS_MAX:
            self._phases[0].appendleft(_Queued(playing.script, playing.attempt + 1))


def _resume_with(playing: _Playing, outcome: EventType) -> None:
    """Let a script go on with the outcome of its call."""
    playing.step = AT_ONCE
    playing.outcome = outcome


def cycles_in(options: Mapping[str, Any]) -> str:
    """Return the option `cycles` (see CYCLES_VALUES). "no" becomes "", so that callers can test it for truth.

    Raises:
        UsageError: its value is not allowed.
    """
    value = options.get(CYCLES, "no")
    if value not in CYCLES_VALUES:
        raise UsageError(f"{CYCLES}={value} is not valid", f"choose one of {', '.join(CYCLES_VALUES)}")
    return "" if value == "no" else str(value)
