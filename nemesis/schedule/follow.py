"""The generator that executes a fault schedule, by emitting the nemesis's await, inject and heal calls on time."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any, Final, Literal

import msgspec
from msgspec.structs import replace

from kingslayer.generator.base import Context, Generator, Source, Wait
from kingslayer.history.effects import GROW
from kingslayer.history.op import AWAIT, HEAL, INJECT, Call, EventType
from kingslayer.history.roster import OPERATE
from kingslayer.nemesis.families import family
from kingslayer.nemesis.groups import GROUP
from kingslayer.nemesis.points import IS_SILENT, NEW_SITE
from kingslayer.nemesis.schedule.file import latest_s
from kingslayer.nemesis.schedule.moments import SUCCESSOR, WRITE
from kingslayer.nemesis.schedule.overlap import share_a_resource
from kingslayer.options.config import Schedule, Step
from kingslayer.units import SECOND_NS

NEVER_S: Final = math.inf
SETTLE_S_MAX: Final = 5.0
"""The longest wait for the cluster to recover before a fault sequence is repeated anyway."""
SETTLE_POLL_NS: Final = SECOND_NS // 20

FaultState = Literal[
    "planned", "waiting", "triggered", "injecting", "before_write", "awaiting_write", "active", "healing", "done"
]
"""The states of a fault, in their order.

