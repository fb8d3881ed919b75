"""When the usual load falls to probes, and which edges bring it back."""

import pytest
from msgspec.structs import replace

from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.driving import pace
from kingslayer.harness.cluster.driving.need import AFTER_EDGE_S, Need, probe_rate
from kingslayer.harness.cluster.evidence import recovery
from kingslayer.harness.run.observer import Quiet
from kingslayer.nemesis.schedule.follow import Gates


def test_a_run_that_goes_by_its_plan_never_rests():
    assert not any(map(Need(Gates(set(), set()), lambda: 0).is_resting, range(100)))


def test_each_edge_ends_a_rest_for_a_while():
    gates = Gates(set(), set())
    changes = 0
    need = Need(gates, lambda: changes)
    need.waits_from_s = 5
    assert [need.is_resting(now_s) for now_s in (4, 5)] == [False, True]

    gates.edges += 1
    assert [need.is_resting(now_s) for now_s in (10, 11, 10 + AFTER_EDGE_S)] == [False, False, True]
    changes += 1
    assert [need.is_resting(now_s) for now_s in (20, 21, 20 + AFTER_EDGE_S)] == [False, False, True]


@pytest.mark.parametrize(
    ("kinds", "rests"),
    [(["membership"], True), (["crash-point"], False), (["lag"], False), (["membership", "crash-point"], False)],
)
def test_of_the_slow_faults_only_a_change_of_members_needs_no_load(kinds, rests):
    gates = Gates(set(), set(), under_way=dict(enumerate(kinds)))
    assert Need(gates, lambda: 0).is_resting(10) == rests


def test_probes_are_never_more_than_the_load():
    assert [*map(probe_rate, (2, 20, 200))] == [2, 5, 25]
    assert [probe_rate(rate, only_probes=True) for rate in (2, 20, 200)] == [2, 5, 5]


@pytest.mark.parametrize("stops", [True, False], ids=["stopped", "slowed"])
def test_waiting_clients_sleep_and_all_go_on_at_once(tmp_path, monkeypatch, stops):
    begin_s, end_s, clients = 2.0, 6.1, 30
    asked_s = []
    next_action = pace._PacedSource.next

    def next_in_quiet_time(source, context):
        asked_s.append(context.time_ns / 1e9)
        is_quiet = begin_s <= asked_s[-1] < end_s
        source._pace.traffic.stops = {"test"} if is_quiet and stops else set()
        source._pace.load.rate = 5 if is_quiet else 300
        return next_action(source, context)

    monkeypatch.setattr(pace._PacedSource, "next", next_in_quiet_time)
    values = {"backend": "simulated", "nodes": 1, "seed": 1, "workload": "set", "nemesis": "none"}
    config = configure("memory", {**values, "rate": 400, "concurrency": clients, "time_limit": 8})
    events = testbeds.run(config, tmp_path, Quiet(), has_report=False).history.events

    asks_per_s = sum(3 <= time_s < 6 for time_s in asked_s) / 3
    assert asks_per_s < (4 * clients if stops else clients)
    resumed = {op.process for op in events if op.type == "invoke" and end_s <= op.time / 1e9 < end_s + 0.35}
    assert resumed >= {*range(clients)}


def test_waiting_for_scripts_buys_no_load_unless_the_user_has_set_the_rate(tmp_path, monkeypatch):
    monkeypatch.setattr(recovery, "is_virtual", lambda _: False)  # the load adapts only in real time
    monkeypatch.setattr(recovery, "slowdown", lambda: 1.0)
    options = {"conditions": "paused/killed"}
    values = {"backend": "simulated", "nodes": 3, "seed": 1, "rate": 80, "workload": "lock", "options": options}
    fixed = configure("coordinator", {**values, "nemesis": "leader-under-fire"})
    configs = (fixed, replace(fixed, adapts=(*fixed.adapts, "rate")))
    full, needed = (testbeds.run(config, tmp_path, Quiet(), has_report=False) for config in configs)

    def load_s(result):
        calls = (op for op in result.history.events if op.type == "invoke" and type(op.process) is int)
        return [op.time / 1e9 for op in calls if not str(op.key).startswith("cycle")]

    assert full.summary.verdict == needed.summary.verdict == "valid"
    assert len(load_s(needed)) < 0.8 * len(load_s(full))
    for fault in needed.history.faults:
        begin_s = fault.inject_ns / 1e9
        assert sum(begin_s - 0.5 <= time_s < begin_s + 1.5 for time_s in load_s(needed)) > 1.5 * 2 * probe_rate(80)
