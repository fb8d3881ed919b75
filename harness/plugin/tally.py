"""Collects how each test of a session ended. With pytest-xdist, the controller has the whole tally."""

from __future__ import annotations

import re
from collections.abc import Generator, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest
from msgspec.structs import replace

from kingslayer.api.errors import HistoryError, UsageError
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.cluster.judging.reached import SITUATION
from kingslayer.harness.plugin import github
from kingslayer.harness.plugin.collection import needs_cluster
from kingslayer.harness.plugin.expected import MARKS
from kingslayer.harness.plugin.items import WHY
from kingslayer.harness.plugin.text import RunProperties, describe, runs_of, with_verdict
from kingslayer.harness.run.store import RunFolder
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import (
    DESELECTED,
    UNREACHED,
    PytestOutcome,
    RecordedRun,
    RecordedTest,
    Replayed,
)
from kingslayer.history.checks import gap
from kingslayer.history.verdict import Summary
from kingslayer.nemesis.scenarios import scenario_in
from kingslayer.options.config import RunConfig
from kingslayer.options.limits import cut
from kingslayer.text.printable import visible
from kingslayer.workloads import suite

_WHY_CHARS_MAX: Final = 4000
"""The longest message that is kept for a test, so that a huge traceback does not swamp the results page."""
_UNRUN: Final = "kingslayer_unrun"
"""The key under which a worker of pytest-xdist tells its controller why tests may not have run."""
_DELETED: Final[pytest.StashKey[dict[str, str]]] = pytest.StashKey()
"""The key under which a test has the outcomes of its deleted runs as JSON, by the `repr` of their properties."""


def add_without_files(item: pytest.Item, test: str, outcome: Outcome) -> None:
    """Delete the folder of a run of `test`, and report the run with all its evidence under `item`."""
    outcome = outcome.without_files()
    run = with_verdict(describe(test, outcome.config, outcome.seconds, None), outcome.summary)
    item.user_properties += run.as_pairs()
    item.stash.setdefault(_DELETED, {})[repr(run)] = msgspec.json.encode(outcome).decode()


class Tally:
    """The pytest plugin that records the outcome of each cluster test, and of any other test that fails.

    Args:
        system, name: the session's system, and what its description calls it, if anything.

    Attributes:
        cases, runs: the outcome and the runs of each test, by node id.
        places: the file and line of each user-written test that failed.
    """

    def __init__(self, config: pytest.Config, system: str = "", name: str = "") -> None:
        self._display_names = {system: name}
        self.cases: dict[str, RecordedTest] = {}
        self.runs: dict[str, list[RunProperties]] = {}
        self.places: dict[str, tuple[Path, int]] = {}
        self._root = config.rootpath
        self._unrun: dict[str, str] = getattr(config, "workeroutput", {}).setdefault(_UNRUN, {})

    def pytest_deselected(self, items: Sequence[pytest.Item]) -> None:
        """Record deselected cluster tests, so that the results list them as not run."""
        for item in filter(needs_cluster, items):
            # kingslayer notes under WHY why it leaves a test out. An empty reason marks a mere placeholder.
            if why := item.stash.get(WHY, DESELECTED):
                self._expect([item.nodeid], why)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Record the selected cluster tests as not run, until each one reports its outcome."""
        self._expect((item.nodeid for item in session.items if needs_cluster(item)), UNREACHED)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: Sequence[str]) -> None:
        """Register the suite's tests when an xdist worker collects them, in case the worker dies before reporting."""
        self._expect((test for test in ids if test.startswith(f"{suite.__name__}::")), UNREACHED)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        """Add the tests that an xdist worker has deselected or not reached."""
        for test, why in getattr(node, "workeroutput", {}).get(_UNRUN, {}).items():
            self._expect([test], why)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Note a file that could not be collected."""
        if report.failed:
            self._set_outcome(report.nodeid, "failed", f"the tests could not be collected\n{report.longreprtext}")

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Flag a cluster test's report, attach its deleted runs, and escape GitHub's commands in its skip reason."""
        report = yield
        if report.when == "call" and _DELETED in item.stash:
            vars(report)["deleted_runs"] = item.stash[_DELETED]
        if marks := item.stash.get(MARKS, None):
            vars(report)["kingslayer_marks"] = sorted(mark.decode() for mark in marks)
        if needs_cluster(item):
            vars(report)["needs_cluster"] = True
            if isinstance(report.longrepr, tuple):  # a skip: (file, line, reason)
                report.longrepr = (*report.longrepr[:2], github.inert(report.longrepr[2]))
        return report

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Record a test's outcome and runs. An anomaly stays a failure even if a rerun plugin retries the test."""
        test = report.nodeid
        self._add_runs(test, report.user_properties, getattr(report, "deleted_runs", {}))
        # The test of a regression case adds whether its bug has come back.
        if replayed := getattr(report, "replayed", None):
            self.cases[test] = replace(self._case(test), replayed=msgspec.json.decode(replayed, type=Replayed))

        if marks := getattr(report, "kingslayer_marks", None):
            decoded = tuple(msgspec.json.decode(mark, type=Known) for mark in marks)
            self.cases[test] = replace(self._case(test), marks=decoded)

        has_anomaly = any(run.verdict == "invalid" for run in self.runs.get(test, ()))
        is_failed_or_rerun = not (report.passed or report.skipped)
        is_cluster_test = any(getattr(report, mark, False) for mark in ("needs_cluster", "has_used_cluster"))
        if report.failed or (has_anomaly and is_failed_or_rerun):
            self._record_failure(report)
        elif test in self.cases or is_cluster_test:
            self._record_pass_or_skip(report)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Add the runs of a test that was interrupted before its report."""
        for item in session.items:
            deleted = item.stash.get(_DELETED, {})
            self._add_runs(item.nodeid, item.user_properties, deleted)

    def _record_failure(self, report: pytest.TestReport) -> None:
        """Record a test's failure. For a user's test, also keep the line at which GitHub shows the annotation."""
        crash = getattr(report.longrepr, "reprcrash", None)
        self._set_outcome(report.nodeid, "failed", crash.message if crash else report.longreprtext)

        file, line_index, _ = report.location
        if line_index is not None and not report.nodeid.startswith(f"{suite.__name__}::"):
            self.places[report.nodeid] = (self._root / file).resolve(), line_index + 1

    def _record_pass_or_skip(self, report: pytest.TestReport) -> None:
        # pytest reports an xfail as skipped, too. Only a real skip has the tuple (file, line, reason).
        if report.skipped and isinstance(report.longrepr, tuple):
            self._set_outcome(report.nodeid, "skipped", report.longrepr[2])
        elif report.skipped:
            self._set_outcome(report.nodeid, "xfailed", getattr(report, "wasxfail", ""))
        elif report.when == "call":
            self._set_outcome(report.nodeid, "passed", "")

    def _expect(self, tests: Iterable[str], why: str) -> None:
        """List these tests as not run for this reason, until a report says otherwise."""
        for test in tests:
            self._unrun[test] = why
            self._case(test, why)

    def _case(self, test: str, why: str = UNREACHED) -> RecordedTest:
        """Return a test's entry. A new entry begins as "not run"."""
        return self.cases.setdefault(test, RecordedTest(visible(test), "not run", why))

    def _set_outcome(self, test: str, state: PytestOutcome, why: str) -> None:
        """Record how a test ended. A failure is final, so that no later phase or rerun hides it."""
        case = self._case(test)
        if case.state != "failed":
            why = re.sub(r"^(Skipped|kingslayer\.api\.errors\.\w+): ", "", why)
            self.cases[test] = replace(case, state=state, why=visible(cut(why, _WHY_CHARS_MAX)))

    def _add_runs(self, test: str, properties: Iterable[tuple[str, object]], deleted: Mapping[str, str]) -> None:
        """Add a test's new runs. Its reports for setup, call and teardown repeat the earlier runs."""
        for run in runs_of(properties):
            runs = self.runs.setdefault(test, [])
            if run in runs:
                continue
            # A later failure of the test changes the verdict of a run that an earlier report had.
            same_folders = (index for index, other in enumerate(runs) if run.store and other.store == run.store)
            index = next(same_folders, len(runs))
            runs[index : index + 1] = [run]

            case = self._case(test)
            recorded = _run_for_page(run, self._display_names, deleted)
            self.cases[test] = replace(case, runs=(*case.runs[:index], recorded, *case.runs[index + 1 :]))


