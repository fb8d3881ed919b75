"""Workers that are programs in any language. docs/reference/library-programs.md has their protocols.

An elector prints a line when it begins to lead, and one when it stops. A lock answers the requests of a client program.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
from abc import abstractmethod
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from kingslayer.addons.libraries.job import WORKER
from kingslayer.addons.libraries.library.instance import CAMPAIGN
from kingslayer.addons.libraries.library.processes import LibraryProcess
from kingslayer.addons.libraries.library.promises import Promises
from kingslayer.addons.libraries.shared.commands import SERVER, last_words
from kingslayer.addons.libraries.shared.server import Address, addressed
from kingslayer.addons.libraries.shared.traps import CallBreakpoint
from kingslayer.api.errors import ContractError, Definite, HarnessError, Indefinite, NotLeader, OpError, UsageError
from kingslayer.checkers.words import how_ended
from kingslayer.clusters.processes.line_program import LineProgram
from kingslayer.clusters.relay.links import RelayLink
from kingslayer.clusters.systems.described.exchanges import excerpt
from kingslayer.clusters.systems.described.facet import AnsweredNo, Unsupported
from kingslayer.clusters.systems.described.program import (
    Conversation,
    request_line,
    result_of,
)
from kingslayer.harness.run.runner import Run
from kingslayer.harness.run.store import NODES
from kingslayer.nemesis.sites import END
from kingslayer.platforms.signals import SIGCONT, SIGKILL, SIGSTOP

LEADING: Final = b"leading"
STOPPED: Final = b"stopped"
NAME: Final = "{worker}"
"""A program finds its name in place of this in its command, and in the variable WORKER of its environment."""

LINE_BYTES_MAX: Final = 1 << 16
START_PATIENCES: Final = 3
"""The first programs may take this many times `patience` to get ready. All start at once, and a JVM is slow."""
RETRY_S: Final = 0.5
"""The wait before a program that has ended by itself is started again, or one that could not connect is asked again."""
FOR_EVER_S: Final = 86_400.0
"""The time to live that a lock is asked for if it is not meant to expire."""
REQUESTS_MAX: Final = 6
"""Faults come before the requests of a call up to this number. A call that polls would have no end of places."""


@dataclass
class WorkerCommand:
    """The command of a worker. It stands where `Workers` has a class.

    Attributes:
        name: the name of the library or program under test.
        words: the command, with its placeholders.
        elects: whether it is an elector, and not a lock.
        folder: its working directory.
        source: the file and the key that name it, for messages.
    """

    name: str
    words: Sequence[str]
    elects: bool
    folder: Path
    source: str

    def __post_init__(self) -> None:
        self.__name__ = self.name

    def __call__(self, worker: str, address: Address | None = None) -> list[str]:
        """Return the command line of a new worker."""
        words = [word.replace(NAME, worker) for word in self.words]
        return addressed(words, address) if address else words

    @property
    def methods(self) -> dict[str, bool]:
        """The methods that an equivalent Python class would have, each with False for "not async"."""
        return dict.fromkeys([CAMPAIGN] if self.elects else ["acquire", "release"], False)


class _Running(LineProgram, LibraryProcess):
    """One process of a worker program. Its stderr goes to the log of its slot."""

    def __init__(self, launcher: Launcher, slot: str, name: str, address: Address | None) -> None:
        LibraryProcess.__init__(self)
        self._launcher = launcher
        self._slot = slot
        self._name = name
        self._address = address
        self._awake = asyncio.Event()
        self._awake.set()
        self._log = launcher.log(slot)
        self._log_offset = self._log.stat().st_size if self._log.exists() else 0
        program = launcher.program
        env = {WORKER: name} | ({SERVER: address} if address else {})
        super().__init__(
            program(name, address),
            program.folder,
            env,
            exit_s=launcher.promises.patience,
            line_bytes_max=LINE_BYTES_MAX,
            log=self._log,
        )

    @abstractmethod
    async def ready(self) -> None:
        """Return when the program has shown that it works, or has ended."""

    @abstractmethod
    def why_not_ready(self) -> ContractError:
        """Return the error for a program whose `ready` takes too long."""

    async def close(self) -> bool:
        """Do nothing, since the program is killed. A clean shutdown could release a lock without a record of it."""
        return True

    def signal(self, number: int) -> None:
        if number == SIGKILL:
            self._end(is_killed=True)
        elif number == SIGSTOP and not self.has_ended:
            self._awake.clear()
        self._supervised.signal(number)
        if number == SIGCONT:
            self._awake.set()

    def state(self) -> str:
        return self._supervised.state()

    def kill(self) -> None:
        self._end(is_killed=True)
        super().kill()

    async def _require_running(self) -> None:
        """Wait while a fault keeps the program paused, so that the history does not show it as running.

        Raises:
            Indefinite: it has ended.
        """
        await self._awake.wait()
        if self.has_ended:
            raise Indefinite("the worker's process has ended")

    def _on_long_line(self) -> None:
        self._break(f"printed a line of more than {LINE_BYTES_MAX >> 10} KiB", "print logs to stderr")

    def _on_exit(self, code: int | None) -> None:
        """Fail the run if the program exits at start-up or only closes stdout. Otherwise note its end."""
        if self.has_ended:
            return
        if code is None:
            self._break("closed its stdout", "keep stdout open, and run the program in the foreground")
        elif not self._launcher.has_begun:
            self._break(f"{how_ended(code)} at its start{self._last_words()}", f"its stderr is in {self._log}")
        else:
            self._launcher.crashed.add(self._slot)
            self._end(is_killed=self._may_exit())  # like a kill, an allowed exit is not reported as an error

    def _may_exit(self) -> bool:
        """Return whether the protocol allows the program to exit now."""
        return False

    def _end(self, is_killed: bool) -> None:
        self._awake.set()
        super()._end(is_killed)

    def _last_words(self) -> str:
        with self._log.open("rb") as log:
            log.seek(self._log_offset)
            return last_words(log.read())

    def _error(self, what: str, hint: str) -> ContractError:
        return ContractError(f"{self._launcher.program.source} {what}", hint)

    def _break(self, what: str, hint: str) -> None:
        """Fail the run for a protocol violation, and kill the program, whose further output would prove nothing."""
        if not self.has_ended:
            self._launcher.fail(self._error(what, hint))
            self.kill()


class _Elector(_Running):
    _terms = 0

    async def ready(self) -> None:
        await self._launcher.has_led.wait()

    def why_not_ready(self) -> ContractError:
        what = f"did not print {LEADING.decode()!r} within {self._launcher.start_s:g} s{self._last_words()}"
        return self._error(
            what,
            "make the program end each line with a newline and flush stdout; if it is just slow, increase `patience`",
        )

    async def open(self, name: str, *address: str) -> dict[str, bool]:
        return self._launcher.program.methods

    async def call(self, method: str, args: tuple[Any, ...], trap: CallBreakpoint | None) -> int:
        """Return the number of the worker's current term, from 1; 0 if it does not lead."""
        await self._awake.wait()
        return self._terms if self.leads and not (self.has_ended or self.is_over) else 0

    def _on_line(self, line: bytes) -> None:
        if self.has_ended:
            return
        if line not in (LEADING, STOPPED):
            what = f"printed {excerpt(line)!r}, which is neither {LEADING.decode()!r} nor {STOPPED.decode()!r}"
            self._break(what, "print everything else to stderr")
            return
        begins_term = line == LEADING and not self.leads
        self._terms += begins_term
        self.leads = line == LEADING
        if self.leads:
            self._launcher.has_led.set()

    def _may_exit(self) -> bool:
        """Return whether it has ever led. Many electors exit when deposed, and let their supervisor restart them."""
        return self._terms > 0


