"""What a run asks its nodes at the end: their condition, digests of their data, and lines of their logs."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kingslayer.api.errors import ContractError
from kingslayer.api.protocols import Node, NodeDigest
from kingslayer.checkers.every_run.log_patterns import LogPatterns
from kingslayer.clusters.backends.in_process import MemoryBackend, MemoryNode
from kingslayer.clusters.systems.memory import Memory
from kingslayer.harness.cluster.cluster import Cluster
from kingslayer.harness.cluster.evidence import logs, node_checks
from kingslayer.harness.cluster.evidence.logs import LINES_MAX, fetch_logs
from kingslayer.harness.cluster.evidence.node_checks import (
    DIFFERENCES_MAX,
    ROUNDS,
    compare_data,
    differences,
)
from kingslayer.harness.run.recorder import Recorder
from kingslayer.harness.run.signals.hooks import LIMITS_S
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.history import History
from kingslayer.history.op import Op
from kingslayer.reports.text import explain
from tests import virtual_time
from tests.harness import memory_runs
from tests.wording import gives

LINES = st.lists(st.sampled_from("abcde"), max_size=6)


@given(LINES, LINES)
def test_differences_are_counted(before: list[str], after: list[str]) -> None:
    """Two conditions differ in the items that one has more often than the other, in any order."""
    had, has = Counter(before), Counter(after)
    told = differences({"rules": before}, {"rules": after})
    expected = sorted(
        [f"rules: has {line}" for line in (has - had).elements()]
        + [f"rules: no longer has {line}" for line in (had - has).elements()]
    )
    assert told[:DIFFERENCES_MAX] == expected[:DIFFERENCES_MAX]
    assert told[DIFFERENCES_MAX:] == (
        [f"and {len(expected) - DIFFERENCES_MAX} more"] if len(expected) > DIFFERENCES_MAX else []
    )


def test_only_parts_of_both_conditions_are_compared() -> None:
    """A dead server has no limits, which is not a difference."""
    assert differences({"limits": ["a"], "rules": []}, {"rules": []}) == []


def test_a_run_compares_the_condition_of_every_node(tmp_path: Path) -> None:
    """A run with faults compares every node before and after them, and says so. A run without faults does not."""
    result = memory_runs.run_one(memory_runs.config(nemesis=("pause",)), tmp_path)
    told = [op.node for op in result.history.non_client_events if op.f == "condition" and op.type == "ok"]
    assert sorted(filter(None, told)) == ["n1", "n2", "n3", "n4", "n5"]
    assert gives(" ".join(explain(result.summary, result.history)), "original condition")
    calm = memory_runs.run_one(memory_runs.config(), tmp_path)
    assert not [op for op in calm.history.non_client_events if op.f == "condition"]


def test_a_node_that_does_not_recover_makes_the_run_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The verdict names the node and the packet rule that a fault left behind."""
    asked: Counter[str] = Counter()

    async def condition(self: MemoryNode) -> Mapping[str, Sequence[str]]:
        asked[self.name] += 1
        return {"rules": ["-j DROP"] if self.name == "n2" and asked["n2"] > 1 else []}

    monkeypatch.setattr(MemoryNode, "condition", condition)
    monkeypatch.setattr(node_checks, "CONDITION_S", 0.1)
    result = memory_runs.run_one(memory_runs.config(nemesis=("pause",)), tmp_path, backend=MemoryBackend("0"))
    assert result.summary.verdict == "error"
    assert gives(result.summary.error, "n2", "rules: has -j DROP")
    assert gives(" ".join(explain(result.summary, result.history)), "n2", "traces")


class Scripted(Memory):
    """A system whose digests come from a list: a digest, an error, or None for no answer."""

    def __init__(self, answers: Sequence[Any] = (), patterns: dict[str, str] | None = None) -> None:
        super().__init__()
        self.answers = list(answers)
        self.asked: list[Any] = []
        self.log_patterns = patterns or {"panic": "^panic: "}

    async def digest(self, node: Node, at: Any) -> NodeDigest:
        self.asked.append(at)
        answer = self.answers.pop(0)
        if answer is None:
            await asyncio.sleep(1000)
        if isinstance(answer, Exception):
            raise answer
        return NodeDigest(*answer)


