"""Systems in which only the leader serves: clients find it, some stay behind, and nobody is accused."""

from __future__ import annotations

from collections import defaultdict
from types import SimpleNamespace

import pytest

from kingslayer import Definite, NotLeader
from kingslayer.api.nodes import node_named
from kingslayer.clusters.processes.frames import encode, pickle, portable
from kingslayer.clusters.systems.memory import Memory
from kingslayer.harness.run.routes import Route, Routes
from kingslayer.history.op import Call
from kingslayer.options.config import RunConfig
from kingslayer.workloads import WORKLOADS
from tests.harness.virtual_runs import run

FAULTS = ("partition", "kill", "pause")
NODES = ("n1", "n2", "n3", "n4")


def config(workload="register", followers="redirect", system="memory", bug=None, **more):
    options = {"followers": followers} | ({"bug": bug} if bug else {})
    usual = {"nodes": 3, "concurrency": 8, "time_limit_s": 4, "interval_s": 2, "rate": 60, "nemesis": FAULTS, "seed": 1}
    return RunConfig(system=system, workload=workload, options=options, **(usual | more))


@pytest.mark.parametrize("workload", WORKLOADS)
def test_no_workload_accuses_a_leader_only_system(workload, tmp_path):
    """Every workload is valid where followers refuse, and each process keeps to one node."""
    summary, history = run(config(workload, "refuse"), tmp_path)
    assert summary.verdict == "valid", summary
    assert any(op.error == "not the leader" for op in history.events)
    nodes = defaultdict(set)
    for operation in history.operations():
        nodes[operation.invocation.process].add(operation.invocation.node)
    assert {len(each) for each in nodes.values()} == {1}


def test_clients_move_to_the_leader_and_some_stay(tmp_path):
    """Most operations succeed, and the followers are asked until the end."""
    summary, history = run(config(nemesis=()), tmp_path)
    assert summary.ops.ok > summary.ops.invoke / 2
    refused = {op.node for op in history.events if op.error == "not the leader" and 3e9 < op.time < 4e9}
    assert len(refused) == 2


@pytest.mark.parametrize(
    ("workload", "bug", "faults"), [("register", "split-brain", ("partition",)), ("election", "leader-never-ends", ())]
)
def test_bugs_of_the_leader_are_found(workload, bug, faults, tmp_path):
    """A deposed leader that goes on is found, and so is what is stuck on every node."""
    assert run(config(workload, bug=bug, nemesis=faults, time_limit_s=15), tmp_path)[0].verdict == "invalid"


@pytest.mark.parametrize("workload", ["register", "lock", "election", "task-claim", "membership"])
def test_followers_need_not_say_why_they_refuse(workload, tmp_path, monkeypatch):
    """With a plain Definite, the final operations find the leader all the same."""
    monkeypatch.setattr("kingslayer.clusters.systems.memory.facet.NotLeader", lambda leader: Definite("no"))
    summary, _ = run(config(workload, nemesis=()), tmp_path)
    assert summary.verdict == "valid", summary


class OnlyLeaderReady(Memory):
    async def ready(self, node):
        return (await self.status(node)).role == "leader"


def test_ready_may_be_true_on_the_leader_alone(tmp_path):
    """Nobody waits for the followers, and a deposed leader has not failed to recover."""
    summary, history = run(config(system=f"{__name__}:OnlyLeaderReady", nemesis=("kill",), time_limit_s=12), tmp_path)
    leaders = {
        op.value["leader"] for op in history.events if (op.f, op.type) == ("status", "ok") and "leader" in op.value
    }
    assert len(leaders) > 1
    assert summary.verdict == "valid", summary
    assert next(op.value["late"] for op in history.events if op.f == "final") == []


def test_nodes_that_name_each_other_trap_no_client():
    """A client follows a redirect, but asks every node before it returns to one that refused."""
    route, visited = Route(Routes(NODES), 4, 8), []
    for _ in NODES:
        visited.append(route.node)
        route.failed(Call("read"), 0, NotLeader(leader={"n1": "n3", "n3": "n1"}.get(route.node)))
    assert visited == ["n1", "n3", "n4", "n2"]


def test_without_a_not_leader_no_client_moves():
    """Other failures move nobody, until a node has said that only the leader serves."""
    routes = Routes(NODES)
    route = Route(routes, 4, 8)
    assert not any(route.failed(Call("read"), 0, Definite("refused")) for _ in range(10))
    assert not Route(routes, 1, 8).failed(Call("read"), 0, NotLeader())
    assert route.failed(Call("read"), 0, None)


@pytest.mark.parametrize("text", ["n2", "10.0.0.2", "10.0.0.2:7000", "http://10.0.0.2:7000/kv/a?b=1", "n2:7000"])
def test_a_leader_is_named_by_name_or_address(text):
    """The usual forms of a redirect name the node, and not one whose address only begins alike."""
    nodes = [SimpleNamespace(name="n20", ip="10.0.0.20"), SimpleNamespace(name="n2", ip="10.0.0.2")]
    assert (node_named(text, nodes), node_named(text, nodes[:1])) == ("n2", None)


def test_a_refusal_crosses_from_a_client_process():
    """A NotLeader keeps its class and its leader on the way to the harness."""
    arrived = pickle.loads(encode(portable(NotLeader("no", leader="n2")))[4:])
    assert (type(arrived), arrived.error, arrived.leader) == (NotLeader, "no", "n2")