def _run_for_page(
    run: RunProperties, display_names: Mapping[str, str], deleted_outcomes: Mapping[str, str]
) -> RecordedRun:
    """Return a run for the results page. `display_names` maps a system to the name in its description."""
    if repr(run) in deleted_outcomes:
        outcome = msgspec.json.decode(deleted_outcomes[repr(run)], type=Outcome)
    else:
        outcome = stored_outcome(run) or _outcome_from_properties(run)
    is_scenario = False
    # A scenario's file may be wrong or gone, which must not break the page.
    with suppress(UsageError):
        is_scenario = scenario_in(outcome.config.nemesis) is not None
    has_only_known_bugs = run.verdict == "known"
    return RecordedRun(
        replace(outcome, name=display_names.get(outcome.config.system, "")), is_scenario, has_only_known_bugs
    )


def stored_outcome(run: RunProperties) -> Outcome | None:
    """Read a run's outcome from its folder; None if the folder is deleted, incomplete or damaged."""
    if not run.store:
        return None

    folder = RunFolder(Path(run.store))
    with suppress(HistoryError):
        record = folder.record()
        summary = folder.summary() if record else None
        if record and summary:
            return Outcome(record.config, replace(summary, store=run.store), float(run.seconds))
    return None


def _outcome_from_properties(run: RunProperties) -> Outcome:
    """Rebuild a run's Outcome from its JUnit properties, for a run whose folder is not in the store."""
    system, _, version = run.system.rpartition(":")
    config = RunConfig(
        system=system,
        version=version,
        backend=run.backend,
        nodes=int(run.nodes),
        workload=run.workload,
        nemesis=tuple(run.nemesis.split(",")),
        seed=int(run.seed),
    )
    # "known" is the plugin's word for an invalid run with only known bugs. A doubt says why the intended effect of the
    # faults is unconfirmed, which a Summary has as an optional check that was not done.
    summary = {
        "verdict": "invalid" if run.verdict == "known" else run.verdict,
        "ops": {"ok": int(run.ok_ops)},
        "faults": [{"kind": kind, "verified": True} for kind in run.verified.split(",") if kind],
        "checks": [gap(SITUATION, run.doubt)] if run.doubt else [],
        "cause": run.cause or None,
        "error": run.error or None,
    }
    return Outcome(config, msgspec.convert(summary, Summary), float(run.seconds))
