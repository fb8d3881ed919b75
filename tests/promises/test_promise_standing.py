"""How a promise stands after some runs, and the manual's list of promises."""

import pytest
from msgspec.structs import replace

from kingslayer.harness.session.views.promise_grid import promise_grids
from kingslayer.harness.session.views.promises import by_change, how_broken
from kingslayer.history import checks
from kingslayer.history.evidence import ALL, NO_FAULT, Evidence
from kingslayer.history.kinds import kinds
from kingslayer.history.verdict import Anomaly, Circumstances, FaultOutcome, Summary
from kingslayer.primitives import tasks
from kingslayer.primitives.election import ELECTION_TERMS
from kingslayer.primitives.lock import LOCK_EXCLUSION, LOCK_TOKENS
from kingslayer.primitives.register import LINEARIZABLE
from kingslayer.primitives.registry import promise_table
from kingslayer.promises import cluster
from kingslayer.promises.standing import PromiseRun, PromiseState, standings, times_tested

READS = checks.passed("linearizable", reads_after_a_write=7)
NOT_OF_CLUSTERS = {
    "counter out of bounds", "ids went back", "dequeued out of order", "element missed", "never pushed", "popped twice",
    "popped out of order", "not renewed", "too many holders", "writer not alone", "released while free",
    "released without holding", "tokens went back", "stale completion", "lost job", "job ran twice at once",
    "period fired twice", "missed period", "wrong echo", "unavailable", "failed test", "failed check",
}  # fmt: skip
"""The kinds that only imported histories, libraries, Maelstrom programs and users' own tests have."""


def run(*done, workload="register", faults=(), kind="", checker="some", verdict="valid"):
    summary = Summary(
        verdict="invalid" if kind else verdict,
        anomalies=(Anomaly(checker=checker, kind=kind, summary=""),) * 2 if kind else (),
        checks=done,
        faults=tuple(FaultOutcome(name, verified=name != "unverified") for name in faults),
        promises={row.name: "" for row in promise_table() if row.is_tested_by(workload)},
    )
    return PromiseRun(workload, summary)


def standing(promise, *runs):
    return next((found for found in standings(runs, {}) if found.promise is promise), None)


def broken(*runs):
    return {found.promise.name for found in standings(runs, {}) if found.state is PromiseState.BROKEN}


def test_a_held_promise_counts_the_runs_that_tested_it():
    """Runs without its situation or without a verdict add nothing, and neither do unverified faults."""
    idle, undecided = run(faults=["clock"]), run(READS, faults=["pause"], verdict="unknown")
    found = standing(LINEARIZABLE, run(READS), run(READS, faults=["kill", "unverified"]), idle, undecided)
    assert (found.state, found.times, found.runs, found.faults) == (PromiseState.HELD, 14, 2, {"kill": 1})


def test_one_breach_outweighs_all_passes():
    """A run counts once, however many anomalies it has."""
    found = standing(LINEARIZABLE, run(READS), run(kind="stale read"))
    assert (found.state, len(found.breaches)) == (PromiseState.BROKEN, 1)


def test_a_promise_has_not_held_where_missing_tasks_were_excused():
    """Nobody has seen what became of them."""
    delivered = checks.passed("delivery", delivered_tasks=7)
    sure = run(delivered, workload="task-claim")
    doubtful = run(delivered, checks.excused("delivery", "a claim may have used it up", ()), workload="task-claim")
    assert standing(tasks.DELIVERY, sure).state is PromiseState.HELD
    assert standing(tasks.DELIVERY, doubtful).state is PromiseState.NOT_TESTED
    assert "tasks are missing" in next(iter(by_change([standing(tasks.DELIVERY, doubtful)])))
    assert "tasks are missing" in standing(tasks.DELIVERY, sure, doubtful).reservations[0]


def test_the_count_of_another_check_is_no_evidence():
    """The statuses of nodes are not those of tasks."""
    of_nodes = run(checks.passed("single leader", statuses=9), workload="task-claim")
    assert standing(tasks.STATUS, of_nodes).state is PromiseState.NOT_TESTED


