"""Output for GitHub Actions, whose runner obeys workflow commands in whatever a step prints.

Workflow commands are switched off while pytest prints the failures, so that a line from a server cannot act as one.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from kingslayer.text.printable import visible

_IN_MESSAGE: Final = str.maketrans({"%": "%25", "\n": "%0A"})
_IN_PROPERTY: Final = _IN_MESSAGE | str.maketrans({":": "%3A", ",": "%2C"})


def is_active() -> bool:
    """Return whether this process runs in a step of GitHub Actions."""
    return os.environ.get("GITHUB_ACTIONS") == "true"


def annotation(title: str, message: str, place: tuple[Path, int] | None = None) -> str:
    """Return an `::error` workflow command. `place` is (file, line), and is ignored outside the repository."""
    properties = {"title": title}
    workspace = Path(os.environ.get("GITHUB_WORKSPACE") or Path.cwd())
    if place:
        file, line = place
        if file.is_relative_to(workspace):
            properties |= {"file": file.relative_to(workspace).as_posix(), "line": str(line)}
    # `visible` escapes control characters. The tables then escape the separators of a workflow command.
    joined = ",".join(f"{name}={visible(value).translate(_IN_PROPERTY)}" for name, value in properties.items())
    return f"::error {joined}::{visible(message).translate(_IN_MESSAGE)}"


def inert(text: str) -> str:
    """Escape `::` and `##[` so that GitHub Actions does not run the text as a workflow command. No-op elsewhere."""
    # A leading "::" becomes ": :", and "##[" becomes "## [".
    return re.sub(r"(?m)(^[^\S\n]*:(?=:)|##(?=\[))", r"\1 ", visible(text)) if is_active() else text


def add_summary(markdown: str) -> None:
    """Append Markdown to the job summary, the file in $GITHUB_STEP_SUMMARY.

    Raises:
        OSError: its file cannot be written.
    """
    if path := os.environ.get("GITHUB_STEP_SUMMARY"):
        with Path(path).open("a", encoding="utf-8") as file:
            file.write(f"\n{markdown}")
