"""Several schedulers of one periodic job as the subject of a run."""

from __future__ import annotations

import asyncio
import time
from typing import Final

from kingslayer.addons.libraries.job_checkers.runs import SUBMIT
from kingslayer.addons.libraries.jobs.runs import ASK_S
from kingslayer.addons.libraries.jobs.subject import START_S, QueueSubject
from kingslayer.api.errors import ContractError
from kingslayer.generator import Generator, Script
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.worker import Drive
from kingslayer.history.op import CLIENT, RUN, WATCHED

PERIODS: Final = 10
"""A run lasts for this many periods, unless the user says otherwise."""


class Schedulers(QueueSubject):
    """A queue whose one job is registered before the workers start, and which they then fire by themselves."""

    async def _begin(self) -> None:
        """Register the job. Some schedulers read their jobs only when they start."""
        job = self._ledger.register()
        client = self.client(CLIENT)
        record = self._run.recorder.record
        # A fault that waits for a worker to be inside a job may have to wait one period longer.
        self._runs.workers.reach_s += self.settings.period
        await client.open()
        try:
            record(0, "invoke", SUBMIT, CLIENT, job, job)
            await self._submit_first(client, job)
            record(0, "ok", SUBMIT, CLIENT, job, job)
        finally:
            await client.close()

    async def _warm_up(self) -> None:
        """Wait for the first firing.

        Raises:
            ContractError: the job does not fire, or its worker bypasses its relay.
        """
        wait_s = START_S + self.settings.period
        if not await self._await_firings(1, wait_s):
            what = f"no worker called run_job within {wait_s:g} s{self._last_words(self.settings.workers[0])}"
            raise ContractError(what, "make your submit function register a periodic job that calls kingslayer.run_job")
        if self._served:
            ready_worker = min(self._ledger.ready)
            self._served.require_used(ready_worker)

    async def _await_firings(self, times: int, within_s: float) -> bool:
        """Wait until the job has fired this many more times, and return whether it did."""
        count = self._ledger.runs + times
        end_s = time.monotonic() + within_s
        while self._ledger.runs < count and time.monotonic() < end_s and not self._run.stop.is_set():
            await asyncio.sleep(ASK_S)
        return self._ledger.runs >= count

    def generator(self, run: Run) -> Generator:
        """Return a script that only waits for the time limit."""

        def wait() -> Script:
            yield self.config.time_limit_s

        return self._of_client(wait)

    async def finish(self, run: Run, drive: Drive) -> None:
        """Wait for two more firings, which show that a scheduler took over after the last fault and keeps going."""
        timeout_s = 1.1 * self.settings.patience + 3 * self.settings.period + 1
        await self._await_firings(2, timeout_s)
        run.recorder.record(RUN, "info", WATCHED, None, None, None)
