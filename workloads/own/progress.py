"""The calls of the final phase that show whether each operation of a user's primitive still works."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

from kingslayer.checkers.every_run.liveness import PROBE
from kingslayer.generator.base import Context, Generator, Source, Wait
from kingslayer.history.failures import Failure
from kingslayer.history.op import Call, EventType
from kingslayer.primitives.signatures import NUMBER
from kingslayer.units import SECOND_NS
from kingslayer.workloads.own.keys import Granted, Key, OwnKeys
from kingslayer.workloads.own.load import actor_of
from kingslayer.workloads.workload import STUCK_S

PAUSE_NS: Final = SECOND_NS // 2
TRYING_NS: Final = int((STUCK_S + 3) * SECOND_NS)
"""The failures must span STUCK_S, and each node must be asked after that."""


@dataclass
class _Attempt:
    """What is left of the recipe of the operation `f` on one key."""

    f: str
    key: Key
    calls: list[Call]
    grants: dict[int, Granted | None] = field(default_factory=dict)  # by their numbers in the recipe


class EachOperation(Generator, Source):
    """Clients repeat the calls that once led to each operation's success, until the service says yes or no to it.

    Each attempt has a new key. On the old one, a lost answer may have left a state in which an error is usual.
    """

    def __init__(self, keys: OwnKeys) -> None:
        self._keys = keys
        self._unanswered = [f for f in keys.recipes if f != keys.first_f]
        self._attempts: dict[int, _Attempt] = {}
        self._next_attempt_ns: dict[int, int] = {}
        self._end_ns = 0

    def start(self, random: Random) -> Source:
        """Return itself: it is used once."""
        return self

    def next(self, context: Context) -> Call | Wait | None:
        """Return the next call of a client's attempt."""
        keys = self._keys
        worker = context.worker
        self._end_ns = self._end_ns or context.time_ns + TRYING_NS
        if worker not in self._attempts:
            due_ns = self._next_attempt_ns.get(worker, 0)
            if not self._unanswered or due_ns > self._end_ns:
                return None
            if context.time_ns < due_ns:
                return Wait(due_ns, early=True)
            self._next_attempt_ns[worker] = context.time_ns + PAUSE_NS
            f = self._unanswered[(worker + context.time_ns // PAUSE_NS) % len(self._unanswered)]
            self._attempts[worker] = _Attempt(f, keys.new(PROBE), [*keys.recipes[f]])

        attempt = self._attempts[worker]
        model = attempt.calls.pop(0)
        same = (*keys.signatures[model.f].operation.choices, "ttl_s")
        chosen = {name: value for name, value in (model.value or {}).items() if name in same}
        number = (model.value or {}).get(NUMBER, 0)
        latest_grant = next(reversed(attempt.grants.values()), None)
        call = keys.call(model.f, attempt.key, actor_of(model) or "a", attempt.grants.get(number, latest_grant), chosen)
        context.on_end.append(partial(self._note_end, call, number, context))
        return call

    def _note_end(self, call: Call, number: int, context: Context, outcome: EventType) -> None:
        keys = self._keys
        attempt = self._attempts.pop(context.worker)
        if outcome != "fail":
            keys.used[attempt.key.name] = attempt.key
        if outcome == "ok":
            key = keys.note_success(call, attempt.key, "a", context.result, context.process)
            if call.f in keys.granting_fs:
                attempt.grants[number] = key.grants["a"][-1] if key is attempt.key else key.claim_by_other
                attempt.key = key
            if attempt.calls:
                self._attempts[context.worker] = attempt
                return

        waits_for_others = call.f in keys.waiting and context.failure is Failure.TIMEOUT
        is_settled = context.was_answered or waits_for_others
        if is_settled and attempt.f in self._unanswered:
            self._unanswered.remove(attempt.f)
