"""A team as a file: its tasks, elections and values, one JSON object a line. Any service can take it in again.

The first line names the format and the project, and the last one counts the lines, so that a file that was cut off is
refused. A backup of all projects is one such part after the other, and each first line counts the parts.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kingslayer.addons.team.leaders.elections import TeamElections, skip_epochs
from kingslayer.addons.team.leaders.leader_state import LeaderState
from kingslayer.addons.team.limits import PAYLOAD_BYTES_MAX, as_json, require_id
from kingslayer.addons.team.storage.records import ProjectRecords
from kingslayer.addons.team.storage.store import REMOVED, Transaction, below
from kingslayer.addons.team.storage.values import VALUE_BYTES_MAX, Value, Values, require_key
from kingslayer.addons.team.storage.versions import FORMAT, decode, encode
from kingslayer.addons.team.tasks.board import COUNT, EDITS, TaskBoard
from kingslayer.addons.team.tasks.card_index import CardIndex
from kingslayer.addons.team.tasks.cards import Card
from kingslayer.api.errors import UsageError
from kingslayer.migrations.team_tasks import without_mirror

_IMPORT: Final = "import"
"""The key with the checksum of a file whose import has begun and not ended."""
_RESULT_BYTES_MAX: Final = 1_048_000
"""An import takes any stored result that fits into a request, even one that `complete` would refuse."""
_HINT: Final = "give a complete, unchanged file that `kingslayer team export` wrote"


class _Line(msgspec.Struct, frozen=True):
    """A line has one of `newest`, `task`, `election`, `value` and `lines`."""

    newest: int | None = None
    project: str = ""
    projects: int = 0
    task: Any = None
    payload: Any = None
    result: Any = None
    election: LeaderState | None = None
    value: Value | None = None
    lines: int | None = None


class ProjectBackup(NamedTuple):
    """One project in a backup.

    Attributes:
        project: its name; "" if the backup does not name it.
        is_of_all: the backup has all projects of its service.
        newest: the number of the last task that was ever added.
        tasks: each after those that it waits for.
        others: the lines of elections and values.
    """

    project: str
    is_of_all: bool
    newest: int
    tasks: list[tuple[Card, _Line]]
    others: list[_Line]


class Backups(NamedTuple):
    """Exports and imports one project."""

    project: str
    board: TaskBoard
    cards: CardIndex
    records: ProjectRecords
    elections: TeamElections
    values: Values

    async def export(self, projects: int = 0) -> bytes:
        """Return a backup. `projects` counts the parts of a backup of all projects."""
        while True:
            edits = await self.cards.store.get(EDITS)
            newest = await self.records.read(COUNT, int) or 0
            tasks = sorted([task async for task in self.cards.all()], key=lambda task: task.card.number)
            if edits == await self.cards.store.get(EDITS):  # otherwise the pages may lack a new dependency
                break
        head = {"kingslayer": "team", "version": FORMAT, "newest": newest, "project": self.project}
        lines: list[dict[str, Any]] = [head | ({"projects": projects} if projects else {})]
        lines += [
            {"task": task.entry.value, "payload": task.payload, "result": task.result}
            for task in tasks
            if task.card.number <= newest  # a later one may wait for a task that the pages have missed
        ]
        lines += [{"election": encode(state)} for state in await self.elections.all()]
        lines += [{"value": encode(value)} for value in await self.values.all()]
        return b"".join(msgspec.json.encode(line) + b"\n" for line in [*lines, {"lines": len(lines) + 1}])

    async def require_empty(self, checksum: str) -> None:
        """Check that the project has no tasks, except those of an interrupted import of the same file."""
        (open_import,) = await self.cards.store.get(_IMPORT)
        (tasks,) = await self.cards.store.scan(below("task/", 1))
        if tasks and not (open_import and open_import.value == checksum):
            hint = "a backup can be imported only into an empty project: choose one with --project"
            raise UsageError(f"the project {self.project} already has tasks", hint)

    async def fill(self, part: ProjectBackup, checksum: str) -> None:
        """Add what a part of a backup has, unless it is there."""
        await self.cards.store.put(_IMPORT, checksum)
        await self.records.update(COUNT, int, lambda old: max(old or 0, part.newest))
        await skip_epochs(self.records)
        for card, line in part.tasks:
            await self._add(card, line)
        for line in part.others:
            if line.election:
                await self.elections.restore(line.election)
            if line.value:
                await self.values.propose(line.value.key, line.value.value, first=True)

    async def _add(self, card: Card, line: _Line) -> None:
        """Add a task of the backup, unless it exists. A claimed task becomes ready or waiting again."""
        state = card.state
        if card.state == "claimed":
            state = "waiting" if card.after else "ready"
        claim = card.claim and replace(card.claim, token="", key="", until_s=None, has_lapsed=False)
        new = replace(card, state=state, claim=claim, stopping=(), is_awaited=False, writes=())

        async def plan(transaction: Transaction) -> None:
            if await self.cards.read(transaction, card.id) is None:
                if line.result is not None:  # together with the payload it could be too large for one request
                    await self.cards.store.put(f"task/{card.id}/result", line.result)
                await self.cards.create(transaction, new, line.payload, without_mirror(line.task))

        await self.cards.store.transact(plan)


async def restore(data: bytes, name: str, backups_of: Callable[[str], Backups], own: str, only: str) -> int:
    """Fill empty projects from a backup, and return the number of tasks. A repeat ends an interrupted import.

    Args:
        data, name: the content and the name of the backup file.
        backups_of: returns the access to a project.
        own: the project that gets a backup of one project.
        only: the one project to take from a backup of all; "" for all.

    Raises:
        UsageError: the file is wrong, or a project has tasks. Nothing was changed.
    """
    checksum = hashlib.sha256(data).hexdigest()
    parts = [part for part in parts_of(data, name) if not part.is_of_all or only in ("", part.project)]
    if not parts:
        raise UsageError(
            f"the backup {name} has no project {only}",
            "check the project's name, or leave out --project to import all projects in the backup",
        )
    targets = [(backups_of(part.project if part.is_of_all else own), part) for part in parts]
    for backups, part in targets:
        _check(part, name)
        await backups.require_empty(checksum)
    for backups, part in targets:
        await backups.fill(part, checksum)
    for backups, _ in targets:
        await backups.cards.store.put(_IMPORT, REMOVED)
    return sum(len(part.tasks) for _, part in targets)


def parts_of(data: bytes, name: str) -> list[ProjectBackup]:
    """Return the projects in a backup.

    Raises:
        UsageError: the file is not a whole backup.
    """
    lines = _lines(data, name)

    # Only the first line of a project has the field `newest`.
    starts = [index for index, line in enumerate(lines) if line.newest is not None]
    if 0 not in starts:
        raise UsageError(f"{name} is not a team's backup", _HINT)
    parts = []
    for start, end in pairwise([*starts, len(lines)]):
        head = lines[start]
        body = lines[start:end]
        if body[-1].lines != len(body):
            raise UsageError(
                f"{name} is incomplete: it has {len(body)} lines, which does not match the line count in its last line",
                _HINT,
            )
        if head.projects:
            require_id("name of a project", head.project)
        tasks = _tasks(body, name)
        newest = max([head.newest or 0, *(card.number for card, _ in tasks)])
        others = [line for line in body if line.election or line.value]
        parts.append(ProjectBackup(head.project, head.projects > 0, newest, tasks, others))

    # These must agree: the number of parts, of different projects, and the number that each part announces.
    counts = {len(parts), len({part.project for part in parts}), *(lines[start].projects or 1 for start in starts)}
    if len(counts) > 1:
        raise UsageError(f"{name} is not complete, or is a concatenation of several backups", _HINT)
    return parts


def loss(old: bytes, new: Sequence[ProjectBackup]) -> str:
    """Return why a new backup must not replace a file that has content; "" if it may."""
    try:
        old_parts = parts_of(old, "")
    except UsageError:
        return "" if any(part.tasks or part.others for part in new) else "the new backup is empty"
    if any(part.tasks for part in old_parts) and not any(part.tasks for part in new):
        return "the file has tasks, and the new backup has none"
    for part in (part for part in old_parts if part.tasks or part.others):
        replacements = [other for other in new if part.project in ("", other.project)]
        if not replacements:
            return f"the file has the project {part.project}, and the new backup does not"

        # A later backup of the same project has reached at least the same task number, and is not empty.
        is_superseded = any(other.newest >= part.newest and (other.newest or other.others) for other in replacements)
        if not is_superseded:
            return "the file has data that this service never had"
    return ""


def _check(part: ProjectBackup, name: str) -> None:
    """Check the limits of everything that an import would write."""
    for card, line in part.tasks:
        card.check()
        as_json(f"the task {card.id}", line.payload, PAYLOAD_BYTES_MAX)
        as_json(f"the result of {card.id}", line.result, _RESULT_BYTES_MAX)
    for value in filter(None, (line.value for line in part.others)):
        require_key(value.key)
        as_json(f"the value of {value.key} in {name}", value.value, VALUE_BYTES_MAX)


def _lines(data: bytes, name: str) -> list[_Line]:
    lines = []
    for number, text in enumerate(data.splitlines(), 1):
        if text.strip():
            try:
                found = msgspec.json.decode(text)
            except (ValueError, RecursionError) as error:
                raise UsageError(f"line {number} of {name} is not valid JSON: {error}", _HINT) from None
            lines.append(decode(f"line {number} of {name}", found, _Line))
    return lines


def _tasks(lines: Sequence[_Line], name: str) -> list[tuple[Card, _Line]]:
    """Return the tasks, each after those that it waits for."""
    import networkx as nx  # slow to import, and an export does not need it

    tasks = [(decode(f"a task of {name}", line.task, Card), line) for line in lines if line.task is not None]

    # A repeated id or a repeated number leaves fewer different numbers than tasks.
    numbers = {card.id: card.number for card, _ in tasks}
    if len({*numbers.values()}) < len(tasks) or min(numbers.values(), default=1) < 1:
        raise UsageError(f"two tasks in {name} have the same id or number", _HINT)
    by_id = {card.id: (card, line) for card, line in tasks}

    graph = nx.DiGraph()
    graph.add_nodes_from(by_id)
    graph.add_edges_from((awaited, card.id) for card, _ in tasks if card.state != "completed" for awaited in card.after)
    if not nx.is_directed_acyclic_graph(graph):
        cycle = ", ".join(waiter for _, waiter in nx.find_cycle(graph))
        raise UsageError(f"the tasks {cycle} in {name} form a dependency cycle", _HINT)
    return [by_id[task] for task in nx.topological_sort(graph) if task in by_id]
