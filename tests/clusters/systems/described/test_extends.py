"""A description with `extends`: its mistakes, and its operations in a client program."""

import asyncio
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from types import SimpleNamespace

import pytest

from kingslayer import ContractError, Definite, UsageError
from kingslayer.api.facet_values import Task
from kingslayer.harness.cluster.registry import make_system
from tests.source import ROOT

PROGRAM = """
import json, sys
for line in sys.stdin:
    request = json.loads(line)
    is_refused = request["f"] == "release" or (request["facet"], request["f"]) == ("tasks", "cancel")
    print(json.dumps({"type": "no" if is_refused else "ok", "value": request.get("key")}), flush=True)
"""


def checks_of(example):
    return (ROOT / "examples/own" / example / "checks.py").read_text()


@pytest.fixture
def described(tmp_path, monkeypatch):
    def described(checks, client):
        Path("checks.py").write_text(checks)
        Path("client.py").write_text(PROGRAM)
        Path("my.toml").write_text(f'extends = "checks.py"\n[server]\nstart = "true"\nready = 1\n[client]\n{client}')
        return make_system("my.toml", "", {})

    monkeypatch.chdir(tmp_path)
    return described


def call(system, facet, f, *arguments):
    async def once():
        client = system.facets[facet](system.nodes[0], {})
        await client.open()
        try:
            return await getattr(client, f)(*arguments)
        finally:
            await client.close()

    system.nodes = [SimpleNamespace(name="n1", ip="127.0.0.1", folder=".")]
    return asyncio.run(once())


def test_a_client_program_gets_the_operations_of_a_new_primitive(described):
    system = described(checks_of("semaphore"), f'program = "{sys.executable} client.py"')
    assert [*system.facets] == ["semaphore"]
    assert call(system, "semaphore", "acquire", "k1", 1.0) == "k1"
    with pytest.raises(Definite) as refusal:
        call(system, "semaphore", "release", "k1", "p1")
    assert refusal.value.observed is None


def test_a_client_program_gets_an_added_operation_under_the_extended_facet(described):
    system = described(checks_of("endings"), f'program = "{sys.executable} client.py"\nfacets = ["tasks"]')
    with pytest.raises(Definite):
        call(system, "endings", "cancel", "t1")


@pytest.mark.parametrize(
    ("example", "requests", "named"),
    [
        ("ids", "", "next"),
        ("ids", 'ids.nxet = "POST /"', "nxet"),
        ("ids", 'ids.next = "POST /{key}"', "key"),
        ("endings", "", "tasks"),
    ],
)
def test_requests_must_fit_the_operations(described, example, requests, named, wording):
    with wording.raises(UsageError, "my.toml", named):
        described(checks_of(example), f"port = 1\n{requests}")


def test_a_file_that_fails_is_named_with_its_line(described, wording):
    with wording.raises(ContractError, "checks.py:8"):
        described(checks_of("ids").replace('("No id is given twice")', ""), "")


@pytest.mark.parametrize("count", [1, 2])
def test_several_nodes_without_peers_get_a_warning(described, count, caplog, monkeypatch):
    system = described(checks_of("ids"), 'port = 1\nids.next = "POST /"')
    system.nodes = [SimpleNamespace(name=f"n{number + 1}") for number in range(count)]
    monkeypatch.setattr(system, "_are_peers", lambda: False)
    asyncio.run(system._refuse_unrelated_nodes())
    assert len(caplog.records) == count - 1


GROUPS = """
from kingslayer import Operation, Primitive
groups = Primitive("groups", {"submit": Operation(choices={"group": ["a", "b"]})}, extends="tasks")
groups.promise("Anything")(lambda history: ())
"""
TASKS = """
tasks.submit = "POST /plain/{task.id}"
tasks.claim = { request = "POST /claim", result = { task = "/task" }, no = 409 }
tasks.complete = "POST /complete/{claim.task}"
"""


def test_an_inherited_operation_gains_choices_only_in_the_extension(described):
    paths = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            paths.append(self.path)
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        system = described(GROUPS, f'port = {server.server_port}{TASKS}groups.submit = "POST /{{group}}/{{task.id}}"')
        for facet, *arguments in [("groups", Task("t1"), "b"), ("tasks", Task("t2"))]:
            Thread(target=server.handle_request, daemon=True).start()
            call(system, facet, "submit", *arguments)
    assert paths == ["/b/t1", "/plain/t2"]


def test_added_choices_need_a_request_of_their_own(described):
    with pytest.raises(UsageError, match=r"client\.groups"):
        described(GROUPS, f"port = 1{TASKS}")
