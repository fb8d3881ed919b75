"""The commands of `kingslayer team` for elections, holds of files, and agreed values."""

from __future__ import annotations

import math
from pathlib import Path
from typing import Final

import click

from kingslayer.addons.team.cli.cli_options import (
    AS_JSON,
    COMMAND,
    LEASE,
    TakesText,
    finds_team,
    given,
    is_agent,
    with_team,
)
from kingslayer.options.click_types import NumberRange
from kingslayer.text.printable import one_line
from kingslayer.text.terminal import say

# Each command imports what it needs when it runs: --help must not wait for it.

_WORDS: Final = "kingslayer.team.words"


@click.command()
@is_agent
@LEASE
@click.option("--can", multiple=True, metavar="NAME", help="What this agent can do. See `elect --needs`.")
@click.option(
    "--load-max",
    default=math.inf,
    metavar="LOAD",
    type=NumberRange(0, min_open=True),
    help="Make way for another candidate when the load is above this. 1 means that all cores are busy.",
)
@click.option(
    "--load-file",
    type=click.Path(dir_okay=False, path_type=Path),
    help="While this file has a number, that is this agent's load, in place of the machine's.",
)
@click.option("--respawn", is_flag=True, help="If COMMAND fails, the next leader starts it; up to 20 times in a row.")
@click.argument("election", metavar="NAME")
@COMMAND
def lead(
    election: str,
    can: tuple[str, ...],
    lease_s: float,
    load_max: float,
    load_file: Path | None,
    respawn: bool,
    command: tuple[str, ...],
) -> int:
    """Run COMMAND on one machine at a time: the one that leads the election NAME.

    Run this on several machines. One runs COMMAND, and the others wait to take over. COMMAND is ended before
    another machine can lead. The variable KINGSLAYER_EPOCH has a number that grows with each leader.

    It ends when COMMAND ends by itself, with the same exit code. If another machine was elected while this one stood
    still or was cut off, it ends with exit code 4.
    """
    from kingslayer.addons.team.cli import actions
    from kingslayer.addons.team.commands import commands

    commands.require(command)
    return with_team(
        lambda team: actions.lead(team, election, command, can, lease_s, load_max, respawn=respawn, load_file=load_file)
    )


@click.command()
@is_agent
@click.option("--needs", multiple=True, metavar="NAME", help="What the leader should be able to do. See `lead --can`.")
@click.option("--to", default="", metavar="AGENT", help="Hand the lead over to this candidate.")
@click.option("--reason", default="somebody asked for an election", help="The reason, which the status shows.")
@click.argument("election", metavar="NAME")
def elect(election: str, needs: tuple[str, ...], to: str, reason: str) -> None:
    """Let the best candidate lead the election NAME.

    If that is not the present leader, its command is ended, and the other one takes over. This prints who leads then.
    """
    from kingslayer.addons.team.cli import actions

    with_team(lambda team: actions.elect(team, election, reason, needs, to))


@click.command()
@is_agent
@click.argument("election", metavar="NAME")
@click.argument("candidate")
def vote(election: str, candidate: str) -> None:
    """Vote for CANDIDATE in the election NAME, and print who leads then.

    Each agent has one vote, which stands until the agent has gone or votes again. An empty CANDIDATE takes it back.
    """
    from kingslayer.addons.team.cli import actions

    with_team(lambda team: actions.vote(team, election, candidate), is_recurring=True)


@click.command()
@finds_team
@AS_JSON
@click.argument("election", metavar="NAME")
def events(election: str, as_json: bool) -> None:
    """Print who leads the election NAME, and then each change, until Ctrl-C."""
    from kingslayer.addons.team.cli import answers

    with_team(lambda team: answers.events(team, election, as_json=as_json))


@click.command(cls=TakesText)
@finds_team
@click.argument("text")
def note(text: str) -> None:
    """Leave TEXT for the next leader. Call this from the command that `lead` runs.

    The next leader's command finds it in the variable KINGSLAYER_NOTES. If another agent leads already, this fails.
    """
    from kingslayer.addons.team.cli import actions

    with_team(lambda team: actions.note(team, text))


class _WithPatterns(click.Command):
    """A command that must know how many words follow `--`, which click drops."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta[_WORDS] = len(args) - args.index("--") - 1 if "--" in args else None
        return super().parse_args(ctx, args)


@click.command(cls=_WithPatterns)
@is_agent
@LEASE
@click.option("--try", "only_tries", is_flag=True, help="Do not wait; the same as --wait 0.")
@click.option(
    "--wait", "wait_s", default=math.inf, metavar="SECONDS", type=NumberRange(0), help="Wait at most this long."
)
@click.argument("pattern", metavar="PATTERN...")
@COMMAND
def hold(pattern: str, lease_s: float, only_tries: bool, wait_s: float, command: tuple[str, ...]) -> int:
    """Run COMMAND while no other agent holds the same files.

    Each PATTERN has paths from the root of the repository, such as 'src/{auth,db}/**'. If another agent holds one of
    them, it waits. It ends with the exit code of COMMAND, or with 1 if it gave up waiting.
    """
    from kingslayer.addons.team.cli import actions
    from kingslayer.addons.team.commands import commands

    words_after_dashes = click.get_current_context().meta[_WORDS]
    if words_after_dashes == 0:
        raise click.UsageError("Missing COMMAND after '--'.")

    # click passes every pattern after the first as a word of the command.
    command_length = words_after_dashes or len(command)
    command_start = max(0, len(command) - command_length)
    patterns = (pattern, *command[:command_start])
    command = command[command_start:]
    commands.require(command)
    wait_s = 0 if only_tries else wait_s
    return with_team(lambda team: actions.hold(team, patterns, lease_s, command, wait_s), is_helper=True)


@click.command()
@finds_team
def guard() -> None:
    """Install a git hook that refuses to commit files that another agent holds.

    With --on or --project, the hook and all commands in this repository use that team.
    """
    from kingslayer.addons.team.holds import guard as hook

    path = hook.install(given("on"), given("project"))
    say(f"{one_line(str(path))} now refuses to commit what another agent holds. `git commit --no-verify` skips it")
    say("Git does not run this hook for cherry-pick, revert, rebase, am, or a merge without conflicts")


@click.command(hidden=True)
@finds_team
def check_commit() -> None:
    """Fail if another agent holds files of the next commit. The git hook calls it."""
    from kingslayer.addons.team.cli import actions
    from kingslayer.addons.team.holds import guard as hook

    if place := hook.guarded(given("on"), given("project")):
        actions.on_team(place.address, hook.check_commit, place.project)


@click.command(cls=TakesText)
@is_agent
@click.option("--first", is_flag=True, help="If KEY has a value already, that one stays.")
@click.argument("key")
@click.argument("value")
def propose(key: str, value: str, first: bool) -> None:
    """Let all agents agree that KEY has VALUE, and print the agreed value."""
    from kingslayer.addons.team.cli.view import text_of

    say(text_of(with_team(lambda team: team.propose(key, value, first=first))))


@click.command()
@finds_team
@click.option("--watch", is_flag=True, help="Print the values of all keys that begin with KEY, and then each change.")
@AS_JSON
@click.argument("key")
def get(key: str, watch: bool, as_json: bool) -> int:
    """Print the agreed value of KEY. The exit code is 1 if it has none."""
    from kingslayer.addons.team.cli import answers

    return with_team(lambda team: (answers.changes if watch else answers.value)(team, key, as_json=as_json))


COMMANDS: Final = (lead, elect, vote, events, note, hold, guard, check_commit, propose, get)
