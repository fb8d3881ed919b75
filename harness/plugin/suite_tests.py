"""The tests of the built-in suite. Each waits for the outcome of its request, which may have started before it."""

from __future__ import annotations

import functools
import itertools
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from typing import Any, Final

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, HarnessError
from kingslayer.clusters.packages.shipment import UnlistedFiles
from kingslayer.harness.cluster.evidence.recovery import is_virtual
from kingslayer.harness.plugin import handed_in, options, scheduler
from kingslayer.harness.plugin.collection import is_overridden, shares_cluster, start_cluster
from kingslayer.harness.plugin.items import IS_EXTRA, entry_of, is_case
from kingslayer.harness.plugin.log import PytestLog
from kingslayer.harness.plugin.raising import raise_unless_passed, raise_worse
from kingslayer.harness.plugin.runs import RunWorkload, TimedOut, passing_on_signals
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.request import Request
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.signals.interrupt import Interrupted, alarms_end
from kingslayer.harness.session.ahead import Ahead
from kingslayer.harness.session.attempts import Attempts
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.headroom import can_look
from kingslayer.harness.session.pool.inline import InlinePool
from kingslayer.harness.session.pool.local_executor import without_valid_files
from kingslayer.harness.session.pool.pool import Pool, RunPool
from kingslayer.harness.session.sources.source import Listed, Source
from kingslayer.harness.session.suite.plan import arguments_of, long_runs_early
from kingslayer.harness.session.suite.rules import OVER_BUDGET, Report, SuiteRules
from kingslayer.options.config import RunConfig

RUN_S: Final = 20.0
"""The typical duration of a run on real servers. No run starts with less than this left of `--cluster-budget`."""
WRONG_SETUP: Final = "stopping the suite: its other tests would fail in the same way"


