"""Described HTTP requests against a server with prepared replies: what is sent, and what each reply is taken for."""

from __future__ import annotations

import asyncio
import re

import msgspec
import pytest

from kingslayer.api.errors import ClientError, ContractError, Definite, Indefinite, NotLeader, UsageError
from kingslayer.api.facets import Grant, Leadership
from kingslayer.api.protocols import NodeStatus
from kingslayer.clusters.systems.described import first_calls
from tests.clusters.systems.described.described import NODES, described

REGISTER = """
fail = 503
not_leader = [307, "500 not leader"]
[client.register]
read = { request = "GET /k/{key}", result = "/kvs/0/value", no = 404 }
write = { request = "PUT /k/{key}?v={value}", form = { key = "{key}" } }
cas = { request = "POST /", json = { "{key}" = ["{old}", "{new:text}"] }, no = "200 false", observed = "/seen" }
create = { request = "POST /new", body = "{key:base64} {new}" }
"""
RAW = '[client.register]\nread = "GET /{key}"\nwrite = "PUT /"\ncas = { request = "PUT /", no = "200 false" }'
LOCK = """
fail = 503
[client.lock]
try_acquire = { request = "PUT /{key}/{client}/{ttl_ms}", result = { token = "header:X-Token" }, no = 409 }
extend = { request = "PUT /{grant.id}", json = "{ttl_s}", no = 404 }
release = "DELETE /{grant.key}"
is_held = "GET /{grant.token}"
"""
ELECTION = """
[client.election]
campaign = { request = "PUT /{candidate}", result = { term = "/term", lease = "/session" }, no = 409 }
renew = "PUT /{leadership.lease}"
resign = "DELETE /{leadership.term}"
leader = { request = "GET /{election}", result = { id = "/who:base64", term = "/term" } }
"""
STATUS = f'{RAW}\n[status]\nrequest = "GET /"\nrole = "/state"\nterm = "/term"\nleader = "/lead"\natomic = true\n'


def reply(status: int, body: str = "", head: str = "") -> bytes:
    """Return a reply with its length."""
    return f"HTTP/1.1 {status} X\r\n{head}Content-Length: {len(body)}\r\n\r\n{body}".encode()


@pytest.fixture
def talk(tmp_path):
    """Return `talk(description, use, *replies)`, which returns what `use(system)` did, and the requests."""

    async def main(text, use, replies):
        requests, writers = [], []

        async def serve(reader, writer):
            writers.append(writer)
            while line := await reader.readline():
                size = re.search(rb"Content-Length: (\d+)", await reader.readuntil(b"\r\n\r\n"))[1]
                requests.append((line.partition(b" HTTP/")[0] + b" " + await reader.read(int(size))).decode().strip())
                writer.write(sent := replies[min(len(requests), len(replies)) - 1])
                if b"Content-Length" not in sent:
                    break
            writer.close()

        async with await asyncio.start_server(serve, NODES[0].ip, 0) as server:
            try:
                port = server.sockets[0].getsockname()[1]
                return await use(described(tmp_path, f"[client]\nport = {port}\n{text}")), requests
            finally:
                for writer in writers:
                    writer.close()

    return lambda text, use, *replies: asyncio.run(main(text, use, replies))


def calling(facet, *calls):
    """Return a `use` that makes some calls on one client, and returns the result or the error of each."""

    async def use(system):
        client, results = system.facets[facet](NODES[0], {}), []
        for method, *arguments in calls:
            try:
                given = [each(results) if callable(each) else each for each in arguments]
                results.append(await getattr(client, method)(*given))
            except (Definite, Indefinite, ContractError) as error:
                results.append(error)
        await client.close()
        return results

    return use


def test_values_are_data_in_a_request(talk):
    """A value cannot leave its place in a path, a form or JSON, and keeps its type."""
    key = 'a/b ?&"\r\n'
    calls = ("write", key, "1"), ("cas", key, [1], 2), ("cas", "k", None, "x")
    assert talk(REGISTER, calling("register", *calls), reply(200))[1] == [
        "PUT /k/a%2Fb%20%3F%26%22%0D%0A?v=%221%22 key=a%2Fb+%3F%26%22%0D%0A",
        r'POST / {"a/b ?&\"\r\n":[[1],"2"]}',
        'POST /new aw== "x"',
    ]


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        (reply(200, "true"), type(None)),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n", type(None)),
        (reply(200, "false"), Definite),
        (reply(503), Definite),
        (reply(500, "I am not leader"), NotLeader),
        (reply(500, "leadership lost"), Indefinite),
        (reply(202), Indefinite),
        (reply(302, head="Location: /\r\n"), Indefinite),
        (b"HTTP/1.0 200 OK\r\n\r\nfal", Indefinite),
        (b"", Indefinite),
    ],
)
def test_only_listed_answers_are_certain(sent, expected, talk):
    """An answer that is not listed, or may be cut off, is unknown; and no request is sent again."""
    (result,), requests = talk(REGISTER, calling("register", ("cas", "k", 1, 2)), sent)
    assert (isinstance(result, expected), len(requests)) == (True, 1)


