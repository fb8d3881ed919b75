"""`kingslayer try` provokes each refusal, and tells a description that does not understand one."""

import asyncio
import json
import re
import time
from contextlib import closing, suppress

import pytest

from kingslayer.api.system_info import info_of
from kingslayer.harness.cli.trial import describe
from kingslayer.harness.cluster.trial.calls import TrialCalls
from kingslayer.harness.cluster.trial.run import try_facet
from tests.clusters.systems.described.described import NODES, described
from tests.harness.silent import Silent
from tests.wording import gives

TASKS = """[client.tasks]
ttl_s = 0.3
submit = { request = "POST /submit", json = { key = "{task.id}" } }
claim = { request = "POST /claim", json = { owner = "{worker}" }, result = { task = "/key" }, no = 409 }
heartbeat = { request = "POST /check", json = { key = "{claim.task}", owner = "{claim.worker}" }, no = 409 }
fail = { request = "POST /fail", json = { key = "{claim.task}", owner = "{claim.worker}" }, no = 409 }
complete = { request = "POST /free", json = { key = "{claim.task}", owner = "{claim.worker}" }, no = 409 }
"""
LOCK = """[client.lock]
ttl_s = 3
try_acquire = { request = "POST /take", json = { key = "{key}", owner = "{client}" }, no = 409 }
acquire = { request = "POST /take", json = { key = "{key}", owner = "{client}" }, no = 409 }
extend = { request = "POST /check", json = { key = "{grant.key}", owner = "{client}" }, no = 409 }
release = { request = "POST /free", json = { key = "{grant.key}", owner = "{client}" }, no = 409 }
"""
ELECTION = """[client.election]
ttl_s = 3
campaign = { request = "POST /take", json = { key = "{election}", owner = "{candidate}" }, no = 409 }
renew = { request = "POST /check", json = { key = "{election}", owner = "{leadership.id}" }, no = 409 }
resign = { request = "POST /free", json = { key = "{election}", owner = "{leadership.id}" }, no = 409 }
"""
REFUSING = [
    (tables, method) for tables in (TASKS, LOCK, ELECTION) for method in re.findall(r"(?m)^(\w+) .*no = 409", tables)
]


class Service:
    """Locks, elections and tasks. Each method returns its answer, or None for the refusal 409."""

    def __init__(self):
        self.owners = {}
        self.due_s = {}

    def take(self, key, owner):
        return {} if self.owners.setdefault(key, owner) == owner else None

    def check(self, key, owner):
        return {} if self.owners.get(key) == owner else None

    def free(self, key, owner):
        if self.owners.get(key) != owner:
            return None
        del self.owners[key]
        self.due_s.pop(key, None)
        return {}

    def submit(self, key):
        self.due_s[key] = 0
        return {}

    def fail(self, key, owner):
        return None if self.free(key, owner) is None else self.submit(key)

    def claim(self, owner):
        for key, due_s in self.due_s.items():
            if due_s <= time.monotonic():
                self.owners[key] = owner
                # Only this task is abandoned. The others must not expire on a busy machine.
                self.due_s[key] = time.monotonic() + (0.3 if (key, owner) == ("try-late", "w1") else 600)
                return {"key": key}
        return None

    async def serve(self, reader, writer):
        with closing(writer), suppress(ConnectionError, asyncio.IncompleteReadError):
            while head := (await reader.readuntil(b"\r\n\r\n")).decode():
                arguments = json.loads(await reader.readexactly(int(re.search(r"Length: (\d+)", head)[1])))
                answer = getattr(self, head.split()[1][1:])(**arguments)
                body = json.dumps(answer)
                status = 409 if answer is None else 200
                writer.write(f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())


def tried(folder, tables, kind=Service):
    async def main():
        async with await asyncio.start_server(kind().serve, NODES[0].ip, 0) as server:
            system = described(folder, f"[client]\nport = {server.sockets[0].getsockname()[1]}\n{tables}")
            (name,) = system.facets
            calls = TrialCalls(name, ["n1"], info_of(system))
            await try_facet(calls, lambda: system.facets[name](NODES[0], {}), Silent())
            return calls

    return asyncio.run(main())


def with_refusal(tables, method, replacement):
    return re.sub(rf"(?m)^({method} .*), no = 409", rf"\1{replacement}", tables)


def wrong(calls):
    return [method for method, mistakes in calls.mistakes.items() if mistakes]


@pytest.mark.parametrize(
    ("tables", "refusals"),
    [
        (TASKS, {"claim", "heartbeat", "fail", "complete"}),
        (LOCK, {"try_acquire", "extend", "release"}),
        (ELECTION, {"renew", "resign"}),
    ],
    ids=["tasks", "lock", "election"],
)
def test_a_right_description_understands_each_refusal(tables, refusals, tmp_path):
    calls = tried(tmp_path, tables)
    assert (wrong(calls), calls.skipped, {*calls.refusals}) == ([], [], refusals), describe(calls)


@pytest.mark.parametrize(("tables", "method"), REFUSING, ids=[method for _, method in REFUSING])
def test_a_refusal_with_another_status_is_a_mistake(tables, method, tmp_path):
    calls = tried(tmp_path, with_refusal(tables, method, ", no = 410"))
    assert wrong(calls) == [method], describe(calls)
    assert gives(calls.mistakes[method][0].exchange[-1], 409)


def test_the_answer_of_an_empty_queue_must_be_described(tmp_path):
    (mistake,) = tried(tmp_path, with_refusal(TASKS, "claim", "")).mistakes["claim"]
    assert gives(mistake.text, "empty")


def test_a_refusal_that_is_described_as_a_failure_gets_advice(tmp_path):
    calls = tried(tmp_path, with_refusal(TASKS, "complete", ", no = 410, fail = 409"))
    assert not wrong(calls)
    assert gives(calls.skipped[0], "complete", 409, "`no`")


@pytest.mark.parametrize(
    ("tables", "method"), [(TASKS, "heartbeat"), (LOCK, "extend"), (ELECTION, "resign")], ids=range(3)
)
def test_a_late_request_need_not_list_its_refusal(tables, method, tmp_path):
    calls = tried(tmp_path, with_refusal(tables, method, ""))
    assert not wrong(calls), describe(calls)


class ConfirmsAll(Service):
    def check(self, key, owner):
        return {}

    def free(self, key, owner):
        return super().free(key, owner) or {}


def test_a_success_is_a_mistake_only_if_its_refusal_is_promised(tmp_path):
    calls = tried(tmp_path, LOCK, ConfirmsAll)
    assert wrong(calls) == ["extend"]
    assert [line.partition(":")[0] for line in calls.skipped] == ["release"]
    assert not wrong(tried(tmp_path, f'{LOCK}without = ["lock.stays_ended"]', ConfirmsAll))