def recorded(system: Scripted, folder: Path, lines: Sequence[str] = ()) -> list[Op]:
    """Boot two nodes, check them as a run does at its end, and return the recorded events."""

    async def main() -> None:
        cluster = Cluster(MemoryBackend("test"), system, ["n1", "n2"])
        await cluster.up([])
        await system.boot(list(cluster.nodes.values()))
        recorder = Recorder(folder / "history.jsonl", virtual_time.now_ns)
        for text in lines:
            cluster.nodes["n2"].log(text)  # type: ignore[attr-defined]
        await compare_data(cluster, recorder)
        await fetch_logs(cluster, RunFolder(folder), recorder, lambda text: None)
        recorder.close()
        await cluster.down()

    virtual_time.run(main())
    return list(History.load(folder / "history.jsonl").events)


def test_nodes_that_agree_are_asked_once(tmp_path: Path) -> None:
    """The second node is asked for its digest at the revision of the first; both answers are recorded."""
    system = Scripted([(7, "aa"), (7, "aa")])
    events = recorded(system, tmp_path)
    assert system.asked == [None, 7]
    assert [(op.process, op.type, op.value) for op in events if op.type != "invoke" and op.f == "digest"] == [
        ("digest:n1", "ok", {"at": 7, "digest": "aa"}),
        ("digest:n2", "ok", {"at": 7, "digest": "aa"}),
    ]


def test_nodes_that_differ_or_do_not_answer_are_asked_again(tmp_path: Path) -> None:
    """A node that lags behind is asked again, also after ROUNDS times; a node that hangs is not waited for."""
    system = Scripted([(7, "aa"), OSError("behind"), (7, "aa"), (7, "bb"), None, (8, "aa"), (8, "aa"), (8, "aa")])
    events = recorded(system, tmp_path)
    assert len(system.asked) == 2 * (ROUNDS + 1)
    assert system.asked[-3] is None
    answers = [(op.type, op.error) for op in events if op.type != "invoke"]
    assert answers[1] == ("info", "behind")
    assert answers[4][0] == "info"
    assert events[-1].time > LIMITS_S["digest"] * 10**9


def test_log_lines_that_match_a_pattern_are_recorded(tmp_path: Path) -> None:
    """Each line that matches a pattern is an event of its node, and all logs are stored."""
    system = Scripted([(7, "aa"), (7, "aa")])
    events = recorded(system, tmp_path, ["all is well", "panic: why", "no panic: here"])
    found = [(op.process, op.node, op.value) for op in events if op.f == "log"]
    at = (tmp_path / "nodes" / "n2" / "server.log").read_bytes().index(b"panic: why")
    line = {"log": "server.log", "pattern": "panic", "line": "panic: why", "at": at}
    assert found == [
        ("log:n2", "n2", line | {"is_own": True, "shortage": "", "place": "", "is_excused": False, "is_bare": False})
    ]
    assert (tmp_path / "nodes" / "n1" / "server.log").read_text()


def test_a_log_full_of_panics_is_cut(tmp_path: Path) -> None:
    """At most LINES_MAX lines of a node are recorded, among them the first and the last."""
    events = recorded(Scripted([(7, "aa"), (7, "aa")]), tmp_path, [f"panic: {at}" for at in range(100)])
    lines = [op.value["line"] for op in events if op.f == "log"]
    assert (len(lines), lines[0], lines[-1]) == (LINES_MAX, "panic: 0", "panic: 99")


def test_a_wrong_pattern_is_an_error_of_the_system(tmp_path: Path, wording) -> None:
    """A pattern that is not a regular expression is a ContractError."""
    with wording.raises(ContractError, "log_patterns"):
        recorded(Scripted([(7, "aa"), (7, "aa")], {"panic": "("}), tmp_path)


def test_detached_programs_of_the_system_are_no_difference() -> None:
    """A program that ran detached before the faults may have any number of processes, but a new one is reported."""
    before = {"strays": ["postgres"]}
    assert differences(before, {"strays": []}) == []
    assert differences(before, {"strays": ["postgres", "postgres", "sleep"]}) == ["strays: has sleep"]


def test_a_frequent_panic_displaces_no_other(tmp_path: Path) -> None:
    frequent = [f"panic: {at}" for at in range(2 * LINES_MAX)]
    events = recorded(Scripted([(7, "aa"), (7, "aa")]), tmp_path, [*frequent, "panic: torn page", *frequent])
    summaries = [anomaly.summary for anomaly in LogPatterns().check(History(events)).anomalies]
    assert ["torn page" in summary for summary in summaries] == [False, True]


def test_too_many_different_panics_leave_one_that_no_mark_knows(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(logs, "CAUSES_MAX", 2)
    lines = ["panic: one", "panic: two", "panic: three", "panic: four"]
    events = recorded(Scripted([(7, "aa"), (7, "aa")]), tmp_path, lines)
    *kept, overflow = [op.value["line"] for op in events if op.f == "log"]
    assert (kept, overflow in lines) == (lines[:2], False)
