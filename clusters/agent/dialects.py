"""Finds the statements in a connection to PostgreSQL or Redis, and names them without their values. No I/O.

To refuse a statement, the relay sends an invalid request in its place. The real database then aborts the transaction,
and skips the rest of a pipeline, as it does for any error. Only the text of its error is replaced, by one that a valid
statement can get at any time. After the first byte that cannot be parsed, a connection passes unchanged.
"""

from __future__ import annotations

import functools
import hashlib
import re
import shlex
import struct
from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple

from kingslayer.clusters.agent.request_places import keys_of, tables_of
from kingslayer.clusters.agent.sql_conflicts import Conflicts

INVALID = b"kingslayer_refuses_this"
"""No database has a statement, a portal or a command of this name, and its error quotes the name."""
MESSAGE_BYTES_MAX = 1 << 26
SQL_BYTES_MAX = 1 << 14
NAME_CHARS_MAX = 240
POSTGRES_PORT = 5432
REDIS_PORT = 6379
INLINE_BYTES_MAX = 1 << 16
"""Redis refuses a longer inline command."""


class SqlContent(NamedTuple):
    """What a request to PostgreSQL executes.

    Attributes:
        sql: its SQL, and that of the prepared statements that it runs with EXECUTE.
        bind: the Bind message with its values, if it has one.
    """

    sql: bytes = b""
    bind: bytes = b""

    def text(self) -> bytes:
        """Return the SQL and its values. The two numbers of an advisory lock appear as "7, 42"."""
        values = _bound_values(self.bind)
        return b"\n".join([self.sql, b", ".join(value.data for value in values), b", ".join(map(_spelled, values))])

    def places(self) -> list[str]:
        """Return its tables; see request_places.py."""
        return tables_of(_outline(self.sql[:SQL_BYTES_MAX]))


class RedisContent(NamedTuple):
    """What a request to Redis executes. `script` is the source of the script that it runs, if that is known."""

    words: Sequence[bytes]
    script: bytes = b""

    def text(self) -> bytes:
        """Return the command and its script."""
        return b" ".join([*self.words, self.script])

    def places(self) -> list[str]:
        """Return its keys; see request_places.py."""
        return keys_of(self.words, self.script)


class DatabaseRequest(NamedTuple):
    """One message to the database.

    Attributes:
        statement: the name of the statement that it executes; empty if faults leave it alone.
        refusal: the message to send in its place, so that the database refuses it.
        is_fatal: whether the refusal ends the session.
        round_trip: the number of PostgreSQL's ReadyForQuery that ends its pipeline.
        error: the fields of the error that PostgreSQL seems to give.
        hidden_answers: how many answers before that error belong to the refusal, and must not reach the replica.
        conflict: this request, with the refusal of a serialization failure or a deadlock, if it can have one.
        setup: the name of a command that only prepares a session. Faults hit it only while a replica starts.
        content: what it executes.
        is_under_lock: whether its transaction has locked or changed rows before it.
    """

    data: bytes
    statement: str = ""
    refusal: bytes = b""
    is_fatal: bool = False
    round_trip: int = 0
    error: bytes = b""
    hidden_answers: int = 0
    conflict: DatabaseRequest | None = None
    setup: str = ""
    content: SqlContent | RedisContent = SqlContent()
    is_under_lock: bool = False

    def names(self, word: str) -> bool:
        """Return whether it contains a word, such as a key or a table. "lease" is not in "release"."""
        return has_word(self.content.text(), word)


def has_word(text: bytes, word: str) -> bool:
    """Return whether a text contains a whole word or phrase, in upper or lower case."""
    return bool(_word_pattern(word).search(text))


@functools.lru_cache(8)
def _word_pattern(word: str) -> re.Pattern[bytes]:
    """Return the pattern of a word or a phrase. The amount of white space in a phrase does not matter."""
    before = rb"(?<!\w)" if word[0].isalnum() else b""
    if word[0].isdigit():  # the placeholder $1 is not the number 1
        before += rb"(?<!\$)"
    after = rb"(?!\w)" if word[-1].isalnum() else b""
    parts = [rb"\s+".join(map(re.escape, part.split())) for part in word.encode().split(b",")]
    return re.compile(before + rb"\s*,\s*".join(parts) + after, re.IGNORECASE)


