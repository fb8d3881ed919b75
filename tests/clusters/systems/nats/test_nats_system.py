"""The system NATS without a cluster: options, outcomes, and what its servers report."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from collections.abc import Sequence
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import ClusterError, UsageError
from kingslayer.api.protocols import NodeStatus, System
from kingslayer.clusters.packages.installed import Installed
from kingslayer.clusters.systems.nats import Nats, system
from kingslayer.clusters.systems.nats.connection import Answered
from kingslayer.clusters.systems.nats.names import peer_id
from kingslayer.clusters.systems.nats.outcomes import DEFINITE, is_definite
from kingslayer.harness.cluster.testbeds import Testbed
from kingslayer.harness.run.observer import Quiet
from kingslayer.options.config import RunConfig
from tests.virtual_time import run


class Node(NamedTuple):
    """A node with what `status` needs."""

    name: str = "n1"
    ip: str = "127.0.0.1"


def status(monkeypatch: pytest.MonkeyPatch, version: str, reply: object, *, is_alone: bool = False) -> NodeStatus:
    async def get(*_: object, **__: object) -> bytes:
        return json.dumps(reply).encode()

    monkeypatch.setattr(system, "get", get)
    nats = Nats(version)
    nats.servers = {"n1": ["n1"]} | ({} if is_alone else {"n2": ["n2", "n2-1"]})
    return asyncio.run(nats.status(Node()))  # type: ignore[arg-type]


def test_it_is_a_system_and_refuses_what_it_does_not_know() -> None:
    """Unknown versions and ways to read are refused before anything starts."""
    made: System = Nats()
    assert made.version == "2.15.1"
    with pytest.raises(UsageError, match=r"9\.9"):
        Nats("9.9")
    with pytest.raises(UsageError, match="psychic") as caught:
        Nats("", {"reads": "psychic"})
    assert "leader, direct" in caught.value.hint


def test_nats_py_is_loaded_only_by_who_talks_to_nats() -> None:
    """The system can be listed without loading its client library."""
    code = "import sys, kingslayer.clusters.systems.nats; sys.exit('nats' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


def test_the_streams_raft_tells_all_at_one_moment(monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """The status is that of the stream's raft group, not of the cluster's."""
    stream = {"state": "FOLLOWER", "term": 4, "leader": peer_id("n2-1"), "applied": 9, "committed": 9}
    meta = {"state": "LEADER", "term": 7, "leader": peer_id("n1"), "applied": 1}
    reply = {"$G": {"S-R3F-x": stream}, "$SYS": {"_meta_": meta}}
    assert status(monkeypatch, "2.15.1", reply) == NodeStatus("follower", 4, "n2", 9)
    with wording.raises(OSError, 0):
        status(monkeypatch, "2.15.1", {"$SYS": {"_meta_": meta}})


def test_an_older_version_tells_the_leader_and_no_term(monkeypatch: pytest.MonkeyPatch) -> None:
    """Older versions report no term, so the status has none."""
    reply = {"account_details": [{"stream_detail": [{"name": "KV_kingslayer", "cluster": {"leader": "n1"}}]}]}
    assert status(monkeypatch, "2.9.10", reply) == NodeStatus("leader", None, "n1")
    reply["account_details"][0]["stream_detail"][0]["cluster"] = {}
    assert status(monkeypatch, "2.9.10", reply) == NodeStatus("follower", None, None)


def test_a_single_server_is_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    """A single server reports that it leads, or faults that wait for a settled cluster would never come."""
    reply = {"account_details": [{"stream_detail": [{"name": "KV_kingslayer", "cluster": {}}]}]}
    assert status(monkeypatch, "2.15.1", reply, is_alone=True) == NodeStatus("leader", None, "n1")


class Founding:
    """A node that records what `boot` does to it. The first `lacking` clusters that form have a peer too few."""

    name, ip, folder = "n1", "127.0.0.1", "/nowhere"

    def __init__(self, lacking: int, state: str) -> None:
        self.lacking, self._state = lacking, state
        self.did: list[str] = []

    async def run(self, argv: Sequence[str]) -> tuple[int, str]:
        self.did.append("configure")
        return 0, ""

    async def start(self, argv: Sequence[str], **options: object) -> None:
        self.did.append("start")

    async def state(self) -> str:
        return self._state

    async def read(self, path: str, *, tail_bytes: int) -> bytes:
        return b"bye"

    async def wipe(self) -> None:
        self.did.append("wipe")

    async def call(self, subject: str, question: object) -> None:
        if self.did.count("start") <= self.lacking:
            raise Answered(10005, "no suitable peers for placement")

    async def publish(self, subject: str, payload: bytes) -> None:
        self.did.append("publish")

    async def close(self) -> None:
        self.did.append("close")


def boot(monkeypatch: pytest.MonkeyPatch, lacking: int, state: str = "running") -> list[str]:
    """Boot a node whose first clusters have a peer too few, and return what was done to it."""

    async def get(*_: object, **__: object) -> bytes:
        if state == "dead":
            raise OSError("connection refused")
        return b"{}"

    node, nats = Founding(lacking, state), Nats()
    with monkeypatch.context() as patch:
        patch.setattr(system, "get", get)
        patch.setattr(system, "install", lambda _: Installed((), ("nats-server",)))
        patch.setattr(nats, "load", lambda module, name: lambda address: node)
        try:
            run(nats.boot([node]))  # type: ignore[list-item]
        except ClusterError as error:
            return [*node.did, str(error)]
    return node.did


FOUNDED = ["configure", "start", "publish", "close"]
LOST = ["configure", "start", "close", "wipe"]


def test_a_founding_that_lacks_a_peer_for_good_is_done_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """A cluster with a peer too few is formed again, on wiped nodes, a limited number of times."""
    assert boot(monkeypatch, 0) == FOUNDED
    assert boot(monkeypatch, 1) == [*LOST, *FOUNDED]
    assert boot(monkeypatch, 2) == [*LOST, *LOST, *FOUNDED]
    *did, error = boot(monkeypatch, 3)
    assert did == [*LOST, *LOST, "configure", "start", "close"]
    assert "no suitable peers" in error


def test_a_server_that_ends_in_a_founding_is_an_error_at_once(monkeypatch: pytest.MonkeyPatch, wording) -> None:
    """If a server ends, there is no other try."""
    *did, error = boot(monkeypatch, 0, state="dead")
    assert did == ["configure", "start"]
    wording(error, "n1", varies=r"(?<=NATS )[\d.]+")


def test_small_settings_reach_the_clients() -> None:
    """Values are padded and the queue delivers again sooner, but only with that option."""
    for settings, expected in (("small", (64_000, 250)), ("random", (0, 1000))):
        facets = Nats("", {"settings": settings}).facets
        register, queue = (facets[name](Node(), {}) for name in ("register", "queue"))
        assert (register.padding_bytes, queue.ack_wait_ms) == expected


@pytest.mark.netns
def test_membership_comes_only_by_name() -> None:
    """The group `all` plans the same faults as in releases whose NATS could not change its members."""
    every = RunConfig(system="nats", backend="netns", nemesis=("all",))
    session = Testbed.find(every)
    assert "membership" not in session.fill(every).nemesis
    named = session.plan(replace(every, nemesis=("membership",)), Quiet())
    assert {step.kind for step in named.steps} == {"membership"}


def test_only_refusals_are_definite() -> None:
    """Errors that a leader may return while the message is on its way are not in the table."""
    assert all(is_definite(code) and DEFINITE[code] for code in DEFINITE)
    assert not any(is_definite(code) for code in (0, 10008, 10023, 10077, 10158))
