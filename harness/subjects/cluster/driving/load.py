"""Measures the healthy cluster's latency, and adapts the load settings that the user did not set."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from kingslayer.history.op import Call, EventType
from kingslayer.options.config import RunConfig

SLOW_S: Final = 0.25
"""A cluster counts as overloaded if its 90th-percentile latency exceeds this."""
TIMEOUT_FACTOR: Final = 4
TIMEOUT_MAX_S: Final = 15.0
HEADROOM: Final = 0.8
"""The request rate for a slow cluster, as a fraction of its measured throughput."""
RATE_MIN: Final = 5.0
CLIENTS_MIN: Final = 3
SAMPLES_MIN: Final = 10
WINDOW_S: Final = 0.5
SLOW_WINDOW_S: Final = 2.0
WINDOW_MAX_S: Final = 15.0
OFTEN: Final = 35
"""After this many attempts without a success of one operation type, the run is extended to wait for one.

The verdict demands a success at a slightly higher count; the margin covers operations that are still to come.
"""


class Sample(NamedTuple):
    """One finished client operation, as a data point for measuring latency and throughput."""

    node: str
    seconds: float
    outcome: EventType


def latency_s(samples: Sequence[Sample]) -> float:
    """Return the 90th-percentile latency of the fastest node that had a successful operation.

    Other nodes are ignored, because followers may refuse at once or never answer.
    """
    serving = {sample.node for sample in samples if sample.outcome == "ok"}
    by_node = defaultdict(list)
    for sample in samples:
        if sample.node in serving or not serving:
            by_node[sample.node if serving else ""].append(sample.seconds)
    return min((sorted(times)[len(times) * 9 // 10] for times in by_node.values()), default=0.0)


def with_timeout(config: RunConfig, latency_s: float) -> RunConfig:
    """Raise the operation timeout to suit this latency, unless the user has set it."""
    needed_s = min(TIMEOUT_MAX_S, round(TIMEOUT_FACTOR * latency_s, 2))
    return replace(config, op_timeout_s=max(config.op_timeout_s, needed_s)) if "op_timeout" in config.adapts else config


def with_less_load(config: RunConfig, latency_s: float, throughput: float) -> RunConfig:
    """Lower the rate and concurrency for a slow cluster, unless the user has set them. Each node keeps a client."""
    if "concurrency" in config.adapts:  # Little's law: a saturated server's latency grows with its clients
        clients = max(CLIENTS_MIN, config.nodes, int(config.concurrency * SLOW_S / latency_s))
        config = replace(config, concurrency=min(config.concurrency, clients))
    if "rate" in config.adapts:
        rate = float(round(max(RATE_MIN, HEADROOM * throughput)))
        config = replace(config, rate=min(config.rate or rate, rate))
    return config


class Meter:
    """Measures the latency and throughput of the clients' operations.

    Args:
        untimed: the operations whose duration says nothing about the cluster.

    Attributes:
        succeeded_ns: by name, when the latest successful operation began.
        node: the node that served the last successful operation.
        latency_s: the last measured 90th percentile.
    """

    def __init__(self, untimed: Collection[str], now_ns: Callable[[], int]) -> None:
        self.succeeded_ns: dict[str, int] = {}
        self.node, self.latency_s = "", 0.0
        self._tries = Counter[str]()
        self._untimed, self._now_ns = untimed, now_ns
        self._samples: list[Sample] | None = None
        self._since_ns = self._answers = 0

    def lacks_a_success(self) -> bool:
        """Return whether some operation type has been attempted at least OFTEN times without a success."""
        return any(count >= OFTEN and f not in self.succeeded_ns for f, count in self._tries.items())

    def note(self, call: Call, node: str, began_ns: int, outcome: EventType) -> None:
        """Record a finished operation."""
        self._tries[call.f] += 1
        if outcome == "ok":
            self.succeeded_ns[call.f], self.node = max(began_ns, self.succeeded_ns.get(call.f, 0)), node
        if self._samples is not None:
            self._answers += outcome != "info"
            if began_ns >= self._since_ns and not call.lasts_s and call.f not in self._untimed:
                self._samples.append(Sample(node, (self._now_ns() - began_ns) / 1e9, outcome))

    async def fit(self, config: RunConfig, apply: Callable[[RunConfig], None]) -> None:
        """Measure the latency, and call `apply` with a timeout, rate and concurrency that the cluster can sustain.

        The load is reduced only after two slow measurements in a row.
        """
        await self._measure(WINDOW_S, samples=min(SAMPLES_MIN, config.rate * WINDOW_S / 2 or SAMPLES_MIN))
        if self.latency_s > SLOW_S:
            apply(with_timeout(config, self.latency_s))
            throughput = await self._measure(SLOW_WINDOW_S)
            if self.latency_s > SLOW_S:
                config = with_less_load(config, self.latency_s, throughput)
                apply(with_timeout(config, self.latency_s))
                await asyncio.sleep(self.latency_s)  # the server works off its queue
                await self._measure(SLOW_WINDOW_S)
        apply(with_timeout(config, self.latency_s))

    async def _measure(self, least_s: float, samples: float = SAMPLES_MIN) -> float:
        """Set `latency_s` from the operations that begin from now on, and return the answers per second."""
        self._samples, self._since_ns, self._answers = [], self._now_ns(), 0
        await asyncio.sleep(least_s)
        while (seconds := (self._now_ns() - self._since_ns) / 1e9) < WINDOW_MAX_S and len(self._samples) < samples:
            await asyncio.sleep(WINDOW_S / 10)
        self.latency_s, self._samples = latency_s(self._samples), None
        return self._answers / seconds
