"""The command that shows runs in a browser."""

from __future__ import annotations

from pathlib import Path

import click

from kingslayer.api.errors import UsageError
from kingslayer.text.extras import install_extra
from kingslayer.text.terminal import say


@click.command("serve")
@click.argument("store", default="store", type=click.Path(path_type=Path))
@click.option("--host", default="127.0.0.1", show_default=True, metavar="ADDRESS", help="Address to listen on.")
@click.option(
    "--port",
    default=7380,
    show_default=True,
    metavar="N",
    type=click.IntRange(0, 65535),
    help="Port to listen on. 0 picks a free one.",
)
def serve(store: Path, host: str, port: int) -> None:
    """Show stored runs and runs in progress in a browser.

    STORE is the folder of the runs, by default `store`. Other machines need the token in the address that is printed.
    """
    try:
        from kingslayer.addons.serve.server import serve
    except ModuleNotFoundError as error:
        raise UsageError(
            f"`kingslayer serve` needs the Python package {error.name}, which is not installed", install_extra("serve")
        ) from error

    serve(store, host, port, lambda address: say(f"Open {address}\nCtrl-C ends the server."))
