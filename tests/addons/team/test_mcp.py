"""The tools of the MCP server, called through the SDK's server, in virtual time."""

from __future__ import annotations

import asyncio
import json
from functools import partial

import pytest
from mcp.server.mcpserver.exceptions import ToolError

from kingslayer.addons.team.cli.mcp_server import Tools, server_of
from kingslayer.addons.team.team import Team
from kingslayer.team import HeldError
from tests.addons.team.in_memory import agent, linked, play
from tests.wording import gives

TOKENS_MAX = 25_000


def client(team):
    """Return a function that calls a tool, and checks that the answer has fewer bytes than a client takes tokens."""

    async def call(server, tool, **arguments):
        (content,) = (await server.call_tool(tool, arguments)).content
        assert len(content.text.encode()) < TOKENS_MAX
        return json.loads(content.text)

    return partial(call, server_of(Tools(team, [])))


@pytest.mark.parametrize("unit", ["1\n", "語", "\x01"])
def test_long_texts_are_cut_and_paged(unit):
    """The pages that `more` names give back every character of a payload and of its inputs."""

    async def scene(facets):
        team, call, text = agent(facets), client(agent(facets)), unit * 15_000
        for name, result in {"a": text * 2, "b": [text], "c": "short"}.items():
            await team.complete(await team.add(text, id=name), result)
        await team.add(text, id="sum", after=[*"abc"])
        claimed = await call("claim_task")
        found = {"sum": claimed["payload"], **claimed["inputs"]}
        for more in claimed["more"]:
            while more["offset"] is not None:
                page = await call("show_task", **more)
                found[more["id"]] += page[more["part"]]
                more["offset"] = page.get("next_offset")
        assert found | {"b": json.loads(found["b"])} == {"sum": text, "a": text * 2, "b": [text], "c": "short"}
        assert {more["part"] for more in (await call("show_task", id="a"))["more"]} == {"payload", "result"}

    play(scene)


def test_long_lists_are_paged():
    """Each task comes once in the list and in the status, and the most inputs that a task can have fit, too."""

    async def scene(facets):
        team, call = agent(facets), client(agent(facets))
        names = [await team.add("語" * 300, id=f"{number:060}") for number in range(100)]
        for name in names:
            await team.claim(name, for_s=600)
        for tool in "list_tasks", "team_status":
            seen, page = [], {"next_offset": 0}
            while "next_offset" in page:
                page = await call(tool, offset=page["next_offset"])
                seen += [task["id"] for task in page["tasks"]]
            assert sorted(seen) == names
        for name in names:
            await team.complete(name, "x" * 1000)
        await team.add("y" * 50_000, after=names)
        assert [*(await call("claim_task"))["inputs"]] == names

    play(scene)


@pytest.mark.parametrize(
    ("tool", "arguments", "fact"),
    [
        ("list_tasks", {"state": "pending"}, "pending"), ("list_tasks", {"limit": -3}, "limit"),
        ("show_task", {"id": "a", "offset": -1}, "offset"), ("add_task", {"text": " "}, "text"),
        ("add_task", {"text": "a\0"}, "NUL"), ("add_task", {"text": "x", "depends_on": ["a"]}, "depends_on"),
        ("edit_task", {"id": "a", "text": ""}, "text"), ("hold_files", {"patterns": []}, "patterns"),
        ("complete_task", {"id": "a", "result": "x" * 1_000_001}, "bytes"),
    ],
)  # fmt: skip
def test_bad_input_is_an_error(tool, arguments, fact):
    """Bad input changes nothing: a claimed task stays claimed."""

    async def scene(facets):
        team, call = agent(facets), client(agent(facets))
        await team.add("x", id="a")
        await call("claim_task")
        with pytest.raises(ToolError, match=fact):
            await call(tool, **arguments)
        assert [task.state for task in await team.tasks()] == ["claimed"]

    play(scene)


def test_a_plan_changes_through_the_tools():
    """An agent cancels its own task, edits and retries it, has it again at once, and completes another by hand."""

    async def scene(facets):
        call = client(agent(facets))
        for name in "ab":
            await call("add_task", text="old", id=name)
        await call("claim_task")
        assert (await call("cancel_task", id="a"))["state"] == "cancelled"
        await call("edit_task", id="a", text="new", after=["b"])
        assert (await call("retry_task", id="a"))["state"] == "waiting"
        await call("complete_task", id="b", result="42", force=True)
        assert await call("claim_task") == {"id": "a", "payload": "new", "type": "", "inputs": {"b": "42"}}

    play(scene)


def test_own_holds_do_not_block():
    """They still keep out others, also another server under the same name."""

    async def scene(facets):
        call, other = client(agent(facets, name="ann")), agent(facets, name="ann")
        wishes = ["src/auth/**"], ["src/auth/**"], ["src/auth/login.py", "docs/auth.md"], ["src"]
        await asyncio.gather(*(call("hold_files", patterns=patterns) for patterns in wishes))
        with pytest.raises(HeldError):
            async with other.hold("docs", wait_s=0, reentrant=True):
                pass
        await call("release_files")
        assert await other.held_files() == []

    play(scene)


def test_a_lost_hold_is_told_in_the_next_answer():
    """The next answer reports a lost hold even if it is an error. `release_files` fails as well."""

    async def scene(facets):
        team, network = linked(facets)
        call = client(team)
        for pattern, is_error in ("src", False), ("docs", True):
            await call("hold_files", patterns=[pattern])
            network.cut()
            async with agent(facets).hold(pattern):
                network.cut(False)
                if is_error:
                    with pytest.raises(ToolError, match=pattern):
                        await call("show_task", id="x")
                else:
                    assert gives((await call("list_tasks"))["warning"], pattern)
            assert "warning" not in await call("list_tasks")
        with pytest.raises(ToolError, match="src, docs"):
            await call("release_files")

    play(scene)


def test_a_hold_that_outlasts_an_outage_is_not_called_lost():
    """The agent's lease ran out by its own clock, but the service has kept the key."""

    async def scene(facets):
        slept_s, now_s = 0, asyncio.get_running_loop().time
        call = client(Team(facets, now_s=lambda: now_s() + slept_s))
        await call("hold_files", patterns=["src"])
        slept_s = 17
        await asyncio.sleep(1)
        assert await call("release_files") == {"released": 1}

    play(scene)
