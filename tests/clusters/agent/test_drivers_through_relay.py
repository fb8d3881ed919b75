"""Real drivers and real databases, with the relay of the fault `statement` between them."""

import asyncio
import shutil
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import asyncpg
import psycopg
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from kingslayer.clusters.agent.dialects import INVALID, message
from tests.source import ROOT
from tests.support.real.relayed_databases import HOST, Relayed, postgres_server, redis_server, wait_for

pytestmark = pytest.mark.real

INSERT = "INSERT INTO t VALUES (?)"
DELETE = "DELETE FROM t"


def url(port):
    """Return the address of PostgreSQL at a port."""
    return f"postgresql://postgres@{HOST}:{port}/postgres"


def rows(connection):
    """Return the numbers in the table."""
    return [number for (number,) in connection.execute("SELECT n FROM t ORDER BY n")]


@pytest.fixture(scope="module")
def postgres_port():
    with postgres_server() as port:
        yield port


@pytest.fixture
def direct(postgres_port):
    with psycopg.connect(url(postgres_port), autocommit=True) as connection:
        connection.execute("DROP TABLE IF EXISTS t; CREATE TABLE t (n int)")
        yield connection


@pytest.fixture
def relay(postgres_port, direct):
    with Relayed(postgres_port) as relayed:
        yield relayed
    assert not relayed.has_unparsed


@pytest.fixture
def connection(relay):
    connection = psycopg.connect(url(relay.port), autocommit=True)
    yield connection
    connection.close()


def test_psycopg_works_through_the_relay(relay, connection, direct):
    """Prepared statements, pipelines, COPY, large values and notifications arrive."""
    with connection.pipeline():
        for number in range(3):
            connection.execute("INSERT INTO t VALUES (%s)", [number], prepare=True)
    with connection.cursor().copy("COPY t FROM STDIN") as copy:
        copy.write_row([3])
    assert rows(connection) == [0, 1, 2, 3]
    assert INSERT in relay.statements

    large = "x" * 10_000_000
    assert connection.execute("SELECT %s", [large]).fetchone() == (large,)
    connection.execute("LISTEN news")
    direct.execute("NOTIFY news, 'hello'")
    assert [note.payload for note in connection.notifies(timeout=60, stop_after=1)] == ["hello"]


@pytest.mark.parametrize("prepare", [False, True])
def test_a_refusal_aborts_the_transaction(prepare, relay, connection):
    """A commit after the ignored error stores nothing, and the session lives on."""
    relay.arm("refuse", DELETE)
    connection.execute("BEGIN; INSERT INTO t VALUES (1)")
    with pytest.raises(psycopg.errors.QueryCanceled):
        connection.execute(DELETE, prepare=prepare)
    assert connection.execute("COMMIT").statusmessage == "ROLLBACK"
    assert rows(connection) == []
    assert relay.hits == [(HOST, DELETE)]


@pytest.mark.parametrize(("action", "state", "stored"), [("refuse", "57P01", []), ("lose", None, [1])])
def test_a_commit_fails(action, state, stored, relay, connection, direct):
    """A refused commit stores nothing, and one whose answer is lost stores everything."""
    relay.arm(action, f"COMMIT after {INSERT}")
    with pytest.raises(psycopg.OperationalError) as error, connection.transaction():
        connection.execute("INSERT INTO t VALUES (1)")
    assert error.value.sqlstate == state
    assert rows(direct) == stored


def test_a_delayed_statement_is_overtaken(relay, connection, direct):
    """A delayed DELETE deletes a row that was inserted after it was sent."""
    relay.arm("delay", DELETE)
    with ThreadPoolExecutor() as pool:
        deleting = pool.submit(connection.execute, DELETE)
        wait_for(lambda: relay.hits)
        direct.execute("INSERT INTO t VALUES (1)")
        relay.arm()
        assert deleting.result().rowcount == 1


def test_a_delayed_query_with_parameters_is_overtaken(relay, connection, direct):
    """Its Bind waits, too, so it sees a row that was inserted after it was sent."""
    relay.arm("delay", "SELECT n FROM t WHERE n = ?")
    with ThreadPoolExecutor() as pool:
        reading = pool.submit(connection.execute, "SELECT n FROM t WHERE n = %s", [1])
        wait_for(lambda: relay.hits)
        direct.execute("INSERT INTO t VALUES (1)")
        relay.arm()
        assert reading.result().fetchall() == [(1,)]


