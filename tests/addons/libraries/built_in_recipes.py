"""Small libraries in memory with the methods of the built-in lock, election and tasks, and twins with one bug."""

import math
import threading
import time
import uuid
from collections import deque

from kingslayer import Claim, Workers

GUARD = threading.RLock()
HOLDS: dict[str, tuple[str, float]] = {}
"""By key or task, its owner and the time of its expiry."""
TASKS: deque[str] = deque()


def owner_of(key):
    owner, until_s = HOLDS.get(key, (None, 0))
    return owner if until_s > time.monotonic() else None


def take(key, owner, ttl_s, *, expected=None):
    """Give a key to an owner, if it has the expected one now."""
    with GUARD:
        if owner_of(key) != expected:
            return False
        HOLDS[key] = owner, time.monotonic() + ttl_s
        return True


class Lock:
    def __init__(self, worker):
        pass

    def try_acquire(self, key, ttl_s):
        owner = uuid.uuid4().hex
        return take(key, owner, ttl_s) and owner

    def extend(self, grant, ttl_s):
        return take(grant.key, grant.id, ttl_s, expected=grant.id)

    def release(self, grant):
        return take(grant.key, None, 0, expected=grant.id)


class LockThatAnyoneReleases(Lock):
    def release(self, grant):
        with GUARD:
            return take(grant.key, None, 0, expected=owner_of(grant.key))


class LockThatNeverExpires(Lock):
    def try_acquire(self, key, ttl_s):
        return super().try_acquire(key, math.inf)

    def extend(self, grant, ttl_s):
        return super().extend(grant, math.inf)


class Election:
    def __init__(self, worker):
        self.ttls_s = {}

    def campaign(self, election, candidate, ttl_s):
        self.ttls_s[candidate] = ttl_s
        return take(election, candidate, ttl_s)

    def renew(self, election, leadership):
        return take(election, leadership.id, self.ttls_s[leadership.id], expected=leadership.id)

    def resign(self, election, leadership):
        return take(election, None, 0, expected=leadership.id)

    def leader(self, election):
        with GUARD:
            return owner_of(election)


class ElectionThatAnyoneRenews(Election):
    def renew(self, election, leadership):
        with GUARD:
            return take(election, leadership.id, self.ttls_s[leadership.id], expected=owner_of(election))


class Queue:
    def __init__(self, worker):
        pass

    def submit(self, task):
        with GUARD:
            TASKS.append(task.id)

    def claim(self, worker, ttl_s):
        receipt = uuid.uuid4().hex
        with GUARD:
            task = next((task for task in TASKS if self.is_free(task)), None)
            if task is None:
                return None
            HOLDS[task] = receipt, time.monotonic() + ttl_s
        return Claim(task, worker, token=receipt)

    def is_free(self, task):
        return owner_of(task) is None

    def complete(self, claim):
        with GUARD:
            if owner_of(claim.task) != claim.token:
                return False
            del HOLDS[claim.task]
            TASKS.remove(claim.task)
            return True


class QueueThatKeepsCompletedTasks(Queue):
    def complete(self, claim):
        return take(claim.task, None, 0, expected=claim.token)


locks = Workers(Lock)