class Dialect:
    """The parser of one connection. This base class is for unknown protocols.

    Attributes:
        is_parsed: whether all requests so far could be parsed.
        unsent: the start of a request whose end has not arrived.
        unanswered: the start of an answer whose end has not arrived.
        refusing: the requests whose refusals have been sent, and not yet answered.
        refused: those whose refusals the database has answered. It skips a refusal in a pipeline that has failed.
    """

    def __init__(self) -> None:
        self.is_parsed = True
        self.unsent = bytearray()
        self.unanswered = bytearray()
        self.refusing: deque[DatabaseRequest] = deque()
        self.refused: deque[DatabaseRequest] = deque()
        self._previous = ""

    def requests(self, data: bytes) -> list[DatabaseRequest]:
        """Return the requests that these bytes from the replica complete."""
        self.unsent += data
        requests = []
        try:
            while self.is_parsed and self.unsent and (request := self._next_request()):
                del self.unsent[: len(request.data)]
                requests.append(request)
        except ValueError:
            self.is_parsed = False

        if not self.is_parsed:
            requests.append(DatabaseRequest(_take(self.unsent, len(self.unsent))))
        return requests

    def answers(self, data: bytes) -> bytes:
        """Return what the replica gets for these bytes from the database."""
        return data

    def _next_request(self) -> DatabaseRequest | None:
        """Return the request at the start of `unsent`, or None if it is incomplete. Raises ValueError if malformed."""
        raise ValueError("unknown protocol")

    def _name_in_context(self, statement: str, *, commits: bool) -> str:
        """Return the name of a statement. Each transaction's commit is named after the statement before it."""
        if commits:
            statement = f"{statement} after {self._previous or 'nothing'}"
            self._previous = ""
        elif statement:
            self._previous = statement
        return statement


def dialect_of(first: bytes, port: int = 0) -> Dialect:
    """Return the parser for a connection to a port, on which the replica has sent these bytes first."""
    # A length, followed by PostgreSQL's protocol version 3 or by the code of a special request, such as SSLRequest.
    if re.match(rb"\0\0..(\0\x03\0|\x04\xd2\x16).", first, re.DOTALL):
        return Postgres()
    # The first packet may end before it shows the protocol.
    if port == POSTGRES_PORT and len(first) < _GREETING_BYTES and first.startswith(b"\0"):
        return Postgres()
    if port == REDIS_PORT and first.startswith(b"*"):
        return RedisDialect()
    # An inline command is a line of words. HTTP and memcached have such lines, too, so only the port tells them apart.
    is_inline = port == REDIS_PORT and first[:1].isalpha()
    return RedisDialect() if is_inline or re.match(rb"\*\d+\r\n", first) else Dialect()


def _take(buffer: bytearray, size: int) -> bytes:
    taken = bytes(buffer[:size])
    del buffer[:size]
    return taken


def _digest(data: bytes) -> str:
    """Return the start of the SHA-1, by which Redis also names scripts."""
    return hashlib.sha1(data, usedforsecurity=False).hexdigest()[:8]


# --- PostgreSQL ------------------------------------------------------------------------------------------------------

