"""The promises of the workloads that store data: registers, watches, members, transactions, queues and logs."""

from __future__ import annotations

from typing import Final

from kingslayer.promises.facts import AT_MOST_ONCE
from kingslayer.promises.row import Promise

_READS: Final = "reads_after_a_write"
_OF_REGISTERS: Final = (
    "stale read",
    "lost update",
    "resurrected value",
    "value never written",
    "future read",
    "not linearizable",
)
_OF_COLLECTIONS: Final = (
    "element never added",
    "element never appended",
    "element vanished",
    "lost element",
    "lost append",
    "reads disagree",
    "duplicate element",
    "inconsistent order",
)
_OF_TRANSACTIONS: Final = (
    "write cycle",
    "aborted read",
    "intermediate read",
    "circular information flow",
    "fractured read",
    "causality violation",
    "read skew",
    "write skew",
    "internal contradiction",
)
_OF_REVISIONS: Final = ("revision went back", "revision given twice")

LINEARIZABLE: Final = Promise(
    name="register.linearizable",
    sentence="A read returns the latest acknowledged write",
    workloads=("register", "set", "append", "membership"),
    situation="a read after a write of its key",
    broken_by=(*_OF_REGISTERS, *_OF_COLLECTIONS),
)
WATCH: Final = Promise(
    name="watch.delivery",
    sentence="A watch delivers each change once, and in order",
    workloads=("watch",),
    situation="a change of a watched key",
    count="delivered_changes",
    broken_by=(
        "missed change",
        "out of order",
        "delivered twice",
        "before its start",
        "of another prefix",
        "after its cancel",
        "wrong value",
        "watches disagree",
        "change never made",
        "refused without compaction",
        *_OF_REVISIONS,
    ),
)
MEMBERS: Final = Promise(
    name="membership.lists",
    sentence="A list of members shows who has joined and has not left",
    workloads=("membership",),
    situation="a member joins or leaves while clients list the members",
    count="changes_of_members",
    broken_by=(
        "missing member",
        "member that had left",
        "member never added",
        "lists disagree",
        "view went back",
        "shown twice",
        "removed twice",
        "never ran",
        "id given twice",
    ),
)
ISOLATION: Final = Promise(
    name="transactions.isolation",
    sentence="Transactions are atomic, and keep their isolation level",
    workloads=("txn-append", "txn-register", "bank"),
    situation="a transaction reads what another one has written",
    count=_READS,
    broken_by=(
        *_OF_TRANSACTIONS,
        *_OF_REGISTERS,
        *_OF_COLLECTIONS,
        "wrong total",
        "wrong accounts",
        "negative balance",
    ),
)
REVISIONS: Final = Promise(
    name="keyspace.revisions",
    sentence="Ranges and conditional writes follow the order of the revisions",
    workloads=("keyspace",),
    situation="a read of a range after a write in it",
    count=_READS,
    broken_by=("inconsistent snapshot", "broken comparison", *_OF_REVISIONS, *_OF_REGISTERS, *_OF_TRANSACTIONS),
)
QUEUE_DELIVERY: Final = Promise(
    name="queue.delivery",
    sentence="A queue delivers every acknowledged message, and no other",
    workloads=("queue",),
    situation="a dequeue after an enqueue",
    count=_READS,
    broken_by=("lost element", "never enqueued"),
)
QUEUE_SINGLE_DELIVERY: Final = Promise(
    name="queue.single_delivery",
    sentence="A queue delivers no message twice",
    workloads=("queue",),
    needs=(AT_MOST_ONCE,),
    situation="a dequeue after an enqueue",
    count=_READS,
    broken_by=("dequeued twice",),
)
LOG_OFFSETS: Final = Promise(
    name="log.offsets",
    sentence="A log keeps each acknowledged message at its offset",
    workloads=("log",),
    situation="a poll after a send",
    count="polled_messages",
    broken_by=("offset given twice", "offsets went back", "message skipped", *_OF_COLLECTIONS),
)
