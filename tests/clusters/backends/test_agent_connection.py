"""The harness's connection to an agent, with subprocesses that fail in every possible way."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from collections.abc import Sequence

import pytest

from kingslayer.api.errors import ClusterError
from kingslayer.clusters.backends import agent_connection
from kingslayer.clusters.backends.agent_connection import AgentConnection, AgentGone
from tests.wording import gives

HELLO = "echo '{\"hello\": {}}'; "


def opened(prefix: Sequence[str], call: str = "") -> None:
    """Open a connection, make a call if one is given, and close it."""

    async def main() -> None:
        agent = await AgentConnection.open(prefix, "n1", python=sys.executable)
        try:
            if call:
                await agent.call(call, timeout_s=0.2)
        finally:
            await agent.close()

    asyncio.run(main())


def test_a_launcher_that_is_not_installed_is_named(wording) -> None:
    """The error names the missing program."""
    with wording.raises(ClusterError, "no-such-launcher"):
        opened(["no-such-launcher"])


def test_a_launcher_that_ends_gives_its_last_words(wording) -> None:
    """The error contains the subprocess's error output."""
    with wording.raises(AgentGone, "n1", "no such container"):
        opened(["sh", "-c", "echo no such container >&2; exit 1"])


def test_an_agent_that_never_answers_is_given_up(monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """If no greeting comes in time, `open` fails and ends the subprocess."""
    monkeypatch.setattr(agent_connection, "HELLO_TIMEOUT_S", 0.1)
    started = time.monotonic()
    with wording.raises(ClusterError, "0.1"):
        opened(["sh", "-c", "exec sleep 60"])
    assert time.monotonic() - started < 60, "it waited for the subprocess"


def test_a_call_that_is_never_answered_is_given_up(wording) -> None:
    """A call without a reply fails after its time limit, and the error names the call."""
    with wording.raises(ClusterError, "state", "0.2"):
        opened(["sh", "-c", HELLO + "cat >/dev/null; :"], "state")


def test_an_agent_that_talks_nonsense_is_gone(wording) -> None:
    """A line that is no reply ends the connection, and the error says so."""
    with wording.raises(AgentGone, "n1"):
        opened(["sh", "-c", HELLO + "echo nonsense; cat >/dev/null; :"], "state")


def test_the_end_of_an_agent_is_noticed_at_once() -> None:
    """Who waits for it is told, also if others have stopped waiting."""

    async def main() -> None:
        agent = await AgentConnection.open(["sh", "-c", HELLO + "exec sleep 60"], "n1")
        other, waiting = asyncio.create_task(agent.lost()), asyncio.create_task(agent.lost())
        await asyncio.sleep(0)
        other.cancel()
        os.kill(agent.program.pid, signal.SIGKILL)
        with pytest.raises(AgentGone) as caught:
            await waiting
        assert gives(caught.value, "n1", "ended")
        await agent.close()

    asyncio.run(main())


@pytest.mark.skipif(os.getuid() != 0, reason="starts an agent outside of a node, which takes root")
def test_a_hello_of_the_real_agent_needs_no_file_on_the_node() -> None:
    """The agent's source code is sent over stdin, and the end of stdin ends the agent."""
    opened(["env"])
