"""The fixture `experiment`: a run in which the test itself injects the faults."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from types import TracebackType
from typing import Any, Final

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import AnomalyFound, FaultError, Inconclusive, UsageError
from kingslayer.clusters.backends.choice import SIMULATED, backend_name
from kingslayer.harness.plugin.late_failures import is_failed_assertion
from kingslayer.harness.plugin.log import PytestLog
from kingslayer.harness.plugin.runs import KnownAnomaly, RunWorkload, refuse_cluster_options
from kingslayer.harness.plugin.text import describe, near
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.own_checks import Check, read_checks
from kingslayer.harness.run.store import REPORT
from kingslayer.harness.signals.interrupt import require_plain_caller
from kingslayer.harness.subjects.cluster.configure import read_options, with_options
from kingslayer.harness.subjects.cluster.evidence.recovery import is_virtual
from kingslayer.harness.subjects.cluster.experiment.api import Experiment, RunEnded
from kingslayer.harness.subjects.cluster.experiment.running import DirectedRun
from kingslayer.harness.subjects.cluster.registry import find_workload, split_system
from kingslayer.harness.subjects.cluster.session import Session, default_workload
from kingslayer.harness.subjects.cluster.standing import StandingCluster
from kingslayer.options.config import RunConfig
from kingslayer.workloads.scripts.options import CYCLES

LIGHT_LOAD: Final = {"rate": 30, "concurrency": 6}
"""Enough for the checkers to see each node, and little enough for a readable report."""
LEAST_S: Final = 1.0
"""The load runs at least this long, even if the block is shorter."""
_OF_PLANS: Final = ("nemesis", "schedule", "time_limit", "interval", "beside", "exact")


class RunExperiment(RunWorkload):
    """The callable behind the `experiment` fixture. A test may call it several times."""

    _start_s = 0.0

    def experiment(
        self,
        workload: str = "",
        *,
        load: bool = True,
        checks: Check | Iterable[Check] = (),
        system: str | None = None,
        **given: Any,
    ) -> AbstractContextManager[Experiment]:
        """Start the system without data, and keep a light workload running for a `with` block.

        After the block, all faults are healed, and the run is judged as any other.

        Args:
            workload: by default `register`, or else the first that the system supports.
            load: with False, the workload runs only before and after the block.
            checks: your own functions, which get the Recording of the run. What they find is an anomaly.
            system: with `backend="simulated"`, this system is simulated, and needs no `--cluster`.
            given: options of `kingslayer run`, such as `nodes=3`, `rate=100` or `options={"fsync": "off"}`.

        Raises:
            AnomalyFound: the system broke a promise.
            AssertionError: one of the block's own. The run's report shows it at its moment.
            Inconclusive: the run proves nothing, for example because a fault did not take effect.
            UsageError: a name or an option is wrong.
        """
        __tracebackhide__ = True
        require_plain_caller("experiment")
        named = {"workload": workload} if workload else {}
        config = self._config_of(read_options(given | named, any_time=True), system)
        self._runs += 1
        block = _Block(self._running(config, read_checks(checks), has_load=load))
        self._item.addfinalizer(block.require_entered)
        return block

    @contextmanager
    def _running(self, config: RunConfig, checks: Sequence[Check], *, has_load: bool) -> Iterator[Experiment]:
        __tracebackhide__ = True
        self._start_s = time.monotonic()
        self._checks = checks
        with ExitStack() as stack:
            directed = self._directed(config, stack)
            error: BaseException | None = None
            if directed.start():
                try:
                    with directed.block(has_load=has_load) as experiment:
                        yield experiment
                except BaseException as raised:
                    error = raised
            self._conclude(config, directed, error)

    def _config_of(self, values: Mapping[str, Any], system: str | None) -> RunConfig:
        """Return the settings of a run without planned faults. The session's options for long runs do not apply."""
        __tracebackhide__ = True
        if refused := [key for key in _OF_PLANS if key in values]:
            raise UsageError(f"an experiment has no `{refused[0]}`", "its block decides the faults and their times")
        is_simulated = backend_name(values.get("backend", "")) == SIMULATED
        if not is_simulated:
            refuse_cluster_options({key: value for key, value in values.items() if key != "nodes"}, system, seeds=1)

        config = self._configure({**LIGHT_LOAD, **values, "nemesis": ()})
        if system:
            name, version = split_system(system)
            config = replace(config, system=name, version=version, hosts="")
        if "workload" not in values:
            config = replace(config, workload=default_workload(config))
        if CYCLES in find_workload(config.system, config.workload)(config.options).options:
            config = with_options(config, {CYCLES: "no"})

        replay = self._repeated_by()
        adapts = (*{*config.adapts, "time_limit"},)
        return replace(config, time_limit_s=LEAST_S, schedule="", adapts=tuple(sorted(adapts)), replay=replay)

    def _seconds(self, start_s: float) -> float:
        return time.monotonic() - self._start_s

    def _directed(self, config: RunConfig, stack: ExitStack) -> DirectedRun:
        """Return the run, on the shared cluster. A simulation gets its own, so that earlier tests do not change it."""
        __tracebackhide__ = True
        cluster = self._cluster
        if is_virtual(config):
            log = PytestLog()
            cluster = StandingCluster(Session.open(config, log), config, self._store, log, parts=None)
            stack.enter_context(closing(cluster))
        else:
            assert cluster is not None, "without a cluster, the plugin skips the test"
            stack.callback(cluster.restore_size)
        return cluster.direct(config, self._test(), is_failed_assertion)

    def _conclude(self, config: RunConfig, directed: DirectedRun, error: BaseException | None) -> None:
        """Judge the run, and raise what the test is to show."""
        __tracebackhide__ = True
        is_of_run = isinstance(error, RunEnded | FaultError)
        if error is not None and not (is_of_run or is_failed_assertion(error)):
            self._attach_stopped(config, directed, error)
            raise error

        try:
            self._run(config, lambda _: directed.judge(), config.replay)
        except (AnomalyFound, Inconclusive) as verdict:
            if error is None or is_of_run or isinstance(verdict, KnownAnomaly):
                raise verdict from None
            # The first line is the kind of the anomaly, for pytest's summary. That shows the assertion here.
            error.add_note("\n" + str(verdict).partition("\n")[2])
        if error is not None:
            raise error

    def _attach_stopped(self, config: RunConfig, directed: DirectedRun, error: BaseException) -> None:
        """End a run whose test has raised an exception of its own. That exception stays the outcome of the test."""
        result: Result | None = None
        with suppress(Exception):
            result = directed.judge()
        is_timeout = isinstance(error, pytest.fail.Exception) and not isinstance(error, pytest.xfail.Exception)
        if not (isinstance(error, Exception) or is_timeout):  # Ctrl-C or a skip
            return

        run = describe(self._test(), config, self._seconds(self._start_s), result, error)
        self._item.user_properties += run._replace(store=str(directed.folder)).as_pairs()
        if result and result.summary.anomalies:
            error.add_note(f"the run had found an anomaly by then: {result.summary.anomalies[0].kind}")
        error.add_note(f"report: {near(directed.folder / REPORT)}")


class _Block:
    """The `with` block of an experiment. It keeps the frames of contextlib out of pytest's tracebacks."""

    def __init__(self, inner: AbstractContextManager[Experiment]) -> None:
        self._inner = inner
        self._is_entered = False

    def require_entered(self) -> None:
        """Raise UsageError if the test has only called the fixture, as it would call `run_workload`."""
        __tracebackhide__ = True
        if not self._is_entered:
            raise UsageError("the experiment has never run", "write `with experiment(...) as run:`")

    def __enter__(self) -> Experiment:
        __tracebackhide__ = True
        self._is_entered = True
        try:
            return self._inner.__enter__()
        except (UsageError, AnomalyFound, Inconclusive) as error:
            raise error.with_traceback(None) from None

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        __tracebackhide__ = True
        try:
            return self._inner.__exit__(kind, error, trace)
        except (AnomalyFound, Inconclusive) as verdict:
            raise verdict.with_traceback(None) from None
