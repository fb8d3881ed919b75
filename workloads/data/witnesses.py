"""Fresh keys: the operations of `register` with the option `witnesses`, which make lost and stale writes visible.

- No value is overwritten blindly, and the final phase reads every key. So each lost write shows.
- A read asks for the key that was acknowledged last. So a node that is one write behind gives a wrong answer.
- Each node has clients that only read. Writes that hang on a node that is cut off cannot keep reads away from it.
- Each node has patient clients, which hear the answers that come only after a failover.

The names of the option and of this module have nothing to do with the witness of an anomaly.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Final

from kingslayer.generator import Context, Generator, Source
from kingslayer.history.op import Call, EventType

PATIENT_S: Final = 4.0
"""How long a patient client waits for an answer. It is meant to outlast a failover."""
ROLES: Final = (("read", 0.0), ("write", 0.0), ("read", PATIENT_S), ("write", PATIENT_S))
"""What a client does, and how long it waits at least. A role gets a block of clients, which spans the nodes."""
CHANGE_SHARE: Final = 0.25
"""The share of writes that change the newest key. If its first write is applied again, that change is undone."""


@dataclass(frozen=True)
class FreshKeys(Generator):
    """An infinite generator of operations on fresh keys, which it appends to `used`."""

    used: list[str]
    has_cas: bool

    def start(self, random: Random) -> Source:
        """Return the source from which all clients draw their operations."""
        return _FreshKeys(self, random)


class _FreshKeys(Source):
    def __init__(self, plan: FreshKeys, random: Random) -> None:
        self._plan = plan
        self._random = random
        self._number = 0
        self._newest: tuple[str, int | None] = "k0", None

    def next(self, context: Context) -> Call:
        """Return a read of the newest key or a write, by the client's role. With few clients, the role is random."""
        if context.clients >= len(ROLES):
            f, lasts_s = ROLES[context.worker * len(ROLES) // context.clients]
        else:
            f, lasts_s = self._random.choice(ROLES)
        key, old = self._newest
        if f == "read":
            return Call(f, key, None, lasts_s)

        self._number += 1
        new = self._number
        # `old` is None until a write is acknowledged, so there is no key to change yet.
        if old is None or self._random.random() >= CHANGE_SHARE:
            key = f"k{new}"
            self._plan.used.append(key)
            call = Call(f, key, new, lasts_s)
        elif self._plan.has_cas:
            call = Call("cas", key, [old, new], lasts_s)
        else:
            call = Call(f, key, new, lasts_s)
        context.on_end.append(partial(self._ended, key, new))
        return call

    def _ended(self, key: str, value: int, outcome: EventType) -> None:
        """Direct all reads to a write as soon as it is acknowledged."""
        if outcome == "ok":
            self._newest = key, value
