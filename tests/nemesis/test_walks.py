"""The quorum walk and the faults that it combines, in virtual time."""

from collections import Counter
from dataclasses import replace as changed
from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.cluster.judging.reached import SITUATION
from kingslayer.history.causes import Cause
from kingslayer.nemesis import scenarios
from kingslayer.nemesis.grudge import grudge
from kingslayer.nemesis.scenarios.episodes import plan_scenario
from kingslayer.nemesis.schedule.write import fault_table
from tests.harness.silent import Silent
from tests.support.simulated.without_status import Coordinator, Unknown

WALK = scenarios.shipped("quorum-walk")
SLOW_DISK = '{ kind = "disk", at = 1, lasts = %s, params = { nodes = ["n1"], target = "one", trouble = "%s"%s } }'
CRASH = '{ kind = "%s", at = 2, lasts = 2, params = { nodes = ["n1"], target = "one" } }'


class Fragile(Coordinator):
    info = changed(Coordinator.info, survives=("partition", "kill"))


class NoStatus(Unknown):
    info = changed(Coordinator.info, leader_lines=())


def play(store, system="coordinator", **values):
    given = {"backend": "simulated", "nodes": 3, "seed": 1, "rate": 40.0, "nemesis": ("quorum-walk",)}
    return testbeds.run(configure(system, given | values), store, Silent(), has_report=False)


def counts(result):
    return next(check.counts for check in result.summary.checks if check.name == "scenario")


