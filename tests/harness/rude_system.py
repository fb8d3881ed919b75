"""A correct system until one of its methods raises an exception, whatever kind of exception."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, ClassVar

from kingslayer.api.protocols import Node, NodeStatus
from kingslayer.clusters.systems.memory import Memory


class Rude(Memory):
    """Raises `error` in `method`, from the call with number `calls` on."""

    method: ClassVar[str]
    error: ClassVar[type[BaseException]]
    calls: ClassVar[int]

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._left = self.calls
        self.facets = {"register": self._register(self.facets["register"])}

    def called(self, method: str) -> None:
        """Raise the error, if it is time for it."""
        self._left -= method == self.method
        if self._left < 1 and method == self.method:
            raise self.error(0)

    def _register(self, make: Callable[..., Any]) -> Callable[..., Any]:
        def rude(node: Node, options: Any) -> RudeRegister:
            return RudeRegister(make(node, options), self.called)

        return rude

    async def install(self) -> Sequence[Path]:
        self.called("install")
        return await super().install()

    async def boot(self, nodes: Sequence[Node]) -> None:
        self.called("boot")
        await super().boot(nodes)

    async def start(self, node: Node) -> None:
        self.called("start")
        await super().start(node)

    async def ready(self, node: Node) -> bool:
        self.called("ready")
        return await super().ready(node)

    async def status(self, node: Node) -> NodeStatus:
        self.called("status")
        return await super().status(node)


class RudeRegister:
    """A register that tells its system of each call."""

    def __init__(self, correct: Any, called: Callable[[str], None]) -> None:
        self._correct = correct
        self._called = called
        self.write, self.cas = correct.write, correct.cas

    async def open(self) -> None:
        self._called("open")
        await self._correct.open()

    async def read(self, key: Any) -> Any:
        self._called("read")
        return await self._correct.read(key)

    async def close(self) -> None:
        self._called("close")
        await self._correct.close()
