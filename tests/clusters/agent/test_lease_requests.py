"""Which requests name the lease, and which lines of a log leave their node."""

import hashlib
import selectors
import struct

import pytest

from kingslayer.clusters.agent.dialects import Postgres, RedisDialect, dialect_of, message
from kingslayer.clusters.agent.log_filter import matching_lines
from kingslayer.clusters.agent.statement_relay import STATEMENTS_MAX, StatementAim, StatementRelay

STARTUP = b"\0\0\0\x09\0\x03\0\0\0"
EXECUTE = message(b"E", bytes(5))


def redis(*words):
    data = b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)
    (request,) = RedisDialect().requests(data)
    return request


def query(sql):
    return message(b"Q", sql + b"\0")


def bind(statement, *values, portal=b""):
    """Return a Bind message whose values are all binary."""
    fields = b"".join(struct.pack(">i", len(value)) + value for value in values)
    return message(b"B", b"%s\0%s\0" % (portal, statement) + struct.pack(">3H", 1, 1, len(values)) + fields)


def postgres(*messages):
    """Return the last request of a session whose bytes arrive one by one."""
    dialect = Postgres()
    return [request for byte in b"".join([STARTUP, *messages]) for request in dialect.requests(bytes([byte]))][-1]


@pytest.fixture
def relay():
    relay = StatementRelay(selectors.PollSelector(), "127.0.0.1", target_of=None)
    relay.take_aim(StatementAim("refuse", ["n1"], naming="leader"))
    yield relay
    relay.close()


@pytest.mark.parametrize(
    ("words", "key", "is_named"),
    [
        ([b"SET", b"lease", b"n1"], "lease", True),
        ([b"SET", b"app:lease:7", b"n1"], "lease", True),
        ([b"EVALSHA", b"0" * 40, b"1", b"rq:lock:default"], "rq:lock:", True),
        ([b"SET", b"release", b"n1"], "lease", False),
        ([b"SET", b"lease_log", b"n1"], "lease", False),
        ([b"SET", b"axb", b"n1"], "a.b", False),
        ([b"SET", b"lease", b"n1"], "set  lease", True),
        ([b"SET", b"lease", b"n1"], "3", False),
    ],
)
def test_a_command_names_a_key_as_a_whole_word(words, key, is_named):
    assert redis(*words).names(key) == is_named


def test_a_stored_script_names_the_keys_in_its_source():
    script = b"return redis.call('pexpire', 'my-leader', 2000)"
    redis(b"SCRIPT", b"LOAD", script)
    assert redis(b"EVALSHA", hashlib.sha1(script).hexdigest().encode(), b"0").names("my-leader")


@pytest.mark.parametrize(("key", "is_named"), [("leaders", True), ("scheduler", True), ("jobs", False)])
def test_a_prepared_statement_names_its_table_and_its_values(key, is_named):
    dialect = Postgres()
    dialect.requests(STARTUP + message(b"P", b"s\0UPDATE public.leaders SET at = now() WHERE name = $1\0\0\0"))
    value = b"scheduler:" + b"x" * 55  # its length is the code of the letter A
    bind = message(b"B", b"\0s\0\0\0\0\x01" + len(value).to_bytes(4, "big") + value + b"\0\0")
    *_, execution = dialect.requests(bind + message(b"E", bytes(5)))
    assert execution.names(key) == is_named


@pytest.mark.parametrize(
    ("form", "numbers", "key", "is_named"),
    [
        (">q", [4242], "4242", True),
        (">q", [-(2**40)], "-1099511627776", True),
        (">i", [4242], "4242", True),
        (">h", [4242], "4242", True),
        (">i", [7, 42], "42", True),
        (">i", [7, 42], "7,42", True),
        (">i", [7, 43], "7, 42", False),
        (">q", [42420], "4242", False),
        (">q", [4242], "1", False),
    ],
)
def test_an_advisory_lock_is_named_by_the_numbers_that_are_bound_in_binary(form, numbers, key, is_named):
    parse = message(b"P", b"\0SELECT pg_try_advisory_lock($1)\0\0\0")
    values = [struct.pack(form, number) for number in numbers]
    assert postgres(parse, bind(b"", *values), EXECUTE).names(key) == is_named