Only a fault with a trigger event is "waiting" and then "triggered". Only a fault that stays until a client's write
succeeds passes through "before_write" and "awaiting_write". An "active" fault waits for its heal.
"""


def workers_needed(schedule: Schedule) -> int:
    """Return how many workers the nemesis needs: the largest number of faults that overlap."""
    steps = schedule.steps
    return max((sum(other.start_s <= step.start_s < other.stop_s for other in steps) for step in steps), default=1)


@dataclass(slots=True)
class Gates:
    """Lets a run delay faults until the cluster is ready for them. Faults are identified by their numbers.

    Attributes:
        closed: the faults that may not begin yet. The run releases a fault by removing it from this set.
        ahead: the faults that were initially in `closed`, and have not begun.
        over: the faults that are healed, were not injected, or were cancelled.
        delay_s: how much later than planned the faults now come.
        injected: the faults whose injection has ended, whether or not they are healed.
        is_abandoned: no further fault begins, and the active ones wait for no write.
        under_way: the kind of each fault whose injection, wait or heal has begun and not ended.
        edges: how often such a call has begun or ended.
    """

    closed: set[int]
    ahead: set[int]
    over: set[int] = field(default_factory=set)
    delay_s: float = 0.0
    injected: set[int] = field(default_factory=set)
    is_abandoned: bool = False
    under_way: dict[int, str] = field(default_factory=dict)
    edges: int = 0

    @classmethod
    def of(cls, schedule: Schedule, time_limit_s: float) -> Gates:
        """Return Gates in which the first fault must wait until the run releases it.

        So must the first fault of each repetition of a fault sequence and, if `schedule.waits` is set, every fault that
        overlaps no earlier one.
        """
        closed: set[int] = set()
        last_heal_s = 0.0
        episode = 0
        for step in sorted(schedule.steps, key=lambda step: step.start_s):
            may_wait = (schedule.waits or step.episode > episode) and last_heal_s <= step.start_s < time_limit_s
            is_first_fault = not closed
            if may_wait or is_first_fault:
                closed.add(step.fault)
            last_heal_s = max(last_heal_s, step.stop_s)
            episode = max(episode, step.episode)
        return cls(closed, {*closed})

    def cancel(self, last: Sequence[Step]) -> None:
        """Skip the remaining faults of the schedule. All earlier faults must be over."""
        self.over.update(step.fault for step in last)
        self.ahead -= self.over

    def abandon(self) -> None:
        """Skip the faults that have not begun, even in the middle of an episode."""
        self.is_abandoned = True
        self.closed.clear()


@dataclass(frozen=True, slots=True)
class follow(Generator):  # noqa: N801 - generators read as verbs where they are composed
    """A generator that emits the await, inject and heal calls of each scheduled fault when they are due.

    A call that takes longer than planned is not cut short. The heal waits for the end of the injection. A later fault
    that needs the same resource waits for the heal. A fault needs no heal if its trigger event did not occur, or if its
    injection certainly did not happen.

    In episodes (repetitions of a scripted fault sequence), the order and the length of the faults matter. So a fault
    that begins late delays all later ones, and an episode that could only begin after the planned end is left out. An
    episode also waits until the cluster has recovered from the one before, which `is_settled` tells.

    With `gates`, a fault that the run has held back delays all later ones, and none is left out.

    If any fault waits for a write or a growth, the schedule is followed in lockstep: each call waits until all calls
    that are planned earlier have ended, and the gaps between them stay as planned. So a partition that is to replace
    another one is in place before that is healed, however slow the machine is.
    """

    schedule: Schedule
    is_settled: Callable[[], bool] = lambda: True
    gates: Gates | None = None

    def start(self, random: Random) -> Source:
        return _Source(self.schedule.steps, self.is_settled, self.gates)


class _FaultProgress:
    """The state of one scheduled fault, from planned to done.

    Args:
        step: the fault in the schedule.
        after: the faults that must be done before this one begins.
    """

    def __init__(self, step: Step, after: Sequence[_FaultProgress]) -> None:
        self.step = step
        self.state: FaultState = "planned"
        self._predecessor_faults = after
        self._heal_s = step.stop_s

    def due_s(self) -> float:
        """Return when this fault's next nemesis call is due; NEVER_S if it is finished or blocked."""
        if self.state == "planned":
            return self.step.start_s if all(fault.state == "done" for fault in self._predecessor_faults) else NEVER_S
        if self.state == "triggered":
            return 0.0  # at once
        if self.state == "before_write":
            return min(self.step.start_s + self.step.write_s, self._heal_s)
        if self.state == "active":
            return self._heal_s
        return NEVER_S

    @property
    def holds_up_others(self) -> bool:
        """Whether, in lockstep, later calls wait for its pending one.

        A later fault may be what causes a trigger event, and a later heal what lets a change of members finish.
        """
        step = self.step
        is_interruptible = step.kind == OPERATE or (step.kind == "membership" and step.params.get("shares"))
        return self.state != "waiting" and not (self.state == "injecting" and is_interruptible)

    def delay(self, seconds: float) -> None:
        """Move a fault that has not begun to a later time."""
        self.step = replace(self.step, start_s=self.step.start_s + seconds, stop_s=self.step.stop_s + seconds)
        self._heal_s = self.step.stop_s

    def call(self, now_s: float) -> Call:
        """Return this fault's next nemesis call (await, inject or heal), and advance its state."""
        step = self.step
        value: dict[str, Any] = {"kind": step.kind}
        if self.state == "active":
            self.state = "healing"
            return Call(HEAL, step.fault, value)
        if self.state == "before_write":
            self.state = "awaiting_write"
            value |= {"moment": SUCCESSOR if step.successor else WRITE, "within_s": step.write_within_s}
            if GROUP in step.params:  # a leader may serve without its store until its lease ends
                value["after_s"] = step.write_s
            return Call(AWAIT, step.fault, value)

        if step.episode:
            value["episode"] = step.episode
        if self.state == "planned" and step.when:
            self.state = "waiting"
            within_s = round(max(0.0, latest_s(step) - now_s), 3)
            return Call(AWAIT, step.fault, value | msgspec.to_builtins(step.when) | {"within_s": within_s})

        # A triggered fault lasts for `lasts_s` from now. With `fixed_end`, it stays until the end of its window.
        if step.when and not step.when.fixed_end:
            self._heal_s = now_s + step.when.lasts_s
        if family(step.kind).waits:  # it may wait for its failpoint for as long as it was planned to last
            value["within_s"] = step.when.lasts_s if step.when else round(step.stop_s - step.start_s, 3)
        self.state = "injecting"
        # The history gets all effects that the fault may have, in case the injection fails half-way.
        return Call(INJECT, step.fault, value | step.params | {"effects": [*map(str, family(step.kind).effects)]})

    def ended(self, outcome: EventType) -> None:
        """Update this fault's state when its pending nemesis call (await, inject or heal) completes.

        The fault is done after its heal, if its trigger event did not occur, or if its injection definitely failed. An
        injection with an unknown outcome leaves it active, so that it still gets healed.
        """
        if self.state == "waiting":
            self.state = "triggered" if outcome == "ok" else "done"
        elif self.state == "injecting":
            if outcome == "fail":
                self.state = "done"
            elif self.step.write_within_s:
                self.state = "before_write"
            else:
                self.state = "active"
        elif self.state == "awaiting_write":
            self.state = "active"
        else:
            self.state = "done"


