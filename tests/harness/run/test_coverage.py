"""Coverage: the state of the cluster that each fault met, in small histories."""

from __future__ import annotations

from itertools import chain
from typing import Any

import msgspec
import pytest

from kingslayer.harness.run.coverage import coverage
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.history.verdict import Coverage

NODES = ("n1", "n2", "n3")
Event = tuple[float, str, str, str, Any, Any]


def says(time_s: float, **roles: tuple[str, int, str | None]) -> list[Event]:
    """Return statuses of nodes, each asked for 10 ms earlier."""
    events: list[Event] = []
    for node, (role, term, leader) in roles.items():
        process = f"status:{node}"
        events.append((time_s - 0.01, process, "invoke", "status", node, None))
        events.append((time_s, process, "ok", "status", node, {"role": role, "term": term, "leader": leader}))
    return events


def settled(start_s: float, stop_s: float, leader: str = "n1", term: int = 2) -> list[Event]:
    """Return four statuses per second of nodes that agree on a leader."""
    roles = {node: ("leader" if node == leader else "follower", term, leader) for node in NODES}
    count = round((stop_s - start_s) * 4)
    return [event for turn in range(count) for event in says(start_s + turn / 4, **roles)]


def fault(
    number: int, start_s: float, stop_s: float, kind: str = "pause", *, verified: bool = True, **params: Any
) -> list[Event]:
    """Return the events of a fault whose injection and healing take 0.1 s each."""
    value = {"kind": kind} | params
    return [
        (start_s, "nemesis", "invoke", "inject", number, value),
        (start_s + 0.1, "nemesis", "ok" if verified else "info", "inject", number, value),
        (stop_s, "nemesis", "invoke", "heal", number, {"kind": kind}),
        (stop_s + 0.1, "nemesis", "ok", "heal", number, {"kind": kind}),
    ]


def met(*parts: list[Event]) -> tuple[Coverage, ...]:
    """Return the coverage of a history of these events."""
    ops = []
    for index, (time_s, process, kind, f, who, value) in enumerate(sorted(chain(*parts), key=lambda event: event[0])):
        place = {"key": who} if process == "nemesis" else {"node": who}
        raw = {"index": index, "time": round(time_s * 1e9), "process": process, "type": kind, "f": f, "value": value}
        ops.append(msgspec.convert(raw | place, Op))
    return coverage(History(ops))


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        (["n1"], {"leader": 1}),
        (["n2", "n3"], {"follower": 1}),
        (["n1", "n2"], {"leader": 1, "follower": 1}),
        (["n9"], {}),
    ],
)
def test_whom_a_fault_hit(nodes: list[str], expected: dict[str, int]) -> None:
    """A fault counts as hitting a role by the last status of the nodes that it hit."""
    assert met(settled(0, 4), fault(0, 2, 3, nodes=nodes)) == (Coverage(kind="pause", verified=1, **expected),)


def test_a_leader_of_an_old_term_does_not_lead() -> None:
    """A leader of a term that is not the newest does not count: no node leads."""
    old = says(1.9, n1=("leader", 2, "n1"), n2=("candidate", 3, None), n3=("follower", 3, None))
    (row,) = met(old, fault(0, 2, 3, nodes=["n1"]))
    assert (row.leader, row.electing) == (0, 1)


def test_an_old_status_does_not_count() -> None:
    """More than a second after its last status, a node counts neither as a leader nor as a follower."""
    (row,) = met(says(1.0, n1=("leader", 2, "n1")), fault(0, 2.5, 3, nodes=["n1"]))
    assert row == Coverage(kind="pause", verified=1)


def test_an_election_under_a_fault() -> None:
    """A time without a leader counts for the faults that were active, and not for earlier or later ones."""
    lost = says(2.5, n1=("follower", 2, None), n2=("candidate", 3, None), n3=("follower", 2, None))
    parts = [settled(0, 2.4), lost, settled(2.6, 9, "n2", 3)]
    during, before, after = fault(0, 2, 3, nodes=["n1"]), fault(0, 1, 2.3, nodes=["n1"]), fault(0, 3, 4, nodes=["n1"])
    assert [met(*parts, each)[0].elections for each in (during, before, after)] == [1, 0, 0]


def test_recovering_lasts_until_all_agree_again() -> None:
    """The recovery from a fault lasts from the begin of its healing until all nodes name the same leader."""
    first = fault(0, 1, 2, "kill", nodes=["n3"])
    apart = says(2.5, n1=("leader", 2, "n1"), n2=("follower", 2, "n1"), n3=("follower", 1, None))
    parts = [settled(0, 2), first, apart, settled(3, 6)]
    early, late = fault(1, 2.6, 2.8, nodes=["n2"]), fault(1, 4, 5, nodes=["n2"])
    assert met(*parts, early)[1] == Coverage(kind="pause", verified=1, follower=1, recovering=1)
    assert met(*parts, late)[1] == Coverage(kind="pause", verified=1, follower=1)


def test_faults_beside_one_another() -> None:
    """Of two overlapping faults, the later one counts as overlapping."""
    clock = fault(0, 1, 4, "clock", nodes=["n2"])
    rows = met(settled(0, 6), clock, fault(1, 2, 3, nodes=["n1"]), fault(2, 4.5, 5, nodes=["n1"]))
    assert [(row.kind, row.verified, row.beside) for row in rows] == [("clock", 1, 0), ("pause", 2, 1)]


def test_only_what_was_verified_counts() -> None:
    """A kind of fault without a verified fault has a row of zeros."""
    assert met(settled(0, 4), fault(0, 2, 3, verified=False, nodes=["n1"])) == (Coverage(kind="pause"),)


def test_shaped_links_hit_whom_they_cut_off() -> None:
    """A fault on packets hit the nodes that it affected on most of their links."""
    links = {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}
    (row,) = met(settled(0, 4), fault(0, 2, 3, "packets", links=links))
    assert (row.leader, row.follower) == (1, 0)


def test_without_statuses_there_is_no_coverage() -> None:
    """If no node reported a status, there is no coverage."""
    assert met(fault(0, 2, 3, nodes=["n1"])) == ()
