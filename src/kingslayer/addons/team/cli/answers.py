"""What the short commands `kingslayer team …` ask the team, and what they print."""

from __future__ import annotations

import asyncio
import hashlib
import os
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click
import msgspec

from kingslayer.addons.team.cli import task_texts
from kingslayer.addons.team.cli.view import counted, health_lines, one_task_lines, status_lines, task_lines, text_of
from kingslayer.addons.team.limits import RESULT_BYTES_MAX, as_json
from kingslayer.addons.team.service import backups
from kingslayer.addons.team.service.places import write_private
from kingslayer.addons.team.storage.calls import LOG, UnreachableError
from kingslayer.addons.team.tasks.board import TaskInfo
from kingslayer.addons.team.tasks.claiming import NotFreeError
from kingslayer.addons.team.tasks.claims import ClaimedTask
from kingslayer.addons.team.tasks.plans import blocked
from kingslayer.addons.team.team import Team
from kingslayer.api.errors import UsageError
from kingslayer.text.printable import one_line
from kingslayer.text.terminal import say
from kingslayer.text.text_files import STANDARD_INPUT, name_of, read_utf8

WATCH_S: Final = 2.0
STOPPED_S: Final = 10.0
"""How long `cancel` and `retry` wait for the old command to end."""
POLL_S: Final = 0.2
BACKUP_BYTES_MAX: Final = 2 << 30


async def status(team: Team, *, as_json: bool, is_brief: bool = False) -> None:
    """Print who leads, the tasks, and who is here."""
    found = await (team.status() if as_json and not is_brief else team.summary())
    _print(found, status_lines(found), as_json=as_json)


async def watch(team: Team) -> None:
    """Repaint the status. While the service does not answer, say how old the last answer is, and name no leader."""
    summary = await team.summary()
    problem = ""
    while True:
        click.clear()
        say("\n".join([*filter(None, [problem]), *map(one_line, status_lines(summary))]))
        await asyncio.sleep(WATCH_S)
        try:
            summary = await team.summary()
            problem = ""
        except UnreachableError as error:
            try:
                nodes = await team.health()
            except UnreachableError:
                nodes = None
            summary = msgspec.structs.replace(summary, leaders=(), health=nodes)
            problem = (
                f"{one_line(error.message)}\nThe tasks and agents are as of {time.time() - summary.at_s:.0f} s ago:"
            )


async def health(team: Team, *, as_json: bool) -> int:
    """Print the nodes, and return the exit code."""
    found = await team.health()
    _print(found, health_lines(found), as_json=as_json)
    return 0 if found.healthy else 1


async def add(team: Team, texts: Sequence[str], constraints: Mapping[str, Any], *, each: bool) -> None:
    """Add tasks, and print their ids. With `each`, a given id gets a hash of each text, so the list can grow."""
    for text in texts:
        task_id = constraints["id"]
        task_id = f"{task_id}-{hashlib.sha256(text.encode()).hexdigest()[:6]}" if task_id and each else task_id
        say(await team.add(text, **{**constraints, "id": task_id}))


async def tasks(team: Team, states: Sequence[str], *, as_json: bool) -> None:
    """Print all tasks, or those in some states."""
    all_tasks = await team.tasks()
    chosen = [task for task in all_tasks if not states or task.state in states]
    _print(chosen, task_lines(all_tasks, time.time(), states), as_json=as_json)


async def show(team: Team, name: str, *, only_result: bool, as_json: bool) -> None:
    """Print one task, or its result.

    Raises:
        NotFreeError: it has no result yet.
    """
    task = await team.task(name)
    if not only_result:
        _print(task, one_task_lines(task, time.time()), as_json=as_json)
    elif task.state != "completed":
        raise NotFreeError(f"the task {name} has no result: it is {task.state}")
    else:
        _print_data(task.result, as_json=as_json)


