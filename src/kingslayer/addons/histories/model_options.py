"""The options of `kingslayer check` that choose a model and say what it demands. They include those of elle-cli."""

from __future__ import annotations

import math
from collections.abc import Callable
from fractions import Fraction
from typing import Any, Final, NamedTuple

import click

from kingslayer.api.errors import UsageError
from kingslayer.harness.cli import output


def _amount(_context: click.Context, _option: click.Parameter, text: str | None) -> Fraction | None:
    """Parse the decimal number of --total-amount exactly."""
    if text is not None and not text.removeprefix("-").replace(".", "", 1).isdecimal():
        raise click.BadParameter(f"{text!r} is not a valid amount; write a decimal number such as 100 or 99.50")
    return None if text is None else Fraction(text)


def duration(_context: click.Context, option: click.Parameter, text: str | None) -> float | None:
    """Return the seconds in the value of an option. A time to live may be "never", and not 0."""
    if text is None:
        return None
    from kingslayer.formats.times import read_duration_s

    is_ttl = option.name == "ttl_s"
    if is_ttl and text == "never":
        return math.inf
    if (seconds := read_duration_s(text, "s")) is None or seconds > 1e9 or (is_ttl and not seconds):
        raise click.BadParameter(
            f"{text!r} is not a valid duration; write it like 250ms, 30s or 5m{', or never' if is_ttl else ''}"
        )
    return seconds


def _no_files(_context: click.Context, _option: click.Parameter, folder: str | None) -> None:
    """Warn that elle-cli's --directory has no effect."""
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

_OF_MODELS: Final = {
    "total_amount": ("bank",),
    "allow_negative_balances": ("bank",),
    "ttl_s": ("lock", "election", "task-claim"),
    "reentrant": ("lock", "election", "task-claim"),
    "at_most_once": ("task-claim",),
    "at_least_once": ("task-claim",),
    "atomic_statuses": ("election",),
}
"""The arguments of checkers, each with the models that take it."""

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
    click.option(
        "--ttl",
        "ttl_s",
        metavar="TIME",
        callback=duration,
        help="How long a lock, a leadership or a claim lasts without a renewal, such as 30s, or never.",
    ),
    click.option("--at-most-once", is_flag=True, help="No task may be claimed again, even after a failure."),
    click.option("--at-least-once", is_flag=True, help="A task may run again after its completion."),
    click.option("--reentrant", is_flag=True, help="A client may get what it holds already, which renews its hold."),
    click.option("--atomic-statuses", is_flag=True, help="Each status gives a node's role and term of one moment."),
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
        name: the name of the model; "" if none was given.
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
    model = given.pop("model")
    levels = [*given.pop("consistency")]
    if anomalies := given.pop("anomalies"):
        from kingslayer.checkers.transactions.levels import STRONGEST, forbidding, names_in  # most checks need none

        levels = [*(levels or [STRONGEST]), *map(forbidding, names_in(anomalies))]
    options = {name: given.pop(name) for name in _OF_MODELS}
    options = {name: value for name, value in options.items() if value is not None and value is not False}
    if {"at_most_once", "at_least_once"} <= options.keys():
        raise UsageError(
            "--at-most-once and --at-least-once contradict each other", "give the one that the queue promises"
        )
    for name in options:
        if model not in (models := _OF_MODELS[name]):
            flag = name.removesuffix("_s").replace("_", "-")
            raise UsageError(f"--{flag} applies only to the model {' or '.join(models)}", f"add --model {models[0]}")
    return ModelChoice(model, ",".join(levels), options)
