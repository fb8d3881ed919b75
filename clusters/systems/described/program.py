"""Runs a user's client program, and exchanges JSON lines with it; see docs/reference/client-programs.md.

An answer of the type "no" is a refusal, "fail" is an error without any effect, and "info" means that the outcome is
unknown.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
import types
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

import msgspec

from kingslayer.api.errors import ContractError, Definite, Indefinite, NotLeader, NotSent
from kingslayer.clusters.backends.client_names import files_for_clients
from kingslayer.clusters.processes.line_program import LineProgram
from kingslayer.clusters.systems.described.exchanges import excerpt, record_exchange
from kingslayer.clusters.systems.described.facet import AnsweredNo, Arguments, Unsupported
from kingslayer.clusters.systems.described.methods import Method
from kingslayer.platforms import cpu_count

LINE_BYTES_MAX: Final = 1 << 24
OPEN_S: Final = 10.0
"""How long a program may take to start and to answer `open`."""
LOAD_MAX_S: Final = 0.8
"""How long one starting program may hold up the next. Twenty then start within OPEN_S on two CPUs."""
LATE_S: Final = 3.0
"""How long a reusable program may go on with a request that has timed out.

After a partition, TCP may take a minute to send the request again. A new process reaches the server sooner.
"""
PROBE_SHARE: Final = 1 / 6
"""One late program of each node gets only this share of LATE_S, so that a fresh one soon asks that node.

