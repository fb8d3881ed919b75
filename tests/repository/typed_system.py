"""A system and a test as a user writes them with types. test_docs.py shows that `mypy --strict` accepts them."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from kingslayer import Definite, FacetFactory, History, Node, Register, RunWorkload, System, checker_for


class Kv(Register):
    """A facet."""

    def __init__(self, address: str) -> None:
        self._address = address

    async def open(self) -> None:
        self._reader, self._writer = await asyncio.open_connection(self._address, 8080)

    async def close(self) -> None:
        self._writer.close()

    async def read(self, key: str) -> Any:
        return await self._reader.readline()

    async def write(self, key: str, value: Any) -> None:
        raise Definite("read-only")

    async def cas(self, key: str, old: Any, new: Any) -> None:
        raise Definite("read-only", observed=old)


class Typed:
    """A system that inherits nothing."""

    name = "typed"
    version = "1"
    backends = ("netns",)
    logs = ("server.log",)

    def __init__(self) -> None:
        self.facets: dict[str, FacetFactory] = {"register": lambda node, options: Kv(node.ip)}

    async def install(self) -> Sequence[Path]:
        return []

    async def boot(self, nodes: Sequence[Node]) -> None:
        await asyncio.gather(*map(self.start, nodes))

    async def start(self, node: Node) -> None:
        await node.start(["server", node.ip])

    async def ready(self, node: Node) -> bool:
        return await node.state() == "running"


SYSTEM: System = Typed()


def on_a_cluster(run_workload: RunWorkload) -> None:
    """A user's test."""
    run_workload("register")


def status_of(path: Path) -> str:
    """A user's check of a history."""
    return checker_for("register").check(History.load(path)).status
