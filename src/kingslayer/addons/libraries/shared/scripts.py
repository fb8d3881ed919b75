"""A generator that gives each worker a script of its own."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from random import Random

from kingslayer.generator.base import Context, Generator, Source, Wait, fork
from kingslayer.generator.script import Script, script
from kingslayer.history.op import Call


@dataclass(frozen=True, slots=True)
class ScriptPerWorker(Generator):
    """Each worker runs the script of its slot."""

    slots: Sequence[str]
    steps: Callable[[str, Random], Script]

    def start(self, random: Random) -> Source:
        """Return a source for all workers."""
        return _Source([script(partial(self.steps, slot)).start(fork(random)) for slot in self.slots])


class _Source(Source):
    def __init__(self, sources: Sequence[Source]) -> None:
        self._sources = sources

    def next(self, context: Context) -> Call | Wait | None:
        return self._sources[context.worker].next(context)
