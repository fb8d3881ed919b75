"""The row of a promise of the whole cluster counts each symptom that was excused."""

import pytest

from kingslayer.checkers.every_run.server_ends import ServerEnds
from kingslayer.checkers.excuses import SymptomKind
from kingslayer.checkers.symptoms import judged
from kingslayer.harness.run.judge import judge
from kingslayer.harness.session.views.promises import how_often_held
from kingslayer.history.effects import Effect
from kingslayer.history.evidence import Contradictions
from kingslayer.history.op import ENDED, READY
from kingslayer.history.verdict import merge
from kingslayer.promises import cluster
from kingslayer.promises.standing import PromiseRun, PromiseState, standings
from tests.checkers.histories import NO_CALL, SECOND_NS, Did
from tests.checkers.test_excuses import symptom, with_effect
from tests.wording import gives


@pytest.mark.parametrize(
    ("kind", "effect", "promise"),
    [
        (SymptomKind.EXIT, Effect.FAILS_DISK, cluster.NO_CRASH),
        (SymptomKind.PANIC, Effect.FAILS_CALLS, cluster.NO_CRASH),
        (SymptomKind.LOWER_TERM, Effect.RESTARTS, cluster.SINGLE_LEADER),
        (SymptomKind.LAG, Effect.LIMITS_MEMORY, cluster.CATCH_UP),
        (SymptomKind.LOGGED_DIGEST, Effect.DAMAGES_DATA, cluster.AGREEMENT),
        (SymptomKind.NO_ANSWERS, Effect.REPLACES_NODE, cluster.RECOVERY),
    ],
)
def test_the_promise_counts_the_excused_symptoms_and_no_others(kind, effect, promise):
    checker, _ = kind.value
    verdict = judged(checker, with_effect(effect), [symptom(kind), symptom(kind), symptom(kind, node="n2")])
    assert verdict.contradictions == {promise.name: Contradictions({"the fault some": 2})}
    assert not judged(checker, with_effect(effect), [symptom(kind, node="n2")]).contradictions


def test_exits_and_panics_add_up_and_each_excuse_has_a_name():
    told = with_effect(Effect.FAILS_DISK)
    exits = [symptom(kind) for kind in (SymptomKind.EXIT, SymptomKind.STEP_DOWN, SymptomKind.DECLARED_END)]
    verdict = merge([judged("server ends", told, exits), judged("log patterns", told, [symptom(SymptomKind.PANIC)])])
    excused = verdict.contradictions[cluster.NO_CRASH.name].excused
    assert (sorted(excused.values()), all(excused)) == ([1, 1, 2], True)


@pytest.mark.parametrize("has_exited", [True, False])
def test_the_row_of_crashes_shows_an_exit_on_a_full_disk(has_exited):
    ready = Did(READY, None, None, "ok", None, NO_CALL, 0.5, f"{READY}:n1", "n1")
    write = Did("write", "k", 1, "ok", 1, 1, 1.5, node="n1")
    end = {"time_ns": 3 * SECOND_NS, "born_ns": 0, "code": 1}
    exits = [Did(ENDED, None, None, "ok", end, NO_CALL, 9, f"{ENDED}:n1", "n1")] if has_exited else []
    told = with_effect.__wrapped__(Effect.FAILS_DISK, others=[ready, write, *exits])
    summary = judge(told, [ServerEnds()], promises={cluster.NO_CRASH.name: ""}, of_run=False)
    (row,) = standings([PromiseRun("register", summary)], {})
    assert row.state is PromiseState.HELD
    assert gives(how_often_held(row, None), "1 excused", "the fault some") is has_exited