_GREETING_BYTES = 8
_INTEGER_BYTES = (2, 4, 8)
_ENCRYPTION = (b"\x04\xd2\x16\x2f", b"\x04\xd2\x16\x30")
_TOKENS = re.compile(
    r"""(?P<identifier> "[^"]*" )
      | (?P<comment> --[^\n]* | /\* )
      | \bE'(?:[^'\\]|\\.|'')*'? | '(?:[^']|'')*'?
      | (?P<tag> \$(?:[a-z_]\w*)?\$ ) .*? (?:(?P=tag)|\Z)
      | [$-]?\b\d[\w.]* | \b(?:true|false)\b""",
    re.VERBOSE | re.DOTALL | re.IGNORECASE,
)
_COMMENT_MARK = re.compile(r"/\*|\*/")
_ISOLATION = re.compile(r"'(serializable|repeatable read)'", re.IGNORECASE)
_CONSTANT = re.compile(r"'([a-z_]{1,20}|[A-Z_]{1,20})'|true|false|TRUE|FALSE")
_SESSION_SQL = re.compile(
    r"\s*($|(BEGIN|START|ROLLBACK|ABORT|SAVEPOINT|RELEASE|SET|RESET|SHOW|DISCARD|DEALLOCATE)\b)", re.IGNORECASE
)
_COMMIT = re.compile(r"(COMMIT|END|PREPARE TRANSACTION)\b", re.IGNORECASE)
_CHANNEL_OR_CURSOR = re.compile(
    r'^((?:UN)?LISTEN|NOTIFY|DECLARE|CLOSE|(?:FETCH|MOVE) .*?\b(?:FROM|IN)) (?:"[^"]*"|\w+)', re.IGNORECASE
)
_PREPARE_OR_EXECUTE = re.compile(rb"\b(?:PREPARE|EXECUTE)\b", re.IGNORECASE)
_PREPARED_NAME = re.compile(r' ?(?P<verb>PREPARE|EXECUTE) (?:"(?P<quoted>[^"]*)"|(?P<plain>\w+))', re.IGNORECASE)
_CANCELED = b"SERROR\0VERROR\0C57014\0Mcanceling statement due to user request\0\0"
_TERMINATED = b"SFATAL\0VFATAL\0C57P01\0Mterminating connection due to administrator command\0\0"


def _without_values(sql: bytes, replacement: Callable[[str], str]) -> str:
    """Return SQL in one line, without its comments, and with each value replaced."""
    text = sql.decode(errors="replace")
    pieces = []
    position = 0
    while token := _TOKENS.search(text, position):
        pieces.append(text[position : token.start()])
        pieces.append(token["identifier"] or (" " if token["comment"] else replacement(token[0])))
        position = _end_of_comment(text, token.start()) if token[0] == "/*" else token.end()
    return " ".join("".join([*pieces, text[position:]]).split()).strip("; ")


def _end_of_comment(text: str, start: int) -> int:
    """Return where a block comment ends. In PostgreSQL, such comments nest."""
    depth = 0
    for mark in _COMMENT_MARK.finditer(text, start):
        depth += 1 if mark[0] == "/*" else -1
        if not depth:
            return mark.end()
    return len(text)


@functools.lru_cache(1024)
def _outline(sql: bytes) -> str:
    """Return SQL whose only values are isolation levels."""
    return _without_values(sql, lambda value: value if _ISOLATION.fullmatch(value) else "?")


@functools.lru_cache(1024)
def sql_name(sql: bytes) -> str:
    """Return SQL without comments and values; empty if it only sets up a session or a transaction.

    `SET state = 'done'` and `SET state = 'queued'` are different statements. So the name ends with a digest of the
    values that look like constants.
    """
    constants = []

    def replacement(value: str) -> str:
        if _CONSTANT.fullmatch(value):
            constants.append(value)
        return "?"

    name = _without_values(sql, replacement)
    if all(map(_SESSION_SQL.match, name.split(";"))):
        return ""

    name = _CHANNEL_OR_CURSOR.sub(r"\1 ?", name)
    # Lists of values and of rows vary in length, so shorten "?, ?" to "?" and "(?), (?)" to "(?)".
    name = re.sub(r"(\?(?:::\w+)?)(?: ?, ?\1)+", r"\1", name)
    name = re.sub(r"(\([^()]*\))(?: ?, ?\1)+", r"\1", name)
    if not constants and len(name) <= NAME_CHARS_MAX:
        return name
    whole = " ".join([name, *dict.fromkeys(constants)])
    return f"{name[:NAME_CHARS_MAX]} #{_digest(whole.encode())}"


class _BoundValue(NamedTuple):
    data: bytes
    is_binary: bool


def _bound_values(bind: bytes) -> list[_BoundValue]:
    """Return the values of a Bind message that are not NULL; none if it is malformed."""
    values = []
    try:
        _portal, _statement, fields = bind[5:].split(b"\0", 2)
        (format_count,) = struct.unpack_from(">H", fields)
        *formats, value_count = struct.unpack_from(f">{format_count + 1}H", fields, 2)
        if format_count <= 1:  # one format holds for all values, and the default is text
            formats = (formats or [0]) * value_count

        position = 2 * (format_count + 2)
        for value_format in formats:
            (size,) = struct.unpack_from(">i", fields, position)
            position += 4
            if size >= 0:
                values.append(_BoundValue(fields[position : position + size], is_binary=bool(value_format)))
                position += size
    except (ValueError, struct.error):
        return []
    return values


