"""Checkers allow for a node that is down on purpose as for one that a fault has killed."""

import re
from pathlib import Path

import msgspec
import pytest

import kingslayer.checkers
from kingslayer.checkers.elections.succession import Succession
from kingslayer.checkers.elections.work_outage import WorkGoesOn
from kingslayer.checkers.every_run.serving import healthy_periods
from kingslayer.checkers.imposed import imposed_on
from kingslayer.history.op import RESTARTED, ROSTER, RUN
from kingslayer.history.roster import SPARE, NodeState, Roster
from kingslayer.options.config import Orchestrator
from tests.checkers.elections.test_late_work import works
from tests.checkers.elections.test_leading_nodes import NODES, exit_of, found
from tests.checkers.histories import NO_CALL, SECOND_NS, Did, fault, history

DOWN = NodeState(is_up=False)
READ_INJECTED_FAULTS = {
    "elections/fencing.py": "counts the queries that were held back",
    "elections/succession.py": "counts the faults that took the leader away",
    "every_run/catch_up.py": "asks whether each fault was verified",
    "every_run/durability.py": "counts the restarts that state has survived",
    "every_run/liveness.py": "asks whether each fault was verified",
    "every_run/progress.py": "counts the changes before a fault",
    "every_run/recovery.py": "asks whether each fault was healed",
    "every_run/removals.py": "counts the removals that were watched",
    "every_run/server_ends.py": "asks whether each fault was healed",
    "every_run/statements.py": "counts the statements that were hit",
    "evidence/tally.py": "counts evidence",
    "given_scripts.py": "asks whether each fault has struck",
    "tasks/redelivery.py": "asks whether each fault was verified",
    "tasks/unseen_claims.py": "counts the attempts that each fault may have used up",
}


def roster(at_s, **states):
    value = msgspec.to_builtins(Roster({name: states.get(name, NodeState()) for name in NODES}, fails_over=True))
    return Did(ROSTER, None, value, "ok", value, NO_CALL, at_s, RUN)


def step(at_s, number, **states):
    """Return an operator's step, after which these nodes have these states, and the others run."""
    return [*fault("operate", at_s, at_s + 0.2, number=number), roster(at_s + 0.1, **states)]


def outage(*parts):
    checker = WorkGoesOn(NODES, Orchestrator(needs_majority=False), failover_s=1, lease_s=2, is_available=True)
    return checker.check(history([works("n1", 1, 5), *parts])).status


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ({"n1": DOWN, "n2": DOWN, "n3": DOWN}, "valid"),
        ({"n1": DOWN, "n2": DOWN, "n3": SPARE}, "valid"),
        ({"n1": DOWN, "n2": DOWN}, "invalid"),
        ({"n1": SPARE}, "invalid"),
    ],
)
def test_a_time_without_work_is_an_outage_only_if_some_node_should_run(states, expected):
    assert outage(roster(0), step(5.1, 0, **states), step(35, 1), works("n2", 37, 45)) == expected


def test_a_spare_does_not_take_over_the_work():
    assert outage(roster(0, n3=SPARE), fault("kill", 5.1, 35, ["n1", "n2"]), works("n2", 37, 45)) == "valid"
    assert outage(roster(0), fault("kill", 5.1, 35, ["n1", "n2"]), works("n2", 37, 45)) == "invalid"


def test_a_cluster_gets_as_long_to_recover_as_its_nodes_were_down():
    told = history([roster(0), step(5, 0, n1=DOWN, n2=DOWN), step(35, 1), works("n1", 99, 100)])
    (period,) = healthy_periods(told, NODES)
    assert (round(period.begin_ns / SECOND_NS), period.is_calm, period.last_fault.fault) == (65, True, 1)


def test_a_cluster_must_serve_without_a_node_that_was_removed():
    told = history([roster(0), step(5, 0, n3=SPARE), works("n1", 99, 100)])
    (period,) = healthy_periods(told, NODES)
    assert (period.majority, period.is_calm) == (["n1", "n2"], True)


@pytest.mark.parametrize(("needs_majority", "expected"), [(True, "valid"), (False, "no successor")])
def test_a_node_that_is_down_on_purpose_does_not_vote_for_a_successor(needs_majority, expected):
    checker = Succession(NODES, 1.0, Orchestrator(needs_majority=needs_majority))
    down = [roster(0), *step(0.1, 1, n3=DOWN)]
    assert found(checker, ["11", "-" * 14], down, fault("kill", 1.5, 12.5, ["n1"]), step_s=1) == expected


def test_the_restart_of_a_server_that_ended_by_itself_disturbs_the_cluster_but_is_not_imposed():
    restarted = Did(RESTARTED, None, None, "ok", None, NO_CALL, 31, f"{RESTARTED}:n1", "n1")
    told = history([exit_of("n1", 7), restarted, roster(0), step(40, 0, n2=DOWN)])
    assert [each.params.get("nodes") for each in told.faults_and_restarts] == [["n1"], None, ["n2"]]
    assert imposed_on(told) == told.faults_and_restarts[1:]


def test_only_code_that_counts_evidence_or_verifies_faults_reads_the_injected_faults_alone():
    folder = Path(kingslayer.checkers.__file__).parent
    readers = (path for path in folder.rglob("*.py") if re.search(r"history\.faults\b", path.read_text()))
    assert {path.relative_to(folder).as_posix() for path in readers} <= READ_INJECTED_FAULTS.keys()
