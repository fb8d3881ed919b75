"""A testbed is a system with the backend that hosts it. `run` does one whole run on it."""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from kingslayer.api.errors import UsageError
from kingslayer.api.parts import UNPRIVILEGED
from kingslayer.api.protocols import Backend, System
from kingslayer.api.system_info import info_of
from kingslayer.api.topology import Topology, topology_of
from kingslayer.clusters.backends.choice import choose_backend
from kingslayer.clusters.packages import answers
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.configure import read_options
from kingslayer.harness.cluster.default_backend import best_backend
from kingslayer.harness.cluster.installation import check_info, check_settings, conforming, install_versions
from kingslayer.harness.cluster.open_files import allow_open_files
from kingslayer.harness.cluster.planning.draft import Draft
from kingslayer.harness.cluster.planning.drafting import Drafter, drafts_beside
from kingslayer.harness.cluster.planning.workload_choice import default_workload, make_workload, workloads_for_bug
from kingslayer.harness.cluster.registry import (
    find_faults,
    missing_client,
    obtainable,
    system_of,
)
from kingslayer.harness.cluster.rider import Host
from kingslayer.harness.cluster.sandboxed.choice import sandbox_of
from kingslayer.harness.cluster.sandboxed.job import job_of
from kingslayer.harness.cluster.subject import ClusterSubject
from kingslayer.harness.reporting import write_report
from kingslayer.harness.request import Request
from kingslayer.harness.run.observer import Observer, Quiet, Result
from kingslayer.harness.run.runner import Run, Subject
from kingslayer.harness.run.signals.hooks import is_users
from kingslayer.harness.run.signals.interrupt import alarms_end, certainly, may_block_s, stopped_by_signals
from kingslayer.harness.run.signals.interrupt import run as run_loop
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.harness.run.signals.watchdog import BLOCKED_S
from kingslayer.harness.sandboxes.caller import SandboxedRun
from kingslayer.harness.sandboxes.sandbox import Sandbox
from kingslayer.nemesis import FAMILIES, parts_for
from kingslayer.nemesis.schedule.run_plan import families_of, plan_run
from kingslayer.options.config import RunConfig, Schedule
from kingslayer.reports.words import amount

__all__ = ["Testbed", "check_run", "default_workload", "run", "subject_of", "workloads_for_bug"]

