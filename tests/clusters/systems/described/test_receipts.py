"""The renewals of client programs and of Python clients can return a new receipt."""

import asyncio
import json

import pytest

from kingslayer.api.errors import ContractError, Definite, Indefinite, UsageError
from kingslayer.api.facets import Claim, Grant
from kingslayer.api.features import Features
from kingslayer.clusters.systems.described.receipts import Receipts
from kingslayer.harness.cluster.clients.checked_facets import checked
from tests.clusters.systems.described.described import NODES, described
from tests.clusters.systems.described.test_client_programs import OK, PREPARED

NO = {"type": "no"}
LOST = {"type": "info"}
RENEWED = {"type": "ok", "value": {"id": "b"}}
PARTS = {"lock": ["extend", "owner_check"], "tasks": ["heartbeat", "owner_check"]}


class Prepared:
    """A Python client of locks and tasks that gives prepared answers, and notes the receipts that it gets."""

    def __init__(self, answers):
        self.answers = iter(answers)
        self.heard = []

    async def close(self):
        pass

    async def acquire(self, key, ttl_s):
        return Grant(key, "a")

    async def claim(self, worker, capabilities, task):
        return Claim("t", worker, id="a")

    async def extend(self, hold, *_):
        self.heard.append(hold.id)
        answer = next(self.answers)
        if answer == LOST:
            raise Indefinite("lost")
        if answer == NO and isinstance(hold, Claim):
            raise Definite("ended", None)
        return answer.get("value", answer == OK)

    open = submit = close
    release = heartbeat = complete = extend


async def renew_twice_and_end(client, facet):
    """Return the outcome of each of the three calls, as the type of an answer."""
    await client.open()
    try:
        if facet == "lock":
            grant = await client.acquire("k", 1)
            calls = [(client.extend, grant, 1), (client.extend, grant, 1), (client.release, grant)]
        else:
            claim = await client.claim("w", [], None)
            calls = [(client.heartbeat, claim), (client.heartbeat, claim), (client.complete, claim, 0)]
        return [await outcome_of(*call) for call in calls]
    finally:
        await client.close()


async def outcome_of(method, *arguments):
    try:
        return "no" if await method(*arguments) is False else "ok"
    except Definite:
        return "no"
    except Indefinite:
        return "info"


def in_python(folder, facet, answers):
    client = Prepared(answers)
    wrapped = checked(facet, client, features=Features(has=PARTS[facet], new_receipts=True), receipts=Receipts())
    return asyncio.run(renew_twice_and_end(wrapped, facet)), client.heard


def as_program(folder, facet, answers):
    granted = {"type": "ok", "value": {"id": "a", "task": "t"}}
    (folder / "answers").write_text("".join(f"{json.dumps(answer)}\n" for answer in (OK, granted, *answers)))
    (folder / "client").write_text(PREPARED)
    table = f"[client.{facet}]\nhas = {PARTS[facet]}\nnew_receipts = true"
    system = described(folder, f"[client]\nprogram = 'sh client'\nfacets = ['{facet}']\n{table}")

    outcomes = asyncio.run(renew_twice_and_end(system.facets[facet](NODES[0], {}), facet))
    requests = map(json.loads, (folder / "heard").read_text().splitlines()[2:])
    return outcomes, [request["grant" if facet == "lock" else "claim"]["id"] for request in requests]


@pytest.mark.parametrize("play", [in_python, as_program])
@pytest.mark.parametrize("facet", PARTS)
@pytest.mark.parametrize(
    ("answers", "outcomes", "sent"),
    [
        ((RENEWED, OK, OK), "ok ok ok", "abb"),
        ((RENEWED, NO, NO), "ok no no", "abb"),
        ((RENEWED, LOST, OK), "ok info ok", "abb"),
        ((LOST, NO, NO), "info info info", "aaa"),
        ((LOST, OK, NO), "info ok info", "aaa"),
        ((LOST, RENEWED, NO), "info ok no", "aab"),
    ],
)
def test_a_refusal_counts_only_if_the_receipt_was_the_latest(tmp_path, play, facet, answers, outcomes, sent):
    assert play(tmp_path, facet, answers) == (outcomes.split(), [*sent])


@pytest.mark.parametrize("play", [in_python, as_program])
def test_a_receipt_with_an_unknown_field_is_refused(tmp_path, play, wording):
    with wording.raises(ContractError, "extend", "etag"):
        play(tmp_path, "lock", [{"type": "ok", "value": {"etag": "b"}}])


def test_requests_must_say_where_the_new_receipt_is(tmp_path, wording):
    description = """
    [client]
    port = 7000
    [client.lock]
    new_receipts = true
    try_acquire = { request = "PUT /{key}/{ttl_ms}", result = { id = "/etag" }, no = 409 }
    release = { request = "DELETE /{grant.id}", no = 412 }
    """
    with wording.raises(UsageError, "new_receipts", "result"):
        described(tmp_path, description)
