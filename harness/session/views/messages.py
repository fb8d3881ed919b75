"""What a test says about one of its runs: its line in the summary, its failure, and the command that replays it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path

from kingslayer.harness.cluster.judging.reached import SITUATION
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.store import REPORT
from kingslayer.harness.sandboxes.exact.choice import replay_command
from kingslayer.harness.session.record import RecordedRun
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


def doubt_of(summary: Summary) -> str:
    """Return why a run could not confirm that its faults have produced their situation; otherwise ""."""
    return next((check.why for check in summary.checks if check.name == SITUATION), "")


def run_line(run: RecordedRun) -> str:
    """Return a run's line in the summary that the terminal shows."""
    summary = run.outcome.summary
    kinds = ",".join(sorted({fault.kind for fault in summary.faults}))
    verified = sum(fault.verified for fault in summary.faults)
    faults = f"{verified}/{len(summary.faults)} faults verified ({kinds})" if kinds else "no faults"
    # Faults that had no effect may be bad luck, and should not read like an error.
    state = "missed" if summary.cause is Cause.FAULT_MISSED else run.verdict
    operations = "" if run.outcome.config.workload == LEADERSHIP else f"{summary.ops.ok:,} ok, "
    line = f"{state.upper():7}  {run.test}  {operations}{faults}, {run.outcome.seconds:.1f} s"
    return visible(f"{line}  {near(Path(summary.store) / REPORT)}" if summary.store else line)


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


def failure_text(error: str, replay_test: str) -> str:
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
