"""The faults of a test, as a source of a run's faults. Everything here runs in the run's event loop."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from kingslayer.generator.base import Context, Generator, Source, Wait
from kingslayer.harness.cluster.driving.pace import Pace
from kingslayer.harness.cluster.fault_source import Setting
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.worker import Drive
from kingslayer.history.op import HEAL, INJECT, Call, EventType
from kingslayer.history.roster import OPERATE
from kingslayer.nemesis import family
from kingslayer.nemesis.schedule.follow import Gates
from kingslayer.options.config import Schedule, Step
from kingslayer.units import SECOND_NS

IDLE_NS: Final = SECOND_NS
"""The worker of the nemesis is woken for each call. This only keeps it from counting as deadlocked."""
LEAST_S: Final = 0.001
"""A schedule needs each fault to end after it begins."""
ARMED_MAX: Final = 5
"""How many faults may wait at their failpoints at once. Each occupies a worker of the nemesis."""


@dataclass(frozen=True)
class Done:
    """How a call of the nemesis has ended."""

    outcome: EventType
    result: Any
    error: str


class FaultsOfTest(Generator, Source):
    """Passes a test's faults and steps on to the nemesis, and writes them down as a schedule.

    Attributes:
        has_begun: the clients have stored data, so the test may start.
        drive, pace: set from then on.
    """

    workers = 2 + ARMED_MAX  # a fault may strike while an operator's step is under way, and while others are armed
    drive: Drive
    pace: Pace

    def __init__(self, run: Run, setting: Setting, has_begun: asyncio.Event) -> None:
        self.families: list[str] = []
        self.gates = Gates(set(), set())
        self.has_begun = has_begun
        self._run = run
        self._least_limit_s = setting.plan.config.time_limit_s
        self._waiting: deque[tuple[Call, asyncio.Future[Done]]] = deque()
        self._steps: dict[int, Step] = {}
        self._active: list[int] = []
        self._has_ended = asyncio.Event()
        self._start_s = 0.0
        self._end_s = 0.0

    @property
    def active(self) -> list[int]:
        """The numbers of the faults that need a heal, the latest first."""
        return self._active[::-1]

    def calls(self, is_settled: Callable[[], bool]) -> Generator:
        return self

    async def direct(self, drive: Drive, pace: Pace) -> None:
        """Keep the clients going until the test has ended."""
        self.drive = drive
        self.pace = pace
        pace.is_holding = True
        await pace.await_baseline()
        self.has_begun.set()
        await self._has_ended.wait()

    def shortened(self, faults_done: int, *, has_stuck_replica: bool) -> float | None:
        return None

    def played(self) -> tuple[Schedule, float]:
        return Schedule(tuple(self._steps.values())), max(self._least_limit_s, round(self._end_s + 0.1, 1))

    def start(self, random: Random) -> Source:
        self._start_s = self._now_s()
        return self

    def next(self, context: Context) -> Call | Wait | None:
        """Return the test's next call, or wait for one."""
        if not self._waiting:
            return None if self._has_ended.is_set() else Wait(context.time_ns + IDLE_NS, early=True)
        call, done = self._waiting.popleft()
        context.on_end.append(partial(_deliver, done, context))
        return call

    def next_number(self) -> int:
        """Return the number of the next fault."""
        return len(self._steps)

    async def inject(self, kind: str, params: Mapping[str, Any]) -> Done:
        """Inject and verify a fault. Unless it certainly did not happen, it is active afterwards."""
        number = self.next_number()
        self._active.append(number)
        done = await self._perform(self._injection(kind, params))
        if done.outcome == "fail":
            self._active.remove(number)
        return done

    def operate(self, params: Mapping[str, Any]) -> asyncio.Future[Done]:
        """Begin an operator's step, which needs no heal. Faults may be injected until it is done."""
        number = self.next_number()
        injection = self._injection(OPERATE, params)

        async def perform() -> Done:
            done = await self._perform(injection)
            if done.outcome != "fail":
                await self._perform(self._heal_call(number))
            return done

        return asyncio.create_task(perform())

    def holding_only(self, nodes: Set[str]) -> list[int]:
        """Return the active kills and pauses that have hit no other nodes than these."""
        steps = (self._steps[number] for number in self.active)
        holding = (step for step in steps if step.kind in ("kill", "pause") and "nodes" in step.params)
        return [step.fault for step in holding if {*step.params["nodes"]} <= nodes]

    async def heal(self, number: int) -> Done:
        """Heal an active fault, and verify that."""
        self._active.remove(number)
        return await self._perform(self._heal_call(number))

    def end(self) -> None:
        """Let the clients stop."""
        self._elapsed_s()
        self._has_ended.set()
        self.drive.wake()

    def _injection(self, kind: str, params: Mapping[str, Any]) -> Call:
        """Add the next fault to the schedule, and return the call that injects it."""
        number = self.next_number()
        start_s = self._elapsed_s()
        self._steps[number] = Step(
            fault=number, kind=kind, start_s=start_s, stop_s=start_s + LEAST_S, params={**params}
        )
        if kind not in self.families:
            self.families.append(kind)
        # The history gets all effects that the fault may have, in case the injection fails half-way.
        return Call(INJECT, number, {"kind": kind, **params, "effects": [*map(str, family(kind).effects)]})

    def _heal_call(self, number: int) -> Call:
        """Note the end of a fault in the schedule, and return the call that heals it."""
        step = self._steps[number]
        self._steps[number] = replace(step, stop_s=max(step.stop_s, self._elapsed_s()))
        return Call(HEAL, number, {"kind": step.kind})

    async def _perform(self, call: Call) -> Done:
        done: asyncio.Future[Done] = asyncio.get_running_loop().create_future()
        self._waiting.append((call, done))
        self.drive.wake()
        return await done

    def _now_s(self) -> float:
        return self._run.recorder.now_ns() / SECOND_NS

    def _elapsed_s(self) -> float:
        self._end_s = round(self._now_s() - self._start_s, 3)
        return self._end_s


def _deliver(done: asyncio.Future[Done], context: Context, outcome: EventType) -> None:
    if not done.done():  # the run may have been stopped
        done.set_result(Done(outcome, context.result, context.error))
