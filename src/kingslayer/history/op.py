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
"""Event of `nemesis`: a fault begins.

`key` is its number, and `value` has its kind, parameters, effects and evidence. `ok`: it is verified. `fail`: it was
certainly not injected.
"""
HEAL = "heal"
"""Event of `nemesis`: the fault with the number in `key` ends. `ok`: it is verified to be gone."""
AWAIT = "await"
"""Event of `nemesis`: a fault waits for [an event](schedules.md#faults-at-a-certain-event).

`ok`: `node` is where it was seen, and `said` is what was seen. `fail`: it did not happen in time. A wait for a write
says whether it was `served`, and lists as `unserved` the workloads of a shared cluster that had none.
"""

STATUS = "status"
"""Event of `status:n1`: the status that a node reports: `{"role", "term", "leader", "revision", "atomic"}`."""

RUN = "run"
"""The process whose events are about the run itself."""

FINAL = "final"
"""Event of `run`: the final phase, after all faults are healed.

`late` lists the nodes that have not recovered. If all are late, the run is an error. `timeout_s` is the timeout of the
final operations. `ok` ends the phase, and has `cut_off` if its time ran out.
"""

ROSTER = "roster"
"""Event of `run`: what the cluster should be from now on, with `is_up` and `is_member` for each of its `nodes`."""

GUESS = "guessed-leader"
"""Event of `run`: `node` [seems to be a new leader](scenarios.md#how-the-leader-is-found).

That never proves an anomaly.
"""

TURN = "turn"
"""Event of `run`: `node` stands in for an unknown leader in the episode `key`."""

WAIT = "wait"
"""Event of `run`: the run has waited in vain for progress: `{"what", "waited_s", "machine"}`."""

TTL_LIMIT = "ttl-limit"
"""Event of `run`: [a hidden limit](features.md#a-hidden-limit-on-the-time-to-live): holds of `asked_s` have ended after
`limit_s`.
"""

DOUBT = "doubt"
"""Event of `run`: something that the description [leaves open](description.md#which-compose-services-run) about its
compose file.
"""

SCRIPT = "script"
"""Event of `run`: the `lines` of the [script](workloads.md#scripts) on this key or task, or the option that gives one.

`bounds` has the index of the event at which each line began, and `gap` says why it was not played to its end.
"""

CANARY = "canary"
"""Event of `canary:n1`: state was stored before a fault, or read back after it: `{"what", "state"}`."""

SEARCHED = "searched"
"""Event of `searched:n1`: the log in `key` was searched for panics and the like:
`{"size", "unreadable", "cut_off", "notes"}`. `info`: it could not be read.
"""

WORKERS = "workers"
"""Event of `run`: the first event of a run that tests a library. The `node` of an operation then names a worker."""

WATCHED = "watched"
"""Event of `run`: every firing of a periodic job was recorded up to this moment."""

SERVES = "serves"
"""Event of `run`: whether all nodes of a library's server cluster serve, whenever that has changed."""

NEVER_HIT = "never-hit"
"""Event of `run`: the places in a library's code that no fault has hit, the rarest first."""

END = "end"
"""Event of `run`: the last event.

`ok`: all phases were done. `info`: a signal stopped the run. `fail`: a part of kingslayer or of the user's code failed,
`error` says which, and `value` has the `cause`. If this event is missing, kingslayer was killed.
"""

DIGEST = "digest"
"""Event of `digest:n1`: a checksum of a node's data: `{"at", "digest"}`.

Without a key, the node was asked after the clients were done. The key `asked` or `logged` marks a difference that was
found during the run.
"""

COMPARED = "compared"
"""Event of `run`: by node, how many of its digests agreed with another node's during the run."""

APPLIED = "applied"
"""Event of `applied:n1`: the applied index of a node whose status has none."""

CATCH_UP = "catch-up"
"""Event of `catch-up:n1`: the end of a wait for a replica while the clients are stopped:
`{"at", "target", "for_s", "is_stuck", "snapshots"}`.
"""

ELECTED = "elected"
"""Event of `elected:n1`: a leader that a node has logged: `{"term", "leader", "line"}`."""

WORK = "work"
"""Event of `work:n1`: a line that matched `work_lines`, and was logged after `since_ns`:
`{"since_ns", "line", "lines", "shard", "jobs"}`.
"""

