"""Messages and their statistics, for runs in which the harness is the network."""

from __future__ import annotations

import msgspec


class Message(msgspec.Struct, frozen=True):
    """A message in a diagram.

    Attributes:
        sender, receiver: a node, a service, or a client such as "process 3".
        sent_ns, arrived_ns: since the start of the run.
        text: its type and the beginning of its content.
        lost: the network dropped it at `arrived_ns`.
        wrong: it is the answer that contradicts the others.
    """

    sender: str
    receiver: str
    sent_ns: int
    arrived_ns: int
    text: str
    lost: bool = False
    wrong: bool = False


class Quantiles(msgspec.Struct, frozen=True):
    """The distribution of some durations."""

    median: float
    p95: float
    p99: float
    max: float


class Statistics(msgspec.Struct, frozen=True, kw_only=True):
    """The figures of a run, defined as in Maelstrom.

    Attributes:
        messages: all that were sent.
        server_messages: those that are neither from a client nor to one.
        lost_messages: those that the network dropped.
        msgs_per_op, server_msgs_per_op: the first two numbers, divided by the number of invoked operations.
        ok_fraction: the share of these operations that succeeded.
        latencies_ms: the latencies of the operations that succeeded; None if there are none.
        stable_latencies_ms: from the confirmation of an element to the last read that lacked it; None without sets.
        messages_by_type: the number of all messages with each `type`, the most frequent first.
        first_messages: those with which the operations began, if the run has no anomaly with a diagram of its own.
    """

    messages: int
    server_messages: int
    lost_messages: int
    msgs_per_op: float
    server_msgs_per_op: float
    ok_fraction: float
    latencies_ms: Quantiles | None
    stable_latencies_ms: Quantiles | None
    messages_by_type: dict[str, int] = {}
    first_messages: tuple[Message, ...] = ()
