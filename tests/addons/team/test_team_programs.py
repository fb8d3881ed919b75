"""Programs that use a team on a real node: one that blocks its event loop, a script without asyncio, an MCP client."""

from __future__ import annotations

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from mcp import Client, StdioServerParameters

from kingslayer.addons.team.holds import guard
from kingslayer.clusters.systems.coordinator.connection import SECRET
from kingslayer.clusters.systems.coordinator.system import Coordinator
from kingslayer.team import HeldError, SteppedDownError, connect, connect_sync
from tests.addons.team.shell import PATIENCE_S, reached
from tests.source import ROOT
from tests.support.local.local_node import booted
from tests.wording import gives


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    """The address of a service for all of these tests."""
    with booted(Coordinator(), tmp_path_factory.mktemp("service"), network=128) as node:
        yield f"coordinator://{SECRET}@{node.ip}:7400"


@pytest.fixture(autouse=True)
def own_project(service, tmp_path, monkeypatch):
    """Give each test a project of its own."""
    monkeypatch.setenv("KINGSLAYER_TEAM", service)
    monkeypatch.setenv("KINGSLAYER_PROJECT", tmp_path.name)
    monkeypatch.chdir(tmp_path)


def test_a_body_that_blocks_keeps_its_task():
    """Leases are renewed while the event loop stands still for longer than the lease."""

    async def main():
        async with connect() as team:
            await team.add("think", lease_s=2)
            async for task in team.work():
                time.sleep(3)
                with connect_sync() as other:
                    assert other.claim() is None
                task.result = "thought"
            assert [event.what for event in (await team.task("T-1")).events] == ["claimed", "completed"]

    asyncio.run(main())


def test_a_script_needs_no_asyncio():
    """Loops, exceptions, holds and leadership work as they do with `await`."""
    with connect_sync(name="ann") as team, connect_sync(name="bob") as other:
        team.add(2, id="a")
        team.add("bad", id="b", tries=1, after=["a"])
        with pytest.raises(TypeError):  # noqa: PT012 (the loop is the subject)
            for task in team.work():
                task.result = task.payload + 1
        reached(lambda: team.task("b").state == "failed")
        assert team.task("a").result == 3
        team.retry("b")
        for _ in team.work():
            break
        with reached(team.claim) as task:
            task.result = "good"
        assert (team.task("b").result, team.task("b").failures) == ("good", 0)
        with team.hold("src"), pytest.raises(HeldError), other.hold("src/a", wait_s=0):
            pass
        with pytest.raises(SteppedDownError), team.lead("x") as leadership:  # noqa: PT012 (its end raises)
            assert next(iter(other.leader_events("x"))).agent == "ann"
            leadership.key.stop(SteppedDownError("there is a better one"))
            time.sleep(0.5)  # the body goes on, though it is told to stop
            assert not leadership.is_leader()
            assert other.leader("x").agent == "ann"  # no goodbye before the body has ended
        assert other.leader("x").agent is None


def git(*words):
    """Run git in the present folder."""
    subprocess.run(["git", "-c", "user.name=x", "-c", "user.email=x@x", *words], capture_output=True, check=False)


def test_what_the_hook_takes_for_a_change(monkeypatch):
    """A rename out of a held folder and an odd name are changes; what a merge only carries is none."""
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)

    def commit(**files):
        for name, text in files.items():
            Path(name).write_text(text)
        git("add", ".")
        git("commit", "-m", "x")

    async def refusal():
        async with connect() as team:
            try:
                await guard.check_commit(team)
            except HeldError as error:
                return error.message.partition("changes ")[2]
        return None

    lines = "".join(f"{number}\n" for number in range(20))
    git("init", "-b", "main")
    commit(held_a=lines, held_b="1", free="1")
    git("checkout", "-b", "side")
    commit(held_a=f"first\n{lines}", held_b="2", free="2")
    git("checkout", "main")
    commit(held_a=f"{lines}last\n", free="3")
    with connect_sync() as team, team.hold("{held,other}_*"):
        git("merge", "side")
        Path("free").write_text("4")
        git("add", ".")
        assert asyncio.run(refusal()) is None
        Path("held_b").write_text("mine")
        git("add", ".")
        assert asyncio.run(refusal()) == "held_b"
        git("commit", "-m", "x")
        git("mv", "held_a", "moved")
        Path(os.fsdecode(b"other_\xe9")).touch()
        git("add", ".")
        assert asyncio.run(refusal()) == "held_a, other_\ufffd"


