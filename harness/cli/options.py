"""Options that several commands have."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click
import msgspec

from kingslayer.harness.cli.completion import complete
from kingslayer.options.click_types import in_range
from kingslayer.options.limits import TOO_DEEP, cut, is_too_deep

if TYPE_CHECKING:
    from kingslayer.options.option import Option

T = TypeVar("T")
Command = TypeVar("Command", bound=Callable[..., Any])


def pairs(_: click.Context, __: click.Parameter, words: tuple[str, ...]) -> dict[str, str]:
    """Return the values of an option that is given as NAME=VALUE, as often as needed."""
    from kingslayer.options.option import split_pairs

    try:
        return split_pairs(words)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


AS_JSON = click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object.")
STORE = click.option(
    "--store",
    default=Path("store"),
    show_default=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="Folder in which each run's history, logs and report are stored.",
)


def _load(context: click.Context, _option: click.Parameter, names: tuple[str, ...]) -> None:
    """Load the code that --load names, unless the shell only asks for completions."""
    if not names or context.resilient_parsing:
        return
    from kingslayer.harness.bugs.named_code import load_named

    for name in names:
        load_named(name)


LOAD = click.option(
    "--load",
    metavar="NAME",
    multiple=True,
    default=None,
    expose_value=False,
    callback=_load,
    help="Load a workload (module:Class) or a description that only the stored run names, or your faults in FILE.py.",
)
ANOMALY = click.option(
    "--anomaly",
    metavar="N",
    type=in_range(int, 1),
    default=None,
    help="If the run has several bugs: take that of the Nth anomaly in its report. By default, that of the earliest.",
)
SCHEDULER = click.option(
    "--scheduler",
    default="",
    metavar="ADDRESS",
    help="Spread the runs over a Dask cluster. Give the address of its scheduler, such as tcp://host:8786.",
)


def jobs(default: int | str) -> Callable[[Command], Command]:
    """Return the flag --jobs. A `default` that is not a number says what happens without it."""
    text = f"How many runs to execute in parallel.  [default: {default}]"
    number = default if isinstance(default, int) else None
    return click.option("--jobs", default=number, metavar="N", type=in_range(int, 1, 256), help=text)


def budget(text: str, default: str | None = None) -> Callable[[Command], Command]:
    """Return the flag --for with its help. The command gets `seconds`, which is None if there is no budget."""

    def seconds(_: click.Context, __: click.Parameter, given: str | None) -> float | None:
        if given is None:
            return None
        from kingslayer.options.option import duration_s

        try:
            return duration_s(given)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None

    text += " Write TIME like 90s, 10m or 1h30m."
    return click.option(
        "--for", "seconds", default=default, show_default=True, metavar="TIME", callback=seconds, help=text
    )


def is_typed(name: str) -> bool:
    """Return whether the user has typed the flag with this name in the present command."""
    return click.get_current_context().get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE


def either(seconds: float | None, name: str, value: T, per_second: float = 1.0) -> float | T:
    """Return a time limit that either --for or the older flag `name` can set, in the unit of the older flag.

    Args:
        seconds: the value of --for.
        value: the value of the older flag.
        per_second: the older flag's units in one second, such as 1 / 60 for minutes.
    """
    if seconds is not None and is_typed("seconds") and is_typed(name):
        raise click.UsageError(f"--for and --{name.replace('_', '-')} set the same time limit: give only one of them")
    return value if seconds is None or is_typed(name) else seconds * per_second


def as_text(declared: Mapping[str, Option], **short: str) -> Callable[[Command], Command]:
    """Return a decorator that adds flags for some options. The command gets each value unparsed, or None.

    Args:
        declared: the options by key.
        short: further flags by key, such as "-w".
    """

    def decorate(command: Command) -> Command:
        for key, option in reversed([*declared.items()]):
            text = option.help + (f" One of {', '.join(option.choices)}." if option.choices else "")
            default = option.by_default or (option.texts(option.default)[0] if _is_shown(option) else "")
            text += f"  [default: {default}]" if default else ""
            shape: dict[str, Any] = {"is_flag": True} if option.kind is bool else {"metavar": option.metavar}
            flags = [*filter(None, [short.get(key)]), *option.flags]
            command = click.option(*flags, key, help=text, **shape)(command)
        return command

    return decorate


def _is_shown(option: Option) -> bool:
    """Return whether an option's help shows its default."""
    return option.kind is not bool and option.default not in (None, "", msgspec.NODEFAULT)


def of_run(
    *keys: str, without: Collection[str] = (), chosen: Collection[str] = (), **defaults: Any
) -> Callable[[Command], Command]:
    """Return a decorator that gives a command flags for the options of a run. It gets their values by key.

    Args:
        keys: the keys of the options; by default all.
        without: keys to leave out.
        chosen: keys whose values the command chooses by itself. It gets None unless the user gives one.
        defaults: the defaults that differ from those of `run`.
    """
    from kingslayer.options.config import OPTIONS  # the check of a file need not load them

    def decorate(command: Command) -> Command:
        for key in reversed(keys or OPTIONS):
            if key not in without:
                option = replace(OPTIONS[key], by_default="chosen for each run") if key in chosen else OPTIONS[key]
                command = _flag(option, defaults.get(key, option.default))(command)
        return command

    return decorate


def _flag(option: Option, default: Any) -> Callable[[Command], Command]:
    """Return the click decorator that declares the flag of a run option."""
    if option.kind is bool:
        return click.option(f"{option.flag}/--no{option.flag[1:]}", option.key, default=default, help=option.help)
    declare = partial(click.option, *option.flags, option.key, metavar=option.metavar, help=option.help)
    if option.kind in (str, tuple):
        declare = partial(declare, shell_complete=complete)
    if option.kind is dict:
        return declare(multiple=True, callback=pairs)
    kind: Any = option.kind if option.kind in (int, float) else str
    if option.least is not None or option.most is not None:
        kind = in_range(kind, option.least, option.most)
    if option.by_default:
        return declare(type=kind, help=f"{option.help}  [default: {option.by_default}]")
    if isinstance(default, tuple):  # click would pass on its `repr`
        default = ",".join(default)
    return declare(type=kind, default=default, show_default=bool(default))


def json_value(_: click.Context, __: click.Parameter, text: str | None) -> Any:
    """Return the value of an option that is JSON; UNSET if the option was not given."""
    if text is None:
        return msgspec.UNSET
    try:
        value = msgspec.json.decode(text)
    except (ValueError, RecursionError) as error:
        raise click.BadParameter(
            f"{cut(text)!r} is not valid JSON; a string needs quotation marks, as in '\"a\"'"
        ) from error
    if is_too_deep(value):
        raise click.BadParameter(f"the JSON value has {TOO_DEEP}")
    return value
