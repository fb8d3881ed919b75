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
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from kingslayer.clusters.agent.dialects import NAME_CHARS_MAX, DatabaseRequest, Dialect, dialect_of, has_word, titled
from kingslayer.clusters.agent.statement_turns import Turns

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

PIECE_BYTES = 1 << 16
BACKLOG_BYTES_MAX = 1 << 22
RETRY_S = 0.002
"""The time between attempts to write to a full socket. The agent's loop waits only for input."""
SO_ATTACH_FILTER = 26
STATEMENTS_MAX = 200
"""Further statements pass unseen, unless they name the lease. Such a program puts values into its identifiers."""
PLACES_MAX = 100
"""The limit on the places that are listed for one statement that names the lease."""
REST_S = 0.25
"""The time between two hits of one statement. Meanwhile the other statements get their turns."""
SHORT_DELAY_S = 0.2
DELAYS_MAX = 6
FIRST_DELAYS_MAX = 10
SAME_DELAYS_MAX = 2
"""The limits on long delays at a time: in all, for a statement's first hit, and of one statement.

Each delay blocks a client, and the other clients must overtake it.
"""
OPEN_SESSIONS_MAX = 20
"""The limit on sessions that stay open after their faults. They must not use up PostgreSQL's 100 connections."""
STRIKES_MAX = 20_000
"""Further hits are counted but not listed, so that the list fits into one answer of the agent."""
CONNECTIONS = ("connection 1", "connection 2", "connection 3")
"""The names under which a start's first connections are hit. A replica may have a pool, a listener and a lock."""


class StatementAim(NamedTuple):
    """The arguments of `Queries.arm` in kingslayer.api.parts."""

    action: str = ""
    sources: Sequence[str] = ()
    statements: Sequence[str] | None = None
    hold_s: float = 0.0
    leaves_open: bool = False
    spared: Sequence[str] = ()
    once: bool = False
    naming: str = ""

    @property
    def hits_each(self) -> bool:
        """Whether each request that names a word is hit, even behind another hit in the same pipeline."""
        return bool(self.naming) and not self.once


@dataclass
class Statement:
    """What the relay knows of one statement. `gap_s` is the longest time between two visits.

    `sent_s` says when each replica has last sent it. `spared` counts its latest visits in the turns of other hits.
    """

    seen_s: float
    gap_s: float = 0.0
    struck_s: float = -math.inf
    actions: set[str] = field(default_factory=set)
    can_conflict: bool = False
    is_always_under_lock: bool = True
    spared: int = 0
    sent_s: dict[str, float] = field(default_factory=dict)


class RelayHit(NamedTuple):
    """One hit. `held_s` is how long its request was held."""

    source: str
    statement: str
    action: str
    at_s: float
    held_s: float = 0.0


class SessionSocket:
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
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 0)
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


