"""The services that nodes can use: lin-kv, seq-kv, lww-kv and lin-tso. They do no I/O."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict, deque
from operator import itemgetter
from random import Random
from typing import Any, Final, Protocol

import msgspec
from msgspec import UNSET

from kingslayer.addons.maelstrom.network import Body
from kingslayer.history.op import freeze

KEY_DOES_NOT_EXIST: Final = 20
PRECONDITION_FAILED: Final = 22
SEQUENTIAL_STATES: Final = 32
REPLICAS: Final = 2

Version = tuple[int, Any]
"""When a value was written, and the value. UNSET stands for a key that does not exist."""


class MaelstromService(Protocol):
    """Answers requests of some `types`."""

    types: tuple[str, ...]

    def answer(self, client: str, request: Body) -> Body:
        """Do a request, and return the reply."""


def services(random: Random) -> dict[str, MaelstromService]:
    """Return new services by their addresses."""
    return {
        "lin-kv": Sequential(1, random),
        "seq-kv": Sequential(SEQUENTIAL_STATES, random),
        "lww-kv": LastWriteWins(random),
        "lin-tso": Timestamps(),
    }


def _apply(value: Any, request: Body) -> tuple[Any, Body]:
    """Return the value of a key after a request, and the reply."""
    kind = request["type"]
    if kind == "write":
        return request.get("value"), {"type": "write_ok"}
    if value is UNSET and not (kind == "cas" and request.get("create_if_not_exists")):
        return value, {"type": "error", "code": KEY_DOES_NOT_EXIST, "text": "key does not exist"}
    if kind == "read":
        return value, {"type": "read_ok", "value": value}
    if value is UNSET or _same(value, request.get("from")):
        return request.get("to"), {"type": "cas_ok"}
    found, expected = (msgspec.json.encode(item).decode() for item in (value, request.get("from")))
    return value, {"type": "error", "code": PRECONDITION_FAILED, "text": f"current value {found} is not {expected}"}


def _same(first: Any, other: Any) -> bool:
    """Return whether two JSON values are equal. Unlike `==`, this tells true from 1."""
    return first is other or bool(first == other and freeze(first) == freeze(other))


class Sequential:
    """A sequentially consistent store.

    A request meets a random one of the last states, but none before the one that its client met last. If it would
    change that state, it is done on the newest one instead.

    Args:
        states: how many are kept. With 1 the store is linearizable.
        random: chooses among them.
    """

    types: tuple[str, ...] = ("read", "write", "cas")

    def __init__(self, states: int, random: Random) -> None:
        self._states = states
        self._random = random
        self._versions: dict[Any, deque[Version]] = defaultdict(lambda: deque([(0, UNSET)], states))
        self._met: dict[str, int] = defaultdict(int)
        self._newest = 0

    def answer(self, client: str, request: Body) -> Body:
        """Apply a request to a random recent state, but none older than the last one that this client saw."""
        versions = self._versions[freeze(request.get("key"))]
        oldest_allowed = max(self._met[client], self._newest - self._states + 1)
        state = self._random.randint(oldest_allowed, self._newest)
        _, old_value = versions[bisect_right(versions, state, key=itemgetter(0)) - 1]
        new_value, reply = _apply(old_value, request)
        if not _same(old_value, new_value):
            # A change must apply to the newest state.
            newest_value = versions[-1][1]
            new_value, reply = _apply(newest_value, request)
            state = self._newest + 1
            self._newest = state
            versions.append((state, new_value))
        self._met[client] = state
        return reply


class LastWriteWins:
    """An eventually consistent store. A request meets a random replica. Now and then replicas pass on newer values."""

    types = Sequential.types

    def __init__(self, random: Random) -> None:
        self._random = random
        self._replicas: dict[Any, list[Version]] = defaultdict(lambda: [(0, UNSET)] * REPLICAS)
        self._clock = 0

    def answer(self, client: str, request: Body) -> Body:
        replicas = self._replicas[freeze(request.get("key"))]
        source, target, serving = self._random.choices(range(REPLICAS), k=3)
        # Replicate between two random replicas: the later write wins.
        replicas[target] = max(replicas[source], replicas[target], key=itemgetter(0))
        stored_value = replicas[serving][1]
        value, reply = _apply(stored_value, request)
        if reply["type"] in ("write_ok", "cas_ok"):
            self._clock += 1
            replicas[serving] = (self._clock, value)
        return reply


class Timestamps:
    """Gives out 0, 1, 2, …"""

    types: tuple[str, ...] = ("ts",)

    def __init__(self) -> None:
        self._last = -1

    def answer(self, client: str, request: Body) -> Body:
        self._last += 1
        return {"type": "ts_ok", "ts": self._last}
