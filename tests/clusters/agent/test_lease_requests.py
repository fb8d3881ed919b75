"""Which requests name the lease, and which lines of a log leave their node."""

import hashlib

import pytest

from kingslayer.clusters.agent.dialects import Postgres, RedisDialect, message
from kingslayer.clusters.agent.log_filter import matching_lines

STARTUP = b"\0\0\0\x09\0\x03\0\0\0"


def redis(*words):
    data = b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)
    (request,) = RedisDialect().requests(data)
    return request


@pytest.mark.parametrize(
    ("words", "key", "is_named"),
    [
        ([b"SET", b"lease", b"n1"], "lease", True),
        ([b"SET", b"app:lease:7", b"n1"], "lease", True),
        ([b"EVALSHA", b"0" * 40, b"1", b"rq:lock:default"], "rq:lock:", True),
        ([b"SET", b"release", b"n1"], "lease", False),
        ([b"SET", b"lease_log", b"n1"], "lease", False),
        ([b"SET", b"axb", b"n1"], "a.b", False),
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


def test_only_whole_matching_lines_leave_the_node():
    piece = b"noise\njob 1\njob 2job 3\njob 1\njob 4"
    found = matching_lines(piece, 100, [r"^job \d"], restarts=[100 + piece.index(b"job 3")])
    assert found == {"lines": ["job 1", "job 1"], "offset": 100 + piece.index(b"job 4")}
