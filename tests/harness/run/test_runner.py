"""Whole runs on the system in memory: bugs are found, the correct form is never accused, nothing unproven passes."""

from __future__ import annotations

import asyncio
import resource
import shlex
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from kingslayer import workloads
from kingslayer.api.errors import ClusterError, ContractError, Definite, Indefinite
from kingslayer.api.protocols import FacetFactory, Node
from kingslayer.clusters.backends.in_process import MemoryNode
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.clusters.systems.memory.bugs.register import REGISTER_BUGS
from kingslayer.harness.run.observer import Result
from kingslayer.harness.run.store import RunFolder
from kingslayer.history.history import History
from kingslayer.history.op import END, NEMESIS, STATUS
from kingslayer.history.verdict import Verdict
from kingslayer.nemesis import MomentWatcher
from kingslayer.workloads.data.register import RegisterWorkload
from tests.harness import virtual_runs
from tests.harness.memory_runs import config, run_one
from tests.seeds import seed_count
from tests.wording import gives

FAULTS = ("partition", "pause", "kill")


@pytest.mark.parametrize("bug", REGISTER_BUGS)
def test_each_bug_is_found(tmp_path: Path, bug: str) -> None:
    """A second of load finds each bug (measured: with 50 of 50 seeds), so that less than half of them is a defect."""
    nemesis = ("partition",) if bug == "split-brain" else ()
    configs = [config(seed=seed, nemesis=nemesis, options={"bug": bug}) for seed in range(10)]
    results = [virtual_runs.run(each, tmp_path) for each in configs]
    found = [(summary, history) for summary, history in results if summary.verdict == "invalid"]
    assert len(found) >= 5, [summary for summary, _ in results]
    for summary, history in found:
        for anomaly in summary.anomalies:
            events = [history.events[index] for index in anomaly.witness]
            assert 2 <= len(events) <= 60
            assert {event.key for event in events} == {anomaly.key}


def test_the_correct_form_is_never_accused(tmp_path: Path) -> None:
    """Every seed is valid, every second one under all faults, with every fault verified and enough successes."""
    configs = [
        config(seed=seed, time_limit_s=0.8, nemesis=FAULTS * (seed % 2)) for seed in range(seed_count(20, gate=4))
    ]
    summaries = [virtual_runs.run(each, tmp_path)[0] for each in configs]
    assert {(summary.verdict, summary.error) for summary in summaries} == {("valid", None)}
    assert sum(len(summary.faults) for summary in summaries) >= len(configs) // 2


@pytest.fixture(scope="module")
def usual(tmp_path_factory: pytest.TempPathFactory) -> Result:
    """One run under faults."""
    return run_one(config(seed=7, time_limit_s=2.0, nemesis=FAULTS), tmp_path_factory.mktemp("store"))


def test_a_run_is_stored_whole(usual: Result) -> None:
    """The store holds all files; the record has what was chosen, and every node's log is there."""
    folder = usual.folder
    names = {path.name for path in folder.path.iterdir()}
    assert names == {"run.json", "schedule.json", "history.jsonl", "verdict.json", "report.html", "nodes"}
    assert folder.summary() == usual.summary
    record = folder.record()
    assert record is not None
    assert (record.config.backend, record.config.version, record.config.seed) == ("simulated", "1", 7)
    assert record.schedule.steps
    assert {"kingslayer", "python", "kernel", "memory"} <= set(record.versions)
    assert set(record.nodes) == set(folder.logs(100)) == {"n1", "n2", "n3", "n4", "n5"}
    assert folder.path.parent.name == "memory-1-register"


def test_a_run_reads_every_key_finally(usual: Result) -> None:
    """After the last heal every key that was used is read once more, with success."""
    history = usual.history
    healed_ns = max(fault.end_ns or 0 for fault in history.faults)
    last = {op.key: op for op in history.events if type(op.process) is int}
    assert len(last) > 3
    assert all((op.f, op.type) == ("read", "ok") and op.time > healed_ns for op in last.values())


def test_a_run_watches_every_node(usual: Result) -> None:
    """What the nodes say of themselves is in the history, from the beginning on."""
    first = {op.process: op for op in reversed(usual.history.events) if op.f == STATUS and op.type == "ok"}
    assert set(first) == {f"status:n{number}" for number in range(1, 6)}
    assert all(op.value["term"] >= 1 and op.time < 1e9 for op in first.values())


def planned(result: Result) -> list[Any]:
    """What the nemesis was asked for."""
    return [(op.f, op.key, op.value) for op in result.history.events if op.process == NEMESIS and op.type == "invoke"]


