"""The command `hunt`."""

from __future__ import annotations

from functools import partial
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
@options.budget("Total time for the hunt, including the time to shrink failing runs.", "1h")
@click.option(
    "--workload",
    default="",
    metavar="NAMES",
    shell_complete=complete,
    help="Choose only among these workloads, such as lock,register. `kingslayer workloads` lists them.",
)
@click.option(
    "--nemesis",
    "--faults",
    default="",
    metavar="FAULTS",
    shell_complete=complete,
    help="Choose only among these faults, such as partition,kill. You can also name scenarios, which are ready-made "
    "fault schedules. `kingslayer nemeses` lists both.",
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
    help="Folder to which the regression tests are written.",
)
@click.option(
    "--known",
    default=Path("known.toml"),
    show_default=True,
    type=click.Path(dir_okay=False, path_type=Path),
    help="File that lists the bugs you already know about. The hunt writes no test for them, and does not fail "
    "because of them. It also knows the cases that `kingslayer triage` has marked.",
)
@options.jobs("as many as free CPU and memory allow")
@options.SCHEDULER
@options.STORE
@options.AS_JSON
def hunt(system: str | None, seconds: float, store: Path, as_json: bool, **flags: Any) -> int:
    """Search a system for bugs, and write a regression test for each.

    A hunt tests the system in many runs, each with a random workload, random settings and random faults. When a run
    finds a new anomaly, the hunt shrinks that run: it looks for a smaller run that still shows the anomaly, and saves
    it as a case, which pytest runs.

    SYSTEM is the software to test, such as etcd or etcd:3.5.1. `kingslayer run --help` lists the other forms.

    If you give a setting such as --nodes or --rate, every run uses your value instead of a random one. To resume an
    interrupted hunt, run the same command again. See `kingslayer docs hunts`.

    \b
    Examples:
      kingslayer hunt etcd --for 1h
      kingslayer hunt etcd --workload lock --nemesis partition,kill --for 20m
    """
    import msgspec

    from kingslayer.harness.cluster.configure import read_options
    from kingslayer.harness.cluster.registry import default_system
    from kingslayer.harness.session import journal
    from kingslayer.harness.session.hunt import run_hunt
    from kingslayer.harness.session.pool.place import ExecutorConfig
    from kingslayer.harness.session.suite.hunted import Hunt
    from kingslayer.harness.session.suite.swarm import NONE
    from kingslayer.harness.session.views import files, terminal

    workloads = flags.pop("workload")
    faults = flags.pop("nemesis")
    values = read_options({key: flags[key] for key in OPTIONS if key in flags}, lambda option: option.flag)
    fault_names = split_names(faults)
    if faults and not fault_names:  # such as --nemesis none; an empty tuple would mean all faults
        fault_names = (NONE,)
    settings = Hunt(system or default_system(), split_names(workloads), fault_names, values)

    executor = ExecutorConfig(flags["jobs"] or 0, flags["scheduler"])
    log = partial(say, err=True)
    with progress.shown(seconds):
        result = run_hunt(settings, seconds, store, log, executor=executor, to=flags["to"], known_file=flags["known"])

    if as_json:
        say(msgspec.json.encode(result.findings()).decode())
        return result.exit_code
    say(f"\n{terminal.night_text(result)}")
    for attempt in result.tried:
        test = f"test: {attempt.test}" if attempt.test else f"no test; the run is {attempt.store}"
        say("\n  ".join((attempt.title, *attempt.rates, test)) + "\n")
    say(f"results: {store / journal.LATEST / files.HTML}")
    if result.new:
        say(f"to mark bugs as known: kingslayer triage {command_line([store / journal.LATEST])}")
    return result.exit_code
