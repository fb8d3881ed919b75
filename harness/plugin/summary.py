"""Shows the result of a session: as the exit code, in the terminal, and in GitHub Actions."""

from __future__ import annotations

import secrets
from collections.abc import Generator
from pathlib import Path
from typing import Final

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError
from kingslayer.harness.plugin.repeats import shorten_repeats
from kingslayer.harness.plugin.session import ClusterSession
from kingslayer.harness.plugin.tally import Tally
from kingslayer.harness.run.store import REPORT
from kingslayer.harness.session.result import SessionResult
from kingslayer.harness.session.views import files, github, terminal
from kingslayer.harness.session.views.markdown import markdown
from kingslayer.harness.session.views.messages import near
from kingslayer.promises.standing import PromiseState
from kingslayer.text.printable import one_line, visible
from kingslayer.text.quoting import command_line
from kingslayer.workloads import suite

_UNREPORTED: Final = f"{suite.__name__}::unreported_bugs"
_COLOURS: Final = {"valid": "green", "invalid": "red", PromiseState.HELD: "green", PromiseState.BROKEN: "red"}


class SessionSummary:
    """The pytest plugin."""

    def __init__(self, cluster: ClusterSession, tally: Tally, config: pytest.Config) -> None:
        self._cluster = cluster
        self._tally = tally
        self._config = config
        self._is_short = getattr(config.option, "verbose", 0) < 1
        self._result: SessionResult | None = None
        self._has_tested_nothing = False
        self._why_stopped = ""
        self._resume_token = ""

    @pytest.hookimpl(wrapper=True, trylast=True)
    def pytest_runtestloop(self, session: pytest.Session) -> Generator[None, object, object]:
        """Add a failed test for the new bugs for which no test has failed, so that JUnit has them, too.

        For example, a run starts ahead of its test, and a fixture may then skip that test.
        """
        result = yield
        recorder = self._cluster.recorder
        if recorder.has_begun and not session.testsfailed and (bugs := recorder.result(recorder.record()).new):
            lines = [f"{bug.line()}; report: {near(Path(bug.store) / REPORT)}" for bug in bugs]
            message = visible("\n".join(["runs have found bugs, although no test has failed", *lines]))
            location = (suite.__name__, None, _UNREPORTED.rpartition("::")[2])
            report = pytest.TestReport(_UNREPORTED, location, {}, "failed", message, "call")
            session.config.hook.pytest_runtest_logreport(report=report)
        return result

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        """Note why the session ends early. pytest also calls this hook for `pytest.exit`."""
        self._why_stopped = visible(str(excinfo.value)) or "it was interrupted"

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Fail the session if its result says so, and write the final page."""
        recorder = self._cluster.recorder
        if not recorder.has_begun:
            return
        record = recorder.final_record(self._why_stopped, is_selected=any("::" in word for word in self._config.args))
        # pytest's own code says only whether a test has failed. A `pytest.exit` with the code 0 takes nothing back.
        if session.exitstatus == pytest.ExitCode.OK and not session.testsfailed:
            result = recorder.result(replace(record, exit_code=0, stopped=""))
            if result.exit_code:
                session.exitstatus = pytest.ExitCode.TESTS_FAILED
                self._has_tested_nothing = bool(result.untested)

        self._result = recorder.write(replace(record, exit_code=int(session.exitstatus)))
        # Otherwise CI would be green, and its artifact would have no page, or that of an unfinished session.
        if recorder.write_error and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = ClusterError.exit_code
            self._result = recorder.result(replace(record, exit_code=ClusterError.exit_code))
        if github.is_active():
            self._report_to_github(self._result)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Print a "consistency" section with the verdict of each run."""
        tests = [*self._cluster.recorder.tests.values()]
        errors = terminalreporter.stats.get("error", ())
        if not any(test.runs for test in tests) and any(report.when == "collect" for report in errors):
            hint = f"to run only kingslayer's suite, without the tests of this folder, add --pyargs {suite.__name__}"
            terminalreporter.write_line(f"hint: {hint}", yellow=True)
        if details := [*terminal.details(tests, is_short=self._is_short)]:
            terminalreporter.section("consistency")
            for line, verdict in details:
                terminalreporter.write_line(visible(line), **{_COLOURS.get(verdict, "yellow"): True})

        if self._has_tested_nothing:
            config = self._cluster.under_test.config
            words = ["--pyargs", suite.__name__, f"--cluster={config.nodes}", f"--cluster-system={config.system}"]
            what = "FAILED: --cluster was given, but no run was judged and no test used the cluster."
            terminalreporter.write_line(what, red=True, bold=True)
            terminalreporter.write_line(f"hint: run the whole suite with: {command_line(['pytest', *words])}")

    @pytest.hookimpl(wrapper=True, tryfirst=True, specname="pytest_terminal_summary")
    def pytest_terminal_summary_end(self, terminalreporter: pytest.TerminalReporter) -> Generator[None]:
        """Print the "kingslayer" section with the promises and the result, below pytest's list of failed tests."""
        result = self._result
        if result and self._is_short:
            shorten_repeats(terminalreporter.stats.get("failed", ()), result.new)
        yield
        if result is None:
            return

        terminalreporter.section("kingslayer")
        for state, line in terminal.promise_lines(result, is_short=self._is_short):
            terminalreporter.write_line(line, **{_COLOURS.get(state, "yellow"): True})
        headline, *rest = terminal.lines(result, is_short=self._is_short)
        terminalreporter.write_line(headline, **{_COLOURS.get(result.colour, "yellow"): True})

        recorder = self._cluster.recorder
        not_stored = recorder.write_error and f"the results were not stored: {recorder.write_error}"
        rest.append(one_line(not_stored or f"results: {near(recorder.folder / files.HTML)}"))
        rest += terminal.next_steps(result, near(recorder.folder))
        if not result.new and self._is_short and terminal.full_suite_has_more(result.tests):
            rest.append("more: -v lists each promise and run; --cluster-full runs the full suite")
        for line in rest:
            terminalreporter.write_line(line)

    @pytest.hookimpl(trylast=True)
    def pytest_unconfigure(self) -> None:
        """Re-enable GitHub Actions workflow commands if this plugin has disabled them."""
        if self._resume_token:
            self._print(f"::{self._resume_token}::")

    def _report_to_github(self, result: SessionResult) -> None:
        """Write GitHub Actions annotations and the step summary.

        Also disable workflow commands, because pytest is about to print untrusted server output.
        """
        failed = {name: test for name, test in self._cluster.recorder.tests.items() if test.state == "failed"}
        commands = [github.annotation(test.id, test.why, self._tally.places.get(name)) for name, test in failed.items()]
        # A session can fail without a failed test, for example if it has tested nothing.
        if not failed and result.records[0].exit_code:
            commands.append(github.annotation("kingslayer", "\n".join(terminal.lines(result))))
        self._resume_token = secrets.token_hex(16)
        self._print("\n".join(["", *commands, f"::stop-commands::{self._resume_token}"]))
        try:
            github.add_summary(markdown(result))
        except OSError as error:
            self._print(f"the step summary was not written: {error}")

    def _print(self, text: str) -> None:
        if reporter := self._config.pluginmanager.get_plugin("terminalreporter"):
            reporter.write_line(text)