class DatabaseSession:
    """A replica's connection, and the relay's own one to the database.

    Attributes:
        pending: the hits that take effect when the database answers.
        delayed: the statement that has a long delay.
        until_s: when the held requests go on, or when a silent session is closed.
    """

    def __init__(self, relay: StatementRelay, client: socket.socket, source: str, target: tuple[str, int]) -> None:
        self.source = source
        self.pending: list[RelayHit] = []
        self.delayed = ""
        self.until_s: float | None = None
        self.is_silent = False
        self._relay = relay
        self._has_fatal_refusal = False
        self._port = target[1]
        self._dialect: Dialect | None = None
        self._held = bytearray()
        self._replica = SessionSocket(client, relay.selector, self._take_requests)
        self._database = SessionSocket(socket.socket(), relay.selector, self._take_answers)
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
        if self.is_silent:  # a silent session forwards nothing, and is closed when its time is over
            if self.until_s is None:
                self.close()
            return

        if self.until_s is None:  # no delay is active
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
        if not self.is_silent and (self._replica.backlog or self._database.backlog):
            return 0.0
        return math.inf if self.until_s is None else self.until_s

    def vanish(self, until_s: float) -> None:
        """Forward nothing more, and let the database hear nothing until that time."""
        self.is_silent = True
        self.until_s = until_s
        self._replica.watch(has_room=False)
        self._database.watch(has_room=False)
        self._database.deafen()

    def _silence(self) -> None:
        """Let the replica hear nothing more, as if a firewall had forgotten the connection."""
        self.is_silent = True
        self.until_s = time.monotonic() + self._relay.aim.hold_s
        self._replica.watch(has_room=False)
        self._replica.deafen()
        # Free the session's locks. If they stayed, this fault would test `open_session_s` instead.
        self._database.close(resets=False)
        self._relay.abandon(self)

    def close(self, *, resets: bool = True) -> None:
        """Close both connections."""
        self._replica.close(resets=resets)
        self._database.close(resets=resets)
        self._relay.sessions.discard(self)

    def _take_requests(self) -> None:
        """Read from the replica, and forward its complete requests. At the end, forward an incomplete one too."""
        if self.is_silent:
            return
        if data := self._replica.receive():
            self._dialect = self._dialect or dialect_of(data, self._port)
            for request in _with_preambles(self._dialect.requests(data)):
                self._forward(request, self._dialect)
            self._relay.has_unparsed |= not self._dialect.is_parsed
        elif self._dialect and self._replica.is_drained and not self._has_fatal_refusal:
            self._held += self._dialect.unsent
        self.advance()

    def _forward(self, request: DatabaseRequest, dialect: Dialect) -> None:
        """Pass one request on to the database, or apply the armed fault to it."""
        relay = self._relay
        if self._has_fatal_refusal:
            return
        is_already_hit = self.pending or dialect.refusing or self.until_s is not None
        should_hit = relay.visit(self.source, request) and (relay.aim.hits_each or not is_already_hit)
        action = relay.aim.action if should_hit else ""

        if action in ("refuse", "conflict", "start"):
            refused = request.conflict if action == "conflict" and request.conflict else request
            self.pending.append(relay.strike(self.source, request.statement or request.setup))
            dialect.refusing.append(refused)
            # The connection stays open until the answer: pgbouncer gives none to a client that has hung up.
            self._has_fatal_refusal = refused.is_fatal
            self._database.send(refused.refusal)
            return
        if action in ("lose", "silence"):
            self.pending.append(relay.strike(self.source, request.statement))
        elif action == "delay" and relay.aim.hits_each:
            self.until_s = math.inf  # until the release
            relay.count(relay.strike(self.source, request.statement))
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
        """Pass the database's answers on to the replica, and let the pending hits take effect."""
        if self.is_silent:
            return
        data = self._database.receive()
        dialect = self._dialect
        is_last = self._database.is_drained

        action = self.pending[0].action if self.pending else ""
        if data and action in ("lose", "silence"):
            for hit in self.pending:
                self._relay.count(hit)
            self.pending.clear()
            if action == "silence":
                self._silence()
                return
            # The database's side ends in the orderly way, so it executes all of a pipeline.
            self._replica.close(resets=True)
        elif data and dialect:
            data = dialect.answers(data)
            while dialect.refused:
                self._count_refusal(dialect.refused.popleft())
            if not dialect.refusing:
                self.pending.clear()
                if self._has_fatal_refusal:
                    is_last = True
                    self._database.send(b"", is_last=True)
        elif is_last and dialect:
            data = bytes(dialect.unanswered)

        self._replica.send(data, is_last=is_last)
        self.advance()

    def _count_refusal(self, request: DatabaseRequest) -> None:
        """Let the pending hit of a request take effect. It has none if its fault has ended meanwhile."""
        for hit in self.pending:
            if hit.statement == (request.statement or request.setup):
                self.pending.remove(hit)
                self._relay.count(hit)
                return


