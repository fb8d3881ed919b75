"""The command `kingslayer replay`."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from kingslayer.harness.cli import options, output
from kingslayer.options.click_types import NumberRange
from kingslayer.text.printable import one_line
from kingslayer.text.terminal import say

if TYPE_CHECKING:
    from kingslayer.harness.run.observer import Result


class _Console(output.Console):
    def verdict(self, found: Result) -> None:
        """Print nothing for a replay that was frozen or stopped: its beginning may be valid, and its end not."""
        if not found.summary.interrupted:
            super().verdict(found)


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
    from kingslayer.harness.replays import export, replay
    from kingslayer.harness.subjects.cluster.sandboxed import frozen

    with scratch_folder() as scratch:
        stored = export.unpack(path, Path(scratch.path)) if path.is_file() else replay.read(path)
    result, comparison = replay.replay(stored, store, _Console(), until)
    say(comparison, bold=True)
    if until is None:
        return result.summary.exit_code
    say(one_line(f"the nodes at that moment: {result.folder.path / frozen.FOLDER}"))
    return 0