class SuiteTests:
    """The pytest plugin that gives the session the requests of the suite's tests, and a pool for them."""

    def __init__(self, cluster: ClusterSession, config: pytest.Config) -> None:
        self.cluster = cluster
        self._config = config
        self._jobs = scheduler.jobs_of(config)
        self._address = scheduler.address_of(config)
        self._ahead: Ahead | None = None
        self._waiting_tests: list[pytest.Item] = []
        self._first: dict[pytest.Item, Request] = {}
        self._of_pool = ExitStack()

    @functools.cached_property
    def rules(self) -> SuiteRules:
        """What the outcomes mean for the tests."""
        under_test = self.cluster.under_test
        session = self.cluster.session
        is_strict = options.is_on(self._config, "--cluster-strict")
        return SuiteRules(under_test.plan, session.journal, session.known, under_test.given, is_strict=is_strict)

    def runner(self, request: pytest.FixtureRequest) -> RunWorkload:
        """Return the `run_workload` of a test. Its run starts ahead together with those of the tests that follow."""
        item = request.node
        if not is_case(item):  # `test_further_seeds` asks for the fixture, so that it counts as a test of the cluster
            return self.cluster.runner(item)
        if item not in self._waiting_tests:
            self.close()
            self._prepare(request)
        return SuiteWorkload(self, item)

    def _prepare(self, request: pytest.FixtureRequest) -> None:
        item = request.node
        items = request.session.items
        session = self.cluster.session
        if session.is_late(self._listed([], item)) and not session.attempts_at(self.request_of(item)).outcomes:
            pytest.skip(OVER_BUDGET)

        def follows(other: pytest.Item) -> bool:
            return is_case(other) and other.stash.get(IS_EXTRA, False) == item.stash.get(IS_EXTRA, False)

        tests = [*itertools.takewhile(follows, items[items.index(item) :])]
        tests = [test for test in tests if not test.get_closest_marker("skip")]
        if not self._first:
            plan = self.cluster.under_test.plan
            self._first[item] = plan.as_first(self.request_of(item), [*map(entry_of, tests)])

        if len(tests) > 1 and self.can_start_ahead(item):
            self.open(self._listed(self._in_order(tests), item), item, is_side_by_side=True)
            self._waiting_tests = tests
        else:
            self.start_shared_cluster(request, item)

    def request_of(self, test: pytest.Item) -> Request:
        """Return the request that the plan has for a test."""
        return self._first.get(test) or self.cluster.under_test.plan.run_of(entry_of(test))

    def _in_order(self, tests: Sequence[pytest.Item]) -> list[Request]:
        """Return the requests of these tests, in the order in which they start."""
        config = self._config
        requests = [*map(self.request_of, tests)]
        # A timeout must end only its own test's run, and a dask worker takes single runs.
        if self._address or any(map(_has_time_limit, tests)):
            requests = [replace(request, group="") for request in requests]

        # A session that may end early keeps its order, in which the best tests come first. So does one with
        # `--timeout`, because a test's wait behind a long run would count against it.
        may_end_early = self.cluster.session.budget.is_limited or config.option.maxfail
        if may_end_early or options.has_flag(config.invocation_params.args, "--timeout"):
            return requests
        return long_runs_early(requests, self.cluster.status.lengths_s)

    def _listed(self, requests: Sequence[Request], test: pytest.Item) -> Listed:
        return Listed(requests, lambda: self.is_late(may_use_reserve=not test.stash.get(IS_EXTRA, False)))

    def is_late(self, *, may_use_reserve: bool = False) -> bool:
        """Return whether too little of the budget is left to start a run. In virtual time, RUN_S says nothing."""
        run_s = 0.0 if is_virtual(self.cluster.under_test.config) else RUN_S
        return self.cluster.session.budget.is_search_over(run_s, may_use_reserve=may_use_reserve)

    def can_start_ahead(self, test: pytest.Item) -> bool:
        """Return whether runs can start side by side, before their tests."""
        under_test = self.cluster.under_test
        if is_overridden(test, "run_workload"):  # the project's wrapper may change their arguments
            return False
        if self._address:
            return True
        # A worker of pytest-xdist does not know which tests it will get.
        if options.is_xdist_worker(self._config) or not under_test.can_run_side_by_side:
            return False
        # A user's class may depend on pytest's process. And to adapt, we must be able to measure the machine's load.
        return self._jobs > 1 if self._jobs else can_look() and not under_test.is_class

    def _runs_here(self, test: pytest.Item) -> bool:
        """Return whether a run that has not started ahead needs pytest's process, such as for a test's fixtures."""
        return shares_cluster(test) or not (self._address or self.cluster.under_test.can_run_in_child)

    def start_shared_cluster(self, request: pytest.FixtureRequest, test: pytest.Item) -> None:
        """Start the shared cluster, if the run of this test needs it."""
        if self.cluster.under_test.has_machines and self._runs_here(test):
            start_cluster(request)

    def open(
        self, source: Source, test: pytest.Item, here: SuiteWorkload | None = None, *, is_side_by_side: bool = False
    ) -> Ahead:
        """Begin to run a source in the pool that suits a test. The valid runs of any but a list leave no folder."""
        keeps_valid = isinstance(source, Listed)
        pool: Pool
        if here and not is_side_by_side and self._runs_here(test):
            pool = InlinePool(functools.partial(here.execute, keeps_valid=keeps_valid))
        else:
            jobs = self._jobs if is_side_by_side else 1
            config = self.cluster.under_test.config
            is_single_node = config.nodes == 1 and not is_virtual(config)
            headroom = None if jobs or self._address else scheduler.headroom(is_single_node=is_single_node)
            parts = self.cluster.under_test.catalog.parts
            child_pool = scheduler.executor_of(self._config, jobs or 1).pool(
                self.cluster.store, scheduler.log, headroom, reuses=True, keeps_valid=keeps_valid, usual_parts=parts
            )
            self._of_pool.callback(_pass_signal_on, child_pool, test.session)
            pool = self._of_pool.enter_context(child_pool)

        self._ahead = Ahead(self.cluster.session, source, pool)
        self._of_pool.callback(self._ahead.close)
        self.cluster.session.watch = lambda: self._watch(source)
        return self._ahead

    def _watch(self, source: Source) -> None:
        waiting = [group[0] for group in source.waiting] if isinstance(source, Listed) else []
        self.cluster.status.watch(self.cluster.session, waiting)
        self.cluster.recorder.show_bugs()

    def close(self) -> None:
        """End the runs under way, and remove their clusters."""
        self._ahead = None
        self._waiting_tests = []
        self._of_pool.close()
        self.cluster.session.watch = lambda: None

    def wait_for(self, request: Request, here: SuiteWorkload) -> tuple[Attempts, bool]:
        """Return the attempts at a request, and whether the pool was stopped. pytest-timeout cancels only this one."""
        test = here.item
        is_ahead = test in self._waiting_tests
        ahead = self._ahead if self._ahead and is_ahead else self.open(self._listed([request], test), test, here)
        try:
            with scheduler.exit_if_lost(self._address), ExitStack() as stack:
                if not isinstance(ahead.pool, InlinePool):  # a run in this process handles the alarm itself
                    stack.enter_context(alarms_end(lambda: ahead.cancel(request)))
                attempts = ahead.wait_for(request)
                self.require_workers(ahead)
        except pytest.fail.Exception as timeout:
            here.timeout = timeout
            attempts = ahead.wait_for(request)
        finally:
            is_stopped = ahead.pool.is_stopped
            if not is_ahead:
                self.close()
        return attempts, is_stopped

    def require_workers(self, ahead: Ahead) -> None:
        """Raise if dask has run nothing. Otherwise the user's own tests alone could make the session green."""
        session = self.cluster.session
        is_idle = not (session.journal.outcomes or session.running or ahead.pool.is_stopped)
        if self._address and is_idle and session.is_late(ahead.source):
            raise ClusterError("no dask worker took a run before the budget was over", "start the workers first")

    def hand_in(self, item: pytest.Item, attempts: Attempts, *, is_stopped: bool) -> Report:
        """Let a test hand in the attempts at a request, and return what they mean."""
        report = self.rules.report(attempts, is_stopped=is_stopped)
        handed_in.add_runs(item, report.runs)
        for warning in (warning for outcome in attempts.outcomes for warning in outcome.warnings):
            PytestLog().warn(warning)
        if report.is_hopeless:
            item.session.shouldfail = WRONG_SETUP
        return report

    def stop_session(self, session: pytest.Session, why: str) -> None:
        """Stop pytest after this test, unless later tests must first report what their stopped runs have found."""
        if not (self._waiting_tests and self._ahead and self._ahead.pool.is_stopped):
            session.shouldstop = why

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_teardown(self, item: pytest.Item) -> None:
        """Remove the clusters once the last test that waits for them has finished."""
        if item in self._waiting_tests:
            self._waiting_tests.remove(item)
            if not self._waiting_tests:
                self.close()

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self) -> None:
        """Remove the clusters of a session that has ended early."""
        self.close()


