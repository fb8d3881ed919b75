"""The events of a history, and the calls that clients receive."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal

import msgspec

EventType = Literal["invoke", "ok", "fail", "info"]

NEMESIS = "nemesis"
"""The process that injects and heals faults. Clients are integers, all other processes are strings."""

INITIAL = -1
"""The process of the operations that stand for what an object held before the first event (`--initial`). No client has
a negative number."""

FOREIGN_NEMESIS = ":nemesis"
"""The nemesis in histories of other tools. What its events mean is not known."""

INJECT = "inject"
HEAL = "heal"
AWAIT = "await"
"""`f` of the nemesis's events. Their key is the number of the fault. `await` waits for the moment of an aimed fault."""

STATUS = "status"
"""`f` of the events with a node's role, term and leader. Their process is `status:<node>`."""

RUN = "run"
"""The process whose events are about the run itself."""

FINAL = "final"
"""`f` of the last phase, after all faults are healed. The invocation names the nodes that do not serve; ok ends it."""

GUESS = "guessed-leader"
"""`f` of the event that says that its node seems to be a new leader. It never proves an anomaly."""

TURN = "turn"
"""`f` of the event that names the node that a scenario targets if the leader is unknown. Its key is the episode."""

WAIT = "wait"
"""`f` of the event that says that the run has waited in vain for the cluster to make progress."""

TTL_LIMIT = "ttl-limit"
"""`f` of the event that gives a server's hidden limit on the time to live; see checkers/ttl_limit.py."""

DOUBT = "doubt"
"""`f` of the events that say what the description leaves open about the set-up; see doubts.py."""

SCRIPT = "script"
"""`f` of the events that say which script was played on their key, and the option that gives one; see scripts.py."""

CANARY = "canary"
"""`f` of the events about state that is stored before a fault and read back after it. Their process is
`canary:<node>`."""

SEARCHED = "searched"
"""`f` of the events that say that a whole log, their key, was searched for alarms; with the type `info`, why it was
not. Their process is `searched:<node>`."""

WORKERS = "workers"
"""`f` of the first event of a run that tests a library. Then the `node` of an operation names the worker."""

WATCHED = "watched"
"""`f` of the event that ends the observation of a periodic job. All firings before it were recorded."""

SERVES = "serves"
"""`f` of the run's events that say whether all nodes of the server's cluster serve, whenever that has changed."""

NEVER_HIT = "never-hit"
"""`f` of the event whose value lists the places in the library's code that no fault has hit, the rarest first."""

END = "end"
"""`f` of the last event of a run. `ok`: the run came to its end. `info`: a signal stopped it. `fail`: a part of the
harness or of the user's code failed, `error` says which, and the value has the `cause`. If this event is missing,
the harness was killed."""

DIGEST = "digest"
"""`f` of the events with a digest of a node's data. Their process is `digest:<node>`. Without a key, the node was asked
after the clients were done. The key "asked" or "logged" marks a difference that was found during the run."""

COMPARED = "compared"
"""`f` of the event that counts, by node, the digests that agreed with another node's during the run."""

APPLIED = "applied"
"""`f` of the events with a node's applied index, if no status has it. Their process is `applied:<node>`."""

CATCH_UP = "catch-up"
"""`f` of the waits for a replica while the clients are stopped. Their process is `catch-up:<node>`."""

ELECTED = "elected"
"""`f` of the events with the leader and the term in a line of a node's log. Their process is `elected:<node>`."""

WORK = "work"
"""`f` of the events with a line of a node's log that matched `work_lines`. Their process is `work:<node>`."""

RESTARTED = "restarted"
"""`f` of the events that say that the supervisor has started a node's server. Their process is `restarted:<node>`."""

INSTALLED = "installed"
"""`f` of the events that count the new lines of a node's log which seem to report an installed snapshot. They never
prove an anomaly. Their process is `installed:<node>`."""

