"""`Session` with a fake clock and a fake pool: no process starts, and no time passes."""

import subprocess
import sys
from collections import deque

import pytest
from msgspec.structs import replace

from kingslayer.api.errors import UsageError
from kingslayer.harness.bugs.bug import Bug
from kingslayer.harness.bugs.known import Known
from kingslayer.harness.request import Request
from kingslayer.harness.session import new_bugs
from kingslayer.harness.session.journal import RunJournal, lines_in
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.pool.place import ExecutorConfig
from kingslayer.harness.session.pool.pool import Ticket
from kingslayer.harness.session.record import Tolerance
from kingslayer.harness.session.session import Session
from kingslayer.harness.session.sources.source import Listed
from kingslayer.history.causes import Cause
from kingslayer.history.verdict import Anomaly, Summary
from kingslayer.options.config import RunConfig
from tests.harness.session.records import night_of

RUN_S = 10.0
VALID = Summary(verdict="valid")
MISSED = Summary(verdict="unknown", cause=Cause.FAULT_MISSED)
UNKNOWN = Summary(verdict="unknown", cause=Cause.TOO_FEW_OPERATIONS)
STALE = Summary(verdict="invalid", anomalies=(Anomaly(checker="", kind="stale read", summary=""),), store="runs/1")
MARK = Known("memory", "*", bug=Bug(promises=("register.linearizable",), kinds=("stale read",)))


class FakePool:
    """Each cluster takes RUN_S by its clock, `now_s`. `answer` gets a run and the number of runs on its cluster."""

    def __init__(self, answer=lambda config, sharing: VALID, slots=2, stops_after=None):
        self.now_s = 0.0
        self.is_stopped = False
        self.started = []
        self.interrupted = []
        self.most_at_once = 0
        self._answer = answer
        self._slots = slots
        self._stops_after = stops_after
        self._running = deque()

    def has_room(self):
        return len(self._running) < self._slots

    def admits(self, config):
        return not (config.hosts and self._running)

    def start(self, configs):
        self.started.append([config.seed for config in configs])
        ticket = Ticket()
        ticket.set_result([Outcome(config, self._answer(config, len(configs)), RUN_S) for config in configs])
        self._running.append((self.now_s + RUN_S, ticket))
        self.most_at_once = max(self.most_at_once, len(self._running))
        return ticket

    def ended(self):
        self.is_stopped |= len(self.started) == self._stops_after
        self.now_s, ticket = self._running.popleft()
        return [ticket]

    def interrupt(self, config):
        self.interrupted.append(config.seed)


def request(seed, workload="register", **fields):
    return Request(RunConfig(system="memory", seed=seed, workload=workload, time_limit_s=1), f"test[{seed}]", **fields)


def session_on(pool, folder=None, known=(), seconds=float("inf")):
    """With a folder, the session resumes from the journal in it."""
    file = folder and folder / "runs.jsonl"
    earlier = file and (lines_in(file.read_bytes(), folder) if file.exists() else [])
    return Session(RunJournal(folder, 0, earlier, clock=lambda: pool.now_s), known, seconds=seconds)


def verdicts(session, pool, requests):
    source = Listed(requests, session.budget.is_search_over)
    ended = session.run(source, pool)
    return {done.request.config.seed: [outcome.summary.verdict for outcome in done.outcomes] for done in ended}


def test_a_session_imports_no_pytest():
    modules = "kingslayer.harness.session.hunt, kingslayer.harness.session.night, kingslayer.harness.session.recorder"
    subprocess.run([sys.executable, "-c", f"import sys, {modules}; assert 'pytest' not in sys.modules"], check=True)


def test_each_request_gets_one_outcome_in_the_journal():
    pool = FakePool()
    session = session_on(pool)
    assert verdicts(session, pool, [*map(request, range(5))]) == {seed: ["valid"] for seed in range(5)}
    assert [line.test for line in session.journal.lines] == [f"test[{seed}]" for seed in range(5)]
    assert pool.most_at_once == 2


def test_runs_on_the_users_machines_never_overlap():
    pool = FakePool()
    requests = [Request(RunConfig(system="etcd", hosts="a", seed=seed)) for seed in range(3)]
    assert len(verdicts(session_on(pool), pool, requests)) == 3
    assert pool.most_at_once == 1


@pytest.mark.parametrize(("seconds", "count"), [(0.001, 2), (25, 6)])
def test_no_run_begins_after_the_budget_but_a_fresh_session_fills_its_pool(seconds, count):
    pool = FakePool()
    assert len(verdicts(session_on(pool, seconds=seconds), pool, [*map(request, range(99))])) == count