A node may lose the requests of all its clients at one moment. Nobody would then see that it serves again.
"""
IDLE_S: Final = 60.0
"""How long a reusable program waits for its next client, such as for its node to lead again."""
IDLE_MAX: Final = 64
"""How many programs may wait in the pool before a client that closes kills its own. This limits their memory."""
FACETS_WITHOUT_HOLDS: Final = frozenset({"register", "transactions", "membership", "log", "status"})
"""The facets whose clients leave nothing on the server that a library might give back when it disconnects."""
NEXT_S: Final = 0.02
"""How long a client program may block in one `next` request, which polls a stream such as a watch."""
LAST_WORDS_S: Final = 0.5
"""How long to wait for the exit code and the error output of a program that has ended."""
_NO_FILE: Final = re.compile(r"no such file or directory", re.IGNORECASE)

PROTOCOL: Final = (
    "print one JSON line for each request, and everything else to stderr: see `kingslayer docs client-programs`"
)


class Command(NamedTuple):
    """How to start a client program for one node.

    Attributes:
        env: additional environment variables.
        folder: its working directory.
        source: the file and the key that describe it, for messages.
        is_reusable: whether a process may serve the next client of its node and facet.
    """

    argv: Sequence[str]
    env: Mapping[str, str]
    folder: Path
    source: str
    is_reusable: bool = False


class ProgramAnswer(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    """The line with which a program answers a request."""

    type: Literal["ok", "no", "fail", "not_leader", "info", "unsupported"]
    value: Any = msgspec.UNSET
    error: str | None = None
    observed: Any = msgspec.UNSET
    leader: str | None = None


_decode: Final = msgspec.json.Decoder(ProgramAnswer).decode


class Conversation:
    """Pairs the requests to a program with its answers. At most one request is unanswered at a time.

    Args:
        write: writes to the program's stdin.
        on_violation: called with a message and a hint if the program violates the protocol.
    """

    def __init__(self, write: Callable[[bytes], None], on_violation: Callable[[str, str], None]) -> None:
        self._write = write
        self._on_violation = on_violation
        self._answer: ProgramAnswer | None = None
        self._failure: Exception | None = None
        self._idle = asyncio.Event()
        self._idle.set()

    @property
    def is_pending(self) -> bool:
        """Whether the last request has no answer yet."""
        return not self._idle.is_set()

    @property
    def is_uncertain(self) -> bool:
        """Whether the outcome of the last request is unknown."""
        return self.is_pending or (self._answer is not None and self._answer.type == "info")

    async def wait_idle(self) -> None:
        """Wait until the pending request is answered, even if its caller was cancelled. Raise if `fail` was called."""
        await self._idle.wait()
        if self._failure is not None:
            raise self._failure

    def send(self, request: bytes) -> None:
        """Send a request. The previous one must have been answered. After `fail`, nothing is sent."""
        if self._failure is None:
            self._idle.clear()
            self._write(request)

    async def answer(self) -> ProgramAnswer:
        """Wait for the answer to the last request."""
        await self.wait_idle()
        assert self._answer is not None
        return self._answer

    async def ask(self, request: bytes) -> ProgramAnswer:
        """Send a request, and return its answer. The answer to a cancelled request is dropped first."""
        await self.wait_idle()
        self.send(request)
        return await self.answer()

    def receive(self, line: bytes) -> None:
        """Handle a line that the program has printed."""
        try:
            self._answer = answer_in(line)
        except ValueError as error:
            self._on_violation(str(error), PROTOCOL)
            return
        if self._idle.is_set():
            self._on_violation(f"printed {excerpt(line)!r} without a request", PROTOCOL)
        self._idle.set()

    def fail(self, error: Exception) -> None:
        """Make the pending request and all later ones raise an error. Only the first error counts."""
        self._failure = self._failure or error
        self._idle.set()


class _Process(LineProgram):
    """A running client program. If it exits or violates the protocol, its requests raise ContractError."""

    def __init__(self, command: Command, open_request: bytes) -> None:
        super().__init__(
            command.argv,
            command.folder,
            command.env,
            exit_s=LAST_WORDS_S,
            line_bytes_max=LINE_BYTES_MAX,
            etc=files_for_clients(),
        )
        self.command = command
        self.open_request = open_request
        self.conversation = Conversation(self.write, self._abort)
        self.conversation.send(open_request)
        self.has_served = False
        self.failing_since_s: float | None = None
        self.failed_clients = 0  # how many clients in a row have left it failing
        self._deadline: asyncio.TimerHandle | None = None

    def kill_unless_answered(self, within_s: float) -> None:
        """Kill the program if it does not answer its pending request in time."""
        self._deadline = asyncio.get_running_loop().call_later(within_s, self.kill)

    def kill(self) -> None:
        """Kill the program. A pending request gets an unknown outcome, because it may have reached the server."""
        self.conversation.fail(Indefinite("the client was closed"))
        _waiting.pop(self, None)
        super().kill()

    def _abort(self, what: str, hint: str) -> None:
        """Kill a program that violated the protocol, and make its requests raise ContractError."""
        self.conversation.fail(ContractError(f"{self.command.source} {what}", hint))
        self.kill()

    def _on_line(self, line: bytes) -> None:
        """Pass a line to the conversation, and cancel the kill that `kill_unless_answered` has scheduled."""
        if self._deadline is not None:
            self._deadline.cancel()
        self.conversation.receive(line)

    def _on_long_line(self) -> None:
        self._abort(f"printed a line of more than {LINE_BYTES_MAX >> 20} MiB", PROTOCOL)

    def _on_exit(self, code: int | None) -> None:
        """Report the program's end as a violation, with its stderr. `code` is None if it only closed its stdout."""
        if code is None:
            how = "closed its stdout"
        elif code >= 0:
            how = f"ended with exit code {code}"
        else:
            how = f"was killed by signal {-code}"

        stderr = self.stderr.decode(errors="replace").strip()
        hint = 'after an error, the program should answer {"type": "info"} and keep running'
        if _NO_FILE.search(stderr):
            hint = f"with --exact, list the files that the program reads under `files` in [server]; {hint}"
        if stderr:
            hint += f". Its stderr:\n{stderr}"
        self._abort(how, hint)


