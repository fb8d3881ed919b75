"""Configures where a session executes its runs: on this machine, or on dask workers."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from kingslayer.api.errors import ClusterError
from kingslayer.border import ByName
from kingslayer.harness.session.pool.headroom import Headroom
from kingslayer.harness.session.pool.local_executor import LocalExecutor
from kingslayer.harness.session.pool.pool import MANY_RUNS, Executor, RunPool
from kingslayer.options.config import RunConfig
from kingslayer.platforms.needs import require_posix


class Fleet(Protocol):
    """A connection to other machines that execute runs. All pools of a session share it, and so test the same build."""

    @property
    def address(self) -> str:
        """The address of the machines' scheduler."""

    def read_build(self, config: RunConfig) -> None:
        """Read the build of a run now, so that later edits do not change what is tested."""

    def executor(self, store: Path | None, *, keeps_valid: bool, owns_fleet: bool) -> Executor:
        """Return an executor on these machines. With `owns_fleet`, closing the executor closes this connection."""

    def close(self) -> None:
        """Remove the builds from the machines, and disconnect."""


FLEETS: Final = ByName[Callable[[str, Callable[[str], None]], Fleet]](
    {"dask": "kingslayer.addons.dask.executor:DaskConnection"}
)


def connect(scheduler: str, log: Callable[[str], None]) -> Fleet:
    """Connect to the scheduler at an address. Raise HarnessError if it cannot be used."""
    return FLEETS["dask"](scheduler, log)


class ExecutorConfig(NamedTuple):
    """Where runs execute: on this machine, `jobs` at a time, or on the workers of a dask `scheduler`."""

    jobs: int
    scheduler: str = ""
    fleet: Fleet | None = None
    """An open connection to the scheduler. Without it, each pool opens its own."""

    @contextmanager
    def connected(self, log: Callable[[str], None]) -> Iterator[ExecutorConfig]:
        """Yield a copy whose pools share one fleet. Raise HarnessError if the scheduler cannot be used."""
        if not self.scheduler:
            yield self
            return

        require_posix(MANY_RUNS)
        with closing(connect(self.scheduler, log)) as fleet:
            yield self._replace(fleet=fleet)

    def pool(
        self,
        store: Path | None,
        log: Callable[[str], None],
        headroom: Headroom | None = None,
        *,
        reuses: bool = False,
        planned: Iterable[RunConfig] = (),
        keeps_valid: bool = True,
        usual_parts: frozenset[str] | None = None,
    ) -> RunPool:
        """Return a local or dask pool that saves its runs in `store`, or discards them if `store` is None.

        A dask pool reads the builds of the `planned` runs at once, and any other build for its first run. A `headroom`
        takes the place of `jobs`. LocalExecutor describes the other arguments.

        Raises:
            HarnessError: the scheduler cannot be used.
        """
        if self.scheduler:
            fleet = self.fleet or connect(self.scheduler, log)
            for config in planned:
                fleet.read_build(config)
            return RunPool(fleet.executor(store, keeps_valid=keeps_valid, owns_fleet=self.fleet is None))
        jobs = headroom or self.jobs
        return RunPool(LocalExecutor(store, jobs, reuses=reuses, usual_parts=usual_parts, keeps_valid=keeps_valid))

    @contextmanager
    def checking(self) -> Iterator[None]:
        """Return a context for validating a run locally.

        With dask, it suppresses errors about missing local backends.

        Raises:
            UsageError: this operating system does not support many runs in one command.
        """
        require_posix(MANY_RUNS)
        try:
            yield
        except ClusterError:
            if not self.scheduler:
                raise
