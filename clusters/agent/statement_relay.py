"""A TCP relay on the machine of a shared service. It counts the replicas' statements, and injects faults at them.

It runs beside the database, so the replicas keep their settings, and other faults still act on their real links.
"""

from __future__ import annotations

import array
import contextlib
import math
import selectors
import socket
import struct
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from kingslayer.clusters.agent.dialects import Dialect, Request, dialect_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

PIECE_BYTES = 1 << 16
BACKLOG_BYTES_MAX = 1 << 22
RETRY_S = 0.002
"""The time between attempts to write to a full socket. The agent's loop waits only for input."""
SO_ATTACH_FILTER = 26
STATEMENTS_MAX = 200
"""Further statements pass unseen. A program that has more probably puts values into its identifiers."""
REST_S = 0.25
"""The time between two hits of one statement. Meanwhile retries succeed, and requests reach their later statements."""
SHORT_DELAY_S = 0.2
DELAYS_MAX = 6
FIRST_DELAYS_MAX = 10
SAME_DELAYS_MAX = 2
"""The limits on long delays at a time: in all, for a statement's first hit, and of one statement.

Each delay blocks a client, and the other clients must overtake it.
"""
OPEN_SESSIONS_MAX = 20
"""The limit on sessions that stay open after their faults. They must not use up PostgreSQL's 100 connections."""


class Aim(NamedTuple):
    """The arguments of `Queries.arm` in kingslayer.api.parts."""

    action: str = ""
    sources: Sequence[str] = ()
    statements: Sequence[str] | None = None
    hold_s: float = 0.0
    leaves_open: bool = False


@dataclass
class Statement:
    """What the relay knows of one statement. `gap_s` is the longest time between two visits."""

    seen_s: float
    gap_s: float = 0.0
    struck_s: float = -math.inf
    actions: set[str] = field(default_factory=set)


class End:
    """One socket of a session.

    Attributes:
        backlog: what remains to be sent.
        is_drained: the peer sends no more.
        is_ending: the peer gets nothing after the backlog.
    """

    def __init__(self, connection: socket.socket, selector: selectors.BaseSelector, read: Callable[[], None]) -> None:
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = connection
        self.backlog = bytearray()
        self.is_drained = False
        self.is_ending = False
        self._selector = selector
        self._read = read
        self._is_watched = False

    def watch(self, *, has_room: bool) -> None:
        """Let the loop read from the socket only while there is room for more."""
        is_wanted = has_room and not self.is_drained
        if is_wanted and not self._is_watched:
            self._selector.register(self.socket, selectors.EVENT_READ, self._read)
        elif self._is_watched and not is_wanted:
            self._selector.unregister(self.socket)
        self._is_watched = is_wanted

    def receive(self) -> bytes:
        """Return what has arrived."""
        try:
            data = b"" if self.is_drained else self.socket.recv(PIECE_BYTES)
        except BlockingIOError:
            return b""
        except OSError:
            data = b""
        self.is_drained = not data
        return data

    def send(self, data: bytes | bytearray, *, is_last: bool = False) -> None:
        """Add to the backlog."""
        if not self.is_ending:
            self.backlog += data
            self.is_ending = is_last

    def flush(self) -> None:
        """Send as much of the backlog as the socket takes."""
        try:
            if self.backlog:
                del self.backlog[: self.socket.send(self.backlog)]
            if self.is_ending and not self.backlog:
                self.socket.shutdown(socket.SHUT_WR)
        except BlockingIOError:
            pass
        except OSError:
            self.backlog.clear()

    def deafen(self) -> None:
        """Drop all packets to this socket. A vanished machine answers no keepalive, and a database may rely on that."""
        drop_all = array.array("B", struct.pack("HBBI", 0x06, 0, 0, 0))  # BPF: return 0
        self.socket.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, drop_all.buffer_info()[0]))

    def close(self, *, resets: bool) -> None:
        """Close the socket, with a TCP reset or in the orderly way."""
        self.is_drained = True
        self.is_ending = True
        self.watch(has_room=False)
        if resets:
            with contextlib.suppress(OSError):
                self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.close()


