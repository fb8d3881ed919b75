"""The keys on which a user's primitive is tested, and the arguments of the calls on them."""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final, NamedTuple

import msgspec

from kingslayer.api.facet_values import Task
from kingslayer.api.features import PORTABLE_GRANTS, Features
from kingslayer.history.op import Call
from kingslayer.primitives.operation import Role
from kingslayer.primitives.primitive import Primitive, Trait
from kingslayer.primitives.rules import StepRule
from kingslayer.primitives.signatures import GRANTS, KEYS, NUMBER, OWNERS, signatures_of

RETRIES: Final = 3
"""A task can come back so often, if its queue lets clients choose."""
RECIPE_MAX: Final = 6
LAST_ACTOR: Final = "last"
"""No script has this actor, so a re-entrant service does not take it for the owner of a lost grant."""
_UNIQUE: Final = ("value", "new", "result")


class Granted(NamedTuple):
    """A grant with its number, its time to live, and the process that got it."""

    value: Any
    number: int
    ttl_s: float | None
    process: int | str


@dataclass
class Key:
    """What the clients know about one key or task.

    Attributes:
        grants: those of each actor, the latest last.
        claim_by_other: a claim of this task by a client that was looking for another one.
        is_played: a script is using it.
        successes: its first RECIPE_MAX successful calls.
        lost_takes: its requests for a grant whose outcome is unknown.
        longest_ttl_s: the longest time to live that a call has asked for.
    """

    name: str
    grants: dict[str, list[Granted]] = field(default_factory=lambda: defaultdict(list))
    server_id: Any = None
    last_value: int | None = None
    claim_by_other: Granted | None = None
    is_played: bool = False
    successes: list[Call] = field(default_factory=list)
    lost_takes: list[Call] = field(default_factory=list)
    longest_ttl_s: float = 0.0


