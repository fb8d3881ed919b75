"""`kingslayer team mcp`: the team as tools of an MCP server, for an agent that runs already.

The server is one agent. It renews that agent's claims and holds as long as it runs, and gives them back when it ends.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import signal
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import wraps
from typing import Any, Final, Literal, NamedTuple

from mcp.server.mcpserver import MCPServer
from mcp.server.mcpserver.exceptions import ToolError

from kingslayer.addons.team.cli import task_texts
from kingslayer.addons.team.cli.mcp_pages import PAGE_BYTES, beginning, brief, page, shared, size
from kingslayer.addons.team.cli.view import shortened, text_of
from kingslayer.addons.team.holds.guard import client_pid
from kingslayer.addons.team.leases.keeping import LeasedKey, LeaseLostError
from kingslayer.addons.team.limits import RESULT_BYTES_MAX, as_json
from kingslayer.addons.team.storage.versions import plain
from kingslayer.addons.team.tasks.cards import STATES, TRIES
from kingslayer.addons.team.tasks.claims import ClaimedTask
from kingslayer.addons.team.team import Team
from kingslayer.addons.team.threads.contexts import OpenContext
from kingslayer.api.errors import HarnessError, OpError, UsageError
from kingslayer.release import VERSION

INSTRUCTIONS: Final = (
    "You are one agent of a team. Call claim_task, do the work, and end it with complete_task, fail_task or "
    "postpone_task. Call hold_files before you change files that other agents may change, and release_files afterwards."
    " Long answers are cut: `more` lists the calls of show_task that return the rest."
)
TOOLS: Final = (
    "add_task", "edit_task", "cancel_task", "retry_task", "list_tasks", "show_task", "claim_task", "complete_task",
    "fail_task", "postpone_task", "hold_files", "release_files", "team_status",
)  # fmt: skip
_PARTS: Final = ("payload", "result", "text", "events")
_LISTS: Final = ("holds", "tasks", "leaders", "agents")


class _Hold(NamedTuple):
    patterns: Sequence[str]
    key: LeasedKey
    block: OpenContext[LeasedKey]


class Tools:
    """The tools. Their docstrings are what the model reads.

    Args:
        can: what it can do.
    """

    def __init__(self, team: Team, can: Sequence[str]) -> None:
        self._team = team
        self._can = can
        self._client = client_pid()  # now: while it serves, the SDK diverts standard input and output
        self._tasks: dict[str, ClaimedTask] = {}
        self._holds: list[_Hold] = []
        self._lost: list[str] = []  # the patterns of the holds that were lost since the last release_files
        self._told = 0  # this many of them were named in an answer

    async def add_task(
        self, text: str, id: str = "", after: Sequence[str] = (), needs: Sequence[str] = (),  # noqa: A002
        priority: int = 0, tries: int = TRIES,
    ) -> dict[str, Any]:  # fmt: skip
        """Add a task. It waits for the tasks in `after`. With an `id` of your own, adding it twice adds it once."""
        task_texts.require(text)
        return {"id": await self._team.add(text, needs, priority, id=id, after=after, tries=tries)}

    async def edit_task(
        self, id: str, text: str | None = None, priority: int | None = None, after: Sequence[str] = (),  # noqa: A002
        drop_after: Sequence[str] = (),
    ) -> dict[str, Any]:  # fmt: skip
        """Change a task that is neither claimed nor completed. `after` adds dependencies; `drop_after` removes some."""
        if text is not None:
            task_texts.require(text)
        await self._team.edit(id, text, priority=priority, after=after, drop_after=drop_after)
        return await self._state(id)

    async def cancel_task(self, id: str) -> dict[str, Any]:  # noqa: A002
        """End a task without a result. An agent that works on it stops."""
        return await self._taken_away(id, self._team.cancel(id))

    async def retry_task(self, id: str) -> dict[str, Any]:  # noqa: A002
        """Give a failed, cancelled or claimed task all its tries again. An agent that works on it stops."""
        return await self._taken_away(id, self._team.retry(id))

    async def list_tasks(self, state: str = "", limit: int = 100, offset: int = 0) -> dict[str, Any]:
        """List the newest tasks, or those in one state: waiting, ready, claimed, completed, failed or cancelled.

        If the answer has `next_offset`, pass it as `offset` to get older tasks.
        """
        if state not in ("", *STATES):
            raise UsageError(f"{state!r} is not a task state", f"choose one of {', '.join(STATES)}")
        _require_at_least(1, limit=limit)
        _require_at_least(0, offset=offset)
        tasks = [task for task in reversed(await self._team.tasks()) if state in ("", task.state)]
        rows = page([
            {"id": task.id, "state": task.state, "agent": task.agent, "text": shortened(text_of(task.payload), 200)}
            for task in tasks[offset : offset + limit]
        ])  # fmt: skip
        return {"count": len(tasks), "tasks": rows[::-1], **_next(offset + len(rows), len(tasks))}

    async def show_task(
        self, id: str, part: Literal["", "payload", "result", "text", "events"] = "", offset: int = 0  # noqa: A002
    ) -> dict[str, Any]:  # fmt: skip
        """Return a task with its state, its result and its history. `text` is the output of its last failure.

        With `part`, return one page of that field, from the character `offset` on. Go on at `next_offset`.
        """
        _require_at_least(0, offset=offset)
        task = plain(await self._team.task(id))
        if part:
            whole = "" if task.get(part) is None else text_of(task[part])
            text = beginning(whole[offset:])
            return {"id": id, part: text, "length": len(whole), **_next(offset + len(text), len(whole))}
        if offset:
            raise UsageError(
                "`offset` can be used only together with `part`", f"set `part` to one of {', '.join(_PARTS)}"
            )

        # `after` is never left out, however long it is. The long fields share the rest of the page.
        metadata = brief({name: value for name, value in task.items() if name not in _PARTS and name != "after"})
        metadata |= {"after": task["after"]} if "after" in task else {}
        parts, offsets = shared({(id, name): task[name] for name in _PARTS if name in task}, _room(metadata))
        return metadata | {name: value for (_, name), value in parts.items()} | _calls_for_rest(offsets)

    async def claim_task(self, id: str = "") -> dict[str, Any]:  # noqa: A002
        """Claim the next task, or this one. `inputs` has the results of the tasks that it has waited for."""
        for name, task in [*self._tasks.items()]:
            if not task.is_open:
                await self._tasks.pop(name).settle()
        claimed = await self._team.claim(id, self._can)
        if claimed is None:
            return {"id": None, "message": "there is no task for this agent now"}
        self._tasks[claimed.id] = claimed

        results = {}
        for name in claimed.after:
            with suppress(UsageError):  # it was pruned
                results[name, "result"] = (await self._team.task(name)).result

        # The payload may take three quarters of the free space, and the inputs share what it leaves.
        room = _room([claimed.after, _calls_for_rest(dict.fromkeys(results, 0))])
        fitted_payload, payload_offsets = shared({(claimed.id, "payload"): claimed.payload}, room * 3 // 4)
        payload = fitted_payload[claimed.id, "payload"]
        inputs, input_offsets = shared(results, room - size(payload))
        answer = {"id": claimed.id, "payload": payload, "type": claimed.type}
        return (
            answer
            | {"inputs": {name: value for (name, _), value in inputs.items()}}
            | _calls_for_rest(payload_offsets | input_offsets)
        )

    async def complete_task(self, id: str, result: str = "", force: bool = False) -> dict[str, Any]:  # noqa: A002
        """Complete a task that you have claimed, or with `force` any task. Later tasks can read the result."""
        as_json("a result", result, RESULT_BYTES_MAX)
        if force:
            return await self._taken_away(id, self._team.complete(id, result or None))
        task = self._claimed(id)
        task.result = result or None
        return await self._ended(task, task.complete())

    async def fail_task(self, id: str, reason: str) -> dict[str, Any]:  # noqa: A002
        """Say that a task that you have claimed failed. It is tried again while it has tries left."""
        task = self._claimed(id)
        return await self._ended(task, task.fail(reason))

    async def postpone_task(self, id: str, seconds: float = 60, reason: str = "") -> dict[str, Any]:  # noqa: A002
        """Give a claimed task back for later, without using up an attempt."""
        task = self._claimed(id)
        return await self._ended(task, task.postpone(seconds, reason))

    async def hold_files(self, patterns: Sequence[str], wait_seconds: float = 0) -> dict[str, Any]:
        """Hold files until release_files, such as "src/auth/**" from the repository's root, if nobody else does."""
        held = {pattern for hold in self._holds if hold.key.is_held() for pattern in hold.patterns}
        # An empty list goes to `hold`, too, which rejects it.
        if not patterns or not held.issuperset(patterns):
            block = OpenContext(self._team.hold(patterns, wait_s=wait_seconds, pid=self._client, reentrant=True))
            key = await block.enter()
            self._holds.append(_Hold(patterns, key, block))
        return {"held": [*patterns]}

    async def release_files(self) -> dict[str, Any]:
        """Release all files that you hold. Fails if a hold was lost meanwhile: others may have changed those files."""
        unsure = await self._check_holds()
        holds = self._holds
        lost = [*self._lost, *unsure]
        self._holds = []
        self._lost = []
        self._told = 0
        await asyncio.gather(*map(_release, holds))
        if lost:
            raise LeaseLostError(
                f"you lost your hold on {_shortened_list(lost)} before you released it",
                "other agents may have changed these files in the meantime, so check them",
            )
        return {"released": len(holds)}

    async def team_status(self, offset: int = 0) -> dict[str, Any]:
        """Return your name, how many tasks have each state, who works on what, who leads, and which files are held.

        If the answer has `next_offset`, pass it as `offset` to get the rest of the lists.
        """
        _require_at_least(0, offset=offset)
        status = plain(await self._team.summary())
        rows = [(name, brief(row)) for name in _LISTS for row in status[name]]
        shown = page(rows[offset:])
        lists = {name: [row for kind, row in shown if kind == name] for name in _LISTS}
        without_lists = brief(status | dict.fromkeys(_LISTS))
        return {"you": self._team.me, **without_lists, **lists} | _next(offset + len(shown), len(rows))

    async def warning(self) -> str:
        """Return what the agent has not been told yet about its holds; "" if all are in force."""
        unsure = await self._check_holds()
        lost = self._lost[self._told :]
        self._told = len(self._lost)
        news = []
        if lost:
            news.append(
                f"You have lost your hold on {_shortened_list(lost)}. Other agents may have changed these files."
            )
        if unsure:
            news.append(
                f"The service has not confirmed your hold on {_shortened_list(unsure)}. Do not change these files now."
            )
        return " ".join(news)

    async def close(self) -> None:
        """Give back all claims and holds at once: a client kills its server soon after it has signalled it."""
        tasks = [task.give_back("its agent stopped") for task in self._tasks.values() if task.is_open]
        await asyncio.gather(*tasks, *map(_release, self._holds))

    async def _check_holds(self) -> list[str]:
        """Drop the holds that are lost, and return the patterns of the holds that the service did not confirm.

        A key is never created twice. So if it still exists after an outage, nobody else has held its files.
        """
        unsure: list[str] = []
        for hold in [*self._holds]:
            try:
                if not hold.key.is_held() and not await hold.key.renew() and hold in self._holds:
                    self._holds.remove(hold)
                    self._lost += hold.patterns
                    await _release(hold)
            except OpError:
                unsure += hold.patterns
        return unsure

    def _claimed(self, name: str) -> ClaimedTask:
        if name not in self._tasks:
            raise UsageError(f"you have not claimed the task {name}", "call claim_task first")
        return self._tasks[name]

    async def _ended(self, task: ClaimedTask, report: Awaitable[bool]) -> dict[str, Any]:
        """Send the report that ends a claim, and return the task's state. Raise UsageError if it is not accepted."""
        is_accepted = await report
        self._tasks.pop(task.id, None)
        if not is_accepted:
            raise UsageError(f"the outcome that you reported for the task {task.id} was not accepted: {task.lost_to}")
        return await self._state(task.id)

    async def _taken_away(self, name: str, change: Awaitable[None]) -> dict[str, Any]:
        """Make a change that ends any claim of a task. If the claim is this agent's own, nobody has to wait for it."""
        own_claim = self._tasks.get(name)
        await change
        if own_claim:
            self._tasks.pop(name, None)
            await own_claim.give_back("")
        return await self._state(name)

    async def _state(self, name: str) -> dict[str, Any]:
        return {"id": name, "state": (await self._team.task(name)).state}


