"""Before a fault is blamed for a long hold that ended early, keeps equally long holds without any fault.

Only a run that is invalid anyway pays for this. The requests stay out of the history, so they accuse nobody.

The run keeps three such holds after its last heal, for about 5 s longer than the lost hold had lived. If they end at
one age too, the run stays invalid, but gives that age as `ttl_max_s`, and blames no fault for a hold that had reached
it. A younger hold was really lost. The measurement is less exact if the server looks for expired holds only every few
seconds.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec

from kingslayer.api.errors import Definite, HarnessError, NotLeader, OpError
from kingslayer.api.facet_values import Claim
from kingslayer.api.protocols import Client
from kingslayer.checkers.life_cycles import PREFIX
from kingslayer.checkers.ttl_limit import PRECISION_S, EarlyEnd, TtlLimit, early_ends, limit_of
from kingslayer.contract.expiry import CLOCKS_AGREE
from kingslayer.harness.cluster.evidence.probes import ANSWER_S, opened
from kingslayer.harness.cluster.judging.criteria import criteria
from kingslayer.harness.run.judge import judge
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.signals.computing import computing
from kingslayer.harness.run.signals.hooks import limited
from kingslayer.history.op import RUN, TTL_LIMIT, Call
from kingslayer.workloads.holds.kept import kept_script_of
from kingslayer.workloads.holds.operations import HoldOperations
from kingslayer.workloads.holds.source import HoldScripts
from kingslayer.workloads.scripts.times import Times, now_s
from kingslayer.workloads.tasks.client import plain_task, report
from kingslayer.workloads.tasks.source import TaskScripts
from kingslayer.workloads.workload import Workload

STARTS_S: Final = (0.0, 0.8, 1.6)
"""When the holds of one measurement begin. A limit ends them at one age, and a server's clean-up at one moment."""
POLL_S: Final = 0.1
LAG_S: Final = 3.0
"""A hold is watched for this long after its expected end, because a server may notice an expiry late."""


async def look_for_ttl_limit(run: Run, workload: Workload, nodes: Sequence[str], *, has_kept_holds: bool) -> None:
    """Record the server's limit on a time to live, if the run has accused a hold that such a limit explains."""
    kept = kept_script_of(workload) if has_kept_holds else None
    source = kept.source if kept else getattr(workload, "scripts", None)
    if not isinstance(source, HoldScripts | TaskScripts) or source.times.longest_s <= source.times.usual_s:
        return

    with computing():
        suspect = _oldest_accused(run, workload, source.times.usual_s)
    if suspect is None:
        return

    run.observer.phase(f"a hold of {suspect.ttl_s:g} s has ended early; keeping equally long ones without any fault")
    for node in nodes:  # perhaps only the leader serves
        connect = partial(run.subject.client, node)
        control = _Keys(connect, node, source.by_role) if isinstance(source, HoldScripts) else _Claims(connect, node)
        with suppress(Exception):  # a client may raise anything, and the anomalies then stand as they are
            if limit := await control.measure(suspect, source.times):
                run.recorder.record(RUN, "info", TTL_LIMIT, None, None, msgspec.to_builtins(limit))
            return


def _oldest_accused(run: Run, workload: Workload, usual_s: float) -> EarlyEnd | None:
    """Return the oldest hold whose early end is an anomaly, with the longest time to live that has ended early."""
    run.recorder.flush()
    with suppress(HarnessError):  # the run's own check reports a malformed history
        history = run.folder.history()
        checkers = workload.checkers()
        ends = early_ends(history, checkers)
        if not any(end.ttl_s > usual_s for end in ends):
            return None

        record = run.folder.record()
        assert record is not None
        anomalies = judge(history, checkers, design=criteria(record, workload).design).anomalies
        accused = [end for end in ends if end.age_s >= PRECISION_S and any(map(end.is_shown_by, anomalies))]
        if accused:
            oldest = max(accused, key=lambda end: end.age_s)
            return oldest._replace(ttl_s=max(end.ttl_s for end in ends))
    return None


class _Control(ABC):
    """Measures through one node how long undisturbed holds last."""

    def __init__(self, connect: Callable[[], Client], node: str) -> None:
        self._connect = connect
        self._keys = (f"{PREFIX}-control-{node}-{number}" for number in itertools.count(1))
        self._renews = False

    async def measure(self, suspect: EarlyEnd, times: Times) -> TtlLimit | None:
        """Return the limit at which holds like the suspect end; None if they outlive it."""
        self._renews = suspect.start is not suspect.hold.grant  # a server may limit only its renewals
        watch_s = min(suspect.age_s + LAG_S, suspect.ttl_s * (1 - CLOCKS_AGREE))
        long_lives_s = await self._lives_s(suspect.ttl_s, watch_s)
        if max(long_lives_s) > watch_s:
            return None

        usual_lives_s = await self._lives_s(times.usual_s, times.usual_s + max(LAG_S, *long_lives_s))
        return limit_of(suspect.ttl_s, long_lives_s, times.usual_s, usual_lives_s)

    async def _lives_s(self, ttl_s: float, watch_s: float) -> list[float]:
        async def life_s(start_s: float) -> float:
            await asyncio.sleep(start_s)
            async with opened(self._connect()) as holder, opened(self._connect()) as other:
                return await self._life_s(holder, other, ttl_s, watch_s)

        async with asyncio.TaskGroup() as group:
            lives = [group.create_task(life_s(start_s)) for start_s in STARTS_S]
        return [life.result() for life in lives]

    @abstractmethod
    async def _life_s(self, holder: Client, other: Client, ttl_s: float, watch_s: float) -> float:
        """Take a hold, and return the age at which it was gone; infinity if it has lasted for `watch_s`."""


