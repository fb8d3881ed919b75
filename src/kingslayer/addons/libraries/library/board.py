"""What the workers of a library know of each other and of the tasks."""

from __future__ import annotations

import itertools
from collections.abc import Callable


class ScriptBoard:
    """The scripts and the clients of all workers share it.

    Args:
        run: a part of all names, so that they differ from those that earlier runs left in a database.

    Attributes:
        claims: how often each task was claimed.
        waiting: the tasks that must still be handed out.
        held: by slot, the task on which it has not reported yet.
        holder: the slot that got something last.
        grants, refusals: how often the lock or the leadership was granted, and how often the lock was refused. A
            library that never refuses lets its callers wait.
        doubts: how many claims of unknown outcome may have reached the server.
        is_free: whether the holder has given back what it got.
        unreleased: the slots whose last release has an unknown outcome, and can be tried again.
        present: the slots whose first object has been made.
        has_record_lock: whether this process had a POSIX record lock after the first grant; None before.
        spared: the slot whose worker's release was refused after a fault. Its object may still act as a holder, say by
            renewing the lease of the next one. That shows only if it lives on while that holder dies. So faults avoid
            it until the lock has passed on from a dead holder.
        has_died_since: whether a holder has died since that release. Then no other worker is spared in this run.
        outage_s: until when the server's cluster was last seen not to serve.
    """

    def __init__(self, run: str) -> None:
        self._run = run
        self._numbers = itertools.count()
        self.claims: dict[str, int] = {}
        self.waiting: set[str] = set()
        self.held: dict[str, str] = {}
        self.holder: str | None = None
        self.grants = 0
        self.refusals = 0
        self.doubts = 0
        self.is_free = True
        self.unreleased: set[str] = set()
        self.present: set[str] = set()
        self.has_record_lock: bool | None = None
        self.spared: str | None = None
        self.has_died_since = False
        self.outage_s = 0.0
        self.claims_expire = False

    def new_name(self, prefix: str) -> str:
        """Return a name for a worker or a task."""
        return f"{prefix}-{self._run}-{next(self._numbers)}"

    def may_get(self, slot: str, method: str) -> bool:
        """Return whether a request that begins now is likely to succeed."""
        if method == "claim":
            return any(not self.claims[task] for task in self.waiting)
        # A leader can renew. A lock that has never refused a request lets its callers wait until they get it.
        return self.is_free or (slot == self.holder if method == "leader" else not self.refusals)

    def claimed(self, slot: str, task: str) -> None:
        """Note a claim."""
        self.claims[task] += 1
        self.waiting.discard(task)
        self.held[slot] = task
        self.holder = slot

    def abandoned(self, task: str) -> None:
        """Note that a task's worker is gone. The task must come back if that was its first claim."""
        if self.claims_expire and self.claims[task] == 1:
            self.waiting.add(task)

    def granted(self, slot: str) -> None:
        """Note a grant of the lock or the leadership."""
        self.holder = slot
        self.is_free = False
        self.grants = self.grants + 1
        # Faults stop avoiding the spared worker once the lock has passed on from a dead holder.
        self.spared = None if self.has_died_since else self.spared

    def release_refused(self, slot: str) -> None:
        """Keep faults away from a worker whose release was refused, unless another worker is or was spared."""
        if not (self.spared or self.has_died_since):
            self.spared = slot

    def loss_of(self, slot: str) -> Callable[[], bool]:
        """Return a function that says whether another worker has taken over the slot's current or pending hold."""
        is_lock_or_leadership = not self.claims
        if is_lock_or_leadership:
            grants_before = self.grants
            return lambda: self.grants > grants_before and self.holder != slot
        tasks = [self.held[slot]] if slot in self.held else self.waiting
        claims_before = {task: self.claims[task] for task in tasks}
        return lambda: all(self.claims[task] > count for task, count in claims_before.items())
