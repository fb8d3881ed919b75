"""Commands that start clusters, and the one that removes what is left of them."""

from __future__ import annotations

import gc
import math
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from kingslayer.api.errors import HarnessError, UsageError
from kingslayer.harness.cli import options, output
from kingslayer.harness.cli.completion import complete
from kingslayer.options.click_types import in_range
from kingslayer.options.config import ADAPTABLE, DESCRIPTION, OPTIONS, RunConfig
from kingslayer.options.option import split_names
from kingslayer.options.settings_files import describes_workers
from kingslayer.platforms.needs import require_linux, require_posix
from kingslayer.text.printable import one_line
from kingslayer.text.terminal import say

if TYPE_CHECKING:
    from kingslayer.harness.run.observer import Result


@click.command("run")
@click.argument("system", required=False, shell_complete=complete)
@options.of_run()
@click.option(
    "--reads",
    metavar="KIND",
    help="Which kind of reads the clients send, such as serializable on etcd. Short for --option reads=KIND.",
)
@click.option(
    "--seeds",
    metavar="N",
    type=in_range(int, 1),
    help="Repeat the run with up to N different seeds, starting at --seed, and show the first run that finds an "
    "anomaly. Needs --backend simulated or --exact.",
)
@options.budget("Another way to set --time-limit. With --seeds, it limits the total time of all runs instead.")
@options.LOAD
@options.STORE
@options.AS_JSON
def run(system: str | None, store: Path, as_json: bool, seeds: int | None, seconds: float | None, **flags: Any) -> int:
    """Run a workload against a system under faults, and check the history.

    The command starts a cluster, sends it operations from concurrent clients, and injects faults. It then checks the
    recorded history for anomalies. The exit code is 0 if the history is valid, and 1 if it has an anomaly.

    \b
    SYSTEM is the software to test. It is one of:
      etcd                a built-in system; `kingslayer systems` lists them
      etcd:3.5.1          a specific version of a built-in system
      FILE.toml           a file that says how to start and talk to your server
      my_module:MySystem  a Python class of yours that starts your server

    Without SYSTEM, the file kingslayer.toml in the current folder is used. A TOML file can also describe your own
    programs that use a lock, a leader election or a job queue: see `kingslayer docs library-programs`.

    \b
    Examples:
      kingslayer run etcd
      kingslayer run etcd --workload lock --nemesis partition,kill --for 2m
    """
    gc.disable()  # modules live as long as the process, so the collector need never visit them
    from kingslayer.harness.cluster import testbeds
    from kingslayer.harness.session import search

    gc.freeze()
    gc.enable()
    if describes_workers(file := DESCRIPTION if system is None else system):
        return _run_workers(file, store, as_json, seconds, flags)

    if seeds is None:
        flags["time_limit"] = options.either(seconds, "time_limit", flags["time_limit"])
    if not options.is_typed("workload"):
        del flags["workload"]  # the default depends on the system and the scenario
    chosen = config(system, flags)
    console = output.Console(as_json=as_json)
    adaptable = [key for key in _untyped() if key != "time_limit" or seconds is None]
    chosen = replace(chosen, adapts=tuple(adaptable))

    if seeds is None:
        return _concluded(testbeds.run(chosen, store, console), as_json=as_json)
    result, tried = search.search_within(chosen, seeds, seconds or math.inf, store, console)
    if result is None:
        say(f'{{"verdict": "valid", "seed": {chosen.seed}, "seeds": {tried}}}' if as_json else "All runs are valid.")
        return 0
    return _concluded(result, as_json=as_json)


def _concluded(result: Result, *, as_json: bool) -> int:
    """Name the published bugs in a run's report and in the terminal, and return the run's exit code."""
    if result.summary.anomalies:
        from kingslayer.harness.bugs.tickets import store_published
        from kingslayer.reports.known import known_lines

        for line in known_lines(result.summary.anomalies, store_published(result)):
            say(one_line(line), err=as_json, bold=True)  # with --json, stdout has only the verdict
    return result.summary.exit_code


