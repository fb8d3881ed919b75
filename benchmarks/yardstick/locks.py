"""A small lock service with fencing tokens, timers and a lock delay. Each line of it is mutated."""

from dataclasses import dataclass

from kingslayer import Definite
from kingslayer.api.facets import Grant

FACET, WORKLOAD = "lock", "lock"
FEATURES = {"has": ["try_acquire", "extend", "is_held", "owner_check"], "promises": ["named_grants"], "lock_delay_s": 2}
DELAY_S = 1.5


@dataclass
class Row:
    """One lock."""

    owner: int = 0
    token: int = 0
    until_s: float = 0.0
    is_delayed: bool = False


class Service:
    """The state behind all nodes. `tick` runs ten times a second."""

    def __init__(self):
        self.rows, self.timers, self.grants, self.now_s = {}, [], 0, 0.0

    def tick(self):
        due = [timer for timer in self.timers if timer[0] <= self.now_s]
        self.timers = [timer for timer in self.timers if timer[0] > self.now_s]
        for _, action, key, owner in due:
            row = self.rows[key]
            if row.owner == owner:
                action(key, row)

    def expire(self, key, row):
        if row.until_s <= self.now_s and not row.is_delayed:
            row.is_delayed = True
            self.timers.append((self.now_s + DELAY_S, self.free, key, row.owner))

    def free(self, key, row):
        row.owner = 0
        row.is_delayed = False

    def lease(self, key, row, ttl_s):
        row.until_s = self.now_s + ttl_s
        self.timers.append((row.until_s, self.expire, key, row.owner))

    def try_acquire(self, key, ttl_s):
        if key not in self.rows:
            self.rows[key] = Row()
        row = self.rows[key]
        if row.owner != 0:
            raise Definite("held", None)
        self.grants += 1
        row.owner = self.grants
        row.token += 1
        self.lease(key, row, ttl_s)
        return Grant(key, row.owner, row.token)

    def acquire(self, key, ttl_s):
        return self.try_acquire(key, ttl_s)

    def is_held(self, grant):
        row = self.rows[grant.key]
        return row.owner == grant.id and self.now_s < row.until_s

    def extend(self, grant, ttl_s):
        row = self.rows[grant.key]
        if row.owner != grant.id or row.is_delayed:
            return False
        if row.until_s <= self.now_s:
            return False
        self.lease(grant.key, row, ttl_s)
        return True

    def release(self, grant):
        row = self.rows[grant.key]
        if row.owner != grant.id:
            return False
        was_valid = self.now_s < row.until_s
        self.free(grant.key, row)
        return was_valid
