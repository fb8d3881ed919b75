"""The command `kingslayer report`."""

from __future__ import annotations

from pathlib import Path

import click

from kingslayer.harness.cli import output
from kingslayer.text.printable import one_line
from kingslayer.text.terminal import say


@click.command("report")
@click.argument("folders", metavar="FOLDER...", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option(
    "--output",
    "target",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="The folder for the page of pytest sessions. Default: the session's own, or all-sessions for several.",
)
def report(folders: tuple[Path, ...], target: Path | None) -> None:
    """Write the HTML report of a run or of pytest sessions, and print its path.

    FOLDER is the folder of a run, such as store/latest, or of a pytest session. A store stands for its newest session.
    Several sessions, such as the shards of a CI job, get one page together.
    """
    from kingslayer.harness.session.record import sessions_in
    from kingslayer.harness.stored_runs import report

    if target or len(folders) > 1 or sessions_in(folders[0]):
        from kingslayer.harness.session.views import files

        path = files.report(folders, target, output.warn)
    else:
        path = report(folders[0], output.warn)
    say(one_line(str(path)))
