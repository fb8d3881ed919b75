"""The command `hunt`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from kingslayer.harness.cli import options
from kingslayer.harness.cli.completion import complete
from kingslayer.options.config import OPTIONS
from kingslayer.options.option import split_names
from kingslayer.text import progress
from kingslayer.text.quoting import command_line
from kingslayer.text.terminal import say


@click.command("hunt")
@click.argument("system", required=False, shell_complete=complete)
@options.budget("Time budget of the whole hunt, including shrinking.", "1h")
@click.option("--workload", default="", metavar="NAMES", shell_complete=complete, help="Use only these workloads.")
@click.option(
    "--nemesis",
    "--faults",
    default="",
    metavar="FAULTS",
    shell_complete=complete,
    help="Use only these faults and scenarios (ready-made schedules). `kingslayer nemeses` lists both.",
)
@options.of_run(
    without=("workload", "nemesis", "schedule"),
    chosen=("nodes", "time_limit", "concurrency", "rate", "op_timeout", "interval"),
)
@click.option(
    "--to",
    default=Path("regressions"),
    show_default=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="Folder for the regression tests.",
)
@click.option(
    "--known",
    default=Path("known.toml"),
    show_default=True,
    type=click.Path(dir_okay=False, path_type=Path),
    help="File of known findings, which get no test and do not fail the hunt.",
)
@options.jobs("as many as free CPU and memory allow")
@options.SCHEDULER
@options.STORE
@options.AS_JSON
def hunt(system: str | None, seconds: float, store: Path, as_json: bool, **flags: Any) -> int:
    """Search a system for bugs, and write a regression test for each.

    The hunt does many runs, each with a random workload, random settings and random faults. It then shrinks each new
    finding (a suspected bug) to a pytest test. SYSTEM is as for `kingslayer run`.

    A setting such as --nodes or --rate applies to every run. If the hunt is interrupted, the same command resumes it.
    See docs/how-to-hunt.md.
    """
    import msgspec

    from kingslayer.harness.batch.hunt import run
    from kingslayer.harness.batch.hunt.chooser import NONE, Hunt
    from kingslayer.harness.batch.night import formats, journal
    from kingslayer.harness.batch.place import Place
    from kingslayer.harness.subjects.cluster.configure import read_options
    from kingslayer.harness.subjects.cluster.registry import default_system

    workloads, faults = flags.pop("workload"), flags.pop("nemesis")
    values = read_options({key: flags[key] for key in OPTIONS if key in flags}, lambda option: option.flag)
    chosen = Hunt(
        system or default_system(), split_names(workloads), split_names(faults) or (NONE,) * bool(faults), values
    )
    place, tell = Place(flags["jobs"] or 0, flags["scheduler"]), lambda line: say(line, err=True)
    with progress.shown(seconds):
        results = run.run_hunt(chosen, seconds, store, tell, place=place, to=flags["to"], known_file=flags["known"])
    if as_json:
        say(msgspec.json.encode(results).decode())
        return results.exit_code
    say(f"\n{formats.text(results)}")
    for each in results.tried:
        test = f"test: {each.test}" if each.test else f"no test; the run is {each.store}"
        say("\n  ".join((each.title, *each.rates, test)) + "\n")
    say(f"results: {store / journal.LATEST / formats.HTML}")
    if results.new:
        say(f"to mark findings as known: kingslayer triage {command_line([store / journal.LATEST])}")
    return results.exit_code