async def _release(hold: _Hold) -> None:
    with suppress(LeaseLostError):  # _check_holds decides whether a hold was lost
        await hold.block.leave()


def _require_at_least(least: int, **numbers: int) -> None:
    for name, number in numbers.items():
        if number < least:
            raise UsageError(f"{number} is too small for the argument `{name}`", f"choose {least} or more")


def _room(used: object) -> int:
    """Return how many bytes of a page are left beside `used`: at least a quarter of a page."""
    return max(PAGE_BYTES - size(used), PAGE_BYTES // 4)


def _next(offset: int, count: int) -> dict[str, int]:
    return {"next_offset": offset} if offset < count else {}


def _calls_for_rest(offsets: Mapping[tuple[str, str], int]) -> dict[str, Any]:
    """Return the arguments of show_task for the rest of each field that was cut."""
    calls = [{"id": name, "part": part, "offset": offset} for (name, part), offset in offsets.items()]
    return {"more": calls} if calls else {}


def _shortened_list(items: Sequence[str]) -> str:
    return shortened(", ".join(items), 1000)


class _Server(MCPServer):
    async def call_tool(self, name: str, arguments: dict[str, Any], *more: Any, **options: Any) -> Any:
        """Refuse unknown arguments. The SDK drops them, so a misspelt `after` would lose a dependency."""
        known = inspect.signature(getattr(Tools, name)).parameters.keys() - {"self"} if name in TOOLS else arguments
        if unknown := sorted(arguments.keys() - known):
            raise ToolError(
                f"the tool {name} has no argument {_shortened_list(unknown)}. "
                f"Its arguments are: {', '.join(sorted(known)) or 'none'}"
            )
        return await super().call_tool(name, arguments, *more, **options)


def server_of(tools: Tools) -> MCPServer:
    """Return a server that has the tools."""
    server = _Server("kingslayer-team", instructions=INSTRUCTIONS, version=VERSION, log_level="WARNING")
    for name in TOOLS:
        server.tool()(_with_warnings(getattr(tools, name), tools))
    return server


async def serve(team: Team, can: Sequence[str]) -> None:
    """Serve the tools on standard input and output, until the input ends or a signal comes."""
    tools = Tools(team, can)
    signalled = asyncio.Event()
    team.appear(can)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # a second signal must not cut the end short
        asyncio.get_running_loop().add_signal_handler(number, signalled.set)
    serving = asyncio.create_task(server_of(tools).run_stdio_async())
    await asyncio.wait([serving, asyncio.create_task(signalled.wait())], return_when=asyncio.FIRST_COMPLETED)
    if serving.done():
        await tools.close()
        return serving.result()
    serving.cancel()
    try:
        await tools.close()
        await team.close()
    finally:
        os._exit(0)  # the SDK reads the input in a thread that cannot be stopped


def _with_warnings(tool: Callable[..., Awaitable[Any]], tools: Tools) -> Callable[..., Awaitable[Any]]:
    """Wrap a tool, so that the model sees the team's errors, and every answer warns of lost or unconfirmed holds."""

    @wraps(tool)
    async def called(**arguments: Any) -> Any:
        try:
            answer = await tool(**arguments)
        except HarnessError as error:
            raise ToolError(f"{beginning(str(error), PAGE_BYTES // 2)}\n{await tools.warning()}".strip()) from None
        warning = await tools.warning()
        return {"warning": warning, **answer} if warning else answer

    return called
