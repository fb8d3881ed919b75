"""Maelstrom's workloads: what clients ask, how that looks on the network, and which checkers judge the answers.

Wherever a reply has a list or a map, null stands for an empty one: programs in Go write it so.
"""

from __future__ import annotations

import itertools
import time
from abc import ABC, abstractmethod
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any, Final

from kingslayer.addons.maelstrom.checkers import answers, convergence
from kingslayer.addons.maelstrom.client import Field, MaelstromConnection, Refused
from kingslayer.addons.maelstrom.network import Body
from kingslayer.addons.maelstrom.options import Options
from kingslayer.addons.maelstrom.services import KEY_DOES_NOT_EXIST
from kingslayer.addons.maelstrom.topology import topology
from kingslayer.api.protocols import Checker
from kingslayer.checkers import checker_for
from kingslayer.checkers.objects import kafka
from kingslayer.generator import Generator, calls, limit, mix, on_keys, script, stagger
from kingslayer.generator.script import Script
from kingslayer.history.history import History
from kingslayer.history.op import Call
from kingslayer.workloads.data.register import OPS_PER_KEY, READ

READS: Final = calls(lambda _: READ)
FINAL_PAUSE_S: Final = 0.1
FINAL_POLL_KEYS: Final = 16


def _final_read(random: Random) -> Script:
    """Read until that succeeds. The pause comes first, because an unknown outcome begins the script anew."""
    yield FINAL_PAUSE_S
    while (yield READ) != "ok":
        yield FINAL_PAUSE_S


FINAL_READS: Final = script(_final_read)


class MaelstromWorkload(ABC):
    """One of Maelstrom's workloads, with the state of one run."""

    availability = 0.0
    """The share of the requests that must succeed, unless the options name one."""

    def __init__(self, options: Options) -> None:
        self._options = options

    def setup(self) -> Body | None:
        """Return the request that each node gets after `init`, if there is one."""
        return None

    @abstractmethod
    def generator(self) -> Generator:
        """Return the operations of the main part, without end."""

    def final(self) -> Generator | None:
        """Return the operations after the recovery time; None if the run needs neither."""
        return None

    @abstractmethod
    async def perform(self, node: MaelstromConnection, call: Call) -> Any:
        """Do one operation, and return its value for the history."""

    @abstractmethod
    def checkers(self) -> Sequence[Checker]:
        """Return the checkers of the answers."""

    def stable_latencies_ns(self, history: History) -> list[int]:
        """Return how long each element took to reach all reads; nothing if the workload has no set."""
        return []


class EchoWorkload(MaelstromWorkload):
    """A node sends a text back."""

    availability = 1.0

    def generator(self) -> Generator:
        return calls(lambda random: Call("echo", None, f"Please echo {random.randrange(128)}"))

    async def perform(self, node: MaelstromConnection, call: Call) -> Any:
        return await node.ask({"type": "echo", "echo": call.value}, Field("echo"))

    def checkers(self) -> Sequence[Checker]:
        return [answers.EchoChecker()]


class UniqueIdsWorkload(MaelstromWorkload):
    """Nodes give out ids of any type."""

    def generator(self) -> Generator:
        return calls(lambda _: Call("generate"))

    async def perform(self, node: MaelstromConnection, call: Call) -> Any:
        if (new_id := await node.ask({"type": "generate"}, Field("id"))) is None:
            raise node.malformed('a value in "id"')
        return new_id

    def checkers(self) -> Sequence[Checker]:
        return [checker_for("unique-ids")]


class GSet(MaelstromWorkload):
    """Clients add the elements 0, 1, … to a set, and read it."""

    add = "add"
    element = "element"
    elements = "value"

    def generator(self) -> Generator:
        numbers = itertools.count()
        return mix(READS, calls(lambda _: Call(self.add, None, next(numbers))))

    def final(self) -> Generator:
        return FINAL_READS

    async def perform(self, node: MaelstromConnection, call: Call) -> Any:
        if call.f == "read":
            return await node.ask({"type": "read"}, Field(self.elements, list | None, "a list")) or []
        await node.ask({"type": self.add, self.element: call.value})
        return call.value

    def checkers(self) -> Sequence[Checker]:
        return [convergence.ConvergentSet()]

    def stable_latencies_ns(self, history: History) -> list[int]:
        return convergence.stable_latencies_ns(history)


