"""The commands of `kingslayer team` for tasks."""

from __future__ import annotations

import math
from pathlib import Path
from typing import Any, Final

import click

from kingslayer.addons.team.cli.cli_options import (
    AS_JSON,
    CAN,
    COMMAND,
    LEASE,
    STOPS_AT_COMMAND,
    TakesText,
    finds_team,
    is_agent,
    with_team,
)
from kingslayer.options.click_types import NumberRange
from kingslayer.text.terminal import say

# Each command imports what it needs when it runs: --help must not wait for it.

_SECONDS: Final[dict[str, Any]] = {"metavar": "SECONDS", "type": NumberRange(0)}
_FILE: Final = click.Path(dir_okay=False, allow_dash=True, path_type=Path)
_TASK: Final = click.argument("task")
_FOR: Final = click.option(
    "--for",
    "for_s",
    default=3600.0,
    show_default=True,
    metavar="SECONDS",
    type=NumberRange(0, min_open=True),
    help="How long the claim lasts.",
)


@click.command(cls=TakesText)
@is_agent
@click.argument("text", required=False)
@click.option("--file", type=_FILE, help="Read the text from this file; - is standard input.")
@click.option("--each", is_flag=True, help="The text is a Markdown list. Add a task for each item that is not ticked.")
@click.option("--id", default="", metavar="ID", help="Your own id. Adding the same task again has no effect.")
@click.option("--after", multiple=True, metavar="ID", help="Wait until this task is completed.")
@click.option("--needs", multiple=True, metavar="NAME", help="What an agent must be able to do. See `work --can`.")
@click.option(
    "--subtree",
    default="",
    metavar="PATH",
    help="Give the task to the leader of the election PATH, or of its nearest parent.",
)
@click.option("--priority", default=0, show_default=True, help="Tasks with a higher priority are done first.")
@click.option("--type", default="", metavar="NAME", help="The kind of work, for the agent's command.")
@click.option("--deadline", "deadline_s", **_SECONDS, help="No attempt starts more than this many seconds from now.")
@click.option(
    "--timeout", "timeout_s", **_SECONDS, help="An attempt that takes longer is stopped, and counts as failed."
)
@click.option("--tries", default=3, show_default=True, help="After this many attempts, the task stays failed.")
@click.option(
    "--pause",
    "pause_s",
    default=1.0,
    show_default=True,
    **_SECONDS,
    help="Delay before the first retry. It doubles each time.",
)
@click.option("--prefer", "preferred", multiple=True, metavar="AGENT", help="This agent should get the task.")
@click.option("--exclude", "excluded", multiple=True, metavar="AGENT", help="This agent must not get the task.")
@click.option("--affinity", default="", metavar="NAME", help="Tasks with the same NAME should go to the same agent.")
@LEASE
def add(text: str | None, file: Path | None, each: bool, **constraints: Any) -> None:
    """Add a task, and print its id.

    TEXT is the work; - reads it from standard input. Write -- before a TEXT that looks like an option.
    """
    from kingslayer.addons.team.cli import answers, task_texts

    if (text is None) == (file is None):
        raise click.UsageError("a task needs a description: give either TEXT or --file")
    if text is not None and text != "-":
        task_texts.require(text)
    with_team(lambda team: answers.add(team, task_texts.read(text, file, each=each), constraints, each=each))


@click.command(cls=TakesText)
@is_agent
@_TASK
@click.argument("text", required=False)
@click.option("--file", type=_FILE, help="Read the new text from this file; - is standard input.")
@click.option("--priority", type=int, help="The new priority.")
@click.option("--after", multiple=True, metavar="ID", help="Also wait until this task is completed.")
@click.option("--drop-after", multiple=True, metavar="ID", help="Do not wait for this task any more.")
def edit(task: str, text: str | None, file: Path | None, **changes: Any) -> None:
    """Change the TEXT, the priority or the dependencies of a task that is neither claimed nor completed."""
    from kingslayer.addons.team.cli import answers

    if text is not None and file:
        raise click.UsageError("TEXT and --file cannot be used together: give only one of them")
    with_team(lambda team: answers.edit(team, task, text, file, changes))


