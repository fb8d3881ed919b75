"""Types of arguments that all commands share."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

import click


class NumberRange(click.FloatRange):
    """A FloatRange that refuses nan, which passes each of its comparisons."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return the number."""
        number: float = super().convert(value, param, ctx)
        if math.isnan(number):
            self.fail(f"{value} is not a number.", param, ctx)
        return number


def in_range(kind: type, least: float | None, most: float | None = None) -> Callable[[Any], float]:
    """Return the type of an int or a float with limits. Click's own ranges show users formulas such as 1<=x<=254."""

    def number(value: Any) -> float:
        found: float = click.INT(value) if kind is int else click.FLOAT(value)
        if isinstance(found, float) and math.isnan(found):
            raise click.BadParameter(f"{value} is not a number.")
        if least is not None and found < least:
            raise click.BadParameter(f"{value} is too small: give {least:g} or more.")
        if most is not None and found > most:
            raise click.BadParameter(f"{value} is too large: give at most {most:,.15g}.")
        return found

    return number
