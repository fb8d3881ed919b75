"""Strikes at single queries that the server sends to a service, without knowing their protocol.

A TCP segment with data is a query if it goes to a service, and an answer if it comes from one. So this also works
through TLS, and on connections that are open already.

On the machine of a service, this part runs the relay of statement_relay.py, which does know protocols.
"""

from __future__ import annotations

import random
import signal
import socket
import struct
import time
from collections import deque
from typing import TYPE_CHECKING, Any

from kingslayer.clusters.agent.condition import lines
from kingslayer.clusters.agent.firewall import ANSWERS, QUERIES, RELAYED, address
from kingslayer.clusters.agent.machine import Machine, Part
from kingslayer.clusters.agent.packet_queues import ACCEPT, PACKET_HEADER, PAYLOAD, PacketQueues, ShapedLink
from kingslayer.clusters.agent.processes import AgentRefusal, signal_all
from kingslayer.clusters.agent.tcp import RST, TcpSegment

if TYPE_CHECKING:
    import selectors
    from collections.abc import Callable, Mapping

    from kingslayer.clusters.agent.statement_relay import StatementRelay

QUEUE = 6711
SO_ORIGINAL_DST = 80
LISTEN_POLL_S = 0.03
FOLLOWS_S = 0.05
"""A query continues a request if it comes this soon after an answer, and the server has told nobody else anything."""
GATHER_S = 0.5
"""The time from the first held query to the pause, in which further requests are caught between their queries."""
TIMES_MAX = 2000


def _original_target(connection: socket.socket) -> tuple[str, int]:
    """Return the address to which a redirected connection was going. Raises OSError if it was not redirected."""
    port, ip = struct.unpack_from(">2xH4s", connection.getsockopt(socket.SOL_IP, SO_ORIGINAL_DST, 16))
    if port == connection.getsockname()[1]:
        raise ConnectionRefusedError("the relay would connect to itself")
    return socket.inet_ntoa(ip), port


def _has_open_port() -> bool:
    """Return whether a program listens for other machines."""
    # Reading a table of sockets costs milliseconds, even an empty one. The counters are cheap.
    counters = (line.split() for name in ("sockstat", "sockstat6") for line in lines(f"/proc/net/{name}"))
    sockets_in_use = {fields[2] for fields in counters if fields[0] in ("TCP:", "TCP6:")}
    if sockets_in_use == {"0"}:
        return False

    sockets = (line.split() for table in ("tcp", "tcp6") for line in lines(f"/proc/net/{table}"))
    listening = (fields[1].partition(":")[0] for fields in sockets if fields[3] == "0A")  # the state LISTEN
    return any(not ip.endswith("7F") and int(ip, 16) != 1 << 24 for ip in listening)  # not 127.0.0.0/8 or ::1


class _Queue(PacketQueues):
    """One queue. `decide` returns the packet to send in place of one, b"" to let it pass, or None to hold it."""

    def __init__(self, selector: selectors.BaseSelector, decide: Callable[[TcpSegment], bytes | None]) -> None:
        super().__init__(QUEUE, selector)
        self.decide = decide
        self.held: list[int] = []

    def open(self) -> None:
        self.by_queue = {QUEUE: ShapedLink(QUEUE, {})}
        self._open()

    def release(self) -> None:
        while self.held:
            self._verdict(QUEUE, self.held.pop(0), ACCEPT, b"")

    def _packet(self, queue: int, fields: dict[int, bytes]) -> None:
        (identity,) = struct.unpack_from(">I", fields[PACKET_HEADER])
        try:
            packet = self.decide(TcpSegment.of(fields.get(PAYLOAD, b"")))
        except struct.error:
            packet = b""
        if packet is None:
            self.held.append(identity)
        else:
            self._verdict(queue, identity, ACCEPT, packet)


class _Position:
    """Finds a certain query of each round. A round begins after `gap_s` without a query."""

    def __init__(self, number: int, gap_s: float) -> None:
        self.number = number
        self._gap_s = gap_s
        self._last_s = time.monotonic()
        self._count = 0  # until the first round begins

    def is_reached(self, now_s: float) -> bool:
        """Note a query, and return whether it is the wanted one."""
        if now_s - self._last_s >= self._gap_s:
            self._count = 1
        elif self._count:
            self._count += 1
        self._last_s = now_s
        return self._count == self.number


