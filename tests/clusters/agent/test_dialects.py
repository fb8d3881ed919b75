"""The parsers of PostgreSQL's and Redis's protocols."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.clusters.agent.dialects import (
    INVALID,
    Postgres,
    RedisDialect,
    command_name,
    dialect_of,
    message,
    sql_name,
)

START = message(b"", b"\0\3\0\0user\0me\0\0")
ASKS_FOR_TLS = message(b"", b"\x04\xd2\x16\x2f")
SIZES = st.integers(1, 40)


def command(words):
    """Return a Redis command as a driver sends it."""
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def pieces(data, size):
    """Return the data as the network may deliver it."""
    return [data[at : at + size] for at in range(0, len(data), size)]


def parsed(dialect, data, size):
    """Return the requests in data that arrives in pieces."""
    return [request for piece in pieces(data, size) for request in dialect.requests(piece)]


WORDS = st.lists(st.binary() | st.sampled_from([b"", b"SET", b"EVAL", b"EVALSHA", b"EXEC", b"COMMIT", b"E'\\", b"$a$"]))
MESSAGES = st.builds(message, st.sampled_from(pieces(b"QPBECSZd", 1)), WORDS.map(b"\0".join))
COMMANDS = WORDS.map(command)
NOISE = st.lists(MESSAGES | COMMANDS | st.binary() | st.sampled_from([b"*", b"$", b"-1", b"N"])).map(b"".join)


@given(st.sampled_from([b"", START, ASKS_FOR_TLS, b"*1\r\n"]), NOISE, NOISE, SIZES)
def test_any_bytes_pass_unchanged(start, requests, answers, size):
    """No input raises an error or is changed, and a parser that has given up holds no request back."""
    dialect = dialect_of(start + requests)
    sent = b"".join(request.data for request in parsed(dialect, start + requests, size))
    assert sent + dialect.unsent == start + requests
    assert dialect.is_parsed or not dialect.unsent
    assert b"".join(map(dialect.answers, pieces(answers, size))) + dialect.unanswered == answers


@given(st.lists(MESSAGES).map(lambda rest: [START, *rest]) | st.lists(COMMANDS, min_size=1), SIZES)
def test_packet_boundaries_do_not_matter(messages, size):
    """Each complete message is one request, however it is split."""
    data = b"".join(messages)
    found = parsed(dialect_of(data), data, size)
    assert [request.data for request in found] == messages
    assert found == dialect_of(data).requests(data)


@given(st.text(), st.lists(st.integers(), min_size=1))
def test_a_name_has_no_values(text, numbers):
    """Strings, numbers, comments and the length of a list leave no trace."""
    quoted = text.replace("'", "''")
    sql = f"SELECT t1.a /* 7 */ FROM t1 WHERE b = '1{quoted}' AND c IN ({str(numbers)[1:-1]}) AND d = $x$it's$x$;"
    assert sql_name(sql.encode()) == "SELECT t1.a FROM t1 WHERE b = ? AND c IN (?) AND d = ?"
    assert command_name([b"set", b"lock:1" + text.replace(":", ":2").encode(), text.encode(), b"nx"]) == "SET lock:? NX"


def test_constants_tell_statements_apart():
    """Two updates to different states have different names, which do not show the states."""
    done = sql_name(b"UPDATE t SET state = 'done'")
    assert done != sql_name(b"UPDATE t SET state = 'queued'")
    assert "done" not in done


@pytest.mark.parametrize("key", [b"%s", b"bull:q:%s", b"{q}:%s", b"lock:42:%s"])
def test_the_words_of_a_key_tell_commands_apart(key):
    """A rare push to the dead tasks is hit as surely as a frequent one to the ready tasks."""
    assert command_name([b"LPUSH", key % b"ready"]) != command_name([b"LPUSH", key % b"dead"])


@pytest.mark.parametrize("sql", [b'LISTEN "lock %s"', b"NOTIFY lock_%s", b"FETCH 5 FROM c_%s"])
def test_channels_and_cursors_are_values(sql):
    """A service may have one for each key."""
    assert sql_name(sql % b"a") == sql_name(sql % b"b")


@pytest.mark.parametrize(("answer", "is_parsed"), [(b"N", True), (b"S", False)])
def test_tls_ends_the_parsing(answer, is_parsed):
    """A connection is parsed only if the database declines encryption."""
    dialect = Postgres()
    dialect.requests(ASKS_FOR_TLS)
    assert dialect.answers(answer) == answer
    assert bool(dialect.requests(START + message(b"Q", b"SELECT 1\0"))[-1].statement) == is_parsed


@given(SIZES)
def test_a_split_error_is_replaced(size):
    """The replica never sees the name of the invalid command."""
    dialect = RedisDialect()
    dialect.refusing += dialect.requests(2 * command([b"GET", b"a"]))
    answers = b":1\r\n-ERR unknown command '%s', with args\r\n:2\r\n" % INVALID * 2
    lines = b"".join(map(dialect.answers, pieces(answers, size))).splitlines()
    assert [line.split()[0] for line in lines] == [b":1", b"-BUSY", b":2"] * 2


def test_a_refusal_that_a_failed_pipeline_skips_is_forgotten():
    """Otherwise no later fault would hit the connection. The end of an earlier round trip does not count."""
    dialect = Postgres()
    pipeline = message(b"P", b"\0DELETE FROM t\0") + message(b"B", b"\0\0") + message(b"E", b"\0") + message(b"S", b"")
    dialect.refusing.append(dialect.requests(START + message(b"Q", b"SELECT 1\0") + pipeline)[-2])
    dialect.answers(2 * message(b"Z", b"I"))
    assert dialect.refusing
    dialect.answers(message(b"E", b"C23505\0\0") + message(b"Z", b"I"))
    assert not dialect.refusing
    assert not dialect.refused


def test_a_value_after_a_nested_comment_is_no_part_of_a_name():
    assert sql_name(b"SELECT /* a /* b */ it's */ 'Private 1'") == "SELECT ?"


def test_a_long_command_in_many_pieces_is_parsed_once():
    class Counting(RedisDialect):
        steps = 0

        def _size_at(self, start, sign):
            self.steps += 1
            return super()._size_at(start, sign)

    command = b"*6000\r\n" + b"$3\r\nDEL\r\n" * 6000
    parser = Counting()
    requests = [request for at in range(0, len(command), 500) for request in parser.requests(command[at : at + 500])]
    assert [request.data for request in requests] == [command]
    assert parser.steps < 7000


def test_an_inline_command_is_read_only_on_the_port_of_redis():
    line = b'SET "lock:a" me NX PX 3000\r\n'
    dialect = dialect_of(line, 6379)
    assert dialect.requests(line[:9]) == []
    assert [(request.data, request.statement) for request in dialect.requests(line[9:])] == [(line, "SET lock:? NX PX")]
    assert [request.statement for request in dialect_of(line, 11211).requests(line)] == [""]