@pytest.mark.parametrize("leaves_open", [False, True])
def test_a_vanished_session_keeps_its_lock(leaves_open, relay, connection, direct):
    """The lock outlasts the replica. The heal frees it, or else the database's unanswered keepalives do."""

    def is_free():
        return direct.execute("SELECT pg_try_advisory_xact_lock(1)").fetchone()[0]

    if leaves_open:
        connection.execute("SET tcp_keepalives_idle = 1; SET tcp_keepalives_interval = 1; SET tcp_keepalives_count = 1")
    connection.execute("SELECT pg_advisory_lock(1)")
    relay.arm("vanish", DELETE, leaves_open=leaves_open)
    connection.pgconn.send_query(DELETE.encode())
    wait_for(lambda: relay.hits)
    connection.close()
    assert leaves_open or not is_free()

    relay.arm()
    wait_for(is_free)
    assert len(relay.sessions) == leaves_open


def test_asyncpg_works_through_the_relay(relay, direct):
    """A refusal undoes a whole pipeline. The prepared statement and notifications work afterwards."""

    async def use():
        connection = await asyncpg.connect(url(relay.port))
        notes = asyncio.Queue()
        await connection.add_listener("news", lambda *note: notes.put_nowait(note[-1]))
        insert = await connection.prepare("INSERT INTO t VALUES ($1)")
        relay.arm("refuse", INSERT)
        with pytest.raises(asyncpg.QueryCanceledError):
            await insert.executemany([[1], [2]])

        relay.arm()
        await insert.executemany([[3], [4]])
        direct.execute("NOTIFY news, 'hello'")
        assert await asyncio.wait_for(notes.get(), 60) == "hello"
        await connection.close()

    asyncio.run(use())
    assert rows(direct) == [3, 4]


@pytest.mark.soak
@pytest.mark.skipif(not shutil.which("cargo"), reason="Rust is not installed")
def test_tokio_postgres_works_through_the_relay(relay, direct, tmp_path):
    """Of three pipelined, prepared statements only the refused one fails, and a notification arrives."""
    project = shutil.copytree(ROOT / "tests/support/real/rust_driver", tmp_path / "driver")
    relay.arm("refuse", DELETE)
    subprocess.run(["cargo", "run", "--quiet", url(relay.port)], cwd=project, check=True)
    assert rows(direct) == [1, 2]


@pytest.fixture(params=[2, 3], ids=["RESP2", "RESP3"])
def over_redis(request):
    with redis_server() as port, Relayed(port) as relay:
        with redis.Redis(HOST, relay.port, protocol=request.param, retry=Retry(NoBackoff(), 0)) as client:
            yield relay, client
        assert not relay.has_unparsed


def test_redis_py_works_through_the_relay(over_redis):
    """Loaded scripts and subscriptions work. A refusal spares the rest of a pipeline, and a lost answer has acted."""
    relay, client = over_redis
    assert client.register_script("return ARGV[1]")(args=["a"]) == b"a"
    with client.pubsub() as listener:
        listener.subscribe("news")
        assert listener.get_message(timeout=60)["type"] == "subscribe"
        client.publish("news", "hello")
        assert listener.get_message(timeout=60)["data"] == b"hello"

    relay.arm("refuse", "DEL ?")
    answers = client.pipeline(transaction=False).incr("a").delete("a").incr("a").execute(raise_on_error=False)
    assert [str(answer).split()[0] for answer in answers] == ["1", "BUSY", "2"]
    relay.arm("lose", "DEL ?")
    with pytest.raises(redis.ConnectionError):
        client.delete("a")
    assert client.get("a") is None


@pytest.mark.parametrize("statement", ["DEL ?", "EXEC after DEL ?"])
def test_a_refusal_discards_a_redis_transaction(statement, over_redis):
    """None of its commands has an effect, and the session has left the transaction."""
    relay, client = over_redis
    relay.arm("refuse", statement)
    with pytest.raises(redis.ResponseError, match="BUSY"):
        client.pipeline().incr("a").delete("b").execute()
    assert client.get("a") is None


@pytest.mark.parametrize(
    ("before", "statement", "state"),
    [
        ("BEGIN ISOLATION LEVEL SERIALIZABLE", "SELECT n FROM t", "40001"),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE", "SELECT now()", None),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY DEFERRABLE", "SELECT n FROM t", None),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE; COMMIT", DELETE, None),
        ("BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT n FROM t", None),
        ("SET default_transaction_isolation = 'repeatable read'", DELETE, "40001"),
        ("BEGIN", DELETE, None),
        ("BEGIN; CREATE TABLE u (n int); UPDATE u SET n = 1; DROP TABLE u", DELETE, "40P01"),
        ("BEGIN; UPDATE t SET n = 1", "SELECT n FROM t FOR UPDATE SKIP LOCKED", None),
        ("UPDATE t SET n = 1", DELETE, None),
    ],
)
def test_a_conflict_comes_only_where_postgres_could_give_one(before, statement, state, relay, connection):
    connection.execute(before)
    relay.arm("conflict", statement)
    try:
        connection.execute(statement)
    except psycopg.Error as error:
        found = error.sqlstate
    else:
        found = None
    assert found == state


