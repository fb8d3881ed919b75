"""Choosing the nodes that a fault hits."""

from __future__ import annotations

import asyncio
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.nemesis.targets import LEADER, aim, pick, placed, resolve, sizes

counts = st.integers(1, 12)


@given(counts)
def test_sizes(count: int) -> None:
    """A minority is the largest number below one half, a majority the smallest above it, and no target is empty."""
    found = sizes(count)
    assert all(0 < size <= count for size in found.values())
    assert found["majority"] * 2 > count >= (found["majority"] - 1) * 2
    assert "minority" in found if count >= 3 else "minority" not in found
    if "minority" in found:
        assert found["minority"] * 2 < count <= (found["minority"] + 1) * 2


@given(counts, st.integers())
def test_pick_follows_its_target(count: int, seed: int) -> None:
    """The nodes are distinct, in order, and as many as the target says, and only a leader has a replacement."""
    nodes = [f"n{number}" for number in range(count)]
    target, chosen, otherwise = pick(Random(seed), nodes)
    assert (target, chosen, otherwise) == pick(Random(seed), nodes)
    if target == "all-but-leader":
        assert (list(chosen), otherwise in nodes) == (nodes, True)
        return
    assert len(set(chosen)) == len(chosen) == sizes(count)[target]
    assert (chosen == (LEADER,) and otherwise in nodes) if target == LEADER else otherwise == ""
    if target != LEADER:
        assert list(chosen) == [node for node in nodes if node in chosen]


@pytest.mark.parametrize(
    ("nodes", "leader", "expected"),
    [
        (("n1", "n2"), None, (("n1", "n2"), "")),
        ((LEADER,), "n2", (("n2",), "")),
        ((LEADER, "n2"), "n2", (("n2",), "")),
        ((LEADER,), None, (("n3",), "n3")),
    ],
)
def test_resolve(nodes: tuple[str, ...], leader: str | None, expected: tuple[tuple[str, ...], str]) -> None:
    """The leader takes its place in the list, or another node with a note if the leader is unknown."""
    hit, note = resolve(nodes, leader, "n3")
    assert (hit, bool(note)) == (expected[0], bool(expected[1]))
    assert expected[1] in note


class Led:
    """A cluster that only knows its leader, or no leader."""

    def __init__(self, leader: str | None) -> None:
        self._leader = leader

    async def leader(self) -> str | None:
        return self._leader


@pytest.mark.parametrize(
    ("params", "leader", "expected"),
    [
        ({"target": "one", "nodes": ["n1"]}, "n2", {}),
        ({"shape": "one", "order": ["n1", "n2"]}, "n2", {}),
        ({"target": "leader", "nodes": ["leader"], "otherwise": "n3"}, "n2", {"nodes": ["n2"]}),
        (
            {"target": "leader", "nodes": ["leader"], "otherwise": "n3"},
            None,
            {"nodes": ["n3"], "note": "n3"},
        ),
        ({"target": "all-but-leader", "nodes": ["n1", "n2", "n3"], "otherwise": "n3"}, "n2", {"nodes": ["n1", "n3"]}),
        (
            {"target": "all-but-leader", "nodes": ["n1", "n2", "n3"], "otherwise": "n3"},
            None,
            {"nodes": ["n1", "n2"], "note": "n3"},
        ),
    ],
)
def test_aim(params: dict[str, Any], leader: str | None, expected: dict[str, Any], wording) -> None:
    """Targets about the leader hit or spare the current leader. Others stay as they are."""
    found = asyncio.run(aim(params, Led(leader).leader))
    if "note" in expected:
        wording(found["note"], expected["note"])
        found["note"] = expected["note"]
    assert found == expected


def test_a_moments_node_takes_its_place() -> None:
    """The moment's node takes the place of "moment" in every list of nodes, and each node is named once."""
    assert placed({"target": "one", "nodes": ["moment"]}, "n2") == {"target": "one", "nodes": ["n2"]}
    order = {"shape": "one", "order": ["moment", "n1", "n2", "n3"], "loss": 0.5}
    assert placed(order, "n2") == {"shape": "one", "order": ["n2", "n1", "n3"], "loss": 0.5}