def test_a_miss_gets_one_more_attempt_which_goes_first():
    pool = FakePool(lambda config, _: MISSED, slots=1)
    ended = verdicts(session_on(pool), pool, [request(10, may_miss=True), request(20)])
    assert ended == {10: ["unknown", "unknown"], 20: ["unknown"]}
    assert pool.started == [[10], [11], [20]]


def test_a_miss_stands_if_no_time_is_left_for_another_attempt():
    pool = FakePool(lambda config, _: MISSED, slots=1)
    assert verdicts(session_on(pool, seconds=5), pool, [request(10, may_miss=True)]) == {10: ["unknown"]}


@pytest.mark.parametrize(("seconds", "verdict"), [(100, "valid"), (5, "unknown")])
def test_a_shared_run_without_a_verdict_runs_alone_if_there_is_time(seconds, verdict):
    pool = FakePool(lambda config, sharing: UNKNOWN if sharing > 1 and config.workload == "lock" else VALID)
    session = session_on(pool, seconds=seconds)
    verdicts(session, pool, [request(1, group="walk"), request(1, "lock", group="walk")])
    assert [outcome.summary.verdict for outcome in session.journal.outcomes] == ["valid", verdict]


def test_a_resumed_session_does_only_what_is_left_and_keeps_its_used_time(tmp_path):
    requests = [request(0), request(10, may_miss=True), request(20)]
    first = FakePool(lambda config, _: MISSED if config.seed == 10 else VALID, slots=1, stops_after=3)
    verdicts(session_on(first, tmp_path), first, requests)

    second = FakePool(slots=1)
    session = session_on(second, tmp_path, seconds=100)
    assert session.budget.left_s() == 80
    assert verdicts(session, second, requests) == {0: ["valid"], 10: ["unknown", "valid"], 20: ["valid"]}
    assert second.started == [[11], [20]]


@pytest.mark.parametrize(("known", "lines"), [((), 1), ((MARK,), 0)], ids=["new", "known"])
def test_a_stopped_run_is_repeated_unless_it_has_found_a_new_bug(tmp_path, known, lines):
    pool = FakePool(lambda config, _: replace(STALE, interrupted=True), slots=1, stops_after=1)
    session = session_on(pool, tmp_path, known)
    assert verdicts(session, pool, [request(1), request(2)]) == {1: ["invalid"]}
    assert len(session.journal.lines) == lines


def test_a_cancelled_request_ends_early_or_never_begins():
    pool = FakePool(lambda config, _: MISSED)
    session = session_on(pool)
    requests = [request(0), request(10, may_miss=True), request(20)]
    ended = session.run(Listed(requests), pool)
    next(ended)
    session.cancel(requests[1], pool)
    session.cancel(requests[2], pool)
    assert {done.request.config.seed: len(done.outcomes) for done in ended} == {10: 1, 20: 0}
    assert (pool.started, pool.interrupted) == ([[0], [10]], [10])


def test_a_new_bug_gets_the_last_tenth_of_the_budget(tmp_path, monkeypatch):
    shrunk_s = []

    def shrink(group, seconds, *_):
        shrunk_s.append(seconds)
        return new_bugs.Tried.of(group, [])

    monkeypatch.setattr(new_bugs, "_shrink_group", shrink)
    pool = FakePool(lambda config, _: STALE, slots=1)
    session = session_on(pool, tmp_path, seconds=1000)
    assert len(verdicts(session, pool, [*map(request, range(999))])) == 90
    assert session.shrink(ExecutorConfig(1))
    assert shrunk_s == [100]


@pytest.mark.parametrize(("known", "code"), [((), 1), ((MARK,), 0)])
def test_the_result_follows_from_the_outcomes_and_the_marks(known, code):
    outcomes = [Outcome(request(1).config, VALID), Outcome(request(2).config, STALE)]
    assert night_of(*outcomes, known=known).exit_code == code


def test_a_hunt_without_any_run_does_not_pass():
    assert night_of(tolerance=Tolerance.HALF_OF_ALL).exit_code == 4


def test_a_run_that_ends_its_session_is_not_recorded():
    """The user removes the cause, and resumes."""
    pool = FakePool()
    session = session_on(pool)
    session.check = lambda outcome: replace(outcome, is_refused=True).require_possible()
    with pytest.raises(UsageError):
        verdicts(session, pool, [request(1)])
    assert session.journal.lines == []
