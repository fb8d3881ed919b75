"""The checkers of job queues: each anomaly beside its valid twin, and what really happened as their oracle."""

from __future__ import annotations

import itertools

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.addons.libraries.job_checkers.losses import AtLeastOnce
from kingslayer.addons.libraries.job_checkers.repeats import AtMostOnce, NeverAtTheSameTime
from kingslayer.api.errors import HistoryError
from kingslayer.history.history import History
from kingslayer.history.op import ENDED
from tests.checkers.histories import NEVER, NO_CALL, SECOND_NS, Did, fault, history

AT_LEAST_ONCE = AtLeastOnce(10, ["w1", "w2"])


def submit(job, at, kind="ok", f="submit"):
    """Return a submission."""
    return Did(f, job, job, kind, job, at, at + 0.1)


def run(job, worker, begin, end, kind="ok", alive=None):
    """Return a run whose job was last seen at `alive`: by default at its end, and never if that is False."""
    seen = msgspec.UNSET if alive is False or end == NEVER else {"alive_ns": round((alive or end) * SECOND_NS)}
    return Did("run", job, job, kind, seen, begin, end, node=worker)


def done(count, start, f="submit", workers=("w1", "w2"), step=1):
    """Return jobs that are submitted and run one after the other."""
    times = [start + number * step for number in range(count)]
    runs = [run(f"j{at}", worker, at + 0.2, at + 0.3) for at, worker in zip(times, itertools.cycle(workers))]
    return [*(submit(f"j{at}", at, f=f) for at in times), *runs]


def drawn(*parts):
    """Return a history in which each run has observed what it answers."""
    events = history(parts).events
    ended = [op.f == "run" and op.type == "ok" for op in events]
    moved = (msgspec.structs.replace(op, value=op.key, observed=op.value) for op in events)
    return History([new if is_end else op for op, new, is_end in zip(events, moved, ended, strict=True)])


def judged(checker, *parts):
    """Return the kinds of the anomalies, or else the status. Five jobs have run well before."""
    verdict = checker.check(drawn(*done(5, 0), *parts))
    return [anomaly.kind for anomaly in verdict.anomalies] or verdict.status


def test_a_second_run() -> None:
    """A second beginning breaks "at most once", however the first run and the submission ended."""
    first = submit("a", 10, "info"), run("a", "w1", 11, 12, "fail", alive=False)
    assert judged(AtMostOnce(), *first, run("a", "w2", 20, NEVER)) == ["job ran twice"]
    assert judged(AtMostOnce(), *first, submit("b", 10), run("b", "w2", 20, 21)) == "valid"


def test_an_overlap() -> None:
    """Only the time in which a job certainly ran counts, and not the time until its end was noticed."""
    check, second = NeverAtTheSameTime(), run("a", "w2", 15, 16)
    assert judged(check, run("a", "w1", 10, 20, alive=15.5), second) == ["job ran twice at once"]
    assert judged(check, run("a", "w1", 10, 20, "fail", alive=15.5), second) == ["job ran twice at once"]
    assert judged(check, run("a", "w1", 10, 20, alive=14.5), second) == "valid"
    assert judged(check, run("a", "w1", 10, NEVER), second) == "valid"
    assert judged(check, run("a", "w1", 10, 20), run("a", "w2", 15, 16, "fail", alive=False)) == "valid"
    assert judged(check, run("b", "w1", 10, 20), second) == "valid"


def test_a_lost_job() -> None:
    """A job is lost only if its submission was acknowledged and no run reached its end."""
    probes, cut = done(12, 20, "probe"), run("a", "w1", 11, 12, "fail")
    assert judged(AT_LEAST_ONCE, submit("a", 10), *probes) == ["lost job"]
    assert judged(AT_LEAST_ONCE, submit("a", 10), cut, *probes) == ["lost job"]
    assert judged(AT_LEAST_ONCE, submit("a", 10), cut, run("a", "w2", 40, 41), *probes) == "valid"
    assert judged(AT_LEAST_ONCE, submit("a", 10, "info"), *probes) == "valid"
    assert judged(AT_LEAST_ONCE, submit("a", 10, f="probe"), *probes) == "valid"