def _spelled(value: _BoundValue) -> bytes:
    """Return a value in digits if it may be a binary integer. Often only the database knows its type."""
    if value.is_binary and len(value.data) in _INTEGER_BYTES:
        return b"%d" % int.from_bytes(value.data, "big", signed=True)
    return value.data


def message(kind: bytes, body: bytes) -> bytes:
    """Return a message of PostgreSQL's protocol."""
    return kind + (len(body) + 4).to_bytes(4, "big") + body


def _message_size(buffer: bytearray, kind_bytes: int = 1) -> int:
    """Return the size of the first message, or 0 if it is incomplete. Raises ValueError if it is no message."""
    if kind_bytes and not buffer[:1].isalnum():
        raise ValueError("no type of message")
    if len(buffer) < kind_bytes + 4:
        return 0
    size = int.from_bytes(buffer[kind_bytes : kind_bytes + 4], "big")
    if not 4 <= size <= MESSAGE_BYTES_MAX:
        raise ValueError("no size of a message")
    return kind_bytes + size if len(buffer) >= kind_bytes + size else 0


def _with_rollback(request: DatabaseRequest) -> DatabaseRequest:
    """Return a commit whose refusal also ends the transaction, as a serialization failure at a commit does."""
    is_simple_query = request.data.startswith(b"Q")
    if is_simple_query:
        return request._replace(refusal=message(b"Q", b"ROLLBACK; SELECT %s\0" % INVALID), hidden_answers=1)

    name = b"kingslayer_rollback\0"
    # Parse, Bind, Execute and Close a ROLLBACK. Each message gets one answer.
    rollback = [
        message(b"P", name + b"ROLLBACK\0" + bytes(2)),
        message(b"B", name + name + bytes(6)),
        message(b"E", name + bytes(4)),
        message(b"C", b"S" + name),
    ]
    return request._replace(refusal=b"".join(rollback) + request.refusal, hidden_answers=len(rollback))