class Session:
    """A replica's connection, and the relay's own one to the database.

    Attributes:
        losing: the statement whose answer will be lost.
        delayed: the statement that has a long delay.
        until_s: when the held requests go on, or when the session of a vanished replica is closed.
    """

    def __init__(self, relay: StatementRelay, client: socket.socket, source: str, target: tuple[str, int]) -> None:
        self.source = source
        self.losing = ""
        self.delayed = ""
        self.until_s: float | None = None
        self.has_vanished = False
        self._relay = relay
        self._dialect: Dialect | None = None
        self._held = bytearray()
        self._replica = End(client, relay.selector, self._take_requests)
        self._database = End(socket.socket(), relay.selector, self._take_answers)
        self._database.socket.connect_ex(target)

        # The relay answers the database's keepalives. So it must notice by itself if the replica has dropped the
        # connection during a partition.
        client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in ((socket.TCP_KEEPIDLE, 1), (socket.TCP_KEEPINTVL, 1), (socket.TCP_KEEPCNT, 127)):
            client.setsockopt(socket.IPPROTO_TCP, option, value)

    def advance(self) -> None:
        """Send what is due, and close the session once both sides have ended."""
        if self.until_s is not None and self.until_s <= time.monotonic():
            self.until_s = None
            self.delayed = ""
        if self.has_vanished:
            if self.until_s is None:
                self.close()
            return

        if self.until_s is None:
            self._database.send(self._held, is_last=self._replica.is_drained)
            self._held.clear()
        self._database.flush()
        self._replica.flush()
        self._replica.watch(has_room=len(self._held) + len(self._database.backlog) < BACKLOG_BYTES_MAX)
        self._database.watch(has_room=len(self._replica.backlog) < BACKLOG_BYTES_MAX)
        if self._replica.is_drained and self._database.is_drained and self.due_s() == math.inf:
            self.close(resets=False)

    def due_s(self) -> float:
        """Return when `advance` has something to do without any input."""
        if not self.has_vanished and (self._replica.backlog or self._database.backlog):
            return 0.0
        return math.inf if self.until_s is None else self.until_s

    def vanish(self, until_s: float) -> None:
        """Forward nothing more, and let the database hear nothing until that time."""
        self.has_vanished = True
        self.until_s = until_s
        self._replica.watch(has_room=False)
        self._database.watch(has_room=False)
        self._database.deafen()

    def close(self, *, resets: bool = True) -> None:
        """Close both connections."""
        self._replica.close(resets=resets)
        self._database.close(resets=resets)
        self._relay.sessions.discard(self)

    def _take_requests(self) -> None:
        if self.has_vanished:
            return
        if data := self._replica.receive():
            self._dialect = self._dialect or dialect_of(data)
            for request in _with_preambles(self._dialect.requests(data)):
                self._forward(request, self._dialect)
            self._relay.has_unparsed |= not self._dialect.is_parsed
        elif self._dialect and self._replica.is_drained:
            self._held += self._dialect.unsent
        self.advance()

    def _forward(self, request: Request, dialect: Dialect) -> None:
        relay = self._relay
        is_struck = self.losing or dialect.refusing or self.until_s is not None
        is_due = relay.visit(self.source, request.statement) and not is_struck
        action = relay.strike(request.statement) if is_due else ""

        if action == "refuse":
            dialect.refusing = request
            self._database.send(request.refusal, is_last=request.is_fatal)
            return
        if action == "lose":
            self.losing = request.statement
        elif action == "delay":
            relay.delay(self, request.statement)
        elif action == "vanish":
            # Earlier requests of the same packet stay in the backlog: a machine does not vanish in mid-packet.
            relay.vanish(self, request.statement)

        if self.until_s is None:
            self._database.send(request.data)
        else:
            self._held += request.data

    def _take_answers(self) -> None:
        if self.has_vanished:
            return
        data = self._database.receive()
        dialect = self._dialect
        is_last = self._database.is_drained

        if data and self.losing:
            # The database's side ends in the orderly way, so it executes all of a pipeline.
            self._relay.count(self.source, self.losing, "lose")
            self.losing = ""
            self._replica.close(resets=True)
        elif data and dialect:
            refusing = dialect.refusing
            data = dialect.answers(data)
            if refusing and not (dialect.refusing or dialect.was_skipped):
                self._relay.count(self.source, refusing.statement, "refuse")
                is_last = refusing.is_fatal
        elif is_last and dialect:
            data = bytes(dialect.unanswered)

        self._replica.send(data, is_last=is_last)
        self.advance()


def _with_preambles(requests: Sequence[Request]) -> Iterator[Request]:
    """Join each statement with the messages before it. PostgreSQL takes its snapshot and its time at the Bind."""
    preamble = b""
    for request in requests:
        if request.statement:
            yield request._replace(data=preamble + request.data, refusal=preamble + request.refusal)
            preamble = b""
        else:
            preamble += request.data
    if preamble:
        yield Request(preamble)


