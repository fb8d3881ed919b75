"""Finds the paths of this machine in a description's commands, variables and configuration files."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from kingslayer.clusters.backends.subnets import NODES_MAX
from kingslayer.clusters.systems.described import templates
from kingslayer.clusters.systems.described.templates import Values

_SEPARATORS: Final = re.compile(r"""[\s=:,;'"()<>\[\]]+""")
_SEPARATORS_BUT_SPACES: Final = re.compile(r"""[\n=:'"]+""")
_COMMENT: Final = re.compile(r"^[ \t]*(?:#(?!!)|;|//\s|--\s).*|[ \t]#[ \t].*|<!--(?s:.*?)-->", re.MULTILINE)
"""Comments of shells and of the usual configuration formats. A path in a comment grants nothing."""


def named_paths(texts: Iterable[str], values: Values) -> list[Path]:
    """Return the absolute paths in templates that exist here. `values` are the placeholders that all nodes share."""
    nodes: list[Values] = [
        {**values, "name": f"n{number}", "index": number, "index0": number - 1} for number in range(1, NODES_MAX + 1)
    ]
    words = set()
    for commented in texts:
        text = _COMMENT.sub("", commented)
        # Addresses and folders are not known yet. No path has a NUL, so a word with one of them is dropped.
        unknown = dict.fromkeys(templates.names_in(text), "\0")
        # Split before and after filling: {here} may have a space, and an option may have several paths.
        for piece in (text, *_SEPARATORS.split(text)):
            variants = [values] if templates.names_in(piece) <= values.keys() else nodes
            for filled in {templates.fill(piece, {**unknown, **variant}) for variant in variants}:
                words.update([filled, *_SEPARATORS.split(filled), *_SEPARATORS_BUT_SPACES.split(filled)])

    # A Java class path names a folder as lib/*, and a URL has further slashes, as in file:///etc.
    paths = {Path("/", word.removesuffix("/*").lstrip("/")) for word in words if word.startswith("/")}
    return sorted(filter(os.path.exists, paths))
