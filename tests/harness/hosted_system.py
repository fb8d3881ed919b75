"""A system for the tests of client processes, which import it, too."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

from kingslayer.api.errors import Definite


class Refused(Definite):
    """A system's own kind of refusal."""


class Odd:
    """A facet that answers, raises, streams and waits."""

    def __init__(self, name: str, notes: Path) -> None:
        self._name = name
        self._notes = notes

    def _note(self, text: str) -> None:
        with self._notes.open("a") as file:
            file.write(f"{text}\n")

    async def open(self) -> None:
        self._note("open")

    async def close(self) -> None:
        self._note("close")

    async def answer(self, value: Any) -> Any:
        return [self._name, value]

    async def chatter(self) -> int:
        print("debugging", flush=True)
        return 7

    async def refuse(self) -> None:
        raise Refused("refused", observed=7)

    async def crash(self) -> None:
        raise ZeroDivisionError("by nought")

    async def quit(self) -> None:
        sys.exit(0)

    async def hang(self) -> None:
        self._note("hang")
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self._note("cancelled")
            raise

    async def count(self, most: int) -> AsyncIterator[int]:
        for number in range(most):
            yield number
            await asyncio.sleep(0)  # as a stream that comes from a network does
        self._note("counted")


class Hosted:
    """A system whose facets write what they do to the file that the option `notes` names."""

    def __init__(self, version: str, options: Mapping[str, Any]) -> None:
        if options.get("broken"):
            raise RuntimeError("it cannot be made")
        self.facets = {"odd": lambda node, options: Odd(node.name, Path(options["notes"]))}
