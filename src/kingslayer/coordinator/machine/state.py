"""The state of the cluster, and the commands that change it."""

from __future__ import annotations

import inspect
import json
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final
from zlib import crc32

from kingslayer.coordinator.machine.keys import KeyChange, KeyTable, StoredValue, as_json
from kingslayer.coordinator.machine.leases import LeaseTable
from kingslayer.coordinator.machine.members import MemberTable
from kingslayer.coordinator.machine.outcome import (
    DONE,
    DROPPED,
    NO_SUCH_KEY,
    REFUSED,
    RequestOutcome,
    outcome,
)
from kingslayer.coordinator.machine.queues import Queues, Waiter
from kingslayer.coordinator.machine.tasks import StoredTask, TaskTable
from kingslayer.coordinator.raft.members import Configuration
from kingslayer.coordinator.raft.versions import NewerError

DIGESTS_KEPT: Final = 10_000
ABSENT: Final = "null"
"""The value that a conditional write compares where there is no such key."""

Results = list[tuple[int, RequestOutcome | None]]
"""By the number of a request, its outcome. None: it waits, and its outcome comes with a later entry."""


class ReplicatedState:
    """Everything that the log says, applied entry by entry. It is equal on all nodes at the same index.

    Attributes:
        index: the index of the last entry that was applied.
        time: its stamp, in microseconds.
        digest: a running checksum of all changes.
    """

    def __init__(self) -> None:
        self.index = 0
        self.time = 0
        self.digest = 0
        self.keys = KeyTable()
        self.leases = LeaseTable()
        self.queues = Queues()
        self.tasks = TaskTable()
        self.members = MemberTable()
        self._digests: deque[int] = deque(maxlen=DIGESTS_KEPT)
        self._number = 0
        self._results: Results = []
        self._commands: Mapping[str, Callable[..., RequestOutcome | None]] = {
            "set": self._set,
            "delete": self._delete,
            "compact": self._compact,
            "grant": self._grant,
            "renew": self._renew,
            "revoke": self._revoke,
            "take": self._take,
            "submit": self._submit,
            "claim": self._claim,
            "finish": self._finish,
            "fail": self._fail,
            "pass": self._pass,
            "transact": self._transact,
            "commit": self._commit,
            "member": lambda *change: self.members.ask(self._number, change),
        }

    def dump(self) -> bytes:
        """Return everything that later entries build on. It is equal on all nodes at the same index."""
        parts = (self.keys, self.leases, self.queues, self.tasks, self.members)
        return json.dumps([self.index, self.time, self.digest, *(part.dump() for part in parts)]).encode()

    def load(self, data: bytes, configuration: Configuration) -> None:
        """Take over what `dump` returned, in a new state, with the members at that index.

        Raises:
            NewerError: it has a part that this release does not know.
        """
        self.index, self.time, self.digest, keys, leases, queues, tasks, members, *more = json.loads(data)
        if more:
            raise NewerError("the snapshot contains state that this release of the coordinator cannot read")
        self.keys.load(keys)
        self.leases.load(leases)
        self.queues.load(queues)
        self.tasks.load(tasks)
        self.members.load(members, configuration)
        self._digests.append(self.digest)

    def apply(self, time: int, requests: Iterable[Sequence[Any]]) -> Results:
        """Apply the next entry of the log.

        Args:
            time: its stamp.
            requests: each a number, and the name and the arguments of one of the methods below.

        Returns:
            The outcomes of these requests, and of earlier ones that waited.

        Raises:
            NewerError: this release does not know a command. Skipping it would let the nodes' states differ.
        """
        self.index += 1
        self._results = []
        self.time = time
        self._end_what_is_due()
        # The loop sets `self._number`, so that a command can queue its request under that number.
        for self._number, name, *arguments in requests:
            try:
                self._results.append((self._number, self._commands[name](*arguments)))
            except (KeyError, TypeError):
                if self._knows(name, arguments):
                    raise
                raise NewerError(
                    f"log entry {self.index} has a command {name!r} that this release cannot apply"
                ) from None
        self._digests.append(self.digest)
        return self._results

    def _knows(self, name: str, arguments: Sequence[Any]) -> bool:
        """Return whether this release has the command, and the command accepts these arguments."""
        try:
            inspect.signature(self._commands[name]).bind(*arguments)
        except (KeyError, TypeError):
            return False
        return True

    def configure(self, configuration: Configuration) -> Results:
        """Apply the next entry of the log, which lists the members. Return the outcomes of requests."""
        self.index += 1
        self._note(f"members {list(configuration.members)}")
        self._digests.append(self.digest)
        return self.members.configure(configuration)

    @property
    def next_end(self) -> int | None:
        """When the next lease, waiting request or claim times out; None if there is none."""
        ends = (self.leases.next_end, self.queues.next_end, self.tasks.next_end(self.time))
        return None if ends == (None, None, None) else min([end for end in ends if end is not None])

    def digest_at(self, index: int) -> int | None:
        """Return the digest after an entry; None if it is not kept any more, or was not applied yet."""
        back = self.index - index
        return self._digests[-1 - back] if 0 <= back < len(self._digests) else None

    # Commands

    def _set(self, key: str, text: str, lease: int, expected: str | None) -> RequestOutcome:
        """Set a value, if `expected` is None or equals the present value. With lease 0, the key never expires."""
        before = self.keys.get(key)
        if expected is not None and expected != (before.text if before else ABSENT):
            return RequestOutcome(
                REFUSED, f'{{"error": "the value differs", "value": {before.text if before else ABSENT}}}'
            )
        stored_lease = self.leases.get(lease) if lease else None
        if lease and stored_lease is None:
            return outcome(REFUSED, error="the lease has ended")
        if before is not None and before.lease:
            self._detach(key)
        if stored_lease is not None:
            stored_lease.keys[key] = None
        return self._changed(self.keys.set(key, text, lease))

    def _transact(self, parts: Sequence[tuple[str, str, str]]) -> RequestOutcome:
        """Read, set or append to several keys, one after the other. If one part is impossible, nothing happens."""
        values: dict[str, str] = {}
        written: dict[str, None] = {}
        answers = []
        for f, key, text in parts:
            if key not in values:
                values[key] = self._read(key)
            answers.append(values[key] if f == "r" else text)
            if f == "append":
                if values[key] != ABSENT and values[key][0] != "[":
                    return outcome(REFUSED, error=f"the value of {key} is not a list")
                # Values are stored as JSON text, so the element goes before the list's closing bracket.
                text = f"[{text}]" if values[key] in (ABSENT, "[]") else f"{values[key][:-1]},{text}]"
            if f != "r":
                values[key] = text
                written[key] = None
        self._write({key: values[key] for key in written})
        return RequestOutcome(DONE, f'{{"values": [{", ".join(answers)}]}}')

    def _read(self, key: str) -> str:
        """Return the value with which a transaction begins."""
        return found.text if (found := self.keys.get(key)) else ABSENT

    def _write(self, changes: Mapping[str, str]) -> None:
        """Set the values that a transaction has written."""
        for key, text in changes.items():
            self._set(key, text, 0, None)

    def _commit(self, parts: Sequence[Sequence[Any]]) -> RequestOutcome:
        """Do the parts at one revision: ["put", key, text, lease], ["range", first, end] or ["delete", first, end].

        Nothing happens unless each ["if", key, revision] holds, and the lease of each put still exists.
        """
        for name, key, *arguments in parts:
            before = self.keys.get(key)
            if name == "if" and arguments[0] != (before.revision if before else 0):
                return outcome(REFUSED, error=f"{key} has another revision")
            if name == "put" and arguments[1] and self.leases.get(arguments[1]) is None:
                return outcome(REFUSED, error="the lease has ended")

        ranges_json = []
        removed = []
        with self.keys.together():
            for name, key, *arguments in parts:
                if name == "put":
                    self._set(key, arguments[0], arguments[1], None)
                elif name != "if":
                    entries = self._seen(name, key, arguments[0])
                    ranges_json.append(as_json(entries))
                    for deleted_key, _ in entries if name == "delete" else ():
                        self._detach(deleted_key)
                        self._changed(self.keys.remove(deleted_key))
                        removed.append(deleted_key)

        result = RequestOutcome(DONE, f'{{"revision": {self.keys.revision}, "seen": [{", ".join(ranges_json)}]}}')
        for key in removed:
            if self.keys.get(key) is None:  # a later part may have put the key again
                self._give_to_next(key)
        return result

    def _seen(self, part: str, first: str, end: str) -> list[tuple[str, StoredValue]]:
        """Return the keys that the part "range" or "delete" of a commit sees."""
        return self.keys.between(first, end)

    def _delete(self, key: str) -> RequestOutcome:
        """Remove a key."""
        if self.keys.get(key) is None:
            return outcome(NO_SUCH_KEY, error="no such key")
        self._detach(key)
        result = self._changed(self.keys.remove(key))
        self._give_to_next(key)
        return result

    def _compact(self, revision: int) -> RequestOutcome:
        """Drop the changes before a revision."""
        if revision <= self.keys.first:
            return outcome(DROPPED, error="these changes were dropped before", first=self.keys.first)
        if revision > self.keys.revision:
            return outcome(REFUSED, error="this revision does not exist yet", revision=self.keys.revision)
        self.keys.drop_before(revision)
        self._note(f"compact {revision}")
        return outcome(DONE, first=revision)

    def _grant(self, ttl: int) -> RequestOutcome:
        """Grant a lease. Its id is a revision, which never comes again."""
        self.keys.revision += 1
        lease = self.keys.revision
        self.leases.grant(lease, ttl, self.time)
        self._note(f"grant {lease} {ttl} {self.time}")
        return outcome(DONE, lease=lease, ttl_s=ttl / 1_000_000)

    def _renew(self, lease: int, ttl: int | None) -> RequestOutcome:
        """Restart a lease's TTL. A given `ttl` replaces the old one."""
        stored_lease = self.leases.get(lease)
        if stored_lease is None:
            return outcome(NO_SUCH_KEY, error="the lease has ended")
        stored_lease.ttl = ttl or stored_lease.ttl
        self.leases.renew(lease, self.time)
        self._note(f"renew {lease} {self.time}")
        return outcome(DONE, lease=lease)

    def _revoke(self, lease: int) -> RequestOutcome:
        """End a lease, and remove its keys."""
        if self.leases.get(lease) is None:
            return outcome(NO_SUCH_KEY, error="the lease has ended")
        self._end(lease)
        return outcome(DONE, lease=lease)

    def _take(self, key: str, text: str, ttl: int, wait: int) -> RequestOutcome | None:
        """Set a key with a lease of its own, as soon as the key is absent.

        Return None if the request is queued. It waits for at most `wait` microseconds.
        """
        if self.keys.get(key) is None:
            return self._occupy(key, text, ttl)
        if wait == 0:
            return self._taken(key)
        self.queues.add(key, Waiter(self._number, text, ttl, self.time, self.time + wait))
        return None

    def _occupy(self, key: str, text: str, ttl: int) -> RequestOutcome:
        """Set a key with a lease of its own, whose id is the revision of this change."""
        lease = self.keys.revision + 1
        self.leases.grant(lease, ttl, self.time)
        self._note(f"grant {lease} {ttl} {self.time}")
        self._set(key, text, lease, None)
        return outcome(DONE, lease=lease, revision=self.fencing_token(lease), ttl_s=ttl / 1_000_000)

    def fencing_token(self, revision: int) -> int:
        """Return the fencing token of a key that was set at this revision. It must grow with every such change."""
        return revision

    def _taken(self, key: str) -> RequestOutcome:
        """Return the refusal for a key that another client holds."""
        value = self.keys.get(key)
        assert value is not None
        return RequestOutcome(
            REFUSED, f'{{"error": "somebody else has it", "value": {value.text}, "revision": {value.revision}}}'
        )

    def _give_to_next(self, key: str) -> None:
        """Give a key that has become free to the request that waits for it."""
        if (waiter := self.queues.next(key)) is not None:
            self._results.append((waiter.number, self._occupy(key, waiter.text, waiter.ttl)))

    def _end_what_is_due(self) -> None:
        """End everything whose time is over. Requests that waited too long go first, so that they get nothing."""
        for waiter, key in self.queues.take_ended(self.time):
            self._results.append((waiter.number, self._taken(key)))
        while (lease := self.leases.next_ended(self.time)) is not None:
            self._end(lease)

    def _end(self, lease: int) -> None:
        """End a lease, and give each of its keys to the next waiting request."""
        self._note(f"end {lease}")
        for key in self.leases.end(lease):
            self._changed(self.keys.remove(key))
            self._give_to_next(key)

    # Tasks

    def _submit(self, name: str, spec: Mapping[str, Any], deadline: int | None) -> RequestOutcome:
        """Add a task."""
        if name in self.tasks.all:
            return outcome(REFUSED, error="there is a task with this id")
        self.tasks.submit(name, spec, deadline)
        self._note(f"submit {name}")
        return outcome(DONE, task=name)

    def _claim(self, worker: str, capabilities: Sequence[str], name: str | None, now: int) -> RequestOutcome:
        """Give a worker this task, or the best one. `now` is the clients' own clock."""
        task = self.tasks.next(worker, capabilities, self.time, now) if name is None else self.tasks.all.get(name)
        if task is None or not task.can_be_claimed(self.time, now) or not task.fits(worker, capabilities):
            return outcome(NO_SUCH_KEY, error="there is no such task to claim")
        task.claims += 1
        return self._give(task, worker)

    def _finish(self, name: str, epoch: int, result: Any) -> RequestOutcome:
        """Store the result of a task."""
        return self._close(name, epoch, lambda task: self.tasks.complete(task, result))

    def _fail(self, name: str, epoch: int) -> RequestOutcome:
        """End a claim, so that the task can be claimed again."""
        return self._close(name, epoch, self.tasks.give_back)

    def _close(self, name: str, epoch: int, close: Callable[[StoredTask], None]) -> RequestOutcome:
        """End a claim by calling `close` on its task. Refuse if the claim has already ended."""
        task = self.tasks.held(name, epoch, self.time)
        if task is None:
            return outcome(REFUSED, error="the claim has ended")
        close(task)
        self._note(f"{task.state} {name} {epoch}")
        return outcome(DONE, task=name)

    def _pass(self, name: str, epoch: int, worker: str, capabilities: Sequence[str] | None) -> RequestOutcome:
        """Give a claimed task to another worker. If `capabilities` is None, the worker is trusted to have enough."""
        task = self.tasks.held(name, epoch, self.time)
        if task is None:
            return outcome(REFUSED, error="the claim has ended")
        if not task.fits(worker, task.wanted["capabilities"] if capabilities is None else capabilities):
            return outcome(REFUSED, error="this worker must not have the task")
        return self._give(task, worker)

    def _give(self, task: StoredTask, worker: str) -> RequestOutcome:
        self.tasks.give(task, worker, self.time)
        self._note(f"claimed {task.id} {task.epoch} {worker} {task.end}")
        return outcome(DONE, task=task.id, worker=worker, epoch=task.epoch)

    # Steps

    def _detach(self, key: str) -> None:
        """Detach a key from its lease, if it has one."""
        value = self.keys.get(key)
        if value is not None and value.lease:
            lease = self.leases.get(value.lease)
            assert lease is not None, "a key outlived its lease"
            del lease.keys[key]

    def _changed(self, change: KeyChange) -> RequestOutcome:
        """Add a change to the digest, and return the successful outcome with its revision."""
        self._note(f"{change.revision} {change.key} {change.text}")
        return RequestOutcome(DONE, f'{{"revision": {change.revision}}}')

    def _note(self, change: str) -> None:
        """Add a change to the digest."""
        self.digest = crc32(change.encode(), self.digest)
