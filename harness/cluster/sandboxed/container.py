"""The main process of the harness's container. It exits when its stdin closes, which also stops the node agents.

It starts with a handshake: it reads the SandboxJob, reports that the pipes exist, and reads the nodes' addresses.

The *host* is the kingslayer process that has started the containers, and that judges the run.
"""

from __future__ import annotations

import json
import os
import queue
import signal
import threading
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from kingslayer.api.protocols import Node, Unavailable
from kingslayer.clusters.backends.agent_connection import AgentConnection
from kingslayer.clusters.backends.client_names import ClientNames
from kingslayer.clusters.backends.docker import FOLDER
from kingslayer.clusters.backends.endpoint import HarnessEndpoint
from kingslayer.clusters.backends.programs import LocalProgram
from kingslayer.clusters.backends.remote_backend import RemoteBackend
from kingslayer.clusters.backends.remote_node import RemoteNode
from kingslayer.harness.sandboxes import messages
from kingslayer.harness.sandboxes.engine import node
from kingslayer.harness.sandboxes.engine.containers import StartedNodes
from kingslayer.harness.sandboxes.sandbox import SandboxJob

_CONNECT: Final = 'exec 3<&0; cat <&3 >"$0.in" & exec cat "$0.out" 3<&-'
"""A shell script that connects its stdin and stdout to the named pipes of a node."""


class SiblingBackend(RemoteBackend):
    """The Backend for a harness that runs in a container.

    Its nodes are sibling containers that the host has started.
    """

    name = "docker"

    def __init__(self, nodes: StartedNodes) -> None:
        super().__init__()
        self._nodes = nodes
        self.lacks: Mapping[str, str] = nodes.lacks

    def probe(self) -> Unavailable | None:
        """Report no obstacle, because the host has already started the containers."""
        return None

    def enter(self) -> None:
        """Do nothing, because this process is already on the nodes' network."""

    def describe(self) -> str:
        return self._nodes.description

    async def up(self, names: Sequence[str], paths: Sequence[Path], parts: Collection[str] = ()) -> list[Node]:
        """Start an agent in each node's container. The host has provided the files, so `paths` is not needed."""
        addresses = self._nodes.addresses

        async def start(name: str) -> RemoteNode:
            agent = await self.open_agent(AgentConnection.open([], name, start=partial(_run_on_node, name)))
            await agent.call("name_container", name=name, hosts=dict(addresses))
            return await RemoteNode(name, addresses[name], f"{FOLDER}/node", agent).setup([*addresses.values()], parts)

        self.client_names = ClientNames(addresses, Path(node.PIPES, "etc"))
        self.harness = HarnessEndpoint(node.own_address())
        return list[Node](await self.start_nodes(map(start, names)))


async def _run_on_node(name: str, argv: Sequence[str]) -> LocalProgram:
    """Start a command in a node's container, and return a process whose stdin and stdout are connected to it."""
    # The node's container shares this folder, and runs the command that it finds in this file.
    Path(f"{node.PIPES}/{name}.argv").write_text(json.dumps(argv))
    return await LocalProgram.start(["sh", "-c", _CONNECT, f"{node.PIPES}/{name}"])


def _listen(orders: BinaryIO, verdicts: queue.SimpleQueue[bytes]) -> None:
    """Read the host's orders: turn a stop into Ctrl-C, and queue its verdict. Exit at once if the host is gone."""
    for line in orders:
        if line == messages.STOP:
            os.kill(os.getpid(), signal.SIGINT)
        else:
            verdicts.put(line)
    os._exit(0)


def _write(lines: queue.SimpleQueue[bytes], output: BinaryIO) -> None:
    """Copy queued lines to `output` until an empty one. Runs in a thread, so a slow reader cannot block clients."""
    while line := lines.get():
        output.write(line)
        output.flush()


def _make_pipes(names: Sequence[str]) -> None:
    """Create the named pipes through which the harness talks to the agent of each of these machines."""
    os.mkdir(node.PIPES, 0o700)
    for name in names:
        for end in ("in", "out"):
            os.mkfifo(f"{node.PIPES}/{name}.{end}", 0o600)


def main() -> None:
    """Read a job from stdin, record its run, and stream the results to stdout."""
    # Keep private copies of stdin and stdout, so that the user's code cannot disturb the talk with the host.
    orders = os.fdopen(os.dup(0), "rb")
    output = os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)  # the user's code may print

    job = msgspec.json.decode(orders.readline(), type=SandboxJob)
    node.link(path for path in job.server_files if not os.path.lexists(path))
    _make_pipes((*job.config.machine_names(), *job.services))
    os.write(output.fileno(), b"ready\n")
    from kingslayer.harness.cluster.sandboxed.inside import serve  # it loads while the nodes start

    backend = SiblingBackend(msgspec.json.decode(orders.readline(), type=StartedNodes))
    lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    verdicts: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    threading.Thread(target=_listen, args=(orders, verdicts), daemon=True).start()
    writer = threading.Thread(target=_write, args=(lines, output), daemon=True)
    writer.start()

    # The host answers KEEP if the run is invalid, and it wants the nodes' data files.
    serve(job, backend, lines.put, lambda: verdicts.get() == messages.KEEP)
    lines.put(b"")
    writer.join()
    os._exit(0)  # whatever threads the user's code has left


if __name__ == "__main__":
    main()
