"""What nodes send to each other: it arrives as it was, and strangers and nonsense are refused with a reason."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.coordinator.node import wire
from kingslayer.coordinator.node.messages import (
    Farewell,
    ForwardedWrites,
    Greeting,
    ReadReply,
    ReadRequest,
    Refusal,
)
from kingslayer.coordinator.node.peers import HELLO_BYTES_MAX, Identity, Peers, Receiver
from kingslayer.coordinator.node.wire import MalformedError, PeerMessage, frame, take_message
from kingslayer.coordinator.raft.members import RaftMember
from kingslayer.coordinator.raft.messages import (
    AppendEntries,
    AppendReply,
    LogEntry,
    TakeOver,
    VoteReply,
    VoteRequest,
)

numbers = st.integers(0, 2**64 - 1)
KINDS: Mapping[type[Any], int] = {
    VoteRequest: 5, VoteReply: 3, AppendReply: 5, TakeOver: 1, Refusal: 3, ReadRequest: 2, ReadReply: 3,
    Greeting: 1, Farewell: 1,
}  # fmt: skip
simple = st.sampled_from(list(KINDS)).flatmap(
    lambda kind: st.tuples(*[numbers] * KINDS[kind]).map(lambda fields: kind(*fields))
)
forwards = st.builds(ForwardedWrites, numbers, numbers, numbers, st.binary())
appends = st.builds(
    lambda fields, previous, texts: AppendEntries(
        fields[0], fields[1], previous, fields[2], fields[3],
        tuple(LogEntry(7, previous + at, text) for at, text in enumerate(texts, 1)),
    ),
    st.tuples(*[numbers] * 4), st.integers(0, 2**40), st.lists(st.binary(), max_size=5),
)  # fmt: skip
messages = simple | forwards | appends


@given(messages)
def test_a_message_arrives_as_it_was_sent(sent: PeerMessage) -> None:
    data = bytearray(frame(sent) + b"more")
    assert take_message(data[:-5]) is None
    assert take_message(data) == sent
    assert data == b"more"


@given(st.binary(max_size=100) | st.tuples(messages, st.integers(0), st.integers(1, 255)))
def test_any_bytes_are_a_message_or_refused(drawn: Any) -> None:
    if isinstance(drawn, tuple):
        sent, at, change = drawn
        body = bytearray(frame(sent))
        body[at % len(body)] ^= change
        drawn = bytes(body)
    try:
        found = take_message(bytearray(drawn))
    except MalformedError:
        return
    if isinstance(found, AppendEntries):
        assert [entry.index for entry in found.entries] == [
            found.previous_index + at for at in range(1, len(found.entries) + 1)
        ]


def test_long_entries_go_in_several_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    """A message has as many entries as fit, and one at least."""
    monkeypatch.setattr(wire, "ENTRIES_BYTES_MAX", 1000)
    entries = [LogEntry(1, index, bytes(700)) for index in range(1, 6)]
    for first, expected in ((0, entries[:2]), (4, entries[4:])):
        found = take_message(bytearray(frame(AppendEntries(1, 1, first, 1, 0, entries[first:]))))
        assert isinstance(found, AppendEntries)
        assert list(found.entries) == expected


FOUNDERS = "127.0.0.1:1,127.0.0.1:2"
HERE = Identity("one", 1, "127.0.0.1:1", FOUNDERS, "secret")


class Pipe(asyncio.Transport):
    """The end of a connection that another node opened."""

    def __init__(self) -> None:
        super().__init__({"peername": ("127.0.0.1", 5)})
        self.sent = b""
        self.is_open = True

    def write(self, data: Any) -> None:
        self.sent += data

    def close(self) -> None:
        self.is_open = False


def received(*parts: bytes) -> tuple[list[tuple[int, PeerMessage]], list[str], Pipe]:
    """Return the messages that arrive with these bytes, the complaints, and the connection."""
    arrived: list[tuple[int, PeerMessage]] = []
    complaints: list[str] = []

    def receive(source: int, sent: PeerMessage) -> None:
        arrived.append((source, sent))

    receiver = Receiver(HERE, lambda node, address: None, receive, complaints.append)
    pipe = Pipe()
    receiver.connection_made(pipe)
    for part in parts:
        if pipe.is_open:
            receiver.data_received(part)
    return arrived, complaints, pipe


def hello(**changes: Any) -> bytes:
    """Return what node 2 says when it connects, with changes."""
    there = Identity("one", 2, "127.0.0.1:2", FOUNDERS, "secret")
    return json.dumps({**json.loads(there.hello(1)), **changes}).encode() + b"\n"


def test_a_member_is_heard() -> None:
    """Its messages arrive in their order, also in pieces."""
    sent: list[PeerMessage] = [TakeOver(1), ForwardedWrites(2, 3, 4, b"data"), TakeOver(5)]
    data = hello() + b"".join([frame(one) for one in sent])
    arrived, complaints, pipe = received(*(data[at : at + 1] for at in range(len(data))))
    assert (arrived, complaints, pipe.sent) == ([(2, one) for one in sent], [], b"")


@pytest.mark.parametrize(
    ("line", "facts"),
    [
        (hello(cluster="two"), ["two", "one"]),
        (hello(version=1), [1, 4]),
        (hello(founders="127.0.0.1:1"), ["127.0.0.1:1"]),
        (hello(target=3), ["node 3", "node 1"]),
        (hello(secret="guess"), ["secret"]),
        (hello(secret=None), []),
        (hello(secret="\ud800"), []),
        (hello(node=1), ["node 1"]),
        (hello(address="there"), ["node 2", "there"]),
        (hello(node=[]), ["[]"]),
        (b"GET / HTTP/1.1\r\n\r\n", []),
        (b"[" * 10_000 + b"\n", []),
        (b"\xff" * (HELLO_BYTES_MAX + 1), []),
        (hello() + bytes(100), []),
        (hello() + b"\xff" * 100, []),
    ],
    ids=lambda value: str(value)[:50] if isinstance(value, bytes) else None,
)
def test_a_stranger_is_refused(line: bytes, facts, wording) -> None:
    """A node of another cluster, version or secret, or with nonsense, hears the reason, and so does the log."""
    arrived, complaints, pipe = received(line, frame(TakeOver(1)))
    assert arrived == []
    assert not pipe.is_open
    assert len(complaints) == 1
    wording(complaints[0], "127.0.0.1", *facts)
    reason = pipe.sent.decode().strip()
    assert reason
    assert reason in complaints[0]


def test_nothing_is_sent_again_after_a_reconnect() -> None:
    """A request that a broken connection may have delivered is not sent on the next one, or it might happen twice."""

    async def main() -> list[bytes]:
        heard: list[bytes] = []
        writers: list[asyncio.StreamWriter] = []

        async def listen(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writers.append(writer)
            await reader.readline()
            if data := await reader.read(1000):
                heard.append(data)
                writer.transport.abort()

        async with await asyncio.start_server(listen, "127.0.0.1", 0) as server:
            ip, port = server.sockets[0].getsockname()
            peers = Peers(Identity("one", 1, "127.0.0.1:1", "", ""), lambda text: None, lambda error: None)
            peers.configure({2: RaftMember(f"{ip}:{port}")})
            for number in (1, 2):
                while len(heard) < number:
                    peers.send(2, ForwardedWrites(1, number, number, b""))
                    await asyncio.sleep(0.001)
            peers.configure({})
            for writer in writers:
                writer.transport.abort()
            while peers.send(2, TakeOver(1)):
                await asyncio.sleep(0.001)
        return heard

    first, second = asyncio.run(main())
    request = frame(ForwardedWrites(1, 1, 1, b""))
    assert request in first
    assert request not in second
