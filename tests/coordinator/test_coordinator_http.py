"""What clients send to a node: nonsense is refused and changes nothing, and slow readers cost little."""

from __future__ import annotations

import asyncio
import itertools
import json
from contextlib import suppress
from itertools import count
from random import Random
from typing import Any, cast

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kingslayer.coordinator.machine.outcome import DONE, RequestOutcome
from kingslayer.coordinator.machine.state import ReplicatedState
from kingslayer.coordinator.node import watches
from kingslayer.coordinator.node.api import handle, watch_fields
from kingslayer.coordinator.node.http import (
    BODY_BYTES_MAX,
    HEAD_BYTES_MAX,
    AcceptedConnection,
    HttpServer,
    IncomingRequest,
    take_request,
)
from kingslayer.coordinator.node.parts import NodeComponents
from kingslayer.coordinator.node.replica import Replica
from kingslayer.coordinator.node.requests import BadRequestError
from kingslayer.coordinator.raft.contract import RaftTiming, Saved
from kingslayer.coordinator.raft.members import founded
from tests.seeds import examples


def anybody(authorization: str) -> bool:
    return True


def taken(sent: bytes) -> list[IncomingRequest]:
    """Return the requests in what a client sent at once."""
    received = bytearray(sent)
    return list(iter(lambda: take_request(received, anybody), None))


PIPELINED = (
    b"GET /keys/a HTTP/1.1\r\nHost: x\r\n\r\n"
    b"PUT /keys/\xc3\xbc HTTP/1.1\r\ncontent-LENGTH:  7\r\n\r\n\r\n\r\nabc"
    b"DELETE /keys/a HTTP/1.1\r\nConnection: Close\r\n\r\n"
)


@settings(max_examples=examples(50))
@given(st.lists(st.integers(1, len(PIPELINED) - 1)))
def test_requests_are_the_same_however_they_arrive(cuts: list[int]) -> None:
    """A client may send several requests at once, and each of them in pieces."""
    received, found = bytearray(), []
    places = [0, *sorted(cuts), len(PIPELINED)]
    for begin, end in itertools.pairwise(places):
        received += PIPELINED[begin:end]
        while (request := take_request(received, anybody)) is not None:
            found.append(request)
    assert found == [
        IncomingRequest("GET", "/keys/a", b"", is_last=False),
        IncomingRequest("PUT", "/keys/ü", b"\r\n\r\nabc", is_last=False),
        IncomingRequest("DELETE", "/keys/a", b"", is_last=True),
    ]


@given(st.binary(max_size=200))
@example(b"\r\n\r\n")
@example(b"GET / HTTP/1.1\r\n:\r\n\r\n")
def test_any_bytes_are_a_request_or_refused(sent: bytes) -> None:
    """Nothing but a BadRequestError comes of random bytes, also as a header."""
    for each in (sent, b"GET / HTTP/1.1\r\n" + sent + b"\r\n\r\n"):
        with suppress(BadRequestError):
            taken(each)


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"hello\r\n\r\n", 400),
        (b"GET /a b HTTP/1.1\r\n\r\n", 400),
        (b"GET /a HTTP/2\r\n\r\n", 400),
        (b"GET /\xff HTTP/1.1\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nno header\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nContent-Length : 5\r\n\r\n", 400),
        (b"PUT / HTTP/1.1\r\nContent-Length: 5\r\nContent-Length: 6\r\n\r\n", 400),
        (b"PUT / HTTP/1.1\r\nContent-Length: -1\r\n\r\n", 411),
        (b"PUT / HTTP/1.1\r\nContent-Length: five\r\n\r\n", 411),
        (b"PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n", 411),
        (b"PUT / HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % (BODY_BYTES_MAX + 1), 413),
        (b"PUT / HTTP/1.1\r\nContent-Length: 99999999999999999999\r\n\r\n", 413),
        (b"GET / HTTP/1.1\r\nA: " + bytes(HEAD_BYTES_MAX), 413),
        (b"x" * HEAD_BYTES_MAX, 413),
    ],
    ids=lambda value: str(value)[:60],
)
def test_a_malformed_head_is_refused(sent: bytes, status: int) -> None:
    """A request with a malformed head is refused before its body has arrived."""
    with pytest.raises(BadRequestError) as caught:
        taken(sent)
    assert caught.value.status == status