@click.command(context_settings=STOPS_AT_COMMAND)
@is_agent
@CAN
@click.option("--once", is_flag=True, help="Do one task, and end.")
@click.option("--wait", is_flag=True, help="Wait for more tasks when none is left.")
@click.option(
    "--steal",
    "steal_min",
    default=math.inf,
    metavar="MINUTES",
    type=NumberRange(0),
    help="If no task is free, take one over from an agent that has worked on it for this long.",
)
@COMMAND
def work(can: tuple[str, ...], once: bool, wait: bool, steal_min: float, command: tuple[str, ...]) -> int:
    """Do one task after the other with COMMAND, until none is left.

    {task} in COMMAND stands for the text of the task. In a script, such as that of `sh -c`, write "$KINGSLAYER_TASK"
    instead. KINGSLAYER_TASK_ID has the id of the task.

    If COMMAND ends with 0, the task is completed, and its output is the result. 75 means "not now": the task comes
    again after a pause. Any other exit code uses up a try. The exit code is 1 if a try failed.
    """
    from kingslayer.addons.team.cli import actions
    from kingslayer.addons.team.commands import commands

    require_ordinary(can)
    commands.require(command)
    commands.require_task_outside_scripts(command)
    return with_team(lambda team: actions.work(team, command, can, steal_min, once=once, wait=wait))


@click.command()
@is_agent
@CAN
@_FOR
@click.option("--from", "victim", default="", metavar="AGENT", help="Steal the oldest task of this agent.")
@AS_JSON
@click.argument("task", default="")
def claim(task: str, can: tuple[str, ...], for_s: float, victim: str, as_json: bool) -> int:
    """Claim the next task, or TASK, and print its id and its text. Use this from a running agent.

    End the task with `done`, `fail`, `postpone` or `offer`, under the same name. Agents that share a worktree each need
    a name of their own. The exit code is 1 if there is no task.
    """
    from kingslayer.addons.team.cli import answers

    require_ordinary(can)
    if task and victim:
        raise click.UsageError("TASK and --from cannot be used together: give only one of them")
    return with_team(lambda team: answers.claim(team, task, victim, can, for_s, as_json=as_json), is_recurring=True)


@click.command(cls=TakesText)
@is_agent
@click.option("--file", type=_FILE, help="Read the result from this file; - is standard input.")
@click.option("--force", is_flag=True, help="Complete it without a claim. An agent that works on it stops.")
@_TASK
@click.argument("result", required=False)
def done(task: str, result: str | None, file: Path | None, force: bool) -> None:
    """Complete a task that you have claimed, with a RESULT for later tasks."""
    from kingslayer.addons.team.cli import answers

    if result is not None and file:
        raise click.UsageError("RESULT and --file cannot be used together: give only one of them")
    with_team(lambda team: answers.done(team, task, result, file, by_hand=force), is_recurring=True)


@click.command(cls=TakesText)
@is_agent
@_TASK
@click.argument("reason", default="")
def fail(task: str, reason: str) -> None:
    """Report that a task that you have claimed has failed. That uses up an attempt."""
    _end(task, lambda claimed: claimed.fail(reason))


@click.command(cls=TakesText)
@is_agent
@click.option("--pause", "pause_s", **_SECONDS, help="How long the task waits. By default twice as long as last time.")
@_TASK
@click.argument("reason", default="")
def postpone(task: str, pause_s: float | None, reason: str) -> None:
    """Give a task that you have claimed back for later, without using up an attempt."""
    _end(task, lambda claimed: claimed.postpone(pause_s, reason))


