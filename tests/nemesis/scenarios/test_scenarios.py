"""Scenarios in virtual time: they find their mistakes, aim by role, and say what they did not reach."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.harness.session.suite.planned_run import RATE
from kingslayer.history.causes import Cause
from kingslayer.nemesis import scenarios
from tests import inner
from tests.harness.silent import Silent
from tests.wording import gives

NOT_SIMULATED = {"crash-point", "function-point", "lag", "oversleep", "admin", "move"}
REAL_ONLY = [name for name in scenarios.FILES if NOT_SIMULATED.intersection(scenarios.shipped(name).families())]
OF_SERVICES = [name for name in scenarios.FILES if scenarios.shipped(name).facts.services]
UNREACHED = """
[scenario]
mistake = "None."
reaches = "a new leader"
new_leaders = {}

[[fault]]
kind = "pause"
at = 0
lasts = 2
params = {{ nodes = ["{}"] }}
"""


def play(store, name, bug="none", **values):
    given = {"backend": "simulated", "nodes": 3, "seed": 1, "time_limit": 1.0, "rate": 100.0, "options": {"bug": bug}}
    return testbeds.run(configure("coordinator", given | {"nemesis": (str(name),)} | values), store, Silent())


@pytest.mark.parametrize("name", [name for name in scenarios.FILES if name not in REAL_ONLY + OF_SERVICES])
def test_the_correct_coordinator_passes_a_whole_episode(name, tmp_path):
    """An episode has a fault of each family of the scenario, except optional signals, which need real processes."""
    result = play(tmp_path, name, time_limit=6.0, nodes=scenarios.shipped(name).facts.nodes_near(3))
    assert result.summary.verdict == "valid"
    scenario = scenarios.shipped(name).without({"process"})
    planned = scenario.families() if scenario.has_preset else [step.kind for step in result.record.schedule.steps]
    assert {each.kind for each in result.history.faults} == {*planned}


@pytest.mark.parametrize(
    ("name", "bug", "workload"),
    [
        ("leader-wakes-alone", "read-by-lease", "register"),
        ("leader-in-minority", "status-from-memory", "election"),
        ("old-leader-returns", "answer-by-index", "register"),
        ("blackout", "ack-before-flush", "register"),
        ("follower-needs-snapshot", "snapshot-merges", "lock"),
        ("leases-under-pauses", "leases-end-on-waking", "lease"),
        ("leases-change-hands", "new-leader-new-time", "lease"),
        ("slow-takeover", "read-too-early", "register"),
        ("slow-follower", "snapshot-goes-back", "append"),
        ("damaged-log", "damage-taken-for-the-end", "register"),
        ("wrong-clocks", "lease-by-wall-clock", "lease"),
        ("late-messages", "snapshot-goes-back", "register"),
        ("follower-needs-snapshot", "snapshot-without-members", "membership"),
        ("leader-under-fire", "new-leader-new-time", "lock"),
        ("quorum-walk", "commit-unchecked", "register"),
        ("quorum-walk", "snapshot-without-members", "membership"),
    ],
)
def test_a_scenario_finds_its_mistake(name, bug, workload, tmp_path):
    result = play(tmp_path, name, bug, workload=workload, nodes=5, rate=RATE, time_limit=10.0, seed=2)
    assert result.summary.verdict == "invalid"


def test_a_successor_that_writes_once_finds_a_vote_for_a_stale_log(tmp_path):
    """The old leader must be the first to ask for votes, which happens in about one episode of three."""
    result = play(tmp_path, "successor-writes-once", "vote-by-length", nodes=5, rate=RATE, time_limit=25.0, seed=2)
    assert result.summary.verdict == "invalid"


def test_a_dense_run_has_its_episodes_and_can_be_replayed(tmp_path):
    """Without a time limit, the scenario gives their number. The stored schedule has the same faults."""
    given = {"backend": "simulated", "nodes": 3, "seed": 1, "rate": 30.0, "nemesis": ("dense",)}
    first = testbeds.run(configure("coordinator", given), tmp_path, Silent())
    stored = replace(first.record.config, schedule=str(first.folder.path / "schedule.json"))
    assert first.record.schedule.steps[-1].episode == scenarios.shipped("dense").facts.episodes
    assert sum(fault.verified for fault in first.history.faults) / first.history.faults[-1].end_ns * 60e9 >= 100
    assert testbeds.run(stored, tmp_path, Silent()).summary.ops == first.summary.ops


def test_a_fault_with_a_fixed_end_is_healed_in_step_with_the_others(tmp_path):
    """The voter comes back after the old leader, however early the election was."""
    faults = play(tmp_path, "voter-dies-after-its-vote").history.faults
    assert [fault.fault for fault in sorted(faults, key=lambda fault: fault.end_ns)][-3:] == [1, 4, 5]


def test_each_episode_hits_the_node_that_leads_when_it_begins(tmp_path):
    """This also holds in a replay of the stored schedule with another seed, in which other nodes lead."""
    first = play(tmp_path, "leader-wakes-alone", time_limit=12.0)
    again = play(tmp_path, "", seed=2, time_limit=12.0, nemesis=(), schedule=str(first.folder.path / "schedule.json"))
    for result in (first, again):
        pauses = [each for each in result.history.faults if each.kind == "pause"]
        statuses = [op for op in result.history.non_client_events if (op.f, op.type) == ("status", "ok")]
        statuses = [op for op in statuses if op.value["role"] == "leader"]
        leaders = [[op.node for op in statuses if op.time < each.inject_ns][-1] for each in pauses]
        assert [each.params["nodes"] for each in pauses] == [[each] for each in leaders]
        assert len(set(leaders)) > 1


def test_a_seed_repeats_a_scenario_with_its_measured_times(tmp_path):
    """The stored configuration has the times that the run has learnt, and gives the same run again."""
    first = play(tmp_path, "leader-wakes-alone")
    again = testbeds.run(first.record.config, tmp_path, Silent())
    stored = replace(first.record.config, schedule=str(first.folder.path / "schedule.json"))
    assert testbeds.run(stored, tmp_path, Silent()).summary.ops == first.summary.ops
    assert first.record.config.options["entries"] == "20"
    assert first.record.config.time_limit_s > 1
    assert (again.record.schedule, again.summary.ops) == (first.record.schedule, first.summary.ops)


@pytest.mark.parametrize(
    ("role", "new_leaders", "cause"),
    [("old-leader", 1, None), ("follower", 0, None), ("follower", 1, Cause.FAULT_MISSED)],
)
def test_a_run_that_did_not_reach_its_goal_is_not_valid(role, new_leaders, cause, tmp_path):
    """The pause of a follower brings no new leader."""
    file = tmp_path / "own.toml"
    file.write_text(UNREACHED.format(new_leaders, role))
    summary = play(tmp_path, file).summary
    assert (summary.verdict, summary.cause) == ("unknown" if cause else "valid", cause)


def test_the_command_takes_the_workload_that_can_see_the_mistake(tmp_path):
    """If the user asks for another workload, the command warns."""
    words = ["run", "coordinator", "--backend=simulated", "--nodes=3", "--nemesis=leases-under-pauses", "--seed=1"]
    words += ["--time-limit=1", "--rate=50", f"--store={tmp_path}"]
    plain, other = (
        inner.run([*inner.COMMAND, *words, *more], capture_output=True, text=True) for more in ([], ["--workload=set"])
    )
    assert {each.name for each in tmp_path.glob("coordinator-*")} == {"coordinator-1-lease", "coordinator-1-set"}
    assert [gives(each.stderr, "lease, lock, election") for each in (plain, other)] == [False, True]


@pytest.mark.parametrize(("name", "fact"), [("crash-in-rare-write", "crash-point"), ("blackuot", "blackout")])
def test_a_scenario_that_cannot_be_played_is_refused(name, fact, tmp_path):
    """With what it lacks, or with the name that was meant."""
    with pytest.raises(UsageError) as refused:
        play(tmp_path, name)
    assert gives(refused.value, name, fact)
