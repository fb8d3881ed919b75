"""Checks of what a user chooses for a system: its version, and the values of its options."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from kingslayer.api.errors import UsageError

VERSION: Final = r"\d+\.\d+\.\d+(?:[-+][\w.+-]+)?"
"""A regular expression for the version of a release or a build, such as 3.7.0-alpha.0."""


def numbers(version: str) -> tuple[int, ...]:
    """Return the numbers by which versions are ordered: (3, 7, 0) for 3.7.0-alpha.0."""
    return tuple(map(int, re.split("[-+]", version)[0].split(".")))


def choose_release(version: str, versions: Sequence[str], oldest: str, system: str) -> str:
    """Return the version of a server that was asked for, if there may be such a release.

    Args:
        version: what the user typed, or what a build has told.
        versions: the tested versions.
        oldest: every release from this one on is accepted, too; "" accepts none.
        system: its name, for the message.

    Raises:
        UsageError: it is not a version, or too old.
    """
    if version in versions:
        return version
    others = f", give the full number of any release from {oldest} on" if oldest else ""
    hint = f"choose one of {', '.join(versions)}{others}, or test your own build with --binary FILE or --image NAME"
    if not (oldest and re.fullmatch(VERSION, version)):
        raise UsageError(f"{system} {version} is not a known version", hint)
    if numbers(version) < numbers(oldest):
        raise UsageError(f"{system} {version} is too old: kingslayer supports {oldest} and later", hint)
    return version


def choose_version(version: str, versions: Sequence[str], system: str) -> str:
    """Return the version that was asked for; the newest one for "".

    Args:
        version: what the user typed.
        versions: the known versions, the newest last.
        system: its name, for the message.

    Raises:
        UsageError: the version is not known.
    """
    if version and version not in versions:
        raise UsageError(f"kingslayer knows no version {version} of {system}", f"known versions: {', '.join(versions)}")
    return version or versions[-1]


def choose(name: str, options: Mapping[str, Any], allowed: Sequence[str], system: str) -> str:
    """Return the value of an option; the first allowed one where it is not given.

    Args:
        options: the options of the run.
        allowed: the values that it may have, the default first.
        system: its name, for the message.

    Raises:
        UsageError: the value is not allowed.
    """
    value = options.get(name, allowed[0])
    if value not in allowed:
        raise UsageError(f"{name}={value} is not supported by {system}", f"choose one of {', '.join(allowed)}")
    return str(value)