class Postgres(Dialect):
    """PostgreSQL's simple and extended queries.

    A refused statement is cancelled, as by `pg_cancel_backend`. Most transactions cannot fail at their commit in that
    way, so there the session ends, as by `pg_terminate_backend`.
    """

    def __init__(self) -> None:
        super().__init__()
        self._has_started = False
        self._asks_for_encryption = False
        self._is_aborted = False
        self._round_trips_sent = 1  # the login is the first
        self._round_trips_answered = 0
        self._prepared: dict[bytes, bytes] = {}
        self._portals: dict[bytes, SqlContent] = {}
        self._conflicts = Conflicts()
        self._withheld: list[bytes] = []

    def _next_request(self) -> DatabaseRequest | None:
        kind_bytes = 1 if self._has_started else 0  # start-up messages have no type byte
        size = _message_size(self.unsent, kind_bytes)
        if not size:
            return None
        data = bytes(self.unsent[:size])
        if not self._has_started:
            self._asks_for_encryption = data[4:] in _ENCRYPTION
            self._has_started = not self._asks_for_encryption
            self._conflicts = Conflicts(data)
            return DatabaseRequest(data)

        # Q is Query, E Execute, S Sync, F FunctionCall, P Parse, B Bind, and C Close.
        kind = data[:1]
        first_field, _, rest = data[5:SQL_BYTES_MAX].partition(b"\0")
        second_field = rest.partition(b"\0")[0]
        if kind == b"Q":
            query = self._execution(data, SqlContent(data[5:-1]), message(b"Q", INVALID + b"\0"))
            self._round_trips_sent += 1
            return query
        if kind == b"E":
            # Only the first Execute of a portal runs its statement. Later ones fetch more rows.
            portal = self._portals.pop(first_field, SqlContent())
            return self._execution(data, portal, message(b"E", INVALID + bytes(5)))

        if kind in (b"S", b"F"):
            self._round_trips_sent += 1
        elif kind == b"P":
            self._prepared[first_field] = second_field
        elif kind == b"B":
            self._portals[first_field] = SqlContent(self._prepared.get(second_field, b""), data)
        elif kind == b"C" and first_field.startswith(b"S"):  # closes a prepared statement, not a portal
            self._prepared.pop(first_field[1:], None)
        return DatabaseRequest(data)

    def _execution(self, data: bytes, content: SqlContent, refusal: bytes) -> DatabaseRequest:
        """Return the request for a message that runs SQL, with the refusals that a fault may send in its place."""
        sql = content.sql[:SQL_BYTES_MAX].partition(b"\0")[0]
        statement = sql_name(sql)
        is_under_lock = self._conflicts.has_locks
        conflict_error = self._conflicts.error_at(_outline(sql))
        if self._is_aborted or not statement:
            return DatabaseRequest(data)

        commits = bool(_COMMIT.match(statement))
        name = self._name_in_context(statement, commits=commits)
        content = content._replace(sql=b";\n".join([*self._follow_prepared(sql), content.sql]))
        round_trip = self._round_trips_sent + 1
        request = DatabaseRequest(
            data, name, refusal, round_trip=round_trip, error=_CANCELED, content=content, is_under_lock=is_under_lock
        )
        if conflict_error:
            conflict = request._replace(error=b"SERROR\0VERROR\0%s\0\0" % conflict_error)
            request = request._replace(conflict=_with_rollback(conflict) if commits else conflict)
        if commits or _SESSION_SQL.match(statement):
            # The database gets nothing after this refusal. Without a Sync, a pipeline that has failed would not answer.
            sync = b"" if data.startswith(b"Q") else message(b"S", b"")
            request = request._replace(refusal=refusal + sync, is_fatal=True, error=_TERMINATED)
        return request

    def _follow_prepared(self, sql: bytes) -> list[bytes]:
        """Remember what SQL's PREPARE defines, and return the prepared statements that its EXECUTE runs."""
        if not _PREPARE_OR_EXECUTE.search(sql):
            return []

        executed = []
        for statement in _without_values(sql, lambda value: value.replace(";", " ")).split(";"):
            if found := _PREPARED_NAME.match(statement):
                name = (found["plain"].lower() if found["plain"] else found["quoted"]).encode()
                if found["verb"].upper() == "PREPARE":
                    self._prepared[name] = statement[found.end() :].encode()
                else:
                    executed.append(self._prepared.get(name, b""))
        return executed

    def _end_round_trip(self, answer: bytes) -> None:
        """Handle a ReadyForQuery. Its last byte is "E" in a failed transaction, and "I" outside of any transaction."""
        self._is_aborted = answer.endswith(b"E")
        self._round_trips_answered += 1
        if answer.endswith(b"I") and self._round_trips_answered == self._round_trips_sent:
            self._conflicts.end_transaction()
        # If the refusal's pipeline has ended without the expected error, the database has skipped the refusal.
        while self.refusing and self.refusing[0].round_trip <= self._round_trips_answered:
            self.refusing.popleft()

    def answers(self, data: bytes) -> bytes:
        self.unanswered += data
        passed = []
        if self._asks_for_encryption:
            self._asks_for_encryption = False
            passed.append(_take(self.unanswered, 1))
            # "N" declines encryption. An encrypted connection cannot be parsed.
            self.is_parsed &= passed == [b"N"]

        try:
            while self.is_parsed and self.unanswered and (size := _message_size(self.unanswered)):
                passed += self._translated(_take(self.unanswered, size))
        except ValueError:
            self.is_parsed = False

        if not self.is_parsed:
            passed.append(_take(self.unanswered, len(self.unanswered)))
        return b"".join(passed)

    def _translated(self, answer: bytes) -> list[bytes]:
        """Return what the replica gets for one message of the database."""
        refusing = self.refusing[0] if self.refusing else None
        kind = answer[:1]
        if kind in b"ANS":  # notifications, notices and settings may come at any time
            return [answer]
        # Withhold answers until the next ErrorResponse (E) or ReadyForQuery (Z): the last ones may be the refusal's.
        if refusing and refusing.hidden_answers and kind not in b"EZ":
            self._withheld.append(answer)
            return []

        withheld = self._withheld
        self._withheld = []
        if kind == b"Z":
            self._end_round_trip(answer)
        elif refusing and kind == b"E" and INVALID in answer:
            # This error answers our invalid request. Drop that request's other answers, and show a realistic error.
            del withheld[len(withheld) - refusing.hidden_answers :]
            answer = message(b"E", refusing.error)
            if refusing.is_fatal:
                self.unanswered.clear()
            self.refused.append(self.refusing.popleft())
        return [*withheld, answer]


