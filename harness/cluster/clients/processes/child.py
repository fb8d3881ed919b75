"""The main program of a client subprocess: it creates clients, and calls their methods for the harness.

It reads requests from stdin and writes answers to stdout (see frames.py). The first message is a Setting. The process
ends when its harness ends.
"""

from __future__ import annotations

import asyncio
import gc
import os
import sys
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple, cast

from kingslayer.api.capabilities import KnowsNodes
from kingslayer.api.protocols import Node
from kingslayer.clusters.processes.channel import Callee
from kingslayer.clusters.processes.frames import (
    ALIVE,
    Ask,
    CallAnswer,
    Forget,
    decode,
    encode,
)
from kingslayer.harness.cluster.clients.adapters import facet_factory
from kingslayer.harness.cluster.registry import make_system
from kingslayer.harness.run.signals.hooks import contained


@dataclass(frozen=True)
class NodeAddress:
    """A node's name, IP address and folder: a serializable stand-in for a Node when a client is created."""

    name: str
    ip: str
    folder: str


class Setting(NamedTuple):
    """What a subprocess needs to create clients: the system under test, its options, and its nodes by name."""

    system: str
    version: str
    options: Mapping[str, Any]
    nodes: Mapping[str, NodeAddress]


class _Alive:
    """A stand-in for a client. Any answer to its one method shows the harness that this process is not frozen."""

    async def alive(self) -> None: ...


def _tell_nodes(system: object, setting: Setting) -> None:
    """Give the system the addresses of all nodes. It cannot learn them from a boot, which the harness does."""
    if isinstance(system, KnowsNodes):
        system.nodes = tuple(setting.nodes.values())


class _Child:
    """The clients of this process, by the numbers that the harness has given them."""

    def __init__(self, setting: Setting, channel: Callee) -> None:
        self._setting = setting
        system = make_system(setting.system, setting.version, setting.options)
        _tell_nodes(system, setting)
        self._system = system
        self._system_facets = system.facets
        self._channel = channel
        self._facets: dict[int, Any] = {ALIVE: _Alive()}
        self._closing: set[asyncio.Task[None]] = set()

    def handle(self, message: Ask | Forget) -> None:
        """Start a client's call, or close a client. Both are tasks, so that a slow client holds up no other."""
        if isinstance(message, Ask):
            self._channel.start(message.number, partial(contained, self._call, message))
            return

        facet = self._facets.pop(message.facet, None)
        if facet is not None:  # it may not have been opened yet
            task = asyncio.create_task(contained(facet.close))
            self._closing.add(task)  # the event loop keeps only a weak reference
            task.add_done_callback(self._closed)

    def _follow(self, addresses: Mapping[str, str]) -> None:
        """Note the addresses of the nodes that have moved."""
        nodes = {name: replace(node, ip=addresses.get(name, node.ip)) for name, node in self._setting.nodes.items()}
        if nodes != self._setting.nodes:
            self._setting = self._setting._replace(nodes=nodes)
            _tell_nodes(self._system, self._setting)

    def _closed(self, task: asyncio.Task[None]) -> None:
        self._closing.discard(task)
        if not task.cancelled():
            task.exception()  # retrieved and ignored: closing cannot change what was recorded

    async def _call(self, ask: Ask) -> Any:
        """Execute a requested client method, and return its result. Items of an async iterator are streamed back."""
        # A client's first call also creates it. Its arguments say which kind of client, and for which node.
        if ask.method == "open":
            name, node, addresses = ask.args
            self._follow(addresses)
            make = facet_factory(self._system_facets, name)
            assert make is not None, "the session has checked the name"
            facet = make(cast(Node, self._setting.nodes[node]), self._setting.options)
            self._facets[ask.facet] = facet
            return await facet.open()

        result = getattr(self._facets[ask.facet], ask.method)(*ask.args)
        if not isinstance(result, AsyncIterator):
            return await result
        async for item in result:
            self._channel.send_partial(ask.number, item)
            await self._channel.writer.drain()
        return None


async def _serve() -> None:
    """Connect to the harness through stdin and stdout, read the Setting, and serve calls."""
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)

    answers = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # whatever a facet prints would corrupt the answers
    transport, protocol = await loop.connect_write_pipe(asyncio.streams.FlowControlMixin, answers)
    writer = asyncio.StreamWriter(transport, protocol, None, loop)

    setting: Setting = await decode(reader)
    channel = Callee(reader, writer)
    child = _Child(setting, channel)
    writer.write(encode(CallAnswer(0)))  # the Setting was call 0, and this answer means "ready"
    await channel.serve(child.handle)


def main() -> None:
    """Serve requests until the harness ends."""
    gc.freeze()  # modules live as long as the process, so the collector need never visit them
    gc.enable()
    asyncio.run(_serve())
