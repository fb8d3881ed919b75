"""The client of the workload `task-claim`, and the task state that all clients share."""

from __future__ import annotations

import asyncio
import math
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from kingslayer.api.errors import ContractError, Definite, Indefinite, NotSent
from kingslayer.api.facet_values import CLAIM_TIMEOUT_S, TRIAL_PREFIX, UNNUMBERED, Claim, Task
from kingslayer.api.facets import Tasks
from kingslayer.api.features import FULL, Features
from kingslayer.checkers.races import SECOND_USE, TWIN_OF
from kingslayer.checkers.tasks.ledger import GONE, Attempt, Ledger
from kingslayer.checkers.tasks.operations import UNNAMED
from kingslayer.checkers.tasks.redelivery import EMPTY_IN_A_ROW
from kingslayer.history.op import DISCONNECT, INDISTINCT, Call, EventType
from kingslayer.promises import tasks as promises
from kingslayer.workloads.workload import FacetClient, is_same, require

OVERTAKEN_S: Final = 0.05
"""How long to wait for a pending submit when a claim returns a task id that is not known yet."""


class ManyRetries:
    """Chooses more retries for a task than claims of unknown outcome can use up.

    A service may reject a large number, so smaller ones follow.
    """

    CHOICES: Final = (1000, 20, 10, 3)
    TRIES: Final = 10
    """A number is given up after this many failed submits without a success. Followers refuse a few anyway."""

    def __init__(self) -> None:
        self._accepted = Counter[int]()
        self._errors = Counter[int]()

    def choose(self) -> int:
        """Return the largest number that the service may accept."""
        for retries in self.CHOICES:
            if self._accepted[retries] or self._errors[retries] < self.TRIES:
                return retries
        return min(self.CHOICES, key=self._errors.__getitem__)

    def note(self, retries: int, outcome: EventType) -> None:
        """Note how the submit of a task has ended."""
        if outcome == "ok":
            if not self._accepted:  # the service may only now be ready
                self._errors.clear()
            self._accepted[retries] += 1
        else:
            self._errors[retries] += 1


@dataclass(slots=True)
class Board:
    """The task state that clients record and the generator reads.

    Attributes:
        acknowledged: the tasks whose submission was acknowledged.
        left: the tasks that may exist and are not known to be completed or failed.
        held: by worker, the claims on which it has not reported yet.
        recent: the last claims of all workers, which others may try to take over.
        claims: how often each task was claimed.
        ledger: what has become of each task.
        tasks: each task as it was submitted.
        retries: finds out how many retries the service lets a task have.
        has_unknown_claims: whether a claim had an unknown outcome.
        ids, names: map task names to the server's ids, and back.
        originals, formers: each claim as the system's client returned it, and the equal one that it has replaced.
        waiting: an estimate of the tasks that were never claimed.
        empty_claims: how many claims in a row have found nothing.
        period_s: the shortest time that was seen between two rounds in which abandoned tasks came back.
        is_lean: workers keep no backlog, so that a claim gets any task that is available, and else shows that none is.
        pauses, kept, deaths: how the life cycles steer the other workers. They claim nothing while `pauses` is not 0,
            and do not report on tasks in `kept`. `deaths` counts, by task, how many more workers must abandon it.
        doomed: the tasks for which every worker reports a failure.
    """

    acknowledged: list[str] = field(default_factory=list)
    left: dict[str, None] = field(default_factory=dict)
    held: dict[str, list[Claim]] = field(default_factory=dict)
    recent: deque[Claim] = field(default_factory=lambda: deque(maxlen=30))
    claims: Counter[str] = field(default_factory=Counter)
    ledger: Ledger = field(default_factory=lambda: Ledger(FULL, expires=True))
    tasks: dict[str, Task] = field(default_factory=dict)
    retries: ManyRetries = field(default_factory=ManyRetries)
    has_unknown_claims: bool = False
    ids: dict[str, Any] = field(default_factory=dict)
    names: dict[str, str] = field(default_factory=dict)
    originals: dict[Claim, Claim] = field(default_factory=dict)
    formers: dict[Claim, Claim] = field(default_factory=dict)
    waiting: int = 0
    empty_claims: int = 0
    period_s: float = math.inf
    is_lean: bool = False
    only_submit_until_ns: int = 0
    pauses: int = 0
    kept: set[str] = field(default_factory=set)
    doomed: set[str] = field(default_factory=set)
    deaths: Counter[str] = field(default_factory=Counter)
    _returned_s: float = -math.inf
    _returned_before_s: dict[str, float] = field(default_factory=dict)

    def only_submit(self, until_ns: int) -> None:
        """Let workers do nothing but submit tasks until a time."""
        self.only_submit_until_ns = until_ns

    def kills(self, claim: Claim) -> bool:
        """Return whether the worker of a new claim dies of its task, and count that."""
        is_deadly = self.deaths[claim.task] > 0
        self.deaths[claim.task] -= is_deadly
        return is_deadly

    def note_round(self, task: str, now_s: float) -> None:
        """Note the time of a claim, to learn how often the service looks for abandoned tasks."""
        if task not in self.claims:
            self._returned_before_s[task] = self._returned_s
        elif self.claims[task] == 1 and not any(self.ledger.entries[task].failures):
            self.period_s = min(self.period_s, now_s - self._returned_before_s.get(task, -math.inf))
            self._returned_s = now_s

    def has_id(self, name: str) -> bool:
        """Return whether the server's id for the task `name` is still valid, and was not reused for a later task."""
        if name + SECOND_USE in self.tasks:
            return False
        return not self.ids or self.names.get(str(self.ids.get(name))) == name

    def granted(self, claim: Claim) -> Any:
        """Note a new claim; return it as the history records it."""
        self.held.setdefault(claim.worker, []).append(claim)
        self.recent.append(claim)
        if claim.task not in self.claims:
            self.waiting = max(0, self.waiting - 1)
        self.claims[claim.task] += 1
        self.empty_claims = 0
        return msgspec.to_builtins(claim)