def cas_refused_by(entry):
    return RAW.replace('no = "200 false"', f'ok = "200 done", no = {entry}')


def is_refusal(talk, entry, sent):
    (result,), _ = talk(cas_refused_by(entry), calling("register", ("cas", "k", 1, 2)), sent)
    assert isinstance(result, Definite | Indefinite)
    return isinstance(result, Definite)


@pytest.mark.parametrize(
    ("text", "matching", "others"),
    [
        ('"type":1', ['{"type":1}', '{"a":{"type":12},"type":1}'], ['{"type":101}', '{"type":1.5}', '{"type":1e3}']),
        ("1", ["1", "code 1.", "ERR-1", "E1", "[11,1]"], ["21", "-1", "0.1", "10"]),
        ("4 left", ["4 left"], ["14 left"]),
        ("bus", ["busy"], []),
    ],
)
def test_a_text_never_matches_a_part_of_a_number(text, matching, others, talk):
    assert [body for body in matching + others if is_refusal(talk, f"'200 {text}'", reply(200, body))] == matching


def test_a_number_at_the_end_of_cut_json_may_have_had_more_digits(talk):
    assert not is_refusal(talk, "'200 :1'", b'HTTP/1.0 200 OK\r\n\r\n{"type":1')
    assert is_refusal(talk, "'200 :1'", b"HTTP/1.0 200 OK\r\n\r\ntype:1")


@pytest.mark.parametrize(
    ("fields", "matching", "others"),
    [
        ('"/a" = 1', ['{"a": 1}', '{"a":1.0}'], ['{"a":101}', '{"a":"1"}', '{"a":true}', '{"b":{"a":1}}', "a 1"]),
        ('"/a" = false', ['{"a":false}'], ['{"a":0}', '{"a":null}', "{}"]),
        ('"/a/0" = ["x", 3]', ['{"a":["x"]}', '{"a":[3]}'], ['{"a":["xy"]}', '{"a":[]}']),
        ('"/a" = 1, "/b" = 2', ['{"a":1,"b":2}'], ['{"a":1}', '{"a":1,"b":1}']),
    ],
)
def test_an_entry_compares_fields(fields, matching, others, talk):
    entry = f"[404, {{ status = 200, {fields} }}]"
    assert [body for body in matching + others if is_refusal(talk, entry, reply(200, body))] == matching
    assert not is_refusal(talk, entry, reply(500, matching[0]))


def test_a_field_beats_a_bare_status_unless_the_body_may_be_cut(talk):
    text = RAW.replace('"200 false"', '{ status = 200, "header:X-Code" = 1 }, fail = { status = 200, "/a" = 1 }')
    replies = reply(200, head="X-Code: 1\r\n"), reply(200, '{"a":1}'), reply(200), b'HTTP/1.0 200 OK\r\n\r\n{"a'
    (refused, failed, done, cut), _ = talk(text, calling("register", *[("cas", "k", 1, 2)] * 4), *replies)
    assert (isinstance(refused, Definite), type(failed), done, isinstance(cut, Indefinite)) == (
        True,
        Definite,
        None,
        True,
    )


@pytest.mark.parametrize(
    "entry",
    [
        '{ "/a" = 1 }',
        "{ status = 200, a = 1 }",
        '{ status = 200, "/a" = [] }',
        '{ status = 200, "/a" = { b = 1 } }',
        '{ status = 200, "/a" = 1 }, fail = { "/a" = 1, status = 200 }',
    ],
)
def test_a_wrong_entry_with_fields_is_refused(entry, tmp_path):
    with pytest.raises(UsageError, match="cas"):
        described(tmp_path, f"[client]\nport = 1\n{cas_refused_by(entry)}")


