"""A batch does not pass if a known bug has stopped most of its faults."""

import pytest

from kingslayer.harness.bugs.known import Known
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.record import RecordedRun, RecordedTest, Replayed, SessionRecord
from kingslayer.harness.session.result import result_of
from kingslayer.harness.session.views.terminal import night_text
from kingslayer.history.verdict import Anomaly, FaultOutcome, Summary
from kingslayer.options.config import RunConfig
from tests.harness.session.records import night_of
from tests.wording import gives

KNOWN = [Known(system="memory", version="1", kind="server crashed", workloads=("register",))]


def outcome(seed, injected, stopped=None):
    config = RunConfig(system="memory", version="1", nemesis=("pause",), seed=seed)
    faults = (FaultOutcome("pause", True),) * injected
    if stopped is None:
        return Outcome(config, Summary(verdict="valid", faults=faults))
    crash = Anomaly(checker="server ends", kind="server crashed", summary="")
    store = f"runs/{seed}"
    return Outcome(
        config, Summary(verdict="invalid", anomalies=(crash,), faults=faults, store=store, stopped_faults=stopped)
    )


def results(*outcomes):
    return night_of(*outcomes, known=tuple(KNOWN))


def test_a_night_says_how_many_faults_a_known_bug_has_stopped():
    night = results(outcome(1, injected=1, stopped=3))
    assert night.exit_code == 4
    assert gives(night_text(night), "known bug", "3 of 4")


@pytest.mark.parametrize("runs", [[(4, 0)], [(2, 2)], [(1, 3), (4, None)]])
def test_it_passes_if_half_of_its_faults_were_injected(runs):
    assert results(*(outcome(seed, *run) for seed, run in enumerate(runs))).exit_code == 0


@pytest.mark.parametrize(("is_case", "hindered_systems"), [(False, 1), (True, 0)])
def test_a_marked_case_may_end_at_its_own_crash(is_case, hindered_systems):
    run = RecordedRun(outcome(1, injected=1, stopped=3), is_known=True)
    replayed = Replayed(KNOWN[0], "back", "1 of 1 run", known_line=1) if is_case else None
    test = RecordedTest("test", "xfailed", runs=(run,), replayed=replayed)
    record = SessionRecord(system="memory:1", header="", exit_code=0, tests=(test,), known=tuple(KNOWN))
    assert len(result_of(record).hindered) == hindered_systems
