"""Recognizes the regression tests in Python that `shrink` wrote before 0.6.0."""

from __future__ import annotations

import re
from typing import Final

_MARK: Final = "`kingslayer shrink` wrote this test."


def is_old_regression(docstring: str) -> bool:
    """Return whether `shrink` wrote the module that has this docstring."""
    return _MARK in docstring


def nodes_of(docstring: str) -> int | None:
    """Return the size of the cluster that an old regression test needs; None for other tests."""
    # After the mark, the docstring has the pytest command that runs the test.
    size = re.search(r" --cluster=([1-9]\d?)\b", docstring.partition(_MARK)[2])
    return int(size[1]) if size else None
