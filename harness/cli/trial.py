"""The command that tries a system before its first run."""

from __future__ import annotations

import textwrap
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from kingslayer.harness.cli import options, output
from kingslayer.harness.cli.completion import complete
from kingslayer.text.printable import visible
from kingslayer.text.terminal import say

if TYPE_CHECKING:
    from kingslayer.harness.cluster.trial.calls import TrialCalls
    from kingslayer.harness.cluster.trial.origins import Origin

_COLUMNS = 100
_TESTED: Final = "promises that the suite tests (`kingslayer docs promises` says how to withdraw one)"
_UNTESTED: Final = "promises that it does not test"
_INDENT = 9


@click.command("try")
@click.argument("system", required=False, shell_complete=complete)
@options.of_run("backend", "options")
@click.option(
    "--nodes", type=click.IntRange(1, 9), help="Number of nodes. Give 1 if your client connects to all nodes."
)
@click.option(
    "--store",
    default=Path("store"),
    show_default=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="Folder in which the servers' logs are kept, under try/.",
)
def trial(system: str | None, nodes: int | None, store: Path, **flags: Any) -> int:
    """Find mistakes in a system's description or client code.

    This starts three nodes of SYSTEM (see `kingslayer run`), finds out which of them serve, calls each method of each
    facet, provokes its refusals, and drops requests and replies to see whether the clients send anything twice. It
    takes a few seconds, and leaves only the servers' logs behind. Then it lists what the system promises.
    """
    from msgspec.structs import replace

    from kingslayer.api.errors import ContractError
    from kingslayer.api.system_info import info_of
    from kingslayer.harness.cluster.configure import configure
    from kingslayer.harness.cluster.registry import default_system, find_system, node_count
    from kingslayer.harness.cluster.trial.run import NODES, promised, try_system

    system = default_system() if system is None else system
    count = nodes or node_count(system)
    config = configure(system, flags | {"nodes": count or NODES, "seed": 0})
    info = info_of(find_system(config.system))
    if not nodes and info.clients_ask_all:
        config = replace(config, nodes=info.nodes_min)  # more nodes would hide that a request was lost
    elif not count:
        config = replace(config, nodes=max(NODES, info.nodes_min))

    tried = try_system(config, output.Console(), store / "try")
    output.lines(line for calls in tried for line in describe(calls))
    count = sum(len(mistakes) for calls in tried for mistakes in calls.mistakes.values())
    say()
    if count:
        say(f"{count} {'mistake' if count == 1 else 'mistakes'} found", fg="red", bold=True)
        return ContractError.exit_code
    output.lines(_promise_lines(promised(config)))
    say("no mistake found", fg="green", bold=True)
    return 0


def describe(calls: TrialCalls) -> Sequence[str]:
    """Return what was found about one facet, as lines of text."""
    good = [method for method, mistakes in calls.mistakes.items() if not mistakes]
    lines = ["", calls.name, *_wrapped("ok", ", ".join(good))]
    if refusals := [method for method in good if method in calls.refusals]:
        lines += _wrapped("ok", f"refusals of {', '.join(refusals)}")
    lines += [line for text in calls.proved for line in _wrapped("ok", text)]
    for method, mistakes in calls.mistakes.items():
        for mistake in dict.fromkeys(mistakes):
            lines += _wrapped("WRONG", f"{method} {mistake.text}")
            lines += [" " * _INDENT + visible(line) for line in mistake.exchange]
            lines += textwrap.indent(mistake.traceback, " " * _INDENT).splitlines()
    return [*lines, *(line for text in calls.skipped for line in _wrapped("-", text))]


def _promise_lines(promised: Mapping[Origin, str]) -> list[str]:
    """Return the promises that the suite tests, and then the others, each group below its reason."""
    tested: dict[str, list[str]] = defaultdict(list)
    untested: dict[str, list[str]] = defaultdict(list)
    for (promise, is_made, why), obstacle in promised.items():
        if not is_made:
            untested[why] += _wrapped("-", promise.sentence)
        elif obstacle:
            tested[why] += _wrapped("-", f"{promise.sentence}. Not tested: {obstacle}")
        elif promise.is_discovered:
            tested[why] += _wrapped("", f"{promise.sentence} (if a run shows that it applies)")
        else:
            tested[why] += _wrapped("", promise.sentence)

    lines = []
    for heading, groups in ((_TESTED, tested), (_UNTESTED, untested)):
        if groups:
            lines += [heading, *(line for why, group in groups.items() for line in (f"  {why}:", *group)), ""]
    return lines


def _wrapped(status: str, text: str) -> list[str]:
    """Return a message as wrapped lines, with a status such as "ok" in the margin of the first."""
    margin = f"  {status}".ljust(_INDENT)
    head, *quoted = text.splitlines() or [""]  # further lines are a program's output
    lines = textwrap.wrap(head, _COLUMNS, initial_indent=margin, subsequent_indent=" " * _INDENT)
    return lines + [" " * _INDENT + line for line in quoted]
