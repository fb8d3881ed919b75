"""Puts the scripts of a user's primitive into rounds."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.history.scripts import ANY_FAULT
from kingslayer.primitives.primitive import Primitive
from kingslayer.primitives.signatures import KEYS
from kingslayer.workloads.own.keys import OwnKeys
from kingslayer.workloads.own.load import OwnLoad
from kingslayer.workloads.own.scripts import ScriptWriter
from kingslayer.workloads.own.target import TRIAL, ConnectionProbes, OwnKey
from kingslayer.workloads.scripts.play import Play, Target
from kingslayer.workloads.scripts.script import Script, ScriptRequest, Ttl, script
from kingslayer.workloads.scripts.source import DRAWN, RACING_S, FaultPlan, Round, ScriptSource, UsualLoad
from kingslayer.workloads.scripts.times import LONG_MAX_S, Times
from kingslayer.workloads.workload import features_in

RACE_REPEATS: Final = 60


class OwnScripts(ScriptSource):
    """The scripts of one primitive."""

    clients_min = 3
    renewal = ""
    run_long_s = LONG_MAX_S

    def __init__(self, primitive: Primitive, options: Mapping[str, Any], keys: OwnKeys, load: OwnLoad) -> None:
        self._timed = [f for f in keys.changes if keys.has_free_ttl(f)]
        features = features_in(options) if self._timed else replace(features_in(options), ttl_unit="none")
        late_s = keys.expires_within_s or 0.0
        super().__init__(options, (), Times(features, keys.ttl_s, late_s, late_s, expires=True))
        self.times.lag_s = 0.0  # no script measures it

        self._keys = keys
        self._load = load
        self._connections = ConnectionProbes(keys)
        # A built-in lock may know its holder by the client, and grant it the same key again.
        self._has_client_per_actor = primitive.extends in ("lock", "election")
        self.operations = {f: self._arguments_of(f) for f in keys.signatures}
        self.takes = keys.granting_fs
        self.of_outsiders = [f for f in keys.signatures if f not in keys.of_holders]
        self.changes = [*dict.fromkeys((keys.first_f, *keys.changes))]
        keyed = [f for f, operation in primitive.operations.items() if not KEYS.isdisjoint(operation.arguments)]
        self.limited = [f for f in keyed if f in keys.changes and f not in (*keys.of_holders, *keys.waiting)]
        if keys.is_queue:  # other scripts would claim the task meanwhile
            self.limited = []
        self.holds_many = keys.is_portable or keys.has_client_state
        self.shares_state = keys.is_queue

    def new_target(self, play: Play) -> Target:
        """Return a key that nobody has used."""
        return OwnKey(play, self._keys, self._connections)

    def roles(self, script: Script) -> dict[str, bool]:
        """Return the actors that need a client of their own. Any free client sends the requests of the others."""
        return {request.actor: False for request in script.requests if self._has_client_per_actor}

    def trial(self, ttl: Ttl) -> Script:
        """Return a script that ends with the first operation that has a time to live."""
        fs = dict.fromkeys((self._keys.first_f, *self._timed[:1]))
        return script(*(f"a: {f} ttl={ttl}" if f in self._timed else f"a: {f}" for f in fs), prefix=TRIAL)

    def takeover(self) -> Script:
        """Return only a trial of a short time to live.

        A user's primitive has no expiry lag to measure: it counts as 0.
        """
        return self.trial(Ttl.SHORT)

    def whole_run(self) -> Script:
        """Return a script that looks at its key again when the run ends."""
        return next(ScriptWriter(self._keys, Random(0)).each_change("wait until the run ends"))  # noqa: S311

    def life_cycles(self, random: Random) -> Iterator[Round]:
        """Yield the scripts that never wait, and then those that do."""
        writer = ScriptWriter(self._keys, random)
        # Scripts that share a queue take each other's tasks before these have reached their state.
        at_once = 1 if self.shares_state else self.at_once()
        yield Round([*writer.each_change(), *(writer.drawn(self.length) for _ in range(DRAWN))], at_once=at_once)
        yield Round([*writer.full_keys(self.limited)])  # alone, because a window must fill before it moves on
        expiry = "wait until overdue"
        full_keys = writer.full_keys(self.limited, expiry, ttl=Ttl.SHORT)
        yield Round(
            [*full_keys, *writer.each_change(expiry, ttl=Ttl.SHORT), *writer.late_changes(), *writer.second_takes()]
        )

    def races(self, random: Random) -> Iterator[Round]:
        """Yield each race once, and then again for as long as there is time."""
        writer = ScriptWriter(self._keys, random)
        races = [*writer.races()]
        repeats = [race for _ in range(RACE_REPEATS) for race in random.sample(races, len(races))]
        yield Round(races, repeats, RACING_S, 1 if self.shares_state else self.at_once(are_races=True))

    def across(self, plan: FaultPlan, random: Random) -> Iterator[Round]:
        """Yield one round: each change before the fault, and as many other scripts as fit."""
        writer = ScriptWriter(self._keys, random)
        optional = [writer.drawn(self.length, has_fault=True) for _ in range(DRAWN)]
        if plan.is_first:
            optional += writer.each_change(ANY_FAULT, "wait until overdue", ttl=Ttl.SHORT)
        random.shuffle(optional)
        yield Round([*writer.full_keys(self.limited, ANY_FAULT), *writer.each_change(ANY_FAULT)], optional)

    def on_both_sides(self, plan: FaultPlan) -> list[Script]:
        """Return the scripts of a holder and a rival on different sides."""
        return [*ScriptWriter(self._keys, Random(0)).on_both_sides()]  # noqa: S311 - any choices will do

    def allows_twin(self, f: str) -> bool:
        """Return False: an actor can send two requests at once itself."""
        return False

    def check_request(self, request: ScriptRequest, earlier: Sequence[ScriptRequest]) -> None:
        """Refuse a value that is not among an argument's choices, and a queue's script without exactly one task."""
        keys = self._keys
        for name, word in request.choices:
            valid = [str(value) for value in keys.signatures[request.f].operation.choices[name]]
            if word not in valid:
                raise UsageError(f"{name}={word} is not valid", f"choose one of {', '.join(valid)}")

        # In a queue, the first request must be the submit, and no later one may be.
        is_misplaced = (request.f == keys.first_f) == bool(earlier)
        if keys.is_queue and is_misplaced:
            raise UsageError("a script has exactly one task", f"send {keys.first_f} first, and only once")
        if not earlier and request.f != keys.first_f:
            raise UsageError(f"each key begins with {keys.first_f}", f"put `a: {keys.first_f}` before it")

    def allow_usual_load(self, allowed: UsualLoad) -> None:
        """Keep the usual load from claiming the tasks of scripts."""
        if self.shares_state:
            self._load.allowed = allowed

    def _arguments_of(self, f: str) -> list[str]:
        """Return the arguments that a script may give to an operation, such as ["(count)", "ttl", "grant"]."""
        names = [f"({name})" for name in self._keys.signatures[f].operation.choices]
        if self._keys.has_free_ttl(f):
            names.append("ttl")
        if f in self._keys.of_holders:
            names.append("grant")
        return names
