"""Passes the results of installing a system from the caller of a sandbox to the kingslayer inside it.

A sandbox has no Docker and no registry, and its libraries differ from the caller's. So the caller installs the system,
and records the result of each function that depends on its machine. Inside the sandbox, these functions return the
recorded results.
"""

from __future__ import annotations

import functools
import os
import pickle
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

VARIABLE: Final = "KINGSLAYER_ANSWERS"
"""Inside a sandbox, it names the file with the answers. Client processes inherit it."""

Answers = dict[str, Any]
_recordings: list[Answers] = []


def answered_by_caller(function: Callable[P, T]) -> Callable[P, T]:
    """Decorate a function that works only on the caller's machine. Its arguments must have a stable `repr`."""

    @functools.wraps(function)
    def asked(*args: P.args, **kwargs: P.kwargs) -> T:
        key = f"{function.__qualname__}{args!r}{kwargs!r}"
        callers_answers = _read(os.environ.get(VARIABLE, ""))
        result: T = callers_answers[key] if key in callers_answers else function(*args, **kwargs)
        for answers in _recordings:
            answers[key] = result
        return result

    return asked


@contextmanager
def recorded() -> Iterator[Answers]:
    """Collect the results of all `answered_by_caller` functions that the block calls."""
    _recordings.append({})
    try:
        yield _recordings[-1]
    finally:
        _recordings.pop()


def encode(answers: Answers) -> bytes:
    """Return the content of the file that VARIABLE names."""
    return pickle.dumps(answers, protocol=5)


@functools.cache
def _read(name: str) -> Answers:
    found: Answers = pickle.loads(Path(name).read_bytes()) if name else {}  # noqa: S301 - the caller wrote it
    return found