class _Lock(_Running):
    _is_open = False
    _refusal = ""
    _acquire = "acquire"
    _grant: Any = None

    def __init__(self, launcher: Launcher, slot: str, name: str, address: Address | None) -> None:
        super().__init__(launcher, slot, name, address)
        self._conversation = Conversation(self.write, self._break)

    async def ready(self) -> None:
        while not (self._is_open or self.has_ended):
            try:
                await self.open(self._name)
            except OpError as error:
                self._refusal = error.error
                await asyncio.sleep(RETRY_S)

    def why_not_ready(self) -> ContractError:
        limit = f"within {self._launcher.start_s:g} s"
        if self._refusal:
            return self._error(f"did not connect {limit}: {excerpt(self._refusal.encode())}", "check its address")
        return self._error(f"did not answer the request `open` {limit}{self._last_words()}", _UNANSWERED)

    async def open(self, name: str, *address: str) -> dict[str, bool]:
        if not self._is_open:
            servers = self._address.nodes if self._address else []
            nodes = {f"n{number}": server.host for number, server in enumerate(servers, 1)}
            server_fields = (
                {"node": "n1", "ip": nodes["n1"], "nodes": nodes, "address": str(self._address)} if nodes else {}
            )
            await self._result("open", {**server_fields, "worker": self._name})
            self._is_open = True
        return self._launcher.program.methods

    async def call(self, method: str, args: tuple[Any, ...], trap: CallBreakpoint | None) -> bool | None:
        """Return whether `acquire` got the lock, and None for `release`."""
        try:
            with self._watching(trap):
                if method == "acquire":
                    self._grant = await self._take_lock()
                else:
                    await self._result(method, {"grant": self._grant})
        except AnsweredNo:
            if method == "acquire":
                return False
            raise Definite("refused") from None
        except asyncio.CancelledError:
            # The call timed out. If no program has ever answered this method, the program is at fault.
            if method not in self._launcher.answered:
                self._break(f"did not answer its first {method}{self._last_words()}", _UNANSWERED)
            raise
        if trap is not None and trap.aim.includes(END):
            await trap.reached(END)
            await self._require_running()
        return method == "acquire" or None

    def _watching(self, trap: CallBreakpoint | None) -> AbstractContextManager[None]:
        """Let a fault come between two requests of a call. The program's code is hidden, but its relay sees them.

        The relay holds the later request back. To the server, the worker was hit just before it sent that request.
        """
        if trap is None or (link := self._launcher.links.get(self._slot)) is None:
            return nullcontext()
        numbers = itertools.count(1)

        async def may_pass() -> bool:
            if 1 < (number := next(numbers)) <= REQUESTS_MAX:
                trap.passed.add(location := f"its request {number}")
                if number == trap.aim.request or trap.aim.includes(location):
                    await trap.reached(location)
                    await self._awake.wait()
            return not self.has_ended

        return link.gated(may_pass)

    async def _take_lock(self) -> dict[str, Any]:
        """Ask for the lock. Return the grant plus its key and TTL, as in the protocol of client programs."""
        request = {"key": self._launcher.key, "ttl_s": self._launcher.promises.timeout or FOR_EVER_S}
        grant = await self._result(self._acquire, request)
        return request | (grant if isinstance(grant, dict) else {})

    async def _result(self, method: str, arguments: Mapping[str, Any]) -> Any:
        """Send a request, and return the value of its answer. If `acquire` is unsupported, switch to `try_acquire`.

        Raises:
            OpError: the answer is not ok, or the program has ended.
        """
        await self._conversation.wait_idle()
        await self._require_running()
        answer = await self._conversation.ask(request_line("lock", method, arguments))
        try:
            if answer.type != "unsupported":
                self._launcher.answered.add(method.removeprefix("try_"))
            if (value := result_of(answer)) is not False:
                return value
            self._break(f"answered {method} with ok and the value false", 'answer {"type": "no"} for a refusal')
        except NotLeader as refusal:  # a plain Definite keeps the worker from being sent to another node
            raise Definite(refusal.error) from None
        except Unsupported:
            if method == "acquire":
                self._acquire = "try_acquire"
                return await self._result(self._acquire, arguments)
            self._break(f"does not support {method}", "a lock needs open, release, and acquire or try_acquire")
        raise Indefinite("the worker program violated kingslayer's stdin/stdout protocol")

    def _on_line(self, line: bytes) -> None:
        self._conversation.receive(line)

    def _end(self, is_killed: bool) -> None:
        self._conversation.fail(Indefinite("the worker's process has ended"))
        super()._end(is_killed)


