"""Campaigns: many runs, some at the same time, and one table with the results of each combination.

Each run is a process of its own, `kingslayer run … --json`. So a run that crashes or enters network namespaces does not
affect the others, and each row of the table has a command that repeats it.
"""

from __future__ import annotations

import contextlib
import itertools
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from statistics import median_low
from typing import Any, Final
from urllib.parse import quote

import msgspec
from rich.console import Console
from rich.table import Table
from rich.text import Text

from kingslayer import workloads
from kingslayer.config import RunConfig
from kingslayer.errors import UsageError
from kingslayer.harness import session
from kingslayer.harness.registry import find_system, split_system
from kingslayer.harness.store import REPORT, RunFolder
from kingslayer.reports.grid import Entry, grids
from kingslayer.reports.pages import page
from kingslayer.verdict import WORST_FIRST, Summary
from kingslayer.visible import visible

COMMAND: Final = (sys.executable, "-c", "from kingslayer.harness.cli.main import main; main()")


class Outcome(msgspec.Struct, frozen=True):
    """One run of a campaign: its configuration and its result."""

    config: RunConfig
    summary: Summary

    @property
    def combination(self) -> tuple[str, str, str]:
        """The system with its version, the workload, and the families of faults."""
        return _combination(self.config)

    def line(self) -> str:
        """Return one line that says how the run ended."""
        summary = self.summary
        what = f"{' '.join(self.combination)} seed {self.config.seed}: {summary.verdict}, {summary.ops.ok:,} ok"
        why = summary.error or (summary.anomalies[0].summary if summary.anomalies else "")
        return f"{what}: {why}" if why else what


