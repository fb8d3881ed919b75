"""The workload `task-claim`: workers submit tasks, claim them, and report results or failures.

Every process is a worker. Some workers die and forget their claims. Some freeze until a claim has ended, and report
then. Some hand tasks over, or take them away from others.

What a worker does next depends on the claims that it holds. So the clients note every claim on a board, which the
generator reads.
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

import msgspec

from kingslayer.api.errors import ContractError
from kingslayer.api.facets import Claim, Task, Tasks
from kingslayer.api.protocols import Checker, Client
from kingslayer.checkers.every_run.liveness import Liveness
from kingslayer.checkers.facet_rule import Answer, FacetRule
from kingslayer.checkers.tasks.checker import Claims
from kingslayer.checkers.tasks.operations import Request
from kingslayer.generator import Context, Generator, Source, Wait, on_keys, phases, retry
from kingslayer.history.history import History
from kingslayer.history.op import Call
from kingslayer.workloads.workload import STUCK_S, FacetClient, Traits, seconds_option

SECOND_NS: Final = 1_000_000_000
TIMEOUT_S: Final = 1.0
POLL_NS: Final = 50_000_000
STUCK_TIMEOUTS: Final = 5.0
"""After the last heal, a task that nobody can claim for this many timeouts is stuck."""

BACKLOG: Final = 2
"""Workers submit no more tasks while there are this many unfinished ones for each client."""

SKILLS: Final[Sequence[tuple[str, ...]]] = (("cpu", "gpu"), ("cpu",), ("gpu",), ())
"""The capabilities of the workers, in turn. The first worker has all of them."""

NEEDS: Final[Sequence[tuple[str, ...]]] = ((), (), (), ("cpu",), ("cpu",), ("gpu",), ("gpu",), ("cpu", "gpu"))


def _new_claims(history: History) -> Iterator[Answer]:
    """Return every new claim. It keeps the rule if it names the worker that was to get the task."""
    for operation in history.operations(("claim", "offer", "steal")):
        if operation.answer is not None:
            asked, claim = history.value(operation.invocation, Request), history.value(operation.answer, Claim)
            yield Answer(
                f"tasks.{operation.invocation.f}", claim.worker == (asked.to or asked.worker), operation.answer.value
            )


NAMED_WORKERS: Final = FacetRule("the claim names the worker that was to get the task", _new_claims)


@dataclass(slots=True)
class Board:
    """What the clients know of the tasks.

    Attributes:
        acknowledged: the tasks whose submission was acknowledged.
        left: the tasks that may exist and are not known to be completed or failed.
        held: by worker, the claims on which it has not reported yet.
        recent: the last claims of all workers, which others may try to take over.
    """

    acknowledged: list[str] = field(default_factory=list)
    left: dict[str, None] = field(default_factory=dict)
    held: dict[str, list[Claim]] = field(default_factory=dict)
    recent: deque[Claim] = field(default_factory=lambda: deque(maxlen=30))

    def granted(self, claim: Claim) -> Any:
        """Note a new claim; return it as the history records it."""
        self.held.setdefault(claim.worker, []).append(claim)
        self.recent.append(claim)
        return msgspec.to_builtins(claim)


class TaskClient(FacetClient):
    """Does the operations submit, status, claim, offer, steal, complete and fail, and notes them on the board."""

    _facet: Tasks

    def __init__(self, facet: Tasks, board: Board) -> None:
        super().__init__(facet)
        self._board = board

    async def invoke(self, call: Call) -> Any:
        """Do one call; return the new claim for claim, offer and steal."""
        facet, board, task, value = self._facet, self._board, call.key, call.value
        if call.f == "submit":
            board.left[task] = None
            await facet.submit(msgspec.convert(value, Task))
            board.acknowledged.append(task)
            board.left[task] = None  # again, because a status read meanwhile may have removed it
            return value
        if call.f == "status":
            before = len(board.acknowledged)
            status = await facet.status(task)
            is_absent = status is None and task not in board.acknowledged[before:]  # else the answer is outdated
            if is_absent or (status is not None and status.state in ("completed", "failed")):
                board.left.pop(task, None)
            return msgspec.to_builtins(status)
        worker = value["worker"]
        if call.f == "claim":
            return board.granted(await facet.claim(worker, value["capabilities"], task))
        claim = Claim(task, worker, value["epoch"])
        if call.f == "offer":
            return board.granted(await facet.offer(claim, value["to"]))
        if call.f == "steal":
            return board.granted(await facet.steal(claim, value["to"], value["capabilities"]))
        if call.f == "complete":
            await facet.complete(claim, value["result"])
            board.left.pop(task, None)
        elif call.f == "fail":
            await facet.fail(claim, value["error"])
        else:
            raise ContractError(f"the task client does not support the operation {call.f!r}")
        return value


@dataclass(frozen=True, slots=True)
class Work(Generator):
    """What the workers do, without end.

    Args:
        board: on which the clients note their claims.
        timeout_s: how long a claim is valid.
    """

    board: Board
    timeout_s: float

    def start(self, random: Random) -> Source:
        """Return a source for all workers."""
        return _Work(self.board, self.timeout_s, random)


class _Work(Source):
    def __init__(self, board: Board, timeout_s: float, random: Random) -> None:
        self._board, self._timeout_s, self._random = board, timeout_s, random
        self._ids = itertools.count()
        self._results = itertools.count(1)
        self._workers: dict[int, str] = {}
        self._plans: dict[Claim, tuple[str, int]] = {}

    def next(self, context: Context) -> Call | Wait | None:
        name = self._workers[context.worker] = _name(context)
        while claims := self._board.held.get(name):
            claim = claims[-1]
            plan, due_ns = self._plans.setdefault(claim, self._plan(context.time_ns))
            if context.time_ns < due_ns:
                return Wait(due_ns)
            claims.pop()
            self._plans.pop(claim)
            if plan != "die":
                return self._report(context, claim, plan)
        return self._ask(context, name)

    def _plan(self, now_ns: int) -> tuple[str, int]:
        """Return what the worker will do with a claim, and when."""
        chance, seconds = self._random.random(), self._random.random() * 0.1 * self._timeout_s
        if chance < 0.08:  # the worker freezes until the claim has ended, or nearly
            return "complete", now_ns + int(self._random.uniform(0.8, 3) * self._timeout_s * SECOND_NS)
        plan = "complete" if chance < 0.7 else "fail" if chance < 0.83 else "offer" if chance < 0.91 else "die"
        return plan, now_ns + int(seconds * SECOND_NS)

    def _report(self, context: Context, claim: Claim, plan: str) -> Call:
        value: dict[str, Any] = {"worker": claim.worker, "epoch": claim.epoch}
        if plan == "complete":
            value["result"] = next(self._results)
        elif plan == "fail":
            value["error"] = "out of luck"
        else:
            to = self._random.choice(sorted(self._workers))
            value["to"] = self._workers[to]
        return Call(plan, claim.task, value)

    def _ask(self, context: Context, name: str) -> Call:
        board, chance = self._board, self._random.random()
        if chance < 0.4 and len(board.left) < BACKLOG * context.clients:
            task = self._task()
            return Call("submit", task.id, msgspec.to_builtins(task))
        skills = list(SKILLS[context.worker % len(SKILLS)])
        chance = self._random.random()
        if chance < 0.15 and board.left:
            return Call("status", self._some_left())
        if chance < 0.25 and board.acknowledged:
            return Call("status", self._random.choice(board.acknowledged[-100:]))
        if chance < 0.4 and board.left:
            return Call("claim", self._some_left(), {"worker": name, "capabilities": skills})
        if chance < 0.5 and board.recent:
            claim = board.recent[-1 - int(self._random.random() ** 2 * len(board.recent))]  # more often a new one
            value = {"worker": claim.worker, "epoch": claim.epoch, "to": name, "capabilities": skills}
            return Call("steal", claim.task, value)
        return Call("claim", None, {"worker": name, "capabilities": skills})

    def _some_left(self) -> str:
        return next(itertools.islice(self._board.left, int(self._random.random() * len(self._board.left)), None))

    def _task(self) -> Task:
        random = self._random
        chance = random.random
        workers = list(self._workers.values())
        return Task(
            id=f"t{next(self._ids)}",
            priority=int(chance() * 4),
            deadline_s=round(random.uniform(0.2, 1.5) * self._timeout_s, 3) if chance() < 0.15 else None,
            capabilities=random.choice(NEEDS),
            preferred=[random.choice(workers)] if chance() < 0.1 else (),
            excluded=random.sample(workers, len(workers) // 4) if chance() < 0.25 else (),
            affinity=random.choice("xyz") if chance() < 0.1 else None,
            retries_max=int(chance() * 4),
            timeout_s=self._timeout_s,
        )


@dataclass(frozen=True, slots=True)
class Drain(Generator):
    """Claim a task and complete it; repeat that until the task is completed or has failed.

    Args:
        board: on which the clients note their claims.
        task: its id.
    """

    board: Board
    task: str

    def start(self, random: Random) -> Source:
        """Return a source for one worker."""
        return _Drain(self.board, self.task)


class _Drain(Source):
    def __init__(self, board: Board, task: str) -> None:
        self._board, self._task = board, task
        self._asked, self._wait_ns = False, 0

    def next(self, context: Context) -> Call | Wait | None:
        name = f"drain {_name(context)}"
        if self._task not in self._board.left:
            return None
        if claims := self._board.held.get(name):
            claim = claims.pop()
            return Call("complete", claim.task, {"worker": name, "epoch": claim.epoch, "result": name})
        if context.time_ns < self._wait_ns:
            return Wait(self._wait_ns)
        self._asked = not self._asked
        if self._asked:
            return Call("status", self._task)
        self._wait_ns = context.time_ns + POLL_NS
        return Call("claim", self._task, {"worker": name, "capabilities": list(SKILLS[0])})


def _name(context: Context) -> str:
    return f"w{context.process}"


class TaskClaimWorkload:
    """Workers submit, claim and report. In the end they finish every acknowledged task and read its status.

    Args:
        options: timeout, how long a claim is valid in seconds.
    """

    name = "task-claim"
    summary = "workers claim tasks with timeouts and retries; one worker holds each at a time, and completes it once"
    traits = Traits(stores=("submit", "claim", "complete"))
    facets: Sequence[str] = ("tasks",)
    options: Mapping[str, Sequence[str]] = {"timeout": ()}

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._timeout_s = seconds_option(options, "timeout", TIMEOUT_S)
        self._board = Board()

    def client(self, facet: Tasks) -> Client:
        """Return a client of one tasks facet."""
        return TaskClient(facet, self._board)

    def generator(self) -> Generator:
        """Return what the workers do, without end."""
        return Work(self._board, self._timeout_s)

    def final(self) -> Generator:
        """Finish every acknowledged task, then read the status of each."""
        board = self._board
        acknowledged = set(board.acknowledged)
        return phases(
            on_keys(lambda: [task for task in board.left if task in acknowledged], 1, lambda key: Drain(board, key)),
            on_keys(lambda: list(board.acknowledged), 1, lambda _: retry(Call("status"))),
        )

    def checkers(self) -> Sequence[Checker]:
        """Check the tasks, and that every unfinished one can be claimed in the end."""
        bound_s = max(STUCK_S, STUCK_TIMEOUTS * self._timeout_s)
        return (NAMED_WORKERS, Claims(), Liveness(("claim",), bound_s, exclusive=("claim",)))