_log = logging.getLogger(__name__)
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Testbed:
    """A system under test paired with the backend that hosts it. It validates, plans and starts runs.

    Attributes:
        system: the system under test; its files are installed on this host.
        backend: where its nodes run.
        paths: files that every node must be able to read.
        sandbox: the container or VM that executes the runs; None if this process does.
        why_backend: the sentence that explains the choice of the backend; "" if there was no choice.
        topology: the system's groups of machines.
    """

    __test__ = False  # pytest would collect it for its name

    system: System
    backend: Backend
    paths: tuple[Path, ...]
    sandbox: Sandbox | None = None
    why_backend: str = ""
    topology: Topology = field(init=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "topology", topology_of(self.system))

    @property
    def _drafter(self) -> Drafter:
        return Drafter(self.system, self.backend, self.topology)

    @classmethod
    def find(cls, config: RunConfig, *, is_local: bool = False, backend: Backend | None = None) -> Testbed:
        """Resolve the system and the backend, which may take a trial boot. Raises the same errors as `open`.

        Args:
            is_local: this process must reach the nodes, so no sandbox is chosen.
            backend: use this backend instead of choosing one.
        """
        if config.nodes < 1:
            raise UsageError(
                f"--nodes {config.nodes}: a cluster needs at least 1 node", "give a larger number, such as 3 or 5"
            )
        read_options(config.given(), any_time=True)  # a RunConfig built in Python has not been validated yet
        allow_open_files(config)
        system = conforming(system_of(config), config.system)
        check_info(config, system)

        sandbox = None if is_local or backend else sandbox_of(config, system)
        why_backend = ""
        if sandbox:
            backend = sandbox.backend
        elif backend is None:
            run_id = secrets.token_hex(4)
            first = choose_backend(config.backend, system, run_id, config.hosts)
            backend, why_backend = best_backend(first, config, system, run_id)

        # A system without programs consists of objects in this process, and can only be simulated.
        if not (config.rate or info_of(system).has_programs):
            what = (
                f"with --rate 0 (no limit) the run would never end, because the operations of {system.name} take no "
                "virtual time, so the simulated clock would never advance"
            )
            raise UsageError(what, "give a rate, such as --rate 1000")
        return cls(system, backend, (), sandbox, why_backend)

    @classmethod
    def open(
        cls,
        config: RunConfig,
        observer: Observer,
        *,
        is_local: bool = True,
        backend: Backend | None = None,
        needs_client: bool = False,
        keeps_network: bool = False,
    ) -> Testbed:
        """Find system and backend as `find` does, and install the system's files on this host.

        Call it before the process has an event loop or a second thread: some backends change the whole process.
        Without `needs_client`, a missing client library is only a warning, because a test may bring its own client.
        With `keeps_network`, the caller must enter the backend netns itself, before it starts machines.

        Raises:
            UsageError: a name or an option is wrong.
            ClusterError: no backend works, the system cannot be installed, or too few files may be open.
        """
        testbed = cls.find(config, is_local=is_local, backend=backend)
        if missing := testbed.missing_client(config):
            if needs_client:
                raise missing
            _log.warning("%s", missing)

        system = obtainable(testbed.system)
        backend = testbed.backend
        observer.phase(f"testing {system.name} {system.version}, backend {testbed.describe()}")
        if testbed.why_backend:
            observer.phase(testbed.why_backend)
        if is_users(system):
            check_settings(system, observer)

        paths = install_versions(system, config)
        if testbed.sandbox:
            testbed.sandbox.enter()
        elif not (keeps_network and backend.name == "netns"):
            backend.enter()
        return cls(system, backend, tuple(dict.fromkeys(paths)), testbed.sandbox, testbed.why_backend)

    def missing_client(self, config: RunConfig) -> UsageError | None:
        """Return an error if the system's client library is missing. The harness's Docker image has all of them.

        The VM of an `--exact` run has only the libraries of this host.
        """
        return None if self.sandbox and not config.exact else missing_client(self.system)

    def describe(self) -> str:
        """Return one line about where the nodes run."""
        return (self.sandbox or self.backend).describe()

    def can_reuse(self, config: RunConfig) -> bool:
        """Return whether runs can reuse a cluster, which requires local machines and a single server version."""
        return not (self.sandbox or config.hosts or config.upgrade_to)

    def left_out(self, config: RunConfig) -> dict[str, str]:
        """Return the fault families that groups such as `all` omit, each with the reason."""
        return self._drafter.left_out(config)

    def impossible(self, config: RunConfig) -> dict[str, str]:
        """Return the fault families that scenarios cannot use on this system and backend, each with the reason."""
        return self._drafter.impossible(config)

    def fill(self, config: RunConfig) -> RunConfig:
        """Return `config` with its backend, version and fault families made explicit, as a replay needs them."""
        return self._drafter.fill(config)

    def prepare(self, config: RunConfig, observer: Observer) -> Draft:
        """Check that a run is possible on this system and backend, and plan it. Tell the observer which faults it has.

        Raises:
            UsageError: a name, an option, a facet or a fault is not possible here.
        """
        prepared = self._drafter.draft(config, observer)
        if missing := self.missing_client(config):
            raise missing

        if self.sandbox:
            # Tell the user which extra capabilities the nodes' containers will get.
            self.sandbox.announce(self.paths, self.parts(prepared))
        return prepared

    def plan(self, config: RunConfig, observer: Observer) -> Schedule:
        """Plan and validate a run's fault schedule, and report it to the observer. Raises as `prepare` does."""
        return self._drafter.schedule(Request(config), observer)

    def parts(self, prepared: Draft) -> frozenset[str]:
        """Return the fault-injection features that the nodes need for this run, such as failpoints; see parts.Parts."""
        return parts_for(families_of(prepared.schedule), self.backend.lacks)

    def usual_parts(self, families: Collection[str]) -> frozenset[str]:
        """Return the instrumentation for nodes that serve many runs with these fault families.

        It includes all UNPRIVILEGED parts that the backend has: they need no root, and a test may use them without
        any fault.
        """
        return parts_for(families, self.backend.lacks) | UNPRIVILEGED - self.backend.lacks.keys()

    def possible(self, config: RunConfig) -> list[str]:
        """Return the fault families that groups such as `all` include."""
        missing = self.left_out(config)
        return [name for name in FAMILIES if name not in missing]

    def perform(self, prepared: Draft, observer: Observer, work: Callable[[Subject, Stop], Awaitable[T]]) -> T:
        """Start the machines, await `work` on the resulting ClusterSubject, and remove the machines.

        `work` also gets a Stop, which a signal sets. A run in a container or VM starts its own machines there.
        """
        config = prepared.config

        async def with_machines() -> T:
            stop = Stop()
            loop = asyncio.get_running_loop()
            blocked_s = BLOCKED_S if config.workload_file() else may_block_s(self.system)
            with (
                alarms_end(lambda: loop.call_soon_threadsafe(stop.set)),
                stopped_by_signals(stop, observer.warn, blocked_s),
            ):
                observer.phase(f"starting {amount(config.nodes, 'node')}")
                if self.sandbox:
                    # Here the subject only names and judges the run, so this cluster is never started.
                    unused = Cluster(self.backend, self.system, config.machine_names())
                    return await work(ClusterSubject(unused, prepared), stop)
                async with self.cluster(config, stop, self.parts(prepared)) as cluster:
                    return await work(subject_of(cluster, prepared), stop)

        return run_loop(with_machines(), None if self.sandbox else self.backend.new_loop(config.seed))

    @asynccontextmanager
    async def cluster(self, config: RunConfig, stop: Stop, parts: Collection[str] = ()) -> AsyncIterator[Cluster]:
        """Start the machines, and remove them at the end.

        Args:
            stop: when set, the start is abandoned.
            parts: the node instrumentation that the faults need; see parts.Parts.
        """
        cluster = Cluster(self.backend, self.system, config.machine_names())
        await cluster.up_unless(stop, self.paths, parts)
        try:
            yield cluster
        finally:
            try:
                await certainly(cluster.down())
            except Exception as error:  # it must not hide the verdict, or an earlier error
                _log.warning("the machines were not removed; `kingslayer clean` removes them: %s", error)