CONDITION = "condition"
"""`f` of the events that compare a node's condition before and after faults. Their process is `condition:<node>`."""

READY = "ready"
"""`f` of the events that say whether a node serves: before the first fault and after the last heal. Their process is
`ready:<node>`."""

ENDED = "ended"
"""`f` of the events about a server that ended although the harness did not end it. Their process is `ended:<node>`."""

JOBS = "jobs"
"""The value of the event `workers` in the run of a job queue."""

CLIENT = "client"
"""In the run of a job queue, the node that submits the jobs. All other nodes are workers."""

GONE = "gone"
"""`f` of the events about a library's worker that can do nothing any more: it was closed, or its process has ended. The
value says when it was made, `born_ns`, and until when it certainly lived, `alive_ns`. Their process is
`gone:<node>`."""

GROWTH = "growth"
"""`f` of the events that say what keeps growing on an idle node, in bytes per second. Their process is
`growth:<node>`."""

STRUCK = "struck"
"""`f` of the events about one hit of the fault `statement`. Their process is `struck:<node>`."""

STALL = "stall"
"""`f` of the events about a time in which the harness, or a node, did not run. Their process is `stall`, or
`stall:<node>`."""

LOG = "log"
"""`f` of the events with a line of a node's log that matched a pattern of errors. Their process is `log:<node>`.
The event of the type `info` lists the servers' own assertions that never held."""

EXCEPTION = "exception"
"""Process and `f` of the events with an unexpected exception in the code of a system or of its clients. The value says
`during` which call it came, and has the `traceback`. Only the first one of each kind is recorded."""

TEST = "test"
"""The process of the events that the code of a test causes."""
ASSERT = "assert"
"""An assertion of the test has failed. The key is its place in the test, and `error` is its message."""

FIND_LEADER = "find-leader"
"""The poll with which a client asks a node whether it leads."""
DISCONNECT = "disconnect"
"""The operation by which a client closes its connection, and opens a new one."""
UNANSWERED = (DISCONNECT, "drain")
"""The operations that may succeed although the server has answered nothing."""
AGAIN = {"again": True}
FORMER = {"former": True}
"""These mark a holder's call: AGAIN if it has already ended the hold, FORMER if it means its previous hold."""
HOLDER = "holder"
"""The field in which the call of a holder that may have moved names the process that got its grant."""
INDISTINCT = "this client cannot tell its two grants apart"
"""The `error` of a call about a former hold that was not sent, because it would name the current one."""
TIMED_OUT = "timed out"
"""The `error` of an operation that the harness gave up."""
OPEN_TIMED_OUT = "no answer in time"
"""Follows "no connection: " in the `error` if the harness gave up opening a client."""

MISTAKE = "mistake"
"""Process and `f` of the events whose `error` is a mistake in the user's code. Other events have the same `error`."""

GIVES = ("write", "add", "append", "put", "enqueue", "push", "submit")
"""Operations that give a value to the system. If one succeeds, its client has learned nothing about the data."""

ANSWERS = ("read", "get", "dequeue", "pop", "drain", "generate", "poll")
"""Operations whose value is their answer."""

TRIES = ("cas", "acquire", "lock", "release", "unlock")
"""Operations that may return false to say that they had no effect."""

FINAL_READ = "final-read"
"""`f` of a read that another tool marked as final: the system had had the time to converge."""

OF_CLIENTS = (*GIVES, *ANSWERS, "cas", "txn", "acquire", "release")
_OF_RUN = {WORKERS, WAIT, FINAL, END, COMPARED, GUESS, TURN, WATCHED, SERVES, NEVER_HIT, DOUBT, SCRIPT, TTL_LIMIT}
_OF_NODES = {STATUS, DIGEST, CONDITION, READY, ENDED, GONE, GROWTH, STALL, LOG, EXCEPTION, MISTAKE, CANARY, SEARCHED}
_OF_NODES |= {APPLIED, CATCH_UP, ELECTED, INSTALLED, STRUCK, WORK, RESTARTED}


