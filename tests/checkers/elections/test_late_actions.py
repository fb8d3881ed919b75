"""Each action beside a successor is part of an anomaly, or is counted with its excuse, or makes the run unknown."""

from itertools import product
from random import Random

import pytest

from kingslayer.api.stated_work import StatedWork
from kingslayer.checkers.elections.work import SingleWorker
from kingslayer.checkers.elections.work_log import WorkAllowance
from kingslayer.harness.run.judge import judge
from kingslayer.harness.session.views.promises import how_often_held
from kingslayer.promises.cluster import SINGLE_WORKER
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from tests.checkers.elections.test_late_work import CUT, KILL, PAUSE, answer, due, look, own_id, takeover, works
from tests.checkers.elections.test_late_work import judge as check
from tests.checkers.elections.test_work import TWO, with_effects
from tests.checkers.histories import Did, fault, history
from tests.contract.test_freedoms import verdict_under
from tests.wording import gives

HEAL_S = 55
END_S = 80
LONG_CUT = with_effects("service-cut", 5.1, HEAL_S, "cuts-links", "loses-service")


def correct(*, has_names=True, leader_fault=LONG_CUT):
    """Return a run in which n2 takes over from n1 at 8.2 s, and n3 from n2 at the end."""
    work = []
    for node, begin_s, end_s in (("n1", 1, 5), ("n2", 8, END_S), ("n3", END_S + 3, END_S + 6)):
        work += works(node, begin_s, end_s, (lambda step, node=node: own_id(node, step)) if has_names else None)
    return [work, leader_fault, fault("kill", END_S, END_S + 6, ["n2"], number=1)]


def late(begin_s, end_s, period_s, *, has_names=True):
    """Return the work of the old leader n1."""
    times_s = [begin_s + step * period_s for step in range(int((end_s - begin_s) / period_s) + 1)]
    return [look("n1", at_s, [f"late-{at_s}-x"] if has_names else ()) for at_s in times_s]


def row_of(*parts, **stated):
    told = history([*parts, Did("read", "k", None, "ok", None, 0.1, 0.2)])
    checker = SingleWorker(stated=StatedWork(**stated))
    summary = judge(told, [checker], promises={SINGLE_WORKER.name: ""}, of_run=False)
    (row,) = standings([PromiseRun("leadership", summary)], {})
    return row


def excused(*parts, **facts):
    verdict = check(*parts, **facts)
    assert verdict.status == "valid", verdict
    return verdict.contradictions[SINGLE_WORKER.name].excused


@pytest.mark.parametrize("period_s", [0.5, 2.5, 7])
@pytest.mark.parametrize(("until_s", "expected"), [(HEAL_S, "batch"), (HEAL_S + 2, "batch"), (32, "valid")])
def test_work_that_only_the_heal_stops_is_no_batch(period_s, until_s, expected):
    assert answer(*correct(), late(8.5, until_s, period_s), batch=100) == expected


@pytest.mark.parametrize(
    ("rounds", "has_names", "expected"),
    [
        (1, False, "valid"),
        (2, False, "batch"),
        (3, False, TWO),
        (6, False, TWO),
        (1, True, "valid"),
        (3, True, "batch"),  # it has stopped by itself, so it may have claimed three slow jobs
        (6, True, TWO),
    ],
)
def test_an_old_leader_that_backs_off_gets_one_late_round(rounds, has_names, expected):
    slow = late(15.5, 51, 7, has_names=has_names)[:rounds]
    assert answer(*correct(has_names=has_names), slow) == expected


def test_a_buffer_explains_no_lines_that_come_one_by_one():
    assert answer(*correct(), late(15.5, 51, 7), buffered=True) == TWO


def test_an_old_leader_has_one_batch_for_all_its_overlaps():
    twice = [*late(8.5, 16.5, 0.5), *late(25.5, 33.5, 0.5)]
    assert (answer(*correct(), twice, batch=14), answer(*correct(), twice, batch=25)) == (TWO, "valid")


def test_an_old_leader_may_hang_in_the_middle_of_its_batch_until_the_heal():
    assert answer(*correct(), late(8.5, 12, 0.5), late(HEAL_S + 0.5, HEAL_S + 8, 0.5), batch=24) == "valid"


def test_each_takeover_has_its_own_late_round():
    """The two nodes are paused in turn. Each wakes up with one late action, and later leads again."""
    parts = [works("n1", 1, 5)]
    for number in range(6):
        old, new = ("n2", "n1") if number % 2 else ("n1", "n2")
        at_s = 5 + 20 * number
        parts += [fault("pause", at_s, at_s + 10, [old], number), works(new, at_s + 3, at_s + 20)]
        parts.append([look(old, at_s + 10.1)])
    assert excused(*parts) == {WorkAllowance.LATE_ROUND: 6}


