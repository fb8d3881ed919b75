"""Sessions: names become objects, defaults are filled in, options are held to what is known, all is torn down."""

from __future__ import annotations

import asyncio
import dataclasses
from pathlib import Path
from typing import Any

import pytest

from kingslayer.api.errors import ClusterError, ContractError, UsageError
from kingslayer.clusters.backends.in_process import MemoryBackend
from kingslayer.clusters.systems.memory import BUGS, Memory
from kingslayer.harness.cluster.planning.workload_choice import check_facets, check_options
from kingslayer.harness.cluster.testbeds import Testbed, run
from kingslayer.harness.run.signals.stop import Stop
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.schedule.run_plan import left_out
from kingslayer.options.config import RunConfig
from kingslayer.workloads.data.register import RegisterWorkload
from tests.harness.silent import Silent
from tests.wording import gives

IMPOSSIBLE = FAMILIES.keys() - {"partition", "pause", "kill"}
"""Families that the system memory cannot have."""


def config(**more: Any) -> RunConfig:
    """A configuration of the system in memory."""
    return RunConfig(system="memory", **more)


def test_defaults_are_filled_in() -> None:
    """The run that is recorded names its backend and its version, so that it can be replayed exactly."""
    session = Testbed.open(config(), Silent())
    filled = session.fill(config(seed=3))
    assert (filled.backend, filled.version, filled.seed) == ("simulated", "1", 3)


def test_all_is_every_family_that_is_possible(wording) -> None:
    """What "all" stands for is told, with the reasons of what it leaves out, and recorded by name for a replay."""
    told = Silent()
    session = Testbed.open(config(), told)
    every = config(nemesis=("all",), time_limit_s=120)
    schedule = session.plan(every, told)
    assert set(left_out(every, session.backend, session.system)) == IMPOSSIBLE
    assert {step.kind for step in schedule.steps} == {"partition", "pause", "kill"}
    assert sorted(told.phases[1].removeprefix("faults: ").split(", ")) == ["kill", "partition", "pause"]
    wording([line for line in told.phases if gives(line, "clock") or gives(line, "membership")], "clock", "membership")
    filled = session.fill(every)
    assert filled.nemesis == ("kill", "partition", "pause")
    assert session.plan(filled, told) == schedule
    assert "partition" in left_out(config(nodes=1), session.backend, session.system)
    assert told.warnings == []


def test_all_leaves_a_family_out_that_says_why(monkeypatch: pytest.MonkeyPatch) -> None:
    """A family that is not part of "all" comes only if it is named, alone or beside "all"."""
    kill = dataclasses.replace(FAMILIES["kill"], why_not_in_all="no system bears it")
    monkeypatch.setitem(FAMILIES, "kill", kill)
    session = Testbed.open(config(), Silent())
    assert session.fill(config(nemesis=("all",))).nemesis == ("partition", "pause")
    assert session.fill(config(nemesis=("all", "kill"))).nemesis == ("partition", "pause", "kill")
    told = Silent()
    session.plan(config(nemesis=("all",)), told)
    assert "  no kill: no system bears it" in told.phases
    with pytest.raises(UsageError, match=r"membership.* memory"):
        session.plan(config(nemesis=("all", "membership")), told)


def test_common_is_partition_pause_and_kill_as_far_as_possible(wording) -> None:
    """The command's default leaves out what the run cannot have, and says so."""
    told = Silent()
    session = Testbed.open(config(), told)
    assert session.fill(config(nemesis=("common",))).nemesis == ("partition", "pause", "kill")
    single = config(nemesis=("common",), nodes=1)
    assert session.fill(single).nemesis == ("pause", "kill")
    session.plan(single, told)
    wording([line for line in told.phases if gives(line, "no partition")], 2)


def test_faults_without_time_are_named() -> None:
    """If the run is too short for a fault of each kind, the observer is told which kinds do not come."""
    told = Silent()
    session = Testbed.open(config(), told)
    schedule = session.plan(config(nemesis=("all",), time_limit_s=10), told)
    (came,) = [step.kind for step in schedule.steps]
    late = ", ".join(name for name in ("kill", "partition", "pause") if name != came)
    assert any(gives(line, late, "--time-limit", "--interval") for line in told.phases)


@pytest.mark.parametrize("options", [{}, *({"bug": bug} for bug in BUGS)])
def test_known_options_are_taken(options: dict[str, str]) -> None:
    """What the system or the workload knows may be set."""
    check_options(config(options=options), RegisterWorkload(options))


@pytest.mark.parametrize(
    ("options", "facts", "hint"),
    [
        ({"colour": "red"}, ["memory", "register", "colour"], "bug"),
        ({"seed": "1"}, ["seed"], "bug"),
        ({"bug": "fire"}, ["bug=fire"], "stale-reads"),
    ],
)
def test_unknown_options_are_refused(options: dict[str, str], facts, hint: str, wording) -> None:
    """A mistyped option would be a run of something else."""
    with pytest.raises(UsageError) as caught:
        check_options(config(options=options), RegisterWorkload({}))
    wording(caught.value.message, *facts)
    assert hint in caught.value.hint


