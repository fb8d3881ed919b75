"""The nodes' agents in the guest. They are forks of the harness: a new Python would take QEMU seconds for each node."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import traceback
from typing import Final, NoReturn

from kingslayer.clusters.agent import main as agent
from kingslayer.clusters.agent.processes import LIBC, PR_SET_PDEATHSIG, call
from kingslayer.clusters.backends.programs import LINE_BYTES_MAX

NAME: Final = "node"
"""The name of the process above each agent. It has the node's network and mounts."""
NAMESPACES: Final = 0x4000_0000 | 0x0800_0000 | 0x0002_0000 | 0x2000_0000  # CLONE_NEW: NET, IPC, NS and PID
ALL_PRIVATE: Final = 1 << 14 | 1 << 18  # MS_REC, MS_PRIVATE
PR_SET_NAME: Final = 15


class ForkedAgent:
    """Implements Program with an agent in the namespaces of namespaces.UNSHARE.

    Create it while this process has one thread and no event loop, and `connect` it later.
    """

    def __init__(self) -> None:
        self._socket, agent_end = socket.socketpair()
        with agent_end:
            if not (pid := os.fork()):
                _become_node(agent_end.fileno())
        self.pid = pid

    async def connect(self) -> None:
        """Wait for the agent's greeting. From then on, its namespaces exist."""
        self._reader, self._writer = await asyncio.open_connection(sock=self._socket, limit=LINE_BYTES_MAX)
        await self._reader.readline()

    def write(self, data: bytes) -> None:
        self._writer.write(data)

    async def readline(self) -> bytes:
        return await self._reader.readline()

    async def close(self, timeout_s: float) -> None:
        """Close the agent's input, so that it heals its faults and ends. It is killed after `timeout_s`."""
        self._writer.write_eof()
        asyncio.get_running_loop().call_later(timeout_s, os.kill, self.pid, signal.SIGKILL)

    def last_words(self) -> str:
        return ""

    def descriptors(self) -> list[int]:
        return [self._socket.fileno()]


def _become_node(connection: int) -> NoReturn:
    """In a forked child, enter new namespaces and run the agent, with `connection` as stdin and stdout."""
    try:
        os.setsid()
        for number in (0, 1):
            os.dup2(connection, number)
        os.closerange(3, os.sysconf("SC_OPEN_MAX"))
        LIBC.prctl(PR_SET_NAME, NAME.encode(), 0, 0, 0)
        call("unshare", NAMESPACES)
        call("mount", b"none", b"/", None, ALL_PRIVATE, None)
        # Only the children of this process are in the new PID namespace.
        if os.fork():
            os.wait()
        else:
            LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
            call("mount", b"proc", b"/proc", b"proc", 0, None)
            agent.main()
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(0)