RESTARTED = "restarted"
"""Event of `restarted:n1`: [the supervisor](faults.md#a-server-that-ends-by-itself) has started a server that had ended
by itself. Checkers allow for that as for a kill.
"""

INSTALLED = "installed"
"""Event of `installed:n1`: how many new lines of the node's log seem to report an installed snapshot.

That never proves an anomaly.
"""

CONDITION = "condition"
"""Event of `condition:n1`: whether a node has [traces of a fault](faults.md#rules-for-every-fault) at the end."""

READY = "ready"
"""Event of `ready:n1`: whether the node serves, before the first fault and after the last heal.

A `fail` after the last heal has `{"why", "state", "starts", "waited_s", "log", "member", "excuse"}`. `operation` names
the failing step of a probe, if the node answers others.
"""

ENDED = "ended"
"""Event of `ended:n1`: the server exited, although kingslayer did not stop it: `{"time_ns", "code"}`.

A negative code is the number of a signal. If the signal came from outside, or the whole machine was lost (`info`), the
run is an error. `error` is its last error line, `trace` has its innermost native frames, and `exception` is what a
simulated server raised.
"""

JOBS = "jobs"
"""The value of the event `workers` in the run of a job queue."""

CLIENT = "client"
"""In the run of a job queue, the node that submits the jobs. All other nodes are workers."""

GONE = "gone"
"""Event of `gone:w1`: a library's worker was closed, or its process has ended.

It was made at `born_ns`, and certainly lived until `alive_ns`. It `is_unheard` if the server refused all its
connections.
"""

GROWTH = "growth"
"""Event of `growth:n1`: what kept growing on an idle node after the last heal, in bytes per second:
`{"memory", "disk", "log"}`.
"""

STRUCK = "struck"
"""Event of `struck:n1`: one hit of the fault `statement`: `{"time_ns", "action", "statement", "held_ns"}`."""

STALL = "stall"
"""Event of `stall`, `stall:n1`: kingslayer or a node did not run for more than 0.5 s, or kingslayer was delayed
repeatedly, because the machine slept or was overloaded: `{"begin_ns", "end_ns"}`.
"""

LOG = "log"
"""Event of `log:n1`: a line that no log should contain: `{"log", "pattern", "line", "at"}`.

`info` lists the servers' own assertions that never held.
"""

EXCEPTION = "exception"
"""Event of `exception`: the first unexpected exception of each of up to ten kinds in the code of the system or of its
clients: `{"during", "traceback"}`. Connection errors are expected.
"""

TEST = "test"
"""The process of the events that the code of a test causes."""
ASSERT = "assert"
"""Event of `test`: an assertion of an [experiment](../guides/experiment.md) failed.

`key` is its line, and `error` its message. It is `info` if the test's last request had an unknown outcome without a
fault. `value` then names that request, and the run has no verdict.
"""
STEP = "step"
"""Event of `test`: what an experiment does by hand, such as a command on a node. It is no fault.

`key` is the method of `run`, and `value` has `{"nodes", "text"}`.
"""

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
"""Event of `mistake`: this `error`, which other events have too, comes from a mistake in the code of the system or of
its clients. So it is no evidence against the server.
"""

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
_OF_RUN |= {ROSTER}
_OF_TEST = {ASSERT, STEP}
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
    return (kind == RUN and f in _OF_RUN) or (kind in _OF_NODES and f == kind) or (kind == TEST and f in _OF_TEST)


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
        index: the number of the event, from 0. Witnesses refer to it.
        time: nanoseconds since the start of the run, including those for which the machine slept (CLOCK_BOOTTIME). An
            invocation has the time before the request was sent, and a completion the time after the reply was read. So
            a delay can hide an anomaly, but never create one.
        process: an integer for a client, and a name such as `nemesis` for everything else. After an `info`, a client
            continues under a new number, because its last operation may still be under way.
        type: `invoke`, and then `ok` (it happened), `fail` (it certainly did not) or `info` (it may have).
        f: the name of the operation, such as `read`, `write` or `cas`.
        node: the node to which the client is connected.
        key: the object that the operation acts on, as any JSON. Null and a missing field mean the same.
        value: its data, as any JSON. A successful read has what was read, and a `cas` has `[old, new]`.
        observed: the value that a failed `cas` saw. Without it, a `fail` says nothing about the state.
        error: why the operation did not succeed.
        failure: the kind of that error, if kingslayer knows it. Without it, checkers go by the text of `error`.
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
