"""The checkers of nodes expect only what the roster says, and all of that."""

import msgspec
import pytest

from kingslayer.checkers.every_run.recovery import Recovery, Silence
from kingslayer.checkers.every_run.removals import Removals
from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.history.history import History
from kingslayer.history.op import ENDED, READY, ROSTER, RUN, STEP, TEST, Op
from kingslayer.history.roster import NodeState, Roster
from kingslayer.units import SECOND_NS

NODES = ("n1", "n2", "n3")
DOWN = NodeState(is_up=False)
RUNS_ON = NodeState(is_member=False)
UNKNOWN_MEMBER = NodeState(is_member=None)


def history_of(*events):
    """Return a history with one event in each second. An event is (process, type, f, node, value)."""
    ops = [
        Op(index=index, time=index * SECOND_NS, process=process, type=outcome, f=f, node=node, value=value)
        for index, (process, outcome, f, node, value) in enumerate(events)
    ]
    return History(ops)


def roster(fails_over=True, **states):
    value = Roster({name: states.get(name, NodeState()) for name in NODES}, fails_over)
    return RUN, "info", ROSTER, None, msgspec.to_builtins(value)


def ready(node):
    return f"{READY}:{node}", "ok", READY, node, None


def silent(node):
    return f"{READY}:{node}", "fail", READY, node, msgspec.to_builtins(Silence("no answer", "running", waited_s=100))


def ended(node, code, at_s):
    return f"{ENDED}:{node}", "ok", ENDED, node, {"time_ns": int(at_s * SECOND_NS), "born_ns": 0, "code": code}


@pytest.mark.parametrize(("state", "is_checked"), [(DOWN, True), (RUNS_ON, True), (NodeState(), False)])
def test_only_the_running_members_must_have_been_asked(state, is_checked):
    verdict = Recovery(NODES).check(history_of(roster(n3=state), ready("n1"), ready("n2")))
    assert (verdict.status == "valid") is is_checked


@pytest.mark.parametrize(
    ("change", "status"),
    [
        (roster(n3=DOWN), "invalid"),
        (roster(n3=RUNS_ON, fails_over=False), "invalid"),
        (roster(n3=DOWN, fails_over=False), "unknown"),
        (roster(n2=DOWN, n3=DOWN), "unknown"),
        (roster(n2=DOWN, n3=UNKNOWN_MEMBER), "unknown"),
    ],
)
def test_a_silent_node_is_accused_only_if_the_cluster_has_to_serve(change, status):
    history = history_of(*map(ready, NODES), change, silent("n1"))
    assert Recovery(NODES).check(history).status == status


@pytest.mark.parametrize(
    ("state", "code", "at_s", "status"),
    [
        (RUNS_ON, 1, 1.5, "valid"),
        (UNKNOWN_MEMBER, 1, 1.5, "valid"),
        (RUNS_ON, -11, 1.5, "invalid"),
        (RUNS_ON, 1, 0.5, "invalid"),
        (RUNS_ON, 1, 2.5, "invalid"),
        (DOWN, 1, 0.5, "invalid"),
    ],
)
def test_a_server_may_exit_only_while_it_is_no_member_and_may_never_crash(state, code, at_s, status):
    history = history_of(ready("n3"), roster(n3=state), roster(), ended("n3", code, at_s))
    assert ServerEnds().check(history).status == status


@pytest.mark.parametrize(("came_back", "kinds"), [([], []), (["n3"], ["removal undone"])])
def test_a_removed_node_must_still_be_out_after_a_test(came_back, kinds):
    look = TEST, "ok", STEP, None, {"nodes": ["n3"], "text": "", "came_back": came_back}
    verdict = Removals().check(history_of(roster(n3=NodeState(is_up=False, is_member=False)), look))
    assert [anomaly.kind for anomaly in verdict.anomalies] == kinds