def test_the_same_seed_plans_the_same_run(usual: Result, tmp_path: Path) -> None:
    """The same configuration asks the nemesis for the same, in the same order."""
    again = run_one(config(seed=7, time_limit_s=2.0, nemesis=FAULTS), tmp_path)
    assert planned(again) == planned(usual)
    assert len(planned(usual)) >= 4


def test_a_schedule_is_replayed(usual: Result, tmp_path: Path) -> None:
    """The stored schedule, given back by --schedule, brings the same faults, also with another seed."""
    path = usual.folder.path / "schedule.json"
    again = run_one(config(seed=8, time_limit_s=2.0, schedule=str(path)), tmp_path)
    assert planned(again) == planned(usual)
    assert again.summary.verdict == "valid"
    assert again.record is not None
    assert ["--schedule", str(path)] == shlex.split(again.record.config.command())[-2:]


class Liars(MemoryBackend):
    """Machines that say yes and do nothing."""

    async def up(self, names: Sequence[str], paths: Sequence[Path], parts: Collection[str] = ()) -> list[Node]:
        nodes = await super().up(names, paths, parts)
        for node in nodes:
            node.links.cut = node.signal = self._nothing  # type: ignore[method-assign, assignment]
        return nodes

    @staticmethod
    async def _nothing(argument: Any) -> None: ...


@pytest.mark.parametrize("family", FAULTS)
def test_a_fault_without_effect_is_an_error(tmp_path: Path, family: str) -> None:
    """Where a fault did nothing, the run proves nothing: an error with exit code 4 that names the fault."""
    result = run_one(config(nemesis=(family,), interval_s=0.9), tmp_path, backend=Liars("test"))
    assert (result.summary.verdict, result.summary.exit_code) == ("error", 4)
    assert gives(str(result.summary.error), "fault 0", family, "not verified")
    assert [fault.verified for fault in result.summary.faults] == [False]


def test_an_anomaly_wins_over_an_error(tmp_path: Path) -> None:
    """A broken promise is true although the fault had no effect; the error is told all the same."""
    buggy = config(nemesis=("partition",), options={"bug": "stale-reads"})
    result = run_one(buggy, tmp_path, Memory("", {"bug": "stale-reads"}), Liars("test"))
    assert (result.summary.verdict, result.summary.exit_code) == ("invalid", 1)
    assert gives(str(result.summary.error), "not verified")


class Broken(Memory):
    """A system whose registers do as a test says."""

    def __init__(self, outcome: Any) -> None:
        super().__init__()
        self._outcome = outcome
        self.facets: Mapping[str, FacetFactory] = {"register": lambda node, options: self}

    async def open(self) -> None: ...

    async def close(self) -> None: ...

    async def read(self, key: Any) -> Any:
        if isinstance(self._outcome, Exception):
            raise self._outcome
        return self._outcome

    async def write(self, key: Any, value: Any) -> None:
        await self.read(key)

    async def cas(self, key: Any, old: Any, new: Any) -> None:
        await self.read(key)
        raise Indefinite("nothing is stored, so a success could be an anomaly")


