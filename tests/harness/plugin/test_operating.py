"""An operator's steps in experiments on the simulator: nodes go down and up, leave and join, and are asked."""

import pytest

from kingslayer.harness.cluster import testbeds
from kingslayer.harness.cluster.configure import configure
from kingslayer.history.op import READY, STATUS
from kingslayer.history.roster import NodeState
from kingslayer.promises.member_situations import failovers_after_replacement, former_majorities_cut_off
from tests.harness.plugin.test_experiments import Played

pytest_plugins = ["pytester"]


def played(pytester, steps, given="", workload="register"):
    """Play some steps, which semicolons separate, in the block of an experiment."""
    body = "".join(f"        {step.strip()}\n" for step in steps.split(";"))
    head = "from kingslayer import TimedOut\ndef test_it(simulated):\n"
    return Played(pytester, f"{head}    with simulated({workload!r}, {given}) as run:\n{body}")


def last_roster(session):
    return session.run.history().roster.changes[-1][1]


@pytest.mark.parametrize("workload", ["register", "lock", "task-claim"])
def test_a_dead_member_is_replaced_by_a_spare_that_the_majority_then_needs(pytester, workload):
    steps = """run.down("n5"); assert run.remove("n5"); assert run.add("n6"); assert run.spares == ["n5"];
        run.kill("n1", "n2"); run.wait_for_recovery()"""
    session = played(pytester, steps, "nodes=5, spare=1", workload)
    session.result.assert_outcomes(passed=1)
    assert last_roster(session).serving == ["n1", "n2", "n3", "n4", "n6"]


def test_a_dead_member_is_removed_and_no_healthy_one(pytester):
    session = played(pytester, 'run.kill("n5"); run.remove("n5")', "nodes=5")
    session.result.assert_outcomes(passed=1)
    assert session.run.history().faults[1].params["evidence"]["members"] == ["n1", "n2", "n3", "n4"]


def test_a_cluster_shrinks_to_one_member_and_grows_again_node_by_node(pytester):
    steps = """assert run.client("n1").write("x", 1); run.remove("n1"); run.remove("n3"); assert run.nodes == ["n2"];
        run.add("n3"); run.add("n4"); run.remove("n2");
        assert run.eventually(lambda: run.client("n4").read("x")).value == 1"""
    session = played(pytester, steps, "spare=1")
    session.result.assert_outcomes(passed=1)
    assert last_roster(session).serving == ["n3", "n4"]


def test_a_node_that_is_down_is_neither_started_nor_asked_nor_accused(pytester):
    session = played(pytester, 'dead = run.kill("n3"); run.down("n3"); dead.heal(); run.sleep(100); run.fault("kill")')
    session.result.assert_outcomes(passed=1)
    history = session.run.history()
    down_ns = history.faults[1].end_ns
    asked = {op.node for op in history.non_client_events if op.f in (READY, STATUS) and op.time > down_ns + 10**9}
    assert asked == {"n1", "n2"}
    assert "n3" not in history.faults[2].params["nodes"]
    assert not [op for op in history.operations() if op.answer and op.begin_ns > down_ns and op.invocation.node == "n3"]


def test_a_cluster_that_is_left_without_a_majority_is_neither_accused_nor_passed(pytester):
    session = played(pytester, 'run.down("n2", "n3"); run.sleep(100)')
    session.result.assert_outcomes(failed=1)
    assert session.kinds() == []
    assert "n2, n3" in session.output


def test_the_options_of_up_hold_until_they_are_changed(pytester):
    steps = """run.up(*run.nodes, bug="read-by-belief"); old = run.leader(); %s; run.wait_for_recovery();
        old = run.leader(); assert run.client(old).write("x", 1); run.partition(old); paused = run.pause(old);
        new = run.client(run.leader(but=old)); run.eventually(lambda: new.write("x", 2)); paused.heal();
        run.client(old).read("x")"""
    assert played(pytester, steps % "run.down(old); run.up(old); run.up(old, entries=10)").kinds() == ["stale read"]
    played(pytester, steps % 'run.up(*run.nodes, bug="none")').result.assert_outcomes(passed=1)


@pytest.mark.parametrize("delay_s", [0, 0.002, 0.01])
def test_a_leader_is_killed_during_its_own_removal(pytester, delay_s):
    steps = f"""old = run.leader(); cut = run.partition(old, others=run.others(old)[1:]); run.sleep({delay_s});
        removal = run.remove(old, wait=False); assert not removal; run.kill(old); cut.heal(); assert removal.wait()"""
    session = played(pytester, steps, "nodes=5")
    session.result.assert_outcomes(passed=1)
    assert len(last_roster(session).serving) == 4