class _Keys(_Control):
    """Measures locks, leaderships or leases."""

    def __init__(self, connect: Callable[[], Client], node: str, operations: HoldOperations) -> None:
        super().__init__(connect, node)
        self._operations = operations

    async def _life_s(self, holder: Client, other: Client, ttl_s: float, watch_s: float) -> float:
        if not (self._operations.is_contended or self._operations.look):
            return await self._life_by_renewals_s(holder, ttl_s, watch_s)

        key = next(self._keys)
        start_s = await self._take(holder, key, ttl_s)
        with suppress(TimeoutError):
            async with asyncio.timeout(watch_s):
                while not await self._is_gone(holder, other, key, ttl_s):
                    await asyncio.sleep(POLL_S)
                return now_s() - start_s
        return math.inf

    async def _life_by_renewals_s(self, holder: Client, ttl_s: float, watch_s: float) -> float:
        """Measure leases about which only a renewal can ask. That prolongs its lease, so each age needs its own."""
        keys = itertools.islice(self._keys, int(watch_s / PRECISION_S))
        starts_s = {key: await self._take(holder, key, ttl_s) for key in keys}
        for number, (key, start_s) in enumerate(starts_s.items(), 1):
            await asyncio.sleep(start_s + number * PRECISION_S + POLL_S - now_s())
            answer = await _send(holder, Call(self._operations.renew, key))
            if not answer["held"]:
                return now_s() - start_s
        return math.inf

    async def _take(self, holder: Client, key: str, ttl_s: float) -> float:
        """Take a hold, and return when its time to live began at the earliest."""
        operations = self._operations
        start_s = now_s()
        take, *further_calls = operations.calls(operations.take, key, ttl_s)
        grant = await _send(holder, take)
        if grant["ttl_s"] <= ttl_s - 1:
            raise Definite("the server says that it has shortened the time")
        for call in further_calls:
            await _send(holder, call)

        if self._renews:
            start_s = now_s()
            await _send(holder, Call(operations.renew, key))
        return start_s

    async def _is_gone(self, holder: Client, other: Client, key: str, ttl_s: float) -> bool:
        """Ask once whether a hold has ended. A rival comes last, because a lock delay may keep it out for longer."""
        operations = self._operations
        try:
            if operations.look:
                return await other.invoke(Call(operations.look, key)) is None
            if operations.check:
                answer = await holder.invoke(Call(operations.check, key))
                if not answer["held"]:
                    return True
            await other.invoke(operations.calls(operations.take, key, ttl_s)[0])
        except OpError:
            return False
        return True


class _Claims(_Control):
    """Measures claims. Any worker may get any task, so all of them note their claims in one place."""

    def __init__(self, connect: Callable[[], Client], node: str) -> None:
        super().__init__(connect, node)
        self._submitted: set[str] = set()
        self._claimed_s: dict[str, list[float]] = defaultdict(list)

    async def _life_s(self, holder: Client, other: Client, ttl_s: float, watch_s: float) -> float:
        task = next(self._keys)
        self._submitted.add(task)
        await _send(holder, Call("submit", task, msgspec.to_builtins(plain_task(task, ttl_s))))

        claimed_s = self._claimed_s[task]
        async with asyncio.timeout(ANSWER_S):
            while not claimed_s:
                await self._claim(holder, ttl_s)
        while len(claimed_s) == 1 and now_s() < claimed_s[0] + watch_s:
            await self._claim(other, ttl_s)
        return claimed_s[1] - claimed_s[0] if len(claimed_s) > 1 else math.inf

    async def _claim(self, client: Client, ttl_s: float) -> None:
        """Claim once. Keep the first claim of a control, and complete any other."""
        request = {"worker": next(self._keys), "capabilities": [], "timeout_s": ttl_s}
        asked_s = now_s()
        try:
            claim = msgspec.convert(await _send(client, Call("claim", None, request)), Claim)
            is_kept = claim.task in self._submitted and not self._claimed_s[claim.task]
            # From the first request to the second answer, so that no lifetime seems shorter than it was.
            self._claimed_s[claim.task].append(asked_s if is_kept else now_s())
            if not is_kept:
                await _send(client, report(claim, "complete", 0))
            elif self._renews:
                await _send(client, report(claim, "heartbeat", 0, {"timeout_s": ttl_s}))
        except NotLeader:
            raise
        except Definite:
            await asyncio.sleep(POLL_S)


async def _send(client: Client, call: Call) -> Any:
    return await limited(ANSWER_S, client.invoke, call)