_UNANSWERED: Final = (
    "make the program answer each request with one line and flush stdout; if it is just slow, increase `patience`"
)


@dataclass
class Launcher:
    """Starts and removes the programs of one run. Implements slots.WorkerStarter.

    Attributes:
        links: each worker slot's relay to the server; empty without a server.
        key: names the lock, and is a part of the workers' names. No earlier run has left anything under it.
        has_begun: whether the first programs were ready. Until then, a program that exits ends the run.
        has_led: is set when the first elector leads.
        answered: the requests that some program has answered. One that none has, and that times out, ends the run.
        crashed: the slots whose last program has ended by itself.
    """

    program: WorkerCommand
    promises: Promises
    run: Run
    links: Mapping[str, RelayLink]
    key: str = field(default_factory=lambda: f"kingslayer-{secrets.token_hex(3)}")
    has_begun: bool = False
    has_led: asyncio.Event = field(default_factory=asyncio.Event)
    answered: set[str] = field(default_factory=set)
    crashed: set[str] = field(default_factory=set)
    _numbers: itertools.count[int] = field(default_factory=itertools.count)
    _started: list[_Running] = field(default_factory=list)

    @property
    def start_s(self) -> float:
        """How long the first programs may take to get ready."""
        return START_PATIENCES * self.promises.patience

    def log(self, slot: str) -> Path:
        """Return the file that gets the stderr of a slot's programs."""
        (folder := self.run.folder.path / NODES / slot).mkdir(parents=True, exist_ok=True)
        return folder / "worker.log"

    def fail(self, error: HarnessError) -> None:
        """End the run."""
        self.run.stop.fail(error)

    async def start(self, slot: str, address: Address | None) -> LibraryProcess:
        """Return a new program of a slot.

        Raises:
            UsageError: it cannot be executed. That also ends the run.
        """
        if slot in self.crashed:
            self.crashed.remove(slot)
            await asyncio.sleep(RETRY_S)
        run_id = self.key.rpartition("-")[2]
        name = f"{slot}-{run_id}-{next(self._numbers)}"
        program_class = _Elector if self.program.elects else _Lock
        running = program_class(self, slot, name, address)
        self._started = [*(program for program in self._started if not program.life.done()), running]
        try:
            await running.started()
        except OSError as error:
            hint = "check that it is a program for this machine, or a script that begins with #!"
            self.fail(failure := UsageError(f"{self.program.source} cannot be started: {error.strerror}", hint))
            raise failure from None
        return running

    def remove(self, process: LibraryProcess) -> None:
        """Kill a program with its children."""
        assert isinstance(process, _Running)
        process.kill()

    async def ready(self) -> None:
        """Wait until the first programs work, so that their start takes nothing from the time limit.

        Raises:
            ContractError: they take too long.
        """
        waits = {asyncio.create_task(program.ready()): program for program in self._started}
        try:
            _, pending = await asyncio.wait(waits, timeout=self.start_s)
        finally:
            for task in waits:
                task.cancel()
        if pending:
            raise next(program for task, program in waits.items() if task in pending).why_not_ready()
        self.has_begun = True

    async def close(self) -> None:
        """Kill all programs, and wait until they are gone."""
        for program in self._started:
            program.kill()
        await asyncio.gather(*(program.life for program in self._started))


@asynccontextmanager
async def launching(
    program: WorkerCommand, promises: Promises, run: Run, links: Mapping[str, RelayLink]
) -> AsyncIterator[Launcher]:
    """Yield the launcher of a run's programs. None of their processes is left after the block."""
    launcher = Launcher(program, promises, run, links)
    try:
        yield launcher
    finally:
        await launcher.close()