def test_a_known_bug_is_not_blamed_for_the_lack_of_faults():
    """The advice to add the promise to the bug's case would excuse it for no reason."""

    def advice(*faults):
        known = PromiseRun("register", run(kind="stale read", faults=faults).summary, True)
        (change,) = by_change([standing(cluster.RECOVERY, known)])
        return change

    assert cluster.RECOVERY.name not in advice()
    assert cluster.RECOVERY.name in advice("kill")


def test_what_does_not_apply_is_left_out():
    """A promise of another workload is left out, and so is one that only a run can discover."""
    assert standing(LOCK_EXCLUSION, run(READS)) is None
    assert standing(LOCK_TOKENS, run(workload="lock")) is None


def test_durability_needs_its_fault_and_a_read_back():
    """A lock that expired before the server was back shows nothing."""
    expired = run(checks.gap("durability", "expired"), faults=["power"])
    runs = run(faults=["power"]), run(faults=["kill"]), expired
    assert [standing(cluster.POWER, one).times for one in runs] == [1, 0, 0]


def test_a_loss_breaks_durability_only_if_a_restart_must_be_its_cause():
    """Another fault may explain it, and so may a bug that needs no fault."""

    def loss(*faults):
        return run(workload="task-claim", kind="lost task", faults=faults)

    assert broken(loss("power")) == {tasks.DELIVERY.name, cluster.POWER.name}
    assert broken(loss("power", "partition")) == broken(loss("power"), loss()) == {tasks.DELIVERY.name}


def with_evidence(old, promise, **times):
    cells = {fault: Evidence(count) for fault, count in (times | {ALL: sum(times.values())}).items()}
    return old._replace(summary=replace(old.summary, evidence={promise.name: cells}))


def stale_reads(faults, *earlier_faults):
    """Return a run with one stale read under each of these sets of faults."""
    old = run(kind="stale read", faults=faults)
    first = old.summary.anomalies[0]
    seen = [Circumstances(faults=earlier, earlier_faults=earlier) for earlier in earlier_faults]
    anomalies = [replace(first, circumstances=circumstances) for circumstances in seen]
    return old._replace(summary=replace(old.summary, anomalies=tuple(anomalies), evidence={}))


def test_only_stored_evidence_counts_in_a_run_that_has_it():
    """Neither the counts of its checks do, nor its other faults."""
    tested = with_evidence(run(READS, faults=["kill", "pause"]), LINEARIZABLE, pause=2)
    found = standing(LINEARIZABLE, tested, tested)
    assert (found.times, {fault: cell.times for fault, cell in found.cells.items()}) == (4, {"pause": 4})
    assert standing(cluster.CRASH, tested).state is PromiseState.NOT_TESTED
    assert [times_tested(tested.summary, LINEARIZABLE.name, fault) for fault in ("pause", "kill")] == [2, 0]


def test_a_cell_has_not_held_if_a_run_with_its_fault_broke_the_promise():
    """A cell is broken if the fault lay within the proof of any wrong answer."""
    good = with_evidence(run(), LINEARIZABLE, none=1, kill=1, pause=1, clock=1, partition=1)
    bad = stale_reads(["kill", "pause", "clock"], ("kill",), ("pause", "kill"))
    assert {fault: cell.state for fault, cell in standing(LINEARIZABLE, good, bad).cells.items()} == {
        NO_FAULT: PromiseState.HELD,
        "partition": PromiseState.HELD,
        "kill": PromiseState.BROKEN,
        "pause": PromiseState.BROKEN,
        "clock": PromiseState.NOT_TESTED,
    }
    assert standing(LINEARIZABLE, good, stale_reads([], ())).cells[NO_FAULT].state is PromiseState.BROKEN


def after_kill_and_pause(kind, within_proof, checker="some"):
    """Return a run with one anomaly after a kill and a pause, of which only some lie within its proof."""
    old = run(kind=kind, checker=checker, faults=["kill", "pause"])
    seen = Circumstances(faults=within_proof, earlier_faults=("pause", "kill"))
    anomaly = replace(old.summary.anomalies[0], circumstances=seen)
    return old._replace(summary=replace(old.summary, anomalies=(anomaly,), evidence={}))