def _combination(config: RunConfig) -> tuple[str, str, str]:
    system = f"{config.system}:{config.version}" if config.version else config.system
    return system, config.workload, ",".join(config.nemesis) or "none"


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one combination.

    Attributes:
        system: with its version, if one was given.
        nemesis: the families of faults, joined by commas, or "none".
        runs: number of runs.
        verdicts: number of runs with each verdict, the worst verdict first.
        ok: median number of successful operations in a run.
        faults: number of injected faults in all runs.
        anomalies: number of anomalies of each kind.
        replay: the command that repeats the first run that was not valid.
    """

    system: str
    workload: str
    nemesis: str
    runs: int
    verdicts: dict[str, int]
    ok: int
    faults: int
    anomalies: dict[str, int]
    replay: str = ""


def plan(
    systems: Sequence[str], chosen: Sequence[str], nemeses: Sequence[tuple[str, ...]], seeds: int, base: RunConfig
) -> list[RunConfig]:
    """Return the configurations of all runs of a campaign.

    Args:
        systems: as on the command line, such as "etcd:3.5.1".
        chosen: names of workloads. None means every workload that the system supports.
        nemeses: the families of faults of each combination.
        seeds: number of runs of each combination. The first has the seed `base.seed`, the next one more.
        base: all other settings.

    Raises:
        UsageError: a name is unknown.
    """
    for workload in chosen:
        workloads.find(workload)
    configs = []
    for text in systems:
        name, version = split_system(text)
        names = chosen or session.workloads_for_bug(find_system(name)(version, {}), base.options.get("bug"))
        for workload, nemesis, number in itertools.product(names, nemeses, range(seeds)):
            given = {"system": name, "version": version, "workload": workload, "nemesis": nemesis}
            configs.append(msgspec.structs.replace(base, seed=base.seed + number, **given))
    return configs


def check(configs: Sequence[RunConfig]) -> None:
    """Check that each combination is possible, before the first run starts.

    Raises:
        UsageError: one is not.
        ClusterError: no backend works.
    """
    for config in (each for each in configs if each.seed == configs[0].seed):
        try:
            session.check_run(config)
        except UsageError as error:
            what = f"no run was started, because {' '.join(_combination(config))} is not possible: {error.message}"
            raise UsageError(what, error.hint) from error


def execute(configs: Sequence[RunConfig], store: Path, jobs: int = 1) -> Generator[Outcome]:
    """Do the runs, `jobs` at a time, and yield their results in order.

    After an interrupt, or when the caller wants no more results, no further run starts, and the others end early.

    Args:
        configs: of the runs.
        store: the folder that keeps the runs.
        jobs: number of runs at the same time.

    Raises:
        UsageError: a run is not possible as configured.
    """
    children = _Children()
    with children.stopping(), ThreadPoolExecutor(jobs) as pool:
        running = [pool.submit(_run, config, store, children) for config in configs]
        try:
            for future in running:
                code, outcome = future.result()
                if code == UsageError.exit_code:
                    raise UsageError(outcome.summary.error or "", f"it was in: {outcome.config.command()}")
                if code is not None:
                    yield outcome
        finally:
            children.stop()


class _Children:
    """The processes of the runs. A signal to stop is sent to them, so that they heal and check what they have."""

    def __init__(self) -> None:
        self._running: set[subprocess.Popen[bytes]] = set()
        self._stopped = False

    def stop(self, number: int = signal.SIGINT, _: object = None) -> None:
        """Send the signal to all processes, and start no more."""
        self._stopped = True
        for child in tuple(self._running):
            child.send_signal(number)

    @contextlib.contextmanager
    def stopping(self) -> Iterator[None]:
        """Call `stop` on Ctrl-C and SIGTERM inside the block."""
        before = {number: signal.signal(number, self.stop) for number in (signal.SIGINT, signal.SIGTERM)}
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)

    def run(self, argv: Sequence[str]) -> tuple[int, bytes, str] | None:
        """Run a command; return its exit code and output, or None if the campaign was stopped before."""
        if self._stopped:
            return None
        with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True) as child:  # noqa: S603 (an argv list)
            self._running.add(child)
            if self._stopped:  # since the check above
                child.send_signal(signal.SIGINT)
            output, errors = child.communicate()
            self._running.discard(child)
        return child.returncode, output, errors.decode(errors="replace")


def _run(config: RunConfig, store: Path, children: _Children) -> tuple[int | None, Outcome]:
    """Return the exit code of a run, None if it did not start, and its result."""
    argv = [*COMMAND, *shlex.split(config.command())[1:], "--store", str(store), "--json"]
    done = children.run(argv)
    if done is None:
        return None, Outcome(config, Summary(verdict="error"))
    code, output, errors = done
    try:
        summary = msgspec.json.decode(output, type=Summary)
    except msgspec.DecodeError:
        last = (errors.strip().splitlines() or ["it printed nothing"])[-1]
        summary = Summary(verdict="error", error=f"the run ended with code {code}: {last}", seed=config.seed)
    return code, Outcome(config, summary)


def rows(outcomes: Sequence[Outcome]) -> list[Row]:
    """Return one row for each combination, in the order of the runs."""
    groups: dict[tuple[str, str, str], list[Outcome]] = {}
    for outcome in outcomes:
        groups.setdefault(outcome.combination, []).append(outcome)
    return [_row(*names, group) for names, group in groups.items()]


def _row(system: str, workload: str, nemesis: str, group: Sequence[Outcome]) -> Row:
    summaries = [outcome.summary for outcome in group]
    return Row(
        system=system,
        workload=workload,
        nemesis=nemesis,
        runs=len(group),
        verdicts=_counts([summary.verdict for summary in summaries], WORST_FIRST.index),
        ok=median_low(summary.ops.ok for summary in summaries),
        faults=sum(len(summary.faults) for summary in summaries),
        anomalies=_counts([anomaly.kind for summary in summaries for anomaly in summary.anomalies], str),
        replay=next((each.config.command() for each in group if each.summary.verdict != "valid"), ""),
    )


def _counts(names: Sequence[str], key: Callable[[str], Any]) -> dict[str, int]:
    return {name: names.count(name) for name in sorted(set(names), key=key)}


def write_grid(outcomes: Sequence[Outcome], store: Path) -> Path:
    """Write a page with the grid of a campaign into its store, and return the path. It links to the reports.

    Raises:
        ClusterError: it cannot be written.
    """
    entries = []
    for outcome in outcomes:
        verdict, folder = outcome.summary.verdict, outcome.summary.store
        link = quote("/".join([*Path(folder).parts[-2:], REPORT])) if folder else ""
        entries.append(Entry(*outcome.combination, verdict, f"{verdict}, seed {outcome.config.seed}", link))
    name = f"campaign-{datetime.now(UTC):%Y%m%dT%H%M%S.%f}"[:-3]
    return RunFolder(store).write(f"{name}.html", page("campaign.html", grids=grids(entries)))


def worst(outcomes: Sequence[Outcome]) -> int:
    """Return the exit code of the worst verdict."""
    return min((each.summary for each in outcomes), key=lambda each: WORST_FIRST.index(each.verdict)).exit_code


_COLOURS: Final = {"valid": "green", "invalid": "red"}
_WIDTH: Final = 160
"""Width of a table that is written to a file, in columns. It is wide enough for every cell."""


def show(found: Sequence[Row]) -> None:
    """Print the table, and below it a command for each combination that was not valid."""
    table = Table("system", "workload", "nemesis", "verdicts", "anomalies", box=None)
    table.add_column("ok ops", justify="right")
    table.add_column("faults", justify="right")
    for row in found:
        verdict = Text(_listed(row.verdicts), _COLOURS.get(next(iter(row.verdicts)), "yellow"))
        anomalies = Text(visible(_listed(row.anomalies)) or "—")
        cells = (Text(visible(name)) for name in (row.system, row.workload, row.nemesis))
        table.add_row(*cells, verdict, anomalies, f"{row.ok:,}", str(row.faults))
    console = Console()
    if not console.is_terminal:
        console.width = _WIDTH
    console.print(table)
    for row in found:
        if row.replay:
            console.print(visible(row.replay), markup=False, highlight=False, soft_wrap=True)


def _listed(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{name} ({count})" if count > 1 else name for name, count in counts.items())