async def claim(team: Team, name: str, victim: str, can: Sequence[str], for_s: float, *, as_json: bool) -> int:
    """Claim a task for a fixed time, print it, and return the exit code."""
    task = await (team.steal(victim, can, for_s=for_s) if victim else team.claim(name, can, for_s))
    if task is None:
        say(f"{one_line(victim)} has no task for this agent" if victim else "there is no task for this agent", err=True)
        return 1
    _print(await team.task(task.id), [task.id, *text_of(task.payload).split("\n")], as_json=as_json)
    say(f"{team.me} has {task.id}. End it with `kingslayer team done {task.id}`, or with `fail`", err=True)
    return 0


async def edit(team: Team, name: str, text: str | None, file: Path | None, changes: Mapping[str, Any]) -> None:
    """Change a task, and print its state. If its dependencies have changed, print all of them."""
    (new_text,) = (None,) if text is None and file is None else task_texts.read(text, file, each=False)
    await team.edit(name, new_text, **changes)
    task = await team.task(name)
    if task.after and (changes.get("after") or changes.get("drop_after")):
        say(one_line(f"{task.id} is {task.state}, after {', '.join(task.after)}"))
    else:
        await _print_state(team, name)


async def wait(team: Team, timeout_s: float | None) -> int:
    """Wait until the plan is finished or stuck, say which, and return the exit code."""
    counts = (await team.summary()).counts  # only this first answer must come soon
    if not counts:
        raise UsageError(f"the project {team.project} has no tasks", "`kingslayer team projects` lists all projects")
    try:
        async with asyncio.timeout(timeout_s):
            all_tasks = await _outcome(team)
    except TimeoutError:
        _print(None, [f"not finished after {timeout_s:g} s", *status_lines(await team.summary())], as_json=False)
        return 3
    stuck = blocked(all_tasks)
    causes = {*stuck.values(), *(task.id for task in all_tasks if task.state == "failed")}
    say(f"{'stuck' if causes else 'finished'}: {counted(Counter(task.state for task in all_tasks))}")
    if causes:
        shown = [task for task in all_tasks if task.id in causes or task.id in stuck]
        _print(None, task_lines(shown, time.time()), as_json=False)
    return 1 if causes else 0


async def _outcome(team: Team) -> list[TaskInfo]:
    """Return what Team.wait returns. A plan may run for hours, so a restart of the service does not end the wait."""
    has_warned = False
    while True:
        try:
            return await team.wait()
        except UnreachableError as error:
            if not has_warned:
                LOG.warning("%s. Still waiting", error.message)
            has_warned = True
            await asyncio.sleep(WATCH_S)


async def projects(team: Team, *, as_json: bool) -> None:
    """Print the projects of the service, with their numbers of tasks."""
    counts_by_project = await team.projects()
    width = max(map(len, counts_by_project), default=0)
    lines = [f"{name:<{width}}  {counted(counts) or 'no tasks'}" for name, counts in counts_by_project.items()]
    _print(counts_by_project, lines or ["no projects"], as_json=as_json)


async def done(team: Team, name: str, result: str | None, file: Path | None, *, by_hand: bool = False) -> None:
    """Complete a task. A result that is too large is refused, and the task stays as it is."""
    text = None if result is None and file is None else task_texts.given(result, file)
    as_json("a result", text, RESULT_BYTES_MAX)  # only checks the size
    if by_hand:
        await stopped(team, name, team.complete(name, text), "completed")
        return

    def complete(task: ClaimedTask) -> Awaitable[bool]:
        task.result = text
        return task.complete()

    await end(team, name, complete)


async def end(team: Team, name: str, how: Callable[[ClaimedTask], Awaitable[bool]]) -> None:
    """Do something with a task that this agent has claimed in an earlier command, and print its state.

    Raises:
        NotFreeError: the agent does not have it.
    """
    task = await team.resume(name)
    if not await how(task):
        raise NotFreeError(f"the outcome that you reported for the task {name} was not accepted: {task.lost_to}")
    await _print_state(team, name)


async def _print_state(team: Team, name: str) -> None:
    say(one_line(next(one_task_lines(await team.task(name), time.time()))))


