"""Chooses the few messages that led to an anomaly. Pure functions.

The harness does not know what the messages between nodes mean. So the choice is a guess that helps the reader, and no
verdict rests on it. For each operation of the witness it takes:

- the requests of its client, and their replies;
- what its node and the services told each other meanwhile;
- the way of its numbers (key and value) through the cluster: the first message with all of them to each node. A way is
  shown if it leads to a node of the witness, ends in a lost message, or is answered while the operation runs.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final

import msgspec

from kingslayer.harness.subjects.maelstrom.network import HEADER, Body, Packet
from kingslayer.history.history import History, Operation
from kingslayer.history.traffic import Message
from kingslayer.history.verdict import Anomaly
from kingslayer.reports.proof import guilty
from kingslayer.reports.witness import Events
from kingslayer.reports.words import cut

OPERATIONS_MAX: Final = 6
SERVER_MESSAGES_MAX: Final = 24
TEXT_CHARS: Final = 300
FIRST_MESSAGES: Final = 40


def messages_of(
    anomaly: Anomaly, history: History, journal: Iterable[Packet], nodes: Collection[str], services: Collection[str]
) -> tuple[Message, ...]:
    """Return the messages of an anomaly's witness, in the order in which they were sent.

    Args:
        anomaly, history: what a checker found, and where.
        journal: all messages, in the order of their arrival.
        nodes, services: their addresses. All others are those of clients.
    """
    events = {*anomaly.witness}
    ops = [op for op in history.operations() if any(event.index in events for event in op.events)][-OPERATIONS_MAX:]
    if not ops:
        return ()
    end_ns = max(op.events[-1].time for op in ops)
    window = [packet for packet in journal if ops[0].begin_ns <= packet.sent_ns <= end_ns]
    blamed = guilty(anomaly, Events(history).spans(anomaly.witness))
    chosen: dict[int, Message] = {}
    for op in ops:
        node = op.invocation.node
        later = [packet for packet in window if packet.sent_ns >= op.begin_ns]
        during = [packet for packet in later if packet.arrived_ns <= min(op.end_ns, end_ns)]
        # A worker sends its request right after it has recorded the invocation.
        client = min(later, key=lambda packet: packet.message.id).sender if later else ""
        own = [packet for packet in during if client in _ends(packet)]
        others = [packet for packet in during if node in _ends(packet) and not _ends(packet).isdisjoint(services)]
        between = [packet for packet in later if packet.sender in nodes and packet.message.dest in nodes]
        others += _ways(op, between, {op.invocation.node for op in ops})
        for packet in (*own, *[*{id(other): other for other in others}.values()][: SERVER_MESSAGES_MAX // len(ops)]):
            sender, dest = (op.who if end == client else end for end in (packet.sender, packet.message.dest))
            reply = next((sent for sent in own if sent.message.dest == client), None)
            wrong = packet is reply and blamed is not None and blamed.index == op.invocation.index
            times = (packet.sent_ns, packet.arrived_ns)
            chosen[packet.message.id] = Message(sender, dest, *times, _text(packet), packet.lost, wrong)
    return tuple(chosen[number] for number in sorted(chosen))


def first_messages(history: History, journal: Iterable[Packet]) -> tuple[Message, ...]:
    """Return the messages from the first operation on, in the order in which they were sent, for a small diagram."""
    begin_ns = next((op.begin_ns for op in history.operations()), 0)
    packets = islice((packet for packet in journal if packet.sent_ns >= begin_ns), FIRST_MESSAGES)
    return tuple(
        Message(packet.sender, packet.message.dest, packet.sent_ns, packet.arrived_ns, _text(packet), packet.lost)
        for packet in sorted(packets, key=lambda packet: packet.message.id)
    )


def _ways(op: Operation, packets: Sequence[Packet], goals: Collection[str | None]) -> Iterator[Packet]:
    """Yield the messages between nodes that carried the numbers of an operation, those towards `goals` first."""
    call = op.invocation
    written = [part for part in call.value if part[0] != "r"] if call.f == "txn" else call.value
    numbers = _numbers([call.key, written])
    during = [packet for packet in packets if packet.sent_ns <= op.events[-1].time]
    reached: dict[str | None, list[Packet]] = {call.node: []}
    missed: dict[str | None, list[Packet]] = {}
    for packet in packets if _numbers(written) else during:  # a read leaves nothing that could spread later
        way = reached.get(packet.sender)
        dest = packet.message.dest
        found = missed if packet.lost else reached
        has_earlier_way = dest in reached or dest in found
        if way is None or has_earlier_way:
            continue
        is_sent_too_early = way and packet.sent_ns < way[-1].arrived_ns
        if not is_sent_too_early and numbers <= _numbers(_content(packet)):
            found[dest] = [*way, packet]
    yield from (packet for dest, way in (*missed.items(), *reached.items()) if dest in goals for packet in way)
    replies = {(sent.sender, sent.message.dest, str(_body(sent).get("in_reply_to", ""))): sent for sent in during}
    for way in filter(None, reached.values()):
        if reply := replies.get((way[-1].message.dest, way[-1].sender, str(_body(way[-1]).get("msg_id")))):
            yield from (*way, reply)
    yield from (packet for way in missed.values() for packet in way)


def _ends(packet: Packet) -> set[str]:
    return {packet.sender, packet.message.dest}


def _body(packet: Packet) -> Body:
    return msgspec.json.decode(packet.message.body, type=Body)


def _content(packet: Packet) -> Body:
    return {name: value for name, value in _body(packet).items() if name not in HEADER}


def _numbers(value: Any) -> set[bytes]:
    return {*re.findall(rb"\b\d+\b", msgspec.json.encode(value))}


def _text(packet: Packet) -> str:
    members = (f"{name}={msgspec.json.encode(value).decode()}" for name, value in _content(packet).items())
    return cut(" ".join([str(_body(packet).get("type", "")), *members]), TEXT_CHARS)