class Broadcast(GSet):
    """A set under other names, whose nodes are told their neighbours."""

    add = "broadcast"
    element = "message"
    elements = "messages"

    def setup(self) -> Body:
        return {"type": "topology", "topology": topology(self._options.topology, self._options.names)}


class PnCounter(MaelstromWorkload):
    """Clients add to a counter, subtract from it, and read it."""

    deltas = range(-5, 5)
    reads_per_add = 1

    def generator(self) -> Generator:
        return mix(*[READS] * self.reads_per_add, calls(lambda random: Call("add", None, random.choice(self.deltas))))

    def final(self) -> Generator:
        return FINAL_READS

    async def perform(self, node: MaelstromConnection, call: Call) -> Any:
        if call.f == "read":
            return await node.ask({"type": "read"}, Field("value", int, "an integer"))
        await node.ask({"type": "add", "delta": call.value})
        return call.value

    def checkers(self) -> Sequence[Checker]:
        return [convergence.ConvergentCounter()]


class GCounter(PnCounter):
    """The same without the subtractions."""

    deltas = range(5)
    reads_per_add = 2


class LinKv(MaelstromWorkload):
    """Clients read, write and compare-and-set the keys 0, 1, … No value is written to a key twice."""

    def generator(self) -> Generator:
        clients_per_key = min(self._options.clients, 2 * len(self._options.names))
        return on_keys(itertools.count, clients_per_key, self._on_key)

    @staticmethod
    def _on_key(key: int) -> Generator:
        values = itertools.count(1)

        def change(random: Random) -> Call:
            new = next(values)
            old = max(0, new - random.randint(1, 2))  # a recent value, so that the cas can succeed
            return Call("write", None, new) if random.random() < 0.5 else Call("cas", None, [old, new])

        return limit(OPS_PER_KEY, mix(READS, calls(change)))

    async def perform(self, node: MaelstromConnection, call: Call) -> Any:
        request = {"type": call.f, "key": call.key}
        if call.f != "read":
            values = {"value": call.value} if call.f == "write" else {"from": call.value[0], "to": call.value[1]}
            await node.ask(request | values)
            return call.value
        try:
            return await node.ask(request, Field("value"))
        except Refused as error:
            if error.code == KEY_DOES_NOT_EXIST:
                return None
            raise

    def checkers(self) -> Sequence[Checker]:
        return [checker_for("cas-register")]


class _Keys:
    """The keys in use. Each is chosen twice as often as the one before, and is replaced after its last write."""

    def __init__(self, options: Options) -> None:
        self._active: list[int] = [*range(options.key_count)]
        self._weights = [*itertools.accumulate(2.0**place for place in self._active)]
        self._writes: Counter[int] = Counter()
        self._writes_max = options.max_writes_per_key

    def choose(self, random: Random) -> int:
        return random.choices(self._active, cum_weights=self._weights)[0]

    def write(self, random: Random) -> tuple[int, int]:
        """Return a key and its next value, from 1."""
        key = self.choose(random)
        self._writes[key] += 1
        if self._writes[key] == self._writes_max:
            self._active[self._active.index(key)] = max(self._active) + 1
        return key, self._writes[key]


class TxnRwRegister(MaelstromWorkload):
    """Transactions read and write registers."""

    model = "rw-register"
    write = "w"
    _TXN: Final = Field("txn", list[tuple[str, Any, Any]], "a list of [function, key, value]")

    def generator(self) -> Generator:
        keys = _Keys(self._options)
        longest = self._options.max_txn_length

        def part(random: Random) -> list[Any]:
            return ["r", keys.choose(random), None] if random.random() < 0.5 else [self.write, *keys.write(random)]

        return calls(lambda random: Call("txn", None, [part(random) for _ in range(random.randint(1, longest))]))

    async def perform(self, node: MaelstromConnection, call: Call) -> Any:
        parts = await node.ask({"type": "txn", "txn": call.value}, self._TXN)
        without_read_values = [[f, key, None if f == "r" else value] for f, key, value in parts]
        if without_read_values != call.value:
            raise node.malformed('all reads and writes of the request in "txn", in their order')
        # Programs in Go often read a missing key as 0, and no client writes 0.
        return [(f, key, None if value == 0 else value) for f, key, value in parts]

    def checkers(self) -> Sequence[Checker]:
        return [checker_for(self.model, consistency=self._options.consistency_models)]


