"""Texts of the pytest plugin: messages of failed tests, commands that replay them, JUnit properties, the summary."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from kingslayer.harness.cluster.judging.reached import SITUATION
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.store import REPORT
from kingslayer.harness.sandboxes.exact.choice import replay_command
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Summary
from kingslayer.options.config import RunConfig
from kingslayer.promises.standing import PromiseRun
from kingslayer.reports.failure import failure_lines, main_anomaly, shrink_command
from kingslayer.reports.text import explain, name_of, verdict_line
from kingslayer.text.printable import visible
from kingslayer.text.quoting import command_line
from kingslayer.text.terminal import columns
from kingslayer.workloads.holds.leadership import NAME as LEADERSHIP

_PREFIX: Final = "kingslayer."


class RunProperties(NamedTuple):
    """One run as JUnit properties. They are text, so that pytest-xdist can send them with a test's report.

    `injected` and `verified` list kinds of faults. `doubt` says why the run could not confirm that its faults produced
    the intended state of the cluster (the check SITUATION). `cause` says why it is neither valid nor invalid.
    """

    test: str
    verdict: str
    system: str
    backend: str
    nodes: str
    workload: str
    nemesis: str
    seed: str
    seconds: str
    ok_ops: str = "0"
    faults_verified: str = "0/0"
    store: str = ""
    injected: str = ""
    doubt: str = ""
    verified: str = ""
    cause: str = ""
    error: str = ""

    def as_pairs(self) -> list[tuple[str, object]]:
        """Return the properties in the form of `item.user_properties`."""
        return [(_PREFIX + name, value) for name, value in self._asdict().items()]

    def line(self) -> str:
        """Return the run's line in the summary that the terminal shows."""
        faults = f"{self.faults_verified} faults verified ({self.injected})" if self.injected else "no faults"
        # Faults that had no effect may be bad luck, and should not read like an error.
        state = "missed" if self.cause == Cause.FAULT_MISSED else self.verdict
        operations = "" if self.workload == LEADERSHIP else f"{int(self.ok_ops):,} ok, "
        line = f"{state.upper():7}  {self.test}  {operations}{faults}, {self.seconds} s"
        return visible(f"{line}  {near(Path(self.store) / REPORT)}" if self.store else line)


def describe(
    test: str, config: RunConfig, seconds: float, result: Result | None, error: BaseException | None = None
) -> RunProperties:
    """Return the JUnit properties of a run.

    Args:
        test: the id of the test that started it.
        config: the run's configuration, with all defaults filled in.
        seconds: the time from the run's start to its verdict.
        result: None if the run ended without a verdict.
        error: what ended such a run.
    """
    without_verdict = RunProperties(
        test=test,
        verdict="error",
        system=f"{config.system}:{config.version}",
        backend=config.backend,
        nodes=str(config.nodes),
        workload=config.workload,
        nemesis=",".join(config.nemesis) or "none",
        seed=str(config.seed),
        seconds=f"{seconds:.1f}",
    )
    if result is None:
        message = visible(str(error or "")).partition("\n")[0].removeprefix("ERROR: ")
        return without_verdict._replace(cause=str(getattr(error, "cause", None) or ""), error=message)
    return with_verdict(without_verdict, result.summary)._replace(store=str(result.folder.path))


def with_verdict(run: RunProperties, summary: Summary) -> RunProperties:
    """Return the properties of a run with what its summary says, but without its folder."""
    faults = summary.faults
    return run._replace(
        verdict=summary.verdict,
        ok_ops=str(summary.ops.ok),
        faults_verified=f"{sum(fault.verified for fault in faults)}/{len(faults)}",
        injected=",".join(sorted({fault.kind for fault in faults})),
        doubt=next((check.why for check in summary.checks if check.name == SITUATION), ""),
        verified=",".join(fault.kind for fault in faults if fault.verified),
        cause=str(summary.cause or ""),
    )


def without_runs(properties: Iterable[tuple[str, object]]) -> list[tuple[str, object]]:
    """Return the properties that other plugins have given a test."""
    return [(name, value) for name, value in properties if not name.startswith(_PREFIX)]


def runs_of(properties: Iterable[tuple[str, object]]) -> list[RunProperties]:
    """Return the runs in a test's properties, which may hold other plugins' properties, too."""
    values = [str(value) for name, value in properties if name.startswith(_PREFIX)]
    # Each run has added all of its fields, in order.
    size = len(RunProperties._fields)
    return [RunProperties(*values[start : start + size]) for start in range(0, len(values), size)]


def verdict_text(result: Result, replay_test: str, new: Sequence[int] = (), next_command: str = "") -> str:
    """Return a failed test's message: the verdict with one anomaly, the report's path, and what to type next.

    Args:
        replay_test: the command that replays the test; "" if the one that replays the run is enough.
        new: the numbers of the anomalies that are no known bugs. One of them is shown.
        next_command: takes the place of the commands that shrink and replay an invalid run.
    """
    summary = result.summary
    folder = near(result.folder.path)
    # pytest puts this prefix before each line of a failure.
    width = columns() - len("E       ")
    replay = _replay_lines(replay_test) or ("replay this run:", f"  {result.record.config.command()}")

    if summary.anomalies:
        number = main_anomaly(summary, result.history, new)
        lines = [name_of(summary.anomalies[number - 1])]  # pytest's summary shows the first line
        lines += failure_lines(PromiseRun(result.record.config.workload, summary), result.history, number, width)
        # Only its folder replays an exact run, so the message must have that command.
        step = replay_command(folder) if result.record.config.exact else shrink_command(folder, number)
    else:
        lines = [*explain(summary, result.history, width), ""]
        step = replay_command(folder)

    if result.record.shared_with:
        lines.append(f"on one cluster with: {', '.join(result.record.shared_with)}")
    commands = [f"next: {next_command}"] if next_command else [f"next: {step}", *replay]
    if summary.repeated_by:
        commands = [*_replay_lines(summary.repeated_by)]
    return visible("\n".join([*lines, f"report: {near(result.folder.path / REPORT)}", *commands]))


def failure_text(error: Exception, replay_test: str) -> str:
    """Return the message of a test whose run ended without a verdict."""
    return visible("\n".join([f"ERROR: {error}", *_replay_lines(replay_test)]))


def stopped_text(result: Result) -> str:
    """Return one line with the verdict on a run that a signal stopped."""
    verdict = verdict_line(result.summary)
    return visible(f"stopped early; so far {verdict} ({near(result.folder.path / REPORT)})")


def _replay_lines(line: str) -> Sequence[str]:
    return ("replay this test:", f"  {line}") if line else ()


def test_command(test: str, pyargs: bool, config: RunConfig, given: Iterable[str]) -> str:
    """Return the command that runs a test again with the same seed.

    Args:
        test: the test's node id.
        pyargs: whether the id begins with a module's name instead of a path.
        config: the session's configuration.
        given: more options of the plugin to repeat.
    """
    words = ["pytest", *(["--pyargs"] if pyargs else []), test, f"--cluster={config.nodes}"]
    words.append(f"--cluster-system={config.system_and_version()}")
    if not config.has_open_view:
        words.append(f"--cluster-backend={config.backend}")
    words += given
    return command_line([*words, f"--cluster-seed={config.seed}"])


def near(path: Path) -> str:
    """Return a path, relative if it is below the current folder."""
    here = Path.cwd()
    return str(path.relative_to(here) if path.is_relative_to(here) else path)