@pytest.mark.parametrize("outcome", [Definite("refused"), ValueError("?")])
def test_a_run_in_which_nothing_succeeds_is_an_error(
    tmp_path: Path, outcome: Exception, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing was seen to be wrong, because nothing was seen."""
    monkeypatch.setattr("kingslayer.harness.cluster.workload_subject.FINAL_S", 0.2)
    monkeypatch.setattr("kingslayer.workloads.data.register.STUCK_S", 0.2)
    result = run_one(config(time_limit_s=0.5), tmp_path, Broken(outcome))
    assert result.summary.verdict == "error"
    assert result.summary.cause == "too-few-operations"


def test_a_client_that_breaks_its_contract_ends_the_run(tmp_path: Path) -> None:
    """The error says whose fault it is. What was recorded before is checked and stored, and the logs are fetched."""
    with pytest.raises(ContractError, match=r"register\.read .*\{1, 2\}"):
        run_one(config(), tmp_path, Broken({1, 2}))
    assert len(History.load(tmp_path / "latest" / "history.jsonl")) > 0
    assert (tmp_path / "latest" / "nodes" / "n1" / "server.log").is_file()
    summary = RunFolder(tmp_path / "latest").summary()
    assert summary is not None
    assert (summary.verdict, "returned {1, 2}" in str(summary.error)) == ("error", True)


class Crashing(RegisterWorkload):
    """A workload whose checker has a bug."""

    name = "crashing"

    def checkers(self) -> Any:
        return (self,)

    def check(self, history: History) -> Verdict:
        raise ZeroDivisionError("bug")


def test_a_checker_that_crashes_makes_the_run_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workloads, "WORKLOADS", {"crashing": Crashing})
    summary, _ = virtual_runs.run(config(workload="crashing", time_limit_s=0.3), tmp_path)
    assert (summary.verdict, summary.exit_code) == ("unknown", 3)
    (reason,) = summary.reasons
    assert gives(reason, "crashing", "ZeroDivisionError: bug", "test_runner.py")


class Unhealthy(Memory):
    """A system that does not start."""

    async def boot(self, nodes: Sequence[Node]) -> None:
        raise ClusterError("n3 never got healthy", "its last log lines: no space left on device")


def test_a_cluster_that_never_gets_healthy(tmp_path: Path) -> None:
    """The system's own error comes through; there is no history, but the logs are kept."""
    with pytest.raises(ClusterError, match="n3 never got healthy"):
        run_one(config(), tmp_path, Unhealthy())
    assert not (tmp_path / "latest" / "history.jsonl").exists()
    assert (tmp_path / "latest" / "nodes" / "n3" / "server.log").exists()


async def lose(self: MemoryNode) -> None:
    """Lose the machine of n2 in the middle of the run."""
    await asyncio.sleep(1.0 if self.name == "n2" else 1000)
    raise ClusterError("n2: the agent ended", "find out what ended it")


def test_a_lost_machine_ends_the_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The run is an error that names the machine. What was recorded is checked, and an anomaly in it stands."""
    monkeypatch.setattr(MemoryNode, "lost", lose)
    with pytest.raises(ClusterError, match="n2: the agent ended"):
        run_one(config(time_limit_s=60), tmp_path)
    folder = RunFolder(tmp_path / "latest")
    summary, last = folder.summary(), folder.history().events[-1]
    assert summary is not None
    assert (summary.verdict, summary.error) == ("error", "n2: the agent ended")
    assert (last.f, last.type, last.error) == (END, "fail", "n2: the agent ended")
    accused = run_one(config(time_limit_s=60, options={"bug": "stale-reads"}), tmp_path).summary
    assert (accused.verdict, accused.exit_code, accused.error) == ("invalid", 1, "n2: the agent ended")


def test_a_disk_that_gets_full_ends_the_run(tmp_path: Path) -> None:
    """The error names the file. What was written before is checked, and an anomaly in it stands."""
    size = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (200_000, size[1]))
    try:
        with pytest.raises(ClusterError, match=r"history\.jsonl: File too large"):
            run_one(config(time_limit_s=60), tmp_path)
        accused = run_one(config(time_limit_s=60, options={"bug": "stale-reads"}), tmp_path).summary
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, size)
    assert (accused.verdict, accused.exit_code) == ("invalid", 1)


def test_a_report_that_cannot_be_written_hides_no_verdict(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A full disk after the check costs the report, and neither the verdict nor the run's result."""

    def full(*_: object) -> str:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("kingslayer.reports.html.render", full)
    result = run_one(config(options={"bug": "stale-reads"}, time_limit_s=0.5), tmp_path)
    assert result.summary.verdict == "invalid"
    assert result.folder.summary() == result.summary


def test_a_part_of_the_harness_that_fails_ends_the_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without the task that asks the nodes for their status, a second leader would go unnoticed."""

    def fail(*_: object) -> None:
        raise ZeroDivisionError("a bug")

    monkeypatch.setattr(MomentWatcher, "report", fail)
    with pytest.raises(ZeroDivisionError):
        virtual_runs.run(config(), tmp_path)
    last = History.load(tmp_path / "correct-0.jsonl").events[-1]
    assert (last.f, last.type) == (END, "fail")
    assert str(last.error).startswith("ZeroDivisionError: a bug at test_runner.py:")


def test_a_fault_that_cannot_be_injected_is_an_error_of_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A bug in the code of a fault accuses no system, and is no pass."""

    async def fail(*_: object) -> None:
        raise ZeroDivisionError("a bug")

    monkeypatch.setattr(MemoryNode, "signal", fail)
    summary, _ = virtual_runs.run(config(nemesis=("pause",)), tmp_path)
    assert (summary.verdict, summary.anomalies) == ("error", ())
    assert gives(str(summary.error), "pause", "not verified", "SIGSTOP: a bug")