def _run_workers(file: str, store: Path, as_json: bool, seconds: float | None, flags: dict[str, Any]) -> int:
    """Test the programs of a description. Only the flags that the user has typed replace its keys."""
    from kingslayer.harness.subjects import DESCRIPTIONS

    if typed := [name for name in ("seeds", "reads") if options.is_typed(name)]:
        raise UsageError(
            f"--{typed[0]} cannot be used with {file}, which tests worker programs (it has a [workers] table)",
            f"leave out --{typed[0]}",
        )
    given = {key: value for key, value in flags.items() if options.is_typed(key)}
    if seconds is not None:
        given["time_limit"] = options.either(seconds, "time_limit", flags["time_limit"])
    described = DESCRIPTIONS["workers"](file, _values(given), lambda option: option.flag)
    return described.run(store, output.Console(as_json=as_json)).summary.exit_code


def config(system: str | None, flags: dict[str, Any]) -> RunConfig:
    """Return the configuration that the flags of `run` describe."""
    from kingslayer.harness.cluster.configure import configure
    from kingslayer.harness.cluster.registry import default_system
    from kingslayer.harness.cluster.testbeds import default_workload
    from kingslayer.nemesis.schedule.run_plan import check_points

    values = _values(flags)
    values.setdefault("nemesis", () if values["schedule"] else ("common",))
    values["options"] |= {"reads": flags["reads"]} if flags["reads"] else {}
    system = default_system() if system is None else system
    config = configure(system, values)
    if "workload" not in values:
        with suppress(HarnessError):  # the run checks the system and its options, and explains more
            config = configure(system, values | {"workload": default_workload(config)})
    check_points(config)
    return config


def _untyped() -> tuple[str, ...]:
    """Return the options that may adapt, because the user has not typed them.

    The values do not show that, since click fills in the defaults.
    """
    return tuple(key for key in ADAPTABLE if not options.is_typed(key))


