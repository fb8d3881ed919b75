"""Lets the rate and the timeout of a run follow the cluster's answers, unless the user has set them.

As in TCP Vegas, the signal is the time that requests spend in a queue, and not their latency. A server that always
takes a second, or that holds an empty poll, gains nothing from a lower rate.

If the requests of the fastest node wait for more than 0.15 s without a fault, the rate falls below the cluster's
throughput, and it rises again when they stop waiting. All clients stay and take turns, but a holder does not wait for
its turn. The timeout is four times the 90th percentile of the latency, between 1 and 15 s. The median values are in
run.json and in the replay line. Simulated and exact runs do not adapt, so they are the same on every machine.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Sequence
from statistics import fmean, median, median_low
from typing import Final, NamedTuple

from kingslayer.history.op import Call, EventType
from kingslayer.options.config import RunConfig

SLOW_S: Final = 0.25
"""A cluster is slow if its 90th-percentile latency exceeds this. It is a quarter of the default timeout."""
QUEUED_S: Final = 0.15
"""The rate falls if the median request waits longer. A claim of one second then still has time for a few calls."""
JITTER: Final = 1.5
"""An answer has not waited in a queue if it takes at most this multiple of the fastest one of its kind."""
LOCAL_S: Final = 0.0001
"""A faster operation has not reached a server. A write to the resource that a lock guards is an example."""
HEADROOM: Final = 0.8
"""The rate for an overloaded cluster, as a fraction of its throughput. The rest lets its queue drain."""
GROWTH: Final = 1.2
"""The factor by which the rate rises per window near the last overload. Far above that, it doubles."""
RATE_MIN: Final = 2.0
"""The lowest rate, in operations per second. A run needs some operations to reach a verdict."""
TIMEOUT_FACTOR: Final = 4
"""The timeout as a multiple of the 90th-percentile latency. Each needless timeout is an unknown outcome."""
TIMEOUT_DECAY: Final = 0.95
"""The timeout rises at once, but falls only by this factor per window, because slowness tends to return."""
TIMEOUT_MAX_S: Final = 15.0
"""The longest timeout. A client that waits for a dead node tests nothing meanwhile."""
SAMPLES_MIN: Final = 10
"""The operations that a window waits for. More would steady its statistics, but slow its reaction."""
WINDOW_S: Final = 0.5
"""The shortest period of measurement. Shorter windows would react sooner, but also to noise."""
WINDOW_MAX_S: Final = 15.0
"""The longest period of measurement, for a cluster that hardly answers."""
SETTLE_WINDOWS_MAX: Final = 5
"""The most windows for which the first fault waits while the load adapts."""
START_WINDOWS: Final = 2
"""The first windows, which may still contain the queue that formed when all clients began at once."""
FAILOVER_S: Final = 5.0
"""For so long after a fault, a cluster that answers nothing does not count as overloaded."""
OFTEN: Final = 35
"""After this many attempts without a success of one operation type, the run is extended to wait for one.

