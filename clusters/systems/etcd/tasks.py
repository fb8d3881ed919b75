"""Facet "tasks" on etcd: a recipe of transactions, because etcd has no tasks of its own.

Each unfinished task is one key, `tasks/open/<id>`. Its record is only changed if nobody changed it since it was read.
The worker that holds the task owns a second key, `tasks/claim/<id>`, which names the claim and is attached to a lease
with the task's timeout. So etcd decides when a claim ends, and no client's clock matters. A lease may live longer than
was asked for (with our settings 2 s at least), but never shorter: it is granted after the claim was requested. A
finished task moves to `tasks/done/<id>`.

Deadlines are measured by the clients' monotonic clock, which they share because they run on one host.

Every call first reads what it needs, in one step. Then it asks for a lease if it needs one. Finally it makes one
transaction. An error before the transaction is definite, because nothing has changed yet. A claim of the next task that
loses a race tries the next best task; after a transaction of unknown outcome it tries nothing more.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from random import Random
from typing import Any, Final, Literal

import msgspec

from kingslayer.api.errors import Definite
from kingslayer.api.facets import Claim, Task, TaskStatus
from kingslayer.clusters.systems.etcd.leases import LeasedConnection
from kingslayer.clusters.systems.etcd.wire import kv

OPEN: Final = b"tasks/open/"
CLAIM: Final = b"tasks/claim/"
DONE: Final = b"tasks/done/"

CANDIDATES_MAX: Final = 5
"""How many tasks one claim tries to get when other workers are faster."""

_encode = msgspec.json.Encoder(order="deterministic").encode
_claim = msgspec.json.Decoder(Claim).decode
_status = msgspec.json.Decoder(TaskStatus).decode


class UnfinishedTask(msgspec.Struct, frozen=True):
    """The value of an unfinished task's key.

    Attributes:
        task: as it was submitted.
        last_ns: the latest time at which it may be claimed; None: always.
        epoch, worker: the epoch and the worker of the last claim.
        claims: how often it was claimed; offers and steals do not count.
    """

    task: Task
    last_ns: int | None = None
    epoch: int = 0
    worker: str | None = None
    claims: int = 0

    def open(self) -> bool:
        """Return whether the task may still be claimed: it has attempts left, and its deadline has not passed."""
        return self.claims <= self.task.retries_max and (self.last_ns is None or time.monotonic_ns() < self.last_ns)

    def refusal(self, worker: str, capabilities: Sequence[str]) -> str:
        """Return why a worker must not have the task; "" if it may."""
        if worker in self.task.excluded:
            return f"{worker} is excluded from task {self.task.id}"
        lacking = sorted(set(self.task.capabilities) - set(capabilities))
        return f"task {self.task.id} needs {', '.join(lacking)}" if lacking else ""


_record = msgspec.json.Decoder(UnfinishedTask).decode


class _Found(msgspec.Struct, frozen=True):
    """An unfinished task as one read saw it; `holder` is the claim that is valid, if there is one."""

    record: UnfinishedTask
    mod_revision: int
    holder: Claim | None


class EtcdTasks(LeasedConnection):
    """Tasks through one node.

    Args:
        address: "ip:port" of the node's client port.
        random: chooses among tasks of equal priority, so that workers rarely try to get the same one.
    """

    def __init__(self, address: str, random: Random | None = None) -> None:
        super().__init__(address)
        self._random = random or Random()  # noqa: S311 (not secrets)

    async def submit(self, task: Task) -> None:
        """Create the task's key if the task is new."""
        last_ns = None if task.deadline_s is None else time.monotonic_ns() + int(task.deadline_s * 1e9)
        name = task.id.encode()
        is_new = [kv.absent(OPEN + name), kv.absent(DONE + name)]
        if not await self._commit(is_new, [_open(UnfinishedTask(task, last_ns))]):
            raise Definite(f"task {task.id} exists already")

    async def claim(self, worker: str, capabilities: Sequence[str], task: str | None = None) -> Claim:
        """Claim this task, or a fitting one of the highest priority."""
        fitting = [
            candidate
            for candidate in await self._find(task)
            if candidate.holder is None
            and candidate.record.open()
            and not candidate.record.refusal(worker, capabilities)
        ]
        if not fitting:
            raise Definite("no task to claim", observed=None)
        fitting.sort(key=lambda candidate: (-candidate.record.task.priority, self._random.random()))
        for candidate in fitting[:CANDIDATES_MAX]:
            if claim := await self._take(candidate, worker, claims=candidate.record.claims + 1):
                return claim
        raise Definite("other workers claimed the available tasks first")

    async def complete(self, claim: Claim, result: Any) -> None:
        """Store the result."""
        done = TaskStatus("completed", claim.epoch, claim.worker, result)
        if not await self._commit([_is_valid(claim)], _done(claim.task, done)):
            raise _ended(claim)

    async def fail(self, claim: Claim, error: str) -> None:
        """End the claim. The task may be claimed again, or has failed."""
        stored = await self._held(claim)
        may_be_claimed_again = stored.record.open()
        if may_be_claimed_again:
            writes = [_open(stored.record), kv.delete(CLAIM + claim.task.encode())]
        else:
            writes = _done(claim.task, TaskStatus("failed", claim.epoch, claim.worker))
        if not await self._commit([_is_valid(claim)], writes):
            raise _ended(claim)

    async def status(self, task: str) -> TaskStatus | None:
        """Return the status of a task."""
        name = task.encode()
        unfinished, claimed, done = await self._read([kv.get(OPEN + name), kv.get(CLAIM + name), kv.get(DONE + name)])
        if done:
            return _status(done[0].value)
        if not unfinished:
            return None
        record = _record(unfinished[0].value)
        state: Literal["claimed", "submitted", "failed"]
        if claimed:
            state = "claimed"
        elif record.open():
            state = "submitted"
        else:
            state = "failed"
        return TaskStatus(state, record.epoch, record.worker)

    async def offer(self, claim: Claim, worker: str) -> Claim:
        """Hand the task over. The worker that offers it must know that the other one is capable."""
        stored = await self._held(claim)
        return await self._transfer_claim(stored, claim, worker, stored.record.task.capabilities)

    async def steal(self, claim: Claim, worker: str, capabilities: Sequence[str]) -> Claim:
        """Take the task away from its holder."""
        return await self._transfer_claim(await self._held(claim), claim, worker, capabilities)

    # --- steps of the calls above ------------------------------------------------------------------------------------

    async def _transfer_claim(self, stored: _Found, claim: Claim, worker: str, capabilities: Sequence[str]) -> Claim:
        """Transfer a claimed task to `worker`, without counting an attempt. Raise Definite if that is refused."""
        refusal = stored.record.refusal(worker, capabilities)
        if refusal:
            raise Definite(refusal)
        new_claim = await self._take(stored, worker, claims=stored.record.claims)
        if new_claim is None:
            raise _ended(claim)
        return new_claim

    async def _find(self, task: str | None) -> list[_Found]:
        """Read one unfinished task, or all."""
        if task is None:
            unfinished, claimed = await self._read([kv.get_prefix(OPEN), kv.get_prefix(CLAIM)])
        else:
            unfinished, claimed = await self._read([kv.get(OPEN + task.encode()), kv.get(CLAIM + task.encode())])
        holders = {pair.key.removeprefix(CLAIM): _claim(pair.value) for pair in claimed}
        return [
            _Found(_record(pair.value), pair.mod_revision, holders.get(pair.key.removeprefix(OPEN)))
            for pair in unfinished
        ]

    async def _held(self, claim: Claim) -> _Found:
        """Read the task that this claim holds.

        Raises:
            Definite: the claim is not valid any more.
        """
        found = await self._find(claim.task)
        if not found or found[0].holder != claim:
            raise _ended(claim)
        return found[0]

    async def _take(self, stored: _Found, worker: str, *, claims: int) -> Claim | None:
        """Give a task to a worker; None if somebody has changed it since it was read."""
        record = stored.record
        task = stored.record.task
        lease, _ = await self.lease(task.timeout_s)
        claim = Claim(task.id, worker, record.epoch + 1)
        name = task.id.encode()

        same_holder = kv.absent(CLAIM + name) if stored.holder is None else _is_valid(stored.holder)
        taken = msgspec.structs.replace(record, epoch=claim.epoch, worker=worker, claims=claims)
        writes = [_open(taken), kv.put(CLAIM + name, _encode(claim), lease)]
        same_record = kv.unchanged(OPEN + name, stored.mod_revision)
        return claim if await self._commit([same_record, same_holder], writes) else None

    async def _read(self, what: Sequence[bytes]) -> Sequence[Sequence[kv.StoredKey]]:
        """Do several reads at one instant, linearizably."""
        return kv.txn_reply(await self.look(kv.TXN, kv.txn_request([], what))).seen

    async def _commit(self, compares: Sequence[bytes], then: Sequence[bytes]) -> bool:
        """Do `then` if the comparisons hold; say whether they did."""
        return kv.txn_reply(await self.effect(kv.TXN, kv.txn_request(compares, then))).succeeded


def _open(record: UnfinishedTask) -> bytes:
    """Return the operation that stores the record of an unfinished task."""
    return kv.put(OPEN + record.task.id.encode(), _encode(record))


def _done(task: str, status: TaskStatus) -> list[bytes]:
    """Return the operations that move a task to DONE, and remove its claim."""
    name = task.encode()
    return [kv.delete(OPEN + name), kv.delete(CLAIM + name), kv.put(DONE + name, _encode(status))]


def _is_valid(claim: Claim) -> bytes:
    """Return the Txn comparison that holds while a claim is valid. The task's record cannot change meanwhile."""
    return kv.equals(CLAIM + claim.task.encode(), _encode(claim))


def _ended(claim: Claim) -> Definite:
    return Definite(f"the claim of task {claim.task} at epoch {claim.epoch} is not valid any more", observed=None)
