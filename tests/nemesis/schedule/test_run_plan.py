"""The faults of a run: what is planned from its configuration, and what is refused."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from kingslayer.api.errors import UsageError
from kingslayer.clusters.systems.memory import Memory, MemoryBackend
from kingslayer.clusters.systems.noop import Noop
from kingslayer.nemesis import FAMILIES
from kingslayer.nemesis.schedule.run_plan import check_possible, plan_run
from kingslayer.options.config import RunConfig, Schedule, Step, When

NOT_IN_MEMORY = FAMILIES.keys() - {"partition", "pause", "kill"}
"""Families that the system memory cannot have."""


def run_config(**more: Any) -> RunConfig:
    """Return a configuration of the system in memory."""
    return RunConfig(system="memory", **more)


def test_the_plan_depends_on_the_seed_alone() -> None:
    """The same configuration gives the same faults, and another seed gives others."""
    one = run_config(nemesis=("partition", "pause", "kill"), seed=1)
    assert plan_run(one) == plan_run(one)
    assert plan_run(one).steps
    assert plan_run(one) != plan_run(run_config(nemesis=("partition", "pause", "kill"), seed=2))
    assert plan_run(run_config()).steps == ()


def test_a_file_stands_alone(tmp_path: Path, wording) -> None:
    """A schedule file is read with the run's time limit. Names of families beside it are a usage error."""
    path = tmp_path / "mine.toml"
    path.write_text('[[phase]]\nfaults = "all"\ninterval = 4')
    schedule = plan_run(run_config(nemesis=(str(path),)), NOT_IN_MEMORY)
    assert {step.kind for step in schedule.steps} == {"partition", "pause", "kill"}
    with wording.raises(UsageError, "mine.toml,kill"):
        plan_run(run_config(nemesis=(str(path), "kill")))


def test_moments_need_nodes_that_tell(wording) -> None:
    """If nodes do not report their roles, faults can wait only for lines of logs."""

    def aimed(moment: str, pattern: str = "") -> Schedule:
        when = When(moment=moment, pattern=pattern, lasts_s=1)
        params = {"target": "one", "nodes": ["moment"]}
        return Schedule((Step(fault=0, kind="kill", start_s=0, stop_s=9, params=params, when=when),))

    backend = MemoryBackend("")
    check_possible(aimed("election"), run_config(), backend, Memory())
    check_possible(aimed("log line", "x"), run_config(), backend, Noop())
    with wording.raises(UsageError, "noop", "election"):
        check_possible(aimed("election"), run_config(), backend, Noop())


def test_node_names() -> None:
    """The nodes are n1, n2, …"""
    assert run_config(nodes=3).node_names() == ["n1", "n2", "n3"]