@pytest.mark.parametrize(
    ("parts", "facts", "expected"),
    [
        ([*takeover(old_until_s=9.5), CUT], {}, {WorkAllowance.NOTICE: 2}),
        ([*takeover(), [look("n1", 16.1, lines=2)], PAUSE], {}, {WorkAllowance.LATE_ROUND: 2}),
        ([*takeover(due), [look("n1", 16.1, [due("n1", 30)])], PAUSE], {}, {WorkAllowance.LATE_ROUND: 1}),
        ([*takeover(), [look("n1", 16.1, lines=22)], PAUSE], {"batch": 20}, {WorkAllowance.BATCH: 22}),
        ([*takeover(), [look("n1", 16.1, lines=10)], CUT], {"buffered": True}, {WorkAllowance.BUFFERED: 10}),
        ([*takeover(due), [look("n2", 8.0, [due("n1", 9)])], KILL], {}, {WorkAllowance.RETRY: 1}),
        (
            [*takeover(), late(15.5, 23, 2.5), with_effects("clock", 5.1, 29, "skews-clocks")],
            {},
            {WorkAllowance.UNSTEADY: 4},
        ),
        (
            [*takeover(), [look("n1", 12.6), look("n1", 17.1)], CUT],
            {},
            {WorkAllowance.LATE_ROUND: 1, WorkAllowance.FURTHER_FAULT: 1},
        ),
        (
            [*takeover(), [look("n1", 16.1, lines=22)], PAUSE, fault("packets", 15, 17, ["n2"], 1)],
            {},
            {WorkAllowance.MAY_HAVE_LED: 22},
        ),
    ],
)
def test_each_late_line_is_counted_once_under_its_excuse(parts, facts, expected):
    assert excused(*parts, **facts) == expected


def test_a_clean_takeover_and_shared_jobs_need_no_excuse():
    assert not check(*correct()).contradictions
    assert not check(*correct(), late(8.5, 50, 7), lease=False, shared_jobs=True).contradictions


def test_the_row_shows_the_excuses_and_the_longest_overlap():
    row = row_of(*correct(), late(8.5, 20.5, 0.5), batch=30)
    assert (row.state, row.overlap_s) == (PromiseState.HELD, 12.3)
    assert gives(how_often_held(row, None), "`batch`", "12.3 s")


def test_the_row_is_unknown_and_names_the_line_that_decides():
    slow = late(15.5, 23, 7, has_names=False)
    row = row_of(*correct(has_names=False), slow)
    assert row.state is PromiseState.UNKNOWN
    assert gives(row.why_unknown, "n1", "`batch = 1`")
    assert row_of(*correct(has_names=False), slow, batch=1).state is PromiseState.HELD


@pytest.mark.parametrize(("entry", "status"), [(SINGLE_WORKER.name, "valid"), ("cluster.no_crash", "unknown")])
def test_a_withdrawn_promise_needs_no_line(entry, status):
    assert verdict_under([entry], SingleWorker().check, [*correct(), late(15.5, 23, 7)]).status == status


@pytest.mark.parametrize("stated", [{}, {"batch": 1}, {"batch": 100}, {"buffered": True}, {"retries": True}], ids=str)
@pytest.mark.parametrize("kind", ["service-cut", "pause", "clock"])
def test_with_added_late_work_the_row_holds_only_if_it_counts_that_work(kind, stated):
    """This is the law that held means its sentence, at several paces and lengths."""
    random = Random(f"{kind} {stated}")
    leader_fault, earliest_s = {
        "service-cut": (LONG_CUT, 8.5),
        "pause": (PAUSE, 16.5),
        "clock": (with_effects("clock", 5.1, HEAL_S, "skews-clocks"), 8.5),
    }[kind]

    for period_s, length_s in product((0.5, 2.5, 7, 12), (0, 4, 15, 46, END_S)):
        has_names = random.random() < 0.5
        begin_s = earliest_s + random.randrange(8) / 2
        run = correct(has_names=has_names, leader_fault=leader_fault)
        added = late(begin_s, min(begin_s + length_s, END_S - 1), period_s, has_names=has_names)

        row = row_of(*run, added, **stated)
        case = (begin_s, period_s, length_s, has_names)
        assert row.state is not PromiseState.NOT_TESTED, case
        if row.state is PromiseState.HELD:
            assert row.excused.total() == len(added), case
        if len(added) == 1:
            assert row.state is PromiseState.HELD, case
        if length_s >= 46 and kind != "clock" and "batch" not in stated:
            assert row.state is not PromiseState.HELD, case
