"""What the nodes send to each other besides the messages of Raft: their clients' requests, and who is there."""

from __future__ import annotations

from typing import NamedTuple


class ForwardedWrites(NamedTuple):
    """A node passes its clients' writes on to the leader. It must arrive once at most.

    Attributes:
        term: the term of the leader. No other leader accepts it.
        first, last: the numbers of the requests.
        data: their texts, with commas between them.
    """

    term: int
    first: int
    last: int
    data: bytes


class Refusal(NamedTuple):
    """The requests of a ForwardedWrites did not get into the log, and never will."""

    term: int
    first: int
    last: int


class ReadRequest(NamedTuple):
    """A node asks the leader up to which index it must have applied the log to answer reads."""

    term: int
    number: int


class ReadReply(NamedTuple):
    """The answer to the ReadRequest with this number."""

    term: int
    number: int
    index: int  # type: ignore[assignment]  # it hides a method of tuples that nobody needs


class Greeting(NamedTuple):
    """A node tells the others that it is there, and how many requests its clients send per second."""

    load: int


class Farewell(NamedTuple):
    """The node that gets this is not a member any more."""

    node: int


RequestMessage = ForwardedWrites | Refusal | ReadRequest | ReadReply | Greeting | Farewell