def _with_preambles(requests: Sequence[DatabaseRequest]) -> Iterator[DatabaseRequest]:
    """Join each statement with the messages before it. PostgreSQL takes its snapshot and its time at the Bind."""
    preamble = b""
    for request in requests:
        if request.statement or request.setup:
            conflict = request.conflict and request.conflict._replace(refusal=preamble + request.conflict.refusal)
            yield request._replace(data=preamble + request.data, refusal=preamble + request.refusal, conflict=conflict)
            preamble = b""
        else:
            preamble += request.data
    if preamble:
        yield DatabaseRequest(preamble)


class StatementRelay:
    """Forwards connections, and decides which statements the armed fault hits.

    Args:
        target_of: returns the address to which the relay forwards an accepted connection.

    Attributes:
        hits: the source and the statement of each hit since the last `release`.
        strikes: the hits of the whole run.
        matches: by source and statement, the places of the requests that have contained the aim's word.
    """

    def __init__(
        self, selector: selectors.BaseSelector, ip: str, target_of: Callable[[socket.socket], tuple[str, int]]
    ) -> None:
        self.selector = selector
        self.aim = StatementAim()
        self.sessions: set[DatabaseSession] = set()
        self.statements: dict[str, Statement] = {}
        self.hits: list[tuple[str, str]] = []
        self.strikes: list[RelayHit] = []
        self.matches: dict[tuple[str, str], set[str]] = {}
        self.has_unparsed = False
        self._words_of_places: set[str] = set()
        self._turns: dict[str, Turns] = defaultdict(Turns)
        self._connections: Counter[str] = Counter()
        self.is_listening = False
        self._have_failed_start: set[str] = set()
        self._target_of = target_of
        self._abandoned: list[DatabaseSession] = []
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
            name: {
                "idle_s": now_s - known.seen_s,
                "gap_s": known.gap_s,
                "actions": sorted(known.actions),
                "title": titled(name),
                "can_conflict": known.can_conflict,
                "is_always_under_lock": known.is_always_under_lock,
                "spared": known.spared,
                "idle_s_of": {source: now_s - sent_s for source, sent_s in known.sent_s.items()},
            }
            for name, known in self.statements.items()
        }
        held = sum(session.until_s not in (None, math.inf) for session in self.sessions)
        matches = [
            {
                "source": source,
                "statement": name,
                "title": titled(name),
                "places": sorted(places),
                "is_spared": self._is_elsewhere(places),
            }
            for (source, name), places in self.matches.items()
        ]
        return {
            "seen": seen,
            "hits": self.hits,
            "matches": matches,
            "held": held,
            "has_unparsed": self.has_unparsed,
            "is_full": len(self.statements) >= STATEMENTS_MAX,
        }

    def list_strikes(self) -> list[dict[str, Any]]:
        """Return the fields of each kingslayer.api.parts.StatementHit."""
        return [strike._asdict() | {"statement": titled(strike.statement)} for strike in self.strikes]

    def take_aim(self, aim: StatementAim) -> None:
        """Change what is hit; see `Queries.arm` in kingslayer.api.parts."""
        if not aim.sources:  # from now on, each replica's start may be hit again
            self._connections.clear()
            self._have_failed_start.clear()
        if (aim.action, aim.naming) != (self.aim.action, self.aim.naming):
            self.matches.clear()
        self.aim = aim

    def release(self) -> None:
        """End the fault; see `Queries.release` in kingslayer.api.parts."""
        self.take_aim(StatementAim())
        self.hits = []
        self._turns.clear()
        for known in self.statements.values():
            known.struck_s = -math.inf
        for session in self.sessions.difference(self._abandoned):
            session.pending.clear()
            session.until_s = None
            session.advance()

    def close(self) -> None:
        """Close all sockets."""
        for session in [*self.sessions]:
            session.close()
        if self.is_listening:
            self.selector.unregister(self._listener)
        self._listener.close()

    def visit(self, source: str, request: DatabaseRequest) -> bool:
        """Note that a replica sends a request, and return whether the armed fault should hit it now."""
        aim = self.aim
        statement = request.statement
        if aim.action == "start":
            # Record no new statement: it may occur only at start-up, and later faults must not wait for it.
            if statement in self.statements:
                self._note(source, request)
            return self._fails_start(source, statement or request.setup)

        if not statement:
            return False
        is_match = False
        if aim.naming and request.names(aim.naming):
            places = request.content.places()
            self._note_match(source, statement, places)
            is_match = not self._is_elsewhere(places)
        if aim.action and source not in aim.sources:
            return False

        has_room = statement in self.statements or len(self.statements) < STATEMENTS_MAX
        stats = self._note(source, request) if has_room else None
        turns = self._turns[source]
        is_armed = aim.action and (aim.statements is None or statement in aim.statements)
        if is_armed and aim.naming:
            has_had_its_hit = aim.once and any(turns.hits.values())
            return is_match and not has_had_its_hit
        if stats is None:
            return False

        is_possible = aim.action != "conflict" or request.conflict
        may_be_hit = turns.visit(statement, stats.seen_s)
        stats.spared = 0 if may_be_hit else stats.spared + 1
        if not (may_be_hit and is_armed and is_possible):
            return False

        if aim.once:
            return not any(turns.hits.values())
        if aim.action == "silence":
            # Hit the statement once on each replica: a spared replica would hide a background job that hangs.
            return not turns.hits[statement]
        is_first_hit = stats.struck_s == -math.inf
        if is_first_hit:
            return len(self._delayed()) < FIRST_DELAYS_MAX
        # A replica takes long to start again, so it vanishes only once at each statement.
        return aim.action != "vanish" and stats.seen_s - stats.struck_s >= REST_S

    def _note(self, source: str, request: DatabaseRequest) -> Statement:
        """Record that a replica has sent a statement, and return that statement's statistics."""
        now_s = time.monotonic()
        stats = self.statements.setdefault(request.statement, Statement(now_s))
        stats.gap_s = max(stats.gap_s, now_s - stats.seen_s)
        stats.seen_s = now_s
        stats.sent_s[source] = now_s
        stats.can_conflict |= request.conflict is not None
        stats.is_always_under_lock &= request.is_under_lock
        return stats

    def _note_match(self, source: str, statement: str, places: Sequence[str]) -> None:
        """Record that a replica has sent a request with the aim's word."""
        if self._names_one_of(places):
            self._words_of_places.add(self.aim.naming)

        if (source, statement) in self.matches or len(self.matches) < STATEMENTS_MAX:
            known_places = self.matches.setdefault((source, statement), set())
            if len(known_places) < PLACES_MAX:
                known_places.update(place[:NAME_CHARS_MAX] for place in places[:PLACES_MAX])

    def _is_elsewhere(self, places: Collection[str]) -> bool:
        """Return whether the aim's word names a table or a key, and a request with these places is about others.

        Such a request is the leader's work. It has the word as a column, as a value, or in a condition that fences it.
        """
        return self.aim.naming in self._words_of_places and bool(places) and not self._names_one_of(places)

    def _names_one_of(self, places: Collection[str]) -> bool:
        return any(has_word(place.encode(), self.aim.naming) for place in places)

    def _fails_start(self, source: str, step: str) -> bool:
        """Return whether this step of a replica's start fails. Each start fails at one step that was not hit before."""
        aim = self.aim
        is_armed = source in aim.sources and source not in self._have_failed_start
        is_wanted = step and step not in aim.spared and (aim.statements is None or step in aim.statements)
        return bool(is_armed and is_wanted and not self._turns[source].hits[step])

    def strike(self, source: str, statement: str, held_s: float = 0.0) -> RelayHit:
        """Begin a hit: for a while, this statement and the replica's following statements are spared.

        Return the hit. The caller passes it to `count` once it has taken effect.
        """
        now_s = time.monotonic()
        self._turns[source].begin(statement, now_s, held_s)
        if self.aim.action == "start":
            self._have_failed_start.add(source)
        elif statement in self.statements:
            self.statements[statement].struck_s = now_s
        return RelayHit(source, statement, self.aim.action, now_s, held_s)

    def count(self, strike: RelayHit) -> None:
        """Record that a hit has taken effect."""
        if strike.statement in self.statements:
            self.statements[strike.statement].actions.add(strike.action)
        if len(self.strikes) < STRIKES_MAX:
            self.strikes.append(strike)
        self.hits.append((strike.source, strike.statement))

    def delay(self, session: DatabaseSession, statement: str) -> None:
        """Hold a session's requests.

        The delay is `hold_s` at a statement's first hit, or while few sessions are delayed. Otherwise it is brief, so
        that enough clients remain.
        """
        delayed = self._delayed()
        is_first = all(name != statement for _, name in self.hits)
        has_room = len(delayed) < DELAYS_MAX and delayed.count(statement) < SAME_DELAYS_MAX
        held_s = min(SHORT_DELAY_S, self.aim.hold_s)
        if is_first or has_room:
            session.delayed = statement
            held_s = self.aim.hold_s

        strike = self.strike(session.source, statement, held_s)
        session.until_s = strike.at_s + held_s
        self.count(strike)

    def vanish(self, session: DatabaseSession, statement: str) -> None:
        """Silence all sessions of a replica. The harness then kills the replica."""
        until_s = time.monotonic() + self.aim.hold_s
        for other in self.sessions:
            if other.source == session.source and not other.is_silent:
                other.vanish(until_s)
        self.abandon(session)

        self.aim = self.aim._replace(sources=[source for source in self.aim.sources if source != session.source])
        self.count(self.strike(session.source, statement))

    def abandon(self, session: DatabaseSession) -> None:
        """Let a silent session outlast its fault, if the fault asks for that. Close the oldest if there are too many.

        A fault sets `leaves_open` if the system has declared a time limit for such sessions.
        """
        if self.aim.leaves_open:
            session.until_s = math.inf
            self._abandoned.append(session)

        # Only a vanished replica's session keeps a connection to the database, so it has the lower limit.
        sessions_max = OPEN_SESSIONS_MAX if self.aim.action == "vanish" else STATEMENTS_MAX
        if len(self._abandoned) > sessions_max:
            self._abandoned.pop(0).close()

    def _delayed(self) -> list[str]:
        return [session.delayed for session in self.sessions if session.delayed]

    def follow(self, moves: Mapping[str, str]) -> None:
        """Let all that is known about some replicas go with them to their new addresses."""

        def new(source: str) -> str:
            return moves.get(source, source)

        self.aim = self.aim._replace(sources=[new(source) for source in self.aim.sources])
        for session in self.sessions:
            session.source = new(session.source)
        for known in self.statements.values():
            known.sent_s = {new(source): sent_s for source, sent_s in known.sent_s.items()}
        self.hits = [(new(source), statement) for source, statement in self.hits]
        self.strikes = [strike._replace(source=new(strike.source)) for strike in self.strikes]
        self.matches = {(new(source), statement): places for (source, statement), places in self.matches.items()}
        self._turns = defaultdict(Turns, {new(source): turns for source, turns in self._turns.items()})
        self._connections = Counter({new(source): count for source, count in self._connections.items()})
        self._have_failed_start = set(map(new, self._have_failed_start))

    def _accept(self) -> None:
        """Accept a replica's connection. A fault on the replica's start may reset it at once."""
        with contextlib.suppress(OSError):
            client, (source, _) = self._listener.accept()
            session = DatabaseSession(self, client, source, self._target_of(client))
            self.sessions.add(session)
            session.advance()

            number = self._connections[source]
            self._connections[source] += 1
            is_of_start = self.aim.action == "start" and number < len(CONNECTIONS)
            if is_of_start and self._fails_start(source, CONNECTIONS[number]):
                self.count(self.strike(source, CONNECTIONS[number]))
                session.close()
