"""Configures where a night or a hunt executes its runs: on this machine, or on dask workers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from kingslayer.api.errors import ClusterError
from kingslayer.compat import forwarding
from kingslayer.harness.batch.dask_executor import DaskExecutor
from kingslayer.harness.batch.local_executor import LocalExecutor
from kingslayer.harness.batch.pool import MANY_RUNS, Pool
from kingslayer.platforms.needs import require_posix


class ExecutorConfig(NamedTuple):
    """Where runs execute: on this machine, `jobs` at a time, or on the workers of a dask `scheduler`."""

    jobs: int
    scheduler: str = ""

    def pool(
        self,
        store: Path | None,
        log: Callable[[str], None],
        slots: Callable[[], int] | None = None,
        *,
        reuses: bool = False,
    ) -> Pool:
        """Return a pool that puts its runs into a store; None keeps nothing.

        On this machine, `slots` replaces `jobs`, and the runs may share clusters: see LocalExecutor.

        Raises:
            HarnessError: the scheduler cannot be used.
        """
        if self.scheduler:
            return Pool(DaskExecutor(store, self.scheduler, log))
        return Pool(LocalExecutor(store, slots or self.jobs, reuses=reuses))

    @contextmanager
    def checking(self) -> Iterator[None]:
        """Wrap a local check of a run. With a scheduler, ignore ClusterError: only the workers need a backend.

        Raises:
            UsageError: this operating system has no pool, so nothing should be prepared for one.
        """
        require_posix(MANY_RUNS)
        try:
            yield
        except ClusterError:
            if not self.scheduler:
                raise


forwarding.restore(__name__)