class Untouched:
    """A replica that must get no request."""

    state = ReplicatedState()

    def write(self, *_: Any) -> None:
        raise AssertionError("it was carried out")

    read = write


@pytest.mark.parametrize(
    "body",
    [
        b"{", b"\xff", b"\x00", b"[]", b'"text"', b"7", b"{}", b'{"value": 1, "lease": "x"}',
        b'{"value": 1, "lease": -1}', b'{"value": 1, "lease": 1.5}', b'{"value": 1, "lease": true}',
        b'{"value": NaN}', b'{"value": 1, "if": -Infinity}', b'{"value": [1e999]}', b'{"value": "\\ud800"}',
        b'{"value": {"\\udfff": 1}}', b'{"value": %s}' % (b"9" * 5000),
        b'{"value": %s%s}' % (b"[" * 101, b"]" * 101), b'{"value": %s%s}' % (b"[" * 500_000, b"]" * 500_000),
    ],
    ids=lambda body: str(body)[:40],
)  # fmt: skip
def test_a_malformed_body_changes_nothing(body: bytes) -> None:
    """What is no JSON, has wrong types, or could not be read by other clients, is refused."""
    with pytest.raises(BadRequestError):
        handle(cast(Replica, Untouched()), 1, "PUT", "/keys/a", body)


@pytest.mark.parametrize(
    ("method", "target", "body"),
    [
        ("PUT", "/keys/%ff", b'{"value": 1}'),
        ("PUT", f"/keys/{'x' * 4097}", b'{"value": 1}'),
        ("PUT", "//keys/a", b'{"value": 1}'),
        ("GET", "//[", b""),
        ("BREW", "/keys/a", b""),
        ("GET", "/digest?index=", b""),
        ("GET", "/digest?index=%b2", b""),
        ("PUT", "/leases/first", b""),
        ("PUT", "/compaction", b'{"revision": null}'),
        ("POST", "/leases", b'{"ttl_s": 0}'),
        ("POST", "/leases", b'{"ttl_s": true}'),
        ("POST", "/leases", b'{"ttl_s": 1e300}'),
        ("POST", "/members", b'{"address": "here:7401"}'),
        ("POST", "/members", b'{"address": "127.0.0.1:0"}'),
        ("POST", "/members", b'{"address": "127.0.0.1:1", "votes": 1}'),
        ("DELETE", "/members/one", b""),
    ],
    ids=lambda value: str(value)[:40],
)
def test_a_malformed_request_changes_nothing(method: str, target: str, body: bytes) -> None:
    """Wrong paths, methods, queries and numbers are refused."""
    with pytest.raises(BadRequestError):
        handle(cast(Replica, Untouched()), 1, method, target, body)


@pytest.mark.parametrize("query", ["from=", "from=-1", "from=x", "form=1", "prefix=%ff"])
def test_a_watch_with_wrong_fields_is_refused(query: str) -> None:
    """A watch does not begin at another place, or with other keys, than was meant."""
    with pytest.raises(BadRequestError):
        watch_fields(f"/changes?{query}")


class Wire(asyncio.Transport):
    """The server's end of a connection. Its client reads only when it is told to."""

    def __init__(self, connection: AcceptedConnection) -> None:
        super().__init__()
        self.sent = b""
        self.unread = 0
        self.reads = True
        self.is_open = True
        self._connection = connection
        connection.connection_made(self)

    def write(self, data: Any) -> None:
        self.sent += data
        self.unread += len(data)
        if self.unread > 1000:
            self._connection.pause_writing()

    def read(self) -> None:
        """Let the client read what was sent."""
        self.unread = 0
        self._connection.resume_writing()

    def write_eof(self) -> None:
        pass

    def pause_reading(self) -> None:
        self.reads = False

    def resume_reading(self) -> None:
        self.reads = True

    def is_closing(self) -> bool:
        return not self.is_open

    def abort(self) -> None:
        self.is_open = False