@given(st.integers(3, 9), st.integers())
def test_each_majority_is_bare_and_needs_nodes_of_the_one_before(count, seed):
    """They share one node, or two in a cluster of even size. No moment lies between two partitions."""
    nodes = [f"n{number}" for number in range(1, count + 1)]
    steps = plan_scenario(WALK, "walk", nodes, 1, 1.0, Random(seed)).steps
    partitions, majorities = [step for step in steps if step.kind == "partition"], []
    for step in partitions:
        shape, order = step.params["shape"], step.params["order"]
        side = count // 2
        working = {"majority": order[: side + 1], "bridge": [order[0], *order[-side:]]}.get(shape, order[side:])
        cut = grudge(shape, order)
        assert all(cut[node].isdisjoint(working) for node in working)
        assert all(cut[node] for node in {*nodes} - {*working})
        majorities.append({*working})
    assert {len(each) for each in majorities} == {count // 2 + 1}
    assert {len(one & other) for one, other in pairwise(majorities)} == {2 - count % 2}
    assert all(other.start_s < one.stop_s for one, other in pairwise(partitions))
    assert {step.kind for step in steps} == {*WALK.families()}


def test_each_episode_has_its_own_length_and_the_last_length_repeats():
    """A step of the walk is one partition."""
    steps = plan_scenario(WALK, "walk", ["n1", "n2", "n3"], 200, 1.0, Random(1)).steps
    lengths, planned = [*Counter(step.episode for step in steps if step.kind == "partition").values()], WALK.walk.steps
    assert lengths[: len(planned) + 1] == [*planned, planned[-1]]


@pytest.fixture(scope="module")
def walked(tmp_path_factory):
    return play(tmp_path_factory.mktemp("walk"))


def test_a_walk_goes_on_until_the_leader_has_changed_often_enough(walked):
    """It does not use all its episodes for that."""
    assert walked.summary.verdict == "valid"
    assert counts(walked)["new_leaders"] >= WALK.walk.enough_leaders
    assert counts(walked)["episodes"] == walked.record.schedule.steps[-1].episode < WALK.facts.episodes


def test_a_schedule_goes_on_when_a_quick_write_has_put_it_ahead_of_the_clock(tmp_path):
    """The write comes six seconds earlier than planned, but only two seconds after the start."""
    (tmp_path / "own.toml").write_text("""
        [[fault]]
        kind = "partition"
        at = 2
        lasts = 6.1
        write_after = 6
        write_within = 8
        params = { shape = "isolate-leader" }
        [[fault]]
        kind = "kill"
        at = 8.01
        lasts = 2
        params = { target = "leader" }
    """)
    history = play(tmp_path, nemesis=(), schedule=str(tmp_path / "own.toml"), time_limit=15.0).history
    (written,) = (op for op in history.non_client_events if (op.f, op.type) == ("await", "ok"))
    assert 0 <= history.faults[1].inject_ns - written.time < 0.1e9


def test_a_partition_is_healed_only_when_the_next_one_is_in_place(walked):
    """That holds also when the test packets of the next one are delayed."""
    partitions = [fault for fault in walked.history.faults if (fault.kind, fault.params["episode"]) == ("partition", 1)]
    assert all(other.active_ns <= one.heal_ns for one, other in pairwise(partitions))


def test_a_step_ends_soon_after_a_write_that_was_sent_during_it(walked):
    """The wait ends in the same instant."""
    writes = [each for each in walked.history.operations(["write", "cas"]) if each.answer]
    waits = [op for op in walked.history.non_client_events if op.f == "await"]
    served = [(begin, end) for begin, end in zip(waits[::2], waits[1::2], strict=True) if end.value["served"]]
    assert len(served) == counts(walked)["served_steps"] >= 8
    for begin, end in served:
        assert 0 <= end.time - min(each.end_ns for each in writes if each.begin_ns >= begin.time) < 2e6


@pytest.mark.parametrize(
    ("workload", "f", "ttl"),
    [("lock", "try_acquire", "ttl_s"), ("election", "campaign", "ttl_s"), ("task-claim", "claim", "timeout_s")],
)
def test_each_majority_that_serves_grants_a_long_hold(tmp_path, workload, f, ttl):
    """The next strike waits for a hold that was requested from this majority."""
    result = play(tmp_path, workload=workload, nodes=5, seed=5, rate=50.0)
    grants = [grant for grant in result.history.operations([f]) if grant.answer]
    long_grants = [grant for grant in grants if grant.invocation.value.get(ttl, 0) >= 10]
    waits = [op for op in result.history.non_client_events if op.f == "await"]
    served = [(begin, end) for begin, end in zip(waits[::2], waits[1::2], strict=True) if end.value["served"]]
    assert (result.summary.verdict, len(served) >= 8) == ("valid", True)
    for begin, end in served:
        assert any(begin.time <= grant.begin_ns and grant.end_ns <= end.time for grant in long_grants)


@pytest.mark.parametrize(("workload", "write"), [("txn-append", "append"), ("keyspace", "put")])
def test_a_transaction_that_only_reads_ends_no_wait_for_a_write(tmp_path, workload, write):
    """Reads and writes have the same name in these workloads."""
    history = play(tmp_path, workload=workload, time_limit=1.0).history
    answered = [each for each in history.operations(["txn"]) if each.answer]
    writes = [each for each in answered if any(part[0] == write for part in each.invocation.value)]
    waits = [op for op in history.non_client_events if op.f == "await"]
    served = [(begin, end) for begin, end in zip(waits[::2], waits[1::2], strict=True) if end.value["served"]]
    assert len(served) >= 3
    for begin, end in served:
        assert any(begin.time <= each.begin_ns and each.end_ns <= end.time for each in writes)


@pytest.mark.parametrize("suffix", [".json", ".toml"])
def test_a_stored_walk_replays(walked, tmp_path, suffix):
    """This also holds from the tables that `shrink` writes."""
    path = walked.folder.path / "schedule.json"
    if suffix == ".toml":
        (path := tmp_path / "walk.toml").write_text("".join(map(fault_table, walked.record.schedule.steps)))
    again = testbeds.run(replace(walked.record.config, schedule=str(path)), tmp_path, Silent(), has_report=False)
    assert again.summary.ops == walked.summary.ops


def test_a_walk_respects_survives(tmp_path):
    """Without power cuts, the pivot is killed."""
    result = play(tmp_path, f"{__name__}:Fragile", time_limit=1.0)
    assert (result.summary.verdict, {fault.kind for fault in result.history.faults}) == ("valid", {"partition", "kill"})


def test_a_verdict_names_the_faults_that_its_scenario_left_out(tmp_path):
    """Each has its reason."""
    summary = play(tmp_path, f"{__name__}:Fragile", nemesis=("leader-under-fire",)).summary
    left_out = {check.name: check for check in summary.checks if check.name.startswith("fault ")}
    assert (summary.verdict, [*left_out]) == ("valid", ["fault clock", "fault pause"])
    assert all(check.result == "not applicable" and "survives" in check.why for check in left_out.values())


def test_a_walk_needs_no_leader(tmp_path):
    """Without a status or a line in the log, its steps still serve writes."""
    result = play(tmp_path, f"{__name__}:NoStatus", time_limit=1.0)
    assert (result.summary.verdict, counts(result)["served_steps"] >= 4) == ("valid", True)


def test_a_walk_whose_steps_serve_nothing_is_unknown(tmp_path):
    """This partition leaves no majority."""
    (path := tmp_path / "own.toml").write_text(
        'scenario = { mistake = "None.", reaches = "a write", episodes = 1 }\n'
        'fault = [{ kind = "kill", at = 0, lasts = 2, write_after = 1, write_within = 2, params = { target = "all" } }]'
    )
    summary = play(tmp_path, nemesis=(str(path),)).summary
    assert (summary.verdict, summary.cause) == ("unknown", Cause.FAULT_MISSED)


@pytest.mark.parametrize("crash", ["kill", "power", "pause"])
@pytest.mark.parametrize("slow_s", [2, 4], ids=["ends first", "ends last"])
def test_a_slow_disk_leaves_its_server_to_another_fault(tmp_path, crash, slow_s):
    """Its heal does not bring the server back."""
    (path := tmp_path / "own.toml").write_text(
        f"fault = [{SLOW_DISK % (slow_s, 'slow', ', hold_ms = 50')}, {CRASH % crash}]"
    )
    result = play(tmp_path, nemesis=(str(path),), time_limit=6.0)
    disk, down = result.history.faults
    answers = [op for op in result.history.non_client_events if (op.f, op.type, op.node) == ("status", "ok", "n1")]
    assert (result.summary.verdict, disk.verified, down.verified) == ("valid", True, True)
    assert not [op for op in answers if down.active_ns + 1e7 < op.time < down.heal_ns]


def test_a_full_disk_still_needs_its_server(tmp_path):
    """Its heal restarts the server."""
    (path := tmp_path / "own.toml").write_text(f"fault = [{SLOW_DISK % (2, 'full', '')}, {CRASH % 'kill'}]")
    with pytest.raises(UsageError, match="servers of n1"):
        play(tmp_path, nemesis=(str(path),), time_limit=6.0)


class OnlyRoles(Coordinator):
    async def status(self, node):
        return replace(await super().status(node), leader=None)


@pytest.mark.parametrize("system", ["coordinator", f"{__name__}:OnlyRoles"])
def test_each_basic_fault_hits_the_node_that_leads_at_that_moment(tmp_path, system):
    """A status need not name the leader for that."""
    history = play(tmp_path, system, nemesis=("leader-under-fire",), workload="lock", nodes=5).history
    leads = [
        op for op in history.non_client_events if (op.f, op.type) == ("status", "ok") and op.value["role"] == "leader"
    ]
    assert [fault.kind for fault in history.faults] == ["clock", "partition", "pause", "kill"]
    for fault in history.faults:
        leader = [op.node for op in leads if op.time <= fault.inject_ns][-1]
        assert fault.nodes_hit(f"n{number}" for number in range(1, 6)) == (leader,)


def test_faults_that_could_not_aim_at_the_leader_leave_a_gap(tmp_path):
    """They hit some node, so the run may be valid."""
    for system, has_gap in ((f"{__name__}:NoStatus", True), ("coordinator", False)):
        summary = play(tmp_path, system, nemesis=("leader-under-fire",)).summary
        assert (summary.verdict, SITUATION in {check.name for check in summary.checks}) == ("valid", has_gap)