class ProgramPool:
    """The client programs that have no client, by their `open` request. The next client takes one over.

    A program waits here if it was still connecting when its caller gave up. Otherwise a program that starts slowly, as
    on a JVM, would never get to work, and the clients of a dead node would start processes all the time. A reusable
    program also waits here after its client was closed, and may then serve the next run on the same nodes.

    The pool also starts the programs, one per CPU at a time. The import of an SDK can take a second of CPU time, and
    twenty of them at once would starve the server. That causes timeouts, and each timeout starts a program again.
    """

    def __init__(self) -> None:
        self._started_for: set[bytes] = set()
        self._loading: dict[_Process, float] = {}
        self._load_s = LOAD_MAX_S
        self._next_probe_s: dict[bytes, float] = {}
        self._next_replacement_s: dict[bytes, float] = {}
        self._last_success_s: dict[bytes, float] = {}

    async def start(self, command: Command, request: bytes) -> _Process:
        """Wait for a free CPU, start a program, and send it its first request."""
        while True:
            # Stop counting a program that takes longer than usual: it is waiting for its node, and needs no CPU.
            cutoff_s = time.monotonic() - self._load_s
            self._loading = {
                process: started_s for process, started_s in self._loading.items() if started_s >= cutoff_s
            }
            if len(self._loading) < cpu_count():
                break
            with _held_back("other client programs were still starting"):
                await asyncio.sleep(NEXT_S)
        process = _Process(command, request)
        self._started_for.add(request)
        self._loading[process] = time.monotonic()
        return process

    def has_answered(self, process: _Process) -> None:
        """Note that a program has finished loading, so that the next one may start."""
        started_s = self._loading.pop(process, None)
        if started_s is not None:
            # From now on, a program counts as loading for at most twice the fastest start that was seen.
            self._load_s = min(self._load_s, 2 * (time.monotonic() - started_s))

    def note_answer(self, process: _Process, answer: ProgramAnswer) -> None:
        """Note whether a program has reached its node with an operation."""
        if answer.type not in ("fail", "info"):
            process.failing_since_s = None
            process.failed_clients = 0
            self._last_success_s[process.open_request] = time.monotonic()
        elif process.failing_since_s is None:
            process.failing_since_s = time.monotonic()

    def wants_replaced(self, process: _Process) -> bool:
        """Return whether a fresh program should take the place of one that failed before and after an `open`.

        That program may ignore `open`, and keep a dead connection. Its node would then seem never to serve again.
        """
        if process.failing_since_s is None or process.failed_clients == 0 or process.conversation.is_pending:
            return False
        request = process.open_request
        if self._last_success_s.get(request, 0.0) > process.failing_since_s:  # another program reaches the node
            return True

        # The node may be down. So only one program at a time pays for a new start.
        now_s = time.monotonic()
        if now_s < self._next_replacement_s.get(request, now_s):
            return False
        self._next_replacement_s[request] = now_s + LATE_S
        return True

    @property
    def is_full(self) -> bool:
        """Whether IDLE_MAX programs wait."""
        return len(_waiting) >= IDLE_MAX

    def leave(self, process: _Process, within_s: float) -> None:
        """Add a program to the pool, and kill it unless it is taken in time."""
        if not process.is_over:
            _waiting[process] = _Waiting(self, asyncio.get_running_loop().call_later(within_s, process.kill))

    def leave_after_use(self, process: _Process) -> None:
        """Add the program of a closed client. If an operation is pending, limit the time for its answer."""
        # The flag tells the next `open` that the program's last answer belongs to an operation.
        process.has_served = True
        if process.failing_since_s is not None:
            process.failed_clients += 1
        self.leave(process, OPEN_S if process.conversation.is_uncertain else IDLE_S)
        if not process.conversation.is_pending:
            return

        request = process.open_request
        now_s = time.monotonic()
        if now_s < self._next_probe_s.get(request, now_s):
            process.kill_unless_answered(LATE_S)
        else:
            self._next_probe_s[request] = now_s + LATE_S
            process.kill_unless_answered(PROBE_SHARE * LATE_S)

    def take(self, command: Command, request: bytes) -> _Process | None:
        """Remove and return a live program that was sent this `open` request. One that is not busy comes first."""
        candidates = [
            process
            for process in _waiting
            if (process.command, process.open_request) == (command, request) and self._may_take(process)
        ]
        if not candidates:
            return None

        process = min(candidates, key=lambda candidate: candidate.conversation.is_pending)
        waiting = _waiting.pop(process)
        waiting.expiry.cancel()
        if waiting.pool is not self:
            process.has_served = True  # even if it has only connected, its server is gone
        return process

    def _may_take(self, process: _Process) -> bool:
        """Return whether a waiting program may serve a client of this run."""
        if process.is_over or process.life.get_loop() is not asyncio.get_running_loop():
            return False
        if _waiting[process].pool is self:
            return True

        # A program may prepare its server when it starts, such as by creating a table. So each run starts one itself.
        has_started_one = process.open_request in self._started_for
        return has_started_one and process.command.is_reusable and not process.conversation.is_uncertain