def is_no_client(process: str, f: str) -> bool:
    """Return whether a named process is known not to be a client, but a node, the nemesis or the run itself.

    Args:
        process: its name.
        f: the name of one of its operations. A node's process has only one, so a process called "log" or "nemesis" that
            reads is a client.
    """
    kind = process.removeprefix(":").partition(":")[0]
    if kind == NEMESIS:
        return f not in OF_CLIENTS
    return (kind == RUN and f in _OF_RUN) or (kind in _OF_NODES and f == kind) or (kind, f) == (TEST, ASSERT)


_PLAIN = {int, str, type(None)}
"""Types whose values are frozen already."""


class Call(msgspec.Struct, frozen=True, gc=False):
    """An operation that a generator gives to a client.

    Attributes:
        lasts_s: how long it takes on purpose, as a watch does. Its timeout is never shorter than that.
        is_hasty: whether the client gives up almost at once, whatever its timeout.
    """

    f: str
    key: Any = None
    value: Any = None
    lasts_s: float = 0.0
    is_hasty: bool = False


class Op(msgspec.Struct, frozen=True, gc=False, omit_defaults=True, forbid_unknown_fields=True):
    """One event, which is one line of history.jsonl: an operation begins (`invoke`) or ends (`ok`, `fail`, `info`).

    A line with an unknown field is malformed. Otherwise a read with a misspelt `value` would look like a read of null.

    Attributes:
        index: number of the event, from 0. Witnesses refer to it.
        time: nanoseconds since the start of the run, including those for which the machine slept. An invocation has the
            time before the request was sent, and a completion the time after the reply was read. So a delay can hide an
            anomaly, but never create one.
        process: number of a logical client, which ends with an `info`; or the name of another process.
        type: `fail` means that the operation certainly did not take effect. If it might have, it is `info`.
        f: name of the operation, such as read, write or cas.
        node: the node to which the client is connected.
        key, value: any JSON. The value of an ok read is what was read; the value of a cas is [old, new].
        observed: what a failed cas saw; UNSET if it saw nothing.
        error: why the operation did not succeed.
        failure: the same for programs, if the harness knows it. Read it with `failures.failure_of`.
    """

    index: int
    time: int
    process: int | str
    type: EventType
    f: str
    node: str | None = None
    key: Any = None
    value: Any = None
    observed: Any = msgspec.UNSET
    error: str | None = None
    failure: str | None = None


def freeze_all(values: Sequence[Any]) -> list[Any]:
    """Freeze each of several values."""
    if {*map(type, values)} <= _PLAIN:  # much faster for long lists
        return [*values]
    return [freeze(value) for value in values]


def freeze(value: Any) -> Any:
    """Return a hashable form of a JSON value. Two results are equal exactly if the JSON values are.

    For Python True == 1, but for JSON and for checkers these are different values.
    """
    if type(value) is str or type(value) is int:
        return value
    if isinstance(value, bool):
        return ("bool", value)
    if isinstance(value, list | tuple):
        return ("list", *map(freeze, value))
    if isinstance(value, dict):
        return ("dict", frozenset((name, freeze(item)) for name, item in value.items()))
    return value


def thaw(frozen: Any) -> Any:
    """Undo freeze, but return tuples in place of lists."""
    if not isinstance(frozen, tuple):
        return frozen
    kind, *items = frozen
    if kind == "bool":
        return items[0]
    if kind == "list":
        return tuple(map(thaw, items))
    return {name: thaw(item) for name, item in sorted(items[0])}


def without_holder(value: Any) -> Any:
    """Return the value that a holder's call would have if the holder had not moved."""
    if type(value) is not dict or HOLDER not in value:
        return value
    return {name: field for name, field in value.items() if name != HOLDER} or None