class OwnKeys:
    """Makes the calls of one run, and remembers what later calls need of their answers.

    Attributes:
        first_f: the operation with which each key begins.
        may_need_company: that operation may wait for other clients even on a new key, as at a barrier.
        repeatable: the operations that may follow. A task is submitted only once.
        is_queue: a claim may get the task of any key.
        has_client_state: each actor of a script keeps one client.
        is_portable: any client can send a request about a grant.
        used: the keys on which a change may have taken effect, by name.
        recipes: for each operation that has worked, the fewest calls on a new key that ended with its success.
        endless: the changes that a script has repeated without meeting a limit.
        expires_within_s: the longest of the promises' limits on a late expiry; None if no promise has one.
    """

    def __init__(self, primitive: Primitive, features: Features, ttl_s: float, *, has_cas: bool = True) -> None:
        self.signatures = signatures_of(primitive, features)
        if primitive.extends == "register" and not has_cas:
            del self.signatures["cas"]
        self.granting_fs = self._with_role(Role.TAKE)
        self.reads = self._with_role(Role.READ)
        self.ends = self._with_role(Role.END)
        self.changes = [f for f in self.signatures if f not in self.reads]
        self.of_holders = [f for f, signature in self.signatures.items() if signature.needs_grant]
        self.first_f = next(f for f in self.changes if f not in self.of_holders)
        self.waiting = [f for f, signature in self.signatures.items() if signature.operation.waits]
        self.may_need_company = self.first_f in self.waiting and self.first_f not in self.granting_fs

        self.is_queue = primitive.extends == "tasks"
        self.repeatable = [f for f in self.signatures if not (self.is_queue and f == self.first_f)]
        self.has_client_state = Trait.CLIENT_STATE in primitive.traits
        has_portable_grants = primitive.extends in ("", "register") or PORTABLE_GRANTS in features.promises
        self.is_portable = has_portable_grants and not self.has_client_state
        self.ttl_s = features.allowed_ttl_s(ttl_s)
        self.used: dict[str, Key] = {}
        self.recipes: dict[str, list[Call]] = {}
        self.endless: set[str] = set()
        limits_s = (rule.expires_within_s for rule in primitive.rules.values() if isinstance(rule, StepRule))
        self.expires_within_s = max((limit_s for limit_s in limits_s if limit_s is not None), default=None)
        self._has_server_ids = "server_ids" in features
        self._by_task: dict[str, Key] = {}
        self._key_numbers = itertools.count(1)
        self._numbers = itertools.count(1)

    def new(self, prefix: str) -> Key:
        """Return a key that nobody has used."""
        key = Key(f"{prefix}{next(self._key_numbers)}")
        self._by_task[key.name] = key
        return key

    def named(self, name: str) -> Key:
        """Return the key that a test calls by this name."""
        return self._by_task.setdefault(name, Key(name))

    def has_free_ttl(self, f: str) -> bool:
        """Return whether kingslayer chooses the time to live of an operation."""
        operation = self.signatures[f].operation
        return "ttl_s" in operation.arguments and "ttl_s" not in operation.choices

    def draw_choices(self, f: str, random: Random) -> dict[str, Any]:
        """Return a value for each argument that has choices."""
        return {name: random.choice(values) for name, values in self.signatures[f].operation.choices.items()}

    def call(self, f: str, key: Key, actor: str, grant: Granted | None = None, chosen: Mapping[str, Any] = {}) -> Call:
        """Return a call with the chosen arguments, and with the usual values of the others."""
        operation = self.signatures[f].operation
        values = {}
        for name in operation.arguments:
            if name in chosen:
                values[name] = chosen[name]
            elif name in operation.choices:
                values[name] = operation.choices[name][0]
            elif name in GRANTS:
                assert grant is not None
                values[name] = grant.value
            elif name == "task" and self.is_queue:
                values[name] = self._task(f, key)
            elif name not in KEYS:
                values[name] = self._usual(name, key, actor)

        # The number links later requests to their grant in the history.
        if operation.role is Role.TAKE:
            values[NUMBER] = next(self._numbers)
        elif grant and f in self.of_holders:
            values[NUMBER] = grant.number
            if operation.role is Role.RENEW and grant.ttl_s:
                values.setdefault("ttl_s", grant.ttl_s)
        key.longest_ttl_s = max(key.longest_ttl_s, values.get("ttl_s", 0.0))
        return Call(f, key.name, values or None)

    def after_loss(self, lost: Call, key: Key) -> list[Call]:
        """Return what a real client sends after a change of unknown outcome: the same request, and then reads."""
        if lost.f not in self.changes or self.is_queue or lost.f in self.waiting:
            return []
        reads = [self.call(f, key, "a") for f in self.reads if f not in (*self.of_holders, *self.waiting)]
        is_about_grant = lost.f in (*self.granting_fs, *self.of_holders)
        if is_about_grant and not self.is_portable:  # a grant would belong to the client that has gone
            return reads
        if self.has_client_state and not OWNERS.isdisjoint(lost.value or {}):  # no other instance is that owner
            return reads

        operation = self.signatures[lost.f].operation
        values = dict(lost.value or {})
        if operation.role is Role.TAKE:
            values[NUMBER] = next(self._numbers)
        if not operation.idempotent:  # a promise may rely on unique values
            values |= {
                name: self._usual(name, key, "") for name in _UNIQUE if name in values.keys() - operation.choices
            }
        return [Call(lost.f, lost.key, values or None), *reads]

    def note_unknown(self, call: Call, key: Key) -> None:
        """Remember a request of unknown outcome, if it may have got a grant that nobody can give back.

        A take that waits is left out. Behind such a grant it would time out, prove nothing, and use up the final phase.
        """
        is_plain_take = call.f in self.granting_fs and call.f not in (*self.of_holders, *self.waiting)
        if is_plain_take and not self.is_queue:
            key.lost_takes.append(call)

    def take_again(self, key: Key) -> Call:
        """Return a new owner's request for a key with lost takes, with the choices of the last one."""
        lost = key.lost_takes[-1]
        chosen = {choice: lost.value[choice] for choice in self.signatures[lost.f].operation.choices}
        return self.call(lost.f, key, LAST_ACTOR, chosen=chosen)

    def note_success(self, call: Call, key: Key, actor: str, result: Any, process: int | str) -> Key:
        """Remember that a call has worked, and its id or grant. Return the key that it is about."""
        key = self._note_result(call, key, actor, result, process)
        if len(key.successes) < RECIPE_MAX:
            key.successes.append(call)
            is_shorter = call.f not in self.recipes or len(key.successes) < len(self.recipes[call.f])
            if is_shorter and key.successes[0].f == self.first_f:
                self.recipes[call.f] = [*key.successes]
        return key

    def _note_result(self, call: Call, key: Key, actor: str, result: Any, process: int | str) -> Key:
        if call.f == self.first_f and self._has_server_ids:
            key.server_id = result
            self._by_task[str(result)] = key
        if call.f not in self.granting_fs:
            return key

        grant = Granted(result, call.value[NUMBER], call.value.get("ttl_s"), process)
        if self.is_queue:
            claimed = self._by_task.get(result["task"]) or Key(result["task"])
            if claimed is not key:  # a queue hands out any waiting task
                claimed.claim_by_other = grant
                return claimed
        key.grants[actor].append(grant)
        return key

    def _with_role(self, role: Role) -> list[str]:
        return [f for f, signature in self.signatures.items() if signature.operation.role is role]

    def _task(self, f: str, key: Key) -> Any:
        """Return the argument `task`: a new task for submit, None (any task) for claim, and otherwise the task's id."""
        if f == "submit":
            return msgspec.to_builtins(Task(key.name, payload=key.name, retries_max=RETRIES, timeout_s=self.ttl_s))
        if f == "claim":
            return None
        return key.name if key.server_id is None else key.server_id

    def _usual(self, argument: str, key: Key, actor: str) -> Any:
        """Return the default value of an argument, by its name. Each written value is unique."""
        if argument in OWNERS:
            return f"{key.name}-{actor}"
        if argument in _UNIQUE:
            key.last_value = next(self._numbers)
            return key.last_value
        return {"ttl_s": self.ttl_s, "old": key.last_value, "capabilities": [], "error": "failed on purpose"}[argument]
