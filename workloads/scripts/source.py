"""What a primitive gives to the player: its scripts, and the keys or tasks on which they are played."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum, auto
from random import Random
from typing import Any, Final, NamedTuple

from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import Checker
from kingslayer.checkers.life_cycles import NOTHING, Cycle, LifeCycles, State
from kingslayer.checkers.locks.hold import Hold
from kingslayer.checkers.races import Races
from kingslayer.history.history import History
from kingslayer.history.scripts import given_in
from kingslayer.options.conditions import has_conditions
from kingslayer.workloads.scripts.options import ACROSS_FAULTS, ONLY_CYCLE, Mode, length_in, mode_in
from kingslayer.workloads.scripts.play import Play, Stage, Target
from kingslayer.workloads.scripts.script import Script, ScriptRequest, Ttl
from kingslayer.workloads.scripts.times import Times

CROWD_SIZE: Final = 300
"""How many holds expire together. It exceeds the usual batch sizes of servers, 100 and 256."""
HEALTHY_CROWD_SIZE: Final = 130
"""How many holds last while others expire. It exceeds the usual page sizes of a scan, 100 and 128."""
RACING_S: Final = 6.0
"""How long races are repeated. A slow server gets fewer of them instead of a long run."""
RACES_AT_ONCE: Final = 3
"""More races at once would wait for each other at the server, and their requests would no longer meet."""
DRAWN: Final = 20
"""How many scripts are drawn for a round. A slow server gets fewer."""
OPTIONAL_S: Final = 0.5
"""For how long a round usually begins its optional scripts."""
SWEEP: Final = (-0.6, -0.3, -0.1)
"""When the holder of an expired hold acts, in times to live from its return. No event shows when a server reaps it."""
_VARIANT_OF: Final = {State.LONG_EXPIRED: State.EXPIRED, State.RETAKEN: State.TAKEN}
"""The states that the option `only_cycle` cannot name. Each is played together with the state that it maps to."""


class UsualLoad(Enum):
    """What the usual load may do where it shares its state with the scripts."""

    FREE = auto()
    ADDS = auto()  # it slowly adds new state, which shows when the cluster serves again
    PAUSED = auto()


class Round(NamedTuple):
    """Scripts that are played side by side.

    Attributes:
        optional: they follow the others, as far as they can begin within `optional_s`.
    """

    scripts: Sequence[Script]
    optional: Sequence[Script] = ()
    optional_s: float = OPTIONAL_S
    at_once: float = math.inf


class FaultPlan(NamedTuple):
    """Which scripts cross a fault.

    Attributes:
        awaits_expiry: there is time to wait for a short hold to come back.
        awaits_medium: there is time to wait for the end of a hold that has outlasted the fault.
        restarts: servers start again from what they have stored.
        spans_next: scripts may also cross the following fault.
        outlasts_old_timers: the old leader is to lead again, and there is time to wait for the timers of its last term.
        defers_overdue: ask only at the end of the run whether a hold has expired, so that one wait serves all faults.
        has_backlog: tasks and retries wait throughout the fault, and nobody claims one until the cluster is back.
        abandoned_ttls: holds with these times to live are abandoned throughout the fault, and asked for after it.
        awaits_returns: the next fault waits until the tasks of the usual load have come back, too.
    """

    awaits_expiry: bool
    awaits_medium: bool
    restarts: bool
    spans_next: bool
    is_first: bool
    outlasts_old_timers: bool = False
    defers_overdue: bool = False
    has_backlog: bool = False
    abandoned_ttls: Sequence[Ttl] = ()
    awaits_returns: bool = False


class ScriptSource(ABC):
    """The scripts of one workload.

    Attributes:
        cycles: the life cycles that the service has.
        given: the scripts that the run plays in place of the workload's own.
        operations: what a given script may send to this service, each with the names of its arguments.
        takes, of_outsiders: those of them that ask for a grant, and those that need none.
        changes: the operations that a server must store. The first one grants a hold, and `renewal` keeps it.
        limited: the changes that scripts repeat until they are refused.
        holds_many: whether a client can keep several holds apart.
        moves_holders: a holder keeps its grant when it goes on as a new process, perhaps at another node.
        clients_min: how many clients the scripts need.
        shares_state: the usual load works on the state of scripts, as in a queue, so the two take turns.
        run_long_s: the time to live that outlasts a run without faults.
        has_attempt_limit: requests of unknown outcome may use up a task, which would hide its loss.
        is_hurried: the run does not wait for what the last leader of a strike has inherited.
        may_lose_state: the system withdraws a promise, so a task that stays away may be no bug.

    Raises:
        UsageError: an option is wrong.
    """

    operations: Mapping[str, Sequence[str]]
    takes: Sequence[str]
    of_outsiders: Sequence[str]
    changes: Sequence[str]
    limited: Sequence[str] = ()
    renewal: str
    holds_many: bool
    clients_min: int
    shares_state: bool
    run_long_s: float
    has_attempt_limit = False
    is_hurried = False
    may_lose_state = False

    def __init__(self, options: Mapping[str, Any], cycles: Sequence[Cycle], times: Times) -> None:
        self.mode = mode_in(options)
        self.length = length_in(options)
        self.given = given_in(options)
        self.has_conditions = has_conditions(options)
        self.moves_holders = False
        self.cycles = cycles
        self.times = times
        self.only = _cycle_named(options[ONLY_CYCLE], cycles) if ONLY_CYCLE in options else None

    @abstractmethod
    def new_target(self, play: Play) -> Target:
        """Return a fresh key or task."""

    @abstractmethod
    def trial(self, ttl: Ttl) -> Script:
        """Return a script that only gets a hold, which shows whether the service accepts its time to live."""

    @abstractmethod
    def life_cycles(self, random: Random) -> Iterator[Round]:
        """Yield the rounds that try each operation in each state. Each may rely on what earlier ones have measured."""

    @abstractmethod
    def whole_run(self) -> Script:
        """Return the script that keeps one hold until the run ends."""

    @abstractmethod
    def races(self, random: Random) -> Iterator[Round]:
        """Yield the rounds of races, reuse and crowds."""

    @abstractmethod
    def across(self, plan: FaultPlan, random: Random) -> Iterator[Round]:
        """Yield the rounds that are played up to a fault, and go on after it."""

    @abstractmethod
    def takeover(self) -> Script:
        """Return a script that measures when an abandoned hold comes back."""

    @abstractmethod
    def allows_twin(self, f: str) -> bool:
        """Return whether an actor of a given script may send this request about another one's grant."""

    @abstractmethod
    def check_request(self, request: ScriptRequest, earlier: Sequence[ScriptRequest]) -> None:
        """Raise UsageError if a given script cannot send a request after these earlier ones."""

    def adapted(self, given: Script) -> Script:
        """Return a given script in the form in which its copies can be played side by side."""
        return given

    def at_once(self, *, are_races: bool = False) -> float:
        """Return how many scripts can be played side by side."""
        return RACES_AT_ONCE if are_races else math.inf

    @abstractmethod
    def on_both_sides(self, plan: FaultPlan) -> list[Script]:
        """Return the scripts that ask the old leader and its successor while a fault lasts."""

    def during(self, random: Random) -> list[Script]:
        """Return the scripts that begin while a fault lasts."""
        return []

    def abandoned_hold(self, ttl: Ttl) -> Script | None:
        """Return the script that abandons a hold while a fault lasts, and asks afterwards whether it has expired."""
        return None

    async def await_returns(self) -> Sequence[str]:
        """Wait until the state that the usual load has left behind has come back. Return the names of what has not."""
        return []

    def fresh_hold(self) -> Script | None:
        """Return the script that gets a long hold while a fault lasts, and tests it afterwards."""
        return None

    def roles(self, script: Script) -> dict[str, bool]:
        """Return the actors that need a client before a script begins, each with whether its requests may hang."""
        return {}

    async def serve(self, stage: Stage) -> None:  # noqa: B027 - only tasks need it
        """Do what the scripts need in the background."""

    def allow_usual_load(self, allowed: UsualLoad) -> None:  # noqa: B027 - only tasks need it
        """Keep the usual load away from the state of scripts, or let it go on."""

    def is_wanted(self, *cycles: Cycle) -> bool:
        """Return whether `only_cycle` allows any of these life cycles.

        A takeover, in which the holder sends NOTHING, always passes: it measures how late an expired hold is freed.
        """
        if self.only is None or self.given:
            return True
        return any(f == NOTHING or self.only == Cycle(_VARIANT_OF.get(state, state), f) for state, f in cycles)

    def sweep(self) -> list[float]:
        """Return the offsets of SWEEP that fall between a hold's expiry and the time when a rival can get its key."""
        return [offset for offset in SWEEP if 0 < self.times.lag_s + offset * self.times.usual_s < math.inf]

    def checkers(self, holds: Callable[[History], Iterable[Hold]], late_ns: float = math.inf) -> list[Checker]:
        """Return the checker that counts from a history what was played without faults."""
        if self.mode in ACROSS_FAULTS or self.given:
            return []
        if self.mode is Mode.RACES:
            return [Races()]
        # If the service lacks the only cycle, the run ends without a verdict.
        required = [self.only] if self.only else self.cycles
        return [LifeCycles(required, holds, is_required=self.mode is Mode.ALL, late_ns=late_ns)]


def _cycle_named(name: str, cycles: Sequence[Cycle]) -> Cycle:
    possible = [Cycle(state, cycle.f) for cycle in cycles for state in State if state not in _VARIANT_OF]
    by_name = {str(cycle): cycle for cycle in possible}
    if name not in by_name:
        raise UsageError(f"{ONLY_CYCLE}={name} is not valid", f"choose one of {', '.join(by_name)}")
    return by_name[name]