class Alone:
    """A cluster of one node without a disk, and its server for clients."""

    def __init__(self, secret: str = "") -> None:
        self.replica = Replica(1, founded(["127.0.0.1:1"]), Saved(), Random(1), RaftTiming(), NodeComponents())
        self.server = HttpServer(self.replica, secret, lambda: None)
        while self.replica.raft.leader is None:
            self.replica.tick()
            self.replica.stored(self.replica.turn(lambda: 0))
        self.work()

    def work(self) -> None:
        """Do all that is to be done."""
        now_us = count().__next__
        for _ in range(10):
            turn = self.replica.turn(now_us)
            for client, result in turn.answers:
                cast(AcceptedConnection, client).answer(result)
            self.server.tell(turn.changes or ())
            self.replica.stored(turn)

    def connect(self) -> tuple[AcceptedConnection, Wire]:
        connection = AcceptedConnection(self.server)
        return connection, Wire(connection)

    def put(self, key: str, value: Any) -> None:
        connection, _ = self.connect()
        body = json.dumps({"value": value})
        connection.data_received(f"PUT /keys/{key} HTTP/1.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        self.work()


def test_pipelined_requests_are_answered_in_their_order() -> None:
    """One after the other, also where some are wrong and others need no majority."""
    cluster = Alone()
    connection, wire = cluster.connect()
    connection.data_received(
        b'PUT /keys/a HTTP/1.1\r\nContent-Length: 12\r\n\r\n{"value": 1}'
        b"GET /keys/%ff HTTP/1.1\r\n\r\nGET /status HTTP/1.1\r\n\r\nGET /keys/a HTTP/1.1\r\n\r\n"
    )
    cluster.work()
    assert [line.split()[1] for line in wire.sent.splitlines() if line.startswith(b"HTTP")] == [
        b"200", b"400", b"200", b"200",
    ]  # fmt: skip
    assert wire.sent.endswith(b'{"value": 1, "revision": 1, "at": 1}\n')


def test_a_client_that_reads_no_answers_gets_few() -> None:
    """The node neither answers nor reads more before the client has read."""
    cluster = Alone()
    connection, wire = cluster.connect()
    requests = b"GET /status HTTP/1.1\r\n\r\n" * 50_000
    connection.data_received(requests)
    assert len(wire.sent) < 2000
    assert not wire.reads
    before = len(wire.sent)
    wire.read()
    assert before < len(wire.sent) < 2 * before + 1000


def test_a_watch_sends_as_much_as_its_client_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client that reads late gets every change once, and none is kept for it meanwhile."""
    monkeypatch.setattr(watches, "PART_CHARACTERS", 500)
    cluster = Alone()
    for number in range(50):
        cluster.put(f"a{number % 3}", number)
    connection, wire = cluster.connect()
    connection.data_received(b"GET /changes?prefix=a&from=1 HTTP/1.1\r\n\r\n")
    cluster.work()
    for number in range(50, 100):
        cluster.put(f"a{number % 3}", number)
        cluster.put(f"b{number}", number)
        assert wire.unread < 2000
    while wire.unread:
        wire.read()
    lines = [json.loads(line) for line in wire.sent.partition(b"\r\n\r\n")[2].splitlines()]
    assert lines[0] == {"from": 1}
    assert [line["value"] for line in lines[1:]] == list(range(100))


def test_a_watch_that_missed_changes_ends() -> None:
    """If its next changes are dropped before the client reads, the connection breaks."""
    cluster = Alone()
    connection, wire = cluster.connect()
    connection.data_received(b"GET /changes HTTP/1.1\r\n\r\n")
    cluster.work()
    for number in range(100):
        cluster.put("a", number)
    cluster.replica.write(cluster.connect()[0], ["compact", 100])
    cluster.work()
    wire.read()
    assert not wire.is_open


def test_a_client_without_the_secret_is_refused() -> None:
    """A client without the secret gets 401, and the connection ends."""

    async def main() -> None:
        cluster = Alone("geheim")
        for header, status in (("", b"401"), ("Authorization: Bearer ü\r\n", b"401"),
                               ("authorization: Bearer geheim\r\n", b"200")):  # fmt: skip
            connection, wire = cluster.connect()
            connection.data_received(f"GET /status HTTP/1.1\r\n{header}\r\n".encode() * 2)
            assert wire.sent.count(b"HTTP/1.1 " + status) == (1 if status == b"401" else 2)

    asyncio.run(main())


def test_a_client_that_has_left_gets_no_answer() -> None:
    """The outcome of its request is dropped."""
    connection, wire = Alone().connect()
    wire.abort()
    connection.answer(RequestOutcome(DONE, "{}"))
    assert wire.sent == b""
