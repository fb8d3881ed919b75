"""The operations of `register` with the option `witnesses`, which leave no mistake of a server unseen.

- No value is overwritten blindly, and the final phase reads every key. So each lost write shows.
- A read asks for the key that was acknowledged last. So a node that is one write behind gives a wrong answer.
- Each node has clients that only read. Writes that hang on a node that is cut off cannot keep reads away from it.
- Each node has patient clients, which hear the answers that come only after a failover.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Final

from kingslayer.generator import Context, Generator, Source
from kingslayer.history.op import Call, EventType

PATIENT_S: Final = 4.0
ROLES: Final = (("read", 0.0), ("write", 0.0), ("read", PATIENT_S), ("write", PATIENT_S))
"""What a client does, and how long it waits at least. A role gets a block of clients, which spans the nodes."""
CHANGE_SHARE: Final = 0.25
"""The share of writes that change the newest key. If its first write is applied again, that change is undone."""


@dataclass(frozen=True)
class Witnesses(Generator):
    """An infinite generator of operations on fresh keys, which it appends to `used`."""

    used: list[str]
    has_cas: bool

    def start(self, random: Random) -> Source:
        """Return the source from which all clients draw their operations."""
        return _Witnesses(self, random)


class _Witnesses(Source):
    def __init__(self, plan: Witnesses, random: Random) -> None:
        self._plan = plan
        self._random = random
        self._number = 0
        self._newest: tuple[str, int | None] = "k0", None

    def next(self, context: Context) -> Call:
        has_roles = context.clients >= len(ROLES)
        f, lasts_s = ROLES[context.worker * len(ROLES) // context.clients] if has_roles else self._random.choice(ROLES)
        key, old = self._newest
        if f == "read":
            return Call(f, key, None, lasts_s)
        new = self._number + 1
        self._number = new
        if old is None or self._random.random() >= CHANGE_SHARE:
            self._plan.used.append(key := f"k{new}")
            call = Call(f, key, new, lasts_s)
        else:
            call = Call("cas", key, [old, new], lasts_s) if self._plan.has_cas else Call(f, key, new, lasts_s)
        context.on_end.append(partial(self._ended, key, new))
        return call

    def _ended(self, key: str, value: int, outcome: EventType) -> None:
        if outcome == "ok":
            self._newest = key, value
