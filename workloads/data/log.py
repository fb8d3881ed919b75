"""The workload `log`: clients send unique messages to logs and poll them, as with Kafka.

Offsets start at 1. By log, `sent` has the offset of the last confirmed message, and `polled` the offset at which the
last poll ended. All clients share both.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType
from typing import Any, Final

from kingslayer.api.errors import Definite, Indefinite
from kingslayer.api.facets import Log
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.objects.kafka import Kafka
from kingslayer.generator import Generator, Script, calls, mix, on_keys, script
from kingslayer.history.op import Call
from kingslayer.workloads.workload import KEYS, STUCK_S, FacetClient, Traits, key_names

BEHIND: Final = 30
"""A random poll starts up to this many offsets back, so messages are read repeatedly, and a changed one shows."""


class LogClient(FacetClient):
    """Performs `send` and `poll`, and tracks the last offsets for the generator."""

    _facet: Log

    def __init__(self, facet: Log, sent: dict[str, int], polled: dict[str, int]) -> None:
        super().__init__(facet)
        self._sent = sent
        self._polled = polled

    async def invoke(self, call: Call) -> dict[str, Any]:
        """Perform one call, and return its result in the format of the Kafka checker."""
        if call.f == "send":
            offset = await self._facet.send(call.key, call.value)
            self._sent[call.key] = offset
            return {"offset": offset}
        try:
            messages = await self._facet.poll(call.key, call.value)
        except Indefinite as error:
            raise Definite(error.error) from None  # a poll has no effect

        if messages:
            last_offset = messages[-1][0]
            self._polled[call.key] = last_offset + 1
        else:
            self._polled[call.key] = call.value
        return {"from": {call.key: call.value}, "msgs": {call.key: messages}}


class LogWorkload:
    """Two thirds of the operations `send` a unique message to one of a few logs, and one third `poll` from an offset.

    In the final phase, each log gets one more message and is read from its start. The model [kafka](models.md) judges
    the answers.
    """

    name = "log"
    summary = "clients send messages to logs and poll them; each confirmed message must stay at its offset"
    traits = Traits(stores=("send",), untimed=("poll",))
    facets: Sequence[str] = ("log",)
    options: Mapping[str, Sequence[str]] = MappingProxyType({"keys": KEYS})

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._keys = key_names(options, "log")
        self._messages = itertools.count(1)
        self._sent = dict.fromkeys(self._keys, 0)
        self._polled = dict.fromkeys(self._keys, 1)
        self._own_keys: list[str] = []

    def add_own_key(self, key: str) -> None:
        """Note a log to which a test has sent a message, so that it is read at the end, too."""
        if key not in (*self._keys, *self._own_keys):
            self._own_keys.append(key)

    def client(self, facet: Log) -> Client:
        """Return a client that sends and polls messages through the system's log client."""
        return LogClient(facet, self._sent, self._polled)

    def generator(self) -> Generator:
        """Return an infinite mix of sends, and of polls that start near the last polled offset."""

        def send(random: Random) -> Call:
            return Call("send", random.choice(self._keys), next(self._messages))

        def poll(random: Random) -> Call:
            key = random.choice(self._keys)
            return Call("poll", key, max(1, self._polled[key] - random.randrange(BEHIND)))

        return mix(calls(send), calls(send), calls(poll))

    def final(self) -> Generator:
        """Send a last message to each log, and poll up to it. That tells lost messages from delayed ones."""
        # One client works on each log.
        return on_keys(lambda: [*self._keys, *self._own_keys], 1, lambda key: script(lambda _: self._read_all(key)))

    def _read_all(self, key: str) -> Script:
        """Send until a message is confirmed, and then poll from the start up to it. The client advances the offsets."""
        while (yield Call("send", key, next(self._messages))) != "ok":
            pass
        self._polled[key] = 1
        while self._polled[key] <= self._sent[key]:
            yield Call("poll", key, self._polled[key])

    def checkers(self) -> Sequence[Checker]:
        """Return the Kafka-style checker for sent and polled messages, and the checker for liveness."""
        return [Kafka(), Liveness(("send", "poll"), STUCK_S)]