@pytest.mark.parametrize(("runs", "blamed"), [([], "submit"), ([run("a", "w1", 11, 12, "fail")], "run")])
def test_the_lost_job_is_blamed(runs, blamed) -> None:
    """A report marks the last call of that job, and no probe that did what it should."""
    history = drawn(*done(5, 0), submit("a", 10), *runs, *done(12, 20, "probe"))
    (anomaly,) = AT_LEAST_ONCE.check(history).anomalies
    event = history.events[anomaly.blame.event]
    assert (event.f, event.key) == (blamed, "a")


@pytest.mark.parametrize(
    "rest",
    [
        done(10, 20, "probe"),
        done(12, 20),
        done(3, 20, "probe", step=100),
        [*done(12, 20, "probe"), run("a", "w1", 11, NEVER)],
        [*done(12, 20, "probe"), run("a", "w1", 24, 25, "fail")],
        [*done(12, 20, "probe"), submit("b", 11), run("b", "w1", 24, 25)],
        [*done(12, 20, "probe"), fault("kill", 11, 25)],
        [*done(12, 20, "probe"), fault("kill", 11, 12)[:1]],
        [*done(12, 20, "probe"), Did(ENDED, begin=NO_CALL, end=25, process="ended:w1", node="w1")],
        [*done(12, 20, "probe", ["w1"]), fault("kill", 11, 12)],
    ],
    ids="short backlog stall running retried queued fault unhealed restarted starting".split(),  # noqa: SIM905
)
def test_a_job_that_may_still_come(rest) -> None:
    """A missing job is not lost unless all workers were ready and idle for the whole wait."""
    assert judged(AT_LEAST_ONCE, submit("a", 10), *rest) == "unknown"
    assert judged(AT_LEAST_ONCE, submit("a", 10), fault("kill", 11, 12), *done(14, 20, "probe")) == ["lost job"]


@pytest.mark.parametrize("checker", [AT_LEAST_ONCE, AtMostOnce(), NeverAtTheSameTime()], ids=lambda each: each.name)
def test_few_jobs_are_no_evidence(checker) -> None:
    """A valid verdict needs five jobs."""
    assert [checker.check(drawn(*done(count, 0))).status for count in (1, 4, 5)] == ["unknown", "unknown", "valid"]


def test_one_worker_is_no_evidence_of_exclusion() -> None:
    """A single worker says nothing about two."""
    assert NeverAtTheSameTime().check(drawn(*done(9, 0, workers=["w1"]))).status == "unknown"


def test_a_malformed_run() -> None:
    """A sign of life after the end of a run is refused, and accuses nobody."""
    with pytest.raises(HistoryError, match="alive_ns"):
        judged(NeverAtTheSameTime(), run("a", "w1", 10, 11, alive=30), run("a", "w2", 15, 16))


@given(st.lists(st.tuples(st.sampled_from("ab"), *[st.integers(0, 6)] * 4, st.booleans()), max_size=6))
def test_overlaps_against_every_truth(told) -> None:
    """An overlap is reported exactly if two runs of a job share a moment in every course of events that fits."""
    runs, moments = [], []
    for job, begin, late, length, unnoticed, answered in told:
        seen, alive = 10 + begin + late, 10 + begin + late + length
        runs.append(run(job, "w1", seen, alive + unnoticed, "fail", answered and alive))
        certain = {*range(seen, alive + 1)} if answered else set()  # without an answer it may have died long before
        moments.append((job, certain))
    overlap = any(a == b and one & other for (a, one), (b, other) in itertools.combinations(moments, 2))
    assert (judged(NeverAtTheSameTime(), *runs) != "valid") == overlap
    assert (judged(AtMostOnce(), *runs) != "valid") == (len({job for job, _ in moments}) < len(moments))


@given(st.integers(0, 25), st.integers(0, 25), st.integers(0, 25), st.lists(st.integers(1, 3), max_size=30))
def test_losses_against_a_patient_queue(healed, ready, other, gaps) -> None:
    """A loss is reported exactly if a queue that counts its idle seconds one by one would have run the job by now."""
    times = [*itertools.accumulate(gaps, initial=11)]
    ops = [submit("a", 10), submit("b", 10), run("b", "w1", 10.4, 10.5 + other), fault("kill", 10, 10.5 + healed)]
    idle, seen = -1, set()
    for number, at in enumerate(times):
        worker = "w2" if number % 2 and at > 10 + ready else "w1"
        ops += done(1, at, "probe", [worker])
        idle += len(seen) == 2 and at > 10.5 + other
        seen |= {worker} if at > 10.5 + healed else set()
    assert judged(AT_LEAST_ONCE, *ops) == (["lost job"] if idle >= 10 else "unknown")