@click.command()
@is_agent
@click.option("--to", default="", metavar="AGENT", help="For one minute, only this agent gets it.")
@_TASK
def offer(task: str, to: str) -> None:
    """Offer a task that you have claimed to the other agents."""
    _end(task, lambda claimed: claimed.offer(to))


@click.command()
@is_agent
@_FOR
@_TASK
def extend(task: str, for_s: float) -> None:
    """Keep a task that you have claimed for longer. The exit code is 1 if you have lost it."""
    _end(task, lambda claimed: claimed.extend(for_s))


@click.command()
@finds_team
@click.option(
    "--state",
    "states",
    multiple=True,
    type=click.Choice(["waiting", "ready", "claimed", "completed", "failed", "cancelled"]),
    help="Only the tasks in this state.",
)
@AS_JSON
def tasks(states: tuple[str, ...], as_json: bool) -> None:
    """List all tasks."""
    from kingslayer.addons.team.cli import answers

    with_team(lambda team: answers.tasks(team, states, as_json=as_json))


@click.command()
@finds_team
@click.option("--result", "only_result", is_flag=True, help="Print only the result; fail if it is not completed.")
@AS_JSON
@_TASK
def show(task: str, only_result: bool, as_json: bool) -> None:
    """Show one task, with its history and its result."""
    from kingslayer.addons.team.cli import answers

    with_team(lambda team: answers.show(team, task, only_result=only_result, as_json=as_json))


@click.command()
@finds_team
@click.option(
    "--timeout", "timeout_s", metavar="SECONDS", type=NumberRange(1), help="Give up after this time, with exit code 3."
)
def wait(timeout_s: float | None) -> int:
    """Wait until the plan is finished or stuck.

    The exit code is 0 if every task is completed or cancelled. It is 1 if only failed tasks are left, and tasks that
    wait for a failed or cancelled one.
    """
    from kingslayer.addons.team.cli import answers

    return with_team(lambda team: answers.wait(team, timeout_s))


@click.command()
@is_agent
@_TASK
def cancel(task: str) -> None:
    """End a task without a result. If an agent works on it, its command is ended."""
    from kingslayer.addons.team.cli import answers

    with_team(lambda team: answers.stopped(team, task, team.cancel(task), "cancelled"))


@click.command()
@is_agent
@_TASK
def retry(task: str) -> None:
    """Let agents try a task again. If an agent works on it, its command is ended first."""
    from kingslayer.addons.team.cli import answers

    with_team(lambda team: answers.stopped(team, task, team.retry(task), "ready again"))


@click.command()
@finds_team
@click.option(
    "--older-than",
    default=0.0,
    metavar="DAYS",
    type=NumberRange(0),
    help="Only tasks that ended at least this long ago.",
)
@click.option("--failed", is_flag=True, help="Also remove failed tasks.")
def prune(older_than: float, failed: bool) -> None:
    """Remove completed and cancelled tasks, with their results. Dependencies of unfinished tasks stay."""
    removed = with_team(lambda team: team.prune(older_than * 86_400, failed=failed))
    say(f"Removed {len(removed):,} {'task' if len(removed) == 1 else 'tasks'}")


def _end(task: str, action: Any) -> None:
    """Apply `action` to a task that this agent claimed in an earlier command, and print the task's state."""
    from kingslayer.addons.team.cli import answers

    with_team(lambda team: answers.end(team, task, action), is_recurring=True)


def require_ordinary(can: tuple[str, ...]) -> None:
    """Check that --can names nothing that only a leader can do."""
    from kingslayer.addons.team.leaders.leaderships import LEADER, SUBTREE

    if any(name.startswith((LEADER, SUBTREE)) for name in can):
        raise click.BadParameter(
            "a leader's capabilities are reserved: "
            "only a command that runs under `kingslayer team lead` can take the leader's tasks",
            param_hint="--can",
        )


COMMANDS: Final = (
    add, edit, work, claim, done, fail, postpone, offer, extend, tasks, show, wait, cancel, retry, prune,
)  # fmt: skip