class _Waiting(NamedTuple):
    """The pool in which a program was left, and the timer that kills the program."""

    pool: ProgramPool
    expiry: asyncio.TimerHandle


_waiting: Final[dict[_Process, _Waiting]] = {}
"""The programs of all pools, oldest first. Each run has a new System and pool, but may have the same nodes and loop."""


class ProgramChannel:
    """A Channel that sends calls to its own process of the user's client program, which talks to one node.

    Args:
        node: the arguments of the `open` request.
        pool: is shared by all clients of the system.
    """

    def __init__(self, command: Command, facet: str, node: Mapping[str, Any], pool: ProgramPool) -> None:
        self.source = command.source
        self._command = command
        self._facet = facet
        self._node = node
        self._pool = pool
        self._process: _Process | None = None
        self._may_hold = False

    async def open(self) -> None:
        """Start the program, and let it connect."""
        request = request_line(self._facet, "open", self._node)
        pooled = self._pool.take(self._command, request)
        process = pooled or await self._pool.start(self._command, request)
        try:
            await process.started()
            if process.has_served:
                with _held_back("the client program was still busy with an earlier request"):
                    await process.conversation.wait_idle()
            answer = await process.conversation.answer()
            self._pool.has_answered(process)
            # A program from the pool may have answered an old operation, or have failed to connect a while ago.
            if pooled and (process.has_served or answer.type != "ok"):
                process.has_served = False  # from now on, its last answer is one to `open`
                answer = await process.conversation.ask(request)
            # This raises unless the answer is "ok".
            result_of(answer)
            self._process = process
        except OSError as error:
            hint = "check that the file is an executable that can run on this machine"
            raise ContractError(f"{self.source} cannot be started: {error.strerror}", hint) from None
        except Unsupported:
            what = f"{self.source} does not support the facet {self._facet}"
            raise ContractError(
                what, f"implement it in the program, or remove {self._facet} from `facets` in [client]"
            ) from None
        finally:
            if self._process is None:
                # It has not connected, or the caller has given up. The next client takes over the process.
                self._pool.leave(process, OPEN_S)

    async def close(self) -> None:
        """Kill the program, or leave a reusable one to the next client."""
        process = self._process
        self._process = None
        if process is None:
            return

        # The next `open` closes the old connection, and a library may then release what the closed client held.
        is_worth_keeping = not (self._may_hold or self._pool.is_full)
        may_be_reused = self._command.is_reusable and (process.conversation.is_uncertain or is_worth_keeping)
        if may_be_reused and not self._pool.wants_replaced(process):
            self._pool.leave_after_use(process)
        else:
            process.kill()  # a graceful shutdown could release a lock without the history recording it
            await asyncio.wait([process.life])

    async def ask(self, method: Method, arguments: Arguments) -> Any:
        """Send a method call to the client program, and return its result.

        Raise ContractError if the program answers "ok" where it may mean "no", such as a read without a value.
        """
        if method.name == "submit" and "ttl_s" in arguments:
            arguments = _with_one_timeout(arguments)
        value = await self.call(method.name, arguments)
        is_missing = value is msgspec.UNSET
        may_mean_not_found = is_missing and method.may_be_none
        may_mean_refused = value is False and method.returns is types.NoneType
        if may_mean_not_found or may_mean_refused:
            what = f"{self.source} answered {method.name} with ok and {'no value' if is_missing else 'the value false'}"
            raise ContractError(what, 'answer {"type": "no"} for a missing key, or for a comparison that failed')
        return None if is_missing else value

    async def stream(self, method: Method, arguments: Arguments) -> AsyncIterator[Any]:
        """Yield the items of a stream. They are polled with the request `next`, so the program needs no thread."""
        await self.call(method.name, arguments)
        while True:
            items = await self.call("next", {"wait_s": NEXT_S}) or []
            if not isinstance(items, list):
                raise ContractError(
                    f"{self.source} answered the request `next` with {excerpt(items)}, which is not a list",
                    "make the program answer `next` with a list of items",
                )
            for item in items:
                yield item
            if not items:
                await asyncio.sleep(NEXT_S / 4)  # a program may ignore `wait_s`, which would make this a busy loop

    async def call(self, name: str, arguments: Arguments) -> Any:
        """Send one request, and return the answer's value, or msgspec.UNSET. Unlike `ask`, accept any value.

        Raises:
            OpError, Unsupported: the client is closed, or the answer's type is not "ok".
            ContractError: the program has exited, or has violated the protocol.
        """
        if self._process is None:
            raise NotSent("not sent: the client program is not running")
        line = request_line(self._facet, name, arguments)
        record_exchange("request", line)
        may_have_held = self._may_hold
        self._may_hold = self._facet not in FACETS_WITHOUT_HOLDS
        process = self._process
        answer = await process.conversation.ask(line)
        self._pool.note_answer(process, answer)
        record_exchange("answer", answer)
        if answer.type in ("fail", "not_leader"):
            self._may_hold = may_have_held
        return result_of(answer)