class Queries(Part):
    """See kingslayer.api.parts.Queries. A connection is the service's address and the server's port."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine)
        self.queue = _Queue(machine.selector, self._decide)
        self.services: list[str] = []
        self.share = 0.0
        self.any_query_s: float | None = None  # from when on any query is held; None if answers are reset instead
        self.pause_s: float | None = None
        self.asked: set[tuple[str, int]] = set()
        self.answered_s: dict[tuple[str, int], float] = {}
        self.gather_s = GATHER_S
        self.quiet_s = 0.0
        self.times_s: deque[float] = deque(maxlen=TIMES_MAX)
        self.wanted: _Position | None = None
        self.struck: set[tuple[str, int]] = set()
        self.counts: dict[str, int] = {}
        self.resets_queries = False
        self.learned_s: float | None = None  # from when on a query of a new size is reset
        self.sizes: set[int] = set()
        self.hits_max: int | None = None
        self.all_after_s = 0.0
        self.first_reset_s: float | None = None
        self.relay: StatementRelay | None = None
        machine.when_moved.append(self._follow)
        self.relayed: list[str] = []

    def do_reset(
        self,
        services: list[str],
        share: float,
        of_queries: bool,
        learn_s: float | None,
        hits_max: int | None,
        all_after_s: float = 0.0,
    ) -> None:
        """Replace this share of the services' answers, or of the queries, by a TCP reset."""
        self._arm(services, share, None)
        self.resets_queries = of_queries
        self.learned_s = None if learn_s is None else time.monotonic() + learn_s
        self.hits_max = hits_max
        self.all_after_s = all_after_s
        self.first_reset_s = None

    def do_pause(
        self,
        services: list[str],
        share: float,
        patience_s: float,
        at_once: bool,
        quiet_s: float,
        position: int,
        gap_s: float,
    ) -> None:
        """Hold back a query to the services, and then stop the server with SIGSTOP.

        A query that closely follows an answer, and so is probably in the middle of a client's request, is held with
        probability `share`. After `patience_s`, any query is held.
        """
        self._arm(services, share, time.monotonic() + patience_s)
        self.gather_s = 0.0 if at_once else GATHER_S
        self.quiet_s = quiet_s
        self.wanted = _Position(position, gap_s) if position else None

    def do_times_s(self) -> list[float]:
        return [*self.times_s]

    def do_counts(self) -> dict[str, int]:
        return self.counts

    def do_disarm(self) -> int:
        """End the fault, and return how many of its firewall rules are left."""
        self.heal()
        return len(self.machine.firewall.rules(QUERIES, ANSWERS))

    def do_relay(self, sources: list[str]) -> None:
        """Redirect TCP connections from these addresses through a new relay. An empty list removes the relay."""
        self.relayed = sources
        if self.relay:
            self.relay.close()
            self.relay = None
            self.machine.firewall.set({RELAYED: []})
        if not sources:
            return
        from kingslayer.clusters.agent.statement_relay import StatementRelay  # late: most agents never need it

        relay = StatementRelay(self.machine.selector, self.machine.ip, _original_target)
        try:
            self._redirect_to(relay)
        except AgentRefusal:  # the kernel has no NAT
            relay.close()
        else:
            self.relay = relay

    def _redirect_to(self, relay: StatementRelay) -> None:
        ip = self.machine.ip
        redirect = f"-d {ip}/32 -p tcp -j DNAT --to-destination {ip}:{relay.port}"
        self.machine.firewall.set({RELAYED: [f"-s {address(source)}/32 {redirect}" for source in self.relayed]})

    def _follow(self, moves: Mapping[str, str]) -> None:
        self.relayed = [moves.get(source, source) for source in self.relayed]
        if self.relay:
            self.relay.follow(moves)
            self._redirect_to(self.relay)

    def do_forget(self) -> None:
        """Let the relay forget the statements that it has seen."""
        if self.relay:
            self.relay.statements.clear()
            self.relay.has_unparsed = False

    def do_arm(
        self,
        action: str,
        sources: list[str],
        statements: list[str] | None,
        hold_s: float,
        leaves_open: bool,
        spared: list[str],
        once: bool,
        naming: str,
    ) -> None:
        """Tell the relay which statements to hit, and how; see kingslayer.api.parts.Queries.arm."""
        from kingslayer.clusters.agent.statement_relay import StatementAim  # late, as above

        if self.relay:
            self.relay.take_aim(StatementAim(action, sources, statements, hold_s, leaves_open, spared, once, naming))

    def do_strikes(self) -> list[dict[str, Any]]:
        """Return the relay's hits of the whole run."""
        return self.relay.list_strikes() if self.relay else []

    def do_now_s(self) -> float:
        return time.monotonic()

    def do_statements(self) -> dict[str, Any]:
        """Return the relay's report. Without a relay, no traffic was parsed."""
        return self.relay.report() if self.relay else {"has_unparsed": True}

    def do_release(self) -> None:
        """End the relay's fault: forward the delayed statements, and close the sessions of vanished replicas."""
        if self.relay:
            self.relay.release()

    def tick(self) -> float | None:
        """On a service's machine, drive the relay. On a server's node, pause the server when that is due."""
        if self.relay:
            # A replica may wait for the database's port, so the relay must not accept connections sooner.
            if not self.relay.is_listening and _has_open_port():
                self.relay.listen()
            return self.relay.tick() if self.relay.is_listening else LISTEN_POLL_S
        if self.pause_s is None:
            return None
        if (left_s := self.pause_s - time.monotonic()) > 0:
            return left_s
        self.pause_s = None
        signal_all(self.machine.family, signal.SIGSTOP)
        return None

    def heal(self) -> None:
        self.services = []
        self.pause_s = None
        self.queue.release()  # first: the kernel may drop held packets when the rules change
        self.machine.firewall.set({QUERIES: [], ANSWERS: []})
        self.queue.close()
        self.do_relay(self.relayed)  # the relay must outlast a wipe, so start a fresh one

    def close(self) -> None:
        self.relayed = []
        self.heal()

    def _arm(self, services: list[str], share: float, any_query_s: float | None) -> None:
        """Queue the services' traffic: to reset answers if `any_query_s` is None, and otherwise to hold queries."""
        self.heal()
        self.services = [*map(address, services)]
        self.share = share
        self.any_query_s = any_query_s
        self.asked = set()
        self.answered_s = {}
        self.struck = set()
        self.times_s.clear()
        self.resets_queries = False
        self.sizes = set()
        self.counts = {"answers": 0, "hits": 0} | ({} if any_query_s is None else {"within_request": 0})
        self.queue.open()
        to_queue = f"-p tcp -j NFQUEUE --queue-num {QUEUE} --queue-bypass"
        # To hold queries, also watch what the server sends to others: that shows when a client's request has ended.
        outgoing_matches = [f"-d {service}/32" for service in self.services] if any_query_s is None else ["! -o lo"]
        self.machine.firewall.set(
            {
                QUERIES: [f"{match} {to_queue}" for match in outgoing_matches],
                ANSWERS: [f"-s {service}/32 {to_queue}" for service in self.services],
            }
        )

    def _decide(self, segment: TcpSegment) -> bytes | None:
        """Return the packet that replaces a segment, b"" to let the segment pass, or None to hold it."""
        if not segment.data_bytes:
            return b""
        if segment.source in self.services:
            return self._answer(segment)
        if segment.target in self.services:
            if self.resets_queries and self._may_be_new(segment) and self._draws_reset():
                return self._reset(segment)
            return None if self._holds((segment.target, segment.source_port)) else b""
        self.answered_s.clear()  # the server has answered a client, so its next query may begin another request
        return b""

    def _answer(self, segment: TcpSegment) -> bytes:
        """Count a service's answer. Return a TCP reset in its place if the fault hits it, and otherwise b""."""
        if (connection := (segment.source, segment.target_port)) not in self.asked:
            return b""  # a greeting, or the rest of an answer
        self.asked.remove(connection)
        self.answered_s[connection] = time.monotonic()
        self.counts["answers"] += 1
        is_holding_queries = self.any_query_s is not None
        if is_holding_queries or self.resets_queries or not self._draws_reset():
            return b""
        return self._reset(segment)

    def _may_be_new(self, query: TcpSegment) -> bool:
        """Note the size of a query. Return False if only new queries are wanted, and this is none."""
        is_known = query.data_bytes in self.sizes
        self.sizes.add(query.data_bytes)
        return self.learned_s is None or (not is_known and time.monotonic() >= self.learned_s)

    def _draws_reset(self) -> bool:
        if self.all_after_s and self.first_reset_s and time.monotonic() >= self.first_reset_s + self.all_after_s:
            self.share = 1.0
        return self.counts["hits"] != self.hits_max and random.random() < self.share  # noqa: S311

    def _reset(self, segment: TcpSegment) -> bytes:
        """Return the TCP reset that takes a segment's place."""
        self.counts["hits"] += 1
        self.first_reset_s = self.first_reset_s or time.monotonic()

        # Reset the sender's end, too. A service would keep an open transaction's locks until it retransmits.
        segment.reply().send(RST)
        return segment.packet(RST)

    def _holds(self, connection: tuple[str, int]) -> bool:
        """Note a query, and return whether to hold it. After one hit, all queries of that connection are held."""
        now_s = time.monotonic()
        self.asked.add(connection)
        self.times_s.append(now_s)
        if self.any_query_s is None or connection in self.struck:
            return connection in self.struck

        # An answer on any connection counts, because a pool may use several connections for one request.
        is_mid_request = now_s - max(self.answered_s.values(), default=0.0) < FOLLOWS_S
        is_selective = now_s < self.any_query_s
        is_quiet = bool(self.quiet_s and self.struck) and now_s >= (self.pause_s or 0.0) - self.quiet_s
        if self.wanted and not self.struck and self.wanted.is_reached(now_s):
            self.counts["position"] = self.wanted.number
        elif is_selective and not is_quiet:
            is_drawn = is_mid_request and random.random() < self.share  # noqa: S311
            if self.wanted or not is_drawn:
                return False

        if not self.struck:
            self.pause_s = now_s + self.gather_s + self.quiet_s
        self.answered_s.clear()
        self.struck.add(connection)
        self.counts["hits"] += 1
        self.counts["within_request"] += is_mid_request
        return True
