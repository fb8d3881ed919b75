"""Commands for what was found: `shrink` makes a test of it, and `triage` marks it as known."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import click

from kingslayer.api.errors import UsageError
from kingslayer.harness.cli import options, output
from kingslayer.options.click_types import in_range
from kingslayer.text import progress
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
@options.budget("How long to keep shrinking. After this time, no new run is started.", "10m")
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
@options.STORE
def shrink(
    folder: Path, to: Path, kind: str, seconds: float, minutes: float, exact: bool, store: Path, **where: Any
) -> int:
    """Turn a run that found an anomaly into a small regression test.

    FOLDER is the folder in which that run is stored, such as store/latest.

    The command runs the system many times. First it injects the faults that came just before the anomaly, and varies
    them until the anomaly appears reliably. Then it removes the faults, nodes, clients and options that are not needed
    to reproduce the anomaly. Finally it saves the reduced run as a pytest test.

    If the anomaly cannot be reproduced, no test is written, and the exit code is 3. If you press Ctrl-C, the command
    writes a test for the best reproduction that it has found so far. See `kingslayer docs how-to-shrink`.

    \b
    Example:
      kingslayer shrink store/latest --for 30m
    """
    from kingslayer.harness.batch.shrink import run

    minutes, tell = options.either(seconds, "minutes", minutes, 1 / 60), partial(say, err=True)
    if options.is_typed("to" if exact else "store"):
        raise click.UsageError("--store works only with --exact, and --to only without it")
    if exact:
        return _shrink_exact(folder, store, kind, 60 * minutes, **where)
    with progress.shown(60 * minutes):
        found = run.shrink(folder, to, tell, kind=kind, minutes=minutes, **where)
    output.lines(found.rates)
    if found.test is None:
        say("The anomaly did not appear again, so there is no test. The stored run still proves it.")
        return 3
    say(f"test: {found.test}")
    return 130 if found.is_stopped else 0


def _shrink_exact(folder: Path, store: Path, kind: str, seconds: float, jobs: int, scheduler: str) -> int:
    from kingslayer.harness.batch.place import ExecutorConfig
    from kingslayer.harness.batch.shrink import exact_search as search
    from kingslayer.harness.exact.choice import replay_command

    executor = ExecutorConfig(jobs if options.is_typed("jobs") else 0, scheduler)
    output.Console()  # shows what it waits for
    found = search.find(folder, store, partial(say, err=True), kind=kind, seconds=seconds, executor=executor)
    if found is None:
        say("The anomaly did not appear in the emulator. The stored run still proves it. Try a longer time with --for.")
        return 3
    say(f"exact run: {replay_command(found)}")
    return 0


@click.command("triage")
@click.argument("folder", default=Path("store/latest-night"), type=FOLDER)
@click.option("--yes", is_flag=True, help="Mark all new findings as known, without asking.")
@click.option(
    "--known",
    "path",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Add the findings to this file. By default, to the file that the night used.",
)
def triage(folder: Path, yes: bool, path: Path | None = None) -> None:
    """Mark new findings of a night or a pytest session as known.

    It shows each new finding in FOLDER, by default the latest night, and asks. For pytest, give store/latest-session.
    Known findings go into known.toml, and do not fail later nights and sessions.
    """
    import msgspec

    from kingslayer.compat.format_version import decoded
    from kingslayer.harness.batch.night.formats import JSON
    from kingslayer.harness.batch.night.known import add_known, read_known
    from kingslayer.harness.batch.night.results import Results
    from kingslayer.harness.batch.sessions.overview import Overview
    from kingslayer.harness.batch.sessions.record import RECORD, read_record
    from kingslayer.harness.run import stored_paths

    if (folder / RECORD).exists():
        results, path = Overview([read_record(folder.resolve())]).results, path or Path("known.toml")
    else:
        try:
            results = decoded(stored_paths.file_inside(folder, JSON).read_bytes(), Results, folder / JSON)
        except (OSError, msgspec.DecodeError) as error:
            raise UsageError(
                f"cannot read the results of a campaign or hunt from {folder}: {error}",
                "give a folder such as store/latest-night or store/latest-session",
            ) from None
    try:
        path = path or stored_paths.known_file(folder, results.known_file)
    except OSError as error:
        raise UsageError(f"{folder / JSON}: {error}", "name the file of known findings with --known") from None
    known = [(each.key, each.signature) for each in read_known(path)]
    new = [each for each in results.new if (each.key, each.signature) not in known]
    for each in new:
        say(f"\n{each.title} ({each.hits} of {each.runs})\n  {each.example}\n  {each.store}/report.html")
        if yes or click.confirm("Is it known from now on?"):
            note = "" if yes else click.prompt("A note, such as a link to its issue", default="", show_default=False)
            add_known(path, msgspec.structs.replace(each, note=note))
            say(f"added to {path}")
    if not new:
        say("There is no new finding.")