def naming(claim: Claim) -> dict[str, Any]:
    """Return the fields that identify a claim: its worker, and its epoch if it has one."""
    return {"worker": claim.worker} | ({} if claim.epoch == UNNUMBERED else {"epoch": claim.epoch})


def report(claim: Claim, f: str, result: Any, mark: dict[str, Any] | None = None) -> Call:
    """Return a worker's call about its claim. `mark` has further fields, such as those of AGAIN or FORMER."""
    details = {"complete": {"result": result}, "fail": {"error": "out of luck"}}.get(f, {})
    return Call(f, claim.task, naming(claim) | details | (mark or {}))


def plain_task(name: str, timeout_s: float) -> Task:
    """Return a task that uses no optional feature. Its payload is its name, in case the server chooses the id."""
    return Task(name, payload=name, retries_max=3, timeout_s=timeout_s)


class TaskClient(FacetClient):
    """The client of the task-claim workload. It records its results in the shared Board, which the generator reads."""

    _facet: Any

    def __init__(self, facet: Tasks, board: Board, features: Features = FULL) -> None:
        super().__init__(facet)
        self._board = board
        self._features = features
        self._attempts: list[Attempt] = []

    async def close(self) -> None:
        """Disconnect from the node."""
        self._note_disconnect()
        await super().close()

    async def invoke(self, call: Call) -> Any:
        """Do one call; return the new claim for claim, offer and steal."""
        CLAIM_TIMEOUT_S.set(call.value.get("timeout_s") if call.value else None)
        asked_s = asyncio.get_running_loop().time()
        try:
            answer = await self._perform(call)
        except BaseException as error:  # also the cancellation after a timeout
            self._note_end(call, "fail" if isinstance(error, Definite) else "info")
            raise
        self._note_end(call, "ok")

        if call.f in ("claim", "offer", "steal"):
            attempt = Attempt(answer["worker"], asked_s, asyncio.get_running_loop().time())
            self._board.ledger.note_claim(answer["task"], attempt)
            self._attempts.append(attempt)
        return answer

    def _note_end(self, call: Call, outcome: EventType) -> None:
        board = self._board
        if call.f in ("complete", "fail") and "former" not in call.value:
            if outcome == "ok" and TWIN_OF in call.value:  # as `without_answer` does for the checkers
                outcome = "info"
            board.ledger.note_report(call.key, call.value["worker"], call.f, outcome, is_repeat="again" in call.value)
        elif call.f == "claim" and outcome == "info":
            board.has_unknown_claims = True
        elif call.f == "submit":
            board.retries.note(call.value.get("retries_max", 0), outcome)

    def _note_disconnect(self) -> None:
        if promises.DISCONNECT in self._board.ledger.promised:
            for attempt in self._attempts:
                attempt.is_disconnected = True
        self._attempts.clear()

    async def _perform(self, call: Call) -> Any:
        facet = self._facet
        task = call.key
        value = call.value
        if call.f == "submit":
            await self._submit(msgspec.convert(value, Task))
            return value
        if call.f == "status":
            return await self._status(task)
        if call.f == "claim":
            return await self._claim(value["worker"], value["capabilities"], task)
        claim = Claim(task, value["worker"], value.get("epoch", UNNUMBERED))
        former = self._board.formers.get(claim)
        claim = self._board.originals.get(claim, claim)
        if value.get("former") and "epoch" not in value:
            if former is None or is_same(former, claim):
                raise NotSent(INDISTINCT)
            claim = former
        if call.f == "offer":
            return await self._granted(await facet.offer(claim, value["to"]), call.f)
        if call.f == "steal":
            return await self._granted(await facet.steal(claim, value["to"], value["capabilities"]), call.f)
        if call.f == "complete":
            await facet.complete(claim, value["result"])
            self._board.left.pop(task, None)
        elif call.f == "fail":
            await facet.fail(claim, value["error"])
        elif call.f == "heartbeat":
            await facet.heartbeat(claim)
        elif call.f == DISCONNECT:
            self._note_disconnect()
            await self.reconnect()
        else:
            raise ContractError(f"the task client does not support the operation {call.f!r}")
        return value

    async def _submit(self, task: Task) -> None:
        board = self._board
        name = task.id
        board.left[name] = None
        board.names[name] = name
        board.tasks[name] = task
        chosen = await self._facet.submit(replace(task, id=name.removesuffix(SECOND_USE)))
        if "server_ids" in self._features:
            require(type(chosen) in (str, int), "tasks.submit", chosen, "return the task's id, as a string or a number")
            if board.names.get(str(chosen), "").startswith(UNNAMED):
                raise Indefinite(f"the task was claimed as {UNNAMED}{chosen} before its submit returned")
            board.ids[name] = chosen
            board.names[str(chosen)] = name
        board.acknowledged.append(name)
        board.waiting += 1
        board.left[name] = None  # again, because a status read meanwhile may have removed it

    def _id(self, name: str | None) -> Any:
        if name is not None and "server_ids" in self._features:
            if name not in self._board.ids or not self._board.has_id(name):
                raise NotSent("the task has no id of its own")
            return self._board.ids[name]
        if name is not None and not self._board.has_id(name):
            raise NotSent("the task has no id of its own")
        return name and name.removesuffix(SECOND_USE)

    async def _status(self, task: str) -> Any:
        board = self._board
        before = len(self._board.acknowledged)
        status = await self._facet.status(self._id(task))
        if task + SECOND_USE in board.tasks:
            raise Definite("the id was used again meanwhile")
        is_absent = status is None and task not in board.acknowledged[before:]  # else the answer is outdated
        if status or is_absent:
            board.ledger.entries[task].state = status.state if status else GONE
        if (is_absent and promises.LASTING_STATUS in board.ledger.promised) or (
            status and status.state in ("completed", "failed")
        ):
            board.left.pop(task, None)
        return msgspec.to_builtins(status)

    async def _claim(self, worker: str, capabilities: list[str], task: str | None) -> Any:
        try:
            claim = await self._facet.claim(worker, capabilities, self._id(task))
        except Definite as refusal:
            if task is None and refusal.observed is not msgspec.UNSET:
                self._board.empty_claims += 1
                if self._board.empty_claims == EMPTY_IN_A_ROW:
                    self._board.waiting = 0
            raise
        return await self._granted(claim, "claim")

    async def _granted(self, original: Claim, method: str) -> Any:
        board = self._board
        name = original.task
        has_epochs = "epochs" in self._features
        rule = (
            "return the epoch; if the service has none, list the parts that it has: `kingslayer docs "
            "reference-features`"
        )
        require(not has_epochs or original.epoch != UNNUMBERED, f"tasks.{method}", original, rule)
        if "server_ids" in self._features and not name.startswith(TRIAL_PREFIX):
            if name not in board.names:
                await asyncio.sleep(OVERTAKEN_S)
            name = board.names.setdefault(name, UNNAMED + name)
        if name + SECOND_USE in board.tasks:
            name += SECOND_USE
        claim = Claim(name, original.worker, original.epoch if has_epochs else UNNUMBERED)
        if method == "claim":
            board.note_round(name, asyncio.get_running_loop().time())
        if claim in board.originals:
            board.formers[claim] = board.originals[claim]
        if claim != original:
            board.originals[claim] = original
        return board.granted(claim)
