"""The checker of members: each anomaly beside the most similar valid history, and random ones against an oracle."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kingslayer.api.errors import HistoryError
from kingslayer.checkers.membership.checker import MemberViews
from kingslayer.history.history import History
from kingslayer.history.op import Op
from tests.checkers.histories import NEVER, Did, fault
from tests.checkers.member_histories import explained, health, history, join, leave, members, small
from tests.seeds import examples

NODES = "1:n1 2:n2"


def found(*items: Did | list[Did]) -> list[str]:
    """Return the kinds of the anomalies, in order."""
    return [anomaly.kind for anomaly in MemberViews().check(history(items)).anomalies]


PAIRS: list[tuple[str, Sequence[Did | list[Did]], Sequence[Did | list[Did]]]] = [
    (
        "missing member",
        (members(NODES, 0, 1), join("s3", 3, 2, 3), members(NODES, 4, 5)),
        (members(NODES, 0, 1), join("s3", 3, 2, 4), members(NODES, 3, 5)),
    ),
    (
        "missing member",
        (members(NODES, 0, 1), members("1:n1", 2, 3), members(NODES, 4, 5)),
        (members(NODES, 0, 1), leave("n2", None, 2, NEVER), members("1:n1", 2.5, 3), members("1:n1", 4, 5)),
    ),
    (
        "missing member",  # a join of unknown outcome that has been seen
        (members(NODES, 0, 1), join("s3", None, 2, 3), members(f"{NODES} 3:s3", 4, 5), members(NODES, 6, 7)),
        (members(NODES, 0, 1), join("s3", None, 2, 3), members(f"{NODES} 3:s3", 5, 7), members(NODES, 4, 6)),
    ),
    (
        "member that had left",
        (join("s3", 3, 0, 1), leave("s3", 3, 2, 3), members(f"{NODES} 3:s3", 4, 5)),
        (join("s3", 3, 0, 1), leave("s3", 3, 2, 5), members(f"{NODES} 3:s3", 4, 6)),
    ),
    (
        "missing member",  # a leave of unknown outcome, that came to nothing
        (
            join("s3", 3, 0, 1),
            leave("s3", None, 2, 3),
            members(NODES, 4, 5),
            members(f"{NODES} 3:s3", 6, 7),
        ),
        (
            join("s3", 3, 0, 1),
            leave("s3", None, 2, 3),
            members(f"{NODES} 3:s3", 4, 5),
            members(NODES, 6, 7),
        ),
    ),
    (
        "member never added",
        (members(f"{NODES} 3:s3", 0, 1), join("s3", 3, 2, 3)),
        (join("s3", 3, 0, 3), members(f"{NODES} 3:s3", 1, 2)),
    ),
    (
        "member never added",
        (members(NODES, 0, 1), members(f"{NODES} 9:s9", 2, 3), members(NODES, 4, 5)),
        (members(NODES, 0, 1), join("s9", None, 1, 2), members(f"{NODES} 9:s9", 2, 3), members(f"{NODES} 9:s9", 4, 5)),
    ),
    (
        "missing member",  # two members came, and each list says that another one was the first
        (
            members(NODES, 0, 1),
            join("s3", 3, 2, 9),
            join("s4", 4, 2, 9),
            members(f"{NODES} 3:s3", 3, 4),
            members(f"{NODES} 4:s4", 5, 6),
        ),
        (
            members(NODES, 0, 1),
            join("s3", 3, 2, 9),
            join("s4", 4, 2, 9),
            members(f"{NODES} 3:s3", 3, 4),
            members(f"{NODES} 3:s3 4:s4", 5, 6),
        ),
    ),
    (
        "lists disagree",  # a list of two times: who has come late, and who had left early
        (
            join("s3", 3, 0, 1),
            leave("s3", 3, 2, 3),
            join("s4", 4, 4, 5),
            members(f"{NODES} 3:s3 4:s4", 0.5, 6),
        ),
        (
            join("s3", 3, 0, 1),
            leave("s3", 3, 2, 5),
            join("s4", 4, 4, 5),
            members(f"{NODES} 3:s3 4:s4", 0.5, 6),
        ),
    ),
    (
        "view went back",
        (join("s3", 3, 0, 1), health(f"{NODES} 3:s3", 2, 3), health(NODES, 4, 5)),
        (join("s3", 3, 0, 1), health(f"{NODES} 3:s3", 2, 3, "n2"), health(NODES, 4, 5)),
    ),
    (
        "view went back",  # gone, and there again
        (
            join("s3", 3, 0, 1),
            leave("s3", 3, 2, 9),
            health(f"{NODES} 3:s3", 2, 3),
            health(NODES, 4, 5),
            health(f"{NODES} 3:s3", 6, 7),
        ),
        (
            join("s3", 3, 0, 1),
            leave("s3", 3, 2, 9),
            health(f"{NODES} 3:s3", 2, 3),
            health(NODES, 4, 6.5),
            health(f"{NODES} 3:s3", 6, 7),
        ),
    ),
    (
        "member never added",  # one join has added it twice; an early list rules out that it was a founder
        (members(NODES, 0, 1), join("s3", 3, 2, 3), leave("s3", 3, 4, 5), members(f"{NODES} 4:s3", 8, 9)),
        (
            members(NODES, 0, 1),
            join("s3", 3, 2, 3),
            leave("s3", 3, 4, 5),
            join("s3", None, 6, NEVER),
            members(f"{NODES} 4:s3", 8, 9),
        ),
    ),
    (
        "member never added",  # of the past a node's own list may be, not of the future
        (health(f"{NODES} 3:s3", 0, 1), join("s3", 3, 2, 3)),
        (join("s3", 3, 0, 1), leave("s3", 3, 2, 3), health(f"{NODES} 3:s3", 4, 5)),
    ),
    (
        "shown twice",
        (members("1:n1 2:n2 2:n2", 0, 1),),
        (members("1:n1 2:n2 3:n2", 0, 1),),
    ),
    (
        "id given twice",
        (join("s3", 3, 0, 1), leave("s3", 3, 2, 3), join("s4", 3, 4, 5)),
        (join("s3", 3, 0, 1), leave("s3", 3, 2, 3), join("s3", 4, 4, 5)),
    ),
    (
        "removed twice",
        (join("s3", 3, 0, 1), leave("s3", 3, 2, 3), leave("s3", 3, 4, 5)),
        (join("s3", 3, 0, 1), leave("s3", None, 2, 3), leave("s3", 3, 4, 5)),
    ),
    (
        "never ran",
        (join("s3", 3, 0, 1), health("1:n1+ 2:n2 3:s3+", 2, 3)),
        (join("s3", 3, 0, 1), health("1:n1+ 2:n2+ 3:s3", 2, 3)),
    ),
    (
        "never ran",
        (join("s3", 3, 0, 1), Did("leader", answer="s3", begin=2, end=3)),
        (join("s3", 3, 0, 1), Did("leader", answer="n2", begin=2, end=3), Did("leader", begin=4, end=5)),
    ),
    (
        "missing member",  # the fault takes n2 away, and not n1
        (members(NODES, 0, 1), fault("membership", 2, 5, ["n2"]), members("2:n2", 3, 4), members(NODES, 6, 7)),
        (members(NODES, 0, 1), fault("membership", 2, 5, ["n2"]), members("1:n1", 3, 4), members("1:n1 7:n2", 6, 7)),
    ),
    (
        "missing member",  # a damaged node is replaced by a new member; a killed one stays a member
        (members(NODES, 0, 1), fault("kill", 2, 5, ["n2"]), members("1:n1", 3, 4), members(NODES, 6, 7)),
        (members(NODES, 0, 1), fault("damage", 2, 5, ["n2"]), members("1:n1", 3, 4), members("1:n1 7:n2", 6, 7)),
    ),
    (
        "view went back",  # a server that is killed may have forgotten what it had shown; a paused one has not
        (
            join("s3", 3, 0, 1),
            health(f"{NODES} 3:s3", 2, 3),
            fault("pause", 4, 5, ["n1"]),
            health(NODES, 6, 7),
        ),
        (
            join("s3", 3, 0, 1),
            health(f"{NODES} 3:s3", 2, 3),
            fault("kill", 4, 5, ["n1"]),
            health(NODES, 6, 7),
        ),
    ),
    (
        "member never added",  # not even by a server that was started anew
        (fault("kill", 0, 1, ["n1"]), health(f"{NODES} 3:s3", 2, 3), join("s3", 3, 4, 5)),
        (fault("kill", 0, 1, ["n1"]), join("s3", 3, 2, 5), health(f"{NODES} 3:s3", 3, 4)),
    ),
]


@pytest.mark.parametrize(("kind", "wrong", "right"), PAIRS, ids=lambda value: value if isinstance(value, str) else "")
def test_each_anomaly_and_its_valid_twin(
    kind: str, wrong: Sequence[Did | list[Did]], right: Sequence[Did | list[Did]]
) -> None:
    """The history has exactly this anomaly, and the most similar valid history has none."""
    assert found(*wrong) == [kind]
    assert found(*right) == []


def test_a_witness_and_its_sentence(wording) -> None:
    """The operations of the witness alone have the same anomaly."""
    items = [members(NODES, 0, 1), join("s3", 3, 2, 3), join("s4", 4, 2, 3), members(f"{NODES} 4:s4", 4, 5)]
    (anomaly,) = MemberViews().check(history(items)).anomalies
    assert anomaly.witness == (2, 4, 6, 7)
    wording(anomaly.summary, "process 3", "0.40", "0.50", "n1, n2, s4", "s3", "process 1", "0.20", "0.30")
    assert found(items[1], items[3]) == ["missing member"]


def test_one_anomaly_for_each_member(wording) -> None:
    """Each member has one anomaly, however many lists lack it. The verdict reports ten and counts the others."""
    joins = [join(f"s{number}", number, number, number + 0.5) for number in range(3, 18)]
    verdict = MemberViews().check(history([*joins, *(members(NODES, at, at + 1) for at in range(20, 26, 2))]))
    assert len(verdict.anomalies) == 10
    wording(verdict.reasons, 5)


@pytest.mark.parametrize(
    ("f", "value"),
    [
        ("members", 7),
        ("members", [["n1"]]),
        ("members", [[1, 2]]),
        ("members", [[None, "n1"]]),
        ("health", [["n1"]]),
        ("health", [{"id": 1}]),
        ("health", [{"id": 1, "name": "n1", "healthy": "yes"}]),
        ("join", None),
        ("join", {"name": "s3"}),
        ("leader", 7),
        ("leader", ["n1"]),
    ],
)
def test_a_value_of_another_shape_is_an_error_that_names_its_event(f: str, value: Any, wording) -> None:
    """A value of another form is an error that names its event."""
    call: dict[str, Any] = {"time": 0, "process": 0, "f": f, "node": "n1", "key": "s3" if f == "join" else None}
    events = [Op(index=0, type="invoke", **call), Op(index=1, type="ok", value=value, **call)]
    with wording.raises(HistoryError, "event 1", f, "ok", "value"):
        MemberViews().check(History(events, "broken"))


def test_without_any_list_nothing_is_accused() -> None:
    """An empty history is valid, and so is one in which everything failed."""
    assert MemberViews().check(history([])).status == "valid"
    failed = [Did("members", kind="fail", end=1), Did("join", "s3", kind="fail", end=1)]
    assert MemberViews().check(history(failed)).status == "valid"


@settings(max_examples=examples(300), deadline=None)
@given(st.integers(0, 10**9))
def test_histories_with_an_explanation_are_valid(seed: int) -> None:
    """If the checker finds an anomaly, then no order of the changes explains the history."""
    items = small(random.Random(seed))
    if MemberViews().check(history(items)).status == "invalid":
        assert not explained(items)


def test_most_histories_without_an_explanation_are_found() -> None:
    """The checker misses at most one in twenty of the histories that no order explains."""
    impossible = missed = 0
    for seed in range(1500):
        items = small(random.Random(seed))
        if not explained(items):
            impossible += 1
            missed += MemberViews().check(history(items)).status == "valid"
    assert impossible > 50
    assert missed <= impossible * 0.05, (missed, impossible)


def test_a_member_is_not_removed_before_it_is_added(wording) -> None:
    """The leave must not end before the join begins."""
    (found,) = MemberViews().check(history([leave("s2", 2, 0, 1), join("s2", 2, 2, 3)])).anomalies
    assert found.kind == "member never added"
    wording(found.summary, "s2", "process 0", "process 1")
    assert not MemberViews().check(history([leave("s2", 2, 0, 3), join("s2", 2, 2, 4)])).anomalies


@pytest.mark.parametrize("broken", [join("s2", 2, 0, 1)._replace(key=2), health("1:n1", 0, 1)._replace(node=None)])
def test_an_operation_without_its_name_or_node_is_an_error(broken: Did) -> None:
    """A join needs the name of a member, and a node's own list needs the node."""
    with pytest.raises(HistoryError, match="event"):
        MemberViews().check(history([broken]))
