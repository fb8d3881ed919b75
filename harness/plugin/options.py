"""From the text of the plugin's options to the configuration of the runs."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping
from typing import TypeVar

from kingslayer.config import RunConfig, families
from kingslayer.errors import UsageError
from kingslayer.harness.cluster.registry import split_system

Number = TypeVar("Number", int, float)


def run_config(values: Mapping[str, str | None]) -> RunConfig:
    """Return the configuration that every run of the session starts from.

    Args:
        values: of the options, by name, such as "cluster-seed".

    Raises:
        UsageError: a value is wrong.
    """
    system, version = split_system(values["cluster-system"] or "")
    seed = values["cluster-seed"]
    return RunConfig(
        system=system,
        version=version,
        nodes=_number("cluster", values["cluster"], int, 1),
        backend=values["cluster-backend"] or "",
        hosts=values["cluster-hosts"] or "",
        nemesis=families(values["cluster-nemesis"] or ""),
        facets=_varieties(values["cluster-facet"] or ""),
        time_limit_s=_number("cluster-time-limit", values["cluster-time-limit"], float, 0.1),
        seed=secrets.randbelow(10**6) if seed is None else _number("cluster-seed", seed, int, 0),
    )


def _varieties(text: str) -> dict[str, str]:
    """Return the implementation of each facet in "lock=recipe,election=native"."""
    found = {}
    for word in filter(None, map(str.strip, text.split(","))):
        name, equals, variety = word.partition("=")
        if not (name and equals and variety):
            raise UsageError(f"--cluster-facet={text}: {word!r} is not NAME=VARIETY", "write it like lock=recipe")
        found[name] = variety
    return found


def _number(name: str, given: str | None, kind: Callable[[str], Number], least: Number) -> Number:
    try:
        value = kind(given or "")
    except ValueError:
        raise UsageError(f"--{name}={given} is not a number", f"write it like --{name}={max(least, 5)}") from None
    if not value >= least:
        raise UsageError(f"--{name}={given} is too small", f"give {least} or more")
    return value