class Varied(Memory):
    """A system with a facet in two varieties."""

    def __init__(self, version: str = "", options: Any = None) -> None:
        super().__init__(version, options)
        self.facets = {**self.facets, "register=odd": self.facets["register"]}


def test_a_facet_and_its_varieties_must_be_the_systems(wording) -> None:
    """What was chosen must be there, and so must what the workload needs; otherwise the error names what there is."""
    workload = RegisterWorkload({})
    check_facets(config(), workload, Varied())
    check_facets(config(facets={"register": "odd"}), workload, Varied())
    for chosen, named in (({"register": "other"}, "register=other"), ({"lok": "odd"}, "lok=odd")):
        with wording.raises(UsageError, named) as caught:
            check_facets(config(facets=chosen), workload, Varied())
        assert "register=odd" in caught.value.hint
    lacking = Varied()
    lacking.facets = {}
    with wording.raises(UsageError, "memory", "register"):
        check_facets(config(), workload, lacking)


def test_a_system_that_lacks_something_is_told_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wording
) -> None:
    """A system of somebody's own is not found wanting in the middle of a run."""
    (tmp_path / "half_a_system.py").write_text(
        "class Half:\n    name, version = 'half', '1'\n    def __init__(self, version, options): ...\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    with wording.raises(ContractError, "half_a_system:Half", "backends", "boot", "facets", "install"):
        Testbed.open(RunConfig(system="half_a_system:Half"), Silent())


def test_no_nodes_are_no_cluster(wording) -> None:
    """A cluster has at least one node."""
    with wording.raises(UsageError, 1):
        Testbed.open(config(nodes=0), Silent())


class FailsToBoot(Memory):
    """A system whose cluster never gets healthy."""

    async def boot(self, nodes: Any) -> None:
        raise ClusterError("n2 never got healthy", "its last log lines: …")


@pytest.mark.parametrize(
    ("raised", "told"), [(KeyboardInterrupt, "`kingslayer report "), (OSError, " is incomplete: ")]
)
def test_a_verdict_does_not_wait_for_its_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, raised: type[BaseException], told: str
) -> None:
    """A signal or a full disk while the report is written changes nothing of the verdict."""

    def write(*_: object) -> None:
        raise raised

    monkeypatch.setattr("kingslayer.harness.cluster.testbeds.write_report", write)
    observer = Silent()
    result = run(config(time_limit_s=0.5), tmp_path, observer)
    assert result.summary.verdict == "valid"
    assert result.folder.summary() == result.summary
    assert told in observer.warnings[-1]


def test_a_rate_that_is_too_low_for_a_verdict_is_refused(tmp_path: Path, wording) -> None:
    """Nothing is started or stored."""
    with wording.raises(UsageError, 10):
        run(config(time_limit_s=10, rate=0.05), tmp_path, Silent())
    assert not any(tmp_path.iterdir())


def test_a_run_is_stored_under_the_name_of_its_system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The folder has the system's name, and not that of its class or of its file."""
    monkeypatch.setattr(Memory, "name", "my-db")
    assert run(config(time_limit_s=0.1), tmp_path, Silent()).folder.path.parent.name == "my-db-1-register"


def test_machines_that_cannot_be_removed_hide_no_verdict(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The verdict was known before. A warning names the command that removes the machines."""

    async def down(self: MemoryBackend) -> None:
        raise ClusterError("the engine is gone")

    monkeypatch.setattr(MemoryBackend, "down", down)
    result = run(config(time_limit_s=0.5, options={"bug": "stale-reads"}), tmp_path, Silent())
    assert result.summary.exit_code == 1
    assert gives(caplog.text, "kingslayer clean", "the engine is gone")


def test_machines_are_removed_however_it_ends(tmp_path: Path) -> None:
    """After an error in the middle of a run no machine stands, and the error comes through."""
    opened = Testbed.open(config(), Silent())
    session = Testbed(FailsToBoot(), opened.backend, ())

    async def whole() -> None:
        async with session.cluster(config(), Stop()) as cluster:
            nodes = list(cluster.nodes.values())
            try:
                await cluster.boot()
            finally:
                standing.extend(nodes)

    standing: list[Any] = []
    with pytest.raises(ClusterError, match="n2 never got healthy"):
        asyncio.run(whole())
    assert len(standing) == 5
    assert all(node.dead() for node in standing)


@pytest.mark.parametrize(
    "wrong",
    [
        {"workload": "nothing"},
        {"nemesis": ("nothing",)},
        {"backend": "nothing"},
        {"version": "99"},
        {"options": {"bug": "nothing"}},
        {"options": {"nothing": "x"}},
        {"facets": {"register": "nothing"}},
        {"schedule": "nothing.json"},
    ],
)
def test_a_wrong_name_is_told_before_anything_is_stored(tmp_path: Path, wrong: dict[str, Any]) -> None:
    """A UsageError comes before machines, files or folders are made."""
    with pytest.raises(UsageError) as caught:
        run(config(**wrong), tmp_path / "store", Silent())
    assert "nothing" in caught.value.message or "99" in caught.value.message
    assert caught.value.hint
    assert not (tmp_path / "store").exists()