class SuiteWorkload(RunWorkload):
    """The `run_workload` function of a test of the suite. A project's wrapper of the fixture can make any calls.

    Attributes:
        timeout: the exception with which pytest-timeout has ended the present run.
    """

    def __init__(self, tests: SuiteTests, item: pytest.Item) -> None:
        cluster = tests.cluster
        super().__init__(cluster.under_test.config, item, cluster.store, cluster.cluster, cluster.under_test.given)
        self.item = item
        self.timeout: BaseException | None = None
        self._tests = tests

    def _configure(self, values: Mapping[str, Any]) -> RunConfig:
        test = entry_of(self.item)
        self._request = planned = self._tests.request_of(self.item)
        if self._runs or values != arguments_of(test):
            other = self._tests.cluster.under_test.plan.call_of(test, values, call=self._runs)
            self._request = replace(other, config=replace(other.config, trial_facets=planned.config.trial_facets))
        return self._request.config

    def _on_shared_cluster(self, config: RunConfig) -> Result:
        __tracebackhide__ = True
        self.timeout = None
        attempts, is_stopped = self._tests.wait_for(self._request, self)
        if self._checks and attempts.outcomes and (last := attempts.outcomes[-1].result()):
            attempts.outcomes[-1] = Outcome.of_result(self._checked(last), attempts.outcomes[-1].seconds)

        report = self._tests.hand_in(self.item, attempts, is_stopped=is_stopped)
        if self.timeout:
            raise_worse(TimedOut(self.timeout, report.result).as_failure(self._replay()), report.conclusion)
        raise_unless_passed(report.conclusion, self._stop_session)
        assert report.result is not None
        return report.result

    def execute(self, config: RunConfig, *, keeps_valid: bool) -> Outcome | None:
        """Do a run in pytest's process. Return None if it was stopped before it had stored anything."""
        start_s = time.monotonic()
        try:
            with passing_on_signals(self._stop_session):
                result: Result | None = self._on_cluster(config)
        except TimedOut as error:
            self.timeout = error.args[0]
            result = error.result
        except Interrupted as error:
            self._stop_session(error.message)
            return None
        except UnlistedFiles as error:
            pytest.exit(str(error), returncode=error.exit_code)
        except HarnessError as error:
            return replace(Outcome.of_exception(config, error), seconds=time.monotonic() - start_s)

        if result is None:
            return None
        outcome = Outcome.of_result(result, time.monotonic() - start_s)
        return outcome if keeps_valid else without_valid_files(outcome)

    def _test(self) -> str:
        return entry_of(self.item).id

    def _replay(self) -> str:
        return self._tests.rules.replay(self._request)

    def _stop_session(self, why: str) -> None:
        self._tests.stop_session(self.item.session, why)


def _pass_signal_on(pool: RunPool, session: pytest.Session) -> None:
    """Tell pytest if a pool has caught a signal."""
    if pool.has_signal:
        session.shouldstop = "stopped by a signal"


def _has_time_limit(test: pytest.Item) -> bool:
    """Return whether pytest-timeout may end a test of the suite. The mark `timeout(0)` exempts it."""
    mark = test.get_closest_marker("timeout")
    return test.config.pluginmanager.has_plugin("timeout") and (mark is None or mark.args != (0,))
