"""Mistakes that learners make in Maelstrom's workloads, and what scripts for Maelstrom expect of a run."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from kingslayer import AnomalyFound
from kingslayer.addons.maelstrom import network, run, statistics
from kingslayer.addons.maelstrom.faults import plan_faults
from kingslayer.addons.maelstrom.fixture import Maelstrom
from kingslayer.addons.maelstrom.options import Options
from kingslayer.api.errors import ContractError, Inconclusive
from kingslayer.formats import edn
from kingslayer.formats.edn_atoms import Keyword
from kingslayer.harness.run.observer import Quiet
from kingslayer.harness.run.store import RunFolder
from kingslayer.options.config import RunConfig
from tests import inner
from tests.addons.maelstrom.test_maelstrom_parts import NODE
from tests.source import ROOT
from tests.wording import gives

pytestmark = pytest.mark.real


def program(name: str) -> tuple[str, ...]:
    """Return the command of a small node."""
    return sys.executable, "-S", str(ROOT / f"tests/addons/maelstrom/programs/{name}.py")


@pytest.fixture
def maelstrom(tmp_path: Path) -> Maelstrom:
    """Short tests of broadcast on one node."""
    return Maelstrom(tmp_path, workload="broadcast", time_limit=2, recovery_time=0.5, rate=50, seed=1)


@pytest.mark.parametrize("seed", range(20))
@pytest.mark.parametrize("faults", [("partition",), ("kill", "pause")])
def test_the_last_fault_outlasts_the_clients(faults: tuple[str, ...], seed: int) -> None:
    """No two faults overlap."""
    config = RunConfig(system="", nemesis=faults, time_limit_s=20, interval_s=4, seed=seed)
    steps = plan_faults(config, ["n0", "n1", "n2"]).steps
    times = [time for step in steps for time in (step.start_s, step.stop_s)]
    assert times == sorted(times)
    assert times[-2] < 20 < times[-1]
    assert {step.kind for step in steps} == {*faults}


@pytest.mark.soak
def test_a_broadcast_that_never_retries_loses_elements(maelstrom: Maelstrom) -> None:
    """Each request makes up for earlier partitions, but nothing does for the last one."""
    node = program("piggyback")
    with pytest.raises(AnomalyFound, match="lost element"):
        maelstrom(*node, nodes=3, nemesis="partition", time_limit=4, rate=100)


def test_a_store_without_cas_does_not_pass(maelstrom: Maelstrom) -> None:
    """This also holds if it is asked only a few times."""
    with pytest.raises(Inconclusive, match=r"\b\d\d?\s+cas\b") as caught:
        maelstrom(*program("no_cas"), workload="lin-kv", nodes=1, rate=20)
    assert caught.value.cause == "too-few-operations"


def test_offsets_that_are_off_by_one_end_the_final_polls(maelstrom: Maelstrom, tmp_path: Path) -> None:
    """Polls never reach the last confirmed offset."""
    node = program("shifted_all")
    with pytest.raises(AnomalyFound, match="duplicate element"):
        maelstrom(*node, workload="kafka", nodes=1, time_limit=1)
    assert RunFolder(tmp_path / "latest").summary().ops.invoke < 200


def test_final_reads_keep_their_pace(maelstrom: Maelstrom, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each malformed reply gives the client a new process."""
    monkeypatch.setattr(run, "FINAL_S", 1)
    with pytest.raises(Inconclusive) as caught:
        maelstrom(*program("wrong_name"), nodes=1, time_limit=1, rate=10)
    assert gives(caught.value, "n0", "stdout", "list")
    assert RunFolder(tmp_path / "latest").summary().ops.invoke < 40


def test_a_storm_is_named(maelstrom: Maelstrom, monkeypatch: pytest.MonkeyPatch) -> None:
    """The machine is not blamed."""
    monkeypatch.setattr(run, "FINAL_S", 0.01)
    monkeypatch.setattr(statistics, "STORM_MESSAGES", 500)
    monkeypatch.setattr(statistics, "STORM_PER_OPERATION", 20)
    with pytest.raises(Inconclusive, match="storm") as raised:
        maelstrom(*program("storm"), nodes=3, time_limit=1, rate=10, recovery_time=0)
    assert "asleep" not in str(raised.value)


@pytest.mark.parametrize(("latency", "where"), [(0, "node n0"), (10**6, "network")])
def test_a_flood_ends_the_run(latency: int, where: str, maelstrom: Maelstrom, monkeypatch: pytest.MonkeyPatch) -> None:
    """Waiting messages have a limit."""
    monkeypatch.setattr(network, "WAITING_BYTES_MAX", 1 << 20)
    with pytest.raises(ContractError, match=rf"1 MiB .*{where}"):
        maelstrom(*program("flood"), nodes=1, latency=latency, time_limit=60)


def test_a_kill_loses_what_is_only_in_memory(maelstrom: Maelstrom, tmp_path: Path) -> None:
    """The node gets init and topology again. After a pause it has everything."""
    paused = maelstrom(*NODE, "broadcast", nodes=1, nemesis="pause", time_limit=2)
    assert [(each.kind, each.verified) for each in paused.summary.faults] == [("pause", True)] * 2
    with pytest.raises(AnomalyFound, match="lost element"):
        maelstrom(*NODE, "broadcast", nodes=1, nemesis="kill", time_limit=2)
    summary = RunFolder(tmp_path / "latest").summary()
    assert [each.verified for each in summary.faults] == [True] * 2
    assert [summary.statistics.messages_by_type[name] for name in ("init_ok", "topology_ok")] == [3, 3]


def test_warnings_leave_the_verdict(tmp_path: Path) -> None:
    """Maelstrom would refuse the reply, and the user meant the argument as a flag."""
    node, *args = program("extra_member")
    given = {"bin": node, "args": [*args, "\u2013-nemesis"], "workload": "broadcast", "node_count": 1, "rate": 50}
    told: list[str] = []
    result = run.run(Options.parse(given | {"time_limit": 2, "recovery_time": 0}), tmp_path, Quiet(told.append))
    assert result.summary.verdict == "valid"
    assert "type it as --nemesis" in told[0]
    assert gives(told[1], "broadcast_ok", "n0", '"message"')


def test_scripts_for_maelstrom_find_their_results(tmp_path: Path) -> None:
    """The command has Jepsen's flags, and ends with Maelstrom's line. A valid run has a diagram."""
    (tmp_path / "nodes").write_text("a\nb\n")
    flags = "-w kafka --nodes-file nodes --no-ssh --username me --max-writes-per-key 10000000 --time-limit 2 --rate 50"
    argv = [
        *inner.COMMAND,
        "maelstrom",
        "test",
        *flags.split(),
        "--recovery-time",
        "1.5",
        "--bin",
        NODE[0],
        "--",
        *NODE[1:],
    ]
    done = inner.run([*argv, "kafka"], cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout.splitlines()[-1].startswith("Everything looks good!"), done.stdout + done.stderr
    assert "message types" in done.stdout
    results = edn.read((tmp_path / "store/kafka/latest/results.edn").read_text())
    assert results[Keyword("valid?")] is True
    assert results[Keyword("net")][Keyword("servers")][Keyword("msgs-per-op")] > 0
    assert "first messages" in (tmp_path / "store/latest/report.html").read_text()