class StatementRelay:
    """Forwards connections, and decides which statements the armed fault hits.

    Args:
        target_of: returns the address to which the relay forwards an accepted connection.

    Attributes:
        hits: the source and the statement of each hit since the last `release`.
    """

    def __init__(
        self, selector: selectors.BaseSelector, ip: str, target_of: Callable[[socket.socket], tuple[str, int]]
    ) -> None:
        self.selector = selector
        self.aim = Aim()
        self.sessions: set[Session] = set()
        self.statements: dict[str, Statement] = {}
        self.hits: list[tuple[str, str]] = []
        self.has_unparsed = False
        self.is_listening = False
        self._target_of = target_of
        self._abandoned: list[Session] = []
        self._listener = socket.socket()
        self._listener.setblocking(False)
        self._listener.bind((ip, 0))
        self.port: int = self._listener.getsockname()[1]

    def listen(self) -> None:
        """Accept connections. Until now they were refused."""
        self._listener.listen(socket.SOMAXCONN)
        self.selector.register(self._listener, selectors.EVENT_READ, self._accept)
        self.is_listening = True

    def tick(self) -> float | None:
        """Do what is due; return the seconds until the next call is needed, or None."""
        now_s = time.monotonic()
        for session in [session for session in self.sessions if session.due_s() <= now_s]:
            session.advance()
        due_s = min((session.due_s() for session in self.sessions), default=math.inf)
        return None if due_s == math.inf else max(RETRY_S, due_s - now_s)

    def report(self) -> dict[str, Any]:
        """Return the fields of kingslayer.api.parts.StatementReport."""
        now_s = time.monotonic()
        seen = {
            name: {"idle_s": now_s - known.seen_s, "gap_s": known.gap_s, "actions": sorted(known.actions)}
            for name, known in self.statements.items()
        }
        held = sum(session.until_s not in (None, math.inf) for session in self.sessions)
        return {"seen": seen, "hits": self.hits, "held": held, "has_unparsed": self.has_unparsed}

    def release(self) -> None:
        """End the fault; see `Queries.release` in kingslayer.api.parts."""
        self.aim = Aim()
        self.hits = []
        for known in self.statements.values():
            known.struck_s = -math.inf
        for session in self.sessions.difference(self._abandoned):
            session.losing = ""
            session.until_s = None
            session.advance()

    def close(self) -> None:
        """Close all sockets."""
        for session in [*self.sessions]:
            session.close()
        if self.is_listening:
            self.selector.unregister(self._listener)
        self._listener.close()

    def visit(self, source: str, statement: str) -> bool:
        """Note that a replica sends a statement, and return whether the armed fault should hit it now."""
        aim = self.aim
        is_spared = aim.action and source not in aim.sources
        if not statement or is_spared:
            return False
        if statement not in self.statements and len(self.statements) >= STATEMENTS_MAX:
            self.has_unparsed = True
            return False

        now_s = time.monotonic()
        known = self.statements.setdefault(statement, Statement(now_s))
        known.gap_s = max(known.gap_s, now_s - known.seen_s)
        known.seen_s = now_s

        is_armed = aim.action and (aim.statements is None or statement in aim.statements)
        if not is_armed:
            return False
        if known.struck_s == -math.inf:
            return len(self._delayed()) < FIRST_DELAYS_MAX
        # A replica takes long to start again, so it vanishes only once at each statement.
        return aim.action != "vanish" and now_s - known.struck_s >= REST_S

    def strike(self, statement: str) -> str:
        """Begin a statement's rest, and return the armed action."""
        self.statements[statement].struck_s = time.monotonic()
        return self.aim.action

    def count(self, source: str, statement: str, action: str) -> None:
        """Record that an action has taken effect."""
        self.statements[statement].actions.add(action)
        if action == self.aim.action:
            self.hits.append((source, statement))

    def delay(self, session: Session, statement: str) -> None:
        """Hold a session's requests: for `hold_s` if enough clients remain, and else briefly."""
        delayed = self._delayed()
        is_first = all(name != statement for _, name in self.hits)
        has_room = len(delayed) < DELAYS_MAX and delayed.count(statement) < SAME_DELAYS_MAX
        if is_first or has_room:
            session.delayed = statement
            session.until_s = time.monotonic() + self.aim.hold_s
        else:
            session.until_s = time.monotonic() + min(SHORT_DELAY_S, self.aim.hold_s)
        self.count(session.source, statement, "delay")

    def vanish(self, session: Session, statement: str) -> None:
        """Silence all sessions of a replica. The harness then kills the replica."""
        until_s = time.monotonic() + self.aim.hold_s
        for other in self.sessions:
            if other.source == session.source and not other.has_vanished:
                other.vanish(until_s)
        if self.aim.leaves_open:
            session.until_s = math.inf
            self._abandoned.append(session)
        if len(self._abandoned) > OPEN_SESSIONS_MAX:
            self._abandoned.pop(0).close()

        self.aim = self.aim._replace(sources=[source for source in self.aim.sources if source != session.source])
        self.count(session.source, statement, "vanish")

    def _delayed(self) -> list[str]:
        return [session.delayed for session in self.sessions if session.delayed]

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            client, (source, _) = self._listener.accept()
            session = Session(self, client, source, self._target_of(client))
            self.sessions.add(session)
            session.advance()