def test_each_portal_has_its_own_values():
    parse = message(b"P", b"\0SELECT renew($1)\0\0\0")
    execution = postgres(parse, bind(b"", b"leader"), bind(b"", b"other", portal=b"p"), EXECUTE)
    assert (execution.names("leader"), execution.names("other")) == (True, False)


@pytest.mark.parametrize(
    ("messages", "is_named"),
    [
        ([query(b"execute RENEW('n1')")], True),
        ([query(b"BEGIN; /* now */ EXECUTE renew; COMMIT")], True),
        ([bind(b"renew", b"n1"), EXECUTE], True),
        ([query(b'EXECUTE "Work"')], False),
        ([query(b"DEALLOCATE renew; PREPARE renew AS SELECT 1"), query(b"EXECUTE renew")], False),
    ],
)
def test_execute_names_what_its_prepare_has_named(messages, is_named):
    prepare = b"""PREPARE "Work" AS SELECT 1; PREPARE Renew (text) AS UPDATE t SET a = ';' WHERE name = 'leader'"""
    assert postgres(query(prepare), *messages).names("leader") == is_named


@pytest.mark.parametrize(("first", "port", "kind"), [(b"*", 6379, RedisDialect), (STARTUP[:4], 5432, Postgres)])
def test_a_short_first_packet_is_read_by_its_port(first, port, kind):
    assert isinstance(dialect_of(first, port), kind)


def test_the_lease_is_hit_after_more_statements_than_the_relay_lists(relay):
    for number in range(STATEMENTS_MAX + 1):
        assert not relay.visit("n1", postgres(query(b"DELETE FROM t%d" % number)))

    renewal = postgres(query(b"UPDATE leader SET at = now()"))
    assert relay.visit("n1", renewal)
    relay.count(relay.strike("n1", renewal.statement))
    assert relay.hits == [("n1", renewal.statement)]
    assert (relay.report()["is_full"], relay.report()["has_unparsed"]) == (True, False)


@pytest.mark.parametrize(
    ("sql", "is_hit"),
    [
        (b"INSERT INTO jobs (leader) VALUES ('n1')", False),
        (b"INSERT INTO jobs SELECT who FROM leader FOR UPDATE", False),
        (b"SELECT id FROM jobs WHERE leader = 'n1'", False),
        (b'SELECT who FROM public."leader" FOR UPDATE SKIP LOCKED', True),
        (b"INSERT INTO leader VALUES (1) ON CONFLICT (id) DO UPDATE SET at = now()", True),
        (b"WITH l AS (UPDATE leader SET at = now()) INSERT INTO terms VALUES (1)", True),
        (b"SELECT renew('leader')", True),
    ],
)
def test_sql_about_other_tables_passes_if_the_key_names_a_table(sql, is_hit, relay):
    assert not relay.visit("n2", postgres(query(b"UPDATE leader SET who = 'n2'")))
    assert relay.visit("n1", postgres(query(sql))) == is_hit


def test_a_key_that_names_no_table_is_hit_in_each_table(relay):
    assert relay.visit("n1", postgres(query(b"UPDATE locks SET at = now() WHERE name = 'leader'")))


@pytest.mark.parametrize(
    ("words", "is_hit"),
    [
        ([b"RPUSH", b"jobs", b"leader"], False),
        ([b"EVAL", b"redis.call('get', KEYS[1]) redis.call('rpush', KEYS[2], 1)", b"2", b"leader", b"jobs"], False),
        ([b"EVAL", b"redis.call('set', KEYS[1], 1) redis.call('incr', 'term')", b"1", b"app:leader"], True),
        ([b"EVAL", b"local key = 'leader' redis.call('set', key, 1) redis.call('incr', 'term')", b"0"], True),
        ([b"EVALSHA", b"f" * 40, b"2", b"term", b"leader"], True),
    ],
)
def test_commands_about_other_keys_pass_if_the_key_names_one(words, is_hit, relay):
    assert relay.visit("n1", redis(b"SET", b"leader", b"n1", b"NX"))
    assert relay.visit("n1", redis(*words)) == is_hit


def test_only_whole_matching_lines_leave_the_node():
    piece = b"noise\njob 1\njob 2job 3\njob 1\njob 4"
    found = matching_lines(piece, 100, [r"^job \d"], restarts=[100 + piece.index(b"job 3")])
    assert found == {"lines": ["job 1", "job 1"], "offset": 100 + piece.index(b"job 4")}
