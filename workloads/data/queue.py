"""The workload `queue`: clients put unique values into one queue that delivers at least once, and take them out.

A client acknowledges a value only after its delivery is recorded in the history. So a dequeue without an answer has
removed nothing, and no unknown outcome can excuse a lost value.

The *drain* is the last operation of a run: one client empties the queue, so that whatever is still missing is lost.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from statistics import median
from types import MappingProxyType
from typing import Any, Final

from kingslayer.api.errors import Definite, Indefinite, NotLeader, OpError
from kingslayer.api.facets import Queue
from kingslayer.api.features import FULL, Features
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.objects.total_queue import AtMostOnceQueue, TotalQueue
from kingslayer.checkers.words import DRAIN
from kingslayer.generator import Context, Generator, Script, Source, Wait, calls, mix, on_keys, phases, script
from kingslayer.history.op import Call, EventType
from kingslayer.workloads.scripts.times import now_s
from kingslayer.workloads.workload import STUCK_S, FacetClient, Traits, features_in, until_changed

DEQUEUE: Final = Call("dequeue")
ASK_S: Final = 0.6
"""The client's own dequeue timeout, beyond the usual latency. It expires before the outcome would be unknown."""
PROBES: Final = 25
PROBE_S: Final = 0.2
"""The interval at which the final drain enqueues probes: negative values that show that the queue still delivers.

The queue counts as empty once PROBES of them, plus enough to cover the redelivery time, have come back without any new
real value.
"""
FIRST_PROBE: Final = -1
BURST_MAX: Final = 16
"""The most probe values that the drain enqueues at once. The count doubles while the queue delivers none."""
DRAIN_S: Final = 30.0
"""The time limit of the drain, apart from the time that redeliveries need."""
DRAINS_MAX: Final = 100
"""The maximum attempts at the final drain, which is retried if its client cannot connect or reaches a follower."""
BACKLOG: Final = 3
"""The number of values that clients leave in the queue, so that a fault can expose data loss at any time."""
BACKLOG_AT_MOST_ONCE: Final = 100
"""The backlog of at-most-once queues. It is larger, because each indefinite dequeue excuses one lost value."""


@dataclass(slots=True)
class QueueValues:
    """The values that the queue has confirmed, those that it has delivered, and how long it takes to confirm one."""

    confirmed: set[int] = field(default_factory=set)
    delivered: set[int] = field(default_factory=set)
    # A short window follows the present load, and its median ignores a few slow answers.
    latencies_s: deque[float] = field(default_factory=lambda: deque(maxlen=9))

    @property
    def ask_s(self) -> float:
        """How long a client waits for an answer that may never come."""
        return ASK_S + median(self.latencies_s or [0.0])

    @property
    def are_missing(self) -> bool:
        """Whether any successfully enqueued value has not been dequeued yet."""
        return not self.confirmed <= self.delivered


class QueueClient(FacetClient):
    """The client of the queue workload: performs `enqueue`, `dequeue` and the final `drain`."""

    _facet: Queue

    def __init__(self, facet: Queue, values: QueueValues, features: Features = FULL) -> None:
        super().__init__(facet)
        self._features = features
        self._may_have_taken_value = False
        self._may_have_delayed_value = False
        self._values = values
        self._owes_acknowledgement = False

    async def invoke(self, call: Call) -> Any:
        """Acknowledge the previously dequeued value, which is now in the history, and then perform the call."""
        # A failed acknowledgement is harmless: the value comes again, which at-least-once delivery allows.
        if self._owes_acknowledgement:
            self._owes_acknowledgement = False
            with suppress(OpError):
                await self._acknowledge()
        if call.f == DRAIN:
            return await self._drain()
        if call.f == "enqueue":
            begin_s = now_s()
            await self._facet.enqueue(call.value)
            self._values.latencies_s.append(now_s() - begin_s)
            self._values.confirmed.add(call.value)
            return call.value

        value = await self._dequeue()
        if value is None:
            raise Definite("nothing was delivered", None)  # that proves no empty queue: a value may come again
        self._values.delivered.add(value)
        self._owes_acknowledgement = True
        return value

    async def _acknowledge(self) -> None:
        """Acknowledge the last delivery, if the queue has acknowledgements."""
        if "acknowledge" in self._features:
            await self._facet.acknowledge()

    async def _dequeue(self) -> int | None:
        """Return the next value, or None if the queue delivered none.

        If the queue delivers again, a dequeue without an answer has removed nothing, so it counts as failed. Otherwise
        it may have taken a value, and no drain by this client can prove a loss.
        """
        if not _delivers_again(self._features):
            try:
                return await self._facet.dequeue()
            except Indefinite:
                self._may_have_taken_value = True
                raise
        try:
            async with asyncio.timeout(self._values.ask_s):
                return await self._facet.dequeue()
        except NotLeader:
            raise
        except (OpError, TimeoutError) as error:
            self._may_have_delayed_value |= isinstance(error, Indefinite)
            if self._features.needs_connection:  # the server may keep a value for this connection
                await self.reconnect()
            raise Definite(str(error) or "no answer in time") from None

    async def _require_leader(self) -> None:
        """Enqueue a probe value, and raise NotLeader if the node is a follower, so that the drain moves elsewhere.

        If no value is missing, the drain sends nothing, so any node will do. The drain retries after other errors.
        """
        try:
            if self._values.are_missing:
                await asyncio.wait_for(self._facet.enqueue(FIRST_PROBE), self._values.ask_s)
        except NotLeader:
            raise
        except (OpError, TimeoutError):
            return

    async def _drain(self) -> list[int]:
        """Dequeue until no confirmed value is missing or the queue is empty, and return the new values.

        An empty answer does not prove an empty queue. So each round enqueues probes, and counts towards the end only if
        its newest probe comes back; see PROBE_S. An error ends the round. A lost answer may have held a missing
        value, whose redelivery time then begins again, so the count starts over.
        """
        await self._require_leader()
        drained = []
        probes = itertools.count(FIRST_PROBE - 1, -1)
        idle_rounds = 0  # those in which the newest probe came back, since the last new value
        idle_rounds_max = PROBES + _redelivery_s(self._features) / PROBE_S
        burst = 1

        while self._values.are_missing and idle_rounds < idle_rounds_max:
            await asyncio.sleep(PROBE_S)
            self._may_have_delayed_value = False
            with suppress(OpError, TimeoutError):
                for probe in itertools.islice(probes, burst):
                    with suppress(OpError):
                        await asyncio.wait_for(self._facet.enqueue(probe), self._values.ask_s)
                burst = min(2 * burst, BURST_MAX)

                while self._values.are_missing:
                    value = await self._dequeue()
                    if value is None:
                        break
                    burst = 1
                    if value == probe:
                        idle_rounds += 1

                    # A new value stays unacknowledged: it is not in the history before the drain has returned.
                    is_recorded = value in self._values.delivered and value not in drained
                    is_probe = value < 0
                    if is_probe or is_recorded:
                        await self._acknowledge()
                    elif value not in drained:
                        self._values.delivered.add(value)
                        drained.append(value)
                        idle_rounds = 0

            if self._may_have_delayed_value:
                idle_rounds = 0

        if self._may_have_taken_value:
            raise Indefinite("a dequeue of unknown outcome may have taken a value")
        return drained


