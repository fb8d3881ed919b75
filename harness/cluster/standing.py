"""A cluster that serves many runs, for callers without an event loop, such as tests.

The pipes to the machines belong to one event loop, so the cluster keeps that loop for as long as it exists.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from kingslayer import nemesis
from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.api.protocols import Backend, Node, System
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.experiment.running import DirectedRun, Ending
from kingslayer.harness.cluster.experiment.subject import ExperimentSubject
from kingslayer.harness.cluster.open_files import allow_open_files
from kingslayer.harness.cluster.planning.draft import Draft
from kingslayer.harness.cluster.registry import system_of
from kingslayer.harness.cluster.rider import run_together
from kingslayer.harness.cluster.sandboxed.choice import sandbox_of
from kingslayer.harness.cluster.testbeds import Testbed, subject_of
from kingslayer.harness.cluster.testbeds import run as run_alone
from kingslayer.harness.reporting import write_report
from kingslayer.harness.run.observer import Observer, Result
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.signals.interrupt import (
    alarms_end,
    all_end,
    certainly,
    may_block_s,
    require_plain_caller,
    stopped_by_signals,
)
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.history.effects import GROW
from kingslayer.nemesis.schedule.run_plan import families_of, impossible
from kingslayer.options.config import RunConfig

T = TypeVar("T")


class StandingCluster:
    """A reusable cluster with a blocking API, as the `cluster` fixture provides. Call it from the main thread.

    Args:
        session: the system and backend. Open it before the process has an event loop or a second thread.
        config: gives the number of machines, and the defaults of `boot` and `facet`.
        store: the folder that keeps the runs.
        observer: gets the messages about each run.
        parts: the nodes' default instrumentation; see parts.Parts. A run that needs more gets new machines. With None,
            each run gets only the instrumentation that it needs.

    Attributes:
        last_result: the result of the latest run, even if a test's timeout ended that run.
        is_booted_by_hand: the servers were started by `boot`, and not by a run.
        before_erasing: is called before their data and logs are erased.
    """

    def __init__(
        self, session: Testbed, config: RunConfig, store: Path, observer: Observer, parts: frozenset[str] | None
    ) -> None:
        self._session = session
        self._config = session.fill(config)
        self._store = store
        self._parts = parts or frozenset()
        self._usual_parts = parts
        self._observer = observer
        self._runner = asyncio.Runner(loop_factory=lambda: session.backend.new_loop(config.seed or 0))
        self._closed = False
        self.last_result: Result | None = None
        self.is_booted_by_hand = False
        self.before_erasing: Callable[[], None] = lambda: None
        self._cluster = Cluster(session.backend, session.system, config.node_names())
        self._options = dict(self._config.options)  # those of the running system

    @property
    def backend(self) -> Backend:
        """The backend that provides the machines."""
        return self._session.backend

    @property
    def system(self) -> System:
        """The system that runs on the machines, or that the next boot starts."""
        return self._cluster.system

    @property
    def nodes(self) -> Mapping[str, Node]:
        """The machines by name: n1, n2, …"""
        return self._cluster.nodes

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The event loop to which the machines belong."""
        return self._runner.get_loop()

    def up(self) -> None:
        """Start the machines.

        Raises:
            ClusterError: they do not start. Nothing is left behind.
        """
        self.wait(self._cluster.up(self._session.paths, self._parts))

    def boot(self, **options: Any) -> None:
        """Start the system without data, and wait until it serves.

        Args:
            options: system options, such as `bug="stale-reads"` for the system memory. They override the session's.

        Raises:
            UsageError: an option is wrong.
            ClusterError: the system does not serve in time.
        """
        self._give_up_servers()
        self._renew_system(self._config, self._config.options | options)
        self.is_booted_by_hand = True
        self.wait(self._cluster.boot())

    def leader(self) -> str | None:
        """Return the name of the leader, or None if no node knows one."""
        return self.wait(self._cluster.leader())

    def facet(self, name: str, node: str, **options: Any) -> Any:
        """Return a client for one node, such as a Register or a Lock.

        Its methods are coroutines: run them with `wait`, starting with `open`.

        Args:
            options: they override those with which the system was started.

        Raises:
            UsageError: the system has no such facet.
        """
        return self._cluster.facet(self._config.facet(name), node, self._options | options)

    def wait(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine, such as `cluster.nodes["n1"].state()`, and return its result."""
        return self._wait(work, None)

    def _wait(self, work: Coroutine[Any, Any, T], stop: Stop | None) -> T:
        """Run a coroutine to completion.

        If the test times out, set `stop`, or cancel the coroutine if `stop` is None.
        """
        try:
            # An async test cannot run a second event loop. Closing `work` avoids the warning "never awaited".
            require_plain_caller("the cluster", handles_signals=False)
        except UsageError:
            work.close()
            raise

        task: asyncio.Task[T] | None = None

        async def tracked() -> T:
            nonlocal task
            task = asyncio.current_task()
            return await work

        def cancel() -> None:
            if task is not None:
                self._runner.get_loop().call_soon_threadsafe(stop.set if stop else task.cancel)

        # pytest-timeout ends a test by SIGALRM, whose exception asyncio might otherwise swallow.
        with alarms_end(cancel):
            try:
                return self._runner.run(tracked())
            finally:
                if task is not None and not task.done():  # an exception has left the loop
                    task.cancel()
                    with contextlib.suppress(asyncio.CancelledError, Exception):
                        self._runner.get_loop().run_until_complete(task)

    def run(self, config: RunConfig, *, erases: bool = False) -> Result:
        """Start the system without data and run a workload on it.

        Args:
            config: must name the system and the backend of this cluster.
            erases: stop the servers and erase their data afterwards, so that the machines are idle.

        Raises:
            HarnessError: see Testbed.prepare and Run.execute.
        """
        self.last_result = None
        if sandbox_of(self._session.fill(config), self.system):  # it has machines of its own
            return run_alone(config, self._store, self._observer)
        draft = self._session.prepare(config, self._observer)

        async def execute(stop: Stop) -> Result:
            subject = subject_of(self._cluster, draft)
            self.last_result = await Run(subject, self._store, self._observer, stop, report=write_report).execute()
            return self.last_result

        return self._with_machines(draft, execute, erases=erases)

    def direct(self, config: RunConfig, test: str, ending_of: Callable[[BaseException], Ending]) -> DirectedRun:
        """Equip the machines for every possible fault, and return a run that a test is to direct."""
        draft = self._session.prepare(config, self._observer).as_experiment()
        unsupported = impossible(config, self.backend, system_of(draft.config))  # a test's options may matter
        possible = [
            name
            for name, family in nemesis.FAMILIES.items()
            if name not in (*unsupported, GROW) and (name in self._config.nemesis or not family.needs_next_version)
        ]
        stop = Stop()
        self._give_up_servers()
        self.wait_stoppably(lambda: self._make_ready(draft.config, self._parts_for(possible), stop), stop)

        subject = ExperimentSubject(self._cluster, draft, test, possible)
        run = Run(subject, self._store, self._observer, stop, report=write_report)
        return DirectedRun(run, subject, self, ending_of)

    def run_together(self, configs: Sequence[RunConfig]) -> list[Result | Exception]:
        """Run several workloads under the same faults, as rider.py describes, and leave the machines idle."""
        drafts = [self._session.prepare(config, self._observer) for config in configs]
        return self._with_machines(
            drafts[0],
            lambda stop: run_together(self._cluster, drafts, self._store, self._observer, stop),
            erases=True,
        )

    def _with_machines(self, draft: Draft, work: Callable[[Stop], Awaitable[T]], *, erases: bool) -> T:
        """Equip the machines for a run, and do the work. A signal or a test's timeout sets its Stop."""
        stop = Stop()
        parts = self._parts_for(families_of(draft.schedule))
        self._give_up_servers()

        async def equip_and_run() -> T:
            await self._make_ready(draft.config, parts, stop)
            result = await work(stop)
            if erases and not stop.is_set():
                await asyncio.gather(*(node.wipe() for node in self._cluster.machines.values()), return_exceptions=True)
            return result

        return self.wait_stoppably(equip_and_run, stop)

    def _give_up_servers(self) -> None:
        if self.is_booted_by_hand:
            self.before_erasing()
        self.is_booted_by_hand = False

    async def _make_ready(self, config: RunConfig, parts: frozenset[str], stop: Stop) -> None:
        allow_open_files(config)
        await self._equip(config.machine_names(), parts, stop)
        self._renew_system(config, config.options)

    def wait_stoppably(self, work: Callable[[], Coroutine[Any, Any, T]], stop: Stop) -> T:
        """Run a coroutine of a run. A signal or a test's timeout sets `stop`."""

        async def guarded() -> T:
            with stopped_by_signals(stop, self._observer.warn, may_block_s(self.system)):
                return await work()

        return self._wait(guarded(), stop)

    def restore_size(self) -> None:
        """Restore the default number of machines after a run that resized the cluster."""
        names = self._config.node_names()
        if self._cluster.names != names:
            self.wait(self._equip(names, self._parts, Stop()))

    def _parts_for(self, families: Sequence[str]) -> frozenset[str]:
        """Return the nodes' default fault-injection features, plus those for these faults. Others would slow servers.

        Raises:
            UsageError: a fault needs the files of another version.
        """
        for name in families:
            if nemesis.FAMILIES[name].needs_next_version and name not in self._config.nemesis:
                what = (
                    f"the fault {name} needs a second version of the server, but this pytest session's cluster "
                    "was started without one"
                )
                raise UsageError(what, f"add {name} to --cluster-nemesis")
        if self._usual_parts is not None and nemesis.parts_for(families) <= self._usual_parts:
            return self._usual_parts
        return nemesis.parts_for(families, self.backend.lacks).union(self._usual_parts or ())

    async def _equip(self, names: list[str], parts: frozenset[str], stop: Stop) -> None:
        """Recreate the machines, unless they already have these names and these fault-injection features."""
        if (names, parts) != ([*self.nodes], self._parts):
            if self.nodes:
                await certainly(self._cluster.down())
            self._cluster.names = names
            self._parts = parts
            await self._cluster.up_unless(stop, self._session.paths, parts)

    def close(self) -> None:
        """Stop the system and remove the machines. A second call does nothing."""
        if self._closed:
            return
        self._closed = True
        try:
            self._give_up_servers()
            if self.nodes:
                self.wait(self._cluster.down())
        except HarnessError as error:
            self._observer.warn(f"the machines were not removed: {error}")
        finally:
            # Closing the runner waits for all tasks, and would hang on one that ignores its cancellation.
            if all_end(self._runner.get_loop()):
                self._runner.close()

    def _renew_system(self, config: RunConfig, options: Mapping[str, Any]) -> None:
        """Create a new System object with these options, because the old one may hold state from the last boot."""
        system = system_of(msgspec.structs.replace(config, options=dict(options)))
        self._options = dict(options)
        nodes = self.nodes
        services = self._cluster.services
        self._cluster = Cluster(self.backend, system, self._cluster.names)
        self._cluster.nodes = nodes
        self._cluster.services = services
        self._cluster.parts = self._parts
