"""The system Consul without a cluster: its options, and roles that belong to their term."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from kingslayer.api.errors import UsageError
from kingslayer.api.protocols import NodeStatus, System
from kingslayer.clusters.systems.consul import Consul, system


class Node(NamedTuple):
    """A node with what `status` needs."""

    name: str = "n1"
    ip: str = "127.0.0.1"


def said(state: str, term: int, leader: str = "") -> bytes:
    """Return the parts of /v1/agent/self that are read."""
    raft = {"state": state, "term": str(term), "applied_index": "9", "num_peers": "2"}
    return json.dumps({"Stats": {"raft": raft, "consul": {"leader_addr": leader}}, "Config": {}}).encode()


def answering(monkeypatch: pytest.MonkeyPatch, *replies: bytes) -> None:
    answers = list(replies)

    async def get(*_: object, **__: object) -> bytes:
        return answers.pop(0)

    monkeypatch.setattr(system, "get", get)


def test_it_is_a_system_and_refuses_what_it_does_not_know() -> None:
    """Unknown versions and ways to read are refused before anything starts."""
    made: System = Consul()
    assert made.version == "1.8.7"
    with pytest.raises(UsageError, match=r"9\.9"):
        Consul("9.9")
    with pytest.raises(UsageError, match="psychic") as caught:
        Consul("", {"reads": "psychic"})
    assert "consistent, default, stale" in caught.value.hint


def test_a_role_is_never_paired_with_another_term(monkeypatch: pytest.MonkeyPatch) -> None:
    """A status counts only if the answer before it had the same term."""
    consul = Consul()
    consul._names = {"10.0.0.2:8300": "n2"}
    follower = said("Follower", 3, "10.0.0.2:8300")
    answering(monkeypatch, said("Leader", 3), follower, follower, said("Leader", 4), said("Candidate", 4))
    expected = NodeStatus("follower", 3, "n2", 9, atomic=True)
    assert asyncio.run(consul.status(Node())) == expected  # type: ignore[arg-type]
    assert asyncio.run(consul.status(Node())) == expected  # type: ignore[arg-type]
    assert asyncio.run(consul.status(Node())) == NodeStatus("candidate", 4, None, 9, atomic=True)  # type: ignore[arg-type]


def test_a_term_that_changes_all_the_time_is_no_answer(monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """The status fails after a few answers with different terms."""
    answering(monkeypatch, *(said("Candidate", term) for term in range(10)))
    with wording.raises(OSError, "n1", "term"):
        asyncio.run(Consul().status(Node()))  # type: ignore[arg-type]


def test_any_number_of_clients_gets_in() -> None:
    """With Consul's own limit, the clients past the 200th never succeed, and a correct server looks stuck."""
    assert system._CONFIGURATION["limits"] == {"http_max_conns_per_client": 0}


def test_an_agent_does_not_try_to_join_itself() -> None:
    """Joining itself would succeed in a partition, and the agent would stay alone afterwards."""
    nodes = [SimpleNamespace(name=f"n{at}", ip=f"10.0.0.{at}", folder="/node") for at in (1, 2, 3)]
    consul = SimpleNamespace(drawn={}, installed=SimpleNamespace(command=["consul"]))
    assert json.loads(Consul._command(consul, nodes[1], nodes)[-1])["retry_join"] == ["10.0.0.1", "10.0.0.3"]
