"""The names of a fault, and the times at which it counts."""

import pytest

from kingslayer.history.timeline import Timeline
from tests.checkers.histories import history
from tests.contract.behaviours import struck
from tests.contract.test_freedoms import last_phase


@pytest.mark.parametrize(
    ("name", "details", "occasions"),
    [
        ("burst", {}, "process pause"),
        ("stop", {}, "process restart"),
        ("clock", {}, "clock"),
        ("kill", {"target": "leader", "nodes": ["n1"]}, "kill crash restart failover"),
        ("kill", {"target": "named", "nodes": ["n1", "n2", "n3"]}, "kill crash restart"),
        ("packets", {"effects": []}, "packets failover"),
        ("crash-point", {"hits": {"n1": {"action": "power"}}}, "crash-point power crash restart failover"),
        ("lag", {"hits": {"n1": {"action": "delay"}}, "effects": ["pauses"]}, "lag pause"),
        ("crash-point", {"hits": {}}, ""),
        ("crash-point", {"hits": {}, "during": "start"}, "crash-point crash restart failover"),
        ("idle", {}, ""),
        ("rolling-restart", {}, "rolling-restart restart failover"),
        ("admin", {"action": "compact"}, "admin"),
        ("admin", {"action": "move-leader"}, "admin failover"),
        ("service-kill", {"services": ["db"], "effects": ["restarts", "loses-service"]}, "service-kill"),
        ("service-cut", {"effects": ["cuts-links", "loses-service"]}, "service-cut"),
    ],
)
def test_a_fault_is_named_by_what_it_did(name, details, occasions):
    faults = Timeline(history([struck(name, 1, **details), last_phase(5, nodes=3)])).faults
    assert {word for fault in faults for word in fault.occasions} == set(occasions.split())


@pytest.mark.parametrize(
    ("first", "nodes", "made_s", "seen_s", "faults"),
    [
        ("power", 3, 0, 0.5, []),
        ("power", 3, 0, 4, [1]),
        ("power", 3, 0, 9, [1, 5]),
        ("power", 3, 3, 4, [1]),
        ("power", 3, 3, 9, [5]),
        ("partition", 3, 3, 9, [1, 5]),
        ("clock", 1, 3, 9, [1, 5]),
        ("pause", 1, 3, 9, [5]),
        ("partition", 3, 4.5, 9, [5]),
    ],
)
def test_a_fault_counts_between_a_state_and_its_answer(first, nodes, made_s, seen_s, faults):
    timeline = Timeline(history([struck(first, 1), struck("stop", 5), last_phase(10, nodes)]))
    assert [fault.window.fault for fault in timeline.between(made_s * 1e9, seen_s * 1e9)] == faults


@pytest.mark.parametrize("is_healed", [True, False])
def test_a_fault_without_a_heal_counts_until_the_end(is_healed):
    inject, heal = struck("partition", 1)
    timeline = Timeline(history([inject, heal] if is_healed else [inject]))
    assert bool(timeline.between(50e9, 60e9)) != is_healed
