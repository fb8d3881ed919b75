"""The changes that watches delivered, in columns. There may be twenty times as many changes as operations."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import cython

FITS = 1
"""Returned by `flatten` if every change is well-formed."""

MALFORMED = 2
"""Plus the number of a watch: returned by `flatten` if that watch delivered a malformed change."""

DELETED = 0
UNTOLD = 1
"""Numbers of values: a deletion, and a value that the watch does not report."""


def flatten(
    watches: list[Any],
    keys: dict[Any, int],
    names: dict[Any, int],
    name_of: Callable[[Any], Any],
    revision: cython.longlong[::1],
    key: cython.longlong[::1],
    name: cython.longlong[::1],
) -> int:
    """Write the parts of all changes into columns. A change is [revision, key, value] or [revision, key].

    Args:
        watches: for each watch, the list of its changes.
        keys: the numbers of keys. New keys are added.
        names: the numbers of values, by their hashable forms. New values are added.
        name_of: returns the hashable form of a value, which is equal for equal values.
        revision: room for the revisions of all changes.
        key: room for the numbers of their keys.
        name: room for the numbers of their values.

    Returns:
        FITS, or MALFORMED + the number of a watch.
    """
    at: cython.Py_ssize_t = 0
    watch: cython.Py_ssize_t
    changes: list
    change: list
    for watch in range(len(watches)):
        changes = watches[watch]
        for raw_change in changes:
            if type(raw_change) is not list:
                return MALFORMED + watch
            change = raw_change
            size: cython.Py_ssize_t = len(change)
            if size < 2 or size > 3 or type(change[0]) is not int or type(change[1]) is not str:
                return MALFORMED + watch
            try:
                revision[at] = change[0]
            except OverflowError:
                return MALFORMED + watch

            number = keys.get(change[1])
            if number is None:
                number = len(keys)
                keys[change[1]] = number
            key[at] = number

            if size == 2:
                name[at] = UNTOLD
            else:
                value = change[2]
                if type(value) is not int and type(value) is not str and value is not None:
                    value = name_of(value)
                number = names.get(value)
                if number is None:
                    number = len(names)
                    names[value] = number
                name[at] = number
            at += 1
    return FITS