def test_refusals_tell_what_they_know(talk):
    """A refused cas has the value that it saw, if the reply has it, and a redirect names the leader."""
    replies = reply(200, '{"ok":false,"seen":7}'), reply(200, "false"), reply(307, head="Location: http://n2:1/\r\n")
    (seen, blind, moved), _ = talk(REGISTER, calling("register", *[("cas", "k", 1, 2)] * 3), *replies)
    assert (seen.observed, blind.observed, moved.leader) == (7, msgspec.UNSET, "http://n2:1/")


@pytest.mark.parametrize(
    ("text", "sent", "expected"),
    [
        (REGISTER, reply(200, '{"kvs": [{"value": "5"}]}'), "5"),
        (REGISTER, reply(404), None),
        (REGISTER.replace("/0/value", "/0/value:text"), reply(200, '{"kvs": [{"value": "5"}]}'), 5),
        (REGISTER.replace("/0/value", "/0/value:base64"), reply(200, '{"kvs": [{"value": "WzVd"}]}'), [5]),
        (REGISTER.replace("/kvs/0/value", "/{key}:text"), reply(200, '{"k": ""}'), None),
        (RAW, reply(200, "5\n"), 5),
        (RAW, reply(200), None),
        (RAW, b"HTTP/1.0 200 OK\r\n\r\n5", 5),
        (RAW, b"HTTP/1.0 200 OK\r\n\r\n", Indefinite),
        (REGISTER, b'HTTP/1.0 200 OK\r\n\r\n{"kvs": [', Indefinite),
        (REGISTER, reply(200, '{"value": 5}'), ClientError),
        (RAW, reply(200, "<html>"), ClientError),
    ],
)
def test_a_read_is_never_guessed(text, sent, expected, talk):
    """The value is read where it stands. If it is not there, that is no missing key, which would accuse the server."""
    (result,), _ = talk(text, calling("register", ("read", "k")), sent)
    assert (type(result) if isinstance(result, Exception) else result) == expected


def test_a_lock_is_awaited_only_after_a_no(talk):
    """`acquire` tries again while the lock is held, but not after a failure; a no to `extend` is False."""
    replies = reply(409), reply(200, head="X-Token: 7\r\n"), reply(404), reply(503)
    calls = ("acquire", "l", 2 / 3), ("extend", lambda results: results[0], 2.0), ("acquire", "l", 1)
    (grant, extended, failed), requests = talk(LOCK, calling("lock", *calls), *replies)
    assert (grant, extended, type(failed)) == (Grant("l", grant.id, 7), False, Definite)
    assert requests == [*[f"PUT /l/{grant.id}/667"] * 2, f"PUT /{grant.id} 2", f"PUT /l/{grant.id}/1000"]


def test_a_leader_renews_with_its_lease(talk):
    """The lease of a campaign reaches `renew`, and a leader without an id is none."""
    won = Leadership("c1", 4)
    replies = ['{"term": "4", "session": "s9"}', "", '{"who": "YzE=", "term": 4}', '{"who": "", "term": 4}']
    calls = ("campaign", "e", "c1", 1), ("renew", "e", won), ("leader", "e"), ("leader", "e")
    results, requests = talk(ELECTION, calling("election", *calls), *(reply(200, body) for body in replies))
    assert (results, requests[1]) == ([won, True, won, None], "PUT /s9")


@pytest.mark.parametrize(
    ("more", "body", "expected"),
    [
        ("", '{"state": "StateLeader", "term": "3", "lead": "http://127.0.0.1:7"}', ("leader", 3, "n1")),
        ("", '{"state": false, "term": 3}', ("follower", 3, None)),
        ('id = "{index0}"', '{"state": "Follower", "term": 3, "lead": 0}', ("follower", 3, "n1")),
        ('id = "{index}"', '{"state": "Candidate", "term": 3, "lead": 0}', ("candidate", 3, None)),
        ('id = "/me"\nroles = { 2 = "leader" }', '{"state": 2, "term": 3, "lead": 9, "me": 9}', ("leader", 3, "n1")),
        ('roles = { null = "follower" }', '{"term": 3}', ("follower", 3, None)),
        ("", '{"state": "not_leader", "term": 3}', "role"),
        ("", '{"state": "leader", "term": 3, "lead": 1}', "leader 1"),
        ("", '{"state": "leader", "term": "x"}', "term"),
    ],
)
def test_a_status_is_never_guessed(more, body, expected, talk, wording):
    """Usual roles and addresses are understood. A number for the leader, or an odd role, needs a word of the user."""

    async def use(system):
        await system._status.reset(NODES)
        return await system.status(NODES[0])

    if isinstance(expected, str):
        with wording.raises(ContractError, "kingslayer.toml", "[status]", *expected.split()):
            talk(STATUS + more, use, reply(200, body))
    else:
        assert talk(STATUS + more, use, reply(200, body))[0] == NodeStatus(*expected, atomic=True)