@contextlib.contextmanager
def _held_back(why: str) -> Iterator[None]:
    """Mark a wait that is not the node's doing. If the wait is cut short, the error has a NotSent as its cause."""
    try:
        yield
    except (asyncio.CancelledError, Indefinite) as error:
        raise error from NotSent(f"not sent: {why}")


def _with_one_timeout(submit: Arguments) -> Arguments:
    """Return the arguments of `submit` with one time in `ttl_s` and `task.timeout_s`. A program may read either.

    `ttl_s` is the run's usual claim timeout, or the one that is fixed in the server. A workload gives some tasks a
    longer one. The larger wins, because a claim that ended sooner than the checkers expect would look like a bug.
    """
    task = submit["task"]
    timeout_s = max(task.timeout_s, submit["ttl_s"])
    # `to_builtins` omits fields with default values, but a program may rely on these two.
    fields = msgspec.to_builtins(task) | {"timeout_s": timeout_s, "retries_max": task.retries_max}
    return submit | {"task": fields, "ttl_s": timeout_s}


def request_line(facet: str, method: str, arguments: Mapping[str, Any]) -> bytes:
    """Encode a request as a line of JSON."""
    return msgspec.json.encode({"facet": facet, "f": method, **arguments}) + b"\n"


def answer_in(line: bytes) -> ProgramAnswer:
    """Parse one line of a program's output.

    Raises:
        ValueError: the line is not a valid answer. The message begins with "printed".
    """
    try:
        return _decode(line)
    except (ValueError, RecursionError) as error:
        why = str(error).replace("`", "")
        raise ValueError(f"printed {excerpt(line)!r}, which is not a valid answer ({why})") from None


def result_of(answer: ProgramAnswer) -> Any:
    """Return the value in a client program's answer, or msgspec.UNSET if it has none.

    Raises:
        OpError, Unsupported: the answer's type is not "ok".
    """
    if answer.type == "ok":
        return answer.value
    if answer.type == "unsupported":
        raise Unsupported
    error = answer.error or f"the client program answered {answer.type}"
    if answer.type == "not_leader":
        raise NotLeader(error, leader=answer.leader)
    if answer.type == "no":
        raise AnsweredNo(error, answer.observed)
    if answer.type == "fail":
        raise Definite(error, answer.observed)
    raise Indefinite(error)
