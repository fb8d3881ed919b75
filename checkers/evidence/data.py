"""Finds the evidence about stored data: registers, sets, lists, messages and canaries."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np

from kingslayer.checkers.evidence.pieces import Agrees, JudgedRun, Pieces, place
from kingslayer.checkers.telling_answers import named
from kingslayer.history.columns import OK
from kingslayer.history.history import History, RecordedOperation
from kingslayer.history.op import CANARY, FINAL_READ, freeze


def of_reads(run: JudgedRun) -> Pieces:
    """Return the reads that began after a change of their key. A successful `cas` is both a read and a change."""
    history = run.history
    columns = history.columns
    is_ok = columns.outcome == OK
    reads = np.flatnonzero(is_ok & named(columns, ("read", "cas", FINAL_READ)))
    changes = np.flatnonzero(is_ok & named(columns, ("write", "cas", "add", "append")))

    # Each key gets a range of numbers for its events, so that one sorted array has the changes of all keys.
    key_offset = columns.key.astype(np.int64) * len(history)
    change_ends = np.sort(key_offset[changes] + columns.complete[changes])
    first_change = np.searchsorted(change_ends, key_offset[reads])
    follows_a_change = first_change < np.searchsorted(change_ends, key_offset[reads] + columns.invoke[reads])
    reads = reads[follows_a_change]

    # A set or a list must still show its first element. A register shows only its last write, or else one of unknown
    # outcome, so its durability is left to the canaries.
    keeps_all = "add" in columns.fs or "append" in columns.fs
    last_change = np.searchsorted(change_ends, key_offset[reads] + columns.complete[reads]) - 1
    tested_change = first_change[follows_a_change] if keeps_all else last_change
    change_completions = change_ends[tested_change] - key_offset[reads]
    return Pieces(None, change_completions, columns.invoke[reads], columns.complete[reads], is_read_back=keeps_all)


def of_queue(run: JudgedRun) -> Iterator[Agrees]:
    """Yield each delivery of an acknowledged message."""
    history = run.history
    enqueues = {freeze(op.invocation.value): op for op in history.operations(["enqueue"]) if op.answer}
    for delivery in history.operations(("dequeue", "drain")):
        if delivery.answer is None:
            continue
        value = delivery.answer.value
        for message in value if isinstance(value, list) else [value]:
            if enqueue := enqueues.get(freeze(message)):
                yield Agrees(enqueue, delivery, is_read_back=True, is_of_sentence=False)


def of_log(run: JudgedRun) -> Iterator[Agrees]:
    """Yield each poll with the oldest acknowledged message that it got from each key."""
    history = run.history
    sends: dict[tuple[Any, Any], RecordedOperation] = {}
    for send in history.operations(["send"]):
        if send.answer:
            sends[send.invocation.key, freeze(send.invocation.value)] = send

    for poll in history.operations(["poll"]):
        if poll.answer is None:
            continue
        for key, messages in poll.answer.value["msgs"].items():
            acknowledged = (sends.get((key, freeze(message))) for _, message in messages)
            if oldest := next(filter(None, acknowledged), None):
                yield Agrees(oldest, poll, is_read_back=True, is_of_sentence=False)


def of_canaries(history: History) -> Pieces:
    """Return the canaries that were found again."""
    events = [op for op in history.non_client_events if op.f == CANARY]
    stored = {op.key: place(history, op) for op in events if op.value["state"] == "stored"}
    found = [op for op in events if op.value["state"] == "found" and op.key in stored]

    stored_at = np.array([stored[op.key] for op in found], np.int64)
    read_at = np.array([place(history, op) for op in found], np.int64)
    # A canary's read is one event, which stands for both the request and the answer.
    return Pieces(None, stored_at, read_at, read_at, is_read_back=True)