class TxnListAppend(TxnRwRegister):
    """Transactions read lists and append to them."""

    model = "list-append"
    write = "append"

    async def perform(self, node: MaelstromConnection, call: Call) -> Any:
        parts = await super().perform(node, call)
        if not all(isinstance(value, list | None) for f, _, value in parts if f == "r"):
            raise node.malformed('a list or null as the value of each read in "txn"')
        return parts


class KafkaWorkload(MaelstromWorkload):
    """Clients send messages to logs. Each client polls a log from where it left off, and commits what it got."""

    _MSGS: Final = Field("msgs", dict[str, list[tuple[int, Any]] | None] | None, "lists of [offset, message] by key")
    _OFFSETS: Final = Field("offsets", dict[str, int] | None, "integers by key")

    def __init__(self, options: Options) -> None:
        super().__init__(options)
        self._positions: dict[tuple[str, str], int] = defaultdict(int)  # by client and key
        self._sent: dict[str, int] = defaultdict(int)  # by key: the offset after the last confirmed one
        self._polled: dict[str, int] = defaultdict(int)  # the same for polls
        self._final_s = 0.0  # when the final phase began
        self._progress_s = 0.0  # when a poll last got further

    def generator(self) -> Generator:
        keys = _Keys(self._options)

        def operation(random: Random) -> Call:
            (f,) = random.choices(("send", "poll", "list_committed_offsets"), (7, 7, 2))
            if f != "send":
                return Call(f, None, sorted({str(keys.choose(random)) for _ in range(2)}))
            key, message = keys.write(random)
            return Call(f, str(key), message)

        return calls(operation)

    def final(self) -> Generator:
        return stagger(0.002, script(self._catch_up))

    def _catch_up(self, random: Random) -> Script:
        """Poll the logs to their ends: fast while polls make progress, then slowly for one more recovery time."""
        self._final_s = self._final_s or time.monotonic()
        while unread_keys := [key for key, end in self._sent.items() if self._polled[key] < end]:
            if (idle_s := time.monotonic() - max(self._final_s, self._progress_s)) > max(
                1.0, self._options.recovery_time
            ):
                return
            yield min(idle_s, 2 * FINAL_PAUSE_S)
            yield Call("poll", None, random.sample(unread_keys, min(len(unread_keys), FINAL_POLL_KEYS)))

    async def perform(self, node: MaelstromConnection, call: Call) -> Any:
        if call.f == "poll":
            return await self._poll(node, call.value)
        if call.f != "send":
            return await node.ask({"type": call.f, "keys": call.value}, self._OFFSETS)
        request = {"type": "send", "key": call.key, "msg": call.value}
        offset = await node.ask(request, Field("offset", int, "an integer"))
        self._sent[call.key] = max(self._sent[call.key], offset + 1)
        return {"offset": offset}

    async def _poll(self, node: MaelstromConnection, keys: Sequence[str]) -> Body:
        """Poll keys from this client's positions, commit the offsets that came back, and advance the positions."""
        starts = {key: self._positions[node.name, key] for key in keys}
        polled = await node.ask({"type": "poll", "offsets": starts}, self._MSGS) or {}
        msgs = {key: pairs for key, pairs in polled.items() if pairs}
        if last_offsets := {key: max(offset for offset, _ in pairs) for key, pairs in msgs.items()}:
            await node.ask({"type": "commit_offsets", "offsets": last_offsets})
        for key, last in last_offsets.items():
            self._positions[node.name, key] = max(self._positions[node.name, key], last + 1)
            if self._polled[key] <= last:
                self._polled[key] = last + 1
                self._progress_s = time.monotonic()
        return {"msgs": msgs, "from": starts}

    def checkers(self) -> Sequence[Checker]:
        return [kafka.Kafka()]


WORKLOADS: Final[Mapping[str, Callable[[Options], MaelstromWorkload]]] = {
    "echo": EchoWorkload,
    "unique-ids": UniqueIdsWorkload,
    "broadcast": Broadcast,
    "g-set": GSet,
    "g-counter": GCounter,
    "pn-counter": PnCounter,
    "lin-kv": LinKv,
    "txn-list-append": TxnListAppend,
    "txn-rw-register": TxnRwRegister,
    "kafka": KafkaWorkload,
}


def checkers_for(options: Options) -> Sequence[Checker]:
    """Return all checkers of a test.

    Raises:
        UsageError: there is no such consistency model.
    """
    workload = WORKLOADS[options.workload](options)
    share = options.availability or workload.availability
    return [*workload.checkers(), answers.SuccessShare(share)] if share else workload.checkers()
