"""Prints to the terminal, with control characters in untrusted text escaped."""

from __future__ import annotations

import os
import shutil
import sys
from typing import Any

import click

from kingslayer.text.printable import visible
from kingslayer.text.progress import erase


def columns() -> int:
    """Return the width of the window in characters; 100 if the output goes to a file."""
    return max(40, shutil.get_terminal_size((100, 24)).columns)


def say(text: object = "", *, err: bool = False, **style: Any) -> None:
    """Print text. Only the colours in `style` control the terminal, and nothing that the text contains.

    If the text cannot be printed, the command goes on: its exit code still tells the verdict. For example,
    `kingslayer check … | head -1` closes the pipe early.

    Args:
        text: to print.
        err: print it on stderr.
        style: arguments of click.style.
    """
    erase()
    shown = visible(str(text))
    try:
        click.echo(click.style(shown, **style) if style and not os.environ.get("NO_COLOR") else shown, err=err)
    except OSError as error:
        os.dup2(os.open(os.devnull, os.O_WRONLY), (sys.stderr if err else sys.stdout).fileno())
        if not isinstance(error, BrokenPipeError):
            say(f"warning: cannot print the result: {error.strerror}", err=True, fg="yellow")