async def stopped(team: Team, name: str, change: Awaitable[None], state: str) -> None:
    """Await a change that takes a task from its agent, and print `state`.

    Before printing, wait up to STOPPED_S for that agent's command to end.
    """
    await change
    end_s = time.monotonic() + STOPPED_S
    while (is_stopping := (await team.task(name)).is_stopping) and time.monotonic() < end_s:
        await asyncio.sleep(POLL_S)
    remark = ". Its agent has not stopped yet; until it has, no other agent can start" if is_stopping else ""
    say(f"{name} is {state}{remark}")


async def events(team: Team, name: str, *, as_json: bool) -> None:
    """Print the events of an election as they come."""
    async for event in team.leader_events(name):
        line = f"{time.strftime('%H:%M:%S', time.localtime(event.at_s))}  {event.type:<9}{event.agent}"
        _print(event, [f"{line}, epoch {event.epoch}"], as_json=as_json)


async def value(team: Team, key: str, *, as_json: bool) -> int:
    """Print an agreed value, and return the exit code."""
    agreed_value = await team.get(key, msgspec.UNSET)
    if agreed_value is msgspec.UNSET:
        say(f"{key} has no value", err=True)
        return 1
    _print_data(agreed_value, as_json=as_json)
    return 0


async def changes(team: Team, prefix: str, *, as_json: bool) -> int:
    """Print agreed values as they come."""
    async for change in team.watch(prefix):
        _print(change, [f"{change.key} = {text_of(change.value)}"], as_json=as_json)
    return 0


async def export(team: Team, file: Path, *, replaces: bool = False, all_projects: bool = False) -> None:
    """Write a backup, and say what it has. A file is replaced only on request, and only if no project is lost."""
    data = await team.export(all_projects=all_projects)
    parts = backups.parts_of(data, "the new backup")
    what = ", ".join(f"{_tasks(len(part.tasks))} of the project {part.project}" for part in parts)
    try:
        if file != STANDARD_INPUT and file.is_file() and file.stat().st_size:
            if not replaces:
                raise UsageError(f"{file} already exists", "name another file, or add --force to replace it")
            if loss := backups.loss(_content(file), parts):
                hint = (
                    "choose the project to export with --project, "
                    "or all with --all. To replace the file anyway, delete it first"
                )
                raise UsageError(f"refusing to overwrite {file} with a backup of {what}: {loss}", hint)
        if file == STANDARD_INPUT:
            sys.stdout.buffer.write(data)
            sys.stdout.buffer.flush()
        elif file.exists() and not file.is_file():  # such as a pipe or a device
            file.write_bytes(data)
        else:
            write_private(file.resolve(), os.fsdecode(data).removesuffix("\n"))
    except OSError as error:
        raise UsageError(f"cannot write {file}: {error.strerror}") from None
    say(f"Exported {what}", err=True)


async def restore(team: Team, file: Path, only: str = "") -> None:
    """Fill the team, or all projects that the file has, from a backup."""
    data = read_utf8(file, BACKUP_BYTES_MAX, UsageError)
    say(f"Imported {_tasks(await team.restore(data, name_of(file), only=only))}")


def _content(file: Path) -> bytes:
    """Return what a file has, as `import` reads it; nothing if it is not text."""
    try:
        return read_utf8(file, BACKUP_BYTES_MAX, UsageError)
    except UsageError:
        return b""


def _tasks(count: int) -> str:
    return f"{count:,} {'task' if count == 1 else 'tasks'}"


def _print(result: object, lines: Iterable[str], *, as_json: bool) -> None:
    """Print a result as JSON or as text."""
    say(msgspec.json.encode(result).decode() if as_json else "\n".join(map(one_line, lines)))


def _print_data(data: Any, *, as_json: bool) -> None:
    """Print what another program may read: unchanged, unless it goes to a terminal."""
    if as_json:
        text = msgspec.json.encode(data).decode()
    elif data is None:
        text = ""
    else:
        text = text_of(data)
    if sys.stdout.isatty():
        say(text.removesuffix("\n"))
    elif text:
        with suppress(BrokenPipeError):
            sys.stdout.buffer.write(text.removesuffix("\n").encode() + b"\n")
            sys.stdout.buffer.flush()
