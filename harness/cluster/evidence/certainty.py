"""Ends the waits and the faults of a run whose verdict is certain already.

An anomaly is true whatever happens later. So a run that takes long lets the usual checkers judge a copy of its history
so far, with the nodes' exits, stalls and logs. A child process does that, so that the clients keep their timing.
A known bug is no proof, because its test would pass without the remaining faults.

A run is checked 30 s after its start, or after the user's time limit, and again whenever its length has doubled. If it
has an anomaly by then, no further fault begins. Only an anomaly that fails the test counts: in pytest, nights, hunts
and `replay`, a known or published bug ends nothing.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
from collections.abc import Callable, Coroutine
from contextlib import closing, suppress
from typing import Any, Final, TypeVar

import msgspec

from kingslayer.api.errors import HarnessError
from kingslayer.checkers.every_run.progress import GaveUp
from kingslayer.clusters.backends.programs import LocalProgram
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence import logs, node_checks
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.store import HISTORY, RunFolder
from kingslayer.history.op import RUN, WAIT
from kingslayer.units import SECOND_NS

T = TypeVar("T")

GRACE_S: Final = 10.0
"""How long each wait may last even after a panic or an exit. A cluster that recovers can show further anomalies."""
LONG_S: Final = 30.0
"""After this long, any anomaly ends a wait. Most runs of the suite are shorter, and never pay for an early check."""
CHECK_S: Final = 30.0
HISTORY_BYTES_MAX: Final = 64 << 20
"""These two limit what one early check takes from the machine."""
COPY: Final = ".so-far"
FETCHED: Final = "fetched.jsonl"
KNOWN_BUGS: Final = "KINGSLAYER_KNOWN_BUGS"
"""The environment variable in which a session tells the child which bugs fail no test."""
_CHILD: Final = "import sys; sys.path[:] = sys.argv[2:]; from kingslayer.harness.bugs.early_check import main; main()"


class Proof(msgspec.Struct, frozen=True):
    """An anomaly in the history so far. `is_crash` says that it is an exit, or an alarm in a log."""

    sentence: str
    is_crash: bool


class Certainty:
    """Looks for a proof while a run waits.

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
        self._proof: Proof | None = None
        self._checking = asyncio.Lock()

    async def unless_proved(self, wait: Coroutine[Any, Any, T], *, is_usual: bool = False) -> T | None:
        """Return the result of a wait; None if an anomaly in the history so far has ended the wait early.

        A wait that `is_usual` also takes a while on a healthy cluster, so its first check comes only after LONG_S.
        """
        if self._is_virtual:
            return await wait

        task = asyncio.create_task(wait)
        proving = asyncio.create_task(self._until_verdict_is_certain(LONG_S if is_usual else GRACE_S))
        try:
            await asyncio.wait([task, proving], return_when=asyncio.FIRST_COMPLETED)
            if task.done():
                return task.result()
            await proving
            return None
        finally:
            task.cancel()
            proving.cancel()
            await asyncio.wait([proving])  # it may have a child process to end

    async def watch(self, after_s: float, share_left: Callable[[], float], end_faults: Callable[[], None]) -> None:
        """Call `end_faults` once there is a proof of more than a crash.

        It looks at `after_s`, and whenever the run's length has doubled.
        A check costs seconds of CPU time, so there is none if the share of the faults that is left will soon be over.
        """
        await asyncio.sleep(after_s)
        while share_left() and not self.has_ended_wait:
            run_length_s = self._run.recorder.now_ns() / SECOND_NS
            may_save_time = run_length_s * share_left() >= LONG_S * (1 - share_left())
            proof = await self._look() if may_save_time else None
            if proof and not proof.is_crash:  # the server starts again, and a quieter bug may follow
                self._run.observer.phase(f"the verdict is certain, so no further fault begins: {proof.sentence}")
                self._withhold_valid("its remaining faults", 0)
                end_faults()
                return
            await asyncio.sleep(run_length_s)

    async def _until_verdict_is_certain(self, first_s: float) -> None:
        """Check the history at growing intervals. Return once it proves a crash, or after LONG_S any anomaly."""
        waited_s = 0.0
        while not self.has_ended_wait:
            pause_s = first_s + waited_s
            await asyncio.sleep(pause_s)
            waited_s += pause_s

            proof = await self._look()
            if proof and (proof.is_crash or waited_s >= LONG_S):
                self._end_wait(proof, waited_s)

    async def end_wait_if_proved(self, waited_s: float) -> None:
        """Check the history now, because a wait has lasted long enough for a proof."""
        if not self._is_virtual and (proof := await self._look()):
            self._end_wait(proof, waited_s)

    def _end_wait(self, proof: Proof, waited_s: float) -> None:
        if self.has_ended_wait:
            return
        self.has_ended_wait = True
        self._withhold_valid("the cluster", waited_s)
        self._run.observer.phase(f"the verdict is certain, so the run stops waiting: {proof.sentence}")

    def _withhold_valid(self, what: str, waited_s: float) -> None:
        """Record that the run was cut short. It must not be valid if the last check does not confirm the proof."""
        value = GaveUp(what, waited_s, is_cut_short=True)
        self._run.recorder.record(RUN, "info", WAIT, None, None, msgspec.to_builtins(value))

    async def _look(self) -> Proof | None:
        """Return an anomaly of the history so far; a crash if there is one."""
        folder = self._run.folder.path
        async with self._checking:
            has_proved_crash = self._proof and self._proof.is_crash
            if not has_proved_crash and (folder / HISTORY).stat().st_size <= HISTORY_BYTES_MAX:
                self._proof = None  # later events may have excused it
                try:
                    # Without a result the run goes on as usual, and its own check reports any error.
                    with suppress(HarnessError, OSError, msgspec.DecodeError):
                        await self._copy_evidence(RunFolder(folder / COPY))
                        self._proof = await self._check_copy()
                finally:
                    shutil.rmtree(folder / COPY, ignore_errors=True)
        return self._proof

    async def _copy_evidence(self, copy: RunFolder) -> None:
        """Write the history so far, and add what a run otherwise fetches only at its end."""
        copy.path.mkdir()
        with closing(self._run.recorder.branch(copy.path / FETCHED)) as recorder:
            await node_checks.record_ends(self._cluster, recorder)
            await logs.fetch_logs(self._cluster, copy, recorder, lambda warning: None)
            await node_checks.record_stalls(self._cluster, recorder)

        # The history comes last, so that it has each fault that may excuse an exit or a panic.
        self._run.recorder.flush()
        shutil.copyfile(self._run.folder.path / HISTORY, copy.path / HISTORY)

    async def _check_copy(self) -> Proof | None:
        """Judge the copy in a child process, and return its proof. Without a proof, decoding the answer raises."""
        child = await LocalProgram.start(
            [sys.executable, "-c", _CHILD, str(self._run.folder.path), *map(str, sys.path)]
        )
        try:
            async with asyncio.timeout(CHECK_S):
                return msgspec.json.decode(await child.readline(), type=Proof)
        finally:
            await asyncio.shield(child.close(timeout_s=0.2))
