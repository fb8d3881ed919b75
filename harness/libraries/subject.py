"""A user's claim, lock or leader functions as the subject of a run."""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from random import Random
from typing import Final, NamedTuple

import msgspec

from kingslayer.config import RunConfig, RunRecord
from kingslayer.errors import ContractError, describe
from kingslayer.generator import Generator
from kingslayer.generator.script import Script
from kingslayer.harness.libraries.client import Connect, FunctionClient
from kingslayer.harness.libraries.criteria import Promises, criteria
from kingslayer.harness.libraries.work import Board, Seated, Work
from kingslayer.harness.run.judge import Criteria
from kingslayer.harness.run.runner import Run, Started, Subject
from kingslayer.harness.signals.hooks import END_S, TookTooLong, limited
from kingslayer.harness.signals.interrupt import unless


class Kind(NamedTuple):
    """A kind of library: the script of each worker, and the methods that the user's class must and may have."""

    name: str
    steps: Callable[[Work, str, Random], Script]
    required: Sequence[str]
    optional: Sequence[str] = ()


CLAIMS: Final = Kind("claims", Work.claims, ("submit", "claim", "complete"), ("fail",))
LOCK: Final = Kind("lock", Work.lock, ("acquire", "release"))
LEADER: Final = Kind("leader", Work.leader, ("leader",), ("resign",))


class Library(Subject):
    """Workers in this process, each with its own object of the user's class. Their seats take the place of nodes."""

    kind = "library"

    def __init__(self, connect: Connect, kind: Kind, config: RunConfig, promises: Promises) -> None:
        self.config = config
        self._connect, self._kind, self._promises = connect, kind, promises
        self._board = Board(secrets.token_hex(3))
        self._seats = [f"w{number + 1}" for number in range(config.concurrency)]

    def name(self) -> str:
        """Return the name of the class, and what is checked."""
        return f"{self.config.system}-{self._kind.name}"

    @asynccontextmanager
    async def running(self, run: Run) -> AsyncIterator[Started]:
        """Find out which methods the class has."""
        self._methods = await unless(run.stop, self._find_methods())
        yield Started(dict.fromkeys(self._seats, "a worker"), settings=msgspec.structs.asdict(self._promises))

    async def _find_methods(self) -> list[str]:
        """Make one object before all others, and return its methods."""
        kind, client = self._kind, self.client("w0")
        try:
            await limited(self._promises.patience, client.open)
            methods = [*filter(client.has, (*kind.required, *kind.optional))]
        except Exception as error:
            what = error if isinstance(error, TookTooLong) else f"raised {describe(error)}"
            raise ContractError(f"{self.config.system}(worker) {what}") from error
        finally:
            with suppress(TookTooLong):
                await limited(END_S, client.close)
        if missing := [name for name in kind.required if name not in methods]:
            raise ContractError(f"{self.config.system}(worker) returned an object that lacks {', '.join(missing)}")
        return methods

    def client(self, node: str) -> FunctionClient:
        """Return a new worker for a seat."""
        return FunctionClient(self._connect, self._board, node)

    def generator(self, run: Run) -> Generator:
        """Return the script of each seat."""
        promises = self._promises
        work = Work(
            self._board,
            self._methods,
            now_s=lambda: run.recorder.now_ns() / 1e9,
            time_limit_s=promises.time_limit,
            wait_s=1.2 * promises.wait_s + 1,  # longer than the checker needs, which does not count stalls
            timeout_s=promises.tested_timeout_s,
            checks_owner=promises.checks_owner,
        )
        return Seated(self._seats, partial(self._kind.steps, work))

    def criteria(self, record: RunRecord) -> Criteria:
        """Return the checkers of exclusion and of progress."""
        return criteria(record)
