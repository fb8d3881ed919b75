"""Further runs go first to the cells of the grid with the least evidence."""

from collections import Counter

from kingslayer.harness.session.sources.least_evidence import LeastEvidence
from kingslayer.history.evidence import NO_FAULT, Evidence
from kingslayer.history.verdict import Summary


def shares(count, **yields):
    """Count the runs of tests that each have one cell, to which each run adds this much evidence."""
    summaries = {
        test: Summary(verdict="valid", promises={test: ""}, evidence={test: {NO_FAULT: Evidence(times=times)}})
        for test, times in yields.items()
    }
    chooser = LeastEvidence([*yields], [])
    for test in yields:
        chooser.add((test, 0), [summaries[test]])

    runs = Counter()
    for _ in range(count):
        run = chooser.choose()
        chooser.add(run, [summaries[run[0]]])
        runs[run[0]] += 1
    return runs


def test_the_weakest_cell_gets_most_runs():
    """The tests with much evidence still have their turns."""
    assert shares(60, rich=1000, richer=2000, poor=1) == {"poor": 40, "rich": 10, "richer": 10}


def test_a_cell_that_never_gets_evidence_takes_few_runs():
    """An empty cell comes first, but soon gets no more runs than a full one."""
    assert shares(1, poor=5, hopeless=0) == {"hopeless": 1}
    runs = shares(120, hopeless=0, poor=5, rich=1000)
    assert runs["poor"] > 70
    assert runs["hopeless"] <= runs["rich"] + 1


def test_most_further_runs_are_walks():
    """No test gets a seed twice, and none is left out."""
    chooser = LeastEvidence(["walk", "a", "b"], ["walk"])
    runs = [chooser.choose() for _ in range(9)]
    assert runs[:6] == [("walk", 1), ("walk", 2), ("a", 1), ("walk", 3), ("walk", 4), ("b", 1)]
    assert runs[6:] == [("walk", 5), ("walk", 6), ("a", 2)]
    assert [LeastEvidence(["a"], walks).choose() for walks in ([], ["a"])] == [("a", 1)] * 2


def test_a_resumed_session_takes_the_seeds_that_are_left():
    """The run that was under way is chosen again, and the finished ones are not."""
    chooser = LeastEvidence(["a"], [], [("a", 1), ("a", 3)])
    assert [chooser.choose()[1] for _ in range(2)] == [2, 4]