def test_a_level_in_the_options_of_a_connection_gets_conflicts(relay, monkeypatch):
    """The manual advises this where the level is the default of the server, which the relay does not see."""
    monkeypatch.setenv("PGOPTIONS", "-c default_transaction_isolation=serializable")
    with psycopg.connect(url(relay.port), autocommit=True) as connection:
        relay.arm("conflict", DELETE)
        with pytest.raises(psycopg.errors.SerializationFailure):
            connection.execute(DELETE)


@pytest.mark.parametrize("prepare", [False, True])
def test_a_conflict_at_a_commit_ends_the_transaction_but_not_the_session(prepare, relay, connection):
    connection.execute("BEGIN ISOLATION LEVEL SERIALIZABLE")
    connection.execute("INSERT INTO t VALUES (1)")
    relay.arm("conflict", f"COMMIT after {INSERT}")
    with pytest.raises(psycopg.errors.SerializationFailure):
        connection.execute("COMMIT", prepare=prepare)
    assert connection.info.transaction_status is psycopg.pq.TransactionStatus.IDLE
    assert rows(connection) == []


def test_a_hit_names_a_loaded_script_by_its_first_words(over_redis):
    """Its strings may be values, so they are left out."""
    relay, client = over_redis
    digest = client.script_load("-- a comment\nreturn redis.call('get', 'private')")
    relay.arm("refuse", f"EVALSHA {digest}")
    with pytest.raises(redis.ResponseError):
        client.evalsha(digest, 0)
    assert [hit["statement"] for hit in relay.list_strikes()] == [f"EVALSHA {digest} (return redis.call('get', ?))"]


def test_each_request_of_a_redis_pipeline_that_names_the_lease_is_refused(over_redis):
    relay, client = over_redis
    relay.arm_at_lease("refuse", "leader")
    pipeline = client.pipeline(transaction=False).set("leader", "n1").incr("a").pexpire("leader", 60_000).incr("a")
    assert [str(answer).split()[0] for answer in pipeline.execute(raise_on_error=False)] == ["BUSY", "1", "BUSY", "2"]
    assert len(relay.hits) == 2

    with pytest.raises(redis.ResponseError, match="BUSY"):
        client.pipeline().set("leader", "n1").incr("a").pexpire("leader", 60_000).execute()
    assert len(relay.hits) == 4
    assert client.get("a") == b"2"


def test_each_round_trip_of_a_postgres_pipeline_that_names_the_lease_is_refused(relay, direct):
    """PostgreSQL skips what follows an error in the same round trip, so that is no hit."""
    relay.arm_at_lease("refuse", "4242")
    with socket.create_connection((HOST, relay.port)) as link, link.makefile("rb") as answers:

        def until_ready():
            kinds = b""
            while not kinds.endswith(b"Z"):
                header = answers.read(5)
                assert INVALID not in answers.read(int.from_bytes(header[1:], "big") - 4)
                kinds += header[:1]
            return kinds

        def insert(number):
            parse = message(b"P", b"\0INSERT INTO t VALUES (%d)\0\0\0" % number)
            return parse + message(b"B", bytes(8)) + message(b"E", bytes(5))

        link.sendall(message(b"", b"\0\3\0\0user\0postgres\0\0"))
        until_ready()
        round_trips = [2 * insert(4242), insert(1), insert(4242)]
        link.sendall(b"".join(round_trip + message(b"S", b"") for round_trip in round_trips))
        assert [b"E" in until_ready() for _ in round_trips] == [True, False, True]
    assert rows(direct) == [1]
    assert len(relay.hits) == 2


def test_drivers_name_an_advisory_lock_by_its_id(relay, connection):
    async def lock_with_asyncpg():
        session = await asyncpg.connect(url(relay.port))
        with pytest.raises(asyncpg.QueryCanceledError):
            await session.fetchval("SELECT pg_try_advisory_lock($1)", 4242)
        await session.close()

    connection.execute("PREPARE campaign AS SELECT pg_try_advisory_lock(4242)")
    relay.arm_at_lease("refuse", "4242")
    asyncio.run(lock_with_asyncpg())
    with pytest.raises(psycopg.errors.QueryCanceled):
        connection.execute("SELECT pg_try_advisory_lock(%s, %s)", [7, 4242])
    with pytest.raises(psycopg.errors.QueryCanceled):
        connection.execute("EXECUTE campaign")
    assert connection.execute("SELECT pg_try_advisory_xact_lock(%s)", [4243]).fetchone() == (True,)