def test_a_joining_node_stays_dead_for_as_long_as_its_kill_lasts(pytester):
    steps = """cut = run.partition("n4"); joining = run.add("n4", wait=False); dead = run.kill("n4");
        cut.heal(); run.sleep(10); assert not joining and not run.status("n4"); dead.heal(); assert joining.wait()"""
    played(pytester, steps, "spare=1").result.assert_outcomes(passed=1)


def test_a_change_that_is_not_made_fails_the_test_and_leaves_the_membership_unknown(pytester):
    session = played(pytester, 'run.kill("n1", "n2"); run.remove("n3", within_s=5)')
    session.result.assert_outcomes(failed=1)
    assert "TimedOut: n3 was not removed within 5 s" in session.output
    assert last_roster(session).nodes["n3"] == NodeState(is_up=True, is_member=None)


def test_a_heal_adds_the_removed_nodes_that_are_not_down_on_purpose(pytester):
    steps = 'run.remove("n4", "n5"); run.down("n5"); run.heal(); assert run.spares == ["n5"]'
    played(pytester, steps, "nodes=5").result.assert_outcomes(passed=1)


def test_a_drawn_fault_may_spare_the_leader(pytester):
    session = played(pytester, 'run.fault("kill", target="all-but-leader").heal()')
    session.result.assert_outcomes(passed=1)
    assert len(session.run.history().faults[0].params["nodes"]) == 2


def test_a_status_is_a_step_and_no_fault(pytester):
    session = played(pytester, 'assert run.status(run.leader()).role == "leader"')
    session.result.assert_outcomes(passed=1)
    history = session.run.history()
    assert [op.type for op in history.non_client_events if (op.f, op.key) == ("step", "status")] == ["invoke", "ok"]
    assert not history.faults


@pytest.mark.parametrize(
    ("step", "word"),
    [
        ('run.up("n1", entires=10)', "entires"),
        ('run.up("n1", bug="stale")', "stale"),
        ('run.up("n1", version="2")', "version"),
        ('run.up("n4")', "add"),
        ('run.down("n9")', "n9"),
        ('run.remove("n3"); run.kill("n2", "n3")', "no member"),
        ('run.pause("n1"); run.up("n1")', "paused"),
        ('run.remove("n3", within_s=0)', "positive"),
        ("run.down()", "needs nodes"),
        ("run.remove(*run.nodes)", "must stay"),
        ('run.copy("n1", "../data", to="n2")', "../data"),
    ],
)
def test_a_wrong_step_is_refused_and_accuses_nobody(pytester, step, word):
    session = played(pytester, step, "spare=1")
    session.result.assert_outcomes(failed=1)
    session.result.stdout.fnmatch_lines([f"*UsageError*{word}*"])
    assert session.kinds() == []


@pytest.mark.parametrize("step", ["down(node)", "remove(node)", "up(node, entries=10)"])
def test_no_step_takes_back_a_wrong_answer_of_its_node(pytester, step):
    steps = f"""node = run.leader(); assert run.client(node).write("x", 1); cut = run.partition(node);
        paused = run.pause(node); new = run.client(run.leader(but=node)); run.eventually(lambda: new.write("x", 2));
        paused.heal(); run.client(node).read("x"); cut.heal(); run.{step}"""
    assert played(pytester, steps, 'options={"bug": "read-by-belief"}').kinds() == ["stale read"]


@pytest.mark.parametrize("kind", ["clock", "kill", "membership", "partition", "pause", "power", "rolling-restart"])
def test_a_fault_takes_the_name_of_its_node(pytester, kind):
    session = played(pytester, f"run.fault({kind!r}, run.others(run.leader())[0]).heal()", "spare=1")
    session.result.assert_outcomes(passed=1)


@pytest.mark.parametrize(
    ("scenario", "situation"),
    [("member-is-replaced", failovers_after_replacement), ("grow-and-shrink", former_majorities_cut_off)],
    ids=lambda value: getattr(value, "name", value),
)
def test_a_scenario_changes_the_members_in_order_and_accuses_no_correct_server(tmp_path, scenario, situation):
    values = {"backend": "simulated", "nodes": 3, "seed": 1, "rate": 50.0, "nemesis": (scenario,)}
    result = testbeds.run(configure("coordinator", values), tmp_path, has_report=False)
    assert result.summary.verdict == "valid"
    assert any(situation.name in check.counts for check in result.summary.checks)

    _, last = result.history.roster.changes[-1]
    assert len(last.serving) == 3
    assert {*result.record.config.machine_names()[3:]} <= {*last.serving}


@pytest.mark.parametrize(("steps", "outcome"), [("", "skipped"), ('run.down("n1", "n2"); ', "failed")])
def test_a_skip_does_not_cover_a_cluster_that_serves_no_more(pytester, steps, outcome):
    played(pytester, f"{steps}pytest.skip()").result.assert_outcomes(**{outcome: 1})