def _values(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of those flags that are options of a run, by key."""
    from kingslayer.harness.cluster.configure import read_options

    return read_options({key: flags[key] for key in OPTIONS if key in flags}, lambda option: option.flag)


@click.command("campaign")
@click.argument("systems", metavar="SYSTEM...|FILE.toml", nargs=-1, required=True, shell_complete=complete)
@click.option(
    "--workload", "workloads", default="", metavar="NAMES", help="Workloads, such as lock,register. By default all."
)
@click.option(
    "--nemesis",
    "--faults",
    "nemeses",
    multiple=True,
    metavar="FAULTS",
    default=("none", "partition,pause,kill"),
    show_default=True,
    help="Faults to inject, as for `run`. Repeat the option to get one row for each choice.",
)
@click.option(
    "--seeds",
    show_default="1; with --for, no limit",
    metavar="N",
    type=in_range(int, 1),
    help="Number of runs in each row.",
)
@options.budget("No run starts after this time.")
@click.option("--seed", default=0, show_default=True, metavar="N", help="Seed of the first run in each row.")
@options.of_run(without=("workload", "nemesis", "seed", "schedule"), time_limit=30.0)
@options.jobs("1; for simulated runs, one for each CPU")
@options.SCHEDULER
@options.STORE
@options.AS_JSON
def campaign(
    systems: tuple[str, ...], workloads: str, nemeses: tuple[str, ...], store: Path, as_json: bool, **flags: Any
) -> int:
    """Run many combinations of systems, workloads and faults.

    Each combination of a SYSTEM, a workload and a choice of faults is one row of the results. If the campaign is
    interrupted, the same command resumes it.

    In place of systems, you can give a FILE.toml that lists the combinations. Such a "night" tolerates a few runs
    that could not be judged. Known bugs fail neither form. See `kingslayer docs hunts`.
    """
    import msgspec

    from kingslayer.harness.session.night import run_campaign
    from kingslayer.harness.session.outcome import Outcome, combination
    from kingslayer.harness.session.pool.local_executor import usual_jobs
    from kingslayer.harness.session.pool.place import ExecutorConfig
    from kingslayer.harness.session.result import SessionResult
    from kingslayer.harness.session.sources.combinations import combinations, with_obtainable_versions
    from kingslayer.harness.session.views import files, terminal
    from kingslayer.harness.session.views import rows as table

    if any(map(_is_night, systems)):
        return _night(systems, store, as_json, flags)
    rows = combinations(systems, split_names(workloads), [*map(split_names, nemeses)], _values(flags))
    rows = [replace(row, adapts=_untyped()) for row in with_obtainable_versions(rows)]
    if not rows:
        what = (
            f"no workload can test {', '.join(systems)}: each workload needs operations that the system does not offer"
        )
        raise UsageError(
            what,
            "`kingslayer systems` shows what each system offers, and `kingslayer workloads` what each workload needs",
        )
    row_order = [*map(combination, rows)]

    def in_order(result: SessionResult) -> list[Outcome]:
        return sorted(result.of_search, key=lambda outcome: (row_order.index(outcome.combination), outcome.config.seed))

    def report(result: SessionResult) -> None:
        if result.rows and not as_json:
            table.show(table.rows(in_order(result)))
        try:
            if result.rows:
                say(f"grid: {files.write_campaign_page(store, result)}", err=True)
        except HarnessError as error:  # the verdicts stand
            output.warn(f"the page of results was not written: {error}")
        for line in (*terminal.new_lines(result), *terminal.case_lines(result)):
            say(line, err=True)

    executor = ExecutorConfig(flags["jobs"] or usual_jobs(rows), flags["scheduler"])
    result = run_campaign(rows, flags["seeds"], flags["seconds"], store, executor, partial(say, err=True), report)
    if as_json:
        say(msgspec.json.encode(table.rows(in_order(result))).decode())
    if not result.is_finished:
        say("Interrupted. The same command resumes the campaign, and repeats runs that were cut short.", err=True)
    elif rows_without_run := len({*row_order}) - len(result.rows):
        output.warn(f"the time budget ran out before {rows_without_run} of {len({*row_order})} rows had a run")
    return result.exit_code


def _is_night(word: str) -> bool:
    """Return whether a word names the file of a night. A TOML file with [server] is a description instead."""
    from kingslayer.options.settings_files import read_toml

    return word.endswith(".toml") and not (Path(word).is_file() and "server" in read_toml(Path(word), dict[str, Any]))


def _night(words: tuple[str, ...], store: Path, as_json: bool, flags: dict[str, Any]) -> int:
    """Do the campaign that a file describes, and return the exit code."""
    import msgspec

    from kingslayer.harness.session import journal
    from kingslayer.harness.session.night import run_night
    from kingslayer.harness.session.views import files, rows, terminal

    if len(words) > 1 or not words[0].endswith(".toml"):
        raise UsageError(
            "a TOML file that describes a whole campaign cannot be combined with other files or systems",
            "give only that file, and list the systems in it; see `kingslayer docs hunts`",
        )
    context = click.get_current_context()
    typed_flags = {param.opts[0] for param in context.command.params if options.is_typed(param.name or "")}
    if forbidden := sorted(typed_flags - {"systems", "--for", "--jobs", "--scheduler", "--store", "--json"}):
        raise UsageError(
            f"{forbidden[0]} cannot be used when a file describes the campaign", f"set the option in {words[0]} instead"
        )

    log = partial(say, err=True)
    result = run_night(Path(words[0]), store, log, flags["jobs"], flags["scheduler"], flags["seconds"])
    if as_json:
        say(msgspec.json.encode(result.findings()).decode())
    else:
        rows.show([replace(row, replay="") for row in result.rows])
        say(f"\n{terminal.night_text(result)}\nresults: {store / journal.LATEST / files.HTML}")
        for line in terminal.next_steps(result, store / journal.LATEST):
            say(line)
    return result.exit_code


@click.command("clean")
@options.of_run("hosts")
def clean(hosts: str) -> None:
    """Remove containers, networks and folders of killed runs, and the images of exact runs.

    With --hosts, remove instead what runs have left on these machines, and the systems that they have installed there.
    """
    require_posix("kingslayer clean")
    if hosts:
        require_linux("the backend ssh")
        from kingslayer.clusters.backends.choice import backend_on

        removed, kept = backend_on(hosts).clean()
    else:
        from kingslayer.clusters.backends.leftovers import clean
        from kingslayer.harness.sandboxes.exact import images

        output.Console()  # creating it prints log messages from now on
        removed, kept = clean()
        removed = [*removed, *images.clean()]
    for name in removed:
        say(f"removed {name}")
    for name in kept:
        say(f"kept {name}, because its run is active")
    if not removed and not kept:
        say("nothing to remove", err=True)
