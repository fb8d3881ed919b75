"""Commands for what was found: `shrink` makes a test of it, and `triage` marks it as known."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import Any

import click

from kingslayer.harness.cli import options, output
from kingslayer.options.click_types import in_range
from kingslayer.text import progress
from kingslayer.text.printable import one_line
from kingslayer.text.quoting import command_line
from kingslayer.text.terminal import say

FOLDER = click.Path(file_okay=False, path_type=Path)


@click.command("shrink")
@click.argument("folder", type=FOLDER)
@click.option(
    "--to",
    default=Path("regressions"),
    show_default=True,
    type=FOLDER,
    help="Folder to which the regression test is written.",
)
@click.option(
    "--kind",
    default="",
    metavar="NAME",
    help='Which kind of anomaly to reproduce, such as "stale read", if the run has several kinds. By default, the '
    "kind of the earliest anomaly.",
)
@options.ANOMALY
@options.budget("How long to keep shrinking. No run is started that would probably end later.", "10m")
@click.option(
    "--minutes", metavar="N", type=in_range(float, 0), help="Another way to set --for, as a number of minutes."
)
@options.jobs(4)
@options.SCHEDULER
@click.option(
    "--exact",
    is_flag=True,
    help="Write no test. Instead, search for the anomaly in the deterministic emulator, and keep a run that has it in "
    "--store, so that `kingslayer replay` can repeat it exactly.",
)
@options.LOAD
@options.STORE
def shrink(
    folder: Path, to: Path, kind: str, seconds: float, minutes: float, exact: bool, store: Path, **where: Any
) -> int:
    """Turn a run that found an anomaly into a small regression test.

    FOLDER is the folder in which that run is stored, such as store/latest.

    The command runs the system many times. First it injects the faults that came just before the anomaly, and varies
    them until the anomaly appears reliably. Then it removes the faults, nodes, clients and options that are not needed
    to reproduce the anomaly. Finally it saves the reduced run as a case, a TOML file that pytest runs.

    If the anomaly cannot be reproduced, the case has the whole run, and the exit code is 3. If you press Ctrl-C, the
    command writes a test for the best reproduction so far. See `kingslayer docs cases`.

    \b
    Example:
      kingslayer shrink store/latest --for 30m
    """
    from kingslayer.harness.bugs.shrink import run

    minutes_per_second = 1 / 60
    minutes = options.either(seconds, "minutes", minutes, minutes_per_second)
    log = partial(say, err=True)
    inapplicable_flag = "to" if exact else "store"
    if options.is_typed(inapplicable_flag):
        raise click.UsageError("--store works only with --exact, and --to only without it")
    anomaly_number = where.pop("anomaly", None)
    if kind and anomaly_number:
        raise click.UsageError("give either --kind or --anomaly")
    if exact:
        return _shrink_exact(folder, store, anomaly_number or kind, 60 * minutes, **where)
    with progress.shown(60 * minutes):
        shrunk = run.shrink(folder, to, log, kind=anomaly_number or kind, minutes=minutes, keeps_rare=True, **where)
    output.lines(shrunk.rates)
    if shrunk.test is None:
        say("The anomaly did not appear again, so nothing was removed. The stored run still proves it.")
        say(f"test of the whole run, which may pass although the bug is there: {shrunk.whole_run}")
        return 3
    say(f"test: {shrunk.test}")
    say(f"next: commit it, fix the bug, and type: {command_line(['kingslayer', 'replay', shrunk.test])}")
    return 130 if shrunk.is_stopped else 0


def _shrink_exact(folder: Path, store: Path, kind: str | int, seconds: float, jobs: int, scheduler: str) -> int:
    """Search for a run's anomaly in the emulator, print the result, and return the exit code."""
    from kingslayer.harness.bugs.shrink import exact_search as search
    from kingslayer.harness.sandboxes.exact.choice import replay_command
    from kingslayer.harness.session.pool.place import ExecutorConfig

    executor = ExecutorConfig(jobs if options.is_typed("jobs") else 0, scheduler)  # with 0, the search chooses
    output.Console()  # creating it prints log messages from now on
    exact_run = search.find(folder, store, partial(say, err=True), kind=kind, seconds=seconds, executor=executor)
    if exact_run is None:
        say("The anomaly did not appear in the emulator. The stored run still proves it. Try a longer time with --for.")
        return 3
    say(f"exact run: {replay_command(exact_run)}")
    return 0


@click.command("triage")
@click.argument("folder", default=Path("store/latest-night"), type=click.Path(path_type=Path))
@click.option("--yes", is_flag=True, help="Mark all new bugs as known, without asking.")
@click.option("--ticket", default="", metavar="LINK", help="The link to your ticket. By default, the command asks.")
@click.option("--to", default=Path("regressions"), show_default=True, type=FOLDER, help="The folder of the cases.")
@click.option(
    "--known",
    "path",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Write no cases. Instead, add the bugs to this file, such as known.toml.",
)
@options.LOAD
def triage(folder: Path, yes: bool, path: Path | None = None, ticket: str = "", to: Path = Path("regressions")) -> None:
    """Mark new bugs of a night or a pytest session as known.

    It shows each new bug in FOLDER, by default the latest night, and asks. For pytest, give store/latest-session. You
    can also give a single run, or the file of a case.

    The mark is the line `known = "LINK"` in the bug's regression case. A bug without a case gets one, and the bug of a
    script is shrunk at once. A known bug does not fail later nights and sessions, and other bugs still do. See
    `kingslayer docs fix`.
    """
    from msgspec.structs import replace

    from kingslayer.harness.bugs import cases
    from kingslayer.harness.bugs.known import add_known
    from kingslayer.harness.session import triage as marks

    def link() -> str:
        if ticket or yes:
            return ticket
        return str(click.prompt("The link to its ticket", default="", show_default=False))

    if folder.is_file():
        case = cases.read_case(folder)
        if not case.known:
            cases.mark_known(case.path, link() or marks.NO_TICKET)
        say(one_line(f"known{' already' if case.known else ''}: {folder}"))
        say(one_line(f"  it excuses {case.bug.scope}"))
        return

    has_asked = False
    for finding in marks.new_findings(folder):
        known_file = path or marks.file_without_case(finding, folder)
        is_done = marks.is_listed(finding, known_file, folder, to) if known_file else marks.is_marked(finding, to)
        if is_done:
            continue
        has_asked = True
        details = filter(None, (finding.example, finding.resemblance, f"{finding.store}/report.html"))
        say("\n" + "\n  ".join(map(one_line, (finding.line(), *details))))
        if finding.is_unconditional:
            say("It cannot be marked, because its runs are gone. Repeat the night, and triage that.")
            continue
        if not (yes or click.confirm("Is it known from now on?")):
            continue

        if known_file:
            add_known(known_file, replace(finding, note=link()))
            say(f"added to {known_file}")
            if finding.bug:
                say(one_line(f"  it excuses {finding.bug.scope}"))
        else:
            for written in marks.accept(finding, to, link() or marks.NO_TICKET, partial(say, err=True)):
                say(one_line(f"known: {os.path.relpath(written)}"))
                say(one_line(f"  it excuses {cases.read_case(written).bug.scope}"))
    if not has_asked:
        say("There is no new bug.")
