"""The fixture `experiment`: a run in which the test itself injects the faults."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from functools import partial
from types import TracebackType
from typing import Any, Final, NoReturn

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import AnomalyFound, FaultError, Inconclusive, UsageError
from kingslayer.clusters.backends.choice import SIMULATED
from kingslayer.harness.cluster.configure import read_options, with_options
from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.cluster.experiment.api import Experiment, RunEnded
from kingslayer.harness.cluster.experiment.running import DirectedRun, Ending
from kingslayer.harness.cluster.registry import find_workload, split_system
from kingslayer.harness.cluster.standing import StandingCluster
from kingslayer.harness.cluster.testbeds import Testbed, default_workload
from kingslayer.harness.plugin.late_failures import OPEN_RUNS, ending_of, is_skip, may_xfail
from kingslayer.harness.plugin.log import PytestLog
from kingslayer.harness.plugin.options import REPEATED_BY
from kingslayer.harness.plugin.raising import KnownAnomaly
from kingslayer.harness.plugin.runs import RunWorkload, refuse_cluster_options
from kingslayer.harness.run.own_checks import Check, read_checks
from kingslayer.harness.run.signals.interrupt import require_plain_caller
from kingslayer.history.causes import Cause
from kingslayer.options.config import RunConfig
from kingslayer.workloads.scripts.options import CYCLES

LIGHT_LOAD: Final = {"rate": 30, "concurrency": 6}
"""Enough for the checkers to see each node, and little enough for a readable report."""
LEAST_S: Final = 1.0
"""The load runs at least this long, even if the block is shorter."""
_OF_PLANS: Final = ("nemesis", "schedule", "time_limit", "interval", "beside", "exact")
_OF_SILENCE: Final = (Cause.NOT_RECOVERED, Cause.TOO_FEW_OPERATIONS)
"""A run has no verdict for these causes if its cluster does not serve."""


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
        self._item.addfinalizer(block.finish)
        return block

    @contextmanager
    def _running(self, config: RunConfig, checks: Sequence[Check], *, has_load: bool) -> Iterator[Experiment]:
        __tracebackhide__ = True
        self._start_s = time.monotonic()
        self._checks = checks
        self._item.stash[REPEATED_BY] = self._repeated_by()
        with ExitStack() as stack:
            stack.enter_context(self._marks_shared(config))
            directed = self._directed(config, stack)
            error: BaseException | None = None
            if directed.start():
                open_runs = self._item.stash.setdefault(OPEN_RUNS, [])
                open_runs.append(directed)
                try:
                    with directed.block(has_load=has_load, is_covered=partial(may_xfail, self._item)) as experiment:
                        yield experiment
                except BaseException as raised:
                    error = raised
                open_runs.remove(directed)
            self._conclude(config, directed, error)

    def _config_of(self, values: Mapping[str, Any], system: str | None) -> RunConfig:
        """Return the settings of a run without planned faults. The session's options for long runs do not apply."""
        __tracebackhide__ = True
        if refused := [key for key in _OF_PLANS if key in values]:
            raise UsageError(f"an experiment has no `{refused[0]}`", "its block decides the faults and their times")
        is_simulated = values.get("backend") == SIMULATED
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
            cluster = StandingCluster(Testbed.open(config, log), config, self._store, log, parts=None)
            stack.enter_context(closing(cluster))
        else:
            assert cluster is not None, "without a cluster, the plugin skips the test"
            stack.callback(cluster.restore_size)
        return cluster.direct(config, self._test(), ending_of)

    def _conclude(self, config: RunConfig, directed: DirectedRun, error: BaseException | None) -> None:
        """Judge the run, and raise what the test is to show. An anomaly outranks the block's own exception."""
        __tracebackhide__ = True
        self._has_test_failed = directed.has_test_failed
        own_error = None if isinstance(error, RunEnded | FaultError) else error
        try:
            self._run(config, lambda _: directed.judge(), config.replay)
        except (AnomalyFound, Inconclusive) as verdict:
            self._raise_worse(verdict, own_error)
        except (Exception, pytest.skip.Exception, pytest.fail.Exception) as failure:
            if own_error is None or is_skip(own_error):
                raise
            raise own_error from failure
        if error is not None:
            raise error

    def _raise_worse(self, verdict: AnomalyFound | Inconclusive, error: BaseException | None) -> None:
        """Raise the verdict on a run that is not valid, or the exception of its block."""
        __tracebackhide__ = True
        is_known = isinstance(verdict, KnownAnomaly)
        is_new_anomaly = isinstance(verdict, AnomalyFound) and not (is_known or verdict.is_of_test)
        if error is None:
            # pytest has already reported the failure of a subtest, or of a test that has the block in a fixture.
            if is_new_anomaly or not self._has_test_failed:
                raise verdict from None
            return

        if ending_of(error) is Ending.STOPPED:
            self._raise_stop(verdict, error, is_new_anomaly=is_new_anomaly)
        outranks_skip = isinstance(verdict, AnomalyFound) or verdict.cause in _OF_SILENCE
        if is_new_anomaly or (is_skip(error) and outranks_skip):
            raise verdict from error
        # The first line is the kind of the anomaly, for pytest's summary. That shows the test's exception here.
        error.add_note("\n" + str(verdict).partition("\n")[2])
        raise error

    def _raise_stop(self, verdict: BaseException, error: BaseException, *, is_new_anomaly: bool) -> NoReturn:
        """Raise a timeout, Ctrl-C or `pytest.exit` again, so that a test that expects AnomalyFound does not go on."""
        __tracebackhide__ = True
        if not is_new_anomaly:
            raise error
        # pytest reports no test that has ended the session. So the test fails, and then the session stops.
        if isinstance(error, pytest.exit.Exception | KeyboardInterrupt):
            self._stop_session(str(error) or "it was interrupted")
        raise pytest.fail.Exception(f"{verdict}\n{error}", pytrace=False) from verdict


class _Block:
    """The `with` block of an experiment. It keeps the frames of contextlib out of pytest's tracebacks."""

    def __init__(self, inner: AbstractContextManager[Experiment]) -> None:
        self._inner = inner
        self._is_entered = False
        self._is_open = False

    def finish(self) -> None:
        """End a block that the test has left open.

        Raises:
            UsageError: the test has only called the fixture, as it would call `run_workload`.
        """
        __tracebackhide__ = True
        if not self._is_entered:
            raise UsageError("the experiment has never run", "write `with experiment(...) as run:`")
        if self._is_open:
            self.__exit__(None, None, None)

    def __enter__(self) -> Experiment:
        __tracebackhide__ = True
        self._is_entered = True
        try:
            experiment = self._inner.__enter__()
        except (UsageError, AnomalyFound, Inconclusive) as error:
            raise error.with_traceback(None) from None
        self._is_open = True
        return experiment

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        __tracebackhide__ = True
        self._is_open = False
        try:
            return self._inner.__exit__(kind, error, trace)
        except (AnomalyFound, Inconclusive) as verdict:
            raise verdict.with_traceback(None) from verdict.__cause__
