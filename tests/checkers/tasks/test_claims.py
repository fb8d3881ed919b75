"""The checker of tasks: each anomaly beside the most similar valid history, and what a history leaves open."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from kingslayer.api.errors import HistoryError
from kingslayer.api.features import Features
from kingslayer.checkers.tasks.checker import Claims
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Anomaly
from tests.checkers.drawn_tasks import draw
from tests.checkers.growth import assert_linear
from tests.checkers.histories import Did, fault, history

SUBMIT = "submit t1 @ 0-2"
RETRIED = 'submit t1 {"retries_max": 5} @ 0-2'

ANOMALIES = [
    (
        "double claim",
        [RETRIED, "claim t1 w1 1 @ 3-5", "claim t1 w2 2 @ 6-8"],
        [RETRIED, "claim t1 w1 1 @ 3-5", "claim t1 w2 2 @ 6-13"],  # a second after w1 asked
        ["t1", "w2", 2, "claim", "0.60", "0.80", "w1", 1, "0.30", "0.50"],
    ),
    (
        "double claim",
        [RETRIED, "claim t1 w1 1 @ 3-5", "claim t1 w2 2 @ 4-8", "complete t1 w1 1! @ 9-10"],
        [RETRIED, "claim t1 w1 1 @ 3-5", "claim t1 w2 2 @ 4-13", "complete t1 w1 1! @ 9-10"],
        ["t1"],
    ),
    (
        "double claim",
        [RETRIED, "claim t1 w1 1 @ 3-5", "offer t1 w1 1 w2 2 @ 6-8", "claim t1 w3 3 @ 9-15"],
        [RETRIED, "claim t1 w1 1 @ 3-5", "offer t1 w1 1 w2 2 @ 6-8", "claim t1 w3 3 @ 9-16"],
        ["t1"],
    ),
    (
        "double claim",
        [RETRIED, "claim t1 w1 1 @ 3-5", "steal t1 w9 7 w2 2 @ 6-8"],
        [RETRIED, "claim t1 w1 1 @ 3-5", "steal t1 w1 1 w2 2 @ 6-8"],
        ["t1"],
    ),
    (
        "double claim",
        [RETRIED, "claim t1 w1 4 @ 3-5", "claim t1 w2 4 @ 6-17"],
        [RETRIED, "claim t1 w1 4 @ 3-5", "claim t1 w2 5 @ 6-17"],
        ["t1", "w1", 4, "claim", "0.30", "0.50", "w2", "0.60", "1.70"],
    ),
    (
        "epoch went back",
        [RETRIED, "claim t1 w1 4 @ 3-5", "fail t1 w1 4 @ 6-7", "claim t1 w2 3 @ 8-9"],
        [RETRIED, "claim t1 w1 4 @ 3-5", "fail t1 w1 4 @ 6-7", "claim t1 w2 5 @ 8-9"],
        ["t1", "w1", 4, "claim", "0.30", "0.50", "w2", 3, "0.80", "0.90"],
    ),
    (
        "stale completion accepted",
        [RETRIED, "claim t1 w1 1 @ 0-2", "steal t1 w1 1 w2 2 @ 3-5", "complete t1 w1 1 @ 6-8"],
        [RETRIED, "claim t1 w1 1 @ 0-2", "steal t1 w1 1 w2 2 @ 3-5", "complete t1 w1 1! @ 6-8"],
        ["w1's", "t1", 1, "0.60", "0.80", "w2", 2, "steal", "0.30", "0.50"],
    ),
    (
        "stale completion accepted",
        [RETRIED, "claim t1 w1 1 @ 0-2", "claim t1 w2 2 @ 11-17", "complete t1 w1 1 @ 12-14"],
        [RETRIED, "claim t1 w1 1 @ 0-2", "claim t1 w2 2 @ 11-17?", "complete t1 w1 1 @ 12-14"],
        ["w1's", "t1", 1, "1.20", "1.40", "w2", 2, "claim", "1.10", "1.70"],
    ),
    (
        "stale claim accepted",
        [RETRIED, "claim t1 w1 1 @ 0-2", "claim t1 w2 2 @ 5-11", "fail t1 w1 1 @ 12-13"],
        [RETRIED, "claim t1 w1 1 @ 0-2", "claim t1 w2 2 @ 5-12", "fail t1 w1 1 @ 11-13"],
        ["t1"],
    ),
    (
        "stale claim accepted",
        [RETRIED, "claim t1 w1 1 @ 0-2", "claim t1 w2 2 @ 9-14", "steal t1 w1 1 w3 3 @ 9-20"],
        [RETRIED, "claim t1 w1 1 @ 0-2", "claim t1 w2 3 @ 9-20", "steal t1 w1 1 w3 2 @ 9-15"],
        ["steal", "w1's", "t1", 1, "0.90", "2.00", 3, "w2", 2, "claim", "1.40"],
    ),
    (
        "completed twice",
        [RETRIED, "claim t1 w1 1 @ 0-2", "complete t1 w1 1 @ 3-5", "complete t1 w1 1 @ 6-8"],
        [RETRIED, "claim t1 w1 1 @ 0-2", "complete t1 w1 1 @ 3-5", "complete t1 w1 1! @ 6-8"],
        ["w1's", "t1", 1, "0.30", "0.50", "0.60", "0.80"],
    ),
    (
        "claim ended twice",
        [RETRIED, "claim t1 w1 1 @ 0-2", "fail t1 w1 1 @ 3-5", "complete t1 w1 1 @ 3-5"],
        [RETRIED, "claim t1 w1 1 @ 0-2", "fail t1 w1 1 @ 3-5", "complete t1 w1 1 @ 3-5?"],
        ["t1"],
    ),
    (
        "claimed after its completion",
        [RETRIED, "claim t1 w1 1 @ 0-2", "complete t1 w1 1 @ 3-5", "claim t1 w2 2 @ 6-8"],
        [RETRIED, "claim t1 w1 1 @ 0-2", "complete t1 w1 1! @ 3-5", "claim t1 w2 2 @ 6-11"],
        ["w1", "t1", "0.30", "0.50", "w2", 2, "claim", "0.60", "0.80"],
    ),
    ("lost task", [SUBMIT, "status t1 - @ 3-5"], [SUBMIT, "status t1 - @ 2-5"], ["t1", "0.00", "0.20", "0.30", "0.50"]),
    (
        "stale status",
        [SUBMIT, "claim t1 w1 1 @ 2-4", "status t1 submitted 0 @ 5-7"],
        [SUBMIT, "claim t1 w1 1 @ 2-4", "status t1 submitted 0 @ 4-7"],
        ["t1", "w1", 1, "claim", "0.20", "0.40", "0.50", "0.70", 0],
    ),
    (
        "stale status",
        [SUBMIT, "claim t1 w1 1 @ 0-2?", "status t1 claimed 2 @ 0-2", "status t1 claimed 1 @ 3-4"],
        [SUBMIT, "claim t1 w1 1 @ 0-2?", "status t1 claimed 2 @ 0-2", "status t1 claimed 2 @ 3-4"],
        ["t1"],
    ),
    (
        "completion lost",
        [SUBMIT, "claim t1 w1 1 @ 0-2", "complete t1 w1 1 @ 3-5", "status t1 failed 1 @ 6-8"],
        [SUBMIT, "claim t1 w1 1 @ 0-2", "complete t1 w1 1 @ 3-5?", "status t1 failed 1 @ 6-8"],
        ["w1's", "t1", 1, "0.30", "0.50", "0.60", "0.80", "failed"],
    ),
    (
        "wrong result",
        [SUBMIT, "claim t1 w1 1 @ 0-2", "complete t1 w1 1 7 @ 3-5", "status t1 completed 1 8 @ 6-8"],
        [SUBMIT, "claim t1 w1 1 @ 0-2", "complete t1 w1 1 7 @ 3-5", "status t1 completed 1 7 @ 6-8"],
        ["t1"],
    ),
    ("submitted twice", [SUBMIT, "submit t1 @ 3-5"], [SUBMIT, "submit t1! @ 3-5"], ["t1"]),
    (
        "phantom task",
        ["claim t1 w1 1 @ 0-2", "submit t1 @ 3-5"],
        ["claim t1 w1 1 @ 0-2", "submit t1 @ 2-5"],
        ["t1", "w1", 1, "claim", "0.00", "0.20"],
    ),
    (
        "phantom task",
        ["status t1 submitted 0 @ 0-2", "submit t1 @ 3-5"],
        ["status t1 - @ 0-2", "submit t1 @ 3-5"],
        ["t1", "0.00", "0.20"],
    ),
    ("phantom task", ["submit t1! @ 0-2", "claim t1 w1 1 @ 3-5"], ["submit t1 @ 0-2?", "claim t1 w1 1 @ 3-5"], ["t1"]),
    (
        "too many retries",
        ['submit t1 {"retries_max": 0} @ 0-2', "claim t1 w1 1 @ 2-4", "claim t1 w2 2 @ 11-16"],
        ['submit t1 {"retries_max": 1} @ 0-2', "claim t1 w1 1 @ 2-4", "claim t1 w2 2 @ 11-16"],
        ["t1", 2, "0.40", "1.60", "retries_max", 0],
    ),
    (
        "constraint broken",
        ['submit t1 {"capabilities": ["cpu", "gpu"]} @ 0-2', "claim t1 w1 1 cpu @ 2-4"],
        ['submit t1 {"capabilities": ["cpu"]} @ 0-2', "claim t1 w1 1 cpu @ 2-4"],
        ["t1", "gpu", "w1", 1, "claim", "0.20", "0.40"],
    ),
    (
        "constraint broken",
        ['submit t1 {"excluded": ["w2"]} @ 0-2', "claim t1 w1 1 @ 0-2", "offer t1 w1 1 w2 2 @ 3-5"],
        ['submit t1 {"excluded": ["w3"]} @ 0-2', "claim t1 w1 1 @ 0-2", "offer t1 w1 1 w2 2 @ 3-5"],
        ["t1", "w2", 2, "offer", "0.30", "0.50"],
    ),
    (
        "claimed after its deadline",
        ['submit t1 {"deadline_s": 0.3} @ 0-2', "claim t1 w1 1 @ 6-8"],
        ['submit t1 {"deadline_s": 0.3} @ 0-2', "claim t1 w1 1 @ 5-8"],
        ["t1", "0.20", "0.3", "w1", 1, "claim", "0.60", "0.80"],
    ),
    (
        "priority inversion",
        [SUBMIT, 'submit t2 {"priority": 1} @ 0-2', "next t1 w1 1 @ 3-5"],
        [SUBMIT, 'submit t2 {"priority": 1} @ 0-3', "next t1 w1 1 @ 3-5"],
        ["w1", "0.30", "0.50", "t1", "t2", "priority", 1],
    ),
    (
        "task withheld",
        [SUBMIT, "next - w1 0!! @ 3-5"],
        [SUBMIT, "next - w1 0! @ 3-5"],
        ["w1", "0.30", "0.50", "t1", "priority", 0],
    ),
    (
        "task withheld",
        [SUBMIT, "claim t1 w1 0!! @ 3-5"],
        [SUBMIT, "claim t1 w1 0!! @ 3-5", "next t2 w2 1 @ 0-3?"],
        ["t1"],
    ),
    (
        "task withheld",
        ['submit t1 {"capabilities": ["gpu"]} @ 0-2', "claim t1 w1 0 gpu!! @ 3-5"],
        ['submit t1 {"capabilities": ["gpu"]} @ 0-2', "claim t1 w1 0 cpu!! @ 3-5"],
        ["t1"],
    ),
    (
        "task withheld",
        ['submit t1 {"excluded": ["w2"]} @ 0-2', "claim t1 w1 0!! @ 3-5"],
        ['submit t1 {"excluded": ["w1"]} @ 0-2', "claim t1 w1 0!! @ 3-5"],
        ["t1"],
    ),
]


def anomalies(*lines: str) -> list[Anomaly]:
    """Return the anomalies of a history that is written as text."""
    return list(Claims().check(draw(*lines)).anomalies)


@pytest.mark.parametrize(("kind", "bad", "good", "facts"), ANOMALIES)
def test_each_anomaly_and_its_valid_twin(kind: str, bad: list[str], good: list[str], facts, wording) -> None:
    """The anomaly has this kind, sentence and witness, and the most similar valid history has none."""
    (anomaly,) = anomalies(*bad)
    assert anomaly.kind == kind
    wording(anomaly.summary, *facts)
    assert 2 <= len(anomaly.witness) <= 6
    assert anomalies(*good) == []


HIGH = 'submit t2 {"priority": 1} @ 0-2'


@pytest.mark.parametrize(
    ("high", "more"),
    [
        (HIGH, ["claim t2 w2 1 @ 5-"]),  # its claim is under way
        (HIGH, ["claim t2 w2 1! @ 1-4"]),  # it failed, and so is no excuse by itself
        (HIGH, ["next t9 w2 1 @ 0-1?"]),  # of unknown outcome: it may have taken it
        (HIGH, ["steal t2 w3 1 w2 2 @ 0-"]),  # somebody must have had it
        ('submit t2 {"priority": 1, "capabilities": ["gpu"]} @ 0-2', []),
        ('submit t2 {"priority": 1, "excluded": ["w1"]} @ 0-2', []),
        ('submit t2 {"priority": 1, "preferred": ["w2"]} @ 0-2', []),
        ('submit t2 {"priority": 1, "affinity": "x"} @ 0-2', []),
        ('submit t2 {"priority": 1, "deadline_s": 0.4} @ 0-2', []),
        ('submit t2 {"priority": 1} @ 0-2?', []),
        ('submit t2 {"priority": 0} @ 0-2', []),
    ],
)
def test_what_may_explain_a_choice(high: str, more: list[str]) -> None:
    """A claim may get the task of lower priority if anything may have made the other one unavailable."""
    excused = "w2 1!" not in "".join(more)
    lines = [SUBMIT, high, "next t1 w1 1 @ 3-5", *more]
    assert (anomalies(*lines) == []) == excused


def test_unknown_claims_explain_one_task_each(wording) -> None:
    """Two claims of unknown outcome may have taken two of the three better tasks, but not all."""
    high = [f'submit h{number} {{"priority": 1}} @ 0-2' for number in range(3)]
    lost = ["next t9 w2 1 @ 0-1?", "next t9 w3 1 @ 1-"]
    claim = "next t1 w1 1 @ 3-5"
    (anomaly,) = anomalies(SUBMIT, *high, *lost, claim)
    assert (anomaly.kind, len(anomaly.witness)) == ("priority inversion", 8)
    wording(anomaly.summary, 2)
    assert anomalies(SUBMIT, *high[:2], *lost, claim) == []


@pytest.mark.parametrize(
    ("redelivery_s", "at", "lost", "comes_back", "expected"),
    [
        (1, 300, 1, True, ["priority inversion"]),
        (1, 200, 1, True, []),  # the request may have been late, and so may the dispatch
        (1, 300, 1, False, []),  # the unknown claim may have been its last attempt
        (1, 300, 2, True, ["priority inversion"]),
        (None, 300, 1, True, []),  # a reaper may run once a minute
        (None, 900, 1, True, ["priority inversion"]),
        (None, 900, 2, True, []),  # it may be in a back-off
    ],
)
def test_an_unknown_claim_explains_a_choice_only_until_it_has_timed_out(redelivery_s, at, lost, comes_back, expected):
    urgent = 'submit t2 {"priority": 1, "retries_max": 5, "timeout_s": 1} @ 0-2'
    lines = [
        'submit t1 {"timeout_s": 1} @ 0-2',
        urgent,
        *["next t9 w2 1 @ 2-3?"] * lost,
        f"next t1 w1 1 @ {at}-{at + 1}",
    ]
    lines += [f"next t2 w3 3 @ {at + 2}-{at + 3}"] * comes_back
    checker = Claims(Features(redelivery_s=redelivery_s))
    assert [anomaly.kind for anomaly in checker.check(draw(*lines)).anomalies] == expected


@pytest.mark.parametrize(
    ("kind", "until_s", "is_excused"), [("kill", 5, False), ("kill", 15, True), ("clock", 5, True)]
)
def test_a_fault_gives_an_unknown_claim_more_time(kind, until_s, is_excused):
    def claim(task, at_s):
        asked = {"worker": f"w{task}"}
        return Did("claim", None, asked, "ok", asked | {"task": task, "epoch": 2}, at_s, at_s + 0.1)

    tasks = [{"id": f"t{priority}", "priority": priority, "retries_max": 5, "timeout_s": 1} for priority in (0, 1)]
    done = [Did("submit", task["id"], task, "ok", None, 0, 0.1) for task in tasks]
    done += [Did("claim", None, {"worker": "lost"}, "info", msgspec.UNSET, 1, 2), fault(kind, 3, until_s)]
    found = Claims(Features(redelivery_s=1)).check(history([*done, claim("t0", 30), claim("t1", 31)]))
    assert bool(found.anomalies) != is_excused


LATER = "status t{} - @ 6-8"


def test_the_first_anomaly_of_each_task_is_told(wording) -> None:
    """The verdict reports the first anomaly of each task, for at most ten tasks, and counts the others."""
    many = [line.format(n) for n in range(14) for line in ("submit t{} @ 0-2", "status t{} - @ 3-5", LATER)]
    verdict = Claims().check(draw(*many))
    assert [(each.kind, each.key) for each in verdict.anomalies] == [("lost task", f"t{n}") for n in range(10)]
    wording(verdict.reasons, 4)


def test_tasks_that_may_have_been_submitted_twice() -> None:
    """The shortest timeout counts for a task that may have been submitted twice."""
    twice = ['submit t1 {"timeout_s": 9} @ 0-1', "submit t1! @ 0-1", 'submit t1 {"timeout_s": 0.1} @ 0-1?']
    claims = ["claim t1 w1 1 @ 2-3", "claim t1 w2 2 @ 4-5"]
    assert anomalies(*twice, *claims) == []
    assert [each.kind for each in anomalies(*twice[:2], *claims)] == ["double claim"]


def test_nothing_happened() -> None:
    """An empty history is valid."""
    assert Claims().check(History([])).status == "valid"


@pytest.mark.parametrize(
    ("event", "facts"),
    [
        (Op(0, 0, 1, "invoke", "read", key="t1"), ["event 0", "read"]),
        (Op(0, 0, 1, "invoke", "complete", value={"worker": "w", "epoch": 1}), ["event 0", "complete"]),
        (Op(0, 0, 1, "invoke", "claim", key=["t"], value={"worker": "w"}), ["event 0", "claim"]),
        (Op(0, 0, 1, "invoke", "submit", key="t1", value={"id": 1}), ["event 0", "submit", "invoke"]),
        (Op(0, 0, 1, "invoke", "steal", key="t1", value=7), ["event 0", "steal", "invoke"]),
    ],
)
def test_malformed_values_are_named(event: Op, facts, wording) -> None:
    """An operation of another workload is an error that names the event."""
    with wording.raises(HistoryError, *facts):
        Claims().check(History([event]))


def test_malformed_answers_are_named() -> None:
    """A malformed answer is an error that names the event."""
    for line, value in [
        ("claim t1 w1 1 @ 0-1", {"task": "t1", "worker": "w1"}),
        ("claim t1 w1 1 @ 0-1", {"task": "t2", "worker": "w1", "epoch": 1}),
        ("status t1 claimed 1 @ 0-1", {"state": "gone"}),
    ]:
        first, last = draw(line).events
        with pytest.raises(HistoryError, match="drawing: event 1"):
            Claims().check(History([first, msgspec.structs.replace(last, value=value)], "drawing"))


def test_every_prefix_of_a_valid_history_is_valid(tmp_path: Path) -> None:
    """Every prefix of a valid history is valid, and so is the history that is read back from its file."""
    history = draw(
        RETRIED, "claim t1 w1 1 @ 2-3", "fail t1 w1 1 @ 4-5", "next t1 w2 2 @ 5-9", "complete t1 w2 2 1 @ 10-12",
        "status t1 completed 2 1 @ 11-13", "next - w1 0!! @ 14-15",
    )  # fmt: skip
    for size in range(len(history) + 1):
        assert Claims().check(History(history.events[:size])).status == "valid"
    path = tmp_path / "history.jsonl"
    path.write_bytes(b"".join(msgspec.json.encode(event) + b"\n" for event in history.events))
    assert Claims().check(History.load(path)).status == "valid"


def one_after_the_other(tasks: int, rounds: int) -> History:
    """Return a history of one client that claims each of `tasks` tasks and fails, `rounds` times."""
    calls: list[tuple[str, str | None, object, object]] = []
    for number in range(tasks):
        task = {"id": f"t{number}", "retries_max": rounds}
        calls.append(("submit", f"t{number}", task, task))
    for epoch in range(1, rounds + 1):
        for number in range(tasks):
            claim = {"worker": "w", "epoch": epoch}
            calls.append(("claim", None, {"worker": "w"}, claim | {"task": f"t{number}"}))
            calls.append(("fail", f"t{number}", claim, claim))
    events = []
    for at, (f, key, asked, answer) in enumerate(calls):
        events.append(Op(2 * at, 20 * at, 1, "invoke", f, key=key, value=asked))
        events.append(Op(2 * at + 1, 20 * at + 10, 1, "ok", f, key=key, value=answer))
    return History(events)


@pytest.mark.parametrize("many", ["tasks", "rounds"])
def test_the_work_grows_with_the_history(many: str) -> None:
    """The checker's work is linear for many tasks, and for one that is claimed again and again."""
    assert_linear(Claims(), lambda size: one_after_the_other(*((size, 2) if many == "tasks" else (1, size))))


@pytest.mark.parametrize("lines", [["claim t1 w1 0!! @ 3-5"], ["submit t1 @ 0-4", "claim t1 w1 0!! @ 3-5"]])
def test_a_task_that_need_not_be_there_is_not_withheld(lines: list[str]) -> None:
    """Nobody submitted it, or its submit had not ended when the claim began."""
    assert not Claims().check(draw(*lines)).anomalies
