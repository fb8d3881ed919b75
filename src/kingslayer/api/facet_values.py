"""What the methods of facets take and return."""

from __future__ import annotations

from collections.abc import Sequence
from contextvars import ContextVar
from typing import Annotated, Any, Final, Literal

import msgspec

UNNUMBERED: Final = -1
"""The term or the epoch of a service that has none."""
PRIORITIES: Final = 4
"""The tasks of a run have this many priorities, from 0 on."""
CLAIM_TIMEOUT_S: Final[ContextVar[float | None]] = ContextVar("claim_timeout_s", default=None)
"""The timeout that the current call asks for, if it is not the run's. `Tasks.claim` has no argument for it."""

PROBE_PREFIX: Final = "big00"
"""Begins the keys and tasks that measure what a server accepts. A System in memory may keep them through its boot."""
TRIAL_PREFIX: Final = "0-kingslayer-"
"""The prefix of the keys and tasks that test a description before a run. It sorts before the keys of workloads."""


class Grant(msgspec.Struct, frozen=True, omit_defaults=True):
    """A lock that was granted to a client.

    Attributes:
        key: the lock.
        id: identifies this grant for the service; any JSON. Two clients, that is, objects of the facet, never get the
            same one. The lock may be re-entrant.
        token: the fencing token: a number that grows with each grant of this lock. None if the system has none.
        ttl_s: the time to live that the service chose; None if it is the one that was asked for.
        ended: the service granted the lock on a lease that it reports as expired.
    """

    key: str
    id: Any
    token: int | None = None
    ttl_s: float | None = None
    ended: bool = False


class Leadership(msgspec.Struct, frozen=True):
    """A candidate that won an election.

    Attributes:
        id: the candidate, as it was given to `campaign`.
        term: a number that is greater than that of every earlier leader of this election, such as a revision of etcd.
    """

    id: str
    term: int = UNNUMBERED


class ElectionEvent(msgspec.Struct, frozen=True, omit_defaults=True):
    """A change that an observer of an election sees.

    Attributes:
        kind: "elected": somebody leads after nobody did. "changed": somebody else leads. "resigned": nobody leads.
        leadership: who leads now; None if nobody does.
    """

    kind: Literal["elected", "resigned", "changed"]
    leadership: Leadership | None = None


class Lease(msgspec.Struct, frozen=True):
    """A lease that was granted.

    Attributes:
        id: identifies the lease for the service; any JSON, different for each lease.
        ttl_s: the time to live that the service chose.
    """

    id: Any
    ttl_s: float


FROM_NOW: Final = "now"
"""The `observed` of a `Definite` that a watch raises when the service stores no changes, so a watch can only begin
now."""


class Change(msgspec.Struct, frozen=True, omit_defaults=True):
    """One change of a key.

    Attributes:
        key: the key that changed.
        revision: the revision of the change. It grows with each change of any key, and one key has only one change at
            each.
        value: the new value; None if the key was deleted; msgspec.UNSET if the service does not tell the value.
    """

    key: str
    revision: int
    value: Any = None


class Task(msgspec.Struct, frozen=True, omit_defaults=True):
    """A piece of work that must be done once.

    Attributes:
        id: unique.
        type: the kind of work.
        priority: tasks with a greater priority are claimed first.
        payload: any JSON.
        deadline_s: for how long after its submission the task can be claimed or reclaimed; None means no deadline.
        capabilities: a worker must have all of these to get the task.
        preferred: ids of the workers that should get it.
        excluded: ids of the workers that must not get it.
        affinity: tasks with the same affinity should go to the same worker.
        retries_max: how often it can be claimed again after a failure or a timeout.
        timeout_s: how long a claim is valid, whatever its worker does. After that, the task can be claimed again.
    """

    id: str
    type: str = ""
    priority: int = 0
    payload: Any = None
    deadline_s: float | None = None
    capabilities: Sequence[str] = ()
    preferred: Sequence[str] = ()
    excluded: Sequence[str] = ()
    affinity: str | None = None
    retries_max: int = 0
    timeout_s: float = 1.0


class Claim(msgspec.Struct, frozen=True, omit_defaults=True):
    """The right of a worker to do a task.

    Attributes:
        task: the id or the payload that the task was submitted with; or else the id that `submit` returned.
        worker: its id.
        epoch: a number that grows with each claim of the task. It is the fencing token.
        id, token: any JSON that the facet needs to report on this claim, such as the server's own id and a receipt.
    """

    task: str
    worker: str
    epoch: int = UNNUMBERED
    id: Any = None
    token: Any = None


class TaskStatus(msgspec.Struct, frozen=True, omit_defaults=True):
    """The status of a task.

    Attributes:
        state: "submitted": a worker can claim it. "claimed": a worker holds it. "completed": it has a result. "failed":
            nobody can claim it any more, because its retries are used up or its deadline has passed.
        epoch, worker: the epoch and the worker of the last claim; 0 and None if it was never claimed.
        result: the result of a completed task.
    """

    state: Literal["submitted", "claimed", "completed", "failed"]
    epoch: int = 0
    worker: str | None = None
    result: Any = None


class Member(msgspec.Struct, frozen=True, omit_defaults=True):
    """One member of a cluster.

    Attributes:
        id: identifies the member for the cluster; any JSON. A node that leaves and joins again gets a new one.
        name: the node's name; its IP address if the cluster does not know the name yet, because the node never started.
        healthy: whether the member answers, as far as the asked node knows; None if the service does not tell.
        last_seen_s: how long ago the asked node heard of it, in seconds.
        load: any number that grows with the member's work.
    """

    id: Any
    name: str
    healthy: bool | None = None
    last_seen_s: float | None = None
    load: float | None = None


Revision = Annotated[int, msgspec.Meta(ge=0, lt=1 << 60)]
"""A revision of a key space."""


class Entry(msgspec.Struct, frozen=True, array_like=True):
    """A key as a transaction on a key space sees it.

    Attributes:
        key, value: as they were put.
        revision: the revision of the transaction that wrote this value.
    """

    key: str
    value: Any
    revision: Revision


class Compare(msgspec.Struct, frozen=True, array_like=True, tag="if"):
    """Commit the transaction only if the key's current revision is this one. 0 means that the key must not exist."""

    key: str
    revision: Revision = 0


class Put(msgspec.Struct, frozen=True, array_like=True, tag="put"):
    """Set a key. With `ttl_s`, the key gets a lease that nobody renews, and disappears some time after that expires."""

    key: str
    value: Any
    ttl_s: float | None = None


class Range(msgspec.Struct, frozen=True, array_like=True, tag="range"):
    """Read the keys in the range [first, end). The answer lists them in `entries`."""

    first: str
    end: str
    entries: Sequence[Entry] = ()


class Delete(msgspec.Struct, frozen=True, array_like=True, tag="delete"):
    """Delete the keys in the range [first, end). The answer lists them in `entries`."""

    first: str
    end: str
    entries: Sequence[Entry] = ()


Part = Compare | Put | Range | Delete
"""What a transaction on a key space consists of."""


class OldRange(msgspec.Struct, frozen=True, array_like=True, tag="old"):
    """Read the keys in the range [first, end) as they were at a revision. The answer lists them in `entries`."""

    first: str
    end: str
    revision: Revision
    entries: Sequence[Entry] = ()


class Committed(msgspec.Struct, frozen=True):
    """A transaction on a key space that took effect.

    Attributes:
        revision: the revision of the key space after it. It grows by each transaction that changes a key.
        parts: as they were asked for, with the entries that they saw.
    """

    revision: Revision
    parts: Sequence[Part]