# --- Redis -----------------------------------------------------------------------------------------------------------

_SESSION_COMMAND = re.compile(
    "AUTH|HELLO|CLIENT|SELECT|PING|QUIT|RESET|INFO|COMMAND|CONFIG|SCRIPT|FUNCTION|SHUTDOWN|REPLCONF|P?SYNC"
    "|MULTI|DISCARD|(UN)?WATCH|[PS]?(UN)?SUBSCRIBE"
)
_SETUP_COMMAND = re.compile(rb"SELECT|PING|INFO|CONFIG|SCRIPT|FUNCTION|[PS]?SUBSCRIBE", re.IGNORECASE)
"""The commands for a session that a busy Redis refuses."""
_LUA_TOKENS = re.compile(
    r"""(?P<comment> --\[\[.*?\]\] | --[^\n]* ) | (?P<command> call\(\s*['"]\w+['"] )
      | '(?:[^'\\]|\\.)*'? | "(?:[^"\\]|\\.)*"? | \[\[.*?(?:\]\]|\Z)""",
    re.VERBOSE | re.DOTALL,
)
_SCRIPT_CHARS = 80
_SCRIPTS_MAX = 1000
_first_words: dict[str, str] = {}
"""By a script's digest. One connection may load a script, and another one call it."""
_scripts: dict[str, bytes] = {}
"""The sources of these scripts."""
_SET_OPTIONS = (b"NX", b"XX", b"EX", b"PX", b"EXAT", b"PXAT", b"GET", b"KEEPTTL")
_KEY_PREFIX = re.compile(rb"(?:[A-Za-z_]{1,30}:){1,3}")
_KEY_WORD = re.compile(rb"[a-z_{}.-]{2,30}")
_SIZE = re.compile(rb"(\d{1,8})\r\n")
_PARTIAL_SIZE = re.compile(rb"\d{0,8}\r?")
_SCRIPT_ARGUMENTS_MAX = 6
_REFUSED = re.compile(
    rb"-ERR unknown command .%s[^\r]*|-(EXECABORT Transaction discarded because of: )wrong number[^\r]*" % INVALID
)
_BUSY = rb"-\1BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."


def command_name(words: list[bytes]) -> str:
    """Return a Redis command with its key's prefix or its script's digest; empty if it only sets up a session."""
    command = words[0][:NAME_CHARS_MAX].decode(errors="replace").upper()
    if _SESSION_COMMAND.fullmatch(command):
        return ""
    if len(words) == 1:
        return command

    if command.startswith(("EVAL", "FCALL")):
        script = _digest(words[1]) if command in ("EVAL", "EVAL_RO") else words[1][:40].decode(errors="replace")
        # One script may serve several operations, which then often differ in the number of arguments.
        return f"{command} {script}" + " ?" * min(len(words[3:]), _SCRIPT_ARGUMENTS_MAX)

    prefix = _KEY_PREFIX.match(words[1])
    key = f"{prefix[0].decode()}?" if prefix else "?"
    options = [word.decode() for word in map(bytes.upper, words[3:]) if command == "SET" and word in _SET_OPTIONS]
    name = " ".join([command, key, *options])

    # `LPUSH ready` and `LPUSH dead` are different statements. The keys and ids of workloads all have digits.
    after_prefix = words[1][len(key) - 1 :]
    segments = after_prefix.split(b":")
    constants = [segment for segment in segments if _KEY_WORD.fullmatch(segment)]
    return f"{name} #{_digest(b':'.join(constants))}" if constants else name


def titled(statement: str) -> str:
    """Return a statement's name for people: that of a Redis script ends with the script's first words."""
    script = re.search(r"EVAL\w* ([0-9a-f]{8})", statement)
    words = _first_words.get(script[1]) if script else None
    return f"{statement} ({words})" if words else statement


