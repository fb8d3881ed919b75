"""The episodes of an orchestrator as data, and the names by which a description means their faults."""

from dataclasses import replace

import pytest

from kingslayer.api.stores import Store
from kingslayer.contract.withdrawal import Withdrawal
from kingslayer.history.timeline import Timeline
from kingslayer.nemesis.grudge import best_connected, grudge, with_zones
from kingslayer.nemesis.scenarios import FILES, shipped
from kingslayer.nemesis.scenarios.over_store import ANY_ORCHESTRATOR, PLAYS, RUN_BUDGET_S, Timings
from kingslayer.nemesis.schedule.follow import _FaultProgress
from kingslayer.nemesis.schedule.run_plan import plan_run
from kingslayer.options.config import RunConfig
from kingslayer.promises.store_situations import ROWS
from tests.checkers.histories import fault, history

SINGLE = Store(name="db", members=("db",))


def steps(scenario, missing=(), **facts):
    of_topology = {name: facts.pop(name) for name in ("stores", "is_orchestrator", "may_share_jobs") if name in facts}
    config = RunConfig(system="any", nodes=3, nemesis=(scenario,), seed=1)
    return plan_run(config, missing, topology=replace(ANY_ORCHESTRATOR, **of_topology), timings=Timings(**facts)).steps


def test_each_episode_and_each_situation_belongs_to_a_scenario():
    plays = {name: shipped(name).facts.plays for name in FILES}
    assert {play for played in plays.values() for play in played} == PLAYS.keys()
    assert all(plays[row.scenario] for row in ROWS)


@pytest.mark.parametrize("takeover_s", [3, 10, 15])
def test_a_cut_outlasts_the_takeover_and_is_watched_as_long_again(takeover_s):
    cut, following, *_ = steps("leader-loses-store", takeover_s=takeover_s, overlap_s=4)
    assert (cut.kind, cut.successor) == ("service-cut", True)
    assert cut.stop_s - cut.start_s == following.start_s - cut.stop_s == takeover_s + 4


def test_only_a_hung_renewal_lasts_until_a_burst_would_be_a_proof():
    refusal, hang = steps("renewal-fails", takeover_s=3, overlap_s=4, burst_s=10)
    assert [step.stop_s - step.start_s for step in (refusal, hang)] == [7, 13]


def test_a_dead_member_waits_for_a_write_from_after_the_lease():
    """A leader that knows only this member still works on what is left of its lease."""
    kill, *_ = steps("store-fails-over", takeover_s=3)
    progress = _FaultProgress(kill, ())
    progress.call(now_s=0)
    progress.ended("ok")
    assert progress.call(now_s=0).value["after_s"] > 3


def test_only_nodes_that_may_share_jobs_get_their_updates_delayed():
    assert not any(step.params.get("updates") for step in steps("statement-fails-once"))
    first, *_ = steps("statement-fails-once", may_share_jobs=True, stores=[Store(name="db", members=("db",))])
    assert (first.kind, first.params["updates"], first.params["nodes"]) == ("statement", True, ["n1", "n2", "n3"])


def test_a_long_lease_gets_few_takeovers():
    planned = steps("leader-writes-late", takeover_s=RUN_BUDGET_S / 2)
    assert {step.episode for step in planned} == {1, 2}


def test_an_episode_is_left_out_with_any_fault_that_has_its_effect():
    assert "partition" in {step.kind for step in steps("store-fails-over")}
    assert "partition" not in {step.kind for step in steps("store-fails-over", missing=["service-cut"])}


def test_a_lock_that_ends_with_its_session_is_not_awaited_under_a_pause():
    kinds = {step.kind for step in steps("leader-hands-over", leads_by_session=True)}
    assert kinds == {"process", "clock", "kill"}


def test_replicas_without_a_leader_wait_for_no_successor():
    (cut,) = steps("store-is-away", is_orchestrator=False, stores=[SINGLE])
    assert (cut.params["nodes"], cut.successor) == (["n1", "n2", "n3"], False)


def test_a_store_stands_with_the_best_connected_side():
    cut = grudge("one", ["n1", "n2", "n3"])
    zones = with_zones(cut, {"db1": "n1", "db2": best_connected(cut, "n1")})
    assert zones["n1"] == zones["db1"] == {"n2", "n3", "db2"}
    assert zones["n2"] == zones["db2"] == {"n1", "db1"}


@pytest.mark.parametrize(
    ("occasion", "kind", "recorded", "applies"),
    [
        ("service-cut", "partition", {"effects": ["cuts-links", "loses-service"]}, True),
        ("service-cut", "partition", {"effects": ["cuts-links"]}, False),
        ("service-cut", "pause", {"effects": ["loses-service"], "services": ["db"]}, True),
        ("service-kill", "kill", {"effects": ["restarts", "loses-service"], "services": ["db"]}, True),
        ("service-kill", "kill", {"effects": ["restarts", "kills"]}, False),
        ("kill", "kill", {"effects": ["restarts", "loses-service"], "services": ["db"]}, False),
        ("service-kill", "pause", {"effects": ["loses-service"], "store": {"hits_leader": True}}, True),
    ],
)
def test_a_withdrawal_follows_the_effect_of_a_fault_at_a_store(occasion, kind, recorded, applies):
    inject, heal = fault(kind, 1, 2)
    value = inject.value | recorded
    (timed,) = Timeline(history([[inject._replace(value=value, answer=value), heal]])).faults
    assert Withdrawal("lock.exclusion", (occasion,)).applies_at(timed) == applies


def test_a_takeover_makes_a_cut_of_the_store_a_failover_but_no_partition():
    inject, heal = fault("service-cut", 1, 2, ["n1"])
    value = inject.value | {"effects": ["cuts-links", "loses-service"]}
    heal = heal._replace(answer={"evidence": {"has_successor": True}})
    (timed,) = Timeline(history([[inject._replace(value=value, answer=value), heal]])).faults
    assert timed.occasions == {"service-cut", "failover"}


def test_errors_lead_into_a_takeover_without_a_heal():
    """After a heal, the next writes would repair what the failed ones have left only in the leader's memory."""
    *_, errors = steps("takeover-meets-errors", takeover_s=3, overlap_s=4)
    assert (errors.params["all_after_s"], errors.successor) == (4, True)
    assert errors.stop_s - errors.start_s > 4 + 3
