"""Clock: servers see a wrong time. The host's clock and all other processes keep the right one.

A clock *reading* is taken inside a server process. It has the measured `offset_ns`, the `error_ns` of that measurement,
and the offset that the skew should give at that moment (`wanted_ns`).

The agent patches each server's vDSO; see clusters/agent/vdso.py. It takes a reading in every process after the
injection, before the heal and after the heal. Restarted servers and child processes get the same wrong time. The agent
looks for new processes every 50 ms, so a very short-lived one may see the correct time. If another fault has killed all
affected servers, the verification waits up to 30 s for one to restart.

Random schedules choose offsets from 5 ms to 2 days, periods from 20 ms to 2 s, and drift rates from 0.01 to 0.5, each
on a logarithmic scale.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Final, Literal, Protocol

from kingslayer.api.errors import FaultError
from kingslayer.api.parts import ProcessClocks
from kingslayer.api.protocols import Node
from kingslayer.history.effects import Effect
from kingslayer.history.history import FaultWindow
from kingslayer.nemesis import measure, sentences
from kingslayer.nemesis.family import Family, Wording, log_uniform
from kingslayer.nemesis.measure import every, states, until
from kingslayer.nemesis.targets import TargetParams, pick
from kingslayer.text.short_forms import offset, plain

Shape = Literal["offset", "strobe", "drift", "walk"]
ClockName = Literal["realtime", "monotonic"]

OFFSET_MS: Final = (5.0, 2 * 86_400_000.0)
PERIOD_S: Final = (0.02, 2.0)
RATE: Final = (0.01, 0.5)
WALK_MS: Final = (5.0, 60_000.0)
"""The ranges from which random plans draw an offset, a period, a drift, and the step size of a walk."""
WALK_STEPS: Final = 64
LAST_POLLS: Final = 10
"""How many polls may find a skew missing at the heal before it counts as lost."""
DEAD_POLLS: Final = 1500
"""The number of polls (30 s) to wait until at least one target server is alive."""
DEAD_TRIES: Final = 3
"""The number of attempts to verify a skew while other faults keep killing all target servers. Each waits up to 30 s."""
DAY_S: Final = 86_400.0
TOLERANCE_NS: Final = 2_000_000
"""The allowed difference between measured and planned clock offset, in addition to the measurement error."""

HINT = (
    "the node may lack permission to trace its server (CAP_SYS_PTRACE), "
    "or its CPU may be unsupported: see `kingslayer docs faults`"
)
WARNING = (
    "CLOCK_MONOTONIC is skewed. The kernel still waits by the real clock, so programs that wait until a certain time "
    "(Java, Python) may hang or spin"
)


class ClockParams(TargetParams, frozen=True, kw_only=True):
    """The servers and their child processes see a wrong time.

    This fault is for systems that rely on the wall clock, as Redis does for its TTLs. etcd's leases and elections use
    the monotonic clock, so by default the fault does not affect them.

    It needs a 64-bit program on x86_64 or [aarch64](platforms.md), and the right to trace it. It does not affect
    timers, the kernel's timestamps on files and packets, or programs that read the clock by a direct system call. When
    kingslayer stops a thread, a call such as `epoll_wait` may end with EINTR.
    """

    shape: Shape
    """How the clock is wrong.

    - `offset`: it jumps once by `offset_ms`.
    - `strobe`: it alternates between `offset_ms` and the correct time, for half a `period_s` each.
    - `drift`: it gains `rate` seconds in each second.
    - `walk`: it cycles through `walk_ms`, and keeps each offset for `period_s`.
    """
    offset_ms: float = 0.0
    """How far the clock is ahead; negative if it is behind."""
    period_s: float = 0.0
    """The length of a cycle of `strobe`, or of a step of `walk`."""
    rate: float = 0.0
    """The drift in seconds per second, above -1."""
    walk_ms: tuple[float, ...] = ()
    """The successive offsets of `walk`."""
    clocks: tuple[ClockName, ...] = ("realtime",)
    """`realtime` is CLOCK_REALTIME, with its coarse and TAI variants.

    `monotonic` is CLOCK_MONOTONIC and CLOCK_BOOTTIME, which in practice jump only in resumed virtual machines, so
    random schedules leave them alone. A program that sleeps until an absolute time, as Java and Python do, may then
    hang for as long as the offset.
    """

    def __post_init__(self) -> None:
        super().__post_init__()
        needs = {
            "offset": ("offset_ms",),
            "strobe": ("offset_ms", "period_s"),
            "drift": ("rate",),
            "walk": ("walk_ms", "period_s"),
        }[self.shape]
        nonzero = {name for name in ("offset_ms", "period_s", "rate", "walk_ms") if getattr(self, name)}
        if nonzero != set(needs):
            raise ValueError(
                f"the shape {self.shape} needs a non-zero {' and '.join(needs)}, "
                "and allows no parameters of other shapes"
            )

        if self.period_s and not 0.01 <= self.period_s <= DAY_S:
            raise ValueError("period_s must be between 0.01 seconds and one day")
        if self.rate and not -0.9 <= self.rate <= 10:
            raise ValueError("rate must be between -0.9 and 10 seconds per second")
        if not self.clocks:
            raise ValueError("`clocks` is empty, so no clock would be skewed; name at least one")

    def steps(self) -> list[tuple[float, int, float]]:
        """Return the skew in the format of the node API: steps of (seconds, offset in ns, drift)."""
        if self.shape == "strobe":
            return [(self.period_s / 2, round(self.offset_ms * 1e6), 0.0), (self.period_s / 2, 0, 0.0)]
        if self.shape == "walk":
            return [(self.period_s, round(offset * 1e6), 0.0) for offset in self.walk_ms]
        # An offset or a drift is a single step. A day stands for "until the heal".
        return [(DAY_S, round(self.offset_ms * 1e6), self.rate)]


def choose(random: Random, nodes: Sequence[str]) -> ClockParams:
    """Choose random target nodes, a kind of skew, and its size, from milliseconds to days on a logarithmic scale."""
    target, chosen, otherwise = pick(random, nodes)
    shape: Shape = random.choice(("offset", "strobe", "drift", "walk"))
    sign = random.choice((-1, 1))
    values: dict[str, Any] = {}
    if shape in ("offset", "strobe"):
        values["offset_ms"] = sign * log_uniform(random, *OFFSET_MS, digits=3)

    if shape in ("strobe", "walk"):
        values["period_s"] = log_uniform(random, *PERIOD_S, digits=3)
    if shape == "drift":
        values["rate"] = sign * log_uniform(random, *RATE, digits=3)
    if shape == "walk":
        values["walk_ms"] = _walk(random, sign * log_uniform(random, *WALK_MS, digits=3))
    return ClockParams(target, chosen, otherwise, shape=shape, **values)


def _walk(random: Random, stride_ms: float) -> tuple[float, ...]:
    """Return the clock offsets of a Gaussian random walk that starts at `stride_ms`, with steps of about that size."""
    offset_ms = stride_ms
    offsets = []
    for _ in range(WALK_STEPS):
        offsets.append(round(offset_ms, 3))
        offset_ms += random.gauss(0, stride_ms)
    return tuple(offsets)


class HasNodes(Protocol):
    """The part of a cluster that the clock fault uses: its nodes."""

    @property
    def nodes(self) -> Mapping[str, Node]:
        """The nodes by name."""


class ClockFault:
    """A fault that skews the clocks of servers until the heal. The skew survives server restarts."""

    def __init__(self, cluster: HasNodes, params: ClockParams) -> None:
        self._cluster = cluster
        self._params = params
        self._targets = params.nodes
        self._verified = False
        self._losses: list[str] = []  # kept until a heal gets far enough to report them

    async def inject(self) -> dict[str, Any]:
        """Skew the target servers' clocks. A server that is down gets the skew when it restarts."""
        params = self._params
        nodes = self._cluster.nodes
        await every((nodes[name].clock.skew(params.steps(), params.clocks) for name in self._targets), "skew")
        details: dict[str, Any] = {"nodes": list(self._targets)}
        if "monotonic" in params.clocks:
            details["note"] = WARNING
        return details

    async def verify(self) -> dict[str, Any]:
        """Read the clocks inside the servers, and check that they are measurably skewed, as planned.

        A dead server cannot be measured now. If it lives at the heal, it is measured then. If all servers are dead,
        this waits for one of them.
        """
        for tries_left in reversed(range(DEAD_TRIES)):
            # `until` waits for an empty list, so this waits until some target is alive.
            await until(
                self._all_dead, "cannot skew the clocks", "did the server crash? look at its log", polls_max=DEAD_POLLS
            )
            try:
                evidence = await self._measure(skewed=True)
            except FaultError:
                if tries_left and await self._all_dead():  # another fault has killed them during the measurement
                    continue
                raise
            self._verified = True
            break
        return evidence

    async def heal(self) -> dict[str, Any]:
        """Check that the skew is still in effect, restore the clocks, and measure them again.

        A lost skew is reported only after the clocks are restored, so that the error leaves no node with a wrong time.
        """
        nodes = self._cluster.nodes
        last_readings = await self._read_clocks()
        for _ in range(LAST_POLLS):
            # A skew that never took effect has been reported already.
            lost = self._lost_skews(last_readings) if self._verified else []
            if not lost:
                break
            await asyncio.sleep(measure.PAUSE_S)  # a server that was just started is not skewed at once
            last_readings = await self._read_clocks()

        self._verified = False
        self._losses += lost
        await every((nodes[name].clock.restore() for name in self._targets), "could not restore the clocks")
        evidence = await self._measure(skewed=False)
        lost = self._losses
        self._losses = []
        if lost:
            raise measure.FaultLost(f"the clock skew was lost before the fault was healed: {'; '.join(lost)}", HINT)
        return {"last_ms": _offsets(last_readings, self._params.clocks[0])} | evidence

    async def _measure(self, *, skewed: bool) -> dict[str, Any]:
        """Poll until the servers' clocks are skewed as planned, or else restored, and return their offsets.

        A strobing clock is right half of the time, so each server need be seen with a wrong time only once.
        """
        measured: dict[str, list[ProcessClocks]] = {}

        async def find_mismatches() -> list[str]:
            problems = []
            for name, processes in (await self._read_clocks()).items():
                problems += _mismatches(name, processes)
                # A skew patches the process's clock functions, so the heal must have put the original code back.
                if not skewed:
                    measured[name] = processes
                    problems += [
                        f"the clock functions of {name} are not the kernel's"
                        for process in processes
                        if not process.intact
                    ]
                elif name not in measured and all(map(self._is_clearly_skewed, processes)) and processes:
                    measured[name] = processes

            unseen = [name for name in self._targets if name not in measured]
            # A dead server cannot be measured. It is excused if at least one other server was.
            dead = await self._dead() if unseen and measured else []
            return problems + [
                f"the clock of {name} is not measurably skewed yet" for name in unseen if name not in dead
            ]

        what = "the skew did not take effect" if skewed else "the clocks are still wrong after the heal"
        polls = await until(find_mismatches, what, HINT)
        errors_ns = [
            reading.error_ns
            for processes in measured.values()
            for process in processes
            for reading in process.readings.values()
        ]
        return {
            "offsets_ms": _offsets(measured, self._params.clocks[0]),
            "error_ms": round(max(errors_ns, default=0) / 1e6, 3),
            "looks": polls,
        }

    async def _dead(self) -> list[str]:
        """Return the target nodes whose servers are dead."""
        return [name for name, state in (await states(self._cluster.nodes, self._targets)).items() if state == "dead"]

    async def _all_dead(self) -> list[str]:
        """Return a message for each target if all are dead, so that no clock can be read; otherwise nothing."""
        dead = await self._dead()
        return [f"the server of {name} is dead" for name in dead] if len(dead) == len(self._targets) else []

    async def _read_clocks(self) -> dict[str, list[ProcessClocks]]:
        """Read the clocks of each server process, by target node. A dead server has no processes."""
        read = await asyncio.gather(*(self._cluster.nodes[name].clock.read() for name in self._targets))
        return dict(zip(self._targets, read, strict=True))

    def _lost_skews(self, readings: Mapping[str, Sequence[ProcessClocks]]) -> list[str]:
        """Return a message for each process whose clock no longer has the planned skew."""
        problems = [objection for name, clocks in readings.items() for objection in _mismatches(name, clocks)]
        return problems + [
            f"process {clocks.pid} of {name} no longer has a skewed clock"
            for name, processes in readings.items()
            for clocks in processes
            if not self._has_planned_skew(clocks)
        ]

    def _has_planned_skew(self, clocks: ProcessClocks) -> bool:
        """Return whether the offsets that the node applies to a process's clocks are still the planned ones."""
        offsets = {offset_ns for _, offset_ns, _ in self._params.steps()}
        wanted = [clocks.readings[name].wanted_ns for name in self._params.clocks]
        # A drifting offset grows all the time, so any offset but 0 fits the plan.
        return all(wanted) if self._params.shape == "drift" else offsets.issuperset(wanted)

    def _is_clearly_skewed(self, clocks: ProcessClocks) -> bool:
        """Return whether each skewed clock of a process is wrong by more than a measurement error could explain."""
        readings = [clocks.readings[name] for name in self._params.clocks]
        return all(abs(reading.offset_ns) > 2 * reading.error_ns for reading in readings)


