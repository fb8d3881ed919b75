"""The options of `kingslayer check` that choose a model and say what it demands. They include those of elle-cli."""

from __future__ import annotations

from collections.abc import Callable
from fractions import Fraction
from typing import Any, Final, NamedTuple

import click

from kingslayer.api.errors import UsageError
from kingslayer.harness.cli import output


def _amount(_context: click.Context, _option: click.Parameter, text: str | None) -> Fraction | None:
    if text is not None and not text.removeprefix("-").replace(".", "", 1).isdecimal():
        raise click.BadParameter(f"{text!r} is not a valid amount; write a decimal number such as 100 or 99.50")
    return None if text is None else Fraction(text)


def _no_files(_context: click.Context, _option: click.Parameter, folder: str | None) -> None:
    if folder:
        output.warn(f"nothing is written to {folder}; --report FILE writes a page with a picture of each anomaly")


_IGNORED: Final = (
    ("--cycle-search-timeout", "-s"),
    ("--plot-format", "-p"),
    ("--plot-timeout", "-t"),
    ("--max-plot-bytes", "-b"),
    ("--group-size", "-g"),
    ("--max-transfer",),
)
"""Options of elle-cli that have no bearing on a verdict here."""

_OPTIONS: Final = (
    click.option(
        "--model",
        "-m",
        default="",
        metavar="NAME",
        help="The model to check against, such as cas-register. For a stored run, by default that of its workload.",
    ),
    click.option(
        "--consistency",
        "--consistency-models",
        "-c",
        multiple=True,
        metavar="LEVELS",
        help="Isolation levels to check, such as serializable,causal. By default strict-serializable.",
    ),
    click.option(
        "--anomalies",
        "-a",
        default="",
        metavar="NAMES",
        help="Anomalies as Elle names them, such as G-single. Each adds the weakest level that forbids it.",
    ),
    click.option(
        "--total-amount",
        "-o",
        metavar="NUMBER",
        callback=_amount,
        help="The expected total of all bank accounts. By default, the total that most reads saw.",
    ),
    click.option("--allow-negative-balances", "-n", is_flag=True, help="Accounts of a bank may be overdrawn."),
    click.option("--directory", "-d", hidden=True, expose_value=False, callback=_no_files),
    click.option("--verbose", "-v", hidden=True, expose_value=False, is_flag=True),
    *(click.option(*names, hidden=True, expose_value=False) for names in _IGNORED),
)


def model_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the options to a command. `take_model` takes their values."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


class ModelChoice(NamedTuple):
    """What the options say.

    Attributes:
        name: of the model; "" if none was given.
        consistency: levels of isolation, with commas between them.
        options: further arguments of the model's checker.
    """

    name: str
    consistency: str
    options: dict[str, Any]


def take_model(given: dict[str, Any]) -> ModelChoice:
    """Remove these options from the arguments of a command, and return what they say.

    Raises:
        UsageError: an option does not apply to the model, or there is no such anomaly.
    """
    model, levels = given.pop("model"), [*given.pop("consistency")]
    if anomalies := given.pop("anomalies"):
        from kingslayer.checkers.transactions.levels import STRONGEST, forbidding, names_in  # most checks need none

        levels = [*(levels or [STRONGEST]), *map(forbidding, names_in(anomalies))]
    options = {name: given.pop(name) for name in ("total_amount", "allow_negative_balances")}
    options = {name: value for name, value in options.items() if value is not None and value is not False}
    if options and model != "bank":
        raise UsageError(
            f"--{next(iter(options)).replace('_', '-')} applies only to the model bank", "add --model bank"
        )
    return ModelChoice(model, ",".join(levels), options)
