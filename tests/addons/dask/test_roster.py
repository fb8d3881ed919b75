"""A failure is blamed on a dask worker only if the run works elsewhere."""

from collections.abc import Collection

from kingslayer import Cause, RunConfig
from kingslayer.addons.dask.roster import STRIKES_MAX, WITNESSES, Attempts, DaskRoster, may_be_workers_fault
from kingslayer.harness.session.outcome import Outcome
from kingslayer.history.verdict import Anomaly, Summary

CONFIG = RunConfig(system="memory")


def roster_of(names: str) -> DaskRoster:
    roster = DaskRoster(print)
    roster.update(dict.fromkeys(names, 1))
    return roster


def tried(roster: DaskRoster, first: str, failing: Collection[str]) -> str:
    """Play a run that begins on the worker `first`, and return the workers that have tried it."""
    run = Attempts(CONFIG)
    names = ""
    candidates = [roster.workers[first]]
    while candidates:
        worker = candidates[0]
        names += worker.address
        if worker.address not in failing:
            roster.note_success(run, worker)
            break
        roster.note_failure(run, worker, "no boot")
        candidates = roster.candidates(run)
    return names


def test_many_bad_workers_do_not_outvote_a_good_one():
    """Each run reaches the good worker, and all others are left out."""
    roster = roster_of("abcde")
    for first in "abcd" * STRIKES_MAX:
        assert tried(roster, first, "abcd").endswith("e")
    assert [worker.address for worker in roster.usable()] == ["e"]


def test_a_broken_build_is_tried_everywhere_only_once():
    """After that its errors stand at once, and no worker is left out."""
    roster = roster_of("abc")
    assert [tried(roster, "a", "abc") for _ in range(4)] == ["abc", "a", "a", "a"]
    assert len(roster.usable()) == 3


def test_an_error_stands_when_good_workers_agree():
    """One bad seed does not visit the whole cluster."""
    roster = roster_of("abcd")
    for first in "abcd":
        tried(roster, first, "")
    assert len(tried(roster, "a", "abcd")) == WITNESSES


def test_a_worker_is_left_out_only_for_failures_in_a_row():
    """A dask worker that was left out gets runs again after a restart."""
    roster = roster_of("ab")
    for failing in ["a", ""] * STRIKES_MAX:
        tried(roster, "a", failing)
    assert not roster.workers["a"].left_out

    for _ in range(STRIKES_MAX):
        tried(roster, "a", "a")
    assert roster.workers["a"].left_out

    roster.update({"b": 1})
    roster.update({"a": 1, "b": 1})
    assert not roster.workers["a"].left_out


def test_a_run_with_an_anomaly_is_never_repeated():
    """The anomaly is true whatever else went wrong, and the next attempt might miss it."""
    failed = Summary(verdict="error", cause=Cause.ENVIRONMENT_FAILED)
    found = Summary(verdict="invalid", cause=failed.cause, anomalies=(Anomaly(checker="", kind="lost", summary=""),))
    assert may_be_workers_fault(Outcome(CONFIG, failed))
    assert not may_be_workers_fault(Outcome(CONFIG, found))
    assert not may_be_workers_fault(Outcome(CONFIG, failed, others=(found,)))