@pytest.mark.parametrize(("within_proof", "remark"), [(("pause",), ""), ((), ", while no fault was active")])
def test_a_fault_that_was_over_before_the_proof_is_neither_red_nor_green(within_proof, remark):
    """Only the faults that blame can name have a broken cell."""
    good = with_evidence(run(), LINEARIZABLE, kill=1)
    found = standing(LINEARIZABLE, good, after_kill_and_pause("stale read", within_proof))
    assert [fault for fault, cell in found.cells.items() if cell.state is PromiseState.BROKEN] == [*within_proof]
    assert found.cells["kill"].state is PromiseState.NOT_TESTED
    assert how_broken(found) == f"stale read, in 1 run{remark}"


@pytest.mark.parametrize(("second", "remark"), [(("pause",), "; each time under pause"), (("clock",), ""), ((), "")])
def test_a_red_row_names_the_fault_that_every_breach_has_met(tmp_path, second, remark):
    """One breach without that fault refutes it."""
    found = standing(LINEARIZABLE, stale_reads(["kill", "pause", "clock"], ("pause", "kill"), second))
    ((row,),) = promise_grids(tmp_path, {"system": [found]})["system"].groups.values()
    assert row.detail == f"stale read, in 1 run{remark}"


def test_a_failed_recovery_is_red_under_each_earlier_fault():
    """Its proof begins after the last heal."""
    found = standing(cluster.RECOVERY, after_kill_and_pause("never recovered", (), checker="recovery"))
    assert {fault for fault, cell in found.cells.items() if cell.state is PromiseState.BROKEN} == {"kill", "pause"}


@pytest.mark.parametrize(
    ("earlier", "state"), [(("pause",), PromiseState.HELD), (("pause", "kill"), PromiseState.NOT_TESTED)]
)
def test_durability_has_not_held_if_a_restart_may_have_caused_a_loss(earlier, state):
    good = with_evidence(run(faults=["kill"]), cluster.CRASH, kill=1)
    assert standing(cluster.CRASH, good, stale_reads(["kill", "pause"], earlier)).state is state


def test_an_anomaly_does_not_turn_an_undecided_run_into_evidence():
    """Without that anomaly, its verdict would be unknown."""
    runs = run(kind="panic"), run(checks.not_checked("linearizable", "no time"), kind="panic")
    tested = [with_evidence(one, LINEARIZABLE, none=1) for one in runs]
    assert [standing(LINEARIZABLE, one).times for one in tested] == [1, 0]


def test_every_anomaly_breaks_something():
    """The checker tells the terms of nodes from those of clients, and an unknown kind gets a row of its own."""
    term = {"workload": "election", "kind": "term went back"}
    assert broken(run(**term)) == {ELECTION_TERMS.name}
    assert broken(run(**term, checker="single leader")) == {cluster.SINGLE_LEADER.name}
    assert broken(run(kind="odd")) == {"other.odd"}


def test_the_table_has_each_kind_of_a_cluster():
    """Its names are unique, too."""
    assert kinds().keys() - {kind for row in promise_table() for kind in row.broken_by} <= NOT_OF_CLUSTERS
    assert len({row.name for row in promise_table()}) == len(promise_table())


def test_a_failover_with_partial_service_is_no_evidence_of_availability():
    failover = checks.passed("scenario", failovers=1)
    partial = replace(checks.gap("availability", "k1 failed"), counts={cluster.PARTLY_SERVED: 1})
    assert standing(cluster.AVAILABILITY, run(failover)).state is PromiseState.HELD
    assert standing(cluster.FAILOVER, run(failover, partial)).state is PromiseState.HELD

    found = standing(cluster.AVAILABILITY, run(failover, partial))
    assert found.state is PromiseState.NOT_TESTED
    assert "k1 failed" in found.reservations[0]


def test_a_restart_loop_after_faults_breaks_recovery():
    served = run(checks.passed("recovery", nodes=3), faults=["kill"])
    assert standing(cluster.RECOVERY, served, run(kind="restart loop", faults=["kill"])).state is PromiseState.BROKEN
    assert standing(cluster.RECOVERY, served, run(kind="restart loop")).state is PromiseState.HELD
    assert standing(cluster.RECOVERY, served, run(kind="panic", faults=["kill"])).state is PromiseState.HELD