The verdict demands a success at a slightly higher count; the margin covers operations that are still to come.
"""


class Sample(NamedTuple):
    """One finished client operation. `queued_s` is the part of its duration that it seems to have waited."""

    node: str
    seconds: float
    outcome: EventType
    queued_s: float = 0.0


class LoadSample(NamedTuple):
    """What the clients saw in one period.

    Attributes:
        samples: the operations of the fastest node that serves.
        throughput: the answers of all nodes, per second.
        is_disturbed: whether a fault was active.
    """

    samples: Sequence[Sample]
    throughput: float
    is_disturbed: bool

    @property
    def queued_s(self) -> float:
        """How long the median request waited."""
        # During a fault, only the successes say something about the load.
        waits_s = [sample.queued_s for sample in self.samples if sample.outcome == "ok" or not self.is_disturbed]
        return median(waits_s) if waits_s else 0.0


def of_fastest_node(samples: Sequence[Sample]) -> Sequence[Sample]:
    """Return the samples of the fastest node that had a success, or all of them if no node had one.

    Other nodes are ignored, because followers may refuse at once or never answer.
    """
    by_node = defaultdict(list)
    for sample in samples:
        by_node[sample.node].append(sample)
    serving = [
        node_samples for node_samples in by_node.values() if any(sample.outcome == "ok" for sample in node_samples)
    ]
    return min(serving, key=latency_s, default=samples)


def latency_s(samples: Sequence[Sample]) -> float:
    """Return the 90th percentile of the durations; 0 without samples."""
    times = sorted(sample.seconds for sample in samples)
    return times[len(times) * 9 // 10] if times else 0.0


class Meter:
    """Measures the latency and throughput of the clients' operations.

    Args:
        untimed: the operations whose duration says nothing about the cluster.
        is_disturbed: returns whether a fault is active.

    Attributes:
        succeeded_ns: by name, when the latest successful operation began.
        node: the node that served the last successful operation.
    """

    def __init__(self, untimed: Collection[str], now_ns: Callable[[], int], is_disturbed: Callable[[], bool]) -> None:
        self.succeeded_ns: dict[str, int] = {}
        self.node = ""
        self._untimed = untimed
        self._now_ns = now_ns
        self._is_disturbed = is_disturbed
        self._tries = Counter[str]()
        self._fastest_s: dict[tuple[str, str, EventType], float] = {}
        self._samples: list[Sample] | None = None
        self._disturbed_ns = -1
        self._answers = 0

    def lacks_a_success(self) -> bool:
        """Return whether some operation type has been attempted at least OFTEN times without a success."""
        return any(count >= OFTEN and f not in self.succeeded_ns for f, count in self._tries.items())

    def calm_s(self) -> float:
        """Return how long no fault has been active."""
        return (self._now_ns() - self._disturbed_ns) / 1e9

    def forget_fastest(self) -> None:
        """Forget the fastest latencies, which are the baseline for the time spent in a queue."""
        self._fastest_s.clear()

    def note(self, call: Call, node: str, began_ns: int, outcome: EventType) -> None:
        """Record a finished operation."""
        self._tries[call.f] += 1
        if outcome == "ok":
            self.succeeded_ns[call.f] = max(began_ns, self.succeeded_ns.get(call.f, 0))
            self.node = node
        # No window is being measured.
        if self._samples is None:
            return

        if outcome != "info":
            self._answers += 1
        # A call with `lasts_s`, such as a watch, is slow on purpose.
        if call.lasts_s or call.f in self._untimed:
            return
        seconds = (self._now_ns() - began_ns) / 1e9
        # A request without an answer counts as queued throughout. An answer is compared with the fastest of its kind.
        queued_s = seconds
        if outcome != "info":
            kind = node, call.f, outcome
            # After a fault, only successes set the baseline: a broken node refuses faster than an empty poll ends.
            is_before_first_fault = self._disturbed_ns < 0
            if is_before_first_fault or outcome == "ok":
                self._fastest_s[kind] = min(seconds, self._fastest_s.get(kind, seconds))
            queued_s = max(0.0, seconds - JITTER * self._fastest_s.get(kind, seconds))
        self._samples.append(Sample(node, seconds, outcome, queued_s))

    async def measure(self, count: float) -> LoadSample:
        """Watch the clients for at least WINDOW_S, and until `count` operations have ended."""
        samples: list[Sample] = []
        self._samples = samples
        self._answers = 0
        begin_ns = self._now_ns()
        seconds = 0.0
        while seconds < WINDOW_S or (len(samples) < count and seconds < WINDOW_MAX_S):
            await asyncio.sleep(WINDOW_S / 10)
            seconds = (self._now_ns() - begin_ns) / 1e9
            if self._is_disturbed():
                self._disturbed_ns = self._now_ns()
        self._samples = None

        sent_to_server = [sample for sample in samples if sample.seconds > LOCAL_S]
        was_disturbed = self._disturbed_ns >= begin_ns
        throughput = self._answers / seconds
        return LoadSample(of_fastest_node(sent_to_server or samples), throughput, was_disturbed)


class TypicalLoad(NamedTuple):
    """The rate that a run has kept up, and the timeout that it has needed."""

    rate: float
    timeout_s: float


class Load:
    """The present rate and timeout of a run. The configured rate is the highest, and its timeout the shortest.

    Attributes:
        latency_s: the 90th percentile of the cluster before the first fault.
    """

    def __init__(self, config: RunConfig, meter: Meter, *, adapts_rate: bool, adapts_timeout: bool) -> None:
        self.rate = config.rate
        self.timeout_s = config.op_timeout_s
        self.latency_s = 0.0
        self._config = config
        self._adapts_rate = adapts_rate
        self._adapts_timeout = adapts_timeout
        self._meter = meter
        self._last_window = LoadSample((), 0.0, is_disturbed=False)
        self._overload_throughput = 0.0
        self._rates: list[float] = []
        self._timeouts_s: list[float] = []

    def typical(self) -> TypicalLoad:
        """Return the median rate and timeout so far, which a replay uses."""
        # A short run may end before its first window after the baseline.
        rate = median_low(self._rates or [self.rate])
        timeout_s = median_low(self._timeouts_s or [self.timeout_s])
        return TypicalLoad(rate if rate == self._config.rate else round(rate, 1), timeout_s)

    async def settle(self, changed: Callable[[], None]) -> None:
        """Adapt to the new cluster until it keeps up. `changed` is called after each step."""
        for number in range(SETTLE_WINDOWS_MAX):
            window = await self._measure()
            if number < START_WINDOWS and latency_s(window.samples) > SLOW_S:
                # All clients began at once, so even the fastest answers may have waited. Only a lower rate can tell.
                all_queued = [sample._replace(queued_s=sample.seconds) for sample in window.samples]
                window = window._replace(samples=all_queued)
            self.latency_s = latency_s(window.samples)
            self._fit_timeout(self.latency_s)
            self._fit_rate(window, may_fall=True)
            changed()

            is_fast = self.latency_s <= SLOW_S
            keeps_up = window.queued_s <= QUEUED_S or not self._adapts_rate
            # A slow cluster gets at least a second window, because the first one measures the clients' start.
            if is_fast or (number > 0 and keeps_up):
                return

    async def follow(self, changed: Callable[[], None]) -> None:
        """Keep adapting, until the task is cancelled."""
        while True:
            window = await self._measure()
            # A fault and the failover after it cause timeouts that no lower rate would prevent.
            is_healthy = self._is_healthy(window) and self._is_healthy(self._last_window)
            if is_healthy:
                # The faster of two windows counts, so that one hiccup does not raise the timeout.
                self._fit_timeout(min(latency_s(window.samples), latency_s(self._last_window.samples)))
            self._fit_rate(window, may_fall=is_healthy)
            self._rates.append(self.rate)
            self._timeouts_s.append(self.timeout_s)
            changed()

    async def _measure(self) -> LoadSample:
        """Measure one window. At a low rate it waits for fewer samples: half of those that WINDOW_S should bring."""
        # The rate 0 means no limit.
        count = min(SAMPLES_MIN, self._config.rate * WINDOW_S / 2 or SAMPLES_MIN)
        if self.rate < self._config.rate:
            # A lowered rate would take long to rise again, if each window waited for the full count.
            count = min(count, max(SAMPLES_MIN / 2, self.rate))
        return await self._meter.measure(count)

    def _fit_timeout(self, measured_s: float) -> None:
        """Let the timeout follow a measured latency, unless the user has set it."""
        if self._adapts_timeout:
            needed_s = min(TIMEOUT_MAX_S, TIMEOUT_FACTOR * measured_s)
            slowly_falling_s = max(needed_s, TIMEOUT_DECAY * self.timeout_s)
            self.timeout_s = max(self._config.op_timeout_s, round(slowly_falling_s, 2))

    def _fit_rate(self, window: LoadSample, *, may_fall: bool) -> None:
        """Lower the rate if requests queue up, and raise it if they do not, unless the user has set it."""
        previous = self._last_window
        self._last_window = window
        if not self._adapts_rate:
            return

        successes_s = [sample.seconds for sample in window.samples if sample.outcome == "ok"]
        mean_s = max(LOCAL_S, fmean(successes_s)) if successes_s else math.inf
        # Between half of QUEUED_S and QUEUED_S the rate stays, so that it does not oscillate.
        is_queue_short = window.queued_s < QUEUED_S / 2

        # Requests that do not overlap cannot queue. If they seem to, the fastest answer so far is out of date.
        requests_rarely_overlap = successes_s and self.rate <= max(1 / mean_s, RATE_MIN)
        has_server_slowed = requests_rarely_overlap and not is_queue_short and not window.is_disturbed
        if has_server_slowed:
            self._meter.forget_fastest()

        is_rate_used = window.throughput > self.rate / 3  # idle clients show nothing about a higher rate
        has_spare_capacity = is_queue_short and successes_s and is_rate_used
        if may_fall and self._is_overloaded(window, previous):
            self._overload_throughput = window.throughput
            wanted_rate = self._lowered_rate(window, mean_s)
        elif has_spare_capacity:
            wanted_rate = self._raised_rate(window)
        else:
            wanted_rate = self.rate

        safe_rate = HEADROOM / mean_s  # even a server that handles one request at a time manages this rate
        self.rate = min(self._config.rate, max(wanted_rate, safe_rate))

    def _is_overloaded(self, window: LoadSample, previous: LoadSample) -> bool:
        """Return whether requests wait too long, and the previous window confirms that the rate must fall."""
        if window.queued_s <= QUEUED_S:
            return False
        is_rate_lowered = self.rate < self._config.rate
        if is_rate_lowered:
            return window.queued_s > HEADROOM * previous.queued_s  # otherwise the queue is draining already
        return previous.queued_s > QUEUED_S  # one slow window may be a hiccup of this machine

    def _lowered_rate(self, window: LoadSample, mean_s: float) -> float:
        """Return a rate a little below what the cluster has managed. `mean_s` is the mean latency of a success."""
        # With fewer than two requests open at a time, the delay is not of our making.
        rate_with_two_open = min(self.rate, 2 / mean_s)
        return max(RATE_MIN, rate_with_two_open, HEADROOM * min(self.rate, window.throughput))

    def _raised_rate(self, window: LoadSample) -> float:
        # As in TCP's CUBIC: be careful near the throughput of the last overload, and fast once that is outdated.
        is_outdated = window.throughput > GROWTH * self._overload_throughput
        return self.rate * (2 if is_outdated else GROWTH)

    def _is_healthy(self, window: LoadSample) -> bool:
        """Return whether slowness in a window is due to the load, and not to a fault or the failover after it."""
        if window.is_disturbed:
            return False
        # An overloaded server may answer nothing in time, because it works on requests that clients have given up.
        return self._meter.calm_s() > FAILOVER_S or any(sample.outcome == "ok" for sample in window.samples)