def _mismatches(name: str, processes: Sequence[ProcessClocks]) -> list[str]:
    """Return the mismatches between the clock readings of a node's processes and the planned skew."""
    return [
        f"process {clocks.pid} of {name} reads {clock_name} {reading.offset_ns / 1e6:.3f} ms off, not "
        f"{reading.wanted_ns / 1e6:.3f}"
        for clocks in processes
        for clock_name, reading in clocks.readings.items()
        if abs(reading.offset_ns - reading.wanted_ns) > reading.error_ns + TOLERANCE_NS
    ]


def _offsets(measured: Mapping[str, Sequence[ProcessClocks]], clock_name: str) -> dict[str, float]:
    """Return each server's clock offset in ms, as measured in its first process. Dead servers are left out."""
    return {
        name: round(processes[0].readings[clock_name].offset_ns / 1e6, 3)
        for name, processes in measured.items()
        if processes
    }


def _describe(fault: FaultWindow) -> str:
    """Describe a clock fault for reports: `strobe of one node: n1, -1.5 h, back and forth in 0.2 s`."""
    params = fault.params
    parts = [_format_offset(params["offset_ms"])] if params.get("offset_ms") else []
    if params.get("rate"):
        parts.append(f"{plain(params['rate'])} s a second")

    walk = params.get("walk_ms")
    period = plain(params.get("period_s"))
    if walk and isinstance(walk, list | tuple):
        parts.append(f"{len(walk)} steps of {period} s: {', '.join(map(_format_offset, walk[:4]))} …")
    elif period:
        parts.append(f"back and forth in {period} s")

    if params.get("clocks"):
        parts.append(f"clocks {plain(params['clocks'])}")
    return sentences.listing(fault, *parts, but=ClockParams.__struct_fields__)


def _measured(evidence: Any) -> str:
    """Format the measured clock offsets for reports. Evidence of another shape is shown as it is."""
    offsets = evidence.get("offsets_ms") if isinstance(evidence, Mapping) else None
    if isinstance(offsets, Mapping):
        readings = ", ".join(f"{node} {_format_offset(ms)}" for node, ms in offsets.items())
        return f"read by the servers themselves: {readings}"
    return plain(evidence)


def _format_offset(offset_ms: Any) -> str:
    """Format an offset, such as `-1.5 h`. A stored history may have a value that is not a number."""
    return offset(offset_ms) if isinstance(offset_ms, int | float) else plain(offset_ms)


FAMILY = Family(
    name="clock",
    summary="skews the time that servers see: offset, strobe, drift, walk",
    params=ClockParams,
    choose=choose,
    build=ClockFault,
    effects=(Effect.SKEWS_CLOCKS,),
    resources=("clocks",),
    uses=("clock",),
    wording=Wording(_describe, _measured),
)
