"""The lines of a session's summary explain themselves."""

from kingslayer import Anomaly, RunConfig
from kingslayer.harness.session.outcome import Outcome
from kingslayer.harness.session.views.omissions import excused
from kingslayer.harness.session.views.terminal import finding_lines
from kingslayer.history import checks
from kingslayer.history.verdict import Summary
from tests.harness.session.records import night_of
from tests.wording import gives

CONFIG = RunConfig(system="memory", workload="task-claim")


def found_lines(*promises):
    anomalies = tuple(Anomaly(checker="delivery", kind="lost task", summary="", promise=name) for name in promises)
    result = night_of(Outcome(CONFIG, Summary(verdict="invalid", anomalies=anomalies)))
    return [line for line in finding_lines(result) if line.startswith("found: ")]


def test_two_bugs_with_one_name_are_told_apart_by_their_promises():
    first, second = sorted(found_lines("tasks.delivery", "tasks.retry"))
    assert gives(first, "lost task", "tasks.delivery")
    assert gives(second, "lost task", "tasks.retry")
    assert "tasks.retry" not in found_lines("tasks.retry")[0]


def test_an_excused_check_says_what_allowed_it():
    check = checks.excused("claims", '`without` has "tasks.lasts under restart"', ())
    line = excused([Outcome(CONFIG, Summary(verdict="valid", checks=(check,)))] * 7)
    assert gives(line, "tasks.lasts under restart", 6)