def test_an_agent_takes_part_through_mcp():
    """The SDK's client claims and completes tasks and holds files; what it still has at its end is given back."""
    program = str(Path(sys.executable).with_name("kingslayer"))
    server = StdioServerParameters(command=program, args=["team", "mcp", "--as", "ann"], env=dict(os.environ))

    async def main():
        async with connect() as other:
            async with Client(server) as client:

                async def call(tool, **arguments):
                    answer = await client.call_tool(tool, arguments)
                    return answer.content[0].text if answer.is_error else json.loads(answer.content[0].text)

                assert all(tool.description for tool in (await client.list_tools()).tools)
                await call("add_task", text="first", id="a")
                await call("add_task", text="second", id="b", after=["a"])
                assert gives(await call("complete_task", id="a"), "a", "claim_task")
                assert (await call("claim_task"))["payload"] == "first"
                assert await call("complete_task", id="a", result="42") == {"id": "a", "state": "completed"}
                assert (await call("claim_task"))["inputs"] == {"a": "42"}
                async with other.hold("docs"):
                    assert f"{other.me} holds docs" in await call("hold_files", patterns=["docs/a.md"])
                await call("hold_files", patterns=["src"])
                assert [(hold["agent"], hold["pid"]) for hold in (await call("team_status"))["holds"]] == [
                    ("ann", os.getpid())
                ]
                assert (await call("list_tasks", state="claimed"))["count"] == 1
            async with asyncio.timeout(30):
                async with other.hold("src"):
                    assert [task.id async for task in other.work(wait=False)] == ["b"]

    asyncio.run(main())


@pytest.fixture
def repository(monkeypatch):
    """Work in a guarded repository with one commit."""
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    Path(".gitconfig").write_text("[user]\nname = x\nemail = x@example.org\n")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(Path(".gitconfig").absolute()))
    monkeypatch.setattr(sys, "argv", [str(Path(sys.executable).with_name("kingslayer"))])
    git("init")
    git("commit", "--allow-empty", "-m", "first")
    guard.install()


LAUNCHER = "import subprocess, sys; subprocess.run(sys.argv[1:])"


@pytest.mark.parametrize(
    ("launcher", "signals"),
    [
        ([], [signal.SIGINT, signal.SIGTERM]),
        ([sys.executable, "-c", LAUNCHER, "sh", "-c", 'cat | "$@" | cat', "sh"], []),
    ],
    ids=["signalled", "behind launchers"],
)
def test_an_mcp_agent_commits_its_files_and_gives_all_back(repository, launcher, signals):
    """The server ends on signals while its input is open, and launchers do not hide the agent from the hook."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with connect_sync() as team, subprocess.Popen([*launcher, "kingslayer", "team", "mcp"], **pipes) as server:

        def ask(method, **params):
            print(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}), file=server.stdin)
            server.stdin.flush()
            assert not json.loads(server.stdout.readline())["result"].get("isError")

        team.add("x")
        ask("initialize", protocolVersion="2025-06-18", capabilities={}, clientInfo={"name": "x", "version": "1"})
        ask("tools/call", name="claim_task", arguments={})
        ask("tools/call", name="hold_files", arguments={"patterns": ["a"]})
        assert [hold.pid for hold in team.held_files()] == [os.getpid()]
        subprocess.run(["sh", "-ec", "touch a; git add a; git commit -m a"], check=True)
        for number in signals:
            server.send_signal(number)
        if not signals:
            server.stdin.close()
        assert server.wait(PATIENCE_S) == 0
        assert (team.task("T-1").events[-1].what, team.held_files()) == ("given back", [])


def test_the_command_of_an_agent_has_its_name(repository):
    """The command commits what the agent holds, and its own holds are that agent's."""
    script = 'touch a; git add a; git commit -qm a; kingslayer team hold b -- sh -c "echo \\$KINGSLAYER_AGENT"'
    with connect_sync(name="ann") as team, team.hold("a", pid=2**30):
        team.add("x", tries=1)
        subprocess.run(["kingslayer", "team", "--as", "ann", "work", "--", "sh", "-ec", script], check=True)
        assert team.task("T-1").result == "ann\n"


def test_the_recipe_passes_code_from_task_to_task(repository):
    """With the script of docs/addons/team.md, a task begins with the files of both tasks that it waits for."""
    (script,) = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/addons/team.md").read_text(), re.DOTALL)
    Path("in-worktree.sh").write_text(script)
    Path(".git/hooks/pre-commit").unlink()
    with connect_sync() as team:
        team.add("echo 1 > login; echo chatter", id="auth:login")
        team.add("echo 2 > db", id="db")
        team.complete(team.add("by hand", id="docs"))
        team.add("cat login db > api", id="api", after=["auth:login", "db", "docs"])
        subprocess.run(["kingslayer", "team", "work", "--", "sh", "in-worktree.sh", "sh", "-c", "{task}"], check=True)
    assert subprocess.check_output(["git", "show", "task/api:api"]) == b"1\n2\n"
    assert subprocess.check_output(["git", "worktree", "list"]).count(b"\n") == 1
