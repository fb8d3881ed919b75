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

from kingslayer.addons.maelstrom.network import HEADER, Body, Packet
from kingslayer.history.history import History, RecordedOperation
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
    witness_indexes = {*anomaly.witness}
    ops = [op for op in history.operations() if any(event.index in witness_indexes for event in op.events)][
        -OPERATIONS_MAX:
    ]
    if not ops:
        return ()

    end_ns = max(op.events[-1].time for op in ops)
    window = [packet for packet in journal if ops[0].begin_ns <= packet.sent_ns <= end_ns]
    blamed = guilty(anomaly, Events(history).spans(anomaly.witness))
    chosen: dict[int, Message] = {}

    for op in ops:
        node = op.invocation.node
        since_invoke = [packet for packet in window if packet.sent_ns >= op.begin_ns]
        during_op = [packet for packet in since_invoke if packet.arrived_ns <= min(op.end_ns, end_ns)]
        # A worker sends its request right after it has recorded the invocation.
        client = min(since_invoke, key=lambda packet: packet.message.id).sender if since_invoke else ""
        client_packets = [packet for packet in during_op if client in _ends(packet)]
        server_packets = [
            packet for packet in during_op if node in _ends(packet) and not _ends(packet).isdisjoint(services)
        ]
        between_nodes = [packet for packet in since_invoke if packet.sender in nodes and packet.message.dest in nodes]
        server_packets += _ways(op, between_nodes, {op.invocation.node for op in ops})

        distinct = [*{id(other): other for other in server_packets}.values()]
        for packet in (*client_packets, *distinct[: SERVER_MESSAGES_MAX // len(ops)]):
            sender, dest = (op.who if end == client else end for end in (packet.sender, packet.message.dest))
            reply = next((sent for sent in client_packets if sent.message.dest == client), None)
            is_wrong_reply = packet is reply and blamed is not None and blamed.index == op.invocation.index
            times = (packet.sent_ns, packet.arrived_ns)
            chosen[packet.message.id] = Message(sender, dest, *times, _text(packet), packet.lost, is_wrong_reply)
    return tuple(chosen[number] for number in sorted(chosen))


def first_messages(history: History, journal: Iterable[Packet]) -> tuple[Message, ...]:
    """Return the messages from the first operation on, in the order in which they were sent, for a small diagram."""
    begin_ns = next((op.begin_ns for op in history.operations()), 0)
    packets = islice((packet for packet in journal if packet.sent_ns >= begin_ns), FIRST_MESSAGES)
    return tuple(
        Message(packet.sender, packet.message.dest, packet.sent_ns, packet.arrived_ns, _text(packet), packet.lost)
        for packet in sorted(packets, key=lambda packet: packet.message.id)
    )


def _ways(op: RecordedOperation, packets: Sequence[Packet], goals: Collection[str | None]) -> Iterator[Packet]:
    """Yield the messages that spread an operation's key and value among the nodes, those towards `goals` first.

    A message counts if it contains all the numbers of the key and the value.
    """
    call = op.invocation
    written = [part for part in call.value if part[0] != "r"] if call.f == "txn" else call.value
    numbers = _numbers([call.key, written])
    during = [packet for packet in packets if packet.sent_ns <= op.events[-1].time]

    # For each node, find the first chain of messages that brought the numbers there, or was lost on its last hop.
    delivered_paths: dict[str | None, list[Packet]] = {call.node: []}
    lost_paths: dict[str | None, list[Packet]] = {}
    for packet in packets if _numbers(written) else during:  # a read leaves nothing that could spread later
        path = delivered_paths.get(packet.sender)
        dest = packet.message.dest
        paths = lost_paths if packet.lost else delivered_paths
        has_earlier_path = dest in delivered_paths or dest in paths
        if path is None or has_earlier_path:
            continue
        is_sent_too_early = path and packet.sent_ns < path[-1].arrived_ns
        if not is_sent_too_early and numbers <= _numbers(_content(packet)):
            paths[dest] = [*path, packet]

    # Yield the paths to `goals`, then the answered paths with their replies, and then the lost paths.
    yield from (
        packet for dest, path in (*lost_paths.items(), *delivered_paths.items()) if dest in goals for packet in path
    )
    replies = {(sent.sender, sent.message.dest, str(_body(sent).get("in_reply_to", ""))): sent for sent in during}
    for path in filter(None, delivered_paths.values()):
        reply_key = (path[-1].message.dest, path[-1].sender, str(_body(path[-1]).get("msg_id")))
        if reply := replies.get(reply_key):
            yield from (*path, reply)
    yield from (packet for path in lost_paths.values() for packet in path)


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
