"""Each family of faults is injected, verified and healed in a whole run on real nodes, by a fixed schedule."""

from __future__ import annotations

from pathlib import Path

import pytest

from kingslayer.history.op import HEAL, INJECT, NEMESIS
from kingslayer.nemesis.families import FAMILIES
from tests.clusters.systems.described.test_shared_services import FAULTS as OF_SERVICES
from tests.support.real.judged import judged, latest, scheduled

pytestmark = [pytest.mark.real, pytest.mark.netns]

ORDER = {"order": ["n1", "n2", "n3"]}
N2 = {"target": "one", "nodes": ["n2"]}
LEADER = {"target": "leader", "nodes": ["leader"], "otherwise": "n1"}
AT_A_POINT = N2 | {"action": "kill", "within_s": 60}
PARAMS = {
    "access": N2 | {"cut": True},
    "admin": N2 | {"actions": ["snapshot"]},
    "clock": N2 | {"shape": "offset", "offset_ms": 60_000},
    "crash-point": AT_A_POINT | {"pattern": "write", "during": "start"},
    "cut": N2 | {"direction": "answers", "after_bytes": 20},
    "damage": N2 | {"how": "flip", "files": "log", "share": 0.5},
    "delay-answer": N2 | {"delay_ms": 50},
    "disk": N2 | {"trouble": "full"},
    "dns": N2 | {"to": "n3"},
    "freeze": {"target": "one", "first": 0},
    "function-point": AT_A_POINT | {"action": "delay", "pattern": r"\(\*raftNode\)\.tick$", "within_s": 12},
    "grow": {"mib": 0.2},
    "idle": {},
    "kill": N2,
    "lag": AT_A_POINT | {"behind_s": 0.5, "within_s": 10},
    "lose-answer": N2,
    "lose-request": N2,
    "membership": N2,
    "move": N2,
    "operate": {"step": "up", "nodes": ["n2"], "options": {"entries": 200}},
    # A timer calls these functions even without clients. Tracing all functions can depose a leader on a busy machine.
    "oversleep": LEADER | {"pattern": r"\(\*raft\)\.tick", "within_s": 3},
    "packets": ORDER | {"shape": "one", "delay_ms": 20},
    "partition": ORDER | {"shape": "one"},
    "pause": N2,
    "power": N2,
    "process": N2 | {"action": "stop"},
    "reset": N2,
    "rolling-restart": ORDER | {"gap_s": 0.1},
    "silence": N2,
    "upgrade": ORDER,
}
LIMITS_S = {"lag": 12}
"""The coordinator catches up with its usual calls, which a lag hits only in the last quarter of its wait."""
ON_ETCD = {"admin": "etcd", "function-point": "etcd", "oversleep": "etcd", "upgrade": "etcd:3.4.23 --upgrade-to 3.5.16"}
ON_ETCD |= dict.fromkeys(("dns", "move"), "etcd --option by_name=on")
"""The coordinator has no such operations or names, is no Go program, and has one version. etcd may get any verdict."""


def test_every_family_has_a_schedule() -> None:
    """A new family needs a row in PARAMS."""
    assert PARAMS.keys() | OF_SERVICES.keys() == FAMILIES.keys()


@pytest.mark.parametrize("kind", PARAMS)
def test_a_fault_is_injected_verified_and_healed(kind: str, tmp_path: Path) -> None:
    """Both calls succeed, the injection has its evidence, and the coordinator is valid."""
    system = ON_ETCD.get(kind, "coordinator").split()
    words = (*system, "--nodes", "3", "--backend", "netns", "--rate", "100", "--seed", "1")
    verdicts = ("valid", "invalid") if kind in ON_ETCD else ("valid",)
    fault = scheduled(tmp_path, {"kind": kind, "start_s": 0.5, "stop_s": 1, "params": PARAMS[kind]})
    _, summary = judged(tmp_path, *words, *fault, limit_s=LIMITS_S.get(kind, 2), verdicts=verdicts)
    details = {"admin": {"action": "snapshot"}, "operate": {"acts_as": ["kill"]}}.get(kind, {})
    assert summary["faults"] == [{"kind": kind, "verified": True} | details]
    ends = [op for op in latest(tmp_path).history().events if op.process == NEMESIS and op.type != "invoke"]
    assert [(op.f, op.type) for op in ends] == [(INJECT, "ok"), (HEAL, "ok")]
    assert ends[0].value["evidence"]
