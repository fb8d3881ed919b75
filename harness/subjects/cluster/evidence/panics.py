"""Ends a long wait for the cluster once a log proves a panic. The verdict is then certain, and waiting adds nothing.

An *alarm* is a log line that looks like a bug. A fault may *excuse* it, as a damaged file excuses a panic about it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, Final, TypeVar

from kingslayer.api.errors import HarnessError
from kingslayer.checkers.excuses import Symptom, SymptomKind, excuse_for
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.store import HISTORY
from kingslayer.harness.subjects.cluster.cluster import Cluster
from kingslayer.harness.subjects.cluster.evidence import logs
from kingslayer.harness.subjects.cluster.judging.alarms import Alarm, Alarms
from kingslayer.history.history import History

T = TypeVar("T")

GRACE_S: Final = 10.0
"""How long each wait may last even after a panic. A cluster that recovers by then can show further anomalies."""


class Panics:
    """Searches the logs while a run waits.

    Args:
        is_virtual: whether the run's time is virtual. Waiting then costs nothing, so no wait is ended.

    Attributes:
        has_ended_wait: whether a wait was ended. The run should then inject no more faults, and end.
    """

    def __init__(self, run: Run, cluster: Cluster, *, is_virtual: bool) -> None:
        self.has_ended_wait = False
        self._run = run
        self._cluster = cluster
        self._is_virtual = is_virtual
        self._excused: set[tuple[str, str, int]] = set()

    async def unless_proved(self, wait: Coroutine[Any, Any, T]) -> T | None:
        """Return the result of a wait; None if a panic has ended it."""
        if self._is_virtual:
            return await wait

        task = asyncio.create_task(wait)
        try:
            while not self.has_ended_wait:
                await asyncio.wait([task], timeout=GRACE_S)
                if task.done():
                    return task.result()
                if panic := await self._proof():
                    self.has_ended_wait = True
                    self._run.observer.phase(f"the run stops waiting for the cluster, because {panic}")
            return None
        finally:
            task.cancel()

    async def _proof(self) -> str:
        """Return a line that the checker of the logs will report; "" if there is none."""
        cluster = self._cluster
        # A shared service, such as the database, has crashed. No panic proves anything then.
        if cluster.outage:
            return ""
        alarms = Alarms(cluster.system)
        for name, node in cluster.nodes.items():
            for log in cluster.system.logs:
                with suppress(HarnessError):  # the search at the end of the run reports that
                    in_log = [alarm async for alarm in logs.search(node, log, await node.size(log), alarms)]
                    if proof := self._first_unexcused(name, log, in_log):
                        return f"{log} of {name} says: {proof.line}"
        return ""

    def _first_unexcused(self, node: str, log: str, alarms: list[Alarm]) -> Alarm | None:
        """Return the first alarm of a log that no fault so far excuses, by the same rules as the checker.

        That needs the whole history, so excused alarms are remembered and not judged again.
        """
        # An alarm proves nothing if it names an error of the machine, such as a full disk (`shortage`), if it lacks its
        # stack trace (`is_bare`), or if the system declares it harmless.
        certain = [alarm for alarm in alarms if not (alarm.shortage or alarm.is_bare or alarm.is_excused)]
        new = [alarm for alarm in certain if (node, log, alarm.at) not in self._excused]
        if not new:
            return None

        recorder = self._run.recorder
        recorder.flush()
        history = History.load(self._run.folder.path / HISTORY)
        for alarm in new:
            # When the process that wrote the line was started.
            born = logs.born(self._cluster.log_ends.get((node, log), {}), alarm.at, recorder)
            symptom = Symptom(
                alarm.line,
                kinds=(SymptomKind.OWN_PATTERN if alarm.is_own else SymptomKind.PANIC,),
                nodes=(node,),
                born_ns=born.get("born_ns", 0),
                line=(f"{node}/{log}", alarm.at),
            )
            if excuse_for(history, symptom) is None:
                return alarm
            self._excused.add((node, log, alarm.at))
        return None