@pytest.mark.parametrize(
    ("lead", "role"), [(', "lead": "9"', "leader"), (', "lead": "8"', "follower"), ("", "follower")]
)
def test_without_a_role_the_node_that_names_itself_leads(lead, role, talk):
    """The status of etcd has only the node's own id, and that of its leader."""
    text = f'{RAW}\n[status]\nrequest = "GET /"\nleader = "/lead"\nid = "/me"'
    status, _ = talk(text, lambda system: system.status(NODES[0]), reply(200, f'{{"me": "9"{lead}}}'))
    assert status.role == role


def test_a_wrong_request_is_found_on_the_new_cluster(talk, monkeypatch, wording):
    """A request that never gets a listed answer is an error of the description, before the run can call it stuck."""
    monkeypatch.setattr(first_calls, "PATIENCE_S", 0)

    def use(system):
        return first_calls.require_answers("register", system.facets["register"], NODES[:1], "my.toml")

    with wording.raises(ContractError, "my.toml", "register.write", "405 use POST"):
        talk(RAW, use, reply(200), reply(405, "use POST"))


@pytest.mark.parametrize("origin", ["http://127.0.0.1:1/", "/", ""])
def test_a_grant_may_be_a_link(talk, origin):
    """The client stays with its node, and does not escape the link again."""
    lock = """[client.lock]
    acquire = { request = "POST /{key}/{ttl_s}", result = { id = "header:Location" } }
    release = "DELETE {grant.id}?key={grant.key}"
    """
    use = calling("lock", ("acquire", "a/b", 1), ("release", lambda results: results[0]))
    _, requests = talk(lock, use, reply(201, head=f"Location: {origin}locks/a%2Fb/7\r\n"))
    assert requests[1] == "DELETE /locks/a%2Fb/7?key=a%2Fb"


def test_hex_has_only_letters_and_digits(talk):
    """A result can be decoded, too."""
    use = calling("election", ("leader", "a -"))
    text = ELECTION.replace("base64", "hex").replace("{election}", "{election:hex}")
    assert talk(text, use, reply(200, '{"who": "622f", "term": 1}')) == ([Leadership("b/", 1)], ["GET /61202d"])


@pytest.mark.parametrize(
    ("body", "outcome"),
    [
        *((body, Definite) for body in ("", "[ ]", '{"task": null}', '{"data": {"tasks": []}}')),
        *((body, Indefinite) for body in ('{"task": null, "error": "timeout"}', '{"id": 0}', "busy")),
    ],
)
def test_a_claim_without_any_value_has_found_no_task(talk, body, outcome):
    """Any other answer may have taken one."""
    tasks = """[client.tasks]
    submit = "POST /{task.id}"
    claim = { request = "POST /", result = { task = "/task/id" } }
    complete = "DELETE /{claim.task}"
    """
    (result,), _ = talk(tasks, calling("tasks", ("claim", "w", [], None)), reply(200, body))
    assert isinstance(result, outcome)


ON_ETAG = """
fail = 503
[client.lock]
try_acquire = { request = "PUT /{key}/{ttl_ms}", result = { id = "/etag" }, no = 409 }
extend = { request = "PUT /{grant.id}", result = { id = "/etag" }, no = 412 }
release = { request = "DELETE /{grant.id}", no = 412 }
"""


@pytest.mark.parametrize(("status", "outcome"), [(503, False), (412, False), (500, Indefinite)])
def test_requests_send_the_renewed_receipt(talk, status, outcome):
    """Another client has it, too. After a renewal of unknown outcome, a refusal says nothing about the lock."""

    async def use(system):
        holder, other = (system.facets["lock"](NODES[0], {}) for _ in range(2))
        await asyncio.gather(holder.open(), other.open())
        grant = await holder.try_acquire("k", 1)
        assert await holder.extend(grant, 1) is True
        await asyncio.gather(holder.extend(grant, 1), return_exceptions=True)
        (released,) = await asyncio.gather(other.release(grant), return_exceptions=True)
        await asyncio.gather(holder.close(), other.close())
        return released and type(released)

    replies = reply(200, '{"etag": "a"}'), reply(200, '{"etag": "b"}'), reply(status), reply(412)
    assert talk(ON_ETAG, use, *replies) == (outcome, ["PUT /k/1000", "PUT /a", "PUT /b", "DELETE /b"])
