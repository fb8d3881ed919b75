"""A test's requests to registers, lists, transactions, watches, queues, logs and member lists."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec

from kingslayer.api.errors import UsageError
from kingslayer.api.facet_values import Change, Compare, Part, Put
from kingslayer.workloads.data.keyspace import ALL, KEYS, KeyspaceWorkload
from kingslayer.workloads.data.log import LogWorkload
from kingslayer.workloads.data.register import RegisterWorkload
from kingslayer.workloads.data.transactions import TxnAppendWorkload
from kingslayer.workloads.requests.base import CLOSED_LIBRARY, Answer, Memory, Requests, UntilAnswered, is_answered
from kingslayer.workloads.workload import LAST

OWN_NUMBERS_MIN: Final = 1_000_000
"""The load counts its values from 1. Where it shares a queue or a log with a test, the test's values begin here."""


class _OnOwnKeys(Requests):
    _keys_of_load = rf"(k|d|append|set)\d+|{LAST}"

    def read(self, key: Any) -> Answer:
        """Read a key."""
        sent = self._send("read", key if self._is_of_load(key) else self._own(key))
        if sent.outcome == "ok" and self._channel.is_own_library:
            self._memory.library_reads[key] = self._channel.moment
        return sent.answer(sent.recorded)

    def _own(self, key: Any) -> Any:
        workload = self._memory.workload
        assert isinstance(workload, RegisterWorkload)
        workload.add_own_key(self._free(key), is_read_at_end=not self._channel.is_own_library)
        if self._channel.is_own_library:
            self._memory.library_keys[key] = self._channel
            self._memory.library_reads.pop(key, None)
        return key


class RegisterRequests(_OnOwnKeys):
    """Reads, writes and compare-and-sets. Values are JSON."""

    def write(self, key: Any, value: Any) -> Answer:
        """Set the value."""
        if value is None:
            raise UsageError("None stands for a key without a value, and cannot be written", "use `delete`")
        return self._send("write", self._own(key), value).answer()

    def cas(self, key: Any, old: Any, new: Any) -> Answer:
        """Set `new` if the value is `old`."""
        return self._send("cas", self._own(key), [old, new]).answer()

    def delete(self, key: Any) -> Answer:
        """Remove the key."""
        if "delete" not in self._memory.features:
            raise UsageError("the registers of this system have no `delete`")
        return self._send("write", self._own(key), None).answer()


class AppendRequests(_OnOwnKeys):
    """Reads of lists, and appends."""

    def append(self, key: Any, element: int) -> Answer:
        """Append an element that the list does not have."""
        return self._send("append", self._own(key), element).answer()


class SetRequests(_OnOwnKeys):
    """Reads of sets, and additions."""

    def add(self, key: Any, element: int) -> Answer:
        """Add an element that the set does not have."""
        return self._send("add", self._own(key), element).answer()


class TransactionRequests(Requests):
    """Transactions on lists or registers."""

    _keys_of_load = rf"t\d+|{LAST}"

    def transact(self, parts: Sequence[Any]) -> Answer:
        """Do some reads and writes at one moment. Each value may be written to a key only once."""
        sent = self._send("txn", None, [[f, key if f == "r" else self._own(key), value] for f, key, value in parts])
        return sent.answer(sent.recorded)

    def _own(self, key: Any) -> Any:
        workload = self._memory.workload
        assert isinstance(workload, TxnAppendWorkload)
        self._free(key)
        if not self._channel.is_own_library:
            workload.add_own_key(key)
        return key


class KeyspaceRequests(Requests):
    """Transactions on ordered keys."""

    def commit(self, parts: Sequence[Part]) -> Answer:
        """Do all parts at one moment."""
        workload = self._memory.workload
        assert isinstance(workload, KeyspaceWorkload)
        for part in parts:
            if isinstance(part, Compare | Put):
                if KEYS[0] <= part.key < ALL.end:
                    what = f"the workload keyspace itself uses and deletes the keys from {KEYS[0]!r} to {ALL.end!r}"
                    raise UsageError(what, f"choose another, such as 'a-{part.key}'")
                workload.add_own_key(part.key)
        sent = self._send("txn", None, msgspec.to_builtins(parts))
        return sent.answer(sent.returned)


class WatchRequests(Requests):
    """Changes with their revisions, and watches."""

    def put(self, key: str, value: Any) -> Answer:
        """Set the value. The answer's value is the revision."""
        if value is None:
            raise UsageError("None stands for a key without a value, and cannot be put", "use `delete`")
        sent = self._send("put", key, value)
        return sent.answer(sent.returned)

    def delete(self, key: str) -> Answer:
        """Remove the key. The answer's value is the revision, or None."""
        sent = self._send("delete", key)
        return sent.answer(sent.returned)

    def revision(self) -> Answer:
        """Ask for the newest revision."""
        sent = self._send("revision")
        return sent.answer(sent.recorded)

    def compact(self, revision: int) -> Answer:
        """Drop the stored changes before a revision."""
        return self._send("compact", None, revision).answer()

    def watch(self, prefix: str, start: int | None = None, seconds: float = 1.0) -> Answer:
        """Collect the changes below a prefix for some time."""
        sent = self._send("watch", prefix, {"start": start, "seconds": seconds}, lasts_s=seconds)
        changes = sent.recorded["changes"] if sent.outcome == "ok" else ()
        return sent.answer([Change(key, revision, *value) for revision, key, *value in changes])


class QueueRequests(Requests):
    """A queue that the test shares with the load."""

    def enqueue(self, value: int) -> Answer:
        """Put in a value that the queue has never had."""
        return self._send("enqueue", None, _own_number(value)).answer()

    def dequeue(self) -> Answer:
        """Take a value. This client acknowledges it before its next request."""
        sent = self._send("dequeue")
        return self._remember(sent, sent.recorded, None)


class LogRequests(Requests):
    """A list of messages for each key."""

    def send(self, key: str, message: int) -> Answer:
        """Append a new message. The answer's value is its offset."""
        sent = self._send("send", key, _own_number(message))
        workload = self._memory.workload
        assert isinstance(workload, LogWorkload)
        if sent.outcome == "ok" and not self._channel.is_own_library:
            workload.add_own_key(key)
        return sent.answer(sent.returned)

    def poll(self, key: str, offset: int) -> Answer:
        """Read the next messages from an offset on."""
        sent = self._send("poll", key, offset)
        return sent.answer(sent.returned)


class MembershipRequests(Requests):
    """Questions about the members."""

    def members(self) -> Answer:
        """Ask for the members, linearizably."""
        return self._ask("members")

    def health(self) -> Answer:
        """Ask for the members as this node knows them."""
        return self._ask("health")

    def leader(self) -> Answer:
        """Ask whom this node takes for the leader."""
        return self._ask("leader")

    def _ask(self, f: str) -> Answer:
        sent = self._send(f)
        return sent.answer(sent.returned)


def read_library_keys(memory: Memory, until: UntilAnswered) -> None:
    """Read each key that the workload's last reads leave out, through the client with which the test has used it."""
    for key, channel in [*memory.library_keys.items()]:
        is_just_read = memory.library_reads.get(key) == channel.moment
        if hasattr(channel.through, "read") and not is_just_read:
            with suppress(*CLOSED_LIBRARY):
                until(partial(_OnOwnKeys(channel, memory).read, key), is_answered)


def _own_number(value: int) -> int:
    if type(value) is not int or value < OWN_NUMBERS_MIN:
        what = f"{value!r} may be one of the load's values, and would look like a duplicate"
        raise UsageError(what, f"use integers from {OWN_NUMBERS_MIN:_} on")
    return value