def _delivers_again(features: Features) -> bool:
    """Return whether a value that was delivered but not acknowledged must come again.

    `endings` says what ends a delivery that nobody acknowledges, such as a timeout. With "never", nothing does.
    """
    return "acknowledge" in features and not features.is_at_most_once and "never" not in features.endings


def _redelivery_s(features: Features) -> float:
    """Return the longest declared delay before an unacknowledged value is redelivered."""
    return (features.ttl_s or 0) + (features.redelivery_s or 0)


class _Drain(Generator, Source):
    """Generates a single drain operation, and retries it after definite failures."""

    def __init__(self, lasts_s: float) -> None:
        self._attempts_left = DRAINS_MAX
        self._due_ns = 0
        self._lasts_s = lasts_s

    def start(self, random: Random) -> Source:
        return _Drain(self._lasts_s)

    def next(self, context: Context) -> Call | Wait | None:
        """Return the next attempt at the drain, at most one in PROBE_S; None when no attempt is left."""
        if not self._attempts_left:
            return None
        if context.time_ns < self._due_ns:
            return Wait(self._due_ns)
        self._due_ns = context.time_ns + int(PROBE_S * 1e9)
        context.on_end.append(self._ended)
        return Call(DRAIN, lasts_s=self._lasts_s)

    def _ended(self, outcome: EventType) -> None:
        """Allow another attempt only if this one has certainly taken nothing."""
        self._attempts_left = self._attempts_left - 1 if outcome == "fail" else 0


class QueueWorkload:
    """Clients `enqueue` unique values and `dequeue` them, in equal parts. At the end they drain the queue.

    A value is lost if it is still missing once the queue has been empty for five seconds plus its redelivery time.
    """

    name = "queue"
    summary = "clients enqueue unique values, dequeue and acknowledge them; each must come out at least once"
    traits = Traits(stores=("enqueue",), untimed=("dequeue",))
    facets: Sequence[str] = ("queue",)
    options: Mapping[str, Sequence[str]] = MappingProxyType({"backlog": ("some", "none")})

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._values = QueueValues()
        self._features = features_in(options)
        self._numbers = itertools.count(1)
        self._dequeue_weight = 4 if options.get("backlog") == "none" else 1

    def client(self, facet: Queue) -> Client:
        """Return a client that enqueues, dequeues and drains through the system's queue client."""
        return QueueClient(facet, self._values, self._features)

    def generator(self) -> Generator:
        """Return a mix of enqueues and dequeues. By default it keeps a backlog that a fault could lose."""
        backlog = BACKLOG if _delivers_again(self._features) else BACKLOG_AT_MOST_ONCE

        def dequeue(random: Random) -> Call:
            is_short = len(self._values.confirmed) - len(self._values.delivered) <= backlog
            keeps_backlog = self._dequeue_weight == 1
            return self._enqueue(random) if is_short and keeps_backlog else DEQUEUE

        dequeues = itertools.repeat(calls(dequeue), self._dequeue_weight)
        return mix(calls(self._enqueue), *dequeues)

    def _enqueue(self, _: Random) -> Call:
        return Call("enqueue", None, next(self._numbers))

    def change(self) -> Generator:
        """Return an enqueue, retried until it succeeds, to show that the healed cluster accepts changes."""
        return until_changed(None, self._enqueue)

    def final(self) -> Generator:
        """Return the final operations: each client dequeues until it fails, and then one client drains the queue."""
        # Each value that comes back restarts the drain's wait, so its limit has room for several redeliveries.
        drain = _Drain(DRAIN_S + 3 * _redelivery_s(self._features))
        drain_by_one_client = on_keys(lambda: [None], 1, lambda _: drain)
        return phases(script(self._take_all), drain_by_one_client)

    def _take_all(self, _: Random) -> Script:
        """Dequeue until that fails for the first time, so that little is left for the single client of the drain."""
        while (yield DEQUEUE) == "ok":
            pass

    def checkers(self) -> Sequence[Checker]:
        """Return the checkers for at-least-once or at-most-once delivery, and for liveness after the last heal."""
        return [TotalQueue() if _delivers_again(self._features) else AtMostOnceQueue(), Liveness(("enqueue",), STUCK_S)]
