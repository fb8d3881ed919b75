"""Whole runs, in virtual time, with a node that is ready and answers no client."""

from __future__ import annotations

import asyncio
import math
import signal
from collections import Counter
from copy import copy
from pathlib import Path

import pytest

from kingslayer.api.errors import Definite, Indefinite, NotLeader
from kingslayer.checkers.every_run.serving import RECOVERY_S
from kingslayer.clusters.systems.memory import Memory
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.options.config import RunConfig
from tests.harness import virtual_runs

FAULTS = '[[fault]]\nkind = "pause"\nat = 1\nlasts = 0.2\nparams = { target = "one", nodes = ["n3"] }\n'
TWO_KILLS = """
[scenario]
mistake = "A server hangs after a restart."
reaches = "all nodes restart"
episodes = 2

[[fault]]
kind = "kill"
at = 0
lasts = 0.5
params = { target = "all" }
"""


class Troubled(Memory):
    """A system whose registers do what `trouble` says, by the node and the seconds since the boot."""

    trouble = staticmethod(lambda node, time_s: None)

    async def boot(self, nodes) -> None:
        self.booted_s = asyncio.get_running_loop().time()
        await super().boot(nodes)

    def _facet(self, name, node, options):
        def troubled(method):
            async def call(*args):
                while (error := self.trouble(node.name, asyncio.get_running_loop().time() - self.booted_s)) == "hang":
                    await asyncio.sleep(0.1)  # a node that stops hanging answers the requests that wait
                if error:
                    await asyncio.sleep(0.1)  # or no time would pass between the tries of a client
                    raise copy(error)
                return await method(*args)

            return call

        facet = super()._facet(name, node, options)
        facet.read, facet.write, facet.cas = map(troubled, (facet.read, facet.write, facet.cas))
        return facet


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Return a function that does a run with this trouble, and returns its summary and its length in seconds."""
    monkeypatch.setattr(recovery, "load", lambda: 1.0)
    (tmp_path / "faults.toml").write_text(FAULTS)

    def run(trouble):
        monkeypatch.setattr(Troubled, "trouble", staticmethod(trouble))
        faults = (str(tmp_path / "faults.toml"),)
        config = RunConfig(system=f"{__name__}:Troubled", seed=1, nodes=3, time_limit_s=2.0, rate=300.0, nemesis=faults)
        summary, history = virtual_runs.run(config, tmp_path)
        return summary, history.events[-1].time / 1e9

    return run


@pytest.mark.parametrize("error", [Indefinite("500"), Definite("503"), "hang"], ids=repr)
def test_a_node_that_never_answers_again_has_not_recovered(run, error) -> None:
    """Its `ready` is true, and the others serve."""
    summary, _ = run(lambda node, time_s: node == "n3" and time_s > 1.1 and error)
    assert [(each.kind, each.summary.split()[0]) for each in summary.anomalies] == [("never recovered", "n3")]


def test_a_follower_that_stops_refusing_has_not_recovered(run) -> None:
    """Before the fault, its only answer was that it does not lead."""
    summary, _ = run(lambda node, s: node != "n1" and (Indefinite("500") if node == "n3" and s > 1.1 else NotLeader()))
    assert [(each.kind, each.summary.split()[0]) for each in summary.anomalies] == [("never recovered", "n3")]


@pytest.mark.parametrize(
    "trouble",
    [
        lambda node, time_s: node == "n3" and 1.1 < time_s < 45 and Indefinite("500"),
        lambda node, time_s: node == "n3" and time_s > 1.1 and NotLeader(),
        lambda node, time_s: node != ("n3" if time_s < 1.1 else "n1") and Indefinite("500"),
    ],
    ids=["it answers late", "it does not lead", "a deposed leader fails as followers did"],
)
def test_a_node_that_may_be_right_is_not_accused(run, trouble) -> None:
    """The run is valid, and does not wait for the whole bound."""
    summary, length_s = run(trouble)
    assert (summary.verdict, length_s < RECOVERY_S) == ("valid", True)


@pytest.mark.parametrize(
    ("otherwise", "verdict"), [(Indefinite("503"), "unknown"), ("hang", "unknown"), (NotLeader(), "valid")], ids=repr
)
def test_a_node_that_served_only_during_a_fault_is_not_accused(run, otherwise, verdict) -> None:
    """A standby looks like a node that broke after a late start, unless it says that it does not lead."""
    summary, _ = run(lambda node, time_s: node == "n2" and not 1.1 < time_s < 1.9 and otherwise)
    assert summary.verdict == verdict


def test_a_mistake_in_the_client_hides_whether_a_node_answers(run) -> None:
    """A mistake in the client is neither an anomaly nor a pass."""
    summary, _ = run(lambda node, time_s: node == "n3" and time_s > 1.1 and KeyError("value"))
    assert summary.verdict == "unknown"


class HangsAtSecondStart(Troubled):
    """A system whose n2 is not ready after its first restart, until the next one."""

    starts = 0
    error = None

    async def start(self, node):
        self.starts += node.name == "n2"
        await super().start(node)

    async def ready(self, node):
        return await super().ready(node) and (node.name, self.starts) != ("n2", 2)

    def trouble(self, node, time_s):
        return (node, self.starts) == ("n2", 2) and self.error


@pytest.mark.parametrize(
    ("error", "kinds", "faults"), [(Indefinite("503"), ["never recovered"], 1), (None, [], 2)], ids=["mute", "answers"]
)
def test_no_further_fault_cures_a_node_that_hangs_after_its_restart(tmp_path, monkeypatch, error, kinds, faults):
    """The run ends with the proof, and does not wait for the node a second time."""
    monkeypatch.setattr(recovery, "load", lambda: 1.0)
    monkeypatch.setattr(HangsAtSecondStart, "error", error)
    path = tmp_path / "kills.toml"
    path.write_text(TWO_KILLS)
    config = RunConfig(
        system=f"{__name__}:HangsAtSecondStart", seed=1, nodes=3, rate=10.0, time_limit_s=5, nemesis=(str(path),)
    )
    summary, history = virtual_runs.run(config, tmp_path)

    assert ([anomaly.kind for anomaly in summary.anomalies], len(history.faults)) == (kinds, faults)
    assert summary.verdict == ("invalid" if kinds else "valid")
    assert history.events[-1].time < 150 * 10**9


class NeedsItsPeers(Troubled):
    """A system whose n1 and n3 die after their first restart. The follower n2 is ready 3 s after both run again."""

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.starts = Counter()
        self.quorum_s = 0.0

    async def start(self, node):
        self.starts[node.name] += 1
        await super().start(node)
        if node.name != "n2" and self.starts[node.name] == 2:
            self.quorum_s = math.inf
            await node.signal(signal.SIGKILL)
        elif self.starts["n1"] == self.starts["n3"] == 3:
            self.quorum_s = asyncio.get_running_loop().time() + 3

    def _waits_for_peers(self, name):
        return name == "n2" and asyncio.get_running_loop().time() < self.quorum_s

    async def ready(self, node):
        return await super().ready(node) and not self._waits_for_peers(node.name)

    def trouble(self, node, time_s):
        return Definite("no quorum") if self._waits_for_peers(node) else node == "n2" and NotLeader()


def test_a_node_is_not_blamed_for_the_time_in_which_its_peers_were_dead(tmp_path, monkeypatch):
    """The final phase starts them again, and the node then gets the whole bound."""
    monkeypatch.setattr(recovery, "load", lambda: 1.0)
    path = tmp_path / "kills.toml"
    path.write_text(TWO_KILLS)
    config = RunConfig(
        system=f"{__name__}:NeedsItsPeers", seed=1, nodes=3, rate=10.0, time_limit_s=5, nemesis=(str(path),)
    )
    summary, _ = virtual_runs.run(config, tmp_path)

    assert [anomaly.summary for anomaly in summary.anomalies] == []


class TrailsUnderLoad(Troubled):
    """A system whose n2 catches up after its restart only once no client has asked any node for 3 s."""

    starts = 0
    asked_s = 0.0
    is_behind = False

    async def start(self, node):
        if node.name == "n2":
            self.starts += 1
            self.is_behind = self.starts == 2
        await super().start(node)

    async def ready(self, node):
        if asyncio.get_running_loop().time() > self.asked_s + 3:
            self.is_behind = False
        return await super().ready(node) and not (node.name == "n2" and self.is_behind)

    def trouble(self, node, time_s):
        self.asked_s = asyncio.get_running_loop().time()
        return node == "n2" and self.is_behind and Definite("catching up")


def test_a_node_that_trails_under_load_may_catch_up_once_the_clients_have_stopped(tmp_path, monkeypatch):
    """A follower that is slower than the load is not broken."""
    monkeypatch.setattr(recovery, "load", lambda: 1.0)
    path = tmp_path / "kills.toml"
    path.write_text(TWO_KILLS)
    config = RunConfig(
        system=f"{__name__}:TrailsUnderLoad", seed=1, nodes=3, rate=10.0, time_limit_s=5, nemesis=(str(path),)
    )
    summary, _ = virtual_runs.run(config, tmp_path)

    assert [anomaly.summary for anomaly in summary.anomalies] == []