class _Source(Source):
    """One execution of a schedule, by the rules that `follow` describes.

    Planned times count from `_start_ns`. In lockstep that origin moves, so that each call is exactly on time.
    """

    def __init__(self, steps: Sequence[Step], is_settled: Callable[[], bool], gates: Gates | None) -> None:
        self._episode = 0
        self._is_settled = is_settled
        self._has_begun = False
        self._start_ns = 0  # negative once quick writes have gained time
        self._end_s = NEVER_S if gates else max((step.stop_s for step in steps), default=0.0)
        self._gates = gates or Gates(set(), set())
        self._faults: list[_FaultProgress] = []
        self._is_lockstep = any(step.write_within_s or step.kind == GROW for step in steps)
        self._pending: dict[_FaultProgress, float] = {}  # the planned times of the calls that have not ended
        self._written_s: float | None = None  # the planned time of a wait for a write that has just ended
        for step in sorted(steps, key=lambda step: step.start_s):
            self._faults.append(_FaultProgress(step, self._predecessors(step)))

    def _predecessors(self, step: Step) -> list[_FaultProgress]:
        """Return the faults that are planned to end before this one, and for which it must wait if they are late.

        A fault behind a gate waits for all of them, since the run releases it into a recovered cluster. An operator's
        step keeps its place among all faults, because it changes what they mean.
        """
        fault_family = family(step.kind)
        has_gate = step.fault in self._gates.ahead
        predecessors = []
        for earlier in self._faults:
            if earlier.step.stop_s > step.start_s:
                continue
            is_of_earlier_episode = 0 < earlier.step.episode < step.episode
            is_ordered = has_gate or is_of_earlier_episode or OPERATE in (step.kind, earlier.step.kind)
            if is_ordered or share_a_resource(fault_family, family(earlier.step.kind)):
                predecessors.append(earlier)
        return predecessors

    def next(self, context: Context) -> Call | Wait | None:
        """Return the call that is due, or how long to wait for it; None when all faults are over."""
        if not self._has_begun:
            self._has_begun = True
            self._start_ns = context.time_ns
        if self._gates.is_abandoned:
            self._skip_the_rest()
        if all(fault.state == "done" or fault.step.fault in self._gates.over for fault in self._faults):
            return None

        fault = min(self._faults, key=_FaultProgress.due_s)
        due_s = fault.due_s()
        if due_s == NEVER_S or (self._is_lockstep and self._is_behind_others(fault, due_s)):
            return Wait(early=True)  # until a pending call ends
        if self._written_s is not None:  # the plan goes on from the write, however long that took
            self._set_clock(self._written_s, context)
            self._written_s = None

        due_ns = self._start_ns + int(due_s * SECOND_NS)
        # A wait for a write begins at once. Its planned time is when the write is expected to have succeeded.
        if context.time_ns < due_ns and fault.state != "before_write":
            return Wait(due_ns, early=True)

        now_s = (context.time_ns - self._start_ns) / SECOND_NS
        starts_next_episode = 0 < self._episode < fault.step.episode
        awaits_recovery = starts_next_episode and now_s < due_s + SETTLE_S_MAX and not self._is_settled()
        if awaits_recovery or fault.step.fault in self._gates.closed:
            return Wait(context.time_ns + SETTLE_POLL_NS)

        # In lockstep, shift the schedule so that this call is exactly on time. A triggered call has no planned time.
        if self._is_lockstep and fault.state != "triggered":
            now_s = due_s
            self._pending[fault] = due_s
            self._set_clock(due_s, context)

        if fault.state == "planned" and not self._keep_pace(fault.step, now_s):
            self._pending.pop(fault, None)
            return self.next(context)  # this fault no longer fits the run, and was skipped
        context.on_end.append(partial(self._ended, fault, context))
        self._gates.under_way[fault.step.fault] = fault.step.kind
        self._gates.edges += 1
        return fault.call(now_s)

    def _skip_the_rest(self) -> None:
        """Cancel the faults that have not begun, and let the injected ones skip their wait for a write."""
        for fault in self._faults:
            if fault.state == "planned":
                fault.state = "done"
                self._gates.cancel([fault.step])
            elif fault.state == "before_write":
                fault.state = "active"

    def _is_behind_others(self, fault: _FaultProgress, due_s: float) -> bool:
        """Return whether, in lockstep, a fault's next call must wait for a pending call.

        It waits for calls that were planned earlier. A wait for a write runs alone: it begins after the pending calls
        have ended, and no call begins during it.
        """
        return any(
            pending_s < due_s or fault.state == "before_write" or other.state == "awaiting_write"
            for other, pending_s in self._pending.items()
            if other.holds_up_others
        )

    def _set_clock(self, planned_s: float, context: Context) -> None:
        """Move the whole schedule, so that this planned time is now."""
        old_start_ns = self._start_ns
        self._start_ns = context.time_ns - int(planned_s * SECOND_NS)
        self._gates.delay_s += (self._start_ns - old_start_ns) / SECOND_NS

    def _ended(self, fault: _FaultProgress, context: Context, outcome: EventType) -> None:
        """Advance a fault whose call has completed, and tell the run about its progress through the gates."""
        del self._gates.under_way[fault.step.fault]
        self._gates.edges += 1
        planned_s = self._pending.pop(fault, None)
        if fault.state == "awaiting_write":
            self._written_s = planned_s
        if fault.state == "injecting":
            self._gates.injected.add(fault.step.fault)
            is_of_sweep = fault.step.params.get("site") == NEW_SITE
            if is_of_sweep and not (outcome == "ok" and context.result["hits"]):
                self._end_sweep(fault.step, is_silent=outcome == "ok" and IS_SILENT in context.result)
        fault.ended(outcome)
        if fault.state == "done":
            self._gates.over.add(fault.step.fault)

    def _end_sweep(self, missed: Step, *, is_silent: bool) -> None:
        """Cancel the episode's further faults that would wait for a new site in vain, as this one has.

        If its target did not serve, cancel the others, too. They might cure a server that hangs after a crash.
        """
        for fault in self._faults:
            step = fault.step
            is_alike = all(step.params.get(name) == missed.params.get(name) for name in ("site", "during"))
            if fault.state == "planned" and step.episode == missed.episode and (is_alike or is_silent):
                fault.state = "done"
                self._gates.cancel([step])

    def _keep_pace(self, step: Step, now_s: float) -> bool:
        """If this fault starts late, postpone the later faults equally. Return False if they no longer fit the run.

        This applies only to faults behind a gate or in an episode. Others do not depend on each other's times.
        """
        has_gate = step.fault in self._gates.ahead
        late_s = max(0.0, now_s - step.start_s)
        if not (has_gate or step.episode):
            return True

        # An episode that has begun is finished, and the first one always runs.
        is_in_time = step.episode == self._episode or not self._episode or now_s < self._end_s
        self._episode = step.episode
        self._gates.ahead.discard(step.fault)
        self._gates.delay_s += late_s
        for fault in self._faults:
            if fault.state == "planned" and (has_gate or fault.step.episode):
                fault.delay(late_s)
                fault.state = "planned" if is_in_time else "done"
        return is_in_time