def _note_script(words: list[bytes]) -> None:
    """Remember the first words of the script in a command, without its comments and strings."""
    command = [word.upper() for word in words[:2]]
    if len(words) < 3 or not (command == [b"SCRIPT", b"LOAD"] or command[0] in (b"EVAL", b"EVAL_RO")):
        return

    script = words[2] if command[0] == b"SCRIPT" else words[1]
    digest = _digest(script)
    if digest not in _first_words and len(_first_words) < _SCRIPTS_MAX:
        _scripts[digest] = script[:SQL_BYTES_MAX]
        source = _scripts[digest].decode(errors="replace")
        code = _LUA_TOKENS.sub(lambda token: token["command"] or (" " if token["comment"] else "?"), source)
        line = " ".join(code.split())
        _first_words[digest] = line[:_SCRIPT_CHARS] + ("…" if line[_SCRIPT_CHARS:] else "")


class RedisDialect(Dialect):
    """Redis's commands, in RESP2 and RESP3, or inline.

    A refused command gets BUSY, as while another client's script runs. Unlike OOM, that can also hit reads and deletes.
    """

    def __init__(self) -> None:
        super().__init__()
        # A long command arrives in many pieces. These are its complete words so far, and where they end.
        self._words: list[bytes] = []
        self._words_end = 0

    def _next_request(self) -> DatabaseRequest | None:
        if self.unsent[:1].isalpha():
            return self._next_inline()
        header = self._size_at(0, b"*")
        if header is None:
            return None
        count, end = header

        words = self._words
        end = self._words_end if words else end
        while len(words) < count:
            header = self._size_at(end, b"$")
            if header is None:
                return None
            size, start = header
            end = start + size + 2
            if end > len(self.unsent):
                return None
            words.append(bytes(self.unsent[start : start + size]))
            self._words_end = end
        self._words = []
        return self._request(words, end)

    def _next_inline(self) -> DatabaseRequest | None:
        end = self.unsent.find(b"\n", 0, INLINE_BYTES_MAX) + 1
        if end:
            words = shlex.split(self.unsent[:end].decode("latin-1"))
            return self._request([word.encode("latin-1") for word in words], end)
        if len(self.unsent) >= INLINE_BYTES_MAX:
            raise ValueError("no inline command")
        return None

    def _request(self, words: list[bytes], end: int) -> DatabaseRequest:
        """Return the request that ends at `end` of the unsent bytes."""
        _note_script(words)
        setup = words[0].decode().upper() if words and _SETUP_COMMAND.fullmatch(words[0]) else ""
        statement = command_name(words) if words else ""
        commits = statement == "EXEC"
        # An EXEC with an argument discards the transaction, as a refused EXEC does.
        refusal = (b"*2\r\n$4\r\nEXEC\r\n" if commits else b"*1\r\n") + b"$%d\r\n%s\r\n" % (len(INVALID), INVALID)
        name = self._name_in_context(statement, commits=commits)
        script = b""
        if statement.startswith("EVAL") and len(words) > 1:
            is_stored = statement.startswith("EVALSHA")
            script = _scripts.get(words[1][:8].decode(errors="replace").lower(), b"") if is_stored else words[1]
        content = RedisContent(words, script)
        return DatabaseRequest(bytes(self.unsent[:end]), name, refusal, setup=setup, content=content)

    def _size_at(self, start: int, sign: bytes) -> tuple[int, int] | None:
        """Return the number in a line such as "$5", and where the line ends; None if it is incomplete."""
        if self.unsent[start : start + 1] not in (sign, b""):
            raise ValueError("no array of strings")
        if line := _SIZE.match(self.unsent, start + 1):
            return int(line[1]), line.end()
        if _PARTIAL_SIZE.fullmatch(self.unsent, start + 1):
            return None
        raise ValueError("no size")

    def answers(self, data: bytes) -> bytes:
        """Return what the replica gets: the database's bytes, with BUSY in place of the errors for our refusals."""
        if not self.refusing:
            return data

        # Every answer ends with a line break, so a complete answer is never held back.
        self.unanswered += data
        lines = _take(self.unanswered, self.unanswered.rfind(b"\n") + 1)
        lines, count = _REFUSED.subn(_BUSY, lines, len(self.refusing))
        for _ in range(count):
            self.refused.append(self.refusing.popleft())
        if not self.refusing:
            lines += _take(self.unanswered, len(self.unanswered))
        return lines
