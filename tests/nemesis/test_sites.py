"""How faults choose among the places in a library's code, and how long they last."""

import asyncio

from kingslayer.nemesis.sites import AWAIT, END, Sites
from kingslayer.nemesis.workers import WorkerGroup

RARE, TAKEN, BETWEEN = "claim at q.py:5", f"claim at {END}", "claim at q.py:9"


def visited():
    sites = Sites()
    for call in range(40):
        sites.passed("claim", ["q.py:9", f"{AWAIT}q.py:3", *[END] * (call % 2), *["q.py:5"] * (call == 7)], call % 2)
    return sites


def test_each_place_gets_its_turn_the_rarest_first():
    """A rare place then waits until the steady ones have caught up, and each family keeps its own count."""
    sites, order = visited(), []
    assert sites.never_hit([False]) == [RARE, TAKEN, BETWEEN]
    for _ in range(4):
        choice = sites.choose("kill", False, "")
        order.append(site := choice.rare[0] if choice.rare else choice.steady)
        sites.had_turn("kill", site, is_hit=True)
    assert order == [RARE, TAKEN, BETWEEN, RARE]
    assert (sites.never_hit([False]), sites.choose("pause", False, "").rare) == ([], (RARE,))


def test_a_place_that_did_not_come_again_is_told():
    """The next fault does not wait for it."""
    sites = visited()
    sites.had_turn("kill", RARE, is_hit=False)
    assert (sites.choose("kill", False, "").rare, sites.never_hit([False])[0]) == ((), RARE)


def test_a_place_that_faults_cannot_catch_is_given_up():
    """Each wait for it would prolong the run."""
    sites = visited()
    for _ in range(2):
        sites.had_turn("pause", TAKEN, is_hit=False)
    assert sites.choose("kill", False, "").steady == BETWEEN


def test_only_waits_are_cancelled():
    """A call cannot be cancelled before a request."""
    assert visited().choose("cancel", True, "").steady == f"claim at {AWAIT}q.py:3"


def test_a_fault_lasts_until_its_worker_has_lost():
    """A wait in vain ends, and halves the next one."""
    workers, answers = WorkerGroup(lambda: None, loss_s=60), iter([False] * 3 + [True])
    asyncio.run(workers.outlast(lambda: next(answers)))
    assert (next(answers, None), workers.loss_s) == (None, 60)
    workers.loss_s = 0.02
    asyncio.run(workers.outlast(lambda: False))
    assert workers.loss_s == 0.01