def subject_of(cluster: Cluster, prepared: Draft) -> ClusterSubject:
    """Return the subject of a run, with the workloads that run beside it."""
    if not prepared.config.beside:
        return ClusterSubject(cluster, prepared)
    return Host(cluster, prepared, drafts_beside(prepared, has_cas=cluster.info.has_cas))


def check_run(config: RunConfig) -> None:
    """Check that a run is possible, as far as that is known before it starts.

    Raises:
        UsageError: the configuration is invalid.
        ClusterError: no backend works.
    """
    make_workload(config)  # its message for a wrong option is better than that of the system's constructor
    Testbed.find(config).prepare(config, Quiet())


def run(
    config: RunConfig, store: str | Path = "store", observer: Observer | None = None, *, has_report: bool = True
) -> Result:
    """Start a cluster, do one run on it, and remove the cluster.

    Args:
        store: folder in which the run is stored.
        observer: receives the progress. By default warnings are logged, and nothing else is shown.
        has_report: whether report.html is written.

    Raises:
        HarnessError: the configuration is wrong, the cluster does not start, or the run fails.
    """
    if observer is None:
        observer = Quiet(_log.warning)
    find_faults(config.system)
    plan_run(config)  # report a mistake before anything is installed
    make_workload(config)  # validates the options
    # A sandbox cannot ask this host's Docker or look for its programs. It gets the answers that are recorded here.
    with answers.recorded() as answered:
        testbed = Testbed.open(config, observer, is_local=False, needs_client=True)
    prepared = testbed.prepare(config, observer)
    report = write_report if has_report else None

    async def execute(subject: Subject, stop: Stop) -> Result:
        if testbed.sandbox is None:
            return await Run(subject, Path(store), observer, stop, report=report).execute()
        job = job_of(prepared, testbed.system, testbed.paths, testbed.parts(prepared), Path(store), answered)
        return await SandboxedRun(subject, Path(store), observer, stop, report=report).execute_in(testbed.sandbox, job)

    return testbed.perform(prepared, observer, execute)
