"""The command `kingslayer replay`."""

from __future__ import annotations

from pathlib import Path

import click

from kingslayer.harness.cli import options, output
from kingslayer.options.click_types import NumberRange
from kingslayer.text.printable import one_line
from kingslayer.text.terminal import say


class _Unjudged(output.Console):
    def verdict(self, found: object) -> None:
        """Print nothing: the history of a frozen run is cut off."""


@click.command("replay")
@click.argument("path", metavar="RUN", type=click.Path(path_type=Path))
@click.option(
    "--until",
    metavar="SECONDS",
    type=NumberRange(0.2),
    help="Stop at this time of the history, to a tenth of a second, and keep each node's files, log and stacks.",
)
@options.STORE
def replay(path: Path, until: float | None, store: Path) -> int:
    """Repeat an exact run, and compare the two histories.

    RUN is the folder of a run with --exact, or its file from `kingslayer export --to exact`. If the histories are
    identical, the exit code is that of the verdict; with --until it is 0.
    """
    from kingslayer.harness.exact.tools import require_host

    require_host()
    from kingslayer.harness.batch.scratch import scratch_folder
    from kingslayer.harness.exact import export, frozen, replay

    console = output.Console() if until is None else _Unjudged()
    with scratch_folder() as scratch:
        stored = export.unpack(path, Path(scratch.path)) if path.is_file() else replay.read(path)
    result, comparison = replay.replay(stored, store, console, until)
    say(comparison, bold=True)
    if until is None:
        return result.summary.exit_code
    say(one_line(f"the nodes at that moment: {result.folder.path / frozen.FOLDER}"))
    return 0
