"""The systems Redis and Redlock without a cluster."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tomllib
from contextlib import nullcontext
from typing import NamedTuple
from unittest.mock import Mock

import pytest

from kingslayer.api.errors import ClusterError, InternalError, UsageError
from kingslayer.api.protocols import HasStatus, NodeStatus, System
from kingslayer.clusters.packages import debian
from kingslayer.clusters.packages.sources import SourceError, Wheel
from kingslayer.clusters.systems.redis import Redis, install, system
from kingslayer.clusters.systems.redlock import Redlock
from tests.source import ROOT


class Node(NamedTuple):
    """A node with what `status` needs."""

    name: str = "n1"
    ip: str = "10.0.0.1"


@pytest.mark.parametrize("make", [Redis, Redlock])
def test_they_are_systems_and_refuse_what_they_do_not_know(make: type[Redis] | type[Redlock]) -> None:
    """Unknown versions are refused before anything starts."""
    made: System = make("7.0.15")
    assert made.version == "7.0.15"
    with pytest.raises(UsageError, match=r"9\.9"):
        make("9.9")


def test_the_default_version_is_the_same_on_every_machine(tmp_path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With only a conda client, it is still that of the example night's findings. The hint names conda-forge's."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setattr(debian, "find_mirror", lambda *_: None)
    monkeypatch.setattr(install, "conda_client", lambda: "conda")
    monkeypatch.setattr(install, "sources", lambda version: [Wheel("nowhere", version)])
    monkeypatch.setattr(Wheel, "fetch", Mock(side_effect=SourceError("no")))
    findings = tomllib.loads((ROOT / "examples/night/known.toml").read_text())["finding"]
    assert {Redis().version, Redlock().version} == {each["version"] for each in findings if each["system"] == "redis"}
    with pytest.raises(ClusterError) as caught:
        install.install(Redis().version)
    assert "redis:7.0.12" in caught.value.hint


def test_redis_py_is_loaded_only_by_who_talks_to_redis() -> None:
    """The systems can be listed without loading their client library."""
    code = "import sys; from kingslayer.clusters.systems import redis, redlock; sys.exit('redis' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


@pytest.mark.parametrize(
    ("said", "expected"),
    [
        ({"role": "master", "master_repl_offset": "7"}, NodeStatus("leader", None, "n1", 7)),
        (
            {"role": "slave", "master_host": "10.0.0.2", "slave_repl_offset": "5"},
            NodeStatus("follower", None, "n2", 5),
        ),
    ],
)
def test_a_role_has_no_term(monkeypatch: pytest.MonkeyPatch, said: dict[str, str], expected: NodeStatus) -> None:
    """Sentinel's epoch may belong to another moment than the role, so the status has no term."""

    async def ask(*_: object) -> dict[str, str]:
        return said

    monkeypatch.setattr(system, "ask", ask)
    redis = Redis()
    redis._names = {"10.0.0.1": "n1", "10.0.0.2": "n2"}
    assert asyncio.run(redis.status(Node())) == expected  # type: ignore[arg-type]


def test_redlock_has_no_leader_and_needs_its_servers() -> None:
    """Redlock has no leader, and its locks need the addresses of all servers."""
    redlock = Redlock()
    assert not isinstance(redlock, HasStatus)
    with pytest.raises(InternalError):
        redlock.facets["lock"](Node(), {})  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("status", "expected"), [("ok", nullcontext()), ("err", pytest.raises(OSError, match="BGSAVE"))]
)
def test_a_failed_snapshot_is_not_confirmed(monkeypatch: pytest.MonkeyPatch, status, expected) -> None:
    """Redis counts a job when it starts, whatever becomes of it."""
    said = {"rdb_saves": "0", "rdb_bgsave_in_progress": "0", "rdb_last_bgsave_status": "ok"}

    async def ask(ip, port, command):
        if command == "BGSAVE":
            said.update(rdb_saves="1", rdb_last_bgsave_status=status)
        return dict(said)

    monkeypatch.setattr(system, "ask", ask)
    redis = Redis()
    with expected:
        assert asyncio.run(redis.actions["snapshot"](redis, Node())) == {"rdb_saves": 1}
