"""The options that the commands `kingslayer team …` share, and the way from them to the team."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from kingslayer.options.click_types import NumberRange

if TYPE_CHECKING:
    from kingslayer.addons.team.team import Team

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])

_META: Final = "kingslayer.team."
_OPTION: Final = re.compile(r"-h|--[a-z][a-z-]*(=.*)?", re.DOTALL)


def _remember(context: click.Context, parameter: click.Parameter, text: str) -> None:
    """Store an option where every command finds it, whether it stands before or after the command's name."""
    if text:
        context.meta[f"{_META}{parameter.name}"] = text


def _shared(*names: str, metavar: str, text: str) -> Callable[[F], F]:
    """Return an option that commands read with `given`, and do not receive as a parameter."""
    return click.option(*names, default="", metavar=metavar, expose_value=False, callback=_remember, help=text)


def finds_team(command: F) -> F:
    """Add --on and --project to a command."""
    on = (
        "The team's service, such as etcd://10.0.0.5:2379. By default the one in $KINGSLAYER_TEAM, the one of this "
        "repository, or the one that runs on this machine."
    )
    project = "The team on that service. By default the one in $KINGSLAYER_PROJECT, or the one of this repository."
    command = _shared("--project", metavar="NAME", text=project)(command)
    return _shared("--on", metavar="ADDRESS", text=on)(command)


def is_agent(command: F) -> F:
    """Add --on, --project and --as to a command."""
    text = "The name of this agent. By default the one in $KINGSLAYER_NAME."
    return finds_team(_shared("--as", "name", metavar="NAME", text=text)(command))


AS_JSON = click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
CAN = click.option(
    "--can", multiple=True, metavar="NAME", help="What this agent can do. It can be given several times."
)
LEASE = click.option(
    "--lease",
    "lease_s",
    default=15.0,
    show_default=True,
    metavar="SECONDS",
    type=NumberRange(1),
    help="An agent that is silent for this long counts as dead.",
)
COMMAND = click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- COMMAND...")
STOPS_AT_COMMAND: Final = {"allow_interspersed_args": False}
"""The options after the command's name are the command's."""


class TakesText(click.Command):
    """A command whose arguments may begin with a dash, such as "- an item". Only `--name` and `-h` are options."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Move the arguments behind `--`, and let click do the rest."""
        options = [param for param in self.get_params(ctx) if isinstance(param, click.Option)]
        with_value = {name for option in options if not option.is_flag for name in option.opts}
        option_words: list[str] = []
        arguments: list[str] = []
        words = iter(args)
        for word in words:
            if word == "--":
                arguments += words
            elif word in with_value:
                if (value := next(words, None)) is None:
                    return super().parse_args(ctx, [word])  # click says what is missing
                option_words += [word, value]
            else:
                (option_words if _OPTION.fullmatch(word) else arguments).append(word)
        return super().parse_args(ctx, [*option_words, "--", *arguments] if arguments else option_words)


def given(option: str) -> str:
    """Return what "on", "project" or "name" says on the command line; "" if it is not there."""
    found: str = click.get_current_context().meta.get(_META + option, "")
    return found


def with_team(
    use: Callable[[Team], Coroutine[Any, Any, T]], *, is_recurring: bool = False, is_helper: bool = False
) -> T:
    """Do something with the team that the options name, and return the result.

    Args:
        use: what to do.
        is_recurring: the agent comes back in later commands, so its name must not be random.
        is_helper: in the command of another agent, it acts under that agent's name.
    """
    from kingslayer.addons.team.cli import actions
    from kingslayer.addons.team.service import places

    name = given("name") or (places.recurring_name() if is_recurring else "")
    if is_helper:
        name = name or os.environ.get(places.NAME) or os.environ.get(places.AGENT, "")
    return actions.on_team(given("on"), use, given("project"), name)
