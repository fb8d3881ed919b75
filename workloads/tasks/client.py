"""The client of the workload `task-claim`, and the task state that all clients share.

The history calls a task by its *name*. The server may know it by another *id*: one that it has chosen or, if the name
ends in SECOND_USE, that of a completed task. A report is marked "again" if its worker has ended the claim, and "former"
if its worker has got the task anew.
"""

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
from kingslayer.checkers.life_cycles import is_of_cycle
from kingslayer.checkers.races import SECOND_USE, TWIN_OF
from kingslayer.checkers.tasks.ledger import GONE, Attempt, Ledger
from kingslayer.checkers.tasks.operations import UNNAMED
from kingslayer.checkers.tasks.redelivery import EMPTY_IN_A_ROW
from kingslayer.history.op import DISCONNECT, INDISTINCT, Call, EventType
from kingslayer.primitives import roles
from kingslayer.primitives import tasks as promises
from kingslayer.workloads.padding import padded, unpadded
from kingslayer.workloads.scripts.source import UsualLoad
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
        # All numbers have failed, so the cause may be an outage. Keep trying them in turn.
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
        unknown_takes: the claims, offers and steals that had one, counted by the timeout that they named, if any.
        ids, names: map task names to the server's ids, and back.
        originals, formers: each claim as the system's client returned it, and the equal one that it has replaced.
        waiting: an estimate of the tasks that were never claimed.
        misses_tasks: whether some should have been waiting when claims last began to find none.
        empty_claims: how many claims in a row have found nothing.
        period_s: the shortest time that was seen between two rounds in which abandoned tasks came back.
        is_lean: workers keep no backlog, so that a claim gets any task that is available, and else shows that none is.
        usual_load: what the scripts allow the other workers, besides finishing the claims that they have.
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
    unknown_takes: Counter[float] = field(default_factory=Counter)
    ids: dict[str, Any] = field(default_factory=dict)
    names: dict[str, str] = field(default_factory=dict)
    originals: dict[Claim, Claim] = field(default_factory=dict)
    formers: dict[Claim, Claim] = field(default_factory=dict)
    waiting: int = 0
    misses_tasks: bool = False
    empty_claims: int = 0
    period_s: float = math.inf
    is_lean: bool = False
    only_submit_until_ns: int = 0
    usual_load: UsualLoad = UsualLoad.FREE
    _returned_s: float = -math.inf  # when an abandoned task last came back
    _returned_before_s: dict[str, float] = field(default_factory=dict)  # that time, at each task's first claim

    def only_submit(self, until_ns: int) -> None:
        """Let workers do nothing but submit tasks until a time."""
        self.only_submit_until_ns = until_ns

    def note_round(self, task: str, now_s: float) -> None:
        """Note the time of a claim, to learn how often the service looks for abandoned tasks."""
        if task not in self.claims:
            self._returned_before_s[task] = self._returned_s
        elif self.claims[task] == 1 and not any(self.ledger.entries[task].failures):
            # This is the second claim, and nobody has reported a failure, so the first claim has timed out.
            # A task that came back before that first claim did so in an earlier round of the service's reaper.
            # So the time since then is at least one period.
            self.period_s = min(self.period_s, now_s - self._returned_before_s.get(task, -math.inf))
            self._returned_s = now_s

    def has_id(self, name: str) -> bool:
        """Return whether the server's id for the task `name` is still valid, and was not reused for a later task."""
        if name + SECOND_USE in self.tasks:
            return False
        # `ids` stays empty unless the server chooses the ids.
        return not self.ids or self.names.get(str(self.ids.get(name))) == name

    def granted(self, claim: Claim) -> Any:
        """Note a new claim; return it as the history records it."""
        self.held.setdefault(claim.worker, []).append(claim)
        if not is_of_cycle(claim.task):  # a script keeps its claims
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
    """Return a task that uses no optional feature. Its payload is its name, in case the server chooses the id.

    It allows a few retries, so that it comes back after scripts have abandoned or failed it.
    """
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
        # Some queues take the timeout from the claim, and `Tasks.claim` has no parameter for it.
        CLAIM_TIMEOUT_S.set(call.value.get("timeout_s") if call.value else None)
        asked_s = asyncio.get_running_loop().time()
        try:
            answer = await self._perform(call)
        except BaseException as error:  # also the cancellation after a timeout
            outcome: EventType = "fail" if isinstance(error, Definite) else "info"
            self._note_end(call, outcome)
            self._board.ledger.note_request(call.f, call.key, call.value, outcome, asked_s)
            raise
        self._note_end(call, "ok")
        task = answer["task"] if call.f == "claim" else call.key
        self._board.ledger.note_request(call.f, task, call.value, "ok", asked_s)

        if call.f in roles.TASK_TAKES:
            attempt = Attempt(answer["worker"], asked_s, asyncio.get_running_loop().time())
            self._board.ledger.note_claim(answer["task"], attempt)
            self._attempts.append(attempt)
        return answer

    def _note_end(self, call: Call, outcome: EventType) -> None:
        """Record on the board what a call's outcome says about the tasks that the queue still owes."""
        board = self._board
        if call.f in roles.TASK_TAKES and outcome == "info":
            board.unknown_takes[call.value.get("timeout_s") or 0.0] += 1

        # A report about a former claim must have no effect, so it does not change what the queue owes.
        if call.f in ("complete", "fail") and "former" not in call.value:
            if outcome == "ok" and TWIN_OF in call.value:  # a queue may acknowledge a twin, and ignore it
                outcome = "info"
            board.ledger.note_report(call.key, call.value["worker"], call.f, outcome, is_repeat="again" in call.value)
        elif call.f == "claim" and outcome == "info":
            board.has_unknown_claims = True
        elif call.f == "submit":
            board.retries.note(call.value.get("retries_max", 0), outcome)

    def _note_disconnect(self) -> None:
        """Record that this client's claims have ended, if the queue promises that a disconnect ends them."""
        if promises.DISCONNECT in self._board.ledger.promised:
            for attempt in self._attempts:
                attempt.is_disconnected = True
        self._attempts.clear()

    async def _perform(self, call: Call) -> Any:
        """Pass a call on to the system's client, and return its value for the history."""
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

        claim = self._claim_of(call)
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

    def _claim_of(self, call: Call) -> Claim:
        """Return the claim that a call is about, as the system's client returned it.

        Raises:
            NotSent: the call is about a former claim that the queue could not tell from the current one.
        """
        recorded = Claim(call.key, call.value["worker"], call.value.get("epoch", UNNUMBERED))
        current = self._board.originals.get(recorded, recorded)
        if not call.value.get("former") or "epoch" in call.value:  # an epoch identifies a former claim, too
            return current

        former = self._board.formers.get(recorded)
        if former is None or is_same(former, current):
            raise NotSent(INDISTINCT)
        return former

    async def _submit(self, task: Task) -> None:
        """Submit a task. It goes on the board first, because a worker may get it before the submit returns."""
        board = self._board
        name = task.id
        board.left[name] = None
        board.names[name] = name
        board.tasks[name] = task
        sent = replace(task, id=padded(name.removesuffix(SECOND_USE), "key"), payload=padded(task.payload, "value"))
        server_id = await self._facet.submit(sent)
        if "server_ids" in self._features:
            require(
                type(server_id) in (str, int),
                "tasks.submit",
                server_id,
                "return the task's id, as a string or a number",
            )
            if board.names.get(str(server_id), "").startswith(UNNAMED):
                # The history has that claim under another name, so an acknowledged task would look lost.
                raise Indefinite(f"the task was claimed as {UNNAMED}{server_id} before its submit returned")
            board.ids[name] = server_id
            board.names[str(server_id)] = name
        board.acknowledged.append(name)
        board.waiting += 1
        board.left[name] = None  # again, because a status read meanwhile may have removed it

    def _id(self, name: str | None) -> Any:
        """Return the id by which the server knows a task; None for a claim of any task.

        Raises:
            NotSent: the server has not told the id, or a later task has it now.
        """
        if name is None:
            return None
        has_server_ids = "server_ids" in self._features
        is_unknown = has_server_ids and name not in self._board.ids
        if is_unknown or not self._board.has_id(name):
            raise NotSent("not sent: the task has no id of its own")
        return self._board.ids[name] if has_server_ids else padded(name.removesuffix(SECOND_USE), "key")

    async def _status(self, task: str) -> Any:
        """Read a task's status, and record it on the board."""
        board = self._board
        acknowledged_before = len(self._board.acknowledged)
        status = await self._facet.status(self._id(task))
        if task + SECOND_USE in board.tasks:
            raise Definite("the id was used again meanwhile")

        # "No such task" is outdated if the submit was acknowledged while the status was on its way.
        is_absent = status is None and task not in board.acknowledged[acknowledged_before:]
        if status or is_absent:
            board.ledger.entries[task].state = status.state if status else GONE

        # Only a queue that promises never to forget a task is taken at its word that there is none to wait for.
        is_gone = is_absent and promises.LASTING_STATUS in board.ledger.promised
        is_finished = status and status.state in ("completed", "failed")
        if is_gone or is_finished:
            board.left.pop(task, None)
        return msgspec.to_builtins(status)

    async def _claim(self, worker: str, capabilities: list[str], task: str | None) -> Any:
        """Claim a certain task, or any. If several claims in a row find none, correct the estimate of the backlog."""
        try:
            claim = await self._facet.claim(worker, capabilities, self._id(task))
        except Definite as refusal:
            # `observed` is set only if the queue itself said that it has no task, unlike after a failed connection.
            if task is None and refusal.observed is not msgspec.UNSET:
                self._board.empty_claims += 1
                if self._board.empty_claims == 1:
                    self._board.misses_tasks = self._board.waiting > 0
                if self._board.empty_claims == EMPTY_IN_A_ROW:
                    self._board.waiting = 0
            raise
        return await self._granted(claim, "claim")

    async def _granted(self, original: Claim, method: str) -> Any:
        """Record a claim that `method` has returned under its task's name, and return it for the history."""
        board = self._board
        name = unpadded(original.task)  # a description may know a task by its payload
        has_epochs = "epochs" in self._features
        rule = "return the epoch; if the service has none, list the parts that it has: `kingslayer docs features`"
        require(not has_epochs or original.epoch != UNNUMBERED, f"tasks.{method}", original, rule)

        # Translate the id into a name. A task that is left from the client's self-test before the run needs none.
        if "server_ids" in self._features and not name.startswith(TRIAL_PREFIX):
            if name not in board.names:
                await asyncio.sleep(OVERTAKEN_S)
            # If no submit has returned this id, the task gets a name that marks it as unidentified.
            name = board.names.setdefault(name, UNNAMED + name)
        is_id_reused = name + SECOND_USE in board.tasks
        if is_id_reused:
            name += SECOND_USE

        claim = Claim(name, original.worker, original.epoch if has_epochs else UNNUMBERED)
        if method == "claim":
            board.note_round(name, asyncio.get_running_loop().time())
        # Later reports need the original, which may carry a receipt that the history does not have.
        if claim in board.originals:
            board.formers[claim] = board.originals[claim]
        if claim != original:
            board.originals[claim] = original
        return board.granted(claim)
