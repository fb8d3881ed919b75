"""Schedule files: they can be read back and edited, and wrong ones are refused."""

from __future__ import annotations

import json
from pathlib import Path
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.api.errors import UsageError
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.schedule.file import dump, load
from kingslayer.nemesis.schedule.plan import Phase, plan
from kingslayer.options.config import Schedule, Step, When
from tests.wording import gives

NODES = ["n1", "n2", "n3", "n4", "n5"]
STEP: dict[str, Any] = {
    "fault": 0, "kind": "pause", "start_s": 1, "stop_s": 2, "params": {"target": "one", "nodes": ["n2"]}
}  # fmt: skip
AIMED: dict[str, Any] = STEP | {
    "stop_s": 9, "params": {"target": "one", "nodes": ["moment"]}, "when": {"moment": "became leader", "lasts_s": 1}
}  # fmt: skip
CUT = {"shape": "one", "order": NODES}


@given(st.lists(st.sampled_from(sorted(FAMILIES)), min_size=1, unique=True), st.integers(1, 9), st.integers())
def test_what_is_written_loads_again(tmp_path_factory: Any, names: list[str], count: int, seed: int) -> None:
    """A schedule can be read back from its file, also if any step is removed."""
    nodes = [f"n{number}" for number in range(1, count + 1)]
    weights = {name: 1 for name in names if FAMILIES[name].nodes_min <= count}
    when = When(moment="became leader", delay_ms=50, lasts_s=2)
    aimed = Step(fault=0, kind="kill", start_s=0, stop_s=50, params={"target": "one", "nodes": ["moment"]}, when=when)
    first = plan([Phase(0, 60, 6, weights, 2)], [aimed], nodes, Random(seed))
    path = tmp_path_factory.mktemp("schedule") / "schedule.json"
    dump(first, path)
    again = load(path, nodes)
    assert again == first
    assert all(type(step) is type(other) for step, other in zip(first.steps, again.steps, strict=True))
    left = Schedule(tuple(step for step in first.steps if Random(seed + step.fault).random() < 0.5))
    dump(left, path)
    assert load(path, nodes) == left


def step(**changes: Any) -> dict[str, Any]:
    """Return STEP with changes."""
    return STEP | changes


def aimed(**changes: Any) -> dict[str, Any]:
    """Return AIMED with changes to its moment."""
    return AIMED | {"when": AIMED["when"] | changes}


@pytest.mark.parametrize(
    ("steps", "facts"),
    [
        ([step(kind="clocks")], ["fault 0", "clocks"]),
        ([step(start="1")], ["start"]),
        ([step(stop_s=1)], ["fault 0", 1]),
        ([step(start_s=-1)], ["-1", 2]),
        ([step(), step(start_s=3, stop_s=4)], []),
        ([step(params={"target": "one", "nodes": ["n9"]})], ["pause", "n9"]),
        ([step(params={"target": "some", "nodes": ["n1"]})], ["some"]),
        ([step(params={"target": "one", "nodes": ["n1"], "note": ""})], ["note"]),
        ([step(params={"target": "one", "nodes": []})], []),
        ([step(params={"target": "leader", "nodes": ["leader"]})], ["otherwise"]),
        ([step(params={"target": "all-but-leader", "nodes": NODES})], ["otherwise"]),
        ([step(params={"target": "one", "nodes": ["moment"]})], []),
        ([step(kind="partition", params={"shape": "bridge", "order": ["n1", "n2"]})], ["bridge"]),
        ([step(kind="partition", params={"shape": "one", "order": ["n1", "n1"]})], []),
        ([aimed(moment="full moon")], ["event", "full moon"]),
        ([aimed(pattern="x")], ["became leader", "x"]),
        ([aimed(moment="log line")], ["log line"]),
        ([aimed(moment="log line", pattern="(")], []),
        ([aimed(lasts_s=0)], []),
        ([aimed(delay_ms=-1)], []),
        ([aimed(delay_ms=7000)], [1, 9]),
        ([aimed(within=3)], ["within"]),
    ],
)
def test_a_wrong_file_is_refused(tmp_path: Path, steps: list[dict[str, Any]], facts, wording) -> None:
    """The error names the file and what is wrong in it."""
    path = tmp_path / "mine.json"
    path.write_text(json.dumps({"steps": steps}))
    with wording.raises(UsageError, "mine.json", *facts) as caught:
        load(path, NODES)
    assert str(path) in caught.value.message
    assert caught.value.hint


@pytest.mark.parametrize(
    ("other", "common"),
    [
        ({"kind": "pause"}, "the servers of n2"),
        ({"kind": "kill", "params": {"target": "minority", "nodes": ["n1", "n2"]}}, "the servers of n2"),
        ({"kind": "membership", "params": {"target": "one", "nodes": ["n4"]}}, "the servers"),
        ({"kind": "kill", "params": {"target": "one", "nodes": ["n3"]}}, ""),
        ({"kind": "kill", "params": {"target": "leader", "nodes": ["leader"], "otherwise": "n2"}}, ""),
        ({"kind": "partition", "params": CUT}, ""),
        (
            {"kind": "clock", "params": {"target": "one", "nodes": ["n2"], "shape": "drift", "rate": 0.1}},
            "",
        ),
        ({"kind": "pause", "start_s": 2}, ""),
        (AIMED, ""),
    ],
)
def test_what_meets_is_refused(tmp_path: Path, other: dict[str, Any], common: str, wording) -> None:
    """Two faults that hold the same thing on the same node at once are refused. Others may overlap."""
    path = tmp_path / "mine.json"
    path.write_text(json.dumps({"steps": [step(), step(start_s=1.5, stop_s=3) | other | {"fault": 1}]}))
    if not common:
        assert len(load(path, NODES).steps) == 2
        return
    with wording.raises(UsageError, "fault 1", "fault 0", "pause") as caught:
        load(path, NODES)
    assert gives(caught.value.hint, common)


def test_links_are_held_as_a_whole(tmp_path: Path, wording) -> None:
    """Two partitions that do not say otherwise never overlap, whichever links they hit. Shaped links may."""
    path = tmp_path / "mine.json"
    slow = {"shape": "one", "order": NODES[::-1], "delay_ms": 20}
    steps = [step(kind="partition", params=CUT), step(kind="packets", params=slow, fault=1)]
    path.write_text(json.dumps({"steps": steps}))
    assert len(load(path, NODES).steps) == 2
    steps[1] = step(kind="partition", params=CUT | {"order": NODES[::-1]}, fault=1)
    path.write_text(json.dumps({"steps": steps}))
    with wording.raises(UsageError, "fault 0") as caught:
        load(path, NODES)
    assert gives(caught.value.hint, "links")


@pytest.mark.parametrize("text", ["", "{", "[]", '{"steps": 3}', '{"stages": []}'])
def test_what_is_no_schedule_is_refused(tmp_path: Path, text: str, wording) -> None:
    """Other content, or a missing file, is a UsageError that names the file."""
    path = tmp_path / "mine.json"
    with wording.raises(UsageError, "mine.json", "No such file"):
        load(path, NODES)
    path.write_text(text)
    with pytest.raises(UsageError, match=r"mine\.json: .*(JSON|Expected|Object contains unknown field)"):
        load(path, NODES)
