"""A description with `extends`: its mistakes, and its operations in a client program."""

import asyncio
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from kingslayer import ContractError, Definite, UsageError
from kingslayer.harness.subjects.cluster.registry import make_system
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
