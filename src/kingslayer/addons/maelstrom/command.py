"""The command that tests programs that speak Maelstrom's protocol. It has Maelstrom's flags."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from kingslayer.addons.maelstrom.options import OPTIONS, Options
from kingslayer.addons.serve import command as serve
from kingslayer.api.errors import UsageError
from kingslayer.harness.cli import options, output
from kingslayer.options.config import RunConfig
from kingslayer.text.terminal import say

if TYPE_CHECKING:
    from kingslayer.history.verdict import Summary

_IGNORED_SWITCHES: Final = ("--no-ssh", "--leave-db-running", "--logging-json", "--strict-host-key-checking")
_IGNORED_VALUES: Final = ("--username", "--password", "--ssh-private-key")


def _ignored(command: options.Command) -> options.Command:
    """Accept the flags that Maelstrom has from Jepsen. They change nothing in a test."""
    for flag in (*_IGNORED_SWITCHES, *_IGNORED_VALUES):
        command = click.option(flag, is_flag=flag in _IGNORED_SWITCHES, hidden=True, expose_value=False)(command)
    return command


class _ListsFaults(click.Command):
    """A command whose help ends with the faults. Only that help pays for the import of all families."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        from kingslayer.addons.maelstrom.faults import possible

        with formatter.section("Faults"):
            formatter.write_text(", ".join(possible()))


@click.group("maelstrom")
def maelstrom() -> None:
    """Test programs that speak Maelstrom's protocol."""


maelstrom.add_command(serve.serve)


@maelstrom.command("test", cls=_ListsFaults)
@click.argument("args", nargs=-1)
@options.as_text(OPTIONS, workload="-w")
@click.option("-n", "--node", multiple=True, metavar="NAME", help="The name of one node, in place of --nodes.")
@click.option("--nodes-file", type=click.Path(path_type=Path), help="A file with the name of one node on each line.")
@options.budget("The same as --time-limit.")
@click.option("--test-count", default=1, metavar="N", type=click.IntRange(1), help="Try N seeds, until a run fails.")
@_ignored
@options.STORE
@options.AS_JSON
def test(
    node: tuple[str, ...], nodes_file: Path | None, test_count: int, store: Path, as_json: bool, **flags: Any
) -> int:
    """Run a program as the nodes of a cluster, and check it.

    The nodes read and write JSON lines, and kingslayer is their network. Each node gets ARGS as its arguments.
    """
    from msgspec.structs import replace

    from kingslayer.addons.maelstrom.run import run
    from kingslayer.text.text_files import read_text

    names = [*node, *(read_text(nodes_file, "give a file with one name on each line").split() if nodes_file else ())]
    flags["time_limit"] = options.either(flags.pop("seconds"), "time_limit", flags["time_limit"])
    chosen = Options.parse(flags | {"nodes": ",".join(names) or flags["nodes"]})
    if test_count == 1:
        summary = run(chosen, store, output.Console(as_json=as_json)).summary
        _say_last_line(summary, as_json)
        return summary.exit_code
    configs = (replace(chosen, seed=seed).config() for seed in range(chosen.seed, chosen.seed + test_count))
    return _until_one_fails(configs, store, as_json)


def _say_last_line(summary: Summary, as_json: bool) -> None:
    from kingslayer.addons.maelstrom.results import last_line

    if not as_json:
        say(f"\n{last_line(summary)}")


def _until_one_fails(configs: Iterable[RunConfig], store: Path, as_json: bool) -> int:
    """Do one run after the other and print its verdict. Return the exit code of the first that is not valid."""
    from kingslayer.harness.run.store import RunFolder
    from kingslayer.harness.session.pool.local_executor import LocalExecutor
    from kingslayer.harness.session.pool.pool import RunPool

    with RunPool(LocalExecutor(store, 1, shows_progress=True)) as pool:
        for outcome in pool.in_order(configs):
            summary = outcome.summary
            if as_json:
                output.json_result(summary)
            elif summary.store:
                output.result(summary, RunFolder(Path(summary.store)).history(), command=outcome.config.command())
            else:
                output.lines([outcome.line()])
            _say_last_line(summary, as_json)
            if summary.exit_code:
                return UsageError.exit_code if outcome.is_refused else summary.exit_code
        return 130 if pool.is_stopped else 0
